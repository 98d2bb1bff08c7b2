"""A batch with the sequence numbers of a stored one is acknowledged only if it has the same records."""

import contextlib
import os
import subprocess
import threading
import time

import compacted
import pytest
from clients import create_topics
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from kafka.protocol.metadata import ApiVersionsRequest
from kafka.protocol.producer import ProduceRequest
from kafka.record.default_records import DefaultRecordBatchBuilder
from programs import JS, MODULES, SOURCES
from request_proxy import PRODUCE, api_of, proxied
from transaction_requests import COMMIT, ERRORS, OK, Client, Writer, unique, wait

REFUSED = "OUT_OF_ORDER_SEQUENCE_NUMBER"
PLAIN, GZIP = 0, 1
# Of its Produce requests.
KAFKAJS_VERSION = 7
# The values are long enough for gzip to be used.
RECORDS = [(b"a", b"1" * 200, []), (b"b", b"2" * 200, [("h", b"x")])]
OTHERS = {
    "key": [RECORDS[0], (b"c", b"2" * 200, [("h", b"x")])],
    "value": [RECORDS[0], (b"b", b"3" * 200, [("h", b"x")])],
    "header": [RECORDS[0], (b"b", b"2" * 200, [("h", b"y")])],
    "order": RECORDS[::-1],
}


def numbered(records, codec=PLAIN, later_ms=0, sequence=0):
    """A batch of producer 7. With `later_ms`, its records' timestamps also lie further apart."""
    builder = DefaultRecordBatchBuilder(2, codec, False, 7, 0, sequence, 1 << 20)
    for offset, record in enumerate(records):
        builder.append(offset, int(time.time() * 1000) + later_ms * (1 + offset), *record)
    return bytes(builder.build())


def create(served, client, config):
    name = unique("topic")
    create_topics(served, name, **config)
    wait("the topic is served", lambda: client.fetch(name, 0) == OK)
    return name


def check_only_retries_pass(client, topic):
    for codec in [PLAIN, GZIP]:
        for what, other in OTHERS.items():
            assert client.produce(topic, 0, numbered(other, codec)) == REFUSED, what
        assert client.produce(topic, 0, numbered(RECORDS, codec, later_ms=500)) == OK
        assert client.response.responses[0].partition_responses[0].base_offset == 0
    assert client.settled(topic) == [value.decode() for _, value, _ in RECORDS]


@pytest.mark.skipif(not JS, reason="needs node and npm")
def test_kafkajs_loses_no_send_that_runs_beside_a_failed_one(make_broker):
    has_dropped = threading.Event()

    def responses_to(requests, ask):
        for request in requests:
            response = ask(request)
            if api_of(request) == PRODUCE and not has_dropped.is_set():
                has_dropped.set()
                return
            yield response

    with proxied(make_broker, responses_to) as front, contextlib.closing(Client(front)) as client:
        topic = client.create(1)
        command = ["node", SOURCES / "js" / "kafkajs-concurrent.js", front, topic]
        output = subprocess.check_output(command, text=True, timeout=90, env={**os.environ, "NODE_PATH": MODULES})
        assert has_dropped.is_set() and "value-0" in output.split()
        assert sorted(client.settled(topic)) == sorted(output.split())


@pytest.mark.parametrize("codec", [PLAIN, GZIP])
@pytest.mark.parametrize("config", [{}, {"message.timestamp.type": "LogAppendTime"}, {"compression.type": "gzip"}], ids=str)
def test_a_retry_may_differ_only_in_timestamps_and_compression(broker, codec, config):
    with contextlib.closing(Client(broker.bootstrap)) as client:
        topic = create(broker, client, config)
        first = numbered(RECORDS, codec)
        assert [client.produce(topic, 0, first) for _ in range(2)] == [OK, OK]
        check_only_retries_pass(client, topic)


def test_a_refusal_names_its_cause_also_after_a_restart(make_broker):
    broker = make_broker()
    with contextlib.closing(Client(broker.bootstrap)) as client:
        topic = client.create(1)
        assert client.produce(topic, 0, numbered(RECORDS)) == OK
        broker.stop()
        broker.start()
        check_only_retries_pass(client, topic)
        assert client.produce(topic, 0, numbered(OTHERS["value"])) == REFUSED
        cause = (
            "producer 7 has already used sequence 0, for offset 0, and the log does not have these records there: "
            "send them with a new producer"
        )
        assert client.response.responses[0].partition_responses[0].error_message == cause
        wait("the broker logs the cause", lambda: cause in broker.log_text())


