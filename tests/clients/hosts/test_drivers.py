"""Brokers and commands on each I/O driver, and on hosts that refuse io_uring or direct I/O."""

import errno
import json
import subprocess

import pytest
from cluster import Load
from commands import completed
from confluent_kafka import Producer
from conftest import BINARY, free_port
from monitoring import get
from needs import need
from refusals import refuse, refuse_direct_io
from transaction_requests import Client, wait


def as_an_emulator():
    refuse("io_uring_setup", errno.ENOSYS)
    refuse("pwritev2", errno.ENOSYS)


HOSTS = {
    "ring": None,
    "docker": lambda: refuse("io_uring_setup", errno.EPERM),
    "emulator": as_an_emulator,
    "page cache": refuse_direct_io,
}


@pytest.mark.parametrize("host", HOSTS)
def test_kills_lose_and_repeat_no_record(disk_path, make_broker, host):
    settings = {"memory": "128MiB", "runtime": "ring" if host == "ring" else "auto"}
    broker = make_broker(settings=settings, data_dir=str(disk_path / "data"), preexec_fn=HOSTS[host])
    topic = Client(broker.bootstrap).create(partitions=2)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "enable.idempotence": True, "batch.num.messages": 20,
                         "reconnect.backoff.max.ms": 200, "log_level": 0})
    # The long records go straight to their segments.
    values = [str(n).ljust(600_000 if n % 1_001 == 0 else 100) for n in range(9_000)]
    errors = []
    for n, value in enumerate(values):
        producer.produce(topic, value, partition=n % 2, on_delivery=lambda error, _: errors.append(error))
        if n % 3_000 == 2_999:
            while len(errors) < n - 2_500:
                producer.poll(0.01)
            broker.kill()
            broker.start()
    assert producer.flush(60) == 0 and not any(errors)
    broker.kill()
    verified = completed("log", "verify", "--data-dir", broker.data_dir, preexec_fn=HOSTS[host])
    assert verified.returncode == 0, verified.stderr

    # The folder needs no particular host.
    broker.process_options = {}
    client = Client(broker.start().bootstrap)
    for partition in (0, 1):
        read = []
        while more := client.read(topic, partition, offset=len(read)).values:
            read += more
        assert read == values[partition::2]
    assert ("shards run on epoll" in broker.log_text()) == (host != "ring")
    assert ("does not support O_DIRECT" in broker.log_text()) == (host == "page cache")


@pytest.mark.parametrize("drivers", ["epoll epoll epoll", "ring epoll glommio"])
def test_three_nodes_fail_over_under_load(make_cluster, drivers):
    cluster = make_cluster(cores=2, start=False)
    for node, driver in zip(cluster.nodes, drivers.split(), strict=True):
        node.settings = node.settings | {"runtime": driver}
    cluster.start_all()
    cluster.create("t")
    load = Load(cluster, "t", producers=1, pause=0.1)
    for node in cluster.nodes:
        node.kill()
        wanted = len(load.acked) + 200
        wait("the others take records", lambda wanted=wanted: len(load.acked) >= wanted)
        node.launch().wait_ready()
        cluster.wait_in_sync("t")
        assert f'driver="{node.settings["runtime"]}"' in node.log_text()
    assert load.finish() >= 600


@pytest.mark.parametrize("call", [None, "io_uring_setup", "io_uring_register", "io_uring_enter"])
def test_log_doctor_console_and_metrics_name_the_driver(make_broker, tmp_path, call):
    if call != "io_uring_setup":
        need("io_uring")
    host = {"preexec_fn": call and (lambda: refuse(call))}
    driver = "epoll" if call else "ring"
    port = free_port()
    broker = make_broker(settings={"admin.listen": f"127.0.0.1:{port}"}, **host)
    assert f'millrace_io_driver_info{{driver="{driver}"}} 1' in get(port, "/metrics")[1]
    [node] = wait("the console responds", lambda: json.loads(get(port, "/console/cores")[1])["nodes"])
    assert node["io_driver"] == driver
    doctor = completed("doctor", "--data-dir", tmp_path, **host)
    assert doctor.returncode == 0, doctor.stdout
    for text in (broker.log_text(), doctor.stdout, node.get("io_driver_advice", "")):
        assert (f"{call} is refused" in text and "seccomp profile" in text) == bool(call), text


@pytest.mark.runs("millrace-bench")
def test_the_harness_runs_without_io_uring(disk_path, tmp_path):
    # A busy machine may never get beyond the warm-up of a standard workload.
    workloads = tmp_path / "workloads.toml"
    workloads.write_text('workload = [{name = "light", rate = 200, warm_up = 0}]')
    command = [BINARY.with_name("millrace-bench"), "compare", "--no-kafka", "--brief-floor", "--cold", "--dir", disk_path, "--file", workloads,
               "--variant", "Millrace", "--memory", "128MiB", "--rounds", "1", "--warm-up", "0", "--seconds", "1"]
    subprocess.run(command, check=True, preexec_fn=HOSTS["docker"])
    assert "plain system calls" in (disk_path / "report.md").read_text()
    assert json.loads((disk_path / "runs/light-Millrace-1.json").read_text())["produce"]["count"] > 0
