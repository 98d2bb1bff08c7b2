"""Programs that rely on transactions and compaction, unmodified, each judged by its own verifier
where it has one. CI runs only the test of Kafka's tools, and scripts/soak.sh the others."""

import functools
import json
import pathlib
import re
import time
import urllib.request

import pytest
import streams_smoke
from confluent_kafka import Consumer, TopicPartition
from conftest import free_port
from faults import INTERNAL, ROUNDS, Faults, Program, start_cluster
from kafka_tools import JAVA, TOOLS, needs_java, run
from programs import GO
from transaction_requests import ABORT, COMMIT, OK, Client, Writer, batch, wait

# The cleaner then works on the programs' state topics within the seconds of a test.
EAGER_CLEANER = {"log.cleaner.backoff.ms": 500, "log.cleaner.min.cleanable.ratio": 0.1, "log.segment.bytes": 1 << 16}


def properties(path, settings):
    path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return path


@needs_java
@pytest.mark.soak(only=True)
@pytest.mark.parametrize("nodes", [1, 3])
def test_streams_smoke_test_with_exactly_once(make_cluster, nodes):
    cluster = start_cluster(make_cluster, nodes, EAGER_CLEANER)
    faults = Faults(cluster)
    for topic in streams_smoke.TOPICS:
        faults.client.create(streams_smoke.PARTITIONS, name=topic)
    processors = streams_smoke.start_processors(cluster, 2, cluster.bootstrap)
    keys, records, seconds = 20, 1_000, 60 * ROUNDS
    driver = streams_smoke.start_driver(cluster, cluster.bootstrap, keys, records, seconds)
    processed = functools.partial(streams_smoke.processed, faults.client)

    def goes_on():
        before = processed()
        processors[0].wait("Streams commits", lambda: processed() > before or before >= keys * records)

    for _ in range(ROUNDS):
        goes_on()
        faults.kill()
        goes_on()
        victim = faults.rng.choice(processors)
        victim.close()
        victim.start()
        faults.transfer_cores("echo", "sum", INTERNAL[0])
        if nodes > 1:
            faults.reassign("echo", "sum", INTERNAL[0])
    goes_on()
    driver.wait("all input", lambda: "GENERATED" in driver.printed(), 120 + 2 * seconds)
    processors[0].wait("all is processed", lambda: processed() >= keys * records, 300)
    streams_smoke.check(driver, processors)


@needs_java
@pytest.mark.soak(only=True)
@pytest.mark.parametrize("nodes", [1, 3])
def test_connect_copies_a_file_exactly_once(make_cluster, nodes):
    cluster = start_cluster(make_cluster, nodes, EAGER_CLEANER)
    faults, port, source = Faults(cluster), free_port(), cluster.dir / "source.txt"
    faults.client.create(1, name="lines")
    source.touch()
    settings = properties(cluster.dir / "worker.properties", {
        "bootstrap.servers": cluster.bootstrap,
        "group.id": "connect",
        "exactly.once.source.support": "enabled",
        "key.converter": "org.apache.kafka.connect.storage.StringConverter",
        "value.converter": "org.apache.kafka.connect.storage.StringConverter",
        "listeners": f"http://127.0.0.1:{port}",
        "plugin.discovery": "service_load",
        "session.timeout.ms": 6_000,
        "heartbeat.interval.ms": 1_000,
        "scheduled.rebalance.max.delay.ms": 0,
        # A worker starts only once the offsets of its killed run are decided.
        "producer.transaction.timeout.ms": 20_000,
        "offset.storage.partitions": 2,
        "status.storage.partitions": 1,
        **{f"{kind}.storage.topic": f"connect-{kind}" for kind in ("config", "offset", "status")},
        **{f"{kind}.storage.replication.factor": nodes for kind in ("config", "offset", "status")},
    })
    worker = Program(cluster, "connect", *JAVA, "org.apache.kafka.connect.cli.ConnectDistributed", settings)
    connector = {
        "connector.class": "FileStreamSource", "file": str(source), "topic": "lines", "batch.size": "20",
        "exactly.once.support": "required", "transaction.boundary": "poll",
    }

    def is_accepted():
        url, headers = f"http://127.0.0.1:{port}/connectors/source/config", {"Content-Type": "application/json"}
        try:
            urllib.request.urlopen(urllib.request.Request(url, json.dumps(connector).encode(), headers, method="PUT"), timeout=60).close()
        except OSError:
            return False
        return True

    worker.wait("the connector is accepted", is_accepted)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "check", "log_level": 0})
    cluster.clients.append(consumer)
    consumer.assign([TopicPartition("lines", 0, 0)])
    written, read = [], []

    def has_read(count):
        read.extend(record.value().decode() for record in consumer.consume(10_000, 0.01) if not record.error())
        return len(read) >= count

    def kill_worker():
        worker.close()
        worker.start()

    for fault in [faults.kill, kill_worker] * ROUNDS:
        # A line fills the connector's buffer. Shorter ones would stay in it at the end of the file.
        lines = [f"{len(written) + n:01023}" for n in range(2_000)]
        with open(source, "a") as file:
            file.writelines(line + "\n" for line in lines)
        worker.wait("it copies the new lines", functools.partial(has_read, len(written) + 1))
        written += lines
        fault()
    worker.wait("it copies all lines", lambda: has_read(len(written)))
    assert list(map(int, read)) == list(map(int, written))
    assert faults.client.describe("connect-source-0").transaction_state in ("PrepareCommit", "CompleteCommit")


