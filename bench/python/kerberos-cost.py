#!/usr/bin/env python3
"""Measures a producer's p99 on one shard, beside Kerberos logins and without them.

It needs the Python packages of the tests, and MIT's KDC, which it runs on loopback. The clients' first messages are
made before each round, so that a round has as little as possible of the work that other hosts would do.
"""

import argparse
import itertools
import multiprocessing
import statistics
import tempfile
import time
from typing import Any

import measuring

MEMORY_MIB = 256
RECORD_BYTES = 100
# Logins go on for this long before and after the probes, in seconds.
MARGIN_SECONDS = 0.5


def log_in_steadily(port: int, tickets: list[Any], per_second: float) -> None:
    import realm

    due = time.monotonic()
    for ticket in tickets:
        due += 1 / per_second
        time.sleep(max(0, due - time.monotonic()))
        with measuring.connect(port) as connection:
            realm.log_in(connection, ticket)
    if time.monotonic() > due + MARGIN_SECONDS:
        raise SystemExit("the logins have fallen behind their rate")


def p99_ms(port: int, frame: bytes, seconds: float) -> float:
    time.sleep(MARGIN_SECONDS)
    return measuring.probed_p99_ms(port, frame, seconds)


def p99_ms_beside_logins(broker: Any, frame: bytes, cache: str, options: argparse.Namespace) -> float:
    import realm

    tickets = [realm.Ticket(cache) for _ in range(round(options.logins * (options.seconds + 2 * MARGIN_SECONDS)))]
    logins = multiprocessing.get_context("fork").Process(
        target=log_in_steadily, args=(broker.login_port, tickets, options.logins), daemon=True
    )
    logins.start()
    result = p99_ms(broker.port, frame, options.seconds)
    logins.join()
    if logins.exitcode != 0:
        raise SystemExit("the logins have failed")
    return result


def report(broker: Any, cache: str, options: argparse.Namespace) -> None:
    import commands
    from kafka.record import MemoryRecordsBuilder

    commands.run(broker, "topic", "create", "probes", "--partitions", 1, "--config", f"durability={options.durability}")
    batch = MemoryRecordsBuilder(magic=2, compression_type=0, batch_size=1 << 20)
    batch.append(timestamp=None, key=None, value=bytes(RECORD_BYTES))
    batch.close()
    frame = measuring.produce_request("probes", 1, bytes(batch.buffer()), "probe", 30_000)
    alone = [p99_ms(broker.port, frame, options.seconds)]
    beside = []
    for _ in range(options.rounds):
        beside.append(p99_ms_beside_logins(broker, frame, cache, options))
        alone.append(p99_ms(broker.port, frame, options.seconds))
    ratios = [loaded / statistics.mean(alone[index : index + 2]) for index, loaded in enumerate(beside)]
    noise = [after / before for before, after in itertools.pairwise(alone)]
    print(f"p99 in ms without logins: {measuring.spread(alone)}")
    print(f"p99 in ms beside {options.logins} logins a second: {measuring.spread(beside)}")
    print(f"ratio to the rounds before and after: {measuring.spread(ratios)}")
    print(f"ratio between rounds without logins, which is noise: {measuring.spread(noise)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--logins", type=int, default=100, help="logins a second")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=5, help="length of a round")
    parser.add_argument("--durability", choices=["flushed", "written"], default="flushed", help="of the producer's topic")
    options = parser.parse_args()

    import conftest
    import realm

    with tempfile.TemporaryDirectory() as folder, realm.running(folder) as kerberos:
        settings = kerberos.broker_settings() | {"memory": f"{MEMORY_MIB}MiB", "cores": 1}
        del settings["security.protocol"]
        # The command line overrides the first listener's port.
        login_port = conftest.free_port()
        listeners = {"MILLRACE_LISTENERS": f"PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:{login_port}"}
        broker = conftest.Broker(settings, env=conftest.clean_environment() | listeners)
        broker.login_port = login_port
        try:
            report(broker.start(), kerberos.kinit("alice"), options)
        finally:
            broker.cleanup()


if __name__ == "__main__":
    main()
