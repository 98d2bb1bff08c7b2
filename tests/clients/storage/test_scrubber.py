"""The scrubber: bits are flipped in the segment files of stopped nodes, and the running ones find and
repair that. tests/simulation/scenarios/repairs has the cases that depend on the order of events."""

import contextlib
import json
import pathlib
import signal
import time

from cluster import free_ports
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from frozen_folders import ONE_NODE_AT_LEVEL_2, OPEN_TO_ALL, PREVIOUS, needs_previous, open_broker
from monitoring import samples
from pki import millrace

COUNT = 60
RATE = "log.scrubber.io.max.bytes.per.second"
HEADER, PAYLOAD = "header", "payload"
REPAIRED = "millrace_log_scrubber_repaired_segments_total"


def value(topic, n):
    # One batch is larger than a call between nodes.
    return f"<{topic} {n}>".encode().ljust(2_200_000 if (topic, n) == ("large", 1) else 1_000, b".")


def records(topic, start=0):
    return {n: value(topic, n) for n in range(start, COUNT)}


def produce(bootstrap, topics):
    producer = Producer({"bootstrap.servers": bootstrap, "batch.num.messages": 1, "message.max.bytes": 3_000_000})
    for topic in topics:
        for n in range(COUNT):
            producer.produce(topic, value(topic, n))
    assert producer.flush(60) == 0


def consume(bootstrap, topics, start=0):
    """What a stock consumer reads of each topic, up to its last record."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "g", "enable.auto.commit": False,
                         "auto.offset.reset": "error", "check.crcs": True, "fetch.error.backoff.ms": 50,
                         "fetch.wait.max.ms": 50})
    consumer.assign([TopicPartition(topic, 0, start) for topic in topics])
    found, until = {topic: {} for topic in topics}, time.monotonic() + 60
    while any(COUNT - 1 not in read for read in found.values()) and time.monotonic() < until:
        for message in consumer.consume(500, 0.05):
            if not message.error():
                found[message.topic()][message.offset()] = message.value()
    consumer.close()
    return found


def segments_with(folder, topic, n):
    found = []
    for path in pathlib.Path(folder).glob("logs/*/0/*.segment"):
        try:
            found += [path] * (f"<{topic} {n}>".encode() in path.read_bytes())
        except FileNotFoundError:
            pass
    return found


def flip(path, position):
    content = bytearray(path.read_bytes())
    content[position] ^= 4
    path.write_bytes(content)


def damage(folder, topic, n, part):
    (segment,) = segments_with(folder, topic, n)
    content = segment.read_bytes()
    at = content.index(f"<{topic} {n}>".encode())
    flip(segment, at + 500 if part == PAYLOAD else content.rindex(b"MRB1", 0, at) + 40)
    return segment


def place_of(segment):
    """As the scrubber's file names a segment."""
    return {"topic": list(bytes.fromhex(segment.parent.parent.name)), "partition": 0, "offset": int(segment.stem)}


def remembered(folder):
    """The damaged segments in each of the scrubber's files."""
    found = {}
    for path in pathlib.Path(folder).glob("scrubber-*.json"):
        with contextlib.suppress(FileNotFoundError):
            found[path.name] = json.loads(path.read_text())["damaged"]
    return found


def metric(port, name):
    return samples(port)[name,]


def total(cluster, name):
    return sum(metric(node.admin_port, name) for node in cluster.nodes)


def status(bootstrap):
    told = millrace("cluster", "status", "--bootstrap", bootstrap, "--output", "json")
    return told.returncode, json.loads(told.stdout)


def wait(what, holds):
    until = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < until, what
        time.sleep(0.1)


def stop(cluster):
    for node in cluster.nodes:
        node.signal(signal.SIGTERM)
    assert [node.process.wait(60) for node in cluster.nodes] == [0, 0, 0]


def damaged_cluster(make_cluster):
    """Three nodes whose scrubbers are off. One replica of `large` is damaged, and all of `everywhere`."""
    cluster = make_cluster(settings={RATE: 0, "log.scrubber.interval.ms": 500}, cores=2, start=False)
    for node, port in zip(cluster.nodes, free_ports(3), strict=True):
        node.admin_port, node.settings = port, {**node.settings, "admin.listen": f"127.0.0.1:{port}"}
    cluster.start_all()
    topics, config = ["large", "everywhere"], {"segment.bytes": 16_384, "max.message.bytes": 3_000_000}
    admin = cluster.admin()
    new = [NewTopic(topic, 1, replica_assignment=[[1, 2, 3]], config=config) for topic in topics]
    for created in admin.create_topics(new).values():
        created.result(30)
    produce(cluster.bootstrap, topics)
    for topic in topics:
        cluster.wait_in_sync(topic)
    stop(cluster)
    for node in cluster.nodes:
        damage(node.folder, "everywhere", 30, PAYLOAD)
    damage(cluster.node(2).folder, "large", 1, PAYLOAD)
    (segment,) = segments_with(cluster.node(3).folder, "large", 20)
    flip(segment.with_suffix(".index"), 4096 + 20)
    cluster.start_all()
    return cluster


