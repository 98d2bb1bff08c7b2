"""docs/guides/migration.md: topics, groups and ACLs move from Apache Kafka with `millrace mirror`."""

import itertools
import os
import re
import struct
import subprocess
import time

import pytest
from clients import change, described, transactional
from commands import run, shown
from compacted import read, versions, write
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, NewPartitions
from conftest import BINARY, ROOT, clean_environment, free_port
from faults import Program, start_cluster
from kafka import KafkaConsumer, OffsetAndMetadata
from kafka import TopicPartition as KafkaPythonPartition
from kafka_cluster import ACLS, KafkaCluster
from kafka_tools import JAVA, needs_java
from moving import (
    EARLIEST, KAFKA_SETTINGS, Applications, Numbers, batches, check_same_batches, connect, mirror, offsets, status,
    wait_for_copy,
)
from needs import need_programs_in
from transaction_requests import ABORT, COMMIT, OK, Writer, batch, wait

pytestmark = needs_java

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
RETENTION_MS = 1000 * 3_600_000
SETTINGS = {**KAFKA_SETTINGS, **ACLS, "log.retention.ms": RETENTION_MS, "log.cleaner.backoff.ms": 100,
            "auto.create.topics.enable": "false"}
# Attributes of batches.
TRANSACTIONAL, MARKER = 0x10, 0x30
QUIET = ["--quiet-for", "1s"]


@pytest.fixture(scope="module")
def kafka():
    with KafkaCluster(settings=SETTINGS) as cluster:
        yield cluster


@pytest.fixture
def target(make_broker):
    return make_broker(settings=ACLS)


def create(kafka, target, *topics):
    mirror(target, "create", "--from", kafka.bootstrap, *(word for topic in topics for word in ("--topic", topic)))
    wait_for_copy(kafka, target, *topics)


def wait_for_problem(target, *words):
    wait(f"a problem with {words}", lambda: any(all(w in problem for w in words) for problem in status(target)["problems"]))


def wait_for_refusal(target, *words, quiet_for="1s"):
    """No attempt to promote may succeed. The first may have other reasons, such as a lag."""
    def is_refused():
        _, refusal = mirror(target, "promote", "--quiet-for", quiet_for, "--wait", "2s", code=1)
        return all(word in refusal for word in words)

    wait(f"a refusal with {words}", is_refused)


def test_batches_of_all_codecs_are_copied_byte_for_byte(kafka, target):
    kafka.create("codecs", len(CODECS), **{"max.message.bytes": 3_000_000})
    kafka.create("stamped", **{"message.timestamp.type": "LogAppendTime", "compression.type": "zstd"})
    yesterday = int(time.time() * 1000) - 86_400_000

    def produce():
        for partition, codec in enumerate(CODECS):
            producer = Producer({"bootstrap.servers": kafka.bootstrap, "compression.type": codec, "linger.ms": 1_000,
                                 "batch.num.messages": 20, "message.max.bytes": 3_000_000,
                                 "enable.idempotence": partition % 2 == 0})
            producer.list_topics("codecs", 30)
            for n in range(100):
                producer.produce("codecs", b"%08d" % n * 30 if n % 9 else None, b"%d" % n if n % 7 else None, partition,
                                 timestamp=yesterday + n * 37 % 100, headers=[("n", b"%d" % n), ("none", None)])
            # More than a fetch asks for.
            producer.produce("codecs", os.urandom(2_500_000), partition=partition)
            assert producer.flush(60) == 0
        write(kafka, "stamped", versions(30))

    produce()
    create(kafka, target, "codecs", "stamped")
    produce()
    wait_for_copy(kafka, target, "codecs", "stamped")
    assert offsets(target, "codecs") == [202] * len(CODECS)
    assert [batches(target, "codecs", p)[1][22] & 7 for p in range(len(CODECS))] == [0, 1, 2, 3, 4]
    check_same_batches(kafka, target, "codecs")
    check_same_batches(kafka, target, "stamped")
    with connect(kafka) as theirs, connect(target) as ours:
        for at in (yesterday, yesterday + 50, yesterday + 99, yesterday + 100):
            assert ours.offset_at("codecs", at, False, 4) == theirs.offset_at("codecs", at, False, 4)
        assert ours.produce("codecs", 0, batch(["refused"])) == "POLICY_VIOLATION"
    mirror(target, "verify")
    wait("no lag", lambda: [topic["lag_records"] for topic in status(target)["topics"]] == [0, 0])


