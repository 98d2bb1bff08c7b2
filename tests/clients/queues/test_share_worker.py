"""`millrace consume --share`, and the work queue of examples/."""

import os
import signal
import time

import pytest
from commands import run, start
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from faults import example, start_cluster
from timing import wait

QUICK = {"group.share.heartbeat.interval.ms": 200, "group.share.min.record.lock.duration.ms": 1000}


@pytest.fixture(name="jobs")
def broker_with_jobs(make_broker):
    broker = make_broker(settings=QUICK)
    run(broker, "topic", "create", "jobs", "--partitions", 1)
    return broker


def set_for_group(broker, group, settings):
    entries = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in settings.items()]
    resource = ConfigResource(ConfigResource.Type.GROUP, group, incremental_configs=entries)
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.incremental_alter_configs([resource])[resource].result(30)


def test_each_run_takes_the_next_records_and_uses_up_no_delivery_of_others(jobs):
    run(jobs, "produce", "jobs", input="".join(f"{n}\n" for n in range(9)))
    set_for_group(jobs, "g", {"share.delivery.count.limit": "2"})
    taken = [run(jobs, "consume", "jobs", "--share", "g", "--max-messages", 2) for _ in range(3)]
    assert taken == ["0\n1\n", "2\n3\n", "4\n5\n"]
    assert run(jobs, "consume", "jobs", "--share", "g", "--format", r"%o=%v\n") == "6=6\n7=7\n8=8\n"

    set_for_group(jobs, "own", {"share.auto.offset.reset": "latest"})
    late = [start(jobs, "consume", "jobs", "--share", *more) for more in (["own"], ["new", "--from", "end"])]
    assert [(*worker.communicate(timeout=60), worker.returncode) for worker in late] == [("", "", 0)] * 2
    assert "beginning or end" in run(jobs, "consume", "jobs", "--share", "g", "--from", 3, code=1)
    assert "with --share" in run(jobs, "consume", "jobs", "--group", "g", code=1)
    assert "does not exist" in run(jobs, "consume", "missing", "--share", "g", code=1)
    for flag in (["--group", "h"], ["--partition", 0], ["--isolation", "read_committed"]):
        refused = start(jobs, "consume", "jobs", "--share", "g", *flag)
        assert "cannot be used with" in refused.communicate(timeout=60)[1]


@pytest.mark.parametrize("end", [signal.SIGTERM, signal.SIGKILL])
def test_only_what_was_written_to_the_output_is_accepted(jobs, end):
    # Each line takes a page, so the pipe is full after a few.
    lines = [f"{n:04}".ljust(4095, ".") for n in range(60)]
    run(jobs, "produce", "jobs", input="".join(line + "\n" for line in lines))
    worker = start(jobs, "consume", "jobs", "--share", "g", "--follow", text=False, pipesize=4 * 4096)
    try:
        first = b""
        while len(first) < 5 * 4096:
            first += os.read(worker.stdout.fileno(), 5 * 4096 - len(first)) or pytest.fail(worker.stderr.read())
        worker.send_signal(end)
        assert worker.wait(60) == (0 if end == signal.SIGTERM else -end)
        written = (first + worker.stdout.read()).decode().splitlines()
    finally:
        worker.kill()
    assert written == lines[: len(written)] and len(written) < 20
    rest = []
    wait("the rest", lambda: rest.extend(run(jobs, "consume", "jobs", "--share", "g").splitlines()) or {*written, *rest} == {*lines})
    if end == signal.SIGTERM:
        assert sorted(written + rest) == lines


def test_a_worker_that_ends_says_if_others_have_partitions(jobs):
    run(jobs, "topic", "create", "wide", "--partitions", 4)
    run(jobs, "produce", "wide", input="first\n")
    killed = start(jobs, "consume", "wide", "--share", "g", "--follow")
    try:
        assert killed.stdout.readline() == "first\n"
    finally:
        killed.kill()
    worker = start(jobs, "consume", "wide", "--share", "g")
    assert "read 2 of 4 partitions" in worker.communicate(timeout=60)[1] and worker.returncode == 0


def test_partitions_whose_state_is_unavailable_do_not_count_as_empty(make_cluster):
    of_state = {"num.partitions": 3, "replication.factor": 1, "min.isr": 1}
    cluster = make_cluster(settings=QUICK | {f"share.coordinator.state.topic.{k}": v for k, v in of_state.items()})
    # So many that each node has the state of some.
    admin = cluster.admin()
    admin.create_topics([NewTopic("jobs", 40, replica_assignment=[[1]] * 40)])["jobs"].result(30)
    assert run(cluster, "consume", "jobs", "--share", "g") == ""
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "acks": 1})
    for partition in range(40):
        producer.produce("jobs", str(partition), partition=partition)
    assert producer.flush(60) == 0
    # The leader then has to load the state again.
    run(cluster, "group", "seek", "g", "--topic", "jobs", "--to", "beginning")
    cluster.node(3).kill()
    worker = start(cluster, "consume", "jobs", "--share", "g")
    try:
        first = os.read(worker.stdout.fileno(), 1).decode()
        assert "nothing is copied" in run(cluster, "group", "seek", "copy", "--to-group", "g", code=1)
        # A worker that finds nothing ends after 1.5 s.
        time.sleep(2)
        assert worker.poll() is None
        cluster.node(3).launch().wait_ready()
        rest = worker.communicate(timeout=60)[0]
    finally:
        worker.kill()
    assert worker.returncode == 0 and sorted(map(int, (first + rest).split())) == list(range(40))


@pytest.mark.runs("examples")
def test_the_example_retries_and_makes_dead_letters(make_cluster):
    queue = example(start_cluster(make_cluster, 1), "queue")
    attempts = {"ada": 1, "busy": 2, "always-busy": 3, "nobody": 1}
    expected = [f"{to}: attempt {n + 1}" for to, count in attempts.items() for n in range(count)]
    expected += ["always-busy: dead letter", "nobody: dead letter"]
    queue.wait("all attempts", lambda: sorted(queue.printed().splitlines()) == sorted(expected), timeout=60)
