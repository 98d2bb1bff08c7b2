"""Tiered topics on three nodes: followers, new leaders and new replicas."""

import shutil
import signal
import time

import compacted
import pytest
from cluster import PARTITIONS, Load
from group_requests import APIS
from tiering import EARLIEST, EARLIEST_LOCAL, LATEST, LATEST_TIERED, PAUSED, QUIET_S, REMOTE_ONLY, TIERED, Store, Topic
from transaction_requests import OK, batch, wait

SETTINGS = {"auto.leader.rebalance.enable": "false", "min.insync.replicas": 1, "offsets.topic.num.partitions": 1}


@pytest.fixture
def store(tmp_path):
    return Store(tmp_path / "store")


@pytest.fixture
def cluster(make_cluster, store):
    return make_cluster(settings=store.settings(SETTINGS))


def hand_over(topic, replicas):
    topic.served.reassign(topic.name, {0: replicas})
    topic.wait_for_isr(sorted(replicas))
    topic.elect(replicas[0])


def end_of_epoch(topic, epoch):
    asked = [{"Topic": topic.name, "Partitions": [{"Partition": 0, "CurrentLeaderEpoch": -1, "LeaderEpoch": epoch}]}]
    error = topic.client.to_leader(topic.name, 0, lambda told: told.Topics[0].Partitions[0].ErrorCode,
                                   APIS["OffsetForLeaderEpoch"], 4, ReplicaId=-1, Topics=asked)
    assert error == OK
    told = topic.client.response.Topics[0].Partitions[0]
    return told.LeaderEpoch, told.EndOffset


def stop(node):
    node.signal(signal.SIGTERM)
    assert node.process.wait(60) == 0, node.log_text()


def test_each_leader_knows_the_records_and_the_epochs_of_those_before_it(cluster):
    topic, epochs = Topic.create(cluster, replicas=[1, 2, 3]), []
    for replicas in ([2, 3, 1], [3, 1, 2], [1, 2, 3]):
        topic.add_objects(2)
        epochs.append(topic.listed(LATEST_TIERED)[2])
        hand_over(topic, replicas)
        assert topic.read() == topic.values[0]
    topic.wait_released()
    assert len(set(epochs)) == 3
    assert [end_of_epoch(topic, epoch) for epoch in epochs] == list(zip(epochs, [20, 40, 60], strict=True))
    assert topic.listed(EARLIEST) == (0, -1, epochs[0])
    assert topic.listed(1)[::2] == (0, epochs[0])
    topic.add()
    assert [end_of_epoch(topic, epoch) for epoch in epochs] == list(zip(epochs, [20, 40, 60], strict=True))


def test_a_follower_serves_old_offsets_from_the_store(make_cluster, store):
    selector = {"replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector"}
    cluster = make_cluster(settings=store.settings(SETTINGS | selector), racks=True)
    topic = Topic.create(cluster, TIERED, replicas=[1, 2, 3])
    topic.add_objects(3)
    topic.release()
    topic.add()
    found = compacted.read(cluster, topic.name, **{"client.rack": "rack-2"})
    assert [value.decode() for *_, value in found] == topic.values[0]

    assert topic.delete_records(5) == 5
    expected = topic.batches(offset=5)
    topic.client.stay_with(cluster.node(2).port)
    wait("the follower knows the start", lambda: topic.fetched(10).log_start_offset == 5)
    # Only the leader can tell a consumer that its position was deleted.
    topic.client.repeats = set()
    assert topic.client.fetch(topic.name, 0, offset=4) == "NOT_LEADER_OR_FOLLOWER"
    assert b"".join(bytes(topic.fetched(offset).records) for offset in (5, 10, 20, 30)) == expected


def test_a_new_replica_copies_only_what_is_not_uploaded_and_can_lead(cluster):
    topic = Topic.create(cluster, TIERED, replicas=[1, 2])
    # Its producer's last batch is uploaded.
    retried = batch(["once"], producer_id=77, epoch=0, sequence=0)
    assert topic.client.produce(topic.name, 0, retried) == OK
    topic.values[0] = ["once"]
    topic.add_objects(3)
    topic.configure(PAUSED)
    topic.add()
    assert topic.offset(EARLIEST_LOCAL) == 0

    hand_over(topic, [3, 1, 2])
    assert [topic.offset(timestamp) for timestamp in (EARLIEST, EARLIEST_LOCAL, LATEST)] == [0, 31, 41]
    assert topic.client.produce(topic.name, 0, retried) == OK
    assert topic.client.response.responses[0].partition_responses[0].base_offset == 0
    assert topic.read() == topic.values[0]

    # The short log of this leader takes nothing from the other replicas.
    topic.add()
    hand_over(topic, [1, 2, 3])
    assert topic.offset(EARLIEST_LOCAL) == 0

    # A node whose disk is replaced, with nothing left to copy.
    topic.configure(dict.fromkeys(PAUSED))
    topic.wait_uploaded()
    replaced = cluster.node(2)
    stop(replaced)
    topic.wait_for_isr([1, 3])
    shutil.rmtree(replaced.folder)
    replaced.launch().wait_ready()
    hand_over(topic, [2, 1, 3])
    replaced.kill()
    replaced.launch().wait_ready()
    hand_over(topic, [2, 1, 3])
    assert [topic.offset(timestamp) for timestamp in (EARLIEST, EARLIEST_LOCAL, LATEST)] == [0, 51, 51]
    assert topic.client.produce(topic.name, 0, retried) == OK
    assert topic.read() == topic.values[0]
    # Nor does a leader with an empty log.
    topic.add()
    hand_over(topic, [1, 2, 3])
    assert topic.offset(EARLIEST_LOCAL) == 0