def test_transactions_are_visible_as_at_the_source(kafka, target):
    kafka.create("paid")
    with connect(kafka) as theirs, connect(target) as ours:
        old, new, slow = Writer(theirs, 1).started(), Writer(theirs, 2).started(), Writer(theirs, 2).started()
        assert [old.write("paid", 0, "a"), new.write("paid", 0, "aborted"), old.end(COMMIT), new.end(ABORT)] == [OK] * 4
        new.wait_for("CompleteAbort")
        assert [slow.write("paid", 0, "b"), new.write("paid", 0, "c"), new.end(COMMIT)] == [OK] * 3
        new.wait_for("CompleteCommit")
        create(kafka, target, "paid")
        assert ours.read("paid") == theirs.read("paid") == (["a"], 7, 4, [(new.id, 1)])
        assert ours.read("paid", committed=False).values == ["a", "aborted", "b", "c"]

        wait_for_refusal(target, "paid-0", "open transaction")
        assert slow.end(COMMIT) == OK
        slow.wait_for("CompleteCommit")
        mirror(target, "promote", *QUIET)
        check_same_batches(kafka, target, "paid")

    producer = transactional(target, slow.name)
    producer.begin_transaction()
    producer.produce("paid", b"d", b"key")
    producer.commit_transaction(60)
    expected = [(0, b"key", b"a"), (4, b"key", b"b"), (5, b"key", b"c"), (8, b"key", b"d")]
    wait("the new transaction follows the copied ones", lambda: read(target, "paid") == expected)


def test_a_compacted_log_keeps_its_holes(kafka, target):
    kafka.create("state", **{"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0,
                             "delete.retention.ms": 0})
    with connect(kafka) as client:
        for protocol, end in itertools.product((1, 2), (COMMIT, ABORT)):
            writer = Writer(client, protocol).started()
            assert [writer.write("state", 0, "replaced or aborted"), writer.end(end)] == [OK, OK]
            client.wait_until_stable("state")
    write(kafka, "state", [(b"deleted", b"x"), *versions(100), (b"deleted", None)], **{"compression.type": "lz4"})

    def is_cleaned():
        # Kafka cleans only when there is something new, and removes markers and tombstones in a later pass.
        write(kafka, "state", [(b"key", b"x")])
        headers = [struct.unpack_from(">21xhi30xi", found) for found in batches(kafka, "state")]
        empty = {attributes & MARKER for attributes, _, count in headers if count == 0}
        is_thinned = any(0 < count <= last_delta for _, last_delta, count in headers)
        return empty >= {TRANSACTIONAL, MARKER} and is_thinned and all(value for *_, value in read(kafka, "state"))

    wait("Kafka has emptied a transaction's batch and a marker, thinned a batch, and removed the tombstone", is_cleaned)
    admin = kafka.admin()
    for name in ("delete.retention.ms", "min.compaction.lag.ms"):
        change(admin, "state", name, "86400000", AlterConfigOpType.SET)
    create(kafka, target, "state")
    wait("both have the same records", lambda: read(target, "state") == read(kafka, "state"))
    copied = read(target, "state")
    assert {key for _, key, _ in copied} == {b"key", *(key for key, _ in versions(7))} and copied[0][0] > 90
    mirror(target, "verify")

    target.kill()
    target.start()
    mirror(target, "promote", *QUIET)
    added = write(target, "state", [(b"new", b"x")])
    assert added[0][0] == offsets(kafka, "state")[0]
    assert read(target, "state") == copied + added


