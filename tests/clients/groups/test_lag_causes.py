"""The age and the cause of a group's lag, as `group describe`, the status, the metrics and the console give them."""

import contextlib
import json
import re
import subprocess
import sys
import time

import pytest
from acls import Secured
from browser import console_tab, needs_chromium
from commands import millrace, run, shown
from confluent_kafka import Consumer, Producer, TopicPartition
from conftest import ROOT, Broker, free_port
from console_cluster import ConsoleCluster
from group_requests import GroupClient
from logins import ADMIN, command_config
from logins import client as login_of
from monitoring import get, samples
from playwright.sync_api import expect
from share_requests import REJECT, Queue
from transaction_requests import OK, unique, wait

PROTOCOLS = ["classic", "consumer"]
DAY_MS = 86_400_000
SETTINGS = {
    "group.initial.rebalance.delay.ms": 0, "group.min.session.timeout.ms": 1_000, "log.retention.check.interval.ms": 1_000,
    "offsets.topic.num.partitions": 3,
}
# It takes some jobs, says how many, and hangs.
WORKER = """
import sys
from confluent_kafka import ShareConsumer

conf = {"bootstrap.servers": sys.argv[1], "group.id": sys.argv[2], "client.id": "worker"}
worker = ShareConsumer({**conf, "share.acknowledgement.mode": "explicit"})
worker.subscribe([sys.argv[2]])
while not len(records := worker.poll(1)):
    pass
print(len(records), flush=True)
sys.stdin.read()
"""
MEMBER = """
import sys
from confluent_kafka import Consumer

conf = {"bootstrap.servers": sys.argv[1], "group.id": sys.argv[2], "client.id": "doomed", "auto.offset.reset": "earliest"}
member = Consumer({**conf, "session.timeout.ms": 3_000, "heartbeat.interval.ms": 500})
member.subscribe([sys.argv[2]])
while member.poll(1) is None:
    pass
print(1, flush=True)
sys.stdin.read()
"""


class Team:
    """A topic, and a group with the same name."""

    def __init__(self, broker, stack):
        self.broker, self.stack, self.name = broker, stack, unique("team")
        self.producer = Producer({"bootstrap.servers": broker.bootstrap})

    def create(self, partitions=1, *config):
        run(self.broker, "topic", "create", self.name, "--partitions", partitions, *(f"--config={one}" for one in config))

    def write(self, count, partition=0, value="v", **options):
        for _ in range(count):
            self.producer.produce(self.name, value, partition=partition, **options)
        assert self.producer.flush(60) == 0

    def member(self, protocol="classic", client="app", topic=None, **settings):
        conf = {"group.id": self.name, "group.protocol": protocol, "client.id": client, "auto.offset.reset": "earliest"}
        if protocol == "classic":
            conf["heartbeat.interval.ms"] = 300
        member = Consumer({"bootstrap.servers": self.broker.bootstrap, "enable.auto.commit": False, "log_level": 0, **conf, **settings})
        self.stack.enter_context(contextlib.closing(member))
        member.subscribe([topic or self.name])
        return member

    def program(self, source):
        """Returns the process, and the number that it prints when it is ready."""
        command = [sys.executable, "-c", source, self.broker.bootstrap, self.name]
        process = self.stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        self.stack.callback(process.kill)
        return process, int(process.stdout.readline())

    def describe(self, late="1m"):
        return json.loads(self.text("--late", late, "--output", "json"))

    def text(self, *options):
        return millrace("group", "describe", self.name, "--bootstrap", self.broker.bootstrap, *options)[0].decode()

    def cause(self, kind, late="2s", meanwhile=lambda: None):
        """The sentence, once the cause is of this kind."""
        deadline = time.monotonic() + 90
        while True:
            meanwhile()
            found = self.describe(late)
            if (found["cause"] or {}).get("kind") == kind:
                return found["cause"]["sentence"]
            assert time.monotonic() < deadline, found
            time.sleep(0.1)

    def metric(self, name):
        return samples(self.broker.admin_port, "/metrics/partitions").get((f"millrace_group_{name}", ("group", self.name)))

    def problems(self):
        """Those about this group. The status and the console must agree."""
        def both():
            lists = shown(self.broker, "cluster", "status"), json.loads(get(self.broker.admin_port, "/console/overview")[1])
            return [[problem for problem in found["problems"] if self.name in problem] for found in lists]

        return wait("both agree", lambda: (found := both())[0] == found[1] and found)[0]


