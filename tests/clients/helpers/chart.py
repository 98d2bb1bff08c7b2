"""The Helm chart, and what Kubernetes makes of the variables and the command of its pods."""

import json
import os
import re
import shutil
import subprocess

import pytest
import yaml
from conftest import ROOT
from frozen_folders import RELEASE
from pki import millrace

CHART = ROOT / "scripts/container/chart"
RELEASED_MANIFEST = ROOT / "tests/upgrades/frozen/0.3.0-kubernetes.yaml"
ZONE = "topology.kubernetes.io/zone"


def environment_for(kubeconfig=None):
    """With it, helm and kubectl know nothing of the developer's clusters."""
    home = kubeconfig.parent if kubeconfig else "/nonexistent"
    return {"PATH": os.environ["PATH"], "HOME": str(home), "KUBECONFIG": str(kubeconfig or os.devnull)}


def parent_chart(folder, *dependencies):
    """An application's chart with a Service of its own. Each of `dependencies` adds fields to an entry for our chart."""
    shutil.copytree(CHART, folder / "charts/millrace")
    entries = [{"name": "millrace", "version": "*"} | fields for fields in dependencies]
    (folder / "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": entries}))
    (folder / "templates").mkdir()
    (folder / "templates/service.yaml").write_text("apiVersion: v1\nkind: Service\nmetadata: {name: {{ .Release.Name }}}\nspec: {ports: [{port: 80}]}")
    return folder


def released_chart(folder):
    """Unpacks the chart of the last release."""
    archive = subprocess.run(["git", "archive", f"{RELEASE}:{CHART.relative_to(ROOT)}"], cwd=ROOT, check=False, capture_output=True)
    if archive.returncode != 0:
        pytest.skip("needs the chart of tests/upgrades/upgrade-from, and so the git history")
    folder.mkdir()
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    return folder


def tls_files(folder, *hosts):
    """The content of a TLS Secret, from a new CA in `folder`."""
    folder.mkdir(exist_ok=True)
    millrace("cert", "init-ca", cwd=folder).check_returncode()
    millrace("cert", "broker", *hosts, cwd=folder).check_returncode()
    ca = folder / "millrace-clients/ca.pem"
    blocks = ["-----BEGIN" + block for block in ca.with_name("broker.pem").read_text().split("-----BEGIN")[1:]]
    [key] = [block for block in blocks if "PRIVATE KEY" in block]
    blocks.remove(key)
    return {"tls.key": key, "tls.crt": "".join(blocks), "ca.crt": ca.read_text()}


def helm(*arguments, values, kubeconfig=None, chart=CHART):
    return subprocess.run(["helm", *arguments, chart, "--values", "-"], input=json.dumps(values),
                          env=environment_for(kubeconfig), check=False, capture_output=True, text=True, timeout=120)


def successor_of_manifest():
    """What CHANGELOG.md has the users of the released manifest apply."""
    [values] = re.findall(r"`helm template millrace scripts/container/chart --set (\S+)`", (ROOT / "CHANGELOG.md").read_text())
    rendered = helm("template", "--set", values, "millrace", values={})
    assert rendered.returncode == 0, rendered.stderr
    return rendered.stdout


def objects_in(text):
    return {f"{found['kind']}/{found['metadata']['name']}": found for found in yaml.safe_load_all(text) if found}


def container_of(pod):
    [container] = pod["spec"]["containers"]
    return container


def variables_of(pod, address):
    metadata = pod["metadata"]
    fields = {
        "metadata.name": metadata["name"],
        "metadata.namespace": metadata["namespace"],
        f"metadata.labels['{ZONE}']": metadata["labels"].get(ZONE, ""),
        "status.podIP": address,
    }
    return {
        entry["name"]: entry["value"] if "value" in entry else fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
        for entry in container_of(pod)["env"]
    }


def command_of(pod, variables):
    def expand(match):
        return "$" if match[0] == "$$" else variables.get(match[1], match[0])

    container = container_of(pod)
    return [re.sub(r"\$\$|\$\((\w+)\)", expand, word) for word in container["command"] + container["args"]]
