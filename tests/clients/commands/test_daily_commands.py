"""`group seek`, `topic trim` and `topic delete`; JSON from every command; progress; nodes that hang."""

import json
import signal
import subprocess
import time
import types

import interface
import pytest
from clients import consumer
from cluster import Cluster
from commands import interactive, rows, run, shown, start
from confluent_kafka import Producer
from conftest import BINARY, clean_environment, free_port
from group_requests import GroupClient, Member, settle
from timing import wait

HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def cluster():
    cluster = Cluster(settings={"offsets.topic.num.partitions": 3, "share.coordinator.state.topic.num.partitions": 3})
    yield cluster
    cluster.cleanup()


def fill(cluster, topic):
    """Partition P of three gets P + 2 records that are two hours old, and two new ones."""
    created = shown(cluster, "topic", "create", topic, "--partitions", 3)
    assert created == {"name": topic, "partitions": 3, "replicas": 3}
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    now = int(time.time() * 1000)
    for partition in range(3):
        for timestamp in [now - 2 * HOUR_MS] * (partition + 2) + [now] * 2:
            producer.produce(topic, b"v", partition=partition, timestamp=timestamp)
    assert producer.flush(60) == 0


def outcome(process):
    out, error = process.communicate(timeout=90)
    return process.returncode, out, error


def offsets(cluster, group):
    partitions = shown(cluster, "group", "describe", group)["partitions"]
    return {f"{p['topic']}-{p['partition']}": p["committed_offset"] for p in partitions}


def start_offsets(cluster, topic):
    return [p["start_offset"] for p in shown(cluster, "topic", "describe", topic)["partitions"]]


def test_seek_by_partition_by_age_and_to_another_group(cluster):
    fill(cluster, "a")
    fill(cluster, "b")
    run(cluster, "group", "seek", "billing", "--topic", "a", "--to", "1h")
    run(cluster, "group", "seek", "billing", "--topic", "b", "--partition", "0,2", "--to", "end")
    before = {"a-0": 2, "a-1": 3, "a-2": 4, "b-0": 4, "b-2": 6}
    assert offsets(cluster, "billing") == before

    seek = ["group", "seek", "billing", "--topic", "a", "--partition", 1, "--to", 1]
    moved = {"topic": "a", "partition": 1, "offset": 1, "old_offset": 3}
    assert shown(cluster, *seek, "--dry-run") == {"group": "billing", "dry_run": True, "is_new": False, "partitions": [moved]}
    assert offsets(cluster, "billing") == before
    assert rows(run(cluster, *seek))[1:] == [["1", "1", "3"]]

    copy = ["group", "seek", "audit", "--to-group", "billing"]
    assert "would be created" in outcome(start(cluster, *copy, "--dry-run"))[2]
    assert "no such group" in run(cluster, "group", "describe", "audit", code=1)
    assert rows(run(cluster, *copy, "--topic", "b", "--partition", 2))[1:] == [["b", "2", "6", "-"]]
    run(cluster, *copy)
    assert offsets(cluster, "audit") == offsets(cluster, "billing") == before | {"a-1": 1}

    assert "no offset in partition 1" in run(cluster, *copy, "--topic", "b", "--partition", "0,1", code=1)
    assert "no partition 3" in run(cluster, *seek, "--partition", 3, code=1)
    assert "topic c does not exist" in run(cluster, *copy, "--topic", "c", code=1)
    assert "group nobody: there is no such group" in run(cluster, "group", "seek", "audit", "--to-group", "nobody", code=1)
    assert outcome(start(cluster, *copy, "--topic", "a", "--to", "end"))[0] == 2

    code, _, error = outcome(start(cluster, "group", "seek", "biling", "--topic", "a", "--to", "end"))
    assert code == 0 and "did not exist" in error and "Did you mean billing?" in error
    assert "did not exist" in interactive("group", "seek", "new", "--to-group", "audit", "-b", cluster.bootstrap)[2]


