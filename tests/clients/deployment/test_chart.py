"""What the Helm chart renders and refuses. test_chart_cluster.py runs it."""

import base64
import re
import subprocess

import pytest
import yaml
from chart import CHART, RELEASED_MANIFEST, container_of, helm, objects_in, parent_chart, successor_of_manifest
from chart_pod import FILES, OPEN, OUTSIDE, TLS, USERS, pod_of, render, settings_of, start_fifth_pod
from conftest import BINARY, ROOT, VERSION
from needs import need


@pytest.fixture(scope="module")
def default():
    return render({})


@pytest.fixture(scope="module")
def insecure():
    return render(OPEN)


@pytest.fixture(scope="module")
def secure():
    return render(OUTSIDE | {
        "replicas": 5,
        "journal": {"size": "2Gi"},
        "objectStore": {"url": "s3://logs/shop", "region": "eu-west-1"},
        "prometheus": {"podMonitor": True, "loginSecret": "scraper"},
        "settings": {"log.retention.bytes": 10**12, "auto.create.topics.enable": False, "super.users": "User:$(SERVICE)"},
    })


def test_the_chart_keeps_what_a_cluster_of_the_released_manifest_depends_on():
    need("helm")

    def fixed_parts(manifest):
        objects = objects_in(manifest)
        objects.pop("ConfigMap/millrace-script", None)
        spec = objects.pop("StatefulSet/millrace")["spec"]
        immutable = [spec[field] for field in ("serviceName", "selector", "podManagementPolicy", "volumeClaimTemplates")]
        pod = spec["template"]["spec"]
        secrets = {volume["name"]: volume["secret"] for volume in pod["volumes"] if "secret" in volume}
        return objects, immutable, secrets, pod["securityContext"]

    assert fixed_parts(successor_of_manifest()) == fixed_parts(RELEASED_MANIFEST.read_text())


def test_the_chart_has_the_version_of_the_broker():
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == VERSION


def test_the_documented_values_render():
    examples = re.findall(r"(?s)```yaml\n(.*?)```", (ROOT / "docs/guides/kubernetes.md").read_text())
    assert {"Service/kafka-0", "PodMonitor/kafka"} <= render(yaml.safe_load("".join(examples))).keys()


