"""A setting that restricts or identifies clients is enforced, or stops the start."""

import socket
import ssl
import struct

import pytest
from conftest import clean_environment
from pki import Pki, handshake, list_topics, refusal, tls

TLS12, TLS13 = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
KAFKA = "org.apache.kafka.common.security."
AES256 = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"


@pytest.fixture(scope="module")
def pki(tmp_path_factory):
    pki = Pki(tmp_path_factory.mktemp("pki"))
    pki.self_signed("ca")
    pki.issue("own")
    return pki


@pytest.mark.parametrize("name", ["ssl.cipher.suites", "listener.name.ssl.ssl.cipher.suites"])
def test_only_the_listed_cipher_suites_are_served(make_broker, pki, name):
    suites = f"TLS_CHACHA20_POLY1305_SHA256,{AES256},TLS_RSA_WITH_AES_128_CBC_SHA"
    broker = make_broker(settings=tls(pki / "own.pem") | {name: suites})
    assert handshake(broker, pki / "ca.crt", version=TLS13)["suite"] == "TLS_CHACHA20_POLY1305_SHA256"
    assert handshake(broker, pki / "ca.crt", version=TLS12)["suite"] == "ECDHE-ECDSA-AES256-GCM-SHA384"
    assert not handshake(broker, pki / "ca.crt", version=TLS12, ciphers="ECDHE-ECDSA-AES128-GCM-SHA256")
    assert 'are not supported; the others are used suites="TLS_RSA_WITH_AES_128_CBC_SHA"' in broker.log_text()


@pytest.mark.parametrize("settings, served", [
    ({"ssl.enabled.protocols": "TLSv1.2"}, ["TLSv1.2"]),
    ({"ssl.enabled.protocols": "TLSv1.2,TLSv1.1,TLSv1"}, ["TLSv1.2"]),
    ({"ssl.enabled.protocols": "TLSv1.3"}, ["TLSv1.3"]),
    ({"ssl.cipher.suites": AES256}, ["TLSv1.2"]),
    # Kafka 4.4 serves both, too.
    ({"ssl.protocol": "TLSv1.2"}, ["TLSv1.2", "TLSv1.3"]),
])
def test_only_the_enabled_versions_are_served(make_broker, pki, settings, served):
    broker = make_broker(settings=tls(pki / "own.pem") | settings)
    agreed = [handshake(broker, pki / "ca.crt", version=version) for version in (TLS12, TLS13)]
    assert [one["version"] for one in agreed if one] == served
    assert handshake(broker, pki / "ca.crt")["version"] == served[-1]


@pytest.mark.parametrize("name, value, why", [
    ("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA", AES256),
    ("ssl.cipher.suites", "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", AES256),
    ("ssl.enabled.protocols", "TLSv1.1", "add TLSv1.2"),
    ("principal.builder.class", "org.example.Own", "ssl.principal.mapping.rules"),
    ("sasl.server.callback.handler.class", "org.example.Own", "Java classes"),
    ("sasl.oauthbearer.jwt.validator.class", "org.example.Own", "Java classes"),
    ("sasl.jaas.config", 'org.example.LdapLoginModule required bind="s3cret";', "Java classes"),
    ("sasl.jaas.config", 'OAuthBearerLoginModule required unsecuredValidatorRequiredScope="a";', "without a signature"),
    ("sasl.jaas.config", 'PlainLoginModule required password="s3cret', "option 1"),
    ("sasl.server.max.receive.size", "1000", "65536"),
    ("ssl.engine.factory.class", "org.example.Own", "Java classes"),
    ("ssl.trustmanager.algorithm", "SPIFFE", "Java classes"),
    ("ssl.provider", "BCJSSE", "Java classes"),
    ("security.providers", "org.example.Own", "Java classes"),
    ("max.connection.creation.rate", "10", "millrace quota set"),
])
@pytest.mark.parametrize("prefix", ["", "listener.name.ssl."])
def test_what_is_not_enforced_stops_the_start(pki, prefix, name, value, why):
    printed = refusal(pki.folder, tls(pki / "own.pem") | {prefix + name: value})
    # The log names the settings, too.
    [message] = [line for line in printed.splitlines() if line.startswith("millrace: ")]
    assert name in message and why in message


