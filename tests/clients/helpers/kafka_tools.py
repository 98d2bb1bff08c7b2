"""Kafka's own tools, unmodified. `scripts/test.sh` fetches their jars."""

import atexit
import base64
import contextlib
import os
import pathlib
import socket
import subprocess
import threading
import time
import uuid

import pytest
from conftest import free_port
from needs import has
from timing import limit

LIB = pathlib.Path(os.environ.get("MILLRACE_TEST_JAVA_LIB", "no-java"))
needs_java = pytest.mark.skipif(not has("java"), reason="needs java and mvn")

TOOLS = "org.apache.kafka.tools."
JAVA_OPTIONS = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xlog:disable"]
JAVA = [*JAVA_OPTIONS, "-cp", f"{LIB}/*:{LIB}"]
# Seconds for one tool.
TIMEOUT = 90


class Jvm:
    """Runs tools one after the other (java/Tools.java)."""

    def __init__(self):
        jars = [*LIB.glob("kafka-tools-[0-9]*.jar"), *LIB.glob("kafka_*.jar")]
        self.process = subprocess.Popen([*JAVA, "Tools", *jars], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        # In reverse order. The CPU time of a process counts only if it is waited for.
        atexit.register(self.process.wait)
        atexit.register(self.process.kill)

    def run(self, words):
        late = threading.Timer(TIMEOUT, self.process.kill)
        late.start()
        try:
            self.process.stdin.write(b" ".join(base64.b64encode(word.encode()) for word in words) + b"\n")
            self.process.stdin.flush()
            answer = self.process.stdout.readline().split()
            assert answer, f"{words[1:]} did not end within {TIMEOUT} s, or ended the JVM"
            return int(answer[0]), self.process.stdout.read(int(answer[1])).decode()
        finally:
            late.cancel()


jvm = None


def run_with_code(main, *args, stdin=None):
    """Runs a tool; returns its exit code and what it has printed."""
    global jvm
    if jvm is None or jvm.process.poll() is not None:
        jvm = Jvm()
    return jvm.run([stdin or "", main, *map(str, args)])


def run(main, *args, stdin=None, check=True):
    """Runs a tool; returns what it has printed."""
    code, printed = run_with_code(main, *args, stdin=stdin)
    assert not check or code == 0, f"{main} {args}\n{printed}"
    return printed


def run_alone(*args):
    """Runs a tool in a JVM with options of its own; returns what it has printed."""
    done = subprocess.run([*JAVA, *args], capture_output=True, text=True, timeout=TIMEOUT)
    assert done.returncode == 0, f"{args}\n{done.stdout}\n{done.stderr}"
    return done.stdout + done.stderr


@contextlib.contextmanager
def apache_kafka(folder, more_settings=None):
    """Runs an Apache Kafka of one node, and gives its address."""
    port, controller = free_port(), free_port()
    settings = folder / "kafka.properties"
    settings.write_text(f"""process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:{controller}
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
controller.listener.names=CONTROLLER
log.dirs={folder}/kafka
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
""" + "".join(f"{name}={value}\n" for name, value in (more_settings or {}).items()))
    form = ["kafka.tools.StorageTool", "format", "-t", uuid.uuid4().hex[:22], "-c", settings]
    subprocess.run([*JAVA, *form], check=True, capture_output=True, timeout=90)
    with open(folder / "kafka.log", "w") as log:
        process = subprocess.Popen([*JAVA, "kafka.Kafka", settings], stdout=log, stderr=log)
    try:
        deadline = time.monotonic() + limit(60)
        while time.monotonic() < deadline:
            with socket.socket() as client:
                if client.connect_ex(("127.0.0.1", port)) == 0:
                    break
            time.sleep(0.1)
        yield f"127.0.0.1:{port}"
    finally:
        process.kill()
        process.wait(30)
