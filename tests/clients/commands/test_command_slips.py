"""Slips that a command could accept are refused or get a warning. The correct forms stay silent."""

import json
import time
from datetime import UTC, datetime, timedelta

import pytest
from commands import millrace, on_terminal
from conftest import Broker

ACLS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}


@pytest.fixture(scope="module")
def at():
    broker = Broker({**ACLS, "cores": 1, "num.partitions": 1, "offsets.topic.num.partitions": 1}).start()
    yield ["--bootstrap", broker.bootstrap]
    broker.cleanup()


def from_now(**delta):
    return (datetime.now(UTC) + timedelta(**delta)).strftime("%Y-%m-%dT%H:%M:%SZ")


def test_a_future_time_gets_a_warning_and_a_relative_offset_is_refused(at):
    millrace("topic", "create", "places", *at)
    millrace("produce", "places", *at, input=b"x\n" * 5)
    seek = ["group", "seek", "g", "--topic", "places", *at, "--to"]
    consume = ["consume", "places", *at, "--from"]
    for command in (seek, consume):
        assert "2 hours in the future" in millrace(*command, from_now(hours=2))[1]
        for place in (from_now(seconds=20), "now", "end", 3):
            assert millrace(*command, place)[1] == ""
    for command in (seek, consume, ["topic", "trim", "places", *at, "--before"]):
        assert "not relative" in millrace(*command, "+1", code=2)[1]
    assert millrace("consume", "places", "--group", "g", "--format", "%o ", *at)[0] == b"3 4 "
    assert "no effect" in millrace("consume", "places", "--format", "%o", "--output", "json", *at)[1]
    assert "not a list" in millrace("group", "seek", "g,h", "--topic", "places", "--to", "end", *at)[1]


def test_a_timestamp_that_retention_would_misjudge_gets_one_warning(at):
    def warning(topic, timestamp, *options):
        lines = "".join(json.dumps({"value": "v", "timestamp": t}) + "\n" for t in (None, timestamp, timestamp))
        return millrace("produce", topic, "--input", "json", *options, *at, input=lines.encode())[1]

    now = int(time.time())
    last_year = (now - 365 * 86_400) * 1000
    millrace("topic", "create", "week", "--config", f"message.timestamp.after.max.ms={2**63 - 1}", *at)
    millrace("topic", "create", "stamped", "--config", "message.timestamp.type=LogAppendTime", *at)
    for timestamp, said in [(now, "like seconds"), (now * 10**6, "like microseconds")]:
        (line,) = warning("week", timestamp).splitlines()
        assert f"{timestamp} of line 2" in line and said in line
    assert warning("week", now * 1000) == warning("week", now, "--new-timestamps") == ""
    assert warning("week", last_year) == warning("stamped", now) == ""


def test_an_acl_for_a_name_that_no_topic_can_have_is_refused(at):
    add = ["acl", "add", "--user", "refused", "--operation", "read", "--deny", "--topic", "good", *at]
    for name in ("a,b", "a b", "a,b*", "orders-[0-9]"):
        assert "can match no topic" in millrace(*add, "--topic", name, code=1)[1]
    assert json.loads(millrace("acl", "list", "--user", "refused", "--output", "json", *at)[0]) == []
    assert "no such ACL" in millrace("acl", "delete", "--topic", "a,b", *at, code=1)[1]


@pytest.mark.parametrize(("command", "said"), [
    ("acl add --user a,b --topic t --operation read --deny", "not a list"),
    ("acl add --user app-* --topic t --operation read --deny", "no pattern"),
    ("acl add --user user:a --topic t --operation read --deny", "has a prefix"),
    ("acl add --user a --group g,h --operation read --deny", "not a list"),
    ("acl add --user a --transactional-id *-shop --operation write --deny", "no pattern"),
    ("acl add --user a --group g --operation write --deny", "applies to a group"),
    ("acl add --user a --transactional-id x --operation read --deny", "applies to a transactional id"),
    ("acl add --user a --cluster --operation read,write --deny", "do not apply to its topics"),
    ("quota set --client-id app-* --produce 1MiB", "no pattern"),
    ("quota set --user a,b --produce 1MiB", "not a list"),
    ("user add a,b", "not a list"),
    ("acl add --user User:CN=*.example.com,O=shop --topic t.* --group g* --operation read,write", None),
    ("acl add --user * --topic * --group * --transactional-id * --cluster --operation all", None),
    ("quota set --user * --client-id * --produce 1GiB", None),
])
def test_a_name_or_operation_that_probably_matches_nothing_gets_a_warning(at, command, said):
    error = millrace(*command.split(), *at, input=b"password\n")[1]
    assert said in error if said else error == ""


