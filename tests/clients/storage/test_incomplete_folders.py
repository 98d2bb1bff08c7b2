"""A data folder with a missing file: the broker refuses to start, and says which file and what to
do."""

import pathlib
import shutil
import subprocess
import threading

import pytest
from conftest import BINARY, clean_environment
from confluent_kafka import Consumer, Producer, TopicPartition

RECORDS = 50


@pytest.fixture
def killed(make_broker):
    """A killed broker: only its journal has the last acknowledged records."""
    broker = make_broker()
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    for number in range(RECORDS):
        producer.produce("t", str(number), partition=0)
    assert producer.flush(20) == 0
    broker.kill()
    return broker


def refusal(broker):
    # Ends a broker that neither starts nor exits.
    impatience = threading.Timer(15, lambda: broker.process.kill())
    impatience.start()
    with pytest.raises(RuntimeError) as refused:
        broker.start()
    impatience.cancel()
    assert broker.process.returncode == 1
    return str(refused.value)


@pytest.mark.parametrize(
    ("gone", "named"),
    [("journal", "journal/0000-0000.journal"), ("checkpoint", "checkpoint"), ("millrace.identity", "millrace.identity")],
)
def test_what_is_gone_is_named(killed, tmp_path, gone, named):
    at = f"{killed.data_dir}/{gone}"
    shutil.move(at, tmp_path / "kept")
    text = refusal(killed)
    assert f"{killed.data_dir}/{named} is missing" in text, text
    assert "from a backup" in text, text

    # The failed start created nothing that is in the way once the file is back.
    if gone != "millrace.identity":
        shutil.rmtree(at, ignore_errors=True)
    shutil.move(tmp_path / "kept", at)
    killed.start()
    consumer = Consumer({"bootstrap.servers": killed.bootstrap, "group.id": "g", "enable.auto.commit": False})
    consumer.assign([TopicPartition("t", 0, 0)])
    assert len(consumer.consume(RECORDS, 20)) == RECORDS
    consumer.close()


def test_records_are_saved_without_checkpoints(killed, tmp_path):
    shutil.rmtree(f"{killed.data_dir}/checkpoint")
    refusal(killed)
    exported = subprocess.run(
        [BINARY, "log", "export", "--data-dir", killed.data_dir, "--to", tmp_path / "saved"], capture_output=True, text=True, env=clean_environment()
    )
    assert f"{RECORDS} records" in exported.stdout, exported


def test_a_damaged_checkpoint_is_named_with_a_remedy(killed):
    for path in pathlib.Path(killed.data_dir, "checkpoint").iterdir():
        path.write_bytes(path.read_bytes()[:4104] + b"flip" + path.read_bytes()[4108:])
    assert "empty the data folder and start this node again" in refusal(killed)
