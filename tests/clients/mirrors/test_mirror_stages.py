"""A mirror that is promoted team by team, and the offsets of groups across switches."""

import compacted
import pytest
from confluent_kafka import Consumer
from conftest import free_port
from logins import AUTHORIZER
from mirror_sites import FROZEN, READ_ONLY, SMALL, Site, ends, has_all
from monitoring import get
from transaction_requests import COMMIT, OK, Writer, wait

STAGE = ["--topic", "orders", "--topic", "payments"]


@pytest.fixture
def main(make_broker):
    """The group billing ties orders to payments. The group audit reads logs, and nobody reads idle."""
    main = Site(make_broker(settings=SMALL))
    main.fill("orders", "payments", "logs", "idle")
    for group, topic in [("billing", "orders"), ("billing", "payments"), ("audit", "logs")]:
        assert main.commit(group, topic, 3) == OK
    return main


@pytest.fixture
def standby(make_broker):
    return Site(make_broker(settings=SMALL))


def test_teams_move_one_by_one_and_all_move_back(main, make_cluster):
    standby = Site(make_cluster(settings=SMALL | {"cores": 2}))
    bundles = [{"topics": ["idle"], "groups": []}, {"topics": ["logs"], "groups": ["audit"]},
               {"topics": ["orders", "payments"], "groups": ["billing"]}]
    assert standby.follow(main)["bundles"] == standby.mirror("promote", "dr", "--dry-run") == bundles
    assert standby.mirror("promote", "dr", *STAGE, "--dry-run") == bundles[2:]
    assert (main.write("orders", "last"), main.commit("billing", "orders", 11)) == (OK, OK)
    # Another team has a record and an offset in an open transaction.
    other = Writer(main, 2).started()
    assert (other.write("logs", 0, "open"), other.write_offset("audit", "logs", 5)) == (OK, OK)

    for _ in range(2):
        assert ends(standby.mirror("promote", "dr", *STAGE)) == {"orders": [11], "payments": [10]}
    assert (main.write("orders", "late"), main.write("idle", "still here")) == (FROZEN, OK)
    assert (standby.write("orders", "moved"), standby.write("idle", "early")) == (OK, READ_ONLY)
    assert standby.group_offset("billing", "orders") == 11
    status = standby.status()
    assert (status["state"], status["moved"], len(status["topics"])) == ("copying", ["orders", "payments"], 2)
    assert status["switched"] == standby.mirror("promote", "dr", "--topic", "orders,payments")["topics"]

    assert standby.mirror("verify", "dr")["moved"] == ["orders", "payments"]

    # A stage that is called off thaws only its own topics.
    assert "open transaction" in standby.run("mirror", "promote", "dr", "--topic", "logs", "--wait", "3s", code=1)[1]
    standby.run("mirror", "resume", "dr")
    assert (main.write("logs", "thawed"), main.write("orders", "late"), other.end(COMMIT)) == (OK, FROZEN, OK)

    # Neither an old offset nor a deleted topic comes from the source again.
    assert (standby.commit("billing", "orders", 2), main.commit("billing", "orders", 9)) == (OK, OK)
    standby.run("topic", "delete", "payments", "--yes")
    assert ends(standby.mirror("promote", "dr", "--topic", "logs")) == {"logs": [13]}
    assert ends(standby.mirror("promote", "dr")) == {"idle": [11], "logs": [13], "orders": [11]}
    assert (standby.group_offset("billing", "orders"), standby.group_offset("audit", "logs")) == (2, 5)
    assert ("payments" in standby.topics(), main.write("orders", "late")) == (False, FROZEN)

    (note,) = main.mirror("reverse", "dr", "--from", standby.bootstrap)["notes"]
    assert has_all(note, "has deleted these topics", ": payments")
    assert main.write("payments", "late") == READ_ONLY
    main.held_up_by("topic payments was deleted at the source")
    main.run("topic", "delete", "payments", "--yes")
    assert ends(main.mirror("promote", "dr")) == {"idle": [11], "logs": [13], "orders": [12]}
    assert (main.log("orders"), main.group_offset("billing", "orders")) == (standby.log("orders"), 2)
    assert (standby.write("orders", "late"), standby.status()["moved"]) == (FROZEN, [])


