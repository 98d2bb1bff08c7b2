"""The scrubber: bits are flipped in the segment files of stopped nodes, and the running ones find and
repair that."""

import contextlib
import json
import os
import pathlib
import signal
import time

import pytest
from cluster import free_ports
from confluent_kafka import Consumer, ElectionType, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from frozen_folders import ONE_NODE_AT_LEVEL_2, OPEN_TO_ALL, PREVIOUS, needs_previous, open_broker
from monitoring import samples
from pki import millrace

COUNT = 60
RATE = "log.scrubber.io.max.bytes.per.second"
HEADER, PAYLOAD = "header", "payload"
# Topic: its replicas, and for each flipped bit the node, the record and the part of its batch.
TOPICS = {
    "read": ([1, 2], [(1, 5, PAYLOAD), (2, 3, HEADER), (2, 7, PAYLOAD), (1, 58, HEADER)]),
    "unwritable": ([1, 2, 3], [(1, 5, PAYLOAD)]),
    "failing": ([1, 2, 3], [(node, 33, PAYLOAD) for node in (1, 2, 3)]),
    "follower": ([1, 2, 3], [(3, 20, PAYLOAD)]),
    "leader": ([1, 2, 3], [(1, 0, HEADER)]),
    "two": ([1, 2, 3], [(1, 10, PAYLOAD), (2, 40, HEADER)]),
    "pair": ([2, 3], [(2, 2, HEADER), (3, 4, HEADER), (2, 6, HEADER), (3, 50, PAYLOAD)]),
    "large": ([1, 2, 3], [(2, 1, PAYLOAD)]),
    "compacted": ([1, 2, 3], [(1, 45, PAYLOAD), (3, 47, HEADER)]),
    "everywhere": ([1, 2, 3], [(node, 30, PAYLOAD) for node in (1, 2, 3)]),
}
UNREPAIRED = ("everywhere", "unwritable", "failing")
REPAIRED = "millrace_log_scrubber_repaired_segments_total"


def value(topic, n):
    # One batch is larger than a call between nodes.
    return f"<{topic} {n}>".encode().ljust(2_200_000 if (topic, n) == ("large", 1) else 1_000, b".")


def records(topic, start=0):
    """The compacted topic has a second value for each of its first 20 keys."""
    return {n: value(topic, n) for n in range(max(start, 20 if topic == "compacted" else 0), COUNT)}


def produce(bootstrap, topics):
    producer = Producer({"bootstrap.servers": bootstrap, "batch.num.messages": 1, "message.max.bytes": 3_000_000})
    for topic in topics:
        for n in range(COUNT):
            producer.produce(topic, value(topic, n), str(n if n >= 40 else n % 20))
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


def lead(cluster, leaders):
    """Has each topic led by the node that `leaders` has for it."""
    admin = cluster.admin()

    def partitions():
        return {name: topic.partitions[0] for name, topic in admin.list_topics(timeout=20).topics.items() if name in leaders}

    for topic, first in leaders.items():
        order = sorted(TOPICS[topic][0], key=lambda node: node != first)
        if partitions()[topic].replicas != order:
            cluster.command("reassign", f"{topic}-0", "--to", ",".join(map(str, order)))

    def all_lead():
        admin.elect_leaders(ElectionType.PREFERRED, None).result(20)
        return {topic: partition.leader for topic, partition in partitions().items()} == leaders

    cluster.wait("the chosen nodes lead", all_lead, 60)


def assert_each_replica_has_all(cluster, topics):
    """Each replica leads in turn. It would need a repair to serve what it lacks."""
    for turn in range(max(len(TOPICS[topic][0]) for topic in topics)):
        lead(cluster, {topic: TOPICS[topic][0][turn % len(TOPICS[topic][0])] for topic in topics})
        assert consume(cluster.bootstrap, topics) == {topic: records(topic) for topic in topics}, cluster.logs()
    assert total(cluster, REPAIRED) == cluster.repairable


