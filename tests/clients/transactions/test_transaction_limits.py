"""Transactions under ACLs, quotas and the audit log, at the broker's limits and on a full disk."""

import json
from concurrent.futures import ThreadPoolExecutor
from copy import copy

import pytest
from acls import CLUSTER_DENIED, GROUP_DENIED, ID_DENIED, TOPIC_DENIED, Secured, wait_for_audit
from commands import run
from disks import KEPT_FREE, fill, loop_mounts_can_be_made
from transaction_requests import ABORT, COMMIT, OK, Client, Writer, batch, wait


@pytest.fixture
def secured(make_broker, tmp_path):
    return Secured(make_broker, tmp_path)


def through(client, writer):
    """The same producer on another user's connection."""
    writer = copy(writer)
    writer.client = client
    return writer


@pytest.mark.parametrize("protocol", [1, 2])
def test_a_transactional_id_is_used_only_with_the_right_to_write_to_it(secured, protocol):
    admin, alice = secured.admin, secured.alice
    secured.allow("all", "--topic", "*", "--group", "*")
    owner = Writer(admin, protocol, "bank").started()
    assert [owner.write("t", 0, "a"), owner.write_offset("g", "t", 1)] == [OK, OK]
    assert [alice.coordinator("bank")[0], alice.list()] == [ID_DENIED, {}]
    alice.stay_with(secured.broker.port)
    assert alice.describe("bank") == ID_DENIED

    secured.allow("describe", "--transactional-id", "bank")
    secured.allow("write", "--transactional-id", "shop-*")
    assert [alice.list(), alice.describe("bank").transaction_state] == [{"bank": "Ongoing"}, "Ongoing"]
    thief = through(alice, owner)
    refused = [thief.init(), thief.enlist("t", 1), thief.send("t", 0, "b"), thief.enlist_group("g"),
               thief.send_offset("g", "t", 9), thief.end(COMMIT), thief.end(ABORT)]
    assert refused == [ID_DENIED] * 7
    wait_for_audit(secured.audit, principal="User:alice", resource="TRANSACTIONAL_ID", name="bank", operation="WRITE", allowed=False)

    own = Writer(alice, protocol, "shop-1").started()
    assert [own.write("t", 1, "own"), own.write_offset("own", "t", 1), own.end(COMMIT)] == [OK] * 3
    assert [owner.end(COMMIT), admin.settled("t", 0), admin.settled("t", 1)] == [OK, ["a"], ["own"]]
    assert admin.settled_offset("g", "t") == 1


@pytest.mark.parametrize("protocol", [1, 2])
def test_a_transaction_needs_the_rights_to_its_topics_and_groups(secured, protocol):
    admin, alice = secured.admin, secured.alice
    secured.allow("write", "--transactional-id", "shop", "--topic", "t")
    writer = Writer(alice, protocol, "shop").started()
    alice.stay_with(secured.broker.port)
    assert [writer.enlist("secret", 0), writer.enlist("missing", 0), writer.send("secret", 0, "a")] == [TOPIC_DENIED] * 3
    assert [writer.enlist_group("g"), writer.send_offset("g", "t", 1)] == [GROUP_DENIED] * 2
    assert admin.describe("shop").transaction_state == "Empty"
    secured.allow("read", "--group", "g")
    assert [writer.write_offset("g", "t", 1), alice.producers("t")] == [TOPIC_DENIED] * 2
    secured.allow("read", "--topic", "t")
    assert [writer.write_offset("g", "t", 2), writer.write("t", 0, "a")] == [OK, OK]
    assert list(alice.producers("t")) == [writer.id]

    assert through(admin, writer).write("secret", 0, "b") == OK
    assert {topic.topic for topic in admin.describe("shop").topics} == {"t", "secret", "__consumer_offsets"}
    assert [topic.topic for topic in alice.describe("shop").topics] == ["t"]
    assert [writer.end(COMMIT), admin.settled("t"), admin.settled_offset("g", "t")] == [OK, ["a"], 2]


@pytest.mark.parametrize("right", ["alter", "cluster-action"])
def test_markers_need_a_right_to_the_cluster(secured, right):
    admin, alice = secured.admin, secured.alice
    secured.allow("all", "--topic", "*", "--transactional-id", "*")
    writer = Writer(alice, 1).started()
    assert writer.write("t", 0, "a") == OK
    assert [alice.mark("t", 0, writer.id, writer.epoch, outcome) for outcome in (COMMIT, ABORT)] == [CLUSTER_DENIED] * 2
    assert admin.read("t") == ([], 1, 0, [])
    wait_for_audit(secured.audit, principal="User:alice", resource="CLUSTER", allowed=False)
    secured.allow(right, "--cluster")
    assert [alice.mark("t", 0, writer.id, writer.epoch, ABORT), admin.read("t")[:3]] == [OK, ([], 2, 2)]
    wait_for_audit(secured.audit, principal="User:alice", resource="CLUSTER", allowed=True)


