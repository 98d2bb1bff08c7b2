"""Makes the files of frozen/ with a released build. Files that exist never change: a release adds its own.

    git worktree add ../release COMMIT && (cd ../release && cargo build)
    MILLRACE_TEST_BINARY=../release/target/debug/millrace \\
      target/test-tools/venv/bin/python tests/compat/freeze.py COMMIT one-node three-nodes interface

writes COMMIT-one-node.tar.xz, COMMIT-three-nodes.tar.xz and COMMIT-interface.txt. The tests find them
by these names. A build of feature level 1 can make `three-nodes` only.
"""

import argparse
import json
import pathlib
import re
import subprocess
import tarfile
import tempfile
import time

import interface
from cluster import Cluster
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from conftest import BINARY, Broker
from frozen_folders import AUTHORIZER, EXPECTED, FROZEN, PASSWORDS, SETTINGS, digest, partition

# Kinds of journal records, and the byte of a batch's header that has the kind (engine/src/format/batch.rs).
BATCH, LOG_START, TRUNCATE, RESTART, PENDING_EXTENT = 1, 3, 4, 5, 6
KIND_AT = 108
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]


class Writer:
    """Writes to a broker or a cluster, and notes what is acknowledged."""

    def __init__(self, served):
        self.conf = {"bootstrap.servers": served.bootstrap, "topic.metadata.refresh.interval.ms": 500, "log_level": 0}
        # `none`: otherwise librdkafka may return to the bootstrap addresses and send a request twice.
        self.admin = AdminClient({**self.conf, "metadata.recovery.strategy": "none"})
        self.expected = {"topics": {}, "records": {}, "offsets": {}}
        self.count = 0

    def create(self, topic, replicas, config=None):
        """`replicas` has a list of nodes for each partition. Records of the topic never expire."""
        config = {"retention.ms": "-1", **(config or {})}
        self.admin.create_topics([NewTopic(topic, len(replicas), replica_assignment=replicas, config=config)])[topic].result(60)
        self.expected["topics"][topic] = {"replicas": replicas, "settings": config}
        self.expected["records"] |= {f"{topic}/{number}": [] for number in range(len(replicas))}

    def produce(self, name, count, size=20, keyed=True, conf=None):
        """Writes records, of which some have headers, some no value, and some a key that came before."""
        producer, to = Producer({**self.conf, "enable.idempotence": True, **(conf or {})}), partition(name)
        outcomes = []
        for _ in range(count):
            self.count += 1
            n = self.count
            key = f"key {n % 7}".encode() if keyed else None
            value = None if keyed and n % 11 == 0 else f"value {n} ".encode().ljust(size, b".")
            headers = [("header", b"\xff\x00"), ("empty", None)] if n % 3 == 0 else []
            timestamp = 1_700_000_000_000 + n
            record = digest(key, value, headers, timestamp)
            producer.produce(to.topic, value, key, to.partition, timestamp=timestamp, headers=headers,
                             on_delivery=lambda error, m, record=record: outcomes.append((error, m.offset(), record)))
        assert producer.flush(60) == 0 and all(not error and offset is not None for error, offset, _ in outcomes), outcomes
        self.expected["records"][name] += sorted([offset, record] for _, offset, record in outcomes)

    def trim(self, name, before):
        for done in self.admin.delete_records([partition(name, offset=before)]).values():
            done.result(60)
        self.expected["records"][name] = [r for r in self.expected["records"][name] if r[0] >= before]

    def commit(self, group, offsets, metadata="note", times=1):
        consumer = Consumer({**self.conf, "group.id": group})
        for _ in range(times):
            asked = [partition(name, offset=offset, metadata=metadata) for name, offset in offsets.items()]
            assert not any(done.error for done in consumer.commit(offsets=asked, asynchronous=False))
        consumer.close()
        self.expected["offsets"].setdefault(group, {}).update({name: [o, metadata] for name, o in offsets.items()})


def journal_kinds(folder):
    journals = [path.read_bytes() for path in pathlib.Path(folder, "journal").rglob("*") if path.is_file()]
    return {data[found.start() + KIND_AT] for data in journals for found in re.finditer(b"MRB1", data)}


def pack(path, folders, expected):
    """Writes an archive of the data folders, each under the id of its node."""

    def anonymous(member):
        member.uid, member.gid, member.uname, member.gname, member.mtime = 0, 0, "", "", 0
        return member

    with tempfile.NamedTemporaryFile("w") as file, tarfile.open(path, "x:xz") as archive:
        json.dump(expected, file)
        file.flush()
        archive.add(file.name, EXPECTED, filter=anonymous)
        for node, folder in folders.items():
            archive.add(folder, str(node), filter=anonymous)


