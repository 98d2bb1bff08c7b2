"""The rules and faults of real buckets, and logins to them, against a mock. No test leaves loopback."""

import base64
import hashlib
import json

import pytest
from mock_bucket import MockBucket, refusal
from pki import Pki
from store_doctor import ENDPOINT, KEYS, URL, doctor
from tiering import INTERVALS, Topic
from transaction_requests import wait

AZURE = {URL: "az://logs/p", "remote.storage.azure.account": "acme"}


@pytest.fixture
def bucket(tmp_path):
    with MockBucket(tmp_path) as server:
        yield server


def warning(folder, settings, **variables):
    [(level, text)] = doctor(folder, settings, **variables)
    assert level == "warning" and "\n" not in text
    return text


def levels(folder, settings, **variables):
    return [level for level, _ in doctor(folder, settings, **variables)]


@pytest.mark.parametrize(("method", "response", "expected"), [
    ("POST", (200, "<DeleteResult><Error><Key></Key><Code>Odd</Code><Message>?</Message></Error></DeleteResult>", {}),
     "names an object that was not in the request"),
    ("LIST", (200, " " * (9 << 20), {"Content-Length": 1 << 62}), "larger than 8 MiB"),
    ("PUT", (403, " " * (9 << 20), {"Content-Length": 1 << 62}), "larger than 8 MiB"),
    ("GET", (206, "", {"Content-Range": f"bytes 8-{2**64 - 1}/9"}), "more than 18 digits"),
], ids=["other key", "huge listing", "huge error", "huge range"])
def test_an_odd_response_is_an_error_and_no_crash(bucket, tmp_path, method, response, expected):
    bucket.rule = lambda request: response if request.method == method else None
    assert expected in warning(tmp_path, bucket.settings())


@pytest.mark.parametrize(("header", "expected"), [
    ("Content-ID: 7", "not in the request"),
    (f"{'x' * 70_000}: 0", "a line of more than"),
], ids=["other part", "long name"])
def test_an_odd_part_in_a_batch_of_azure_is_an_error_and_no_crash(bucket, tmp_path, header, expected):
    bucket.keys.write_text("SharedAccessSignature=sv=1&sig=signed")
    batch = f"--b\r\n{header}\r\n\r\nHTTP/1.1 403 No\r\n\r\n--b--\r\n"

    def azure(request):
        if request.query.get("comp") == "batch":
            return 202, batch, {"Content-Type": "multipart/mixed; boundary=b"}
        if request.query.get("comp") == "list":
            properties = ("<Last-Modified>Mon, 01 Jan 2024 00:00:00 GMT</Last-Modified><Content-Length>1</Content-Length>"
                          "<Content-Type>text/plain</Content-Type>")
            blobs = "".join(f"<Blob><Name>{key}</Name><Properties>{properties}</Properties></Blob>" for key in bucket.objects)
            return 200, f"<EnumerationResults><Blobs>{blobs}</Blobs></EnumerationResults>", {}
        return None

    bucket.rule = azure
    assert expected in warning(tmp_path, bucket.settings() | AZURE)


@pytest.mark.parametrize(("status", "code", "message", "advice"), [
    (403, "AccessDenied", "User: arn:aws:iam::1:user/a is not authorized to perform: kms:Decrypt", "kms:GenerateDataKey"),
    (400, "KMS.DisabledException", "The key is disabled.", "enable the key"),
    (403, "InvalidObjectState", "Not valid for the storage class", "the object is archived"),
    (400, "ThrottlingException", "Rate exceeded", "overloaded"),
    (403, "AccessDenied", "Access Denied because object protected by object lock.", "the store retains the object"),
    (400, "Unheard", "A reason of its own", "refuses the request"),
])
def test_an_error_keeps_the_reason_of_the_store(bucket, tmp_path, status, code, message, advice):
    bucket.rule = lambda request: refusal(status, code, message) if request.method == "GET" else None
    text = warning(tmp_path, bucket.settings())
    assert f"(HTTP {status} {code}: {message})" in text and advice in text


def test_a_reason_is_short_and_has_no_credentials(bucket, tmp_path):
    bucket.keys.write_text(bucket.keys.read_text() + "aws_session_token = hunter2\n")
    bucket.rule = lambda request: refusal(
        400, "Echo", f"got\x1b{request.headers['X-Amz-Security-Token']} {request.headers['Authorization']} {'word ' * 500}")
    text = warning(tmp_path, bucket.settings())
    signature = bucket.requests[0].headers["Authorization"].rpartition("=")[2]
    assert "Echo: got … " in text and "hunter2" not in text and signature not in text and len(text) < 700


