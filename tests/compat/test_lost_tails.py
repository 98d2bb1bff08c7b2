"""What refers to records that a log has lost in an unclean election must not apply to the records
that take their offsets."""

from confluent_kafka.admin import NewTopic
from group_requests import APIS, LEAVE, GroupClient
from kafka.protocol.consumer import FetchRequest
from share_requests import ACCEPT, SETTINGS, Queue
from transaction_requests import COMMIT, OK, Writer, batch, wait

UNCLEAN = 1


class Pair:
    """Topics of one partition on nodes 1 and 2. Node 2 will lead them without their newest records."""

    def __init__(self, cluster, *topics):
        self.cluster, self.topics, self.client = cluster, topics, GroupClient(cluster.bootstrap)
        cluster.clients.append(self.client)
        admin, config = cluster.admin(), {"min.insync.replicas": "1"}
        new = [NewTopic(topic, 1, replica_assignment=[[1, 2]], config=config) for topic in topics]
        for created in admin.create_topics(new).values():
            created.result(30)

    def wait_for(self, what, holds):
        def partitions():
            told = self.client.ask(self.cluster.node(3).port, APIS["Metadata"], 12, Topics=[{"Name": t} for t in self.topics])
            return [topic.Partitions[0] for topic in told.Topics]

        wait(what, lambda: all(map(holds, partitions())))

    def kill_follower(self):
        self.cluster.node(2).kill()
        self.wait_for("node 2 is out of sync", lambda partition: partition.IsrNodes == [1])

    def elect_follower(self):
        """Node 1 returns afterwards, so that the internal topics have enough replicas."""
        self.cluster.node(1).kill()
        self.cluster.node(2).launch().wait_ready()
        self.wait_for("there is no leader", lambda partition: partition.LeaderId == -1)
        asked = [{"Topic": topic, "Partitions": [0]} for topic in self.topics]
        self.client.ask_any(APIS["ElectLeaders"], 2, ElectionType=UNCLEAN, TopicPartitions=asked, TimeoutMs=30_000)
        self.wait_for("node 2 leads", lambda partition: partition.LeaderId == 2)
        self.cluster.node(1).launch().wait_ready()


def take_all(worker, end):
    """The offsets that a worker acquires until it has the one before `end`."""
    offsets = []

    def has_last():
        assert worker.fetch(wait_ms=500) in (OK, "NOT_LEADER_OR_FOLLOWER")
        offsets.extend(offset for first, last, _ in worker.acquired() for offset in range(first, last + 1))
        return end - 1 in offsets

    wait("the last record is delivered", has_last)
    return offsets


def test_readers_get_the_records_that_replace_lost_ones(make_cluster):
    cluster = make_cluster(settings=SETTINGS)
    pair = Pair(cluster, "jobs", "all-lost")
    # One group accepts all records, and the other leaves the first.
    ahead, behind = queues = [Queue(cluster.bootstrap, topic="jobs").assigned() for _ in range(2)]
    cluster.clients += queues
    ahead.add(4)
    pair.kill_follower()
    ahead.add(4)
    assert pair.client.produce("all-lost", 0, batch(["old"] * 3)) == OK
    for queue, first in ((ahead, 0), (behind, 1)):
        worker = queue.worker()
        assert take_all(worker, 8) == list(range(8))
        assert worker.acknowledge((first, 7, ACCEPT)) == OK

    pair.elect_follower()
    ahead.add(6)
    assert take_all(ahead.worker(), 10) == [4, 5, 6, 7, 8, 9]
    assert take_all(behind.worker(), 10) == [0, 4, 5, 6, 7, 8, 9]
    assert (ahead.start_offset(), behind.start_offset()) == (4, 0)
    assert "a share group has gone beyond the records that the log has kept" in cluster.node(2).log_text()

    # This log has no record left of the epoch that the consumer has read.
    assert pair.client.produce("all-lost", 0, batch(["new"] * 5)) == OK
    position = {"partition": 0, "fetch_offset": 3, "last_fetched_epoch": 0, "partition_max_bytes": 1 << 20}
    error = pair.client.to_leader(
        "all-lost", 0, lambda told: told.responses[0].partitions[0].error_code, FetchRequest, 12,
        topics=[{"topic": "all-lost", "partitions": [position]}],
    )
    told = pair.client.response.responses[0].partitions[0]
    assert error == OK and not told.records and told.diverging_epoch.end_offset == 0


def test_a_share_group_stays_where_an_operator_has_moved_it_in_a_later_epoch(make_broker):
    broker = make_broker(settings={**SETTINGS, "cores": 1})
    queue = Queue(broker.bootstrap).assigned()
    queue.add(2)
    worker = queue.worker()
    assert take_all(worker, 2) == [0, 1] and worker.acknowledge((0, 1, ACCEPT)) == OK
    assert queue.member.send(MemberEpoch=LEAVE) == OK
    assert broker.stop() == 0
    broker.start()
    queue.add(4)
    topics = [{"TopicName": queue.topic, "Partitions": [{"PartitionIndex": 0, "StartOffset": 5}]}]
    assert queue.client.to_group(queue.group, "AlterShareGroupOffsets", 0, GroupId=queue.group, Topics=topics) == OK
    assert take_all(queue.worker(), 6) == [5]
    queue.close()


def test_a_transaction_that_has_lost_records_does_not_commit(make_cluster):
    cluster = make_cluster(settings={"transaction.state.log.num.partitions": 1})
    pair = Pair(cluster, "credits")
    client, debits = pair.client, pair.client.create(1)
    old, new, unharmed = (Writer(client, protocol).started() for protocol in (1, 2, 2))
    assert old.write("credits", 0, "copied") == OK
    pair.kill_follower()
    for writer in (old, new):
        assert [writer.write(topic, 0, "torn") for topic in (debits, "credits")] == [OK, OK]
    assert unharmed.write(debits, 0, "whole") == OK

    pair.elect_follower()
    # Adding a partition again does not hide its loss.
    assert old.enlist("credits", 0) == OK and unharmed.write("credits", 0, "whole") == OK
    assert [w.end(COMMIT) for w in (old, new, unharmed)] == ["PRODUCER_FENCED", "INVALID_TXN_STATE", OK]
    assert any("may have lost its records in an unclean election" in node.log_text() for node in cluster.nodes)
    for writer in (old, new):
        assert [writer.init(), writer.write("credits", 0, "next"), writer.end(COMMIT)] == [OK] * 3
    assert client.settled(debits) == ["whole"] and client.settled("credits") == ["whole", "next", "next"]