@needs_java
@pytest.mark.soak(only=True)
@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("codec", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_kafkas_log_compaction_tester(make_cluster, nodes, codec):
    cluster = start_cluster(make_cluster, nodes, EAGER_CLEANER)
    client, messages = Client(cluster.bootstrap), 200_000 * ROUNDS
    cluster.clients.append(client)
    tester = Program(
        cluster, "tester", *JAVA, f"-Djava.io.tmpdir={cluster.dir}", TOOLS + "LogCompactionTester", "--bootstrap-server",
        cluster.bootstrap, "--messages", messages, "--duplicates", 10, "--percent-deletes", 10, "--sleep", 10 + 2 * ROUNDS,
        "--compression-type", codec,
    )
    tester.wait("it produces", lambda: "Logging produce requests" in tester.printed())
    topic = re.search(r"log-cleaner-test-\S+", tester.printed()).group()
    tester.wait("a third is there", lambda: client.offset_at(topic, -1, committed=False) > messages // 3)
    # Its topic has one replica.
    node = cluster.node(client.leader(topic, 0)[1].node_id)
    node.kill()
    node.launch().wait_ready()
    verdict = tester.finish(120 * ROUNDS)
    assert "Data verification is completed" in verdict, verdict
    # One record in ten is the last of its key.
    assert float(re.search(r"\(([\d.]+)% reduction\)", verdict).group(1)) > 70, verdict


@pytest.mark.skipif(not GO, reason="needs go")
@pytest.mark.soak(only=True)
@pytest.mark.parametrize("nodes", [1, 3])
def test_franz_gos_own_transaction_test(make_cluster, nodes):
    """Chains of groups whose members come and go copy a topic in transactions."""
    cluster = start_cluster(make_cluster, nodes)
    variables = [f"KGO_TEST_RF={nodes}", f"KGO_TEST_RECORDS={100_000 * ROUNDS}"]
    tests = Program(
        cluster, "franz-go", "env", f"KGO_SEEDS={cluster.bootstrap}", "KGO_LOG_LEVEL=none", *variables,
        pathlib.Path(GO, "franz-tests"), "-test.v", "-test.run", "^TestTxn",
    )
    passed = re.findall(r"--- PASS: TestTxnEtl/(\S+)", tests.finish(300 * ROUNDS))
    assert {"range", "cooperative-sticky", "cooperative-sticky/static"} <= set(passed), tests.printed()


def table(printed):
    """The rows of a table that TransactionsCommand prints."""
    header, *rows = [[cell.strip() for cell in line.split("\t")] for line in printed.splitlines() if "\t" in line]
    return [dict(zip(header, row)) for row in rows]


@needs_java
@pytest.mark.parametrize("nodes", [1, 3])
def test_kafkas_tools_show_and_end_transactions(make_cluster, nodes):
    cluster = start_cluster(make_cluster, nodes)
    client = Client(cluster.bootstrap)
    cluster.clients.append(client)
    client.create(name="t")
    server, partition = ["--bootstrap-server", cluster.bootstrap], ["--topic", "t", "--partition", 0]

    def command(*arguments):
        return run(TOOLS + "TransactionsCommand", *server, *arguments)

    done, undone, first, second = (Writer(client, 2, name).started() for name in ("done", "undone", "first", "second"))
    assert [done.write("t", 1, "a"), done.end(COMMIT), undone.write("t", 1, "b"), undone.end(ABORT)] == [OK] * 4
    assert [first.write("t", 0, "c"), second.write("t", 0, "d"), client.produce("t", 0, batch(["plain"]))] == [OK] * 3
    done.wait_for("CompleteCommit")
    undone.wait_for("CompleteAbort")

    states = {row["TransactionalId"]: row["TransactionState"] for row in table(command("list"))}
    assert states == {"done": "CompleteCommit", "undone": "CompleteAbort", "first": "Ongoing", "second": "Ongoing"}
    assert [row["TransactionalId"] for row in table(command("list", "--transactional-id-pattern", "f.*"))] == ["first"]
    [row] = table(command("describe", "--transactional-id", "first"))
    assert (row["ProducerId"], row["TransactionState"], row["TopicPartitions"]) == (str(first.id), "Ongoing", "t-0")
    starts = {int(row["ProducerId"]): row["CurrentTransactionStartOffset"] for row in table(command("describe-producers", *partition))}
    assert starts == {first.id: "0", second.id: "1"}
    assert table(command("find-hanging", "--topic", "t", "--max-transaction-timeout", 0)) == [], "their coordinators know both"

    command("abort", *partition, "--start-offset", 0)
    assert client.read("t")[:3] == ([], 4, 1)
    command("forceTerminateTransaction", "--transactionalId", "second")
    assert [client.settled("t"), second.end(COMMIT)] == [["plain"], "PRODUCER_FENCED"]

    # The record of a completion is written a moment later.
    time.sleep(1)
    count = sum(client.offset_at(INTERNAL[0], -1, False, p) for p in cluster.partitions(INTERNAL[0]))
    printed = run(TOOLS + "consumer.ConsoleConsumer", *server, "--topic", INTERNAL[0], "--from-beginning", "--max-messages", count,
                  "--formatter", TOOLS + "consumer.TransactionLogMessageFormatter")
    records, rest = [], printed[printed.index("{"):]
    while rest.startswith("{"):
        record, end = json.JSONDecoder().raw_decode(rest)
        records.append(record)
        rest = rest[end:].lstrip()
    history = [r["value"]["data"] for r in records if r["key"]["data"]["transactionalId"] == "done"]
    assert [value["transactionStatus"] for value in history] == ["Empty", "Ongoing", "PrepareCommit", "CompleteCommit"], printed
    assert history[1]["transactionPartitions"] == [{"topic": "t", "partitionIds": [1]}]
    assert {value["producerId"] for value in history} == {done.id}

    # A transaction hangs if no coordinator knows it.
    lost = Writer(client, 2, "lost").started()
    assert lost.write("t", 1, "hanging") == OK
    client.delete(INTERNAL[0])
    wait("the id is unknown", lambda: client.describe("lost") == "TRANSACTIONAL_ID_NOT_FOUND")
    [row] = table(command("find-hanging", "--topic", "t", "--max-transaction-timeout", 0))
    assert (row["Partition"], row["ProducerId"], row["StartOffset"]) == ("1", str(lost.id), "4")
    command("abort", "--topic", "t", "--partition", 1, "--start-offset", 4)
    assert client.settled("t", 1) == ["a"]
