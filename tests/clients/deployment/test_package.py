"""The files of a release, and those for containers."""

import gzip
import hashlib
import pathlib
import re
import shutil
import subprocess
import tarfile

import pytest
from conftest import BINARY, ROOT, VERSION, clean_environment

needs_dpkg = pytest.mark.skipif(not shutil.which("dpkg-deb"), reason="dpkg-deb is not on this machine")


def test_the_container_files_name_settings_that_exist():
    image = (ROOT / "scripts/container/Containerfile").read_text()
    pods = (ROOT / "scripts/container/chart/templates/statefulset.yaml").read_text()
    variables = dict(re.findall(r"^(?:ENV|   ) (MILLRACE_\w+)=(\S+)", image, re.MULTILINE))
    config = pathlib.Path(variables["MILLRACE_CONFIG"])
    mounted = re.findall(r"mountPath: ([^,}\s]+)", pods)
    assert mounted and not any(config.is_relative_to(path) for path in mounted), "a volume would hide it"
    settings = ROOT / "scripts/container" / config.name
    variables["MILLRACE_CONFIG"] = str(settings)
    checked = subprocess.run([BINARY, "doctor", "--data-dir", "/tmp"], capture_output=True, text=True, env=clean_environment() | variables)
    assert checked.returncode == 0 and "PLAINTEXT at 0.0.0.0:9092" in checked.stdout, checked


def release(program, folder):
    command = [ROOT / "scripts/release.sh", "--program", program, "--to", folder]
    # A debug build is large, and compressing it well would take most of the time.
    fast = clean_environment() | {"DPKG_DEB_COMPRESSOR_LEVEL": "1", "GZIP": "-1"}
    return subprocess.run(command, capture_output=True, text=True, timeout=280, check=False, env=fast)


@needs_dpkg
@pytest.mark.runs("millrace-bench")
def test_a_release_has_all_that_a_host_needs(tmp_path):
    made = release(BINARY, tmp_path)
    assert made.returncode == 0 and made.stdout.count("took and returned") == 2, made
    (package,) = tmp_path.glob(f"millrace_{VERSION}_*.deb")
    (archive,) = tmp_path.glob(f"millrace-{VERSION}-linux-*.tar.gz")
    sums = {f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}" for file in (package, archive)}
    assert set((tmp_path / "SHA256SUMS").read_text().splitlines()) == sums
    with tarfile.open(archive) as opened:
        names = {name.partition("/")[2] for name in opened.getnames()}
    assert names >= {"bin/millrace", "bin/millrace-bench", "share/man/man1/millrace.1.gz", "share/doc/millrace/millrace.service"}
    assert names >= {"share/man/man1/millrace-tune.1.gz", "share/doc/millrace/millrace-tune.service"}

    files = tmp_path / "files"
    subprocess.run(["dpkg-deb", "--extract", package, files], check=True)
    for file in ["usr/share/man/man1/millrace-topic-create.1.gz", "usr/share/bash-completion/completions/millrace",
                 "usr/share/zsh/vendor-completions/_millrace", "usr/share/doc/millrace/copyright", "usr/bin/millrace-bench"]:
        assert (files / file).stat().st_size > 0
    notices = gzip.decompress((files / "usr/share/doc/millrace/third-party-notices.gz").read_bytes()).decode()
    assert all(text in notices for text in ["\nrustls ", "\nglommio ", "librdkafka - Apache Kafka C driver"])
    assert "\nproptest " not in notices and "share/doc/millrace/third-party-notices.gz" in names
    unit = (files / "lib/systemd/system/millrace.service").read_text()
    assert "ExecStart=/usr/bin/millrace serve --config /etc/millrace/millrace.toml" in unit
    tuning = (files / "lib/systemd/system/millrace-tune.service").read_text()
    assert "ExecStart=/usr/bin/millrace tune apply --config /etc/millrace/millrace.toml\n" in tuning
    program, settings = files / "usr/bin/millrace", files / "etc/millrace/millrace.toml"
    assert '\ndata.dir = "/var/lib/millrace"\n' in settings.read_text()
    # Only root could create that folder.
    doctor = [program, "doctor", "--config", settings, "--data-dir", tmp_path / "data"]
    checked = subprocess.run(doctor, capture_output=True, text=True, env=clean_environment())
    assert checked.returncode == 0 and "programs on this host" in checked.stdout, checked
    control = subprocess.run(["dpkg-deb", "--info", package], capture_output=True, text=True).stdout
    assert "Package: millrace" in control and "conffiles" in control


@needs_dpkg
def test_a_program_of_another_version_is_not_released(tmp_path):
    program = tmp_path / "millrace"
    program.write_text("#!/bin/sh\necho millrace 0.0.1\n")
    program.chmod(0o755)
    refused = release(program, tmp_path / "files")
    assert refused.returncode == 1 and f"is millrace 0.0.1, but Cargo.toml has {VERSION}" in refused.stderr, refused
    assert not (tmp_path / "files").exists()
