"""The rights of clients across the switches of mirrors, and the notes on what would lock them out."""

import pytest
from mirror_sites import SMALL, WITH_ACLS, Site, add_user, allow, has_all, with_logins
from transaction_requests import OK

OPEN = "allow.everyone.if.no.acl.found"


@pytest.fixture
def make_site(make_broker):
    return lambda settings=WITH_ACLS: Site(make_broker(settings=SMALL | settings))


def revoke(site, user, *resource, operation):
    site.run("acl", "delete", "--user", user, *resource, "--operation", operation)


def notes_with(report, *words):
    return [note for note in report["notes"] if has_all(note, *words)]


@pytest.mark.parametrize("selection", [["--all"], ["--topic", "a.in", "--topic", "b.in"]], ids=["all", "named"])
def test_a_stage_keeps_its_rights_and_the_copies_get_every_denial(make_site, selection):
    old, new = make_site(), make_site()
    for team in "ab":
        old.fill(f"{team}.in", count=1)
        assert old.commit(f"{team}-app", f"{team}.in", 1) == OK
        allow(old, team, "--topic", f"{team}.in", "--group", f"{team}-*", "--transactional-id", f"{team}-*", "all")
    allow(old, "audit", "--topic", "*", "read")
    new.follow(old, *selection)
    new.mirror("promote", "dr", "--topic", "a.in")

    revoke(old, "a", "--topic", "a.in", "--group", "a-*", "--transactional-id", "a-*", operation="all")
    revoke(old, "audit", "--topic", "*", operation="read")
    allow(old, "*", "--topic", "*", "--group", "*", "--transactional-id", "*", "--deny", "delete")
    allow(old, "late", "--topic", "*", "read")
    new.follow(old, *selection)
    teams = {f"User:{team} ALLOW ALL {resource}" for team in "ab"
             for resource in (f"TOPIC {team}.in", f"GROUP {team}-*", f"TRANSACTIONAL_ID {team}-*")}
    moved = {acl for acl in teams if acl.startswith("User:a ")} | {"User:audit ALLOW READ TOPIC a.in"}
    denials = {f"User:* DENY DELETE {resource}" for resource in ("TOPIC b.in", "GROUP b-app", "GROUP b-*", "TRANSACTIONAL_ID b-*")}
    assert new.acls() == teams | moved | denials | {"User:late ALLOW READ TOPIC b.in"}
    new.run("mirror", "delete", "dr", "--with-topics", "--yes")
    assert new.acls() == moved


@pytest.mark.parametrize("switch", [["promote"], ["failover", "--yes"]], ids=["promote", "failover"])
def test_a_denial_does_not_reach_a_team_that_has_moved_through_a_deleted_mirror(make_site, switch):
    old, new = make_site(), make_site()
    old.fill("a.in", "b.in", count=1)
    allow(old, "app", "--topic", "a.in", "write")
    new.follow(old, "--topic", "a.in", name="first")
    new.wait_for(old, "a.in")
    new.mirror(*switch, "first")
    new.run("mirror", "delete", "first", "--yes")
    allow(old, "app", "--topic", "*", "--deny", "write")
    new.follow(old, "--topic", "b.in")
    assert new.acls() == {"User:app ALLOW WRITE TOPIC a.in", "User:app DENY WRITE TOPIC b.in"}


def test_a_right_that_was_revoked_between_two_switches_stays_revoked(make_site):
    main, standby = make_site(), make_site()
    main.fill("orders", "organs", count=1)
    for user in ("kept", "gone"):
        allow(main, user, "--topic", "or*", "--group", user, "read")
    standby.follow(main, "--topic", "orders")
    standby.mirror("promote", "dr")
    revoke(standby, "gone", "--topic", "orders", "--group", "gone", operation="read")
    main.mirror("reverse", "dr", "--from", standby.bootstrap)
    main.mirror("promote", "dr")
    assert main.acls() == {"User:kept ALLOW READ TOPIC or*", "User:kept ALLOW READ GROUP kept", "User:gone ALLOW READ TOPIC organs"}


def test_a_stage_keeps_its_groups_without_offsets_and_its_revocations_outlast_a_switch_back(make_site):
    main, standby = make_site(), make_site()
    main.fill("a.in", "b.in", "outside", count=1)
    assert main.commit("workers", "outside", 1) == OK
    allow(main, "connect", "--topic", "a.in", "--group", "workers", "read")
    allow(main, "gone", "--topic", "a.in", "read")
    standby.follow(main, "--pattern", ".*in")
    standby.mirror("promote", "dr", "--topic", "a.in")
    revoke(standby, "gone", "--topic", "a.in", operation="read")
    standby.mirror("promote", "dr")
    expected = {"User:connect ALLOW READ TOPIC a.in", "User:connect ALLOW READ GROUP workers"}
    assert standby.acls() == expected
    main.mirror("reverse", "dr", "--from", standby.bootstrap)
    main.mirror("promote", "dr")
    assert main.acls() == expected


def test_the_dry_run_and_the_promotion_name_what_would_lock_clients_out(make_site):
    old = make_site(WITH_ACLS | {OPEN: "true", "transaction.max.timeout.ms": 3_600_000, "super.users": "User:ANONYMOUS;User:root"})
    new = make_site()
    old.fill("open", "shop.in", count=1)
    assert old.commit("readers", "open", 1) == OK
    allow(old, "app", "--topic", "shop.*", "all")
    old.run("user", "add", "app", "--mechanism", "SCRAM-SHA-512", input=b"secret")
    new.run("user", "add", "app", input=b"secret")
    selection = ["--topic", "open", "--topic", "shop.in"]
    dry_run = new.follow(old, *selection, "--dry-run")
    new.follow(old, *selection)
    for report in (dry_run, new.mirror("promote", "dr")):
        for words in [(f"has {OPEN}=true", "the topics open; the groups readers;"), ("--mechanism SCRAM-SHA-512`: app",),
                      ("User:app ALL on TOPIC shop.*", "new ones"), ("transaction.max.timeout.ms=3600000",), ("User:root",)]:
            assert len(notes_with(report, *words)) == 1, (words, report["notes"])
        assert len(report["notes"]) == 5, report["notes"]


def test_a_source_without_an_authorizer_or_with_hidden_settings_is_named(make_broker, make_site, tmp_path):
    unrestricted, hiding, new = make_site({}), with_logins(make_broker, tmp_path / "hiding"), make_site()
    for site in (unrestricted, hiding):
        site.fill("orders", count=1)
    assert notes_with(new.follow(unrestricted, "--all", "--dry-run"), "no authorizer", "the topics orders")
    file = add_user(hiding, "mirror", tmp_path)
    allow(hiding, "mirror", "--topic", "*", "read describe-configs")
    allow(hiding, "mirror", "--cluster", "describe")
    plan = new.follow(hiding, "--all", "--client-file", file, "--dry-run")
    assert notes_with(plan, "not compared", "DescribeConfigs") and notes_with(plan, f"if the source has {OPEN}")
