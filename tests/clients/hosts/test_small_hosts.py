"""Default settings on small volumes, and file systems without direct I/O."""

import os
import pathlib
import re
import subprocess

import pytest
from disks import loop_mounts_can_be_made
from refusals import refuse_direct_io
from transaction_requests import OK, Client, batch, wait

pytestmark = pytest.mark.skipif(not loop_mounts_can_be_made(), reason="needs root, to mount file systems")
MIB = 1 << 20
VALUE = "x" * 1_000_000


@pytest.fixture
def mount(tmp_path):
    def mounted(*options):
        subprocess.run(["mount", *options, "none", tmp_path], check=True)
        return str(tmp_path / "data")

    yield mounted
    subprocess.run(["umount", "--lazy", tmp_path], check=True)


def journal_bytes(broker):
    return sum(path.stat().st_size for path in pathlib.Path(broker.data_dir).glob("journal/*.journal"))


@pytest.mark.parametrize(("volume_mib", "shards", "journals_kib"), [(256, 1, 8 * 4096), (1024, 15, 15 * 6 * 1280)])
def test_three_quarters_of_a_small_volume_are_for_records(mount, make_broker, tmp_path, volume_mib, shards, journals_kib):
    data_dir = mount("-t", "tmpfs", "-o", f"size={volume_mib}M")
    # This file stands for most of the records, which would take a minute to write.
    with open(tmp_path / "filler", "wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, (volume_mib * 3 // 4 - 30) * MIB)
    broker = make_broker(settings={"cores": shards}, data_dir=data_dir)
    client = Client(broker.bootstrap)
    topic = client.create(partitions=shards)
    wait("the journals take their share", lambda: journal_bytes(broker) >= journals_kib << 10)
    records = batch([VALUE])
    count = 0
    while (error := client.produce(topic, count % shards, records)) == OK:
        count += 1
    assert error == "KAFKA_STORAGE_ERROR"
    assert count >= 20
    broker.kill()
    client = Client(broker.start().bootstrap)
    assert sum(client.read(topic, partition).high_watermark for partition in range(shards)) == count


def test_a_journal_keeps_a_given_size_and_shrinks_without_one(mount, make_broker):
    broker = make_broker(settings={"cores": 1, "journal.bytes": 128 * MIB}, data_dir=mount("-t", "tmpfs", "-o", "size=200M"))
    client = Client(broker.bootstrap)
    topic = client.create(partitions=1)
    wait("the journal is complete", lambda: journal_bytes(broker) == 128 * MIB)
    assert client.produce(topic, 0, batch(["kept"])) == OK
    broker.kill()
    del broker.settings["journal.bytes"]
    assert Client(broker.start().bootstrap).read(topic).values == ["kept"]
    wait("the journal shrinks", lambda: journal_bytes(broker) == 24 * MIB)


def test_a_file_system_without_direct_io_and_without_a_size_takes_records(mount, make_broker):
    broker = make_broker(settings={"memory": "128MiB"}, data_dir=mount("-t", "ramfs"))
    client = Client(broker.bootstrap)
    topic = client.create(partitions=1)
    assert client.produce(topic, 0, batch(["kept"])) == OK
    broker.kill()
    assert Client(broker.start().bootstrap).read(topic).values == ["kept"]
    assert "does not support O_DIRECT" in broker.log_text()


def test_without_direct_io_recovery_reads_the_disk_and_not_the_page_cache(small_disk, make_broker):
    settings = {"cores": 1, "journal.bytes": 32 * MIB}
    broker = make_broker(settings=settings, data_dir=str(small_disk / "data"), preexec_fn=refuse_direct_io)
    wait("the journal is complete", lambda: journal_bytes(broker) == 32 * MIB)
    broker.kill()
    counts = pathlib.Path(f"/proc/{broker.start().pid}/io").read_text()
    assert int(re.search(r"read_bytes: (\d+)", counts)[1]) >= 32 * MIB