def test_groups_of_all_types_on_three_nodes(cluster):
    fill(cluster, "jobs")
    run(cluster, "group", "seek", "origin", "--topic", "jobs", "--to", 3)
    member = Member(GroupClient(cluster.bootstrap), "modern", SubscribedTopicNames=["jobs"])
    settle([member], [3])
    assert "has members" in run(cluster, "group", "seek", "modern", "--to-group", "origin", code=1)
    assert "has members" in outcome(start(cluster, "group", "seek", "modern", "--to-group", "origin", "--dry-run"))[2]
    run(cluster, "config", "set", "group", "workers", "share.auto.offset.reset=earliest")
    assert run(cluster, "consume", "jobs", "--share", "workers", "--max-messages", 1) == "v\n"
    wait("the worker has left", lambda: shown(cluster, "group", "describe", "workers")["state"] == "Empty")
    with consumer(cluster, "jobs", "classic") as classic:
        wait("it has joined", lambda: (classic.poll(0.1), classic.assignment())[1])
        for node in cluster.nodes:
            listed = json.loads(interface.millrace("group", "list", "--output", "json", "-b", f"127.0.0.1:{node.port}"))
            types = {group["group"]: group.get("group_type") for group in listed}
            assert types.items() >= {"classic": None, "modern": "consumer", "workers": "share"}.items()
        assert len(shown(cluster, "group", "describe", "classic")["members"]) == 1

    run(cluster, "group", "seek", "workers", "--to-group", "origin")
    run(cluster, "group", "seek", "workers", "--topic", "jobs", "--partition", 2, "--to", 1)
    run(cluster, "group", "seek", "classic", "--to-group", "workers")
    assert offsets(cluster, "workers") == offsets(cluster, "classic") == {"jobs-0": 3, "jobs-1": 3, "jobs-2": 1}
    for group in ("workers", "classic"):
        assert shown(cluster, "group", "delete", group) == {"group": group}
        assert "no such group" in run(cluster, "group", "delete", group, code=1)


def test_trim_of_all_partitions_and_by_time(cluster):
    def starts():
        return start_offsets(cluster, "old")

    fill(cluster, "old")
    trim = ["topic", "trim", "old", "--before"]
    assert "partition 0 of topic old ends at offset 4, so nothing is deleted" in run(cluster, *trim, 5, code=1)
    assert "looks like a time" in run(cluster, *trim, int(time.time()), code=1)
    planned = shown(cluster, *trim, "1h", "--dry-run")["partitions"]
    assert [(p["old_start_offset"], p["start_offset"]) for p in planned] == [(0, 2), (0, 3), (0, 4)]
    assert starts() == [0, 0, 0]
    run(cluster, *trim, 1)
    assert starts() == [1, 1, 1]
    run(cluster, *trim, "-1h")
    assert starts() == [2, 3, 4]
    assert run(cluster, *trim, "end", "--partition", 1) == "partition 1 of topic old begins at offset 5\n"
    assert starts() == [2, 5, 4]
    assert "does not exist" in run(cluster, "topic", "trim", "none", "--before", "end", code=1)


def test_trim_refuses_a_time_in_the_future(cluster):
    fill(cluster, "kept")
    for flags in ([], ["--dry-run"], ["--partition", 0]):
        error = run(cluster, "topic", "trim", "kept", "--before", "2262-01-31", *flags, code=1)
        assert "in the future" in error and "--before end" in error
    assert start_offsets(cluster, "kept") == [0, 0, 0]
    run(cluster, "topic", "trim", "kept", "--before", "now")
    assert start_offsets(cluster, "kept") == [4, 5, 6]


def test_a_dry_run_of_trim_fails_where_the_real_one_does(broker):
    run(broker, "topic", "create", "__consumer_offsets")
    run(broker, "topic", "create", "table", "--config", "cleanup.policy=compact")
    run(broker, "topic", "create", "both", "--config", "cleanup.policy=compact,delete")
    for topic, code, text in [("__consumer_offsets", 1, "internal"), ("table", 1, "compact"), ("both", 0, "would begin")]:
        trim = ["topic", "trim", topic, "--before", "end"]
        run(broker, *trim, code=code)
        assert text in run(broker, *trim, "--dry-run", code=code)
        run(broker, "topic", "delete", topic)


