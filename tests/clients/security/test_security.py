"""TLS, log-in by SASL, and ACLs, with librdkafka, kcat, Java's tools and the program's own commands."""

import asyncio
import base64
import contextlib
import http.server
import json
import os
import pathlib
import random
import re
import shutil
import socket
import ssl
import struct
import subprocess
import threading
import time
import urllib.error
import urllib.request

import aiokafka
import kafka
import kafka_tools as java
import pytest
from cluster import waiting_node
from commands import run, shown
from commands import start as start_process
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from conftest import BINARY, clean_environment, free_port
from frames import answer, connect, is_closed, request, text
from kafka_messages import decode_response, error_codes, long_request, served_apis
from logins import ADMIN, AUTHORIZER, client, command_config, issue, openssl, start
from monitoring import get_by_tls, samples
from programs import JS
from timing import limit, wait



def produce(conf, topic, value=b"x", timeout=10):
    """The error of a record, or None."""
    errors = []
    producer = Producer({**conf, "message.timeout.ms": timeout * 1_000})
    producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
    producer.flush(timeout + 5)
    return errors[0] and errors[0].code()


def authenticates(conf):
    """Whether the broker lets a client in; it says so at once if not."""
    errors = []
    admin = AdminClient({**conf, "error_cb": lambda e: errors.append(e.code())})
    until = time.monotonic() + 20
    while time.monotonic() < until:
        try:
            admin.list_topics(timeout=1)
            return True
        except KafkaException:
            admin.poll(0)
            if KafkaError._AUTHENTICATION in errors:
                return False
    raise AssertionError(errors)


def test_users_log_in_with_each_mechanism_over_tls(make_broker, certificates, tmp_path):
    broker = start(make_broker, "SASL_SSL", ssl_keystore_location=certificates / "broker.pem")
    admin = command_config(tmp_path, client(broker, certificates, **ADMIN))
    run(broker, "user", "add", "alice", *admin, input="wonder,land=\n")
    run(broker, "user", "add", "bob", "--mechanism", "SCRAM-SHA-512", *admin, input="builder\n")
    assert [u["name"] for u in shown(broker, "user", "list", *admin)] == ["admin", "alice", "bob"]
    run(broker, "topic", "create", "t", *admin)
    for user, password, mechanism, is_right in [
        ("alice", "wonder,land=", "SCRAM-SHA-256", True),
        ("alice", "wonder,land=", "PLAIN", True),
        ("bob", "builder", "SCRAM-SHA-512", True),
        ("bob", "builder", "PLAIN", True),
        ("alice", "wonderland", "SCRAM-SHA-256", False),
        ("alice", "wonderland", "PLAIN", False),
        ("alice", "wonder,land=", "SCRAM-SHA-512", False),
        ("nobody", "x", "SCRAM-SHA-256", False),
        ("nobody", "x", "PLAIN", False),
    ]:
        conf = client(broker, certificates, mechanism, **{"sasl.username": user, "sasl.password": password})
        assert authenticates(conf) == is_right, (user, mechanism)
        if is_right:
            assert produce(conf, "t", user.encode() * 100_000) is None
    # The same file is for kcat.
    read = subprocess.run(["kcat", "-F", admin[1], "-b", broker.bootstrap, "-C", "-t", "t", "-o", "beginning", "-e", "-q", "-f", "%S "],
                          capture_output=True, text=True, timeout=30)
    assert sorted(map(int, read.stdout.split())) == [300_000, 300_000, 500_000, 500_000], read.stderr
    # A new password replaces the old one for each mechanism.
    assert "SCRAM-SHA-256 and SCRAM-SHA-512" in run(broker, "user", "add", "bob", *admin, input="carpenter\n")
    new = {"sasl.username": "bob", "sasl.password": "carpenter"}
    assert not authenticates(client(broker, certificates, "SCRAM-SHA-512", **{**new, "sasl.password": "builder"}))
    assert authenticates(client(broker, certificates, "SCRAM-SHA-512", **new))
    run(broker, "user", "delete", "User:bob", *admin)
    assert not authenticates(client(broker, certificates, "SCRAM-SHA-512", **new))
    assert "millrace user list" in run(broker, "user", "delete", "bob", *admin, code=1)
    text = broker.log_text()
    assert "SASL authentication failed: the user or the password is wrong" in text
    for secret in ["admin:secret", "wonder", "builder", "carpenter"]:
        assert secret not in text


def test_clients_of_each_listener_are_told_its_addresses(make_cluster, certificates):
    cluster = make_cluster(start=False)
    for node in cluster.nodes:
        node.environment = {"MILLRACE_BOOTSTRAP_USER": "admin:admin:secret"}
        node.settings = {
            **node.settings,
            "listeners": f"INSIDE://127.0.0.1:{node.port},OUTSIDE://127.0.0.1:{node.port + 1}",
            "listener.security.protocol.map": "INSIDE:PLAINTEXT,OUTSIDE:SASL_SSL",
            "listener.name.outside.ssl.keystore.location": certificates / "broker.pem",
            "listener.name.outside.connections.max.reauth.ms": 600_000,
        }
    cluster.start_all()
    cluster.create("t", 6)
    for behind, ca, login in [(0, None, {}), (1, certificates, ADMIN)]:
        conf = {**client(cluster.nodes[0], ca, **login), "bootstrap.servers": f"127.0.0.1:{cluster.nodes[0].port + behind}"}
        brokers = AdminClient(conf).list_topics(timeout=20).brokers.values()
        assert {b.port for b in brokers} == {node.port + behind for node in cluster.nodes}
        # Records without keys go to all partitions, which all nodes lead.
        assert [produce(conf, "t") for _ in range(12)] == [None] * 12
    # The second listener has its own time after which clients log in again.
    context = ssl.create_default_context(cafile=certificates / "ca.pem")
    address = ("127.0.0.1", cluster.nodes[0].port + 1)
    with context.wrap_socket(socket.create_connection(address, 10), server_hostname="localhost") as connection:
        connection.sendall(request(17, 1, text("PLAIN")))
        assert struct.unpack(">h", answer(connection)[4:6]) == (0,)
        message = b"\0admin\0admin:secret"
        connection.sendall(request(36, 1, struct.pack(">i", len(message)) + message))
        error, lifetime_ms = struct.unpack(">hxxxxxxq", answer(connection)[4:])
        assert error == 0 and 0 < lifetime_ms <= 600_000


