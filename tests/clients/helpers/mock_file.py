"""A file in memory, served over FUSE, whose operations a test can delay, cut short or interrupt."""

import contextlib
import ctypes
import errno
import mmap
import os
import struct
import threading
from collections import Counter

# Operations and flags of <linux/fuse.h>.
FORGET, GETATTR, SETATTR, OPEN, READ, WRITE, STATFS, RELEASE, FSYNC = 2, 3, 4, 14, 15, 16, 17, 18, 20
FLUSH, INIT, INTERRUPT, BATCH_FORGET = 25, 26, 36, 42
ASYNC_READ, BIG_WRITES, ASYNC_DIO, MAX_PAGES = 1, 1 << 5, 1 << 15, 1 << 22
FATTR_SIZE = 1 << 3
MNT_DETACH = 2

IN_HEADER = struct.Struct("<IIQ24x")
TRANSFER = struct.Struct("<8xQI20x")
WRITE_MAX = 1 << 20
SIZE_MAX = 1 << 30
BLOCK = 4096
LIBC = ctypes.CDLL(None, use_errno=True)


class MockFile:
    """Mounted over the file at `path` until `close`. Only with `is_async` do writes pass one that is held;
    only without it does the kernel pass on a short write, instead of EIO."""

    def __init__(self, path, size=0, is_async=False):
        self.path, self.size, self.is_async = path, size, is_async
        self.bytes = mmap.mmap(-1, SIZE_MAX, flags=mmap.MAP_PRIVATE)
        # Every other read, write and flush fails with EINTR, and long writes are cut in half.
        self.is_moody = False
        self.faults = Counter()
        self.has_held = threading.Event()
        self._mark, self._held = None, None
        self._interrupted = set()
        self._device = os.open("/dev/fuse", os.O_RDWR)
        options = f"fd={self._device},rootmode=100000,user_id=0,group_id=0"
        if LIBC.mount(b"millrace-test", bytes(path), b"fuse", 0, options.encode()):
            raise OSError(ctypes.get_errno(), "cannot mount a FUSE file")
        threading.Thread(target=self._serve, daemon=True).start()

    def hold(self, mark):
        """The next write that contains `mark` stays in flight until `release`."""
        self._mark = mark

    def release(self):
        held, self._held = self._held, None
        if held:
            self._write(*held)

    def close(self):
        self.release()
        LIBC.umount2(bytes(self.path), MNT_DETACH)

    def _reply(self, request, body=b"", error=0):
        os.write(self._device, struct.pack("<IiQ", 16 + len(body), -error, request) + body)

    def _write(self, request, position, data):
        self.bytes[position : position + len(data)] = data
        self.size = max(self.size, position + len(data))
        self._reply(request, struct.pack("<I4x", len(data)))

    def _serve(self):
        # Reading fails once the file is unmounted.
        with contextlib.suppress(OSError):
            while message := os.read(self._device, WRITE_MAX + BLOCK):
                _, operation, request = IN_HEADER.unpack_from(message)
                self._handle(operation, request, message[IN_HEADER.size :])
        os.close(self._device)

    def _interrupts(self, operation, body):
        """Whether this is the first attempt at an operation that is to be interrupted."""
        if not self.is_moody or operation not in (READ, WRITE, FSYNC):
            return False
        attempt = (operation, None if operation == FSYNC else TRANSFER.unpack_from(body)[0])
        self._interrupted ^= {attempt}
        return attempt in self._interrupted

    def _handle(self, operation, request, body):
        if self._interrupts(operation, body):
            self.faults[operation] += 1
            self._reply(request, error=errno.EINTR)
        elif operation == INIT:
            flags = ASYNC_READ | BIG_WRITES | MAX_PAGES | (ASYNC_DIO if self.is_async else 0)
            self._reply(request, struct.pack("<IIIIHHIIH34x", 7, 31, 0, flags, 64, 64, WRITE_MAX, 1, WRITE_MAX // BLOCK))
        elif operation in (GETATTR, SETATTR):
            if operation == SETATTR and struct.unpack_from("<I", body)[0] & FATTR_SIZE:
                self.size = struct.unpack_from("<Q", body, 16)[0]
            self._reply(request, struct.pack("<16xQQ44xII12xI4x", 1, self.size, 0o100600, 1, BLOCK))
        elif operation == READ:
            position, length = TRANSFER.unpack_from(body)
            self._reply(request, self.bytes[position : min(position + length, self.size)])
        elif operation == WRITE:
            self._take_write(request, TRANSFER.unpack_from(body)[0], body[TRANSFER.size :])
        elif operation in (OPEN, STATFS, RELEASE, FSYNC, FLUSH):
            self._reply(request, bytes({OPEN: 16, STATFS: 80}.get(operation, 0)))
        elif operation not in (FORGET, BATCH_FORGET, INTERRUPT):
            self._reply(request, error=errno.ENOSYS)

    def _take_write(self, request, position, data):
        if self._mark and self._mark in data:
            self._mark, self._held = None, (request, position, data)
            self.has_held.set()
            return
        if self.is_moody and len(data) >= 2 * BLOCK:
            self.faults["short"] += 1
            data = data[: len(data) // (2 * BLOCK) * BLOCK]
        self._write(request, position, data)