def test_a_certificate_is_not_issued_for_a_list_or_a_port(tmp_path):
    millrace("cert", "init-ca", "--dir", tmp_path)
    for host in ("a,b", "localhost:9092", "[::1]"):
        assert "without a port" in millrace("cert", "broker", host, "--dir", tmp_path, code=2)[1]
    millrace("cert", "broker", "*.example.com", "my_host", "10.0.0.1", "::1", "--dir", tmp_path)


def test_a_misspelled_property_does_not_turn_tls_off(at, tmp_path):
    (tmp_path / "millrace").mkdir()
    file, home = tmp_path / "client.properties", {"XDG_CONFIG_HOME": str(tmp_path)}
    for line, code, said in [
        ("security.protocl=SSL", 1, "write security.protocol"),
        ("sasl.password=secret", 0, "no TLS and no login"),
        ("client_id=secret", 0, "Did you mean client.id?"),
    ]:
        name, value = line.split("=")
        file.write_text(f"{line}\n")
        (tmp_path / "millrace/profiles.toml").write_text(f'[profiles.p]\nbootstrap.servers = "{at[1]}"\n{name} = "{value}"\n')
        for command in (
            ["topic", "list", "--profile", "p"],
            ["topic", "list", "--command-config", file, *at],
            ["profile", "create", "new", "--command-config", file, *at],
        ):
            error = millrace(*command, code=code, **home)[1]
            assert said in error and "secret" not in error
    # A pipe can be read only once.
    piped = ["topic", "list", "--command-config", "/dev/stdin", *at]
    assert "must be one of" in millrace(*piped, input=b"security.protocol=TLS\n", code=1)[1]


def test_a_terminal_gets_escapes_and_a_pipe_every_byte(at):
    text = "é\x1b[2J\r\x9b\u202e\t\n"
    shown = r"é\u001b[2J\r\u009b\u202e".encode() + b"\t\n"
    record = {"key": text, "value_base64": "mwc=", "headers": [{"key": text, "value": text}]}
    millrace("topic", "create", "screen", *at)
    millrace("produce", "screen", "--input", "json", *at, input=json.dumps(record).encode())
    consume = ["consume", "screen", *at]
    # The format's own escapes are the user's choice.
    form = ["--format", rf"\x1b[1m%k|%v|%h|%h{{{text}}}"]
    assert on_terminal(*consume, *form) == b"\x1b[1m%s|\\x9b\\u0007|%s=%s|%s" % ((shown,) * 4)
    assert millrace(*consume, *form)[0] == b"\x1b[1m%s|\x9b\x07|%s=%s|%s" % ((text.encode(),) * 4)
    line = on_terminal(*consume, "--output", "json")
    assert line.decode().strip().isprintable()
    assert json.loads(line) == json.loads(millrace(*consume, "--output", "json")[0])


@pytest.mark.parametrize(("name", "shown"), [("a\x07\u202e\rb", r"a\u0007\u202e\rb"), ("a\x1b[2J\nb", r"\nb")])
def test_a_failure_shows_the_control_characters_of_arguments_as_escapes(at, name, shown):
    for command in [["topic", "create", name], ["cluster", "reassign", f"{name}-0", "--to", "0"]]:
        said = millrace(*command, *at, code=1)[1]
        assert shown in said and said.removesuffix("\n").isprintable()
    said = millrace("topic", "create", "t", "--partitions", name, code=2)[1]
    assert "invalid value" in said and said.replace("\n", "").isprintable()


@pytest.mark.parametrize("content", [b"", b"\xef\xbb\xbf\r\n# security.protocol=SSL\r\n"])
def test_a_client_file_without_properties_gets_a_warning(at, tmp_path, content):
    (tmp_path / "client").write_bytes(content)
    assert "client has no properties" in millrace("topic", "list", "--command-config", tmp_path / "client", *at)[1]
