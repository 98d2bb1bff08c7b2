"""Apicurio Registry with its storage in Millrace, as docs/guides/schemas.md runs it. Only scripts/soak.sh
installs Apicurio and runs this."""

import contextlib
import json
import pathlib
import re
import shutil
import subprocess
import time
import urllib.request

import pytest
from commands import millrace
from conftest import free_port
from kafka_tools import LIB, needs_java
from schemas import BASE, SAMPLES, client, write


def java():
    """Apicurio needs Java 21 or later, which may be installed beside the default one."""
    for home in [pathlib.Path(shutil.which("java")).resolve().parents[1], *pathlib.Path("/usr/lib/jvm").glob("*")]:
        version = (home / "release").is_file() and re.search(r'JAVA_VERSION="(\d+)', (home / "release").read_text())
        if version and int(version[1]) >= 21:
            return home / "bin" / "java"
    return pytest.skip("Apicurio needs Java 21 or later")


@contextlib.contextmanager
def apicurio(broker, port, folder):
    settings = {"apicurio.storage.kind": "kafkasql", "apicurio.kafkasql.bootstrap.servers": broker.bootstrap,
                "quarkus.http.host": "127.0.0.1", "quarkus.http.port": port,
                "quarkus.management.host": "127.0.0.1", "quarkus.management.port": free_port()}
    command = [java(), "-Xmx512m", "-XX:TieredStopAtLevel=1", *(f"-D{name}={value}" for name, value in settings.items()),
               "-jar", f"{LIB}/apicurio/quarkus-run.jar"]
    log = folder / "apicurio.log"
    with log.open("a") as output, subprocess.Popen(command, cwd=folder, stdout=output, stderr=output) as process:
        try:
            deadline = time.monotonic() + 180
            while not responds(f"http://127.0.0.1:{port}{BASE}/subjects"):
                assert process.poll() is None and time.monotonic() < deadline, log.read_text()[-5000:]
                time.sleep(0.5)
            yield
        finally:
            process.kill()


def responds(url):
    try:
        with urllib.request.urlopen(url, timeout=10):
            return True
    except OSError:
        return False


@needs_java
@pytest.mark.soak(only=True)
def test_records_are_decoded_with_schemas_that_apicurio_keeps_in_millrace(make_broker, tmp_path):
    port, console = free_port(), free_port()
    url = f"http://127.0.0.1:{port}{BASE}"
    broker = make_broker(settings={"schema.registry.url": url, "admin.listen": f"127.0.0.1:{console}"})
    with apicurio(broker, port, tmp_path):
        for sample, topic, _, _ in SAMPLES:
            write(broker, topic, [sample(client(url), topic)])
    broker.kill()
    broker.start()
    # It has only what it reads from the broker.
    with apicurio(broker, port, tmp_path):
        for _, topic, name, text in SAMPLES:
            printed, told = millrace("consume", topic, "-b", broker.bootstrap, "--schema-registry", url)
            assert (printed.decode(), told) == (text + "\n", "")
            with urllib.request.urlopen(f"http://127.0.0.1:{console}/console/browse?topic={topic}", timeout=30) as page:
                decoded = json.load(page)["records"][0]["value_decoded"]
            assert (decoded.get("type"), decoded.get("text")) == (name, text), decoded
