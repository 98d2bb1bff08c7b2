"""A broker behind a proxy that sees each request."""

import contextlib
import socket
import socketserver
import struct
import threading

PRODUCE = 0


def frames(connection):
    with connection.makefile("rb") as file:
        while len(length := file.read(4)) == 4:
            yield length + file.read(struct.unpack(">i", length)[0])


def api_of(request):
    return struct.unpack(">h", request[4:6])[0]


@contextlib.contextmanager
def proxied(make_broker, responses_to):
    """Yields the proxy's address. For each connection, `responses_to(requests, ask)` yields the responses, and
    `ask(request)` returns the broker's. The connection is closed when it ends."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.create_connection(("127.0.0.1", broker_port)) as broker, contextlib.suppress(OSError):
                responses = frames(broker)

                def ask(request):
                    broker.sendall(request)
                    return next(responses, b"")

                for response in responses_to(frames(self.request), ask):
                    self.request.sendall(response)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as proxy:
        proxy.daemon_threads = True
        front = f"127.0.0.1:{proxy.server_address[1]}"
        command = make_broker(settings={"advertised.listeners": f"PLAINTEXT://{front}"}).process.args
        # The broker's `port` is the advertised one.
        broker_port = int(command[command.index("--kafka-listen") + 1].split(":")[1])
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield front
        finally:
            proxy.shutdown()
