"""Background work that makes no progress shows in a metric and the log, and holds up nothing else."""

import re
import subprocess
import time
import urllib.request

from compacted import PROMPT, WHOLE_LOG, latest, versions, wait_for, write
from confluent_kafka import Producer
from conftest import BINARY, free_port


def stalled(port, kind):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=20) as response:
        text = response.read().decode()
    return float(re.search(rf'^millrace_stalled_tasks{{kind="{kind}"}} (\S+)$', text, re.MULTILINE).group(1))


def run(served, *words):
    command = [BINARY, *map(str, words), "--bootstrap", served.bootstrap]
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr


def test_a_throttle_holds_back_only_the_listed_replicas(make_cluster):
    cluster = make_cluster(settings={"replica.lag.time.max.ms": 1_000}, start=False)
    ports = [free_port() for _ in cluster.nodes]
    for node, port in zip(cluster.nodes, ports, strict=True):
        node.settings = {**node.settings, "admin.listen": f"127.0.0.1:{port}"}
    cluster.start_all()
    cluster.create("listed", 1, **{"leader.replication.throttled.replicas": "0:1,0:2,0:3"})
    cluster.create("other", 1)
    for node in cluster.nodes:
        run(cluster, "config", "set", "broker", node.number, "leader.replication.throttled.rate=1")
    lagging = cluster.node(3)
    lagging.kill()
    for topic in ("listed", "other"):
        write(cluster, topic, versions(200))
    lagging.launch().wait_ready()

    cluster.wait_in_sync("other")
    cluster.wait("a stalled follower", lambda: sum(stalled(port, "catch_up") for port in ports) == 1, 40)
    assert any("has come no closer to its leader" in node.log_text() for node in cluster.nodes)
    assert lagging.number not in cluster.partitions("listed")[0].isrs

    run(cluster, "config", "set", "topic", "listed", "leader.replication.throttled.replicas=1:1")
    cluster.wait_in_sync("listed")
    cluster.wait("no stalled follower", lambda: not any(stalled(port, "catch_up") for port in ports))


def test_compaction_and_retention_that_make_no_progress_are_counted(make_broker):
    port = free_port()
    settings = {**PROMPT, "cores": 1, "replica.lag.time.max.ms": 100, "admin.listen": f"127.0.0.1:{port}"}
    broker = make_broker(settings={**settings, "log.cleaner.enable": "false"})

    def wait(kind, count):
        until = time.monotonic() + 30
        while stalled(port, kind) != count:
            assert time.monotonic() < until, f"{kind} is not {count}\n{broker.log_text()}"
            time.sleep(0.1)

    for topic in ("table", "future"):
        run(broker, "topic", "create", topic, "--partitions", 1)
    run(broker, "config", "set", "topic", "table", "cleanup.policy=compact", *(f"{k}={v}" for k, v in WHOLE_LOG.items()))
    run(broker, "config", "set", "topic", "future", "message.timestamp.after.max.ms=7d")
    written = write(broker, "table", versions(200))
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    producer.produce("future", b"tomorrow", timestamp=int(time.time() + 86_400) * 1_000)
    assert producer.flush(30) == 0
    wait("retention", 1)

    broker.stop()
    broker.settings.update({"log.cleaner.enable": "true", "disk.free.bytes.min": 1 << 60})
    broker.start()
    wait("compaction", 1)
    assert re.search("makes no progress.*the disk has no room", broker.log_text())

    run(broker, "config", "set", "topic", "future", "retention.ms=-1")
    wait("retention", 0)
    broker.stop()
    del broker.settings["disk.free.bytes.min"]
    wait_for(broker.start(), "table", latest(written))