def test_no_values_need_nothing_on_the_hosts_and_publish_nothing(default):
    assert pod_of(default)["spec"]["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
    assert [found["spec"].get("clusterIP") for found in default.values() if found["kind"] == "Service"] == ["None"]


def test_more_nodes_get_certificates_and_restart_no_pod(default):
    objects = render({"replicas": 5})
    assert pod_of(objects) == pod_of(default)
    keys = [name for name, text in objects["Secret/kafka-nodes"]["data"].items() if b"PRIVATE KEY" in base64.b64decode(text)]
    assert keys == [f"node-{node}.key" for node in range(1, 6)]


@pytest.mark.parametrize("added", [{"MILLRACE_LISTENERS": "SASL_SSL://:9092"}, {"MILLRACE_CONFIG": "/own.properties"}])
def test_a_pod_that_was_secured_by_hand_does_not_start_open(default, tmp_path, added):
    started = start_fifth_pod(tmp_path, default, **added)
    assert started.returncode == 1 and "would override" in started.stderr


def test_the_probes_follow_the_clients_to_tls(insecure, default, secure):
    for objects, scheme in [(insecure, "HTTP"), (default, "HTTPS"), (render(TLS), "HTTPS"), (secure, "HTTPS")]:
        for probe in ("readinessProbe", "livenessProbe"):
            assert container_of(pod_of(objects))[probe]["httpGet"]["scheme"] == scheme


def test_prometheus_logs_in_over_tls(secure):
    endpoints = secure["PodMonitor/kafka"]["spec"]["podMetricsEndpoints"]
    found = [(endpoint["path"], endpoint["scheme"], endpoint["basicAuth"]["password"]["name"]) for endpoint in endpoints]
    assert found == [("/metrics", "https", "scraper"), ("/metrics/partitions", "https", "scraper")]


@pytest.mark.parametrize(("values", "seconds"), [({}, 90), ({"syncTimeoutSeconds": 1800}, 1800)])
def test_pre_stop_leaves_a_minute_of_every_grace_period_for_the_stop(values, seconds):
    pod = pod_of(render(values))
    program, limit, *_, wait = container_of(pod)["lifecycle"]["preStop"]["exec"]["command"]
    assert (program, limit, wait) == ("timeout", f"{seconds}s", f"{seconds - 5}s")
    for owner in (pod["spec"], container_of(pod)["livenessProbe"]):
        assert int(limit.removesuffix("s")) + 60 <= owner["terminationGracePeriodSeconds"]


@pytest.mark.parametrize(("pod", "expected"), [
    ({}, {"node.id": "5", "peers": "1@kafka-0.kafka:9192,2@kafka-1.kafka:9192,3@kafka-2.kafka:9192,5@kafka-4.kafka:9192"}),
    ({}, {"advertised.listeners": "PLAINTEXT://kafka-4.kafka.shop.svc:9092", "broker.rack": "kafka-4"}),
    ({"zone": "east"}, {"broker.rack": "east"}),
    ({"address": "fd00::1"}, {"listeners": "PLAINTEXT://[::]:9092", "cluster.listen": "[::]:9192", "admin.listen": "[::]:9644"}),
])
def test_a_pod_derives_its_settings_from_its_place(insecure, tmp_path, pod, expected):
    assert expected.items() <= settings_of(start_fifth_pod(tmp_path, insecure, **pod)).items()


def test_values_become_settings_that_the_broker_knows(secure, tmp_path):
    settings = settings_of(start_fifth_pod(tmp_path, secure, files=[*FILES, "millrace-tls/tls-combined.pem"]))
    assert settings.items() >= {
        ("advertised.listeners", "SASL_SSL://kafka-4.kafka.shop.svc:9092,OUTSIDE://kafka-4.example.org:9094"),
        ("ssl.keystore.location", f"{tmp_path}/millrace-tls/tls-combined.pem"),
        ("remote.storage.url", "s3://logs/shop"),
        ("remote.storage.credentials.file", "/etc/millrace-keys/store"),
        ("log.retention.bytes", "1000000000000"),
        ("auto.create.topics.enable", "false"),
        ("super.users", "User:admin;User:$(SERVICE)"),
    }
    known = set(re.findall(r"\w[\w.]*", subprocess.check_output([BINARY, "settings"], text=True)))
    assert settings.keys() - known <= {"bootstrap.user", "listeners", "advertised.listeners", "listener.security.protocol.map"}


@pytest.mark.parametrize("missing", FILES)
def test_a_pod_names_the_key_that_a_secret_lacks(secure, tmp_path, missing):
    started = start_fifth_pod(tmp_path, secure, files=set(FILES) - {missing})
    assert (started.returncode, started.stdout) == (1, "")
    assert f"{missing} is missing or empty: add " in started.stderr


@pytest.mark.parametrize("password", [" secret", "secret \n", "secret\r\n", "two\nlines"])
def test_no_cluster_is_founded_with_a_password_that_its_pods_cannot_use(secure, tmp_path, password):
    started = start_fifth_pod(tmp_path, secure, text=password)
    assert (started.returncode, started.stdout) == (1, "") and "remove its outer spaces" in started.stderr


@pytest.mark.parametrize(("values", "message"), [
    ({"replicas": 0}, "replicas"),
    ({"fullnameOverride": "Queue"}, "lower-case letter"),
    ({"fullnameOverride": "q" * 53}, "at most 52 characters"),
    ({"enabled": False}, "condition: millrace.enabled"),
    ({"replicaCount": 3}, "replicaCount"),
    ({"secrets": {"user": "users"}}, "user"),
    ({"data": {"size": "100GB"}}, "size"),
    ({"settings": {"num": {"partitions": 8}}}, "num"),
    ({"settings": {"security.protocol": "SSL"}}, "remove it from settings, and use secrets.tls"),
    ({"settings": {"log.dirs": "/data"}}, "remove it from settings, and use data"),
    ({"env": [{"name": "MILLRACE_SECURITY_PROTOCOL", "value": "SSL"}]}, "remove it from env, and use secrets.tls"),
    ({"env": [{"name": "MILLRACE_CONFIG", "value": "/file"}]}, "remove it from env, and use settings"),
    ({"podLabels": {"app": "other"}}, "remove it from podLabels"),
    ({"renewCA": "issue"}, "first upgrade with renewCA=trust"),
    (OPEN | {"renewCA": "trust", "secrets": {"nodes": "own"}}, "renew the files in the Secret"),
    ({"secrets": {"nodes": "own"}}, "choose who may connect"),
    (USERS | OPEN, "contradicts secrets.users"),
    ({"outside": OUTSIDE["outside"]}, "set secrets.outside or secrets.tls"),
    ({"secrets": {"outside": "public"}}, "set outside.host"),
    ({"secrets": {"users": "users"}}, "set secrets.tls"),
    (OUTSIDE | TLS, "would let anyone"),
    (OUTSIDE | {"settings": {"core.endpoints": True}}, "remove core.endpoints"),
    (USERS | {"outside": {"host": "kafka.example.org"}}, "put {n} in outside.host"),
    (USERS | {"outside": {"host": "example.org", "type": "NodePort", "sourceRanges": ["192.0.2.0/24"]}}, "only a load balancer"),
    (USERS | {"prometheus": {"podMonitor": True}}, "set prometheus.loginSecret"),
    (USERS | {"settings": {"sasl.enabled.mechanisms": "PLAIN"}}, "add it to sasl.enabled.mechanisms"),
])
def test_wrong_values_are_refused(values, message):
    refused = helm("template", "kafka", values=values)
    assert (refused.returncode, refused.stdout) == (1, "") and message in refused.stderr, refused.stderr


def test_a_release_whose_name_is_no_host_name_is_refused():
    assert "use no dot" in helm("template", "kafka.shop", values={}).stderr


def test_a_parent_chart_names_and_disables_this_one(tmp_path):
    parent = parent_chart(tmp_path, {"condition": "millrace.enabled"})

    def rendered(values):
        done = helm("template", "shop", values={"millrace": values, "global": {"domain": "example.org"}}, chart=parent)
        assert done.returncode == 0, done.stderr
        return objects_in(done.stdout)

    assert rendered({"enabled": False}).keys() == {"Service/shop"}
    assert "StatefulSet/shop" in rendered({})
    everything = OUTSIDE | {"schemaRegistry": True, "prometheus": {"podMonitor": True, "loginSecret": "scraper"}}
    objects = rendered(everything | {"enabled": True, "fullnameOverride": "queue"})
    assert objects.pop("Service/shop") and "Service/queue" in objects
    assert not re.findall(r".*\bshop\b.*", yaml.safe_dump(objects))


def test_the_registry_gets_an_address_and_a_service_only_if_it_is_wanted(tmp_path):
    assert "Service/kafka-registry" not in render({})
    objects = render({"schemaRegistry": True})
    assert objects["Service/kafka-registry"]["spec"]["ports"] == [{"name": "registry", "port": 8081}]
    assert settings_of(start_fifth_pod(tmp_path, objects, address="fd00::1"))["registry.listen"] == "[::]:8081"
