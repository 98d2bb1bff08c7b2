"""The pages that hold a shard's records, and the memory of connections."""

import contextlib
import ctypes
import json
import pathlib
import resource

import pytest
from commands import completed
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic
from conftest import free_port
from frames import answer, connect, request
from kafka.protocol.producer import ProduceRequest
from monitoring import samples
from raw_requests import waiting_fetch
from timing import wait
from transaction_requests import OK, Client, batch

MIB = 1 << 20
PR_SET_THP_DISABLE = 41
TRANSPARENT = pathlib.Path("/sys/kernel/mm/transparent_hugepage/enabled")


def without_huge_pages():
    assert ctypes.CDLL(None).prctl(PR_SET_THP_DISABLE, 1, 0, 0, 0) == 0


def status_mib(broker, name):
    lines = pathlib.Path(f"/proc/{broker.pid}/smaps_rollup").read_text().splitlines()
    return next(int(line.split()[1]) / 1024 for line in lines if line.startswith(f"{name}:"))


def metric_mib(port, name, **labels):
    return sum(value for key, value in samples(port).items() if key[0] == name and {*labels.items()} <= {*key}) / MIB


def counted_mib(port, **labels):
    return metric_mib(port, "millrace_memory_used_bytes", of="recent_batches", **labels)


def held_mib(port):
    return metric_mib(port, "millrace_memory_pool_used_bytes")


class Pool:
    """A broker of one shard, and the metrics of its pool."""

    def __init__(self, make_broker, settings=None, **process):
        self.port = free_port()
        settings = {"memory": "64MiB", "cores": 1, "admin.listen": f"127.0.0.1:{self.port}", **(settings or {})}
        self.broker = make_broker(settings=settings, **process)
        self.client = Client(self.broker.bootstrap)

    def mib(self, name="bytes", **labels):
        return metric_mib(self.port, f"millrace_memory_pool_{name}", **labels)

    def write(self, values):
        topic = self.client.create(partitions=1)
        producer = Producer({"bootstrap.servers": self.broker.bootstrap, "enable.idempotence": True, "batch.size": 100_000})
        for value in values:
            producer.produce(topic, value)
        assert producer.flush(120) == 0
        return topic

    def read(self, topic):
        values = []
        while more := self.client.read(topic, offset=len(values)).values:
            values += more
        return values


def numbered(mib):
    return [f"{number} ".ljust(8, "x") * 11_000 for number in range(mib * 12)]


@pytest.mark.parametrize("setting, host", [("transparent", None), ("never", None), ("transparent", without_huge_pages)])
def test_doctor_metrics_and_the_kernel_agree_on_the_pages(make_broker, tmp_path, setting, host):
    may_be_huge = setting != "never" and not host and TRANSPARENT.exists() and "[never]" not in TRANSPARENT.read_text()
    pool = Pool(make_broker, {"memory.huge.pages": setting}, preexec_fn=host)
    pool.write(numbered(16))
    wait("the pool has grown", lambda: pool.mib() >= 8)
    assert pool.mib(pages="reserved") == 0
    assert (pool.mib(pages="transparent") > 0) == may_be_huge
    # The heap has none.
    wait("the kernel counts the same", lambda: status_mib(pool.broker, "AnonHugePages") == pool.mib(pages="transparent"))
    doctor = completed("doctor", "--data-dir", tmp_path, "--set", f"memory.huge.pages={setting}", "--output", "json", preexec_fn=host)
    [finding] = [finding for finding in json.loads(doctor.stdout)["findings"] if finding["what"] == "huge pages"]
    assert ("transparent huge pages" if may_be_huge else "small pages") in finding["text"]
    assert (finding["level"] == "warning") == (setting != "never" and not may_be_huge)


@pytest.mark.parametrize("runtime", ["auto", "epoll"])
def test_a_backlog_passes_through_the_pool_which_shrinks_afterwards(make_broker, runtime):
    pool = Pool(make_broker, {"runtime": runtime})
    values = numbered(96)
    topic = pool.write(values)
    assert pool.read(topic) == values
    missed = pool.mib("missed_bytes_total")
    assert pool.read(topic) == values
    assert pool.mib("missed_bytes_total") - missed < 8
    # The recent batches have 24 MiB. The read cache may have 12, and keeps 4 to 6 of what a lone reader has passed.
    assert 28 <= pool.mib("used_bytes") <= 31
    assert pool.mib("used_bytes") <= pool.mib() <= 48
    pool.client.delete(topic)
    wait("the pool is small again", lambda: pool.mib() <= 12)
    assert status_mib(pool.broker, "AnonHugePages") <= 12


