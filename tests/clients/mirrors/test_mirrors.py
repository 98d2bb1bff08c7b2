"""Mirrors between Millrace clusters: a standby site, the switches between sites, and bad input.
test_migration.py has Apache Kafka as the source."""

import base64
import concurrent.futures
import json
import os
import pathlib
import shutil
import time
from datetime import UTC, datetime

import compacted
import monitoring
import pytest
from cluster import PARTITIONS, Load, read_all
from commands import BOM, millrace
from conftest import clean_environment, free_port
from disks import KEPT_FREE, fill, loop_mounts_can_be_made
from group_requests import LEAVE, Member
from mirror_sites import (
    FROZEN, HOUR_MS, PASSWORD, READ_ONLY, SMALL, WITH_ACLS, Site, add_user, allow, ends, has_all, with_logins,
)
from share_offsets import Worker
from transaction_requests import ABORT, COMMIT, OK, Writer, wait

@pytest.fixture
def make_site(make_broker):
    return lambda settings=None, **options: Site(make_broker(settings=SMALL | (settings or {}), **options))


@pytest.fixture
def main(make_site):
    return make_site()


@pytest.fixture
def standby(make_site):
    return make_site()


def test_a_standby_follows_records_topics_settings_and_groups(main, make_site):
    port = free_port()
    standby = make_site(args=["--admin-listen", f"127.0.0.1:{port}"])
    main.fill("orders", partitions=2)
    main.run("config", "set", "topic", "orders", "retention.ms=86400000")
    main.run("topic", "trim", "orders", "--partition", 1, "--before", 4)
    main.run("produce", "orders", "--partition", 1, "-z", "zstd", input=b"compressed\n" * 100)
    writer = Writer(main, 2).started()
    for value, outcome in [("aborted", ABORT), ("committed", COMMIT)]:
        assert (writer.write("orders", 0, value), writer.end(outcome)) == (OK, OK)
    assert (writer.write("orders", 0, "open"), main.commit("billing", "orders", 3)) == (OK, OK)

    plan = standby.follow(main, "--all", "--dry-run")
    assert (plan["topics"], plan["partitions"], plan["groups"], plan["problems"]) == (["orders"], 2, 1, [])
    assert (standby.mirror("status"), standby.topics()) == ([], {})
    assert standby.follow(main) == plan
    standby.wait_for(main, "orders")
    assert standby.read("orders") == main.read("orders")
    assert standby.read("orders").values[-2:] == ["orders 9", "committed"]
    wait("the log start is the source's", lambda: standby.start_of("orders", 1) == 4)

    assert (writer.end(COMMIT), main.commit("billing", "orders", 7)) == (OK, OK)
    main.fill("new")
    main.grow("orders", 3)
    assert main.write("orders", "third", partition=2) == OK
    main.run("config", "set", "topic", "orders", "retention.ms=172800000")
    assert main.settled("orders")[-1] == "open"
    standby.wait_for(main, "orders", "new")
    assert standby.settled("orders") == main.settled("orders")
    wait("the group follows", lambda: standby.group_offset("billing", "orders") == 7)
    assert standby.response.topics[0].partitions[0].committed_leader_epoch == -1
    wait("the setting follows", lambda: standby.shown("topic", "describe", "orders")["settings"]["retention.ms"] == "172800000")
    wait("there is no lag", lambda: [topic["lag_records"] for topic in standby.status()["topics"]] == [0, 0])
    status = standby.status()
    assert (status["state"], status["source"], status["problems"]) == ("copying", main.bootstrap, [])
    assert status["cluster_id"] == main.shown("cluster", "status")["cluster_id"]
    standby.run("mirror", "verify", "dr")
    fetched = [value for key, value in monitoring.samples(port).items() if key[0] == "millrace_mirror_fetched_bytes_total"]
    assert sum(fetched) >= sum(map(len, main.log("orders").values()))


def test_a_planned_switch_under_load_loses_nothing_and_can_be_reversed(main, standby):
    main.fill("orders", "other")
    assert main.commit("billing", "orders", 3) == OK
    standby.follow(main, "--topic", "orders")
    standby.wait_for(main, "orders")

    def write_until_refused(site):
        for count in range(20_000):
            if (error := site.write("orders", f"during {count}")) != OK:
                return error, count
            time.sleep(0.002)
        return OK, None

    with concurrent.futures.ThreadPoolExecutor() as threads:
        writing = threads.submit(write_until_refused, Site(main.served))
        assert main.commit("billing", "orders", 8) == OK
        switch = standby.mirror("promote", "dr")
        error, acknowledged = writing.result(30)
    end = 10 + acknowledged
    assert (error, ends(switch)) == (FROZEN, {"orders": [end]})
    assert (standby.log("orders"), standby.group_offset("billing", "orders")) == (main.log("orders"), 8)
    assert (standby.status()["state"], main.status()["state"]) == ("promoted", "frozen")
    assert ends(standby.mirror("promote", "dr")) == ends(switch)
    assert (main.write("orders", "late"), main.write("other", "not mirrored")) == (FROZEN, OK)
    assert (standby.write("orders", "at the standby"), standby.commit("billing", "orders", end)) == (OK, OK)

    for _ in range(2):
        reversal = main.mirror("reverse", "dr", "--from", standby.bootstrap)
        assert (ends(reversal), reversal["notes"]) == (ends(switch), [])
    main.wait_for(standby, "orders")
    assert main.write("orders", "late") == READ_ONLY

    assert ends(main.mirror("promote", "dr")) == {"orders": [end + 1]}
    assert main.group_offset("billing", "orders") == end
    assert (standby.write("orders", "late"), main.write("orders", "at home")) == (FROZEN, OK)
    standby.mirror("reverse", "dr", "--from", main.bootstrap)
    standby.wait_for(main, "orders")
    assert standby.read("orders", offset=end).values == ["at the standby", "at home"]