def stop(cluster):
    for node in cluster.nodes:
        node.signal(signal.SIGTERM)
    assert [node.process.wait(60) for node in cluster.nodes] == [0, 0, 0]


def damaged_cluster(make_cluster, topics, also=lambda cluster: None):
    """Three nodes with these damaged topics, whose scrubbers are off. `also` gets them while they are stopped."""
    settings = {RATE: 0, "log.scrubber.interval.ms": 500, "log.cleaner.backoff.ms": 100}
    cluster = make_cluster(settings=settings, cores=2, start=False)
    for node, port in zip(cluster.nodes, free_ports(3), strict=True):
        node.admin_port, node.settings = port, {**node.settings, "admin.listen": f"127.0.0.1:{port}"}
    cluster.start_all()
    config = {"segment.bytes": 16_384, "max.message.bytes": 3_000_000}
    compact = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0, "max.compaction.lag.ms": 200}
    admin = cluster.admin()
    new = [NewTopic(topic, 1, replica_assignment=[TOPICS[topic][0]], config=config | (compact if topic == "compacted" else {}))
           for topic in topics]
    for created in admin.create_topics(new).values():
        created.result(30)
    produce(cluster.bootstrap, topics)

    def is_cleaned(node):
        return segments_with(node.folder, "compacted", 59) and not any(
            segments_with(node.folder, "compacted", n) for n in (0, 10, 19))

    if "compacted" in topics:
        cluster.wait("all have compacted", lambda: all(map(is_cleaned, cluster.nodes)), 60)
    for topic in topics:
        cluster.wait_in_sync(topic, len(TOPICS[topic][0]))
    stop(cluster)
    damaged = {damage(cluster.node(node).folder, topic, n, part): topic
               for topic in topics for node, n, part in TOPICS[topic][1]}
    cluster.repairable = sum(topic not in UNREPAIRED for topic in damaged.values())
    also(cluster)
    # The cleaner would find damage, too.
    for node in cluster.nodes:
        node.settings["log.cleaner.enable"] = "false"
    cluster.start_all()
    return cluster


def scrub(cluster):
    """Turns the scrubbers on, and waits until they have repaired all but the topic `everywhere`."""
    assert total(cluster, "millrace_log_scrubber_verified_bytes_total") == 0
    for node in cluster.nodes:
        done = millrace("config", "set", "broker", node.number, f"{RATE}=100000000", "--bootstrap", cluster.bootstrap)
        assert done.returncode == 0, done
    for node in cluster.nodes:
        cluster.wait("a pass", lambda port=node.admin_port: metric(port, "millrace_log_scrubber_passes_total") > 0, 60)
    cluster.wait("the repairs", lambda: total(cluster, REPAIRED) == cluster.repairable, 60)
    cluster.wait("only one topic is damaged", lambda: total(cluster, "millrace_damaged_replicas") == 3, 60)
    return cluster


def test_damage_that_a_consumer_finds_is_repaired_from_a_replica_that_is_damaged_elsewhere(make_cluster):
    cluster = damaged_cluster(make_cluster, ["read"])
    lead(cluster, {"read": 1})
    assert consume(cluster.bootstrap, ["read"]) == {"read": records("read")}, cluster.logs()
    assert cluster.partitions("read")[0].leader == 1
    cluster.wait("two repairs", lambda: metric(cluster.node(1).admin_port, REPAIRED) == 2)
    assert not any("it is emptied" in node.log_text() for node in cluster.nodes)


