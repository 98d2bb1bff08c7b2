"""Compaction as clients see it, on one node and on three."""

import time

import pytest
from commands import shown
from commands import run as command
from compacted import PROMPT, WHOLE_LOG, latest, read, versions, wait_for, write
from confluent_kafka.admin import AdminClient
from timing import wait

COMPACT = {"cleanup.policy": "compact", **WHOLE_LOG}


@pytest.fixture
def broker(make_broker):
    return make_broker(settings=PROMPT)


def create(broker, topic, settings):
    configs = [word for name, value in settings.items() for word in ("--config", f"{name}={value}")]
    command(broker, "topic", "create", topic, "--partitions", 1, *configs)


def cleaned(broker, name):
    """Returns once the cleaner has looked at all partitions again, by having it clean a new one."""
    create(broker, name, COMPACT)
    wait_for(broker, name, latest(write(broker, name, versions(20))))


def test_the_latest_record_of_each_key_is_kept_in_every_codec(broker):
    written = {}
    for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
        create(broker, codec, COMPACT)
        written[codec] = write(broker, codec, [(b"once", b"1"), *versions(503)], **{"compression.type": codec})
    for codec, records in written.items():
        wait_for(broker, codec, latest(records))


def write_one_large_batch(broker, codec, mib):
    """Every tenth record is replaced within the batch, and the last is a tombstone."""
    create(broker, codec, COMPACT)
    records = [(b"key-%d" % (n % 10 and n), b"%08d" % n * 1_250) for n in range(mib * 100)] + [(b"gone", None)]
    sizes = dict.fromkeys(("batch.size", "message.max.bytes"), 100 << 20)
    conf = {"compression.type": codec, "batch.num.messages": len(records), "linger.ms": 30_000, **sizes}
    return write(broker, codec, records, **conf)


def test_a_batch_that_is_too_large_to_keep_decompressed_is_cleaned_in_every_codec(broker):
    written = {codec: write_one_large_batch(broker, codec, 6) for codec in ("gzip", "snappy", "lz4", "zstd")}
    for codec, records in written.items():
        wait_for(broker, codec, latest(records))


def test_the_cleaner_does_not_hold_all_that_a_batch_decompresses_to(make_broker):
    broker = make_broker(settings={**PROMPT, "cores": 1, "memory": "64MiB"})
    cleaned(broker, "first")
    before_mib = broker.rss_mib()
    kept = latest(write_one_large_batch(broker, "zstd", 80))
    # librdkafka's own frame does not state its length, so it guesses, and would give up at its default limit.
    wait_for(broker, "zstd", kept, **{"receive.message.max.bytes": 1 << 30})
    assert broker.peak_mib() - before_mib < 64
    assert read(broker, "zstd") == kept


def test_policy_and_settings_change_while_the_broker_runs(make_broker):
    broker = make_broker(settings={**PROMPT, "cores": 1})
    create(broker, "t", WHOLE_LOG)
    written = write(broker, "t", [(None, b"no key"), *versions(300), (b"key-1", None)])
    cleaned(broker, "first")
    assert read(broker, "t") == written, "its policy is delete"

    command(broker, "config", "set", "broker", 0, "log.cleaner.enable=false")
    command(broker, "config", "set", "topic", "t", "cleanup.policy=compact,delete")
    time.sleep(0.5)
    assert read(broker, "t") == written, "the cleaner is off"

    command(broker, "config", "set", "broker", 0, "log.cleaner.enable=true", "log.cleaner.min.compaction.lag.ms=3600000")
    cleaned_later = {entry["name"]: entry for entry in shown(broker, "config", "get", "topic", "t")}["min.compaction.lag.ms"]
    assert (cleaned_later["value"], cleaned_later["source"]) == ("3600000", "dynamic")
    time.sleep(0.5)
    assert read(broker, "t") == written, "the records are too young"

    command(broker, "config", "unset", "broker", 0, "log.cleaner.min.compaction.lag.ms")
    wait_for(broker, "t", latest(written))
    wait("a warning", lambda: "records without a key" in broker.log_text())

    command(broker, "config", "set", "topic", "t", "cleanup.policy=delete")
    later = write(broker, "t", versions(100, first=1000))
    cleaned(broker, "second")
    assert read(broker, "t") == latest(written) + later


def test_nothing_is_cleaned_while_a_setting_of_the_cleaner_is_mistyped(make_broker, tmp_path):
    (tmp_path / "server.properties").write_text("log.cleaner.min.compaction.lag.ms=a week\n")
    broker = make_broker(args=["--config", str(tmp_path / "server.properties")], settings=PROMPT)
    create(broker, "t", COMPACT)
    written = write(broker, "t", versions(300))
    # Many rounds of the cleaner.
    time.sleep(1.5)
    assert read(broker, "t") == written
    assert "no log is compacted" in broker.log_text()