def test_an_open_transaction_holds_a_promotion_up_and_resume_calls_it_off(main, standby):
    main.fill("orders")
    standby.follow(main)
    writer = Writer(main, 2).started()
    assert writer.write("orders", 0, "open") == OK
    standby.held_up_by("orders-0", "open transaction", "mirror resume dr")
    assert (main.write("orders", "late"), standby.write("orders", "early")) == (FROZEN, READ_ONLY)
    standby.run("mirror", "resume", "dr")
    assert (main.write("orders", "thawed"), standby.status()["state"], main.mirror("status")) == (OK, "copying", [])

    standby.held_up_by("open transaction")
    assert writer.end(COMMIT) == OK, "a frozen topic takes markers"
    assert ends(standby.mirror("promote", "dr")) == {"orders": [13]}
    assert standby.read("orders").values[-2:] == ["open", "thawed"]


def test_a_failover_aborts_what_is_open_and_the_old_source_keeps_its_extra_records(main, standby):
    main.fill("orders", "quiet")
    writer = Writer(main, 2).started()
    assert writer.write("orders", 0, "open") == OK
    standby.follow(main)
    standby.wait_for(main, "orders", "quiet")
    standby.run("mirror", "pause", "dr")
    assert (writer.end(COMMIT), main.write("orders", "never copied")) == (OK, OK)
    assert main.settled("orders")[-2:] == ["open", "never copied"]
    # The coordinator stores CompleteCommit some time after it reports that state, and until then a restart writes the
    # marker again. A new epoch is stored before its response.
    writer.wait_for("CompleteCommit")
    assert writer.init() == OK
    before = main.log("orders")
    main.served.kill()
    standby.run("mirror", "resume", "dr")
    standby.held_up_by("cannot connect", main.bootstrap)

    switch = standby.mirror("failover", "dr", "--yes")
    assert ends(switch) == {"orders": [11], "quiet": [10]}
    assert any(has_all(note, "orders-0", "aborted 1") for note in switch["notes"]), switch
    assert ends(standby.mirror("failover", "dr", "--yes")) == ends(switch)
    assert (standby.write("orders", "after"), standby.write("quiet", "after")) == (OK, OK)
    assert standby.read("orders").values[-2:] == ["orders 9", "after"]

    main.start()
    assert "offset 11" in standby.problem("orders-0 has grown")
    (note,) = main.mirror("reverse", "dr", "--from", standby.bootstrap)["notes"]
    assert has_all(note, "orders", "resync"), note
    main.wait_for(standby, "quiet")
    assert "resync" in main.problem("orders")
    assert (main.log("orders"), main.write("orders", "late")) == (before, READ_ONLY)
    for _ in range(2):
        main.run("mirror", "resync", "dr", "--topic", "orders", "--yes")
        main.wait_for(standby, "orders")
    wait("the problem is gone", lambda: main.status()["problems"] == [])
    main.run("mirror", "verify", "dr")


def test_a_paused_mirror_stands_still_also_after_a_restart(main, standby):
    main.fill("orders", "clock")
    standby.follow(main, "--topic", "orders")
    standby.follow(main, "--topic", "clock", name="other")
    standby.wait_for(main, "orders")
    for _ in range(2):
        standby.run("mirror", "pause", "dr")
    for restarts in (False, True):
        if restarts:
            standby.served.kill()
            standby.start()
        assert (main.write("orders", "later"), main.write("clock", "later")) == (OK, OK)
        standby.wait_for(main, "clock")
        assert (standby.status()["state"], standby.end_of("orders"), standby.write("orders", "x")) == ("paused", 10, READ_ONLY)
    for _ in range(2):
        standby.run("mirror", "resume", "dr")
    standby.wait_for(main, "orders")


