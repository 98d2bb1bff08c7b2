"""Administrative commands in AdminCommand: rights, audit, metrics, and commands and brokers of different releases."""

import contextlib
import json
import pathlib
import subprocess

import pytest
from acls import ADMIN, CLUSTER_DENIED, TOPIC_DENIED, Secured, wait_for_audit
from conftest import BINARY, clean_environment, free_port
from frozen_folders import PREVIOUS, needs_previous
from group_requests import GroupClient
from kafka_messages import ALL, Api, Field
from monitoring import samples
from share_requests import RELEASE, Queue
from tiering import TIERED, Store, Topic
from transaction_requests import ERRORS, OK, Writer, wait

ADMIN_COMMAND = Api(
    "AdminCommand", 10002, range(1), ALL, [Field("Name", "string"), Field("Arguments", "bytes")],
    [Field("ErrorCode", "int16"), Field("ErrorMessage", "string", nullable=ALL), Field("IsPassing", "bool"), Field("Result", "bytes")],
)
# Nothing listens there.
NOWHERE = f"127.0.0.1:{free_port()}"
MIRROR_CHANGES = {
    "create": {"spec": {"brokers": NOWHERE, "topics": ["("]}, "is_dry_run": True}, "pause": {}, "resume": {},
    "promote": {"quiet_ms": 1}, "failover": {}, "verify": {"cursors": []}, "resync": {"topic": "t"},
    "delete": {"with_topics": False}, "reverse": {"brokers": NOWHERE}, "freeze": {"cluster_id": "other", "topics": ["none"]},
    "thaw": {"cluster_id": "other"}, "history": {},
}
RESTORE_STEPS = {step: step for step in ("check", "groups", "finish", "take_over")} | {"metadata": {"metadata": {"is_dry_run": True}}}
CHANGES = {
    **{f"mirror.{action}": ("mirror", {"name": "dr", "action": action, **more}) for action, more in MIRROR_CHANGES.items()},
    **{f"restore.{step}": ("restore", {"url": "file:///none", "action": action}) for step, action in RESTORE_STEPS.items()},
}
CORE_CHANGES = {
    f"cores.{action}": ("change_cores", {"topic": "none", "action": action, **more})
    for action, more in {"pin": {"cores": 1}, "unpin": {}, "release": {}}.items()
}
STAGE_STEPS = {
    f"mirror.{action}": ("mirror", {"name": "dr", "action": action, **more})
    for action, more in {
        "promote_stage": {"stage": {"topics": ["t"], "split_groups": []}, "quiet_ms": 1},
        "bundles": {"stage": None},
        "freeze_stage": {"cluster_id": "other", "topics": []},
    }.items()
}
RULE_CHANGES = {
    "rules.set": ("rules", {"set": {"prefix": "a.", "limits": {"max_partitions": 1}, "lifted": []}}),
    "rules.delete": ("rules", {"delete": {"prefix": "a."}}),
}
COMMANDS = CHANGES | CORE_CHANGES | STAGE_STEPS | RULE_CHANGES | {
    "cores": ("cores", {"has_load": False}),
    "mirror.status": ("mirror", {"name": "", "action": "status"}),
    "health": ("health", {}),
    "limits": ("limits", {}),
    "set_aside": ("set_aside", {}),
    "set_aside.list": ("set_aside_entries", {"list": {"after": ""}}),
    "set_aside.read": ("set_aside_entries", {"read": {"topic": "secret", "path": "x", "file": 0, "chunk": 0}}),
    "set_aside.dismiss": ("set_aside_entries", {"dismiss": {"path": "x"}}),
    "survival": ("survival", {}),
    "usage": ("usage", {}),
    "store": ("tier_status", {"topic": ""}),
    "topic t": ("tier_status", {"topic": "t"}),
    "topic secret": ("tier_status", {"topic": "secret"}),
}
# One ACL, and the commands that it allows. Alter implies Describe.
GRANTS = {
    "describe-configs --cluster": {"mirror.status", "health", "limits", "set_aside", "set_aside.list"},
    "describe --cluster": {"store", "cores", "survival", "usage"},
    "alter --cluster": {*CHANGES, *CORE_CHANGES, *STAGE_STEPS, *RULE_CHANGES, "set_aside.dismiss", "store", "cores", "survival", "usage"},
    "describe --topic t": {"topic t"},
}
MIXED = pytest.mark.parametrize(("ours", "theirs"), [(BINARY, PREVIOUS), (PREVIOUS, BINARY)], ids=["new-to-old", "old-to-new"])


