"""Requests to the built-in schema registry, and brokers that have it."""

import base64
import http.client
import json

from cluster import free_ports
from conftest import free_port


class Registry:
    """The registry of one node."""

    def __init__(self, port=None, login=None, tls=None):
        self.port, self.login, self.tls = port or free_port(), login, tls
        self.url = f"http{'s' if tls else ''}://127.0.0.1:{self.port}"
        self.settings = {"registry.listen": f"127.0.0.1:{self.port}"}

    def of(self, login, tls=None):
        """`login` is USER:PASSWORD, or else a token."""
        return Registry(self.port, login, tls or self.tls)

    def request(self, method, target, body=None, headers=()):
        """The status, and the JSON of the response."""
        headers = dict(headers)
        if self.login:
            basic = f"Basic {base64.b64encode(self.login.encode()).decode()}"
            headers["Authorization"] = basic if ":" in self.login else f"Bearer {self.login}"
        if self.tls:
            connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=60, context=self.tls)
        else:
            connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        try:
            connection.request(method, target, body and json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, json.load(response)
        finally:
            connection.close()

    def ok(self, method, target, body=None):
        status, response = self.request(method, target, body)
        assert status == 200, response
        return response

    def get(self, target):
        return self.ok("GET", target)

    def refusal(self, method, target, body=None):
        """The error's code and message."""
        status, response = self.request(method, target, body)
        assert status != 200, response
        return response["error_code"], response["message"]

    def register(self, subject, body):
        return self.ok("POST", f"/subjects/{subject}/versions", body)["id"]

    def rejection(self, subject, body):
        return self.refusal("POST", f"/subjects/{subject}/versions", body)


def numbered(number):
    """Schemas that differ by their number, and are all compatible."""
    return {"schema": json.dumps({"type": "string", "number": number})}


def framed(schema_id):
    return b"\0" + schema_id.to_bytes(4, "big") + b"\2x"


def with_registry(make_broker, settings=None, **options):
    """A broker whose attribute `registry` is its registry."""
    registry = Registry()
    broker = make_broker(settings=registry.settings | (settings or {}), **options)
    broker.registry = registry
    return broker


def cluster_with_registries(make_cluster, **options):
    """The same for each node of a cluster."""
    cluster = make_cluster(start=False, **options)
    for node, port in zip(cluster.nodes, free_ports(len(cluster.nodes)), strict=True):
        node.registry = Registry(port)
        node.settings = node.settings | node.registry.settings
    cluster.start_all()
    return cluster
