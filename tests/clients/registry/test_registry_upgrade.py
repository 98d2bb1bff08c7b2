"""The GUIDs of the built-in schema registry while a cluster of the last release is upgraded."""

import hashlib
import uuid

from commands import run
from frozen_folders import BINARY, PREVIOUS, needs_previous, replace_build
from registries import Registry

OWNED = {"schema": '"string"', "metadata": {"properties": {"owner": "billing"}}}
RULED = {"schema": '"int"', "ruleSet": {"domainRules": [{"name": "positive", "type": "CEL", "expr": "message > 0"}]}}
PROTO = {"schemaType": "PROTOBUF", "schema": "message M { reserved 2, 3; message N { enum E { X = 0; } optional E e = 1; } }"}
CONFLUENTS_GUID = str(uuid.UUID(bytes=hashlib.md5(b'"string"\x01ownerbilling').digest()))


def register(node, subject, body):
    return node.registry.ok("POST", f"/subjects/{subject}/versions", body)


@needs_previous
def test_every_node_knows_each_guid_that_any_node_gives_out(make_cluster):
    cluster = make_cluster(start=False)
    for node in cluster.nodes:
        node.binary = PREVIOUS
        node.registry = Registry()
        node.settings = node.settings | node.registry.settings
    cluster.start_all()
    first, *others = cluster.nodes
    bodies = {"owned": OWNED, "ruled": RULED, "proto": PROTO}
    told = [register(first, subject, body) for subject, body in bodies.items()]

    def check_all_nodes():
        for node in cluster.nodes:
            for version in told:
                assert node.registry.get(f"/schemas/guids/{version['guid']}")["schema"] == version["schema"]

    cluster.wait_in_sync("_schemas")
    replace_build(first, BINARY)
    assert [register(first, subject, body) for subject, body in bodies.items()] == told
    told.append(register(first, "later", OWNED | RULED))
    told.append(register(first, "empty", {"schema": '"long"', "metadata": {}}))
    check_all_nodes()

    for node in others:
        cluster.wait_in_sync("_schemas")
        replace_build(node, BINARY)
    run(cluster, "cluster", "upgrade")
    cluster.wait("the GUID is Confluent's", lambda: register(first, "owned", OWNED)["guid"] == CONFLUENTS_GUID, 30)
    assert told[0]["guid"] != CONFLUENTS_GUID
    told.append(register(first, "owned", OWNED))
    assert told[-1]["id"] == told[0]["id"]
    check_all_nodes()
