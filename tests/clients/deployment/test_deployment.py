"""The systemd unit and the image follow the rules of their platforms."""

import os
import pathlib
import re
import shutil
import subprocess
import tempfile

import pytest
from conftest import ROOT, free_port
from pki import millrace, refusal
from store_doctor import URL, doctor

UNIT = (ROOT / "scripts/deploy/millrace.service").read_text()
IMAGE = (ROOT / "scripts/container/Containerfile").read_text()
OWN_GROUP = "admits only the broker's own group"


@pytest.fixture
def folder():
    """Short enough for a socket's path."""
    with tempfile.TemporaryDirectory(dir="/tmp", prefix="millrace-test-") as name:
        yield pathlib.Path(name)


@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("systemd-tmpfiles"), reason="needs root and systemd-tmpfiles")
def test_the_documented_folder_gives_sockets_the_group_of_clients(make_broker, folder):
    line, path = re.search(r"echo '(d (\S+) .*)'", (ROOT / "docs/guides/local-clients.md").read_text()).groups()
    # systemd resets the group of a RuntimeDirectory, and ProtectSystem=strict makes the rest of /run read-only.
    assert not any(pathlib.Path(path).is_relative_to(f"/run/{name}") for name in re.findall(r"(?m)^RuntimeDirectory=(.*)", UNIT))
    assert f"\nReadWritePaths=-{path}\n" in UNIT
    (folder / "etc").mkdir()
    (folder / "etc/passwd").write_text("millrace:x:0:0::/:/bin/false\n")
    (folder / "etc/group").write_text("millrace-clients:x:4711:\n")
    subprocess.run(["systemd-tmpfiles", "--create", f"--root={folder}", "-"], input=line, text=True, check=True)
    sockets = folder / path.lstrip("/")
    broker = make_broker(settings={"local.socket.dir": sockets, "local.socket.users": "group", "cores": 1})
    assert (sockets / "millrace-0-0.sock").stat().st_gid == 4711
    assert OWN_GROUP not in broker.log_text()


def test_a_folder_that_passes_no_group_to_its_sockets_is_reported(make_broker, folder):
    broker = make_broker(settings={"local.socket.dir": folder, "local.socket.users": "group", "cores": 1})
    assert OWN_GROUP in broker.log_text()


def test_the_refusal_of_an_empty_dir_volume_names_a_remedy_that_works(make_broker, folder):
    volume = folder / "volume"
    volume.mkdir()
    # The mode that the kubelet gives an emptyDir on disk, in a pod with fsGroup.
    volume.chmod(0o2777)
    for sockets in (volume, volume / "sockets"):
        refused = refusal(folder, {"local.socket.dir": sockets})
        assert f"below {volume}: " in refused and "chmod +t" in refused and "`medium: Memory`" in refused, refused
    volume.chmod(0o3777)
    make_broker(settings={"local.socket.dir": volume, "cores": 1})
    assert (volume / "millrace-0-0.sock").is_socket()


def test_the_image_has_the_library_for_kerberos():
    assert re.search(r"apt-get install .*\blibgssapi-krb5-2\b", IMAGE)


def test_the_image_has_root_certificates_and_exposes_only_ports_that_can_be_reached():
    assert re.search(r"apt-get install .*\bca-certificates\b", IMAGE)
    defaults = (ROOT / "scripts/container/defaults.properties").read_text()
    assert re.search(r"(?m)^EXPOSE (.*)", IMAGE)[1].split() == re.findall(r"0\.0\.0\.0:(\d+)", defaults)


def test_doctor_warns_of_a_store_that_the_unit_makes_read_only(tmp_path):
    units, data, store = tmp_path / "units", tmp_path / "data", tmp_path / "old records"
    for made in (units / "millrace.service.d", data, store):
        made.mkdir(parents=True)
    (units / "millrace.service").write_text(UNIT)

    def warnings(drop_in):
        (units / "millrace.service.d/override.conf").write_text(f"[Service]\n{drop_in}\n")
        return [text for level, text in doctor(tmp_path, {URL: store.as_uri()}, data, SYSTEMD_UNIT_PATH=units) if level != "good"]

    assert warnings("") == [], "the unit is for another data folder"
    [warning] = warnings(f"ReadWritePaths={data}")
    advice = re.search('ReadWritePaths=".*"', warning)[0]
    assert warnings(f"ReadWritePaths={data}\n{advice}") == []
    assert warnings(f"{advice}\nReadWritePaths=\nReadWritePaths=-{data}") == [warning]
    assert warnings(f"ReadWritePaths={data}\nProtectSystem=full") == []


def test_ports_of_cores_that_reach_the_cluster_port_are_refused_before_the_node_joins(tmp_path):
    port = free_port()
    cluster = f"127.0.0.1:{port + 2}"
    ended = millrace("serve", "--data-dir", tmp_path / "data", "--kafka-listen", f"127.0.0.1:{port}", "--cores", 2,
                     "--set", "core.endpoints=true", "--node-id", 1, "--cluster-listen", cluster, "--peers", f"1@{cluster}")
    expected = f"the shards take the ports {port + 1} to {port + 2} for clients, but cluster.listen is {cluster}"
    assert ended.returncode == 1 and expected in ended.stderr, ended.stderr
