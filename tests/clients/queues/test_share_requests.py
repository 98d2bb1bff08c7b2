"""ShareFetch and ShareAcknowledge, request by request: who gets which record, and what is refused."""

import time
from concurrent.futures import ThreadPoolExecutor, as_completed

import pytest
from acls import GROUP_DENIED, TOPIC_DENIED, Secured
from commands import run
from compacted import PROMPT, WHOLE_LOG, latest, versions, wait_for, write
from conftest import Broker
from faults import Faults, start_cluster
from group_requests import APIS, LEAVE
from logins import ADMIN
from share_requests import ACCEPT, CLOSING, GAP, REJECT, RELEASE, RENEW, SETTINGS, Queue
from transaction_requests import ABORT, COMMIT, ERRORS, OK, Writer, unique, wait

NOT_HELD, INVALID, NOT_LEADER = "INVALID_RECORD_STATE", "INVALID_REQUEST", "NOT_LEADER_OR_FOLLOWER"
NO_SESSION, WRONG_EPOCH = "SHARE_SESSION_NOT_FOUND", "INVALID_SHARE_SESSION_EPOCH"
# A wait for records that are not expected.
BRIEFLY = {"wait_ms": 100}


@pytest.fixture(scope="module")
def broker():
    broker = Broker(settings={**SETTINGS, **PROMPT}).start()
    yield broker
    assert broker.stop() == 0, broker.log_text()
    broker.cleanup()


@pytest.fixture
def make_queue():
    made = []

    def make(served, **options):
        made.append(Queue(served.bootstrap, **options).assigned())
        return made[-1]

    yield make
    for queue in made:
        queue.close()


@pytest.fixture
def queue(broker, make_queue):
    return make_queue(broker)


def test_each_verdict_has_its_effect(queue):
    queue.add(6)
    first, second = queue.worker(), queue.worker()
    assert (first.take(count=1), first.sent()) == ([(0, 5, 1)], list(range(6)))
    assert first.client.response.AcquisitionLockTimeoutMs == 30_000
    assert second.take(**BRIEFLY) == []
    assert first.acknowledge((0, 3, ACCEPT, RELEASE, REJECT, GAP), (5, 5, RELEASE)) == OK
    assert queue.start_offset() == 1
    assert (second.take(), second.sent()) == ([(1, 1, 2), (5, 5, 2)], [1, 5])
    assert first.acknowledge((4, 4, ACCEPT)) == OK
    # It would outlast the connection's timeout if it waited for records.
    assert second.fetch((1, 1, ACCEPT), (5, 5, ACCEPT), wait_ms=120_000) == OK
    assert second.told[0].AcknowledgeErrorCode == 0
    wait("the rejected record has its letter", lambda: queue.start_offset() == 6)


def test_bad_acknowledgements_are_refused_and_change_nothing(queue):
    queue.add(4)
    first, second = queue.worker(), queue.worker()
    assert [worker.take(count=2, exact=True) for worker in (first, second)] == [[(0, 1, 1)], [(2, 3, 1)]]
    for bad, error in [
        ((1, 2, ACCEPT), NOT_HELD),
        ((4, 4, ACCEPT), INVALID),
        ((0, 1, ACCEPT), INVALID),
        ((1, 0, ACCEPT), INVALID),
        ((1, (1 << 63) - 1, ACCEPT), INVALID),
        ((1, 1), INVALID),
        ((1, 1, ACCEPT, ACCEPT), INVALID),
        ((1, 1, 5), INVALID),
        ((1, 1, RENEW), INVALID),
    ]:
        assert first.acknowledge((0, 0, ACCEPT), bad) == error, bad
        assert first.fetch((0, 0, ACCEPT), bad) == OK
        assert (ERRORS[first.told[0].AcknowledgeErrorCode], queue.start_offset()) == (error, 0)
    assert [first.acknowledge((0, 0, ACCEPT), partition=p) for p in (-1, 1)] == ["UNKNOWN_TOPIC_OR_PARTITION"] * 2
    assert [first.acknowledge((1, 1, ACCEPT)), first.acknowledge((1, 1, RELEASE))] == [OK, NOT_HELD]


