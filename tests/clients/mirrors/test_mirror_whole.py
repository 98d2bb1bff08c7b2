"""A copy that lacks something says so, and a switch and a switch back change nothing else."""

import json
import time

import monitoring
import pytest
from commands import start
from conftest import free_port
from mirror_sites import HOUR_MS, SMALL, Site, has_all
from transaction_requests import ABORT, COMMIT, OK, Writer, wait


@pytest.fixture
def main(make_broker):
    return Site(make_broker(settings=SMALL))


@pytest.fixture
def standby(make_broker):
    port = free_port()
    site = Site(make_broker(settings=SMALL | {"cores": 2}, args=["--admin-listen", f"127.0.0.1:{port}"]))
    site.admin_port = port
    return site


def test_since_leaves_compacted_topics_whole_and_names_what_it_skips(main, standby):
    main.run("topic", "create", "_schemas", "--partitions", 1, "--config", "cleanup.policy=compact")
    main.create(1, name="events")
    now = int(time.time() * 1000)
    for key, hours in enumerate((5, 4, 1)):
        record = f'{{"key": "{key}", "value": "v", "timestamp": {now - hours * HOUR_MS}}}\n'.encode()
        for topic in ("_schemas", "events"):
            main.run("produce", topic, "--input", "json", input=record)
    assert any(has_all(note, "copied whole", "_schemas") for note in standby.follow(main, "--all", "--since", "2h")["notes"])
    skipped = ["events lacks 2 offsets that --since left out: in partition 0 between 0 and 1"]
    assert standby.mirror("promote", "dr")["notes"] == standby.status()["missing"] == skipped
    assert (list(standby.log("_schemas")), list(standby.log("events"))) == ([0, 1, 2], [2])


def test_records_that_the_source_has_deleted_show_after_a_restart_a_stage_and_a_failover(main, standby):
    main.fill("orders", "logs", "whole")
    standby.follow(main)
    standby.wait_for(main, "orders", "logs", "whole")
    standby.run("mirror", "pause", "dr")
    for topic in ("orders", "logs"):
        assert [main.write(topic, "later") for _ in range(4)] == [OK] * 4
        main.run("topic", "trim", topic, "--partition", 0, "--before", 13)
    standby.run("mirror", "resume", "dr")
    standby.wait_for(main, "orders", "logs")
    standby.served.kill()
    standby.start()

    logs, orders = (f"{topic} lacks 3 offsets that the source deleted before they were copied: in partition 0 between 10 and 12"
                    for topic in ("logs", "orders"))
    assert standby.status()["missing"] == standby.mirror("verify", "dr")["missing"] == [logs, orders]
    assert f"\nmissing: {logs}\n" in standby.run("mirror", "status")[0]
    assert logs in monitoring.get(standby.admin_port, "/console/mirrors")[1]
    metric = ("millrace_mirror_missed_offsets", ("mirror", "dr"))
    wait("the metric has both", lambda: monitoring.samples(standby.admin_port).get(metric) == 6)
    assert standby.mirror("promote", "dr", "--topic", "whole")["notes"] == []
    assert standby.mirror("promote", "dr", "--topic", "orders")["notes"] == [orders]
    assert standby.mirror("failover", "dr", "--yes")["notes"][-2:] == [logs, orders]
    assert standby.mirror("failover", "dr", "--yes")["notes"] == standby.status()["missing"] == [logs, orders]


def test_what_a_failover_is_known_to_have_lost_stays_in_the_status(main, standby):
    main.create(1, name="large")
    assert [main.write("large", "x" * 100_000) for _ in range(20)] == [OK] * 20
    standby.follow(main, "--all", "--rate", 1_000)
    wait("the lag is known", lambda: standby.status()["topics"][0]["lag_records"])
    ((switch,),) = (topic["end_offsets"] for topic in standby.mirror("failover", "dr", "--yes")["topics"])
    standby.served.kill()
    standby.start()
    (missing,) = standby.status()["missing"]
    assert has_all(missing, f"large lacks {20 - switch} offsets", "before the failover", f"between {switch} and 19")


def test_verify_fails_for_a_short_copy_and_waits_for_one_that_catches_up(main, standby):
    main.fill("orders", "grown")
    standby.follow(main)
    standby.wait_for(main, "orders", "grown")
    standby.run("mirror", "pause", "dr")
    assert [main.write("orders", "later") for _ in range(3)] == [OK] * 3
    main.grow("grown", 3)
    main.fill("new")
    absent = "there is no copy of it, nor of any later partition"
    assert [tuple(found.values()) for found in standby.mirror("verify", "dr", code=1)["differences"]] == [
        ("grown", 1, absent), ("new", 0, absent), ("orders", 0, "the copy lacks the source's 3 offsets from 10 on"),
    ]
    standby.run("mirror", "resume", "dr")
    verified = standby.mirror("verify", "dr", "--wait", "100s")
    assert (verified["partitions"], verified["equal_batches"]) == (5, 33)

    standby.mirror("failover", "dr", "--yes")
    standby.run("mirror", "verify", "dr")
    assert main.write("orders", "forgotten") == OK
    assert "lacks the source's 1 offsets from 13 on" in standby.run("mirror", "verify", "dr", code=1)[1]


