"""Both transaction protocols, request by request: what is refused, with which error, and what
readers see afterwards.

With `--apache-kafka` the same tests run against Apache Kafka, which is the source of their errors.
"""

import time
from concurrent.futures import ThreadPoolExecutor
from copy import copy

import pytest
from conftest import Broker
from kafka_tools import apache_kafka
from transaction_requests import ABORT, COMMIT, MOVED, OK, Client, Writer, batch, unique, wait

TIMEOUT_MAX_MS = 200_000
SETTINGS = {
    "transaction.max.timeout.ms": TIMEOUT_MAX_MS,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 200,
    "offsets.topic.num.partitions": 2,
}
FENCED, OLD_EPOCH, WRONG_STATE = "PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH", "INVALID_TXN_STATE"
FOREIGN = "INVALID_PRODUCER_ID_MAPPING"


@pytest.fixture(scope="module")
def is_kafka(pytestconfig):
    return pytestconfig.getoption("apache_kafka")


@pytest.fixture(scope="module")
def bootstrap(is_kafka, tmp_path_factory):
    if is_kafka:
        with apache_kafka(tmp_path_factory.mktemp("kafka"), SETTINGS) as address:
            yield address
    else:
        broker = Broker(settings=SETTINGS).start()
        yield broker.bootstrap
        assert broker.stop() == 0, broker.log_text()
        broker.cleanup()


@pytest.fixture
def client(bootstrap, is_kafka):
    # Kafka refuses a request while markers are written. Millrace holds it, so there the error fails
    # the test.
    client = Client(bootstrap, repeats=MOVED | {"CONCURRENT_TRANSACTIONS"} if is_kafka else MOVED)
    yield client
    client.close()


@pytest.fixture
def topic(client):
    return client.create()


@pytest.fixture(params=[1, 2], ids=["v1", "v2"])
def writer(request, client):
    return Writer(client, request.param).started()


def test_readers_see_a_transaction_only_after_its_commit(client, topic, writer):
    assert client.produce(topic, 0, batch(["before"])) == OK
    assert [writer.write(topic, 0, "a", "b"), writer.write(topic, 1, "c")] == [OK, OK]
    assert client.produce(topic, 0, batch(["behind"])) == OK
    assert client.read(topic) == (["before"], 4, 1, [])
    assert client.read(topic, committed=False) == (["before", "a", "b", "behind"], 4, 1, [])
    assert client.read(topic, offset=2).values == [], "an offset above the last stable offset is in range"
    assert [client.offset_at(topic, -1, committed) for committed in (True, False)] == [1, 4]
    assert writer.end(COMMIT) == OK
    assert [client.settled(topic, p) for p in (0, 1)] == [["before", "a", "b", "behind"], ["c"]]
    assert client.offset_at(topic, -1, committed=True) == 5


def test_a_fetch_lists_the_aborted_transactions_that_reach_into_it(client, topic, writer):
    other = Writer(client, writer.protocol).started()
    assert [writer.write(topic, 0, "aborted"), other.write(topic, 0, "kept"), writer.write(topic, 0, "aborted")] == [OK] * 3
    assert writer.end(ABORT) == OK
    writer.wait_for("CompleteAbort")
    assert client.read(topic)[:3] == ([], 4, 1)
    assert [other.end(COMMIT), client.settled(topic)] == [OK, ["kept"]]
    assert [writer.write(topic, 0, "next"), writer.end(COMMIT), client.settled(topic)] == [OK, OK, ["kept", "next"]]
    assert client.read(topic, offset=2) == (["next"], 7, 7, [(writer.id, 0)])
    assert client.read(topic, offset=4) == (["next"], 7, 7, [])
    assert client.read(topic, committed=False).aborted == []


def test_a_search_by_time_does_not_find_undecided_records(client, topic, writer):
    assert writer.write(topic, 0, "open") == OK
    assert [client.offset_at(topic, 1, committed) for committed in (True, False)] == [-1, 0]


def test_a_waiting_fetch_is_woken_by_the_marker(bootstrap, client, topic, writer):
    assert writer.write(topic, 0, "a") == OK
    reader = Client(bootstrap)
    with ThreadPoolExecutor() as pool:
        read = pool.submit(reader.read, topic, wait_ms=35_000)
        time.sleep(0.3)
        assert not read.done(), "undecided records do not end the wait"
        assert writer.end(COMMIT) == OK
        assert read.result(20).values == ["a"]
    reader.close()


