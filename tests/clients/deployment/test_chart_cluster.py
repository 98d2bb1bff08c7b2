"""The chart in a real control plane, with pods in Podman. kubelet.py says what is not real."""

import base64
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import shutil
import ssl
import subprocess
import threading
import time
import urllib.error

import pytest
from chart import CHART, RELEASED_MANIFEST, parent_chart, released_chart, successor_of_manifest, tls_files
from confluent_kafka import Producer
from control_plane import ZONES, Namespace, control_plane
from kubelet import Kubelet
from pki import millrace, properties

pytestmark = [pytest.mark.containers, pytest.mark.alone, pytest.mark.timeout(600)]

# With what a shell, a properties file or MILLRACE_BOOTSTRAP_USER could take for syntax.
PASSWORDS = {"admin": "a\\b $HOME `c` #d:'e\"\n", "alice": "secret"}
SECURE = {"secrets": {"tls": "tls", "users": "users"}, "outside": {"type": "NodePort", "host": "127.0.0.1"}}
RECORDS = [f"{number:01000}" for number in range(3000)]


@pytest.fixture(scope="module")
def plane(podman_of_module, tmp_path_factory):
    """In Podman's network."""
    with control_plane(tmp_path_factory.mktemp("plane")) as plane:
        yield plane


@pytest.fixture
def namespace(plane):
    namespace = Namespace(plane)
    yield namespace
    # All namespaces share the node ports.
    namespace.request("DELETE", "services")


@pytest.fixture
def kubelet(namespace, podman):
    return Kubelet(namespace, podman)


@pytest.fixture
def admin(podman):
    def run(command, lines=()):
        stdin = "".join(f"{line}\n" for line in lines)
        return podman("exec", "--interactive", "millrace-0", "/chart/pod.sh", "admin", *command.split(), stdin=stdin)

    return run


