"""Consumer groups with `group.protocol=consumer` (KIP-848), as Java's programs, librdkafka and
franz-go use them. scripts/soak.sh runs the marked tests for longer."""

import collections
import itertools
import json
import pathlib
import re
import subprocess
import threading

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from conftest import BINARY, SOAK
from faults import ROUNDS, Faults, Program, sizes, start_cluster
from group_requests import LEAVE, GroupClient, Member, ShareMember, settle
from kafka_tools import JAVA, TOOLS, needs_java, run
from programs import GO
from transaction_requests import GROUP, OK, batch, unique, wait

QUICK = {
    "group.consumer.heartbeat.interval.ms": 200,
    "group.consumer.min.heartbeat.interval.ms": 100,
    "group.consumer.assignment.interval.ms": 0,
    "share.coordinator.state.topic.num.partitions": 1,
}
PARTITIONS = 6


def started(make_cluster, nodes, settings=None):
    cluster = start_cluster(make_cluster, nodes, {**QUICK, **(settings or {})})
    client = GroupClient(cluster.bootstrap)
    cluster.clients.append(client)
    return cluster, client


def kill_coordinator(cluster, client, group):
    cluster.wait("a coordinator", lambda: client.coordinator(group, GROUP)[0] == OK)
    Faults(cluster).kill(cluster.node(client.response.node_id))
    client.close()


class Input:
    """A topic that grows by one record in each partition at a time."""

    def __init__(self, client, name=None):
        self.client, self.topic, self.end = client, client.create(PARTITIONS, name=name), 0

    def grow(self):
        for partition in range(PARTITIONS):
            assert self.client.produce(self.topic, partition, batch([str(self.end)])) == OK
        self.end += 1

    def is_committed_by(self, group):
        return all(self.client.group_offset(group, self.topic, p) == self.end for p in range(PARTITIONS))


class Consumers:
    """Consumers of librdkafka in one group, each on a thread. They commit what they read, and note it if two
    have one partition."""

    def __init__(self, cluster, group):
        self.cluster, self.group, self.running = cluster, group, {}
        self.owners, self.problems, self.moves, self.read = {}, [], collections.Counter(), collections.Counter()
        cluster.clients.append(self)

    def start(self, name, topics, protocol="consumer", **settings):
        def take(_, partitions):
            for found in partitions:
                self.moves[name] += 1
                if (owner := self.owners.setdefault((found.topic, found.partition), name)) != name:
                    self.problems.append(f"{name} gets {found} while {owner} has it")

        def give_up(_, partitions):
            for found in partitions:
                self.owners.pop((found.topic, found.partition), None)

        def consume():
            while not stop.is_set():
                # One at a time: a batch could have records from before a revocation.
                if (record := consumer.poll(0.05)) is None:
                    continue
                if not record.error():
                    self.read[record.topic(), record.partition(), record.offset()] += 1
                    self.commit(consumer, record)
                elif record.error().fatal() or record.error().code() == KafkaError._FATAL:
                    self.problems.append(f"{name}: {record.error()}")
            consumer.close()

        classic = {"heartbeat.interval.ms": 200} if protocol == "classic" else {}
        consumer, stop = Consumer({
            "bootstrap.servers": self.cluster.bootstrap, "group.id": self.group, "group.protocol": protocol, "client.id": name,
            "auto.offset.reset": "earliest", "enable.auto.commit": False, "reconnect.backoff.max.ms": 200, "log_level": 0,
            **classic, **{setting.replace("_", "."): value for setting, value in settings.items()},
        }), threading.Event()
        consumer.subscribe(topics, on_assign=take, on_revoke=give_up, on_lost=give_up)
        self.running[name] = stop, threading.Thread(target=consume, daemon=True)
        self.running[name][1].start()

    def commit(self, consumer, record):
        try:
            consumer.commit(record, asynchronous=False)
        except KafkaException as error:
            # During a rebalance. The next record's commit makes up for it.
            print("a commit is refused:", error)

    def stop(self, name):
        stop, thread = self.running.pop(name)
        stop.set()
        thread.join(60)
        assert not thread.is_alive(), f"{name} does not close"

    def of(self, name):
        return {partition for partition, owner in dict(self.owners).items() if owner == name}

    def wait_for(self, **counts):
        def is_reached():
            return {name: len(self.of(name)) for name in counts} == counts

        self.cluster.wait(f"the partitions are {counts}", lambda: self.problems or is_reached(), 60)
        assert self.problems == []

    def close(self):
        for stop, _ in self.running.values():
            stop.set()
        for _, thread in self.running.values():
            thread.join(10)