def one_node(path):
    """Two shards. Users, ACLs, a quota, a snapshot of groups, and journals with pending extents."""
    broker = Broker(settings={**SETTINGS, **AUTHORIZER, "super.users": "User:ANONYMOUS"}).start()

    def command(line, stdin=None):
        subprocess.run([BINARY, *line.split(), "--bootstrap", broker.bootstrap], input=stdin, text=True, check=True)

    try:
        writer = Writer(broker)
        writer.create("orders", [[0], [0]], {"segment.bytes": "16384"})
        writer.create("compacted", [[0]])
        writer.create("large", [[0], [0]])
        writer.create("deleted", [[0]])
        writer.produce("deleted/0", 5)
        command("topic delete deleted")
        del writer.expected["topics"]["deleted"], writer.expected["records"]["deleted/0"]
        for user, password in PASSWORDS.items():
            command(f"user add {user} --mechanism SCRAM-SHA-{512 if user == 'bob' else 256}", password + "\n")
        command("acl add --user alice --topic ord* --operation read,write")
        command("acl add --user bob --topic orders --operation all")
        command("acl add --user bob --topic orders --operation write --deny")
        command("quota set --user alice --produce 10MiB")
        command("config set broker 0 slow.request.log.ms=12345")
        for codec in CODECS * 2:
            writer.produce("orders/0", 30, size=400, conf={"compression.type": codec})
        # More than the 16 MiB at which a partition of the groups' log is replaced by a snapshot.
        writer.commit("billing", {"compacted/0": 1})
        writer.commit("billing", dict.fromkeys(["orders/0", "orders/1", "large/0", "large/1"], 7), "m" * 4000, times=1100)
        writer.commit("billing", {"orders/0": 120})
        described = subprocess.check_output([BINARY, "topic", "describe", "__consumer_offsets", "--output", "json",
                                             "--bootstrap", broker.bootstrap])
        assert any(p["start_offset"] for p in json.loads(described)["partitions"]), "there is no snapshot of groups"

        # All of that is in segments now, and what follows only in the journals.
        assert broker.stop() == 0
        broker.start()
        member = Consumer({**writer.conf, "group.id": "members", "client.id": "member", "enable.auto.commit": False,
                           "session.timeout.ms": 300_000})
        member.subscribe(["orders"])
        while not member.assignment():
            member.poll(0.1)
        writer.commit("reports", {"orders/0": 55, "orders/1": 3})
        writer.trim("orders/0", 45)
        for codec in CODECS:
            writer.produce("orders/1", 10, conf={"compression.type": codec})
        # A compacted topic refuses records without a key, but keeps those from before it was one.
        writer.produce("compacted/0", 10, keyed=False)
        command("config set topic compacted cleanup.policy=compact")
        writer.expected["topics"]["compacted"]["settings"]["cleanup.policy"] = "compact"
        writer.produce("compacted/0", 20)
        for name in ["large/0", "large/1"]:
            writer.produce(name, 2)
            writer.produce(name, 1, size=300_000, keyed=False)
        broker.kill()
        assert journal_kinds(broker.data_dir) >= {BATCH, LOG_START, PENDING_EXTENT}
        pack(path, {0: broker.data_dir}, writer.expected)
    finally:
        broker.cleanup()


def three_nodes(path):
    """Node 1 has just truncated one log and emptied another, to follow the leaders that replaced it."""
    # A slow node is not fenced, which would change who leads.
    cluster = Cluster(settings={**SETTINGS, "broker.session.timeout.ms": 8_000}, racks=True)
    first, *others = cluster.nodes
    try:
        writer = Writer(cluster)
        writer.create("orders", [[1, 2, 3], [2, 3, 1], [3, 1, 2]])
        writer.create("diverged", [[1, 2, 3]])
        writer.create("trimmed", [[1, 2, 3]])
        for name in writer.expected["records"]:
            writer.produce(name, 20)
        writer.commit("billing", {"orders/0": 5, "orders/1": 6, "orders/2": 7})

        lonely = Producer({"bootstrap.servers": f"127.0.0.1:{first.port}", "acks": 1, "log_level": 0})
        lonely.list_topics("diverged", timeout=60)
        for node in others:
            node.kill()
        for _ in range(5):
            lonely.produce("diverged", b"only node 1 has this", partition=0)
        assert lonely.flush(60) == 0
        # With acks=1 the response may come before the flush.
        time.sleep(1)
        first.kill()
        for node in others:
            node.launch()
        for node in others:
            node.wait_ready()
        cluster.wait("others lead", lambda: all(p.leader in (2, 3) and 1 not in p.isrs
                                                for t in writer.expected["topics"] for p in cluster.partitions(t).values()), 60)
        for name in writer.expected["records"]:
            writer.produce(name, 10)
        writer.produce("trimmed/0", 10)
        writer.trim("trimmed/0", 30)

        first.launch().wait_ready()
        for topic in [*writer.expected["topics"], "__consumer_offsets"]:
            cluster.wait_in_sync(topic)
        writer.commit("billing", {"orders/0": 25})
        writer.produce("diverged/0", 3)
        writer.produce("orders/1", 1, size=300_000, keyed=False)
        for node in cluster.nodes:
            node.process.kill()
        for node in cluster.nodes:
            node.process.wait(30)
        assert journal_kinds(first.folder) >= {BATCH, TRUNCATE, RESTART}
        pack(path, {node.number: node.folder for node in cluster.nodes}, writer.expected)
    finally:
        cluster.cleanup()


def listing(path):
    sections = ["\n".join([f"[{name}]", *sorted(part())]) for name, part in interface.PARTS.items()]
    with open(path, "x") as file:
        file.write("\n\n".join(sections) + "\n")


MAKERS = {"one-node": (one_node, "tar.xz"), "three-nodes": (three_nodes, "tar.xz"), "interface": (listing, "txt")}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit")
    parser.add_argument("parts", nargs="+", choices=MAKERS)
    arguments = parser.parse_args()
    for part in arguments.parts:
        make, suffix = MAKERS[part]
        make(FROZEN / f"{arguments.commit}-{part}.{suffix}")