def test_a_leader_that_cannot_write_its_repair_lets_another_lead_and_keeps_its_log(make_cluster):
    def take_the_name_of_the_repairs_file(cluster):
        (segment,) = segments_with(cluster.node(1).folder, "unwritable", 5)
        segment.with_name(f"{segment.stem}-1.cleaning").mkdir()

    cluster = damaged_cluster(make_cluster, ["unwritable"], take_the_name_of_the_repairs_file)
    lead(cluster, {"unwritable": 1})
    assert consume(cluster.bootstrap, ["unwritable"]) == {"unwritable": records("unwritable")}, cluster.logs()
    assert cluster.partitions("unwritable")[0].leader != 1
    cluster.wait_in_sync("unwritable")
    assert segments_with(cluster.node(1).folder, "unwritable", 5) and "it is emptied" not in cluster.node(1).log_text()


def test_a_failed_follower_is_not_emptied_while_its_leader_is_damaged(make_cluster):
    cluster = damaged_cluster(make_cluster, ["failing"])
    lead(cluster, {"failing": 1})
    leader, follower = cluster.node(1), cluster.node(2)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "g"})
    consumer.assign([TopicPartition("failing", 0, 33)])
    wait("the leader finds it", lambda: "has a sound copy of offset 33" in leader.log_text())
    consumer.close()
    # A folder has the name of the follower's next segment, to which a large batch is written at once.
    (segment,) = segments_with(follower.folder, "failing", 33)
    obstacle = segment.with_stem(str(COUNT).zfill(len(segment.stem)))
    obstacle.mkdir()
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "message.max.bytes": 3_000_000})
    producer.produce("failing", value("large", 1))
    assert producer.flush(60) == 0
    wait("the follower waits", lambda: "is kept until its leader's damaged records" in follower.log_text())
    assert segment.exists() and "it is emptied" not in follower.log_text()

    obstacle.rmdir()
    trimmed = millrace("topic", "trim", "failing", "--partition", 0, "--before", 34, "--bootstrap", cluster.bootstrap)
    assert trimmed.returncode == 0, trimmed
    wait("it is rebuilt", lambda: "it is emptied" in follower.log_text() and segments_with(follower.folder, "failing", 59))
    assert follower.log_text().count("is kept until") == 1
    # The leader and the third node have both read the damage, and rewrite their segments.
    wait("two repairs", lambda: all(d["topic"] != "failing" for d in status(cluster.bootstrap)[1]["damaged"]))
    cluster.wait("both are counted", lambda: total(cluster, REPAIRED) == 2)


def test_each_replica_has_every_record_after_the_scrubber_has_repaired_it(make_cluster):
    def damage_an_index(cluster):
        (segment,) = segments_with(cluster.node(2).folder, "follower", 20)
        flip(segment.with_suffix(".index"), 4096 + 20)

    repairable = [topic for topic in TOPICS if topic not in UNREPAIRED]
    scrubbed = scrub(damaged_cluster(make_cluster, [*repairable, "everywhere"], damage_an_index))
    assert total(scrubbed, "millrace_log_scrubber_rebuilt_indexes_total") == 1
    assert total(scrubbed, "millrace_log_scrubber_verified_bytes_total") > 3 * 2_200_000
    assert_each_replica_has_all(scrubbed, repairable)


def test_without_a_sound_copy_nothing_is_deleted_and_the_damage_is_reported(make_cluster):
    scrubbed = scrub(damaged_cluster(make_cluster, ["everywhere"]))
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