def base64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Provider:
    """An identity provider with one key at a time."""

    def __init__(self, folder):
        self.folder = folder
        self.change_key("k1")

    def change_key(self, name):
        openssl("genrsa", "-out", "provider.key", "2048", cwd=self.folder)
        shown = subprocess.run(["openssl", "rsa", "-in", "provider.key", "-noout", "-modulus"], cwd=self.folder, capture_output=True, text=True)
        modulus = bytes.fromhex(shown.stdout.strip().removeprefix("Modulus="))
        self.key = name
        self.keys = json.dumps({"keys": [{"kty": "RSA", "kid": name, "n": base64url(modulus), "e": "AQAB"}]})

    def token(self, **claims):
        claims = {"sub": "alice", "iss": "https://issuer", "aud": "millrace", "exp": int(time.time()) + 60, **claims}
        signed = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": self.key}, claims))
        signature = subprocess.run(["openssl", "dgst", "-sha256", "-sign", "provider.key"], cwd=self.folder, input=signed.encode(), capture_output=True)
        return f"{signed}.{base64url(signature.stdout)}"


def with_token(broker, certificates, token):
    return {**client(broker, certificates), "security.protocol": "SASL_SSL", "sasl.mechanism": "OAUTHBEARER",
            "oauth_cb": lambda _: (token, time.time() + 60)}


def test_tokens_of_an_identity_provider_are_accepted(make_broker, certificates, tmp_path):
    provider = Provider(tmp_path)
    (tmp_path / "jwks.json").write_text(provider.keys)
    broker = start(make_broker, "SASL_SSL", ssl_keystore_location=certificates / "broker.pem", sasl_enabled_mechanisms="OAUTHBEARER",
                   sasl_oauthbearer_jwks_endpoint_url=f"file://{tmp_path}/jwks.json", sasl_oauthbearer_expected_audience="millrace",
                   sasl_oauthbearer_expected_issuer="https://issuer")
    token = provider.token()
    assert authenticates(with_token(broker, certificates, token))
    for wrong in [provider.token(aud="other"), provider.token(exp=int(time.time()) - 60), token[:-8] + "AAAAAAAA"]:
        assert not authenticates(with_token(broker, certificates, wrong))
    wait("the log says why", lambda: 'aud is ["other"]' in broker.log_text())


def test_a_connection_ends_with_its_token(make_broker, certificates, tmp_path):
    provider = Provider(tmp_path)
    (tmp_path / "jwks.json").write_text(provider.keys)
    broker = start(make_broker, "SASL_SSL", ssl_keystore_location=certificates / "broker.pem", sasl_enabled_mechanisms="OAUTHBEARER",
                   sasl_oauthbearer_jwks_endpoint_url=f"file://{tmp_path}/jwks.json", sasl_oauthbearer_expected_audience="millrace",
                   sasl_oauthbearer_expected_issuer="https://issuer")
    context = ssl.create_default_context(cafile=certificates / "ca.pem")
    with context.wrap_socket(connect(broker), server_hostname="localhost") as connection:
        connection.sendall(request(17, 1, text("OAUTHBEARER")))
        assert struct.unpack(">h", answer(connection)[4:6]) == (0,)
        message = f"n,,\1auth=Bearer {provider.token(exp=int(time.time()) + 3)}\1\1".encode()
        connection.sendall(request(36, 1, struct.pack(">i", len(message)) + message))
        error, lifetime_ms = struct.unpack(">hxxxxxxq", answer(connection)[4:])
        assert error == 0 and 0 < lifetime_ms <= 3_000
        metadata = request(3, 1, struct.pack(">i", 0))
        connection.sendall(metadata)
        assert answer(connection)
        time.sleep(3)
        connection.sendall(metadata)
        assert is_closed(connection)


def test_keys_are_fetched_from_the_provider_and_again_when_it_has_new_ones(make_broker, certificates, tmp_path):
    provider, asked = Provider(tmp_path), []

    class Keys(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            asked.append(self.path)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(provider.keys.encode())

        def log_message(self, *_):
            pass

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Keys)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(certificates / "broker.pem")
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    broker = start(make_broker, "SASL_SSL", {"SSL_CERT_FILE": str(certificates / "ca.pem")}, sasl_enabled_mechanisms="OAUTHBEARER",
                   ssl_keystore_location=certificates / "broker.pem", sasl_oauthbearer_expected_audience="millrace",
                   sasl_oauthbearer_expected_issuer="https://issuer",
                   sasl_oauthbearer_jwks_endpoint_url=f"https://127.0.0.1:{server.server_port}/keys")
    assert authenticates(with_token(broker, certificates, provider.token()))
    assert asked == ["/keys"]
    provider.change_key("k2")
    # Invented keys do not make the broker ask again and again: it does so once in 10 s.
    wait("the new key is known", lambda: authenticates(with_token(broker, certificates, provider.token())))
    assert asked == ["/keys"] * 2
    server.shutdown()


