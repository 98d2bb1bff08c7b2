"""A user who takes all the offsets or producers that it can leaves room for those of another user."""

import itertools
import json

from commands import run
from confluent_kafka import ConsumerGroupTopicPartitions, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from logins import ADMIN, client, command_config, start

PARTITIONS = 200
TAG_SHIFT = 49


def test_one_users_offsets_do_not_keep_out_those_of_another(make_broker, tmp_path):
    broker = start(make_broker, "SASL_PLAINTEXT", memory="256MiB", offsets_topic_num_partitions=1)
    as_admin = command_config(tmp_path, client(broker, **ADMIN))
    run(broker, "user", "add", "modest", *as_admin, input="secret\n")
    greedy = AdminClient(client(broker, **ADMIN))
    modest = AdminClient(client(broker, **{"sasl.username": "modest", "sasl.password": "secret"}))
    greedy.create_topics([NewTopic("t", PARTITIONS)])["t"].result(20)

    def commits(admin, group, partitions=PARTITIONS):
        offsets = [TopicPartition("t", p, 1, metadata="m" * 4000) for p in range(partitions)]
        altered = admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, offsets)], request_timeout=5)
        try:
            return not any(partition.error for partition in altered[group].result().topic_partitions)
        except KafkaException:
            return False

    taken = sum(1 for _ in itertools.takewhile(lambda n: commits(greedy, f"greedy-{n}"), range(100)))
    assert 20 < taken < 40, "three quarters of an eighth of the memory, 0.8 MiB each"
    assert commits(modest, "modest")
    assert not commits(greedy, "one more")


def producer_id(conf):
    """Sends a record with a new idempotent producer, and returns the id that librdkafka got."""
    ids = []
    errors = []
    producer = Producer({**conf, "enable.idempotence": True, "statistics.interval.ms": 50,
                         "stats_cb": lambda text: ids.append(json.loads(text)["eos"]["producer_id"])})
    producer.produce("t", b"record", on_delivery=lambda error, _: errors.append(error))
    producer.flush(30)
    assert errors == [None]
    while not ids or ids[-1] < 0:
        producer.poll(1)
    return ids[-1]


def test_the_id_of_a_producer_tells_followers_its_user(make_broker, tmp_path):
    broker = start(make_broker, "SASL_PLAINTEXT")
    admin = client(broker, **ADMIN)
    as_admin = command_config(tmp_path, admin)
    run(broker, "user", "add", "modest", *as_admin, input="secret\n")
    run(broker, "topic", "create", "t", *as_admin)
    modest = client(broker, **{"sasl.username": "modest", "sasl.password": "secret"})

    first, second, other = [producer_id(conf) for conf in (admin, admin, modest)]
    assert first != second
    assert first >> TAG_SHIFT == second >> TAG_SHIFT
    assert other >> TAG_SHIFT not in (0, first >> TAG_SHIFT)


def test_the_id_of_an_anonymous_producer_has_no_tag(make_broker):
    broker = make_broker()
    run(broker, "topic", "create", "t")
    assert producer_id(client(broker)) >> TAG_SHIFT == 0
