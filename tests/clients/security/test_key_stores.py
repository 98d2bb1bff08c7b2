"""Brokers and commands take the key stores and certificates that Kafka takes, and say how to make a
usable file of the others."""

import re
import shutil
import ssl
import time
import urllib.request

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource, ResourceType
from conftest import free_port
from pki import (
    KEY_PASSWORD,
    P384,
    P521,
    PASSWORD,
    Pki,
    handshake,
    list_topics,
    millrace,
    properties,
    refusal,
    tls,
)

VERSIONS = [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]
STORE = {"ssl.keystore.password": PASSWORD}
KEY = {"ssl.key.password": KEY_PASSWORD}


@pytest.fixture(scope="module")
def issued(tmp_path_factory):
    """A CA, and `own` for brokers and clients, from an intermediate CA."""
    pki = Pki(tmp_path_factory.mktemp("issued"))
    pki.self_signed("ca")
    pki.issue("middle", extensions="basicConstraints=critical,CA:TRUE")
    pki.issue("own", ca="middle", key="rsa:2048")
    pki.join("own.pem", "own.key", "own.crt", "middle.crt")
    return pki


@pytest.fixture
def pki(issued, tmp_path):
    shutil.copytree(issued.folder, tmp_path, dirs_exist_ok=True)
    return Pki(tmp_path)


def eventually(found):
    deadline = time.monotonic() + 30
    while not (result := found()):
        assert time.monotonic() < deadline
        time.sleep(0.1)
    return result


def encrypted(pki, how):
    pki.shell(f"openssl {how} -in own.key -out encrypted.key -passout pass:{KEY_PASSWORD}")
    return pki.join("store", "encrypted.key", "own.crt", "middle.crt")


def at(path, *passwords):
    return {"ssl.keystore.location": path} | {name: value for some in passwords for name, value in some.items()}


def inline(pki):
    encrypted(pki, "pkcs8 -topk8")
    pki.join("chain", "middle.crt", "own.crt")
    return {"ssl.keystore.key": pki.inline("encrypted.key"), "ssl.keystore.certificate.chain": pki.inline("chain"), **KEY}


KEY_STORES = {
    "any order": lambda pki: at(pki.join("store", "ca.crt", "middle.crt", "own.key", "own.crt")),
    "AES": lambda pki: at(encrypted(pki, "pkcs8 -topk8 -v2 aes-256-cbc"), KEY),
    "3DES": lambda pki: at(encrypted(pki, "pkcs8 -topk8 -v2 des3 -v2prf hmacWithSHA1"), KEY),
    "PBE-SHA1-3DES": lambda pki: at(encrypted(pki, "pkcs8 -topk8 -v1 PBE-SHA1-3DES"), KEY),
    "inline": inline,
    "PKCS12": lambda pki: at(pki.pkcs12("own", "named.jks"), STORE),
    "old PKCS12": lambda pki: at(pki.pkcs12("own", "store", "-legacy"), STORE),
    "Java's PKCS12": lambda pki: at(pki.java_store("own", "store", "PKCS12"), STORE),
    "JKS": lambda pki: at(pki.java_store("own", "store", "JKS", "pä€-s3cret"), KEY, {"ssl.keystore.password": "pä€-s3cret"}),
}


@pytest.mark.parametrize("kind", KEY_STORES)
def test_brokers_and_commands_read_a_key_store(make_broker, pki, kind):
    store = KEY_STORES[kind](pki)
    broker = make_broker(settings=tls(truststore=pki / "ca.crt") | store)
    assert handshake(broker, pki / "ca.crt", pki / "own.pem")["name"] == "own"
    done = list_topics(broker, pki.folder, {"ssl.truststore.location": pki / "ca.crt", **store})
    assert done.returncode == 0, done.stderr
    assert "ERROR" not in broker.log_text() and "s3cret" not in broker.log_text()


def trusted_at(path, password=PASSWORD):
    return {"ssl.truststore.location": path, "ssl.truststore.password": password}


def der(pki):
    pki.shell("openssl x509 -in ca.crt -outform DER -out ca.cer")
    return trusted_at(pki / "ca.cer", "")


TRUST_STORES = {
    "JKS": lambda pki: trusted_at(pki.java_trust("ca", "trust", "JKS")),
    "JKS without its password": lambda pki: trusted_at(pki.java_trust("ca", "trust", "JKS"), ""),
    "Java's PKCS12": lambda pki: trusted_at(pki.java_trust("ca", "trust", "PKCS12")),
    "PKCS12": lambda pki: trusted_at(pki.pkcs12("ca", "trust", "-nokeys")),
    "DER": der,
    "inline": lambda pki: {"ssl.truststore.certificates": pki.inline("ca.crt")},
}


