"""The commands and mirrors log in by Kerberos, and so does the Rust client that they are built on."""

import time

import pytest
from commands import millrace
from conftest import free_port
from frozen_folders import FAKETIME, needs_faketime
from kafka_cluster import KafkaCluster
from kafka_tools import needs_java
from moving import mirror, offsets
from realm import MODULE, NAME, SERVICE
from timing import wait

SASL = "security.protocol=SASL_PLAINTEXT\n"
GSSAPI = SASL + "sasl.mechanism=GSSAPI\n"
RULES = "sasl.kerberos.principal.to.local.rules"


def with_keytab(keytab, principal):
    return f"{GSSAPI}sasl.kerberos.keytab={keytab}\nsasl.kerberos.principal={principal}\n"


@pytest.fixture
def command(tmp_path):
    """Runs `millrace …` with a file of this text, and returns all that it prints."""
    def command(bootstrap, text, *arguments, **options):
        (tmp_path / "command").write_text(text)
        out, error = millrace(*arguments, "--bootstrap", bootstrap, "--command-config", tmp_path / "command", **options)
        return out.decode() + error

    return command


def test_commands_log_in_with_keytabs_and_caches_over_tls(make_broker, realm, certificates, command, tmp_path):
    tls = {"security.protocol": "SASL_SSL", "ssl.keystore.location": certificates / "broker.pem"}
    broker = make_broker(settings=realm.broker_settings() | tls | {"sasl.enabled.mechanisms": "SCRAM-SHA-256,GSSAPI"})
    trust, cache = f"security.protocol=SASL_SSL\nssl.ca.location={certificates}/ca.pem\n", realm.kinit("alice")
    command(broker.bootstrap, GSSAPI + trust, "topic", "create", "t", "--partitions", 1, KRB5CCNAME=cache)
    for number, (text, variables) in enumerate([
        (with_keytab(realm.keytab("alice"), "alice"), {}),
        (f"sasl.jaas.config={realm.jaas('alice')}\n", {}),
        (GSSAPI, {"KRB5CCNAME": cache}),
        (f'sasl.jaas.config={MODULE} useTicketCache=true ticketCache="{cache}";\n', {}),
    ]):
        command(broker.bootstrap, text + trust, "produce", "t", input=b"%d\n" % number, **variables)
    printed = command(broker.bootstrap, GSSAPI + trust, "consume", "t", "--from", "beginning", "--max-messages", 4, KRB5CCNAME=cache)
    assert printed.split()[:4] == ["0", "1", "2", "3"]


def test_a_client_without_a_ticket_says_what_to_do(make_broker, realm, command, tmp_path):
    broker, alice = make_broker(settings=realm.broker_settings()), with_keytab(realm.keytab("alice"), "alice")
    (tmp_path / "libgssapi_krb5.so.2").touch()
    old_key, deleted = realm.add("rekeyed", "+requires_preauth"), realm.add("deleted")
    realm.new_key("rekeyed", keytab=tmp_path / "new.keytab")
    realm.admin("delprinc", "deleted")
    for text, variables, expected in [
        (alice, {"LD_LIBRARY_PATH": str(tmp_path)}, "install the package libgssapi-krb5-2"),
        (GSSAPI, {}, "there is no Kerberos ticket: run kinit"),
        (with_keytab(tmp_path / "none", "alice"), {}, "check its path"),
        (with_keytab(realm.keytab("alice"), "bob"), {}, 'has no key for "bob"'),
        (with_keytab(old_key, "rekeyed"), {}, "export the current one"),
        (with_keytab(deleted, "deleted"), {}, "does not know the client's principal"),
        (alice + "sasl.kerberos.service.name=queue\n", {}, "check sasl.kerberos.service.name"),
        (alice, {"KRB5_CONFIG": str(realm.configuration(f"127.0.0.1:{free_port()}"))}, "no KDC responds"),
    ]:
        assert expected in command(broker.bootstrap, text, "topic", "list", code=1, **variables), text


@needs_faketime
def test_a_client_names_an_expired_ticket(make_broker, realm, command):
    broker = make_broker(settings=realm.broker_settings())
    later = {"LD_PRELOAD": str(FAKETIME), "FAKETIME": "+2d", "DONT_FAKE_MONOTONIC": "1", "KRB5CCNAME": realm.kinit("alice")}
    assert "has expired: get a new one with kinit" in command(broker.bootstrap, GSSAPI, "topic", "list", code=1, **later)