def test_transactions_follow_each_other_without_a_pause(client, topic, writer):
    first_epoch = writer.epoch
    for number in range(30):
        assert [writer.write(topic, number % 2, str(number)), writer.end(number % 3 != 0)] == [OK, OK]
    for partition in (0, 1):
        assert client.settled(topic, partition) == [str(n) for n in range(partition, 30, 2) if n % 3]
    assert writer.epoch - first_epoch == (30 if writer.protocol == 2 else 0)


@pytest.mark.parametrize("values", [["a"], ["a", "b"]], ids=["same-length", "longer"])
def test_a_sequence_number_of_an_aborted_transaction_is_not_a_retry(client, topic, is_kafka, values):
    """librdkafka reuses the numbers of a batch that was waiting for a retry when it aborted."""
    if is_kafka:
        pytest.skip("Kafka compares only the sequence numbers")
    writer = Writer(client, 1).started()
    assert [copy(writer).write(topic, 0, "aborted"), writer.end(ABORT)] == [OK, OK]
    assert writer.write(topic, 0, *values) == "OUT_OF_ORDER_SEQUENCE_NUMBER"
    assert [writer.end(ABORT), writer.init()] == [OK, OK]
    # A retry within a transaction is still recognized after a marker.
    assert [copy(writer).write(topic, 0, *values), writer.write(topic, 0, *values), writer.end(COMMIT)] == [OK] * 3
    assert client.settled(topic) == values


def test_a_repeated_batch_is_appended_once(client, topic, writer):
    again = copy(writer)
    assert [writer.write(topic, 0, "a"), again.write(topic, 0, "a"), writer.end(COMMIT)] == [OK] * 3
    assert client.settled(topic) == ["a"]


@pytest.mark.parametrize("outcome", [COMMIT, ABORT], ids=["commit", "abort"])
def test_end_txn_may_be_repeated_but_not_reversed(client, topic, writer, outcome):
    assert writer.write(topic, 0, "a") == OK
    before = copy(writer)
    assert writer.end(outcome) == OK
    for _ in range(2):
        again = copy(before)
        assert again.end(outcome) == OK
        assert (again.id, again.epoch) == (writer.id, writer.epoch)
        assert copy(before).end(not outcome) == WRONG_STATE
    assert client.settled(topic) == (["a"] if outcome else [])
    assert client.read(topic).high_watermark == 2, "one marker"


def test_end_txn_without_a_transaction(client, topic, writer):
    epoch = writer.epoch
    assert writer.end(COMMIT) == WRONG_STATE
    # Under version 2 a client cannot know whether its Produce has begun a transaction.
    assert (writer.end(ABORT), writer.epoch) == ((OK, epoch + 1) if writer.protocol == 2 else (WRONG_STATE, epoch))
    assert [writer.write(topic, 0, "a"), writer.end(COMMIT)] == [OK, OK]
    if writer.protocol == 2:
        assert [writer.end(COMMIT), writer.end(ABORT), writer.epoch] == [WRONG_STATE, OK, epoch + 3]
    assert client.settled(topic) == ["a"]


def test_delayed_requests_of_version_2_do_not_reach_the_next_transaction(client, topic):
    writer = Writer(client, 2).started()
    assert writer.write(topic, 0, "aborted") == OK
    delayed = copy(writer)
    assert [writer.end(ABORT), writer.write(topic, 0, "kept")] == [OK, OK]
    assert [copy(delayed).end(ABORT), copy(delayed).end(COMMIT)] == [FENCED, FENCED]
    assert [delayed.send(topic, 0, "late"), delayed.send(topic, 1, "late")] == [OLD_EPOCH, OLD_EPOCH]
    assert writer.end(COMMIT) == OK
    assert [client.settled(topic, p) for p in (0, 1)] == [["kept"], []]


def test_a_batch_after_the_end_opens_no_transaction(client, topic, writer):
    assert writer.write(topic, 0, "a") == OK
    delayed = copy(writer)
    assert [writer.end(COMMIT), client.settled(topic)] == [OK, ["a"]]
    writer.wait_for("CompleteCommit")
    assert delayed.send(topic, 0, "late") == (OLD_EPOCH if writer.protocol == 2 else WRONG_STATE)
    assert client.read(topic) == (["a"], 2, 2, [])


