"""Input and arguments of commands as people save and type them, and what commands print to people."""

import json
import pathlib
import time

import pytest
from clients import consumer
from commands import BOM, completed, on_terminal_with_errors, produce, run, shown, start
from confluent_kafka import Producer
from conftest import clean_environment
from timing import wait


def records(broker, topic):
    lines = run(broker, "consume", topic, "--output", "json").splitlines()
    return [(record["key"], record["value"]) for record in map(json.loads, lines)]


@pytest.mark.parametrize(
    ("options", "expected"),
    [([], [("k", "v"), ("k", None), (None, "")]), (["--raw"], [("\ufeffk", "v\r"), ("k", "NULL\r"), (None, "\r")])],
)
def test_lines_from_windows_are_the_same_records_unless_they_are_raw(broker, options, expected):
    topic = f"windows{len(options)}"
    run(broker, "topic", "create", topic, "--partitions", 1)
    assert produce(broker, topic, BOM + b"k:v\r\nk:NULL\r\n\r\n", "--key-separator", ":", "--null-as", "NULL", *options) == (0, "")
    assert records(broker, topic) == expected


def test_text_that_would_be_misread_is_refused_with_a_remedy(broker):
    run(broker, "topic", "create", "misread", "--partitions", 1)
    for data, remedy in [("a\r\nb\r\n".encode("utf-16"), "iconv"), (b"a\rb\r", "tr ")]:
        code, error = produce(broker, "misread", data)
        assert code == 1 and "line 1 " in error and remedy in error and "--raw" in error, error
    assert records(broker, "misread") == []


def test_a_key_separator_that_the_input_lacks_is_pointed_out(broker):
    run(broker, "topic", "create", "semicolons", "--partitions", 1)
    code, said = produce(broker, "semicolons", b"a;1\nb;2\n", "--key-separator", ",")
    assert code == 0 and said.count("no line has the key separator") == said.count("\n") == 1, said
    assert produce(broker, "semicolons", b"\nc,3\nd\n", "--key-separator", ",") == (0, "")


@pytest.mark.parametrize(
    ("topic", "setting", "line", "said"),
    [
        ("large", "max.message.bytes=2000", b"k:" + b"x" * 3000, "max.message.bytes"),
        ("keyless", "cleanup.policy=compact", b"no key", "key"),
        ("endless", "retention.ms=-1", b"x" * (64 << 20), "longer than 64 MiB"),
    ],
    ids=["large", "keyless", "endless"],
)
def test_a_refused_line_is_named_and_those_before_it_are_written(broker, topic, setting, line, said):
    run(broker, "topic", "create", topic, "--partitions", 1, "--config", setting)
    before = b"".join(b"k:%d\n" % n for n in range(700))
    code, error = produce(broker, topic, before + line + b"\nk:after\n", "--key-separator", ":")
    assert code == 1 and "line 701 " in error and said in error and "700 records were acknowledged" in error, error
    assert records(broker, topic) == [("k", str(n)) for n in range(700)]


def test_the_count_after_a_refusal_has_the_records_of_all_partitions(broker):
    run(broker, "topic", "create", "spread", "--partitions", 8, "--config", "max.message.bytes=2000")
    lines = [b"%d:v" % n for n in range(400)]
    for number in (1, 2, 3):
        before = len(records(broker, "spread"))
        data = b"\n".join([*lines[: number - 1], b"%d:%s" % (number, b"x" * 3000), *lines[number:], b""])
        _, error = produce(broker, "spread", data, "--key-separator", ":")
        assert f"line {number} is refused" in error, error
        assert f"; {len(records(broker, 'spread')) - before} records were acknowledged" in error, error


def test_produce_says_that_the_disk_is_full_while_it_tries_again(make_broker):
    broker = make_broker(settings={"disk.free.bytes.min": str(1 << 60)})
    run(broker, "topic", "create", "full", "--partitions", 1)
    process = start(broker, "produce", "full")
    process.stdin.write("line\n")
    process.stdin.close()
    said = process.stderr.readline()
    process.kill()
    process.wait(30)
    assert "disk" in said and "trying again" in said, said


def test_brokers_are_named_by_the_file_unless_the_option_names_them(broker, tmp_path):
    run(broker, "topic", "create", "found", "--partitions", 1)
    file = tmp_path / "client.properties"
    describe = ["topic", "describe", "found", "--command-config"]
    for name in ("bootstrap.servers", "metadata.broker.list"):
        file.write_text(f"{name} = PLAINTEXT://{broker.bootstrap},\n")
        assert completed(*describe, file).returncode == 0, name
    # A pipe can be read only once.
    assert completed(*describe, "/dev/stdin", input=file.read_text()).returncode == 0
    file.write_text("bootstrap.servers=127.0.0.1\n")
    assert completed(*describe, file, "--bootstrap", broker.bootstrap).returncode == 0
    assert f'{file}: bootstrap.servers "127.0.0.1": it has no port' in completed(*describe, file).stderr


