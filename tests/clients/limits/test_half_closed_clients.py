"""A client that closes its sending side and reads later costs no CPU meanwhile, and gets its response."""

import os
import pathlib
import socket
import ssl
import struct
import subprocess
import time

import pytest
from confluent_kafka import Producer
from frames import answer, connect, request, text

VALUE = b"v" * 900_000


def cpu_seconds(broker):
    fields = pathlib.Path(f"/proc/{broker.pid}/stat").read_text().rpartition(")")[2].split()
    # utime and stime of proc_pid_stat(5).
    return sum(map(int, fields[11:13])) / os.sysconf("SC_CLK_TCK")


@pytest.mark.parametrize("protocol", ["PLAINTEXT", "SSL"])
def test_a_half_closed_client_that_reads_late(make_broker, tmp_path, protocol):
    settings, conf = {"security.protocol": protocol}, {"security.protocol": protocol}
    if protocol == "SSL":
        key, certificate, store = (tmp_path / name for name in ("key.pem", "certificate.pem", "store.pem"))
        subprocess.run(
            ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-out", certificate,
             "-subj", "/CN=broker", "-addext", "subjectAltName=IP:127.0.0.1"],
            check=True, capture_output=True,
        )
        store.write_text(key.read_text() + certificate.read_text())
        settings["ssl.keystore.location"], conf["ssl.ca.location"] = store, str(certificate)
    broker = make_broker(settings=settings)
    producer = Producer({"bootstrap.servers": broker.bootstrap, **conf})
    producer.produce("t", VALUE, partition=0)
    assert producer.flush(30) == 0
    del producer
    connection = connect(broker)
    if protocol == "SSL":
        connection = ssl.create_default_context(cafile=certificate).wrap_socket(connection, server_hostname="127.0.0.1")
    with connection:
        head = struct.pack(">iiiibi", -1, 0, 1, 1 << 20, 0, 1)
        connection.sendall(request(1, 4, head + text("t") + struct.pack(">iiqi", 1, 0, 0, 1 << 20)))
        # That of the TLS socket would end its TLS session as well.
        socket.socket.shutdown(connection, socket.SHUT_WR)
        time.sleep(1)
        before = cpu_seconds(broker)
        time.sleep(3)
        assert cpu_seconds(broker) - before < 0.3
        assert VALUE in answer(connection)
