"""`millrace tune` on a made-up host: files as the kernel has them, below a folder of the test."""

import json
import os
import pathlib
import shutil
import subprocess
import tempfile

import pytest
from conftest import BINARY, clean_environment

DISK = "sys/devices/pci0000:00/0000:00:02.0"
CARD = "sys/devices/pci0000:00/0000:00:03.0"
IDLE = "sys/devices/system/cpu/cpu{}/cpuidle/state{}/{}"

# Four cores, of which shards take 0 to 2. The disk is vdb, with a queue interrupt that the kernel
# does not let anybody move.
HOST = {
    "proc/self/status": "Name:\tmillrace\nSeccomp:\t0\nCpus_allowed_list:\t0-3\n",
    "proc/self/limits": "Limit  Soft Limit  Hard Limit  Units\n"
    "Max open files            1024                 524288               files     \n"
    "Max locked memory         8388608              8388608              bytes     \n",
    "proc/self/cgroup": "0::/\n",
    "proc/self/mountinfo": "28 1 254:0 / / rw,relatime - ext4 /dev/vda rw\n"
    "29 28 254:17 / /data rw,relatime - ext4 /dev/vdb1 rw\n",
    "proc/stat": "cpu  1000 0 1000 8000 0 0 0 5 0 0\n",
    "proc/pressure/cpu": "some avg10=90.00 avg60=50.00 avg300=1.25 total=12345\n"
    "full avg10=0.00 avg60=0.00 avg300=0.00 total=0\n",
    "proc/swaps": "Filename Type Size Used Priority\n/swap file 1048572 0 -2\n",
    "proc/sys/vm/swappiness": "60\n",
    "proc/sys/net/core/rmem_max": "212992\n",
    "proc/sys/net/core/wmem_max": "4194304\n",
    "proc/sys/kernel/io_uring_disabled": "0\n",
    "proc/irq/35/smp_affinity_list": "0-3\n",
    "proc/irq/35/effective_affinity_list": "0\n",
    "proc/irq/36/smp_affinity_list": "0-3\n",
    "proc/irq/36/effective_affinity_list": "3\n",
    "proc/irq/41/smp_affinity_list": "0-1\n",
    "proc/irq/41/effective_affinity_list": "1\n",
    "sys/kernel/mm/transparent_hugepage/enabled": "[always] madvise never\n",
    "sys/devices/system/clocksource/clocksource0/current_clocksource": "hpet\n",
    "sys/devices/system/clocksource/clocksource0/available_clocksource": "tsc hpet acpi_pm\n",
    "sys/devices/system/cpu/online": "0-3\n",
    "sys/devices/system/cpu/isolated": "\n",
    **{f"sys/devices/system/cpu/cpu{core}/cpufreq/scaling_governor": "powersave\n" for core in range(4)},
    **{IDLE.format(core, state, "latency"): f"{us}\n" for core in range(4) for state, us in enumerate((0, 2, 133))},
    **{IDLE.format(core, state, "disable"): "0\n" for core in range(4) for state in range(3)},
    f"{DISK}/irq": "0\n",
    f"{DISK}/msi_irqs/35": "msix\n",
    f"{DISK}/msi_irqs/36": "msix\n",
    f"{DISK}/virtio1/block/vdb/vdb1/partition": "1\n",
    f"{DISK}/virtio1/block/vdb/queue/scheduler": "none [mq-deadline] kyber\n",
    f"{DISK}/virtio1/block/vdb/queue/nr_requests": "1000\n",
    f"{DISK}/virtio1/block/vdb/queue/write_cache": "write back\n",
    f"{DISK}/virtio1/block/vdb/queue/fua": "0\n",
    f"{CARD}/irq": "0\n",
    f"{CARD}/msi_irqs/41": "msix\n",
    f"{CARD}/virtio2/net/eth0/operstate": "up\n",
    f"{CARD}/virtio2/net/eth0/queues/rx-0/rps_cpus": "0f\n",
    f"{CARD}/virtio2/net/eth0/queues/tx-0/xps_cpus": "00\n",
    f"{CARD}/virtio2/net/eth0/queues/tx-1/xps_cpus": "00\n",
}
LINKS = {
    "sys/dev/block/254:17": f"../../../{DISK}/virtio1/block/vdb/vdb1",
    "sys/block/vdb": f"../../{DISK}/virtio1/block/vdb",
    "sys/class/net/eth0": f"../../../{CARD}/virtio2/net/eth0",
    f"{CARD}/virtio2/net/eth0/device": "../../../virtio2",
}
SCHEDULER = f"{DISK}/virtio1/block/vdb/queue/scheduler"
QUEUE = f"{DISK}/virtio1/block/vdb/queue/nr_requests"
SAVED = "run/millrace-tune/former-values"


