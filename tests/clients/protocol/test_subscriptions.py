"""Subscribe and GrantCredit, request by request: what is pushed, when pushes stop, and what a bad client costs."""

import collections
import json
import select
import struct
import time
import uuid

import delegation
import pytest
from commands import run
from conftest import free_port
from cores import Cores, alone
from frames import answer, connect, is_closed, request, text
from kafka.protocol.consumer import FetchResponse
from kafka.protocol.metadata import MetadataRequest
from kafka.protocol.sasl import SaslAuthenticateRequest, SaslHandshakeRequest
from logins import ADMIN, AUTHORIZER, client, command_config, start
from monitoring import samples
from transaction_requests import ABORT, COMMIT, ERRORS, OK, Client, Writer, batch, visible, wait

FETCH, API_VERSIONS, SUBSCRIBE, GRANT_CREDIT = 1, 18, 10000, 10001
MOST = 2**31 - 1
# Nothing more is pushed if nothing comes within this time after a round trip.
QUIET_S = 0.2


def compact(count):
    """The length of a compact array."""
    count, out = count + 1, b""
    while count > 0x7F:
        out, count = out + bytes([count & 0x7F | 0x80]), count >> 7
    return out + bytes([count])


class Subscriber:
    """One connection. `values` and `errors` collect what its subscription has pushed, by partition."""

    def __init__(self, port, login=None):
        self.port, self.client = port, Client(f"127.0.0.1:{port}", login)
        self.correlation, self.subscription = 100, None
        self.values, self.errors, self.pushes = collections.defaultdict(list), {}, []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.client.close()

    def topic_id(self, topic):
        told = self.client.ask(self.port, MetadataRequest, 12, topics=[{"name": topic}], allow_auto_topic_creation=False)
        return told.topics[0].topic_id

    @property
    def socket(self):
        return self.client.connections[self.port]

    def ask(self, key, version, body):
        """Returns the body of the response, and takes the pushes before it."""
        self.correlation += 1
        self.socket.sendall(request(key, version, b"\0" + body + b"\0", self.correlation))
        while True:
            frame = answer(self.socket)
            if int.from_bytes(frame[:4]) == self.correlation:
                return frame[5:]
            self.take(frame)

    def subscribe(self, topic_id, offsets, credit=1 << 20, committed=False, max_bytes=1 << 20, epoch=-1):
        partitions = b"".join(struct.pack(">iiqiqi", p, epoch, at, -1, -1, 1 << 20) + b"\0" for p, at in offsets.items())
        topics = compact(1) + topic_id.bytes + compact(len(offsets)) + partitions + b"\0"
        body = self.ask(SUBSCRIBE, 18, struct.pack(">bii", committed, max_bytes, credit) + topics + compact(0))
        self.subscription = self.correlation
        self.values, self.errors, self.pushes = collections.defaultdict(list), {}, []
        return ERRORS[self.note(body).error_code]

    def grant(self, credit):
        error, left = struct.unpack_from(">hi", self.ask(GRANT_CREDIT, 0, struct.pack(">i", credit)))
        return ERRORS[error], left

    def take(self, frame):
        assert int.from_bytes(frame[:4]) == self.subscription
        self.pushes.append(self.note(frame[5:]))

    def note(self, body):
        response = FetchResponse.decode(body, version=18)
        for partition in (p for topic in response.responses for p in topic.partitions):
            assert partition.partition_index not in self.errors, "a partition leaves with its first error"
            if partition.error_code:
                self.errors[partition.partition_index] = ERRORS[partition.error_code]
            elif values := visible(partition):
                self.values[partition.partition_index] += values
        return response

    def until(self, holds):
        """Reads pushes, and sends nothing."""
        while not holds():
            self.take(answer(self.socket))

    def settle(self):
        self.grant(0)
        while select.select([self.socket], [], [], QUIET_S)[0]:
            self.take(answer(self.socket))

    def record_bytes(self):
        return sum(len(p.records or b"") for push in self.pushes for topic in push.responses for p in topic.partitions)


class Server:
    """A broker with two cores, so that some partitions are on another one than a connection."""

    def __init__(self, make_broker, **settings):
        self.admin_port = free_port()
        self.broker = make_broker(settings={"cores": 2, **settings}, args=["--admin-listen", f"127.0.0.1:{self.admin_port}"])
        self.client = Client(self.broker.bootstrap)

    def produce(self, topic, partition, *values):
        assert self.client.produce(topic, partition, batch(values)) == OK

    def metric(self, name, **labels):
        found = samples(self.admin_port).items()
        return sum(value for (key, *has), value in found if key == name and set(labels.items()) <= set(has))

    def response_memory(self):
        return self.metric("millrace_memory_used_bytes", of="fetch_responses")


