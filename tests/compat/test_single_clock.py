"""A single broker that starts with a date in the future."""

import pathlib
import time

from frozen_folders import clock_at, needs_faketime
from tiering import EARLIEST, Store, Topic
from timing import wait

WEEK = {"retention.ms": 7 * 86_400_000}
MONTH_S = 30 * 86_400


@needs_faketime
def test_records_of_both_tiers_age_only_while_the_broker_runs(make_broker, tmp_path):
    broker = make_broker(settings=Store(tmp_path / "store").settings({"log.retention.check.interval.ms": 1_000}))
    plain = Topic.create(broker, WEEK)
    tiered = Topic.create(broker, WEEK | {"remote.storage.enable": "true"})
    for topic in (plain, tiered):
        topic.add(timestamp_ms=int(time.time() * 1_000))
    tiered.wait_uploaded()
    wait("the time is stored", lambda: list(pathlib.Path(broker.data_dir).glob("clock/*")))

    def restart():
        broker.kill()
        broker.start()
        return [Topic(broker, topic.name) for topic in (plain, tiered)]

    broker.process_options["env"] = clock_at(time.time() + MONTH_S)
    for _ in range(2):
        topics = restart()
        # Retention runs twice meanwhile.
        time.sleep(2.5)
        assert [topic.offset(EARLIEST) for topic in topics] == [0, 0]
    assert broker.log_text().count("far ahead of the last known time") == 1

    # The broker has run for 5 s since.
    for topic in topics:
        topic.configure({"retention.ms": 4_000})
        topic.wait_for(EARLIEST, 10)