@pytest.mark.parametrize(("version", "error"), [(7, WRONG_STATE), (9, WRONG_STATE), (11, "TRANSACTION_ABORTABLE")])
def test_a_partition_that_is_not_enlisted_refuses_version_1(client, topic, version, error):
    writer = Writer(client, 1).started()
    writer.versions = writer.versions._replace(produce=version)
    assert writer.send(topic, 0, "no transaction") == error
    assert [writer.write(topic, 1, "a"), writer.send(topic, 0, "another partition")] == [OK, error]
    assert client.read(topic).high_watermark == 0


def test_a_first_batch_of_version_2_must_have_sequence_0(client, topic):
    writer = Writer(client, 2).started()
    writer.sequences = {(topic, 0): 5}
    assert writer.send(topic, 0, "a") == "OUT_OF_ORDER_SEQUENCE_NUMBER"
    assert client.read(topic).high_watermark == 0


@pytest.mark.parametrize(("protocol", "fenced"), [(0, OLD_EPOCH), (1, FENCED), (2, FENCED)])
def test_a_new_producer_aborts_and_fences_the_old_one(client, topic, protocol, fenced):
    group, zombie = unique("group"), Writer(client, protocol).started()
    assert [zombie.write(topic, 0, "zombie"), zombie.write_offset(group, topic, 7)] == [OK, OK]
    writer = Writer(client, protocol, zombie.name).started()
    assert writer.id == zombie.id and writer.epoch > zombie.epoch
    assert client.read(topic) == ([], 2, 2, [(zombie.id, 0)]), "the abort is complete when InitProducerId returns"
    assert client.group_offset(group, topic) == -1
    assert writer.write(topic, 0, "new") == OK
    assert [zombie.send(topic, partition, "zombie") for partition in (0, 1)] == [OLD_EPOCH] * 2
    assert zombie.send_offset(group, topic, 8) == OLD_EPOCH
    assert [zombie.enlist(topic, 1), zombie.enlist_group(group), zombie.end(COMMIT), zombie.end(ABORT)] == [fenced] * 4
    assert writer.end(COMMIT) == OK
    assert [client.settled(topic, p) for p in (0, 1)] == [["new"], []]
    assert client.group_offset(group, topic) == -1
    if protocol:
        assert zombie.init() == FENCED


def test_a_producer_may_raise_its_own_epoch_and_repeat_that(client, topic, writer):
    before = copy(writer)
    assert writer.init() == OK
    again = copy(before)
    assert [again.init(), again.id, again.epoch] == [OK, before.id, before.epoch + 1]
    assert [writer.init(), writer.epoch, before.init()] == [OK, before.epoch + 2, FENCED]
    assert [writer.write(topic, 0, "a"), writer.end(COMMIT), client.settled(topic)] == [OK, OK, ["a"]]


def test_an_epoch_from_the_future_is_refused(client, topic, writer):
    assert writer.write(topic, 0, "a") == OK
    ahead = copy(writer)
    ahead.epoch, ahead.sequences = writer.epoch + 5, {}
    assert [ahead.enlist(topic, 1), ahead.end(COMMIT), ahead.send(topic, 1, "b")] == [FENCED, FENCED, OLD_EPOCH]
    assert [writer.end(ABORT), client.settled(topic), client.read(topic, 1).high_watermark] == [OK, [], 0]


@pytest.mark.parametrize("whose", ["unknown", "foreign"])
def test_a_transactional_id_of_another_producer_is_refused(client, topic, writer, whose):
    owner = Writer(client, writer.protocol).started()
    assert owner.write(topic, 1, "owner") == OK
    writer.name = owner.name if whose == "foreign" else unique("unknown")
    group = unique("group")
    assert client.group_offset(group, topic) == -1
    assert [writer.enlist(topic, 0), writer.enlist_group(group), writer.end(COMMIT), writer.end(ABORT)] == [FOREIGN] * 4
    assert [writer.send(topic, 0, "a"), writer.send(topic, 1, "a"), writer.send_offset(group, topic, 1)] == [FOREIGN] * 3
    if whose == "foreign":
        assert writer.init() == FENCED
    assert [owner.end(COMMIT), client.settled(topic, 0), client.settled(topic, 1)] == [OK, [], ["owner"]]


