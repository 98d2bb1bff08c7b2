"""The broker as it runs in the image. A folder stands in for the image's root."""

import subprocess

import pytest
from conftest import BINARY, clean_environment, free_port
from containers import private_network
from kafka_images import prefixed


class Image:
    def __init__(self, root):
        self.root = root
        self.processes = []
        self.workdir = None
        self.binary = BINARY
        self.defaults = self.write(
            "usr/share/millrace/defaults.properties",
            f"data.dir={root}/var/lib/millrace\nlisteners=PLAINTEXT://0.0.0.0:9092\nadvertised.listeners=PLAINTEXT://localhost:9092\n"
            f"cores=1\njournal.bytes={16 << 20}\n",
        )
        self.mount()

    def write(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(text.encode())
        return path

    def mount(self, *points):
        self.write("proc/self/mountinfo", "".join(f"9 1 8:1 /v {point} rw - ext4 /dev/a rw\n" for point in ("/", *points)))

    def launch(self, variables, **others):
        """`others` are variables without a prefix."""
        own = {"MILLRACE_IMAGE_ROOT": self.root, "MILLRACE_CONFIG": self.defaults, "MILLRACE_ADMIN_LISTEN": f"127.0.0.1:{free_port()}"}
        environment = prefixed(own | variables) | others
        self.log = self.root / f"{len(self.processes)}.log"
        with self.log.open("w") as log:
            process = subprocess.Popen([self.binary, "serve"], cwd=self.workdir, env=environment, stdout=subprocess.PIPE, stderr=log, text=True)
        self.processes.append(process)
        return self.processes[-1]

    def start(self, variables, **others):
        """Returns the line with the addresses for clients."""
        line = self.launch(variables, **others).stdout.readline()
        assert "ready" in line, self.log.read_text()
        return line

    def stop(self):
        """Returns the log of the last broker."""
        self.processes[-1].terminate()
        assert self.processes[-1].wait(60) == 0
        return self.log.read_text()

    def files(self):
        return {path: path.is_file() and path.read_bytes() for path in self.root.glob("*/**/*")}

    def refusal(self, variables):
        before = self.files()
        assert self.launch(variables).wait(30) == 1
        assert self.files() == before
        return self.log.read_text()

    def folders(self):
        return sorted(str(path.parent.relative_to(self.root)) for path in self.root.rglob("millrace.identity"))


@pytest.fixture(name="image")
def image_fixture(tmp_path):
    """In a network of its own, because the listeners are on all addresses."""
    with private_network():
        image = Image(tmp_path)
        yield image
        for process in image.processes:
            process.kill()
            process.wait(30)


def millrace(*arguments, code=0, **options):
    done = subprocess.run([BINARY, *map(str, arguments)], env=clean_environment(), capture_output=True, text=True, check=False, **options)
    assert done.returncode == code, done
    return done.stdout
