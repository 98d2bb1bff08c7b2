"""No pod of the chart serves a cluster without logins that has required them, unless an operator consents."""

import shutil
import signal
import subprocess

import pytest
from chart_pod import OPEN, USERS, render, start_fifth_pod
from conftest import BINARY, SMALL_JOURNAL_BYTES, clean_environment, free_port
from frozen_folders import PREVIOUS, needs_previous, replace_build

CONSENT = "millrace-logins-off/confirm"


@pytest.fixture(scope="module")
def secure():
    return render(USERS)


@pytest.fixture(scope="module")
def insecure():
    return render(OPEN)


def serve(volume, binary=BINARY, **variables):
    """Starts and stops a broker. Returns its log if it refuses to start."""
    command = [binary, "serve", "--data-dir", volume, "--kafka-listen", f"127.0.0.1:{free_port()}", "--admin-listen", "127.0.0.1:0",
               "--cores", "1", "--set", f"journal.bytes={SMALL_JOURNAL_BYTES}"]
    with subprocess.Popen(command, env=clean_environment() | variables, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as broker:
        is_ready = "ready" in broker.stdout.readline()
        if is_ready:
            broker.terminate()
        log = broker.communicate(timeout=60)[1]
    assert broker.returncode == (0 if is_ready else 1), log
    return None if is_ready else log


def consent(folder, text):
    (folder / CONSENT).parent.mkdir(exist_ok=True)
    (folder / CONSENT).write_text(text)


@pytest.mark.parametrize("binary", [BINARY, pytest.param(PREVIOUS, marks=needs_previous)], ids=["this", "released"])
def test_a_marked_volume_opens_only_beside_the_users_secret(secure, tmp_path, binary):
    volume = tmp_path / "volumes/millrace"
    assert serve(volume, binary) is None
    start_fifth_pod(tmp_path, secure).check_returncode()
    assert serve(volume, binary) is None
    shutil.rmtree(tmp_path / "millrace-users")
    assert f"{volume}/removed" in serve(volume, binary)
    (volume / "removed").unlink()
    assert serve(volume, binary) is None


def test_a_pod_without_logins_needs_consent_that_cannot_outlast_new_logins(secure, insecure, tmp_path):
    def start_without_logins():
        shutil.rmtree(tmp_path / "millrace-users", ignore_errors=True)
        return start_fifth_pod(tmp_path, insecure, files=["millrace/node-5.pem"])

    volume = tmp_path / "volumes/millrace"
    assert serve(volume) is None
    start_fifth_pod(tmp_path, secure).check_returncode()
    consent(tmp_path, "no")
    refused = start_without_logins()
    assert (refused.returncode, refused.stdout) == (1, "")
    assert "kubectl -n shop create configmap kafka-logins-off --from-literal=confirm=yes" in refused.stderr

    consent(tmp_path, "yes")
    start_fifth_pod(tmp_path, secure).check_returncode()
    started = start_without_logins()
    assert started.returncode == 0 and "REFUSE_IF_USER_EXISTS" not in started.stdout
    assert serve(volume) is None
    refused = start_fifth_pod(tmp_path, secure)
    assert (refused.returncode, refused.stdout) == (1, "") and "kafka-logins-off would let a rollback" in refused.stderr


def test_a_volume_without_a_mark_does_not_open_a_cluster_that_has_the_user_admin(insecure, tmp_path):
    lines = start_fifth_pod(tmp_path, insecure).stdout.splitlines()
    guard = dict(line.split("=") for line in lines if line.startswith("REFUSE_"))
    assert serve(tmp_path / "open", MILLRACE_BOOTSTRAP_USER="alice:secret", **guard) is None
    assert serve(tmp_path / "secured", MILLRACE_BOOTSTRAP_USER="admin:secret") is None
    assert 'this cluster has the user "admin"' in serve(tmp_path / "secured", **guard)


@pytest.mark.parametrize("binary", [BINARY, pytest.param(PREVIOUS, marks=needs_previous)], ids=["this", "released"])
def test_pods_with_logins_admit_no_empty_pod_without_them(secure, make_cluster, tmp_path, binary):
    lines = start_fifth_pod(tmp_path, secure).stdout.splitlines()
    guard = dict(line.split("=") for line in lines if line.startswith("REFUSE_"))
    logins = {"security.protocol": "SASL_PLAINTEXT"}
    cluster = make_cluster(settings=logins, start=False)
    for node in cluster.nodes:
        node.environment = guard | {"MILLRACE_BOOTSTRAP_USER": "admin:secret"}
        node.binary = binary
    # A cluster that the released build has founded keeps its feature level.
    cluster.start_all()
    for node in cluster.nodes:
        replace_build(node, BINARY)
    node = cluster.node(3)
    node.signal(signal.SIGTERM)
    node.process.wait(60)
    shutil.rmtree(node.folder)

    node.binary = binary
    node.environment = {}
    node.settings = {}
    node.launch()
    cluster.wait("node 3 is refused", lambda: "would let anyone in" in node.log_text())
    assert "joining a cluster" not in node.log_text().rpartition("stopping")[2]
    node.kill()
    node.binary = BINARY
    node.settings = logins
    node.launch().wait_ready()


def test_an_empty_volume_stays_empty_for_its_broker(secure, tmp_path):
    volume = tmp_path / "volumes/millrace"
    volume.mkdir(parents=True)
    start_fifth_pod(tmp_path, secure).check_returncode()
    assert serve(volume) is None