def test_trim_of_all_partitions_asks_on_a_terminal(cluster):
    fill(cluster, "asked")
    trim = ["topic", "trim", "asked", "-b", cluster.bootstrap, "--before"]
    for place, flags in [(4, ["--partition", 0]), (1, ["--yes"]), ("end", ["--dry-run"]), ("beginning", [])]:
        code, _, screen = interactive(*trim, place, *flags, typed="n\n")
        assert code == 0 and "[y/N]" not in screen
    code, out, screen = interactive(*trim, "end", typed="\n")
    assert (code, out) == (1, "") and "2 of 3 partitions of topic asked" in screen and cluster.bootstrap in screen
    assert [row for row in rows(screen) if row and row[0].isdigit()] == [["1", "1", "4"], ["2", "1", "5"]]
    assert start_offsets(cluster, "asked") == [4, 1, 1]
    code, out, _ = interactive(*trim, "end", "--output", "json", typed="y\n")
    assert code == 0 and [p["start_offset"] for p in json.loads(out)["partitions"]] == [4, 5, 6]
    assert start_offsets(cluster, "asked") == [4, 5, 6]


def test_deleting_an_internal_topic_asks_on_a_terminal_only(broker):
    delete = ["topic", "delete", "__consumer_offsets"]

    def exists():
        return delete[-1] in [topic["name"] for topic in shown(broker, "topic", "list")]

    run(broker, "topic", "create", delete[-1])
    for typed in ("\n", "no\n", "\x04"):
        code, _, screen = interactive(*delete, "-b", broker.bootstrap, typed=typed)
        assert code == 1 and "committed offsets" in screen and broker.bootstrap in screen and exists()
    assert interactive(*delete, "-b", broker.bootstrap, typed="y\n")[0] == 0 and not exists()
    for name, flags in [(delete[-1], ["--yes"]), ("plain", [])]:
        run(broker, "topic", "create", name)
        code, _, screen = interactive("topic", "delete", name, *flags, "-b", broker.bootstrap, typed="n\n")
        assert code == 0 and "[y/N]" not in screen
    run(broker, "topic", "create", delete[-1])
    run(broker, *delete)
    assert not exists()


def test_every_command_takes_output_json_and_the_short_bootstrap():
    lines = interface.commands()
    commands = {line for line in lines if " -" not in line and " argument " not in line}
    leaves = {command for command in commands if not any(other.startswith(f"{command} ") for other in commands)}
    assert "command millrace topic trim" in leaves
    assert [leaf for leaf in leaves if f"{leaf} --output value json" not in lines] == []
    assert [leaf for leaf in leaves if f"{leaf} --bootstrap" in lines and f"{leaf} -b" not in lines] == []


def test_commands_that_change_a_cluster_print_json(cluster):
    for command, expected in [
        ("topic create j --partitions 1 --replicas 1", {"name": "j", "partitions": 1, "replicas": 1}),
        ("cluster reassign j-0 --to 2", {"topic": "j", "partition": 0, "replicas": [2]}),
        ("core move j-0 --to 0", {"topic": "j", "partition": 0, "broker": 2, "core": 0}),
        ("topic set-replicas j --replicas 1", {"name": "j", "replicas": 1}),
        ("topic add-partitions j --partitions 2", {"name": "j", "partitions": 2}),
        ("cluster drain 3 --undo", {"node": 3, "draining": False, "moved": 0}),
        ("cluster rebalance --dry-run", {"dry_run": True, "elected": 0}),
        ("quota set --user u --produce 1KiB", {"user": "u", "produce": 1024, "consume": None}),
        ("quota delete --user u", {"user": "u", "produce": 1024}),
        ("topic delete j", {"name": "j"}),
    ]:
        assert shown(cluster, *command.split()).items() >= expected.items(), command
    added = json.loads(run(cluster, "user", "add", "u", "--output", "json", input="password\n"))
    assert added == {"name": "u", "mechanisms": ["SCRAM-SHA-256"]}
    assert shown(cluster, "user", "delete", "u") == {"name": "u"}


