"""Runs the programs of docs/guides/connect.md: as they are, and with the settings for TLS and low latency."""

import json
import re
import shlex
import shutil
import signal

import pytest
from conftest import SMALL_JOURNAL_BYTES
from guides import TIMEOUT, Terminal, blocks, eventually, sections
from kafka_tools import JAVA_OPTIONS, LIB, needs_java
from programs import GO, JS, MODULES, SOURCES

PAGE = sections("guides/connect.md")
SETTINGS = {"cores": 1, "journal.bytes": SMALL_JOURNAL_BYTES, "group.initial.rebalance.delay.ms": 0}
LANGUAGES = [
    pytest.param("Java", "java", marks=needs_java),
    pytest.param("Python", "python"),
    pytest.param("Go", "go", marks=pytest.mark.skipif(not GO, reason="needs go")),
    pytest.param("Node.js", "js", marks=pytest.mark.skipif(not JS, reason="needs node and npm")),
]
# Where the blocks after a program go, in their order.
PLACES = ["latency settings", "TLS settings", "TLS imports"]


def install_client(terminal, language):
    """Uses what scripts/test-tools.sh has fetched and compiled."""
    if language == "java":
        (terminal.folder / "lib").mkdir()
        for jar in [*LIB.glob("kafka-clients-*.jar"), *LIB.glob("slf4j-*.jar")]:
            (terminal.folder / "lib" / jar.name).symlink_to(jar)
        terminal.environment["JAVA_TOOL_OPTIONS"] = " ".join(JAVA_OPTIONS[1:])
        terminal.type(f"export JAVA_TOOL_OPTIONS={shlex.quote(terminal.environment['JAVA_TOOL_OPTIONS'])}")
    elif language == "go":
        for name in ("go.mod", "go.sum"):
            shutil.copy(SOURCES / "go" / name, terminal.folder)
        terminal.type("export GOPROXY=off")
    elif language == "js":
        (terminal.folder / "node_modules").symlink_to(MODULES)


def start_plain_broker(terminal):
    terminal.start_until("millrace serve", "millrace: ready")
    terminal.type(*blocks(PAGE["Before you start"], "sh"))


def start_tls_broker(terminal):
    start, create = blocks(PAGE["TLS"], "sh")
    *certificates, serve = start.replace("\\\n", "").splitlines()
    terminal.type("\n".join(certificates))
    terminal.start_until(serve, "millrace: ready")
    terminal.type(create)
    terminal.type('millrace() { command millrace "$@" --command-config shop.properties; }')
    terminal.type(*blocks(PAGE["Low latency"], "sh"))


def with_additions(program, additions):
    for place, addition in zip(PLACES, additions, strict=False):
        before, after = re.split(rf"(?:#|//) Add {place} here\.", program)
        program = before + addition + after
    assert " here." not in program
    return program


@pytest.mark.parametrize("settings", ["plain", "tls-and-low-latency"])
@pytest.mark.parametrize(("title", "language"), LANGUAGES)
def test_a_program_produces_consumes_commits_and_leaves(title, language, settings):
    program, *additions = blocks(PAGE[title], language)
    *build, produce, consume = blocks(PAGE[title], "sh")[0].splitlines()
    file = re.search(r"save this as\s`(.*?)`", PAGE[title])[1]
    with Terminal(SETTINGS) as terminal:
        if settings == "plain":
            start_plain_broker(terminal)
        else:
            start_tls_broker(terminal)
            program = with_additions(program, additions)
        install_client(terminal, language)
        (terminal.folder / file).write_text(terminal.local(program))
        assert "stored at offset 0\n" in terminal.type("\n".join([*build, produce]))
        consumer = terminal.start_until(consume, *blocks(PAGE["Before you start"], "text"))

        def group():
            return json.loads(terminal.type("millrace group describe billing --output json"))

        def is_committed():
            # All clients put this key into partition 0.
            return (0, 1) in [(row["partition"], row["committed_offset"]) for row in group()["partitions"]]

        eventually("the offset is committed", is_committed)
        consumer.send_signal(signal.SIGINT)
        assert consumer.wait(TIMEOUT) == (128 + signal.SIGINT if language == "java" else 0)
        assert group()["members"] == []


@pytest.mark.parametrize(("title", "file", "pattern"), [
    ("Java", "java/pom.xml", r"kafka-tools</artifactId><version>([\d.]+)"),
    ("Python", "requirements.txt", r"confluent-kafka\S*==(\S+)"),
    ("Go", "go/go.mod", r"franz-go (\S+)"),
    ("Node.js", "js/package.json", r'"kafkajs": "(.*?)"'),
])
def test_the_page_names_the_tested_version(title, file, pattern):
    version = re.search(pattern, (SOURCES / file).read_text())[1]
    assert f"{version}`" in PAGE[title]
