"""Makes the files of frozen/ with a released build. Files that exist never change: a release adds its own.

    git worktree add ../release COMMIT && (cd ../release && cargo build)
    MILLRACE_TEST_BINARY=$PWD/../release/target/debug/millrace \\
      target/test-tools/venv/bin/python tests/clients/helpers/freeze.py COMMIT \\
      one-node three-nodes pins tiered points mirror stages interface

writes COMMIT-interface.txt, and COMMIT-PART.tar.xz for each other part. The tests find them by these names. The build
must have feature level 8 or above, 11 for `mirror`, 12 for `tiered`, 15 for `pins`, 16 for `points`, and 17 for
`stages` and `interface`.
"""

import argparse
import contextlib
import json
import pathlib
import re
import signal
import subprocess
import tarfile
import tempfile
import time

import compacted
import frozen_coordinators
import frozen_interface
import moving
from cluster import Cluster
from commands import run, shown
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from conftest import BINARY, PORTS_OF_NODE, Broker, suspend
from frozen_folders import EXPECTED, FROZEN, KEPT_POINTS, MEMORY, MEMORY_JOURNAL_DIR, OPEN_TO_ALL, PASSWORDS, SETTINGS
from frozen_folders import digest, partition, read
from tiering import PAUSED, REMOTE_ONLY, TIERED, Store, Topic
from transaction_requests import ABORT, COMMIT, OK, Client, batch, wait
from transaction_requests import Writer as TransactionalWriter

# Kinds of journal records, and the byte of a batch's header that has the kind (engine/src/format/batch.rs).
BATCH, LOG_START, TRUNCATE, RESTART, PENDING_EXTENT = 1, 3, 4, 5, 6
KIND_AT = 108
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
WHILE_WRITING = {"log.cleaner.backoff.ms": 50, "log.scrubber.interval.ms": 1_000, "memory.journal.dir": MEMORY_JOURNAL_DIR}


class Writer:
    """Writes to a broker or a cluster, and notes what is acknowledged."""

    def __init__(self, served):
        self.served, self.client = served, Client(served.bootstrap)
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

    def command(self, line, stdin=None):
        command = [BINARY, *line.split(), "--bootstrap", self.served.bootstrap]
        subprocess.run(command, input=stdin, text=True, check=True)

    def set_defaults(self):
        self.command("config set broker default log.message.timestamp.after.max.ms=7654321")
        self.expected["defaults"] = {"log.message.timestamp.after.max.ms": "7654321"}

    def fill_cleaned(self, replicas):
        """A log that is cleaned to its end, so that later passes remove nothing. It had records without a key,
        tombstones, and a committed and an aborted transaction."""
        self.create("compacted", [replicas], {"segment.bytes": "16384", "delete.retention.ms": str(10**15)})
        # A compacted topic refuses records without a key, but keeps those from before it was one.
        self.produce("compacted/0", 10, keyed=False)
        self.produce("compacted/0", 60, size=400, conf={"compression.type": "lz4", "batch.num.messages": 10})
        producer = TransactionalWriter(self.client, 2, "of-compacted").started()
        for outcome in (COMMIT, ABORT):
            assert (producer.write("compacted", 0, f"committed: {outcome}"), producer.end(outcome)) == (OK, OK)
        self.client.wait_until_stable("compacted")
        # The last record is a tombstone, and shares its batch with one that is replaced.
        compacted.write(self.served, "compacted", [(b"deleted", b"value"), (b"deleted", None)], **{"linger.ms": 100})
        kept = compacted.latest(compacted.read(self.served, "compacted"))
        records = read(self.conf, ["compacted/0"])["compacted/0"]
        self.command("config set topic compacted cleanup.policy=compact max.compaction.lag.ms=200")
        self.expected["topics"]["compacted"]["settings"]["cleanup.policy"] = "compact"
        compacted.wait_for(self.served, "compacted", kept, **{"isolation.level": "read_uncommitted"})
        self.expected["records"]["compacted/0"] = [r for r in records if r[0] in {offset for offset, *_ in kept}]

    def stage(self, name, broker):
        """Pauses a broker while the last record of a `memory` topic is in its memory journal alone."""
        to, offset = partition(name), len(self.expected["records"][name])
        while True:
            value = f"staged record {offset}."
            records = batch([value])
            assert self.client.produce(to.topic, to.partition, records) == OK
            suspend(broker.process)
            # Bytes 27 to 34 of a Kafka batch are its first timestamp.
            self.expected["records"][name].append([offset, digest(b"key", value.encode(), [], int.from_bytes(records[27:35]))])
            # A write that was submitted before the pause still reaches the journal.
            time.sleep(1)
            if not any(value.encode() in data for data in journals(broker.data_dir)):
                self.expected["only_in_memory"] = {name: 1}
                return
            broker.process.send_signal(signal.SIGCONT)
            offset += 1