@pytest.mark.skipif(not JS, reason="needs node and npm")
def test_clients_get_their_tokens_from_an_openid_provider(make_broker, certificates, tmp_path):
    port = free_port()
    url = f"https://127.0.0.1:{port}"
    script = pathlib.Path(__file__).parents[1] / "programs" / "js" / "identity-provider.mjs"
    shutil.copy(script, JS)  # Its modules are looked for beside it.
    command = ["node", script.name, str(port), certificates / "broker.key", certificates / "broker.crt"]
    provider = subprocess.Popen(command, cwd=JS, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
    try:
        assert provider.stdout.readline() == "ready\n"
        expected = {"sasl.oauthbearer.jwks.endpoint.url": f"{url}/jwks", "sasl.oauthbearer.expected.issuer": url,
                    "sasl.oauthbearer.expected.audience": "millrace"}
        broker = start(make_broker, "SASL_SSL", {"SSL_CERT_FILE": str(certificates / "ca.pem")}, sasl_enabled_mechanisms="OAUTHBEARER",
                       ssl_keystore_location=certificates / "broker.pem", authorizer_class_name=AUTHORIZER, super_users="User:alice", **expected)
        conf = {**client(broker, certificates), "security.protocol": "SASL_SSL", "sasl.mechanism": "OAUTHBEARER",
                "sasl.oauthbearer.method": "oidc", "sasl.oauthbearer.client.id": "alice", "sasl.oauthbearer.scope": "produce",
                "sasl.oauthbearer.token.endpoint.url": f"{url}/token", "https.ca.location": str(certificates / "ca.pem")}
        assert produce({**conf, "sasl.oauthbearer.client.secret": "wonderland"}, "t") is None
        assert produce({**conf, "sasl.oauthbearer.client.secret": "a guess"}, "t", timeout=3) is not None
        # Kafka's own check of a provider wants the same of it.
        checked = java.run_alone(
            f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}/token,{url}/jwks",
            java.TOOLS + "OAuthCompatibilityTool", "--clientId", "alice", "--clientSecret", "wonderland", "--scope", "produce",
            "--sasl.oauthbearer.token.endpoint.url", f"{url}/token", "--ssl.truststore.type", "PEM",
            "--ssl.truststore.location", str(certificates / "ca.pem"),
            *(word for name, value in expected.items() for word in (f"--{name}", value)))
        assert "PASSED 5/5" in checked, checked
    finally:
        provider.kill()
        provider.wait()


def test_passwords_are_not_sent_readably(make_broker):
    broker = start(make_broker, "SASL_PLAINTEXT")
    assert authenticates(client(broker, **ADMIN))
    assert not authenticates(client(broker, mechanism="PLAIN", **ADMIN))
    allowed = start(make_broker, "SASL_PLAINTEXT", sasl_plain_without_tls="true")
    assert authenticates(client(allowed, mechanism="PLAIN", **ADMIN))


def test_nothing_is_served_before_the_log_in(make_broker):
    broker = start(make_broker, "SASL_PLAINTEXT")
    with connect(broker) as connection:
        connection.sendall(request(18, 0, b""))
        assert len(answer(connection)) > 100, "ApiVersions"
        connection.sendall(request(3, 0, struct.pack(">i", 0)))
        assert is_closed(connection)
    with connect(broker) as connection:
        connection.sendall(struct.pack(">i", 1 << 20))
        assert is_closed(connection), "long requests come after it"
    with connect(broker) as connection:
        connection.sendall(request(36, 0, struct.pack(">i", 3) + b"abc"))
        assert struct.unpack(">h", answer(connection)[4:6]) == (58,)
        assert is_closed(connection)
    wait("the log says why", lambda: "came before the log-in" in broker.log_text())


def test_the_log_says_who_mixes_up_protocols(make_broker, certificates):
    encrypted = start(make_broker, "SSL", ssl_keystore_location=certificates / "broker.pem")
    with connect(encrypted) as connection:
        connection.sendall(request(18, 0, b""))
        assert is_closed(connection)
    wait("the log says why", lambda: "the client does not use TLS" in encrypted.log_text())
    plain = make_broker()
    with socket.create_connection(("127.0.0.1", plain.port)) as connection, pytest.raises(OSError):
        ssl.create_default_context().wrap_socket(connection, server_hostname="localhost")
    wait("the log says why", lambda: "the client uses TLS, and this listener does not" in plain.log_text())


def test_refused_connections_are_counted(make_broker, certificates):
    port = free_port()
    broker = start(make_broker, "SASL_SSL", ssl_keystore_location=certificates / "broker.pem",
                   max_connections_per_ip=3, admin_listen=f"127.0.0.1:{port}", admin_security_protocol="PLAINTEXT")

    def refused():
        return {labels[0][1]: value for (name, *labels), value in samples(port).items() if name == "millrace_refused_connections_total"}

    connect(broker).close()
    assert refused() == {"limit": 0, "tls": 0, "login": 0}
    with connect(broker) as connection:
        connection.sendall(request(18, 0, b""))
        assert is_closed(connection)
    wait("the handshake is counted", lambda: refused() == {"limit": 0, "tls": 1, "login": 0})
    with contextlib.ExitStack() as stack:
        for _ in range(4):
            stack.enter_context(connect(broker))
        wait("the limit is counted", lambda: refused() == {"limit": 1, "tls": 1, "login": 0})
    assert not authenticates(client(broker, certificates, **{**ADMIN, "sasl.password": "wrong"}))
    wait("the log in is counted", lambda: refused()["login"] >= 1)


