"""Data folders of released builds in frozen/: what freeze.py and the tests that open them share."""

import contextlib
import hashlib
import json
import os
import pathlib
import re
import shutil
import signal
import tarfile
import time

import pytest
from confluent_kafka import Consumer, KafkaError, TopicPartition
from conftest import BINARY, ROOT, clean_environment

FROZEN = ROOT / "tests/upgrades/frozen"
# Beside the data folders in an archive: what the build that wrote them had acknowledged.
EXPECTED = "expected.json"
# Beside them, too: the memory journals. A data folder names its own by an absolute path, which here
# leads through the broker's working directory, so that an archive can be unpacked anywhere.
MEMORY = "memory"
MEMORY_JOURNAL_DIR = f"/proc/self/cwd/{MEMORY}"

# The last release, its build, and the feature levels that it and this build give a new cluster.
RELEASE = (ROOT / "tests/upgrades/upgrade-from").read_text().strip()
PREVIOUS = os.environ.get("MILLRACE_TEST_PREVIOUS")
needs_previous = pytest.mark.runs("release")
PREVIOUS_LEVEL = 24
NEWEST_LEVEL = int(re.search(r"FEATURE_LEVELS: .* = \(\d+, (\d+)\)", (ROOT / "cluster/src/metadata/mod.rs").read_text())[1])
# No build founds a cluster below its own level, so tests of the raise from lower levels begin with these archives.
ONE_NODE_AT_LEVEL_2 = "2f02460-one-node.tar.xz"
THREE_NODES_AT_LEVEL_2 = "2f02460-three-nodes.tar.xz"
THREE_NODES_AT_LEVEL_8 = "346af391-three-nodes.tar.xz"
ONE_NODE_AT_LEVEL_12 = "751083c9-one-node.tar.xz"
THREE_NODES_AT_LEVEL_12 = "751083c9-three-nodes.tar.xz"
THREE_NODES_AT_LEVEL_17 = "7b9334e0-three-nodes.tar.xz"
THREE_NODES_AT_LEVEL_19 = "1e3c1245-three-nodes.tar.xz"

FAKETIME = next(iter(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")), None)
needs_faketime = pytest.mark.skipif(FAKETIME is None, reason="needs libfaketime")

SETTINGS = {
    # Batches of more than a 16th of it go straight to their segments, as pending extents.
    "journal.bytes": 4 << 20,
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 2,
    "share.coordinator.state.topic.num.partitions": 2,
    # The groups have been empty since the folders were made.
    "offsets.retention.minutes": 2**31 - 1,
    # A partition that changes cores leaves the journal.
    "auto.core.rebalance.enable": "false",
}
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
OPEN_TO_ALL = {**SETTINGS, **AUTHORIZER, "super.users": "User:ANONYMOUS"}
PASSWORDS = {"admin": "password of admin", "alice": "password of alice", "bob": "password of bob"}
# Restore points stay for a day. Few are taken unless `backup now` asks for them.
KEPT_POINTS = {**SETTINGS, "remote.storage.backup.retention.ms": 86_400_000, "remote.storage.upload.interval.ms": 3_600_000}


def clock_at(time_s):
    """The environment of a process whose clock starts at that time."""
    clock = {"LD_PRELOAD": str(FAKETIME), "FAKETIME": f"{time_s - time.time():+.0f}", "DONT_FAKE_MONOTONIC": "1"}
    return clean_environment() | clock


def digest(key, value, headers, timestamp):
    """Stands for a record, which may be large."""
    return hashlib.sha256(repr((key, value, headers or [], timestamp)).encode()).hexdigest()[:16]


def read(conf, names):
    """All records of partitions named TOPIC/NUMBER, as `{name: [[offset, digest], …]}`."""
    consumer = Consumer({**conf, "group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True,
                         "check.crcs": True, "topic.metadata.refresh.interval.ms": 1_000})
    try:
        consumer.assign([partition(name, offset=-2) for name in names])
        found, unfinished = {name: [] for name in names}, set(names)
        while unfinished:
            message = consumer.poll(60)
            assert message is not None, f"no end of {sorted(unfinished)}"
            name = f"{message.topic()}/{message.partition()}"
            if message.error():
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                unfinished.discard(name)
            else:
                record = digest(message.key(), message.value(), message.headers(), message.timestamp()[1])
                found[name].append([message.offset(), record])
        return found
    finally:
        consumer.close()


def partition(name, **fields):
    topic, number = name.split("/")
    return TopicPartition(topic, int(number), **fields)


def expected_in(name):
    """What the folders of an archive should hold."""
    with tarfile.open(FROZEN / name) as archive:
        return json.load(archive.extractfile(EXPECTED))


def unpack(name, to, rebooted=False):
    """Returns what the folders should hold. They look as after a reboot, or as after the death of
    the process alone. Then the first start must have `to` as its working directory."""
    with tarfile.open(FROZEN / name) as archive:
        archive.extractall(to, filter="data")
    boot_id = pathlib.Path("/proc/sys/kernel/random/boot_id").read_text()
    for path in to.glob("*/millrace.boot"):
        _, rest = path.read_text().split("\n", 1)
        path.write_text(("00000000-0000-4000-8000-000000000000\n" if rebooted else boot_id) + rest)
    expected = expected_in(name)
    if rebooted:
        shutil.rmtree(to / MEMORY, ignore_errors=True)
        for partition_name, count in expected.get("only_in_memory", {}).items():
            del expected["records"][partition_name][-count:]
    return expected


def open_broker(make_broker, name, to, rebooted=False, settings=OPEN_TO_ALL, **options):
    """Returns a broker on the folder of one node, and what it should hold."""
    expected = unpack(name, to, rebooted)
    # The killed broker would leave its memory journals in /dev/shm.
    settings = {**settings, "memory.journal.dir": to}
    return make_broker(data_dir=str(to / "0"), settings=settings, cwd=to, **options), expected


def open_cluster(make_cluster, name, rebooted=False, settings=None, binary=BINARY):
    """Returns a cluster on the folders of three nodes, and what it should hold."""
    cluster = make_cluster(settings={**SETTINGS, **(settings or {})}, racks=True, start=False)
    return cluster, start_on_folders(cluster, name, rebooted, binary)


def start_on_folders(cluster, name, rebooted=False, binary=BINARY):
    """Starts a cluster that has `SETTINGS` and racks on the folders of three nodes. Returns what it should hold."""
    expected = unpack(name, cluster.dir, rebooted)
    for node in cluster.nodes:
        node.binary, node.settings["memory.journal.dir"] = binary, cluster.dir
    with contextlib.chdir(cluster.dir):
        cluster.start_all()
    for topic in [*expected["topics"], "__consumer_offsets"]:
        cluster.wait_in_sync(topic)
    return expected


def replace_build(node, binary):
    """Stops a node cleanly, and starts another build on its folder."""
    node.signal(signal.SIGTERM)
    assert node.process.wait(60) == 0, node.log_text()
    node.binary = binary
    node.launch().wait_ready()