def scrub(cluster):
    """Turns the scrubbers on, and waits until they have repaired the topic `large`."""
    assert total(cluster, "millrace_log_scrubber_verified_bytes_total") == 0
    for node in cluster.nodes:
        done = millrace("config", "set", "broker", node.number, f"{RATE}=100000000", "--bootstrap", cluster.bootstrap)
        assert done.returncode == 0, done
    for node in cluster.nodes:
        cluster.wait("a pass", lambda port=node.admin_port: metric(port, "millrace_log_scrubber_passes_total") > 0, 60)
    cluster.wait("the repair", lambda: total(cluster, REPAIRED) == 1, 60)
    cluster.wait("only one topic is damaged", lambda: total(cluster, "millrace_damaged_replicas") == 3, 60)
    assert total(cluster, "millrace_log_scrubber_rebuilt_indexes_total") == 1
    assert total(cluster, "millrace_log_scrubber_verified_bytes_total") > 3 * 2_200_000
    return cluster


def exported(node, topic):
    """The batches that `millrace log export` saves of a stopped node's replica."""
    saved = node.folder.with_suffix(f".{topic}")
    done = millrace("log", "export", "--data-dir", node.folder, "--to", saved, "--topic", topic)
    assert done.returncode == 0, done
    return b"".join(path.read_bytes() for path in sorted(saved.glob("**/*.log")))


def test_without_a_sound_copy_nothing_is_deleted_and_the_damage_is_reported(make_cluster):
    scrubbed = scrub(damaged_cluster(make_cluster))
    code, told = status(scrubbed.bootstrap)
    replicas = [{"topic": "everywhere", "partition": 0, "node": node} for node in (1, 2, 3)]
    assert code == 3 and sorted(told["damaged"], key=str) == replicas
    assert sorted(told["damaged_offsets"], key=str) == [{**r, "first_offset": 30, "last_offset": 30} for r in replicas]
    text = scrubbed.command("status")
    assert "damaged: everywhere-0 on node 2, whose log says why: offsets 30-30" in text and "topic trim" in text
    series = ("millrace_partition_damaged_segments", ("offsets", "30-30"), ("partition", "0"), ("topic", "everywhere"))
    for node in scrubbed.nodes:
        assert samples(node.admin_port)[series] == 1
        wait("a log line", lambda node=node: "has a sound copy of offset 30" in node.log_text())
        assert [len(segments_with(node.folder, "everywhere", n)) for n in (29, 30, 31)] == [1, 1, 1]
    assert consume(scrubbed.bootstrap, ["everywhere"], 31) == {"everywhere": records("everywhere", 31)}
    assert millrace("produce", "everywhere", "--bootstrap", scrubbed.bootstrap, input="more\n").returncode == 0

    # The repair is tried again: one copy turns out to be readable after all.
    damage(scrubbed.node(2).folder, "everywhere", 30, PAYLOAD)
    scrubbed.node(2).kill()
    scrubbed.node(2).launch().wait_ready()
    scrubbed.wait("all are repaired", lambda: status(scrubbed.bootstrap)[0] == 0, 60)
    assert consume(scrubbed.bootstrap, ["everywhere"])["everywhere"].items() >= records("everywhere").items()
    stop(scrubbed)
    for number, topic in ((1, "everywhere"), (2, "large")):
        batches = exported(scrubbed.node(number), topic)
        assert [n for n, stored in records(topic).items() if stored not in batches] == []


def test_damage_is_remembered_when_the_number_of_cores_changes(make_broker):
    topics = ["a", "b", "c", "d"]
    broker = make_broker(settings={"num.partitions": 1, "log.segment.bytes": 16_384, "cores": 2, RATE: 0})
    produce(broker.bootstrap, topics)
    assert broker.stop() == 0
    folder = pathlib.Path(broker.data_dir)
    places = [place_of(damage(folder, topic, 5, PAYLOAD)) for topic in topics]
    (sound,) = segments_with(folder, "a", 30)
    # Three cores have left these.
    for core, listed in enumerate([places[:1], places[1:2], [*places[2:], place_of(sound)]]):
        (folder / f"scrubber-{core}.json").write_text(json.dumps({"damaged": listed}))
    for start, cores in enumerate([2, 1], 1):
        broker.settings["cores"] = cores
        broker.start()
        wait("all are known", lambda: len(status(broker.bootstrap)[1]["damaged_offsets"]) == len(topics))
        wait("each is in one file", lambda: sorted(places, key=str) == sorted(
            (place for listed in remembered(folder).values() for place in listed), key=str))
        assert broker.stop() == 0
        assert set(remembered(folder)) <= {f"scrubber-{core}.json" for core in range(cores)}
        assert broker.log_text().count("stored records are damaged") == start * len(topics)
    assert sound.exists() and "was repaired" not in broker.log_text()