def make_host(root):
    for path, text in HOST.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)
    for path, target in LINKS.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).symlink_to(target)
    (root / "proc/irq/36/smp_affinity_list").chmod(0o444)
    (root / "data").mkdir()
    return root


@pytest.fixture
def host(tmp_path):
    return make_host(tmp_path)


def tune(*arguments, binary=BINARY, **options):
    command = [binary, "tune", *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, env=clean_environment(), **options)


def on(host, command, *arguments):
    return tune(command, "--root", host, "--data-dir", "/data/millrace", *arguments)


def answer(host):
    """What the kernel does when a value is written: it lists the choices again, and another scheduler
    has another queue."""
    for path in (SCHEDULER, "sys/kernel/mm/transparent_hugepage/enabled"):
        choices = HOST[path].replace("[", "").replace("]", "").split()
        text = (host / path).read_text()
        if text.strip() in choices:
            (host / path).write_text(" ".join(f"[{c}]" if c == text.strip() else c for c in choices) + "\n")
    if "[none]" in (host / SCHEDULER).read_text():
        (host / QUEUE).write_text("256\n")


def files(host):
    return {str(p.relative_to(host)): p.read_bytes() for p in host.rglob("*") if p.is_file() and not p.is_symlink()}


def findings(host):
    checked = json.loads(on(host, "check", "--output", "json").stdout)
    return {finding["check"]: finding for finding in checked["findings"]}


def test_check_says_what_is_wrong_and_changes_nothing(host):
    before = files(host)
    checked = on(host, "check")
    assert checked.returncode == 1 and not checked.stderr, checked
    assert "I/O scheduler of vdb: mq-deadline; wanted: none" in checked.stdout
    assert "docs/host-settings.md#disk-queue" in checked.stdout
    found = findings(host)
    states = {name: finding["state"] for name, finding in found.items()}
    for name in ("I/O scheduler", "network interrupts", "CPU governor", "idle states", "clock source", "swappiness", "socket buffers"):
        assert states[name] == "apply", (name, states)
    assert states["write cache"] == "hardware"
    assert states["file system"] == states["own file system"] == states["steal time"] == "as-wanted"
    assert found["network interrupts"]["wanted"].startswith("3,")
    assert "1 % of the last" in found["other programs"]["present"]
    assert found["clock source"] == found["clock source"] | {
        "path": "/sys/devices/system/clocksource/clocksource0/current_clocksource",
        "present": "hpet",
        "notes": "docs/host-settings.md#clock-source",
    }
    assert files(host) == before


def test_undo_gives_back_every_byte(host):
    before = files(host)
    for _ in range(2):
        applied = on(host, "apply")
        assert applied.returncode == 0, applied
        answer(host)
        checked = on(host, "check")
        assert checked.returncode == 0, checked.stdout
    assert "nothing to change" in applied.stdout
    assert (host / "proc/irq/41/smp_affinity_list").read_text() == "3\n"
    assert (host / QUEUE).read_text() == "256\n"
    undone = on(host, "undo")
    assert undone.returncode == 0, undone
    answer(host)
    assert files(host) == before
    assert "nothing to change" in on(host, "undo").stdout


def test_a_dry_run_prints_the_commands_that_do_the_same(host, tmp_path_factory):
    before = files(host)
    other = make_host(tmp_path_factory.mktemp("other"))
    for command in ("apply", "undo"):
        printed = on(other, command, "--dry-run")
        assert printed.returncode == 0 and "echo none >" in printed.stdout or command == "undo", printed
        assert json.loads(on(other, command, "--dry-run", "--output", "json").stdout)["dry_run"]
        assert files(other) == before
        subprocess.run(["sh", "-e"], input=printed.stdout, text=True, check=True)
        if command == "apply":
            on(host, "apply")
            (host / SAVED).rename(tmp_path_factory.mktemp("saved") / "values")
            assert files(host) == files(other) != before
            shutil.rmtree(other)
            make_host(other)