def test_a_failed_follower_keeps_the_only_sound_copy_while_its_leader_recalls_its_damage(make_cluster):
    cluster = make_cluster(settings={RATE: 0, "min.insync.replicas": 1})
    leader, follower = cluster.node(1), cluster.node(2)
    config = {"segment.bytes": 16_384, "max.message.bytes": 3_000_000}
    admin = cluster.admin()
    admin.create_topics([NewTopic("read", 1, replica_assignment=[TOPICS["read"][0]], config=config)])["read"].result(30)
    produce(cluster.bootstrap, ["read"])
    cluster.wait_in_sync("read", 2)
    stop(cluster)
    damaged = damage(leader.folder, "read", 5, PAYLOAD)
    # The leader waits at this pipe for the list of its damaged segments.
    bookmark = leader.folder / "scrubber-0.json"
    bookmark.unlink(missing_ok=True)
    os.mkfifo(bookmark)
    cluster.start_all()
    lead(cluster, {"read": 1})
    cluster.wait_in_sync("read", 2)
    (segment,) = segments_with(follower.folder, "read", 5)
    obstacle = segment.with_stem(str(COUNT).zfill(len(segment.stem)))
    obstacle.mkdir()
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "message.max.bytes": 3_000_000})
    producer.produce("read", value("large", 1))
    assert producer.flush(60) == 0
    cluster.wait_in_sync("read", 1)
    wait("the follower says why it waits", lambda: "cannot be emptied yet: its leader" in follower.log_text())
    assert segment.exists() and "it is emptied" not in follower.log_text()

    obstacle.rmdir()
    bookmark.write_text(json.dumps({"damaged": [place_of(damaged)]}))
    wait("it is rebuilt", lambda: "it is emptied" in follower.log_text())
    assert follower.log_text().count("cannot be emptied yet") == 1
    assert consume(cluster.bootstrap, ["read"])["read"].items() >= records("read").items()


@pytest.mark.parametrize("is_full", [False, True])
def test_damage_that_passes_is_no_longer_reported(make_broker, is_full):
    broker = make_broker(settings={"num.partitions": 1, "log.segment.bytes": 16_384, "cores": 1, RATE: 0})
    produce(broker.bootstrap, ["t"])
    assert broker.stop() == 0
    (segment,) = segments_with(broker.data_dir, "t", 5)
    sound = segment.read_bytes()
    if is_full:
        # The file's header needs no other replica, only space.
        flip(segment, 20)
        broker.settings["disk.free.bytes.min"] = 1 << 60
    else:
        damage(broker.data_dir, "t", 5, PAYLOAD)
    (pathlib.Path(broker.data_dir) / "scrubber-0.json").write_text(json.dumps({"damaged": [place_of(segment)]}))
    broker.start()
    wait("a report", lambda: ("has no room" if is_full else "has a sound copy of offset 5") in broker.log_text())
    with segment.open("r+b") as file:
        file.write(sound)
    wait("its end", lambda: not status(broker.bootstrap)[1]["damaged"])
    assert is_full or status(broker.bootstrap)[0] == 0
    assert consume(broker.bootstrap, ["t"]) == {"t": records("t")}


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
def test_below_its_level_it_only_reports_and_the_previous_build_still_starts(make_broker, tmp_path):
    broker, _ = open_broker(make_broker, ONE_NODE_AT_LEVEL_2, tmp_path, settings={**OPEN_TO_ALL, "cores": 1})
    folder = pathlib.Path(broker.data_dir)
    assert millrace("topic", "create", "t", "--partitions", 1, "--bootstrap", broker.bootstrap).returncode == 0
    produce(broker.bootstrap, ["t"])
    assert broker.stop() == 0
    segment = damage(folder, "t", 5, PAYLOAD)
    (folder / "scrubber-0.json").write_bytes(b'{"next": \xff')
    broker.settings["log.scrubber.interval.ms"] = 100
    broker.start()
    wait("a report", lambda: "repairs need feature level 8" in broker.log_text())
    assert status(broker.bootstrap)[0] == 3 and "the scrubber's place is lost" in broker.log_text()
    assert millrace("topic", "trim", "t", "--partition", 0, "--before", 6, "--bootstrap", broker.bootstrap).returncode == 0
    wait("its end", lambda: status(broker.bootstrap)[0] == 0)
    assert broker.stop() == 0
    assert segment.exists() and json.loads((folder / "scrubber-0.json").read_text())["pass_ended_ms"]
    broker.process_options["executable"] = PREVIOUS
    broker.start()
    assert consume(broker.bootstrap, ["t"], 6) == {"t": records("t", 6)}
