"""How topics are created, and what clients are told about a new one."""

import struct

from commands import run, shown
from frames import asked, compact, flexible

METADATA = 3
DESCRIBE_CONFIGS = 32


def test_documentation_is_null_unless_it_is_asked_for(make_broker):
    broker = make_broker()
    run(broker, "topic", "create", "t")
    resources = b"\2\2" + compact("t") + b"\2" + compact("retention.ms") + b"\0"
    plain = asked(broker, flexible(DESCRIBE_CONFIGS, 4, resources + b"\0\0"))
    documented = asked(broker, flexible(DESCRIBE_CONFIGS, 4, resources + b"\0\1"))
    assert len(documented) > len(plain)
    # The type LONG is followed by the documentation and three empty lists of tags.
    assert plain[-5:] == b"\5\0\0\0\0"


def test_a_topic_that_is_created_again_has_a_higher_leader_epoch(make_broker):
    broker = make_broker()
    epochs = []
    for _ in range(2):
        run(broker, "topic", "create", "again", "--partitions", 1)
        response = asked(broker, flexible(METADATA, 9, b"\2" + compact("again") + b"\0\0\0\0"))
        *_, epoch = struct.unpack_from(">?Bhiii", response.split(compact("again"))[1])
        epochs.append(epoch)
        run(broker, "topic", "delete", "again")
    assert 0 < epochs[0] < epochs[1]


def test_if_not_exists_leaves_a_topic_as_it_is(make_broker):
    broker = make_broker()
    create = ["topic", "create", "t", "--if-not-exists"]
    run(broker, *create, "--replicas", 3, code=1)
    assert shown(broker, *create, "--partitions", 2) == {"name": "t", "partitions": 2, "replicas": 1}
    assert shown(broker, *create, "--partitions", 5) == {"name": "t", "partitions": None, "replicas": None, "existed": True}
    assert len(shown(broker, "topic", "describe", "t")["partitions"]) == 2
    assert "exists" in run(broker, "topic", "create", "t", code=1)


def test_an_unknown_setting_brings_the_one_that_was_meant(make_broker):
    broker = make_broker()
    for name, meant in [
        ("retention.sm", "retention.ms"), ("log.retention.hours", "retention.ms"), ("log.roll.ms", "segment.ms"),
        ("retention", "retention.ms"), ("retention.size", "retention.bytes"), ("cleanup", "cleanup.policy"),
    ]:
        assert f'did you mean "{meant}"' in run(broker, "topic", "create", "t", "--config", f"{name}=1", code=1)
    assert "did you mean" not in run(broker, "topic", "create", "t", "--config", "colour=1", code=1)