@pytest.fixture
def server(make_broker):
    server = Server(make_broker)
    yield server
    server.client.close()


def test_only_clients_that_ask_are_told_of_the_extensions(broker):
    def tail(tags):
        with connect(broker) as connection:
            connection.sendall(request(API_VERSIONS, 3, b"\0\2a\0021" + tags))
            return answer(connection)

    subscribe = struct.pack(">hhh", SUBSCRIBE, 18, 18)
    assert subscribe not in tail(b"\0")
    # One tagged field: 10000, of one byte, true.
    assert subscribe in tail(b"\1\x90\x4e\1\1")


def test_old_and_new_records_are_pushed_in_order_and_a_new_subscription_replaces_the_old(server):
    topic = server.client.create(partitions=4)
    server.produce(topic, 0, "old", "older")
    with Subscriber(server.broker.port) as reader:
        topic_id = reader.topic_id(topic)
        assert reader.subscribe(topic_id, {0: 0, 1: 0, 2: 0, 3: 0, 9: 0}) == OK
        assert reader.errors == {9: "UNKNOWN_TOPIC_OR_PARTITION"}
        expected = {0: ["old", "older"], 1: [], 2: [], 3: []}

        def has_all():
            return all(reader.values[p] == values for p, values in expected.items())

        for n in range(40):
            server.produce(topic, n % 4, str(n))
            expected[n % 4].append(str(n))
            if n % 3:
                reader.until(has_all)
        reader.until(has_all)
        reader.settle()
        assert reader.values == expected
        assert reader.grant(0) == (OK, (1 << 20) - reader.record_bytes())
        assert server.metric("millrace_subscriptions") == 1
        assert server.metric("millrace_pushes_total") == len(reader.pushes)
        assert server.metric("millrace_pushed_bytes_total") == reader.record_bytes()

        assert reader.subscribe(topic_id, {1: 8, 2: 1_000}) == OK
        server.produce(topic, 0, "not wanted")
        reader.until(lambda: len(reader.values[1]) == 2 and reader.errors)
        reader.settle()
        assert (reader.values, reader.errors) == ({1: ["33", "37"]}, {2: "OFFSET_OUT_OF_RANGE"})
        assert server.metric("millrace_response_errors_total", api="Subscribe") == 2

        assert reader.subscribe(topic_id, {}) == OK
        assert (server.metric("millrace_subscriptions"), server.response_memory()) == (0, 0)


def test_partitions_that_were_idle_through_pushes_and_the_end_of_another_are_still_pushed(server):
    topic = server.client.create(partitions=12)
    with Subscriber(server.broker.port) as reader:
        offsets = {partition: 0 for partition in range(12)}
        assert reader.subscribe(reader.topic_id(topic), {**offsets, 1: 1_000}) == OK
        reader.until(lambda: reader.errors)
        for partition in [0] * 5 + [*range(11, 1, -1)] * 2:
            count = len(reader.values[partition])
            server.produce(topic, partition, "new")
            reader.until(lambda partition=partition, count=count: len(reader.values[partition]) > count)
        assert reader.errors == {1: "OFFSET_OUT_OF_RANGE"}


def test_consume_reads_many_partitions_with_few_subscriptions(server):
    topic = server.client.create(partitions=200)
    for partition in range(200):
        server.produce(topic, partition, str(partition))
    assert sorted(map(int, run(server.broker, "consume", topic).split())) == list(range(200))
    assert 1 <= server.metric("millrace_request_duration_seconds_count", api="Subscribe") <= 3


def test_credit_bounds_what_is_pushed_and_partitions_take_turns(server):
    topic = server.client.create(partitions=4)
    for n in range(20):
        server.produce(topic, n % 4, "x" * 1_000)
    size = len(batch(["x" * 1_000]))
    with Subscriber(server.broker.port) as reader:
        topic_id, offsets = reader.topic_id(topic), dict.fromkeys(range(4), 0)
        assert reader.subscribe(topic_id, offsets, credit=-1) == "INVALID_REQUEST"
        assert reader.subscribe(topic_id, offsets, credit=0) == OK
        reader.settle()
        assert reader.pushes == []
        # One byte is enough for a batch, and the rest is owed.
        reader.grant(1)
        reader.until(reader.record_bytes)
        reader.settle()
        assert (reader.record_bytes(), reader.grant(0)) == (size, (OK, 1 - size))
        assert reader.grant(-5) == ("INVALID_REQUEST", 1 - size)
        for count in range(2, 9):
            reader.grant(size)
            reader.until(lambda count=count: reader.record_bytes() >= count * size)
        reader.settle()
        assert reader.record_bytes() == 8 * size
        assert sorted(reader.values) == [0, 1, 2, 3]
        reader.grant(MOST)
        reader.until(lambda: reader.record_bytes() == 20 * size)
        assert reader.grant(MOST) == (OK, MOST)


