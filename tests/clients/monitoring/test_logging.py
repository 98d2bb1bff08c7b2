"""The broker's messages on standard error."""

import json
import re
import subprocess
import time

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from conftest import BINARY


def millrace(broker, *arguments):
    return subprocess.run(
        [BINARY, *arguments, "--bootstrap", broker.bootstrap], capture_output=True, text=True, timeout=30
    )


def wait_for(found, seconds=20):
    until = time.monotonic() + seconds
    while not (result := found()):
        assert time.monotonic() < until, "it does not happen"
        time.sleep(0.1)
    return result


def test_messages_are_objects_and_name_partitions(make_broker):
    settings = {"logging.format": "json", "log.retention.check.interval.ms": "200"}
    broker = make_broker(settings=settings)
    small = {"segment.bytes": "16384", "retention.bytes": "16384"}
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic("orders", 1, config=small)])["orders"].result(10)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "linger.ms": 0, "batch.size": 4096})
    for _ in range(50):
        producer.produce("orders", bytes(2_000))
        producer.flush(10)
    messages = wait_for(lambda: [m for m in map(json.loads, broker.log_text().splitlines()) if "log_start" in m])
    assert messages[0]["partition"] == "orders-0"
    first = json.loads(broker.log_text().splitlines()[0])
    assert first["version"] and "logging.format=json" in first["settings"]


def test_the_level_changes_while_the_broker_serves(make_broker):
    broker = make_broker()
    wait_for(lambda: "started" in broker.log_text())
    refused = millrace(broker, "config", "set", "broker", "0", "logging.level=info,x=loud")
    assert refused.returncode == 1 and "expected error, warn, info" in refused.stderr
    changed = millrace(broker, "config", "set", "broker", "0", "logging.level=off")
    assert changed.returncode == 0, changed.stderr
    before = len(broker.log_text())
    assert broker.stop() == 0
    assert broker.log_text()[before:] == ""
    # It is kept in the metadata, which the broker knows a moment after its start.
    broker.start()
    changed = millrace(broker, "config", "unset", "broker", "0", "logging.level")
    assert changed.returncode == 0, changed.stderr
    assert broker.stop() == 0
    text = broker.log_text()[before:]
    assert "starting" in text and "started" not in text and "stopped" in text


def test_slow_requests_say_where_their_time_went(make_broker):
    broker = make_broker(settings={"slow.request.log.ms": "1"})
    # Even an optimised build needs several milliseconds to decompress and check such a batch.
    large = {"compression.type": "gzip", "message.max.bytes": 40_000_000}
    producer = Producer({"bootstrap.servers": broker.bootstrap, **large})
    for _ in range(3):
        producer.produce("t", bytes(30_000_000))
        producer.flush(10)
    line = wait_for(lambda: next((line for line in broker.log_text().splitlines() if "slow request" in line), None))
    assert re.search(r"api=\w+ peer=127.0.0.1:\d+ all_ms=\d+ receive_ms=\d+ wait_ms=\d+ (check_ms=\d+ )?handle_ms=\d+ "
                     r"longest_journal_write_ms=\d+ longest_pause_ms=\d+", line), line
    assert millrace(broker, "config", "set", "broker", "0", "slow.request.log.ms=0").returncode == 0


@pytest.mark.parametrize("form", ["text", "json"])
def test_modules_are_named_and_filtered_by_their_public_paths(make_broker, form):
    def targets():
        lines = broker.log_text().splitlines()
        if form == "json":
            return {json.loads(line)["target"] for line in lines}
        return {line.split()[2].removesuffix(":") for line in lines}

    levels = "off,millrace::server=info,millrace::server::assemble=off,millrace::server::linux=off,millrace::monitoring=info"
    settings = {"logging.format": form, "logging.level": levels, "admin.listen": "127.0.0.1:0"}
    broker = make_broker(settings=settings)
    assert broker.stop() == 0
    of_server = {"millrace::server", "millrace::server::signals", "millrace::server::threads"}
    assert targets() == of_server | {"millrace::monitoring"}