def journals(folder):
    return [path.read_bytes() for path in pathlib.Path(folder, "journal").rglob("*") if path.is_file()]


def journal_kinds(folder):
    return {data[found.start() + KIND_AT] for data in journals(folder) for found in re.finditer(b"MRB1", data)}


def check_cleaned(folder, expected):
    """Each replica must have finished its pass, because any of them may lead after the next start."""
    dumped = subprocess.check_output([BINARY, "log", "dump", "compacted-0", "--data-dir", folder], text=True)
    count = sum(found["records"] for found in map(json.loads, dumped.splitlines()) if found["kind"] == "records")
    assert count == len(expected["records"]["compacted/0"]), dumped
    assert list(pathlib.Path(folder).glob("scrubber-*.json")), "the scrubber has not run"


def pack(path, folders, expected):
    """Writes an archive of the data folders, each under the id of its node, and of their memory journals."""

    def anonymous(member):
        member.uid, member.gid, member.uname, member.gname, member.mtime = 0, 0, "", "", 0
        return member

    with tempfile.NamedTemporaryFile("w") as file, tarfile.open(path, "x:xz") as archive:
        json.dump(expected, file)
        file.flush()
        archive.add(file.name, EXPECTED, filter=anonymous)
        assert any(pathlib.Path(MEMORY).iterdir()), "there is no memory journal"
        archive.add(MEMORY, filter=anonymous)
        for node, folder in folders.items():
            archive.add(folder, str(node), filter=anonymous)


def one_node(path):
    """Two shards. Users, ACLs, a quota, a snapshot of groups, journals with pending extents, and a record that only
    a memory journal has."""
    broker = Broker(settings={**OPEN_TO_ALL, **WHILE_WRITING}).start()
    try:
        writer = Writer(broker)
        command = writer.command
        writer.create("orders", [[0], [0]], {"segment.bytes": "16384"})
        writer.fill_cleaned([0])
        writer.create("ticks", [[0]], {"durability": "memory"})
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
        writer.set_defaults()
        frozen_coordinators.create_topics(writer, [0])
        frozen_coordinators.write_transactions(broker, "early")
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
        writer.expected["coordinators"] = frozen_coordinators.write(broker)
        writer.produce("ticks/0", 20)
        for name in ["large/0", "large/1"]:
            writer.produce(name, 2)
            writer.produce(name, 1, size=300_000, keyed=False)
        writer.client.close()
        writer.stage("ticks/0", broker)
        broker.kill()
        check_cleaned(broker.data_dir, writer.expected)
        assert journal_kinds(broker.data_dir) >= {BATCH, LOG_START, PENDING_EXTENT}
        pack(path, {0: broker.data_dir}, writer.expected)
    finally:
        broker.cleanup()


