"""`millrace group`, metrics and the console, for groups with the consumer protocol and share groups."""

import contextlib
import json
import subprocess
import sys

import pytest
from browser import CHROMIUM, console_tab
from commands import rows, run, shown
from confluent_kafka import Consumer, Producer
from conftest import free_port
from group_requests import LEAVE, GroupClient, Member, settle
from monitoring import get, samples
from playwright.sync_api import expect
from timing import wait
from transaction_requests import OK

# It acquires ten records, keeps the first and the last, rejects the second and accepts the others.
WORKER = """
import sys
from confluent_kafka import AcknowledgeType, ShareConsumer

conf = {"bootstrap.servers": sys.argv[1], "group.id": "workers", "client.id": "worker"}
worker = ShareConsumer({**conf, "share.acknowledgement.mode": "explicit"})
worker.subscribe(["jobs"])
while not len(records := worker.poll(1)):
    pass
records = list(records)
assert len(records) == 10
for record in records[1:-1]:
    worker.acknowledge(record, AcknowledgeType.REJECT if record.offset() == 1 else AcknowledgeType.ACCEPT)
worker.commit_sync()
sys.stdin.read()
worker.close()
"""


def monitored_broker(make_broker, topic, partitions):
    """Its topic has one batch of ten records in partition 0."""
    broker = make_broker(args=["--admin-listen", f"127.0.0.1:{(port := free_port())}"])
    run(broker, "topic", "create", topic, "--partitions", partitions)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "batch.num.messages": 10, "linger.ms": 30_000})
    producer.list_topics(topic, timeout=60)
    for number in range(10):
        producer.produce(topic, str(number), partition=0)
    assert producer.flush(60) == 0
    return broker, port


def console(port):
    return json.loads(get(port, "/console/state")[1])


def test_a_group_with_the_consumer_protocol(make_broker):
    broker, port = monitored_broker(make_broker, "orders", 2)
    for group in ("classic", "modern"):
        run(broker, "group", "seek", group, "--topic", "orders", "--to", 4)
    member = Member(GroupClient(broker.bootstrap), "modern", SubscribedTopicNames=["orders"], ServerAssignor="range")
    settle([member], [2])

    classic, modern = shown(broker, "group", "list")
    assert classic == {"group": "classic", "state": "Empty", "protocol_type": ""}
    assert modern == {"group": "modern", "state": "Stable", "protocol_type": "consumer", "group_type": "consumer"}
    assert ["modern", "Stable", "consumer", "(KIP-848)"] in rows(run(broker, "group", "list"))
    assert ["classic", "Empty", "classic"] in rows(run(broker, "group", "list"))
    text = run(broker, "group", "describe", "modern")
    assert text.startswith(f"group modern: Stable, members: 1, type: consumer, epoch: {member.epoch}, assignor: range\n")
    behind, level = rows(text)[-2:]
    assert behind[:6] == ["orders", "0", "4", "10", "6", member.id] and behind[7] in ("ms", "s")
    assert level == ["orders", "1", "0", "0", "0", member.id, "-"]
    assert run(broker, "group", "describe", "classic").startswith("group classic: Empty, members: 0\n")
    assert "group_type" not in shown(broker, "group", "describe", "classic")

    found = samples(port)
    assert [found["millrace_groups_by_type", ("type", name)] for name in ("classic", "consumer")] == [1, 1]
    assert found["millrace_groups", ("state", "Stable")] == found["millrace_group_members",] == 1
    assert samples(port, "/metrics/partitions")["millrace_group_total_lag", ("group", "modern")] == 6
    listed = [(g["id"], g["group_type"], g["members"], g["lag"]) for g in console(port)["cluster"]["groups"]]
    assert listed == [("classic", "classic", 0, 6), ("modern", "consumer", 1, 6)]

    seek = ["group", "seek", "modern", "--topic", "orders", "--to", "end"]
    assert run(broker, *seek, code=1) == run(broker, "group", "delete", "modern", code=1)
    assert member.send(MemberEpoch=LEAVE) == OK
    assert rows(run(broker, *seek))[1] == ["0", "10", "4"]
    assert [p["lag"] for p in shown(broker, "group", "describe", "modern")["partitions"]] == [0, 0]
    run(broker, "group", "delete", "modern")
    assert "no such group" in run(broker, "group", "describe", "modern", code=1)


