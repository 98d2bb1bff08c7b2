"""Kafka's own tools, unmodified. `scripts/test.sh` fetches their jars."""

import atexit
import base64
import os
import pathlib
import subprocess
import threading

import pytest

LIB = pathlib.Path(os.environ.get("MILLRACE_TEST_JAVA_LIB", "no-java"))
needs_java = pytest.mark.skipif(not LIB.is_dir(), reason="scripts/test.sh fetches the jars and names their folder")

TOOLS = "org.apache.kafka.tools."
JAVA = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xlog:disable", "-cp", f"{LIB}/*:{LIB}"]
# Seconds for one tool.
TIMEOUT = 90


class Jvm:
    """Runs tools one after the other (java/Tools.java)."""

    def __init__(self):
        jars = [*LIB.glob("kafka-tools-[0-9]*.jar"), *LIB.glob("kafka_*.jar")]
        self.process = subprocess.Popen([*JAVA, "Tools", *jars], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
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


def run(main, *args, stdin=None, check=True):
    """Runs a tool; returns what it has printed."""
    global jvm
    if jvm is None or jvm.process.poll() is not None:
        jvm = Jvm()
    code, printed = jvm.run([stdin or "", main, *map(str, args)])
    assert not check or code == 0, f"{main} {args}\n{printed}"
    return printed


def run_alone(*args):
    """Runs a tool in a JVM with options of its own; returns what it has printed."""
    done = subprocess.run([*JAVA, *args], capture_output=True, text=True, timeout=TIMEOUT)
    assert done.returncode == 0, f"{args}\n{done.stdout}\n{done.stderr}"
    return done.stdout + done.stderr
