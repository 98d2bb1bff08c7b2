"""Deleted records leave the journals within `log.erasure.max.ms`."""

import contextlib
import pathlib

from commands import run as command
from compacted import PROMPT, WHOLE_LOG, latest, wait_for, write
from timing import wait

SETTINGS = {**PROMPT, "log.retention.check.interval.ms": 500, "log.erasure.max.ms": 2_000, "journal.bytes": 8 << 20}


def holders(broker, value):
    """The names of the files in the data folder that contain the value."""
    found = []
    for path in pathlib.Path(broker.data_dir).rglob("*"):
        with contextlib.suppress(FileNotFoundError, IsADirectoryError):
            found += [path.name] if value in path.read_bytes() else []
    return found


def create(broker, topic, settings):
    configs = [word for name, value in settings.items() for word in ("--config", f"{name}={value}")]
    command(broker, "topic", "create", topic, "--partitions", 1, *configs)


def test_a_quiet_broker_erases_what_a_deletion_retention_and_the_cleaner_have_removed(make_broker):
    broker = make_broker(settings={**SETTINGS, "cores": 2})
    topics = {"deleted": {}, "expired": {"retention.ms": 500}, "compacted": {"cleanup.policy": "compact", **WHOLE_LOG}}
    for topic, settings in topics.items():
        create(broker, topic, settings)
        write(broker, topic, [(b"alice", b"IBAN of alice")])
    kept = write(broker, "compacted", [(b"alice", None), (b"bob", b"IBAN of bob")])
    command(broker, "topic", "delete", "deleted", "--yes")
    wait("no file has the value", lambda: not holders(broker, b"IBAN of alice"))
    broker.kill()
    wait_for(broker.start(), "compacted", latest(kept))


def test_a_restart_with_fewer_cores_erases_all_journals_of_the_last_start(make_broker):
    broker = make_broker(settings={**SETTINGS, "cores": 2, "log.erasure.max.ms": 3_600_000})
    for topic in "abcd":
        create(broker, topic, {})
        write(broker, topic, [(b"alice", b"IBAN of alice")])
    for topic in "abcd":
        command(broker, "topic", "delete", topic, "--yes")
    broker.stop()
    assert {"0000-0000.journal", "0001-0000.journal"} <= {*holders(broker, b"IBAN of alice")}
    broker.settings |= {**SETTINGS, "cores": 1}
    broker.start()
    wait("no file has the value", lambda: not holders(broker, b"IBAN of alice"))
