"""What clients have used beyond a quota stays owed, whichever connection comes next."""

import struct
from concurrent.futures import ThreadPoolExecutor

import pytest
from commands import run, shown
from confluent_kafka import Consumer, Producer, TopicPartition
from frames import answer, connect, frame, is_closed, text
from record_batches import batch, record
from timing import wait

PRODUCE, FETCH, METADATA, CREATE_TOPICS = 0, 1, 3, 19
TOLD_MAX_MS = 10_000
# 1,000 seconds' worth of the quotas below: no test lasts until it is paid.
LARGE = batch([record(0, value=bytes(100_000))])


def send(connection, key, version, body, client_id="shared"):
    connection.settimeout(60)
    connection.sendall(frame(struct.pack(">hhi", key, version, 7) + text(client_id) + body))


def produce(connection, acks=1, client_id="shared"):
    partition = struct.pack(">iii", 1, 0, len(LARGE)) + LARGE
    send(connection, PRODUCE, 7, struct.pack(">hhii", -1, acks, 30_000, 1) + text("t") + partition, client_id)


def fetch(connection):
    """The throttle time and the size of a response."""
    partition = struct.pack(">iiqi", 1, 0, 0, 1 << 20)
    send(connection, FETCH, 4, struct.pack(">iiiibi", -1, 0, 1, 1 << 20, 0, 1) + text("t") + partition)
    response = answer(connection)
    return struct.unpack(">i", response[4:8])[0], len(response)


def records(broker):
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g"})
    _, end = consumer.get_watermark_offsets(TopicPartition("t", 0), 30)
    consumer.close()
    return end


@pytest.fixture
def broker(make_broker):
    # The records have the time 0.
    broker = make_broker(settings={"log.retention.ms": -1})
    run(broker, "topic", "create", "t", "--partitions", 1)
    return broker


def limit(broker, *quota):
    run(broker, "quota", "set", "--client-id", "shared", *quota)


@pytest.mark.soak(only=True)
def test_fetches_return_nothing_until_the_debt_is_paid(broker):
    limit(broker, "--consume", 100)
    with connect(broker) as first, connect(broker) as second, connect(broker) as third:
        produce(first)
        answer(first)
        told, size = fetch(first)
        assert told == TOLD_MAX_MS and size > len(LARGE)
        nothing = (TOLD_MAX_MS, 12)
        assert fetch(second) == nothing
        assert fetch(first) == nothing, "after its pause"
        limit(broker, "--consume", "1GiB")
        assert fetch(third)[1] > len(LARGE)


def test_a_consumer_goes_on_after_responses_without_records(broker):
    limit(broker, "--consume", 4_000)
    with connect(broker) as connection:
        for _ in range(2):
            produce(connection)
            answer(connection)
        fetch(connection)
    told = []
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g", "client.id": "shared",
                         "throttle_cb": told.append})
    consumer.assign([TopicPartition("t", 0, 0)])
    assert [message.offset() for message in consumer.consume(1, 120)] == [0]
    assert told
    consumer.close()


@pytest.mark.soak(only=True)
def test_records_beyond_the_debt_are_refused_and_sent_again(broker):
    limit(broker, "--produce", 100)
    with connect(broker) as first, connect(broker) as second, connect(broker) as other:
        produce(first)
        assert struct.unpack(">i", answer(first)[-4:]) == (TOLD_MAX_MS,)
        produce(second)
        produce(other, client_id="other")
        answer(other)
        assert is_closed(second)
    assert records(broker) == 2
    wait("the log says why", lambda: "the quota producer_byte_rate of User:ANONYMOUS" in broker.log_text())
    errors = []
    producer = Producer({"bootstrap.servers": broker.bootstrap, "client.id": "shared", "log_level": 0})
    producer.produce("t", "late", on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(10) == 1
    limit(broker, "--produce", "1GiB")
    assert producer.flush(60) == 0 and errors == [None]
    assert records(broker) == 3


def test_records_that_nobody_would_send_again_wait_for_their_turn(broker):
    limit(broker, "--produce", 100)
    with connect(broker) as first, connect(broker) as unanswered, connect(broker) as answered:
        produce(first)
        answer(first)
        produce(unanswered, acks=0)
        produce(answered)
        assert is_closed(answered)
        assert records(broker) == 1
        limit(broker, "--produce", "1GiB")
        wait("the record is appended", lambda: records(broker) == 2)


def test_old_versions_do_not_create_partitions_on_credit(broker):
    def create(connection, name):
        send(connection, CREATE_TOPICS, 2, struct.pack(">i", 1) + text(name) + struct.pack(">ihiii?", 300, 1, 0, 0, 30_000, False))

    limit(broker, "--changes", 1)
    with connect(broker) as first, connect(broker) as second:
        create(first, "a")
        answer(first)
        create(second, "b")
        assert is_closed(second)
    assert [topic["name"] for topic in shown(broker, "topic", "list")] == ["a", "t"]


def test_new_connections_get_no_time_on_credit(broker):
    run(broker, "topic", "create", "wide", "--partitions", 1_000)
    limit(broker, "--requests", "0.01")

    def is_served(_):
        with connect(broker) as connection:
            send(connection, METADATA, 1, struct.pack(">i", -1))
            return not is_closed(connection)

    # The quota gives 0.1 ms a second, so even an optimised build takes more than the longest pause pays for.
    with ThreadPoolExecutor(64) as pool:
        for _ in range(100):
            if not all(list(pool.map(is_served, range(64)))):
                break
    wait("a request is refused", lambda: "the quota request_percentage" in broker.log_text())


def test_a_request_percentage_keeps_its_fraction(broker):
    for percent in ["0.5", "12.3456", "50"]:
        limit(broker, "--requests", percent)
        assert [str(quota["requests"]) for quota in shown(broker, "quota", "list")] == [percent]
        assert f"{percent} %" in run(broker, "quota", "list")
