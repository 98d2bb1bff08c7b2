"""The descriptions of rkyv types follow mirrored topics."""

import json

import logins
from commands import millrace
from confluent_kafka import Producer
from frozen_folders import ONE_NODE_AT_LEVEL_12, PREVIOUS, needs_previous, open_broker
from schemas import DESCRIPTION, LAYOUT_ID, LAYOUTS, RKYV_JSON, rkyv_record, write
from share_offsets import SETTINGS
from transaction_requests import wait

SMALL = {**SETTINGS, "memory": "256MiB", "journal.bytes": 8 << 20, "auto.create.topics.enable": "false"}
WITH_ACLS = {**SMALL, "authorizer.class.name": logins.AUTHORIZER, "super.users": "User:ANONYMOUS"}
# Texts by their SipHash-2-4.
TEXTS = {LAYOUT_ID: DESCRIPTION, "ec40b5fbdf596c84": b'{"name":"late"}', "8adddf3aae1228f3": b'{"name":"moved"}'}
_, LATE, MOVED = TEXTS


def run(site, *arguments):
    return millrace(*arguments, "-b", site.bootstrap)[0].decode()


def mirror(site, *arguments):
    return json.loads(run(site, "mirror", *arguments, "--output", "json"))


def fill(source):
    for topic in ("orders", "logs"):
        run(source, "topic", "create", topic, "--partitions", 1)
        write(source, topic, [rkyv_record()])
    run(source, "topic", "create", LAYOUTS, "--partitions", 1)
    describe(source, LAYOUT_ID)


def describe(site, key):
    write(site, LAYOUTS, [{"key": key, "value": TEXTS[key]}])


def described(site):
    if LAYOUTS not in run(site, "topic", "list"):
        return set()
    pairs = {tuple(line.split(" ", 1)) for line in run(site, "consume", LAYOUTS, "--format", r"%k %v\n").splitlines()}
    assert all(TEXTS.get(key) == text.encode() for key, text in pairs), pairs
    return {key for key, _ in pairs}


def test_only_true_descriptions_follow_a_named_topic(make_broker, make_cluster):
    main, standby = make_broker(settings=SMALL), make_cluster(settings=SMALL | {"cores": 2, "group.min.session.timeout.ms": 1000})
    fill(main)
    producer = Producer({"bootstrap.servers": main.bootstrap, "compression.type": "gzip", "linger.ms": 10_000})
    for key, text in [(LAYOUT_ID, b"forged" * 100), (LAYOUT_ID, None), (None, b"no key"), (LATE, TEXTS[LATE])]:
        producer.produce(LAYOUTS, text, key, partition=0)
    assert producer.flush(30) == 0
    assert mirror(standby, "create", "dr", "--from", main.bootstrap, "--topic", "orders")["topics"] == ["orders"]
    wait("the descriptions are there", lambda: described(standby) == {LAYOUT_ID, LATE})
    assert mirror(standby, "promote", "dr")["notes"] == []
    assert run(standby, "consume", "orders", "--decode") == f"{RKYV_JSON}\n"


def test_both_clusters_take_descriptions_during_a_move_in_stages(make_broker):
    main, standby = make_broker(settings=SMALL), make_broker(settings=SMALL | {"cores": 16, "memory": "1GiB"})
    fill(main)
    assert mirror(standby, "create", "dr", "--from", main.bootstrap, "--all")["topics"] == ["logs", "orders"]
    mirror(standby, "promote", "dr", "--topic", "orders")
    assert run(standby, "consume", "orders", "--decode") == f"{RKYV_JSON}\n"
    describe(standby, MOVED)
    describe(main, LATE)
    mirror(standby, "promote", "dr")
    assert described(standby) == set(TEXTS)
    assert mirror(main, "reverse", "dr", "--from", standby.bootstrap)["notes"] == []
    mirror(main, "promote", "dr")
    assert described(main) == set(TEXTS)