def test_a_single_node_remembers_its_place_and_its_damage_until_that_is_trimmed(make_broker):
    (port,) = free_ports(1)
    settings = {"num.partitions": 1, "log.segment.bytes": 16_384, "admin.listen": f"127.0.0.1:{port}"}
    broker = make_broker(settings=settings)
    produce(broker.bootstrap, ["alone"])
    assert broker.stop() == 0
    damage(broker.data_dir, "alone", 5, HEADER)
    broker.settings["log.scrubber.interval.ms"] = 100
    broker.start()
    wait("a pass", lambda: metric(port, "millrace_log_scrubber_passes_total") > 0)
    wait("the damage is noted", lambda: any(remembered(broker.data_dir).values()))
    assert broker.stop() == 0

    # No pass is due for a day.
    del broker.settings["log.scrubber.interval.ms"]
    broker.start()
    wait("the damage is known", lambda: status(broker.bootstrap)[1]["damaged_offsets"])
    assert status(broker.bootstrap)[0] == 3
    assert [(d["first_offset"], d["last_offset"]) for d in status(broker.bootstrap)[1]["damaged_offsets"]] == [(5, 5)]
    assert metric(port, "millrace_log_scrubber_verified_bytes_total") == 0
    assert metric(port, "millrace_log_scrubber_last_pass_age_seconds") > 0
    trimmed = millrace("topic", "trim", "alone", "--partition", 0, "--before", 6, "--bootstrap", broker.bootstrap)
    assert trimmed.returncode == 0, trimmed
    wait("the segment is rewritten", lambda: status(broker.bootstrap)[0] == 0)
    assert consume(broker.bootstrap, ["alone"], 6) == {"alone": records("alone", 6)}


def test_a_pass_keeps_to_its_rate_and_goes_on_after_a_restart(make_broker):
    (port,) = free_ports(1)
    settings = {"num.partitions": 1, "log.segment.bytes": 16_384, "admin.listen": f"127.0.0.1:{port}"}
    broker = make_broker(settings=settings | {"cores": 1})
    produce(broker.bootstrap, ["t"])
    assert broker.stop() == 0
    (last,) = segments_with(broker.data_dir, "t", COUNT - 1)
    place = place_of(last)
    # Later builds must read these fields.
    bookmark = {"pass_began_ms": 1, "pass_ended_ms": 1, "next": place, "damaged": [place]}
    (pathlib.Path(broker.data_dir) / "scrubber-0.json").write_text(json.dumps(bookmark))
    broker.settings |= {"log.scrubber.interval.ms": 100, RATE: 1}
    broker.start()
    wait("a read", lambda: metric(port, "millrace_log_scrubber_verified_bytes_total") > 0)
    time.sleep(0.5)
    assert metric(port, "millrace_log_scrubber_last_pass_age_seconds") > 1e9
    assert metric(port, "millrace_log_scrubber_passes_total") == 0
    faster = ["config", "set", "broker", 0, f"{RATE}=1000000", "log.scrubber.interval.ms=86400000"]
    assert millrace(*faster, "--bootstrap", broker.bootstrap).returncode == 0
    wait("its end", lambda: metric(port, "millrace_log_scrubber_passes_total") > 0)
    assert metric(port, "millrace_log_scrubber_verified_bytes_total") == last.stat().st_size


@needs_previous
def test_a_lost_place_is_reported_and_the_previous_build_still_starts(make_broker, tmp_path):
    broker, _ = open_broker(make_broker, ONE_NODE_AT_LEVEL_2, tmp_path, settings={**OPEN_TO_ALL, "cores": 1})
    folder = pathlib.Path(broker.data_dir)
    assert millrace("topic", "create", "t", "--partitions", 1, "--bootstrap", broker.bootstrap).returncode == 0
    produce(broker.bootstrap, ["t"])
    assert broker.stop() == 0
    damage(folder, "t", 5, PAYLOAD)
    (folder / "scrubber-0.json").write_bytes(b'{"next": \xff')
    broker.settings["log.scrubber.interval.ms"] = 100
    broker.start()
    wait("a report", lambda: status(broker.bootstrap)[0] == 3)
    assert "the scrubber's place is lost" in broker.log_text()
    assert millrace("topic", "trim", "t", "--partition", 0, "--before", 6, "--bootstrap", broker.bootstrap).returncode == 0
    wait("its end", lambda: status(broker.bootstrap)[0] == 0)
    assert broker.stop() == 0
    assert json.loads((folder / "scrubber-0.json").read_text())["pass_ended_ms"]
    broker.process_options["executable"] = PREVIOUS
    broker.start()
    assert consume(broker.bootstrap, ["t"], 6) == {"t": records("t", 6)}