def three_nodes(path):
    """Node 1 has just truncated one log and emptied another, to follow the leaders that replaced it."""
    # A slow node is not fenced, which would change who leads.
    cluster = Cluster(settings={**SETTINGS, **WHILE_WRITING, "broker.session.timeout.ms": 8_000}, racks=True)
    first, *others = cluster.nodes
    try:
        writer = Writer(cluster)
        writer.create("orders", [[1, 2, 3], [2, 3, 1], [3, 1, 2]])
        writer.create("diverged", [[1, 2, 3]])
        writer.create("trimmed", [[1, 2, 3]])
        writer.create("ticks", [[2, 3, 1]], {"durability": "memory"})
        plain = list(writer.expected["records"])
        for name in plain:
            writer.produce(name, 20)
        writer.fill_cleaned([3, 1, 2])
        writer.set_defaults()
        frozen_coordinators.create_topics(writer, [1, 2, 3])
        frozen_coordinators.write_transactions(cluster, "early")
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
        for name in plain:
            writer.produce(name, 10)
        writer.produce("trimmed/0", 10)
        writer.trim("trimmed/0", 30)

        first.launch().wait_ready()
        for topic in [*writer.expected["topics"], "__consumer_offsets"]:
            cluster.wait_in_sync(topic)
        cluster.wait_in_sync("__transaction_state")
        writer.produce("ticks/0", 3)
        writer.expected["coordinators"] = frozen_coordinators.write(cluster)
        cluster.wait_in_sync("__share_group_state")
        writer.commit("billing", {"orders/0": 25})
        writer.produce("diverged/0", 3)
        writer.produce("orders/1", 1, size=300_000, keyed=False)
        for node in cluster.nodes:
            node.process.kill()
        for node in cluster.nodes:
            node.process.wait(30)
            check_cleaned(node.folder, writer.expected)
        assert journal_kinds(first.folder) >= {BATCH, TRUNCATE, RESTART}
        pack(path, {node.number: node.folder for node in cluster.nodes}, writer.expected)
    finally:
        cluster.cleanup()


def pins(path):
    """Three shards. One is reserved for a topic, and a partition was moved to another by a command."""
    broker = Broker(settings={**SETTINGS, **WHILE_WRITING, "cores": 3}).start()
    try:
        writer = Writer(broker)
        writer.create("orders", [[0], [0]])
        writer.create("ticks", [[0]], {"durability": "memory"})
        for change in ("pin ticks", "move orders-0 --to 0", "move orders-0 --to 1"):
            writer.command(f"core {change}")
            for name in writer.expected["records"]:
                writer.produce(name, 5)
        broker.kill()
        pack(path, {0: broker.data_dir}, writer.expected)
    finally:
        broker.cleanup()


def tiered(path):
    """One node and its store: a page, objects with all codecs and with transactions, a start inside a batch, records
    in both tiers and on the disk alone, and backups of the metadata, a group's offsets and a compacted topic."""
    store = Store(pathlib.Path("store").resolve())
    broker = Broker(settings=store.settings({**SETTINGS, **WHILE_WRITING})).start()
    try:
        writer = Writer(broker)
        writer.create("history", [[0]], TIERED | {"durability": "memory"})
        writer.create("state", [[0]], {"cleanup.policy": "compact", "min.compaction.lag.ms": str(10**15)})
        topic = Topic(broker, "history")
        writer.produce("state/0", 20)
        for codec in CODECS * 2:
            writer.produce("history/0", 10, conf={"compression.type": codec, "linger.ms": 100})
            topic.wait_uploaded()
        producer = TransactionalWriter(writer.client, 2, "of-history").started()
        for outcome in (ABORT, COMMIT):
            assert (producer.write("history", 0, f"committed: {outcome}"), producer.end(outcome)) == (OK, OK)
        writer.client.wait_until_stable("history")
        writer.expected["records"] |= read(writer.conf, ["history/0"])
        topic.release()
        writer.trim("history/0", 15)
        writer.produce("history/0", 10)
        topic.wait_uploaded()
        topic.configure(PAUSED)
        writer.commit("billing", {"history/0": 55})
        writer.expected["uploaded"] = {name: list(records) for name, records in writer.expected["records"].items()}
        writer.produce("history/0", 10)
        wait("the compacted topic is backed up", lambda: store.objects(Topic(broker, "state")))
        # Both backups then have all of this.
        time.sleep(2)
        broker.kill()
        pack(path, {0: broker.data_dir, "store": store.folder}, writer.expected)
    finally:
        broker.cleanup()


