"""Damage that no reader meets: in the metadata log."""

import json
import pathlib
import signal
import time

import pytest
from confluent_kafka.admin import NewTopic
from pki import millrace

TOPIC = "a-topic-to-find"
LINES = "".join(f"<record {n}>{'.' * 1_000}\n" for n in range(40))
REWRITTEN = "the damaged metadata log was rewritten"


def run(server, *arguments, **options):
    done = millrace(*arguments, "--bootstrap", server.bootstrap, **options)
    assert done.returncode == 0, done
    return done.stdout


def stop(nodes):
    for node in nodes:
        node.signal(signal.SIGTERM)
    assert [node.process.wait(60) for node in nodes] == [0] * len(nodes)


def segment_with(folder, text):
    (segment,) = [path for path in pathlib.Path(folder).glob("logs/*/0/*.segment") if text.encode() in path.read_bytes()]
    return segment


def damage(folder, text):
    """Flips a bit of the text in place, as a running broker has the file open."""
    segment = segment_with(folder, text)
    with segment.open("r+b") as file:
        file.seek(segment.read_bytes().index(text.encode()))
        file.write(bytes([ord(text[0]) ^ 4]))
    return segment


def create(cluster, replicas):
    admin = cluster.admin()
    admin.create_topics([NewTopic(TOPIC, 1, replica_assignment=[replicas])])[TOPIC].result(30)
    run(cluster, "produce", TOPIC, input=LINES)


def test_a_node_that_starts_with_a_damaged_metadata_log_keeps_its_replicas_and_votes_again(make_cluster):
    cluster = make_cluster(settings={"min.insync.replicas": 1})
    node, *others = cluster.nodes
    create(cluster, [1])
    stop(cluster.nodes)
    segment = damage(node.folder, TOPIC)
    node.launch()
    others[0].launch()
    cluster.wait("it asks", lambda: "Asking the other voters" in node.log_text(), 60)
    assert segment.exists(), "one other voter is no majority"
    others[1].launch()
    for each in cluster.nodes:
        each.wait_ready()

    def roles():
        return sorted(each["quorum"] for each in json.loads(cluster.command("status", "--output", "json"))["nodes"])

    cluster.wait("it votes", lambda: roles() == ["leader", "voter", "voter"], 60)
    # It needs its own vote to register again.
    stop([others[0], node])
    node.launch().wait_ready()
    assert millrace("consume", TOPIC, "--bootstrap", f"127.0.0.1:{node.port}").stdout == LINES
    assert node.log_text().count("the metadata log is damaged") == 1


def test_a_single_node_rewrites_its_metadata_log_while_it_runs_and_names_the_remedy_at_a_start(make_broker):
    broker = make_broker(settings={"num.partitions": 1, "log.scrubber.interval.ms": 100})
    run(broker, "topic", "create", TOPIC)
    run(broker, "produce", TOPIC, input=LINES)
    assert broker.stop() == 0
    broker.start()
    damage(broker.data_dir, TOPIC)
    until = time.monotonic() + 60
    while REWRITTEN not in broker.log_text():
        assert time.monotonic() < until, broker.log_text()
        time.sleep(0.1)
    assert broker.stop() == 0
    broker.start()
    assert run(broker, "consume", TOPIC) == LINES
    assert broker.stop() == 0

    segment = damage(broker.data_dir, TOPIC)
    with pytest.raises(RuntimeError, match="the metadata log is damaged: .*`millrace log export`"):
        broker.start()
    assert segment.exists()
