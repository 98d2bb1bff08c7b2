"""The CPUs that a broker's threads run on."""

import os
import pathlib

import pytest
from commands import millrace

CPUS = sorted(os.sched_getaffinity(0))[:2]
pytestmark = pytest.mark.skipif(len(CPUS) < 2, reason="there is one CPU")
# In the ninth field of a thread's `stat` (include/linux/sched.h).
PF_IO_WORKER = 0x10


def threads(pid):
    """Each thread's name and CPUs, the oldest first, without the kernel's workers."""
    found = []
    for thread in pathlib.Path(f"/proc/{pid}/task").iterdir():
        try:
            # A worker has the name of its shard until it first runs.
            flags = int((thread / "stat").read_text().rpartition(")")[2].split()[6])
            if not flags & PF_IO_WORKER:
                found.append(((thread / "comm").read_text().strip(), os.sched_getaffinity(int(thread.name))))
        except (FileNotFoundError, ProcessLookupError):
            continue
    return found


def cpus_by_name(pid):
    """Of the oldest thread with each name, because a new thread inherits the name of the one that starts it."""
    return dict(reversed(threads(pid)))


def test_a_thread_that_a_shard_starts_does_not_keep_its_cpu(make_cluster):
    cluster = make_cluster(settings={"shard.placement": "pinned"})
    found = cpus_by_name(cluster.node(1).process.pid)
    assert len(found["shard-0"]) == 1
    assert found["liveness"] == os.sched_getaffinity(0)


@pytest.mark.parametrize("runtime", ["auto", "glommio"])
def test_shards_take_the_listed_cpus_in_order(make_broker, runtime):
    broker = make_broker(settings={"cores": 0, "shard.cpus": f"{CPUS[1]}, {CPUS[0]}", "runtime": runtime})
    found = cpus_by_name(broker.pid)
    assert (found["shard-0"], found["shard-1"], found.get("shard-2")) == ({CPUS[1]}, {CPUS[0]}, None)


@pytest.mark.parametrize("started_on", [CPUS, CPUS[:1]], ids=["within the affinity", "outside it"])
def test_no_other_thread_runs_on_a_listed_cpu(make_broker, started_on):
    settings = {"cores": 1, "shard.cpus": CPUS[1], "runtime": "ring"}
    found = threads(make_broker(settings=settings, preexec_fn=lambda: os.sched_setaffinity(0, started_on)).pid)
    assert len(found) > 5
    assert [thread for thread in found if thread[1] != {CPUS[0]}] == [("shard-0", {CPUS[1]})]


def test_records_outlast_a_change_from_many_shards_to_a_short_list(make_broker):
    broker = make_broker(settings={"cores": 16, "memory": "512MiB"})
    lines = [f"{n}:{n}" for n in range(500)]
    millrace("topic", "create", "t", "--partitions", 32, "-b", broker.bootstrap)
    millrace("produce", "t", "--key-separator", ":", "-b", broker.bootstrap, input="\n".join(lines).encode())
    broker.kill()
    broker.settings |= {"cores": 0, "shard.cpus": CPUS[1]}
    printed, _ = millrace("consume", "t", "--format", "%k:%v\\n", "-b", broker.start().bootstrap)
    assert sorted(printed.decode().split()) == sorted(lines)


@pytest.mark.parametrize(
    ("settings", "cause"),
    [
        (["shard.cpus=1023"], "shard.cpus: CPU 1023 does not exist on this host"),
        (["shard.cpus=0,0"], "CPU 0 is listed twice"),
        ([f"shard.cpus={CPUS[0]}", "cores=2"], "but `cores` is 2"),
        (["cores=0-1"], "set shard.cpus=0-1"),
    ],
)
def test_serve_and_doctor_refuse_a_bad_list_with_the_cause(tmp_path, settings, cause):
    arguments = ["--data-dir", tmp_path / "data", *(word for setting in settings for word in ("--set", setting))]
    assert cause in millrace("serve", *arguments, "--kafka-listen", "127.0.0.1:0", code=1)[1]
    printed, errors = millrace("doctor", *arguments, code=1)
    assert cause in printed.decode() + errors
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize("node_id", [1, 2])
def test_doctor_names_the_cpu_that_the_node_of_a_data_folder_takes(make_broker, node_id):
    broker = make_broker(settings={"cores": 1, "shard.placement": "pinned", "node.id": node_id})
    (cpu,) = cpus_by_name(broker.pid)["shard-0"]
    printed, _ = millrace("doctor", "--data-dir", broker.data_dir, "--set", "cores=1")
    assert f"one shard, on CPU {cpu} " in printed.decode()
