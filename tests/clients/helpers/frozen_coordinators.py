"""The transactions, consumer group and share group of frozen folders from feature level 8 on: how
freeze.py writes them, and what later builds must make of them. Released archives have this content,
so the checks may grow but not change."""

import contextlib
import time

from group_requests import GroupClient, Member, settle
from share_requests import ACCEPT, REJECT, RELEASE, Queue
from transaction_requests import ABORT, COMMIT, OK, Writer, wait

PAYMENTS, JOBS, LETTERS = "payments", "jobs", "dlq.jobs"
# The group whose offsets the transactions commit, a consumer group, and a share group.
PIPELINE, MODERN, WORKERS = "pipeline", "modern", "workers"
# Each transaction writes its id as a value to both partitions. That of the open one is followed by a
# committed one, which readers must not get yet.
STABLE = ["early-committed", "late-committed"]
ALL = ["early-committed", "early-aborted", "late-committed", "late-aborted", "open", "behind-open"]
COMMITTED_OFFSET, ABORTED_OFFSET, PENDING_OFFSET = 1, 2, 3
# The default of transaction.max.timeout.ms.
OPEN_TIMEOUT_MS = 900_000
SETTINGS_OF_WORKERS = {"share.auto.offset.reset": "earliest", "errors.deadletterqueue.topic.name": LETTERS,
                       "errors.deadletterqueue.copy.record.enable": "true"}


class Jobs(Queue):
    """The share group and its topic. Unlike a new `Queue`, it changes no setting."""

    def __init__(self, bootstrap):
        self.bootstrap, self.client, self.group = bootstrap, GroupClient(bootstrap), WORKERS
        self.topic, self.partitions, self.workers = JOBS, 1, []
        self.topic_id = self.client.topic_id(JOBS)


def create_topics(writer, replicas):
    writer.create(PAYMENTS, [replicas, replicas[::-1]])
    writer.create(JOBS, [replicas])
    writer.create(LETTERS, [replicas], {"errors.deadletterqueue.group.enable": "true"})
    # The checks of this module read them.
    for name in [f"{PAYMENTS}/0", f"{PAYMENTS}/1", f"{JOBS}/0", f"{LETTERS}/0"]:
        del writer.expected["records"][name]


def begin(client, protocol, name, offset=None):
    producer = Writer(client, protocol, name).started(timeout_ms=OPEN_TIMEOUT_MS)
    assert [producer.write(PAYMENTS, partition, name) for partition in (0, 1)] == [OK, OK]
    assert offset is None or producer.write_offset(PIPELINE, PAYMENTS, offset) == OK
    return producer


def finish(producer, outcome):
    assert producer.end(outcome) == OK
    producer.wait_for("CompleteCommit" if outcome == COMMIT else "CompleteAbort")


def write_transactions(served, prefix, protocol=1):
    with contextlib.closing(GroupClient(served.bootstrap)) as client:
        finish(begin(client, protocol, f"{prefix}-committed", COMMITTED_OFFSET), COMMIT)
        finish(begin(client, protocol, f"{prefix}-aborted", ABORTED_OFFSET), ABORT)


def write(served):
    """Follows `write_transactions(served, "early")`. Returns what the checks cannot know beforehand."""
    write_transactions(served, "late", protocol=2)
    with contextlib.closing(Jobs(served.bootstrap)) as queue:
        client = queue.client
        queue.configure(**SETTINGS_OF_WORKERS)
        queue.assigned().add(10)
        worker = queue.worker()
        assert worker.take() == [(0, 9, 1)]
        assert worker.acknowledge((0, 2, ACCEPT), (3, 4, RELEASE), (5, 5, REJECT), (6, 6, ACCEPT), (7, 9, RELEASE)) == OK
        wait("the dead letter", lambda: client.read(LETTERS).values == ["5"])

        member = Member(client, MODERN, SubscribedTopicNames=[PAYMENTS])
        settle([member], [2])
        assert client.commit(MODERN, PAYMENTS, 4, member.id, member.epoch) == OK

        producer = begin(client, 2, "open", PENDING_OFFSET)
        finish(begin(client, 2, "behind-open"), COMMIT)
    return {"written_s": int(time.time()), "open": [producer.id, producer.epoch], "member": [member.id, member.epoch],
            "share_member": [queue.member.id, queue.member.epoch]}


def check_groups(served, written):
    """Members keep their epochs and partitions, and workers get only the unfinished records."""
    with contextlib.closing(Jobs(served.bootstrap)) as queue:
        client = queue.client
        for group, api, known, count in [(MODERN, "Consumer", "member", 2), (WORKERS, "Share", "share_member", 1)]:
            (member,) = client.described(group, f"{api}GroupDescribe").Members
            assert [member.MemberId, member.MemberEpoch] == written[known]
            assert [sorted(topic.Partitions) for topic in member.Assignment.TopicPartitions] == [list(range(count))]
        assert client.committed(MODERN, PAYMENTS) == 4
        assert queue.start_offset() == 3
        assert queue.worker().take() == [(3, 4, 2), (7, 9, 2)]
        assert client.read(LETTERS).values == ["5"]


def check_aborted(served):
    """The open transaction has timed out, or else a new producer with its id aborts it."""
    with contextlib.closing(GroupClient(served.bootstrap)) as client:
        producer = Writer(client, 2, "open")
        wait("the id has a new producer", lambda: producer.init() == OK)
        for partition in (0, 1):
            assert client.settled(PAYMENTS, partition) == [*STABLE, "behind-open"]
            assert client.read(PAYMENTS, partition, committed=False).values == ALL
        assert client.settled_offset(PIPELINE, PAYMENTS) == COMMITTED_OFFSET


def check_continued(served, written):
    """For brokers whose clock shows the time of writing: the open transaction goes on, and commits."""
    with contextlib.closing(GroupClient(served.bootstrap)) as client:
        states = [client.describe(name).transaction_state for name in ALL]
        assert states == [*["CompleteCommit", "CompleteAbort"] * 2, "Ongoing", "CompleteCommit"]
        assert [client.read(PAYMENTS, partition).values for partition in (0, 1)] == [STABLE, STABLE]
        assert client.group_offset(PIPELINE, PAYMENTS) == "UNSTABLE_OFFSET_COMMIT"
        producer = Writer(client, 2, "open")
        (producer.id, producer.epoch), producer.sequences = written["open"], {(PAYMENTS, 0): 1}
        # The broker refuses timestamps that are far ahead of its clock.
        producer.timestamp_ms = written["written_s"] * 1000
        assert producer.write(PAYMENTS, 0, "continued") == OK
        finish(producer, COMMIT)
        assert client.settled(PAYMENTS, 0) == [*STABLE, "open", "behind-open", "continued"]
        assert client.settled(PAYMENTS, 1) == [*STABLE, "open", "behind-open"]
        assert client.settled_offset(PIPELINE, PAYMENTS) == PENDING_OFFSET
