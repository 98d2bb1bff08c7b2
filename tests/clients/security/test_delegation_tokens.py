"""Delegation tokens (KIP-48): who may create, see and change them, and who logs in with them."""

import base64
import hmac
import time
from types import SimpleNamespace

import pytest
from acls import TOPIC_DENIED, wait_for_audit
from commands import run
from conftest import clean_environment
from delegation import User, log_in
from group_requests import APIS
from kafka_tools import TOOLS, needs_java
from kafka_tools import run as run_tool
from logins import ADMIN, AUTHORIZER, client, command_config, start
from transaction_requests import OK, wait

SECRET = "a secret of all brokers"
NOT_ALLOWED, NOT_FOUND = "DELEGATION_TOKEN_REQUEST_NOT_ALLOWED", "DELEGATION_TOKEN_NOT_FOUND"
CANNOT_TELL = "cannot tell whether the token is valid"
SETTINGS = {
    "sasl.plain.without.tls": "true", "authorizer.class.name": AUTHORIZER, "super.users": "User:admin",
    "allow.everyone.if.no.acl.found": "true", "delegation.token.secret.key": SECRET,
    "connection.failed.authentication.delay.ms": 0,
}


class Site:
    def __init__(self, make_broker, folder, **settings):
        self.audit = folder / "audit.jsonl"
        self.broker = start(make_broker, "SASL_PLAINTEXT", **{**SETTINGS, "audit.log.path": self.audit, **settings})
        self.as_admin = command_config(folder, client(self.broker, **ADMIN))
        self.admin = User(self.broker.bootstrap, ADMIN.values())
        for name in ("alice", "bob", "eve"):
            run(self.broker, "user", "add", name, *self.as_admin, input=f"{name}\n")
            setattr(self, name, User(self.broker.bootstrap, (name, name)))

    def allow(self, user, operation, resource_type, name):
        acl = {"ResourceType": resource_type, "ResourceName": name, "ResourcePatternType": 3, "Principal": f"User:{user}",
               "Host": "*", "Operation": operation, "PermissionType": 3}
        assert self.admin.ask_any(APIS["CreateAcls"], 3, Creations=[acl]).Results[0].ErrorCode == 0

    def log_in(self, token):
        return log_in(self.broker.port, token.TokenId, token.Hmac)


TOPIC, TOKEN, USER = 2, 6, 7
DESCRIBE, CREATE_TOKENS, DESCRIBE_TOKENS = 8, 13, 14


@pytest.fixture
def site(make_broker, tmp_path):
    return Site(make_broker, tmp_path)


def test_a_token_has_the_rights_of_its_owner_until_it_is_expired(site):
    for owner in ("alice", "bob"):
        site.admin.create(1, name=f"of-{owner}")
        site.allow(owner, DESCRIBE, TOPIC, f"of-{owner}")
    token = site.alice.create_token(renewers=["bob"])
    assert token.Hmac == hmac.digest(SECRET.encode(), token.TokenId.encode(), "sha512")
    assert (token.ExpiryTimestampMs - token.IssueTimestampMs, token.MaxTimestampMs - token.IssueTimestampMs) == (86_400_000, 604_800_000)
    job = site.log_in(token)
    assert [job.failure, job.may_see("of-alice"), job.may_see("of-bob")] == [None, OK, TOPIC_DENIED]
    assert 86_000_000 < job.lifetime_ms <= 86_400_000
    assert [job.create_token(), job.request("Describe", 3), job.renew(token), job.expire(token)] == [NOT_ALLOWED] * 4

    assert "wrong" in log_in(site.broker.port, token.TokenId, b"x" + token.Hmac[1:]).failure
    assert "wrong" in log_in(site.broker.port, token.TokenId, token.Hmac, extension="").failure
    assert "wrong" in log_in(site.broker.port, "admin", token.Hmac).failure
    assert "expired" in log_in(site.broker.port, "admin", hmac.digest(SECRET.encode(), b"admin", "sha512")).failure

    assert [site.eve.renew(token), site.eve.expire(token)] == ["DELEGATION_TOKEN_OWNER_MISMATCH"] * 2
    assert [site.bob.renew(token), site.bob.expire(token), site.bob.renew(token)] == [OK, OK, NOT_FOUND]
    with pytest.raises(ConnectionError):
        job.may_see("of-alice")
    assert "expired" in site.log_in(token).failure
    wait_for_audit(site.audit, principal="User:bob", operation="ALTER", name=token.TokenId)
    written = site.broker.log_text() + site.audit.read_text()
    settings = site.admin.ask_any(APIS["DescribeConfigs"], 4, Resources=[{"ResourceType": 4, "ResourceName": "0"}])
    assert "delegation.token.secret.key" in str(settings)
    for secret in (SECRET, base64.b64encode(token.Hmac).decode(), token.Hmac.hex()):
        assert secret not in written + str(settings)