@pytest.fixture(scope="module")
def node():
    port = free_port()
    broker = Broker(settings=SETTINGS, args=["--admin-listen", f"127.0.0.1:{port}"])
    broker.admin_port = port
    try:
        broker.start()
        yield broker
    finally:
        broker.cleanup()


@pytest.fixture
def team(node):
    with contextlib.ExitStack() as stack:
        yield Team(node, stack)


def read(member, count):
    """Reads and commits so many records."""
    for _ in range(count):
        record = wait("a record comes", lambda: member.poll(0.1))
        assert record.error() is None
    member.commit(record, asynchronous=False)


def partition_counts(*members):
    for member in members:
        member.poll(0.05)
    return [len(member.assignment()) for member in members]


def read_some(member, count):
    if records := member.consume(count, 0.02):
        member.commit(records[-1], asynchronous=False)


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_healthy_group_gets_no_cause(team, protocol):
    team.create()
    member = team.member(protocol)
    team.write(5, timestamp=int(time.time() * 1_000) - DAY_MS)
    read(member, 3)
    described = team.describe()
    assert described["cause"] is None and described["age_ms"] < 60_000, "the producer's timestamps do not count"

    read(member, 2)
    payer = Producer({"bootstrap.servers": team.broker.bootstrap, "transactional.id": team.name})
    payer.init_transactions(60)
    payer.begin_transaction()
    payer.produce(team.name, "paid")
    payer.commit_transaction(60)
    read(member, 1)
    described = wait("only the marker is left", lambda: (found := team.describe("1ms"))["partitions"][0]["lag"] == 1 and found)
    assert (described["age_ms"], described["cause"]) == (None, None)
    assert "cause" not in team.text("--late", "1ms") and team.metric("lag_age_seconds") is None and team.problems() == []


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_no_members(team, protocol):
    team.create()
    team.write(5)
    member = team.member(protocol)
    read(member, 2)
    member.close()
    assert team.cause("no_members", "1m") == "the group has no members: start its consumers, or delete it"
    assert re.search(r"\nage of the oldest unread record: \d+ m?s\ncause: the group has no members", team.text())
    assert re.search(r'app +127.0.0.1 +yes +joined\n.* app +127.0.0.1 +yes +left\n$', team.text("--history"))


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_member_that_is_stuck_although_it_commits(team, protocol):
    team.create(2)
    team.write(10, 1)
    member = team.member(protocol)
    read(member, 4)
    sentence = team.cause("stuck", meanwhile=lambda: member.commit(offsets=[TopicPartition(team.name, 1, 4)], asynchronous=False))
    assert sentence.startswith(f'member {member.memberid()} (client "app" at 127.0.0.1) has been stuck at offset 4 of {team.name}-1 for ')
    assert team.metric("lag_age_seconds") >= 2


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_repeated_rebalances_name_their_client(team, protocol):
    team.create(2)
    team.write(10)
    steady = team.member(protocol, "steady")
    read(steady, 1)
    for _ in range(3):
        flaky = team.member(protocol, "flaky")
        wait("both have a partition", lambda flaky=flaky: partition_counts(steady, flaky) == [1, 1])
        flaky.close()
        wait("one has both", lambda: partition_counts(steady) == [2])
    sentence = team.cause("rebalances", "1ms")
    assert re.match(r'the group has rebalanced 7 times in .*, and client "flaky" at 127.0.0.1 has caused 6 of them. Most recently, its member left', sentence)
    assert team.metric("rebalances_total") == 7


def test_a_rebalance_that_waits_for_a_member(team):
    team.create()
    team.write(10)
    busy = team.member(client="busy")
    read(busy, 1)
    name, second = busy.memberid(), team.member()
    sentence = team.cause("rebalances", meanwhile=lambda: second.poll(0.1))
    assert re.fullmatch(rf'a rebalance has lasted for .*, and waits for member {name} \(client "busy" at 127.0.0.1\) to poll again', sentence)
    busy.close()