def test_the_next_leader_compares_too(make_cluster):
    cluster = make_cluster()
    with contextlib.closing(Client(cluster.bootstrap)) as client:
        topic = client.create(1, replicas=3)
        assert client.produce(topic, 0, numbered(RECORDS)) == OK
        _, leader = client.leader(topic, 0)
        next(node for node in cluster.nodes if node.port == leader.port).kill()
        check_only_retries_pass(client, topic)


def test_a_transaction_takes_no_other_records_for_a_retry(broker):
    with contextlib.closing(Client(broker.bootstrap)) as client:
        topic, writer = client.create(1), Writer(client, 2).started()
        for value, expected in [("first", OK), ("other", REFUSED), ("first", OK)]:
            writer.sequences = {}
            assert writer.write(topic, 0, value) == expected
        assert writer.end(COMMIT) == OK
        assert client.settled(topic) == ["first"]


def test_a_compacted_batch_is_compared_by_what_is_left(make_broker):
    broker = make_broker(settings=compacted.PROMPT)
    with contextlib.closing(Client(broker.bootstrap)) as client:
        topic = create(broker, client, {"cleanup.policy": "compact", **compacted.WHOLE_LOG})
        assert client.produce(topic, 0, numbered(RECORDS)) == OK

        def replace(sequence, key, left):
            assert client.produce(topic, 0, numbered([(key, b"new", [])], sequence=sequence)) == OK
            wait("the record is replaced", lambda: client.read(topic).values == left)
            other_first = numbered([(b"c", b"3", []), RECORDS[1]])
            assert client.produce(topic, 0, other_first, version=KAFKAJS_VERSION) == REFUSED
            assert client.produce(topic, 0, numbered(RECORDS)) == OK

        replace(2, b"a", ["2" * 200, "new"])
        assert client.produce(topic, 0, numbered(OTHERS["value"])) == REFUSED
        replace(3, b"b", ["new", "new"])
        assert client.offset_at(topic, -1, False) == 4


@pytest.mark.parametrize(("software", "version", "expected"), [
    (None, KAFKAJS_VERSION, REFUSED),
    (None, KAFKAJS_VERSION + 1, OK),
    ("librdkafka", KAFKAJS_VERSION, OK),
])
def test_the_numbers_of_deleted_records_are_believed_unless_kafkajs_may_have_sent_them(broker, software, version, expected):
    with contextlib.closing(Client(broker.bootstrap)) as client:
        topic, first = client.create(1), numbered(RECORDS)
        if software:
            client.ask_any(ApiVersionsRequest, 3, client_software_name=software, client_software_version="2.0.2")
        assert [client.produce(topic, 0, first, version=version) for _ in range(2)] == [OK, OK]
        admin, end = AdminClient({"bootstrap.servers": broker.bootstrap}), TopicPartition(topic, 0, 2)
        assert admin.delete_records([end])[end].result(30).low_watermark == 2
        assert client.produce(topic, 0, first, version=version) == expected
        assert client.offset_at(topic, -1, False) == 2


def test_a_small_request_does_not_hold_all_the_batches_that_it_names(make_broker):
    broker, partitions = make_broker(settings={"memory": "128MiB"}), 200
    with contextlib.closing(Client(broker.bootstrap)) as client:
        topic, large = client.create(partitions), numbered([(b"a", os.urandom(700_000).hex().encode(), [])], GZIP)
        for partition in range(partitions):
            assert client.produce(topic, partition, large) == OK
        before_mib = broker.peak_mib()
        small = [{"index": partition, "records": numbered(RECORDS[:1])} for partition in range(partitions)]
        data = [{"name": topic, "partition_data": small}]
        told = client.ask_any(ProduceRequest, 9, transactional_id=None, acks=-1, timeout_ms=30_000, topic_data=data)
        assert {ERRORS[partition.error_code] for partition in told.responses[0].partition_responses} == {REFUSED}
        assert broker.peak_mib() - before_mib < (partitions * len(large) >> 20) / 3