def test_only_an_acl_lets_a_user_create_or_see_the_tokens_of_another(site):
    own = site.alice.create_token(renewers=["bob"])
    assert site.eve.create_token("admin") == "DELEGATION_TOKEN_AUTHORIZATION_FAILED"
    assert [site.admin.create_token("x", kind="Group"), site.alice.create_token(renewers=[""])] == ["INVALID_PRINCIPAL_TYPE"] * 2
    assert [site.alice.create_token(renewers=names) for names in ("x" * 17, ["\1" * 200])] == ["POLICY_VIOLATION"] * 2
    assert site.eve.tokens() == {}
    assert site.alice.tokens() == site.bob.tokens() == site.admin.tokens() == {own.TokenId: own.Hmac}

    site.allow("eve", CREATE_TOKENS, USER, "User:bob")
    of_bob = site.eve.create_token("bob")
    assert (of_bob.PrincipalName, of_bob.TokenRequesterPrincipalName) == ("bob", "eve")
    assert list(site.eve.tokens()) == [of_bob.TokenId]
    site.allow("eve", DESCRIBE_TOKENS, USER, "User:alice")
    site.allow("alice", DESCRIBE, TOKEN, of_bob.TokenId)
    assert site.eve.tokens() == site.alice.tokens() == site.admin.tokens()
    assert list(site.admin.tokens(Owners=[{"PrincipalType": "User", "PrincipalName": "alice"}])) == [own.TokenId]
    assert site.admin.tokens(Owners=[]) == {}


def test_a_token_ends_with_its_time_and_with_the_secret(site):
    lasting, brief = site.alice.create_token(), site.alice.create_token()
    job = site.log_in(brief)
    assert job.failure is None and site.alice.expire(brief, 300) == OK
    time.sleep(0.3)
    with pytest.raises(ConnectionError):
        job.may_see("t")
    assert "expired" in site.log_in(brief).failure
    assert site.alice.renew(brief) == "DELEGATION_TOKEN_EXPIRED" and list(site.alice.tokens()) == [lasting.TokenId]
    for secret, failure in [(SECRET, "None"), ("another", "wrong"), ("", "delegation tokens are off")]:
        site.broker.kill()
        site.broker.settings["delegation.token.secret.key"] = secret
        site.broker.start()
        assert failure in str(site.log_in(lasting).failure)
    assert User(site.broker.bootstrap, ("alice", "alice")).create_token() == "DELEGATION_TOKEN_AUTH_DISABLED"


def test_an_anonymous_client_gets_no_token(make_broker):
    stranger = User(make_broker(settings={"delegation.token.secret.key": SECRET}).bootstrap)
    assert [stranger.create_token(), stranger.create_token("admin"), stranger.request("Describe", 3)] == [NOT_ALLOWED] * 3


def start_cluster(make_cluster):
    cluster = make_cluster(settings={**SETTINGS, "security.protocol": "SASL_PLAINTEXT"}, start=False)
    for node in cluster.nodes:
        node.environment = {**clean_environment(), "MILLRACE_BOOTSTRAP_USER": "admin:admin:secret"}
    cluster.start_all()
    return cluster


def test_every_node_knows_a_token_as_soon_as_it_is_created_or_expired(make_cluster):
    cluster = start_cluster(make_cluster)
    ports = [node.port for node in cluster.nodes]
    admins = [User(f"127.0.0.1:{port}", ADMIN.values()) for port in ports]
    for turn in range(6):
        token = admins[turn % 3].create_token()
        assert [log_in(port, token.TokenId, token.Hmac).failure for port in ports] == [None] * 3
        assert admins[(turn + 1) % 3].expire(token) == OK
        assert all("expired" in log_in(port, token.TokenId, token.Hmac).failure for port in ports)
    token = admins[0].create_token()
    wait("the last node has the token", lambda: admins[2].tokens())
    cluster.node(1).kill()

    def logs_in():
        failure = log_in(ports[2], token.TokenId, token.Hmac).failure
        assert failure is None or CANNOT_TELL in failure, "only while the quorum elects a leader"
        return failure is None

    wait("the quorum has a leader", logs_in)


def test_a_node_without_the_quorum_says_that_it_cannot_know_a_token(make_cluster):
    cluster = start_cluster(make_cluster)
    port = cluster.node(3).port
    admin = User(f"127.0.0.1:{port}", ADMIN.values())
    known = admin.create_token()
    unknown = SimpleNamespace(Hmac=bytes(64))
    assert admin.expire(unknown) == NOT_FOUND
    for node in (1, 2):
        cluster.node(node).kill()
    assert [admin.expire(unknown), admin.renew(unknown), admin.request("Describe", 3)] == ["NOT_CONTROLLER"] * 3
    refused = log_in(port, known.TokenId, known.Hmac)
    assert CANNOT_TELL in str(refused.failure)
    assert refused.error == "BROKER_NOT_AVAILABLE", "clients give up after SASL_AUTHENTICATION_FAILED"


@needs_java
def test_kafkas_tool_manages_a_token_that_kafkas_client_logs_in_with(site, tmp_path):
    def tool(name, login, *arguments, **options):
        settings = tmp_path / "java.properties"
        settings.write_text("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"
                            f"sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required {login};\n")
        return run_tool(TOOLS + name, "--bootstrap-server", site.broker.bootstrap, "--command-config", settings, *arguments, **options)

    tokens = lambda *arguments: tool("DelegationTokenCommand", 'username="alice" password="alice"', *arguments)
    site.admin.create(1, name="orders")
    token_id, password = tokens("--create", "--max-life-time-period", -1).splitlines()[-1].split()[:2]
    by_token = f'username="{token_id}" password="{password}" tokenauth=true'
    assert "orders" in tool("TopicCommand", by_token, "--list")
    assert token_id in tokens("--describe", "--owner-principal", "User:alice")
    assert "New expiry date" in tokens("--renew", "--renew-time-period", -1, "--hmac", password)
    tokens("--expire", "--expiry-time-period", -1, "--hmac", password)
    assert "the token has expired" in tool("TopicCommand", by_token, "--list", check=False)