def test_the_log_and_the_history_say_why_a_member_was_removed(team):
    team.create()
    team.write(1)
    team.program(MEMBER)[0].kill()
    history = wait("its session ends", lambda: len(found := team.describe()["history"]) == 2 and found)
    reason = "was removed, because it sent no heartbeat within its session timeout"
    assert [(event["client"]["client_id"], event["text"]) for event in history] == [("doomed", "joined"), ("doomed", reason)]
    (line,) = (line for line in team.broker.log_text().splitlines() if team.name in line and reason in line)
    assert history[1]["client"]["member"] in line and "127.0.0.1" in line


def test_a_quota(team):
    team.create()
    team.write(2_000, value="v" * 1_000)
    run(team.broker, "quota", "set", "--client-id", team.name, "--consume", "10KiB")
    member = team.member(client=team.name, **{"max.partition.fetch.bytes": 20_000})
    read(member, 1)
    sentence = team.cause("quota", meanwhile=lambda: read_some(member, 1_000))
    assert sentence.startswith(f'a quota has delayed the fetches of member {member.memberid()} (client "{team.name}" at 127.0.0.1) by ')


def test_an_open_transaction(team):
    team.create()
    team.write(3)
    payer = Producer({"bootstrap.servers": team.broker.bootstrap, "transactional.id": team.name, "transaction.timeout.ms": 600_000})
    payer.init_transactions(60)
    payer.begin_transaction()
    payer.produce(team.name, "unpaid")
    assert payer.flush(60) == 0
    team.write(3)
    read(team.member(), 3)
    assert re.match(rf"a transaction of producer \d+ has been open at offset 3 of {team.name}-0 for ", team.cause("open_transaction"))
    payer.abort_transaction(60)


def traffic(team, written):
    """A member for each partition. In each step the partitions get so many records, and each member reads two at most."""
    team.create(len(written))
    members = [team.member() for _ in written]
    wait("each has a partition", lambda: partition_counts(*members) == [1] * len(written))

    def steps():
        for _ in range(5):
            for partition, count in enumerate(written):
                team.write(count, partition)
            for member in members:
                read_some(member, 2)

    return steps


def test_a_hot_partition(team):
    sentence = team.cause("hot_partition", meanwhile=traffic(team, [1, 30, 1]))
    hot, usual = map(float, re.match(rf"{team.name}-1 is a hot partition: it gets (\S+) records/s, and the others (\S+) ", sentence).groups())
    assert hot >= 3 * usual > 0


def test_a_consumer_that_is_slower_than_its_producers(team):
    sentence = team.cause("slow_consumer", meanwhile=traffic(team, [20, 20]))
    read_rate, written = map(float, re.search(r"is slower than its producers: it reads (\S+) records/s from \S+, which gets (\S+) ", sentence).groups())
    assert written > read_rate > 0


def test_a_consumer_that_catches_up(team):
    team.create()
    team.write(10_000)
    member = team.member()
    read(member, 1)
    assert "is catching up: it reads " in team.cause("catching_up", meanwhile=lambda: read_some(member, 10))


def test_a_topic_that_no_member_reads(team):
    team.create()
    team.write(3)
    run(team.broker, "group", "seek", team.name, "--topic", team.name, "--to", "beginning")
    run(team.broker, "topic", "create", other := unique("other"))
    member = team.member(topic=other)
    assert team.cause("unassigned", meanwhile=lambda: member.poll(0.1)).startswith(f"no member reads {team.name}-0: ")


def test_the_broker_says_what_it_does_not_know(team):
    team.create()
    team.write(3)
    member = team.member(**{"auto.offset.reset": "latest"})
    wait("it has the partition", lambda: member.poll(0.05) is None and member.assignment())
    time.sleep(2)
    sentence = team.cause("unknown")
    assert sentence.startswith("the broker does not know the cause: member ") and sentence.endswith("or began at the end")
    assert team.metric("lag_age_seconds") is None


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_member_without_a_commit_is_late_by_the_records_that_came_after_it(team, protocol):
    team.create()
    for _ in range(20):
        team.write(1)
    time.sleep(3)
    member = team.member(protocol, **{"auto.offset.reset": "latest"})
    wait("it has the partition", lambda: member.poll(0.05) is None and member.assignment())
    before = time.time()
    team.write(1)
    after = time.time()
    assert " has committed nothing in " in team.cause("stuck", meanwhile=lambda: team.write(1))
    asked = time.time()
    age = team.metric("lag_age_seconds")
    assert asked - after - 0.1 <= age <= time.time() - before + 0.1


