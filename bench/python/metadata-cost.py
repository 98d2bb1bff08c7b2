#!/usr/bin/env python3
"""Measures what changes of the metadata cost beside more and more topics: CreateTopics in one
request and in requests of 1,000, one more topic, auto-creation, a restart, DeleteTopics, and the
broker's memory. A time per topic that grows from line to line depends on the number of topics.
"""

import argparse
import pathlib
import statistics
import time

from measuring import ROOT
import conftest
from frames import answer, connect
from raw_requests import create, delete, metadata

AT_ONCE = 1_000


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default=ROOT / "target/release/millrace", type=pathlib.Path, help="default: the release build")
    parser.add_argument("--topics", type=int, default=100_000, help="default: 100,000")
    options = parser.parse_args()
    conftest.BINARY = options.binary
    broker = conftest.Broker(settings={"memory": "1GiB"}).start()
    topics = []

    def ask(requests):
        with connect(broker) as connection:
            connection.settimeout(600)
            began = time.monotonic()
            for one in requests:
                connection.sendall(one)
                answer(connection)
            return time.monotonic() - began

    def report(what, count, took):
        print(f"{what:34} {count:>7}  {took:8.3f} s  {1e6 * took / count:8.0f} us each", flush=True)

    def one_more():
        took = statistics.median(ask([create([f"one-more-{len(topics)}-{n}"])]) for n in range(21))
        print(f"one more topic beside {len(topics):>7}, median of 21: {1e3 * took:6.2f} ms, {broker.rss_mib():.0f} MiB", flush=True)

    def make(count, at_once):
        names = [f"t-{len(topics) + n}" for n in range(count)]
        parts = [names[n : n + at_once] for n in range(0, count, at_once)]
        report(f"CreateTopics, {at_once} in a request", count, ask(map(create, parts)))
        topics.extend(names)

    one_more()
    for count in [100, 1_000, 10_000]:
        make(count, count)
    one_more()
    make(max(options.topics - len(topics), AT_ONCE), AT_ONCE)
    one_more()
    report("auto-creation by Metadata", 2_000, ask([metadata([f"auto-{n}" for n in range(2_000)])]))
    for way, stop in [("a stop", lambda: broker.stop(60)), ("SIGKILL", broker.kill)]:
        stop()
        began = time.monotonic()
        broker.start(300)
        print(f"started after {way} in {time.monotonic() - began:.1f} s, {broker.rss_mib():.0f} MiB", flush=True)
    parts = [topics[n : n + AT_ONCE] for n in range(0, len(topics), AT_ONCE)]
    report(f"DeleteTopics, {AT_ONCE} in a request", len(topics), ask(map(delete, parts)))
    broker.stop(60)
    broker.cleanup()


if __name__ == "__main__":
    main()
