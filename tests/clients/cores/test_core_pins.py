"""`millrace core`: pins, manual moves and the list of cores, with and without `core.endpoints`."""

import contextlib
import json
import subprocess

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient
from conftest import BINARY, clean_environment, free_port
from frames import answer, connect, request
from frozen_folders import PREVIOUS, needs_previous
from frozen_protocol import broker_without_admin_command
from monitoring import get
from raw_requests import produce
from record_batches import batch, record
from transaction_requests import wait


def run(at, *arguments, code=0):
    command = [BINARY, *map(str, arguments), "--bootstrap", at.bootstrap]
    done = subprocess.run(command, capture_output=True, text=True, timeout=90, check=False, env=clean_environment())
    assert done.returncode == code, done
    return done


def shown(at, *arguments):
    return json.loads(run(at, *arguments, "--output", "json").stdout)


def topics_by_core(at, node=0):
    return [{p["topic"] for p in core["partitions"]} for core in shown(at, "core", "list") if core["node"] == node]


def kept(at):
    return {(p["topic"], p["partition"]): c["core"] for c in shown(at, "core", "list") for p in c["partitions"] if p["kept"]}


def restart(broker, cores):
    assert broker.stop() == 0
    broker.settings["cores"] = cores
    broker.start()


def test_a_pin_is_checked_shown_and_refused_and_outlasts_a_restart_with_fewer_cores(make_broker):
    port = free_port()
    broker = make_broker(settings={"cores": 4, "admin.listen": f"127.0.0.1:{port}"})
    for topic, partitions in ("bulk", 8), ("ticks", 2), ("quotes", 1):
        run(broker, "topic", "create", topic, "--partitions", partitions)
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    for topic in "bulk", "ticks", "quotes":
        producer.produce(topic, b"kept")
    assert producer.flush(30) == 0
    assert shown(broker, "core", "pin", "ticks", "--cores", 2) == {"topic": "ticks", "cores": 2, "nodes": [{"node": 0, "cores": [2, 3]}]}
    assert "core.endpoints=true" in run(broker, "core", "pin", "quotes").stderr
    assert topics_by_core(broker) == [{"bulk"}, {"quotes"}, {"ticks"}, {"ticks"}]
    listed = shown(broker, "core", "list")
    pinned = [None, "quotes", "ticks", "ticks"]
    assert [(core["pinned"], core["leaders"]) for core in listed] == list(zip(pinned, [8, 1, 1, 1], strict=True))
    assert all(0 <= core["busy"] <= 1 and core["bytes_in"] == 0 for core in listed)
    assert [core.get("pinned") for core in json.loads(get(port, "/console/cores")[1])["nodes"][0]["cores"]] == pinned
    for command, cause in [
        ("pin bulk", "node 0 would have no free core: it has 4, of which the first cannot be reserved, and topic ticks has 2"),
        ("pin quotes --cores 2", "the topic has 1"),
        ("pin none", "none"),
        ("release bulk --partition 8", "no such topic or partition"),
        ("move bulk-0 --to 3", "topic ticks is pinned to core 3 of broker 0"),
        ("move ticks-0 --to 0", "topic ticks is pinned to core 2,3 of broker 0"),
    ]:
        assert cause in run(broker, "core", *command.split(), code=1).stderr

    restart(broker, 2)
    assert topics_by_core(broker) == [{"bulk", "quotes"}, {"ticks"}]
    assert "reserves 0 of 1 for topic quotes" in run(broker, "core", "list").stderr
    assert "too few cores for a pinned topic" in broker.log_text()
    assert [run(broker, "consume", topic).stdout for topic in ("bulk", "ticks", "quotes")] == ["kept\n"] * 3
    run(broker, "core", "unpin", "ticks")
    wait("the other pin gets the core", lambda: topics_by_core(broker) == [{"bulk", "ticks"}, {"quotes"}])


def test_connections_of_the_shared_port_leave_a_reserved_core_and_return(make_broker):
    broker = make_broker(settings={"cores": 3})
    run(broker, "topic", "create", "ticks", "--partitions", 1)

    def is_answered(connection):
        try:
            connection.sendall(request(18, 0, b""))
            return bool(answer(connection))
        except ConnectionError:
            return False

    with contextlib.ExitStack() as stack:

        def open_many():
            connections = [stack.enter_context(connect(broker)) for _ in range(60)]
            assert all(map(is_answered, connections))
            return connections

        def pin_and_lose_some(connections):
            run(broker, "core", "pin", "ticks")
            wait("those on the reserved core end", lambda: not all(map(is_answered, connections)))
            assert any(map(is_answered, connections))

        pin_and_lose_some(open_many())
        while_pinned = open_many()
        run(broker, "core", "unpin", "ticks")
        pin_and_lose_some(open_many())
        assert all(map(is_answered, while_pinned))


