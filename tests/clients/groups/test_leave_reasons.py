"""The reason that a member gives in LeaveGroup (KIP-800)."""

import contextlib

from commands import millrace, run
from confluent_kafka import Consumer
from group_requests import GroupClient
from transaction_requests import OK, wait


def test_the_history_of_a_group_has_the_reason_that_a_member_leaves_with(make_broker):
    broker = make_broker(settings={"group.initial.rebalance.delay.ms": 0})
    run(broker, "topic", "create", "t")
    member = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g", "group.protocol": "classic"})
    with contextlib.closing(member), contextlib.closing(GroupClient(broker.bootstrap)) as client:
        member.subscribe(["t"])
        wait("it has joined", lambda: member.poll(0.1) is None and member.assignment())
        members = [{"MemberId": member.memberid(), "Reason": "a new version is deployed"}]
        assert client.to_group("g", "LeaveGroup", 5, GroupId="g", Members=members) == OK
        described, _ = millrace("group", "describe", "g", "--output", "json", "--bootstrap", broker.bootstrap)
    assert b"a new version is deployed" in described
