"""Logins by Kerberos (SASL/GSSAPI), with MIT's KDC."""

import json
import platform
import shutil
import socket
import subprocess

import kafka_tools as java
import pytest
from commands import millrace
from conftest import ROOT, clean_environment, free_port
from frames import answer, connect, frame, is_closed, request
from frozen_folders import FAKETIME, needs_faketime
from kafka_judge import users_in_kafka
from kafka_tools import needs_java
from logins import AUTHORIZER
from needs import need
from realm import NAME, NO_LAYER, SERVICE, SHA1, SHA2, Refused, Ticket, authenticate, log_in, shake_hands
from timing import wait

SASL_PLUGIN = f"/usr/lib/{platform.machine()}-linux-gnu/sasl2/libgssapiv2.so"
METADATA = request(3, 1, b"\0\0\0\0", correlation=99)
RULES = f"RULE:[2:$1@$2](etl@odd),RULE:[2:$1@$0](etl@{NAME})s/@.*/-job/,RULE:[1:$1](B.*)/L,RULE:[1:$1](alice)"


def start(make_broker, realm, settings=(), **environment):
    settings = {**realm.broker_settings(), "connection.failed.authentication.delay.ms": 0, **dict(settings)}
    return make_broker(settings=settings, env=clean_environment() | environment)


def is_served(connection):
    try:
        connection.sendall(METADATA)
        return answer(connection)[:4] == METADATA[8:12]
    except ConnectionError:
        return False


def assert_logs_in(broker, ticket):
    with connect(broker) as connection:
        log_in(connection, ticket)
        assert is_served(connection)


def refusal(broker, ticket, choice=NO_LAYER):
    """The broker's message, after which it serves nothing."""
    with connect(broker) as connection:
        with pytest.raises(Refused) as refused:
            log_in(connection, ticket, choice)
        assert not is_served(connection)
    return str(refused.value)


@needs_java
def test_the_table_of_names_is_what_kafka_gives(tmp_path):
    """The unit tests of the module read the same table."""
    table = ROOT / "cluster/src/access/principal/kerberos_names.jsonl"
    rows = [json.loads(line) for line in table.read_text().splitlines()]
    for row, user in zip(rows, users_in_kafka(tmp_path, rows), strict=True):
        assert user == row["name"], row


def test_kcat_gets_the_rights_of_the_user_that_the_rules_name(make_broker, realm, tmp_path):
    need("kcat", SASL_PLUGIN)
    for principal in ["Bob", "etl/worker", "etl/odd", "carol"]:
        realm.add(principal)
    audit = tmp_path / "audit"
    broker = make_broker(settings={
        "security.protocol": "SASL_PLAINTEXT", "sasl.enabled.mechanisms": "GSSAPI", "sasl.kerberos.service.name": "kafka",
        "listener.name.sasl_plaintext.gssapi.sasl.jaas.config": realm.jaas(SERVICE),
        "sasl.kerberos.principal.to.local.rules": RULES, "authorizer.class.name": AUTHORIZER,
        "super.users": "User:bob;User:etl-job", "audit.log.path": audit, "audit.log.data.access": "true",
    })

    def kcat(principal, *arguments, input=""):
        login = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=GSSAPI", "sasl.kerberos.min.time.before.relogin=0"]
        command = ["kcat", "-b", broker.bootstrap, *(word for line in login for word in ("-X", line)), "-t", "t", "-p", "0", *arguments]
        return subprocess.run(command, input=input, capture_output=True, text=True, timeout=60, check=False,
                              env=clean_environment() | {"KRB5CCNAME": realm.kinit(principal)})

    assert kcat("Bob", "-P", input="hello\n").returncode == 0
    assert kcat("etl/worker", "-C", "-c", "1").stdout == "hello\n"
    assert "authorization failed" in kcat("alice", "-C", "-c", "1").stderr
    assert 'the name "etl@odd": change the rule' in refusal(broker, Ticket(realm.kinit("etl/odd")))
    assert f'matches "carol@{NAME}": add one' in refusal(broker, Ticket(realm.kinit("carol")))
    # The user that a client asks to act as counts for nothing.
    with connect(broker) as connection:
        log_in(connection, Ticket(realm.kinit("alice")), NO_LAYER + b"mallory")
        assert is_served(connection)
    wait("the logins are audited", lambda: all(f"User:{user}" in audit.read_text() for user in ["bob", "etl-job", "alice"]))
    assert "mallory" not in audit.read_text()
    assert "nobody can log in" not in broker.log_text() and "gssapi.sasl.jaas.config" not in broker.log_text()