@pytest.mark.alone
def test_handshakes_that_do_not_end_disturb_nobody(make_broker, certificates):
    broker = start(make_broker, "SSL", ssl_keystore_location=certificates / "broker.pem")
    conf = client(broker, certificates)
    assert produce(conf, "t") is None
    half = [connect(broker) for _ in range(300)]
    # The beginning of a client's first message.
    for connection in half:
        connection.sendall(b"\x16\x03\x01\x02\x00\x01")
    began = time.monotonic()
    assert [produce(conf, "t") for _ in range(5)] == [None] * 5
    assert time.monotonic() - began < limit(3)
    for connection in half:
        connection.settimeout(20)
        assert is_closed(connection)
    wait("the log says why", lambda: "did not finish the TLS handshake in time" in broker.log_text())


def test_old_protocols_and_weak_ciphers_are_refused(make_broker, certificates):
    broker = start(make_broker, "SSL", ssl_keystore_location=certificates / "broker.pem")

    def cipher(*options):
        # Without security levels openssl itself would refuse what is old.
        command = ["openssl", "s_client", "-connect", broker.bootstrap, "-CAfile", certificates / "ca.pem", *options]
        shown = subprocess.run(command, input="", capture_output=True, text=True, timeout=30).stdout
        return re.search(r"Cipher is (\S+)", shown).group(1)

    everything = ["-cipher", "ALL:COMPLEMENTOFALL:@SECLEVEL=0"]
    assert cipher("-tls1_3") in ("TLS_AES_256_GCM_SHA384", "TLS_AES_128_GCM_SHA256", "TLS_CHACHA20_POLY1305_SHA256")
    assert re.fullmatch(r"ECDHE-RSA-(AES(128|256)-GCM|CHACHA20-POLY1305).*", cipher("-tls1_2", *everything))
    for refused in [["-tls1", *everything], ["-tls1_1", *everything], ["-tls1_2", "-cipher", "AES128-SHA:AES256-GCM-SHA384:@SECLEVEL=0"]]:
        assert cipher(*refused) == "(NONE)", refused


def test_damaged_first_messages_of_tls_disturb_nobody(make_broker, certificates):
    broker = start(make_broker, "SSL", ssl_keystore_location=certificates / "broker.pem")
    out = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), out, server_hostname="localhost").do_handshake()
    hello = out.read()
    seed = random.randrange(1 << 32)
    print("seed", seed)
    chance = random.Random(seed)
    for _ in range(300):
        damaged = bytearray(hello)
        for _ in range(chance.randint(1, 8)):
            damaged[chance.randrange(len(damaged))] = chance.randrange(256)
        with connect(broker) as connection:
            connection.sendall(damaged[:chance.choice([len(damaged), chance.randrange(len(damaged))])])
    assert produce(client(broker, certificates), "t") is None
    assert broker.process.poll() is None


def test_certificates_name_users_and_are_loaded_again(make_broker, certificates, tmp_path):
    store = tmp_path / "broker.pem"
    store.write_text((certificates / "broker.pem").read_text())
    broker = start(make_broker, "SSL", ssl_keystore_location=store, ssl_truststore_location=certificates / "ca.pem",
                   ssl_client_auth="required", authorizer_class_name=AUTHORIZER, super_users="User:ALICE",
                   ssl_principal_mapping_rules="RULE:^CN=([a-z]*),O=Acme,C=DE$/$1/U")
    shown_certificate = {"ssl.certificate.location": str(certificates / "alice.crt"), "ssl.key.location": str(certificates / "alice.key")}
    alice = client(broker, certificates, **shown_certificate)
    admin = AdminClient(alice)
    admin.create_topics([NewTopic("t", 1, 1)])["t"].result(10)
    assert produce(alice, "t") is None
    with pytest.raises(KafkaException):
        AdminClient(client(broker, certificates)).list_topics(timeout=2)

    def serial():
        context = ssl.create_default_context(cafile=certificates / "ca.pem")
        context.load_cert_chain(certificates / "alice.pem")
        with socket.create_connection(("127.0.0.1", broker.port)) as plain:
            with context.wrap_socket(plain, server_hostname="localhost") as session:
                return session.getpeercert()["serialNumber"]

    before = serial()
    store.write_text(issue(certificates, "renewed", "/CN=broker", "subjectAltName=DNS:localhost").read_text())
    wait("the new certificate is shown", lambda: serial() != before)


def log_in(broker, user, password):
    """A connection whose client has logged in by PLAIN."""
    connection = connect(broker)
    connection.sendall(request(17, 1, text("PLAIN")))
    token = f"\0{user}\0{password}".encode()
    answer(connection)
    connection.sendall(request(36, 0, struct.pack(">i", len(token)) + token))
    assert answer(connection)[4:6] == b"\0\0"
    return connection


def test_tokens_without_headers_as_old_clients_send_them(make_broker):
    """SaslHandshake 0: sarama before 1.41 and kafka-python before 2.1 use it."""
    broker = start(make_broker, "SASL_PLAINTEXT", sasl_plain_without_tls="true")
    for password, is_right in [(b"secret", True), (b"wrong", False)]:
        with connect(broker) as connection:
            connection.sendall(request(17, 0, text("PLAIN")))
            assert answer(connection)[4:6] == b"\0\0"
            token = b"\0admin\0admin:" + password
            connection.sendall(struct.pack(">i", len(token)) + token)
            if is_right:
                assert answer(connection) == b""
                connection.sendall(request(3, 1, struct.pack(">i", -1)))
                assert len(answer(connection)) > 20
            else:
                assert is_closed(connection)
    wait("the log says why", lambda: "SASL authentication failed" in broker.log_text())