def test_a_transaction_is_aborted_at_its_timeout(client, topic, writer):
    group = unique("group")
    assert client.group_offset(group, topic) == -1
    writer = Writer(client, writer.protocol).started(timeout_ms=2_000)
    assert [writer.write(topic, 0, "late"), writer.write_offset(group, topic, 3)] == [OK, OK]
    writer.wait_for("CompleteAbort")
    assert client.read(topic) == ([], 2, 2, [(writer.id, 0)])
    assert client.group_offset(group, topic) == -1
    assert writer.end(COMMIT) == (WRONG_STATE if writer.protocol == 2 else FENCED)
    assert writer.send(topic, 0, "later") == OLD_EPOCH
    writer = Writer(client, writer.protocol, writer.name).started()
    assert [writer.write(topic, 0, "a"), writer.end(COMMIT), client.settled(topic)] == [OK, OK, ["a"]]


@pytest.mark.parametrize("timeout_ms", [TIMEOUT_MAX_MS + 1, 2**31 - 1, 0, -1])
def test_a_timeout_out_of_range_is_refused(client, timeout_ms):
    writer = Writer(client, 2)
    assert writer.init(timeout_ms) == "INVALID_TRANSACTION_TIMEOUT"
    assert client.describe(writer.name) == "TRANSACTIONAL_ID_NOT_FOUND"
    assert writer.init(TIMEOUT_MAX_MS) == OK


def test_an_empty_id_and_half_a_producer_are_refused(client):
    assert Writer(client, 1, "").init() == "INVALID_REQUEST"
    for producer in [(5, -1), (-1, 5)]:
        writer = Writer(client, 1)
        writer.id, writer.epoch = producer
        assert writer.init() == "INVALID_REQUEST"


def test_a_plain_batch_inside_a_transaction_is_refused(client, topic, writer):
    assert writer.write(topic, 0, "a") == OK
    assert client.produce(topic, 0, batch(["plain"], writer.id, writer.epoch, 1)) == WRONG_STATE
    assert [writer.end(ABORT), client.settled(topic)] == [OK, []]


def test_a_transactional_batch_needs_a_transactional_id(client, topic, writer):
    assert writer.write(topic, 0, "a") == OK
    for partition, sequence in [(0, 1), (1, 0)]:
        records = batch(["b"], writer.id, writer.epoch, sequence, transactional=True)
        assert client.produce(topic, partition, records, None, writer.versions.produce) == "TRANSACTIONAL_ID_AUTHORIZATION_FAILED"
    assert [writer.end(COMMIT), client.settled(topic, 0), client.settled(topic, 1)] == [OK, ["a"], []]


def test_a_marker_cannot_be_sent_with_produce(client, topic, writer):
    assert [writer.write(topic, 0, "a"), writer.end(COMMIT), client.settled(topic)] == [OK, OK, ["a"]]
    assert client.fetch(topic, 0, offset=1) == OK
    marker = bytes(8) + bytes(client.response.responses[0].partitions[0].records)[8:]
    assert writer.write(topic, 1, "open") == OK
    assert client.produce(topic, 1, marker, writer.name, writer.versions.produce) == "INVALID_RECORD"
    assert client.read(topic, 1) == ([], 1, 0, [])


def test_no_partition_is_enlisted_if_one_is_unknown(client, topic):
    writer = Writer(client, 1).started()
    assert [writer.enlist(topic, 9, 0), writer.enlist(topic, 0, 9)] == ["UNKNOWN_TOPIC_OR_PARTITION", "OPERATION_NOT_ATTEMPTED"]
    assert writer.enlist(unique("missing"), 0) == "UNKNOWN_TOPIC_OR_PARTITION"
    assert client.describe(writer.name).transaction_state == "Empty"


def test_an_enlisted_partition_without_records_has_nothing_aborted(client, topic):
    writer = Writer(client, 1).started()
    assert [writer.enlist(topic, 0), writer.end(ABORT)] == [OK, OK]
    writer.wait_for("CompleteAbort")
    assert client.read(topic) == ([], 1, 1, [])


def test_a_transaction_ends_although_one_of_its_topics_is_deleted(client, topic, writer):
    deleted = client.create()
    assert [writer.write(topic, 0, "a"), writer.write(deleted, 0, "b")] == [OK, OK]
    client.delete(deleted)
    assert writer.end(COMMIT) == OK
    writer.wait_for("CompleteCommit")
    assert client.settled(topic) == ["a"]


