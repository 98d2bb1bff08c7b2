"""`millrace log`: the records of a stopped broker."""

import json
import pathlib
import resource
import subprocess

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from conftest import BINARY
from transaction_requests import ABORT, COMMIT, OK, Client, Writer


def log(command, broker, *arguments):
    return subprocess.run(
        [BINARY, "log", command, "--data-dir", broker.data_dir, *arguments], capture_output=True, text=True, timeout=60
    )


def test_records_are_verified_printed_and_exported(make_broker, tmp_path):
    broker = make_broker(settings={"num.partitions": "2"})
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    for number in range(300):
        producer.produce("kept", f"record {number}".encode(), partition=number % 2)
    assert producer.flush(20) == 0
    assert "in use by a broker" in log("verify", broker).stderr
    assert broker.stop() == 0

    verified = log("verify", broker, "--output", "json")
    assert (verified.returncode, verified.stderr) == (0, ""), verified
    found = {p["partition"]: (p["from"], p["until"], p["records"]) for p in json.loads(verified.stdout)}
    assert found == {"kept-0": (0, 150, 150), "kept-1": (0, 150, 150)}
    assert "kept-1" in log("verify", broker, "--topic", "kept").stdout
    unknown = log("verify", broker, "--topic", "lost")
    assert unknown.returncode == 1 and "there is no topic lost; the data folder has: kept" in unknown.stderr

    dumped = log("dump", broker, "kept-1")
    batches = [json.loads(line) for line in dumped.stdout.splitlines()]
    assert sum(batch["records"] for batch in batches) == 150 and batches[-1]["last_offset"] == 149
    assert "the data folder has: kept-0, kept-1" in log("dump", broker, "kept-2").stderr

    subprocess.run([BINARY, "log", "export", "--data-dir", broker.data_dir, "--to", tmp_path / "saved"], check=True, umask=0o022)
    saved = [tmp_path / "saved", *(tmp_path / "saved").rglob("*")]
    assert len(saved) > 2 and [path for path in saved if path.stat().st_mode & 0o077] == []

    # What is exported is smaller than the buffer, so that only the end of the file writes it.
    few_bytes = lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (1000, 1000))
    command = [BINARY, "log", "export", "--data-dir", broker.data_dir, "--to", tmp_path / "export"]
    failed = subprocess.run(command, capture_output=True, text=True, preexec_fn=few_bytes, restore_signals=False)
    assert failed.returncode == 1 and "File too large" in failed.stderr, failed

    damaged, = (p for p in pathlib.Path(broker.data_dir).glob("logs/*/1/*.segment") if b"record 77" in p.read_bytes())
    stored = bytearray(damaged.read_bytes())
    stored[stored.index(b"record 77")] ^= 1
    damaged.write_bytes(stored)
    verified = log("verify", broker)
    assert verified.returncode == 3 and f"{damaged.name} at byte" in verified.stderr, verified


def test_a_deleted_topic_is_left_out_beside_the_next_of_its_name(make_broker, tmp_path):
    broker = make_broker()
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})

    def create_with(record):
        admin.create_topics([NewTopic("again", 1, 1)])["again"].result(20)
        producer = Producer({"bootstrap.servers": broker.bootstrap})
        producer.produce("again", record)
        assert producer.flush(20) == 0

    create_with(b"of the deleted topic")
    admin.delete_topics(["again"])["again"].result(20)
    create_with(b"of the new topic")
    # The journal still holds the records of both.
    broker.kill()

    verified = log("verify", broker, "--output", "json")
    assert verified.returncode == 0 and "left out: remains of deleted partitions" in verified.stderr, verified
    assert [(p["partition"], p["records"]) for p in json.loads(verified.stdout)] == [("again-0", 1)]
    exported = log("export", broker, "--to", tmp_path / "export")
    assert exported.returncode == 0, exported
    saved, = (tmp_path / "export").glob("*/*")
    assert saved.parent.name == "again-0"
    assert b"of the new topic" in saved.read_bytes() and b"of the deleted topic" not in saved.read_bytes()


def test_a_transaction_whose_marker_is_lost_is_named(make_broker, tmp_path):
    broker = make_broker()
    client = Client(broker.bootstrap)
    client.create(2, name="t")
    aborting, spanning = Writer(client, 2).started(), Writer(client, 2).started()
    assert [aborting.write("t", 0, "before"), aborting.end(COMMIT), aborting.write("t", 0, "aborted")] == [OK] * 3
    # The marker of this one survives, and says that the transaction began before the loss.
    assert spanning.write("t", 0, "spanning") == OK
    # The abort marker is the last batch of partition 1.
    assert [aborting.write("t", 1, "aborted"), aborting.end(ABORT), aborting.write("t", 0, "after")] == [OK] * 3
    assert [aborting.end(COMMIT), spanning.end(COMMIT)] == [OK] * 2
    assert (client.settled("t", 0), client.settled("t", 1)) == (["before", "spanning", "after"], [])
    # After another start the journal has no copies of the markers.
    assert broker.stop() == 0
    broker.start()
    assert broker.stop() == 0

    def unknown(done):
        return [p["unknown_outcomes"] for p in json.loads(done.stdout)]

    assert unknown(log("verify", broker, "--topic", "t", "--output", "json")) == [[], []]
    for partition in (0, 1):
        batches = map(json.loads, log("dump", broker, f"t-{partition}").stdout.splitlines())
        marker, = (batch for batch in batches if batch["kind"] == "abort")
        segments = pathlib.Path(broker.data_dir).glob(f"logs/*/{partition}/*.segment")
        segment, = (path for path in segments if b"aborted" in path.read_bytes())
        stored = bytearray(segment.read_bytes())
        stored[marker["position"] + 20] ^= 1
        segment.write_bytes(stored)

    exported = log("export", broker, "--topic", "t", "--to", tmp_path / "export", "--output", "json")
    assert exported.returncode == 3, exported
    assert unknown(exported) == [[{"producer_id": aborting.id, "first_offset": offset}] for offset in (2, 0)]
    verified = log("verify", broker, "--topic", "t")
    for told in (exported.stderr, verified.stderr):
        assert "may be aborted" in told and f"producer {aborting.id} from offset 2" in told, told