def connect(broker, login=None):
    return contextlib.closing(GroupClient(broker.bootstrap, login))


def send(client, name, arguments):
    """The name of the error. The response is `client.response`."""
    text = arguments if isinstance(arguments, str) else json.dumps(arguments)
    return ERRORS[client.ask_any(ADMIN_COMMAND, 0, Name=name, Arguments=text).ErrorCode]


def allowed(client):
    return {label for label, command in COMMANDS.items() if send(client, *command) not in (CLUSTER_DENIED, TOPIC_DENIED)}


def run(binary, broker, *arguments, code=0):
    command = [binary, *arguments, "--bootstrap", broker.bootstrap, "--output", "json"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=90, check=False, env=clean_environment())
    assert done.returncode == code, done
    return done.stderr if code else json.loads(done.stdout)


@pytest.mark.parametrize("grant", GRANTS)
def test_each_command_takes_its_right(make_broker, tmp_path, grant):
    secured = Secured(make_broker, tmp_path)
    with connect(secured.broker, ("alice", "a")) as alice:
        assert allowed(alice) == set()
        secured.allow(*grant.split())
        assert allowed(alice) == GRANTS[grant]
    wait_for_audit(secured.audit, principal="User:alice", operation="ALTER", resource="MIRROR", name="dr", allowed=False)
    for resource in ("SET_ASIDE", "SET_ASIDE_READ", "RULE"):
        wait_for_audit(secured.audit, principal="User:alice", resource=resource, allowed=False)


def test_the_cause_of_a_problem_of_the_store_takes_describe_on_the_cluster(make_broker, tmp_path):
    store = Store(tmp_path / "private-name")
    store.folder.rmdir()
    secured = Secured(lambda settings, **more: make_broker(settings=store.settings(settings), **more), tmp_path)
    secured.allow("describe", "--topic", "t")
    with connect(secured.broker, ("alice", "a")) as alice:
        def problem():
            assert send(alice, *COMMANDS["topic t"]) == OK
            return json.loads(bytes(alice.response.Result))["store_problem"]

        assert "private-name" not in wait("the store has a problem", problem)
        secured.allow("describe", "--cluster")
        assert "private-name" in problem()


def test_commands_are_audited_without_acls_and_counted(make_broker, tmp_path):
    port, audit, store = free_port(), tmp_path / "audit", Store(tmp_path / "store")
    broker = make_broker(settings=store.settings({"admin.listen": f"127.0.0.1:{port}", "audit.log.path": audit}))
    with connect(broker) as client:
        for label in ("mirror.pause", "mirror.status", "restore.check", "limits", "limits", "store"):
            send(client, *COMMANDS[label])
    wait_for_audit(audit, operation="ALTER", resource="MIRROR", name="dr", allowed=True)
    wait_for_audit(audit, operation="ALTER", resource="RESTORE", name=store.url, allowed=True)
    counts = {(key[1][1], key[2][1]): count for key, count in samples(port).items() if key[0] == "millrace_admin_commands_total"}
    assert counts == {("mirror.pause", "failed"): 1, ("mirror.status", "done"): 1, ("restore.check", "failed"): 1,
                      ("limits", "done"): 2, ("tier_status", "done"): 1}


def test_a_command_that_the_broker_cannot_run_says_why(broker):
    with connect(broker) as client:
        for name, arguments, error, reason in [
            ("rewind", {}, "UNSUPPORTED_VERSION", 'no command "rewind"'),
            ("mirror", {"name": "dr", "action": "rewind"}, "INVALID_REQUEST", "unknown variant `rewind`"),
            ("limits", "", "INVALID_REQUEST", "cannot read the command"),
            ("limits", "{}" + " " * (3 << 20), "INVALID_REQUEST", "more than 3145728 bytes"),
            ("tier_status", {"topic": "none"}, "UNKNOWN_TOPIC_OR_PARTITION", "no such topic"),
            (*COMMANDS["mirror.pause"], "POLICY_VIOLATION", "there is no mirror dr"),
        ]:
            assert send(client, name, arguments) == error
            assert reason in client.response.ErrorMessage and not client.response.IsPassing
        assert send(client, *COMMANDS["set_aside"]) == OK
        assert json.loads(client.response.Result) == {"count": 0, "entries": []}


def test_long_arguments_are_read_only_for_who_may_alter_and_not_repeated(make_broker, tmp_path):
    secured = Secured(make_broker, tmp_path)
    long = json.dumps("x" * (1 << 20))
    with connect(secured.broker, ("alice", "a")) as alice:
        secured.allow("describe-configs", "--cluster")
        assert send(alice, "limits", long) == CLUSTER_DENIED
        secured.allow("alter", "--cluster")
        assert send(alice, "limits", long) == "INVALID_REQUEST"
        assert alice.response.ErrorMessage.endswith("x…") and len(alice.response.ErrorMessage.encode()) <= 32_767