def test_verify_gets_through_a_quota_at_the_source(main, standby):
    main.create(16, name="wide")
    for partition in [*range(16)] * 6:
        assert main.write("wide", "x" * 100_000, partition=partition) == OK
    standby.follow(main)
    standby.mirror("verify", "dr", "--wait", "100s")
    main.run("quota", "set", "--client-id", "millrace-mirror", "--consume", "512KiB")
    assert standby.mirror("verify", "dr")["equal_batches"] == 96


def test_each_site_has_its_settings_and_its_kept_records_after_two_switches_and_back(main, standby):
    main.run("topic", "create", "clicks", "--partitions", 1, "--config", "retention.ms=1h", "--config", "retention.bytes=1000000")
    main.fill("plain", "dropped")
    standby.follow(main, "--all", "--keep", "30d")
    standby.wait_for(main, "plain")
    main.run("topic", "trim", "plain", "--partition", 0, "--before", 4)

    def settings():
        return [site.shown("topic", "describe", topic)["settings"] for site in (main, standby) for topic in ("clicks", "plain")]

    before = settings()
    assert [found.get("retention.ms") for found in before] == [str(HOUR_MS), None, *[str(720 * HOUR_MS)] * 2]
    for is_first in (True, False):
        standby.mirror("promote", "dr")
        if is_first:
            standby.delete("dropped")
        notes = main.mirror("reverse", "dr", "--from", standby.bootstrap)["notes"]
        assert "--keep" in notes[0] and [has_all(note, "read-only", "dropped") for note in notes[1:]] == [True] * is_first
        if is_first:
            main.delete("dropped")
        if not is_first:
            main.run("mirror", "resync", "dr", "--topic", "clicks", "--yes")
        main.mirror("promote", "dr")
        standby.mirror("reverse", "dr", "--from", main.bootstrap)
        assert main.write("plain", "later") == OK
        standby.run("mirror", "verify", "dr", "--topic", "plain")
        assert (settings(), main.start_of("plain"), standby.start_of("plain")) == (before, 4, 0)


def test_transactions_that_both_sites_abort_after_a_failover_need_no_resync(main, standby):
    main.fill("orders", "committed", "longer")
    writers = [Writer(main, protocol).started() for protocol in (1, 2, 2, 2)]
    for writer, topic in zip(writers, ("orders", "orders", "committed", "longer"), strict=True):
        assert writer.write(topic, 0, "open") == OK
    standby.follow(main)
    standby.wait_for(main, "orders", "committed", "longer")
    standby.mirror("failover", "dr", "--yes")
    # The failover has aborted them in the order of their producer ids.
    last, first = sorted(writers[:2], key=lambda writer: writer.id)
    assert (first.end(ABORT), writers[2].end(COMMIT), writers[3].end(ABORT), main.write("longer", "extra")) == (OK,) * 4
    for topic in ("committed", "longer"):
        main.wait_until_stable(topic)
    kept = [main.log(topic) for topic in ("committed", "longer")]

    with start(main, "mirror", "reverse", "dr", "--from", standby.bootstrap, "--output", "json") as reversing:
        assert any(has_all(line, "orders-0", "open transaction", "millrace txn abort") for line in reversing.stderr)
        main.run("txn", "abort", last.name)
        out, error = reversing.communicate(timeout=120)
    assert reversing.returncode == 0, error
    assert [note.split(":")[0] for note in json.loads(out)["notes"]] == ["committed-0", "longer-0"]
    assert [main.log(topic) for topic in ("committed", "longer")] == kept
    for topic in ("committed", "longer"):
        main.run("mirror", "resync", "dr", "--topic", topic, "--yes")

    # Each site in turn is the copy while its log ends with its own marker.
    for to, away in ((main, standby), (standby, main)):
        to.mirror("promote", "dr")
        away.mirror("reverse", "dr", "--from", to.bootstrap)
        away.run("mirror", "verify", "dr", "--topic", "orders")
    assert standby.write("orders", "after") == OK
    assert main.mirror("verify", "dr", "--topic", "orders")["equal_batches"] == 15
    assert main.read("orders").values[-2:] == ["orders 9", "after"]
    assert main.log("orders")[13] != standby.log("orders")[13]


def test_a_promoted_mirror_logs_no_warning_for_its_stopped_source_and_notices_its_return(main, standby):
    main.fill("orders")
    standby.follow(main)
    standby.wait_for(main, "orders")
    standby.mirror("failover", "dr", "--yes")
    assert standby.served.stop() == 0
    main.served.kill()
    standby.start()
    wait("it has looked", lambda: "cannot be watched" in standby.served.log_text())
    assert "a connection has failed" not in standby.served.log_text()
    main.start()
    assert main.write("orders", "forgotten") == OK
    standby.problem("orders-0 has grown")
