"""A mirror carries a whole group: its settings and its deletion too."""

import pytest
from letters import Letters, reject_all
from mirror_sites import SMALL, Site, add_user, allow, has_all, with_logins
from share_offsets import Worker
from transaction_requests import OK, wait

DELAY, LIMIT, ISOLATION = "share.delivery.delay.ms", "share.delivery.count.limit", "share.isolation.level"


@pytest.fixture
def main(make_broker):
    return Site(make_broker(settings=SMALL))


@pytest.fixture
def standby(make_broker):
    return Site(make_broker(settings=SMALL))


def own_settings(site, group):
    return {row["name"]: row["value"] for row in site.shown("config", "get", "group", group) if row["source"] == "group"}


def groups(site):
    return {row["group"] for row in site.shown("group", "list")}


def test_settings_follow_the_source_and_those_of_the_standby_stay(main, standby):
    main.fill("jobs")
    assert main.alter("workers", {("jobs", 0): 4}) == {("jobs", 0): OK}
    for group in ("workers", "unstarted"):
        main.run("config", "set", "group", group, f"{DELAY}=1d", f"{LIMIT}=3")
    standby.run("config", "set", "group", "workers", f"{ISOLATION}=read_uncommitted")
    standby.follow(main)
    wait("the settings follow", lambda: own_settings(standby, "workers").get(LIMIT) == "3")
    main.run("config", "unset", "group", "workers", LIMIT)
    standby.mirror("promote", "dr")
    assert own_settings(standby, "workers") == {DELAY: "86400000", ISOLATION: "read_uncommitted"}
    assert own_settings(standby, "unstarted") == {DELAY: "86400000", LIMIT: "3"}


def test_deleted_groups_are_gone_before_a_failover_but_a_deleted_topic_keeps_its_readers(main, standby):
    main.fill("jobs", "orders")
    assert main.alter("workers", {("jobs", 0): 4}) == {("jobs", 0): OK}
    assert [main.commit(*at, 3) for at in [("billing", "jobs"), ("audit", "orders")]] == [OK, OK]
    standby.follow(main)
    wait("the groups are copied", lambda: groups(standby) == {"workers", "billing", "audit"})
    main.run("topic", "delete", "orders", "--yes")
    for group in ("workers", "billing"):
        main.run("group", "delete", group)
    wait("the groups are deleted", lambda: groups(standby) == {"audit"})
    assert standby.group_offset("audit", "orders") == 3


def reject(site, topic, count):
    client = Letters(site.bootstrap)
    reject_all(Worker(client, "workers", topic), count)
    client.close()


@pytest.mark.parametrize("chosen", [("--all",), ("--topic", "jobs")], ids=["all", "named"])
@pytest.mark.parametrize("stage", [(), ("--topic", "jobs")], ids=["whole", "stage"])
def test_failed_jobs_move_with_their_topic(main, standby, chosen, stage):
    main.fill("jobs", "others", count=3)
    assert main.alter("workers", {("jobs", 0): 0}) == {("jobs", 0): OK}
    standby.follow(main, *chosen)
    reject(main, "jobs", 3)
    standby.mirror("promote", "dr", *stage)
    standby.run("topic", "trim", "jobs", "--partition", 0, "--before", 3)
    assert standby.shown("group", "resend", "workers")["resent"] == 3
    reject(standby, "jobs", 3)
    assert standby.run("consume", "__dead_letters.jobs")[0] == 2 * main.run("consume", "jobs")[0]


def test_dead_letters_follow_a_switch_and_the_switch_back(main, standby):
    main.fill("jobs", count=3)
    assert main.alter("workers", {("jobs", 0): 0}) == {("jobs", 0): OK}
    reject(main, "jobs", 3)
    standby.follow(main)
    standby.mirror("resync", "dr", "--topic", "jobs", "--yes")
    standby.mirror("promote", "dr")
    main.mirror("reverse", "dr", "--from", standby.bootstrap)
    assert standby.shown("group", "resend", "workers")["resent"] == 3
    reject(standby, "jobs", 3)
    main.mirror("promote", "dr")
    assert main.shown("group", "resend", "workers")["resent"] == 3


def test_a_mirror_that_may_not_read_the_settings_of_a_queue_says_so(make_broker, standby, tmp_path):
    main = with_logins(make_broker, tmp_path / "main")
    main.fill("jobs")
    assert main.alter("workers", {("jobs", 0): 4}) == {("jobs", 0): OK}
    main.run("config", "set", "group", "workers", f"{LIMIT}=3")
    options = ("--topic", "jobs", "--client-file", add_user(main, "mirror", tmp_path), "--no-acls")
    allow(main, "mirror", "--topic", "*", "read describe-configs")
    allow(main, "mirror", "--cluster", "describe alter")
    allow(main, "mirror", "--group", "*", "describe")
    assert has_all(standby.refusal("create", "dr", "--from", main.bootstrap, *options), "group workers", "DescribeConfigs")
    allow(main, "mirror", "--group", "*", "describe-configs")
    standby.follow(main, *options)
    standby.mirror("promote", "dr")
    assert own_settings(standby, "workers") == {LIMIT: "3"}
