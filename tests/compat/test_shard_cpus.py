"""The CPUs that a broker's threads run on."""

import os
import pathlib

import pytest

CPUS = sorted(os.sched_getaffinity(0))[:2]
pytestmark = pytest.mark.skipif(len(CPUS) < 2, reason="there is one CPU")


def threads(pid):
    """Each thread's name and CPUs, without the kernel's workers."""
    found = []
    for thread in pathlib.Path(f"/proc/{pid}/task").iterdir():
        try:
            found.append(((thread / "comm").read_text().strip(), os.sched_getaffinity(int(thread.name))))
        except (FileNotFoundError, ProcessLookupError):
            continue
    return [(name, cpus) for name, cpus in found if not name.startswith("iou-")]


def test_a_thread_that_a_shard_starts_does_not_keep_its_cpu(make_cluster):
    cluster = make_cluster(settings={"shard.placement": "pinned"})
    found = dict(threads(cluster.node(1).process.pid))
    assert len(found["shard-0"]) == 1
    assert found["liveness"] == os.sched_getaffinity(0)
