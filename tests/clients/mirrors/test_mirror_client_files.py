"""A mirror's client file: tokens for OAUTHBEARER, and the line that a refusal names."""

import base64
import http.server
import json
import ssl
import subprocess
import threading
import time
import urllib.parse

import logins
import pytest
from commands import millrace
from compacted import read, versions, write
from moving import mirror, offsets
from programs import SOURCES
from timing import wait

SECRET = "s3cret/of+the-mirror"
SCRAM = "sasl.mechanism=SCRAM-SHA-256\nsasl.username=admin\nsasl.password=admin:secret\n"
OAUTH = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n"
ENDPOINT = "sasl.oauthbearer.token.endpoint.url"
OF_KAFKA = "org.apache.kafka.common.security.oauthbearer."


@pytest.fixture
def attempt(make_broker, tmp_path):
    """Runs `mirror create` in a broker, which is `attempt.target`, and returns all that it says."""
    def attempt(source, text, *more, code=0):
        (tmp_path / "client").write_text(text)
        arguments = ["--from", source.bootstrap, "--all", "--client-file", tmp_path / "client", *more]
        said = "".join(map(str, mirror(attempt.target, "create", *arguments, code=code)))
        assert not any(secret in said + attempt.target.log_text() for secret in (SECRET, "admin:secret"))
        return said

    attempt.target = make_broker()
    return attempt


def test_a_refusal_names_the_line(make_broker, attempt, tmp_path):
    source, login = logins.start(make_broker, "SASL_PLAINTEXT"), "security.protocol=SASL_PLAINTEXT\n" + SCRAM
    attempt(source, login, "--dry-run")
    for text, expected in [
        ("# Only a comment\n", "it has no settings"),
        ("\n" + SCRAM, "line 2: sasl.mechanism has no effect unless security.protocol is SASL_SSL or"),
        ("".join(f"source.{line}\n" for line in login.split()), "line 1: source.security.protocol has no effect: remove `source.`"),
        (login + "sasl.password=admin\\secret\n", "line 5: in sasl.password, a backslash"),
        ("security.protocol=SASL_SSL\nsasl.mechanisms=AWS_MSK_IAM\n", "line 2: sasl.mechanism is AWS_MSK_IAM"),
        (f"acks=1\nsecurity.protocol=SSL\nssl.ca.location={tmp_path}/none\n", f"line 3: {tmp_path}/none"),
        (login + "sasl.jaas.config=PlainLoginModule\n", "line 5: sasl.jaas.config"),
        (OAUTH, f"line 2: sasl.mechanism is OAUTHBEARER, so set {ENDPOINT}"),
        (OAUTH + f"{ENDPOINT}=http://127.0.0.1:1\n", f"line 3: {ENDPOINT} needs sasl.oauthbearer.client.id"),
        ("header" + "\0" * 8 + f"\n{OAUTH}{ENDPOINT}=file://{tmp_path}/client\n", "line 1 has a NUL byte"),
        (OAUTH + "sasl.oauthbearer.extensions=a=b\n", "line 3: sasl.oauthbearer.extensions is not supported"),
        (OAUTH + "sasl.login.callback.handler.class=com.example.Login\n", "line 3: sasl.login.callback.handler.class is not"),
    ]:
        assert expected in attempt(source, text, code=1), text
    assert json.loads(millrace("mirror", "status", "--output", "json", "--bootstrap", attempt.target.bootstrap)[0]) == []
    # A file that works is never refused.
    assert "line 5: enable.ssl" in attempt(source, login + "enable.ssl.certificate.verification=false\n", "--dry-run")


@pytest.fixture
def provider(certificates, tmp_path):
    """A token endpoint with TLS. It has `url`, `token`, the file of its `keys`, and the `forms` that it has accepted."""
    claims = {"sub": "mirror", "iss": "provider", "aud": "cluster", "exp": int(time.time()) + 3_600}
    case = {"alg": "ES256", "curve": "P-256", "header": {"kid": "k"}, "claims": claims}
    script = SOURCES / "js" / "tokens.mjs"
    (made,) = json.loads(subprocess.run(["node", script], input=json.dumps([case]), stdout=subprocess.PIPE, text=True, check=True).stdout)

    class Endpoint(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            form = urllib.parse.parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
            is_known = self.headers["Authorization"] == "Basic " + base64.b64encode(f"mirror:{SECRET}".encode()).decode()
            server.forms += [form] * is_known
            body = json.dumps({"access_token": made["token"], "expires_in": 3_600} if is_known else {"error": "invalid_client"})
            self.send_response(200 if is_known else 401)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body.encode())

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Endpoint) as server:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificates / "broker.pem")
        server.socket = context.wrap_socket(server.socket, server_side=True)
        server.url, server.token, server.forms = f"https://127.0.0.1:{server.server_port}/token", made["token"], []
        server.keys = tmp_path / "keys.json"
        server.keys.write_text(json.dumps({"keys": [{"kid": "k", **made["key"]}]}))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def test_a_mirror_logs_in_with_tokens(make_broker, attempt, provider, certificates, tmp_path):
    source = logins.start(
        make_broker, "SASL_PLAINTEXT", sasl_plain_without_tls="true", sasl_enabled_mechanisms="OAUTHBEARER,SCRAM-SHA-256",
        sasl_oauthbearer_jwks_endpoint_url=f"file://{provider.keys}", sasl_oauthbearer_expected_audience="cluster",
        sasl_oauthbearer_expected_issuer="provider",
    )
    written = write(source, "orders", versions(20), **logins.client(source, **logins.ADMIN))
    endpoint = OAUTH + f"{ENDPOINT}={provider.url}\nhttps.ca.location={certificates}/ca.pem\n"
    of_kcat = endpoint + "sasl.oauthbearer.method=oidc\nsasl.oauthbearer.client.id=mirror\nsasl.oauthbearer.client.secret="
    of_java = endpoint + (
        f"sasl.login.callback.handler.class={OF_KAFKA}OAuthBearerLoginCallbackHandler\n"
        f'sasl.jaas.config={OF_KAFKA}OAuthBearerLoginModule required clientId="mirror" clientSecret="{SECRET}" scope="a b";\n'
    )
    assert "401 Unauthorized (invalid_client)" in attempt(source, of_kcat + "wrong", code=1)
    attempt(source, of_java, "--dry-run")
    assert provider.forms[0] == {"grant_type": ["client_credentials"], "scope": ["a b"]}
    (tmp_path / "token").write_text(provider.token + "\r\n")
    attempt(source, OAUTH + f"{ENDPOINT}=file://{tmp_path}/token\n", "--dry-run")
    attempt(source, of_kcat + SECRET)
    wait("the records are copied", lambda: offsets(attempt.target, "orders")[:1] == [20])
    assert read(attempt.target, "orders") == written
    assert provider.token not in attempt.target.log_text()
