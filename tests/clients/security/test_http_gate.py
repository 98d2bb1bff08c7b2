"""Metrics, the console and the registry pass the same checks, on loopback too."""

import base64
import contextlib
import http.client
import socket
import ssl

import logins
import pytest
from commands import run
from conftest import free_port
from logins import ADMIN, AUTHORIZER

HEALTH = ["/livez", "/readyz"]
METRICS = ["/metrics", "/metrics/partitions", "/delays"]


def basic(login):
    return {"Authorization": "Basic " + base64.b64encode(login.encode()).decode()}


def status(connection, path, headers=None):
    connection.request("GET", path, headers=headers or {})
    response = connection.getresponse()
    response.read()
    return response.status


class Ports:
    def __init__(self):
        self.admin, self.registry = free_port(), free_port()
        self.settings = {"admin.listen": f"127.0.0.1:{self.admin}", "registry.listen": f"127.0.0.1:{self.registry}"}

    def connect(self, path, tls=None):
        port = self.registry if path == "/subjects" else self.admin
        if tls:
            return contextlib.closing(http.client.HTTPSConnection("127.0.0.1", port, timeout=30, context=tls))
        return contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30))

    def statuses(self, paths=(*METRICS, "/", "/console/topics", "/subjects"), headers=None, tls=None):
        found = set()
        for path in paths:
            with self.connect(path, tls) as connection:
                found.add(status(connection, path, headers))
        return found


@pytest.fixture
def ports():
    return Ports()


def test_a_port_without_logins_answers_only_under_known_names(make_broker, ports):
    make_broker(settings=ports.settings | {"http.host.names": "Registry.example,*.shop.example"})
    for host in ["127.0.0.1:1", "[::1]:1", "[::1]", "localhost", socket.gethostname(), "registry.example.:1", "a.b.shop.example"]:
        assert ports.statuses(headers={"Host": host}) == {200}, host
    for host in ["page.example:1", "page", "localhost.page.example", "127.0.0.1.page.example", "myshop.example", ""]:
        assert ports.statuses(headers={"Host": host}) == {403}, host
    assert ports.statuses(HEALTH, {"Host": "page.example"}) == {200}


def test_loopback_needs_the_login_of_clients_for_as_long_as_it_counts(make_broker, ports, tmp_path):
    broker = logins.start(make_broker, "SASL_PLAINTEXT", connection_failed_authentication_delay_ms=0, **ports.settings)
    as_admin = logins.command_config(tmp_path, logins.client(broker, **ADMIN))
    run(broker, "user", "add", "alice", *as_admin, input="a\n")
    assert ports.statuses() == ports.statuses(headers=basic("alice:wrong")) == {401}
    assert ports.statuses(HEALTH) == ports.statuses(headers=basic("alice:a") | {"Host": "any.example"}) == {200}
    with ports.connect("/console/topics") as console, ports.connect("/subjects") as registry:
        sessions = {"/console/topics": console, "/subjects": registry}
        assert [status(session, path, basic("alice:a")) for path, session in sessions.items()] == [200, 200]
        run(broker, "user", "delete", "alice", *as_admin)
        assert [status(session, path, basic("alice:a")) for path, session in sessions.items()] == [401, 401]


def test_loopback_needs_the_certificate_of_clients_except_for_health(make_broker, ports, certificates):
    logins.start(make_broker, "SSL", ssl_keystore_location=certificates / "broker.pem", ssl_client_auth="required",
                 ssl_truststore_location=certificates / "ca.pem", **ports.settings)
    assert (ports.statuses(), ports.statuses(HEALTH)) == ({400}, {200})
    tls = ssl.create_default_context(cafile=certificates / "ca.pem")
    with pytest.raises(OSError):
        ports.statuses(["/metrics"], tls=tls)
    tls.load_cert_chain(certificates / "alice.pem")
    assert ports.statuses(tls=tls) == {200}


@pytest.mark.parametrize(("protocol", "expected"), [("", 403), ("PLAINTEXT", 200)])
def test_acls_close_the_metrics_unless_a_setting_opens_them(make_broker, ports, protocol, expected):
    make_broker(settings=ports.settings | {"authorizer.class.name": AUTHORIZER, "admin.security.protocol": protocol})
    assert (ports.statuses(METRICS), ports.statuses(HEALTH)) == ({expected}, {200})