def points(path):
    """One node and a store that keeps restore points. `point` in the expectations describes one of them. After it a
    topic is deleted and restored under another name, a log is trimmed, and records and a group's offset follow."""
    store = Store(pathlib.Path("store").resolve())
    broker = Broker(settings=store.settings({**KEPT_POINTS, **WHILE_WRITING, "remote.storage.backup.interval.ms": 1_000})).start()
    try:
        writer = Writer(broker)
        records = writer.expected["records"]
        writer.create("history", [[0]], TIERED | {"durability": "memory"})
        writer.create("results", [[0]], {"remote.storage.backup": "true"})
        writer.create("state", [[0]], {"cleanup.policy": "compact", "min.compaction.lag.ms": str(10**15)})
        writer.create("deleted", [[0]], REMOTE_ONLY)
        for name in records:
            writer.produce(name, 20)
        producer = TransactionalWriter(writer.client, 2, "job").started()
        for outcome in (ABORT, COMMIT):
            assert [producer.write(topic, 0, f"committed: {outcome}") for topic in ("history", "results")] == [OK, OK]
            assert producer.end(outcome) == OK
        for topic in ("history", "results"):
            writer.client.wait_until_stable(topic)
        records |= read(writer.conf, ["history/0", "results/0"])
        writer.commit("billing", {"history/0": 5})
        taken = run(broker, "backup", "now").splitlines()[0].split()[-1]
        writer.expected["point"] = {"time": taken, "records": {name: list(found) for name, found in records.items()}}

        writer.command("topic delete deleted")
        writer.command(f"topic restore deleted --at {taken} --as borrower")
        records["borrower/0"] = records.pop("deleted/0")
        writer.expected["topics"]["borrower"] = writer.expected["topics"].pop("deleted")
        for name in records:
            writer.produce(name, 10)
        writer.trim("history/0", 15)
        writer.commit("billing", {"history/0": 30})
        writer.command("backup now")
        writer.expected["written_s"] = time.time()
        broker.kill()
        pack(path, {0: broker.data_dir, "store": store.folder}, writer.expected)
    finally:
        broker.cleanup()


def mirror(path):
    """A standby, as node 0, and its source. It has mirrors that copy, one of them inside a transaction, one that is
    paused and one that is promoted, with copied settings, group offsets and ACLs."""
    source, standby = (Broker(settings={**OPEN_TO_ALL, **WHILE_WRITING}) for _ in range(2))
    # The standby stores this address. It lies between the ports of other tests and the ephemeral ones.
    source.port = 30_000 + PORTS_OF_NODE * len(list(FROZEN.glob("*-mirror.tar.xz")))
    try:
        writer, copier = Writer(source.start()), Writer(standby.start())
        writer.create("orders", [[0], [0]], {"max.message.bytes": "2000000"})
        for topic in ("payments", "audit", "moved"):
            writer.create(topic, [[0]])
        writer.create("ticks", [[0]], {"durability": "memory"})
        for name in writer.expected["records"]:
            writer.produce(name, 10)
        for codec in CODECS:
            writer.produce("orders/0", 10, conf={"compression.type": codec})
        writer.commit("billing", {"orders/0": 25, "orders/1": 3})
        writer.command("acl add --user alice --topic orders --operation read")
        writer.command("acl add --user bob --topic ord* --operation read --deny")
        choices = {"dr": "--pattern ord.* --exclude .*-tmp", "spare": "--topic payments --keep 7d",
                   "paused": "--topic audit --rate 1000000", "move": "--topic moved"}
        for name, choice in choices.items():
            copier.command(f"mirror create {name} --from {source.bootstrap} {choice}")
        moving.wait_for_copy(source, standby, "orders", "payments", "audit", "moved")
        copier.command("mirror promote move")
        copier.command("mirror pause paused")

        # All of that is in the standby's segments now, and what follows only in its journals.
        assert standby.stop() == 0
        standby.start()
        copier.client.close()
        writer.trim("orders/0", 15)
        writer.produce("orders/1", 10)
        producer = TransactionalWriter(writer.client, 2, "of-payments").started()
        for outcome in (ABORT, COMMIT):
            assert (producer.write("payments", 0, f"committed: {outcome}"), producer.end(outcome)) == (OK, OK)
        writer.client.wait_until_stable("payments")
        writer.expected["records"] |= read(writer.conf, ["payments/0"])
        assert producer.write("payments", 0, "open") == OK
        copied = {name: list(records) for name, records in writer.expected["records"].items() if name != "ticks/0"}
        writer.produce("audit/0", 5)
        moving.wait_for_copy(source, standby, "orders", "payments")
        wait("the log start follows", lambda: moving.offsets(standby, "orders", moving.EARLIEST) == [15, 0])
        wait("the group follows", lambda: [copier.client.group_offset("billing", "orders", p) for p in (0, 1)] == [25, 3])
        writer.expected |= {"copied": copied, "source_port": source.port, "acls": shown(standby, "acl", "list"),
                            "source_id": shown(source, "cluster", "status")["cluster_id"]}
        standby.kill()
        writer.produce("orders/1", 5)
        source.kill()
        pack(path, {0: standby.data_dir, "source": source.data_dir}, writer.expected)
    finally:
        source.cleanup()
        standby.cleanup()