def test_uploads_get_a_checksum_once_a_bucket_with_object_lock_asks_for_it(bucket, make_broker, tmp_path):
    assert levels(tmp_path, bucket.settings()) == ["good", "good"]
    assert "X-Amz-Checksum-Sha256" not in bucket.sent("PUT")[0].headers
    refused = []

    def locked(request):
        checksum = base64.b64encode(hashlib.sha256(request.body).digest()).decode()
        if request.method == "PUT" and request.headers["X-Amz-Checksum-Sha256"] != checksum:
            refused.append(request.key)
            return refusal(400, "InvalidRequest", "Content-MD5 OR x-amz-checksum- HTTP header is required")
        return None

    bucket.rule = locked
    topic = Topic.create(make_broker(settings=bucket.settings() | INTERVALS))
    topic.add()
    topic.wait_released()
    assert topic.read() == topic.values[0]
    assert ["/claims/" in key for key in refused] == [True]


def test_a_half_written_key_file_does_not_replace_keys_that_work(bucket, make_broker):
    keys = bucket.keys.read_text()
    bucket.keys.write_text(keys + "aws_session_token = first\n")
    bucket.rule = lambda request: (
        None if request.headers["X-Amz-Security-Token"] in ("first", "second") else refusal(403, "InvalidToken"))
    broker = make_broker(settings=bucket.settings() | INTERVALS)
    with bucket.keys.open("w") as file:
        print(keys + "aws_session_token = sec", end="", file=file, flush=True)
        wait("the keys are tried", lambda: "the earlier keys stay in use until" in broker.log_text())
        print("ond", file=file)

    def tokens():
        return {request.headers["X-Amz-Security-Token"] for request in bucket.sent("PUT")}

    wait("the whole file is used", lambda: "second" in tokens())
    assert tokens() <= {"first", "second"}


def test_doctor_names_what_a_key_file_has_beside_its_keys(bucket, tmp_path):
    keys = bucket.keys.read_text()
    bucket.keys.write_text(keys + "region = eu-west-1\naws_sesion_token = hunter2\n")
    assert doctor(tmp_path, bucket.settings())[2:] == [
        ("warning", f"in {bucket.keys}, line 4 differs from remote.storage.region, which applies"),
        ("warning", f"in {bucket.keys}, line 5 has text that is not used"),
    ]
    bucket.keys.write_text("[default]\ncredential_process = /bin/keys\n" + keys.replace("default", "other"))
    [(level, text)] = doctor(tmp_path, bucket.settings(), code=1)
    assert level == "fatal" and "line 2 gets keys from a role, a program or single sign-on" in text


def test_uploads_ask_for_the_encryption_of_the_settings(bucket, tmp_path):
    more = {"remote.storage.s3.encryption": "aws:kms", "remote.storage.s3.kms.key.id": "alias/logs"}
    assert levels(tmp_path, bucket.settings() | more) == ["good", "good"]
    [upload], header = bucket.sent("PUT"), "X-Amz-Server-Side-Encryption"
    assert (upload.headers[header], upload.headers[f"{header}-Aws-Kms-Key-Id"]) == ("aws:kms", "alias/logs")


def test_a_server_without_bulk_deletion_gets_single_ones(bucket, tmp_path):
    bucket.rule = lambda request: refusal(501, "NotImplemented") if request.method == "POST" else None
    assert "set remote.storage.bulk.delete=false" in warning(tmp_path, bucket.settings())
    assert levels(tmp_path, bucket.settings() | {"remote.storage.bulk.delete": "false"}) == ["good", "good"]
    assert len(bucket.sent("DELETE")) == 1


def test_a_virtual_hosted_bucket_is_named_in_the_host(bucket, tmp_path):
    # The mock is the proxy too, so no name is resolved.
    proxy = {"HTTP_PROXY": bucket.endpoint, "http_proxy": bucket.endpoint, "NO_PROXY": "", "no_proxy": ""}
    host = f"localhost:{bucket.server.server_port}"
    more = {ENDPOINT: f"http://{host}", URL: "s3://hosted/p", "remote.storage.s3.virtual.hosted": "true"}
    assert levels(tmp_path, bucket.settings() | more, **proxy) == ["good", "good"]
    assert {request.headers["Host"] for request in bucket.requests} == {f"hosted.{host}"}
    assert bucket.sent("PUT")[0].key.startswith("p/")