def test_the_chunks_that_a_quiet_topic_holds_are_counted_and_limited(make_broker):
    pool = Pool(make_broker)
    quiet = pool.client.create(partitions=1)
    small, large = batch(["x" * 600]), batch(["x" * 12_000])
    # Each quiet batch lies in a chunk of its own. Together they would hold 40 MiB, and recent batches have 24.
    for _ in range(4):
        busy = pool.client.create(partitions=1)
        for _ in range(40):
            assert {pool.client.produce(busy, 0, large) for _ in range(21)} == {OK}
            assert pool.client.produce(quiet, 0, small) == OK
        pool.client.delete(busy)
    assert 20 <= counted_mib(pool.port) <= 24
    assert pool.mib("used_bytes") <= 26


def produce_together(client, sizes, count):
    """Sends requests with a batch for each (topic, partition) of `sizes`. One node must lead them all."""
    topics = {}
    for (topic, index), size in sizes.items():
        topics.setdefault(topic, []).append({"index": index, "records": batch(["x" * size])})
    data = [{"name": topic, "partition_data": partitions} for topic, partitions in topics.items()]

    def error_of(response):
        return max(partition.error_code for topic in response.responses for partition in topic.partition_responses)

    for _ in range(count):
        fields = {"acks": -1, "timeout_ms": 30_000, "topic_data": data}
        assert client.to_leader(*next(iter(sizes)), error_of, ProduceRequest, 9, **fields) == OK


def test_a_large_batch_keeps_no_request_whose_rest_went_to_another_shard(make_broker):
    pool = Pool(make_broker, {"memory": "128MiB", "cores": 2})
    kept, deleted = pool.client.create(partitions=1), pool.client.create(partitions=1)
    produce_together(pool.client, {(kept, 0): 100_000, (deleted, 0): 250_000}, 60)
    assert all(counted_mib(pool.port, shard=shard) > 5 for shard in "01")
    pool.client.delete(deleted)
    wait("only the batches that count are held", lambda: pool.mib("used_bytes") < 8)


def test_no_replica_keeps_a_frame_whose_small_batches_are_copied(make_cluster):
    cluster = make_cluster(start=False)
    ports = [free_port() for _ in cluster.nodes]
    for node, port in zip(cluster.nodes, ports, strict=True):
        node.settings = {**node.settings, "admin.listen": f"127.0.0.1:{port}"}
    cluster.start_all()
    with contextlib.closing(Client(cluster.bootstrap)) as client:
        admin = cluster.admin()
        admin.create_topics([NewTopic("mixed", 3, replica_assignment=[[1, 2, 3]] * 3)])["mixed"].result(30)
        cluster.wait_in_sync("mixed")
        produce_together(client, {("mixed", 0): 13_000, ("mixed", 1): 12_000, ("mixed", 2): 6_000}, 400)
    for port in ports:
        assert counted_mib(port) > 11
        wait("only the batches that count are held", lambda port=port: held_mib(port) < counted_mib(port) + 1.5)


def open_waiting_connections(stack, broker, count):
    """Returns the number of those that the broker has served."""
    served = 0
    for _ in range(count):
        connection = stack.enter_context(connect(broker))
        with contextlib.suppress(ConnectionError):
            connection.sendall(request(18, 0, b""))
            answer(connection)
            connection.sendall(waiting_fetch())
            served += 1
    return served


@pytest.mark.parametrize("limit, served", [({}, 2_048), ({"max.connections": 2_100}, 2_100)])
def test_connections_fit_into_memory_unless_their_limit_is_set(make_broker, limit, served):
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if files < 5_000:
        pytest.skip("needs `ulimit -Hn 5000`")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    broker = make_broker(settings={"memory": "64MiB", **limit})
    with contextlib.closing(Client(broker.bootstrap)) as client:
        client.create(partitions=1, name="quiet")
    before = status_mib(broker, "Anonymous")
    with contextlib.ExitStack() as stack:
        assert open_waiting_connections(stack, broker, 2_150) == served
        assert (status_mib(broker, "Anonymous") - before) * 1024 / served < 24, "KiB for each connection"
    assert ("only 2048 fit into memory" in broker.log_text()) == bool(limit)
    wait("the log names the cause", lambda: "or by memory if max.connections is not set" in broker.log_text())