def test_a_group_that_only_rebalances_keeps_its_lag_age_and_cause(team):
    team.create(2)
    team.write(10)
    time.sleep(2)
    for _ in range(3):
        first = team.member(client="flaky")
        wait("it has both partitions", lambda first=first: partition_counts(first) == [2])
        first.close()
    busy = team.member(client="busy")
    wait("it has both partitions", lambda: partition_counts(busy) == [2])
    second = team.member()
    described = wait("a rebalance waits", lambda: second.poll(0.05) or (found := team.describe("2s"))["state"] == "PreparingRebalance" and found)
    assert [row["lag"] for row in described["partitions"]] == [10, 0]
    assert described["cause"]["kind"] == "rebalances" and described["age_ms"] >= 2_000
    assert team.metric("lag_age_seconds") >= 2 and team.metric("total_lag") == 10
    busy.close()


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_lone_member_that_fails_at_its_first_record_is_late_between_its_attempts(team, protocol):
    team.create()
    team.write(10)
    for _ in range(4):
        member = team.member(protocol, "failing")
        wait("it has the partition", lambda member=member: partition_counts(member) == [1])
        member.close()
    described = team.describe()
    assert (described["members"], described["cause"]["kind"]) == ([], "rebalances")
    assert [row["lag"] for row in described["partitions"]] == [10]
    assert team.metric("lag_age_seconds") * 1_000 >= described["age_ms"] > 0


def test_retention_is_a_problem_before_and_after_it_overtakes_a_group(team):
    # The second segment keeps the first one at 80 % of the limit, but not at all of it.
    team.create(1, "segment.bytes=1MiB", "retention.bytes=800KiB")
    team.write(1, value="v" * 700_000)
    run(team.broker, "group", "seek", team.name, "--topic", team.name, "--to", "beginning")
    assert team.problems() == []
    team.write(1, value="v" * 700_000)
    (soon,) = wait("it warns", team.problems)
    assert soon.startswith(f'retention will soon delete 1 of the offsets in {team.name} that group "{team.name}" has not read')

    team.write(1, value="v" * 200_000)
    assert team.cause("overtaken", "1m").startswith(f"retention or a trim has deleted 1 of the offsets in {team.name} before the group read them")
    (lost,) = team.problems()
    assert f'before group "{team.name}" read them' in lost and team.metric("deleted_offsets") == 1
    run(team.broker, "group", "seek", team.name, "--topic", team.name, "--to", "end")
    assert team.problems() == []


def hanging_worker(team):
    team.create()
    run(team.broker, "config", "set", "group", team.name, "share.record.lock.duration.ms=60000")
    team.write(40)
    return team.program(WORKER)[1]


def test_a_worker_that_hangs(team):
    locked = hanging_worker(team)
    sentence = team.cause("stuck")
    assert sentence.startswith(f"the group has been stuck at offset 0 of {team.name}-0 for ")
    assert sentence.endswith(f'(client "worker" at 127.0.0.1) has locked that job, and {locked} in all')


def test_a_delayed_job_has_no_age_until_it_is_due(team):
    team.create()
    team.write(3)
    run(team.broker, "config", "set", "group", team.name, "share.delivery.delay.ms=1h")
    run(team.broker, "group", "seek", team.name, "--topic", team.name, "--to", "beginning")
    described = team.describe("1ms")
    assert [described[name] for name in ("group_type", "age_ms", "cause")] == ["share", None, None]
    run(team.broker, "config", "set", "group", team.name, "share.delivery.delay.ms=1")
    assert team.cause("no_members", "1m") == "the group has no members: start its workers, or delete it"


