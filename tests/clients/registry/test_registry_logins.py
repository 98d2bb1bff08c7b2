"""TLS, logins, ACLs and the audit log of the built-in schema registry."""

import json
import ssl
import subprocess
import time

import logins
import pytest
from commands import millrace
from conftest import free_port
from logins import ADMIN, AUTHORIZER
from monitoring import get_by_tls
from pki import refusal
from programs import JS, SOURCES
from registries import Registry, framed, numbered
from timing import wait

ROOT = "admin:admin:secret"


def trusting(certificates, own=None):
    context = ssl.create_default_context(cafile=certificates / "ca.pem")
    if own:
        context.load_cert_chain(certificates / own)
    return context


def test_passwords_and_acls_hold_by_http_in_commands_and_in_the_console(make_broker, certificates, tmp_path):
    stranger, console, audit = Registry(tls=trusting(certificates)), free_port(), tmp_path / "audit.log"
    broker = logins.start(make_broker, "SASL_SSL", ssl_keystore_location=certificates / "broker.pem", audit_log_path=audit,
                          authorizer_class_name=AUTHORIZER, super_users="User:admin", **stranger.settings,
                          admin_listen=f"127.0.0.1:{console}", admin_security_protocol="SASL_SSL")

    def command(login, *arguments, **more):
        config = logins.command_config(tmp_path, logins.client(broker, certificates, **login))
        return millrace(*arguments, "-b", broker.bootstrap, *config, **more)

    root, alice = stranger.of(ROOT), stranger.of("alice:first")
    secret = root.register("secret-value", numbered(1))
    for client in [stranger, stranger.of("admin:wrong"), stranger.of("nobody:"), alice, stranger.of("a-token")]:
        assert client.refusal("GET", f"/schemas/ids/{secret}")[0] == 401

    command(ADMIN, "user", "add", "alice", input=b"first\n")
    assert alice.rejection("orders-value", numbered(2)) == (40301, "this needs Write on the topic `orders`; ask an administrator for that ACL")
    command(ADMIN, "acl", "add", "--user", "alice", "--topic", "orders", "--operation", "write")
    command(ADMIN, "acl", "add", "--user", "alice", "--cluster", "--operation", "describe")
    own = alice.register("orders-value", numbered(2))
    assert alice.get("/subjects") == ["orders-value"]
    assert alice.refusal("GET", f"/schemas/ids/{secret}")[0] == alice.refusal("DELETE", "/subjects/orders-value")[0] == 40301
    assert stranger.of("alice:wrong").refusal("GET", "/subjects")[0] == 401

    as_alice = {"sasl.username": "alice", "sasl.password": "first"}
    assert [row["subject"] for row in json.loads(command(as_alice, "schema", "list", "--output", "json")[0])] == ["orders-value"]
    assert "needs Describe" in command(as_alice, "schema", "show", "--id", secret, code=1)[1]
    listed = json.loads(get_by_tls(certificates, console, "/console/schemas", "alice:first")[1])
    assert listed["rows"] == [{"name": "orders-value", "version": 1, "id": own, "format": "AVRO"}]
    assert get_by_tls(certificates, console, "/console/schema?name=secret-value", "alice:first")[0] == 403

    # A writer chooses the id, so a record must not open the schema of another topic.
    command(ADMIN, "topic", "create", "orders", "--partitions", 1)
    command(ADMIN, "acl", "add", "--user", "alice", "--topic", "orders", "--operation", "read")
    command(as_alice, "produce", "orders", input=framed(own) + b"\n" + framed(secret) + b"\n")
    records = json.loads(get_by_tls(certificates, console, "/console/browse?topic=orders", "alice:first")[1])["records"]
    assert {record["offset"]: record["value_decoded"].get("text") for record in records} == {0: '"x"', 1: None}

    command(ADMIN, "user", "add", "alice", input=b"second\n")
    assert alice.refusal("GET", "/subjects")[0] == 401
    assert stranger.of("alice:second").get("/subjects") == ["orders-value"]
    command(ADMIN, "user", "delete", "alice")
    assert stranger.of("alice:second").refusal("GET", "/subjects")[0] == 401

    def audited():
        lines = [line for line in map(json.loads, audit.read_text().splitlines()) if line.get("resource") == "REGISTRY"]
        return {(line["principal"], line["operation"], line["name"], line["allowed"]) for line in lines}

    expected = {("User:alice", "WRITE", "/subjects/orders-value/versions", True),
                ("User:alice", "WRITE", "/subjects/orders-value/versions", False),
                ("User:alice", "DELETE", "/subjects/orders-value", False)}
    wait("the audit log has the changes and refusals", lambda: audited() >= expected)
    assert "first" not in audit.read_text() and "admin:secret" not in broker.log_text()


def test_a_certificate_names_the_client(make_broker, certificates):
    stranger = Registry(tls=trusting(certificates))
    logins.start(make_broker, "SSL", ssl_keystore_location=certificates / "broker.pem", ssl_client_auth="requested",
                 ssl_truststore_location=certificates / "ca.pem", authorizer_class_name=AUTHORIZER,
                 super_users="User:CN=alice,O=Acme,C=DE", **stranger.settings)
    assert stranger.of(None, trusting(certificates, "alice.pem")).register("s", numbered(1)) == 1
    assert stranger.refusal("GET", "/schemas/ids/1")[0] == stranger.of(ROOT).refusal("GET", "/schemas/ids/1")[0] == 40301


@pytest.mark.skipif(not JS, reason="needs node and npm")
def test_a_listener_for_tokens_takes_no_password(make_broker, tmp_path):
    now, keys, stranger = int(time.time()), tmp_path / "keys.json", Registry()
    cases = [{"alg": "RS256", "header": {"kid": "k"}, "claims": {"sub": "app", "iss": "provider", "aud": audience, "exp": now + seconds}}
             for audience, seconds in [("cluster", 3_600), ("cluster", -3_600), ("other", 3_600)]]
    made = json.loads(subprocess.check_output(["node", SOURCES / "js" / "tokens.mjs"], input=json.dumps(cases), text=True))
    keys.write_text(json.dumps({"keys": [{"kid": "k", **made[0]["key"]}]}))
    logins.start(make_broker, "SASL_PLAINTEXT", sasl_plain_without_tls="true", sasl_enabled_mechanisms="OAUTHBEARER",
                 sasl_oauthbearer_jwks_endpoint_url=f"file://{keys}", sasl_oauthbearer_expected_audience="cluster",
                 sasl_oauthbearer_expected_issuer="provider",
                 authorizer_class_name=AUTHORIZER, super_users="User:app;User:admin", **stranger.settings)
    valid, *invalid = (case["token"] for case in made)
    assert stranger.of(valid).register("s", numbered(1)) == 1
    for login in [None, ROOT, valid[:-4] + "AAAA", *invalid]:
        assert stranger.of(login).refusal("GET", "/subjects")[0] == 401


def test_passwords_do_not_cross_the_network_without_tls(tmp_path):
    said = refusal(tmp_path, {"security.protocol": "SASL_PLAINTEXT", "registry.listen": f"0.0.0.0:{free_port()}"})
    assert "registry.security.protocol=SASL_SSL" in said