def test_groups_that_are_deleted_on_the_promoted_site_do_not_return(main, make_cluster):
    standby = Site(make_cluster(settings=SMALL | {"cores": 16}))
    assert main.commit("early", "logs", 4) == OK
    standby.follow(main)
    standby.mirror("promote", "dr")
    assert (standby.commit("audit", "logs", 7), standby.commit("billing", "orders", 8)) == (OK, OK)
    standby.run("group", "delete", "early")
    main.mirror("reverse", "dr", "--from", standby.bootstrap)
    wait("the offsets follow", lambda: main.group_offset("audit", "logs") == 7)
    standby.run("group", "delete", "audit")

    # Nothing shows that the standby has ever had the group early, so its offset may be the only one.
    (note,) = main.mirror("promote", "dr")["notes"]
    assert note.startswith("group early has offsets in logs only in this cluster")
    assert {row["group"] for row in main.shown("group", "list")} == {"billing", "early"}
    assert (main.group_offset("billing", "orders"), main.group_offset("billing", "payments")) == (8, 3)


def test_deleted_groups_that_fill_several_calls_between_nodes_do_not_return(main, make_cluster):
    standby = Site(make_cluster(settings=SMALL | {"offsets.topic.num.partitions": 1}))
    # Together the names are longer than one response between nodes may be.
    groups = [f"{number:02}".ljust(20_000, "g") for number in range(60)]
    assert {main.commit(group, "logs", 4) for group in groups} == {OK}
    standby.follow(main)
    wait("the offsets follow", lambda: all(standby.group_offset(group, "logs") == 4 for group in groups))
    for group in groups[1:]:
        main.run("group", "delete", group)
    standby.mirror("promote", "dr")
    assert {row["group"] for row in standby.shown("group", "list")} == {"audit", "billing", groups[0]}


def test_a_reversal_drops_the_name_of_a_deleted_topic_and_a_failover_names_what_is_left(main, standby):
    standby.mirror("create", "dr", "--from", main.bootstrap, "--topic", "orders", "--topic", "logs", "--pattern", "i.*")
    standby.wait_for(main, "orders", "logs", "idle")
    standby.mirror("failover", "dr")
    for topic in ("logs", "idle"):
        standby.run("topic", "delete", topic, "--yes")
    (note,) = main.mirror("reverse", "dr", "--from", standby.bootstrap)["notes"]
    assert note.endswith("They are writable here: idle, logs")
    assert ends(main.mirror("promote", "dr")) == {"orders": [10]}


def test_a_stage_that_splits_a_group_is_refused_until_the_group_is_named(main, standby):
    standby.follow(main)
    for more in ([], ["--dry-run"]):
        refusal = standby.refusal("promote", "dr", "--topic", "orders", *more)
        assert has_all(refusal, "group billing also has offsets in payments", "--split-group")
    assert "has no topic typo" in standby.refusal("promote", "dr", "--topic", "typo")
    assert (main.mirror("status"), standby.write("orders", "early")) == ([], READ_ONLY)

    assert ends(standby.mirror("promote", "dr", "--topic", "orders", "--split-group", "billing")) == {"orders": [10]}
    assert main.commit("billing", "payments", 7) == OK
    wait("the other offset follows", lambda: standby.group_offset("billing", "payments") == 7)
    standby.run("mirror", "delete", "dr", "--with-topics", "--yes")
    assert (standby.topics(), standby.group_offset("billing", "orders")) == ({"orders": 1}, 3)
    assert (main.write("orders", "late"), main.write("payments", "here")) == (FROZEN, OK)


def test_records_that_reach_a_moved_topic_at_the_source_are_reported_and_not_copied(main, make_broker):
    port = free_port()
    settings = {"admin.listen": f"127.0.0.1:{port}", "authorizer.class.name": AUTHORIZER, "allow.everyone.if.no.acl.found": "true"}
    standby = Site(make_broker(settings=SMALL | settings))
    standby.follow(main)
    standby.mirror("promote", "dr", "--topic", "idle")
    main.run("mirror", "delete", "dr", "--yes")
    assert (main.write("idle", "forgotten"), main.write("logs", "copied")) == (OK, OK)
    assert "offset 10" in standby.problem("idle-0 has grown")
    standby.wait_for(main, "logs")
    assert standby.end_of("idle") == 10

    wait("the console names the topic", lambda: "idle-0" in get(port, "/console/mirrors")[1])
    standby.run("acl", "add", "--user", "other", "--topic", "idle", "--operation", "read")
    wait("the viewer may not describe the topic", lambda: "idle" not in get(port, "/console/mirrors")[1])