def test_delete_removes_copies_only_when_told_to(main, standby):
    main.fill("copied", "moved")
    standby.follow(main, "--topic", "copied")
    standby.follow(main, "--topic", "moved", name="move")
    assert "--with-topics" in standby.refusal("delete", "dr", "--yes")
    standby.mirror("promote", "move")
    assert "--with-topics" in standby.refusal("delete", "move", "--with-topics", "--yes")
    standby.run("mirror", "delete", "dr", "--with-topics", "--yes")
    standby.run("mirror", "delete", "move", "--yes")
    assert (standby.mirror("status"), standby.topics(), standby.write("moved", "x")) == ([], {"moved": 1}, OK)
    assert main.write("moved", "x") == FROZEN
    main.run("mirror", "delete", "move", "--yes")
    assert (main.topics(), main.write("moved", "x")) == ({"copied": 1, "moved": 1}, OK)
    assert has_all(standby.refusal("delete", "dr", "--yes"), "no mirror dr", "mirror status")


def test_patterns_choose_whole_names_and_create_changes_the_choice(main, standby):
    main.fill("shop.orders", "shop.tmp", "workshop.tools", "audit", count=3)
    for group in ("billing", "billing-test"):
        assert main.commit(group, "shop.orders", 2) == OK
    choice = ["--pattern", r"shop\..*", "--exclude", r".*\.tmp", "--group", "billing"]
    assert standby.follow(main, *choice)["topics"] == ["shop.orders"]
    main.fill("shop.new", "shop.new.tmp", count=3)
    standby.follow(main, *choice, "--topic", "audit")
    standby.wait_for(main, "shop.orders", "shop.new", "audit")
    standby.mirror("promote", "dr")
    assert set(standby.topics()) == {"shop.orders", "shop.new", "audit"}
    assert [standby.group_offset(group, "shop.orders") for group in ("billing", "billing-test")] == [2, -1]


def test_a_pattern_that_chooses_nothing_is_named_and_its_mirror_is_not_promoted(main, standby):
    main.fill("orders-eu")
    (note,) = standby.follow(main, "--pattern", "orders-*")["notes"]
    assert has_all(note, "orders-*", "regular expression")
    assert has_all(standby.refusal("promote", "dr"), "no topics", "mirror create")


@pytest.mark.soak(only=True)
def test_a_failover_that_a_copy_without_a_leader_holds_up_is_called_off(main, make_cluster):
    main.fill("orders", partitions=3)
    cluster = make_cluster(settings={"default.replication.factor": 1, "journal.bytes": 8 << 20})
    standby = Site(cluster)
    standby.follow(main)
    standby.wait_for(main, "orders")
    cluster.nodes[0].kill()
    assert has_all(standby.run("mirror", "failover", "dr", code=1)[1], "orders-", "mirror resume dr")
    standby.mirror("resume", "dr")
    cluster.nodes[0].launch().wait_ready()
    assert [main.write("orders", "later", partition=p) for p in range(3)] == [OK] * 3
    assert ends(standby.mirror("promote", "dr")) == {"orders": [11] * 3}


def test_since_begins_later_and_keep_outlasts_the_source(main, standby):
    now = int(time.time() * 1000)
    for topic in ("recent", "kept", "trimmed"):
        main.create(1, name=topic)
        for hours in (5, 4, 2, 1):
            assert main.write(topic, f"{hours} h old", timestamp_ms=now - hours * HOUR_MS) == OK
    since = datetime.fromtimestamp((now - 3 * HOUR_MS) / 1000, UTC).isoformat(timespec="seconds")
    standby.follow(main, "--topic", "recent", "--since", since, name="recent")
    standby.follow(main, "--topic", "kept", "--keep", "1d", name="kept")
    standby.follow(main, "--topic", "trimmed", name="trimmed")
    standby.wait_for(main, "kept", "trimmed")
    wait("the later records are copied", lambda: standby.log("recent") == {o: b for o, b in main.log("recent").items() if o >= 2})
    whole = main.log("kept")
    for topic in ("kept", "trimmed"):
        main.run("topic", "trim", topic, "--partition", 0, "--before", 3)
        assert main.write(topic, "after the trim") == OK
    wait("the log start follows", lambda: standby.start_of("trimmed") == 3)
    for name in ("recent", "kept"):
        standby.run("mirror", "verify", name)
        standby.mirror("promote", name)
    assert standby.log("kept") == whole | main.log("kept")


def test_keep_raises_the_retention_that_applies_after_a_switch(main, standby):
    for topic, retention in [("short", "1h"), ("long", "2d")]:
        main.run("topic", "create", topic, "--config", f"retention.ms={retention}", "--config", "retention.bytes=1000000")
    standby.follow(main, "--all", "--keep", "1d")
    standby.mirror("promote", "dr")
    for topic, hours in [("short", 24), ("long", 48)]:
        settings = standby.shown("topic", "describe", topic)["settings"]
        assert (settings["retention.ms"], settings["retention.bytes"]) == (str(hours * HOUR_MS), "-1")


