"""Short runs of the benchmark harness, as a user starts them."""

import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor, wait

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from conftest import BINARY, free_port, suspend
from kafka_tools import LIB, needs_java
from needs import has
from programs import BENCH
from raw_requests import produce

pytestmark = pytest.mark.runs("millrace-bench")


def bench(command, *args, **options):
    words = [BENCH, command, "--millrace", BINARY, *map(str, args)]
    return subprocess.run(words, capture_output=True, text=True, timeout=300, **options)


# The harness waits only 3 s for the last acknowledgements.
@pytest.mark.alone
def test_librdkafka_receives_all_that_it_produced(broker, tmp_path):
    command = [BENCH, "run", "--target", broker.bootstrap, "--client", "librdkafka", "--workload", "end-to-end"]
    command += ["--rate", "500", "--warm-up", "1", "--seconds", "2", "--out", tmp_path]
    # On a busy machine the generator is late, which makes the result invalid but not incomplete.
    done = subprocess.run(command, capture_output=True, text=True, timeout=100)
    result = json.loads((tmp_path / "end-to-end-target-1.json").read_text())
    assert result["produce"]["count"] == result["end_to_end"]["count"] == 1000, done.stdout + done.stderr


def test_a_comparison_fails_if_each_of_its_runs_does(disk_path, tmp_path):
    (tmp_path / "workloads.toml").write_text('workload = [{name = "oversized", rate = 5, record_bytes = 2000000, warm_up = 0}]')
    done = bench("compare", "--no-kafka", "--brief-floor", "--cold", "--dir", disk_path, "--memory", "64MiB", "--variant", "Millrace",
                 "--file", tmp_path / "workloads.toml", "--rounds", 1, "--warm-up", 0, "--seconds", 1)
    assert done.returncode == 1 and "FAILED" in done.stdout and "no run has a result" in done.stderr, done.stdout + done.stderr


@needs_java
@pytest.mark.soak(only=True)
def test_a_comparison_fills_the_caches_and_measures_tls_java_and_the_tail(disk_path, tmp_path):
    jars = tmp_path / "kafka-tested"
    shutil.copytree(LIB, jars, copy_function=os.symlink)
    (jars / ".complete").touch()
    (tmp_path / "workloads.toml").write_text("""workload = [
        {name = "tail", rate = 200, explain_tail = true, warm_up = 0},
        {name = "java", client = "java", tls = true, rate = 200, warm_up = 0},
        {name = "read", client = "millrace", tls = true, rate = 0, producers = 0, backlog_mb = 1, backlog_readers = 2, warm_up = 1},
    ]""")
    done = bench("compare", "--no-kafka", "--brief-floor", "--dir", disk_path, "--memory", "64MiB", "--variant", "Millrace",
                 "--file", tmp_path / "workloads.toml", "--cache", tmp_path, "--kafka-version", "tested",
                 "--rounds", 1, "--warm-up", 0, "--seconds", 3)
    assert done.returncode == 0 and "FAILED" not in done.stdout, done.stdout + done.stderr
    cold, tail, java, read = (json.loads((disk_path / "runs" / f"{name}-Millrace-1.json").read_text())
                              for name in ("cold", "tail", "java", "read"))
    assert cold["mb_per_s"] > 0 and cold["tail"] is None
    assert 0 < tail["tail"]["unpaused_p99"] <= 1.01 * tail["produce"]["max"]
    assert java["produce"]["count"] == 600
    assert 2e6 <= read["read_bytes"] < 3e6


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