def test_a_reserved_core_handles_requests_with_acks_0_until_their_client_closes(make_broker):
    broker = make_broker(settings={"cores": 2})
    for topic in "ticks", "bulk":
        run(broker, "topic", "create", topic, "--partitions", 1)

    def is_answered_between_records(connection):
        produce(connection, b"bulk", (0, batch([record(0, value=b"before")])), acks=0)
        connection.sendall(request(18, 0, b""))
        produce(connection, b"bulk", (0, batch([record(0, value=b"after")])), acks=0)
        try:
            return bool(answer(connection))
        except ConnectionError:
            return False

    with contextlib.ExitStack() as stack:
        connections, answers = [stack.enter_context(connect(broker)) for _ in range(40)], []

        def have_some_ended():
            answers.extend(map(is_answered_between_records, connections))
            return not all(answers)

        assert not have_some_ended()
        run(broker, "core", "pin", "ticks")
        wait("those on the reserved core end", have_some_ended)
    wait("all records arrive", lambda: len(run(broker, "consume", "bulk").stdout.split()) == 2 * len(answers))


@pytest.mark.parametrize("endpoints", ["false", "true"])
def test_a_manual_move_is_kept_until_it_is_released(make_broker, endpoints):
    broker = make_broker(settings={"cores": 3, "core.endpoints": endpoints})
    run(broker, "topic", "create", "t", "--partitions", 3)
    for partition, to in (0, 0), (0, 2), (1, 1), (1, 2), (2, 2):
        assert shown(broker, "core", "move", f"t-{partition}", "--to", to) == {"topic": "t", "partition": partition, "broker": 0, "core": to}
    assert "broker 0 has 3 cores" in run(broker, "core", "move", "t-0", "--to", 3, code=1).stderr
    broker.settings["core.imbalance.check.interval.seconds"] = 1
    restart(broker, 3)
    assert kept(broker) == {("t", 0): 2, ("t", 1): 2, ("t", 2): 2}
    run(broker, "config", "set", "broker", "default", "auto.core.rebalance.enable=true")
    run(broker, "core", "release", "t", "--partition", 0)
    assert kept(broker) == {("t", 1): 2, ("t", 2): 2}
    run(broker, "core", "release", "t")
    wait("the balancer spreads them", lambda: topics_by_core(broker) == [{"t"}] * 3)


def test_with_core_endpoints_the_commands_work_and_every_node_names_the_core_of_a_pinned_topic(make_cluster):
    cluster = make_cluster(settings={"core.endpoints": "true"}, cores=3)
    cluster.create("bulk", 9)
    cluster.create("ticks", 1, 2)
    for to in "100001,2", "1,200003":
        assert shown(cluster, "cluster", "reassign", "ticks-0", "--to", to)["topic"] == "ticks"
    run(cluster, "cluster", "wait")
    assert shown(cluster, "core", "move", "ticks-0", "--to", 1, "--broker", 200003)["broker"] == 3
    assert shown(cluster, "core", "pin", "ticks")["nodes"] == [{"node": 1, "cores": [2]}, {"node": 3, "cores": [2]}]
    assert [topics_by_core(cluster, node)[2] for node in (1, 2, 3)] == [{"ticks"}, {"bulk"}, {"ticks"}]
    for node in cluster.nodes:
        told = AdminClient({"bootstrap.servers": f"127.0.0.1:{node.port}"}).list_topics("ticks", timeout=20)
        assert told.topics["ticks"].partitions[0].leader == 200_001
    for command in "topic describe ticks", "topic set-replicas ticks --replicas 3", "cluster status", "group list", "txn list":
        run(cluster, *command.split())
    wait("the new replica's node reserves a core", lambda: topics_by_core(cluster, 2)[2] == {"ticks"})
    cluster.node(2).kill()
    assert "node 2 has not confirmed its cores" in run(cluster, "core", "pin", "ticks", code=1).stderr


@needs_previous
def test_a_broker_of_the_previous_release_takes_pins_and_moves_that_outlast_its_upgrade(make_broker):
    broker = make_broker(settings={"cores": 3}, executable=PREVIOUS)
    for topic in "t", "ticks":
        run(broker, "topic", "create", topic, "--partitions", 1)
    run(broker, "core", "pin", "ticks")
    for to in 0, 1:
        run(broker, "core", "move", "t-0", "--to", to)

    def check():
        assert [(core["pinned"], core["leaders"]) for core in shown(broker, "core", "list")] == [(None, 0), (None, 1), ("ticks", 1)]
        assert kept(broker) == {("t", 0): 1}

    check()
    del broker.process_options["executable"]
    restart(broker, 3)
    check()


def test_a_broker_without_the_commands_of_cores_is_listed():
    with broker_without_admin_command() as broker:
        run(broker, "topic", "create", "t", "--partitions", 1)
        run(broker, "core", "move", "t-0", "--to", 1)
        assert [(core["leaders"], len(core["partitions"])) for core in shown(broker, "core", "list")] == [(None, 0), (None, 1)]
        assert "upgrade it" in run(broker, "core", "pin", "t", code=1).stderr
