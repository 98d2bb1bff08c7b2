"""`journal.dir`: killed brokers whose journal alone has the last records, on its way between disks."""

import json
import pathlib
import shutil
import subprocess
import tempfile

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from conftest import BINARY, clean_environment, free_port
from disks import loop_mounts_can_be_made
from frozen_folders import PREVIOUS, needs_previous
from monitoring import samples

PARTITIONS = 4
SETTINGS = {"cores": 2, "journal.bytes": 4 << 20, "num.partitions": PARTITIONS}


def folder(parent, name):
    (parent / name).mkdir()
    return parent / name


def write(broker, value):
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    errors = []
    for partition in range(PARTITIONS):
        producer.produce("t", value, partition=partition, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(30) == 0 and errors == [None] * PARTITIONS


def assert_has(broker, *values):
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g", "enable.auto.commit": False})
    consumer.assign([TopicPartition("t", partition, 0) for partition in range(PARTITIONS)])
    found = consumer.consume(PARTITIONS * len(values), 30)
    consumer.close()
    expected = [(partition, offset, value) for partition in range(PARTITIONS) for offset, value in enumerate(values)]
    assert sorted((m.partition(), m.offset(), m.value()) for m in found) == expected


def run(*arguments, **environment):
    environment = clean_environment() | environment
    return subprocess.run([BINARY, *map(str, arguments)], capture_output=True, text=True, env=environment, timeout=60, check=False)


def refusal(broker):
    """The message of a start that fails. `doctor` must say the same."""
    settings = [word for name, value in broker.settings.items() for word in ("--set", f"{name}={value}")]
    started = run("serve", "--data-dir", broker.data_dir, "--kafka-listen", "127.0.0.1:0", *settings)
    assert started.returncode == 1, started.stderr
    variables = {"MILLRACE_" + name.upper().replace(".", "_"): str(value) for name, value in broker.settings.items()}
    examined = json.loads(run("doctor", "--data-dir", broker.data_dir, "--output", "json", **variables).stdout)
    (finding,) = [finding for finding in examined["findings"] if finding["what"] == "journal"]
    assert not examined["can_start"] and f"journal.dir: {finding['text']}" in started.stderr, (finding, started.stderr)
    return finding["text"]


@pytest.fixture
def killed(make_broker, tmp_path):
    """Its journal is in `tmp_path/a`."""
    broker = make_broker(settings=SETTINGS | {"journal.dir": folder(tmp_path, "a")})
    write(broker, b"first")
    broker.kill()
    return broker


def test_the_journal_of_a_killed_broker_moves_out_between_disks_and_back(make_broker, tmp_path):
    broker, values = make_broker(settings=SETTINGS), []
    inside = pathlib.Path(broker.data_dir).resolve()
    for place in folder(tmp_path, "a"), folder(tmp_path, "b"), None:
        values.append(str(place).encode())
        write(broker, values[-1])
        broker.kill()
        verified = run("log", "verify", "--data-dir", inside, "--topic", "t", "--output", "json")
        assert verified.returncode == 0, verified.stderr
        assert [found["records"] for found in json.loads(verified.stdout)] == [len(values)] * PARTITIONS
        broker.settings["journal.dir"] = place or ""
        assert_has(broker.start(), *values)
        assert (inside / "journal").resolve() == (place or inside) / "journal"
        assert {path.parent.parent for path in tmp_path.glob("*/journal/*.journal")} == {place} - {None}


def test_an_unmounted_disk_is_refused_with_and_without_the_setting(killed, tmp_path):
    (tmp_path / "a").rename(tmp_path / "disk")
    mount = folder(tmp_path, "a")
    for setting in "", mount:
        killed.settings["journal.dir"] = setting
        assert f"is missing from {mount}" in refusal(killed)
    verified = run("log", "verify", "--data-dir", killed.data_dir)
    assert verified.returncode == 3 and f"is missing from {mount}" in verified.stderr, verified.stderr
    (tmp_path / "disk").rename(mount)
    assert_has(killed.start(), b"first")


def test_an_old_journal_is_refused_and_a_lost_one_can_be_given_up(killed, tmp_path):
    journal = tmp_path / "a"
    killed.start()
    shutil.copytree(journal, tmp_path / "snapshot", ignore=shutil.ignore_patterns("*.tally"))
    write(killed, b"second")
    assert killed.stop() == 0
    shutil.rmtree(journal)
    (tmp_path / "snapshot").rename(journal)
    assert "is older than the data folder" in refusal(killed)
    verified = run("log", "verify", "--data-dir", killed.data_dir)
    assert verified.returncode == 1 and "is older than the data folder" in verified.stderr, verified.stderr

    shutil.rmtree(journal)
    journal.mkdir()
    pathlib.Path(killed.data_dir, "journal-is-lost").touch()
    write(killed.start(), b"third")
    killed.kill()
    assert_has(killed.start(), b"first", b"second", b"third")


def test_a_new_disk_that_is_lost_during_a_move_is_given_up_for_the_old_one(killed, tmp_path):
    identity, old = pathlib.Path(killed.data_dir, "millrace.identity"), f'"{tmp_path / "a"}"'
    identity.write_text(identity.read_text().replace(old, f'"{tmp_path / "b"}"\njournal_moved_from = {old}'))
    with pytest.raises(RuntimeError, match="is missing from"):
        killed.start()
    pathlib.Path(killed.data_dir, "journal-is-lost").touch()
    assert_has(killed.start(), b"first")


@pytest.mark.skipif(not loop_mounts_can_be_made(), reason="needs root")
def test_a_file_system_without_direct_io_takes_the_journal_with_a_warning(killed, tmp_path):
    killed.settings["journal.dir"] = mount = folder(tmp_path, "ram")
    subprocess.run(["mount", "-t", "ramfs", "none", mount], check=True)
    try:
        assert_has(killed.start(), b"first")
        assert f"{mount} does not support O_DIRECT" in killed.log_text()
    finally:
        subprocess.run(["umount", "--lazy", mount], check=True)


def test_a_broker_ends_when_its_journal_is_taken_away(killed, tmp_path):
    killed.start()
    (tmp_path / "a").rename(tmp_path / "gone")
    assert killed.process.wait(30) == 1
    assert "was removed or replaced under the running broker" in killed.log_text()


@pytest.mark.skipif(not loop_mounts_can_be_made(), reason="needs root and loop devices")
def test_a_disk_that_is_too_small_is_refused_and_one_that_fits_is_measured(make_broker, small_disk):
    admin = free_port()
    broker = make_broker(settings=SETTINGS | {"admin.listen": f"127.0.0.1:{admin}"})
    write(broker, b"first")
    broker.kill()
    broker.settings |= {"journal.dir": small_disk, "journal.bytes": 128 << 20, "memory": "1GiB"}
    assert f"the disk of {small_disk} is too full" in refusal(broker)
    assert [path.name for path in small_disk.iterdir()] == ["lost+found"]
    broker.settings["journal.bytes"] = SETTINGS["journal.bytes"]
    assert_has(broker.start(), b"first")
    assert samples(admin)[("millrace_journal_disk_size_bytes",)] == shutil.disk_usage(small_disk).total
    assert broker.stop() == 0


def test_a_node_refuses_the_journal_of_another_and_rejoins_with_both_folders_emptied(make_cluster, tmp_path):
    cluster = make_cluster(settings={"journal.bytes": 4 << 20}, cores=2, start=False)
    for node in cluster.nodes:
        node.settings = node.settings | {"journal.dir": folder(tmp_path, str(node.number))}
    cluster.start_all()
    cluster.create("t", PARTITIONS)
    write(cluster, b"first")
    node = cluster.node(3)
    node.kill()
    own = node.settings["journal.dir"]
    node.settings["journal.dir"] = tmp_path / "1"
    assert node.launch().process.wait(30) == 1 and "is in use by another broker" in node.log_text()
    node.settings["journal.dir"] = own
    shutil.rmtree(node.folder)
    assert node.launch().process.wait(30) == 1 and "holds the journal of another data folder" in node.log_text()
    shutil.rmtree(own)
    own.mkdir()
    node.launch().wait_ready()
    cluster.wait_in_sync("t")
    assert_has(cluster, b"first")


def test_a_journal_elsewhere_takes_layout_3_and_an_unknown_layout_is_refused(killed):
    identity = pathlib.Path(killed.data_dir, "millrace.identity")
    # Builds that would not look for the journal know the layouts 1 and 2.
    assert "\nlayout = 3\n" in identity.read_text()
    identity.write_text(identity.read_text().replace("\nlayout = 3\n", "\nlayout = 99\n"))
    started = run("serve", "--data-dir", killed.data_dir, "--kafka-listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0")
    assert started.returncode == 1 and "the data folder has layout 99" in started.stderr, started.stderr


@needs_previous
def test_this_build_and_the_last_release_find_the_journal_where_the_other_has_put_it(make_broker, tmp_path):
    broker, values = make_broker(settings=SETTINGS | {"journal.dir": folder(tmp_path, "a")}, executable=PREVIOUS), []
    for build, place in (BINARY, "b"), (PREVIOUS, "c"):
        values.append(place.encode())
        write(broker, values[-1])
        broker.kill()
        broker.process_options["executable"], broker.settings["journal.dir"] = build, folder(tmp_path, place)
        assert_has(broker.start(), *values)


def test_a_journal_on_a_tmpfs_gets_a_warning():
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory, tempfile.TemporaryDirectory(dir=BINARY.parent) as disk:
        assert "journal.dir is on a tmpfs" in run("doctor", "--data-dir", disk, "--set", f"journal.dir={memory}").stdout
