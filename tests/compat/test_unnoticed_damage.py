"""Damage that no reader meets: in the metadata log, and on the leader of a failed follower."""

import json
import pathlib
import signal
import time

import pytest
from confluent_kafka import Producer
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


def create(cluster, replicas, **config):
    admin = cluster.admin()
    admin.create_topics([NewTopic(TOPIC, 1, replica_assignment=[replicas], config=config)])[TOPIC].result(30)
    run(cluster, "produce", TOPIC, input=LINES)


def test_running_nodes_rewrite_their_damaged_metadata_logs(make_cluster):
    cluster = make_cluster(settings={"log.scrubber.interval.ms": 100})
    create(cluster, [1, 2, 3])
    # A stop writes the log to its segment.
    stop(cluster.nodes)
    cluster.start_all()
    for node in cluster.nodes:
        damage(node.folder, TOPIC)
    cluster.wait("the rewrites", lambda: all(REWRITTEN in node.log_text() for node in cluster.nodes), 60)
    for node in cluster.nodes:
        node.kill()
    cluster.start_all()
    cluster.wait_in_sync(TOPIC)
    assert run(cluster, "consume", TOPIC) == LINES
    assert [node.log_text().count("the metadata log is damaged") for node in cluster.nodes] == [1, 1, 1]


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


def test_a_failed_follower_repairs_its_leader_before_it_is_emptied(make_cluster):
    cluster = make_cluster(settings={"log.scrubber.io.max.bytes.per.second": 0, "min.insync.replicas": 1})
    leader, follower = cluster.node(1), cluster.node(2)
    create(cluster, [1, 2], **{"segment.bytes": 16_384, "max.message.bytes": 3_000_000})
    cluster.wait_in_sync(TOPIC, 2)
    stop(cluster.nodes)
    cluster.start_all()
    cluster.wait_in_sync(TOPIC, 2)
    if cluster.partitions(TOPIC)[0].leader != leader.number:
        leader, follower = follower, leader
    damage(leader.folder, "<record 5>")
    # A folder has the name of the follower's next segment, to which a large batch is written at once.
    segment = segment_with(follower.folder, "<record 5>")
    obstacle = segment.with_stem(str(LINES.count("\n")).zfill(len(segment.stem)))
    obstacle.mkdir()
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "message.max.bytes": 3_000_000})
    producer.produce(TOPIC, "large".ljust(2_200_000, "."))
    assert producer.flush(60) == 0
    cluster.wait("it is emptied", lambda: "it is emptied" in follower.log_text(), 60)
    cluster.wait("the repair", lambda: "a damaged segment was repaired" in leader.log_text())
    assert run(cluster, "consume", TOPIC).startswith(LINES + "large")
