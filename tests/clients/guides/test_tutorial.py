"""Follows docs/start/tutorial.md, and compares what it shows with what happens."""

import re
import time

from browser import console_tab, needs_chromium
from cluster import PATIENCE
from guides import TIMEOUT, Terminal, sections
from playwright.sync_api import expect

STEP = re.compile(r"```sh\n(.*?)```(?:\s*```text\n(.*?)```)?", re.DOTALL)
# These change nothing, so they are repeated until the cluster has settled.
LOOKS = ("millrace topic describe", "millrace group describe", "millrace cluster status", "sort")


def comparable(output):
    """The lines without random ids and without the choice of leaders. Numbers of replicas stay."""
    text = "\n".join(" ".join(line.split()) for line in output.splitlines())
    text = re.sub(r"(?m)^cluster \S{22}$", "cluster ID", text)
    text = re.sub(r"\S*[0-9a-f-]{16,}", "MEMBER", text)
    text = re.sub(r"(?m)(?<=^\d )\d [\d,]+ [\d,]+", lambda nodes: re.sub(r"\d", "N", nodes[0]), text)
    return re.sub(r"(leader|voter) - \d+", "ROLE - N", text).splitlines()


def follow(terminal, commands, shown):
    if not shown:
        terminal.type(commands)
        return
    expected = comparable(terminal.local(shown))
    if commands.startswith(LOOKS):
        deadline = time.monotonic() + TIMEOUT
        while comparable(printed := terminal.type(commands, codes=(0, 1, 3))) != expected and time.monotonic() < deadline:
            time.sleep(0.5)
    else:
        printed = terminal.type(commands)
    assert comparable(printed) == expected


def browse(terminal, text):
    """In each numbered step, clicks what is bold and expects what is in backticks."""
    usual, other = re.findall(r"http://127.0.0.1:(\d+)", terminal.local(text))
    steps = re.split(r"\n\d\. ", text)[1:]
    assert steps
    with console_tab(other if terminal.type("echo $leader") == "2\n" else usual) as tab:
        page = tab.open("")
        for step in steps:
            for name in re.findall(r"\*\*(.*?)\*\*", step):
                page.get_by_role("link", name=name, exact=True).first.click()
                tab.settle()
            for words in re.findall(r"`(.*?)`", step):
                expect(page.locator("main")).to_contain_text(words)


@needs_chromium
def test_the_tutorial():
    page = sections("start/tutorial.md")
    console = page["Open the console"]
    with Terminal(PATIENCE) as terminal:
        for text in page.values():
            steps = STEP.findall(text)
            assert sum(bool(shown) for _, shown in steps) == text.count("```text"), "all output is compared"
            for commands, shown in steps:
                follow(terminal, commands, shown)
            if text == console:
                browse(terminal, text)
        assert terminal.type("ls; jobs -r") == "", "nothing is left"
