"""Workers of a share group, request by request."""

from group_requests import APIS, GroupClient, ShareMember, settle
from kafka.record import MemoryRecords
from transaction_requests import ERRORS, OK, batch, unique, wait

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
OPENING, CLOSING = 0, -1
GROUP_RESOURCE = 32
# Broker settings for short locks, and few partitions in the internal topics.
SETTINGS = {
    "group.share.min.record.lock.duration.ms": 1_000,
    "offsets.topic.num.partitions": 2,
    "share.coordinator.state.topic.num.partitions": 2,
}
# How the message begins for a partition whose state is not loaded yet.
NOT_READY = "the share partition is waiting for"


class Queue:
    """A topic and a share group that begins at its first record. Names of settings have `_` for `.`."""

    def __init__(self, bootstrap, partitions=1, topic=None, login=None, **settings):
        self.bootstrap, self.client, self.group = bootstrap, GroupClient(bootstrap, login), unique("group")
        self.topic, self.partitions, self.workers = topic or self.client.create(partitions), partitions, []
        self.topic_id = self.client.topic_id(self.topic)
        self.configure(**{"share_auto_offset_reset": "earliest", **settings})

    def configure(self, **settings):
        configs = [{"Name": name.replace("_", "."), "Value": str(value)} for name, value in settings.items()]
        resources = [{"ResourceType": GROUP_RESOURCE, "ResourceName": self.group, "Configs": configs}]
        told = self.client.ask_any(APIS["IncrementalAlterConfigs"], 1, Resources=resources).Responses[0]
        assert told.ErrorCode == 0, told

    def assigned(self):
        """Has a member join, so that the group gets a state for each partition."""
        self.member = ShareMember(self.client, self.group, SubscribedTopicNames=[self.topic])
        settle([self.member], [self.partitions])
        return self

    def add(self, count, partition=0):
        """Appends one batch."""
        assert self.client.produce(self.topic, partition, batch([str(n) for n in range(count)])) == OK

    def worker(self, login=None):
        self.workers.append(Worker(self, login))
        return self.workers[-1]

    def start_offset(self, partition=0):
        """As the share coordinator has stored it."""
        groups = [{"GroupId": self.group, "Topics": [{"TopicName": self.topic, "Partitions": [partition]}]}]
        error = self.client.to_group(
            self.group, "DescribeShareGroupOffsets", 1,
            lambda told: told.Groups[0].ErrorCode or told.Groups[0].Topics[0].Partitions[0].ErrorCode, Groups=groups,
        )
        assert error == OK, self.client.response
        return self.client.response.Groups[0].Topics[0].Partitions[0].StartOffset

    def close(self):
        for one in (self, *self.workers):
            one.client.close()


class Worker:
    """One share session, with the leader of the first partition. Methods return names of errors."""

    def __init__(self, queue, login=None):
        self.queue, self.client, self.id = queue, GroupClient(queue.bootstrap, login), unique("member")
        # The partitions of the last response, by their indexes.
        self.told = {}
        self.follow_leader()

    def follow_leader(self):
        self.epoch = OPENING
        self.port = wait("a leader", lambda: self.queue.client.leader(self.queue.topic, 0)[1]).port

    def send(self, api, batches, version=2, **fields):
        """`batches` has for each partition a list of (first offset, last offset, types...)."""
        partitions = [
            {"PartitionIndex": index, "AcknowledgementBatches": [
                {"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types} for first, last, *types in some
            ]}
            for index, some in batches.items()
        ]
        own = {"GroupId": self.queue.group, "MemberId": self.id, "ShareSessionEpoch": self.epoch,
               "Topics": [{"TopicId": self.queue.topic_id, "Partitions": partitions}] if batches else []}
        response = self.client.ask(self.port, APIS[api], version, **{**own, **fields})
        self.told = {p.PartitionIndex: p for topic in response.Responses for p in topic.Partitions}
        self.epoch += response.ErrorCode == 0
        # As for stock clients, a partition that is still loading has no records yet.
        codes = [p.ErrorCode for p in self.told.values() if NOT_READY not in (p.ErrorMessage or "")]
        return ERRORS[response.ErrorCode or max(codes, default=0)]

    def fetch(self, *batches, count=500, exact=False, wait_ms=0, **fields):
        """Opens the session with all partitions, or goes on with acknowledgements for the first."""
        named = {index: [] for index in range(self.queue.partitions) if self.epoch == OPENING}
        limits = {"MaxBytes": 1 << 20, "MaxRecords": count, "ShareAcquireMode": exact, "MaxWaitMs": wait_ms}
        return self.send("ShareFetch", named | ({0: batches} if batches else {}), **{**limits, **fields})

    def acknowledge(self, *batches, partition=0, **fields):
        return self.send("ShareAcknowledge", {partition: batches} if batches else {}, **fields)

    def acquired(self, partition=0):
        """(first offset, last offset, delivery count) of the last response."""
        ranges = self.told[partition].AcquiredRecords if partition in self.told else []
        return [(r.FirstOffset, r.LastOffset, r.DeliveryCount) for r in ranges]

    def sent(self, partition=0):
        """The offsets of all records in the last response, acquired or not."""
        offsets, records = [], MemoryRecords(self.told[partition].Records)
        while found := records.next_batch():
            assert found.validate_crc()
            offsets += [record.offset for record in found]
        return offsets

    def take(self, wait_ms=30_000, **options):
        """Fetches, and returns what it has acquired in the first partition."""
        assert self.fetch(wait_ms=wait_ms, **options) == OK, self.client.response
        return self.acquired()
