"""A cluster whose consoles the tests of one module share.

It has three nodes in three racks. Node 1 has two cores, and node 3 has no `admin.listen`. Clients and
viewers are `User:ANONYMOUS`, and may use every resource that has no ACL: see `ConsoleCluster.limit`.
Tests may run in any order, so one that stops a node takes `own_console_cluster`.
"""

import json
import time
import urllib.parse

import pytest
from cluster import Cluster, free_ports
from confluent_kafka.admin import AclBinding, AclOperation, AclPermissionType, ResourcePatternType, ResourceType
from logins import AUTHORIZER
from monitoring import get


class ConsoleCluster(Cluster):
    def __init__(self, settings=None):
        acls = {"authorizer.class.name": AUTHORIZER, "allow.everyone.if.no.acl.found": "true"}
        super().__init__(settings={**acls, **(settings or {})}, racks=True, start=False)
        self.admin_ports = dict(zip([1, 2], free_ports(2)))
        for node in self.nodes:
            port = self.admin_ports.get(node.number)
            node.settings["admin.listen"] = f"127.0.0.1:{port}" if port else ""
        self.node(1).cores = 2

    def request(self, route, at=1, **query):
        """Status and text of /console/ROUTE on a node."""
        return get(self.admin_ports[at], f"/console/{route}?{urllib.parse.urlencode(query)}")

    def get(self, route, at=1, **query):
        """The JSON of /console/ROUTE on a node."""
        status, text = self.request(route, at, **query)
        assert status == 200, text
        return json.loads(text)

    def until(self, route, holds=lambda _: True, at=1, missing=(), timeout=60, **query):
        """The first JSON that lacks just the `missing` nodes, and for which `holds` is true. Viewers share
        what was collected a second ago, and a node on a busy machine may miss its turn."""
        deadline = time.monotonic() + timeout
        while True:
            status, text = self.request(route, at, **query)
            found = json.loads(text) if status == 200 else None
            if found and [gap["node"] for gap in found.get("unanswered", [])] == list(missing) and holds(found):
                return found
            assert time.monotonic() < deadline, f"{route}: {status} {text[:3000]}\n{self.logs()}"
            time.sleep(0.1)

    def limit(self, kind, name, *allowed):
        """Leaves clients and viewers only the `allowed` operations on a resource: `limit("TOPIC", "t", "DESCRIBE")`."""
        grants = [("User:other", "ALL"), *(("User:ANONYMOUS", operation) for operation in allowed)]
        acls = [AclBinding(ResourceType[kind], name, ResourcePatternType.LITERAL, user, "*", AclOperation[operation],
                           AclPermissionType.ALLOW) for user, operation in grants]
        admin = self.admin()
        for created in admin.create_acls(acls).values():
            created.result(30)


def running():
    cluster = ConsoleCluster()
    try:
        cluster.start_all()
        yield cluster
    finally:
        cluster.cleanup()


@pytest.fixture(scope="module")
def console_cluster():
    yield from running()


@pytest.fixture
def own_console_cluster():
    yield from running()