def test_the_values_of_kafka_start_and_are_listed_also_for_a_listener(make_broker, pki):
    defaults = {
        "principal.builder.class": f"{KAFKA}authenticator.DefaultKafkaPrincipalBuilder",
        "sasl.oauthbearer.jwt.validator.class": f"{KAFKA}oauthbearer.DefaultJwtValidator",
        "sasl.server.max.receive.size": 524288,
        "max.connection.creation.rate": 2147483647,
        "ssl.keymanager.algorithm": "SunX509",
        "ssl.trustmanager.algorithm": "PKIX",
        "ssl.engine.factory.class": "",
        "unclean.leader.election.interval.ms": 300000,
        "listener.name.ssl.ssl.protocol": "TLSv1.3",
        "listener.name.ssl.scram-sha-256.sasl.jaas.config": f'{KAFKA}scram.ScramLoginModule required password="user_1";',
        "listener.name.ssl.oauthbearer.sasl.server.callback.handler.class":
            f"{KAFKA}oauthbearer.OAuthBearerValidatorCallbackHandler",
    }
    broker = make_broker(settings=tls(pki / "own.pem") | defaults)
    [line] = [line for line in broker.log_text().splitlines() if "have no effect" in line]
    assert set(line.split('"')[1].split(", ")) == set(defaults)


@pytest.mark.parametrize("mechanism, lifetime_s", [("plain", 600), ("scram-sha-256", 7200)])
def test_a_mechanism_has_its_own_time_for_logging_in_again(make_broker, mechanism, lifetime_s):
    broker = make_broker(env=clean_environment() | {"MILLRACE_BOOTSTRAP_USER": "a:b"}, settings={
        "cores": 1, "security.protocol": "SASL_PLAINTEXT", "sasl.plain.without.tls": "true",
        "connections.max.reauth.ms": 7_200_000,
        f"listener.name.sasl_plaintext.{mechanism}.connections.max.reauth.ms": 600_000,
    })
    with socket.create_connection(("127.0.0.1", broker.port), 30) as connection, connection.makefile("rb") as reader:
        # SaslHandshake and SaslAuthenticate, whose response ends with the session's lifetime.
        for key, body in (17, b"\0\5PLAIN"), (36, b"\0\0\0\4\0a\0b"):
            connection.sendall(struct.pack(">ihhih", 10 + len(body), key, 1, 1, -1) + body)
            response = reader.read(int.from_bytes(reader.read(4)))
    assert lifetime_s - 60 < int.from_bytes(response[-8:]) / 1000 <= lifetime_s


def test_tokens_without_tls_are_refused_by_their_name(tmp_path):
    message = refusal(tmp_path, {"security.protocol": "SASL_PLAINTEXT", "sasl.enabled.mechanisms": "OAUTHBEARER"})
    assert "OAUTHBEARER would send tokens readably" in message


def test_a_command_keeps_to_the_restrictions_of_its_file(make_broker, pki):
    broker = make_broker(settings=tls(pki / "own.pem", ssl_cipher_suites="TLS_AES_128_GCM_SHA256"))
    trust = {"ssl.ca.location": pki / "ca.crt"}
    for allowed in {"ssl.protocol": "TLSv1.3"}, {"ssl.cipher.suites": "TLS_AES_128_GCM_SHA256"}, {"linger.ms": 5}:
        assert list_topics(broker, pki.folder, trust | allowed).returncode == 0
    login = {"security.protocol": "SASL_SSL"}
    for settings, why in [
        ({"ssl.protocol": "TLSv1.2"}, "TLS"),
        ({"ssl.enabled.protocols": "TLSv1.2"}, "TLS"),
        ({"ssl.cipher.suites": "TLS_AES_256_GCM_SHA384"}, "TLS"),
        ({"ssl.crl.location": "ca.crl"}, "ssl.crl.location is not supported"),
        ({"ssl.engine.factory.class": "org.example.Own"}, "ssl.engine.factory.class is not supported"),
        ({"config.providers": "file"}, "references in values"),
        (login | {"sasl.jaas.config": 'ScramLoginModule required username=a password=s3cret tokenauth=true;'}, "tokenauth"),
    ]:
        done = list_topics(broker, pki.folder, trust | settings)
        assert done.returncode != 0 and why in done.stderr, settings