def test_a_profile_finds_its_keytab_from_any_folder(make_broker, realm, monkeypatch, tmp_path):
    broker, home = make_broker(settings=realm.broker_settings()), {"XDG_CONFIG_HOME": str(tmp_path)}
    monkeypatch.chdir(realm.folder)
    options = [word for line in with_keytab("alice.keytab", "alice").split() for word in ("--set", line)]
    millrace("profile", "create", "work", "--bootstrap", broker.bootstrap, *options, **home)
    monkeypatch.chdir(tmp_path)
    millrace("topic", "list", "--profile", "work", **home)
    assert b"sasl.kerberos.principal=alice" in millrace("profile", "show", "work", **home)[0]


def copy_orders(make_broker, source_bootstrap, login, command, tmp_path):
    """Mirrors a topic. Returns a function that writes a record at the source and waits for its copy."""
    target, written = make_broker(), []
    command(source_bootstrap, login, "topic", "create", "orders", "--partitions", 1)
    (tmp_path / "client").write_text(login)
    mirror(target, "create", "--from", source_bootstrap, "--topic", "orders", "--client-file", tmp_path / "client")

    def write():
        written.append(command(source_bootstrap, login, "produce", "orders", input=b"order\n"))
        wait("the record is copied", lambda: offsets(target, "orders") == [len(written)])

    return write


def test_a_mirror_copies_from_a_cluster_that_has_only_kerberos(make_broker, realm, command, tmp_path):
    source = make_broker(settings=realm.broker_settings())
    copy_orders(make_broker, source.bootstrap, f"{SASL}sasl.jaas.config={realm.jaas('alice')}\n", command, tmp_path)()


def test_a_mirror_uses_only_the_keys_and_tickets_that_a_text_file_names(make_broker, realm, monkeypatch, tmp_path):
    source = make_broker(settings=realm.broker_settings() | {RULES: "RULE:[1:$1]"})
    cache = realm.kinit("alice")
    # The target's user has a ticket and a keytab, which would both let it in.
    monkeypatch.setenv("KRB5CCNAME", cache)
    monkeypatch.setenv("KRB5_CLIENT_KTNAME", str(realm.keytab("alice")))
    target, alice = make_broker(), with_keytab(realm.keytab("alice"), "alice")
    from_cache = f"{SASL}sasl.jaas.config={MODULE} useTicketCache=true"

    def attempt(text, code):
        (tmp_path / "client").write_text(text)
        return str(mirror(target, "create", "--from", source.bootstrap, "--all", "--client-file", tmp_path / "client", "--dry-run", code=code))

    for text, expected in [
        (GSSAPI, "line 2: sasl.mechanism is GSSAPI, and a mirror does not use the tickets of the broker's user"),
        (f"{from_cache};\n", "does not use the tickets"),
        (f'{from_cache} ticketCache="{tmp_path}/new";\n', "there is no Kerberos ticket"),
        ("header" + "\0" * 8 + f"\n{alice}", "line 1 has a NUL byte"),
        (with_keytab(realm.keytab("alice"), "bob"), "has no key for"),
    ]:
        assert expected in attempt(text, code=1), text
    assert not (tmp_path / "new").exists()
    assert f"the source has {RULES}=RULE" in attempt(f'{from_cache} ticketCache="{cache}";\n', code=0)
    assert "line 5" in attempt(alice + f"sasl.kerberos.kinit.cmd=touch {tmp_path}/ran\n", code=0)
    assert not (tmp_path / "ran").exists()


@pytest.mark.soak(only=True)
def test_a_mirror_outlives_its_tickets(make_broker, realm, command, tmp_path):
    source = make_broker(settings=realm.broker_settings() | {"connections.max.reauth.ms": 2_000})
    login = with_keytab(realm.add("brief", "-maxlife", "5 seconds"), "brief")
    write = copy_orders(make_broker, source.bootstrap, login, command, tmp_path)
    for _ in range(3):
        time.sleep(6)
        write()


@needs_java
@pytest.mark.soak(only=True)
def test_a_mirror_copies_from_apache_kafka(make_broker, realm, command, monkeypatch, tmp_path):
    monkeypatch.setenv("JAVA_TOOL_OPTIONS", f"-Djava.security.krb5.conf={realm.environment['KRB5_CONFIG']}")
    settings = {"sasl.enabled.mechanisms": "GSSAPI", "sasl.kerberos.service.name": "kafka", "connections.max.reauth.ms": 2_000,
                "listener.name.sasl_plaintext.gssapi.sasl.jaas.config": realm.jaas(SERVICE)}
    with KafkaCluster(settings=settings) as source:
        write = copy_orders(make_broker, source.sasl_bootstrap, with_keytab(realm.keytab("alice"), f"alice@{NAME}"), command, tmp_path)
        write()
        time.sleep(3)
        write()
