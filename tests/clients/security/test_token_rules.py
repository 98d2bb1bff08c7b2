"""Which keys and tokens OAUTHBEARER takes. Kafka's validator judges the same ones."""

import base64
import json
import socket
import struct
import subprocess
import time

import pytest
from frames import answer, connect, request, text
from kafka_judge import users_in_kafka
from kafka_tools import needs_java
from pki import refusal
from programs import SOURCES
from timing import wait


URL = "sasl.oauthbearer.jwks.endpoint.url"
AUDIENCE, ISSUER = "sasl.oauthbearer.expected.audience", "sasl.oauthbearer.expected.issuer"
ANY_AUDIENCE, ANY_ISSUER = "sasl.oauthbearer.allow.unverified.audience", "sasl.oauthbearer.allow.unverified.issuer"
EXPECTED = {AUDIENCE: "cluster", ISSUER: "provider"}
USUAL = {"security.protocol": "SASL_PLAINTEXT", "sasl.plain.without.tls": "true", "sasl.enabled.mechanisms": "OAUTHBEARER"}
NOW = int(time.time())
DAY = 86_400


def rewritten(field, change, encode=base64.urlsafe_b64encode):
    return lambda key: {field: encode(change(base64.urlsafe_b64decode(key[field] + "=="))).decode()}


