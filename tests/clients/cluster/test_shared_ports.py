"""A node takes no connections from another broker of the same host."""

from frames import answer, connect, request


def test_a_cluster_port_that_is_another_brokers_client_port_is_not_shared(make_broker, make_cluster):
    broker = make_broker()
    node = make_cluster(count=1, start=False).node(1)
    node.cluster_port, node.peers = broker.port, f"1@127.0.0.1:{broker.port}"
    node.launch().wait_ready()
    for _ in range(20):
        with connect(broker) as connection:
            connection.sendall(request(18, 0, b""))
            assert answer(connection)[4:6] == b"\0\0"
    assert "cannot listen on this TCP port" in node.log_text()