def test_partitions_that_a_share_group_has_not_begun_count_in_full(team):
    with contextlib.closing(Queue(team.broker.bootstrap, partitions=3)) as queue:
        team.name = queue.group
        for partition in range(3):
            queue.add(100, partition)
        queue.assigned()
        assert [partition["lag"] for partition in team.describe()["partitions"]] == [100] * 3

        def page_with_ends():
            """Viewers share the ends of logs for a second, and those of an earlier test lack this topic."""
            page = json.loads(get(team.broker.admin_port, f"/console/group?id={queue.group}")[1])
            return all(row["lag"] is not None for row in page["rows"]) and page

        page = wait("the console knows the topic", page_with_ends)
        assert [row["lag"] for row in page["rows"]] == [100] * 3 and page["lag"] == team.metric("total_lag") == 300


@needs_chromium
def test_the_pages_show_age_cause_and_history(team):
    markup = '<img src=x onerror="alert(1)">'
    team.create()
    team.write(5)
    member = team.member(client=markup)
    read(member, 2)
    member.close()
    with console_tab(team.broker.admin_port) as tab:
        tab.open(f"#/groups?filter={team.name}")
        expect(tab.column("Cause")).to_have_text(["no members"])
        expect(tab.column("Age")).to_have_text([re.compile(r"\d+\ss")])
        page = tab.open(f"#/group?id={team.name}")
        expect(page.locator("#page .notice")).to_have_text("The group has no members: start its consumers, or delete it.")
        expect(tab.figure("Age")).to_have_text(re.compile(r"\d+\ss"))
        expect(tab.column("Event")).to_have_text(["left (rebalance)", "joined (rebalance)"])
        expect(tab.column("From")).to_have_text([f"{markup} at 127.0.0.1"] * 2)
        run(team.broker, "topic", "trim", team.name, "--partition", 0, "--before", 4)
        expect(page.locator("#page .notice.bad")).to_contain_text("has deleted 2 of the offsets")


@needs_chromium
def test_the_page_of_a_queue_shows_locked_jobs_and_their_worker(team):
    locked = str(hanging_worker(team))
    with console_tab(team.broker.admin_port) as tab:
        page = tab.open(f"#/group?id={team.name}")
        expect(tab.figure("Locked")).to_have_text(locked)
        expect(tab.column("Locked jobs")).to_have_text([locked])
        expect(page.get_by_text("only since its start")).to_be_visible()


@needs_chromium
def test_the_page_of_a_queue_links_its_letters_and_says_that_they_cannot_be_stored(team):
    def reject(queue, offset):
        queue.add(1)
        assert worker.take() == [(offset, offset, 1)] and worker.acknowledge((offset, offset, REJECT)) == OK

    with contextlib.closing(Queue(team.broker.bootstrap)) as queue, console_tab(team.broker.admin_port) as tab:
        worker = queue.assigned().worker()
        reject(queue, 0)
        page = tab.open(f"#/group?id={queue.group}")
        expect(page.get_by_role("link", name=f"__dead_letters.{queue.topic}")).to_be_visible()
        queue.configure(errors_deadletterqueue_topic_name="dlq.missing")
        reject(queue, 1)
        expect(page.locator("#notices")).to_contain_text("cannot store the dead letters of 1 of the jobs")
        team.name = queue.group
        assert team.cause("stuck").endswith("that job has failed, and its dead letter cannot be stored")


def test_one_old_record_raises_the_alert(tmp_path):
    series = [{"series": 'millrace_group_lag_age_seconds{group="payments",instance="a"}', "values": "0+60x20"}]
    summary = "a record has waited 17m 0s for group payments: `millrace group describe` says why"
    alert = {"exp_labels": {"severity": "warning", "group": "payments"}, "exp_annotations": {"summary": summary}}
    cases = [{"eval_time": "9m", "alertname": "MillraceGroupIsLate"}, {"eval_time": "17m", "alertname": "MillraceGroupIsLate", "exp_alerts": [alert]}]
    test = {"interval": "1m", "input_series": series, "alert_rule_test": cases}
    (tmp_path / "rules.yml").write_text(json.dumps({"rule_files": [str(ROOT / "scripts/observability/alerts.yml")], "tests": [test]}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "rules.yml"], check=True)


@pytest.fixture
def cluster():
    cluster = ConsoleCluster({"offsets.topic.num.partitions": 3})
    try:
        cluster.start_all()
        yield cluster
    finally:
        cluster.cleanup()


