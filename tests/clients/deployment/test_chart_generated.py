"""Which releases of the chart get generated logins. A small server stands in for the objects that Helm looks up."""

import contextlib
import http.server
import json
import threading

import pytest
from chart import container_of, helm, objects_in
from chart_pod import OPEN, USERS, pod_of, render

KINDS = {"v1": ["Secret", "PersistentVolumeClaim", "ConfigMap", "Service"], "apps/v1": ["StatefulSet"], "policy/v1": ["PodDisruptionBudget"]}
VOLUME = {"PersistentVolumeClaim/data-kafka-0": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data-kafka-0"}}}


def prefix(version):
    return f"/apis/{version}" if "/" in version else f"/api/{version}"


@contextlib.contextmanager
def api_server(objects):
    groups = [{"name": version.split("/")[0], "versions": [{"groupVersion": version, "version": "v1"}]} for version in KINDS if "/" in version]
    pages = {"/version": {"major": "1", "minor": "34", "gitVersion": "v1.34.0"}, "/api": {"versions": ["v1"]}, "/apis": {"groups": groups}}
    for version, kinds in KINDS.items():
        resources = [{"name": f"{kind.lower()}s", "kind": kind, "namespaced": True, "verbs": ["get"]} for kind in kinds]
        pages[prefix(version)] = {"groupVersion": version, "resources": resources}
    for found in objects.values():
        owner = {"labels": {"app.kubernetes.io/managed-by": "Helm"},
                 "annotations": {"meta.helm.sh/release-name": "kafka", "meta.helm.sh/release-namespace": "shop"}}
        path = f"{prefix(found['apiVersion'])}/namespaces/shop/{found['kind'].lower()}s/{found['metadata']['name']}"
        pages[path] = found | {"metadata": found["metadata"] | owner}

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            page = pages.get(self.path.partition("?")[0])
            self.send_response(200 if page else 404)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(page or {"apiVersion": "v1", "kind": "Status", "reason": "NotFound", "code": 404}).encode())

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


@pytest.fixture
def render_over(tmp_path):
    def render_over(objects, values):
        with api_server(objects) as url:
            return helm("template", "--namespace=shop", "--dry-run=server", "--disable-openapi-validation", f"--kube-apiserver={url}",
                        "kafka", values=values, kubeconfig=tmp_path / "kubeconfig")

    return render_over


def protocol(done):
    assert done.returncode == 0, done.stderr
    return next(entry["value"] for entry in container_of(pod_of(objects_in(done.stdout)))["env"] if entry["name"] == "PROTOCOL")


def generated(objects):
    return {name: found["data"] for name, found in objects.items() if "-generated-" in name}


def test_a_new_release_keeps_its_passwords_and_its_certificate(render_over):
    first = render_over({}, {})
    assert protocol(first) == "SASL_SSL"
    installed = objects_in(first.stdout)
    assert len(generated(installed)) == 3 and generated(installed) != generated(render({}))
    uninstalled = {name: found for name, found in installed.items() if found["kind"] == "Secret"}
    for before in (installed, uninstalled):
        again = render_over(before | VOLUME, {})
        assert protocol(again) == "SASL_SSL" and generated(objects_in(again.stdout)) == generated(installed)


def test_a_cluster_without_logins_stays_so_and_is_told_how_to_get_them(render_over):
    assert protocol(render_over(render(OPEN), {})) == protocol(render_over(VOLUME, {})) == "PLAINTEXT"
    assert protocol(render_over(VOLUME, {"secrets": {"tls": "tls"}})) == "SSL"
    assert "would not know a new password" in render_over(VOLUME, {"logins": True}).stderr


def test_forgotten_secrets_are_not_replaced_by_generated_ones(render_over):
    assert "would change that to PLAINTEXT" in render_over(render(USERS) | VOLUME, {}).stderr


def test_prometheus_gets_the_generated_login():
    objects = render({"prometheus": {"podMonitor": True}})
    for endpoint in objects["PodMonitor/kafka"]["spec"]["podMetricsEndpoints"]:
        password, ca = endpoint["basicAuth"]["password"], endpoint["tlsConfig"]["ca"]["secret"]
        assert objects[f"Secret/{password['name']}"]["data"][password["key"]] == objects["Secret/kafka-generated-users"]["data"]["prometheus"]
        assert ca["key"] in objects[f"Secret/{ca['name']}"]["data"]