def test_offsets_count_from_the_commit_on(client, topic, writer):
    group = unique("group")
    for offset, outcome, before, after in [(5, COMMIT, -1, 5), (9, ABORT, 5, 5), (12, COMMIT, 5, 12)]:
        assert [writer.write_offset(group, topic, offset - 1), writer.write_offset(group, topic, offset)] == [OK, OK]
        assert client.group_offset(group, topic) == "UNSTABLE_OFFSET_COMMIT"
        assert [client.group_offset(group, topic, stable=False), client.group_offset(group, topic, 1)] == [before, -1]
        assert [writer.end(outcome), client.settled_offset(group, topic)] == [OK, after]


def test_offsets_need_an_enlisted_group_and_a_known_member(client, topic, writer):
    group = unique("group")
    assert client.group_offset(group, topic) == -1
    if writer.protocol == 1:
        assert writer.send_offset(group, topic, 1) == WRONG_STATE
    assert writer.write_offset(group, topic, 1, generation_id=3, member_id="gone") == "ILLEGAL_GENERATION"
    assert [writer.write_offset(group, topic, 2), writer.end(COMMIT), client.settled_offset(group, topic)] == [OK, OK, 2]
    assert writer.write_offset(group, topic, 3, generation_id=3, member_id="gone") == "UNKNOWN_MEMBER_ID"
    assert writer.write_offset(group, unique("missing"), 3) == "UNKNOWN_TOPIC_OR_PARTITION"
    assert client.group_offset(group, topic) == 2


def test_transactions_and_producers_are_described(client, topic, writer):
    began_ms = time.time() * 1_000
    assert client.produce(topic, 1, batch(["plain"])) == OK
    assert writer.write(topic, 1, "a", "b") == OK
    told = client.describe(writer.name)
    assert (told.transaction_state, told.producer_id, told.producer_epoch) == ("Ongoing", writer.id, writer.epoch)
    assert told.transaction_timeout_ms == 120_000 and began_ms - 50 <= told.transaction_start_time_ms <= time.time() * 1_000 + 50
    assert [(t.topic, t.partitions) for t in told.topics] == [(topic, [1])]
    producer = client.producers(topic, 1)[writer.id]
    assert (producer.producer_epoch, producer.last_sequence, producer.current_txn_start_offset) == (writer.epoch, 1, 1)
    assert writer.end(COMMIT) == OK
    writer.wait_for("CompleteCommit")
    assert client.describe(writer.name).topics == []
    producer = client.producers(topic, 1)[writer.id]
    assert (producer.producer_epoch, producer.current_txn_start_offset) == (writer.epoch, -1)


def test_transactions_are_listed_by_state_producer_age_and_pattern(client, topic):
    prefix = unique("listed")
    idle, busy = (Writer(client, 2, f"{prefix}-{name}").started() for name in ("idle", "busy"))
    assert busy.write(topic, 0, "a") == OK
    ours = {"transactional_id_pattern": f"{prefix}-.*"}
    assert client.list(**ours) == {idle.name: "Empty", busy.name: "Ongoing"}
    assert client.list(transactional_id_pattern=prefix) == {}, "the pattern must match the whole id"
    assert client.list(producer_id_filters=[idle.id]) == {idle.name: "Empty"}
    assert client.list(state_filters=["Ongoing", "Asleep"], **ours) == {busy.name: "Ongoing"}
    assert client.response.unknown_state_filters == ["Asleep"]
    assert busy.name not in client.list(duration_filter=100_000, **ours)
    wait("it is old enough", lambda: busy.name in client.list(duration_filter=20, **ours))
    assert client.list(transactional_id_pattern="(") == "INVALID_REGULAR_EXPRESSION"


def test_an_operator_aborts_a_transaction_with_a_marker(client, topic, writer):
    assert [writer.init(), writer.write(topic, 0, "hanging")] == [OK, OK]
    assert client.mark(topic, 0, writer.id, writer.epoch - 1, ABORT) == OLD_EPOCH
    assert client.mark(topic, 9, writer.id, writer.epoch, ABORT) == "UNKNOWN_TOPIC_OR_PARTITION"
    assert client.read(topic) == ([], 1, 0, [])
    assert client.mark(topic, 0, writer.id, writer.epoch, ABORT, coordinator_epoch=5) == OK
    assert client.read(topic) == ([], 2, 2, [(writer.id, 0)])
    assert client.mark(topic, 0, writer.id, writer.epoch, COMMIT, coordinator_epoch=4) == "TRANSACTION_COORDINATOR_FENCED"
    assert client.read(topic).values == []
