"""Transactions request by request, with kafka-python's encoders, for what no client would send."""

import collections
import re
import socket
import time
import types
import uuid

from conftest import ROOT
from frames import answer
from kafka.protocol.admin import (
    CreateTopicsRequest, DeleteTopicsRequest, DescribeProducersRequest, DescribeTransactionsRequest,
    ListTransactionsRequest,
)
from kafka.protocol.api_header import ResponseClassRegistry
from kafka.protocol.consumer import FetchRequest, ListOffsetsRequest, OffsetFetchRequest
from kafka.protocol.metadata import FindCoordinatorRequest, MetadataRequest
from kafka.protocol.producer import (
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, ProduceRequest,
    TxnOffsetCommitRequest, WriteTxnMarkersRequest,
)
from kafka.protocol.sasl import SaslAuthenticateRequest, SaslHandshakeRequest
from kafka.record import MemoryRecords
from kafka.record.default_records import DefaultRecordBatchBuilder

COMMIT, ABORT = True, False
GROUP, TRANSACTION = 0, 1
OK = "NONE"
ERRORS = {0: OK} | {
    int(code): re.sub(r"\B([A-Z])", r"_\1", name).upper()
    for code, name in re.findall(r"(?m)^ *(-?\d+) (\w+)", (ROOT / "net/wire/generator/errors.txt").read_text())
}
# Errors after which a client looks for the leader or coordinator again, and repeats its request.
MOVED = {
    "COORDINATOR_LOAD_IN_PROGRESS", "COORDINATOR_NOT_AVAILABLE", "NOT_COORDINATOR", "NOT_LEADER_OR_FOLLOWER",
    "LEADER_NOT_AVAILABLE", "OFFSET_NOT_AVAILABLE", "NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
}
PATIENCE_S = 40

Versions = collections.namedtuple("Versions", "produce init add end offsets")
# The versions of requests that select each transaction protocol. Version 0 is protocol 1 as clients
# before KIP-588 speak it, which do not know PRODUCER_FENCED.
VERSIONS = {0: Versions(7, 0, 0, 0, 0), 1: Versions(9, 4, 3, 3, 3), 2: Versions(12, 5, 3, 5, 5)}

Fetched = collections.namedtuple("Fetched", "values high_watermark last_stable_offset aborted")


def unique(prefix):
    return f"{prefix}-{uuid.uuid4().hex[:8]}"


def wait(what, holds):
    until = time.monotonic() + PATIENCE_S
    while not (found := holds()):
        assert time.monotonic() < until, f"{what}: not within {PATIENCE_S} s"
        time.sleep(0.02)
    return found


def build(kind, fields, **options):
    """A message of kafka-python, from nested dictionaries."""
    def convert(name, value):
        if isinstance(value, list) and value and isinstance(value[0], dict):
            return [build(kind.fields[name].data_class, element) for element in value]
        return value

    return kind(**{name: convert(name, value) for name, value in fields.items()}, **options)


def batch(values, producer_id=-1, epoch=-1, sequence=-1, transactional=False, timestamp_ms=None):
    builder = DefaultRecordBatchBuilder(2, 0, transactional, producer_id, epoch, sequence, 1 << 30)
    for offset, value in enumerate(values):
        builder.append(offset, timestamp_ms, b"key", value.encode(), [])
    return bytes(builder.build())


def visible(partition):
    """The values of a Fetch response without those of the transactions that it lists as aborted."""
    coming = sorted((a.first_offset, a.producer_id) for a in partition.aborted_transactions or ())
    aborting, values, records = set(), [], MemoryRecords(bytes(partition.records or b""))
    while found := records.next_batch():
        while coming and coming[0][0] <= found.last_offset:
            aborting.add(coming.pop(0)[1])
        if found.is_control_batch:
            aborting.discard(found.producer_id)
        elif not (found.is_transactional and found.producer_id in aborting):
            values += [record.value.decode() for record in found]
    return values


