"""A share group that an operator has moved is not mistaken for one whose records a log has lost.
tests/simulation/scenarios/repairs has the unclean elections."""

from group_requests import LEAVE
from share_requests import ACCEPT, SETTINGS, Queue
from transaction_requests import OK, wait


def take_all(worker, end):
    """The offsets that a worker acquires until it has the one before `end`."""
    offsets = []

    def has_last():
        assert worker.fetch(wait_ms=500) in (OK, "NOT_LEADER_OR_FOLLOWER")
        offsets.extend(offset for first, last, _ in worker.acquired() for offset in range(first, last + 1))
        return end - 1 in offsets

    wait("the last record is delivered", has_last)
    return offsets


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
