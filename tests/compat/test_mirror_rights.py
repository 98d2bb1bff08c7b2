"""The rights of clients across the switches of mirrors, and the notes on what would lock them out."""

import pytest
from test_mirrors import SMALL, WITH_ACLS, Site, allow
from transaction_requests import OK


@pytest.fixture
def make_site(make_broker):
    return lambda settings=WITH_ACLS: Site(make_broker(settings=SMALL | settings))


def revoke(site, user, *resource, operation):
    site.run("acl", "delete", "--user", user, *resource, "--operation", operation)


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
