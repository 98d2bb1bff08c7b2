"""How topics are created, and what clients are told about a new one."""

import struct

from commands import run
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
