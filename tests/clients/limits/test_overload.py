"""More clients than a broker can serve. tests/simulation/scenarios/overload.rs has the times."""

import contextlib
import json
import signal
import socket
import ssl
import struct
import time

from confluent_kafka.admin import AdminClient, NewTopic
from conftest import free_port, suspend
from frames import answer, connect, frame, is_closed, request, text
from logins import start
from monitoring import get, samples
from timing import wait


@contextlib.contextmanager
def paused(broker):
    suspend(broker.process)
    try:
        yield
    finally:
        broker.process.send_signal(signal.SIGCONT)


def test_a_saturated_broker_names_the_clients_that_wait(make_broker):
    port = free_port()
    broker = make_broker(settings={"admin.listen": f"127.0.0.1:{port}"})
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic("wide", 100)])["wide"].result(30)

    def total(name):
        return sum(value for (found, *_), value in samples(port).items() if found == name)

    # Metadata 1 for one topic, which is named so often that a request fills a round.
    wide = frame(struct.pack(">hhi", 3, 1, 7) + text("greedy\n") + struct.pack(">i", 1_000) + text("wide") * 1_000)
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(connect(broker)) for _ in range(40)]

        def is_logged():
            for connection in connections:
                connection.settimeout(60)
                connection.sendall(wide * 10)
            answer(connections[-1])
            # The pause makes the waits long, however fast this machine is.
            with paused(broker):
                time.sleep(1.2)
            for connection in (connections * 10)[:-1]:
                answer(connection)
            return "this core is saturated" in broker.log_text()

        def is_shown():
            named = r'Metadata requests wait over a second for CPU time, such as those of "greedy\n" at 127.0.0.1'
            return any(named in problem for problem in json.loads(get(port, "/console/overview")[1])["problems"])

        wait("the log and the console name the client", lambda: is_logged() and is_shown(), timeout=120)
    assert total("millrace_shard_admission_wait_seconds_total") > 1
    assert total("millrace_shard_waiting_connections") == 0


def served_in_a_storm(broker, message, is_served, hang_up):
    """The part of the clients that is served, if all send their message at the same moment."""
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(connect(broker)) for _ in range(100)]
        with paused(broker):
            for connection in connections:
                connection.settimeout(60)
                connection.sendall(message)
                if hang_up:
                    connection.shutdown(socket.SHUT_WR)
        return sum(map(is_served, connections)) / len(connections)


def check_storm(broker, message, is_served):
    assert served_in_a_storm(broker, message, is_served, hang_up=False) == 1
    # No queue forms if the machine holds up the shard more than its helper threads.
    wait("those who have gone are skipped", lambda: served_in_a_storm(broker, message, is_served, hang_up=True) < 1)


def test_no_password_is_hashed_for_a_client_that_has_gone(make_broker):
    broker = start(make_broker, "SASL_PLAINTEXT", sasl_enabled_mechanisms="PLAIN", sasl_plain_without_tls="true")
    # A right password is hashed only once.
    login = request(17, 1, text("PLAIN")) + request(36, 1, frame(b"\0admin\0wrong"))

    def is_hashed(connection):
        return answer(connection)[4:6] == b"\0\0" and b"the password is wrong" in answer(connection)

    check_storm(broker, login, is_hashed)


def test_no_handshake_is_signed_for_a_client_that_has_gone(make_broker, certificates):
    broker = start(make_broker, "SSL", ssl_keystore_location=certificates / "broker.pem")
    hello = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname="localhost").do_handshake()
    check_storm(broker, hello.read(), lambda connection: not is_closed(connection))
