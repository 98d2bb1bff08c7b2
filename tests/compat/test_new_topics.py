"""How topics are created, and what clients are told about a new one."""

from commands import run
from frames import asked, compact, flexible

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