def test_markers_are_audited_without_acls_too(make_broker, tmp_path):
    path = tmp_path / "audit.jsonl"
    client = Client(make_broker(settings={"audit.log.path": path}).bootstrap)
    client.create(name="t")
    writer = Writer(client, 2).started()
    assert [writer.write("t", 0, "a"), writer.end(COMMIT), writer.write("t", 0, "b")] == [OK] * 3
    # Entries are written in order, so those of the transactions would be there before this one.
    client.create(name="later")
    wait_for_audit(path, name="later")
    before = len(path.read_text().splitlines())
    assert writer.name not in path.read_text(), "transactions are data access"
    assert client.mark("t", 0, writer.id, writer.epoch, ABORT) == OK
    [line, *_] = wait("an entry", lambda: path.read_text().splitlines()[before:])
    assert {"principal": "User:ANONYMOUS", "resource": "CLUSTER", "allowed": True}.items() <= json.loads(line).items()


@pytest.mark.parametrize("protocol", [1, 2])
def test_transactional_records_count_in_the_quota(make_broker, protocol):
    broker = make_broker()
    client = Client(broker.bootstrap)
    client.create(name="t")
    writer = Writer(client, protocol).started()
    run(broker, "quota", "set", "--client-id", "raw", "--produce", 1_000, "--consume", 1_000)
    assert writer.write("t", 0, "x" * 500_000) == OK
    assert client.response.throttle_time_ms > 0
    # That connection is paused now.
    client.close()
    assert [writer.end(ABORT), client.settled("t")] == [OK, []]
    assert client.response.throttle_time_ms > 0, "aborted records are sent too"


def test_too_many_transactional_ids_are_refused_and_the_others_go_on(make_broker):
    broker = make_broker(settings={"cores": "1"}, args=["--memory", "256MiB"])
    client = Client(broker.bootstrap)
    client.create(name="t")
    writer = Writer(client, 2).started()
    assert writer.write("t", 0, "a") == OK
    client.stay_with(broker.port)
    errors = (Writer(client, 2, f"{number:030000}").init() for number in range(2_000))
    accepted, error = next((number, error) for number, error in enumerate(errors) if error != OK)
    assert error == "POLICY_VIOLATION" and accepted > 500
    wait("the refusal is logged", lambda: "too many transactional ids" in broker.log_text())
    assert [writer.write("t", 1, "b"), writer.end(COMMIT), writer.init()] == [OK] * 3
    broker.kill()
    broker.start()
    assert [writer.write("t", 0, "c"), writer.end(COMMIT), client.settled("t")] == [OK, OK, ["a", "c"]]
    assert len(client.list()) == accepted + 1


@pytest.mark.soak(only=True)
def test_too_many_open_transactions_in_a_partition_are_refused_until_one_ends(make_broker):
    open_max = 10_000
    broker = make_broker(settings={"transaction.state.log.num.partitions": "2"})
    client = Client(broker.bootstrap)
    client.create(name="t")
    first = Writer(client, 2).started(timeout_ms=900_000)
    assert [first.write("t", 0, "first"), client.fetch("t", 1)] == [OK, OK]
    client.stay_with(broker.port)

    def open_many(count):
        own = Client(broker.bootstrap)
        own.stay_with(broker.port)
        return [Writer(own, 2).started(timeout_ms=900_000).write("t", 0, "open") for _ in range(count)]

    with ThreadPoolExecutor(99) as pool:
        assert {error for errors in pool.map(open_many, [(open_max - 1) // 99] * 99) for error in errors} == {OK}
    late = Writer(client, 2).started()
    assert [late.write("t", 0, "late"), late.write("t", 1, "elsewhere")] == ["POLICY_VIOLATION", OK]
    assert [client.produce("t", 0, batch(["plain"])), first.end(COMMIT)] == [OK, OK]
    first.wait_for("CompleteCommit")
    assert [late.write("t", 0, "late"), client.read("t").values] == [OK, ["first"]]


@pytest.mark.skipif(not loop_mounts_can_be_made(), reason="needs root and loop devices")
@pytest.mark.parametrize("protocol", [1, 2])
def test_transactions_end_on_a_full_disk(small_disk, make_broker, protocol):
    settings = {"cores": "1", "journal.bytes": "33554432", "disk.free.bytes.min": KEPT_FREE, "transaction.state.log.num.partitions": 1}
    broker = make_broker(data_dir=str(small_disk / "data"), settings=settings, args=["--memory", "256MiB"])
    client = Client(broker.bootstrap)
    client.create(name="t")
    kept, aborted, stuck = (Writer(client, protocol).started() for _ in range(3))
    assert [kept.write("t", 0, "kept"), aborted.write("t", 0, "aborted"), stuck.write("t", 1, "stuck")] == [OK] * 3
    assert kept.write_offset("g", "t", 1) == OK

    # Markers and the coordinator's records may use the space that is kept free.
    fill(small_disk, leave=KEPT_FREE // 2)
    assert aborted.write("t", 0, "refused") == "KAFKA_STORAGE_ERROR"
    assert [kept.end(COMMIT), aborted.end(ABORT)] == [OK, OK]
    assert [client.settled("t"), client.settled_offset("g", "t")] == [["kept"], 1]

    fill(small_disk)
    impatient = Client(broker.bootstrap, repeats=())
    assert through(impatient, stuck).end(COMMIT) in ("COORDINATOR_NOT_AVAILABLE", "NOT_COORDINATOR")
    assert client.read("t", 1).values == []
    for filler in small_disk.glob("filler-*"):
        filler.unlink()
    assert [stuck.end(COMMIT), client.settled("t", 1)] == [OK, ["stuck"]]
    broker.kill()
    broker.start()
    assert [client.settled("t", 0), client.settled("t", 1)] == [["kept"], ["stuck"]]