def stages(path):
    """A standby, as node 0, and its source. The mirror `teams` excludes a group, and has promoted one of its two topics
    with an ACL. The mirror `back` began in the other direction, and is reversed."""
    source, standby = (Broker(settings={**OPEN_TO_ALL, **WHILE_WRITING}) for _ in range(2))
    # Each stores the other's address. These ports lie above those of `mirror`.
    source.port = 31_000 + 2 * PORTS_OF_NODE * len(list(FROZEN.glob("*-stages.tar.xz")))
    standby.port = source.port + PORTS_OF_NODE
    try:
        writer, copier = Writer(source.start()), Writer(standby.start())
        writer.create("orders", [[0]])
        writer.create("logs", [[0]], {"durability": "memory"})
        for name in writer.expected["records"]:
            writer.produce(name, 10)
        writer.commit("billing", {"orders/0": 7})
        for group in ("audit", "local"):
            writer.commit(group, {"logs/0": 3})
        writer.command("acl add --user alice --topic orders --operation read")
        copier.command(f"mirror create teams --from {source.bootstrap} --topic orders --topic logs --exclude-group local")
        copier.command("mirror promote teams --topic orders")

        copier.create("home", [[0]])
        copier.produce("home/0", 10)
        copier.command("acl add --user bob --topic home --operation read")
        writer.command(f"mirror create back --from {standby.bootstrap} --topic home --keep 7d")
        writer.command("mirror promote back")
        copier.command(f"mirror reverse back --from {source.bootstrap}")
        writer.expected["records"] |= copier.expected["records"]
        writer.produce("home/0", 5)
        moving.wait_for_copy(source, standby, "logs", "home")
        writer.expected |= {"source_port": source.port, "acls": shown(standby, "acl", "list")}
        standby.kill()
        for name in ("logs/0", "home/0"):
            writer.produce(name, 5)
        source.kill()
        pack(path, {0: standby.data_dir, "source": source.data_dir}, writer.expected)
    finally:
        source.cleanup()
        standby.cleanup()


def listing(path):
    sections = ["\n".join([f"[{name}]", *sorted(part())]) for name, part in frozen_interface.PARTS.items()]
    with open(path, "x") as file:
        file.write("\n\n".join(sections) + "\n")


MAKERS = {
    "one-node": (one_node, "tar.xz"),
    "three-nodes": (three_nodes, "tar.xz"),
    "pins": (pins, "tar.xz"),
    "tiered": (tiered, "tar.xz"),
    "points": (points, "tar.xz"),
    "mirror": (mirror, "tar.xz"),
    "stages": (stages, "tar.xz"),
    "interface": (listing, "txt"),
}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit")
    parser.add_argument("parts", nargs="+", choices=MAKERS)
    arguments = parser.parse_args()
    for part in arguments.parts:
        make, suffix = MAKERS[part]
        with tempfile.TemporaryDirectory(dir="/dev/shm") as tmpfs, contextlib.chdir(tmpfs):
            pathlib.Path(MEMORY).mkdir()
            make(FROZEN / f"{arguments.commit}-{part}.{suffix}")