def test_rate_limits_a_mirror_and_group_offsets_stay_within_the_copy(main, standby):
    main.create(1, name="large")
    for _ in range(80):
        assert main.write("large", "x" * 100_000) == OK
    assert main.commit("billing", "large", 80) == OK
    began = time.monotonic()
    standby.follow(main, "--all", "--rate", 200_000)
    committed = wait("the group is copied", lambda: max(standby.group_offset("billing", "large"), 0))
    copied, took = standby.end_of("large"), time.monotonic() - began
    # The first fetch is not paid for yet.
    assert committed <= copied <= 2 * took + 2
    assert standby.status()["topics"][0]["lag_records"] > 0
    standby.follow(main, "--all")
    standby.mirror("promote", "dr")
    assert (standby.end_of("large"), standby.group_offset("billing", "large")) == (80, 80)


def test_a_compacted_log_keeps_its_offsets_also_across_a_move_to_another_core(make_site):
    main, standby = make_site(compacted.PROMPT), make_site(compacted.PROMPT)
    settings = {"cleanup.policy": "compact", **compacted.WHOLE_LOG}
    main.run("topic", "create", "state", "--partitions", 1, *(f"--config={name}={value}" for name, value in settings.items()))
    written = compacted.write(main, "state", compacted.versions(300))
    compacted.wait_for(main, "state", compacted.latest(written))
    standby.follow(main)
    for core in (0, 1):
        standby.run("core", "move", "state-0", "--to", core)
        written += compacted.write(main, "state", compacted.versions(100, keys=3, first=len(written)))
        for site in (main, standby):
            compacted.wait_for(site, "state", compacted.latest(written))
    standby.run("mirror", "verify", "dr")
    assert ends(standby.mirror("promote", "dr")) == {"state": [500]}


def test_a_copy_has_no_retention_of_its_own_until_it_is_promoted(make_site):
    main = make_site({"log.retention.check.interval.ms": HOUR_MS})
    standby = make_site({"log.retention.check.interval.ms": 100})
    for site, topic in [(main, "orders"), (standby, "witness")]:
        site.run("topic", "create", topic, "--partitions", 1, "--config", "retention.ms=1")
    main.run("topic", "create", "backfill", "--partitions", 1, "--config", "retention.ms=1h")
    for topic in ("orders", "backfill"):
        assert main.write(topic, "old", timestamp_ms=int(time.time() * 1000) - 2 * HOUR_MS) == OK
    standby.follow(main)
    standby.wait_for(main, "orders", "backfill")
    assert standby.write("witness", "old") == OK
    wait("retention runs", lambda: standby.start_of("witness") == 1)
    assert standby.read("orders").values == ["old"]
    standby.mirror("promote", "dr")
    wait("the source's retention applies", lambda: standby.start_of("orders") == 1)
    assert standby.read("backfill").values == ["old"], "a copied record is as old as the copy"


def test_share_groups_go_on_at_their_start_offsets(main, standby):
    main.fill("jobs")
    assert main.alter("workers", {("jobs", 0): 4}) == {("jobs", 0): OK}
    standby.follow(main)
    standby.wait_for(main, "jobs")
    assert main.alter("workers", {("jobs", 0): 6}) == {("jobs", 0): OK}
    standby.mirror("promote", "dr")
    assert Worker(standby, "workers", "jobs").offsets() == [6, 7, 8, 9]


def test_a_group_with_members_here_keeps_its_own_offsets(main, standby):
    main.fill("orders")
    standby.follow(main)
    standby.wait_for(main, "orders")
    member = Member(standby, "readers", SubscribedTopicNames=["orders"]).joined()
    assert standby.commit("readers", "orders", 2, member.id, member.epoch) == OK
    assert [main.commit(group, "orders", 9) for group in ("readers", "witness")] == [OK, OK]
    wait("the other group follows", lambda: standby.group_offset("witness", "orders") == 9)
    assert standby.group_offset("readers", "orders") == 2


def test_a_group_that_has_members_here_and_no_offset_holds_a_promotion_up(main, standby):
    main.fill("orders")
    standby.follow(main)
    member = Member(standby, "early", SubscribedTopicNames=["orders"]).joined()
    assert main.commit("early", "orders", 9) == OK
    standby.held_up_by("group early has members here", "stop them")
    assert member.send(MemberEpoch=LEAVE) == OK
    standby.mirror("promote", "dr")
    assert standby.group_offset("early", "orders") == 9


