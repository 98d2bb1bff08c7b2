"""Small file systems on loop devices, which a test can fill."""

import os
import shutil
import subprocess
import tempfile
import time

import pytest

KEPT_FREE = 30_000_000


def loop_mounts_can_be_made():
    if os.geteuid() != 0 or not shutil.which("mkfs.ext4"):
        return False
    with tempfile.TemporaryDirectory() as folder:
        image, mount = os.path.join(folder, "image"), os.path.join(folder, "mount")
        os.mkdir(mount)
        made = subprocess.run(f"truncate -s 16M {image} && mkfs.ext4 -q {image} && mount -o loop {image} {mount}", shell=True, check=False)
        if made.returncode == 0:
            subprocess.run(["umount", mount], check=True)
        return made.returncode == 0


@pytest.fixture
def small_disk(tmp_path):
    image, mount = tmp_path / "image", tmp_path / "mount"
    mount.mkdir()
    subprocess.run(["truncate", "-s", "200M", image], check=True)
    subprocess.run(["mkfs.ext4", "-qF", "-m", "0", image], check=True)
    subprocess.run(["mount", "-o", "loop", image, mount], check=True)
    yield mount
    # What an io_uring refers to outlives its process for a moment.
    until = time.monotonic() + 10
    while subprocess.run(["umount", mount], check=False).returncode:
        assert time.monotonic() < until, "the disk is still in use"
        time.sleep(0.1)


def fill(mount, leave=0):
    """Fills the disk except for `leave` bytes, and waits until the broker has noticed, which checks
    once a second."""
    before = None
    # Records that are still on their way from the journal to their segments need space, too.
    while before != (before := shutil.disk_usage(mount).free):
        time.sleep(0.5)
    name = mount / f"filler-{len(list(mount.iterdir()))}"
    with open(name, "wb", 0) as file:
        left = shutil.disk_usage(mount).free - leave
        if leave:
            os.posix_fallocate(file.fileno(), 0, left)
        for piece in () if leave else (1 << 20, 4096):
            try:
                while True:
                    file.write(bytes(piece))
            except OSError:
                pass
    time.sleep(2)