def test_a_tombstone_stays_for_its_retention(broker):
    written = {}
    for topic, retention in (("kept", 3_600_000), ("removed", 100)):
        create(broker, topic, {**COMPACT, "delete.retention.ms": retention})
        written[topic] = write(broker, topic, [*versions(100), (b"key-1", None), (b"last", b"1")])
    wait_for(broker, "removed", latest(written["removed"], tombstones=False))
    wait_for(broker, "kept", latest(written["kept"]))


def test_nothing_is_lost_when_the_broker_is_killed_while_it_cleans(make_broker):
    # At this rate a pass takes longer than the broker lives.
    broker = make_broker(settings={**PROMPT, "log.cleaner.io.max.bytes.per.second": 500_000})
    create(broker, "t", COMPACT)
    written = []
    for life in range(3):
        written += write(broker, "t", versions(1000, keys=300, first=life * 1000))
        time.sleep(0.3 * (life + 1))
        broker.kill()
        broker.start()
        assert set(latest(written)) <= set(read(broker, "t")) <= set(written)
    command(broker, "config", "set", "broker", 0, "log.cleaner.io.max.bytes.per.second=1e12")
    wait_for(broker, "t", latest(written))


def check_each_replica(cluster, topic, expected):
    """Makes each node the leader in turn, to see what it holds."""
    for node in cluster.nodes:
        others = [other.number for other in cluster.nodes if other is not node]
        cluster.reassign(topic, {0: [node.number, *others]})
        cluster.wait_in_sync(topic)
        cluster.wait(f"node {node.number} leads", lambda n=node.number: cluster.partitions(topic)[0].leader == n)
        wait_for(cluster, topic, expected)


def take_down(cluster, node):
    """Kills a node, and waits until no other lists it: kafka-python's admin client may pick any listed broker."""

    def lists_it(other):
        admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{other.port}", "log_level": 0})
        return node.number in admin.list_topics(timeout=20).brokers

    node.kill()
    cluster.wait("it is not listed", lambda: not any(lists_it(other) for other in cluster.nodes if other is not node), 60)


@pytest.fixture
def cluster(make_cluster):
    return make_cluster(settings={**PROMPT, "leader.imbalance.check.interval.seconds": 1})


@pytest.mark.soak(only=True)
def test_a_replica_that_is_away_does_not_bring_a_deleted_key_back(cluster):
    cluster.create("t", 1, **COMPACT, **{"delete.retention.ms": 100})
    written = write(cluster, "t", [(b"deleted", b"old"), *versions(100)])
    away = cluster.node(cluster.partitions("t")[0].leader)
    away.kill()
    written += write(cluster, "t", [(b"deleted", None), *versions(100, first=100)])
    wait_for(cluster, "t", latest(written))
    # Many times the tombstone's retention, and two reports of the follower.
    time.sleep(2.5)
    assert read(cluster, "t") == latest(written), "the tombstone waits for the replica"
    away.launch().wait_ready()
    check_each_replica(cluster, "t", latest(written, tombstones=False))


def test_a_new_replica_of_a_quiet_partition_does_not_hold_tombstones_back(cluster):
    cluster.create("t", 1, 2, **COMPACT, **{"delete.retention.ms": 2000})
    holders = cluster.partitions("t")[0].replicas
    new = cluster.node(6 - sum(holders))
    take_down(cluster, new)
    # Assigned before anything is cleaned, so that the tombstone waits for it.
    cluster.reassign("t", {0: [*holders, new.number]})
    written = write(cluster, "t", [*versions(20), (b"key-1", None), (b"last", b"1")])
    wait_for(cluster, "t", latest(written))
    cluster.wait("both have cleaned", lambda: all("cleaned_to=22" in cluster.node(n).log_text() for n in holders))
    # It gets everything in its active segment, and has no reason of its own to clean that.
    command(cluster, "config", "unset", "topic", "t", "max.compaction.lag.ms")
    new.launch().wait_ready()
    wait_for(cluster, "t", latest(written, tombstones=False))


def test_a_replica_that_was_removed_and_added_while_it_was_away_is_copied_again(cluster):
    cluster.create("t", 1, **COMPACT, **{"delete.retention.ms": 100})
    written = write(cluster, "t", [(b"deleted", b"old"), *versions(100)])
    away, others = cluster.node(3), [1, 2]
    take_down(cluster, away)
    cluster.reassign("t", {0: others})
    written += write(cluster, "t", [(b"deleted", None), *versions(100, first=100)])
    expected = latest(written, tombstones=False)
    wait_for(cluster, "t", expected)
    cluster.reassign("t", {0: [3, *others]})
    away.launch().wait_ready()
    cluster.wait_in_sync("t")
    cluster.wait("it leads", lambda: cluster.partitions("t")[0].leader == 3)
    assert read(cluster, "t") == expected
