"""A broker that offers no AdminCommand, like Apache Kafka."""

import contextlib
import select
import socket
import socketserver
import struct
import threading

from conftest import Broker
from frames import answer, frame

API_VERSIONS, ADMIN_COMMAND, UNKNOWN_API = 18, 10002, 32_000


def without_admin_command(response):
    """An entry of ApiVersions begins with a key and its lowest version. Another key leaves all lengths as they are."""
    return response[:4] + response[4:].replace(struct.pack(">hh", ADMIN_COMMAND, 0), struct.pack(">hh", UNKNOWN_API, 0))


class Relay(socketserver.BaseRequestHandler):
    """Passes frames on. It offers no AdminCommand, and ends a connection that sends one."""

    def handle(self):
        client, correlation_ids = self.request, set()
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.server.broker_port)) as broker:
            while True:
                if broker in select.select([client, broker], [], [])[0]:
                    response = answer(broker)
                    client.sendall(frame(without_admin_command(response) if response[:4] in correlation_ids else response))
                    correlation_ids.discard(response[:4])
                    continue
                request = answer(client)
                key = int.from_bytes(request[:2])
                if key == ADMIN_COMMAND:
                    return
                if key == API_VERSIONS:
                    correlation_ids.add(request[4:8])
                broker.sendall(frame(request))


@contextlib.contextmanager
def broker_without_admin_command(settings=None, **options):
    """Its `bootstrap` is the address of a relay. It cannot be started again."""
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as relay:
        advertised = {"advertised.listeners": f"PLAINTEXT://127.0.0.1:{relay.server_address[1]}"}
        broker = Broker((settings or {}) | advertised, **options)
        relay.daemon_threads, relay.broker_port = True, broker.port
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        try:
            yield broker.start()
        finally:
            relay.shutdown()
            broker.cleanup()