P256, P521 = {"alg": "ES256", "curve": "P-256"}, {"alg": "ES512", "curve": "P-521"}
# "key" changes the published key, and None removes a claim.
TAKEN = {
    **{alg: {"alg": alg} for alg in ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"]},
    "ES256": P256,
    "ES384": {"alg": "ES384", "curve": "P-384"},
    "ES512": P521,
    "Ed25519": {"alg": "EdDSA", "curve": "Ed25519"},
    "modulus with a sign": {"key": rewritten("n", lambda n: b"\0" + n)},
    "modulus with padding": {"key": rewritten("n", bytes)},
    "modulus in the other alphabet": {"key": rewritten("n", bytes, base64.b64encode)},
    "coordinate with a sign": {**P256, "key": rewritten("x", lambda x: b"\0" + x)},
    "coordinate without zeros": {**P521, "key": rewritten("y", lambda y: y.lstrip(b"\0"))},
    "key for signatures": {"key": {"use": "sig", "key_ops": ["sign", "verify"]}},
    "key that names another algorithm": {"key": {"alg": "RS512"}},
    "same thumbprint": {"key": {"x5t": "a"}, "header": {"x5t": "a"}},
    "known extension": {"header": {"crit": ["b64"], "b64": True}},
    "extension that is not critical": {"header": {"other": 1}},
    "several audiences": {"claims": {"aud": ["other", "cluster"]}},
    "time with a fraction": {"claims": {"exp": NOW + DAY + 0.5}},
    "user with spaces": {"claims": {"sub": " app\t"}},
}
REFUSED = {
    "key for encryption": {"key": {"use": "enc"}},
    "key that may only encrypt": {"key": {"key_ops": ["encrypt"]}},
    "short key": {"bits": 1024},
    "key on another curve": {**P256, "alg": "ES384"},
    "other thumbprint": {"key": {"x5t": "a"}, "header": {"x5t": "b"}},
    "other key": {**P521, "header": {"kid": "ES256"}},
    "unknown key": {"header": {"kid": "none"}},
    "unknown extension": {"header": {"crit": ["other"], "other": 1}},
    "extensions that are no list": {"header": {"crit": "b64"}},
    "claims that are not encoded": {"header": {"crit": ["b64"], "b64": False}},
    "other audience": {"claims": {"aud": "other"}},
    "no audience": {"claims": {"aud": None}},
    "audience that is no text": {"claims": {"aud": ["cluster", 1]}},
    "other issuer": {"claims": {"iss": "other"}},
    "no issuer": {"claims": {"iss": None}},
    "expired": {"claims": {"iat": NOW - DAY, "exp": NOW - 60}},
    "no end": {"claims": {"exp": None}},
    "not valid yet": {"claims": {"nbf": NOW + DAY - 1}},
    "start that is no number": {"claims": {"nbf": str(NOW + DAY)}},
    "issued after its end": {"claims": {"iat": NOW + 2 * DAY}},
    "blank user": {"claims": {"sub": " "}},
    "user that is no text": {"claims": {"sub": 7}},
}
# COMPAT.md lists these.
TAKEN_ONLY_HERE = {"no time of issue": {"claims": {"iat": None}}, "empty scope": {"claims": {"scope": ""}}}
TAKEN_ONLY_BY_KAFKA = {"Ed448": {"alg": "EdDSA", "curve": "Ed448"}}


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    """The path of the keys, and the token of each case."""
    cases = {**TAKEN, **REFUSED, **TAKEN_ONLY_HERE, **TAKEN_ONLY_BY_KAFKA}
    asked = []
    for name, case in cases.items():
        claims = {"sub": "app", "iss": "provider", "aud": "cluster", "iat": NOW, "exp": NOW + DAY, **case.get("claims", {})}
        asked.append({"alg": "RS256", **case, "key": None, "header": {"kid": name, **case.get("header", {})},
                      "claims": {claim: value for claim, value in claims.items() if value is not None}})
    script = SOURCES / "js" / "tokens.mjs"
    made = json.loads(subprocess.run(["node", script], input=json.dumps(asked), stdout=subprocess.PIPE, text=True, check=True).stdout)
    keys, tokens = [], {}
    for (name, case), result in zip(cases.items(), made, strict=True):
        change = case.get("key", {})
        keys.append({"kid": name, **result["key"], **(change(result["key"]) if callable(change) else change)})
        tokens[name] = result["token"]
    path = tmp_path_factory.mktemp("provider") / "keys.json"
    path.write_text(json.dumps({"keys": keys}))
    return path, tokens


@pytest.fixture
def start(make_broker, provider):
    return lambda settings: make_broker(settings={**USUAL, URL: f"file://{provider[0]}", **settings})


def logs_in_as_app(broker, token):
    with connect(broker) as connection:
        connection.sendall(request(17, 1, text("OAUTHBEARER")))
        answer(connection)
        message = f"n,a=app,\1auth=Bearer {token}\1\1".encode()
        connection.sendall(request(36, 1, struct.pack(">i", len(message)) + message))
        response = answer(connection)
    assert response[4:6] == b"\0\0"
    return b"invalid_token" not in response


def test_keys_and_tokens_are_judged(start, provider):
    broker = start(EXPECTED)
    assert {name for name, token in provider[1].items() if logs_in_as_app(broker, token)} == {*TAKEN, *TAKEN_ONLY_HERE}
    log = broker.log_text()
    for key, reason in [("key for encryption", 'its use is "enc"'), ("short key", "it has 1024 bits"), ("Ed448", 'its crv is "Ed448"')]:
        assert f'the key "{key}" is not used, because {reason}' in log


@needs_java
def test_kafka_judges_them_in_the_same_way(provider, tmp_path):
    path, tokens = provider
    rows = [{"settings": {URL: f"file:{path}", **EXPECTED}, "token": token} for token in tokens.values()]
    users = dict(zip(tokens, users_in_kafka(tmp_path, rows), strict=True))
    assert {name: user for name, user in users.items() if user} == dict.fromkeys([*TAKEN, *TAKEN_ONLY_BY_KAFKA], "app")


@pytest.mark.parametrize("settings, missing", [({}, {ISSUER, AUDIENCE}), ({ISSUER: "provider"}, {AUDIENCE}),
                                               ({ANY_AUDIENCE: "true"}, {ISSUER})])
def test_a_broker_without_audience_or_issuer_does_not_start(provider, tmp_path, settings, missing):
    said = refusal(tmp_path, {**USUAL, URL: f"file://{provider[0]}", **settings})
    assert {name for name in EXPECTED if f"set {name} to" in said} == missing


@pytest.mark.parametrize("settings, taken", [
    ({ISSUER: "provider", ANY_AUDIENCE: "true"}, {"RS256", "other audience", "no audience"}),
    ({AUDIENCE: "cluster", ANY_ISSUER: "true"}, {"RS256", "other issuer"}),
    ({**EXPECTED, ANY_AUDIENCE: "true", ANY_ISSUER: "true"}, {"RS256"}),
])
def test_a_check_is_waived_only_while_nothing_is_expected(start, provider, settings, taken):
    broker = start(settings)
    tried = ["RS256", "other audience", "no audience", "other issuer"]
    assert {name for name in tried if logs_in_as_app(broker, provider[1][name])} == taken


@pytest.mark.parametrize("prefix", ["file:", "file://localhost"])
def test_the_keys_are_at_any_form_of_a_file_url(start, provider, prefix):
    assert logs_in_as_app(start({**EXPECTED, URL: f"{prefix}{provider[0]}"}), provider[1]["RS256"])


def test_a_password_in_the_url_of_the_keys_is_not_logged(start):
    with socket.socket() as unserved:
        unserved.bind(("127.0.0.1", 0))
        broker = start({**EXPECTED, URL: f"https://app:hunter2@127.0.0.1:{unserved.getsockname()[1]}/keys"})
        wait("the failure is logged", lambda: "cannot fetch the keys" in broker.log_text())
    assert "/keys" in broker.log_text() and "hunter2" not in broker.log_text()