@pytest.mark.parametrize("written", [0, 3, 8])
def test_an_apply_that_was_killed_halfway_is_undone(host, written):
    before = files(host)
    applied = json.loads(on(host, "apply", "--output", "json").stdout)["changes"]
    # As if the process had ended after so many writes.
    for change in applied[written:]:
        path = os.path.realpath(host / change["path"][1:])
        pathlib.Path(path).write_bytes(before[os.path.relpath(path, host)])
    answer(host)
    # The values of a further run do not replace the first ones.
    on(host, "apply")
    answer(host)
    assert on(host, "undo").returncode == 0
    answer(host)
    assert files(host) == before


@pytest.mark.skipif(os.geteuid() != 0, reason="others may not even begin")
def test_a_value_that_cannot_be_written_is_named_and_keeps_no_other_from_being_written(host):
    # The kernel refuses to change this one, to root as well.
    swappiness = host / "proc/sys/vm/swappiness"
    swappiness.unlink()
    swappiness.symlink_to("/proc/sys/kernel/ngroups_max")
    before = files(host)
    applied = on(host, "apply")
    assert applied.returncode == 1
    refused = [line for line in applied.stdout.splitlines() if "and not" in line]
    assert len(refused) == 1 and refused[0].startswith("/proc/sys/vm/swappiness: 65536, and not 1"), applied
    assert (host / "sys/devices/system/cpu/cpu3/cpufreq/scaling_governor").read_text() == "performance\n"
    answer(host)
    assert on(host, "undo").returncode == 0
    answer(host)
    assert files(host) == before


def test_former_values_that_are_damaged_stop_everything(host):
    on(host, "apply")
    answer(host)
    (host / SAVED).write_text("/etc/passwd x\n")
    before = files(host)
    undone = on(host, "undo")
    assert undone.returncode == 1 and "/etc/passwd" in undone.stderr and undone.stderr.count("\n") == 1, undone
    assert files(host) == before


def test_without_root_there_is_one_clear_line():
    root = pathlib.Path(tempfile.mkdtemp(prefix="millrace-tune-"))
    try:
        make_host(root)
        root.chmod(0o755)
        for path in HOST:
            (root / path).chmod(0o444)
        # The build may be where other users cannot run it.
        binary = shutil.copy(BINARY, root.with_suffix(".program"))
        user = {"user": 65534, "binary": binary} if os.geteuid() == 0 else {}
        before = files(root)
        applied = tune("apply", "--root", root, "--data-dir", "/data", **user)
        assert applied.returncode == 1 and not applied.stdout, applied
        assert "run this as root" in applied.stderr and applied.stderr.count("\n") == 1, applied
        assert files(root) == before
        assert tune("check", "--root", root, "--data-dir", "/data", **user).returncode == 1
    finally:
        shutil.rmtree(root)
        root.with_suffix(".program").unlink(missing_ok=True)


def test_this_machine_is_checked_without_an_error(tmp_path):
    checked = tune("check", "--data-dir", tmp_path)
    assert checked.returncode in (0, 1) and not checked.stderr, checked
    assert "steal time" in checked.stdout


def test_cores_are_measured_and_their_number_is_proposed(tmp_path):
    measured = tune("cores", "--data-dir", tmp_path, "--output", "json")
    assert measured.returncode == 0 and not measured.stderr, measured
    proposal = json.loads(measured.stdout)
    assert {core["core"] for core in proposal["cores"]} == os.sched_getaffinity(0)
    shards = sum(core["has_shard"] for core in proposal["cores"])
    assert proposal["set"] == [f"cores={shards}"]
    if spinning := proposal["spinning"]:
        assert "spin.us=2000" in spinning["set"] and min(os.sched_getaffinity(0)) not in spinning["client_cores"]
    for core in proposal["cores"]:
        assert 0 < core["wake_up"]["p50_us"] <= core["wake_up"]["p99_us"]
        assert 0 < core["durable_write"]["p50_us"] <= core["durable_write"]["p99_us"]
    assert not list(tmp_path.iterdir())