# DescribeCluster shows the brokers, and the two lists what the user may see. Every user may have delegation tokens
# of its own: test_delegation_tokens.py has the rights to those of others.
OPEN_TO_ALL = {
    "DescribeCluster", "ListGroups", "ListTransactions",
    *(f"{verb}DelegationToken" for verb in ("Create", "Renew", "Expire", "Describe")),
}
BEFORE_LOG_IN = {"ApiVersions", "SaslHandshake", "SaslAuthenticate"}
# The authorization of a topic, a group, the cluster or a transactional id failed.
REFUSALS = {29, 30, 31, 53}


def test_every_api_asks_for_a_right(make_broker, tmp_path):
    broker = start(make_broker, "SASL_PLAINTEXT", sasl_plain_without_tls="true", authorizer_class_name=AUTHORIZER, super_users="User:admin")
    with log_in(broker, "admin", "admin:secret") as admin:
        admin.sendall(request(19, 2, struct.pack(">i", 1) + text("t2") + struct.pack(">ihiii?", 1, 1, 0, 0, 10_000, False)))
        answer(admin)
    by_admin = command_config(tmp_path, client(broker, **ADMIN))
    for user in ["nobody", "alice"]:
        run(broker, "user", "add", user, *by_admin, input=f"{user[0]}\n")
    for resource in [("--topic", "*"), ("--group", "*"), ("--transactional-id", "*"), ("--cluster",)]:
        run(broker, "acl", "add", "--user", "alice", *resource, "--operation", "all", *by_admin)
    for api in served_apis().values():
        if api.name in BEFORE_LOG_IN:
            continue
        # The first versions name topics, the later ones have ids. DescribeLogDirs has had no error before.
        version = api.served[-1] if api.name == "DescribeLogDirs" else api.served[0]
        with connect(broker) as stranger:
            stranger.sendall(long_request(api, version, (5, 1, 1)))
            assert is_closed(stranger), api.name
        for user, password, is_allowed in [("nobody", "n", False), ("alice", "a", True), ("admin", "admin:secret", True)]:
            with log_in(broker, user, password) as connection:
                connection.settimeout(20)
                # The elements of the first array have the numbers 0 to 4: types of resources are among them.
                connection.sendall(long_request(api, version, (5, 1, 1)))
                try:
                    told = decode_response(api, version, answer(connection))
                except ConnectionError:
                    pytest.fail(f"{api.name} closes the connection of {user}:\n{broker.log_text()}")
            is_refused = bool(error_codes(told) & REFUSALS)
            if api.name not in OPEN_TO_ALL:
                assert is_refused != is_allowed, (api.name, user, told)


def test_users_may_do_what_acls_allow(make_broker, tmp_path):
    broker = start(make_broker, "SASL_PLAINTEXT", authorizer_class_name=AUTHORIZER, super_users="User:other; User:admin")
    admin = command_config(tmp_path, client(broker, **ADMIN))
    run(broker, "user", "add", "alice", *admin, input="a\n")
    for topic in ["orders-1", "orders-2", "secret"]:
        run(broker, "topic", "create", topic, *admin)
    alice = client(broker, **{"sasl.username": "alice", "sasl.password": "a"})
    by_alice = command_config(tmp_path, alice)
    assert produce(alice, "orders-1") == KafkaError.TOPIC_AUTHORIZATION_FAILED
    assert AdminClient(alice).list_topics(timeout=10).topics == {}

    run(broker, "acl", "add", "--user", "alice", "--topic", "orders-*", "--operation", "read,write", *admin)
    run(broker, "acl", "add", "--user", "*", "--topic", "orders-2", "--operation", "write", "--deny", *admin)
    listed = shown(broker, "acl", "list", "--topic", "orders-*", *admin)
    assert [(a["principal"], a["operation"], a["name"]) for a in listed] == [
        ("User:alice", "READ", "orders-*"), ("User:alice", "WRITE", "orders-*")]
    assert produce(alice, "orders-1") is None
    assert produce(alice, "orders-2") == KafkaError.TOPIC_AUTHORIZATION_FAILED
    assert sorted(AdminClient(alice).list_topics(timeout=10).topics) == ["orders-1", "orders-2"]
    assert "orders-1" in run(broker, "topic", "list", *by_alice)
    for refused in [("topic", "create", "new"), ("topic", "delete", "orders-1"), ("user", "list"), ("acl", "list"),
                    ("config", "set", "topic", "orders-1", "retention.ms=1"), ("config", "get", "broker", 0)]:
        assert "an ACL must allow " in run(broker, *refused, *by_alice, code=1), refused

    run(broker, "topic", "create", "short-lived", *admin)
    run(broker, "acl", "add", "--user", "alice", "--topic", "short-lived", "--operation", "describe", *admin)
    run(broker, "acl", "add", "--user", "alice", "--cluster", "--operation", "delete", *admin)
    run(broker, "topic", "delete", "short-lived", *by_alice)

    def first_record(group):
        consumer = Consumer({**alice, "group.id": group, "auto.offset.reset": "earliest", "group.protocol": "classic"})
        consumer.subscribe(["orders-1"])
        message = consumer.poll(20)
        consumer.close()
        return message.error().code() if message.error() else message.value()

    audit = [line for line in broker.log_text().splitlines() if " audit: " in line]
    for principal, operation, name, allowed in [("User:admin", "CREATE", "orders-1", "true"), ("User:alice", "DELETE", "orders-1", "false")]:
        assert any(f"principal={principal} host=\"127.0.0.1\" operation=\"{operation}\"" in line and f'name="{name}" allowed={allowed}' in line
                   for line in audit), audit

    assert first_record("billing") == KafkaError.GROUP_AUTHORIZATION_FAILED
    run(broker, "acl", "add", "--user", "alice", "--group", "billing", "--operation", "read", *admin)
    assert first_record("billing") == b"x"
    # Among all offsets of a group are none of topics that are hidden.
    committed = ConsumerGroupTopicPartitions("billing", [TopicPartition("secret", 0, 1)])
    by_admin, of_alice = AdminClient(client(broker, **ADMIN)), AdminClient(alice)
    by_admin.alter_consumer_group_offsets([committed])["billing"].result(10)
    told = of_alice.list_consumer_group_offsets([ConsumerGroupTopicPartitions("billing")])["billing"].result(10)
    assert {partition.topic for partition in told.topic_partitions} == {"orders-1"}

    # A consumer that reads already ends when its right does.
    consumer = Consumer({**alice, "group.id": "billing", "auto.offset.reset": "earliest", "group.protocol": "classic"})
    consumer.subscribe(["orders-1"])
    assert produce(alice, "orders-1", b"second") is None
    assert consumer.poll(20).value() == b"second"
    run(broker, "acl", "delete", "--user", "alice", "--topic", "orders-*", *admin)
    assert produce(client(broker, **ADMIN), "orders-1", b"third") is None
    assert consumer.poll(20).error().code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
    consumer.close()
    assert "authorizer.class.name" in run(make_broker(), "acl", "list", code=1)


