"""A share group without settings loses no job, and its dead letters show no job to anybody else."""

import random

import pytest
from commands import run, shown
from confluent_kafka import Consumer, Producer, TopicPartition
from conftest import BINARY, Broker
from frozen_folders import PREVIOUS, needs_previous, replace_build
from group_requests import settle
from letters import Letters, reject_all
from share_offsets import SETTINGS, Worker
from share_requests import ACCEPT, RELEASE, Queue
from transaction_requests import OK, batch, unique, wait


@pytest.fixture(scope="module")
def broker():
    broker = Broker(settings=SETTINGS).start()
    yield broker
    assert broker.stop() == 0, broker.log_text()
    broker.cleanup()


@pytest.fixture
def client(broker):
    client = Letters(broker.bootstrap)
    yield client
    client.close()


def new_worker(client, topic):
    group = unique("group")
    assert client.alter(group, {(topic, 0): 0}) == {(topic, 0): OK}
    return Worker(client, group, topic)


def test_a_new_group_gets_the_jobs_that_were_written_before_it(broker):
    queue = Queue(broker.bootstrap)
    run(broker, "config", "unset", "group", queue.group, "share.auto.offset.reset")
    queue.add(3)
    assert queue.assigned().worker().take() == [(0, 2, 1)]
    queue.close()


def test_a_group_that_starts_at_the_end_gets_the_first_jobs_of_an_added_partition(broker, client):
    queue = Queue(broker.bootstrap, share_auto_offset_reset="latest").assigned()
    run(broker, "topic", "add-partitions", queue.topic, "--partitions", 2)
    queue.add(3, partition=1)
    settle([queue.member], [2])
    assert Worker(client, queue.group, queue.topic, partition=1).offsets() == [0, 1, 2]
    queue.close()


def test_jobs_that_are_given_up_return_even_if_their_topic_has_deleted_them(broker, client):
    topic = client.filled(3)
    worker, other = new_worker(client, topic), new_worker(client, topic)
    released = 0
    while released < 3 * 5:
        offsets = worker.offsets()
        worker.settle(dict.fromkeys(offsets, RELEASE))
        released += len(offsets)
    client.wait_until_done(worker)
    reject_all(other, 3)
    run(broker, "topic", "trim", topic, "--partition", 0, "--before", 3)

    report = shown(broker, "group", "resend", worker.group)
    assert (report["resent"], report["others"], report["dead_letter_topics"]) == (3, 3, [f"__dead_letters.{topic}"])
    assert run(broker, "consume", topic) == "job 0\njob 1\njob 2\n"
    assert worker.offsets() == [3, 4, 5]
    worker.settle(dict.fromkeys([3, 4, 5], ACCEPT))
    assert shown(broker, "group", "resend", worker.group)["resent"] == 0


def test_letters_are_kept_until_they_are_trimmed_or_their_topic_is_deleted(broker, client):
    topic = client.filled(2)
    letters = f"__dead_letters.{topic}"
    reject_all(new_worker(client, topic), 2)
    settings = {entry["name"]: entry["value"] for entry in shown(broker, "config", "get", "topic", letters)}
    assert (settings["retention.ms"], settings["retention.bytes"]) == ("-1", "-1")
    assert client.produce(letters, 0, batch(["no letter"])) == "INVALID_TOPIC_EXCEPTION"
    run(broker, "topic", "trim", letters, "--partition", 0, "--before", 1)
    assert run(broker, "consume", letters) == "job 1\n"
    client.delete(topic)
    assert "does not exist" in run(broker, "consume", letters, code=1)


def test_a_topic_with_the_longest_name_keeps_its_failed_jobs_too(broker, client):
    topic = client.filled(1, name="x" * 249)
    worker = new_worker(client, topic)
    reject_all(worker, 1)
    run(broker, "topic", "trim", topic, "--partition", 0, "--before", 1)
    assert shown(broker, "group", "resend", worker.group)["resent"] == 1
    assert run(broker, "consume", topic) == "job 0\n"


@pytest.mark.parametrize("named", [None, "with copies", "without copies"])
def test_jobs_return_from_letters_that_have_no_copy(broker, client, named):
    topic = client.create(partitions=1)
    run(broker, "config", "set", "topic", topic, "max.message.bytes=4000000")
    jobs = [
        (b"large", random.Random(1).randbytes(3_000_000), [("trace", b"1")]),
        (None, None, []),
        (b"many headers", b"", [("h", b"")] * 10_001),
        (b"small", b"job", []),
    ]
    producer = Producer({"bootstrap.servers": broker.bootstrap, "message.max.bytes": 4_000_000})
    for key, value, headers in jobs:
        producer.produce(topic, value, key, headers=headers)
    assert producer.flush(60) == 0
    worker = client.worker(topic, client.receiving(), named == "with copies") if named else new_worker(client, topic)
    reject_all(worker, len(jobs))
    run(broker, "topic", "trim", topic, "--partition", 0, "--before", len(jobs))

    report = shown(broker, "group", "resend", worker.group)
    assert (report["resent"], report["others"]) == (len(jobs), 0)
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": unique("reader")})
    consumer.assign([TopicPartition(topic, 0, len(jobs))])
    returned = consumer.consume(len(jobs), 60)
    assert [(job.key(), job.value(), job.headers() or []) for job in returned] == jobs
    consumer.close()


def test_letters_are_read_with_the_right_to_their_topic_and_no_other(make_broker):
    authorizer = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
    broker = make_broker(settings={**SETTINGS, **authorizer, "allow.everyone.if.no.acl.found": "true"})
    client = Letters(broker.bootstrap)
    topic = client.filled(1)
    letters = f"__dead_letters.{topic}"
    reject_all(new_worker(client, topic), 1)
    assert client.fetch(letters, 0) == OK
    run(broker, "acl", "add", "--user", "ANONYMOUS", "--operation", "read", "--topic", letters)
    run(broker, "acl", "add", "--user", "ANONYMOUS", "--operation", "describe", "--topic", topic)
    wait("the letters are closed", lambda: client.fetch(letters, 0) == "TOPIC_AUTHORIZATION_FAILED")

    # Its name does not tell the source, so it takes the right to change ACLs.
    worker = new_worker(client, client.filled(1, name="x" * 249))
    reject_all(worker, 1)
    (letters,) = shown(broker, "group", "resend", worker.group, "--dry-run")["dead_letter_topics"]
    assert client.fetch(letters, 0) == OK
    run(broker, "acl", "add", "--user", "admin", "--operation", "alter", "--cluster")
    wait("the letters are closed", lambda: client.fetch(letters, 0) == "TOPIC_AUTHORIZATION_FAILED")
    client.close()


@needs_previous
def test_letters_have_no_copies_while_older_nodes_could_show_them_to_others(make_cluster):
    cluster = make_cluster(settings=SETTINGS, start=False)
    for node in cluster.nodes:
        node.binary = PREVIOUS
    cluster.start_all()
    client = Letters(cluster.bootstrap)
    topic = client.filled(2, replicas=1)
    replace_build(cluster.node(client.leader(topic, 0)[1].node_id), BINARY)
    client.close()
    client = Letters(cluster.bootstrap)
    worker = new_worker(client, topic)
    reject_all(worker, 2)
    assert {(value, headers["offset"]) for _, value, headers in client.letters(f"__dead_letters.{topic}")[0]} == {(None, "0"), (None, "1")}
    assert shown(cluster, "group", "resend", worker.group)["resent"] == 2
    client.close()
