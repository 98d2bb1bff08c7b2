#!/usr/bin/env python3
"""Measures what tiered storage costs. Each figure is a ratio within one run. These parts run on SeaweedFS:

rates    uploads and one remote reader, against boto3 with the same sizes and concurrency; the memory for both
first    the first Fetch from an object, against boto3's GET of a range
replace  a node with an empty disk until it is in sync, with 95 % uploaded, against a full copy
objects  start and failover with many objects, against those with none
latency  the p99 of Produce beside uploads, remote reads and a store that does not respond, against a broker
         without a store under the same load

These need no server, and `--part local` runs all four:

listings   requests to a bucket for each uploaded object, of quiet partitions, at a fraction of the default intervals
abandoned  first reads from a folder after another client has sent a wide Fetch, against those before it
folder     the p99 of Produce beside reads from a folder in --store-dir, against reads of a broker without a store
restore    `topic restore` of a tiered topic of ten times the size, against the smaller one

Everything runs on this machine, so it should be quiet. Use the Python that `scripts/test.sh clients` installs:

    scripts/test-tools.sh target/test-tools s3
    target/test-tools/venv/bin/python bench/python/tiering-cost.py target/release/millrace
    target/test-tools/venv/bin/python bench/python/tiering-cost.py target/release/millrace --part local --baseline OLD
"""

import argparse
import base64
import concurrent.futures
import contextlib
import importlib
import os
import pathlib
import shutil
import signal
import socket
import statistics
import struct
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NoReturn

import measuring  # First: it finds the modules of tests/clients/helpers.
from measuring import ROOT, connect, millrace, one_node, spread
import conftest
import s3_counter
import s3_servers
import transaction_requests
from frames import answer, request, string
from monitoring import samples
from raw_requests import fetch, fetch_partitions
from tiering import EARLIEST_LOCAL, LATEST, LATEST_TIERED, PAUSED, TIERED, Topic
from transaction_requests import OK, Client, batch, wait

# mypy would take this module for the crate of that name.
cluster: Any = importlib.import_module("cluster")

MIB = 1 << 20
RECORDS_PER_BATCH = 250
# Four of these are a chunk of an object, and one Fetch response.
BATCH = batch([base64.b64encode(os.urandom(750)).decode() for _ in range(RECORDS_PER_BATCH)])
SMALL_BATCH = batch(["x" * 1_000])
# A broker with this `memory` and one core uploads four objects of 16 MiB at once, and reads six chunks ahead.
MEMORY_MIB, OBJECT_MIB, UPLOADS_AT_ONCE, RANGES_AT_ONCE = 1024, 16, 4, 6
UNTIERED = {"retention.ms": "-1"}
# So that the wait for the leader's next look is not measured.
# Records leave the disks only after a backup of the metadata.
BACKUPS = {"remote.storage.backup.interval.ms": 500}
PROMPT = {"remote.log.manager.task.interval.ms": 10, "remote.storage.upload.interval.ms": 10} | BACKUPS
# The tests' settings, with which a busy node keeps its partitions. Failover is measured without them.
PATIENCE, cluster.PATIENCE = cluster.PATIENCE, {}
# The defaults in ms, which `listings` divides by --speed-up.
INTERVALS = {
    "remote.storage.upload.interval.ms": 300_000,
    "remote.storage.backup.interval.ms": 60_000,
    "remote.log.manager.task.interval.ms": 1_000,
    "remote.storage.sweep.interval.ms": 86_400_000,
}
# What `--short` changes, unless an option says otherwise.
SHORT = {"rounds": 1, "seconds": 1, "load_mib": 8, "intervals": 2, "wide": 24, "restore_mib": 2}

Options = argparse.Namespace
Part = Callable[[Any, Options], Iterator[str]]


def say(text: str) -> None:
    print(text, flush=True)


def figure(what: str, ratios: Iterable[float], target: str) -> str:
    return f"{what}: {spread(list(ratios))}, target {target}"


def timed(work: Callable[..., object], *arguments: object) -> float:
    began = time.monotonic()
    work(*arguments)
    return time.monotonic() - began


def metric(port: int, name: str, **labels: str) -> float:
    found = samples(port).items()
    return float(sum(value for (key, *has), value in found if key == name and set(labels.items()) <= set(has)))