def test_requests_follow_the_epochs_of_a_session(queue):
    queue.add(1)
    worker = queue.worker()
    assert [worker.fetch(ShareSessionEpoch=epoch) for epoch in (1, CLOSING)] == [NO_SESSION] * 2
    assert worker.acknowledge() == WRONG_EPOCH
    for bad in [{"GroupId": None}, {"MemberId": ""}, {"ShareAcquireMode": 2}, {"IsRenewAck": True}]:
        assert worker.fetch(**bad) == INVALID, bad
    assert worker.fetch((0, 0, ACCEPT)) == INVALID
    assert worker.take(version=1) == [(0, 0, 1)]
    assert [worker.fetch(ShareSessionEpoch=2), worker.acknowledge(ShareSessionEpoch=-2)] == [WRONG_EPOCH] * 2

    # Another connection may use the session. A forgotten partition keeps its locks until the end.
    worker.client, opener = queue.worker().client, worker.client
    queue.add(1)
    assert worker.take(ForgottenTopicsData=[{"TopicId": queue.topic_id, "Partitions": [0]}]) == []
    assert [worker.acknowledge(ShareSessionEpoch=CLOSING), worker.fetch()] == [OK, NO_SESSION]
    assert queue.worker().take() == [(0, 0, 2), (1, 1, 1)]
    opener.close()


def test_unknown_topics_and_groups_do_not_disturb_others(queue):
    worker = queue.worker()
    topics = [{"TopicId": topic, "Partitions": [{"PartitionIndex": p}]} for topic, p in [(b"x" * 16, 7), (queue.topic_id, 0)]]
    queue.add(1)
    assert worker.fetch(Topics=topics, wait_ms=30_000) == "UNKNOWN_TOPIC_ID"
    assert (worker.told[0].ErrorCode, worker.acquired()) == (0, [(0, 0, 1)])
    assert queue.worker().fetch(GroupId=unique("group"), wait_ms=30_000) == "UNKNOWN_TOPIC_OR_PARTITION"


def test_a_worker_that_hangs_up_or_never_acknowledges_loses_its_records(broker, make_queue):
    queue = make_queue(broker, share_delivery_count_limit=2)
    queue.add(1)
    gone, silent = queue.worker(), queue.worker()
    assert gone.take() == [(0, 0, 1)]
    queue.configure(share_record_lock_duration_ms=1_000)
    gone.client.close()
    assert silent.take(wait_ms=20_000) == [(0, 0, 2)]
    wait("the record is given up", lambda: queue.start_offset() == 1)
    assert silent.take(**BRIEFLY) == []


@pytest.mark.parametrize("limit", [2, 5])
def test_only_the_record_that_crashes_workers_is_given_up(broker, make_queue, limit):
    """Four partitions, so that one response has records of the same core and of another."""
    queue = make_queue(broker, partitions=4, share_delivery_count_limit=limit)
    worker, accepted = queue.worker(), set()
    wait("all are loaded", lambda: worker.fetch(**BRIEFLY) == OK and all(queue.start_offset(p) == 0 for p in range(4)))
    for partition in range(4):
        queue.add(2, partition)
    while any(queue.start_offset(partition) < 2 for partition in range(4)):
        assert worker.fetch(wait_ms=30_000) == OK
        held = {p: worker.acquired(p) for p in range(4) if worker.acquired(p)}
        records = {(p, offset) for p, ranges in held.items() for first, last, _ in ranges for offset in range(first, last + 1)}
        verdict = RELEASE if (0, 0) in records else ACCEPT
        accepted |= records if verdict == ACCEPT else set()
        verdicts = {p: [(first, last, verdict) for first, last, _ in ranges] for p, ranges in held.items()}
        assert worker.send("ShareAcknowledge", verdicts) == OK
    assert accepted == {(partition, offset) for partition in range(4) for offset in range(2)} - {(0, 0)}