@pytest.mark.parametrize("cores", [1, 8])
def test_a_new_record_passes_the_backlogs_of_other_partitions(make_broker, cores):
    server = Server(make_broker, cores=cores)
    light, partitions = 7, 8
    topic = server.client.create(partitions=partitions)
    for _ in range(12):
        for partition in range(light):
            server.produce(topic, partition, "x" * 30_000)
    with Subscriber(server.broker.port) as reader:

        def push_one_batch():
            before = reader.record_bytes()
            reader.grant(1 - reader.grant(0)[1])
            reader.until(lambda: reader.record_bytes() > before)

        assert reader.subscribe(reader.topic_id(topic), dict.fromkeys(range(partitions), 0), credit=0) == OK
        # Each core learns of its backlogs with its first push, which is not charged to a partition.
        for _ in range(min(cores, light)):
            push_one_batch()
        reader.values.clear()
        for n in range(10):
            server.produce(topic, light, str(n))
            # The core that waits for credit has its turn already, and one more may be due just then.
            for _ in range(3):
                push_one_batch()
            assert len(reader.values[light]) == n + 1
        counts = [len(reader.values[partition]) for partition in range(light)]
        assert max(counts) - min(counts) <= 1
    server.client.close()


def test_a_push_does_not_wait_behind_a_fetch(server):
    topic = server.client.create(partitions=2)
    server.produce(topic, 0, "backlog")
    with Subscriber(server.broker.port) as reader:
        assert reader.subscribe(reader.topic_id(topic), {0: 0}, credit=0) == OK
        # Fetch 4 of the empty partition, which waits for minutes.
        fetch = struct.pack(">iiiibi", -1, MOST, 1, 1, 0, 1) + text(topic) + struct.pack(">iiqi", 1, 1, 0, 1)
        reader.socket.sendall(request(GRANT_CREDIT, 0, struct.pack(">bib", 0, MOST, 0)) + request(FETCH, 4, fetch))
        assert int.from_bytes(answer(reader.socket)[:4]) == 7
        reader.until(lambda: reader.values)
        server.produce(topic, 0, "new")
        reader.until(lambda: reader.values == {0: ["backlog", "new"]})


def test_every_read_is_pushed_however_soon_its_subscription_is_replaced(server):
    topic = server.client.create(partitions=2)
    for partition in (0, 1):
        server.produce(topic, partition, "x" * 900_000)
    with Subscriber(server.broker.port) as reader:
        topic_id, before = reader.topic_id(topic), server.metric("millrace_reads_total")
        for n in range(40):
            assert reader.subscribe(topic_id, {n % 2: 0}) == OK
        assert reader.subscribe(topic_id, {}) == OK
        assert server.metric("millrace_reads_total") - before == server.metric("millrace_pushes_total") > 0


def test_read_committed_waits_for_the_end_of_a_transaction(server):
    topic = server.client.create(partitions=1)
    writer = Writer(server.client, 2).started()
    with Subscriber(server.broker.port) as reader:
        assert reader.subscribe(reader.topic_id(topic), {0: 0}, committed=True) == OK
        assert writer.write(topic, 0, "aborted") == OK
        server.produce(topic, 0, "plain")
        reader.settle()
        assert reader.record_bytes() == 0
        assert writer.end(ABORT) == OK
        reader.until(lambda: reader.values)
        assert writer.write(topic, 0, "committed") == OK
        assert writer.end(COMMIT) == OK
        reader.until(lambda: len(reader.values[0]) > 1)
        assert reader.values == {0: ["plain", "committed"]}


