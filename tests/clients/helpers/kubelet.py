"""Stands in for the kubelets, the volumes' provisioner and the node ports of one namespace.

It runs the pods that the real controllers make with Podman, each at a new address, and reports what
their probes say. It acts only while a test calls `step` or `run_until`."""

import base64
import dataclasses
import http.client
import ipaddress
import itertools
import json
import os
import ssl

from chart import command_of, container_of, variables_of
from conftest import ROOT
from containers import NETWORK, SUBNET
from timing import wait

# The first one is the gateway's.
ADDRESSES = itertools.cycle(map(str, list(ipaddress.ip_network(SUBNET).hosts())[1:]))
PROFILES = {"millrace.json": ROOT / "scripts/container/seccomp.json"}


@dataclasses.dataclass
class Container:
    name: str
    spec: dict
    address: str
    has_started: bool = False
    has_ended: bool = False

    def port(self, name):
        return next(port["containerPort"] for port in self.spec["ports"] if port["name"] == name)

    def status_of(self, path, port, scheme):
        if scheme == "HTTPS":
            # A kubelet does not verify the certificate either.
            connection = http.client.HTTPSConnection(self.address, self.port(port), timeout=5, context=ssl._create_unverified_context())
        else:
            connection = http.client.HTTPConnection(self.address, self.port(port), timeout=5)
        try:
            connection.request("GET", path)
            return connection.getresponse().status
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()


