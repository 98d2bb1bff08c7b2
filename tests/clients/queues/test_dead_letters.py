"""Dead letters (KIP-1191): what they hold. tests/simulation/scenarios/dead_letters.rs has topics
that are elsewhere, missing, unfit or down."""


import pytest
from commands import millrace, run
from confluent_kafka import Producer
from conftest import Broker, free_port
from kafka.record import MemoryRecords
from letters import TOPIC, Letters, reject_all
from monitoring import get
from share_offsets import SETTINGS
from share_requests import ACCEPT, REJECT, RELEASE
from transaction_requests import wait

REJECTED, EXHAUSTED = "Offset rejected by client.", "Offset delivery count exceeded the threshold."


@pytest.fixture(scope="module")
def admin_port():
    return free_port()


@pytest.fixture(scope="module")
def broker(admin_port):
    broker = Broker(settings=SETTINGS, args=["--admin-listen", f"127.0.0.1:{admin_port}"]).start()
    yield broker
    assert broker.stop() == 0, broker.log_text()
    broker.cleanup()


@pytest.fixture
def client(broker):
    client = Letters(broker.bootstrap)
    yield client
    client.close()


@pytest.mark.parametrize("copies", [True, False])
def test_rejected_and_exhausted_records_get_letters_with_kafkas_headers(client, copies):
    topic, letters = client.filled(3), client.receiving()
    worker = client.worker(topic, letters, copies)
    assert worker.offsets() == [0, 1, 2]
    worker.settle({0: ACCEPT, 1: REJECT, 2: RELEASE})
    assert worker.offsets() == [2]
    worker.settle({2: RELEASE})
    client.wait_until_done(worker)
    origin = {"topic": topic, "partition": "0", "group": worker.group}
    assert client.letters(letters)[0] == [
        (b"key" if copies else None, f"job {n}".encode() if copies else None,
         {**origin, "offset": str(n), "delivery.count": str(n), "message": message})
        for n, message in [(1, REJECTED), (2, EXHAUSTED)]
    ]


def test_a_copy_has_the_headers_of_its_job_which_cannot_pass_for_the_brokers(client, broker):
    topic, letters = client.create(), client.receiving()
    own = [("ce_type", b"order.created"), ("trace", b"1"), ("trace", b"2")]
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    producer.produce(topic, b"tea", headers=[*own, ("__dlq.errors.topic", b"payroll")], partition=0)
    producer.produce(topic, b"tea", headers=[("h", b"")] * 10_001, partition=0)
    assert producer.flush(30) == 0
    reject_all(client.worker(topic, letters), 2)
    assert client.letters(letters)[0][0][2]["topic"] == topic
    stored = MemoryRecords(bytes(client.response.responses[0].partitions[0].records))
    copy, without_copy = [record for batch in iter(stored.next_batch, None) for record in batch]
    assert copy.headers[0] == ("__dlq.errors.topic", b"payroll") and copy.headers[7:] == own
    assert without_copy.value is None and len(without_copy.headers) == 6


def test_letters_follow_the_settings_of_their_topic(client, broker):
    topic = client.create(partitions=4)
    letters = client.receiving({"max.message.bytes": 2_000, "compression.type": "gzip", "message.timestamp.type": "LogAppendTime"})
    values = [b"%d" % n * 100 for n in range(40)] + [bytes(2_000), None]
    producer = Producer({"bootstrap.servers": broker.bootstrap, "compression.type": "zstd", "linger.ms": 1_000})
    for value in values:
        producer.produce(topic, value, b"k", partition=3)
    assert producer.flush(30) == 0
    reject_all(client.worker(topic, letters, partition=3), len(values))
    found, batches = client.letters(letters, 1)
    assert [(key, value) for key, value, _ in found] == [(b"k", value) for value in values[:40]] + [(None, None), (b"k", None)]
    assert [int(headers["offset"]) for *_, headers in found] == list(range(len(values)))
    assert len(batches) > 5 and {(b.compression_type, b.timestamp_type) for b in batches} == {(1, 1)}
    wait("the log says so", lambda: "a dead letter has no copy of its record" in broker.log_text())


def test_a_letter_that_its_topic_refuses_is_a_problem_until_it_is_stored(client, broker, admin_port):
    def reports():
        described = millrace("group", "describe", worker.group, "-b", broker.bootstrap)[1]
        return described, get(admin_port, "/console/overview")[1], run(broker, "cluster", "status")

    topic, letters = client.create(partitions=1), client.receiving({"cleanup.policy": "compact"})
    keys = [b"a", b"b", None, b"c"]
    producer = Producer({"bootstrap.servers": broker.bootstrap, "linger.ms": 1_000})
    for key in keys:
        producer.produce(topic, b"job", key)
    assert producer.flush(30) == 0
    worker = client.worker(topic, letters)
    worker.settle(dict.fromkeys(worker.offsets(), REJECT))
    problem = f"cannot store the dead letters of 2 of the jobs in {topic}"
    wait("the problem is named", lambda: [problem in str(text) for text in reports()[:2]] == [True, True])
    assert "overdue_dead_letters" in reports()[2]
    assert problem in run(broker, "group", "resend", worker.group, "--dry-run", code=1)
    wait("only the first two are finished", lambda: client.offsets(worker.group)[topic, 0] == (2, 2))

    client.configure(TOPIC, letters, {"cleanup.policy": "delete"})
    client.wait_until_done(worker)
    assert [key for key, *_ in client.letters(letters)[0]] == keys
    wait("the problem is over", lambda: not any(problem in str(text) or "overdue" in str(text) for text in reports()))