def test_cursors_name_no_hidden_topics(make_broker):
    broker = make_broker()
    run(broker, "topic", "create", "hidden")
    broker.stop()
    broker.settings["authorizer.class.name"] = AUTHORIZER
    broker.start()
    with connect(broker) as connection:
        # DescribeTopicPartitions of all topics, one partition at a time.
        connection.sendall(request(75, 0, b"\0" + b"\1" + struct.pack(">i", 1) + b"\xff" + b"\0"))
        assert b"hidden" not in answer(connection)


def test_a_topic_id_that_nobody_has_judged_is_in_no_fetch_session(make_broker):
    broker = make_broker(settings={"authorizer.class.name": AUTHORIZER})
    topic, unknown_topic_id = os.urandom(16), 100
    partition = struct.pack(">iiqiqi", 0, -1, 0, -1, -1, 1 << 20) + b"\0"
    # Fetch 13 that begins a session: later requests of it would find the topic once it is known.
    fetch = struct.pack(">iiiibii", -1, 0, 1, 1 << 20, 0, 0, 0) + b"\2" + topic + b"\2" + partition + b"\0" + b"\1\1\0"
    with connect(broker) as connection:
        connection.sendall(request(1, 13, b"\0" + fetch))
        told = answer(connection)
    error, session = struct.unpack(">hi", told[9:15])
    assert (error, session) == (0, 0)
    assert told[15:].startswith(b"\2" + topic + b"\2" + struct.pack(">ih", 0, unknown_topic_id))


@pytest.mark.alone
def test_clients_keep_to_their_quotas(make_broker):
    broker = make_broker()
    run(broker, "quota", "set", "--client-id", "slow", "--produce", "1MiB", "--consume", "2MiB")
    run(broker, "quota", "set", "--client-id", "*", "--produce", "1GiB")
    listed = shown(broker, "quota", "list")
    assert [(q["client_id"], q["produce"], q["consume"]) for q in listed] == [("*", 1 << 30, None), ("slow", 1 << 20, 2 << 20)]

    def seconds(client_id):
        """To produce 4 MiB and to read them."""
        conf = {"bootstrap.servers": broker.bootstrap, "client.id": client_id, "linger.ms": 0, "batch.size": 100_000}
        producer, began = Producer(conf), time.monotonic()
        for _ in range(64):
            producer.produce(client_id, bytes(1 << 16), partition=0)
        assert producer.flush(30) == 0
        middle, consumer = time.monotonic(), Consumer({"bootstrap.servers": broker.bootstrap, "client.id": client_id, "group.id": "g"})
        consumer.assign([TopicPartition(client_id, 0, 0)])
        assert sum(len(consumer.consume(1, 20)) for _ in range(64)) == 64
        consumer.close()
        return middle - began, time.monotonic() - middle

    produce_slowly, consume_slowly = seconds("slow")
    assert 3 < produce_slowly < limit(6) and 1 < consume_slowly < limit(4)
    run(broker, "quota", "delete", "--client-id", "slow")
    assert max(seconds("fast")) < limit(1)
    # What a client owes at one rate is forgotten at another.
    run(broker, "quota", "set", "--client-id", "raised", "--produce", "10KiB")
    producer = Producer({"bootstrap.servers": broker.bootstrap, "client.id": "raised"})
    producer.produce("raised", bytes(400_000))
    assert producer.flush(30) == 0
    run(broker, "quota", "set", "--client-id", "raised", "--produce", "1GiB")
    assert max(seconds("raised")) < limit(1)
    assert "at least 1" in run(broker, "quota", "set", "--user", "a", "--produce", "0", code=1)
    run(broker, "quota", "set", "--user", "User:alice", "--produce", "1MiB")
    run(broker, "quota", "delete", "--user", "User:alice")
    assert "alice" not in run(broker, "quota", "list")
    assert "no such quotas" in run(broker, "quota", "delete", "--user", "alice", code=1)


