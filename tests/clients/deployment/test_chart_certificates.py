"""The chart's pod with a real broker, in a network of its own, while its Secrets change."""

import base64
import contextlib
import http.client
import os
import signal
import socket
import ssl
import subprocess

from chart import command_of, container_of, tls_files, variables_of
from chart_pod import OPEN, OUTSIDE, TLS, pod_of, render, script_in
from conftest import BINARY, SMALL_JOURNAL_BYTES
from containers import private_network
from pki import Pki
from timing import wait

HOST = "kafka-0.kafka.shop.svc"


def mount(folder, files):
    folder.mkdir(exist_ok=True)
    for name, text in files.items():
        (folder / name).write_text(text)


@contextlib.contextmanager
def running_pod(folder, values):
    """Yields a function that runs the pod's script. The pod has the Secrets that the chart makes."""
    objects = render(values | {"replicas": 1})
    for place, secret in [("millrace", "nodes"), ("millrace-tls", "generated-tls"), ("millrace-users", "generated-users")]:
        if found := objects.get(f"Secret/kafka-{secret}"):
            mount(folder / place, {name: base64.b64decode(text).decode() for name, text in found["data"].items()})
    pod = pod_of(objects) | {"metadata": {"name": "kafka-0", "namespace": "shop", "labels": {}}}
    variables = variables_of(pod, "127.0.0.1") | {"PATH": f"{BINARY.parent}:{os.defpath}", "MILLRACE_PEERS": "1@127.0.0.1:9192"}
    # No name server knows the pod's name.
    script = script_in(folder, objects).replace("host=$POD_NAME.$SERVICE.$POD_NAMESPACE.svc", "host=localhost")
    command = ["sh", "-c", script, *command_of(pod, variables),
               f"--data-dir={folder}/volumes/millrace", "--cores=1", f"--set=journal.bytes={SMALL_JOURNAL_BYTES}"]
    with private_network(), subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, text=True, start_new_session=True) as broker:
        try:
            assert "ready" in broker.stdout.readline()
            yield lambda *words: subprocess.check_output(["sh", "-c", script, "pod.sh", *words], env=variables, text=True, timeout=60)
        finally:
            os.killpg(broker.pid, signal.SIGKILL)


def objection(port, host, files):
    """Why a client that trusts the CA in `files` refuses the certificate at this port, or None."""
    context = ssl.create_default_context(cadata=files["ca.crt"])
    try:
        with socket.create_connection(("127.0.0.1", port), 30) as connection, context.wrap_socket(connection, server_hostname=host):
            return None
    except ssl.SSLCertVerificationError as error:
        return error.verify_message


def test_an_expired_certificate_is_renewed_with_a_new_ca_and_without_a_restart(tmp_path):
    pki = Pki(tmp_path)
    pki.self_signed("ca", options="-addext keyUsage=keyCertSign")
    pki.issue("tls", extensions=f"subjectAltName=DNS:{HOST}", options="-days -1")
    expired = {name: (pki / name).read_text() for name in ("tls.key", "tls.crt", "ca.crt")}
    mount(tmp_path / "millrace-tls", expired)
    with running_pod(tmp_path, TLS):
        assert "expired" in objection(9092, HOST, expired)
        assert (tmp_path / "kafka-0-millrace-tls.pem").stat().st_mode & 0o077 == 0
        renewed = tls_files(tmp_path / "renewed", HOST)
        # As an editor may save them.
        mount(tmp_path / "millrace-tls", {name: text.strip().replace("\n", "\r\n") for name, text in renewed.items()})
        for port in (9092, 9644):
            wait(f"port {port} keeps the old certificate", lambda port=port: objection(port, HOST, renewed) is None)


def test_only_clients_outside_get_the_public_certificate(tmp_path):
    values = OUTSIDE | {"secrets": OUTSIDE["secrets"] | {"outside": "public"}, "schemaRegistry": True}
    pod = pod_of(render(values))
    [volume] = [volume["name"] for volume in pod["spec"]["volumes"] if volume.get("secret", {}).get("secretName") == "public"]
    [path] = [mount["mountPath"] for mount in container_of(pod)["volumeMounts"] if mount["name"] == volume]
    outside_host = "kafka-0.example.org"

    def issue_public(name):
        files = tls_files(tmp_path / name, outside_host)
        # The Secret of a public CA's certificate has no ca.crt.
        mount(tmp_path / path.removeprefix("/etc/"), {name: files[name] for name in ("tls.key", "tls.crt")})
        return files

    inside = tls_files(tmp_path / "inside", HOST)
    mount(tmp_path / "millrace-tls", inside)
    mount(tmp_path / "millrace-users", {"admin": "secret"})
    public = issue_public("first")
    with running_pod(tmp_path, values):
        assert [objection(port, HOST, inside) for port in (9092, 9644, 8081)] == [None] * 3
        assert objection(9094, outside_host, public) is None
        renewed = issue_public("second")
        wait("it keeps the old certificate", lambda: objection(9094, outside_host, renewed) is None)


def status(connection, path, headers=None):
    connection.request("GET", path, headers=headers or {})
    response = connection.getresponse()
    response.read()
    return response.status


def test_a_new_release_has_logins_and_a_restart_ends_none_of_them(tmp_path):
    with running_pod(tmp_path, {"schemaRegistry": True}) as script:
        files = {"ca.crt": (tmp_path / "millrace-tls/ca.crt").read_text()}
        for port, host in [(9092, HOST), (9644, "kafka.shop.svc"), (8081, "kafka-registry")]:
            assert objection(port, host, files) is None
        assert "user prometheus can log in" in script("finish-start")
        assert "can log in" not in script("finish-start")
        password = (tmp_path / "millrace-users/prometheus").read_text()
        login = {"Authorization": "Basic " + base64.b64encode(f"prometheus:{password}".encode()).decode()}
        with contextlib.closing(http.client.HTTPSConnection("localhost", 9644, context=ssl.create_default_context(cadata=files["ca.crt"]))) as admin:
            assert [status(admin, "/readyz"), status(admin, "/metrics", login), status(admin, "/metrics")] == [200, 200, 401]
            mount(tmp_path / "millrace-users", {"prometheus": "another"})
            script("add-users")
            assert status(admin, "/metrics", login) == 401


def test_a_pod_without_tls_answers_under_the_names_of_its_services(tmp_path):
    with running_pod(tmp_path, OPEN | {"schemaRegistry": True}), contextlib.closing(http.client.HTTPConnection("127.0.0.1", 8081)) as registry:
        hosts = ["kafka-registry:8081", "kafka-registry.shop.svc.cluster.local", HOST, "page.example"]
        assert [status(registry, "/schemas/types", {"Host": host}) for host in hosts] == [200, 200, 200, 403]
