"""As much of a ZooKeeper server as the image uses. The same tests run with Apache's server in a soak."""

import contextlib
import socketserver
import struct
import threading
import time

CREATE, GET_DATA, SET_DATA = 1, 4, 5
NO_NODE, BAD_VERSION, NODE_EXISTS = -101, -103, -110


def sized(data):
    return struct.pack(">i", len(data)) + data


def take(data):
    end = 4 + int.from_bytes(data[:4], "big")
    return data[4:end], data[end:]


class Session(socketserver.StreamRequestHandler):
    def frame(self):
        return self.rfile.read(int.from_bytes(self.rfile.read(4), "big"))

    def handle(self):
        with contextlib.suppress(ConnectionError):
            self.serve()

    def serve(self):
        self.frame()
        while self.server.drips:
            self.wfile.write(b"\0\0\1\0")
            time.sleep(1)
        self.wfile.write(self.server.greeting)
        while request := self.frame():
            number, operation = struct.unpack_from(">ii", request)
            with self.server.lock:
                code, body = self.answer(operation, *take(request[8:]))
            self.wfile.write(sized(struct.pack(">iqi", number, 0, code) + body))

    def answer(self, operation, path, rest):
        nodes = self.server.nodes
        if operation == GET_DATA:
            if path not in nodes:
                return NO_NODE, b""
            data, version = nodes[path]
            return 0, sized(data) + struct.pack(">32xi32x", version)
        data, rest = take(rest)
        if operation == CREATE:
            if path in nodes:
                return NODE_EXISTS, b""
            nodes[path] = data, 0
        elif operation == SET_DATA:
            version = int.from_bytes(rest, "big")
            if nodes[path][1] != version:
                return BAD_VERSION, b""
            nodes[path] = data, version + 1
        return 0, b""


@contextlib.contextmanager
def stand_in(address):
    """Yields the server. Its `nodes` have the data and the version of each path."""
    with socketserver.ThreadingTCPServer(address, Session) as server:
        server.daemon_threads = True
        server.nodes = {}
        server.drips = False
        server.lock = threading.Lock()
        server.greeting = sized(struct.pack(">iiq", 0, 10_000, 1) + sized(bytes(16)))
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