@pytest.mark.soak
@pytest.mark.parametrize("nodes", sizes(in_ci=3))
@pytest.mark.parametrize("strategy", ["range", "cooperative-sticky"] if SOAK else ["cooperative-sticky"])
def test_a_group_migrates_both_ways_under_load(make_cluster, nodes, strategy):
    cluster, client = started(make_cluster, nodes)
    source, consumers, commits = Input(client), Consumers(cluster, "g"), [0] * PARTITIONS

    def is_caught_up():
        for partition, before in enumerate(commits):
            commits[partition] = max(client.group_offset("g", source.topic, partition), 0)
            assert commits[partition] >= before, "a commit has moved back"
        is_done = min(commits) >= goal
        source.grow()
        return is_done

    def becomes(kind, **counts):
        nonlocal goal
        for _ in range(2):
            goal = source.end + 1
            cluster.wait("the group reads on", is_caught_up, 60)
            consumers.wait_for(**counts)
        cluster.wait(f"a stable {kind} group", lambda: client.listed().get("g") == (kind, "consumer", "Stable"), 60)

    goal = 0
    for name in "ab":
        consumers.start(name, [source.topic], "classic", partition_assignment_strategy=strategy)
    becomes("classic", a=3, b=3)
    consumers.start("c", [source.topic])
    becomes("consumer", a=2, b=2, c=2)
    assert sorted((m.ClientId, m.MemberType) for m in client.described("g").Members) == [("a", 0), ("b", 0), ("c", 1)]
    kill_coordinator(cluster, client, "g")
    becomes("consumer", a=2, b=2, c=2)
    for name in "ab":
        consumers.stop(name)
    becomes("consumer", c=6)
    consumers.start("d", [source.topic], "classic", partition_assignment_strategy=strategy)
    becomes("consumer", c=3, d=3)
    consumers.stop("c")
    becomes("classic", d=6)
    assert all(consumers.read[source.topic, p, offset] for p in range(PARTITIONS) for offset in range(goal))


def test_librdkafka_follows_a_pattern_and_static_members_keep_their_partitions(make_cluster):
    cluster, client = started(make_cluster, 1)
    for name in ("log-1", "other", "a-log-1"):
        client.create(4, name=name)
    consumers = Consumers(cluster, "g")
    for name in "ab":
        consumers.start(name, ["^log-.*"], group_instance_id=name)
    consumers.wait_for(a=2, b=2)
    client.create(2, name="log-2")
    consumers.wait_for(a=3, b=3)
    assert {topic for topic, _ in consumers.owners} == {"log-1", "log-2"}

    had, moves = consumers.of("a"), consumers.moves["b"]
    consumers.stop("a")
    consumers.start("again", ["^log-.*"], group_instance_id="a")
    consumers.wait_for(again=3, b=3)
    assert (consumers.of("again"), consumers.moves["b"]) == (had, moves)
    client.delete("log-1")
    consumers.wait_for(again=1, b=1)


@pytest.mark.parametrize("assignor", ["uniform", "range"])
def test_members_get_the_partitions_of_their_racks(make_cluster, assignor):
    cluster = make_cluster(racks=True, settings={**QUICK, "offsets.topic.num.partitions": 1, "min.insync.replicas": 1})
    cluster.create("t", 3, 1)
    consumers = Consumers(cluster, "g")
    local = {f"rack-{found.leader}": {("t", index)} for index, found in cluster.partitions("t").items()}
    for rack in local:
        consumers.start(rack, ["t"], client_rack=rack, group_remote_assignor=assignor)
    cluster.wait("each member reads in its rack", lambda: consumers.problems or {r: consumers.of(r) for r in local} == local, 60)
    assert len(local) == 3 and consumers.problems == []