def test_a_transfer_to_another_core_and_a_deletion_end_partitions(make_cluster):
    cluster = alone(make_cluster)
    cluster.create("t", partitions=2, replicas=1)
    writer, cores = Client(cluster.bootstrap), Cores(cluster, cluster.node(1))
    with Subscriber(cluster.node(1).port) as reader:
        topic_id = reader.topic_id("t")
        assert reader.subscribe(topic_id, {0: 0}, epoch=50) == OK
        assert reader.errors == {0: "UNKNOWN_LEADER_EPOCH"}
        assert reader.subscribe(uuid.uuid4(), {0: 0}) == OK
        assert reader.errors == {0: "UNKNOWN_TOPIC_ID"}
        assert reader.subscribe(topic_id, {0: 0, 1: 0}) == OK
        cores.move_and_wait("t", {0: 1 - cores.placed("t")[0][0]})
        reader.until(lambda: reader.errors)
        # The second if the log is paused for longer than a read waits for it.
        assert reader.errors[0] in ("FENCED_LEADER_EPOCH", "NOT_LEADER_OR_FOLLOWER")
        for partition in (0, 1):
            assert writer.produce("t", partition, batch(["after"])) == OK
        reader.until(lambda: reader.values)
        writer.delete("t")
        reader.until(lambda: 1 in reader.errors)
        assert reader.values == {1: ["after"]}
        assert reader.errors[1] in ("UNKNOWN_TOPIC_ID", "NOT_LEADER_OR_FOLLOWER")
    writer.close()


def test_clients_that_do_not_read_cost_one_push_each_and_do_not_hold_up_a_stop(server):
    topic = server.client.create(partitions=2)
    for n in range(40):
        server.produce(topic, n % 2, "x" * 500_000)
    stuck = [Subscriber(server.broker.port) for _ in range(3)]
    for reader in stuck:
        assert reader.subscribe(reader.topic_id(topic), {0: 0, 1: 0}, credit=MOST, max_bytes=MOST) == OK
    wait("their sockets are full", lambda: server.response_memory() > len(stuck) * 500_000)
    with Subscriber(server.broker.port) as other:
        assert other.subscribe(other.topic_id(topic), {0: 0, 1: 0}, credit=MOST) == OK
        # Its requests are answered beside the backlog.
        other.grant(0)
        assert other.record_bytes() < 40 * 500_000
        other.until(lambda: other.record_bytes() > 40 * 500_000)
    # fetch.max.bytes is 1 MiB.
    assert server.response_memory() < len(stuck) * (1 << 20)
    for reader in stuck[1:]:
        reader.client.close()
    wait("their memory is free", lambda: server.metric("millrace_subscriptions") == 1 and server.response_memory() < 1 << 20)
    assert server.broker.stop() == 0
    stuck[0].client.close()


def test_subscriptions_beyond_their_memory_are_refused(make_broker):
    server = Server(make_broker, cores=1, memory="64MiB")
    topic = server.client.create(partitions=1)
    share = server.metric("millrace_memory_limit_bytes", of="fetch_responses") // 4
    readers, error = [], OK
    while error == OK:
        readers.append(Subscriber(server.broker.port))
        error = readers[-1].subscribe(readers[-1].topic_id(topic), {0: 0}, credit=0)
        assert len(readers) < 500
    assert error == "POLICY_VIOLATION"
    assert share * 0.9 < server.response_memory() <= share
    readers[0].client.close()
    wait("there is room", lambda: readers[-1].subscribe(readers[-1].topic_id(topic), {0: 0}) == OK)
    for reader in [*readers, server]:
        reader.client.close()


def test_a_quota_pauses_pushes_and_a_new_subscription_does_not_end_the_pause(server):
    topic = server.client.create(partitions=1)
    for _ in range(2):
        server.produce(topic, 0, "x" * 100_000)
    run(server.broker, "quota", "set", "--client-id", "", "--consume", 100)
    with Subscriber(server.broker.port) as reader:
        topic_id = reader.topic_id(topic)
        assert reader.subscribe(topic_id, {0: 0}) == OK
        reader.until(lambda: reader.values)
        reader.settle()
        assert [(push.throttle_time_ms, len(reader.values[0])) for push in reader.pushes] == [(10_000, 1)]
        assert reader.subscribe(topic_id, {0: 1}) == OK
        reader.settle()
        assert reader.pushes == []
    # The debt is the client's, not the connection's.
    with Subscriber(server.broker.port) as reader:
        assert reader.subscribe(reader.topic_id(topic), {0: 1}) == OK
        reader.settle()
        assert reader.pushes == []


