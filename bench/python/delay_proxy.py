"""A TCP proxy on loopback that counts bytes, and delays responses. It has no limit on the bytes in flight, unlike a
real path, whose socket buffers must be large enough."""

import contextlib
import gc
import multiprocessing
import queue
import socket
import threading
import time
from collections.abc import Iterator

READ_BYTES = 1 << 20


class Proxy:
    """What the proxy's process shares with its parent."""

    def __init__(self, port: int) -> None:
        self.port = port
        self._bytes, self._delay_s = multiprocessing.Value("q", 0), multiprocessing.Value("d", 0)

    @property
    def bytes(self) -> int:
        """In both directions."""
        return int(self._bytes.value)

    @property
    def delay_s(self) -> float:
        return float(self._delay_s.value)

    @delay_s.setter
    def delay_s(self, seconds: float) -> None:
        self._delay_s.value = seconds

    def count(self, length: int) -> None:
        with self._bytes.get_lock():
            self._bytes.value += length


def forward(proxy: Proxy, source: socket.socket, sink: socket.socket, is_delayed: bool) -> None:
    waiting: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

    def write() -> None:
        with contextlib.suppress(OSError):
            while (next_one := waiting.get())[1]:
                time.sleep(max(0, next_one[0] - time.monotonic()))
                sink.sendall(next_one[1])
            sink.shutdown(socket.SHUT_RDWR)

    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    threading.Thread(target=write).start()
    with contextlib.suppress(OSError):
        while data := source.recv(READ_BYTES):
            proxy.count(len(data))
            waiting.put((time.monotonic() + is_delayed * proxy.delay_s, data))
    waiting.put((0, b""))


def serve(proxy: Proxy, listener: socket.socket, target_port: int) -> None:
    # Freeing a client of the parent would wait for threads that a forked process lacks, and crash.
    gc.disable()
    while True:
        client, server = listener.accept()[0], socket.create_connection(("127.0.0.1", target_port))
        threading.Thread(target=forward, args=(proxy, client, server, False)).start()
        threading.Thread(target=forward, args=(proxy, server, client, True)).start()


@contextlib.contextmanager
def running(port: int, target_port: int) -> Iterator[Proxy]:
    """Forwards from `port` to `target_port`, in another process."""
    proxy = Proxy(port)
    with socket.create_server(("127.0.0.1", port)) as listener:
        process = multiprocessing.get_context("fork").Process(target=serve, args=(proxy, listener, target_port))
        process.start()
    try:
        yield proxy
    finally:
        process.kill()
        process.join()
