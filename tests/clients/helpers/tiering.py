"""Brokers with a folder as their object store, tiered topics, and what the store holds."""

import glob
import pathlib
import uuid

from group_requests import APIS, GroupClient
from kafka.record import MemoryRecords
from transaction_requests import OK, batch, unique, wait

# The timestamps of ListOffsets that stand for a place in the log.
LATEST, EARLIEST, LARGEST_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD = range(-1, -7, -1)
# Topic settings: records are uploaded and also stay on the disk, or leave the disk once they are uploaded.
TIERED = {"remote.storage.enable": "true", "retention.ms": "-1"}
REMOTE_ONLY = {**TIERED, "local.retention.ms": "1"}
# Stops uploads. Kafka requires the last two with the first.
PAUSED = {"remote.log.copy.disable": "true", "local.retention.ms": "-2", "local.retention.bytes": "-2"}
# Broker settings with which everything happens within a second.
INTERVALS = {
    "remote.storage.upload.interval.ms": 100,
    "remote.storage.backup.interval.ms": 200,
    "remote.log.manager.task.interval.ms": 20,
}
# What has not happened within this time does not happen: several of each interval.
QUIET_S = 0.7
TOPIC_RESOURCE, DELETE = 2, 1


def split(batches):
    return list(iter(MemoryRecords(bytes(batches)).next_batch, None))


class Store:
    """A folder for `remote.storage.url`."""

    def __init__(self, folder):
        self.folder = pathlib.Path(folder)
        self.folder.mkdir(parents=True, exist_ok=True)
        self.url = self.folder.as_uri()

    def settings(self, more=None):
        """For `make_broker` and `make_cluster`."""
        return {"remote.storage.url": self.url, **INTERVALS, **(more or {})}

    def files(self, pattern="**/*"):
        # Unlike `Path.glob`, this passes over a folder that is deleted meanwhile.
        found = (self.folder / name for name in glob.glob(pattern, root_dir=self.folder, recursive=True))
        return sorted(path for path in found if path.is_file())

    def objects(self, topic, partition="*"):
        """The objects and pages of a `Topic`, oldest first in each partition."""
        return self.files(f"*/topics/{topic.id}/{partition}/{'[0-9]' * 12}-{'[0-9a-f]' * 16}")

    def pages(self, topic):
        """The objects that list others. None may be deleted meanwhile."""
        return [path for path in self.objects(topic) if path.read_bytes().startswith(b"MRTP")]

    def wait_until_gone(self, topic):
        wait(f"the store has nothing of {topic.name}", lambda: not self.files(f"*/topics/{topic.id}/**/*"))

    def name(self, path):
        """As messages have it."""
        return str(path.relative_to(self.folder))


