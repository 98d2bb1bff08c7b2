"""A node decompresses within a part of `memory`, whatever its batches state."""

import contextlib
import struct

import pytest
import zstandard
from clients import create_topics, read
from compacted import PROMPT, WHOLE_LOG, latest, versions, wait_for, write
from confluent_kafka import Producer
from frames import answer, connect, request
from letters import Letters, reject_all
from raw_requests import produce
from record_batches import batch, record
from share_offsets import SETTINGS
from timing import wait

INVALID_RECORD = 87
ZSTD = 4
SMALLEST = {"cores": 1, "memory": "64MiB"}
LARGE_RECORDS = {"compression.type": "zstd", "message.max.bytes": 100 << 20}


def streamed(level, **parameters):
    """Compresses as a stream does: the frame states its whole window, and no length."""

    def pack(plain):
        settings = zstandard.ZstdCompressionParameters.from_level(level, **parameters)
        packer = zstandard.ZstdCompressor(compression_params=settings).compressobj()
        return packer.compress(plain) + packer.flush()

    return pack


def zeros(megabytes):
    return [record(n, value=bytes(1_000_000)) for n in range(megabytes)]


def test_the_windows_of_all_shards_share_a_quarter_of_the_memory(make_broker):
    broker = make_broker(settings={"cores": 4, "memory": "256MiB"})
    create_topics(broker, "t")
    large = batch(zeros(60), ZSTD, pack=streamed(level=1, window_log=26))
    body = struct.pack(">hhiih", -1, 1, 30_000, 1, 1) + b"t" + struct.pack(">iii", 1, 0, len(large)) + large
    before_mib = broker.peak_mib()
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(connect(broker)) for _ in range(12)]
        for connection in connections:
            connection.settimeout(120)
            connection.sendall(request(0, 7, body))
        for connection in connections:
            assert struct.unpack(">h", answer(connection)[-30:-28]) == (0,)
    # One window takes 57 MiB.
    assert broker.peak_mib() - before_mib < 100


def test_the_least_memory_takes_long_batches_of_every_level_and_codec(make_broker):
    broker = make_broker(settings=SMALLEST)
    create_topics(broker, "t")
    batches = [batch(zeros(30), ZSTD, pack=streamed(level=level)) for level in (1, 3, 9, 19)]
    batches += [batch(zeros(30), 1), batch(zeros(30), 3), batch(zeros(5), 2)]
    # A window takes only what comes out.
    batches.append(batch(zeros(10), ZSTD, pack=streamed(level=1, window_log=27)))
    with connect(broker) as connection:
        assert [produce(connection, b"t", (0, one)) for one in batches] == [[0]] * len(batches)


@pytest.mark.parametrize("what", ["window", "record", "snappy"])
def test_a_batch_that_can_never_fit_is_refused(make_broker, what):
    broker = make_broker(settings=SMALLEST)
    create_topics(broker, "t")
    sent = {
        "window": lambda: batch(zeros(100), ZSTD, pack=streamed(level=1, window_log=27)),
        "record": lambda: batch([record(0, value=bytes(20 << 20))], 1),
        "snappy": lambda: batch(zeros(18), 2),
    }[what]()
    body = struct.pack(">hhiih", -1, 1, 30_000, 1, 1) + b"t" + struct.pack(">iii", 1, 0, len(sent)) + sent
    before_mib = broker.peak_mib()
    with connect(broker) as connection:
        connection.sendall(request(0, 8, body))
        told = answer(connection)
    assert struct.unpack_from(">h", told, 19) == (INVALID_RECORD,)
    assert b"the 16 MiB that the broker's setting `memory` leaves" in told
    assert broker.peak_mib() - before_mib < 40


def test_a_long_batch_changes_its_codec_in_pieces(make_broker):
    broker = make_broker(settings=SMALLEST)
    create_topics(broker, "t", **{"compression.type": "gzip"})
    before_mib = broker.peak_mib()
    with connect(broker) as connection:
        connection.settimeout(120)
        assert produce(connection, b"t", (0, batch(zeros(60), ZSTD, pack=streamed(level=3)))) == [0]
    assert broker.peak_mib() - before_mib < 40
    assert [value for value, _ in read(broker, "t", 60)] == [bytes(1_000_000)] * 60


def test_the_cleaner_keeps_a_batch_until_the_memory_fits_it(make_broker):
    broker = make_broker(settings={**PROMPT, "cores": 1, "memory": "512MiB", "log.cleaner.enable": "false"})
    create_topics(broker, "t", **{"cleanup.policy": "compact", **{name: str(n) for name, n in WHOLE_LOG.items()}})
    large = write(broker, "t", [(b"key-0", bytes(30 << 20))], **LARGE_RECORDS)
    small = write(broker, "t", versions(20))

    def restart(memory):
        assert broker.stop() == 0
        broker.settings |= {"memory": memory, "log.cleaner.enable": "true"}
        broker.start()

    restart("64MiB")
    wait("a warning", lambda: "raise decompress.max.bytes or memory" in broker.log_text())
    wait_for(broker, "t", large + latest(small))
    restart("512MiB")
    write(broker, "t", [(b"more", b"1")])
    wait_for(broker, "t", [*latest(small), (21, b"more", b"1")])


def test_dead_letters_copy_the_jobs_of_a_batch_that_is_larger_than_the_memory_for_it(make_broker):
    broker = make_broker(settings={**SETTINGS, **SMALLEST})
    with contextlib.closing(Letters(broker.bootstrap)) as client:
        topic, letters = client.create(partitions=1), client.receiving()
        values = [b"%02d" % n * 300_000 for n in range(40)]
        producer = Producer({"bootstrap.servers": broker.bootstrap, "linger.ms": 5_000, "batch.size": 100 << 20, **LARGE_RECORDS})
        for value in values:
            producer.produce(topic, value, partition=0)
        assert producer.flush(60) == 0
        reject_all(client.worker(topic, letters), len(values))
        assert [value for value, _ in read(broker, letters, len(values))] == values
