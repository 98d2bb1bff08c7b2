"""Runs the commands of README.md, in network and process namespaces of their own, because they use
fixed ports."""

import re

import pytest
from conftest import ROOT
from shell import run

SERVE = "cargo run --release -- serve"


def blocks():
    return re.findall(r"```sh\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)


def test_the_first_commands_and_the_examples_of_one_broker(tmp_path):
    start, install, use, kill = blocks()[:4]
    assert start.splitlines()[0].startswith(SERVE)
    assert start.splitlines()[1].startswith("scripts/test.sh"), "what runs this"
    assert install.startswith("cargo install --git"), "what scripts/release/check-install.sh runs"
    script = "export MILLRACE_CORES=1\nmillrace serve 2> log & first=$!\nlistens 127.0.0.1:9092\n"
    printed = run(tmp_path, script + use + kill + "millrace consume greetings\nkill -0 $first\n")
    assert printed.count("hello\n") == 2, "the first broker is left alone"
    assert re.search(r"^2000000$", printed, re.MULTILINE), printed[-500:]
    assert printed.count("millrace: ready") == 3, "the second broker was killed and started again"


def test_three_nodes(tmp_path):
    (block,) = [b for b in blocks() if "--peers" in b]
    certificates, serve = block.split("millrace serve", 1)
    serve = "millrace serve" + serve.rstrip() + " --cores 1 --memory 256MiB"
    script = certificates.split("#")[0] + "\n" + "".join(f"millrace cluster issue --node-id {n}\n" for n in (1, 2, 3))
    for number in (1, 2, 3):
        own = serve.replace("--node-id 1", f"--node-id {number}").replace("node-1", f"node-{number}")
        own = re.sub(r"(--\w+-listen) 10\.0\.0\.1", rf"\1 10.0.0.{number}", own)
        script += f"{own} --data-dir data-{number} 2> log-{number} &\n"
    script += "for n in 1 2 3; do listens 10.0.0.$n:9092; done\n"
    status = "millrace cluster status --bootstrap 10.0.0.1:9092"
    script += f"until [ $({status} | grep -c 10.0.0.[123]:9092) = 3 ]; do sleep 0.1; done\n{status}\n"
    printed = run(tmp_path, script)
    assert printed.count("voter") == 2 and "down" not in printed, printed


@pytest.mark.parametrize("title", ["Certificates", "Users and ACLs"])
def test_the_examples_of_security(tmp_path, title):
    section = (ROOT / "docs/start/security.md").read_text().split(f"\n## {title}\n")[1].split("\n## ")[0]
    serve, use = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    printed = run(tmp_path, f"{serve.rstrip()} --cores 1 2> log &\nlistens 127.0.0.1:9092\n{use}")
    assert "topic orders is created" in printed
    assert title == "Certificates" or printed.endswith("hello\n"), printed


def test_the_examples_of_tiered_storage(tmp_path):
    page = (ROOT / "docs/guides/tiered-storage.md").read_text()

    def blocks_of(title):
        return re.findall(r"```sh\n(.*?)```", page.split(f"\n## {title}\n")[1].split("\n## ")[0], re.DOTALL)

    def until(pattern):
        return f"until millrace topic describe history --output json | tr -d ' \\n' | grep '{pattern}'; do sleep 0.2; done >&2\n"

    (serve, write, read), (stop, delete) = blocks_of("Try it"), blocks_of("Turning it off")
    count = "millrace consume history | wc -l\n"
    script = [f"{serve.rstrip()} --cores 1 2> log &\nlistens 127.0.0.1:9092\n", write, until('"local_start_offset":100000'),
              read, stop, count, delete, until('"start_offset":100000'), count]
    printed = run(tmp_path, "".join(script))
    assert re.findall(r"(?m)^\d+$", printed) == ["100000", "100000", "0"], printed