def test_librdkafka_commits_offsets_in_transactions(make_cluster):
    cluster, client = started(make_cluster, 1)
    source, servers = Input(client), {"bootstrap.servers": cluster.bootstrap, "log_level": 0}
    source.grow()
    consumer = Consumer({**servers, "group.id": "g", "group.protocol": "consumer", "auto.offset.reset": "earliest",
                         "enable.auto.commit": False})
    consumer.subscribe([source.topic])
    assert len(consumer.consume(PARTITIONS, 60)) == PARTITIONS
    producer, member = Producer({**servers, "transactional.id": "id"}), consumer.consumer_group_metadata()
    producer.init_transactions(60)

    def send(offset):
        producer.begin_transaction()
        producer.send_offsets_to_transaction([TopicPartition(source.topic, 0, offset)], member, 60)

    for offset, end in [(1, producer.commit_transaction), (7, producer.abort_transaction)]:
        send(offset)
        end(60)
        assert client.settled_offset("g", source.topic) == 1
    consumer.close()
    with pytest.raises(KafkaException, match="UNKNOWN_MEMBER_ID"):
        send(9)


def events(program, name):
    lines = program.printed().splitlines(keepends=True)
    return [event for line in lines if line.startswith("{") and line.endswith("}\n") and (event := json.loads(line))["name"] == name]


@needs_java
@pytest.mark.soak
@pytest.mark.parametrize("nodes", sizes(in_ci=3))
def test_javas_verifiable_consumer(make_cluster, nodes):
    session = {"group.consumer.session.timeout.ms": 6_000, "group.consumer.min.session.timeout.ms": 6_000}
    cluster, client = started(make_cluster, nodes, session)
    source = Input(client)
    programs = [
        Program(cluster, f"consumer-{n}", *JAVA, TOOLS + "VerifiableConsumer", "--bootstrap-server", cluster.bootstrap, "--topic",
                source.topic, "--group-id", "g", "--group-protocol", "consumer", "--verbose")
        for n in range(2)
    ]

    def reads_on(*counts):
        def is_stable():
            told = client.described("g")
            owned = [] if isinstance(told, str) or told.GroupState != "Stable" else [m.Assignment.TopicPartitions for m in told.Members]
            return [sum(len(topic.Partitions) for topic in topics) for topics in owned] == list(counts)

        programs[0].wait(f"the partitions are {counts}", is_stable)
        source.grow()
        programs[0].wait("all is committed", lambda: source.is_committed_by("g"))

    reads_on(3, 3)
    for _ in range(ROUNDS):
        kill_coordinator(cluster, client, "g")
        reads_on(3, 3)
        programs[1].close()
        reads_on(6)
        if SOAK:
            programs[1].start()
            reads_on(3, 3)
    read = [(event["partition"], event["offset"]) for program in programs for event in events(program, "record_data")]
    assert sorted(read) == sorted(itertools.product(range(PARTITIONS), range(source.end))), "each record is read once"


@pytest.mark.skipif(not GO, reason="needs go")
@pytest.mark.soak(only=True)
@pytest.mark.parametrize("nodes", [1, 3])
def test_franz_gos_own_tests(make_cluster, nodes):
    """In TestGroupETL, chains of groups whose members come and go copy a topic."""
    cluster, _ = started(make_cluster, nodes)
    variables = [f"KGO_TEST_RF={nodes}", f"KGO_TEST_RECORDS={100_000 * ROUNDS}"]
    tests = Program(
        cluster, "franz-go", "env", f"KGO_SEEDS={cluster.bootstrap}", "KGO_LOG_LEVEL=none", *variables,
        pathlib.Path(GO, "franz-tests"), "-test.v", "-test.run", "^Test848|^TestGroupSimple$/848|^TestGroupETL$/^(range|sticky)$/848",
    )
    passed = set(re.findall(r"--- PASS: (\S+)", tests.finish(300 * ROUNDS)))
    etl = {f"TestGroupETL/{name}" for name in ("range/848", "sticky/848", "sticky/848/static")}
    assert {"Test848RegexBrokerResolves", "TestGroupSimple/848", *etl} <= passed, tests.printed()