class Kubelet:
    def __init__(self, namespace, podman):
        self.namespace = namespace
        self.podman = podman
        self.folder = podman.folder / namespace.name
        self.running = {}
        # The names of pods that must not start yet.
        self.held = set()
        # A test turns it off where it could only time out.
        self.runs_pre_stop = True
        # The logs of the containers that have ended by themselves. It is None unless a test expects any.
        self.refusals = None

    def run_until(self, what, holds, timeout=150):
        def holds_after_step():
            self.step()
            return holds()

        wait(what, holds_after_step, timeout)

    def roll_out(self):
        self.run_until("the pods are not all current and ready", self.is_rolled_out)

    def refusal_of(self, name):
        """Waits until this pod's container ends by itself, and returns its log."""
        self.refusals = {}
        self.run_until(f"{name} does not end", lambda: name in self.refusals)
        log = self.refusals[name]
        self.refusals = None
        return log

    def is_rolled_out(self):
        [found] = self.namespace.all("statefulsets", "apis/apps").values()
        status = found["status"]
        counts = {status.get(count) for count in ("replicas", "readyReplicas", "updatedReplicas")}
        return status.get("observedGeneration") == found["metadata"]["generation"] and counts == {found["spec"]["replicas"]}

    def step(self):
        self.provide_volumes()
        for name, pod in self.namespace.all("pods").items():
            if "deletionTimestamp" in pod["metadata"]:
                self.stop(name, pod)
            elif "nodeName" in pod["spec"] and name not in self.running and name not in self.held:
                self.start(name, pod)
        for container in self.running.values():
            if not container.has_ended:
                self.probe(container)

    def provide_volumes(self):
        for name, claim in self.namespace.all("persistentvolumeclaims").items():
            uid = claim["metadata"]["uid"]
            if (self.folder / uid).exists():
                continue
            (self.folder / uid / "lost+found").mkdir(mode=0o700, parents=True)
            self.namespace.plane.request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": uid}, "spec": {
                "accessModes": claim["spec"]["accessModes"],
                "storageClassName": claim["spec"].get("storageClassName", ""),
                "capacity": claim["spec"]["resources"]["requests"],
                "claimRef": {"namespace": self.namespace.name, "name": name, "uid": uid},
                "hostPath": {"path": str(self.folder / uid)},
            }})

    def start(self, name, pod):
        container = Container(name, container_of(pod), next(ADDRESSES))
        host = f"{name}.{pod['spec']['subdomain']}"
        variables = variables_of(pod, container.address)
        self.podman(
            "run", "--detach", "--pull=never", "--image-volume=ignore", f"--name={name}", f"--hostname={name}",
            f"--network={NETWORK}:ip={container.address},alias={host},alias={host}.{self.namespace.name}.svc",
            *(f"--env={variable}={value}" for variable, value in variables.items()),
            *restrictions(pod), *self.mounts(pod), *self.node_ports(pod, container),
            f"--entrypoint={json.dumps(command_of(pod, variables))}", container.spec["image"],
        )
        self.running[name] = container

    def mounts(self, pod):
        group = pod["spec"]["securityContext"]["fsGroup"]
        volumes = {volume["name"]: volume for volume in pod["spec"]["volumes"]}
        for mount in container_of(pod)["volumeMounts"]:
            volume = volumes[mount["name"]]
            if claim := volume.get("persistentVolumeClaim"):
                folder = self.folder / self.namespace.all("persistentvolumeclaims")[claim["claimName"]]["metadata"]["uid"]
            else:
                folder = self.folder / pod["metadata"]["uid"] / mount["name"]
                folder.mkdir(parents=True)
            os.chown(folder, 0, group)
            folder.chmod(0o2775)
            self.project(volume, folder)
            yield f"--volume={folder}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"

    def project(self, volume, folder):
        for name, content, mode in self.files_of(volume):
            (folder / ".new").write_bytes(content)
            (folder / ".new").chmod(mode)
            (folder / ".new").rename(folder / name)

    def update_files(self):
        """Brings the changes of Secrets and ConfigMaps into the running pods, as a kubelet does within a minute or two."""
        for pod in self.namespace.all("pods").values():
            for volume in pod["spec"]["volumes"]:
                folder = self.folder / pod["metadata"]["uid"] / volume["name"]
                if folder.exists():
                    self.project(volume, folder)

    def files_of(self, volume):
        if source := volume.get("configMap"):
            found = self.namespace.all("configmaps").get(source["name"], {})
            assert found or source.get("optional"), source
            for name, text in found.get("data", {}).items():
                yield name, text.encode(), source["defaultMode"]
        elif source := volume.get("secret"):
            secret = self.namespace.all("secrets").get(source["secretName"], {})
            assert secret or source.get("optional"), source
            for name, encoded in secret.get("data", {}).items():
                yield name, base64.b64decode(encoded), source["defaultMode"]

    def node_ports(self, pod, container):
        for service in self.namespace.all("services").values():
            spec = service["spec"]
            if spec["type"] == "NodePort" and spec["selector"].items() <= pod["metadata"]["labels"].items():
                for port in spec["ports"]:
                    yield f"--publish=127.0.0.1:{port['nodePort']}:{container.port(port['targetPort'])}"

    def passes(self, container, kind):
        probe = container.spec.get(kind)
        if probe is None:
            return True
        if "httpGet" in probe:
            return container.status_of(**probe["httpGet"]) == 200
        done = self.podman.attempt("exec", container.name, *probe["exec"]["command"], timeout=probe["timeoutSeconds"])
        if done.returncode != 0:
            print(f"{kind} of {container.name}: {done.stdout}{done.stderr}")
            if self.podman("inspect", "--format={{.State.Status}}", container.name) != "running":
                assert self.refusals is not None, f"{container.name} has ended"
                self.refusals[container.name] = self.podman.logs(container.name)
                container.has_ended = True
        return done.returncode == 0

    def probe(self, container):
        container.has_started = container.has_started or self.passes(container, "startupProbe")
        is_ready = container.has_started and self.passes(container, "readinessProbe")
        assert not is_ready or self.passes(container, "livenessProbe"), container.name
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        self.namespace.request("PATCH", f"pods/{container.name}/status", {"status": status})

    def stop(self, name, pod):
        """Unlike a kubelet, it insists that preStop and the stop succeed."""
        if container := self.running.pop(name, None):
            if not container.has_ended:
                if self.runs_pre_stop:
                    self.podman("exec", name, *container.spec["lifecycle"]["preStop"]["exec"]["command"])
                self.podman("stop", f"--time={pod['spec']['terminationGracePeriodSeconds']}", name)
                assert self.podman("wait", name) == "0"
            self.podman("rm", name)
        self.namespace.request("DELETE", f"pods/{name}?gracePeriodSeconds=0")


def restrictions(pod):
    of_pod = pod["spec"]["securityContext"]
    yield f"--user={of_pod['runAsUser']}"
    yield f"--group-add={of_pod['fsGroup']}"
    if profile := of_pod["seccompProfile"].get("localhostProfile"):
        yield f"--security-opt=seccomp={PROFILES[profile]}"
    container = container_of(pod)
    yield f"--memory={container['resources']['limits']['memory']}B"
    yield f"--read-only={container['securityContext']['readOnlyRootFilesystem']}"
    yield "--read-only-tmpfs=false"
    # The namespace's policy admits no pod without these.
    yield "--cap-drop=ALL"
    yield "--security-opt=no-new-privileges"
