"""A producer's first batch is rejected while its second is in flight, as at a leader that has just begun."""

import contextlib
import threading
import time

from confluent_kafka import Producer
from kafka.protocol.producer import ProduceRequest, ProduceResponse
from request_proxy import PRODUCE, api_of, proxied
from transaction_requests import Client, build

NOT_LEADER_OR_FOLLOWER = 6
# For so long a partition's first leader keeps out every batch that follows a gap.
FIRST_GRACE_S = 2


def rejection_of(frame):
    version = int.from_bytes(frame[6:8])
    request = ProduceRequest.decode(frame, version, header=True, framed=True)
    (topic,) = request.topic_data
    partitions = [{"index": 0, "error_code": NOT_LEADER_OR_FOLLOWER, "base_offset": -1}]
    topics = [{"name": topic.name, "topic_id": topic.topic_id, "partition_responses": partitions}]
    response = build(ProduceResponse, {"responses": topics}, version=version)
    response.with_header(correlation_id=request.header.correlation_id)
    return response.encode(header=True, framed=True)


def test_librdkafka_loses_no_batch_that_a_later_one_has_overtaken(make_broker):
    has_rejected = threading.Event()

    def responses_to(requests, ask):
        for request in requests:
            if api_of(request) != PRODUCE or has_rejected.is_set():
                yield ask(request)
                continue
            behind = [next(requests)]
            while api_of(behind[-1]) != PRODUCE:
                behind.append(next(requests))
            has_rejected.set()
            yield from [rejection_of(request), *map(ask, behind)]

    with proxied(make_broker, responses_to) as front, contextlib.closing(Client(front)) as client:
        topic = client.create(1)
        time.sleep(FIRST_GRACE_S + 0.2)
        producer = Producer({"bootstrap.servers": front, "enable.idempotence": True, "batch.num.messages": 1})
        errors = []
        for value in ["first", "second"]:
            producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0
        assert has_rejected.is_set() and errors == [None, None]
        assert client.settled(topic) == ["first", "second"]