def test_three_nodes_copy_across_a_killed_leader_a_reassignment_and_a_restart(main, make_cluster):
    main.create(PARTITIONS, name="load")
    cluster = make_cluster(settings={"offsets.topic.num.partitions": 2, "journal.bytes": 8 << 20})
    standby = Site(cluster)

    def goes_on():
        for partition, end in enumerate([main.end_of("load", partition) for partition in range(PARTITIONS)]):
            wait(f"partition {partition} is copied", lambda at=partition, end=end: standby.end_of("load", at) >= end)

    main.loads, main.logs = [], main.served.log_text
    load = Load(main, "load", producers=1, pause=0.05)
    try:
        standby.follow(main)
        wait("the copy has records", lambda: standby.log("load"))
        (leader,) = [cluster.node(n["node"]) for n in standby.shown("cluster", "status")["nodes"] if n["quorum"] == "leader"]
        leader.kill()
        goes_on()
        leader.launch().wait_ready()
        cluster.wait_in_sync("load")
        cluster.reassign("load", {p: [p % 3 + 1, (p + 1) % 3 + 1] for p in range(PARTITIONS)})
        cluster.wait_in_sync("load", 2)
        goes_on()
        for node in cluster.nodes:
            node.kill()
        cluster.start_all()
        goes_on()
    finally:
        acknowledged = load.finish()
    assert main.commit("billing", "load", 5) == OK
    standby.run("mirror", "verify", "dr")
    assert sum(ends(standby.mirror("promote", "dr"))["load"]) == acknowledged
    assert (read_all(cluster, "load"), standby.group_offset("billing", "load")) == (read_all(main, "load"), 5)
    assert [standby.write("load", "new", partition=p) for p in range(PARTITIONS)] == [OK] * PARTITIONS

    # Now the three nodes are the source.
    main.mirror("reverse", "dr", "--from", standby.bootstrap)
    assert sum(ends(main.mirror("promote", "dr"))["load"]) == acknowledged + PARTITIONS
    assert [standby.write("load", "late", partition=p) for p in range(PARTITIONS)] == [FROZEN] * PARTITIONS


def test_create_refuses_bad_input_and_leaves_everything_as_it_was(main, standby, tmp_path):
    main.fill("orders", "taken", "free")
    standby.fill("taken", count=2)
    own, nobody, missing = standby.log("taken"), f"127.0.0.1:{free_port()}", tmp_path / "missing.properties"
    standby.follow(main, "--topic", "orders")
    for (name, source, *choice), words in [
        (("new", nobody, "--all"), [nobody]),
        (("new", standby.bootstrap, "--all"), ["this cluster"]),
        (("new", main.bootstrap, "--topic", "taken", "--topic", "free"), ["taken", "exists", "leave it out"]),
        (("new", main.bootstrap, "--topic", "orders"), ["orders", "exists"]),
        (("new", main.bootstrap, "--topic", "typo"), ["typo"]),
        (("new", main.bootstrap, "--pattern", "free("), ["free("]),
        (("new", main.bootstrap, "--topic", "free", "--client-file", missing), [str(missing)]),
        (("a/b", main.bootstrap, "--topic", "free"), ["name"]),
    ]:
        said = standby.refusal("create", name, "--from", source, *choice)
        assert has_all(said, *words), said
    assert [status["name"] for status in standby.mirror("status")] == ["dr"]
    assert (set(standby.topics()), standby.log("taken")) == ({"orders", "taken"}, own)
    assert main.write("orders", "later") == OK
    standby.wait_for(main, "orders")


def test_a_copy_refuses_every_write(main, standby):
    main.fill("orders")
    standby.follow(main)
    standby.wait_for(main, "orders")
    for command in (["produce", "orders"], ["topic", "trim", "orders", "--before", "end", "--yes"],
                    ["topic", "add-partitions", "orders", "--partitions", 2]):
        _, error = standby.run(*command, input=b"x\n", code=1)
        assert has_all(error, "orders", "promote"), error
    assert Writer(standby, 2).started().write("orders", 0, "x") == READ_ONLY
    assert standby.mark("orders", 0, 7, 0, ABORT) == READ_ONLY
    assert (standby.topics(), standby.log("orders")) == ({"orders": 1}, main.log("orders"))


def test_another_cluster_at_the_address_stops_only_that_mirror(main, standby, make_site):
    sound = make_site()
    main.fill("orders")
    sound.fill("other")
    standby.follow(main)
    standby.follow(sound, name="sound")
    standby.wait_for(main, "orders")
    copied = standby.log("orders")
    main.served.kill()
    assert "cannot connect" in standby.problem(main.bootstrap)
    folder = pathlib.Path(main.served.data_dir)
    first = shutil.move(folder, pathlib.Path(sound.served.data_dir).with_suffix(".first"))
    try:
        main.start()
        main.fill("orders", count=20)
        assert "failover" in standby.problem(main.shown("cluster", "status")["cluster_id"])
        for command in (["promote", "dr"], ["create", "dr", "--from", main.bootstrap, "--all"]):
            assert standby.status()["cluster_id"] in standby.refusal(*command)
        assert sound.write("other", "later") == OK
        standby.wait_for(sound, "other")
        assert (standby.log("orders"), standby.status("sound")["problems"]) == (copied, [])
    finally:
        main.served.kill()
        shutil.rmtree(folder)
        shutil.move(first, folder)
    main.start()
    assert main.write("orders", "later") == OK
    standby.wait_for(main, "orders")