@pytest.mark.parametrize("kind", TRUST_STORES)
def test_brokers_and_commands_read_a_trust_store(make_broker, pki, kind):
    store = TRUST_STORES[kind](pki)
    broker = make_broker(settings=tls(pki / "own.pem", ssl_client_auth="required") | store)
    done = list_topics(broker, pki.folder, at(pki / "own.pem", store))
    assert done.returncode == 0, done.stderr
    assert not handshake(broker, pki / "ca.crt", pki.self_signed("stranger"))


def test_a_key_store_that_is_used_as_trust_store_does_not_make_its_cas_trusted(make_broker, pki):
    store = pki.pkcs12("own", "store", "-certfile ca.crt")
    broker = make_broker(settings=tls(store, store, ssl_truststore_password=PASSWORD) | STORE)
    assert handshake(broker, pki / "ca.crt", pki / "own.pem")
    assert not handshake(broker, pki / "ca.crt", pki.issue("other"))


def test_a_store_is_loaded_again_and_a_damaged_one_leaves_the_old(make_broker, pki):
    store = pki.java_store("own", "store", "JKS")
    broker = make_broker(settings=tls(store) | STORE | KEY)
    store.write_bytes(store.read_bytes()[:-100])
    eventually(lambda: handshake(broker, pki / "ca.crt")["name"] == "own" and "the old ones stay" in broker.log_text())
    pki.issue("renewed")
    pki.pkcs12("renewed", "next").replace(store)
    eventually(lambda: handshake(broker, pki / "ca.crt")["name"] == "renewed")


def test_the_end_of_a_certificate_in_a_store_is_told_of(make_broker, pki):
    pki.issue("ending", options="-days 5")
    broker = make_broker(settings=tls(pki.pkcs12("ending", "store")) | STORE)
    eventually(lambda: re.search(r"expires soon.*days_left=[45]\b", broker.log_text()))


def test_passwords_and_keys_are_shown_nowhere(make_broker, pki):
    port, admin = free_port(), f"127.0.0.1:{free_port()}"
    secrets = inline(pki) | STORE | {"ssl.truststore.password": PASSWORD, "listener.name.ssl.ssl.key.password": KEY_PASSWORD}
    file = properties(pki / "server.properties", secrets | {
        "listeners": f"PLAINTEXT://127.0.0.1:1,SSL://127.0.0.1:{port}", "admin.listen": admin, "logging.level": "debug"})
    broker = make_broker(settings={"cores": 1}, args=["--config", str(file)])
    client = AdminClient({"bootstrap.servers": broker.bootstrap})
    [entries] = client.describe_configs([ConfigResource(ResourceType.BROKER, "0")]).values()
    entries = entries.result(30)
    for name in "ssl.keystore.key", "ssl.key.password", "ssl.keystore.password", "ssl.truststore.password":
        assert entries[name].is_sensitive and entries[name].value is None, name
    at_broker = ("--bootstrap", broker.bootstrap)
    bundle = millrace("support-bundle", "--config", file, "--admin", admin, *at_broker, cwd=pki.folder)
    assert bundle.returncode == 0, bundle.stderr
    [written] = pki.folder.glob("millrace-support*")
    assert "ssl.key.password=[hidden]" in written.read_text()
    changed = millrace("config", "set", "broker", 0, "ssl.key.password=new-s3cret", *at_broker)
    assert "cannot be changed" in changed.stderr
    shown = [
        broker.log_text(), written.read_text(), changed.stderr,
        str([(entry.value, [s.value for s in entry.synonyms.values()]) for entry in entries.values()]),
        millrace("config", "get", "broker", 0, *at_broker).stdout,
        millrace("doctor", "--config", file, "--data-dir", pki / "data").stdout,
        urllib.request.urlopen(f"http://{admin}/console/state", timeout=30).read().decode(),
    ]
    for text in shown:
        assert text and "s3cret" not in text and (pki / "encrypted.key").read_text().split("\n")[3] not in text, text