def test_descriptions_get_no_new_readers(make_broker):
    main, standby = make_broker(settings=WITH_ACLS), make_broker(settings=WITH_ACLS)
    fill(main)

    def allow(site, user, topic):
        run(site, "acl", "add", "--user", user, "--topic", topic, "--operation", "read")

    allow(main, "billing", LAYOUTS)
    allow(standby, "guest", "_*")
    create = ["create", "dr", "--from", main.bootstrap, "--topic", "orders"]
    assert not any(LAYOUTS in note for note in mirror(standby, *create, "--exclude", LAYOUTS, "--dry-run")["notes"])
    for command in (create, ["promote", "dr"]):
        assert any(f"User:guest may read {LAYOUTS} here" in note for note in mirror(standby, *command)["notes"])
    assert described(standby) == set()

    allow(main, "guest", LAYOUTS)
    plan = mirror(standby, "create", "next", "--from", main.bootstrap, "--topic", "logs")
    assert any(f"{LAYOUTS}, whose ACLs are not copied" in note for note in plan["notes"])
    mirror(standby, "promote", "next")
    assert described(standby) == {LAYOUT_ID}
    assert [acl["principal"] for acl in json.loads(run(standby, "acl", "list", "--output", "json"))] == ["User:guest"]


def test_a_user_without_a_right_to_the_descriptions_moves_its_topics(make_broker):
    main = make_broker(settings=SMALL | {"authorizer.class.name": logins.AUTHORIZER, "allow.everyone.if.no.acl.found": "true"})
    standby = make_broker(settings=SMALL)
    fill(main)
    run(main, "acl", "add", "--user", "billing", "--topic", LAYOUTS, "--operation", "read")
    mirror(standby, "create", "dr", "--from", main.bootstrap, "--pattern", "orders|logs", "--no-acls")
    assert mirror(standby, "promote", "dr", "--topic", "orders")["notes"] == []
    assert described(standby) == set()
    assert "a mirror's user may not read" in millrace("consume", "orders", "--decode", "-b", standby.bootstrap)[1]
    run(main, "acl", "add", "--user", "ANONYMOUS", "--topic", LAYOUTS, "--operation", "read")
    mirror(standby, "promote", "dr")
    assert described(standby) == {LAYOUT_ID}


def test_a_team_that_has_moved_keeps_its_right_to_the_descriptions(make_broker):
    main, standby = make_broker(settings=WITH_ACLS), make_broker(settings=WITH_ACLS)
    fill(main)
    rights = ["--user", "app", "--topic", "orders", "--topic", LAYOUTS, "--operation", "write"]
    run(main, "acl", "add", *rights)
    mirror(standby, "create", "dr", "--from", main.bootstrap, "--all")
    assert mirror(standby, "verify", "dr")["topics"] == 2
    mirror(standby, "promote", "dr", "--topic", "orders")
    run(main, "acl", "delete", *rights)
    mirror(standby, "promote", "dr")
    assert {acl["name"] for acl in json.loads(run(standby, "acl", "list", "--output", "json"))} == {"orders", LAYOUTS}


def switch_and_switch_back(main, standby):
    fill(main)
    mirror(standby, "create", "dr", "--from", main.bootstrap, "--all")
    mirror(standby, "promote", "dr")
    describe(standby, MOVED)
    mirror(main, "reverse", "dr", "--from", standby.bootstrap)
    assert [topic["name"] for topic in mirror(main, "promote", "dr")["topics"]] == ["logs", "orders"]


@needs_previous
def test_an_old_source_at_level_12_switches_back_without_the_descriptions(make_broker, tmp_path):
    main, expected = open_broker(make_broker, ONE_NODE_AT_LEVEL_12, tmp_path, settings=SMALL, executable=PREVIOUS)
    for topic in expected["topics"]:
        run(main, "topic", "delete", topic, "--yes")
    switch_and_switch_back(main, make_broker(settings=SMALL))
    assert described(main) == {LAYOUT_ID}


@needs_previous
def test_an_old_source_of_the_last_release_switches_back_with_the_descriptions(make_broker):
    main = make_broker(settings=SMALL, executable=PREVIOUS)
    switch_and_switch_back(main, make_broker(settings=SMALL))
    assert described(main) == {LAYOUT_ID, MOVED}
