"""Runs the workers of docs/guides/workers.md."""

import json
import re
import shlex
import signal

import pytest
from conftest import SMALL_JOURNAL_BYTES
from guides import TIMEOUT, Terminal, blocks, eventually, sections
from kafka_tools import JAVA_OPTIONS, LIB, needs_java
from programs import SOURCES

PAGE = sections("guides/workers.md")
SETTINGS = {"cores": 1, "journal.bytes": SMALL_JOURNAL_BYTES}


def install_jars(terminal, title):
    """Uses what scripts/test-tools.sh has fetched."""
    jars = LIB.glob("spring/*.jar") if title == "Spring" else [*LIB.glob("kafka-clients-*.jar"), *LIB.glob("slf4j-*.jar")]
    (terminal.folder / "lib").mkdir()
    for jar in jars:
        (terminal.folder / "lib" / jar.name).symlink_to(jar)
    terminal.environment["JAVA_TOOL_OPTIONS"] = " ".join(JAVA_OPTIONS[1:])
    terminal.type(f"export JAVA_TOOL_OPTIONS={shlex.quote(terminal.environment['JAVA_TOOL_OPTIONS'])}")


@pytest.mark.parametrize(("title", "language"), [
    pytest.param("Java", "java", marks=needs_java),
    pytest.param("Spring", "java", marks=needs_java),
    pytest.param("Python", "python"),
])
def test_a_worker_accepts_retries_rejects_and_leaves(title, language):
    *build, work = blocks(PAGE[title], "sh")[0].splitlines()
    file = re.search(r"save this as\s`(.*?)`", PAGE[title])[1]
    with Terminal(SETTINGS) as terminal:
        terminal.start_until("millrace serve", "millrace: ready")
        terminal.type(*blocks(PAGE["Before you start"], "sh"))
        if language == "java":
            install_jars(terminal, title)
        (terminal.folder / file).write_text(terminal.local(*blocks(PAGE[title], language)))
        terminal.type("\n".join(build))
        worker, screen = terminal.start(work)

        def group():
            return json.loads(terminal.type("millrace group describe mailers --output json 2>/dev/null"))

        expected = blocks(PAGE["Before you start"], "text")[0].splitlines()
        eventually("the mails are sent", lambda: re.findall("^sent to .*", screen.read_text(), re.MULTILINE) == expected)
        eventually("the jobs are finished", lambda: sum(row["lag"] for row in group()["partitions"]) == 0)
        worker.send_signal(signal.SIGTERM)
        assert worker.wait(TIMEOUT) == (128 + signal.SIGTERM if language == "java" else 0)
        assert group()["members"] == []

        printed = terminal.type(*blocks(PAGE["Failed jobs"], "sh"))
        for line in ("0 given up, 1 rejected", "nobody: Offset rejected by client.", "sent 1 of the jobs in __dead_letters.mails again"):
            assert line in printed


@pytest.mark.parametrize(("title", "file", "pattern"), [
    ("Java", "java/pom.xml", r"kafka-tools</artifactId><version>([\d.]+)"),
    ("Spring", "java/spring/pom.xml", r"spring-kafka</artifactId><version>([\d.]+)"),
    ("Python", "requirements.txt", r"confluent-kafka\S*==(\S+)"),
])
def test_the_page_names_the_tested_version(title, file, pattern):
    version = re.search(pattern, (SOURCES / file).read_text())[1]
    assert f"{version}`" in PAGE[title]