@pytest.mark.parametrize("store, why", [
    (lambda pki: at(pki.pkcs12("own", "store")), "set ssl.keystore.password"),
    (lambda pki: at(pki.pkcs12("own", "store"), {"ssl.keystore.password": "s3cret"}), "ssl.keystore.password is wrong"),
    (lambda pki: at(pki.java_store("own", "store", "JKS"), STORE), "ssl.key.password is wrong"),
    (lambda pki: at(encrypted(pki, "pkcs8 -topk8")), "set ssl.key.password"),
    (lambda pki: inline(pki) | {"ssl.key.password": "s3cret"}, "ssl.keystore.key: ssl.key.password is wrong"),
    (lambda pki: at(pki / "own.pem", inline(pki)), "both set"),
    (lambda pki: at(pki.join("store", "own.key", "middle.crt")), "none of its certificates belongs to the private key"),
    (lambda pki: at(pki / "own.crt"), "no private key"),
])
def test_a_store_that_cannot_be_opened_stops_the_start_with_the_cause(pki, store, why):
    assert why in refusal(pki.folder, tls() | store(pki))


@pytest.mark.parametrize("store, typed, made", [
    (lambda pki: encrypted(pki, "rsa -traditional -aes128"), [KEY_PASSWORD] * 3, "new.pem"),
    (lambda pki: encrypted(pki, "pkcs8 -topk8 -v1 PBE-MD5-DES -provider legacy -provider default"), [KEY_PASSWORD] * 3, "new.pem"),
    (lambda pki: pki.pkcs12("own", "store", "-legacy -certpbe PBE-SHA1-RC4-128"), [PASSWORD] + [KEY_PASSWORD] * 2, "new.pem"),
    (lambda pki: pki.java_store("own", "store", "JCEKS"), [PASSWORD] * 3 + [KEY_PASSWORD], "new.p12"),
], ids=["traditional PEM", "DES", "RC4", "JCEKS"])
def test_the_command_in_a_refusal_makes_a_usable_key_store(make_broker, pki, store, typed, made):
    path = store(pki).rename(pki / "a store")
    pki.follow(refusal(pki.folder, tls(path) | STORE | KEY), typed)
    assert handshake(make_broker(settings=tls(pki / made) | STORE | KEY), pki / "ca.crt")


@pytest.mark.parametrize("form", ["PEM", "DER"])
def test_the_command_in_a_refusal_makes_a_usable_trust_store(make_broker, pki, form):
    pki.shell(f"openssl crl2pkcs7 -nocrl -certfile ca.crt -outform {form} -out trust")
    pki.follow(refusal(pki.folder, tls(pki / "own.pem", pki / "trust")))
    assert handshake(make_broker(settings=tls(pki / "own.pem", pki / "new.pem")), pki / "ca.crt", pki / "own.pem")


def test_the_command_in_a_refusal_makes_a_usable_key(make_broker, pki):
    pki.shell("openssl pkey -in own.key -outform DER -out key.der")
    pki.follow(refusal(pki.folder, tls(pki / "key.der")))
    assert handshake(make_broker(settings=tls(pki.join("store", "new.key", "own.crt", "middle.crt"))), pki / "ca.crt")
    for key in "rsa:1024", "ec -pkeyopt ec_paramgen_curve:secp256k1":
        message = refusal(pki.folder, tls(pki.issue("weak", key=key)))
        assert "the key is of a kind that is not supported" in message
    pki.follow(message, [KEY_PASSWORD] * 2 + [""] * 9)
    pki.shell("openssl x509 -req -in new.csr -CA ca.crt -CAkey ca.key -out new.crt")
    assert handshake(make_broker(settings=tls(pki.join("store", "new.key", "new.crt")) | KEY), pki / "ca.crt")


def test_the_commands_in_refusals_make_files_for_the_ca_and_cert_show(pki):
    pki.follow(millrace("cert", "show", pki.pkcs12("own", "store")).stderr, [PASSWORD])
    assert "CN=own," in millrace("cert", "show", pki / "new.pem").stdout
    assert millrace("cert", "init-ca", "--dir", pki / "made").returncode == 0
    pki.shell(f"openssl pkey -aes256 -in made/ca.key -passout pass:{KEY_PASSWORD} -out key && mv key made/ca.key")
    pki.follow(millrace("cert", "client", "alice", "--dir", pki / "made").stderr, [KEY_PASSWORD])
    (pki / "new.key").replace(pki / "made/ca.key")
    assert millrace("cert", "client", "alice", "--dir", pki / "made").returncode == 0


