"""Clusters without settings for their safety."""

import json
import re
import subprocess
import urllib.request

import pytest
from cluster import Load
from confluent_kafka.admin import ConfigResource, ResourceType
from conftest import BINARY, free_port

UNSET = {"default.replication.factor": None, "min.insync.replicas": None, "offsets.topic.num.partitions": 3}


def min_insync(cluster, topic):
    admin = cluster.admin()
    (described,) = admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)]).values()
    return int(described.result(20)["min.insync.replicas"].value)


@pytest.mark.parametrize(("nodes", "given", "expected"), [(3, None, (3, 2)), (3, 1, (1, 1)), (2, None, (1, 1))])
def test_three_nodes_have_safe_defaults_unless_values_are_given(make_cluster, nodes, given, expected):
    cluster = make_cluster(count=nodes, settings=UNSET | {"default.replication.factor": given, "min.insync.replicas": given})
    cluster.create("t", 1, -1)
    assert (len(cluster.partitions("t")[0].replicas), min_insync(cluster, "t")) == expected
    cluster.create("single", replicas=1)
    load = Load(cluster, "single")
    cluster.wait("a topic with one replica takes records", lambda: load.acked)
    load.finish()


def test_status_console_and_metrics_agree_and_the_remedy_works(make_cluster):
    cluster = make_cluster(settings=UNSET, racks=True, start=False)
    admin = f"127.0.0.1:{free_port()}"
    cluster.node(1).settings["admin.listen"] = admin
    cluster.start_all()

    def run(command):
        words = [BINARY, *command.split(), "--bootstrap", f"127.0.0.1:{cluster.node(1).port}"]
        return subprocess.run(words, capture_output=True, text=True, timeout=60, check=False)

    def get(path):
        with urllib.request.urlopen(f"http://{admin}/{path}", timeout=20) as response:
            return response.read().decode()

    def expect(is_safe):
        cluster.wait("the verdict", lambda: run("cluster status --strict").returncode == (0 if is_safe else 3))
        status = run("cluster status --output json")
        survives = json.loads(status.stdout)["survives"]
        assert (status.returncode, survives["any_node"], survives["any_rack"]) == (0, is_safe, is_safe)
        assert json.loads(get("console/overview"))["survives"] == survives | {"hidden_obstacles": 0}
        assert [float(value) for value in re.findall(r"survives_loss\{.*\} (.+)", get("metrics"))] == [is_safe] * 2

    expect(is_safe=True)
    cluster.create("single", 1, 1)
    expect(is_safe=False)
    (remedy,) = re.findall("run `millrace (.*)`", run("cluster status").stdout)
    assert run(remedy).returncode == 0
    expect(is_safe=True)