def scale(folder, *args, **options):
    """Returns the report, the results, and each figure's value by case, client, build, shards and name."""
    sizes = ["--memory", "256MiB", "--records", 20, "--megabytes", 4, "--idle-partitions", 50]
    done = bench("scale", "--dir", folder, *sizes, "--seconds", 1, "--warm-up", 1, *args, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout == (folder / "scale.md").read_text()
    assert not list((folder / "broker").iterdir()), "the brokers' folders stay behind"
    results = json.loads((folder / "scale.json").read_text())
    figures = {(f["case"], f["client"], f["build"], f["shards"], f["name"]): f["values"][0] for f in results["figures"]}
    return done.stdout, results, figures


@pytest.mark.soak(only=True)
@pytest.mark.parametrize("case", ["lone", "produce", "backlog"])
def test_scale_counts_what_a_broker_must_do(disk_path, case):
    java = ["--java", LIB] if has("java") else []
    report, results, figures = scale(disk_path, "--case", case, "--shards", "1,3", *java)
    for client in ["librdkafka", *["Java"] * bool(java)]:
        for shards in (1, 3):
            of = {key[-1]: value for key, value in figures.items() if key[:-1] == (case, client, "Millrace", shards)}
            if case == "lone":
                # One record at a time cannot share a write. The consumer may have made the offsets topic.
                assert 1 <= of["journal writes per record"] < 4, report
                # One shard has no other to wake. The console's samples wake its own thread now and then.
                assert shards > 1 or abs(of["wake-ups between shards per record"]) < 0.5, report
                calls = of["system calls per record"]
                assert calls is not None or "System calls are not counted: perf" in report, report
                assert calls is None or calls > of["wake-ups between shards per record"], report
            elif case == "produce":
                assert 0 < of["journal writes per request"] <= of["reads and writes of all files per request"], report
                assert 1 <= of["records per request"] <= 16 * 64, report
                assert shards == 1 or of["wake-ups between shards per request"] > 0, report
                written = of["disk bytes written per byte"]
                assert written >= 1 if written else "Disk bytes are not counted" in report, report
            else:
                read = of["disk bytes read per byte"]
                assert read >= 1 if read else "Disk bytes are not counted" in report, report
                assert of["reads per MB"] > 0 and "stopped after" not in report, report
    assert len(results["cpu_shares"]) == 2 * (1 + bool(java))
    for shares in results["cpu_shares"]:
        percents = shares["percent_by_shard"]
        assert len(percents) == shares["shards"] and min(percents) > 0 and sum(percents) <= 100, report


def test_scale_sets_two_builds_side_by_side_and_says_what_it_cannot_count(disk_path, tmp_path):
    # The harness finds no perf.
    arguments = ["--case", "lone,leaders", "--shards", 1, "--baseline", BINARY]
    report, _, figures = scale(disk_path, *arguments, env={**os.environ, "PATH": str(tmp_path)})
    assert "System calls are not counted: perf: No such file" in report
    for build in ("Millrace", "baseline"):
        assert f"| system calls per record | librdkafka | {build} | not counted |" in report
        assert figures["leaders", "", build, 1, "leaders of the busiest core, to the mean"] == 1


def test_scale_leaves_out_the_times_of_shards_that_share_a_core(disk_path):
    one_core = {min(os.sched_getaffinity(0))}
    arguments = ["--case", "idle,speed", "--shards", 2]
    report, _, figures = scale(disk_path, *arguments, preexec_fn=lambda: os.sched_setaffinity(0, one_core))
    assert {key[0] for key in figures} == {"idle"} and "with 2 shards, rate and latency are left out" in report
    assert ("idle", "librdkafka", "Millrace", 2, "CPU with idle partitions, to none") in figures


@pytest.mark.soak(only=True)
@pytest.mark.skipif(len(os.sched_getaffinity(0)) < 2, reason="one shard must leave a core free")
def test_scale_draws_times_and_says_how_it_gave_a_topic_its_core(disk_path):
    report, _, figures = scale(disk_path, "--case", "neighbour,speed", "--shards", 1)
    assert figures["neighbour", "librdkafka", "Millrace", 2, "p99 on its own core, to the same core"] > 0
    has_pin = subprocess.run([BINARY, "core", "pin", "--help"], capture_output=True).returncode == 0
    assert f"separated by `core {'pin' if has_pin else 'move'} " in report
    assert "█" in report and "rate and latency are left out" not in report


def test_overload_measures_each_load_and_draws_it(tmp_path):
    done = bench("overload", "--no-kafka", "--dir", tmp_path, "--memory", "256MiB", "--partitions", 2, "--loads", 200,
                 "--rounds", 1, "--seconds", 2)
    assert done.returncode == 0, done.stdout + done.stderr
    [(_, figures)] = json.loads((tmp_path / "overload.json").read_text())
    figures = dict(figures)
    assert figures["200 %: accepted batches/s"][0] > 0
    assert figures["200 %: refused fetches"] == [0]
    assert "Millrace" in (tmp_path / "overload-consumer.svg").read_text()


def test_backlog_measures_a_slow_consumer_with_both_batch_sizes(tmp_path):
    done = bench("backlog", "--no-kafka", "--dir", tmp_path, "--memory", "256MiB", "--rounds", 1, "--seconds", 1)
    assert done.returncode == 0, done.stdout + done.stderr
    [(_, figures)] = json.loads((tmp_path / "backlog.json").read_text())
    for size in (16, 950):
        # Each of the eight handlers takes a millisecond for a record.
        assert 0 < dict(figures)[f"batches of {size} KB: records/s"][0] <= 8000


def test_costs_times_each_side_of_a_row_with_both_sizes(tmp_path):
    done = bench("costs", "--no-kafka", "--baseline", BINARY, "--dir", tmp_path, "--memory", "256MiB", "--percent", 1,
                 "--rounds", 1, "--warm-up-rounds", 0, "--row", "backlog,decode-avro")
    assert done.returncode == 0, done.stdout + done.stderr
    rows = json.loads((tmp_path / "costs.json").read_text())["rows"]
    sizes = [("backlog", 300), ("backlog", 3000), ("decode-avro", 500), ("decode-avro", 5000)]
    assert [(row["row"], row["size"]) for row in rows] == sizes
    for row in rows:
        [ours], [baseline] = row["ours"], row["baseline"]
        assert min(ours["CPU ms"], ours["wall ms"], baseline["CPU ms"], baseline["wall ms"]) > 0


@pytest.mark.soak(only=True)
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a loop device and cap it")
def test_volume_caps_the_writes_and_removes_its_device(tmp_path):
    done = bench("volume", "--no-kafka", "--dir", tmp_path, "--memory", "256MiB", "--mb-per-s", 10, "--rounds", 1,
                 "--seconds", 4)
    assert done.returncode == 0, done.stdout + done.stderr
    [(_, figures)] = json.loads((tmp_path / "volume.json").read_text())
    for size in ("16 KB", "1 MB"):
        # The producers offer twice the cap.
        assert 0 < dict(figures)[f"{size}: MB/s"][0] < 15
    assert str(tmp_path) not in pathlib.Path("/proc/mounts").read_text()


@contextlib.contextmanager
def floor(folder, *followers):
    """Yields the process and its address."""
    command = [BENCH, "floor-server", "--dir", folder, *(f"--follower={address}" for address in followers)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process, process.stdout.readline().split()[-1]
        finally:
            process.kill()


def test_a_floor_responds_only_after_its_followers(disk_path):
    with floor(disk_path / "2") as (_, second), floor(disk_path / "3") as (last, third), floor(disk_path / "1", second, third) as (_, leader):
        host, port = leader.split(":")
        with socket.create_connection((host, int(port)), 30) as connection:
            assert produce(connection, b"t", (0, b"x" * 100)) == [0]
            suspend(last)
            with ThreadPoolExecutor() as pool:
                producing = pool.submit(produce, connection, b"t", (0, b"x" * 100))
                is_early = bool(wait([producing], 0.5).done)
                last.send_signal(signal.SIGCONT)
            assert not is_early and producing.result() == [0]
    alone = subprocess.run([BENCH, "floor-server", "--dir", disk_path, "--follower", third], capture_output=True, text=True, timeout=30)
    assert alone.returncode == 1 and f"cannot reach the follower {third}" in alone.stderr


def test_a_comparison_of_running_targets_starts_none(broker, disk_path, tmp_path):
    (tmp_path / "workloads.toml").write_text("""workload = [
        {name = "light", rate = 200, warm_up = 0},
        {name = "read", client = "librdkafka", rate = 0, producers = 0, backlog_mb = 1, backlog_readers = 1, keep_page_cache = true, warm_up = 0},
    ]""")
    with floor(disk_path / "floor") as (_, address):
        command = [BENCH, "compare", "--millrace-at", broker.bootstrap, "--floor-at", address, "--brief-floor", "--cold", "--dir", disk_path,
                   "--file", tmp_path / "workloads.toml", "--variant", "Millrace", "--variant", "Floor",
                   "--rounds", "1", "--warm-up", "0", "--seconds", "4"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=200)
    assert done.returncode == 0 and "FAILED" not in done.stdout, done.stdout + done.stderr
    runs = {path.stem: json.loads(path.read_text()) for path in (disk_path / "runs").glob("*.json")}
    assert set(runs) == {"light-Millrace-1", "light-Floor-1", "read-Millrace-1"}
    # Each of the eight partitions has one batch of 131 records.
    assert runs["read-Millrace-1"]["read_bytes"] == 8 * 131 * 1000
    assert all(run["broker"]["resident"] == 0 for run in runs.values())


def test_a_comparison_refuses_a_running_target_that_is_not_what_it_is_called(broker, tmp_path):
    with floor(tmp_path / "floor") as (_, address):
        for arguments, error in [
            (["--kafka-at", broker.bootstrap], f"--kafka-at: {broker.bootstrap} is Millrace, not Kafka"),
            (["--millrace-at", address], f"--millrace-at: {address} is the floor, not Millrace"),
            (["--millrace-at", broker.bootstrap, "--nodes", "3"], "needs --nodes 1"),
            (["--floor-at", address, "--nodes", "3"], "has 0 followers, and --nodes 3 needs 2"),
            (["--floor-at", f"127.0.0.1:{free_port()}"], "--floor-at: 127.0.0.1"),
        ]:
            done = subprocess.run([BENCH, "compare", "--dir", tmp_path / "report", *arguments], capture_output=True, text=True, timeout=60)
            assert done.returncode == 1 and error in done.stderr, done.stderr
    assert not (tmp_path / "report").exists()