class Client:
    """Sends each request to the node that is responsible for it. Methods return names of errors."""

    def __init__(self, bootstrap, login=None, repeats=MOVED):
        self.ports = [int(address.rpartition(":")[2]) for address in bootstrap.split(",")]
        self.login, self.repeats, self.connections = login, repeats, {}
        # The last response.
        self.response = None

    def close(self):
        while self.connections:
            self.connections.popitem()[1].close()

    def ask(self, port, kind, version, **fields):
        if port not in self.connections:
            self.connections[port] = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
            if self.login:
                token = "\0{}\0{}".format(*self.login).encode()
                assert self.ask(port, SaslHandshakeRequest, 1, mechanism="PLAIN").error_code == 0
                assert self.ask(port, SaslAuthenticateRequest, 1, auth_bytes=token).error_code == 0
        request = build(kind, fields, version=version)
        request.with_header(client_id="raw")
        try:
            self.connections[port].sendall(request.encode(header=True, framed=True))
            received = answer(self.connections[port])
        except ConnectionError:
            self.connections.pop(port).close()
            raise
        self.response = ResponseClassRegistry.get_response_class(request.header).decode(received, header=True)
        return self.response

    def ask_any(self, kind, version, **fields):
        for port in self.ports[:-1]:
            try:
                return self.ask(port, kind, version, **fields)
            except ConnectionError:
                continue
        return self.ask(self.ports[-1], kind, version, **fields)

    def leader(self, topic, partition):
        """An error and a node, as for `coordinator`."""
        told = self.ask_any(MetadataRequest, 9, topics=[{"name": topic}], allow_auto_topic_creation=False)
        leaders = {p.partition_index: p.leader_id for p in told.topics[0].partitions}
        # Any node can refuse a partition that does not exist.
        leader = leaders.get(partition, told.brokers[0].node_id if told.brokers else -1)
        node = next((node for node in told.brokers if node.node_id == leader), None)
        return (OK if node else "LEADER_NOT_AVAILABLE"), node

    def coordinator(self, key, key_type=TRANSACTION):
        told = self.ask_any(FindCoordinatorRequest, 3, key=key, key_type=key_type)
        return ERRORS[told.error_code], told

    def stay_with(self, port):
        """From now on asks this node, without looking for leaders and coordinators."""
        self.leader = self.coordinator = lambda *_: (OK, types.SimpleNamespace(port=port))

    def route(self, find, code_of, kind, version, **fields):
        """Repeats a request while its node is down or its error is one of `repeats`."""
        until = time.monotonic() + PATIENCE_S
        while True:
            try:
                error, node = find()
                if error == OK:
                    error = ERRORS[code_of(self.ask(node.port, kind, version, **fields))]
                if error not in self.repeats:
                    return error
            except ConnectionError as refused:
                error = refused
            assert time.monotonic() < until, f"{kind.name} fails for {PATIENCE_S} s: {error}"
            time.sleep(0.02)

    def to_leader(self, topic, partition, *request, **fields):
        return self.route(lambda: self.leader(topic, partition), *request, **fields)

    def to_coordinator(self, key, key_type, /, *request, **fields):
        return self.route(lambda: self.coordinator(key, key_type), *request, **fields)

    def create(self, partitions=2, replicas=-1, name=None):
        name = name or unique("topic")
        topics = [{"name": name, "num_partitions": partitions, "replication_factor": replicas}]
        assert self.ask_any(CreateTopicsRequest, 5, topics=topics, timeout_ms=30_000).topics[0].error_code == 0
        for partition in range(partitions):
            wait("the topic is served", lambda partition=partition: self.fetch(name, partition) == OK)
        return name

    def delete(self, topic):
        told = self.ask_any(DeleteTopicsRequest, 4, topic_names=[topic], timeout_ms=30_000)
        assert told.responses[0].error_code == 0

    def produce(self, topic, partition, records, transactional_id=None, version=9):
        data = [{"name": topic, "partition_data": [{"index": partition, "records": records}]}]
        return self.to_leader(
            topic, partition, lambda told: told.responses[0].partition_responses[0].error_code, ProduceRequest, version,
            transactional_id=transactional_id, acks=-1, timeout_ms=30_000, topic_data=data,
        )

    def fetch(self, topic, partition, committed=True, offset=0, wait_ms=0):
        partitions = [{"partition": partition, "fetch_offset": offset, "partition_max_bytes": 1 << 24}]
        return self.to_leader(
            topic, partition, lambda told: told.responses[0].partitions[0].error_code, FetchRequest, 12,
            max_wait_ms=wait_ms, min_bytes=1, isolation_level=int(committed),
            topics=[{"topic": topic, "partitions": partitions}],
        )

    def read(self, topic, partition=0, **options):
        assert self.fetch(topic, partition, **options) == OK
        told = self.response.responses[0].partitions[0]
        aborted = [(a.producer_id, a.first_offset) for a in told.aborted_transactions or ()]
        return Fetched(visible(told), told.high_watermark, told.last_stable_offset, aborted)

    def wait_until_stable(self, topic, partition=0):
        def is_stable():
            return self.offset_at(topic, -1, True, partition) == self.offset_at(topic, -1, False, partition)

        wait(f"the last stable offset of {topic}-{partition} reaches the end", is_stable)

    def settled(self, topic, partition=0):
        """The committed values, once no transaction is open in the partition."""
        self.wait_until_stable(topic, partition)
        return self.read(topic, partition).values

    def offset_at(self, topic, timestamp, committed, partition=0):
        topics = [{"name": topic, "partitions": [{"partition_index": partition, "timestamp": timestamp}]}]
        error = self.to_leader(
            topic, partition, lambda told: told.topics[0].partitions[0].error_code, ListOffsetsRequest, 7,
            replica_id=-1, isolation_level=int(committed), topics=topics,
        )
        assert error == OK
        return self.response.topics[0].partitions[0].offset

    def group_offset(self, group, topic, partition=0, stable=True):
        """The group's offset, or an error."""
        error = self.to_coordinator(
            group, GROUP, lambda told: told.error_code or told.topics[0].partitions[0].error_code, OffsetFetchRequest, 7,
            group_id=group, topics=[{"name": topic, "partition_indexes": [partition]}], require_stable=stable,
        )
        return self.response.topics[0].partitions[0].committed_offset if error == OK else error

    def settled_offset(self, group, topic, partition=0):
        wait("the offset is stable", lambda: self.group_offset(group, topic, partition) != "UNSTABLE_OFFSET_COMMIT")
        return self.group_offset(group, topic, partition)

    def describe(self, transactional_id):
        """The state of a transactional id, or an error."""
        error = self.to_coordinator(
            transactional_id, TRANSACTION, lambda told: told.transaction_states[0].error_code,
            DescribeTransactionsRequest, 0, transactional_ids=[transactional_id],
        )
        return self.response.transaction_states[0] if error == OK else error

    def list(self, **filters):
        """The first node's states by transactional id, or an error."""
        first = types.SimpleNamespace(port=self.ports[0])
        error = self.route(lambda: (OK, first), lambda told: told.error_code, ListTransactionsRequest, 2, **filters)
        return {t.transactional_id: t.transaction_state for t in self.response.transaction_states} if error == OK else error

    def producers(self, topic, partition=0):
        """Producers by their ids, or an error."""
        error = self.to_leader(
            topic, partition, lambda told: told.topics[0].partitions[0].error_code, DescribeProducersRequest, 0,
            topics=[{"name": topic, "partition_indexes": [partition]}],
        )
        return {p.producer_id: p for p in self.response.topics[0].partitions[0].active_producers} if error == OK else error

    def mark(self, topic, partition, producer_id, epoch, commit, coordinator_epoch=1_000):
        marker = {
            "producer_id": producer_id, "producer_epoch": epoch, "transaction_result": commit,
            "topics": [{"name": topic, "partition_indexes": [partition]}], "coordinator_epoch": coordinator_epoch,
        }
        return self.to_leader(
            topic, partition, lambda told: told.markers[0].topics[0].partitions[0].error_code,
            WriteTxnMarkersRequest, 1, markers=[marker],
        )