@needs_java
def test_the_java_client_logs_in_again_and_again(make_broker, realm, tmp_path):
    # This client looks up the name of an address.
    service = f"kafka/{socket.gethostbyaddr('127.0.0.1')[0]}"
    broker = start(make_broker, realm, {"sasl.kerberos.keytab": realm.add(service), "sasl.kerberos.principal": service,
                                        "listener.name.sasl_plaintext.gssapi.connections.max.reauth.ms": 1_500})
    file = tmp_path / "client"
    file.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.kerberos.service.name=kafka\nsasl.jaas.config={realm.jaas('alice')}\n")
    # The tool sends at once the records that became due during its first login, which takes seconds on a busy host.
    printed = java.run_alone(
        f"-Djava.security.krb5.conf={realm.environment['KRB5_CONFIG']}", java.TOOLS + "ProducerPerformance",
        "--bootstrap-server", broker.bootstrap, "--topic", "t", "--num-records", "50", "--throughput", "5",
        "--record-size", "10", "--command-config", file, "--print-metrics",
    )
    metrics = {line.split(":")[1]: line.split()[-1] for line in printed.splitlines() if line.startswith("producer-metrics:")}
    assert float(metrics["record-send-total"]) == 50 and float(metrics["record-error-total"]) == 0
    assert float(metrics["successful-reauthentication-total"]) > 0


def test_only_a_whole_fresh_login_lets_a_client_in(make_broker, realm):
    broker, cache = start(make_broker, realm), realm.kinit("alice")
    with connect(broker) as connection:
        assert not is_served(connection)
    used = Ticket(cache)
    assert_logs_in(broker, used)
    assert "replay of an earlier login: a client must make a new one" in refusal(broker, used)
    realm.add("other/127.0.0.1")
    assert "set the client's sasl.kerberos.service.name" in refusal(broker, Ticket(cache, "other/127.0.0.1"))
    assert "use SASL_SSL" in refusal(broker, Ticket(cache), b"\4\0\1\0")
    spnego = b"\x60\x0a\x06\x06\x2b\x06\x01\x05\x05\x02\xa0\x00"
    for change, expected in [
        (lambda first: b"", "no Kerberos ticket"),
        (lambda first: spnego, "without SPNEGO"),
        (lambda first: first[:-1], "no Kerberos ticket"),
        (lambda first: first[:-1] + bytes([first[-1] ^ 1]), "decrypts"),
        (lambda first: first[:17] + bytes(len(first) - 17), "cannot check this login"),
    ]:
        ticket = Ticket(cache)
        ticket.first = change(ticket.first)
        assert expected in refusal(broker, ticket)
    # One who has copied a first message lacks its key, and can only return the broker's own offer.
    for last in [lambda offer: offer, lambda offer: NO_LAYER, lambda offer: b""]:
        ticket = Ticket(cache)
        ticket.choose = lambda offer, _, last=last: last(offer)
        assert "not signed with the ticket's key" in refusal(broker, ticket)
    for is_mutual in [False, True]:
        with connect(broker) as connection:
            shake_hands(connection)
            authenticate(connection, Ticket(cache, is_mutual=is_mutual).first)
            assert not is_served(connection), "a ticket alone is no login"
    assert broker.stop() == 0
    assert "replay" in refusal(broker.start(), used)


def test_tokens_without_headers_end_as_in_kafka(make_broker, realm):
    """After SaslHandshake 0 the last message has no response."""
    broker, ticket = start(make_broker, realm), Ticket(realm.kinit("alice"), is_mutual=True)
    with connect(broker) as connection:
        shake_hands(connection, version=0)
        connection.sendall(frame(ticket.first))
        connection.sendall(frame(ticket.step(answer(connection))))
        connection.sendall(frame(ticket.choose(answer(connection))))
        assert is_served(connection)
    with connect(broker) as connection:
        shake_hands(connection, version=0)
        connection.sendall(frame(ticket.first))
        assert is_closed(connection)


@needs_faketime
@pytest.mark.parametrize(("ahead", "expected"), [("+20m", "synchronise them"), ("+2d", "has expired: get a new one with kinit")])
def test_a_ticket_of_another_time_is_refused(make_broker, realm, ahead, expected):
    broker = start(make_broker, realm, LD_PRELOAD=str(FAKETIME), FAKETIME=ahead, DONT_FAKE_MONOTONIC="1")
    assert expected in refusal(broker, Ticket(realm.kinit("alice")))
    wait("the log has the reason", lambda: expected in broker.log_text())


