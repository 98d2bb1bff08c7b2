"""Makes the kernel refuse system calls, as container runtimes and some file systems do (seccomp(2))."""

import ctypes
import errno
import os
import platform
import struct

# The numbers of io_uring's calls are the same on all architectures.
NUMBERS = {"io_uring_setup": 425, "io_uring_enter": 426, "io_uring_register": 427} | {
    "x86_64": {"openat": 257, "pwritev2": 328, "sched_setaffinity": 203},
    "aarch64": {"openat": 56, "pwritev2": 287, "sched_setaffinity": 122},
}.get(platform.machine(), {})
LOAD, JUMP_IF_EQUAL, JUMP_IF_SET, RETURN = 0x20, 0x15, 0x45, 0x06
ALLOW, FAIL = 0x7FFF0000, 0x00050000
THIRD_ARGUMENT = 32
NO_NEW_PRIVILEGES, SET_SECCOMP, FILTER_MODE = 38, 22, 2


def refuse(call, error=errno.EPERM, flag=None):
    """For this process and its children. With `flag`, only calls fail whose third argument has it."""
    condition = [(LOAD, 0, 0, THIRD_ARGUMENT), (JUMP_IF_SET, 0, 1, flag)] if flag else []
    steps = [(LOAD, 0, 0, 0), (JUMP_IF_EQUAL, 0, len(condition) + 1, NUMBERS[call]), *condition,
             (RETURN, 0, 0, FAIL | error), (RETURN, 0, 0, ALLOW)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    libc = ctypes.CDLL(None)
    assert libc.prctl(NO_NEW_PRIVILEGES, 1, 0, 0, 0) == 0
    assert libc.prctl(SET_SECCOMP, FILTER_MODE, struct.pack("HP", len(steps), ctypes.addressof(code)), 0, 0) == 0


def refuse_direct_io():
    # A filter does not see what an io_uring opens.
    refuse("io_uring_setup")
    refuse("openat", errno.EINVAL, os.O_DIRECT)
