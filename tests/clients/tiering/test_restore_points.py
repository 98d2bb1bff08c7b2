"""Restore points: `millrace backup`, what `cluster restore` takes from them, and `millrace topic restore`."""

import signal
from time import sleep

import compacted
import logins
import pytest
import streams_smoke
from conftest import suspend
from faults import start_cluster
from group_requests import APIS
from kafka_tools import needs_java
from letters import Letters, reject_all
from restoring import COMPACT, SMALL, Site, ends, has_all, has_note, visible_values
from share_offsets import SETTINGS as SHARE_SETTINGS
from share_offsets import Worker
from tiering import EARLIEST, LATEST, REMOTE_ONLY, TIERED, Store, Topic
from transaction_requests import ABORT, COMMIT, OK, Writer, wait

# Only `backup now` and a topic's own settings cause uploads.
ON_REQUEST = {"remote.storage.upload.interval.ms": 3_600_000}
KEPT = {"remote.storage.backup.retention.ms": 3_600_000}
BACKED_UP = {"remote.storage.backup": "true"}
PRIVATE = {"remote.storage.backup": "false"}


@pytest.fixture
def store(tmp_path):
    return Store(tmp_path / "store")


@pytest.fixture
def make_site(make_broker, store):
    return lambda more=None: Site(make_broker(settings=store.settings(SMALL | (more or {}))), store)


def take_point(site):
    """Returns its time, as `backup list` prints it."""
    return site.run("backup", "now")[0].splitlines()[0].split()[-1]


def stop_unrequested_points(site):
    """With `ON_REQUEST`, the broker takes a first point at once, and further ones whenever all is uploaded."""
    idle = Topic.create(site.served, BACKED_UP, name="idle")
    take_point(site)
    # A point that has begun may still upload the first record.
    idle.add(1)
    site.wait_for_backup()
    idle.add(1)


def flip(path):
    content = bytearray(path.read_bytes())
    content[70] ^= 1
    path.write_bytes(content)


def test_a_restore_has_transactions_whole_or_absent_and_offsets_that_agree_with_them(make_site):
    old = make_site(ON_REQUEST)
    source = Topic.create(old.served, REMOTE_ONLY, name="input")
    prompt = Topic.create(old.served, REMOTE_ONLY, name="prompt")
    Topic.create(old.served, BACKED_UP, name="late")
    source.add(10)
    stop_unrequested_points(old)
    job, other = Writer(old, 2).started(), Writer(old, 2).started()

    def process(value, offset):
        assert [job.write(topic, 0, value) for topic in ("prompt", "late")] == [OK, OK]
        assert (job.write_offset("job", "input", offset), job.end(COMMIT)) == (OK, OK)

    assert [other.write(topic, 0, "open") for topic in ("prompt", "late")] == [OK, OK]
    process("first", 4)
    taking = old.start("backup", "now")
    wait("the point waits for the open transaction", lambda: "not uploaded" in old.run("backup", "list")[0])
    # From here on `late` has records that are not uploaded, so no further point is taken.
    assert other.write("late", 0, "more") == OK
    holder = Writer(old, 2).started()
    assert holder.write("late", 0, "never ends") == OK
    assert other.end(COMMIT) == OK
    assert taking.wait(60) == 0
    process("second", 8)
    assert old.commit("newer", "input", 9) == OK
    old.wait_for_offsets("newer")
    source.add(10)
    for topic in (source, prompt):
        topic.wait_uploaded()
    old.lose()

    def restored(site):
        return [visible_values(Topic(site.served, name), 0) for name in ("prompt", "late")]

    new, whole = make_site(), make_site()
    report = new.restore()
    assert restored(new) == [["first"], ["first"]]
    assert [new.committed(group, "input") for group in ("job", "newer")] == [4, 0]
    assert Topic(new.served, "input").read() == source.values[0]
    assert has_note(report, "beyond the restore point", "prompt") and has_note(report, "from the start", "newer")
    (beyond,) = next(topic["partitions"] for topic in report["topics"] if topic["name"] == "prompt")
    assert (beyond["end_offset"], beyond["uploaded_end_offset"]) == (3, 6)
    # The aborts outlast the new cluster's own uploads.
    Topic(new.served, "prompt").wait_released()
    assert restored(new) == [["first"], ["first"]]

    assert has_note(whole.restore("--all-records", "--cluster-id", old.id), "only in part")
    assert restored(whole)[0] == ["open", "first", "second"] and whole.committed("job", "input") == 4