@pytest.fixture
def pod(bucket, tmp_path):
    """The settings for a role, a token file, and variables that hide any role of the machine that runs the tests."""
    (tmp_path / "token").write_text("pod-token")
    settings = bucket.settings() | {KEYS: "", "remote.storage.credentials.workload": "true"}
    hidden = {"AWS_WEB_IDENTITY_TOKEN_FILE": "", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI": "", "NO_PROXY": "*"}
    return settings, str(tmp_path / "token"), hidden


ISSUED = {"AccessKeyId": "ROLEID", "SecretAccessKey": "role-secret", "Expiration": "2999-01-01T00:00:00Z"}


def assert_has_role(bucket):
    [upload] = bucket.sent("PUT")
    assert "Credential=ROLEID/" in upload.headers["Authorization"] and upload.headers["X-Amz-Security-Token"] == "issued"


def test_a_web_identity_gets_its_keys_from_the_token_service(bucket, pod, tmp_path):
    (settings, token, hidden), pki = pod, Pki(tmp_path)
    pki.self_signed("ca", options="-addext keyUsage=keyCertSign")
    keys = "".join(f"<{name}>{value}</{name}>" for name, value in (ISSUED | {"SessionToken": "issued"}).items())
    result = f"<AssumeRoleWithWebIdentityResult><Credentials>{keys}</Credentials></AssumeRoleWithWebIdentityResult>"
    with MockBucket(tmp_path, pki.issue("server")) as service:
        variables = hidden | {"AWS_WEB_IDENTITY_TOKEN_FILE": token, "AWS_ROLE_ARN": "arn:aws:iam::1:role/logs",
                              "AWS_ENDPOINT_URL_STS": service.endpoint, "SSL_CERT_FILE": pki / "ca.crt"}
        service.rule = lambda _: (200, f"<Response>{result}</Response>", {})
        assert levels(tmp_path, settings, **variables) == ["good", "good"]
        service.rule = lambda _: refusal(400, "InvalidIdentityToken", "cannot verify pod-token")
        assert "cannot verify …): let the role trust" in warning(tmp_path, settings, **variables)
    asked = service.requests[0].query
    assert (asked["WebIdentityToken"], asked["RoleArn"]) == ("pod-token", "arn:aws:iam::1:role/logs")
    assert_has_role(bucket)


def test_a_pod_identity_gets_its_keys_from_the_agent(bucket, pod, tmp_path):
    settings, token, hidden = pod
    bucket.rule = lambda request: (200, json.dumps(ISSUED | {"Token": "issued"}), {}) if request.key == "agent" else None
    variables = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{bucket.endpoint}/agent", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": token}
    assert levels(tmp_path, settings, **hidden, **variables) == ["good", "good"]
    assert bucket.requests[0].headers["Authorization"] == "pod-token"
    assert_has_role(bucket)

    bucket.requests.clear()
    assert levels(tmp_path, bucket.settings(), **hidden, **variables) == ["good", "good"]
    assert "agent" not in [request.key for request in bucket.requests], "only the setting turns a role on"


@pytest.mark.parametrize(("lifetime_s", "expected"), [(3600, "Reached"), (2**64 - 1, "more than 18 digits")])
def test_a_workload_identity_of_azure_gets_a_token(bucket, pod, tmp_path, lifetime_s, expected):
    settings, token, hidden = pod

    def azure(request):
        if request.key == "tenant/oauth2/v2.0/token" and b"client_assertion=pod-token" in request.body:
            return 200, json.dumps({"access_token": "issued", "expires_in": lifetime_s}), {}
        return refusal(400, "Reached" if request.headers["Authorization"] == "Bearer issued" else "Stranger")

    bucket.rule = azure
    variables = {"AZURE_FEDERATED_TOKEN_FILE": token, "AZURE_CLIENT_ID": "client", "AZURE_TENANT_ID": "tenant",
                 "AZURE_AUTHORITY_HOST": f"{bucket.endpoint}/"}
    assert expected in warning(tmp_path, settings | AZURE, **hidden, **variables)
