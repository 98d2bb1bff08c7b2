"""The built-in schema registry on several nodes, and its way to another cluster."""

import concurrent.futures
import http.client
import itertools
import random
import threading

import mirror_sites
import pytest
import restoring
from commands import run
from confluent_kafka import Producer
from conftest import SOAK
from registries import cluster_with_registries, framed, numbered, with_registry
from tiering import Store
from transaction_requests import wait

WRITERS = 8
SKIPPED_IDS = 1_000_000


def attempt(registry, method, target, body=None):
    """None if the node is down, or cannot tell."""
    try:
        status, response = registry.request(method, target, body)
    except (OSError, http.client.HTTPException):
        return None
    assert status in (200, 503), response
    return response if status == 200 else None


@pytest.mark.soak
def test_eight_writers_share_no_id_and_lose_none_while_nodes_are_killed(make_cluster):
    cluster = cluster_with_registries(make_cluster, cores=2)
    numbers, told, is_over = itertools.count(), [], threading.Event()

    def register():
        while not is_over.wait(0.02):
            number = next(numbers)
            writer, reader = (node.registry for node in random.sample(cluster.nodes, 2))
            if added := attempt(writer, "POST", f"/subjects/s{number % 20}/versions", numbered(number)):
                told.append((added["id"], number))
                found = attempt(reader, "GET", f"/schemas/ids/{added['id']}/schema")
                assert found is None or found["number"] == number

    def see_progress():
        wanted = len(told) + 20
        cluster.wait("schemas are registered", lambda: len(told) >= wanted or any(writer.done() for writer in writers), 60)

    with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
        writers = [pool.submit(register) for _ in range(WRITERS)]
        try:
            for _ in range(max(2, 3 * SOAK)):
                see_progress()
                cluster.wait_in_sync("_schemas")
                leader = cluster.node(cluster.partitions("_schemas")[0].leader)
                leader.kill()
                see_progress()
                leader.launch().wait_ready()
        finally:
            is_over.set()
        for writer in writers:
            writer.result()
    assert len(dict(told)) == len(told)
    states = [wait("the node responds", lambda node=node: attempt(node.registry, "GET", "/schemas")) for node in cluster.nodes]
    assert states[0] == states[1] == states[2]
    stored = {version["id"]: version["schema"] for version in states[0]}
    assert len(stored) == len(states[0]) and all(f'"number":{number}}}' in stored[schema_id] for schema_id, number in told)


def test_without_its_leader_a_node_serves_known_ids_and_keeps_producers_waiting(make_cluster):
    cluster = cluster_with_registries(make_cluster, settings={"offsets.topic.replication.factor": 1})
    known = cluster.node(1).registry.register("orders-value", numbered(1))
    leader = cluster.node(cluster.partitions("_schemas")[0].leader)
    other = next(node for node in cluster.nodes if node is not leader)
    run(cluster, "topic", "create", "orders", "--partitions", 1, "--config", "confluent.value.schema.validation=true")
    cluster.reassign("orders", {0: [other.number]})
    wait("the partition has moved", lambda: cluster.partitions("orders")[0].replicas == [other.number])
    other.registry.get(f"/schemas/ids/{known}")
    leader.kill()

    errors = []
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{other.port}", "log_level": 0, "message.send.max.retries": 0})
    for schema_id in [known, known + 1]:
        producer.produce("orders", framed(schema_id), on_delivery=lambda error, _: errors.append(error and error.name()))
        assert producer.flush(30) == 0
    assert errors == [None, "NOT_ENOUGH_REPLICAS"]
    assert other.registry.get(f"/schemas/ids/{known}/schema")["number"] == 1
    code, message = other.registry.refusal("GET", f"/schemas/ids/{known + 1}")
    assert code == 503 and "try again" in message

    leader.launch().wait_ready()
    added = wait("the registry is back", lambda: attempt(other.registry, "POST", "/subjects/orders-value/versions", numbered(2)))
    assert added["id"] == known + 1


def fill(registry):
    """Leaves the ids 1 and 2, and has given out 3."""
    assert [registry.register(subject, numbered(subject)) for subject in ["a", "b", "gone"]] == [1, 2, 3]
    registry.ok("PUT", "/config/a", {"compatibility": "FULL"})
    registry.ok("DELETE", "/subjects/gone")
    registry.ok("DELETE", "/subjects/gone?permanent=true")
    return registry.get("/schemas")


def test_a_mirror_serves_the_ids_and_gives_out_the_next_after_its_promotion(make_broker):
    main, standby = (with_registry(make_broker, restoring.SMALL) for _ in range(2))
    versions = fill(main.registry)
    site = mirror_sites.Site(standby)
    site.follow(main)
    wait("the copy has all schemas", lambda: standby.registry.get("/schemas?deleted=true") == versions)
    code, message = standby.registry.rejection("c", numbered("c"))
    assert code == 42205 and "millrace mirror promote dr" in message
    assert standby.registry.register("a", numbered("a")) == 1
    assert standby.registry.refusal("GET", "/schemas/ids/4")[0] == 503

    assert main.registry.register("c", numbered("c")) == 4
    site.mirror("promote", "dr")
    code, message = main.registry.rejection("d", numbered("d"))
    assert code == 503 and "frozen" in message
    assert standby.registry.register("d", numbered("d")) == 5
    assert standby.registry.get("/config/a")["compatibilityLevel"] == "FULL"


def test_a_failover_does_not_give_out_the_ids_that_it_has_lost(make_broker):
    main, standby = (with_registry(make_broker, restoring.SMALL) for _ in range(2))
    versions = fill(main.registry)
    site = mirror_sites.Site(standby)
    site.follow(main)
    wait("the copy has all schemas", lambda: standby.registry.get("/schemas?deleted=true") == versions)
    standby.kill()
    lost = main.registry.register("lost", numbered("lost"))
    main.kill()
    standby.start()
    assert restoring.has_note(site.mirror("failover", "dr", "--yes"), "registry.id.min")
    assert standby.registry.register("c", numbered("c")) >= SKIPPED_IDS
    assert standby.registry.refusal("GET", f"/schemas/ids/{lost}")[0] == 40403
    assert standby.registry.register("other", numbered("a")) == 1


def test_a_restore_brings_the_ids_back(make_broker, tmp_path):
    store = Store(tmp_path / "store")
    old, new = (restoring.Site(with_registry(make_broker, store.settings(restoring.SMALL)), store) for _ in range(2))
    versions = fill(old.served.registry)
    assert new.served.registry.get("/subjects") == []
    end = len(run(old.served, "consume", "_schemas", "--format", r"%o\n").split())
    old.wait_for_backup()
    wait("the topic is backed up", lambda: restoring.ends(new.restore("--dry-run")).get("_schemas") == [end])
    old.lose()
    assert restoring.has_note(new.restore(), "registry.id.min")
    assert new.served.registry.get("/schemas") == versions
    assert new.served.registry.register("c", numbered("c")) >= SKIPPED_IDS
