"""Runs the commands of `millrace` that are clients."""

import os
import pty
import subprocess

from conftest import BINARY, clean_environment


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
