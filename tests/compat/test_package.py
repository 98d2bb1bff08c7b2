"""The Debian package and the files for containers."""

import pathlib
import re
import shutil
import subprocess

import pytest
from conftest import BINARY, ROOT, clean_environment


def test_the_container_files_name_settings_that_exist():
    image = (ROOT / "scripts/container/Containerfile").read_text()
    pods = (ROOT / "scripts/container/kubernetes.yaml").read_text()
    variables = dict(re.findall(r"^(?:ENV|   ) (MILLRACE_\w+)=(\S+)", image, re.M))
    config = pathlib.Path(variables["MILLRACE_CONFIG"])
    mounted = re.findall(r"mountPath: ([^,}\s]+)", pods)
    assert mounted and not any(config.is_relative_to(path) for path in mounted), "a volume would hide it"
    settings = ROOT / "scripts/container" / config.name
    variables["MILLRACE_CONFIG"] = str(settings)
    variables |= re.findall(r'name: (MILLRACE_\w+)[,\n]\s*value: "?([^"}\n]+)', pods)
    assert {"MILLRACE_CLUSTER_LISTEN", "MILLRACE_PEERS"} <= variables.keys()
    checked = subprocess.run([BINARY, "doctor", "--data-dir", "/tmp"], capture_output=True, text=True, env=clean_environment() | variables)
    assert checked.returncode == 0 and "PLAINTEXT at 0.0.0.0:9092" in checked.stdout, checked
    known = subprocess.run([BINARY, "settings"], capture_output=True, text=True).stdout
    for name in re.findall(r"--set ([\w.]+)=", pods):
        assert name in known, name


@pytest.mark.skipif(not shutil.which("dpkg-deb"), reason="dpkg-deb is not on this machine")
def test_the_package_has_all_that_a_host_needs(tmp_path):
    made = subprocess.run([ROOT / "scripts/package-deb.sh", tmp_path, BINARY], capture_output=True, text=True, timeout=200)
    assert made.returncode == 0, made.stderr
    (package,) = tmp_path.glob("millrace_*.deb")
    files = tmp_path / "files"
    subprocess.run(["dpkg-deb", "--extract", package, files], check=True)
    for file in ["usr/share/man/man1/millrace-topic-create.1.gz", "usr/share/bash-completion/completions/millrace",
                 "usr/share/zsh/vendor-completions/_millrace", "usr/share/doc/millrace/copyright"]:
        assert (files / file).stat().st_size > 0
    unit = (files / "lib/systemd/system/millrace.service").read_text()
    assert "ExecStart=/usr/bin/millrace serve --config /etc/millrace/millrace.toml" in unit
    program, settings = files / "usr/bin/millrace", files / "etc/millrace/millrace.toml"
    assert '\ndata.dir = "/var/lib/millrace"\n' in settings.read_text()
    checked = subprocess.run([program, "doctor", "--config", settings], capture_output=True, text=True, env=clean_environment())
    assert checked.returncode == 0 and "programs on this host" in checked.stdout, checked
    control = subprocess.run(["dpkg-deb", "--info", package], capture_output=True, text=True).stdout
    assert "Package: millrace" in control and "conffiles" in control
