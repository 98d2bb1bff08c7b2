"""A librdkafka producer goes on after it has aborted while a request was waiting for its retry. A
proxy loses that request or its response, as a failover does."""

import contextlib
import logging
import socket
import socketserver
import struct
import threading

import pytest
from confluent_kafka import KafkaException, Producer
from timing import wait
from transaction_requests import Client

PRODUCE, ADD_PARTITIONS_TO_TXN = 0, 24


def frames(connection):
    with connection.makefile("rb") as file:
        while len(length := file.read(4)) == 4:
            yield length + file.read(struct.unpack(">i", length)[0])


class LossyProxy(socketserver.BaseRequestHandler):
    """Closes the connection at the next request of `server.lost_api`. Only a Produce request reaches the broker."""

    def handle(self):
        server = self.server
        with socket.create_connection(("127.0.0.1", server.broker_port)) as broker, contextlib.suppress(OSError):
            responses = frames(broker)
            for request in frames(self.request):
                (api,) = struct.unpack(">h", request[4:6])
                is_lost = api == server.lost_api and not server.has_lost.is_set()
                if not is_lost or api == PRODUCE:
                    broker.sendall(request)
                    response = next(responses, b"")
                if is_lost:
                    server.has_lost.set()
                    return
                self.request.sendall(response)


@pytest.mark.parametrize("lost_api", [PRODUCE, ADD_PARTITIONS_TO_TXN])
def test_a_producer_survives_an_abort_before_a_retry(make_broker, caplog, lost_api):
    caplog.set_level(logging.INFO, "producer")
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), LossyProxy) as proxy:
        proxy.daemon_threads = True
        proxy.lost_api = None
        proxy.has_lost = threading.Event()
        front = f"127.0.0.1:{proxy.server_address[1]}"
        command = make_broker(settings={"advertised.listeners": f"PLAINTEXT://{front}"}).process.args
        # The broker's `port` is the advertised one.
        proxy.broker_port = int(command[command.index("--kafka-listen") + 1].split(":")[1])
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        client = Client(front)
        topic = client.create(1)
        backoff = {"retry.backoff.ms": 1_000, "retry.backoff.max.ms": 1_000}
        settings = {"bootstrap.servers": front, "transactional.id": "id", "linger.ms": 0, **backoff}
        producer = Producer(settings, logger=logging.getLogger("producer"))

        def has_noticed_the_loss():
            producer.poll(0)
            return "Disconnected" in caplog.text

        def commit(value):
            producer.begin_transaction()
            producer.produce(topic, value)
            producer.commit_transaction(60)

        producer.init_transactions(60)
        commit("first")
        proxy.lost_api = lost_api
        producer.begin_transaction()
        producer.produce(topic, "aborted")
        # librdkafka never ends an abort if a request that was in flight at its start fails later.
        wait("the producer notices the loss", has_noticed_the_loss)
        assert proxy.has_lost.is_set()
        producer.abort_transaction(60)
        try:
            commit("second")
        except KafkaException as error:
            assert error.args[0].txn_requires_abort(), error
            producer.abort_transaction(60)
            commit("second")
        assert client.settled(topic) == ["first", "second"]
        client.close()
        proxy.shutdown()
