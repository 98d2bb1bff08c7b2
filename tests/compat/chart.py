"""The Helm chart, and what Kubernetes makes of the variables and the command of its pods."""

import json
import os
import re
import subprocess

import yaml
from conftest import ROOT

CHART = ROOT / "scripts/container/chart"
MANIFEST = ROOT / "scripts/container/kubernetes.yaml"
RELEASED_MANIFEST = ROOT / "tests/compat/frozen/0.3.0-kubernetes.yaml"
ZONE = "topology.kubernetes.io/zone"


def environment_for(kubeconfig=None):
    """With it, helm and kubectl know nothing of the developer's clusters."""
    home = kubeconfig.parent if kubeconfig else "/nonexistent"
    return {"PATH": os.environ["PATH"], "HOME": str(home), "KUBECONFIG": str(kubeconfig or os.devnull)}


def helm(*arguments, values, kubeconfig=None):
    return subprocess.run(["helm", *arguments, CHART, "--values", "-"], input=json.dumps(values),
                          env=environment_for(kubeconfig), check=False, capture_output=True, text=True, timeout=120)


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