def test_ages_outlast_failovers_and_restarts_whatever_the_timestamps(cluster):
    run(cluster, "topic", "create", "orders", "--partitions", 1, "--replicas", 3)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    appended = []
    for timestamp in [1_000, int(time.time() * 1_000) + 1_800_000]:
        before = time.time()
        producer.produce("orders", "v", timestamp=timestamp)
        assert producer.flush(60) == 0
        appended.append((before, time.time()))
        time.sleep(3)
    for offset in range(2):
        run(cluster, "group", "seek", f"at-{offset}", "--topic", "orders", "--to", offset)

    def check():
        def age_s(offset):
            described = json.loads(millrace("group", "describe", f"at-{offset}", "-b", cluster.bootstrap, "--output", "json")[0])
            return (described.get("age_ms") or 0) / 1_000

        for offset, (earliest, latest) in enumerate(appended):
            asked = time.time()
            age = wait("the age is known", lambda offset=offset: age_s(offset))
            assert asked - latest - 0.1 <= age <= time.time() - earliest + 0.1

    check()
    leader = cluster.node(cluster.partitions("orders")[0].leader)
    leader.kill()
    check()
    for node in cluster.nodes:
        if node is not leader:
            node.kill()
    cluster.start_all()
    check()


def test_acls_hide_ages_causes_and_problems(cluster):
    for topic in ["orders", "salaries"]:
        run(cluster, "topic", "create", topic, "--partitions", 1)
        run(cluster, "produce", topic, input="a\nb\n")
        for group in ["billing", "payroll"]:
            run(cluster, "group", "seek", group, "--topic", topic, "--to", "beginning" if topic == "salaries" else "end")
    run(cluster, "topic", "trim", "salaries", "--partition", 0, "--before", 1)

    def problems():
        lists = shown(cluster, "cluster", "status")["problems"], cluster.until("overview")["problems"]
        return [sum("salaries" in problem for problem in found) for found in lists]

    wait("both groups are named", lambda: problems() == [2, 2])
    assert [row["cause"]["kind"] for row in cluster.until("groups", lambda page: all(row["cause"] for row in page["rows"]))["rows"]] == ["overtaken"] * 2
    cluster.limit("GROUP", "payroll")
    wait("one group is named", lambda: problems() == [1, 1])
    cluster.limit("TOPIC", "salaries")
    wait("none is named", lambda: problems() == [0, 0])
    for told in [shown(cluster, "group", "describe", "billing"), cluster.until("group", id="billing")]:
        assert (told["age_ms"], told["cause"]) == (None, None) and "salaries" not in json.dumps(told)


def test_a_hidden_topic_of_a_classic_member_is_left_out(make_broker, tmp_path):
    site = Secured(make_broker, tmp_path)
    site.allow("describe", "--group", "mixed")
    site.allow("describe", "--topic", "t")
    as_alice = command_config(tmp_path, login_of(site.broker, **{"sasl.username": "alice", "sasl.password": "a"}))
    with contextlib.closing(Consumer(login_of(site.broker, **ADMIN) | {"group.id": "mixed"})) as member:
        member.subscribe(["t", "secret"])
        wait("both are assigned", lambda: member.poll(0.1) or {assigned.topic for assigned in member.assignment()} == {"t", "secret"})
        out, error = millrace("group", "describe", "mixed", "--output", "json", "-b", site.broker.bootstrap, *as_alice)
    assert {row["topic"] for row in json.loads(out)["partitions"]} == {"t"}
    assert "left out" in error and "secret" not in out.decode() + error


def test_thousands_of_groups_get_their_ages(make_broker):
    port = free_port()
    broker = make_broker(args=["--admin-listen", f"127.0.0.1:{port}"])
    run(broker, "topic", "create", "orders", "--partitions", 1)
    run(broker, "produce", "orders", input="v\n" * 2_100)
    with contextlib.closing(GroupClient(broker.bootstrap)) as client:
        for number in range(2_100):
            assert client.commit(f"g{number}", "orders", number) == OK
    wait("each has an age", lambda: sum(name == "millrace_group_lag_age_seconds" for name, *_ in samples(port, "/metrics/partitions")) == 2_100)
