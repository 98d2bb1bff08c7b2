"""Reads the guides in docs/, and types their commands into a shell, with free ports for theirs."""

import collections
import contextlib
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import time

from conftest import BINARY, ROOT, clean_environment, free_port
from pki import properties
from timing import wait

# Seconds for one step on a loaded machine.
TIMEOUT = 120


def sections(page):
    """The text under each heading of the second level."""
    parts = (ROOT / "docs" / page).read_text().split("\n## ")[1:]
    return dict(part.split("\n", 1) for part in parts)


def blocks(text, language):
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)


def eventually(what, holds):
    """As `wait`, with longer pauses, for a condition that starts a program."""
    deadline = time.monotonic() + TIMEOUT
    while not holds():
        assert time.monotonic() < deadline, what
        time.sleep(0.5)


class Terminal:
    """One bash in an empty folder. The brokers that it starts get `settings`."""

    def __init__(self, settings):
        self.temporary = tempfile.TemporaryDirectory(prefix="millrace-guide-")
        self.home = pathlib.Path(self.temporary.name)
        self.folder = self.home / "work"
        self.folder.mkdir()
        self.ports = collections.defaultdict(free_port)
        self.processes = []
        (self.home / "millrace").symlink_to(BINARY)
        addresses = {"kafka.listen": self.local("127.0.0.1:9092"), "admin.listen": self.local("127.0.0.1:9641")}
        settings = {**addresses, "memory.journal.dir": self.home, **settings}
        self.environment = clean_environment() | {
            "PATH": f"{self.home}:{pathlib.Path(sys.executable).parent}:{os.environ['PATH']}",
            "XDG_STATE_HOME": str(self.home / "state"),
            "MILLRACE_BOOTSTRAP": addresses["kafka.listen"],
            "MILLRACE_CONFIG": str(properties(self.home / "broker.properties", settings)),
        }
        self.shell, self.screen = self.start("bash")

    def local(self, text):
        """The text with a free port for each of the guide's. Those end in 1, 2, 3 or the shell's `$1`."""
        text = re.sub(r":(9\d\d)\$1", lambda port: f":$(({self.ports[port[1]]} + $1))", text)
        return re.sub(r":(9\d\d)([123])\b", lambda port: f":{self.ports[port[1]] + int(port[2])}", text)

    def start(self, command):
        """Runs one command as in another terminal. Returns its process and the file with its output."""
        screen = self.home / f"screen-{len(self.processes)}"
        with screen.open("w") as output:
            # If the tests run in the background, Ctrl-C is ignored, and children would inherit that.
            process = subprocess.Popen(
                ["bash", "-c", f"exec env --default-signal=INT {self.local(command)}"],
                cwd=self.folder, env=self.environment, start_new_session=True,
                stdin=subprocess.PIPE, stdout=output, stderr=output, text=True,
            )
        self.processes.append((process, screen))
        return process, screen

    def start_until(self, command, expected):
        process, screen = self.start(command)
        wait(f"{command} prints {expected}", lambda: expected in screen.read_text() or process.poll() is not None, TIMEOUT)
        assert expected in screen.read_text()
        return process

    def type(self, commands, codes=(0,)):
        """What the commands print. `codes` allows exit codes for the last one that fails, or 0 for none."""
        start = len(self.screen.read_text())
        self.shell.stdin.write(f"code=0; trap 'code=$?' ERR; {{ :\n{self.local(commands)}\n}} < /dev/null; echo \"[exit $code]\"\n")
        self.shell.stdin.flush()

        def ended():
            return re.match(r"(.*)\[exit (\d+)\]\n", self.screen.read_text()[start:], re.DOTALL)

        wait(f"{commands} ends", ended, TIMEOUT)
        printed, code = ended().groups()
        assert int(code) in codes, f"{commands}\n{printed}"
        return printed

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process, screen in self.processes:
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
            process.communicate()
            print(screen.read_text()[-3000:])
        for log in self.folder.glob("*.log"):
            print(log.read_text()[-3000:])
        self.temporary.cleanup()
