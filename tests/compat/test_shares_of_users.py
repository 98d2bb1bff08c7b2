"""A user who commits all the offsets that it can leaves room for those of another user."""

import itertools

from commands import run
from confluent_kafka import ConsumerGroupTopicPartitions, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from logins import ADMIN, client, command_config, start

PARTITIONS = 200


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