@pytest.mark.parametrize("stage", [["--topic", "state"], []], ids=["stage", "whole"])
def test_a_late_reversal_does_not_bring_deleted_keys_back(make_broker, stage):
    main, standby = (Site(make_broker(settings=SMALL | compacted.PROMPT)) for _ in range(2))
    settings = {"cleanup.policy": "compact", "delete.retention.ms": 3000, **compacted.WHOLE_LOG}
    main.run("topic", "create", "state", "--partitions", 1, *(f"--config={name}={value}" for name, value in settings.items()))
    written = compacted.write(main, "state", [(b"gone", b"old")])
    standby.follow(main)
    standby.mirror("promote", "dr", *stage)
    for record in [(b"gone", None), (b"kept", b"new")]:
        written += compacted.write(standby, "state", [record])
    compacted.wait_for(standby, "state", compacted.latest(written, tombstones=False))
    standby.mirror("promote", "dr")
    main.mirror("reverse", "dr", "--from", standby.bootstrap)
    assert "resync" in main.problem("tombstones may be missing")


def test_two_mirrors_cannot_claim_one_group(main, standby):
    standby.follow(main, "--topic", "orders")
    second = ["create", "second", "--from", main.bootstrap, "--topic", "payments"]
    assert has_all(standby.refusal(*second), "mirror dr copies the offsets of these groups, too: billing", "--exclude-group")
    assert standby.topics() == {"orders": 1}
    assert standby.mirror(*second, "--exclude-group", "bill.*")["groups"] == 0


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
@pytest.mark.parametrize(("still_read", "expected"), [("logs", 8), ("orders", 3)])
def test_a_group_keeps_what_it_has_read_here_unless_it_still_reads_the_topic_at_the_source(main, standby, protocol, still_read, expected):
    standby.follow(main, "--topic", "orders")
    wait("the group is copied", lambda: standby.group_offset("billing", "orders") == 3)
    consumer = Consumer({"bootstrap.servers": main.bootstrap, "group.id": "billing", "group.protocol": protocol,
                         "enable.auto.commit": False, "auto.offset.reset": "earliest"})
    consumer.subscribe([still_read])
    assert consumer.poll(60).topic() == still_read
    wait("the group is stable", lambda: main.shown("group", "describe", "billing")["state"] == "Stable")
    assert standby.commit("billing", "orders", 8) == OK
    standby.mirror("promote", "dr")
    consumer.close()
    assert standby.group_offset("billing", "orders") == expected


def test_resume_thaws_a_topic_whose_copy_was_deleted_after_its_stage_had_failed(main, standby):
    standby.follow(main)
    standby.mirror("promote", "dr", *STAGE)
    assert Writer(main, 2).started().write("logs", 0, "open") == OK
    wait("logs is frozen", lambda: standby.run("mirror", "promote", "dr", "--topic", "logs", "--wait", "1s", code=1)
         and main.write("logs", "probe") == FROZEN)
    standby.follow(main, "--topic", "idle")
    standby.run("topic", "delete", "logs", "--yes")
    standby.run("mirror", "resume", "dr")
    assert (main.write("logs", "thawed"), main.write("orders", "late")) == (OK, FROZEN)


def test_a_new_mirror_of_the_same_name_leaves_the_moved_topics_frozen(main, standby):
    standby.follow(main)
    standby.mirror("promote", "dr", *STAGE)
    standby.run("mirror", "delete", "dr", "--with-topics", "--yes")
    standby.follow(main, "--topic", "logs")
    assert ends(standby.mirror("promote", "dr")) == {"logs": [10]}
    assert [main.write(topic, "late") for topic in ("orders", "logs", "idle")] == [FROZEN, FROZEN, OK]


def test_a_member_that_was_left_behind_does_not_make_its_group_skip_a_rewind(main, standby):
    standby.follow(main)
    consumer = Consumer({"bootstrap.servers": main.bootstrap, "group.id": "audit", "enable.auto.commit": False})
    consumer.subscribe(["logs"])
    assert consumer.poll(60).offset() == 3
    standby.mirror("promote", "dr")
    assert standby.commit("audit", "logs", 1) == OK
    main.mirror("reverse", "dr", "--from", standby.bootstrap)
    main.held_up_by("group audit has members here")
    consumer.close()
    main.mirror("promote", "dr")
    assert main.group_offset("audit", "logs") == 1