@needs_java
def test_kafkas_tools_manage_groups_and_read_their_records(make_broker, tmp_path):
    broker = make_broker(settings={**QUICK, "offsets.topic.num.partitions": 1})
    client, server = GroupClient(broker.bootstrap), ["--bootstrap-server", broker.bootstrap]
    source = Input(client, "t")
    source.grow()
    member = Member(client, "readers", SubscribedTopicRegex="t.*", InstanceId="one", RackId="east")
    worker = ShareMember(client, "workers", SubscribedTopicNames=["t"])
    for one in (member, worker):
        settle([one], [PARTITIONS])
    assert client.commit("readers", "t", 0, member.id, member.epoch) == OK

    def rows(tool, *arguments):
        return [line.split() for line in run(TOOLS + tool, *server, *arguments).splitlines() if line.strip()][1:]

    def command(*arguments):
        return rows("consumer.group.ConsumerGroupCommand", *arguments)

    # The tool takes the way in which `run` ends it for an error, and prints that last.
    assert sorted(rows("GroupsCommand", "--list")[:2]) == [["readers", "Consumer", "consumer"], ["workers", "Share", "share"]]
    assert command("--list", "--type", "--state") == [["readers", "Consumer", "Stable"]]
    described = ["--describe", "--group", "readers"]
    assert ["readers", "t", "0", "0", "1", "1", member.id, "/127.0.0.1", "c"] in command(*described)
    assert command(*described, "--state")[0][-3:] == ["uniform", "Stable", "1"]
    assert command(*described, "--members", "--verbose")[0][-4:] == [str(member.epoch), "t:0,1,2,3,4,5"] * 2
    assert member.beat(MemberEpoch=LEAVE) == OK
    command("--reset-offsets", "--group", "readers", "--topic", "t", "--to-latest", "--execute")
    assert source.is_committed_by("readers")
    command("--delete", "--group", "readers")
    wait("the group is gone", lambda: list(client.listed()) == ["workers"])

    count = client.offset_at("__consumer_offsets", -1, False)
    printed = run(TOOLS + "consumer.ConsoleConsumer", *server, "--topic", "__consumer_offsets", "--from-beginning", "--max-messages",
                  count, "--group", unique("check"), "--formatter", TOOLS + "consumer.ShareGroupMessageFormatter")
    assert f'"memberId":"{worker.id}"' in printed and '"topicName":"t"' in printed, printed
    client.close()

    # No formatter of the console consumer shows the records of consumer groups.
    assert broker.stop() == 0
    export = [BINARY, "log", "export", "--data-dir", broker.data_dir, "--to", tmp_path / "saved", "--topic", "__consumer_offsets"]
    subprocess.run(export, check=True, capture_output=True, timeout=60)
    [log] = (tmp_path / "saved").glob("*/*.log")
    dumped = run(TOOLS + "DumpLogSegments", "--files", log, "--offsets-decoder")
    assert not re.search("Error at offset|Unknown record type", dumped), dumped
    records = [(json.loads(key), payload) for key, payload in re.findall(r"key: (\{.*\}) payload: (.*)", dumped)]
    values = {int(key["type"]): json.loads(payload)["data"] for key, payload in records if payload != "<DELETE>"}
    assert {3, 5, 6, 7, 8, 16, 10, 11, 12, 13, 14, 15} <= set(values), dumped
    assert [values[5][name] for name in ("instanceId", "rackId", "subscribedTopicRegex")] == ["one", "east", "t.*"]
    assert values[16]["topics"] == ["t"]
    assert [topic["partitions"] for topic in values[8]["assignedPartitions"]] == [list(range(PARTITIONS))]