def three_nodes(settings: dict[str, Any]) -> contextlib.AbstractContextManager[Any]:
    return measuring.several_nodes({"min.insync.replicas": 1, **settings})


def produce_frame(topic: Any, records: bytes) -> bytes:
    return measuring.produce_request(topic.name, topic.partitions, records, "tiering-cost", 60_000)


def fill(topic: Any, mib: float, seconds: float = 0) -> int:
    """Appends this much, spread over at least `seconds`. Returns the end offset."""
    frame, count = produce_frame(topic, BATCH), max(1, round(mib * MIB / len(BATCH)))
    end, in_flight = topic.offset(LATEST) + count * RECORDS_PER_BATCH, 0 if seconds else min(8, count)
    with connect(topic.client.leader(topic.name, 0)[1].port) as connection:
        for number in measuring.paced(count, seconds):
            connection.sendall(frame)
            if number >= in_flight:
                answer(connection)
        for _ in range(in_flight):
            answer(connection)
    if topic.offset(LATEST) != end:
        raise RuntimeError("the broker has refused records")
    return int(end)


def fetch_once(connection: socket.socket, topic: Any, offset: int) -> int:
    """Fetches 1 MiB, as clients do by default. Returns the next offset."""
    connection.sendall(fetch(topic.name.encode(), offset, max_wait_ms=500))
    response = connection.recv(int.from_bytes(connection.recv(4, socket.MSG_WAITALL), "big"), socket.MSG_WAITALL)
    error, size = struct.unpack_from(">h20xi", response, 22 + len(topic.name))
    if error:
        raise RuntimeError(f"a Fetch at {offset} has failed: {transaction_requests.ERRORS[error]}")
    return offset + int(size) // len(BATCH) * RECORDS_PER_BATCH


def read(topic: Any, end: int, seconds: float = 0) -> None:
    """Reads from the start, spread over at least `seconds`."""
    with connect(topic.served.port) as connection:
        offset, began = 0, time.monotonic()
        while offset < end:
            time.sleep(max(0, began + seconds * offset / end - time.monotonic()))
            offset = fetch_once(connection, topic, offset)


def p99_beside(topic: Any, load: Callable[..., object], *arguments: object) -> float:
    """Of single records to `topic`, which another process sends at a fixed rate."""
    before = topic.offset(LATEST)
    with measuring.probing(topic.served.port, produce_frame(topic, SMALL_BATCH)) as probes:
        time.sleep(0.2)
        began = time.monotonic()
        load(*arguments)
    if topic.offset(LATEST) != before + len(probes):
        raise RuntimeError("the broker has refused records of the probe")
    return measuring.p99(took for due, took in probes if due >= began)


def latency(server: Any, options: Options) -> Iterator[str]:
    measuring.lower_priority(server.process.pid)
    seconds, mib, rounds = options.seconds, options.seconds * options.load_mib, []
    for number in range(options.rounds):
        os.sync()
        with one_node(MEMORY_MIB, {}) as broker:
            probed, bulk = Topic.create(broker, UNTIERED), Topic.create(broker, UNTIERED)
            writes = p99_beside(probed, fill, bulk, mib, seconds)
            reads = p99_beside(probed, read, bulk, bulk.offset(LATEST), seconds)
        os.sync()
        with one_node(MEMORY_MIB, server.settings(f"latency-{number}") | BACKUPS) as broker:
            probed, bulk = Topic.create(broker, TIERED), Topic.create(broker, TIERED)
            bulk.configure({"local.retention.bytes": OBJECT_MIB * MIB})
            # The cluster has claimed the store by then.
            fill(bulk, 2)
            bulk.release()
            uploads = p99_beside(probed, fill, bulk, mib, seconds)
            share = (bulk.offset(LATEST_TIERED) + 1) / bulk.offset(LATEST)
            bulk.release()
            remote = p99_beside(probed, read, bulk, bulk.offset(EARLIEST_LOCAL), seconds)
            server.pause()
            dead = p99_beside(probed, fill, bulk, mib, seconds)
        server.resume()
        rounds.append((uploads / writes, remote / reads, dead / writes))
        say(f"p99 in ms beside writes {1e3 * writes:.2f}, with uploads {1e3 * uploads:.2f} ({share:.0%} uploaded), "
            f"a dead store {1e3 * dead:.2f}; beside reads {1e3 * reads:.2f}, remote {1e3 * remote:.2f}")  # fmt: skip
    for what, ratios in zip(["uploads", "remote reads", "a dead store"], zip(*rounds, strict=True), strict=True):
        yield figure(f"producers' p99 with {what} / without tiering, at {options.load_mib} MiB/s", ratios, "<= 1.2")


