"""What operators see of tiered storage: metrics, alerts, the console and the commands."""

import contextlib
import json
import os
import subprocess

import pytest
from browser import DESKTOP, LAYOUT_FAULTS, PHONE, console_tab, needs_chromium
from commands import completed, rows, run, shown
from confluent_kafka import Producer
from conftest import ROOT, free_port
from logins import AUTHORIZER
from monitoring import get, samples
from playwright.sync_api import expect
from tiering import EARLIEST_LOCAL, LATEST, PAUSED, TIERED, Store, Topic
from timing import wait

SCREENSHOTS = os.environ.get("MILLRACE_TEST_SCREENSHOTS")
SMALL = {"memory": "256MiB", "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}


@pytest.fixture
def store(tmp_path):
    return Store(tmp_path / "store")


@pytest.fixture
def start(make_broker, store):
    def start(settings=None):
        port = free_port()
        broker = make_broker(settings=store.settings({**SMALL, "admin.listen": f"127.0.0.1:{port}", **(settings or {})}))
        broker.admin_port = port
        return broker

    return start


@contextlib.contextmanager
def unmounted(store):
    away = store.folder.rename(store.folder.with_name("away"))
    yield
    away.rename(store.folder)


def split_topic(broker):
    """The first partition has offsets 5 to 19 only in the store, and 20 to 29 in both tiers. The second is empty."""
    topic = Topic.create(broker, TIERED, partitions=2, name="orders")
    topic.add_objects(2, size=100)
    topic.release()
    topic.add_objects(1, size=100)
    assert (topic.delete_records(5), topic.offset(EARLIEST_LOCAL)) == (5, 20)
    return topic


def metric(broker, name, path="/metrics", **labels):
    # Sums are left out if a shard on a busy machine misses its turn.
    key, found = (f"millrace_{name}", *sorted(labels.items())), {}
    wait(f"{key} is reported", lambda: found.update(samples(broker.admin_port, path)) or key in found)
    return found[key]


def console(broker, route):
    code, text = get(broker.admin_port, f"/console/{route}")
    assert code == 200, text
    return json.loads(text)


def tiering(served, name="orders"):
    return shown(served, "topic", "describe", name)["tiering"]


def test_all_tools_show_both_tiers(start):
    broker = start()
    topic = split_topic(broker)
    run(broker, "topic", "create", "plain", "--config", "remote.storage.backup=false")
    uploaded = len(topic.batches(0, 5))

    found = tiering(broker)
    first, second = found["partitions"]
    local = first["local_bytes"]
    assert first == {"partition": 0, "local_start_offset": 20, "uploaded_end_offset": 30, "local_bytes": local,
                     "remote_bytes": uploaded, "objects": 3, "pending_bytes": 0, "upload_lag_ms": 0, "problem": None}
    assert local > 1000 and (second["partition"], second["remote_bytes"], found["problems"]) == (1, 0, [])
    text = rows(run(broker, "topic", "describe", "orders"))
    assert text[1][-2:] == ["5", "30"] and text[-2] == ["0", "20", str(local), str(uploaded), "0", "0"]
    assert "tiering" not in shown(broker, "topic", "describe", "plain")
    assert "remote bytes" not in run(broker, "topic", "describe", "plain")

    of_topic = {"local_bytes": local + second["local_bytes"], "remote_bytes": uploaded, "objects": 3, "pending_bytes": 0}
    assert {name: metric(broker, f"tiering_{name}", topic="orders") for name in of_topic} == of_topic
    offsets = {"log_start": 5, "local_start": 20, "uploaded_end": 30}
    assert {name: metric(broker, f"partition_{name}_offset", "/metrics/partitions", topic="orders", partition="0")
            for name in offsets} == offsets
    assert metric(broker, "tiering_uploaded_bytes_total") >= uploaded and metric(broker, "tiering_downloaded_bytes_total") > 0
    assert metric(broker, "tiering_store_up") == 1 and metric(broker, "tiering_last_backup_age_seconds") < 30
    assert all(metric(broker, "memory_limit_bytes", shard="0", of=part) >= 2 << 20 for part in ("uploads", "remote_cache"))
    assert not [key for key in samples(broker.admin_port) if "tiering" in key[0] and ("topic", "plain") in key]

    tiered, plain = console(broker, "topics?internal=false&sort=remote_bytes&order=desc")["rows"]
    assert (tiered["records"], tiered["remote_bytes"], tiered["upload_problems"]) == (25, uploaded, 0)
    assert "remote_bytes" not in plain
    row = console(broker, "topic?name=orders")["rows"][0]
    assert (row["log_start"], row["local_start"], row["remote_bytes"], row["upload_problem"]) == (5, 20, uploaded, None)
    assert '"log_start":5,' in get(broker.admin_port, "/console/state")[1]


def test_a_broker_without_a_store_has_no_metrics_of_it(make_broker):
    port = free_port()
    broker = make_broker(settings={**SMALL, "admin.listen": f"127.0.0.1:{port}"})
    broker.admin_port = port
    assert metric(broker, "topics_without_metrics") == 0
    assert not [key for key in samples(port) if "tiering" in key[0] or ("of", "uploads") in key]
    assert shown(broker, "cluster", "status")["store_problems"] == []


def test_a_failing_store_is_named_everywhere_until_it_works_again(start, store):
    broker = start()
    topic = Topic.create(broker, TIERED, name="orders")
    topic.add_objects(1)
    with unmounted(store):
        topic.add()
        wait("an upload is overdue", lambda: metric(broker, "tiering_upload_overdue_seconds") > 0.5)
        wait("the store is down", lambda: metric(broker, "tiering_store_up") == 0)
        assert metric(broker, "tiering_failed_requests_total") > 0
        assert metric(broker, "tiering_pending_bytes", topic="orders") > 0
        assert metric(broker, "tiering_upload_lag_seconds", topic="orders") > 0.5
        found = tiering(broker)
        assert found["partitions"][0]["upload_lag_ms"] > 500 and str(store.folder) in found["problems"][0]
        assert "\nproblem: node " in run(broker, "topic", "describe", "orders")
        (problem,) = shown(broker, "cluster", "status")["store_problems"]
        assert str(store.folder) in problem["problem"]
        sentence = f"node {problem['node']} cannot use the object store: "
        assert sentence in run(broker, "cluster", "status")
        assert any(text.startswith(sentence) for text in console(broker, "overview")["problems"])
    topic.wait_uploaded()
    wait("the store is up", lambda: metric(broker, "tiering_store_up") == 1)
    wait("the problems are gone", lambda: not tiering(broker)["problems"] and not console(broker, "overview")["problems"])
    assert metric(broker, "tiering_upload_overdue_seconds") == 0


def test_the_console_shows_the_cause_of_a_failing_store_only_with_describe_on_the_cluster(start, store):
    broker = start({"authorizer.class.name": AUTHORIZER, "allow.everyone.if.no.acl.found": "true"})
    topic = Topic.create(broker, TIERED, name="orders")
    topic.add_objects(1)
    topic.release()

    def problems():
        return [*console(broker, "overview")["problems"], console(broker, "topic?name=orders")["rows"][0]["upload_problem"]]

    with unmounted(store):
        topic.add()
        wait("both pages have the cause", lambda: sum(str(store.folder) in str(text) for text in problems()) == 2)
        run(broker, "acl", "add", "--user", "other", "--operation", "describe", "--cluster")
        wait("both pages hide the cause", lambda: sum("may describe the cluster" in str(text) for text in problems()) == 2)
        assert str(store.folder) not in str(problems())
        read = []
        wait("the read fails", lambda: read.extend(console(broker, "browse?topic=orders&from=oldest")["problems"]) or read)
        assert "see the broker's log" in str(read) and str(store.folder) not in str(read)


def test_describe_names_a_store_that_another_cluster_uses(start):
    Topic.create(start(), TIERED).add_objects(1)
    other = start()
    Topic.create(other, TIERED, name="orders").add()
    wait("it is named", lambda: "store belongs to cluster " in run(other, "topic", "describe", "orders"))
    (partition,) = tiering(other)["partitions"]
    assert partition["remote_bytes"] == 0 and partition["pending_bytes"] > 0


def test_a_broker_that_has_lost_its_store_setting_says_so(start):
    broker = start()
    Topic.create(broker, TIERED, name="orders").add_objects(1)
    assert broker.stop() == 0
    del broker.settings["remote.storage.url"]
    Topic(broker.start(), "orders").add()
    wait("it is named", lambda: "set remote.storage.url" in "".join(tiering(broker)["problems"]))
    assert metric(broker, "tiering_store_up") == 0


def test_the_console_shows_the_backup_of_a_compacted_topic(start):
    broker = start()
    Topic.create(broker, {"cleanup.policy": "compact"}, name="state").add()
    wait("it is backed up", lambda: console(broker, "topic?name=state").get("remote_bytes"))
    assert console(broker, "topic?name=state")["rows"][0]["is_backup"]
    described = shown(broker, "topic", "describe", "state")
    assert "tiering" not in described and described["backup"]["partitions"][0]["uploaded_end_offset"] == 10


def test_paused_uploads_lag_and_are_not_overdue(start):
    broker = start()
    topic = Topic.create(broker, TIERED, name="orders")
    topic.add_objects(1)
    topic.configure(PAUSED)
    topic.add()
    wait("it lags", lambda: metric(broker, "tiering_upload_lag_seconds", topic="orders") > 0.5)
    assert metric(broker, "tiering_upload_overdue_seconds") == 0


def test_the_console_reads_and_searches_both_tiers(start):
    broker = start()
    topic = Topic.create(broker, TIERED, name="orders")
    producer = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": "shop", "retry.backoff.ms": 20})
    producer.init_transactions(60)
    for value, end in [("undone", producer.abort_transaction), ("done", producer.commit_transaction)]:
        producer.begin_transaction()
        producer.produce("orders", value)
        assert producer.flush(60) == 0
        end(60)
    topic.wait_for(LATEST, 4)
    topic.release()

    def read(route):
        page = console(broker, f"{route}&topic=orders")
        assert page["problems"] == []
        return [(record["value"], record.get("transaction")) for record in page["records"]]

    # The newest records of a partition whose disk has none.
    remote = [("undone", "aborted"), ("done", None)]
    assert read("browse?from=newest") == remote
    topic.add(1)
    both = [*remote, ("0:0", None)]
    assert read("browse?from=newest") == read("browse?from=oldest") == read("browse?time=1") == both
    assert read("browse?offset=0&isolation=read_committed") == both[1:]
    assert read("search?text=done") == remote
    assert [record["value"] for record in console(broker, "records?topic=orders&partition=0&offset=0")["records"]][:2] == ["undone", "done"]


def test_the_newest_records_may_be_those_of_a_partition_in_the_store(start):
    broker = start()
    topic = Topic.create(broker, TIERED, partitions=2, name="orders")
    topic.add(1, 0, timestamp_ms=2_000)
    topic.release()
    topic.add(1, 1, timestamp_ms=1_000)
    assert [record["value"] for record in console(broker, "browse?topic=orders&limit=1")["records"]] == ["0:0"]


def test_a_damaged_object_is_counted_and_named(start, store):
    broker = start()
    topic = Topic.create(broker, name="orders")
    topic.add()
    topic.wait_released()
    assert metric(broker, "tiering_damaged_objects_total") == 0
    (path,) = store.objects(topic)
    path.write_bytes(path.read_bytes().replace(b"0:5", b"0:6"))
    page = console(broker, "browse?topic=orders&from=oldest")
    assert page["records"] == [] and f"{store.name(path)} is damaged" in json.dumps(page["problems"])
    assert metric(broker, "tiering_damaged_objects_total") > 0


def test_every_node_shows_the_partitions_of_all_leaders(make_cluster, store):
    cluster, port = make_cluster(settings=store.settings(SMALL), start=False), free_port()
    cluster.node(1).settings = {**cluster.node(1).settings, "admin.listen": f"127.0.0.1:{port}"}
    cluster.start_all()
    cluster.admin_port = port
    topic = Topic.create(cluster, replicas=[2, 1], name="orders")
    topic.add(size=2_000)
    topic.wait_released()
    (partition,) = tiering(cluster)["partitions"]
    assert partition["local_start_offset"] == 10 and partition["remote_bytes"] > 0
    row = console(cluster, "topic?name=orders")["rows"][0]
    assert (row["log_start"], row["local_start"], row["remote_bytes"]) == (0, 10, partition["remote_bytes"])
    assert len(console(cluster, "browse?topic=orders")["records"]) == 10
    # Node 1 follows.
    wait("its disk has no record", lambda: metric(cluster, "topic_size_bytes", topic="orders") < 20_000)
    assert metric(cluster, "partition_log_start_offset", "/metrics/partitions", topic="orders", partition="0") == 0
    assert not [key for key in samples(port) if key[0] == "millrace_tiering_remote_bytes" and ("topic", "orders") in key]


def test_verify_and_export_say_what_only_the_store_has(start, tmp_path):
    broker = start()
    split_topic(broker)
    assert broker.stop() == 0
    for command in (["verify"], ["export", "--to", tmp_path / "export"]):
        done = completed("log", *command, "--data-dir", broker.data_dir, "--topic", "orders", "--output", "json")
        assert done.returncode == 0 and "only the object store has" in done.stderr, done
        assert done.stderr.endswith(": orders-0 from offset 5 until 20\n")
        found = {partition["partition"]: partition for partition in json.loads(done.stdout)}
        assert (found["orders-0"]["from"], found["orders-0"]["only_in_store"]) == (20, {"from": 5, "until": 20})
        assert "only_in_store" not in found.get("orders-1", {})


def test_alerts_fire_for_faults_that_last(tmp_path):
    cases = {
        "MillraceFailingStore": ("store_up", "0x30", "1x27 0x2", "critical",
                                 "bad cannot use the object store: `millrace cluster status` says why"),
        "MillraceUploadsFallBehind": ("upload_overdue_seconds", "900x30", "30x30", "warning",
                                      "an upload of bad is 15m 0s overdue, so its disk fills"),
        "MillraceDamagedObject": ("damaged_objects_total", "0x10 1x20", "3x30", "critical",
                                  "bad has found an object in the store missing or altered: its log names it"),
    }
    assert all(f"| {alert} |" in (ROOT / "docs/start/operations.md").read_text() for alert in [*cases, "MillraceOldBackup"])

    def case(alert, series, labels=None, summary=None):
        inputs = [{"series": f'millrace_tiering_{name}{{instance="{node}"}}', "values": values} for name, node, values in series]
        fired = [{"exp_labels": labels, "exp_annotations": {"summary": summary}}] if labels else []
        return {"interval": "1m", "input_series": inputs,
                "alert_rule_test": [{"eval_time": "30m", "alertname": alert, "exp_alerts": fired}]}

    tests = [case(alert, [(name, "bad", bad), (name, "good", good)], {"severity": severity, "instance": "bad"}, summary)
             for alert, (name, bad, good, severity, summary) in cases.items()]
    up = ("store_up", "1", "1x30")
    old = {"severity": "warning"}, "the metadata has not been backed up for 10 minutes or more"
    tests += [case("MillraceOldBackup", [up, ("last_backup_age_seconds", "1", "0+60x30")], *old),
              case("MillraceOldBackup", [up], *old),
              case("MillraceOldBackup", [up, ("last_backup_age_seconds", "1", "50x30")]),
              case("MillraceOldBackup", [])]
    (tmp_path / "rules.yml").write_text(json.dumps({"rule_files": [str(ROOT / "scripts/observability/alerts.yml")], "tests": tests}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "rules.yml"], check=True)


@needs_chromium
def test_the_pages_show_both_tiers_and_a_failing_store(start, store):
    broker = start()
    topic = split_topic(broker)
    run(broker, "topic", "create", "plain", "--config", "remote.storage.backup=false")
    with console_tab(broker.admin_port) as tab, unmounted(store):
        topic.add()
        page = tab.open("#/")
        expect(page.locator("#problems")).to_contain_text("cannot use the object store")
        tab.open("#/topic?name=plain")
        expect(tab.column("In store")).to_have_count(0)
        for name, address in {"topics": "#/topics?internal=false", "topic": "#/topic?name=orders"}.items():
            page.set_viewport_size(DESKTOP)
            tab.open(address)
            expect(tab.column("In store").first).to_contain_text("KiB")
            expect(tab.column("Upload lag").first).to_contain_text("failing")
            for size, viewport in {"phone": PHONE, "desktop": DESKTOP}.items():
                page.set_viewport_size(viewport)
                assert page.evaluate(LAYOUT_FAULTS) == [], (name, size)
                if SCREENSHOTS:
                    page.screenshot(path=f"{SCREENSHOTS}/tiering-{name}-{size}.png", full_page=True)
        expect(tab.column("Start offset")).to_have_text(["5", "0"])
        expect(tab.column("Local start")).to_have_text(["20", "0"])
        expect(page.locator("#page .notice.bad").first).to_contain_text("Partition 0: ")
