"""Runs the commands of `millrace` that are clients."""

import json
import os
import pty
import subprocess
import termios

from conftest import BINARY, clean_environment

BOM = b"\xef\xbb\xbf"


def millrace(*arguments, input=b"", code=0, **variables):
    """What a command prints on standard output, as bytes, and on standard error, as text."""
    done = subprocess.run([BINARY, *map(str, arguments)], check=False, input=input, capture_output=True, timeout=90,
                          env=clean_environment() | variables)
    assert done.returncode == code, (done.stdout, done.stderr)
    return done.stdout, done.stderr.decode()


def on_terminal(*arguments):
    """The bytes that a command sends to a terminal as its standard output."""
    screen, terminal = pty.openpty()
    with subprocess.Popen([BINARY, *map(str, arguments)], stdout=terminal, env=clean_environment()) as process:
        os.close(terminal)
        printed = b""
        try:
            while piece := os.read(screen, 65536):
                printed += piece
        except OSError:
            # Linux ends a terminal with EIO.
            pass
        os.close(screen)
    assert process.returncode == 0
    return printed.replace(b"\r\n", b"\n")


def start(broker, *arguments, **options):
    """Starts `millrace …` for a broker, with pipes for its input and output."""
    command = [BINARY, *map(str, arguments), "--bootstrap", broker.bootstrap]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    return subprocess.Popen(command, env=clean_environment(), **{**pipes, **options})


def run(broker, *arguments, input="", code=0):
    """Runs `millrace …` and returns what it prints, on standard error if it fails."""
    process = start(broker, *arguments)
    out, error = process.communicate(input, timeout=60)
    assert process.returncode == code, (out, error)
    if code == 0:
        assert error == ""
        return out
    assert error.startswith("millrace: ") and error.count("\n") == 1, "one clear line"
    return error


def shown(broker, *arguments, **options):
    return json.loads(run(broker, *arguments, "--output", "json", **options))


def completed(*arguments, **options):
    command = [BINARY, *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False, env=clean_environment(), **options)


def produce(broker, topic, data, *options):
    """The exit code of `produce` for these bytes, and its standard error."""
    process = start(broker, "produce", topic, *options, text=False)
    _, error = process.communicate(data, timeout=60)
    return process.returncode, error.decode()


def on_terminal_with_errors(broker, *arguments):
    """What a command prints to a terminal, on both of its streams."""
    screen, terminal = pty.openpty()
    process = start(broker, *arguments, stdout=terminal, stderr=terminal)
    os.close(terminal)
    printed = b""
    try:
        while piece := os.read(screen, 65536):
            printed += piece
    except OSError:
        # Linux ends a terminal with EIO.
        pass
    os.close(screen)
    process.communicate(timeout=30)
    return printed.decode().replace("\r\n", "\n")


def interactive(*arguments, typed=""):
    """The exit code, standard output, and what a terminal with the other two streams shows."""
    screen, terminal = pty.openpty()
    termios.tcsetwinsize(terminal, (24, 120))
    streams = {"stdin": terminal, "stdout": subprocess.PIPE, "stderr": terminal}
    process = subprocess.Popen([BINARY, *map(str, arguments)], env=clean_environment() | {"TERM": "xterm"}, **streams)
    os.close(terminal)
    os.write(screen, typed.encode())
    printed = b""
    try:
        while piece := os.read(screen, 65536):
            printed += piece
    except OSError:
        # Linux ends a terminal with EIO.
        pass
    os.close(screen)
    out, _ = process.communicate(timeout=90)
    return process.returncode, out.decode(), printed.decode()


def refused(cluster, *arguments):
    live = ",".join(f"127.0.0.1:{n.port}" for n in cluster.nodes if n.process.poll() is None)
    command = [BINARY, "cluster", *map(str, arguments), "--bootstrap", live]
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)
    assert done.returncode == 1, done.stdout + done.stderr
    return done.stderr


def rows(text):
    return [line.split() for line in text.splitlines()]
