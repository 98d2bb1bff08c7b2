"""Backups of a running cluster, and `millrace cluster restore`."""

import shutil
import time

import compacted
import logins
import pytest
from group_requests import LEAVE, Member
from restoring import COMPACT, SMALL, Site, ends, has_all, has_note, visible_values
from share_offsets import Worker
from tiering import EARLIEST, LATEST, QUIET_S, TIERED, Store, Topic
from transaction_requests import ABORT, COMMIT, OK, Writer, wait


@pytest.fixture
def store(tmp_path):
    return Store(tmp_path / "store")


@pytest.fixture
def make_site(make_broker, store):
    return lambda more=None, **options: Site(make_broker(settings=store.settings(SMALL | (more or {})), **options), store)


def content(store, site):
    return {path: path.read_bytes() for path in store.files(f"{site.id}/**/*")}


def test_a_lost_broker_comes_back_as_a_cluster_and_that_as_a_broker(make_site, make_cluster, store):
    began_ms, old = time.time() * 1000, make_site(compacted.PROMPT)
    orders = Topic.create(old.served, {**TIERED, "max.message.bytes": 88_888}, partitions=2, name="orders")
    orders.add_objects(3)
    assert orders.delete_records(4) == 4
    writer = Writer(old, 2).started()
    for value, outcome in (("kept", COMMIT), ("aborted", ABORT), ("kept too", COMMIT)):
        assert (writer.write("orders", 1, value), writer.end(outcome)) == (OK, OK)
    old.wait_until_stable("orders", 1)
    orders.wait_uploaded(1)
    orders.configure({"remote.log.copy.disable": "true", "leader.replication.throttled.replicas": "0:0"})
    orders.add(5)

    Topic.create(old.served, COMPACT, name="state")
    written = compacted.write(old.served, "state", [*compacted.versions(100), (b"key-3", None)])
    compacted.wait_for(old.served, "state", compacted.latest(written))
    old.filled(name="plain")
    old.run("config", "set", "topic", "plain", "remote.storage.backup=false")
    old.run("config", "set", "broker", "default", "log.segment.bytes=7777777")
    old.run("config", "set", "group", "workers", "share.record.lock.duration.ms=20000")
    old.run("quota", "set", "--user", "alice", "--produce", "1MiB")
    for group, topic, offset in (("behind", "orders", 12), ("ahead", "orders", 35), ("of-plain", "plain", 10)):
        assert old.commit(group, topic, offset) == OK
        old.wait_for_offsets(group)
    assert old.alter("workers", {("orders", 0): 20}) == {("orders", 0): OK}
    old.wait_for_offsets("workers", "shares")
    quotas, epoch = old.shown("quota", "list"), old.leader_epoch("orders")
    new = Site(make_cluster(settings=store.settings(SMALL)), store)
    wait("the state is backed up", lambda: ends(new.restore("--dry-run"))["state"] == [101])
    old.lose()

    def check(site, report, end):
        assert ends(report).items() >= {"orders": [end, 6], "plain": [0], "state": [101]}.items()
        restored = Topic(site.served, "orders")
        assert (restored.id, restored.offset(EARLIEST), restored.offset(LATEST)) == (orders.id, 4, end)
        assert restored.read()[:26] == orders.values[0][4:30]
        assert visible_values(restored, 1) == ["kept", "kept too"]
        assert site.leader_epoch("orders") > epoch + 1_000
        assert compacted.latest(compacted.read(site.served, "state")) == compacted.latest(written)
        asked = (("behind", "orders"), ("ahead", "orders"), ("of-plain", "plain"))
        assert [site.committed(group, topic) for group, topic in asked] == [12, 30, 0]
        assert site.offsets("workers")["orders", 0][0] == 20
        settings = site.run("config", "get", "topic", "orders")[0]
        assert has_all(settings, "88888", "7777777") and "0:0" not in settings
        assert "20000" in site.run("config", "get", "group", "workers")[0]
        assert site.shown("quota", "list") == quotas
        assert Writer(site, 2).started().id > writer.id + 1_000_000
        return restored

    report = new.restore()
    assert (report["state"], report["cluster_id"], report["groups"]) == ("restored", old.id, 4)
    assert has_note(report, "no records", "plain") and has_note(report, "Throttles", "orders")
    times = {topic["name"]: topic["partitions"][0]["whole_until_ms"] for topic in report["topics"]}
    assert times["plain"] is None and began_ms < times["orders"] <= report["backup_ms"]
    restored = check(new, report, 30)
    new.create(name="later")
    restored.configure({"remote.log.copy.disable": None})
    restored.add_objects(1)
    for group in ("behind", "ahead", "of-plain"):
        new.wait_for_offsets(group)
    new.wait_for_offsets("workers", "shares")
    new.lose()

    last = make_site()
    assert has_all(last.refusal(), "--cluster-id", f"{new.id} (last backup 20", f"restored from {old.id}")
    report = last.restore("--cluster-id", new.id)
    assert has_note(report, "fewer replicas", "later")
    assert check(last, report, 40).read()[26:] == restored.values[0]
    assert Worker(last, "workers", "orders").offsets()[0] == 20