def test_the_client_id_of_the_file_is_sent(broker, tmp_path):
    run(broker, "topic", "create", "named", "--partitions", 1)
    run(broker, "produce", "named", input="x\n")
    file = tmp_path / "client.properties"
    file.write_text("client.id=reports\n")
    process = start(broker, "consume", "named", "--group", "named", "--follow", "--command-config", file)
    try:
        assert process.stdout.readline() == "x\n"
        assert [member["client_id"] for member in shown(broker, "group", "describe", "named")["members"]] == ["reports"]
    finally:
        process.kill()
        process.wait(30)


def test_an_address_may_have_a_protocol(broker):
    for protocol in ("PLAINTEXT", "plaintext", "INTERNAL"):
        assert completed("topic", "list", "--bootstrap", f"{protocol}://{broker.bootstrap}").returncode == 0
    assert completed("cluster", "status", "--bootstrap", f"PLAINTEXT://{broker.bootstrap}").returncode == 0
    refused = completed("topic", "list", "--bootstrap", f"SSL://{broker.bootstrap}")
    assert refused.returncode == 1 and "security.protocol=SSL" in refused.stderr, refused


def test_a_time_is_not_taken_for_an_offset(broker):
    run(broker, "topic", "create", "sought", "--partitions", 1)
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    second = int(time.time()) - 3600
    for n in range(3):
        producer.produce("sought", str(n), timestamp=(second - 1 + n) * 1000)
    assert producer.flush(30) == 0
    seek = ["group", "seek", "seeker", "--topic", "sought", "--to"]

    def rows(printed):
        return [line.split() for line in printed.splitlines()[1:]]

    assert rows(run(broker, *seek, "beginning")) == [["0", "0", "-"]]
    spelled = time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(second))
    for number in (second, second * 1000):
        assert spelled in run(broker, *seek, number, code=1)
        assert spelled in run(broker, "consume", "sought", "--from", number, code=1)
    assert rows(run(broker, *seek, spelled)) == [["0", "1", "0"]]
    # Any other number beyond the end means the end.
    moved = completed(*seek, 20260131, "--bootstrap", broker.bootstrap)
    assert (moved.returncode, rows(moved.stdout)) == (0, [["0", "3", "1"]])
    assert "no partition has reached offset 20260131" in moved.stderr


def test_control_characters_in_names_do_not_reach_a_terminal(make_broker):
    name, escaped = "a\x1b[2J\x9b\rb", r"a\u001b[2J\u009b\rb"
    broker = make_broker(settings={"broker.rack": name})
    run(broker, "topic", "create", "t", "--partitions", 1)
    run(broker, "quota", "set", "--client-id", name, "--produce", "1MiB")
    with consumer(broker, "t", f"{name}\nforged", **{"client.id": name}) as member:
        wait("it has joined", lambda: member.poll(0.1) is None and member.assignment())
        for command in (
            ["group", "list"],
            ["group", "describe", f"{name}\nforged"],
            ["group", "describe", name],
            ["quota", "list"],
            ["config", "get", "broker", 0],
            ["config", "set", "topic", "t", f"cleanup.policy={name}\nforged"],
            ["cluster", "status"],
        ):
            printed = on_terminal_with_errors(broker, *command)
            assert escaped in printed and "\nforged" not in printed, (command, printed)
            assert not {"\x1b", "\x9b", "\r"} & set(printed), (command, printed)
        listed = shown(broker, "group", "list")
        assert [group["group"] for group in listed] == [f"{name}\nforged"]
        assert json.loads(on_terminal_with_errors(broker, "group", "list", "--output", "json")) == listed


def test_export_is_log_export_and_damage_is_told_by_partition(make_broker, tmp_path):
    broker = make_broker()
    for topic in ("saved", "other"):
        run(broker, "topic", "create", topic, "--partitions", 1)
        for n in range(3):
            run(broker, "produce", topic, input=f"{topic} {n}\n")
    assert broker.stop() == 0
    # After another start the journal has no copy of the records.
    assert broker.start().stop() == 0

    def export(*command, to):
        return completed(*command, "--data-dir", broker.data_dir, "--to", tmp_path / to, "--topic", "saved")

    def saved(folder):
        return (tmp_path / folder / "saved-0" / "00000000000000000000.log").read_bytes()

    done = export("export", to="short")
    assert (done.returncode, done.stdout, done.stderr) == (0, "saved-0: offsets 0 to 3, 3 records\n", "")
    assert export("log", "export", to="long").stdout == done.stdout
    assert saved("short") == saved("long")

    (segment,) = (p for p in pathlib.Path(broker.data_dir).glob("logs/*/0/*.segment") if b"saved 1" in p.read_bytes())
    segment.write_bytes(segment.read_bytes().replace(b"saved 1", b"spoiled"))
    assert (export("export", to="rest").returncode, export("log", "export", to="again").returncode) == (2, 3)
    in_file, lost = completed("log", "verify", "--data-dir", broker.data_dir).stderr.splitlines()
    assert in_file.startswith(f"damage: partition saved-0: {segment} at byte "), in_file
    assert lost == "damage: partition saved-0: offsets 1 to 1 are lost"


def test_the_short_variable_for_log_levels_counts(make_broker):
    environment = {name: value for name, value in clean_environment().items() if not name.startswith("MILLRACE_")}
    broker = make_broker(env={**environment, "MILLRACE_LOG": "warn"})
    assert {s["name"]: s["value"] for s in shown(broker, "config", "get", "broker", 0)}["logging.level"] == "warn"