def test_a_revoked_acl_ends_pushes_and_both_decisions_are_audited(make_broker, tmp_path):
    path = tmp_path / "audit.jsonl"
    settings = {"authorizer_class_name": AUTHORIZER, "super_users": "User:admin", "sasl_plain_without_tls": "true"}
    broker = start(make_broker, "SASL_PLAINTEXT", audit_log_path=path, audit_log_data_access="true", **settings)
    by_admin = command_config(tmp_path, client(broker, **ADMIN))
    run(broker, "user", "add", "alice", *by_admin, input="a\n")
    admin = Client(broker.bootstrap, ("admin", "admin:secret"))
    admin.create(partitions=1, name="t")
    right = ("--user", "alice", "--topic", "t", "--operation", "read", *by_admin)
    run(broker, "acl", "add", *right)
    with Subscriber(broker.port, ("alice", "a")) as reader:
        topic_id = reader.topic_id("t")
        assert reader.subscribe(topic_id, {0: 0}) == OK
        assert admin.produce("t", 0, batch(["allowed"])) == OK
        reader.until(lambda: reader.values)
        run(broker, "acl", "delete", *right)
        assert admin.produce("t", 0, batch(["secret"])) == OK
        reader.until(lambda: reader.errors or len(reader.values[0]) > 1)
        assert (reader.values, reader.errors) == ({0: ["allowed"]}, {0: "TOPIC_AUTHORIZATION_FAILED"})
        assert reader.subscribe(topic_id, {0: 0}) == OK
        reader.settle()
        assert (reader.values, reader.errors) == ({}, {0: "TOPIC_AUTHORIZATION_FAILED"})
    admin.close()

    def reads():
        lines = map(json.loads, path.read_text().splitlines())
        return [line["allowed"] for line in lines if line["principal"] == "User:alice" and line["operation"] == "READ"]

    wait("both are audited", lambda: reads() == [True, False])


@pytest.mark.parametrize("period_ms", [-1, 200], ids=["removed", "shortened"])
def test_nothing_is_pushed_after_the_token_has_expired(make_broker, period_ms):
    broker = start(make_broker, "SASL_PLAINTEXT", delegation_token_secret_key="secret", sasl_plain_without_tls="true")
    admin = delegation.User(broker.bootstrap, ("admin", "admin:secret"))
    admin.create(partitions=1, name="t")
    token = admin.create_token()
    with Subscriber(broker.port) as reader:
        reader.client = delegation.log_in(broker.port, token.TokenId, token.Hmac)
        assert reader.subscribe(reader.topic_id("t"), {0: 0}) == OK
        reader.until(lambda: reader.pushes)
        assert admin.expire(token, period_ms) == OK
        time.sleep(0.2)
        assert admin.produce("t", 0, batch(["late"])) == OK
        assert select.select([reader.socket], [], [], QUIET_S)[0] == []
    admin.close()


def test_nothing_is_pushed_after_the_user_is_deleted(make_broker, tmp_path):
    broker = start(make_broker, "SASL_PLAINTEXT", sasl_plain_without_tls="true")
    as_admin = command_config(tmp_path, client(broker, **ADMIN))
    run(broker, "user", "add", "alice", *as_admin, input="a\n")
    admin = Client(broker.bootstrap, ADMIN.values())
    admin.create(partitions=1, name="t")
    with Subscriber(broker.port, ("alice", "a")) as reader:
        assert reader.subscribe(reader.topic_id("t"), {0: 0}) == OK
        reader.until(lambda: reader.pushes)
        run(broker, "user", "delete", "alice", *as_admin)
        assert admin.produce("t", 0, batch(["late"])) == OK
        assert select.select([reader.socket], [], [], QUIET_S)[0] == []
        reader.socket.sendall(request(GRANT_CREDIT, 0, bytes(6)))
        assert is_closed(reader.socket)
    admin.close()


def test_nothing_is_pushed_after_the_login_expires(make_broker):
    broker = start(make_broker, "SASL_PLAINTEXT", connections_max_reauth_ms=3_000, sasl_plain_without_tls="true")
    login = ("admin", "admin:secret")
    admin = Client(broker.bootstrap, login)
    admin.create(partitions=1, name="t")
    with Subscriber(broker.port, login) as renewing, Subscriber(broker.port, login) as expired:
        for reader in (renewing, expired):
            assert reader.subscribe(reader.topic_id("t"), {0: 0}) == OK
            reader.until(lambda reader=reader: reader.pushes)
        time.sleep(3.1)
        assert admin.produce("t", 0, batch(["late"])) == OK
        assert select.select([renewing.socket, expired.socket], [], [], QUIET_S)[0] == []
        renewing.client.ask(broker.port, SaslHandshakeRequest, 1, mechanism="PLAIN")
        renewing.client.ask(broker.port, SaslAuthenticateRequest, 1, auth_bytes="\0{}\0{}".format(*login).encode())
        renewing.until(lambda: renewing.values)
        assert renewing.values == {0: ["late"]}
        expired.socket.sendall(request(GRANT_CREDIT, 0, bytes(6)))
        assert is_closed(expired.socket)
    admin.close()