def test_a_rehearsal_changes_nothing_of_the_old_cluster_and_a_take_over_leaves_only_what_is_used(make_site, store):
    old = make_site()
    orders, gone = old.tiered("orders", 3), old.tiered("gone")
    assert old.commit("billing", "orders", 25) == OK
    old.wait_for_offsets("billing")
    old.wait_for_backup()
    objects = store.objects(orders)

    new = make_site()
    plan = new.restore("--dry-run")
    assert (plan["state"], ends(plan)) == ("planned", {"gone": [20], "orders": [30]})
    text = new.run("cluster", "restore", "--from", store.url, "--dry-run")[0]
    assert has_all(text, f"would restore cluster {old.id}", "restore point of 20") and "in part" not in text
    assert ["orders", "0", "1", "30"] in [line.split()[:4] for line in text.splitlines()]
    assert new.topics() == [] and not store.files(f"{new.id}/**/*")
    assert has_all(new.refusal("--take-over"), old.id, "may still use the store")
    assert new.topics() == ["gone", "orders"], "only the take-over is refused"
    old.wait_for_backup()
    old.served.kill()

    before, restored = content(store, old), Topic(new.served, "orders")
    new.delete("gone")
    assert restored.delete_records(10) == 10
    restored.add_objects(1)
    assert new.commit("billing", "orders", 40) == OK
    new.wait_for_backup()
    time.sleep(QUIET_S)
    assert content(store, old) == before
    again = new.restore()
    assert (again["state"], ends(again), new.topics()) == ("restored", ends(plan), ["orders"])
    assert new.committed("billing", "orders") == 40
    assert has_all(new.refusal("--cluster-id", "another"), "restored from", old.id)

    assert new.take_over() == ""
    left = objects[1:]
    wait("only used objects are left", lambda: store.files(f"{old.id}/**/*") == left)
    assert not store.objects(gone) and new.restore()["state"] == "taken_over"

    # Without topics, the old cluster would otherwise claim the store again, and sweep its folder.
    old.close()
    old.served.start()
    for name in ("orders", "gone"):
        old.delete(name)
    wait("it says why it stays out", lambda: f"lacks {old.id}/claims" in old.served.log_text())
    time.sleep(QUIET_S)
    assert store.files(f"{old.id}/**/*") == left
    assert restored.read() == orders.values[0][10:] + restored.values[0]