def test_other_commands_print_json_and_progress_only_on_a_terminal(tmp_path):
    def printed(*arguments):
        done = subprocess.run([BINARY, *map(str, arguments), "--output", "json"], env=clean_environment(), cwd=tmp_path,
                              capture_output=True, text=True, timeout=60, check=True)
        assert done.stderr == ""
        return json.loads(done.stdout)

    data, address, admin = tmp_path / "data", f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
    serve = [BINARY, "serve", "--data-dir", data, "--kafka-listen", address, "--admin-listen", admin, "--cores", "1"]
    serve += ["--set", f"authorizer.class.name={interface.AUTHORIZER['authorizer.class.name']}"]
    serve += ["--set", "super.users=User:ANONYMOUS", "--output", "json"]
    with subprocess.Popen(serve, env=clean_environment(), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as broker:
        try:
            assert json.loads(broker.stdout.readline()) == {"ready": True, "addresses": [address]}
            printed("topic", "create", "t", "-b", address)
            interface.millrace("produce", "t", "-b", address, stdin="one\n")
            acl = ["--user", "u", "--topic", "t", "--operation", "read", "-b", address]
            assert printed("acl", "add", *acl) == printed("acl", "list", "-b", address) == printed("acl", "delete", *acl)
            bundle = printed("support-bundle", "-b", address, "--admin", admin, "--data-dir", data)
            assert bundle == {"file": "millrace-support.txt", "missing": []}
        finally:
            broker.terminate()
    verified = printed("log", "verify", "--data-dir", data)
    assert verified[0]["records"] == 1
    assert printed("log", "export", "--data-dir", data, "--to", "one") == verified
    assert printed("export", "--data-dir", data, "--to", "two") == verified
    code, out, screen = interactive("log", "verify", "--data-dir", data, "--output", "json")
    assert (code, json.loads(out)) == (0, verified) and "0 of 1 partitions read" in screen

    doctor = printed("doctor", "--data-dir", data)
    assert doctor["can_start"] and {"what", "level", "text"} == set(doctor["findings"][0])
    settings = {(setting["scope"], setting["name"]): setting for setting in printed("settings")}
    assert settings["topic", "retention.ms"]["default"] == "604800000" and not settings["broker", "cores"]["dynamic"]
    assert printed("completions", "bash") == {"script": interface.millrace("completions", "bash")}
    assert printed("man-pages", "man") == {"dir": "man"}
    for command, certificate in [
        ("cert init-ca --dir c", "c/ca.pem"), ("cert broker localhost --dir c", "c/broker.pem"),
        ("cert client u --dir c", "c/u.pem"), ("cluster init-ca --dir n", "n/ca.pem"),
        ("cluster issue --node-id 1 --dir n", "n/node-1.pem"),
    ]:
        written = printed(*command.split())
        assert written["certificate"] == certificate and "PRIVATE KEY" in (tmp_path / written["key"]).read_text()
    assert printed("cluster", "revoke", "--dir", "n", "n/node-1.pem") == {"file": "n/ca.crl", "revoked": 1}
    (client,) = printed("cert", "show", "c/u.pem")
    assert client["principal"] == "User:CN=u" and client["not_after"] > time.time() * 1000


def test_lists_say_what_is_missing_while_a_node_hangs(make_cluster):
    # Each group's offsets are on one node only, so no other can take over.
    settings = {"offsets.topic.num.partitions": 3, "offsets.topic.replication.factor": 1, "min.insync.replicas": 1}
    cluster = make_cluster(settings=settings)
    run(cluster, "topic", "create", "single", "--partitions", 3, "--replicas", 1)
    # These names belong to the three partitions of the offsets topic, one each.
    for group in ("g0", "g1", "g2"):
        run(cluster, "group", "seek", group, "--topic", "single", "--to", "end")
    hung = next(node["node"] for node in shown(cluster, "cluster", "status")["nodes"] if node["quorum"] != "leader")
    others = [number for number in (1, 2, 3) if number != hung]
    cluster.node(hung).signal(signal.SIGSTOP)
    up, down = (types.SimpleNamespace(bootstrap=f"127.0.0.1:{cluster.node(n).port}") for n in (others[0], hung))
    started = [start(up, "group", "list", "--output", "json"), start(up, "core", "list"), start(down, "topic", "list")]
    groups, cores, topics = map(outcome, started)
    assert groups[0] == 1 and len(json.loads(groups[1])) == 2
    assert groups[2].startswith("millrace: some groups may be missing: ") and groups[2].count("\n") == 1
    assert f"broker {hung}" in groups[2] or f"nodes {hung}" in groups[2]
    assert [int(row[0]) for row in rows(cores[1])[1:]] == others
    assert f"broker {hung}" in cores[2] or f"not listed: {hung}" in cores[2]
    assert topics[0] == 1 and "does not answer" in topics[2]