def test_a_group_whose_state_is_lost_is_told_how_to_go_on(make_broker, make_queue):
    broker = make_broker(settings=SETTINGS)
    queue = make_queue(broker)
    queue.add(2)
    queue.client.delete("__share_group_state")
    worker = queue.worker()
    assert worker.fetch(wait_ms=30_000) == "UNKNOWN_TOPIC_OR_PARTITION"
    assert "millrace group seek" in worker.told[0].ErrorMessage
    wait("the warning", lambda: "millrace group seek" in broker.log_text())
    assert queue.member.send(MemberEpoch=LEAVE) == OK
    run(broker, "group", "seek", queue.group, "--topic", queue.topic, "--to", "1")
    assert worker.take() == [(1, 1, 1)]


def test_a_renewal_begins_the_lock_again_with_the_present_duration(broker, make_queue):
    queue = make_queue(broker, share_record_lock_duration_ms=60_000)
    queue.add(2)
    slow = queue.worker()
    assert slow.take() == [(0, 1, 1)]
    queue.configure(share_record_lock_duration_ms=1_000)
    assert slow.acknowledge((1, 1, RENEW), IsRenewAck=True) == OK
    assert slow.client.response.AcquisitionLockTimeoutMs == 1_000
    assert queue.worker().take() == [(1, 1, 2)]
    queue.configure(share_renew_acknowledge_enable="false")
    assert [slow.acknowledge((0, 0, RENEW), IsRenewAck=True), slow.acknowledge((0, 0, ACCEPT))] == [NOT_HELD, OK]


def test_waiting_workers_get_one_record_each_from_any_core(broker, make_queue):
    queue = make_queue(broker, partitions=4)
    workers = [queue.worker() for _ in range(12)]
    with ThreadPoolExecutor(len(workers)) as pool:
        waits = {pool.submit(worker.fetch, count=1, exact=True, wait_ms=35_000): worker for worker in workers}
        served = as_completed(waits)
        for partition in range(4):
            queue.add(3, partition)
            three = [waits[next(served)] for _ in range(3)]
            assert sorted(worker.acquired(partition) for worker in three) == [[(n, n, 1)] for n in range(3)]


def test_locks_and_bytes_limit_what_is_acquired(broker, make_queue):
    queue = make_queue(broker, share_partition_max_record_locks=100)
    for _ in range(4):
        queue.add(40)
    first, second = queue.worker(), queue.worker()
    assert [first.take(MaxBytes=1), first.take(), second.take(**BRIEFLY)] == [[(0, 39, 1)], [(40, 119, 1)], []]
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(second.take)
        assert first.acknowledge((1, 119, ACCEPT)) == OK
        assert waiting.result() == [(120, 159, 1)]


@pytest.mark.parametrize("max_bytes", [0, -1])
def test_a_fetch_of_no_bytes_waits_and_acknowledges_but_acquires_nothing(queue, max_bytes):
    queue.add(2)
    worker = queue.worker()
    assert worker.take(count=1, exact=True) == [(0, 0, 1)]
    began = time.monotonic()
    assert worker.take(MaxBytes=max_bytes, **BRIEFLY) == []
    assert time.monotonic() - began > 0.09
    assert worker.fetch((0, 0, ACCEPT), MaxBytes=max_bytes, wait_ms=120_000) == OK
    assert (worker.acquired(), queue.start_offset()) == ([], 1)
    assert worker.take() == [(1, 1, 1)]