def test_a_copy_of_the_data_folder_stays_out_of_the_store_until_the_operator_chooses_it(make_site, store, tmp_path):
    live = make_site()
    live.wait_for_backup()
    live.close()
    live.served.stop()
    shutil.copytree(live.served.data_dir, tmp_path / "copy")
    live.served.start()
    orders = live.tiered("orders", 3)
    orders.wait_released()
    live.wait_for_backup()
    live.close()
    live.served.kill()
    before = content(store, live)

    copy = make_site(data_dir=str(tmp_path / "copy"))
    wait("it says why it stays out", lambda: "not from this cluster's history" in copy.served.log_text())
    own = Topic.create(copy.served, name="own")
    own.add()
    assert copy.commit("billing", "own", 5) == OK
    # Its metadata gets a higher version than the newest backup has, and a restart makes it forget what it has seen.
    for number in range(int(live.backups()[-1].name[:12])):
        own.configure({"segment.bytes": 10**7 + number})
    copy.close()
    copy.served.stop()
    copy.served.start()
    wait("the status says why", lambda: f"delete {live.id}/metadata" in "".join(copy.run("cluster", "status")))
    time.sleep(2 * QUIET_S)
    assert content(store, live) == before

    live.served.start()
    assert Topic(live.served, "orders").read() == orders.values[0]
    live.wait_for_backup()
    live.served.kill()
    shutil.rmtree(store.folder / live.id / "metadata")
    Topic(copy.served, "own").wait_released()
    store.wait_until_gone(orders)


def test_a_take_over_keeps_records_that_were_not_restored(make_site, store):
    old = make_site()
    orders = old.tiered("orders")
    old.wait_for_backup()
    new = make_site()
    assert ends(new.restore()) == {"orders": [20]}
    orders.add_objects(1)
    old.lose()
    before = content(store, old)
    assert has_all(new.take_over(), "newer records", "orders")
    assert content(store, old) == before and new.restore()["state"] == "restored"
    assert new.restore("--take-over", "--discard-later-records")["state"] == "taken_over"


def test_an_interrupted_restore_goes_on_and_is_marked_meanwhile(make_site, store):
    old = make_site()
    old.tiered("orders")
    for group in ("busy", "early", "idle"):
        assert old.commit(group, "orders", 15) == OK
        old.wait_for_offsets(group)
    old.lose()

    new = make_site()
    member = Member(new, "busy", SubscribedTopicNames=["orders"]).joined()
    assert has_all(new.refusal(), "group busy has members")
    assert new.commit("early", "orders", 3) == OK
    new.wait_for_backup()
    third = make_site()
    assert f"only partly restored from {old.id}" in third.refusal()
    assert has_note(third.restore("--cluster-id", new.id, "--dry-run"), "only partly")

    assert member.send(MemberEpoch=LEAVE) == OK
    new.close()
    new.served.kill()
    new.served.start()
    report = new.restore()
    assert report["state"] == "restored" and has_note(report, "early keeps")
    assert [new.committed(group, "orders") for group in ("busy", "early", "idle")] == [15, 3, 15]


def test_topics_keep_the_retention_of_the_old_settings_file(make_site):
    old = make_site({"log.retention.hours": 24_000})
    orders = Topic.create(old.served, {"remote.storage.enable": "true"}, name="orders")
    orders.add_objects(2, timestamp_ms=int(time.time() - 30 * 86_400) * 1000)
    old.lose()
    new = make_site()
    assert has_note(new.restore(), "retention.ms=86400000000", "orders")
    time.sleep(QUIET_S)
    assert Topic(new.served, "orders").read() == orders.values[0]


def damage(path):
    path.write_bytes(path.read_bytes()[:-1])


def test_damaged_backups_are_passed_over_and_named(make_site, store):
    old = make_site()
    orders = old.tiered("orders")
    assert old.commit("billing", "orders", 5) == OK
    old.wait_for_offsets("billing")
    (first,) = [path for path in store.files(f"{old.id}/groups/**/*") if b"billing" in path.read_bytes()]
    assert old.commit("billing", "orders", 15) == OK
    newer = wait("the commit is backed up", lambda: [p for p in first.parent.glob("*-" + "[0-9]" * 13) if p > first])
    old.lose()

    new, backups = make_site(), old.backups()
    intact = backups[-2].read_bytes()
    for path in [*backups, *newer]:
        damage(path)
    assert has_all(new.refusal(), "no backup", store.name(backups[-1]), "checksum")
    backups[-2].write_bytes(intact)
    assert has_note(new.restore("--dry-run"), "earlier backup", store.name(backups[-1]))
    for path in store.files(f"{old.id}/points/*"):
        damage(path)
    assert has_all(new.refusal(), "no restore point can be read", "--skip-damaged", f"{old.id}/points/")
    report = new.restore("--skip-damaged")
    assert has_note(report, "no restore point", "only in part")
    assert has_note(report, "earlier offsets", store.name(newer[0]))
    assert (Topic(new.served, "orders").read(), new.committed("billing", "orders")) == (orders.values[0], 5)