def get(server: Any, key: str, start: int, size: int) -> None:
    response = server.client.get_object(Bucket=s3_servers.BUCKET, Key=key, Range=f"bytes={start}-{start + size - 1}")
    response["Body"].read()


def put(server: Any, key: str, content: memoryview) -> None:
    """Repeats a request that the server has failed, as the broker does."""
    for attempts_left in reversed(range(5)):
        try:
            server.client.put_object(Bucket=s3_servers.BUCKET, Key=key, Body=bytes(content))
            return
        except server.client.exceptions.ClientError as error:
            if not attempts_left:
                raise
            say(f"boto3 repeats a PUT: {error}")


def side_by_side(count: int, work: Callable[..., object], calls: list[tuple[object, ...]]) -> None:
    with concurrent.futures.ThreadPoolExecutor(count) as pool:
        list(pool.map(lambda arguments: work(*arguments), calls))


@contextlib.contextmanager
def seaweedfs(options: Options) -> Iterator[Any]:
    with (
        tempfile.TemporaryDirectory(dir=options.store_dir) as folder,
        s3_servers.SeaweedFS(folder, conftest.free_port) as server,
    ):
        # Its first large object takes seconds, and several at once fail.
        put(server, "warm-up", memoryview(os.urandom(OBJECT_MIB * MIB)))
        yield server


def objects_with_batches(server: Any, prefix: str) -> dict[str, int]:
    return {key: size for key, size in server.objects(f"{prefix}/").items() if "/topics/" in key and size > len(BATCH)}


@contextlib.contextmanager
def memory_peaks(broker: Any) -> Iterator[dict[str, float]]:
    """The largest share of `memory` that uploads and the read cache are seen to use."""
    peaks, stop = {"uploads": 0.0, "remote_cache": 0.0}, threading.Event()

    def watch() -> None:
        while not stop.wait(0.1):
            for of, peak in peaks.items():
                peaks[of] = max(peak, metric(broker.admin_port, "millrace_memory_used_bytes", of=of) / MEMORY_MIB / MIB)

    thread = threading.Thread(target=watch, daemon=True)
    thread.start()
    try:
        yield peaks
    finally:
        stop.set()
        thread.join()


def upload(topic: Any) -> None:
    topic.configure(dict.fromkeys(PAUSED))
    topic.wait_uploaded()


