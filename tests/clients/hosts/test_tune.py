"""`millrace tune` on a made-up host: files as the kernel has them, below a folder of the test."""

import json
import os
import pathlib
import shutil
import subprocess
import tempfile

import pytest
from conftest import BINARY, clean_environment
from fake_host import DISK, HOST, make_host

SCHEDULER = f"{DISK}/virtio1/block/vdb/queue/scheduler"
QUEUE = f"{DISK}/virtio1/block/vdb/queue/nr_requests"
CARD_INTERRUPT = "/proc/irq/41/smp_affinity_list"
SAVED = "run/millrace-tune/former-values"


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


def findings(host, *arguments):
    checked = json.loads(on(host, "check", "--output", "json", *arguments).stdout)
    return {finding["check"]: finding for finding in checked["findings"]}


def test_check_says_what_is_wrong_and_changes_nothing(host):
    before = files(host)
    checked = on(host, "check")
    assert checked.returncode == 1 and not checked.stderr, checked
    assert "I/O scheduler of vdb: mq-deadline; wanted: none" in checked.stdout
    assert "docs/guides/host-settings.md#disk-queue" in checked.stdout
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
        "notes": "docs/guides/host-settings.md#clock-source",
    }
    assert files(host) == before


@pytest.mark.parametrize("choice, reserved, state", [("madvise", 0, "as-wanted"), ("never", 0, "apply"), ("never", 512, "as-wanted")])
def test_a_host_must_have_some_huge_pages(host, choice, reserved, state):
    (host / "sys/kernel/mm/transparent_hugepage/enabled").write_text("always madvise never\n".replace(choice, f"[{choice}]"))
    pages = host / "sys/kernel/mm/hugepages/hugepages-2048kB"
    pages.mkdir(parents=True)
    (pages / "nr_hugepages").write_text(f"{reserved}\n")
    found = findings(host)["transparent huge pages"]
    assert found["state"] == state and ("512 reserved" in found["present"]) == bool(reserved)


def test_the_disk_of_the_journal_is_checked_too(host):
    def of_devices(journal_dir):
        checked = json.loads(on(host, "check", "--output", "json", "--set", f"journal.dir={journal_dir}").stdout)
        return [(finding["check"], finding["device"], finding["state"]) for finding in checked["findings"] if finding["device"]]

    queue = host / DISK / "virtio1/block/vdc/queue"
    queue.mkdir(parents=True)
    (queue / "scheduler").write_text("none [mq-deadline]\n")
    (host / "sys/block/vdc").symlink_to(f"../../{DISK}/virtio1/block/vdc")
    (host / "sys/dev/block/254:32").symlink_to("../../block/vdc")
    (host / "journal").mkdir()
    with open(host / "proc/self/mountinfo", "a") as mounts:
        mounts.write("30 28 254:32 / /journal rw - btrfs /dev/vdc rw\n")
    found, beside = of_devices("/journal"), of_devices("/data/journal")
    assert {("I/O scheduler", "vdc", "apply"), ("file system", "journal.dir", "by-hand"), *beside} <= set(found)
    assert {device for _, device, _ in beside} == {"vdb", "eth0"}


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


def write(host, texts):
    for path, text in texts.items():
        (host / path).parent.mkdir(parents=True, exist_ok=True)
        (host / path).write_text(text + "\n")


def planned(host, *arguments):
    """What `apply` would write, by path."""
    done = tune("apply", "--root", host, "--dry-run", "--output", "json", *arguments)
    assert done.returncode == 0, done
    return {change["path"]: change["to"] for change in json.loads(done.stdout)["changes"]}


def test_interrupts_avoid_the_shards_of_the_brokers_own_settings(host):
    write(host, {"data/millrace/millrace.identity": "node_id = 2"})
    write(host, {CARD_INTERRUPT[1:]: "0-3", "proc/irq/41/effective_affinity_list": "0-3"})
    config = host / "millrace.toml"
    for settings, arguments, interrupts in [
        ("", [], "2"),
        ("", ["--node-id", 1], "3"),
        ("node.id = 3", [], "1"),
        ("cores = 1", ["--cores", 2, "--node-id", 1], "2-3"),
        ('memory = "64MiB"', [], "0,2-3"),
        ("shard.cpus = [1, 3]", [], "0,2"),
        ('shard.cpus = "1,3"', ["--set", "shard.cpus=0-2:2"], "1,3"),
    ]:
        config.write_text(f'data.dir = "/data/millrace"\n{settings}\n')
        assert planned(host, "--config", config, *arguments)[CARD_INTERRUPT] == interrupts, (settings, arguments)


def test_the_advice_for_isolated_cores_puts_the_shards_on_them(host):
    governor = "sys/devices/system/cpu/cpu7/cpufreq/scaling_governor"
    write(host, {"sys/devices/system/cpu/online": "0-7", "sys/devices/system/cpu/isolated": "4-7", governor: "powersave"})
    advice = findings(host)["isolated cores"]
    assert advice["state"] == "by-hand" and "set shard.cpus=4-7 " in advice["remedy"]
    followed = findings(host, "--set", "shard.cpus=4-7")
    assert followed["isolated cores"] | {"state": "as-wanted", "present": "4-7, shards on 4-7"} == followed["isolated cores"]
    assert followed["network interrupts"]["wanted"].startswith("0-3,")
    assert planned(host, "--set", "shard.cpus=4-7")[f"/{governor}"] == "performance"


def test_settings_that_the_broker_refuses_stop_apply_but_not_undo(host):
    before = files(host)
    refused = on(host, "apply", "--set", "shard.cpus=2-4")
    assert refused.returncode == 1 and "CPU 4 does not exist on this host: choose from 0-3" in refused.stderr, refused
    listed = on(host, "apply", "--cores", "0-1")
    assert listed.returncode == 2 and "shard.cpus=0-1" in listed.stderr, listed
    assert files(host) == before
    assert on(host, "undo", "--config", host / "missing.toml").returncode == 0


@pytest.mark.skipif(not os.sched_getaffinity(0) >= {0, 1}, reason="it measures CPUs 0 and 1")
def test_the_proposals_name_isolated_cores_and_shared_memory(host):
    cpus = {"sys/devices/system/cpu/online": "0-1", "sys/devices/system/cpu/isolated": "1"}
    write(host, cpus | {"proc/self/status": "Cpus_allowed_list:\t0"})
    proposal = json.loads(on(host, "cores", "--output", "json").stdout)
    assert proposal["set"] == ["cores=1", "shard.cpus=1"]
    assert {"shard.cpus=1", "local.rings=true"} <= set(proposal["spinning"]["set"])
    assert proposal["spinning"]["client_cores"] == [0]
