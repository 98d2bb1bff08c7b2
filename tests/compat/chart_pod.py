"""Renders the Helm chart, and runs the script of its pods without a container."""

import os
import re
import subprocess

from chart import ZONE, command_of, helm, objects_in, variables_of

TLS = {"secrets": {"tls": "tls"}}
USERS = {"secrets": {"tls": "tls", "users": "users"}}
OUTSIDE = USERS | {"outside": {"host": "kafka-{n}.example.org"}}
TLS_FILES = ["millrace-tls/tls.crt", "millrace-tls/tls.key", "millrace-tls/ca.crt"]
FILES = ["millrace/node-5.pem", "millrace-users/admin", *TLS_FILES]


def render(values):
    done = helm("template", "--namespace=shop", "kafka", values=values)
    assert done.returncode == 0, done.stderr
    return objects_in(done.stdout)


def pod_of(objects):
    return objects["StatefulSet/kafka"]["spec"]["template"]


def start_fifth_pod(folder, objects, address="10.0.0.1", zone="", files=FILES, text="secret", **added):
    """With `folder` for /etc and /var/lib, and a `millrace` that prints its variables and arguments."""
    for name in files:
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)
    (folder / "bin").mkdir(exist_ok=True)
    (folder / "bin/millrace").write_text('#!/bin/sh\nenv\nprintf "%s\\n" "$@"\n')
    (folder / "bin/millrace").chmod(0o755)
    script = objects["ConfigMap/kafka-script"]["data"]["pod.sh"].replace("/etc/", f"{folder}/").replace("/var/lib/", f"{folder}/volumes/")
    pod = pod_of(objects) | {"metadata": {"name": "kafka-4", "namespace": "shop", "labels": {ZONE: zone}}}
    variables = variables_of(pod, address) | added | {"PATH": f"{folder}/bin:{os.defpath}"}
    return subprocess.run(["sh", "-c", script, *command_of(pod, variables)], env=variables, check=False, capture_output=True, text=True)


def settings_of(started):
    assert started.returncode == 0, started.stderr
    found = re.findall(r"(?m)^(?:MILLRACE_|--set=)(.*?)=(.*)", started.stdout)
    return {name.lower().replace("_", "."): value for name, value in found}