class Topic:
    """A topic of a broker or cluster, request by request. `values` has what `add` wrote to each partition."""

    def __init__(self, served, name):
        self.served, self.name, self.client = served, name, GroupClient(served.bootstrap)
        self.id = uuid.UUID(bytes=self.client.topic_id(name))
        self.partitions, self.values = len(self.client.response.Topics[0].Partitions), {}

    @classmethod
    def create(cls, served, config=None, partitions=1, replicas=None, name=None):
        """`replicas` are the nodes of each partition, the leader first. The default settings are `REMOTE_ONLY`."""
        client, name = GroupClient(served.bootstrap), name or unique("tiered")
        configs = [{"Name": key, "Value": str(value)} for key, value in (config or REMOTE_ONLY).items()]
        placed = [{"PartitionIndex": index, "BrokerIds": replicas} for index in range(partitions) if replicas]
        asked = {"Name": name, "NumPartitions": -1 if placed else partitions, "ReplicationFactor": -1,
                 "Assignments": placed, "Configs": configs}
        told = client.ask_any(APIS["CreateTopics"], 7, Topics=[asked], TimeoutMs=30_000).Topics[0]
        assert told.ErrorCode == 0, told.ErrorMessage
        for index in range(partitions):
            wait("the topic is served", lambda index=index: client.fetch(name, index) == OK)
        client.close()
        return cls(served, name)

    def configure(self, config):
        """Changes all these settings at once. None removes one."""
        assert self.try_configure(config) is None

    def try_configure(self, config):
        """The message of a refusal, or None."""
        configs = [{"Name": key, "ConfigOperation": DELETE} if value is None else {"Name": key, "Value": str(value)}
                   for key, value in config.items()]
        resources = [{"ResourceType": TOPIC_RESOURCE, "ResourceName": self.name, "Configs": configs}]
        told = self.client.ask_any(APIS["IncrementalAlterConfigs"], 1, Resources=resources).Responses[0]
        return told.ErrorMessage if told.ErrorCode else None

    def add(self, count=10, partition=0, size=0, timestamp_ms=None):
        """Appends one batch. Each value has at least `size` bytes."""
        known = self.values.setdefault(partition, [])
        values = [f"{partition}:{len(known) + n}".ljust(size, ".") for n in range(count)]
        assert self.client.produce(self.name, partition, batch(values, timestamp_ms=timestamp_ms)) == OK
        known += values

    def add_objects(self, objects, count=10, partition=0, **options):
        """Appends batches that each become an object of their own."""
        for _ in range(objects):
            self.add(count, partition, **options)
            self.wait_uploaded(partition)

    def ask_offset(self, timestamp, partition=0, committed=False):
        """The name of the error of ListOffsets. The response is `client.response`."""
        partitions = [{"PartitionIndex": partition, "CurrentLeaderEpoch": -1, "Timestamp": timestamp}]
        return self.client.to_leader(
            self.name, partition, lambda told: told.Topics[0].Partitions[0].ErrorCode, APIS["ListOffsets"], 11,
            ReplicaId=-1, IsolationLevel=committed, TimeoutMs=30_000,
            Topics=[{"Name": self.name, "Partitions": partitions}],
        )

    def listed(self, timestamp, partition=0, committed=False):
        """The offset, timestamp and leader epoch from ListOffsets."""
        assert self.ask_offset(timestamp, partition, committed) == OK
        told = self.client.response.Topics[0].Partitions[0]
        return told.Offset, told.Timestamp, told.LeaderEpoch

    def offset(self, timestamp, partition=0, committed=False):
        return self.listed(timestamp, partition, committed)[0]

    def wait_for(self, timestamp, offset, partition=0):
        """Until ListOffsets answers a timestamp with at least this offset."""
        wait(f"ListOffsets {timestamp} of {self.name}-{partition} reaches {offset}",
             lambda: self.offset(timestamp, partition) >= offset)

    def wait_uploaded(self, partition=0):
        """Until all records are in the store."""
        self.wait_for(LATEST_TIERED, self.offset(LATEST, partition) - 1, partition)

    def wait_released(self, partition=0):
        """Until the leader's disk has no record."""
        self.wait_for(EARLIEST_LOCAL, self.offset(LATEST, partition), partition)

    def release(self):
        """Moves all records of a `TIERED` topic off the leaders' disks. Later ones stay there."""
        self.configure({"local.retention.ms": 1})
        for partition in range(self.partitions):
            self.wait_released(partition)
        self.configure({"local.retention.ms": None})

    def fetched(self, offset, partition=0, committed=False):
        """The partition in the first Fetch response that has records or an error."""
        def answered():
            self.client.fetch(self.name, partition, committed, offset, wait_ms=5_000)
            told = self.client.response.responses[0].partitions[0]
            return [told] if told.error_code or told.records else []

        return wait(f"records of {self.name}-{partition} at {offset}", answered)[0]

    def batches(self, partition=0, offset=0):
        """The bytes of all batches from an offset to the end."""
        found, end = b"", self.offset(LATEST, partition)
        while offset < end:
            told = self.fetched(offset, partition)
            assert told.error_code == 0, (offset, told)
            found += bytes(told.records)
            offset = split(told.records)[-1].last_offset + 1
        return found

    def read(self, partition=0, offset=None):
        """The values from an offset, or from the log start, to the end. Also those of aborted transactions."""
        offset = self.offset(EARLIEST, partition) if offset is None else offset
        batches = [found for found in split(self.batches(partition, offset)) if not found.is_control_batch]
        assert all(found.validate_crc() for found in batches)
        return [record.value.decode() for found in batches for record in found if record.offset >= offset]

    def delete_records(self, offset, partition=0):
        """The new log start offset, or the name of an error."""
        topics = [{"Name": self.name, "Partitions": [{"PartitionIndex": partition, "Offset": offset}]}]
        error = self.client.to_leader(
            self.name, partition, lambda told: told.Topics[0].Partitions[0].ErrorCode, APIS["DeleteRecords"], 2,
            Topics=topics, TimeoutMs=30_000,
        )
        return self.client.response.Topics[0].Partitions[0].LowWatermark if error == OK else error

    def described(self):
        """The partitions in a Metadata response."""
        return self.client.ask_any(APIS["Metadata"], 12, Topics=[{"Name": self.name}]).Topics[0].Partitions

    def wait_for_isr(self, nodes):
        wait(f"the ISR is {nodes}", lambda: all(sorted(told.IsrNodes) == nodes for told in self.described()))

    def elect(self, node, unclean=False):
        """Asks for elections until the node leads all partitions."""
        def leads():
            asked = [{"Topic": self.name, "Partitions": list(range(self.partitions))}]
            self.client.ask_any(APIS["ElectLeaders"], 2, ElectionType=unclean, TopicPartitions=asked, TimeoutMs=10_000)
            return all(told.LeaderId == node for told in self.described())

        wait(f"node {node} leads", leads)
