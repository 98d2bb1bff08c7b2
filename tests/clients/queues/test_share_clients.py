"""Share consumers of Java, librdkafka and franz-go, unmodified, while nodes are killed. scripts/soak.sh
runs them for longer."""

import collections
import json
import pathlib
import re
import sys

import pytest
from faults import ROUNDS, Faults, Program, sizes, start_cluster
from kafka_tools import JAVA, TOOLS, needs_java
from programs import GO
from share_requests import SETTINGS, Queue

PARTITIONS, BATCH = 2, 50

# Releases each tenth record once, and prints what VerifiableShareConsumer prints.
CONFLUENT_WORKER = """
import json, sys
from confluent_kafka import AcknowledgeType, ShareConsumer

def report(name, offsets, **more):
    partitions = [{"partition": partition, "offsets": some} for partition, some in offsets.items()]
    print(json.dumps({"name": name, "partitions": partitions, **more}), flush=True)

bootstrap, group, topic = sys.argv[1:]
consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit",
                          "topic.metadata.refresh.interval.ms": 1000, "log_level": 0})
consumer.subscribe([topic])
while True:
    consumed, accepted = {}, {}
    for message in consumer.poll(1):
        if message.error():
            continue
        consumed.setdefault(message.partition(), []).append(message.offset())
        is_accepted = message.offset() % 10 > 0 or message.delivery_count() > 1
        consumer.acknowledge(message, AcknowledgeType.ACCEPT if is_accepted else AcknowledgeType.RELEASE)
        if is_accepted:
            accepted.setdefault(message.partition(), []).append(message.offset())
    if consumed:
        report("records_consumed", consumed)
        confirmed = [key.partition for key, error in consumer.commit_sync().items() if error is None]
        report("offsets_acknowledged", {p: accepted[p] for p in confirmed if p in accepted}, success=True)
"""


def offsets(program, name):
    """How often a program has reported each (partition, offset) in successful events of this name."""
    lines = [line for line in program.printed().splitlines(keepends=True) if line.startswith("{") and line.endswith("\n")]
    events = [event for event in map(json.loads, lines) if event["name"] == name and event.get("success", True)]
    return collections.Counter((p["partition"], offset) for e in events for p in e["partitions"] for offset in p["offsets"])


@needs_java
@pytest.mark.soak
@pytest.mark.parametrize("nodes", sizes(in_ci=3))
def test_java_and_librdkafka_share_a_queue_through_kills(make_cluster, nodes):
    cluster = start_cluster(make_cluster, nodes, SETTINGS)
    faults = Faults(cluster)
    # Every lost session costs its records a delivery.
    queue = Queue(cluster.bootstrap, PARTITIONS, share_delivery_count_limit=10, share_record_lock_duration_ms=5_000)
    cluster.clients.append(queue)
    java = Program(cluster, "java", *JAVA, TOOLS + "VerifiableShareConsumer", "--bootstrap-server", cluster.bootstrap,
                   "--group-id", queue.group, "--topic", queue.topic, "--acknowledgement-mode", "sync")
    confluent = Program(cluster, "confluent", sys.executable, "-c", CONFLUENT_WORKER, cluster.bootstrap, queue.group, queue.topic)
    workers = [java, confluent]

    def both_work():
        before = [offsets(worker, "offsets_acknowledged").total() for worker in workers]

        def have_worked():
            for partition in range(PARTITIONS):
                queue.add(BATCH, partition)
            return all(offsets(w, "offsets_acknowledged").total() > n for w, n in zip(workers, before, strict=True))

        java.wait("both workers acknowledge", have_worked)

    for _ in range(ROUNDS):
        both_work()
        faults.kill(cluster.node(queue.client.leader(queue.topic, 0)[1].node_id))
        both_work()
        faults.transfer_cores(queue.topic)
    both_work()
    ends = [queue.client.offset_at(queue.topic, -1, False, partition) for partition in range(PARTITIONS)]
    java.wait("the queue is empty", lambda: [queue.start_offset(p) for p in range(PARTITIONS)] == ends)
    consumed, confirmed = (offsets(java, name) + offsets(confluent, name) for name in ("records_consumed", "offsets_acknowledged"))
    assert set(consumed) == {(partition, offset) for partition, end in enumerate(ends) for offset in range(end)}
    assert [record for record, times in confirmed.items() if times > 1] == []


@pytest.mark.skipif(not GO, reason="needs go")
@pytest.mark.soak(only=True)
@pytest.mark.parametrize("nodes", [1, 3])
def test_franz_gos_own_share_tests(make_cluster, nodes):
    """Chains of groups whose workers accept, release, reject and leave copy topics."""
    cluster = start_cluster(make_cluster, nodes, SETTINGS)
    variables = [f"KGO_TEST_RF={nodes}", f"KGO_TEST_RECORDS={100_000 * ROUNDS}"]
    tests = Program(
        cluster, "franz-go", "env", f"KGO_SEEDS={cluster.bootstrap}", "KGO_LOG_LEVEL=none", *variables,
        pathlib.Path(GO, "franz-tests"), "-test.v", "-test.run", "^TestShareGroup",
    )
    passed = re.findall(r"--- PASS: TestShareGroup(\w+)", tests.finish(300 * ROUNDS))
    assert sorted(passed) == ["AckOnClose", "ETL", "OffsetsAdmin"], tests.printed()
