"""Certificates of nodes: expiry and revocation."""

import pathlib
import subprocess

import pytest
from conftest import BINARY, clean_environment

FAKETIME = next(iter(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")), None)


def make(*arguments):
    done = subprocess.run([BINARY, "cluster", *map(str, arguments)], capture_output=True, text=True, timeout=30)
    assert done.returncode == 0, done.stderr
    return done.stdout


def certified(ca, number, crl=None):
    """The settings that name a node's certificates."""
    files = {"ca": "ca.pem", "cert": f"node-{number}.pem", "key": f"node-{number}.key"}
    if crl:
        files["crl"] = crl
    return [a for name, file in files.items() for a in ("--set", f"cluster.tls.{name}={ca / file}")]


def test_a_revoked_node_reaches_nobody_and_comes_back_with_another_certificate(make_cluster):
    cluster = make_cluster(start=False)
    ca = cluster.dir / "ca"
    make("init-ca", "--dir", ca)
    for number in (1, 2, 3, 4):
        make("issue", "--dir", ca, "--node-id", number)
    told = make("revoke", "--dir", ca, ca / "node-4.pem")
    assert "lists 1 revoked" in told and "cluster.tls.crl" in told, told
    for node in cluster.nodes:
        node.launch(*certified(ca, node.number, crl="ca.crl"))
    for node in cluster.nodes:
        node.wait_ready()
    cluster.create("t", 3)

    make("revoke", "--dir", ca, ca / "node-3.pem")
    others = [cluster.node(1), cluster.node(2)]
    loaded = "loaded the certificates for other nodes again"
    cluster.wait("the others read the new list", lambda: all(loaded in node.log_text() for node in others))
    cluster.wait("its open connections end", lambda: all(3 not in p.isrs for p in cluster.partitions("t").values()))
    assert all("no longer trusted" in node.log_text() for node in others)
    third = cluster.node(3)
    third.kill()
    third.launch(*certified(ca, 3))
    cluster.wait("it is refused", lambda: "invalid peer certificate: Revoked" in third.log_text())
    assert all(3 not in p.isrs for p in cluster.partitions("t").values())
    third.kill()

    (ca / "node-3.pem").rename(ca / "revoked.pem")
    (ca / "node-3.key").rename(ca / "revoked.key")
    make("issue", "--dir", ca, "--node-id", 3)
    third.launch(*certified(ca, 3, crl="ca.crl")).wait_ready()
    cluster.wait_in_sync("t")


def test_strict_clients_accept_certificates(tmp_path):
    """Python is one of them from 3.13 on."""
    make("init-ca", "--dir", tmp_path)
    make("issue", "--dir", tmp_path, "--node-id", 1)
    command = ["openssl", "verify", "-x509_strict", "-CAfile", tmp_path / "ca.pem", tmp_path / "node-1.pem"]
    checked = subprocess.run(command, capture_output=True, text=True, timeout=30)
    assert checked.returncode == 0, checked.stderr


@pytest.mark.skipif(FAKETIME is None, reason="needs libfaketime")
def test_a_certificate_that_ends_is_told_of_before_and_refused_after(tmp_path):
    ca = tmp_path / "ca"
    make("init-ca", "--dir", ca)
    make("issue", "--dir", ca, "--node-id", 1, "--days", 40)

    def serve(days):
        environment = {**clean_environment(), "LD_PRELOAD": str(FAKETIME), "FAKETIME": f"+{days}d"}
        options = ["--data-dir", tmp_path / "data", "--kafka-listen", "127.0.0.1:0", "--node-id", "1"]
        # The node starts, and waits for the other one.
        options += ["--cluster-listen", "127.0.0.1:29999", "--peers", "1@127.0.0.1:29999,2@127.0.0.1:29899"]
        command = [str(BINARY), "serve", *map(str, options), *certified(ca, 1)]
        try:
            done = subprocess.run(command, capture_output=True, text=True, env=environment, timeout=6)
            return done.returncode, done.stderr
        except subprocess.TimeoutExpired as late:
            return None, (late.stderr or b"").decode()

    status, log = serve(5)
    assert status is None and "expires soon" not in log, log
    status, log = serve(20)
    assert status is None and "expires soon" in log and "days_left=19" in log, log
    status, log = serve(41)
    assert status == 1 and "node-1.pem: it is valid from" in log and "millrace cluster issue" in log, log