def test_a_new_group_begins_where_its_settings_say(broker, make_queue, queue):
    write(broker, queue.topic, versions(10), **{"compression.type": "gzip"})
    for reset, first in [("latest", 10), ("by_duration:PT1H", 0), ("by_duration:PT0S", 10)]:
        other = make_queue(broker, topic=queue.topic, share_auto_offset_reset=reset)
        worker = other.worker()
        wait("the start is stored", lambda o=other, w=worker: w.fetch(**BRIEFLY) == OK and o.start_offset() >= 0)
        assert other.start_offset() == first, reset


def test_markers_are_skipped_and_aborted_records_by_the_isolation_level(broker, make_queue, queue):
    strict = make_queue(broker, topic=queue.topic)
    queue.configure(share_isolation_level="read_uncommitted")
    writer, careful = Writer(queue.client, 2).started(), strict.worker()
    assert [writer.write(queue.topic, 0, "a", "b"), writer.end(ABORT), writer.write(queue.topic, 0, "c")] == [OK] * 3
    assert queue.worker().take() == [(0, 1, 1), (3, 3, 1)]
    assert careful.take(**BRIEFLY) == []
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(careful.take)
        assert writer.end(COMMIT) == OK
        assert (waiting.result(), careful.sent()) == ([(3, 3, 1)], [3])
    assert (careful.acknowledge((3, 3, ACCEPT)), strict.start_offset()) == (OK, 5)


def test_records_that_compaction_removes_are_not_waited_for(broker, make_queue):
    topic = unique("compacted")
    settings = [word for name, value in WHOLE_LOG.items() for word in ("--config", f"{name}={value}")]
    run(broker, "topic", "create", topic, "--partitions", "1", "--config", "cleanup.policy=compact", *settings)
    queue = make_queue(broker, topic=topic)
    worker, written = queue.worker(), write(broker, topic, versions(7))
    held = [(first, last, RELEASE) for first, last, _ in worker.take()]
    written += write(broker, topic, versions(300))
    wait_for(broker, topic, latest(written))
    assert worker.acknowledge(*held) == OK
    seen = []
    while queue.start_offset() < len(written):
        ranges = worker.take()
        seen += worker.sent()
        assert worker.acknowledge(*[(first, last, ACCEPT) for first, last, _ in ranges]) == OK
    assert seen == [offset for offset, _, _ in latest(written)]


def test_deleted_records_are_archived(queue):
    for _ in range(3):
        queue.add(5)
    worker = queue.worker()
    assert worker.take(count=5) == [(0, 4, 1)]
    topics = [{"Name": queue.topic, "Partitions": [{"PartitionIndex": 0, "Offset": 12}]}]
    assert queue.client.ask_any(APIS["DeleteRecords"], 2, Topics=topics, TimeoutMs=30_000).Topics[0].Partitions[0].ErrorCode == 0
    assert worker.acknowledge((0, 4, ACCEPT, ACCEPT, RELEASE, RELEASE, REJECT)) == OK
    wait("the rejected record has its letter", lambda: queue.start_offset() == 12)
    assert worker.take() == [(12, 14, 1)]
    queue.client.delete(queue.topic)
    assert worker.fetch() == "UNKNOWN_TOPIC_ID"


def test_sessions_beyond_the_limit_are_refused_until_one_ends(make_broker, make_queue):
    queue = make_queue(make_broker(settings={**SETTINGS, "group.share.max.share.sessions": 2}))
    first, second, third = (queue.worker() for _ in range(3))
    assert [worker.fetch() for worker in (first, second, third)] == [OK, OK, "SHARE_SESSION_LIMIT_REACHED"]
    assert "group.share.max.share.sessions" in third.client.response.ErrorMessage
    first.client.close()
    wait("there is room", lambda: third.fetch() == OK)