def test_a_copy_outlives_its_deleted_recreated_or_diverged_source(main, standby, tmp_path):
    topics = ("deleted", "recreated", "diverged")
    main.fill(*topics, "sound")
    main.served.stop()
    shutil.copytree(main.served.data_dir, tmp_path / "backup")
    main.start()
    assert main.write("diverged", "lost with the disk") == OK
    standby.follow(main)
    standby.wait_for(main, *topics)
    copies = [standby.log(topic) for topic in topics]

    standby.run("mirror", "pause", "dr")
    main.served.stop()
    shutil.rmtree(main.served.data_dir)
    shutil.copytree(tmp_path / "backup", main.served.data_dir)
    main.start()
    main.delete("deleted")
    main.delete("recreated")
    main.fill("recreated", count=20)
    assert [main.write(topic, "after the restore") for topic in ("diverged", "diverged", "sound")] == [OK] * 3
    assert "offset 10" in "".join(standby.run("mirror", "verify", "dr", "--topic", "diverged", code=1))
    standby.run("mirror", "resume", "dr")

    standby.wait_for(main, "sound")
    assert "failover" in standby.problem("topic deleted")
    assert "resync" in standby.problem("recreated") and "resync" in standby.problem("diverged")
    assert "topic deleted was deleted" in standby.refusal("promote", "dr")
    assert main.write("sound", "not frozen") == OK
    assert "deleted" in standby.refusal("resync", "dr", "--topic", "deleted", "--yes")
    assert [standby.log(topic) for topic in topics] == copies
    for topic in ("recreated", "diverged"):
        standby.run("mirror", "resync", "dr", "--topic", topic, "--yes")
    standby.wait_for(main, "recreated", "diverged")
    standby.delete("deleted")
    assert ends(standby.mirror("promote", "dr")) == {"diverged": [12], "recreated": [20], "sound": [12]}


def test_a_copy_skips_trimmed_records_unless_they_may_have_ended_its_open_transaction(main, standby):
    main.fill("plain", "torn")
    writer = Writer(main, 2).started()
    assert writer.write("torn", 0, "open") == OK
    standby.follow(main)
    standby.wait_for(main, "plain", "torn")
    standby.run("mirror", "pause", "dr")
    assert writer.end(COMMIT) == OK
    for topic in ("plain", "torn"):
        main.wait_until_stable(topic)
        assert main.write(topic, "never copied") == OK
        main.run("topic", "trim", topic, "--before", "end", "--yes")
        assert main.write(topic, "after the trim") == OK
    standby.run("mirror", "resume", "dr")
    standby.wait_for(main, "plain")
    assert has_all(standby.problem("torn-0"), "open transactions", "resync")
    standby.run("mirror", "resync", "dr", "--topic", "torn", "--yes")
    standby.wait_for(main, "torn")
    assert standby.read("torn", offset=13).values == ["after the trim"]


def test_a_deleted_topic_is_restored_from_its_copy(main, standby):
    main.fill("orders")
    standby.follow(main)
    standby.wait_for(main, "orders")
    before = main.log("orders")
    main.delete("orders")
    main.follow(standby, "--topic", "orders", name="restore")
    main.wait_for(standby, "orders")
    main.mirror("failover", "restore", "--yes")
    assert (main.log("orders"), main.write("orders", "new")) == (before, OK)


