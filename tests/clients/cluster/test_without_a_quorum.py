"""Two of three nodes are down: the third still serves what no other node could take over, and refuses
changes without waiting for a quorum."""

import threading
import time

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from timing import limit

RECORDS = 100


@pytest.fixture
def survivor(make_cluster):
    cluster = make_cluster()
    cluster.create("t", replicas=1)
    cluster.wait_in_sync("t", 1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for number in range(RECORDS):
        for partition in range(6):
            producer.produce("t", str(number), partition=partition)
    assert producer.flush(20) == 0
    led = next(p for p, about in cluster.partitions("t").items() if about.leader == 1)
    cluster.node(2).kill()
    cluster.node(3).kill()
    # The node waits as long as an election may take.
    time.sleep(3)
    return cluster, f"127.0.0.1:{cluster.node(1).port}", led


def new_client(bootstrap):
    return AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})


def seconds(act):
    began = time.monotonic()
    act()
    return time.monotonic() - began


@pytest.mark.alone
def test_clients_are_told_what_the_living_node_knows_and_read_what_only_it_has(survivor):
    cluster, bootstrap, led = survivor

    def look(topic=None):
        assert "t" in new_client(bootstrap).list_topics(topic, timeout=20).topics

    assert seconds(look) < limit(1), "all topics"
    assert seconds(lambda: look("t")) < limit(1), "a topic"

    waits = []
    many = [threading.Thread(target=lambda: waits.append(seconds(look))) for _ in range(12)]
    for thread in many:
        thread.start()
    for thread in many:
        thread.join()
    assert len(waits) == 12 and max(waits) < limit(2), "clients do not queue up behind each other"

    def read():
        consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "g", "enable.auto.commit": False, "log_level": 0})
        consumer.assign([TopicPartition("t", led, 0)])
        records = 0
        while records < RECORDS:
            messages = consumer.consume(RECORDS - records, 20)
            assert messages, f"{records} of {RECORDS}"
            records += sum(not m.error() for m in messages)
        consumer.close()

    assert seconds(read) < limit(3)

    # __consumer_offsets does not exist yet, and no topic can be created.
    # A client that is freed fails its own requests, so the variable keeps this one.
    admin = new_client(bootstrap)

    def create():
        with pytest.raises(KafkaException, match="quorum"):
            admin.create_topics([NewTopic("new", 1, 1)], request_timeout=10)["new"].result(15)

    assert seconds(create) < limit(3), "a change is refused, and the client may try again"
    auto = Producer({"bootstrap.servers": bootstrap, "log_level": 0})
    assert seconds(lambda: auto.list_topics("unheard-of", timeout=20)) < limit(2), "a topic that would be made"

    # Clients get current metadata once there is a quorum again.
    cluster.node(2).launch().wait_ready()
    cluster.create("after", partitions=1, replicas=1)
    assert "after" in new_client(bootstrap).list_topics(timeout=20).topics