@needs_previous
@MIXED
def test_commands_and_mirrors_reach_a_cluster_of_the_other_release(make_broker, ours, theirs):
    source, standby = make_broker(executable=ours), make_broker(executable=theirs)
    Topic.create(source, {"retention.ms": -1}, name="orders").add(3)
    run(ours, standby, "mirror", "create", "dr", "--from", source.bootstrap, "--topic", "orders")
    assert "there is no mirror other" in run(ours, standby, "mirror", "pause", "other", code=1)
    assert run(ours, standby, "mirror", "promote", "dr")["topics"] == [{"name": "orders", "end_offsets": [3]}]
    assert [found["state"] for found in run(theirs, source, "mirror", "status")] == ["frozen"]


@needs_previous
@MIXED
def test_commands_show_and_restore_tiered_topics_of_the_other_release(make_broker, tmp_path, ours, theirs):
    store = Store(tmp_path / "store")
    old = make_broker(settings=store.settings(), executable=theirs)
    Topic.create(old, TIERED, name="orders").add_objects(1)
    tiering = run(ours, old, "topic", "describe", "orders")["tiering"]
    assert ([partition["uploaded_end_offset"] for partition in tiering["partitions"]], tiering["problems"]) == ([10], [])
    backups = f"*/metadata/{'[0-9]' * 12}-{'[0-9]' * 13}"
    for _ in range(2):
        known = set(store.files(backups))
        wait("there is another backup", lambda known=known: set(store.files(backups)) - known)
    old.kill()
    new = make_broker(settings=store.settings(), executable=theirs)
    report = run(ours, new, "cluster", "restore", "--from", store.url)
    assert (report["state"], [topic["name"] for topic in report["topics"]]) == ("restored", ["orders"])


@needs_previous
@MIXED
def test_the_status_has_the_limits_of_the_other_release(make_broker, ours, theirs):
    settings = {"cores": "1", "transaction.state.log.num.partitions": "3"}
    broker = make_broker(settings=settings, args=["--memory", "64MiB"], executable=theirs)
    with connect(broker) as client:
        # One user has room for 206 such ids.
        for number in range(180):
            Writer(client, 1, f"{number:030000}").started()
    status = run(ours, broker, "cluster", "status")
    assert "transactional_id_bytes" in [limit["name"] for limit in status["near_limits"]]
    assert status["unchecked_limits"] == []


def test_only_listed_entries_of_the_named_topic_are_read_or_dismissed(make_broker):
    broker = make_broker()
    folder = pathlib.Path(broker.data_dir)
    path = f"set-aside/secret/{0:020}.0.0.0.4.{7:032}.txt"
    (folder / path).parent.mkdir(parents=True)
    for name in (path, "notes"):
        (folder / name).write_text("text")
    with connect(broker) as client:
        def read(topic, path):
            return send(client, "set_aside_entries", {"read": {"topic": topic, "path": path, "file": 0, "chunk": 0}})

        assert read("secret", path) == OK != read("t", path)
        for other in ("notes", "set-aside/secret/../../notes", str(folder / "notes")):
            assert OK not in (read("secret", other), send(client, "set_aside_entries", {"dismiss": {"path": other}}))


def test_the_counts_of_jobs_need_describe_on_the_group_and_the_topic(make_broker, tmp_path):
    secured = Secured(make_broker, tmp_path)
    secured.allow("all", "--group", "other")
    login = tuple(ADMIN.values())
    queue = Queue(secured.broker.bootstrap, partitions=2, topic="t", login=login, share_retry_backoff_ms=3_600_000).assigned()
    queue.add(1)
    worker = queue.worker(login)
    assert worker.take() == [(0, 0, 1)]
    assert worker.acknowledge((0, 0, RELEASE)) == OK
    with connect(secured.broker, ("alice", "a")) as alice:
        def topics(group):
            assert send(alice, "jobs", {"group": group}) == OK
            return [found["topic"] for found in json.loads(alice.response.Result)]

        assert send(alice, "jobs", {"group": queue.group}) == "GROUP_AUTHORIZATION_FAILED"
        secured.allow("describe", "--group", queue.group)
        assert topics(queue.group) == []
        secured.allow("describe", "--topic", "t")
        assert topics(queue.group) == ["t"]
        assert topics("other") == []
    queue.close()
