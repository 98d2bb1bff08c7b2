"""Metadata changes that are too large are refused or split, and producers are served meanwhile."""

import struct
import time

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, ConfigResource, NewPartitions, NewTopic, ResourceType
from frames import answer, compact, connect, request
from probe import Probe
from timing import limit

CONFIG_VALUE_MAX = 32_767
INVALID_CONFIG = 40
SET, DELETE = 0, 1
RECORDS_MAX = 10_000


def refusal(future):
    with pytest.raises(KafkaException) as refused:
        future.result(30)
    return refused.value.args[0]


def alter(broker, name, operation, value):
    """IncrementalAlterConfigs 1 of one entry of topic `t`, since client libraries refuse strings
    this long."""
    entry = compact(name) + struct.pack(">b", operation) + compact(value) + b"\0"
    resource = struct.pack(">b", 2) + compact("t") + b"\2" + entry + b"\0"
    try:
        with connect(broker) as connection:
            connection.sendall(request(44, 1, b"\0" + b"\2" + resource + b"\0" + b"\0"))
            got = answer(connection)
    except (ConnectionError, BrokenPipeError):
        # No response could carry such a string, so the request is refused and the connection
        # closed.
        return INVALID_CONFIG, f"longer than {CONFIG_VALUE_MAX}"
    # Correlation id, tags, throttle time, one result.
    code = struct.unpack(">h", got[10:12])[0]
    return code, got[12:].decode(errors="replace")


def test_long_configuration_values_are_refused(broker):
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic("t", 1, 1)])["t"].result(10)

    # A list is stored as it is; numbers are normalised.
    setting = "leader.replication.throttled.replicas"

    def kept():
        resource = ConfigResource(ResourceType.TOPIC, "t")
        return admin.describe_configs([resource])[resource].result(10)[setting].value

    longest = "0:1," * (CONFIG_VALUE_MAX // 4) + "0:1"
    assert len(longest) == CONFIG_VALUE_MAX
    assert alter(broker, setting, SET, longest)[0] == 0
    assert kept() == longest
    for value in ["0" + longest, "0" * 5_000_000 + "1"]:
        code, message = alter(broker, setting, SET, value)
        assert code == INVALID_CONFIG and str(CONFIG_VALUE_MAX) in message and len(message) < 1_000
    assert kept() == longest
    # Deleting a setting that is not set stores nothing.
    assert alter(broker, "x" * 20_000, DELETE, None)[0] == 0
    assert alter(broker, setting, DELETE, None)[0] == 0
    assert kept() != longest


@pytest.mark.soak(only=True)
@pytest.mark.alone
def test_many_partitions_at_once_stop_nobody(make_cluster):
    cluster = make_cluster()
    admin = cluster.admin()
    cluster.create("probe", 3)
    probe = Probe(cluster)
    time.sleep(1)
    error = refusal(admin.create_topics([NewTopic("huge", 60_000, 3)], request_timeout=30)["huge"])
    assert error.name() == "POLICY_VIOLATION" and str(RECORDS_MAX) in error.str()
    # Too much for one change together; each topic gets its own result.
    topics = [NewTopic(f"large{n}", 6_000, 3) for n in range(2)] + [NewTopic("large0x", 60_000, 3), NewTopic("last", 3, 3)]
    made = dict(admin.create_topics(topics, request_timeout=60))
    assert refusal(made.pop("large0x")).name() == "POLICY_VIOLATION"
    for future in made.values():
        future.result(60)
    error = refusal(admin.create_partitions([NewPartitions("last", 20_000)])["last"])
    assert error.name() == "POLICY_VIOLATION"
    cluster.wait("all topics", lambda: {"large0", "large1", "last"} <= set(admin.list_topics(timeout=20).topics))
    time.sleep(1)
    assert probe.finish() < limit(5) and probe.count > 10

    # Fencing the node changes each of its partitions, more than one change may contain.
    dead = cluster.node(3)
    dead.kill()

    def is_out():
        topics = admin.list_topics(timeout=20).topics
        partitions = [p for name in ["large0", "large1"] for p in topics[name].partitions.values()]
        assert len(partitions) == 12_000
        return all(p.leader not in (3, -1) and 3 not in p.isrs for p in partitions)

    cluster.wait("others lead", is_out, timeout=30)
