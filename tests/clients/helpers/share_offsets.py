"""The offsets of share groups, request by request."""

import base64
import types

import share_requests
from group_requests import APIS, GroupClient
from transaction_requests import ERRORS, MOVED, OK, batch, wait

SETTINGS = {"share.coordinator.state.topic.num.partitions": 3, "offsets.topic.num.partitions": 2}


class Offsets(GroupClient):
    """Methods return the error of the group, or a result for each partition or topic."""

    def alter(self, group, starts):
        topics = [{"TopicName": t, "Partitions": [{"PartitionIndex": p, "StartOffset": o}]} for (t, p), o in starts.items()]
        error = self.to_group(group, "AlterShareGroupOffsets", 0, GroupId=group, Topics=topics)
        if error != OK:
            return error
        return {(t.TopicName, p.PartitionIndex): ERRORS[p.ErrorCode] for t in self.response.Responses for p in t.Partitions}

    def offsets(self, group, named=None):
        """Start offset and lag."""
        topics = named and [{"TopicName": topic, "Partitions": partitions} for topic, partitions in named.items()]
        error = self.to_group(group, "DescribeShareGroupOffsets", 1, lambda told: told.Groups[0].ErrorCode,
                              Groups=[{"GroupId": group, "Topics": topics}])
        if error != OK:
            return error
        return {(t.TopicName, p.PartitionIndex): ERRORS[p.ErrorCode] if p.ErrorCode else (p.StartOffset, p.Lag)
                for t in self.response.Groups[0].Topics for p in t.Partitions}

    def delete_offsets(self, group, *topics):
        error = self.to_group(group, "DeleteShareGroupOffsets", 0, GroupId=group, Topics=[{"TopicName": t} for t in topics])
        return {t.TopicName: ERRORS[t.ErrorCode] for t in self.response.Responses} if error == OK else error

    def find_state(self, key, version=6):
        """An error and a node."""
        (told,) = self.ask_any(APIS["FindCoordinator"], version, KeyType=2, CoordinatorKeys=[key]).Coordinators
        return ERRORS[told.ErrorCode], told.NodeId

    def state_key(self, group, topic, partition=0):
        return f"{group}:{base64.urlsafe_b64encode(self.topic_id(topic)).decode().rstrip('=')}:{partition}"

    def filled(self, count=10, partitions=1, **options):
        topic = self.create(partitions, **options)
        assert self.produce(topic, 0, batch([f"job {n}" for n in range(count)])) == OK
        return topic


class Worker(share_requests.Worker):
    """Works on one partition, and has those before it in its session. It is no member, so its
    group stays empty."""

    def __init__(self, client, group, topic, partition=0):
        self.group, self.topic, self.partition = group, topic, partition
        bootstrap = ",".join(f"127.0.0.1:{port}" for port in client.ports)
        super().__init__(types.SimpleNamespace(
            bootstrap=bootstrap, client=client, group=group, topic=topic, topic_id=client.topic_id(topic), partitions=partition + 1))

    def offsets(self):
        """Of the next records."""
        def acquired():
            try:
                error = self.fetch(wait_ms=100)
            except ConnectionError:
                error = "NOT_LEADER_OR_FOLLOWER"
            if error != OK:
                assert error in MOVED, self.client.response
                return self.follow_leader()
            return [offset for first, last, _ in self.acquired(self.partition) for offset in range(first, last + 1)]

        return wait("the worker gets records", acquired)

    def settle(self, verdicts):
        batches = [(offset, offset, verdict) for offset, verdict in sorted(verdicts.items())]
        assert self.acknowledge(*batches, partition=self.partition) == OK, self.client.response
