"""Renders the Helm chart, and runs the script of its pods without a container."""

import contextlib
import os
import re
import signal
import subprocess

from chart import ZONE, command_of, helm, objects_in, variables_of

OPEN = {"logins": False}
TLS = OPEN | {"secrets": {"tls": "tls"}}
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


def script_in(folder, objects):
    """The pods' script, with `folder` for /etc and /dev/shm, and its subfolder `volumes` for /var/lib."""
    places = {"/etc/": f"{folder}/", "/dev/shm/": f"{folder}/", "/var/lib/": f"{folder}/volumes/"}
    return re.sub("|".join(places), lambda found: places[found[0]], objects["ConfigMap/kafka-script"]["data"]["pod.sh"])


def start_fifth_pod(folder, objects, address="10.0.0.1", zone="", files=FILES, text="secret", **added):
    """With a `millrace` that prints its variables and arguments."""
    for name in files:
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)
    (folder / "bin").mkdir(exist_ok=True)
    (folder / "bin/millrace").write_text('#!/bin/sh\nenv\nprintf "%s\\n" "$@"\n')
    (folder / "bin/millrace").chmod(0o755)
    pod = pod_of(objects) | {"metadata": {"name": "kafka-4", "namespace": "shop", "labels": {ZONE: zone}}}
    variables = variables_of(pod, address) | added | {"PATH": f"{folder}/bin:{os.defpath}"}
    command = ["sh", "-c", script_in(folder, objects), *command_of(pod, variables)]
    with subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, start_new_session=True) as shell:
        shell.wait(30)
        # As in a container, the other processes end with the first.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        return subprocess.CompletedProcess(command, shell.returncode, *shell.communicate())


def settings_of(started):
    assert started.returncode == 0, started.stderr
    found = re.findall(r"(?m)^(?:MILLRACE_|--set=)(.*?)=(.*)", started.stdout)
    return {name.lower().replace("_", "."): value for name, value in found}
