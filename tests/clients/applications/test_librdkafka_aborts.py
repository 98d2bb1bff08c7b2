"""A librdkafka producer goes on after it has aborted while a request was waiting for its retry. A
proxy loses that request or its response, as a failover does."""

import logging
import threading

import pytest
from confluent_kafka import KafkaException, Producer
from request_proxy import PRODUCE, api_of, proxied
from timing import wait
from transaction_requests import Client

ADD_PARTITIONS_TO_TXN = 24


@pytest.mark.parametrize("lost_api", [PRODUCE, ADD_PARTITIONS_TO_TXN])
def test_a_producer_survives_an_abort_before_a_retry(make_broker, caplog, lost_api):
    caplog.set_level(logging.INFO, "producer")
    is_armed, has_lost = threading.Event(), threading.Event()

    def responses_to(requests, ask):
        """Ends at the next request of `lost_api`. Only a Produce request reaches the broker."""
        for request in requests:
            if api_of(request) == lost_api and is_armed.is_set() and not has_lost.is_set():
                if lost_api == PRODUCE:
                    ask(request)
                has_lost.set()
                return
            yield ask(request)

    with proxied(make_broker, responses_to) as front:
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
        is_armed.set()
        producer.begin_transaction()
        producer.produce(topic, "aborted")
        # librdkafka never ends an abort if a request that was in flight at its start fails later.
        wait("the producer notices the loss", has_noticed_the_loss)
        assert has_lost.is_set()
        producer.abort_transaction(60)
        try:
            commit("second")
        except KafkaException as error:
            assert error.args[0].txn_requires_abort(), error
            producer.abort_transaction(60)
            commit("second")
        assert client.settled(topic) == ["first", "second"]
        client.close()