class Writer:
    """A transactional producer. `copy.copy` gives one that stays behind, as a delayed request does."""

    def __init__(self, client, protocol, name=None):
        self.client, self.protocol, self.versions = client, protocol, VERSIONS[protocol]
        self.name, self.id, self.epoch = unique("id") if name is None else name, -1, -1
        # The next sequence number by topic and partition.
        self.sequences = {}
        # The timestamp of its records. None is the time of sending.
        self.timestamp_ms = None

    def ask(self, kind, version, code_of=lambda told: told.error_code, **fields):
        return self.client.to_coordinator(self.name, TRANSACTION, code_of, kind, version, **fields)

    def identity(self):
        return {"transactional_id": self.name, "producer_id": self.id, "producer_epoch": self.epoch}

    def adopt(self, told):
        self.id, self.epoch, self.sequences = told.producer_id, told.producer_epoch, {}

    def init(self, timeout_ms=120_000):
        """With an id from an earlier call it asks for the next epoch (KIP-360)."""
        error = self.ask(InitProducerIdRequest, self.versions.init, transaction_timeout_ms=timeout_ms, **self.identity())
        if error == OK:
            self.adopt(self.client.response)
        return error

    def started(self, **options):
        assert self.init(**options) == OK
        return self

    def enlist(self, topic, *partitions):
        """Returns the error of the first partition."""
        fields = {**self.identity(), "topics": [{"name": topic, "partitions": list(partitions)}]}

        def code_of(told):
            results = told.results_by_topic_v3_and_below[0].results_by_partition
            return next(r.partition_error_code for r in results if r.partition_index == partitions[0])

        named = {f"v3_and_below_{name}": value for name, value in fields.items()}
        return self.ask(AddPartitionsToTxnRequest, self.versions.add, code_of, **named)

    def send(self, topic, partition, *values):
        """Produce alone."""
        sequence = self.sequences.get((topic, partition), 0)
        records = batch(values, self.id, self.epoch, sequence, transactional=True, timestamp_ms=self.timestamp_ms)
        error = self.client.produce(topic, partition, records, self.name, self.versions.produce)
        if error == OK:
            self.sequences = {**self.sequences, (topic, partition): sequence + len(values)}
        return error

    def write(self, topic, partition, *values):
        error = OK if self.protocol == 2 else self.enlist(topic, partition)
        return self.send(topic, partition, *values) if error == OK else error

    def enlist_group(self, group):
        return self.ask(AddOffsetsToTxnRequest, self.versions.add, group_id=group, **self.identity())

    def send_offset(self, group, topic, offset, **member):
        """TxnOffsetCommit alone."""
        topics = [{"name": topic, "partitions": [{"partition_index": 0, "committed_offset": offset}]}]
        return self.client.to_coordinator(
            group, GROUP, lambda told: told.topics[0].partitions[0].error_code, TxnOffsetCommitRequest,
            self.versions.offsets, group_id=group, topics=topics, **self.identity(), **member,
        )

    def write_offset(self, group, topic, offset, **member):
        # This creates the offsets topic.
        self.client.group_offset(group, topic)
        error = OK if self.protocol == 2 else self.enlist_group(group)
        return self.send_offset(group, topic, offset, **member) if error == OK else error

    def end(self, commit):
        error = self.ask(EndTxnRequest, self.versions.end, committed=commit, **self.identity())
        if error == OK and self.protocol == 2:
            self.adopt(self.client.response)
        return error

    def wait_for(self, state):
        wait(f"{self.name} is {state}", lambda: self.client.describe(self.name).transaction_state == state)