@pytest.mark.soak(only=True)
def test_changes_of_partitions_have_a_quota(make_broker):
    broker = make_broker()
    run(broker, "quota", "set", "--client-id", "*", "--changes", "2")
    # 20 partitions may come at once, as the quota's first ten seconds; what is admitted is made whole.
    for topic in "ab":
        run(broker, "topic", "create", topic, "--partitions", 15)
    assert "controller mutation quota" in run(broker, "topic", "create", "c", code=1)
    assert "controller mutation quota" in run(broker, "topic", "delete", "a", code=1)
    # librdkafka's version of the request has no error for it: it is served, and pauses.
    admin, began = AdminClient({"bootstrap.servers": broker.bootstrap, "client.id": "millrace"}), time.monotonic()
    for topic in "de":
        admin.create_topics([NewTopic(topic, 4, 1)])[topic].result(20)
    assert time.monotonic() - began > 2

    def is_created():
        process = start_process(broker, "topic", "create", "c")
        process.communicate()
        return process.returncode == 0

    wait("the clients are within the quota again", is_created)


def test_the_time_of_requests_has_a_quota(make_broker):
    broker = make_broker()

    def requests_a_second():
        with connect(broker) as connection:
            until, count = time.monotonic() + 3, 0
            while time.monotonic() < until:
                connection.sendall(request(3, 1, struct.pack(">i", -1)))
                answer(connection)
                count += 1
        return count / 3

    run(broker, "topic", "create", "t", "--partitions", 1000)
    unlimited = requests_a_second()
    run(broker, "quota", "set", "--client-id", "*", "--requests", "1")
    assert requests_a_second() < unlimited / 5
    with connect(broker) as idle:
        # Others are served while it pauses.
        idle.sendall(request(18, 0, b""))
        answer(idle)


def test_addresses_have_quotas_of_new_connections(make_broker):
    broker = make_broker()
    run(broker, "quota", "set", "--ip", "127.0.0.2", "--connections", "5")

    def is_served(source):
        with socket.create_connection(("127.0.0.1", broker.port), 10, (source, 0)) as connection:
            try:
                connection.sendall(request(18, 0, b""))
                answer(connection)
            except ConnectionError:
                return False
        return True

    served = [is_served("127.0.0.2") for _ in range(8)]
    assert served[:5] == [True] * 5 and not all(served), served
    assert all(is_served("127.0.0.3") for _ in range(20))
    wait("it is within the quota again", lambda: is_served("127.0.0.2"))
    assert "too many from 127.0.0.2 a second" in broker.log_text()
    wrong = start_process(broker, "quota", "set", "--ip", "127.0.0.2", "--user", "a", "--connections", "5")
    assert "cannot be used with" in wrong.communicate()[1] and wrong.returncode == 2


def test_metrics_ask_for_a_password(make_broker, certificates, tmp_path):
    port = free_port()
    broker = start(make_broker, "SASL_SSL", ssl_keystore_location=certificates / "broker.pem", authorizer_class_name=AUTHORIZER,
                   super_users="User:admin", admin_listen=f"127.0.0.1:{port}", admin_security_protocol="SASL_SSL",
                   connection_failed_authentication_delay_ms=700)
    run(broker, "user", "add", "alice", *command_config(tmp_path, client(broker, certificates, **ADMIN)), input="a\n")

    def status(path, login=None):
        return get_by_tls(certificates, port, path, login)[0]

    assert status("/metrics") == status("/metrics/partitions") == status("/metrics", "alice:a") == 401
    assert status("/livez") == status("/readyz") == 200
    began = time.monotonic()
    assert status("/metrics", "admin:wrong") == 401
    assert time.monotonic() - began >= 0.7
    found, text = get_by_tls(certificates, port, "/metrics", "admin:admin:secret")
    assert found == 200 and 'millrace_refused_connections_total{reason="login"} 1' in text, text
    wait("the audit log has it", lambda: 'refused="HTTP authentication failed' in broker.log_text())
    with pytest.raises((OSError, http.client.HTTPException)):
        urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=5)


def test_no_password_is_refused_before_there_are_users(certificates, tmp_path):
    settings = ["admin.security.protocol=SASL_SSL", f"ssl.keystore.location={certificates / 'broker.pem'}"]
    with waiting_node(tmp_path / "data", *settings) as (_, admin):
        assert get_by_tls(certificates, admin, "/metrics", "admin:admin:secret") == (503, "the broker is starting\n")


def test_what_can_never_match_is_refused(make_broker, tmp_path):
    def refused(*arguments, code):
        done = subprocess.run([BINARY, *map(str, arguments)], capture_output=True, text=True, timeout=30, env=clean_environment())
        assert done.returncode == code, done.stderr
        return done.stderr + done.stdout

    add = ["acl", "add", "--operation", "read", "--user", "alice"]
    assert "can only stand at the end" in refused(*add, "--topic", "or*ers", code=2)
    assert "expected an IP address" in refused(*add, "--topic", "t", "--host", "localhost", code=2)
    listen = ["--kafka-listen", "127.0.0.1:0", "--data-dir", tmp_path / "data"]
    assert "write User:NAME" in refused("serve", *listen, "--set", "super.users=admin", code=1)
    settings = tmp_path / "broker.properties"
    settings.write_text("security.protocol=SSL\nssl.keystore.location=nowhere.pem\n")
    assert "FAIL  clients" in refused("doctor", "--config", settings, code=1)