def test_a_follower_that_is_behind_the_local_start_catches_up(cluster):
    topic = Topic.create(cluster, TIERED, replicas=[1, 2, 3])
    topic.add()
    stop(cluster.node(3))
    topic.add_objects(2)
    topic.release()
    topic.add()
    cluster.node(3).launch().wait_ready()
    hand_over(topic, [3, 1, 2])
    assert topic.offset(EARLIEST) == 0 and topic.read() == topic.values[0]


def test_an_unclean_election_keeps_what_was_uploaded(cluster):
    topic = Topic.create(cluster, TIERED, replicas=[1, 2])
    first, behind = cluster.node(1), cluster.node(2)
    topic.add_objects(1)
    stop(behind)
    topic.wait_for_isr([1])
    topic.add_objects(2)
    topic.configure(PAUSED)
    topic.add(size=30)
    del topic.values[0][30:]
    first.kill()
    behind.launch().wait_ready()
    topic.elect(2, unclean=True)
    assert topic.offset(LATEST) == 30
    topic.add(5)
    assert topic.read() == topic.values[0]

    # The old leader drops the records that only it had.
    topic.configure(dict.fromkeys(PAUSED))
    topic.wait_uploaded()
    first.launch().wait_ready()
    hand_over(topic, [1, 2])
    assert topic.read() == topic.values[0]


def test_nodes_with_folders_of_their_own_delete_nothing_that_others_cannot_read(make_cluster, tmp_path):
    cluster, stores = make_cluster(start=False), [Store(tmp_path / str(number)) for number in (1, 2, 3)]
    for node, store in zip(cluster.nodes, stores, strict=True):
        node.settings = node.settings | store.settings(SETTINGS)
    cluster.start_all()
    (claimed,) = wait("one folder is claimed", lambda: [n for n in (1, 2, 3) if stores[n - 1].files("*/claims/*")])
    other = claimed % 3 + 1
    topics = [Topic.create(cluster, replicas=replicas) for replicas in ([other, claimed], [claimed, other])]
    for topic in topics:
        topic.add()
    cluster.wait("the node says why", lambda: "remote.storage.url" in cluster.node(other).log_text())
    topics[1].wait_uploaded()
    time.sleep(QUIET_S)
    assert [(topic.offset(LATEST_TIERED), topic.offset(EARLIEST_LOCAL)) for topic in topics] == [(-1, 0), (9, 0)]
    assert stores[other - 1].files() == []
    hand_over(topics[1], [other, claimed])
    for topic in topics:
        assert topic.read() == topic.values[0]


def test_nothing_is_lost_or_read_twice_while_leaders_are_killed(make_cluster, store):
    settings = {"remote.log.manager.task.interval.ms": 200, "offsets.topic.num.partitions": 1}
    cluster = make_cluster(settings=store.settings(settings))
    topic = Topic.create(cluster, REMOTE_ONLY, partitions=PARTITIONS)
    load = Load(cluster, topic.name, producers=1, pause=0.1)
    for node in cluster.nodes[:2]:
        topic.wait_for(EARLIEST_LOCAL, topic.offset(LATEST) + 1)
        node.kill()
        node.launch().wait_ready()
        cluster.wait_in_sync(topic.name)
    assert load.finish() > 0
    topic.client.delete(topic.name)
    store.wait_until_gone(topic)


def test_the_only_replica_moves_only_after_a_lost_object_is_uploaded_again(make_cluster, store):
    cluster = make_cluster(settings=store.settings(SETTINGS), cores=2)
    topic = Topic.create(cluster, TIERED, replicas=[1])
    topic.add_objects(3)
    store.objects(topic)[1].unlink()
    cluster.reassign(topic.name, {0: [2]})
    wait("it has moved", lambda: topic.described()[0].ReplicaNodes == [2])
    assert topic.offset(EARLIEST_LOCAL) == 30
    assert topic.read() == topic.values[0]