def test_certificates_of_private_cas_are_accepted_in_both_directions(make_broker, pki):
    pki.self_signed("ca384", P384)
    pki.self_signed("ca521", P521)
    pki.self_signed("rsa", "rsa:2048")
    certificates = [
        pki.issue("v1", extensions=None, subject="localhost"),
        pki.issue("v1-rsa", ca="rsa", key="rsa:2048", extensions=None, subject="localhost"),
        pki.issue("no-names", extensions="basicConstraints=CA:FALSE", subject="localhost"),
        pki.issue("p521", key=P521),
        *(pki.issue(f"{ca}-{bits}", ca=ca, options=f"-sha{bits}")
          for ca, bits in [("ca", 512), ("ca384", 512), ("ca521", 256), ("ca521", 384), ("ca521", 512)]),
        pki.self_signed("localhost"),
    ]
    trusted = pki.join("trusted", "ca.crt", "ca384.crt", "ca521.crt", "rsa.crt", "localhost.crt")
    for certificate in certificates:
        broker = make_broker(settings=tls(certificate, trusted))
        for version in VERSIONS:
            assert handshake(broker, trusted, certificate, version), (certificate, version, broker.log_text())
        done = list_topics(broker, pki.folder, at(certificate, trusted_at(trusted)), "localhost")
        assert done.returncode == 0, (certificate, done.stderr)
        broker.kill()


def test_certificates_that_no_trusted_ca_vouches_for_are_refused(make_broker, pki):
    other = Pki(pki / "other")
    other.folder.mkdir()
    other.self_signed("ca")
    pki.self_signed("limited", options="-addext 'nameConstraints=permitted;DNS:example.org'")
    pki.issue("pinned", extensions="basicConstraints=CA:FALSE")
    refused = [
        other.issue("same-issuer-name", extensions=None),
        other.self_signed("pinned"),
        pki.issue("expired", extensions=None, options="-days -1"),
        pki.issue("expired-pinned", options="-days -1"),
        pki.issue("pinned-server", extensions="extendedKeyUsage=serverAuth"),
        pki.issue("by-pinned", ca="pinned"),
        pki.issue("v1-by-pinned", ca="pinned", extensions=None),
        pki.issue("v1-constrained", ca="limited", extensions=None),
        pki.issue("weak", key="rsa:1024"),
        None,
    ]
    trusted = pki.join("trusted", "ca.crt", "limited.crt", "pinned.crt", "expired-pinned.crt", "pinned-server.crt")
    broker = make_broker(settings=tls(pki / "own.pem", trusted))
    for version in VERSIONS:
        assert handshake(broker, pki / "ca.crt", pki / "pinned.pem", version)
        for certificate in refused:
            assert not handshake(broker, pki / "ca.crt", certificate, version), certificate


def test_a_command_checks_the_name_of_the_broker_unless_its_file_says_otherwise(make_broker, pki):
    trust = {"ssl.truststore.location": pki / "ca.crt"}
    for certificate in (pki.issue("v1", extensions=None),
                        pki.issue("named", extensions="subjectAltName=DNS:elsewhere", subject="localhost")):
        broker = make_broker(settings=tls(certificate))
        for host in "localhost", "127.0.0.1":
            done = list_topics(broker, pki.folder, trust, host)
            assert done.returncode != 0 and "invalid peer certificate" in done.stderr
        unchecked = {"ssl.endpoint.identification.algorithm": ""}
        assert list_topics(broker, pki.folder, trust | unchecked).returncode == 0
        stranger = {"ssl.truststore.location": pki.self_signed("stranger")}
        assert "invalid peer certificate" in list_topics(broker, pki.folder, stranger | unchecked).stderr


@pytest.mark.parametrize("case", ["SHA-1", "version 1", "no CA"])
def test_the_command_in_the_log_makes_a_certificate_that_is_accepted(make_broker, pki, case):
    # The commands call the issuer ca, and the certificate old.
    near = Pki(pki / "near")
    near.folder.mkdir()
    trusted = near / "ca.crt"
    if case == "version 1":
        for ending in "crt", "key":
            shutil.copy(pki / f"middle.{ending}", near / f"ca.{ending}")
        trusted = pki / "ca.crt"
    else:
        near.self_signed("ca", options="-config /dev/null -addext subjectAltName=DNS:ca" if case == "no CA" else "")
    near.issue("old", **{"SHA-1": {"options": "-sha1"}, "version 1": {"extensions": None}, "no CA": {}}[case])
    broker = make_broker(settings=tls(pki / "own.pem", trusted))
    assert not handshake(broker, pki / "ca.crt", near.join("shown", "old.pem", "ca.crt"))
    near.follow(eventually(lambda: [line for line in broker.log_text().splitlines() if "openssl" in line])[0])
    if case == "no CA":
        broker = make_broker(settings=tls(pki / "own.pem", near / "new.crt"))
        assert handshake(broker, pki / "ca.crt", near / "old.pem")
    else:
        assert handshake(broker, pki / "ca.crt", near.join("shown", "old.key", "new.crt", "ca.crt"))
