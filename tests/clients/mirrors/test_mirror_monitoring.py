"""What operators see of mirrors: the commands' output, metrics, alerts and the console's page."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import types

import pytest
from browser import DESKTOP, LAYOUT_FAULTS, PHONE, console_tab, needs_chromium
from commands import completed, interactive, rows, run, shown, start
from conftest import ROOT, Broker, free_port
from logins import AUTHORIZER
from monitoring import get, samples
from playwright.sync_api import expect
from timing import wait

SCREENSHOTS = os.environ.get("MILLRACE_TEST_SCREENSHOTS")
SMALL = {"memory": "256MiB", "offsets.topic.num.partitions": 1}
# The name of a file, with markup, a terminal's command to clear the screen, and a reversal of the text.
HOSTILE = '<img src=x onerror="alert(1)">\x1b[2J\u202egnp.exe'


@contextlib.contextmanager
def running(**settings):
    port = free_port()
    broker = Broker(settings={**SMALL, "admin.listen": f"127.0.0.1:{port}", **settings})
    broker.admin_port = port
    try:
        yield broker.start()
    finally:
        broker.cleanup()


@pytest.fixture
def pair():
    with running() as source, running() as copy:
        yield types.SimpleNamespace(source=source, copy=copy)


def fill(broker, topic, partitions, records):
    """Creates a topic with so many records in its first partition."""
    run(broker, "topic", "create", topic, "--partitions", partitions)
    run(broker, "produce", topic, "--partition", 0, input="record\n" * records)


def create(pair, name, *options):
    return run(pair.copy, "mirror", "create", name, "--from", pair.source.bootstrap, *options)


def status(broker, name):
    (found,) = shown(broker, "mirror", "status", name)
    return found


def catch_up(pair, name):
    def ends(broker, topic):
        return [p["end_offset"] for p in shown(broker, "topic", "describe", topic["name"])["partitions"]]

    def is_copied():
        topics = status(pair.copy, name)["topics"]
        return topics and all(t["lag_records"] == 0 and ends(pair.copy, t) == ends(pair.source, t) for t in topics)

    wait(f"{name} has caught up", is_copied, 60)


def scrape(broker):
    found = {}

    def is_complete():
        found.update(samples(broker.admin_port))
        return ("millrace_transaction_commits_total",) in found

    # Sums are left out if a shard on a busy machine misses its turn.
    wait("every shard reports", is_complete)
    return found


def metric(broker, name, mirror):
    return scrape(broker).get((f"millrace_mirror_{name}", ("mirror", mirror)))


def hold_back(pair, name):
    """Gives a mirror of the topic `orders` a lag that lasts for many minutes."""
    create(pair, name, "--topic", "orders", "--rate", "16KiB")
    run(pair.source, "produce", "orders", input=("x" * 1000 + "\n") * 20_000)
    wait("it lags", lambda: metric(pair.copy, "lag_records", name) and metric(pair.copy, "lag_seconds", name) > 2, 60)


def console(broker, query=""):
    code, text = get(broker.admin_port, f"/console/mirrors?{query}")
    assert code == 200, text
    return json.loads(text)


@pytest.mark.parametrize(("options", "reason"), [
    ("", "--topic"),
    ("--all --client-file source.properties", "absolute path"),
    ("--all --since 42", "write a time"),
    ("--all --since 2026-01-31T12:00:00", "no time zone"),
    ("--all --since 2999-01-01", "in the future"),
    ("--all --keep 30", "expected a time"),
    ("--all --rate 0", "mirror pause"),
    ("--all --rate fast", "50MiB"),
])
def test_wrong_options_are_refused_before_anything_is_sent(options, reason):
    nobody = f"127.0.0.1:{free_port()}"
    done = completed("mirror", "create", "move", "--from", nobody, "-b", nobody, *options.split())
    assert done.returncode == 2 and reason in done.stderr, done


def test_each_command_says_what_it_did_and_what_comes_next(pair):
    source, copy = pair.source, pair.copy
    # More partitions than one request of `verify` has.
    fill(source, "orders", 20, 7)
    fill(source, "refunds", 1, 3)
    assert "there are no mirrors" in run(copy, "mirror", "status")
    planned = create(pair, "move", "--all", "--dry-run").splitlines()
    assert planned[0].startswith("mirror move would copy 2 topics with 21 partitions, 0 groups and 0 ACLs from cluster ")
    assert planned[1:3] == ["topic: orders", "topic: refunds"] and "without --dry-run" in planned[-1]
    assert shown(copy, "mirror", "status") == []
    assert "`millrace mirror promote move`" in create(pair, "move", "--all").splitlines()[-1]
    catch_up(pair, "move")
    text = run(copy, "mirror", "status")
    assert text.startswith(f"mirror move: copying, source {source.bootstrap} (cluster ")
    assert [row[:3] for row in rows(text)[-2:]] == [["orders", "20", "0"], ["refunds", "1", "0"]]

    assert run(copy, "mirror", "verify", "move").startswith("compared 21 partitions of 2 topics: 0 differences\n")
    one, other = (shown(copy, "mirror", "verify", "move", "--topic", topic) for topic in ("orders", "refunds"))
    assert (one["partitions"], other["partitions"]) == (20, 1) and one["equal_batches"] and other["equal_batches"]
    assert shown(copy, "mirror", "verify", "move")["equal_batches"] == one["equal_batches"] + other["equal_batches"]
    assert "has no topic order:" in run(copy, "mirror", "verify", "move", "--topic", "order", code=1)
    assert "there is no mirror mvoe" in run(copy, "mirror", "pause", "mvoe", code=1)
    assert run(copy, "mirror", "pause", "move") == "mirror move is paused\n"
    assert shown(copy, "mirror", "resume", "move") == {"name": "move"}
    assert shown(copy, "mirror", "resync", "move", "--topic", "refunds") == {"name": "move", "topic": "refunds"}

    text = run(copy, "mirror", "promote", "move")
    assert text.startswith("mirror move is promoted") and "next: restart producers and consumers" in text
    assert ["refunds", "3"] in rows(text) and ["orders", "7,", *["0,"] * 18, "0"] in rows(text)
    assert run(source, "mirror", "status").startswith("mirror move: frozen, ")
    text = run(source, "mirror", "reverse", "move", "--from", copy.bootstrap)
    assert text.startswith(f"mirror move copies from {copy.bootstrap} now\n") and ["refunds", "3"] in rows(text)
    assert run(source, "mirror", "delete", "move", "--with-topics") == "mirror move is deleted\n"


def test_a_plan_with_problems_is_printed_and_fails(pair):
    for broker in (pair.source, pair.copy):
        fill(broker, "orders", 1, 1)
    done = completed("mirror", "create", "move", "--from", pair.source.bootstrap, "--all", "-b", pair.copy.bootstrap,
                     "--output", "json")
    (problem,) = json.loads(done.stdout)["problems"]
    assert (done.returncode, done.stderr) == (1, f"millrace: mirror move cannot be created: {problem}\n")
    assert "orders" in problem and shown(pair.copy, "mirror", "status") == []


def test_verify_names_the_partition_that_differs(pair, tmp_path):
    source, copy = pair.source, pair.copy
    fill(source, "orders", 2, 1)
    assert source.stop() == 0
    subprocess.run(["cp", "-a", "--sparse=always", source.data_dir, tmp_path / "backup"], check=True)
    source.start()
    run(source, "produce", "orders", "--partition", 1, input="lost\n")
    create(pair, "move", "--all")
    catch_up(pair, "move")
    run(copy, "mirror", "pause", "move")
    # The source is restored from its backup, and gives the offset to another record.
    source.kill()
    shutil.rmtree(source.data_dir)
    shutil.move(tmp_path / "backup", source.data_dir)
    source.start()
    run(source, "produce", "orders", "--partition", 1, input="other\n")

    verify, difference = ["mirror", "verify", "move", "-b", copy.bootstrap], "the batches at offset 0 differ"
    done = completed(*verify)
    assert done.returncode == 1 and done.stdout.endswith(f"\ndifference: orders-1: {difference}\n"), done
    assert "in 1 partition" in done.stderr and "`millrace mirror resync move --topic orders`" in done.stderr
    assert json.loads(completed(*verify, "--output", "json").stdout) == {
        "topics": 1, "partitions": 2, "equal_batches": 1, "compacted_batches": 0,
        "differences": [{"topic": "orders", "partition": 1, "difference": difference}],
    }


def test_a_terminal_is_asked_before_a_loss(pair):
    fill(pair.source, "orders", 1, 3)
    create(pair, "move", "--all")
    catch_up(pair, "move")
    at = ["move", "-b", pair.copy.bootstrap]
    for command, question in [
        (["failover"], "Fail over mirror move"),
        (["resync", "--topic", "orders"], "Resync orders of mirror move"),
        (["delete", "--with-topics"], "Delete mirror move"),
    ]:
        code, _, screen = interactive("mirror", *command, *at, typed="\n")
        assert code == 1 and f"{question} on cluster {pair.copy.bootstrap}? [y/N]" in screen and "is not changed" in screen
    assert status(pair.copy, "move")["state"] == "copying"

    pair.source.kill()
    code, out, _ = interactive("mirror", "failover", *at, typed="y\n")
    assert code == 0 and out.startswith("mirror move has failed over") and ["orders", "3"] in rows(out)
    code, _, screen = interactive("mirror", "delete", *at, "--yes")
    assert code == 0 and "[y/N]" not in screen


def test_a_promotion_shows_what_it_waits_for_and_outlasts_its_broker(pair):
    copy = pair.copy
    fill(pair.source, "orders", 1, 3)
    hold_back(pair, "move")
    code, _, screen = interactive("mirror", "promote", "move", "--wait", "3s", "-b", copy.bootstrap)
    progress, _, error = screen.partition("millrace: mirror move is not promoted after 3s: ")
    assert code == 1 and "catching up" in progress and "catching up" in error, screen

    def attempts():
        return scrape(copy)["millrace_request_duration_seconds_count", ("api", "AdminCommand")]

    before = attempts()
    with start(copy, "mirror", "promote", "move", "--output", "json") as promoting:
        wait("it has begun", lambda: attempts() > before)
        copy.kill()
        copy.start()
        create(pair, "move", "--topic", "orders")
        out, error = promoting.communicate(timeout=120)
    assert promoting.returncode == 0, error
    assert json.loads(out)["topics"] == [{"name": "orders", "end_offsets": [20_003]}]


def test_metrics_show_traffic_lag_and_problems(pair):
    copy = pair.copy
    assert not [key for key in scrape(copy) if "mirror" in key[0]]
    fill(pair.source, "orders", 4, 100)
    fill(pair.source, "refunds", 1, 1)
    create(pair, "move", "--topic", "orders")
    create(pair, "other", "--topic", "refunds")
    catch_up(pair, "move")
    assert metric(copy, "fetched_bytes_total", "move") > 100 * len("record")
    wait("all is well", lambda: (metric(copy, "lag_records", "move"), metric(copy, "problems", "move")) == (0, 0))

    hold_back(pair, "move")
    assert 0 < metric(copy, "lag_records", "move") <= 20_000 and metric(copy, "lag_records", "other") == 0

    run(pair.source, "topic", "delete", "refunds")
    wait("it has a problem", lambda: metric(copy, "problems", "other") > 0, 60)
    assert metric(copy, "problems", "move") == 0
    run(copy, "mirror", "delete", "other", "--with-topics")
    wait("its metrics are gone", lambda: metric(copy, "problems", "other") is None)


def test_alerts_fire_for_a_mirror_whose_lag_or_problem_lasts(tmp_path):
    rules = ROOT / "scripts/observability/alerts.yml"
    fired = {"MillraceMirrorFallsBehind": "mirror move is 10m 0s behind its source",
             "MillraceMirrorProblems": "mirror move has problems: `millrace mirror status` says what to do"}
    assert set(re.findall(r"alert: (MillraceMirror\w+)", rules.read_text())) == set(fired)
    assert all(f"| {alert} |" in (ROOT / "docs/start/operations.md").read_text() for alert in fired)
    series = [
        {"series": f'millrace_mirror_{name}{{mirror="{mirror}",instance="{node}"}}', "values": values}
        for name, high in [("lag_seconds", 600), ("problems", 1)]
        for mirror, node, values in [("move", 1, f"{high}x20"), ("move", 2, "0x20"), ("brief", 1, f"0x12 {high}x2 0x5")]
    ]
    expected = [
        {"eval_time": "15m", "alertname": alert,
         "exp_alerts": [{"exp_labels": {"severity": "warning", "mirror": "move"}, "exp_annotations": {"summary": summary}}]}
        for alert, summary in fired.items()
    ]
    test = {"interval": "1m", "input_series": series, "alert_rule_test": expected}
    (tmp_path / "rules.yml").write_text(json.dumps({"rule_files": [str(rules)], "tests": [test]}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "rules.yml"], check=True)


@needs_chromium
def test_the_page_shows_mirrors_and_a_problem_stays_text(pair, tmp_path):
    source, copy = pair.source, pair.copy
    for topic, partitions in [("orders", 6), ("refunds", 1), ("audit", 2)]:
        fill(source, topic, partitions, 5)
    with console_tab(copy.admin_port) as tab:
        page = tab.open("#/")
        page.get_by_role("link", name="Mirrors").click()
        tab.settle()
        expect(page.locator(".empty")).to_contain_text("There are no mirrors.")

        client_file = tmp_path / HOSTILE
        client_file.write_text("security.protocol=PLAINTEXT\n")
        create(pair, "move", "--topic", "orders", "--topic", "refunds")
        create(pair, "standby", "--topic", "audit", "--client-file", client_file)
        catch_up(pair, "move")
        expect(tab.column("State")).to_have_text(["copying", "copying"])
        expect(tab.column("Source")).to_have_text([source.bootstrap] * 2)
        expect(tab.column("Topic")).to_have_text(["audit", "orders", "refunds"])
        expect(tab.column("Records behind")).to_have_text(["0"] * 3)
        page.get_by_role("link", name="Partitions").click()
        expect(tab.column("Partitions")).to_have_text(["6", "2", "1"])
        page.get_by_role("searchbox").fill("stand")
        expect(tab.column("Topic")).to_have_text(["audit"])

        # The broker reads the file again when it starts.
        client_file.unlink()
        page.goto("about:blank")
        assert copy.stop() == 0
        copy.start()
        wait("the file is missed", lambda: any(HOSTILE[:10] in text for text in status(copy, "standby")["problems"]), 60)
        run(copy, "mirror", "pause", "move")
        tab.open("#/mirrors")
        expect(tab.column("State")).to_have_text(["paused", "copying"])
        expect(page.locator("#page .notice.bad").first).to_contain_text(re.compile(r"^standby: .*<img src=x onerror="))
        assert not {"\x1b", "\u202e"} & set(page.locator("main").text_content())
        expect(page.locator("main img")).to_have_count(0)
        for size, viewport in {"phone": PHONE, "desktop": DESKTOP}.items():
            page.set_viewport_size(viewport)
            for scheme in ["dark", "light"]:
                page.emulate_media(color_scheme=scheme)
                assert page.evaluate(LAYOUT_FAULTS) == [], (size, scheme)
                if SCREENSHOTS:
                    page.screenshot(path=f"{SCREENSHOTS}/mirrors-{size}-{scheme}.png", full_page=True)
    text = run(copy, "mirror", "status", "standby")
    assert "\nproblem: " in text and "\\u001b[2J\\u202egnp.exe" in text and not {"\x1b", "\u202e"} & set(text)


def test_the_console_needs_the_right_of_status_and_hides_topics():
    acls = {"authorizer.class.name": AUTHORIZER, "allow.everyone.if.no.acl.found": "true"}
    with running() as source, running(**acls) as copy:
        for topic in ("orders", "secret"):
            fill(source, topic, 1, 1)
        create(types.SimpleNamespace(source=source, copy=copy), "move", "--all")
        wait("both are listed", lambda: [row["name"] for row in console(copy)["rows"]] == ["orders", "secret"])
        run(source, "topic", "delete", "secret")
        wait("it is a problem", lambda: "secret" in "".join(console(copy)["mirrors"][0]["problems"]), 60)
        assert get(copy.admin_port, "/console/mirrors?sort=colour")[0] == 400

        # A resource with an ACL is closed to all others.
        run(copy, "acl", "add", "--user", "other", "--topic", "secret", "--operation", "describe")
        wait("it is hidden", lambda: console(copy)["total"] == 1)
        found = console(copy)
        assert "secret" not in json.dumps(found) and found["mirrors"][0]["topics"] == 1
        assert "it has problems" in found["mirrors"][0]["problems"][0]

        run(copy, "acl", "add", "--user", "ANONYMOUS", "--cluster", "--operation", "describe")
        refusal = "an ACL must allow User:ANONYMOUS to describe the settings of the cluster"
        wait("it is refused", lambda: get(copy.admin_port, "/console/mirrors")[0] == 403)
        assert refusal in get(copy.admin_port, "/console/mirrors")[1]
        assert "DescribeConfigs" in run(copy, "mirror", "status", code=1)
