"""A single broker that starts with a date in the future."""

import contextlib
import pathlib
import time

from frozen_folders import clock_at, needs_faketime
from group_requests import GroupClient
from share_requests import SETTINGS, Queue
from tiering import EARLIEST, Store, Topic
from timing import wait
from transaction_requests import COMMIT, OK, Writer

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


def restart_a_month_ahead(broker):
    wait("the time is stored", lambda: list(pathlib.Path(broker.data_dir).glob("clock/*")))
    broker.kill()
    broker.process_options["env"] = clock_at(time.time() + MONTH_S)
    broker.start()


@needs_faketime
def test_transactions_and_their_ids_age_only_while_the_broker_runs(make_broker):
    broker = make_broker()
    with contextlib.closing(GroupClient(broker.bootstrap)) as client:
        topic = client.create(1)
        idle, busy, slow = (Writer(client, 2).started(timeout_ms=ms) for ms in (900_000, 900_000, 5_000))
        assert [writer.write(topic, 0, writer.name) for writer in (busy, slow)] == [OK, OK]
    restart_a_month_ahead(broker)
    with contextlib.closing(GroupClient(broker.bootstrap)) as client:
        idle.client = busy.client = slow.client = client
        slow.wait_for("CompleteAbort")
        assert busy.end(COMMIT) == OK
        assert idle.write(topic, 0, "later") == OK


@needs_faketime
def test_a_delayed_job_ages_only_while_the_broker_runs(make_broker):
    broker = make_broker(settings=SETTINGS)
    with contextlib.closing(Queue(broker.bootstrap, share_delivery_delay_ms=3_600_000).assigned()) as before:
        before.add(1)
    restart_a_month_ahead(broker)
    # This group begins at the first job that is not due yet.
    settings = {"share_delivery_delay_ms": 3_600_000, "share_auto_offset_reset": "latest"}
    with contextlib.closing(Queue(broker.bootstrap, topic=before.topic, **settings).assigned()) as queue:
        # The producer's clock is right.
        queue.add(1)
        worker = queue.worker()
        wait("the group has begun", lambda: worker.fetch(wait_ms=100) == OK and queue.start_offset() >= 0)
        assert queue.start_offset() == 0
        assert worker.fetch(wait_ms=1_000) == OK and worker.acquired() == []
        queue.configure(share_delivery_delay_ms=1)
        wait("the jobs are due", lambda: worker.fetch(wait_ms=100) == OK and worker.acquired())
