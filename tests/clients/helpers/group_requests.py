"""Requests of consumer and share groups, encoded from the table of messages: kafka-python has no
encoders for them. Fields have Kafka's names."""

from frames import answer
from kafka.protocol.metadata import MetadataRequest
from kafka_messages import WIDTHS, Api, RandomMessage, decode_response, framed, served_apis
from transaction_requests import ERRORS, GROUP, OK, Client, unique, wait

APIS = {api.name: api for api in served_apis().values()}
JOIN, LEAVE, LEAVE_FOR_NOW = 0, -1, -2


class Encoder(RandomMessage):
    """For flexible versions. A field that is not given is null, empty or 0."""

    def __init__(self, version):
        super().__init__(None, version, True)

    def encode(self, fields, given):
        present = [field for field in fields if self.version in field.versions and field.tag is None]
        assert set(given) <= {field.name for field in fields}, given
        return b"".join(self.one(field, field.type, given.get(field.name)) for field in present) + b"\0"

    def one(self, field, kind, value):
        if kind in WIDTHS:
            return int(value or 0).to_bytes(WIDTHS[kind], signed=True)
        if kind == "uuid":
            return value or bytes(16)
        is_structure = kind[0].isupper()
        if value is None and self.version in field.nullable:
            return b"\xff" if is_structure else b"\0"
        if kind.startswith("[]"):
            return self.varint(len(value or ()) + 1) + b"".join(self.one(field, kind[2:], v) for v in value or ())
        if kind in ("string", "bytes"):
            blob = value.encode() if isinstance(value, str) else value or b""
            return self.varint(len(blob) + 1) + blob
        is_nullable = kind == field.type and self.version in field.nullable
        return b"\1" * is_nullable + self.encode(field.fields, value)


class GroupClient(Client):
    """A `Client` that also sends the requests of `APIS`."""

    def ask(self, port, kind, version, **fields):
        if not isinstance(kind, Api):
            return super().ask(port, kind, version, **fields)
        assert version in kind.flexible
        if port not in self.connections:
            # This connects, and logs in.
            super().ask(port, MetadataRequest, 9, topics=[], allow_auto_topic_creation=False)
        try:
            self.connections[port].sendall(framed(kind, version, Encoder(version).encode(kind.request, fields)))
            self.response = decode_response(kind, version, answer(self.connections[port]))
        except ConnectionError:
            self.connections.pop(port).close()
            raise
        return self.response

    def to_group(self, group, api, version, code_of=lambda told: told.ErrorCode, **fields):
        return self.to_coordinator(group, GROUP, code_of, APIS[api], version, **fields)

    def topic_id(self, topic):
        return self.ask_any(APIS["Metadata"], 12, Topics=[{"Name": topic}]).Topics[0].TopicId

    def grow(self, topic, partitions):
        topics = [{"Name": topic, "Count": partitions}]
        assert self.ask_any(APIS["CreatePartitions"], 3, Topics=topics, TimeoutMs=30_000).Results[0].ErrorCode == 0

    def described(self, group, api="ConsumerGroupDescribe", **fields):
        """The group, or an error."""
        error = self.to_group(group, api, 1, lambda told: told.Groups[0].ErrorCode, GroupIds=[group], **fields)
        return self.response.Groups[0] if error == OK else error

    def listed(self, **filters):
        """Type, protocol type and state of the groups of all nodes, by their ids."""
        told = [self.ask(port, APIS["ListGroups"], 5, **filters) for port in self.ports]
        assert [ERRORS[one.ErrorCode] for one in told] == [OK] * len(told)
        return {g.GroupId: (g.GroupType, g.ProtocolType, g.GroupState) for one in told for g in one.Groups}

    def delete_group(self, group):
        return self.to_group(group, "DeleteGroups", 2, lambda told: told.Results[0].ErrorCode, GroupsNames=[group])

    def commit(self, group, topic, offset, member="", epoch=-1, partition=0, version=9):
        topics = [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "CommittedOffset": offset}]}]
        return self.to_group(
            group, "OffsetCommit", version, lambda told: told.Topics[0].Partitions[0].ErrorCode,
            GroupId=group, MemberId=member, GenerationIdOrMemberEpoch=epoch, Topics=topics,
        )

    def committed(self, group, topic, member=None, epoch=-1):
        """The offset of the first partition, or an error."""
        topics = [{"Name": topic, "PartitionIndexes": [0]}]
        asked = [{"GroupId": group, "MemberId": member, "MemberEpoch": epoch, "Topics": topics}]
        error = self.to_group(group, "OffsetFetch", 9, lambda told: told.Groups[0].ErrorCode, Groups=asked)
        return self.response.Groups[0].Topics[0].Partitions[0].CommittedOffset if error == OK else error


class Member:
    """A member of a consumer group. It takes and gives up partitions as soon as it is told to."""

    API = "ConsumerGroupHeartbeat"

    def __init__(self, client, group, **fields):
        self.client, self.group, self.id, self.epoch = client, group, unique("member"), JOIN
        self.first_fields = fields
        # Partitions by topic id.
        self.owned = {}

    def usual_fields(self):
        owned = [{"TopicId": topic, "Partitions": partitions} for topic, partitions in self.owned.items()]
        return {"RebalanceTimeoutMs": 60_000 if self.epoch == JOIN else -1, "TopicPartitions": owned}

    def send(self, version=1, **fields):
        """Sends a heartbeat with these fields in place of its own, and ignores the response."""
        own = {"GroupId": self.group, "MemberId": self.id, "MemberEpoch": self.epoch, **self.usual_fields()}
        first = self.first_fields if self.epoch == JOIN else {}
        return self.client.to_group(self.group, self.API, version, **{**own, **first, **fields})

    def beat(self, **fields):
        if (error := self.send(**fields)) == OK:
            told = self.client.response
            self.id, self.epoch = told.MemberId or self.id, told.MemberEpoch
            if told.Assignment is not None:
                self.owned = {t.TopicId: sorted(t.Partitions) for t in told.Assignment.TopicPartitions if t.Partitions}
        return error

    def joined(self):
        assert self.beat() == OK, self.client.response
        return self

    def partitions(self):
        return {(topic, partition) for topic, partitions in self.owned.items() for partition in partitions}


class ShareMember(Member):
    API = "ShareGroupHeartbeat"

    def usual_fields(self):
        return {}


def settle(members, counts):
    """Sends heartbeats until the members are in one epoch and have so many partitions, in any order."""

    def is_settled():
        for member in members:
            assert member.beat() == OK, member.client.response
            if not isinstance(member, ShareMember):
                owned = [partition for one in members for partition in one.partitions()]
                assert len(owned) == len(set(owned)), "a partition has two owners"
        return len({m.epoch for m in members}) == 1 and sorted(len(m.partitions()) for m in members) == sorted(counts)

    wait(f"the members have {counts} partitions", is_settled)
