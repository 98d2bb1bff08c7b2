"""Limits on the number of client connections."""

import contextlib
import socket

from frames import answer, request
from timing import wait


def test_the_limit_for_each_address(make_broker):
    broker = make_broker(settings={"max.connections.per.ip": 3})
    with contextlib.ExitStack() as stack:

        def is_served(source):
            """Whether a new connection from `source`, which stays open, is answered."""
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", broker.port), 10, (source, 0)))
            try:
                connection.sendall(request(18, 0, b""))
                answer(connection)
            except ConnectionError:
                return False
            return True

        assert [is_served("127.0.0.2") for _ in range(4)] == [True, True, True, False]
        assert [is_served("127.0.0.3") for _ in range(4)] == [True, True, True, False]
    told = "3 clients are connected from 127.0.0.2, the limit by max.connections.per.ip"
    wait("the log says so", lambda: told in broker.log_text())