def test_a_copy_goes_on_after_kafka_has_compacted_its_last_batch(kafka, target):
    compact = {"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0}
    topics = {f"thinned-{codec}": {"compression.type": codec} for codec in ["uncompressed", *CODECS[1:]]}
    topics["thinned-stamped"] = {"message.timestamp.type": "LogAppendTime"}
    for topic, settings in topics.items():
        kafka.create(topic, **compact, **settings)
        write(kafka, topic, [*versions(8, keys=8), (b"deleted", None), (b"last", b"old")],
              **{"enable.idempotence": False, "linger.ms": 1_000})
    create(kafka, target, *topics)
    target.kill()

    def is_thinned(topic):
        write(kafka, topic, [(b"last", b"new")], **{"enable.idempotence": False})
        return (9, b"last", b"old") not in read(kafka, topic)

    for topic in topics:
        wait(f"Kafka has compacted {topic}", lambda topic=topic: is_thinned(topic))
    target.start()
    wait_for_copy(kafka, target, *topics)
    assert mirror(target, "verify")[0]["compacted_batches"] >= len(topics)


def test_the_start_of_the_log_follows(kafka, target):
    def trim(offset):
        admin = kafka.admin()
        for done in admin.delete_records([TopicPartition("trimmed", 0, offset)]).values():
            done.result(60)

    def check(start):
        wait(f"the copy starts at {start}", lambda: offsets(target, "trimmed", EARLIEST) == [start])
        wait_for_copy(kafka, target, "trimmed")
        assert read(target, "trimmed") == written[start:]

    kafka.create("trimmed")
    written = write(kafka, "trimmed", versions(100))
    trim(25)
    create(kafka, target, "trimmed")
    check(25)
    trim(60)
    check(60)
    # Beyond the end of the copy.
    mirror(target, "pause")
    written += write(kafka, "trimmed", versions(100))
    trim(155)
    assert offsets(target, "trimmed") == [100]
    mirror(target, "resume")
    check(155)
    trim(200)
    check(200)
    assert status(target)["problems"] == []


def test_new_topics_partitions_and_settings_follow(kafka, target):
    kafka.create("shop.a", **{"max.message.bytes": 2_000_000, "flush.messages": 7})
    plan, _ = mirror(target, "create", "--from", kafka.bootstrap, "--pattern", r"shop\..*", "--exclude", r".*\.tmp")
    assert any("flush.messages" in note for note in plan["notes"]), plan
    theirs, ours = kafka.admin(), AdminClient({"bootstrap.servers": target.bootstrap})
    wait_for_copy(kafka, target, "shop.a")
    assert described(ours, "shop.a")["max.message.bytes"] == "2000000"
    assert described(ours, "shop.a")["retention.ms"] == str(RETENTION_MS), "the default of Kafka's broker"
    assert described(ours, "shop.a")["flush.messages"] != "7"

    for topic in ("shop.tmp", "workshop.a", "shop.b"):
        kafka.create(topic)
    theirs.create_partitions([NewPartitions("shop.a", 3)])["shop.a"].result(60)
    change(theirs, "shop.a", "retention.bytes", "5000000", AlterConfigOpType.SET)
    change(theirs, "shop.a", "max.message.bytes", None, AlterConfigOpType.DELETE)
    with connect(kafka) as client:
        for topic, partition in [("shop.a", 2), ("shop.b", 0)]:
            wait("it is written", lambda at=(topic, partition): client.produce(*at, batch(["x"])) == OK)
    wait_for_copy(kafka, target, "shop.a", "shop.b")
    check_same_batches(kafka, target, "shop.a")
    check_same_batches(kafka, target, "shop.b")
    names = ("retention.bytes", "max.message.bytes")
    wait("the settings follow", lambda: [described(ours, "shop.a")[name] for name in names] == ["5000000", "1048588"])
    assert [topic["name"] for topic in status(target)["topics"]] == ["shop.a", "shop.b"]


def test_group_offsets_follow(kafka, target):
    def commit(group, offset):
        consumer = KafkaConsumer(bootstrap_servers=kafka.bootstrap, group_id=group, enable_auto_commit=False)
        consumer.commit({KafkaPythonPartition("read", 0): OffsetAndMetadata(offset, "note", 50)})
        consumer.close()

    kafka.create("read")
    write(kafka, "read", versions(50))
    for group, offset in {"billing": 20, "billing-ahead": 70, "other": 30}.items():
        commit(group, offset)
    mirror(target, "create", "--from", kafka.bootstrap, "--topic", "read", "--group", "billing.*")
    with connect(target) as client:
        def wait_for(group, offset):
            wait(f"{group} is at {offset}", lambda: client.group_offset(group, "read") == offset)

        wait_for("billing-ahead", 50)
        wait_for("billing", 20)
        told = client.response.topics[0].partitions[0]
        # With an epoch that the partition has not reached here, Java's consumer would read nothing.
        assert (told.metadata, told.committed_leader_epoch) == ("note", -1)
        commit("billing", 10)
        wait_for("billing", 10)
        commit("billing", 45)
        mirror(target, "promote", *QUIET)
        assert [client.group_offset(group, "read") for group in ("billing", "other")] == [45, -1]


def test_a_dry_run_names_what_is_missing_and_acls_follow(kafka, make_broker, target, tmp_path):
    def acl(served, verb, user, operation, *resource):
        before = shown(served, "acl", "list")
        run(served, "acl", verb, "--user", user, "--operation", operation, *resource)
        wait("the broker knows of it", lambda: shown(served, "acl", "list") != before)

    def acls(served):
        return {tuple(sorted(entry.items())) for entry in shown(served, "acl", "list", "--user", "guest")}

    def dry_run(broker, password, code):
        login.write_text("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config=org.apache.kafka."
                         f'common.security.scram.ScramLoginModule required username="mirror" password="{password}";\n')
        plan, error = mirror(broker, "create", *source, "--dry-run", code=code)
        assert shown(broker, "mirror", "status") == [] and offsets(broker, "secret") == []
        assert password not in f"{plan} {error} {broker.log_text()}"
        return plan if code == 0 else f"{plan} {error}"

    login = tmp_path / "kafka.properties"
    source = ["--from", kafka.sasl_bootstrap, "--client-file", login, "--topic", "secret"]
    kafka.create("secret", 2)
    written = write(kafka, "secret", versions(10))
    run(kafka, "user", "add", "mirror", input="right-horse\n")
    acl(kafka, "add", "guest", "read", "--topic", "secret")
    acl(kafka, "add", "guest", "read", "--topic", "sec*", "--deny")
    acl(kafka, "add", "mirror", "describe", "--cluster")
    acl(kafka, "add", "mirror", "describe", "--group", "*")
    acl(kafka, "add", "mirror", "describe-configs", "--topic", "secret")
    acl(kafka, "add", "mirror", "describe", "--topic", "secret")
    assert "password" in dry_run(target, "wrong-horse", 1)
    assert "Read" in dry_run(target, "right-horse", 1)
    acl(kafka, "add", "mirror", "read", "--topic", "secret")
    assert "--no-acls" in dry_run(make_broker(), "right-horse", 1), "that broker has no authorizer"
    plan = dry_run(target, "right-horse", 0)
    assert (plan["cluster_id"], plan["topics"], plan["partitions"], plan["problems"]) == (kafka.id, ["secret"], 2, [])
    assert any("passwords" in note and note.endswith(": mirror") for note in plan["notes"]), plan

    mirror(target, "create", *source)
    wait("the topic is there", lambda: offsets(target, "secret"))
    assert acls(target) == acls(kafka) and len(acls(kafka)) == 2, "the denial is there as soon as the topic is"
    wait_for_copy(kafka, target, "secret")
    assert read(target, "secret") == written
    acl(target, "add", "guest", "describe", "--group", "own")
    own = acls(target) - acls(kafka)
    acl(kafka, "delete", "guest", "read", "--topic", "secret")
    acl(kafka, "add", "guest", "write", "--topic", "secret")
    wait("the ACLs follow", lambda: acls(target) == acls(kafka) | own)


def test_promotion_waits_for_the_producers_and_watches_the_source(kafka, target):
    kafka.create("busy", 2)
    create(kafka, target, "busy")
    with connect(target) as client:
        with Numbers("busy").writing(kafka):
            # Until the mirror is older than the quiet time.
            for _ in range(3):
                wait_for_refusal(target, "busy-", "stop its producers", quiet_for="5s")
        assert client.produce("busy", 0, batch(["early"])) == "POLICY_VIOLATION"
        switch, _ = mirror(target, "promote", *QUIET)
        ends = offsets(kafka, "busy")
        assert switch["topics"] == [{"name": "busy", "end_offsets": ends}]
        check_same_batches(kafka, target, "busy")
        assert client.produce("busy", 0, batch(["here"])) == OK
        assert mirror(target, "promote", *QUIET)[0]["topics"] == switch["topics"]
        assert (status(target)["state"], status(target)["problems"]) == ("promoted", [])

        write(kafka, "busy", [(b"key", b"forgotten")] * 2)
        wait_for_problem(target, "busy")
        assert read(target, "busy")[ends[0]:] == [(ends[0], b"key", b"here")]


def test_a_deleted_or_new_source_topic_leaves_the_copy_alone(kafka, target):
    for topic in ("lost", "steady"):
        kafka.create(topic)
    old = write(kafka, "lost", versions(20))
    create(kafka, target, "lost", "steady")
    admin = kafka.admin()
    admin.delete_topics(["lost"])["lost"].result(60)
    wait_for_problem(target, "lost", "deleted")
    assert read(target, "lost") == old

    kafka.create("lost")
    new = write(kafka, "lost", versions(30, first=500))
    write(kafka, "steady", versions(10))
    wait_for_copy(kafka, target, "steady")
    mirror(target, "verify", "--topic", "steady")
    mirror(target, "verify", "--topic", "lost", code=1)
    wait_for_refusal(target, "lost", "resync")
    assert read(target, "lost") == old

    mirror(target, "resync", "--topic", "lost")
    wait_for_copy(kafka, target, "lost")
    assert read(target, "lost") == new
    wait("no problem is left", lambda: status(target)["problems"] == [])


def test_the_guide_leads_back_to_kafka(kafka, make_cluster):
    def block(language):
        (text,) = re.findall(f"```{language}\n(.*?)```", (ROOT / "docs/guides/migration.md").read_text(), re.DOTALL)
        for name, address in addresses.items():
            text = text.replace(name, address)
        return text

    def records(served):
        printed = run(served, "consume", "orders", "--isolation", "read_committed", "--format", r"%p %T %k %v\n")
        return sorted(printed.splitlines(), key=lambda line: line.split()[0])

    def transact(served, partitions, **ends):
        with connect(served) as client:
            writer = Writer(client, 2).started()
            for value, end in ends.items():
                assert [*(writer.write("orders", p, value) for p in partitions), writer.end(end)] == [OK] * (len(partitions) + 1)
                for partition in partitions:
                    client.wait_until_stable("orders", partition)

    cluster = start_cluster(make_cluster, 1, ACLS)
    addresses = {"kafka:9092": kafka.bootstrap, "millrace:9092": cluster.bootstrap, "localhost:8083": f"127.0.0.1:{free_port()}"}
    # At the switch one partition ends with a record, one with a marker, and one is empty.
    kafka.create("orders", 3)
    transact(kafka, [0, 1], before=COMMIT)
    write(kafka, "orders", versions(5))
    create(kafka, cluster, "orders")
    mirror(cluster, "promote", *QUIET)
    write(cluster, "orders", versions(5, first=5))
    transact(cluster, [0, 1, 2], aborted=ABORT, after=COMMIT)

    settings = cluster.dir / "worker.properties"
    settings.write_text(block("properties").replace("back.offsets", f"{cluster.dir}/back.offsets"))
    worker = Program(cluster, "connect", *JAVA, "org.apache.kafka.connect.cli.ConnectStandalone", settings)
    probe = ["curl", "-sf", "-o", os.devnull, f"http://{addresses['localhost:8083']}/health"]
    worker.wait("it serves", lambda: subprocess.run(probe, check=False).returncode == 0)
    script = f'set -eo pipefail; millrace() {{ "{BINARY}" "$@"; }}\n' + block("sh")
    need_programs_in(script)
    done = subprocess.run(["bash", "-c", script], check=False, env=clean_environment(), capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    expected = records(cluster)
    assert len(expected) == 15
    worker.wait("it copies", lambda: len(records(kafka)) >= len(expected))
    assert records(kafka) == expected


@pytest.mark.soak(only=True)
def test_streams_and_a_plain_group_move_in_the_middle_of_their_work(kafka, make_cluster):
    cluster = start_cluster(make_cluster, 1, ACLS)
    applications = Applications(kafka, cluster)
    applications.work_at_kafka(seconds=12)
    mirror(cluster, "promote", *QUIET)
    applications.finish_at_millrace()
