"""Flink's exactly-once sink, which commits the transactions of a killed process when it resumes from
a checkpoint. Only scripts/soak.sh installs Flink and runs this."""

import functools

import pytest
from confluent_kafka import Producer
from faults import ROUNDS, Faults, Program, start_cluster
from kafka_tools import JAVA_OPTIONS, LIB, needs_java

RECORDS = 4_000


@needs_java
@pytest.mark.soak(only=True)
@pytest.mark.parametrize(("nodes", "naming"), [(1, "INCREMENTING"), (3, "POOLING")])
def test_flink_copies_a_topic_exactly_once(make_cluster, nodes, naming):
    """With POOLING, Flink finds its open transactions by DescribeProducers and ListTransactions."""
    cluster = start_cluster(make_cluster, nodes)
    faults, checkpoints, written = Faults(cluster), cluster.dir / "checkpoints", []
    for topic in ("input", "output"):
        faults.client.create(1, name=topic)
    job = Program(
        cluster, "flink", *JAVA_OPTIONS, "-Xmx512m", f"-Djava.io.tmpdir={cluster.dir}", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        "-cp", f"{LIB}/flink/*:{LIB}/flink", "FlinkCopy", cluster.bootstrap, naming, checkpoints,
    )

    def kill_job():
        job.close()
        latest = max((found.parent for found in checkpoints.glob("*/chk-*/_metadata")), key=lambda chk: int(chk.name[4:]))
        job.start(latest)

    def has_copied(count):
        return len(faults.client.read("output").values) >= count

    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "log_level": 0})
    for fault in [faults.kill, kill_job] * ROUNDS:
        values = [str(len(written) + n) for n in range(RECORDS)]
        for value in values:
            producer.produce("input", value)
        assert producer.flush(60) == 0
        job.wait("it copies the new records", functools.partial(has_copied, len(written) + 1))
        written += values
        fault()
    job.wait("it copies all records", lambda: has_copied(len(written)))
    assert faults.client.settled("output") == written