@contextlib.contextmanager
def worker(broker):
    process = subprocess.Popen([sys.executable, "-c", WORKER, broker.bootstrap], stdin=subprocess.PIPE)
    try:
        yield
        process.stdin.close()
        assert process.wait(60) == 0
    finally:
        process.kill()
        process.wait()


def test_a_share_group(make_broker):
    broker, port = monitored_broker(make_broker, "jobs", 1)
    run(broker, "topic", "create", "dlq.jobs", "--config", "errors.deadletterqueue.group.enable=true")
    settings = ["share.auto.offset.reset=earliest", "share.record.lock.duration.ms=60000"]
    run(broker, "config", "set", "group", "workers", *settings, "errors.deadletterqueue.topic.name=dlq.jobs")
    seek = ["group", "seek", "workers", "--topic", "jobs", "--to", 7]

    def lag():
        return samples(port, "/metrics/partitions").get(("millrace_group_total_lag", ("group", "workers")))

    with worker(broker):
        wait("eight records are done", lambda: lag() == 2, 60)
        assert rows(run(broker, "group", "list"))[1] == ["workers", "Stable", "share"]
        described = shown(broker, "group", "describe", "workers")
        (member,), (partition,) = described["members"], described["partitions"]
        assert (described["group_type"], member["client_id"]) == ("share", "worker")
        assert partition["members"] == [member["member"]]
        text, jobs = run(broker, "group", "describe", "workers").split("\njobs: ")
        assert jobs == "0 delayed, 0 in backoff, 0 given up, 1 rejected, 0 expired\n"
        table = rows(text)[-2:]
        assert table[0][2] == "start" and table[1][:6] == ["jobs", "0", "0", "10", "2", "1"]

        found = samples(port)
        for name, count in [("locked_records", 2), ("deliveries_total", 10), ("dead_letters_total", 1), ("sessions", 1)]:
            assert found[f"millrace_share_{name}",] == count, name
        for kind, count in [("accept", 7), ("reject", 1), ("release", 0)]:
            assert found["millrace_share_acknowledgements_total", ("type", kind)] == count, kind
        state = console(port)
        assert [(g["group_type"], g["lag"]) for g in state["cluster"]["groups"]] == [("share", 2)]
        assert state["shares"].items() >= {"locked": 2, "accepted": 7, "dead_letters": 1}.items()
        if CHROMIUM:
            with console_tab(port) as tab:
                tab.open("#/groups")
                expect(tab.column("Type")).to_have_text(["share"])
                written = tab.open("#/cores").get_by_role("region", name="Share groups").locator('[data-key="dead_letters"] td')
                expect(written.first).to_have_text("dead letter written")
                expect(written.last).to_have_text("1")
        assert "group workers" in run(broker, *seek, code=1)

    wait("the worker has left", lambda: shown(broker, "group", "describe", "workers")["state"] == "Empty")
    assert rows(run(broker, *seek))[1] == ["0", "7", "0"]
    assert shown(broker, "group", "describe", "workers")["partitions"][0]["lag"] == lag() == 3
    run(broker, "group", "delete", "workers")
    assert shown(broker, "group", "list") == []


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_an_assigned_partition_without_a_commit_lags_by_all_its_records(make_broker, protocol):
    broker, port = monitored_broker(make_broker, "orders", 2)
    run(broker, "topic", "trim", "orders", "--partition", 0, "--before", 3)
    conf = {"group.id": "new", "group.protocol": protocol, "enable.auto.commit": False}
    with contextlib.closing(Consumer({"bootstrap.servers": broker.bootstrap, **conf})) as consumer:
        consumer.subscribe(["orders"])
        wait("it has both partitions", lambda: consumer.poll(0.05) is None and len(consumer.assignment()) == 2)
        partitions = shown(broker, "group", "describe", "new")["partitions"]
        assert [(p["committed_offset"], p["lag"]) for p in partitions] == [(None, 7), (None, 0)]
        assert samples(port, "/metrics/partitions")["millrace_group_total_lag", ("group", "new")] == 7
        wait("the console agrees", lambda: json.loads(get(port, "/console/groups")[1])["lag"] == 7)
