"""Short runs of the benchmark harness, as a user starts them."""

import json
import pathlib
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor, wait

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from conftest import BINARY, free_port
from programs import BENCH

pytestmark = pytest.mark.runs("millrace-bench")


def bench(command, *args, **options):
    words = [BENCH, command, "--millrace", BINARY, *map(str, args)]
    return subprocess.run(words, capture_output=True, text=True, timeout=300, **options)


def test_librdkafka_receives_all_that_it_produced(broker, tmp_path):
    command = [BENCH, "run", "--target", broker.bootstrap, "--client", "librdkafka", "--workload", "end-to-end"]
    command += ["--rate", "500", "--warm-up", "1", "--seconds", "2", "--out", tmp_path]
    # On a busy machine the generator is late, which makes the result invalid but not incomplete.
    done = subprocess.run(command, capture_output=True, text=True, timeout=100)
    result = json.loads((tmp_path / "end-to-end-target-1.json").read_text())
    assert result["produce"]["count"] == result["end_to_end"]["count"] == 1000, done.stdout + done.stderr


def test_a_failed_start_quotes_the_log_and_keeps_it(disk_path):
    done = bench("compare", "--no-kafka", "--brief-floor", "--dir", disk_path, "--memory", "1MiB")
    assert done.returncode == 1 and "64MiB" in done.stderr, done.stderr
    log = pathlib.Path(re.search(r"\S+/broker\.log", done.stderr)[0])
    assert "64MiB" in log.read_text()


def test_tune_deletes_no_other_files_of_its_folder(tmp_path):
    (tmp_path / "own").write_text("kept")
    done = bench("tune", "--dir", tmp_path, "--set", "cores=many")
    assert "did not start" in done.stderr, done.stderr
    assert (tmp_path / "own").read_text() == "kept"


def test_tune_models_only_the_partitions_that_producers_write_to(make_broker, tmp_path):
    admin = f"127.0.0.1:{free_port()}"
    broker = make_broker(settings={"admin.listen": admin, "num.partitions": "7"})
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "group"})
    producer.produce("idle", b"earlier")
    producer.produce("busy", b"earlier", partition=6)
    assert producer.flush(30) == 0
    with ThreadPoolExecutor() as pool:
        # The setting ends the run at its first start of a broker.
        tuning = pool.submit(bench, "tune", "--like", admin, "--dir", tmp_path, "--set", "cores=many")
        offset = 0
        while not wait([tuning], 0.1).done:
            for partition in range(3):
                producer.produce("busy", b"x" * 100, partition=partition)
            offset += 1
            consumer.commit(offsets=[TopicPartition("busy", 0, offset)], asynchronous=False)
    consumer.close()
    assert ", 3 partitions, " in tuning.result().stdout, tuning.result()