def test_a_worker_needs_the_group_and_the_topic_at_each_request(make_broker, make_queue, tmp_path):
    secured = Secured(make_broker, tmp_path)
    queue = make_queue(secured.broker, login=ADMIN.values())
    queue.add(1)
    alice = queue.worker(("alice", "a"))
    assert [alice.fetch(), alice.acknowledge()] == [GROUP_DENIED] * 2
    secured.allow("read", "--group", queue.group)
    assert [alice.fetch(), alice.fetch(), alice.acknowledge((0, 0, ACCEPT))] == [TOPIC_DENIED] * 3

    # She cannot end or replace the session of another user's member.
    other, namesake = queue.worker(ADMIN.values()), queue.worker(("alice", "a"))
    namesake.id = other.id
    assert other.take() == [(0, 0, 1)]
    assert [namesake.acknowledge(ShareSessionEpoch=CLOSING), namesake.fetch(Topics=[])] == [NO_SESSION, OK]
    assert [namesake.acknowledge(ShareSessionEpoch=CLOSING), other.acknowledge((0, 0, RELEASE))] == [OK, OK]
    assert other.acknowledge(ShareSessionEpoch=CLOSING) == OK

    secured.allow("read", "--topic", queue.topic)
    assert alice.take() == [(0, 0, 2)]

    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(alice.fetch, wait_ms=35_000)
        run(secured.broker, "acl", "add", "--deny", "--user", "alice", "--topic", queue.topic, "--operation", "read", *secured.as_admin)
        queue.add(1)
        assert waiting.result() in (NO_SESSION, TOPIC_DENIED) and alice.acquired() == []

    run(secured.broker, "quota", "set", "--user", "admin", "--consume", "1000", *secured.as_admin)
    queue.add(500)
    greedy = queue.worker(ADMIN.values())
    wait("it is throttled", lambda: greedy.take() and greedy.client.response.ThrottleTimeMs > 0)


@pytest.mark.parametrize("nodes", [1, 3])
def test_confirmed_acknowledgements_survive_kills_and_core_transfers(make_cluster, make_queue, nodes):
    cluster = start_cluster(make_cluster, nodes, SETTINGS)
    faults, queue = Faults(cluster), make_queue(cluster)
    queue.add(4)
    worker = queue.worker()
    assert worker.take() == [(0, 3, 1)]
    for node in cluster.nodes:
        if node.port != worker.port:
            lost = queue.worker()
            lost.port = node.port
            assert [lost.fetch(wait_ms=120_000), lost.acknowledge((0, 0, ACCEPT))] == [NOT_LEADER] * 2
            [leader] = lost.client.response.NodeEndpoints
            assert (leader.Port, leader.NodeId) == (worker.port, lost.told[0].CurrentLeader.LeaderId)

    assert worker.acknowledge((1, 2, ACCEPT, RELEASE)) == OK
    faults.transfer_cores(queue.topic, "__share_group_state")
    assert worker.acknowledge((0, 0, ACCEPT)) == NOT_HELD
    assert worker.take() == [(0, 0, 1), (2, 2, 2), (3, 3, 1)]

    assert worker.acknowledge((2, 2, REJECT)) == OK
    faults.kill(next(node for node in cluster.nodes if node.port == worker.port))
    queue.close()

    def is_served():
        worker.follow_leader()
        return worker.fetch(wait_ms=30_000) == OK

    wait("the next leader delivers", is_served)
    assert worker.acquired() == [(0, 0, 1), (3, 3, 1)]


@pytest.mark.soak(only=True)
def test_share_partitions_beyond_the_memory_wait_until_idle_ones_are_dropped(make_broker, make_queue):
    broker = make_broker(settings={**SETTINGS, "cores": 1, "memory": "64MiB"})
    first = make_queue(broker, partitions=600)
    second = make_queue(broker, partitions=600, topic=first.topic)
    idle, refused = first.worker(), second.worker()
    assert [idle.fetch(**BRIEFLY), refused.fetch(**BRIEFLY)] == [OK, "KAFKA_STORAGE_ERROR"]
    assert "raise the broker's `memory`" in broker.log_text()
    time.sleep(50)
    wait("there is room", lambda: refused.fetch(**BRIEFLY) == OK)
