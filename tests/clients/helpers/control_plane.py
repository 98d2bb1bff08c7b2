"""Kubernetes without its hosts: the real etcd, API server, controllers and scheduler, on loopback."""

import contextlib
import json
import secrets
import ssl
import subprocess
import urllib.request

from chart import CHART, ZONE, environment_for, helm
from conftest import free_port
from containers import TOOLS
from needs import need
from pki import millrace
from timing import wait

ZONES = ["east", "north", "west"]
HOSTS_COUNT = 6
# No others: that of nodes would evict the pods, because their hosts send no heartbeats.
CONTROLLERS = "statefulset,serviceaccount,garbagecollector,disruption,persistentvolume-binder,pvc-protection"


class ControlPlane:
    def __init__(self, folder, servers):
        self.folder = folder
        self.servers = servers
        self.port = free_port()
        self.url = f"https://127.0.0.1:{self.port}"
        self.token = secrets.token_hex()
        self.kubeconfig = folder / "kubeconfig"
        millrace("cert", "init-ca", cwd=folder).check_returncode()
        millrace("cert", "broker", "127.0.0.1", cwd=folder).check_returncode()
        ca = str(folder / "millrace-clients/ca.pem")
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=ca))
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), https)
        self.kubeconfig.write_text(json.dumps({
            "clusters": [{"name": "test", "cluster": {"server": self.url, "certificate-authority": ca}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }))

    def start(self):
        etcd = f"http://127.0.0.1:{free_port()}"
        self.start_server("etcd", "etcd", f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}",
                          f"--listen-peer-urls=http://127.0.0.1:{free_port()}")
        (self.folder / "tokens").write_text(f"{self.token},test,test,system:masters\n")
        pem = "millrace-clients/broker.pem"
        self.start_server(
            "kubernetes-server", "kube-apiserver", f"--etcd-servers={etcd}", "--bind-address=127.0.0.1", f"--secure-port={self.port}",
            "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.79.0.0/24",
            f"--tls-cert-file={pem}", f"--tls-private-key-file={pem}", "--token-auth-file=tokens", "--authorization-mode=RBAC",
            f"--service-account-key-file={pem}", f"--service-account-signing-key-file={pem}", f"--service-account-issuer={self.url}",
            "--disable-admission-plugins=TaintNodesByCondition", "--feature-gates=PodTopologyLabelsAdmission=true",
        )
        wait("the API server is not ready", self.is_ready, 120)
        common = [f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        self.start_server("kubernetes-server", "kube-controller-manager", *common, f"--controllers={CONTROLLERS}")
        self.start_server("kubernetes-server", "kube-scheduler", *common)
        for number in range(HOSTS_COUNT):
            name = f"host-{number}"
            labels = {"kubernetes.io/hostname": name, ZONE: ZONES[number % len(ZONES)]}
            capacity = {"cpu": "64", "memory": "64Gi", "pods": "100"}
            self.request("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": {"capacity": capacity}})

    def start_server(self, package, name, *arguments):
        program = f"{TOOLS}/{package}/bin/{name}"
        need(program)
        with (self.folder / f"{name}.log").open("w") as log:
            # It ends even if pytest is killed.
            server = subprocess.Popen(["setpriv", "--pdeathsig=KILL", program, *arguments], cwd=self.folder, env={}, stdout=log, stderr=log)
        self.servers.callback(server.wait)
        self.servers.callback(server.kill)

    def is_ready(self):
        try:
            return self.request("GET", "/readyz") == b"ok"
        except OSError:
            return False

    def request(self, method, path, body=None):
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        request = urllib.request.Request(self.url + path, body and json.dumps(body).encode(), headers, method=method)
        with self.opener.open(request, timeout=30) as response:
            return response.read()


@contextlib.contextmanager
def control_plane(folder):
    with contextlib.ExitStack() as servers:
        plane = ControlPlane(folder, servers)
        plane.start()
        yield plane


class Namespace:
    """A new one, which admits only pods that follow the policy `restricted`."""

    def __init__(self, plane):
        self.plane = plane
        self.name = f"test-{secrets.token_hex(4)}"
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        plane.request("POST", "/api/v1/namespaces", {"metadata": {"name": self.name, "labels": labels}})
        wait("the controllers do not run", lambda: self.all("serviceaccounts"), 60)

    def request(self, method, path, body=None, group="api"):
        return json.loads(self.plane.request(method, f"/{group}/v1/namespaces/{self.name}/{path}", body))

    def all(self, kind, group="api"):
        return {found["metadata"]["name"]: found for found in self.request("GET", kind, group=group)["items"]}

    def add_secret(self, name, files):
        self.request("POST", "secrets", {"metadata": {"name": name}, "stringData": files})

    def kubectl(self, *arguments):
        command = [f"{TOOLS}/kubernetes-client/bin/kubectl", "--namespace", self.name, *arguments]
        subprocess.run(command, env=environment_for(self.plane.kubeconfig), check=True, timeout=120)

    def helm(self, *arguments):
        subprocess.run(["helm", "--namespace", self.name, *arguments], env=environment_for(self.plane.kubeconfig), check=True, timeout=120)

    def try_install(self, values, chart=CHART):
        """Installs or upgrades the release `millrace`."""
        return helm("upgrade", "--install", "--reset-values", "--namespace", self.name, "millrace",
                    values=values, kubeconfig=self.plane.kubeconfig, chart=chart)

    def install(self, values, chart=CHART):
        done = self.try_install(values, chart)
        assert done.returncode == 0 and "PodSecurity" not in done.stderr, done.stderr