@pytest.mark.skipif(not loop_mounts_can_be_made(), reason="needs root and loop devices")
def test_a_mirror_waits_for_room_on_a_full_disk(small_disk, main, make_site):
    standby = make_site({"cores": 1, "disk.free.bytes.min": KEPT_FREE}, data_dir=str(small_disk / "data"))
    main.fill("orders")
    standby.follow(main)
    standby.wait_for(main, "orders")
    fill(small_disk, leave=KEPT_FREE // 2)
    assert main.write("orders", "later") == OK
    assert "orders-0" in standby.problem("disk")
    assert standby.end_of("orders") == 10
    for filler in small_disk.glob("filler-*"):
        filler.unlink()
    standby.wait_for(main, "orders")


def test_an_empty_client_file_for_a_source_with_logins_is_named(make_broker, standby, tmp_path):
    source = make_broker(settings={"security.protocol": "SASL_PLAINTEXT"},
                         env=clean_environment() | {"MILLRACE_BOOTSTRAP_USER": "admin:secret"})
    (tmp_path / "empty").touch()
    create = ["mirror", "create", "dr", "--from", source.bootstrap, "--all", "--client-file", tmp_path / "empty"]
    # The client may or may not have found out why the source closes the connection.
    for _ in range(2):
        _, said = millrace(*create, "--bootstrap", standby.bootstrap, code=1)
        assert has_all(said, "login", "client file"), said


def test_a_source_with_tls_and_acls_names_what_is_missing_and_the_password_stays_in_its_file(
    make_broker, make_site, certificates, tmp_path
):
    port = free_port()
    main = with_logins(make_broker, tmp_path / "main", certificates)
    standby = make_site({**WITH_ACLS, "logging.level": "debug", "audit.log.path": tmp_path / "audit"},
                        args=["--admin-listen", f"127.0.0.1:{port}"])
    main.run("topic", "create", "orders", "--partitions", 1)
    main.run("produce", "orders", input=b"first\n")
    file = add_user(main, "mirror", tmp_path, certificates)
    sound, said = file.read_text(), []
    create = ["create", "dr", "--from", main.bootstrap, "--topic", "orders", "--client-file", file]

    def check_refused(*words):
        said.append(standby.refusal(*create))
        assert has_all(said[-1], *words), said[-1]

    file.write_text(sound.replace(PASSWORD, PASSWORD + "-typo"))
    check_refused("password", "client file")
    file.write_text("".join(line for line in sound.splitlines(keepends=True) if "ssl.ca" not in line))
    check_refused("certificate")
    # As Notepad saves it.
    file.write_bytes(BOM + sound.replace("\n", "\r\n").encode())
    check_refused("orders", "Read")
    allow(main, "mirror", "--topic", "orders", "describe describe-configs")
    check_refused("Describe on the cluster")
    allow(main, "mirror", "--cluster", "describe")
    check_refused("orders", "Read")
    allow(main, "mirror", "--topic", "orders", "read")
    plan = standby.mirror(*create)
    assert any(has_all(note, "admin", "mirror") for note in plan["notes"]), "the users that are not copied"
    wait("the record is copied", lambda: standby.log("orders"))

    # A new password counts once the file has it.
    main.run("user", "add", "mirror", input=PASSWORD.encode() + b"-2")
    main.run("produce", "orders", input=b"second\n")
    main.served.kill()
    main.start()
    said.append(standby.problem("password"))
    file.write_text(sound.replace(PASSWORD, PASSWORD + "-2"))
    wait("copying goes on", lambda: standby.read("orders").values == ["first", "second"])

    said += [json.dumps(plan), *standby.run("mirror", "status"), json.dumps(standby.status()), standby.served.log_text()]
    said += [monitoring.get(port, "/metrics")[1], (tmp_path / "audit").read_text()]
    standby.served.stop()
    stored = [path.read_bytes() for path in pathlib.Path(standby.served.data_dir).rglob("*") if path.is_file()]
    assert any(os.fsencode(file) in content for content in stored), "the search would find it"
    for secret in (PASSWORD.encode(), base64.b64encode(PASSWORD.encode())):
        assert not any(secret in content for content in [*stored, *(text.encode() for text in said)])


def test_a_promotion_needs_the_right_to_freeze_the_source(make_broker, standby, tmp_path):
    main = with_logins(make_broker, tmp_path / "main")
    main.fill("orders")
    file = add_user(main, "mirror", tmp_path)
    allow(main, "mirror", "--topic", "*", "read describe-configs")
    allow(main, "mirror", "--cluster", "describe")
    assert "--no-acls" in standby.refusal("create", "dr", "--from", main.bootstrap, "--all", "--client-file", file)
    assert any("Alter" in note for note in standby.follow(main, "--all", "--client-file", file, "--no-acls")["notes"])
    standby.wait_for(main, "orders")
    assert has_all(standby.refusal("promote", "dr"), "other cluster", "Alter")
    standby.run("mirror", "resume", "dr")
    assert (main.write("orders", "still writing"), standby.write("orders", "early")) == (OK, READ_ONLY)
    standby.wait_for(main, "orders")
    allow(main, "mirror", "--cluster", "alter")
    assert ends(standby.mirror("promote", "dr")) == {"orders": [11]}


def test_a_group_that_the_source_hides_from_the_mirror_keeps_its_offsets(make_broker, standby, tmp_path):
    main = with_logins(make_broker, tmp_path / "main")
    main.fill("orders")
    assert main.commit("billing", "orders", 3) == OK
    file = add_user(main, "mirror", tmp_path)
    allow(main, "mirror", "--topic", "*", "read describe-configs")
    allow(main, "mirror", "--cluster", "describe alter")
    allow(main, "mirror", "--group", "*", "describe")
    standby.follow(main, "--topic", "orders", "--client-file", file, "--no-acls")
    wait("the offset follows", lambda: standby.group_offset("billing", "orders") == 3)
    main.run("group", "delete", "billing")
    main.run("acl", "delete", "--user", "mirror", "--group", "*", "--operation", "describe")
    notes = standby.mirror("promote", "dr")["notes"]
    assert any(has_all(note, "group billing keeps offsets here", "Describe on the group") for note in notes), notes
    assert standby.group_offset("billing", "orders") == 3


def test_only_those_who_may_alter_the_cluster_manage_mirrors(main, make_broker, tmp_path):
    main.fill("orders")
    standby = with_logins(make_broker, tmp_path / "standby")
    standby.follow(main)
    alice = Site(standby.served, ("--command-config", add_user(standby, "alice", tmp_path)))
    assert "DescribeConfigs" in alice.refusal("status")
    allow(standby, "alice", "--cluster", "describe describe-configs alter-configs")
    allow(standby, "alice", "--topic", "*", "all")
    source = ["--from", main.bootstrap]
    for command, *arguments in (
        ["create", *source, "--all", "--dry-run"], ["create", *source, "--all"], ["pause"], ["resume"], ["promote"],
        ["failover", "--yes"], ["verify"], ["resync", "--topic", "orders", "--yes"], ["delete", "--with-topics", "--yes"],
        ["reverse", *source],
    ):
        said = alice.refusal(command, "dr", *arguments)
        assert has_all(said, "Alter", "cluster"), said
    assert alice.status()["state"] == "copying"
    allow(standby, "alice", "--cluster", "alter")
    alice.run("mirror", "pause", "dr")
    audit = tmp_path / "standby/audit"
    wait("it is audited", lambda: any(has_all(line, "alice", "MIRROR", '"dr"', "true") for line in audit.read_text().splitlines()))


def test_acls_follow_with_their_denials_and_open_no_other_topic(make_site):
    main, standby = make_site(WITH_ACLS), make_site(WITH_ACLS)
    main.fill("orders", "unmirrored", count=1)
    standby.fill("ordinary", count=1)
    allow(main, "*", "--topic", "*", "read")
    allow(main, "shop", "--topic", "ord*", "write")
    allow(main, "guest", "--topic", "ord*", "--deny", "read")
    allow(main, "billing", "--topic", "orders", "--topic", "unmirrored", "--group", "billing", "read")
    for site in (main, standby):
        allow(site, "both", "--topic", "orders", "describe")
    own = {"User:both ALLOW DESCRIBE TOPIC orders"}
    lasting = {"User:* ALLOW READ TOPIC orders", "User:guest DENY READ TOPIC ord*",
               "User:billing ALLOW READ TOPIC orders", "User:billing ALLOW READ GROUP billing"}
    standby.follow(main, "--topic", "orders")
    wait("the topic is there", lambda: "orders" in standby.topics())
    assert standby.acls() == own | lasting | {"User:shop ALLOW WRITE TOPIC orders"}, "ACLs come before their topic"

    main.run("acl", "delete", "--user", "shop", "--topic", "ord*", "--operation", "write")
    main.run("acl", "delete", "--user", "both", "--topic", "orders", "--operation", "describe")
    allow(main, "intern", "--topic", "*", "--deny", "all")
    wait("the changes follow", lambda: standby.acls() == own | lasting | {"User:intern DENY ALL TOPIC *"})


def test_the_acls_of_a_promoted_mirror_outlive_another_mirror_that_shares_them(make_site):
    main, standby = make_site(WITH_ACLS), make_site(WITH_ACLS)
    main.fill("moved", "copied", count=1)
    allow(main, "guest", "--topic", "*", "--deny", "read")
    standby.follow(main, "--topic", "moved", name="move")
    standby.follow(main, "--topic", "copied")
    allow(main, "billing", "--topic", "moved", "--group", "*", "read")
    assert any(has_all(note, "billing", "GROUP *", "not copied") for note in standby.mirror("promote", "move")["notes"])
    standby.run("mirror", "delete", "move", "--yes")
    standby.run("mirror", "delete", "dr", "--with-topics", "--yes")
    assert standby.acls() == {"User:guest DENY READ TOPIC *", "User:billing ALLOW READ TOPIC moved"}


def test_copies_keep_their_denials_and_get_no_permissions_of_a_new_topic_with_their_name(make_site):
    main, standby = make_site(WITH_ACLS), make_site(WITH_ACLS)
    main.fill("orders", "witness", count=1)
    allow(main, "guest", "--topic", "secret*", "--deny", "read")
    standby.follow(main)
    # With a topic of its own, the standby no longer gets every ACL.
    standby.fill("secrets", count=1)
    main.delete("orders")
    main.fill("orders", count=1)
    allow(main, "tenant", "--topic", "orders", "--topic", "witness", "read")
    standby.follow(main)
    assert standby.acls() == {"User:guest DENY READ TOPIC secret*", "User:tenant ALLOW READ TOPIC witness"}


def test_a_standby_that_is_open_without_acls_opens_nothing_that_had_one(make_broker, make_site, tmp_path):
    main = make_site(WITH_ACLS)
    standby = with_logins(make_broker, tmp_path / "standby", **{"allow.everyone.if.no.acl.found": "true"})
    dev = Site(standby.served, ("--command-config", add_user(standby, "dev", tmp_path)))
    main.fill("pay", count=1)
    allow(main, "ops", "--cluster", "all")
    allow(main, "app", "--topic", "pay", "read")

    def check_closed():
        assert "pay" not in dev.topics()
        dev.run("acl", "add", "--user", "dev", "--topic", "pay", "--operation", "read", code=1)

    def follow():
        standby.follow(main)
        check_closed()
        return standby.acls()

    ops, app = "User:ops ALLOW ALL CLUSTER kafka-cluster", "User:app ALLOW READ TOPIC pay"
    assert follow() == {ops, app}
    dev.run("topic", "create", "scratch")
    assert follow() == {ops, app}, "a topic of its own takes no ACL away"

    main.run("acl", "delete", "--user", "app", "--topic", "pay", "--operation", "read")
    assert follow() == {ops, "User:millrace-mirror-placeholder DENY ALL TOPIC pay"}
    allow(main, "app", "--topic", "pay", "read")
    wait("the placeholder goes", lambda: follow() == {ops, app})

    standby.run("mirror", "delete", "dr", "--with-topics", "--yes")
    assert standby.acls() == {ops}
    check_closed()
