"""An application of Kafka Streams that counts words exactly once (java/streams/Counts.java), with its input."""

import collections
import itertools

from confluent_kafka import Consumer, Producer, TopicPartition
from faults import Program
from streams_smoke import java

GROUP = "counting"
PARTITIONS = 4


def start_instance(cluster, name, bootstrap=None, protocol="streams"):
    settings = {
        "bootstrap.servers": bootstrap or cluster.bootstrap, "group.protocol": protocol, "state.dir": cluster.dir / name,
        "processing.guarantee": "exactly_once_v2", "default.dsl.store": "in_memory", "commit.interval.ms": 100,
        "producer.transaction.timeout.ms": 10_000,
    }
    return Program(cluster, name, *java(cluster), "Counts", *(f"{key}={value}" for key, value in settings.items()))


def wait_for_standbys(instance, client):
    def has_standbys():
        group = client.described(GROUP, "StreamsGroupDescribe")
        is_stable = not isinstance(group, str) and group.GroupState == "Stable" and len(group.Members) == 2
        return is_stable and all(member.Assignment.StandbyTasks for member in group.Members)

    instance.wait("both instances have standbys", has_standbys)


class Words:
    """Writes words, and compares the committed counts with them."""

    def __init__(self, bootstrap):
        self.producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "log_level": 0})
        self.consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "check", "enable.auto.commit": False, "log_level": 0})
        self.consumer.assign([TopicPartition("counts", 0, 0)])
        self.written, self.counted, self.numbers = collections.Counter(), collections.Counter(), itertools.count()

    def write(self, count=200):
        for number in itertools.islice(self.numbers, count):
            word = f"w{number % 23}"
            self.producer.produce("words", word, partition=number % PARTITIONS)
            self.written[word] += 1
        assert self.producer.flush(60) == 0

    def are_counted(self):
        for record in self.consumer.consume(1_000, 0.1):
            if not record.error():
                word, count = record.key().decode(), int(record.value())
                assert self.counted[word] < count <= self.written[word], (word, count, self.counted, self.written)
                self.counted[word] = count
        return self.counted == self.written

    def wait_until_counted(self, instance):
        instance.wait("all words are counted", self.are_counted)

    def close(self):
        self.consumer.close()