def rates(server: Any, options: Options) -> Iterator[str]:
    rounds, content = [], memoryview(BATCH * (2 * OBJECT_MIB * MIB // len(BATCH)))
    for number in range(options.rounds):
        with one_node(MEMORY_MIB, server.settings(f"rates-{number}") | PROMPT) as broker:
            topic = Topic.create(broker, TIERED | PAUSED)
            end = fill(topic, options.mib)
            ours_up = timed(upload, topic)
            topic.release()
            ours_down = timed(read, topic, end)
        sizes = objects_with_batches(server, f"rates-{number}")
        puts: list[tuple[object, ...]] = [(server, f"plain/{key}", content[:size]) for key, size in sizes.items()]
        ranges: list[tuple[object, ...]] = [(server, key, at, MIB) for key in sizes for at in range(0, sizes[key], MIB)]
        plain_up = timed(side_by_side, UPLOADS_AT_ONCE, put, puts)
        plain_down = timed(side_by_side, RANGES_AT_ONCE, get, ranges)
        rounds.append((plain_up / ours_up, plain_down / ours_down))
        say(f"{len(sizes)} objects, MiB/s up {options.mib / ours_up:.0f}, boto3 {options.mib / plain_up:.0f}; "
            f"down {options.mib / ours_down:.0f}, boto3 {options.mib / plain_down:.0f}")  # fmt: skip
    for what, ratios in zip(["upload", "one remote reader"], zip(*rounds, strict=True), strict=True):
        yield figure(f"{what} / boto3", ratios, ">= 0.8")

    # A run of its own, because asking for metrics takes CPU time. The partitions compete for the memory.
    with one_node(MEMORY_MIB, server.settings("memory") | PROMPT) as broker:
        topics = [Topic.create(broker, TIERED | PAUSED) for _ in range(8)]
        ends = [fill(topic, options.mib / len(topics)) for topic in topics]
        before = broker.rss_mib()
        with memory_peaks(broker) as peaks:
            side_by_side(len(topics), upload, [(topic,) for topic in topics])
            side_by_side(len(topics), Topic.release, [(topic,) for topic in topics])
            side_by_side(len(topics), read, list(zip(topics, ends, strict=True)))
        grown = (measuring.memory_mib(broker.pid) - before) / MEMORY_MIB
    uploads, cache = peaks.values()
    yield (f"share of `memory` for uploads {uploads:.4f} and the read cache {cache:.4f}, target <= 0.0625 each; "
           f"resident memory grows by {grown:.3f}")  # fmt: skip


def first(server: Any, options: Options) -> Iterator[str]:
    def first_records(connection: socket.socket, offset: int) -> None:
        while fetch_once(connection, topic, offset) == offset:
            pass

    ratios = []
    with one_node(MEMORY_MIB, server.settings("first") | PROMPT) as broker:
        topic = Topic.create(broker, TIERED | PAUSED)
        end = fill(topic, options.mib)
        upload(topic)
        topic.release()
        keys = list(objects_with_batches(server, "first"))
        for _ in range(options.rounds):
            # This empties the cache.
            broker.stop()
            broker.start()
            topic.offset(LATEST)
            ours, plain = [], []
            with connect(broker.port) as connection:
                # Each in another object, and backwards, so that nothing has been read ahead.
                offsets = range(0, end, (OBJECT_MIB + 1) * 4 * RECORDS_PER_BATCH)
                for offset, key in zip(reversed(offsets), keys, strict=False):
                    ours.append(timed(first_records, connection, offset))
                    time.sleep(0.06)
                    plain.append(timed(get, server, key, 0, MIB))
            ratios.append(statistics.median(ours) / statistics.median(plain))
            say(f"p50 of {len(ours)}: first Fetch {1e3 * statistics.median(ours):.1f} ms, "
                f"GET of 1 MiB {1e3 * statistics.median(plain):.1f} ms")  # fmt: skip
    yield figure("first remote record / GET of a range", ratios, "<= 2.5")


def stop(node: Any) -> None:
    node.signal(signal.SIGTERM)
    node.process.wait()


def replace(server: Any, options: Options) -> Iterator[str]:
    with three_nodes(server.settings("replace") | PROMPT | PATIENCE) as nodes:
        topic, node = Topic.create(nodes, TIERED | PAUSED, replicas=[1, 3]), nodes.node(3)

        def replace_disk() -> float:
            stop(node)
            topic.wait_for_isr([1])
            shutil.rmtree(node.folder)
            os.sync()
            began = time.monotonic()
            node.launch()
            topic.wait_for_isr([1, 3])
            took = time.monotonic() - began
            node.wait_ready()
            return took

        say(f"without records: {replace_disk():.2f} s")
        fill(topic, 0.95 * options.node_mib)
        upload(topic)
        topic.configure(PAUSED)
        fill(topic, 0.05 * options.node_mib)
        tiered = [replace_disk() for _ in range(options.rounds)]
        say(f"with 95 % uploaded: {spread(tiered)} s")
        topic.configure({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
        wait("tiering ends", lambda: topic.offset(LATEST_TIERED) == -1)
        full = [replace_disk() for _ in range(options.rounds)]
        say(f"full copy: {spread(full)} s")
    ratios = [took / statistics.median(full) for took in tiered]
    yield figure(f"replacing a node of {options.node_mib} MiB, 95 % uploaded / full copy", ratios, "<= 0.15")


def objects(server: Any, options: Options) -> Iterator[str]:
    with three_nodes(server.settings("objects")) as nodes:
        topic, node = Topic.create(nodes, TIERED | PAUSED, partitions=64, replicas=[1, 2, 3]), nodes.node(1)
        frame, admin_port = produce_frame(topic, SMALL_BATCH), conftest.free_port()

        def start(*arguments: str) -> float:
            took = timed(lambda: node.launch(*arguments).wait_ready())
            topic.wait_for_isr([1, 2, 3])
            topic.elect(1)
            return took

        def fail_over(client: Any) -> None:
            node.kill()
            for partition in (0, topic.partitions - 1):
                while (leader := client.leader(topic.name, partition)[1]) is None or leader.node_id == 1:
                    time.sleep(0.002)
                while client.produce(topic.name, partition, SMALL_BATCH) != OK:
                    time.sleep(0.002)

        def measure() -> list[list[float]]:
            # Afterwards the node does not lead the quorum, and has no journal to replay.
            stop(node)
            start()
            starts, failovers = [], []
            for _ in range(options.rounds + 2):
                time.sleep(0.5)
                with contextlib.closing(Client(nodes.bootstrap.partition(",")[2], repeats=set())) as client:
                    failovers.append(timed(fail_over, client))
                starts.append(start())
            say(f"start {spread(starts)} s, failover {spread(failovers)} s")
            return [starts, failovers]

        without = measure()
        stop(node)
        start("--admin-listen", f"127.0.0.1:{admin_port}", *(f"--set={name}={value}" for name, value in PROMPT.items()))
        topic.configure(dict.fromkeys(PAUSED))
        count, until = 0.0, time.monotonic() + options.objects_seconds
        with connect(node.port) as connection:
            while count < options.objects and time.monotonic() < until:
                for _ in range(25):
                    connection.sendall(frame)
                    answer(connection)
                    time.sleep(0.03)
                # A node counts the partitions that it leads, and loses them if it stalls.
                topic.elect(1)
                count = max(count, metric(admin_port, "millrace_tiering_objects"))
        topic.configure(PAUSED)
        say(f"{count:.0f} objects in {topic.partitions} partitions")
        for what, none, many in zip(["start", "failover"], without, measure(), strict=True):
            ratios = [took / statistics.median(none) for took in many]
            yield figure(f"{what} with {count:.0f} objects / with none", ratios, f"<= 1.2 with {options.objects}")


def known(settings: dict[str, int]) -> dict[str, int]:
    """Leaves out the settings that an older build lacks."""
    listed = millrace("settings", "--output", "json")
    return {name: value for name, value in settings.items() if f'"{name}"' in listed}


@contextlib.contextmanager
def folder_store(options: Options) -> Iterator[dict[str, Any]]:
    """The settings for an empty folder as the store."""
    with tempfile.TemporaryDirectory(dir=options.store_dir) as path:
        yield {"remote.storage.url": pathlib.Path(path).absolute().as_uri()}


def listings(options: Options) -> Iterator[str]:
    intervals = {name: ms // options.speed_up for name, ms in INTERVALS.items()}
    upload_ms = intervals["remote.storage.upload.interval.ms"]
    with s3_counter.running() as server, one_node(MEMORY_MIB, server.settings | known(intervals)) as broker:
        # So that each object is also read back, and deleted.
        config = TIERED | {"local.retention.ms": upload_ms, "retention.ms": 2 * upload_ms}
        topic = Topic.create(broker, config, partitions=options.partitions)
        with connect(broker.port) as connection:
            # The first deletions come within four intervals.
            for count in (4, options.intervals):
                server.take_counts()
                began = time.monotonic()
                for number in range(1, 10 * count + 1):
                    connection.sendall(produce_frame(topic, batch(["x" * 1_000], timestamp_ms=time.time_ns() // 10**6)))
                    answer(connection)
                    time.sleep(max(0, began + number * upload_ms / 10_000 - time.monotonic()))
        counts, hours = server.take_counts(), (time.monotonic() - began) * options.speed_up / 3600
        if not (uploaded := counts["PUT", "partitions"]):
            raise RuntimeError(f"the broker has uploaded nothing: {counts}")
    say(f"{uploaded} objects of {options.partitions} partitions, in what stands for {60 * hours:.0f} minutes")
    if (backups := counts["PUT", "metadata"]) < 30 * hours:
        say(f"only {backups} backups, where one is due each minute: the machine is too slow for this --speed-up")
    say(f"{'request':8}{'folder':12}{'count':>8}{'per object':>12}{'per hour':>10}")
    for (verb, kind), count in sorted(counts.items()):
        say(f"{verb:8}{kind:12}{count:8}{count / uploaded:12.3f}{count / hours:10.0f}")
    of_all = sum(count for (verb, _), count in counts.items() if verb == "LIST")
    yield (f"listings for each uploaded object: {counts['LIST', 'partitions'] / uploaded:.3f} of partitions' folders, "
           f"{of_all / uploaded:.3f} of all, target <= 0.05")  # fmt: skip


def abandoned(options: Options) -> Iterator[str]:
    reads, ratios = 16, []

    def first_records(partitions: range) -> None:
        for partition in partitions:
            with connect(broker.port) as connection:
                while not fetch_partitions(connection, other.name, {partition: 0})[partition]:
                    pass

    # The cache has room for 13 chunks.
    with folder_store(options) as store, one_node(256, store | PROMPT) as broker:
        wide, other = (Topic.create(broker, TIERED | PAUSED, partitions=n) for n in (options.wide, 3 * reads))
        for topic in (wide, other):
            fill(topic, 1)
            topic.configure(dict.fromkeys(PAUSED))
            topic.release()
        partitions = b"".join(struct.pack(">iqi", partition, 0, MIB) for partition in range(options.wide))
        head = struct.pack(">iiiibi", -1, 0, 1, MIB, 0, 1) + string(wide.name.encode())
        wide_fetch = request(1, 4, head + struct.pack(">i", options.wide) + partitions)
        # Nothing is due any more, and looks at every partition would be measured.
        broker.settings["remote.log.manager.task.interval.ms"] = INTERVALS["remote.log.manager.task.interval.ms"]
        for _ in range(options.rounds):
            # This empties the cache. The first reads fill it, so that all measured ones evict a chunk.
            broker.stop()
            broker.start()
            other.offset(LATEST)
            first_records(range(reads))
            time.sleep(0.1)
            before = timed(first_records, range(reads, 2 * reads))
            with connect(broker.port) as connection:
                connection.sendall(wide_fetch)
                answer(connection)
            time.sleep(0.1)
            after = timed(first_records, range(2 * reads, 3 * reads))
            ratios.append(after / before)
            say(f"{reads} reads take {1e3 * before:.0f} ms, and {1e3 * after:.0f} ms after the abandoned Fetch")
    yield figure(f"remote reads beside an abandoned Fetch of {options.wide} partitions / without", ratios, "<= 1.5")


def folder(options: Options) -> Iterator[str]:
    def p99(settings: dict[str, Any], config: dict[str, str]) -> float:
        with one_node(MEMORY_MIB, settings) as broker:
            probed, bulk = Topic.create(broker, config), Topic.create(broker, config)
            end = fill(bulk, options.seconds * options.load_mib)
            if settings:
                bulk.release()
            os.sync()
            return p99_beside(probed, read, bulk, end, options.seconds)

    ratios = []
    for _ in range(options.rounds):
        with folder_store(options) as store:
            local, remote = p99({}, UNTIERED), p99(store | BACKUPS, TIERED)
        ratios.append(remote / local)
        say(f"p99 in ms beside reads {1e3 * local:.2f}, remote {1e3 * remote:.2f}")
    yield figure(f"producers' p99 with reads from a folder / local, at {options.load_mib} MiB/s", ratios, "<= 1.2")


def restore(options: Options) -> Iterator[str]:
    if not (points := known({"remote.storage.backup.retention.ms": 3_600_000})):
        yield "restore: this build keeps no restore points"
        return
    with folder_store(options) as store, one_node(MEMORY_MIB, store | PROMPT | points) as broker:
        ends = {}
        for mib in (options.restore_mib, 10 * options.restore_mib):
            topic = Topic.create(broker, TIERED | PAUSED)
            ends[topic.name] = fill(topic, mib)
            upload(topic)
            topic.release()
        millrace("backup", "now", "--bootstrap", broker.bootstrap)
        os.sync()

        def restored(name: str, new: str) -> float:
            took = timed(millrace, "topic", "restore", name, "--as", new, "--bootstrap", broker.bootstrap)
            topic = Topic(broker, new)
            if topic.offset(LATEST) != ends[name] or not all(topic.fetched(at).records for at in (0, ends[name] - 1)):
                raise RuntimeError(f"{new} lacks records of {name}")
            return took

        ratios = []
        for number in range(options.rounds):
            small, large = (restored(name, f"{name}-{number}") for name in ends)
            ratios.append(large / small)
            say(f"{options.restore_mib} MiB in {1e3 * small:.0f} ms, ten times as much in {1e3 * large:.0f} ms")
    yield figure(f"restoring a tiered topic of {10 * options.restore_mib} MiB / of a tenth", ratios, "<= 2")


LOCAL_PARTS = {part.__name__: part for part in (listings, abandoned, folder, restore)}
# `latency` comes last, because it lowers the store's priority for good.
PARTS: dict[str, Part] = {part.__name__: part for part in (rates, first, replace, objects, latency)}


def give_up(*_: object) -> NoReturn:
    raise RuntimeError("the part has taken longer than --patience")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    option = parser.add_argument
    option("binary", type=pathlib.Path, help="the broker, such as target/release/millrace")
    option("--weed", default=ROOT / "target/test-tools/seaweedfs/bin/weed", help="default: that of test-tools.sh")
    option("--part", action="append", choices=["local", *LOCAL_PARTS, *PARTS], help="may be repeated; default: all")
    option("--baseline", type=pathlib.Path, help="another broker, which runs each local part first")
    option("--short", action="store_true", help="small defaults for the local parts, to see that they run")
    option("--rounds", type=int, default=3, help="default: %(default)s")
    option("--seconds", type=float, default=3, help="of each load in `latency` and `folder`; default: %(default)s")
    option("--load-mib", type=int, default=32, help="per second, in those two; default: %(default)s")
    option("--mib", type=int, default=384, help="in `rates` and `first`; default: %(default)s")
    option("--node-mib", type=int, default=2048, help="in `replace`; default: %(default)s")
    option("--objects", type=int, default=100_000, help="default: %(default)s")
    option("--objects-seconds", type=float, default=75, help="longest time to upload them; default: %(default)s")
    option("--partitions", type=int, default=100, help="in `listings`; default: %(default)s")
    option("--intervals", type=int, default=5, help="upload intervals that `listings` counts; default: %(default)s")
    option("--speed-up", type=int, choices=[10, 25, 50, 100], default=100, help="of those; default: %(default)s")
    option("--wide", type=int, default=130, help="partitions of the Fetch in `abandoned`; default: %(default)s")
    option("--restore-mib", type=int, default=48, help="of the smaller topic in `restore`; default: %(default)s")
    option("--patience", type=int, default=150, help="seconds for a part, beyond the above; default: %(default)s")
    option("--dir", help="for the brokers' data, on a disk; default: that for temporary files")
    option("--store-dir", default="/dev/shm", help="for the store's, best not on that disk; default: %(default)s")
    if parser.parse_args().short:
        parser.set_defaults(**SHORT)
    options = parser.parse_args()
    wanted = options.part or ["local", *PARTS]
    binaries = [("baseline: ", options.baseline)] * bool(options.baseline) + [("", options.binary)]
    runs = [(name, *binary) for name in LOCAL_PARTS if name in wanted or "local" in wanted for binary in binaries]
    if on_seaweedfs := [(name, "", options.binary) for name in PARTS if name in wanted]:
        if not (weed := shutil.which(options.weed)):
            parser.error(f"{options.weed} is not a program: run `scripts/test-tools.sh FOLDER s3`, or pass --weed")
        os.environ["MILLRACE_TEST_WEED"] = os.path.abspath(weed)
    tempfile.tempdir = options.dir
    transaction_requests.PATIENCE_S = options.patience
    signal.signal(signal.SIGALRM, give_up)
    results, has_failed, server = [], False, None
    with contextlib.ExitStack() as stack:
        for name, label, binary in runs + on_seaweedfs:
            began = time.monotonic()
            conftest.BINARY = cluster.BINARY = binary
            say(f"== {label}{name}")
            signal.alarm(options.patience + int(options.objects_seconds) * (name == "objects"))
            try:
                if name in PARTS:
                    server = server or stack.enter_context(seaweedfs(options))
                for result in PARTS[name](server, options) if name in PARTS else LOCAL_PARTS[name](options):
                    say(result)
                    results.append(label + result)
            except (Exception, SystemExit) as error:  # noqa: BLE001 (the other parts go on, with a new store)
                traceback.print_exc()
                results.append(f"{label}{name} has failed: {str(error)[:200]}")
                has_failed, server = True, None
                stack.close()
            signal.alarm(0)
            say(f"== {name} took {time.monotonic() - began:.0f} s")
    measuring.print_summary(results)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