def test_refusals_name_the_cause(make_site, make_broker, store, tmp_path):
    first = make_site()
    assert "no backup of another cluster" in first.refusal()
    assert has_all(first.refusal(url=tmp_path.as_uri()), store.url, "remote.storage.url")
    first.wait_for_backup()
    second = make_site()
    assert has_all(second.refusal("--cluster-id", "-typo"), "-typo", first.id)
    second.create(name="mine")
    assert has_all(second.refusal(), "without topics", "mine")
    assert "has no object store" in Site(make_broker(settings=SMALL), store).refusal()


@pytest.mark.parametrize("has_acl", [True, False])
def test_what_an_authorizer_protected_is_restored_without_one_only_on_request(make_site, has_acl):
    old = make_site({"authorizer.class.name": logins.AUTHORIZER, "super.users": "User:ANONYMOUS"})
    old.tiered("pay")
    if has_acl:
        old.run("acl", "add", "--user", "payroll", "--topic", "pay", "--operation", "read")
    old.lose()
    new = make_site()
    for options in (["--dry-run"], []):
        assert has_all(new.refusal(*options), "authorizer.class.name", "--without-authorizer")
    assert new.topics() == []
    assert has_note(new.restore("--without-authorizer"), "no authorizer") and new.topics() == ["pay"]


def test_users_and_acls_come_back_and_lock_nobody_out(make_broker, store, tmp_path):
    def as_user(broker, user, password):
        login = {"sasl.username": user, "sasl.password": password}
        folder = tmp_path / f"{broker.port}"
        folder.mkdir(exist_ok=True)
        return Site(broker, store, logins.command_config(folder, logins.client(broker, **login)), login.values())

    def secured(password, **more):
        access = {"authorizer.class.name": logins.AUTHORIZER, "super.users": "User:admin",
                  "sasl.plain.without.tls": "true"}
        user = {"MILLRACE_BOOTSTRAP_USER": f"admin:{password}"}
        return as_user(logins.start(make_broker, "SASL_PLAINTEXT", user, **store.settings(SMALL | access | more)),
                       "admin", password)

    old = secured("old-secret")
    old.run("topic", "create", "orders")
    old.run("topic", "create", "secrets")
    old.run("user", "add", "alice", input=b"of-alice")
    old.run("acl", "add", "--user", "alice", "--topic", "orders", "--operation", "read")
    old.run("acl", "add", "--user", "alice", "--cluster", "--operation", "describe")
    acls = old.shown("acl", "list")
    old.lose()

    new = secured("new-secret", **{"allow.everyone.if.no.acl.found": "true", "audit.log.path": tmp_path / "audit"})
    new.run("user", "add", "bob", input=b"of-bob")
    bob = as_user(new.served, "bob", "of-bob")
    assert "would take Alter on the cluster from you" in bob.refusal()
    assert new.topics() == []
    report = new.restore()
    assert (report["users"], report["acls"]) == (2, 2) and has_note(report, "keep their passwords", "admin")
    assert has_note(report, "allow.everyone.if.no.acl.found", "topics: secrets.")
    assert new.shown("acl", "list") == acls
    alice = as_user(new.served, "alice", "of-alice")
    assert has_all(alice.refusal("--dry-run"), "authorization failed", "Alter")
    assert bob.topics() == ["secrets"]
    audit = tmp_path / "audit"
    wait("it is audited", lambda: any(has_all(line, "alice", "RESTORE") for line in audit.read_text().splitlines()))