def test_a_first_user_for_a_cluster_that_exists_is_told_of(make_broker, tmp_path):
    broker = make_broker()
    broker.stop()
    broker.process_options["env"] = {**clean_environment(), "MILLRACE_BOOTSTRAP_USER": "admin:secret"}
    broker.start()
    wait("it warns", lambda: "is for new clusters and has no effect" in broker.log_text())


def test_the_audit_log_has_a_file_of_its_own(make_broker, tmp_path):
    path = tmp_path / "audit.jsonl"
    broker = start(make_broker, "SASL_PLAINTEXT", audit_log_path=path, audit_log_data_access="true")
    conf = client(broker, **ADMIN)
    run(broker, "topic", "create", "t", *command_config(tmp_path, conf))
    assert not authenticates({**conf, "sasl.password": "wrong"})

    def lines():
        return [json.loads(line) for line in path.read_text().splitlines()]

    wait("the refused log in is there", lambda: any(not line["allowed"] for line in lines()))
    # Without ACLs, too.
    created = next(line for line in lines() if line["operation"] == "CREATE")
    assert {name: created.get(name) for name in ("principal", "host", "resource", "name", "allowed")} == {
        "principal": "User:admin", "host": "127.0.0.1", "resource": "TOPIC", "name": "t", "allowed": True}
    assert any(line["operation"] == "LOGIN" and line["allowed"] for line in lines())
    run(broker, "user", "add", "carl", *command_config(tmp_path, conf), input="secret")
    wait("the user is there", lambda: any(line.get("resource") == "USER" and line["name"] == "carl" for line in lines()))
    assert produce(conf, "t") is None
    wait("the record is there", lambda: any(line["operation"] == "WRITE" and line["name"] == "t" for line in lines()))
    assert " audit: " not in broker.log_text()


@java.needs_java
def test_javas_tools_manage_users_and_acls(make_broker, certificates, tmp_path):
    broker = start(make_broker, "SASL_SSL", ssl_keystore_location=certificates / "broker.pem", authorizer_class_name=AUTHORIZER,
                   super_users="User:admin")
    server = ["--bootstrap-server", broker.bootstrap]

    def config(user, password, mechanism):
        module = "plain.Plain" if mechanism == "PLAIN" else "scram.Scram"
        path = tmp_path / f"{user}.properties"
        path.write_text(f"""security.protocol=SASL_SSL
sasl.mechanism={mechanism}
sasl.jaas.config=org.apache.kafka.common.security.{module}LoginModule required username="{user}" password="{password}";
ssl.truststore.type=PEM
ssl.truststore.location={certificates / "ca.pem"}
""")
        return "--command-config", str(path)

    admin = config("admin", "admin:secret", "SCRAM-SHA-256")
    java.run(java.TOOLS + "ConfigCommand", *server, *admin, "--alter", "--entity-type", "users", "--entity-name", "carol",
             "--add-config", "SCRAM-SHA-512=[iterations=8192,password=c]")
    java.run(java.TOOLS + "ConfigCommand", *server, *admin, "--alter", "--entity-type", "users", "--entity-name", "carol",
             "--add-config", "producer_byte_rate=1000000")
    described = java.run(java.TOOLS + "ConfigCommand", *server, *admin, "--describe", "--entity-type", "users", "--entity-name", "carol")
    assert "SCRAM-SHA-512=iterations=8192" in described and "producer_byte_rate=1000000.0" in described, described
    java.run(java.TOOLS + "TopicCommand", *server, *admin, "--create", "--topic", "t")
    java.run("org.apache.kafka.tools.AclCommand", *server, *admin, "--add", "--allow-principal", "User:carol", "--producer", "--topic", "t")
    acls = java.run("org.apache.kafka.tools.AclCommand", *server, *admin, "--list")
    assert "principal=User:carol" in acls and "operation=WRITE" in acls, acls
    carol = config("carol", "c", "SCRAM-SHA-512")
    java.run(java.TOOLS + "ConsoleProducer", *server, "--topic", "t", "--command-config", carol[1], stdin="x\n")
    refused = java.run(java.TOOLS + "consumer.ConsoleConsumer", *server, "--topic", "t", "--from-beginning", "--command-config", carol[1],
                       "--timeout-ms", "10000", check=False)
    assert "Processed a total of 0 messages" in refused, refused
    # The program's own commands understand the same file.
    assert run(broker, "consume", "t", *admin).strip() == "x"
    java.run("org.apache.kafka.tools.AclCommand", *server, *admin, "--remove", "--force", "--topic", "t")
    assert "carol" not in java.run("org.apache.kafka.tools.AclCommand", *server, *admin, "--list")


@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-256", "PLAIN"])
def test_python_clients_log_in(make_broker, certificates, mechanism):
    broker = start(make_broker, "SASL_SSL", ssl_keystore_location=certificates / "broker.pem")
    login = {"bootstrap_servers": broker.bootstrap, "security_protocol": "SASL_SSL", "sasl_mechanism": mechanism,
             "sasl_plain_username": "admin", "sasl_plain_password": "admin:secret"}
    producer = kafka.KafkaProducer(**login, ssl_cafile=str(certificates / "ca.pem"))
    assert producer.send("t", b"x", partition=0).get(20).offset == 0
    producer.close()

    async def produce_one():
        context = ssl.create_default_context(cafile=certificates / "ca.pem")
        async with aiokafka.AIOKafkaProducer(**login, ssl_context=context) as producer:
            return (await producer.send_and_wait("t", b"y", partition=0)).offset

    assert asyncio.run(produce_one()) == 1