def test_a_new_keytab_needs_no_restart(make_broker, realm, tmp_path):
    service, keytab = "kafka/rotated", tmp_path / "served.keytab"
    shutil.copy(realm.add(service), keytab)
    # Without a krb5.conf, as in the image, DEFAULT is for the realm of the broker's principal.
    settings = {"sasl.kerberos.keytab": keytab, "sasl.kerberos.principal": f"{service}@{NAME}"}
    broker = start(make_broker, realm, settings, KRB5_CONFIG=str(tmp_path / "none"))
    assert_logs_in(broker, Ticket(realm.kinit("alice"), service))
    realm.new_key(service, SHA2)
    cache = realm.kinit("alice")
    assert "add the current key to that keytab" in refusal(broker, Ticket(cache, service))
    keytab.unlink()
    assert refusal(broker, Ticket(cache, service)).endswith("the broker cannot check this login; its log says why")
    shutil.copy(realm.keytab(service), keytab)
    assert_logs_in(broker, Ticket(cache, service))


def test_a_key_counts_under_any_version_but_only_for_its_principal(make_broker, realm, tmp_path):
    service, neighbour, keytab = "kafka/guessed", "HTTP/guessed", tmp_path / "guessed.keytab"
    passwords = {neighbour: "of the neighbour", service: "of the broker"}
    for principal, password in passwords.items():
        realm.admin("addprinc", "-pw", password, "-kvno", 3, "-e", f"{SHA1}:normal", principal)
    entries = "".join(f"addent -password -p {principal}@{NAME} -k 1 -e {SHA1}\n{password}\n" for principal, password in passwords.items())
    subprocess.run(["ktutil"], input=f"{entries}wkt {keytab}\n", text=True, check=True, capture_output=True)
    broker = start(make_broker, realm, {"sasl.kerberos.keytab": keytab, "sasl.kerberos.principal": f"{service}@{NAME}"})
    cache = realm.kinit("alice")
    used = Ticket(cache, service)
    assert_logs_in(broker, used)
    assert "replay" in refusal(broker, used)
    assert "not for this broker" in refusal(broker, Ticket(cache, neighbour))
    # A ticket names its service in the clear, so the neighbour's key must not be among those that are tried.
    realm.admin("addprinc", "-pw", "of a third", "-kvno", 3, "-e", f"{SHA1}:normal", third := "other/guessed")
    subprocess.run(["ktutil"], input=f"addent -password -p {third}@{NAME} -k 3 -e {SHA1}\nof a third\nwkt {keytab}\n", text=True, check=True, capture_output=True)
    renamed = Ticket(cache, third)
    assert renamed.first.count(b"other") == 1
    renamed.first = renamed.first.replace(b"other", b"kafka")
    assert "no key in the broker's keytab decrypts" in refusal(broker, renamed)


def test_a_broker_that_could_not_check_tickets_does_not_start(make_broker, realm, tmp_path):
    (tmp_path / "libgssapi_krb5.so.2").touch()
    for settings, environment, expected in [
        ({}, {"LD_LIBRARY_PATH": str(tmp_path)}, "install the package libgssapi-krb5-2"),
        ({"sasl.kerberos.keytab": tmp_path / "none"}, {}, "check its path, and let this program's user read it"),
        ({"sasl.kerberos.keytab": tmp_path}, {}, "not a regular file"),
        ({"sasl.kerberos.keytab": realm.folder / "kdc.conf"}, {}, "klist -k"),
        ({"sasl.kerberos.principal": f"kafka/elsewhere@{NAME}"}, {}, f'no key for "kafka/elsewhere@{NAME}"'),
        ({"sasl.kerberos.principal": SERVICE}, {"KRB5_CONFIG": str(tmp_path / "none")}, "end the principal with @REALM"),
        ({"sasl.kerberos.principal": ""}, {}, "listener.name.sasl_plaintext.gssapi.sasl.jaas.config"),
        ({"sasl.kerberos.principal.to.local.rules": "RULE:[1:$2]"}, {}, "needs a number from 0 to 1"),
        ({"registry.listen": f"127.0.0.1:{free_port()}"}, {}, "no Kerberos tickets: add SCRAM-SHA-256"),
    ]:
        with pytest.raises(RuntimeError) as failed:
            start(make_broker, realm, settings, **environment)
        assert expected in str(failed.value)
    # Without GSSAPI, neither the library nor its settings matter.
    settings = {"sasl.enabled.mechanisms": "SCRAM-SHA-256", "sasl.kerberos.principal.to.local.rules": "?"}
    broker = start(make_broker, realm, settings, LD_LIBRARY_PATH=str(tmp_path))
    wait("the log names them", lambda: "sasl.kerberos.keytab (it needs a SASL listener with GSSAPI" in broker.log_text())


def test_doctor_finds_a_missing_key(realm, tmp_path):
    file = tmp_path / "server.properties"
    settings = {**realm.broker_settings(), "data.dir": tmp_path / "data", "sasl.kerberos.keytab": realm.keytab("alice")}
    file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    printed, _ = millrace("doctor", "--config", file, code=1)
    assert "has no key for" in " ".join(printed.decode().split())