@needs_java
@pytest.mark.soak(only=True)
def test_kafka_streams_is_exact_after_a_restore_in_the_middle_of_its_work(make_cluster, store):
    # The smoke test ends its input with records of the day after tomorrow.
    settings = store.settings(ON_REQUEST | {"log.message.timestamp.after.max.ms": 7 * 86_400_000})
    first = start_cluster(make_cluster, 1, settings)
    old = Site(first, store)
    # The input and one output are uploaded at once, and the rest only for a restore point.
    topics = {name: Topic.create(first, REMOTE_ONLY if name in ("data", "echo") else TIERED, streams_smoke.PARTITIONS,
                                 name=name) for name in streams_smoke.TOPICS}
    old.wait_for_backup()
    second = start_cluster(make_cluster, 1, settings)
    keys, records = 10, 500
    (before,) = streams_smoke.start_processors(first, 1, first.bootstrap)
    driver = streams_smoke.start_driver(second, first.bootstrap, keys, records, 8, second.bootstrap)

    def written():
        return sum(topics["data"].offset(LATEST, index) for index in range(streams_smoke.PARTITIONS))

    driver.wait("input", lambda: written() > keys * records // 4)
    suspend(driver.process)
    before.wait("Streams commits", lambda: streams_smoke.processed(old) > 0)
    take_point(old)
    # An open transaction keeps later points from being taken.
    Topic.create(first, BACKED_UP, name="held")
    assert Writer(old, 2).started().write("held", 0, "never ends") == OK
    at_point = written()
    driver.process.send_signal(signal.SIGCONT)
    driver.wait("all input", lambda: "GENERATED" in driver.printed())
    before.wait("Streams goes on", lambda: streams_smoke.processed(old) > at_point)
    for index in range(streams_smoke.PARTITIONS):
        topics["data"].wait_uploaded(index)
    old.wait_for_backup()
    before.close()
    old.lose()

    new = Site(second, store)
    assert has_note(new.restore(), "beyond the restore point", "echo")
    assert 0 < streams_smoke.processed(new) <= at_point < keys * records
    after = streams_smoke.start_processors(second, 1, second.bootstrap)
    after[0].wait("all is processed", lambda: streams_smoke.processed(new) >= keys * records, 300)
    streams_smoke.check(driver, after)


def test_records_are_not_deleted_before_the_point_that_needs_them_has_them(make_site):
    # The leader looks at its partitions rarely, so that the deletion would come before the upload.
    old = make_site(ON_REQUEST | KEPT | {"remote.log.manager.task.interval.ms": 500})
    topic = Topic.create(old.served, {"retention.ms": -1}, name="app-repartition")
    stop_unrequested_points(old)
    topic.add(10)
    assert old.commit("app", topic.name, 4) == OK
    holder = Writer(old, 2).started()
    assert holder.write(topic.name, 0, "open") == OK
    taking = old.start("backup", "now")
    wait("the point waits", lambda: "not uploaded" in old.run("backup", "list")[0])
    assert topic.delete_records(10) == 10
    assert (holder.end(COMMIT), taking.wait(60)) == (OK, 0)
    old.lose()
    new = make_site()
    new.restore("--at", taking.stdout.read().split()[-1])
    assert Topic(new.served, topic.name).read(offset=new.committed("app", topic.name))[:6] == topic.values[0][4:]


def test_an_empty_log_that_is_tiered_late_holds_up_no_point(make_site):
    site = make_site()
    topic = Topic.create(site.served, {"retention.ms": -1}, name="emptied")
    topic.add(10)
    assert topic.delete_records(10) == 10
    topic.configure(TIERED)
    assert site.shown("backup", "now", "--timeout", "30s")["left_out"] == []


def test_aborted_records_stay_hidden_when_the_object_with_their_marker_is_given_up(make_site, store):
    old = make_site()
    topic, writer = Topic.create(old.served, BACKED_UP, name="results"), Writer(old, 2).started()
    # Each batch is a chunk of its own, and the last chunk has the marker.
    for _ in range(3):
        assert writer.write("results", 0, "aborted".ljust(600_000)) == OK
    assert writer.end(ABORT) == OK
    old.wait_until_stable("results")
    take_point(old)
    assert (writer.write("results", 0, "kept"), writer.end(COMMIT)) == (OK, OK)
    take_point(old)
    old.lose()
    with_marker = [path for path in store.objects(topic) if b"aborted" in path.read_bytes()][-1]
    content = with_marker.read_bytes()
    at = content.rindex(b"aborted")
    with_marker.write_bytes(content[:at] + b"altered" + content[at + 7:])
    new = make_site()
    new.restore("--skip-damaged")
    assert [value for _, _, value in compacted.read(new.served, "results")] == [b"kept"]


def test_a_restore_checks_the_objects_before_it_changes_anything(make_site, store):
    old = make_site()
    orders = old.tiered("orders", 3)
    state = Topic.create(old.served, COMPACT, name="state")
    compacted.write(old.served, "state", [(b"first", b"1")])
    take_point(old)
    compacted.write(old.served, "state", [(b"second", b"2")])
    take_point(old)
    old.lose()
    lost = store.objects(orders)[1]
    lost.unlink()
    altered = store.objects(state)[0]
    flip(altered)

    new = make_site()
    for options in (["--dry-run"], []):
        assert has_all(new.refusal(*options), "orders-0, offsets 10 to 19", store.name(lost), "--skip-damaged")
    assert new.topics() == []
    quick, whole = (new.run("backup", "verify", *options, code=3)[0] for options in (["--quick"], []))
    assert "orders-0" in quick and "state-0" not in quick
    assert has_all(whole, "orders-0, offsets 10 to 19", "state-0, offsets 0 to 0", "checksum")

    assert has_note(new.restore("--skip-damaged"), "Lost", "orders-0")
    assert Topic(new.served, "orders").read(offset=20) == orders.values[0][20:]
    assert [key for _, key, _ in compacted.read(new.served, "state")] == [b"second"]


def test_an_altered_object_ends_the_restore_and_it_goes_on_once_the_object_is_back(make_site, store):
    old = make_site()
    state = Topic.create(old.served, COMPACT, name="state")
    compacted.write(old.served, "state", [(b"key", b"value")])
    take_point(old)
    old.lose()
    (altered,) = store.objects(state)
    flip(altered)
    new = make_site()
    assert has_all(new.refusal(), "cannot restore state-0", store.name(altered), "--skip-damaged")
    flip(altered)
    wait("the leader has read it", lambda: new.start("cluster", "restore", "--from", store.url).wait(60) == 0)
    assert [value for _, _, value in compacted.read(new.served, "state")] == [b"value"]


def test_points_are_listed_and_verified(make_site, make_broker, store):
    site = make_site(ON_REQUEST | KEPT)
    Topic.create(site.served, TIERED, name="orders").add(10)
    Topic.create(site.served, PRIVATE, name="plain")
    assert site.shown("backup", "now")["left_out"] == ["plain"]
    time = take_point(site)
    assert [time, "yes"] in [line.split() for line in site.run("backup", "list")[0].splitlines()]
    assert has_all(site.run("backup", "verify", "--at", time)[0], f"restore point of {time}", "read 1 objects", "no backup: plain.")
    assert " old." in site.run("backup", "verify", "--at", time, "--max-age", "1ms", code=3)[0]
    assert "oldest restore point is from 20" in site.run("backup", "verify", "--at", "2020-01-01", code=1)[1]
    assert "in the future" in site.run("backup", "verify", "--at", "2999-01-01", code=2)[1]
    assert "has no object store" in Site(make_broker(settings=SMALL), store).run("backup", "now", code=1)[1]

    assert Writer(site, 2).started().write("orders", 0, "never ends") == OK
    assert "orders-0 is not uploaded up to offset 11" in site.run("backup", "now", "--timeout", "2s", code=1)[1]


def test_a_cluster_is_restored_as_it_was_with_the_rights_of_today(make_site):
    old = make_site(KEPT)
    orders, gone = old.tiered("orders"), old.tiered("gone")
    old.run("user", "add", "fired", input=b"a password")
    assert old.commit("billing", "orders", 5) == OK
    time = take_point(old)
    old.run("user", "delete", "fired")
    old.delete("gone")
    orders.add_objects(1)
    assert (orders.delete_records(25), old.commit("billing", "orders", 30)) == (25, OK)
    old.tiered("later")
    old.lose()

    new = make_site()
    assert "oldest restore point" in new.refusal("--at", "2020-01-01")
    report = new.restore("--at", time)
    assert (ends(report), report["users"]) == ({"gone": [20], "orders": [20]}, 0)
    assert has_note(report, "created after", "later") and has_note(report, "beyond", "orders")
    assert [Topic(new.served, topic.name).read() for topic in (orders, gone)] == [orders.values[0][:20], gone.values[0]]
    assert new.committed("billing", "orders") == 5
    assert "other options" in new.refusal("--all-records")


def test_deleted_topics_come_back_into_a_running_cluster(make_cluster, store):
    cluster = make_cluster(settings=store.settings(SMALL | KEPT | {"remote.storage.sweep.interval.ms": 500}))
    site = Site(cluster, store)
    orders = Topic.create(cluster, {**REMOTE_ONLY, "max.message.bytes": 88_888}, partitions=2, name="orders")
    # Enough for a page.
    orders.add_objects(10, count=2)
    Topic.create(cluster, COMPACT, name="state")
    written = compacted.write(cluster, "state", compacted.versions(20))
    assert site.commit("billing", "orders", 7) == OK
    time = take_point(site)
    orders.add_objects(1, count=2)
    take_point(site)
    assert has_all(site.run("topic", "restore", "orders", code=1)[1], "orders exists", "--as")
    site.run("topic", "restore", "orders", "--at", time, "--as", "earlier")
    for name in ("orders", "state"):
        site.delete(name)
    take_point(site)
    site.wait_for_backup()

    assert "would restore orders" in site.run("topic", "restore", "orders", "--dry-run")[0]
    assert site.topics() == ["earlier"]
    report = site.shown("topic", "restore", "orders")
    assert report["groups"] == [{"group": "billing", "partition": 0, "offset": 7}]
    restored = Topic(cluster, "orders")
    assert report["topic"]["id"] == str(restored.id) != str(orders.id)
    assert "88888" in site.run("config", "get", "topic", "orders")[0]
    restored.add_objects(9, count=1)
    assert "an earlier command has restored" in site.run("topic", "restore", "orders")[0]
    site.run("topic", "restore", "state")
    assert compacted.latest(compacted.read(cluster, "state")) == compacted.latest(written)

    # The topics outlast the points that they came from.
    take_point(site)
    site.run("config", "set", "broker", "default", "remote.storage.backup.retention.ms=0")
    wait("no point is kept", lambda: not any(p["keeps_deleted"] for p in site.shown("backup", "list")["points"]))
    site.wait_for_backup()
    site.run("backup", "verify")
    assert Topic(cluster, "earlier").read() == orders.values[0][:20]
    assert restored.read() == orders.values[0] + restored.values[0]
    assert "remote.storage.backup.retention.ms" in site.run("topic", "restore", "state", "--as", "other", code=1)[1]
    for name in ("orders", "earlier", "state"):
        site.delete(name)
    wait("the store has no object", lambda: not store.files("*/topics/**/*"))


def test_a_restored_topic_is_part_of_the_next_restore(make_site):
    old = make_site(KEPT)
    orders = old.tiered("orders")
    take_point(old)
    old.delete("orders")
    old.run("topic", "restore", "orders", "--as", "back")
    back = Topic(old.served, "back")
    back.add_objects(1)
    old.lose()
    new = make_site()
    new.restore()
    assert Topic(new.served, "back").read() == orders.values[0] + back.values[0]


def test_refusals_of_a_topics_restore_name_the_cause_and_change_nothing(make_site, store):
    site = make_site(KEPT)
    early = take_point(site)
    orders = site.tiered("orders", config=REMOTE_ONLY | {"retention.ms": 86_400_000})
    orders.wait_released()
    Topic.create(site.served, PRIVATE, name="plain")
    time = take_point(site)

    def refusal(name, *options):
        return site.run("topic", "restore", name, "--as", "new", *options, code=1)[1]

    assert has_all(refusal("orders", "--at", "2020-01-01"), "oldest restore point", "later time")
    assert has_all(refusal("orders", "--at", early), early, "has no topic orders")
    assert "has a topic typo" in refusal("typo")
    assert "none of its records" in refusal("plain")
    assert "internal topic" in refusal("__consumer_offsets")
    assert "only ASCII" in site.run("topic", "restore", "orders", "--as", "a b", code=1)[1]
    store.objects(orders)[0].unlink()
    assert has_all(refusal("orders"), "offsets 0 to 9", "--skip-damaged")
    point = site.shown("backup", "verify", "--quick", "--at", time, code=3)["point"]
    flip(store.folder / site.id / "points" / f"{point['version']:012}-{point['time_ms']:013}")
    assert has_all(refusal("orders", "--at", time), time, "cannot be read", "checksum")
    assert site.topics() == ["orders", "plain"]

    take_point(site)
    site.run("topic", "restore", "orders", "--as", "new", "--skip-damaged", "--no-retention")
    assert Topic(site.served, "new").read(offset=10) == orders.values[0][10:]
    assert site.shown("topic", "describe", "new")["settings"]["retention.ms"] == "-1"


def test_the_restore_of_a_topic_needs_the_right_to_read_it(make_broker, store):
    site = Site(make_broker(settings=store.settings(SMALL | KEPT | {
        "authorizer.class.name": logins.AUTHORIZER, "allow.everyone.if.no.acl.found": "true"})), store)
    site.tiered("pay")
    take_point(site)
    site.run("acl", "add", "--user", "payroll", "--topic", "pay", "--operation", "read")
    for options in (["--dry-run"], []):
        assert has_all(site.run("topic", "restore", "pay", "--as", "mine", *options, code=1)[1], "Read on the topic")
    site.run("acl", "add", "--user", "operator", "--cluster", "--operation", "alter")
    for command in (["topic", "restore", "other"], ["backup", "now"], ["backup", "verify"], ["backup", "list"]):
        assert "on the cluster" in site.run(*command, code=1)[1]
    assert site.topics() == []


def test_a_deleted_topic_is_listed_told_from_its_successors_and_restored_with_its_offsets(make_site):
    site = make_site(KEPT | ON_REQUEST)
    first = Topic.create(site.served, BACKED_UP | {"retention.ms": 86_400_000}, name="orders")
    first.add(10)
    assert site.commit("billing", "orders", 7) == OK
    site.delete("orders")
    Topic.create(site.served, BACKED_UP, name="orders").add(3)
    take_point(site)
    assert [(topic["name"], topic["offsets"]) for topic in site.shown("backup", "list")["deleted_topics"]] == [("orders", 10)]
    assert has_all(site.run("backup", "list", "--topic", "orders")[0], "DELETED-TOPIC", "orders")
    other = site.shown("backup", "list", "--topic", "order")
    assert other["deleted_topics"] == other["points"] == [] and has_note(other, "no deleted topic order.")

    restore = ("topic", "restore", "orders", "--as", "back")
    assert has_all(site.run(*restore)[0], "a deleted topic", "has 10 offsets", "--with-offsets", "billing")
    assert Topic(site.served, "back").read() == first.values[0]
    site.run(*restore, "--with-offsets")
    assert site.committed("billing", "back") == 7
    assert site.commit("billing", "back", 9) == OK
    assert "keeps the offsets" in site.run(*restore, "--with-offsets")[0]
    assert site.committed("billing", "back") == 9
    assert "under another name" in site.run(*restore, "--no-retention", code=1)[1]

    site.delete("orders")
    choices = site.run("topic", "restore", "orders", code=1)[1].split()
    site.run("topic", "restore", "orders", "--at", choices[choices.index("(10") - 1])
    assert Topic(site.served, "orders").read() == first.values[0]


@pytest.mark.parametrize("new_name", ["jobs", "back"])
def test_dead_letters_are_deleted_and_restored_with_their_topic(make_site, new_name):
    site = make_site(KEPT | ON_REQUEST | SHARE_SETTINGS)
    client = Letters(site.served.bootstrap)
    client.filled(1, name="jobs")
    assert client.alter("workers", {("jobs", 0): 0}) == {("jobs", 0): OK}
    worker = Worker(client, "workers", "jobs")
    reject_all(worker, 1)
    take_point(site)
    site.run("produce", "jobs", "--partition", 0, input=b"job 1\njob 2\n")
    reject_all(worker, 2)
    client.close()
    site.delete("jobs")
    for _ in range(2):
        assert "dead letters come with it" in site.run("topic", "restore", "jobs", "--as", new_name, "--with-offsets")[0]
    assert site.shown("group", "resend", "workers", "--to", new_name)["resent"] == 3


def test_a_dry_run_has_the_start_offset_and_counts_the_offsets_that_have_expired(make_site):
    site = make_site(KEPT | ON_REQUEST | {"log.retention.check.interval.ms": 3_600_000})
    topic = Topic.create(site.served, PRIVATE | {"retention.bytes": 1}, name="orders")
    topic.add(10)
    # A running backup would keep the deleted records while a point is being taken.
    assert topic.delete_records(3) == 3
    topic.configure(BACKED_UP)
    take_point(site)
    topic.add(5)
    site.delete("orders")
    shown = site.run("topic", "restore", "orders", "--dry-run")[0]
    assert has_all(shown, "has 12 offsets", "start offset is 3 in partition 0", "At least 7 offsets are beyond"), shown


@pytest.mark.parametrize("config", [REMOTE_ONLY, BACKED_UP])
def test_the_retention_of_a_restored_topic_counts_from_its_restore(make_site, config):
    site = make_site(KEPT | ON_REQUEST | {"log.retention.check.interval.ms": 100})
    topic = Topic.create(site.served, config | {"retention.ms": 4_000}, name="orders")
    topic.add(10, timestamp_ms=1_000)
    site.delete("orders")
    sleep(4)
    site.run("topic", "restore", "orders")
    restored = Topic(site.served, "orders")
    sleep(0.5)
    assert restored.read() == topic.values[0]
    restored.wait_for(EARLIEST, 10)


def test_a_deletion_that_is_held_up_ends_later_or_without_the_backup(make_site):
    site = make_site(KEPT | ON_REQUEST)
    for name in ("held", "patient", "urgent"):
        Topic.create(site.served, BACKED_UP, name=name).add(1)
    holder = Writer(site, 2).started()
    assert holder.write("held", 0, "open") == OK
    response = site.ask_any(APIS["DeleteTopics"], 5, TopicNames=["patient", "urgent"], TimeoutMs=300)
    assert ["remote.storage.backup=false" in result.ErrorMessage for result in response.Responses] == [True] * 2
    assert holder.write("patient", 0, "late") == "POLICY_VIOLATION"
    site.run("config", "set", "topic", "urgent", "remote.storage.backup=false")
    site.delete("urgent")
    assert site.topics() == ["held", "patient"]
    assert holder.end(COMMIT) == OK
    wait("the deletion ends", lambda: site.topics() == ["held"])


@pytest.mark.parametrize("settings", [BACKED_UP, TIERED], ids=["backed-up", "tiered"])
def test_a_transaction_that_commits_during_a_deletion_comes_back(make_site, settings):
    site = make_site(KEPT | ON_REQUEST)
    stop_unrequested_points(site)
    Topic.create(site.served, settings, name="orders")
    writer = Writer(site, 2).started()
    assert writer.write("orders", 0, "late") == OK
    site.ask_any(APIS["DeleteTopics"], 5, TopicNames=["orders"], TimeoutMs=300)
    wait("a point waits for the transaction", lambda: "orders-0" in site.run("backup", "list")[0])
    assert writer.end(COMMIT) == OK
    wait("the deletion ends", lambda: "orders" not in site.topics())
    site.run("topic", "restore", "orders")
    assert visible_values(Topic(site.served, "orders"), 0) == ["late"]


def test_a_deleted_topic_opens_again_if_no_point_will_have_its_records(make_site):
    site = make_site(KEPT | ON_REQUEST)
    topic = Topic.create(site.served, BACKED_UP, name="orders")
    writer = Writer(site, 2).started()
    assert writer.write("orders", 0, "before") == OK
    site.ask_any(APIS["DeleteTopics"], 5, TopicNames=["orders"], TimeoutMs=300)
    site.run("config", "set", "topic", "orders", "remote.storage.backup=false")
    assert writer.end(COMMIT) == OK
    topic.add(1)
    assert visible_values(topic, 0)[0] == "before"


def test_a_restored_offset_is_not_beyond_the_restored_records(make_site):
    site = make_site(KEPT | ON_REQUEST)
    topic = Topic.create(site.served, TIERED, name="orders")
    topic.add(4)
    take_point(site)
    site.run("config", "set", "topic", "orders", "remote.copy.lag.ms=3600000")
    topic.add(6)
    assert site.commit("billing", "orders", 9) == OK
    take_point(site)
    site.run("topic", "restore", "orders", "--as", "back", "--with-offsets")
    assert site.committed("billing", "back") == len(Topic(site.served, "back").read()) == 4


@pytest.mark.soak(only=True)
def test_more_offsets_are_restored_than_a_report_lists(make_site):
    site = make_site(KEPT | ON_REQUEST)
    Topic.create(site.served, TIERED, 300, name="wide")
    groups = [f"group-{number}" for number in range(35)]
    for group in groups:
        site.run("group", "seek", group, "--topic", "wide", "--to", "beginning")
    take_point(site)
    assert "10000 of 10500" in site.run("topic", "restore", "wide", "--as", "back", "--with-offsets")[0]
    assert [len(site.shown("group", "describe", group)["partitions"]) for group in groups] == [600] * 35


def test_every_topic_is_backed_up_and_those_that_opt_out_are_named(make_site):
    site = make_site(KEPT | {"log.remote.storage.backup": "auto"})
    plain = Topic.create(site.served, {"retention.ms": -1}, name="plain")
    plain.add(10)
    Topic.create(site.served, PRIVATE, name="private")
    take_point(site)
    assert "have no backup: private." in site.run("backup", "verify")[0]
    site.run("config", "set", "broker", "default", "log.remote.storage.backup=false")
    take_point(site)
    assert site.shown("backup", "verify")["without_backup"] == ["plain", "private"]
    site.run("config", "unset", "broker", "default", "log.remote.storage.backup")
    with pytest.raises(RuntimeError, match="same on all nodes"):
        make_site({"log.remote.storage.backup": "false"})
    site.delete("plain")
    site.run("topic", "restore", "plain")
    assert Topic(site.served, "plain").read() == plain.values[0]


def test_a_deleted_topic_whose_uploads_are_delayed_comes_back_whole(make_site):
    site = make_site(KEPT | ON_REQUEST)
    late = Topic.create(site.served, TIERED | {"remote.copy.lag.ms": 3_600_000}, name="late")
    late.add(10)
    site.delete("late")
    site.run("topic", "restore", "late")
    assert Topic(site.served, "late").read() == late.values[0]
