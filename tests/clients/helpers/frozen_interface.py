"""The parts of a listing in frozen/: those of interface.py, and the outputs of restore points, pins and stages."""

import tempfile

import interface
from interface import millrace, printed, small_broker
from tiering import Store, Topic


def of_restore_points():
    with tempfile.TemporaryDirectory() as folder:
        settings = Store(folder).settings({"remote.storage.backup.retention.ms": 3_600_000})
        with small_broker(settings) as (broker, server, _):
            topic = Topic.create(broker, name="t")
            topic.add()
            topic.client.close()
            millrace("group", "seek", "g", "--topic", "t", "--to", "end", *server)
            millrace("topic", "create", "left-out", "--partitions", 1, "--config", "remote.storage.backup=false", *server)
            lines = set().union(*(printed(f"backup {command}", *server) for command in ("now", "list", "verify")))
            return lines | printed("topic restore", "t", "--as", "again", *server)


def of_pins():
    with small_broker() as (_, server, _):
        millrace("topic", "create", "t", "--partitions", 1, *server)
        return set().union(*(printed(f"core {command}", "t", *server) for command in ("pin", "unpin", "release")))


def of_stages():
    with small_broker() as (source, at_source, _), small_broker() as (_, at_copy, _):
        for topic in ("t", "other"):
            millrace("topic", "create", topic, "--partitions", 1, *at_source)
        millrace("group", "seek", "g", "--topic", "t", "--to", "end", *at_source)
        millrace("mirror", "create", "dr", "--from", source.bootstrap, "--all", *at_copy)
        lines = printed("mirror promote --dry-run", "dr", *at_copy) | printed("mirror promote --topic", "t", "dr", *at_copy)
        after = printed("mirror status", "dr", *at_copy) | printed("mirror verify", "dr", *at_copy)
        return lines | {line for line in after if ".moved" in line}


PARTS = interface.PARTS | {"points": of_restore_points, "pins": of_pins, "stages": of_stages}