@pytest.fixture
def alice(namespace, tmp_path):
    """Makes the Secrets of `SECURE`, and returns the settings of a client outside."""
    namespace.add_secret("tls", tls_files(tmp_path, f"*.millrace.{namespace.name}.svc", "127.0.0.1"))
    ca = tmp_path / "millrace-clients/ca.pem"
    namespace.add_secret("users", PASSWORDS)
    return {"bootstrap.servers": "127.0.0.1:30940", "security.protocol": "SASL_SSL", "ssl.ca.location": str(ca),
            "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "alice", "sasl.password": PASSWORDS["alice"]}


@contextlib.contextmanager
def producing(settings, topic):
    """Yields the values that have been acknowledged so far. None may fail."""
    acknowledged = []
    should_stop = threading.Event()

    def on_delivery(error, message):
        assert error is None
        acknowledged.append(message.value().decode())

    def produce():
        producer = Producer(settings | {"enable.idempotence": True, "log_level": 0})
        numbers = itertools.count()
        while not should_stop.wait(0.005):
            producer.produce(topic, str(next(numbers)), on_delivery=on_delivery)
            producer.poll(0)
        assert producer.flush(90) == 0

    with concurrent.futures.ThreadPoolExecutor() as pool:
        produced = pool.submit(produce)
        try:
            yield acknowledged
        finally:
            should_stop.set()
        produced.result()


def addresses(kubelet):
    return {container.address for container in kubelet.running.values()}


def nodes(admin):
    """Those of a cluster that survives the loss of any one."""
    return json.loads(admin("cluster status --strict --output json"))["nodes"]


def change_protocol(namespace, kubelet, values):
    namespace.kubectl("delete", "statefulset", "millrace")
    kubelet.run_until("the pod does not stop", lambda: not namespace.all("pods"))
    namespace.install(values)
    kubelet.roll_out()


def may_evict(namespace, pod):
    try:
        namespace.request("POST", f"pods/{pod}/eviction?dryRun=All", {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
    except urllib.error.HTTPError as error:
        assert error.code == 429
        return False
    return True


def test_no_values_give_three_safe_nodes_that_restart_only_when_all_are_in_sync(namespace, kubelet, admin):
    namespace.install({})
    kubelet.roll_out()
    admin("topic create orders")
    assert len(nodes(admin)) == 3
    kubelet.run_until("no pod may be evicted", lambda: may_evict(namespace, "millrace-1"))

    admin("config set broker default leader.replication.throttled.rate=1000")
    kubelet.held.add("millrace-2")
    namespace.install({"settings": {"num.partitions": 2}})
    kubelet.run_until("the last pod does not stop", lambda: "millrace-2" not in kubelet.running)
    admin("produce orders", RECORDS * 10)
    kubelet.held.clear()
    kubelet.run_until("the last pod does not start", lambda: "millrace-2" in kubelet.running)
    kubelet.run_until("it does not serve", lambda: kubelet.passes(kubelet.running["millrace-2"], "readinessProbe"))
    kubelet.probe(kubelet.running["millrace-2"])
    # The controller would act within milliseconds.
    time.sleep(3)
    assert "1 under-replicated" in admin("cluster status")
    assert "deletionTimestamp" not in namespace.all("pods")["millrace-1"]["metadata"]
    assert not may_evict(namespace, "millrace-1")

    admin("config unset broker default leader.replication.throttled.rate")
    kubelet.roll_out()
    assert admin("consume orders").split() == RECORDS * 10


def test_a_secure_cluster_keeps_every_acknowledged_record_through_an_upgrade(namespace, kubelet, admin, alice, tmp_path):
    values = SECURE | {"journal": {"size": "1Gi"}, "requireEvenZones": True, "uid": 1000670000}
    namespace.install(values)
    kubelet.roll_out()
    assert sorted(node["rack"] for node in nodes(admin)) == ZONES
    assert kubelet.podman("exec", "millrace-0", "readlink", "/var/lib/millrace/journal").startswith("/var/lib/millrace-journal")
    assert kubelet.running["millrace-0"].status_of("/metrics", "metrics", "HTTPS") == 401
    admin("topic create orders --partitions 6")
    consume = ["consume", "orders", "--command-config", properties(tmp_path / "alice", alice)]
    assert millrace(*consume).returncode == 1
    admin("acl add --user alice --topic orders --operation read,write")

    before = addresses(kubelet)
    with producing(alice, "orders") as acknowledged:
        kubelet.run_until("nothing is acknowledged", lambda: acknowledged)
        namespace.install(values | {"seccompProfile": "millrace.json"})
        kubelet.roll_out()
    assert not before & addresses(kubelet)
    assert sorted(millrace(*consume).stdout.split()) == sorted(acknowledged)


def test_a_running_cluster_gets_a_public_certificate_for_outside_clients(namespace, kubelet, admin, alice, tmp_path):
    values = SECURE | {"schemaRegistry": True}
    namespace.install(values)
    kubelet.roll_out()
    admin("topic create orders --partitions 3")
    admin("produce orders", RECORDS)
    admin("acl add --user alice --topic orders --operation read")
    public = tls_files(tmp_path / "public", "127.0.0.1")
    namespace.add_secret("public", {name: public[name] for name in ("tls.key", "tls.crt")})
    namespace.install(values | {"secrets": SECURE["secrets"] | {"outside": "public"}})
    kubelet.roll_out()
    client = properties(tmp_path / "alice", alice | {"ssl.ca.location": tmp_path / "public/millrace-clients/ca.pem"})
    assert sorted(millrace("consume", "orders", "--command-config", client).stdout.split()) == RECORDS

    login = base64.b64encode(f"admin:{PASSWORDS['admin'].strip()}".encode()).decode()
    inside = ssl.create_default_context(cafile=alice["ssl.ca.location"])
    inside.check_hostname = False
    for container in kubelet.running.values():
        with contextlib.closing(http.client.HTTPSConnection(container.address, container.port("registry"), context=inside)) as registry:
            headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
            registry.request("POST", f"/subjects/{container.name}/versions", json.dumps({"schema": '"string"'}), headers)
            assert json.load(registry.getresponse())["id"] == 1


def test_a_fourth_node_joins_and_scaling_down_without_a_drain_loses_nothing(namespace, kubelet, admin):
    def scale(replicas):
        namespace.install({"replicas": replicas})
        kubelet.roll_out()

    scale(3)
    founders = addresses(kubelet)
    scale(4)
    assert len(nodes(admin)) == 4
    for topic, replicas in [("single", "4"), ("replicated", "4,1,2")]:
        admin(f"topic create {topic}")
        admin(f"cluster reassign {topic}-0 --to {replicas}")
        admin(f"produce {topic}", RECORDS)

    scale(3)
    admin("produce replicated", ["later"])
    assert admin("consume replicated").split() == [*RECORDS, "later"]
    scale(4)
    assert admin("consume single").split() == RECORDS

    admin("cluster drain 4")
    scale(3)
    admin("cluster remove-node 4")
    namespace.kubectl("delete", "pvc", "data-millrace-3")
    admin("cluster wait --timeout 30s")
    scale(4)
    assert admin("consume single").split() == RECORDS
    assert founders < addresses(kubelet), "scaling has restarted a pod"


def test_five_nodes_that_are_scaled_down_below_their_quorum_come_back(namespace, kubelet, admin):
    namespace.install({"replicas": 5})
    kubelet.roll_out()
    admin("topic create orders --partitions 10")
    admin("produce orders", RECORDS)
    before = addresses(kubelet)
    kubelet.runs_pre_stop = False
    namespace.install({"replicas": 1})
    kubelet.run_until("the first pod does not restart alone", lambda: kubelet.running and not before & addresses(kubelet))
    namespace.install({"replicas": 5})
    kubelet.roll_out()
    assert sorted(admin("consume orders").split()) == RECORDS


def test_volumes_grow_without_a_restart(namespace, kubelet, admin):
    storage_class = {"metadata": {"name": namespace.name}, "provisioner": "kubernetes.io/no-provisioner", "allowVolumeExpansion": True}
    namespace.plane.request("POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class)
    namespace.install({"data": {"size": "1Gi", "storageClass": namespace.name}})
    kubelet.roll_out()
    before = addresses(kubelet)
    larger = {"data": {"size": "2Gi", "storageClass": namespace.name}}
    assert "Forbidden" in namespace.try_install(larger).stderr

    for number in range(3):
        namespace.kubectl("patch", "pvc", f"data-millrace-{number}", "-p", '{"spec":{"resources":{"requests":{"storage":"2Gi"}}}}')
    namespace.kubectl("delete", "statefulset", "millrace", "--cascade=orphan")
    namespace.install(larger | {"replicas": 4})
    kubelet.roll_out()
    assert before < addresses(kubelet) and len(nodes(admin)) == 4
    claims = namespace.all("persistentvolumeclaims").values()
    assert [claim["spec"]["resources"]["requests"]["storage"] for claim in claims] == ["2Gi"] * 4


def test_one_open_node_gets_tls_and_logins_and_grows_to_five(namespace, kubelet, admin, alice):
    namespace.install({"replicas": 1, "logins": False})
    kubelet.roll_out()
    admin("topic create orders")
    admin("produce orders", RECORDS)
    change_protocol(namespace, kubelet, {"secrets": {"tls": "tls"}, "replicas": 1})
    admin("user add admin", PASSWORDS["admin"].splitlines())
    change_protocol(namespace, kubelet, SECURE | {"replicas": 1})
    namespace.install(SECURE | {"replicas": 5})
    kubelet.roll_out()
    admin("topic set-replicas orders --replicas 3")
    assert len(nodes(admin)) == 5
    assert admin("consume orders").split() == RECORDS


def test_a_restart_goes_through_after_the_certificate_has_got_a_new_ca(namespace, kubelet, admin, tmp_path):
    namespace.add_secret("tls", tls_files(tmp_path / "first", f"*.millrace.{namespace.name}.svc"))
    namespace.install({"secrets": {"tls": "tls"}})
    kubelet.roll_out()
    renewed = tls_files(tmp_path / "second", f"*.millrace.{namespace.name}.svc")
    namespace.request("PATCH", "secrets/tls", {"stringData": renewed})
    kubelet.update_files()
    before = addresses(kubelet)
    namespace.kubectl("rollout", "restart", "statefulset/millrace")
    kubelet.roll_out()
    assert len(nodes(admin)) == 3 and not before & addresses(kubelet)


def test_the_nodes_get_a_new_ca_and_accept_each_other_at_every_step(namespace, kubelet, admin, tmp_path):
    def files():
        return {name: base64.b64decode(text).decode() for name, text in namespace.all("secrets")["millrace-nodes"]["data"].items()}

    def accepts(verifier, holder):
        (tmp_path / "ca.pem").write_text(verifier["ca.pem"])
        verify = ["openssl", "verify", "-CAfile", tmp_path / "ca.pem"]
        return subprocess.run(verify, input=holder["node-1.pem"], text=True, check=False).returncode == 0

    namespace.install({})
    kubelet.roll_out()
    admin("topic create orders --partitions 3")
    first = files()
    for step in ("trust", "issue", ""):
        before = files()
        namespace.install({"renewCA": step})
        after = files()
        namespace.install({"renewCA": step})
        assert before != after == files()
        assert accepts(before, after) and accepts(after, before)
        # Only the new pod has the new files, and it needs new connections.
        address = kubelet.running["millrace-2"].address
        namespace.kubectl("delete", "pod", "millrace-2", "--wait=false")
        kubelet.run_until("the pod is not replaced", lambda address=address: address not in addresses(kubelet))
        kubelet.run_until("it is not ready", lambda: "millrace-2" in kubelet.running and kubelet.running["millrace-2"].has_started)
        kubelet.update_files()
        admin("produce orders", RECORDS)
    assert not accepts(files(), first)
    assert len(nodes(admin)) == 3 and sorted(admin("consume orders").split()) == sorted(RECORDS * 3)


def test_a_ca_is_renewed_after_it_has_expired(namespace, kubelet, admin, tmp_path):
    template = shutil.copytree(CHART, tmp_path / "expired") / "templates/certificates.yaml"
    template.write_text(template.read_text().replace("$days := 3650", "$days := 0"))
    namespace.install({}, tmp_path / "expired")
    kubelet.held = {"millrace-1", "millrace-2"}
    assert "the cluster needs another CA" in kubelet.refusal_of("millrace-0")
    for step in ("trust", "issue"):
        namespace.install({"renewCA": step})
    # A kubelet would restart the container.
    namespace.kubectl("delete", "pod", "millrace-0", "--wait=false")
    kubelet.held.clear()
    kubelet.roll_out()
    assert len(nodes(admin)) == 3


def test_no_rollback_turns_logins_off_until_an_operator_consents(namespace, kubelet, admin, alice, tmp_path):
    namespace.install({"replicas": 1}, released_chart(tmp_path / "released"))
    namespace.install({"replicas": 1})
    kubelet.roll_out()
    admin("topic create orders")
    admin("produce orders", ["private"])
    admin("user add admin", PASSWORDS["admin"].splitlines())
    change_protocol(namespace, kubelet, SECURE | {"replicas": 1})
    for revision in ("1", "2"):
        namespace.helm("rollback", "millrace", revision)
        assert "this volume requires logins" in kubelet.refusal_of("millrace-0")
    namespace.helm("rollback", "millrace", "3")
    kubelet.roll_out()
    assert admin("consume orders") == "private"

    namespace.kubectl("create", "configmap", "millrace-logins-off", "--from-literal=confirm=yes")
    change_protocol(namespace, kubelet, {"replicas": 1})
    assert kubelet.podman("exec", "millrace-0", "millrace", "consume", "orders") == "private"


def test_a_new_installation_does_not_open_the_volumes_of_the_last_release(namespace, kubelet, admin, alice, tmp_path):
    namespace.install(SECURE | {"replicas": 1}, released_chart(tmp_path / "released"))
    kubelet.roll_out()
    # The script of preStop goes with the release.
    kubelet.runs_pre_stop = False
    namespace.helm("uninstall", "millrace")
    namespace.install({"replicas": 1})
    assert "this volume requires logins" in kubelet.refusal_of("millrace-0")


def test_the_output_of_helm_template_applies_over_the_released_manifest(namespace, kubelet, admin, tmp_path):
    millrace("cluster", "init-ca", cwd=tmp_path).check_returncode()
    for node in (1, 2, 3):
        millrace("cluster", "issue", "--node-id", node, cwd=tmp_path).check_returncode()
    namespace.add_secret("millrace-nodes", {path.name: path.read_text() for path in tmp_path.glob("millrace-ca/*") if path.name != "ca.key"})
    namespace.kubectl("apply", "--filename", RELEASED_MANIFEST)
    kubelet.roll_out()
    kubelet.podman("exec", "millrace-0", "sh", "-c", "millrace topic create orders && echo kept | millrace produce orders")
    (tmp_path / "rendered.yaml").write_text(successor_of_manifest())
    namespace.kubectl("apply", "--filename", tmp_path / "rendered.yaml")
    kubelet.roll_out()
    assert admin("consume orders") == "kept"


def test_upgrades_keep_the_certificates_and_issue_only_what_is_missing(namespace):
    def files_with(replicas):
        namespace.install({"replicas": replicas})
        secrets = namespace.all("secrets")
        return secrets["millrace-nodes"]["data"] | secrets["millrace-ca"]["data"]

    of_three = files_with(3)
    of_four = files_with(4)
    assert of_three.items() < of_four.items()
    assert files_with(3) == of_four
    namespace.kubectl("delete", "secret", "millrace-ca")
    assert "restore that, or set secrets.nodes=millrace-nodes" in namespace.try_install({}).stderr
    namespace.install({"secrets": {"nodes": "millrace-nodes"}})
    assert namespace.all("secrets")["millrace-nodes"]["data"].items() < of_four.items()


def test_an_upgrade_from_the_last_release_keeps_all_names_and_refuses_another(namespace, tmp_path):
    def identities():
        kinds = [namespace.all("services"), namespace.all("statefulsets", "apis/apps"), namespace.all("poddisruptionbudgets", "apis/policy")]
        return [(name, found["metadata"]["uid"], found["spec"]["selector"]) for kind in kinds for name, found in kind.items()]

    namespace.install({}, released_chart(tmp_path / "released"))
    before = identities()
    for _ in ("from the last release", "from this one"):
        assert "set fullnameOverride=millrace" in namespace.try_install({"fullnameOverride": "queue"}).stderr
        namespace.install({})
        assert identities() == before


def test_the_values_of_the_last_release_can_be_reused(namespace, tmp_path):
    def pod():
        return namespace.all("statefulsets", "apis/apps")["millrace"]["spec"]["template"]

    namespace.install({}, released_chart(tmp_path / "released"))
    namespace.helm("upgrade", "--reuse-values", "millrace", CHART)
    reused = pod()
    namespace.install({})
    assert pod() == reused


def test_a_parent_chart_can_add_a_second_cluster(namespace, tmp_path):
    parent = parent_chart(tmp_path, {"alias": "orders"}, {"alias": "logs", "condition": "logs.enabled"})
    for is_enabled in (False, True):
        namespace.install({"orders": {"fullnameOverride": "orders"}, "logs": {"fullnameOverride": "logs", "enabled": is_enabled}}, parent)
    assert namespace.all("statefulsets", "apis/apps").keys() == {"orders", "logs"}
    assert "set fullnameOverride=orders" in namespace.try_install({"logs": {"fullnameOverride": "logs"}}, parent).stderr


@pytest.mark.parametrize(("values", "message"), [({}, "would change that to PLAINTEXT"), (SECURE | {"replicas": 0}, "replicas")])
def test_a_refused_upgrade_changes_nothing(namespace, values, message):
    def state():
        return namespace.all("secrets"), namespace.all("services"), namespace.all("statefulsets", "apis/apps")["millrace"]["spec"]

    namespace.install(SECURE | {"outside": {"host": "kafka-{n}.example.org", "sourceRanges": ["192.0.2.0/24"]}})
    before = state()
    refused = namespace.try_install(values)
    assert refused.returncode == 1 and message in refused.stderr
    assert state() == before
