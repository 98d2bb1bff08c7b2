"""What a build offers to operators and their scripts, as lines of text that hold one fact each. So an
addition adds lines, and only a loss or a change takes one away."""

import contextlib
import json
import pathlib
import re
import subprocess
import tempfile
import urllib.request

import frozen_coordinators
from cluster import Cluster
from confluent_kafka import Consumer, Producer
from conftest import BINARY, Broker, clean_environment, free_port
from fake_host import make_host
from frozen_coordinators import JOBS, LETTERS, MODERN, PAYMENTS, PIPELINE, WORKERS
from frozen_folders import AUTHORIZER, OPEN_TO_ALL
from group_requests import APIS, GroupClient
from tiering import Store, Topic
from transaction_requests import wait

ROUTES = ["/", "/console.css", "/console.js", "/console/state", "/delays", "/livez", "/readyz", "/metrics",
          "/metrics/partitions"]
LEADERS_ROUTES = [f"/console/records?topic=t&partition=0&{start}" for start in ("offset=0", "time=0", "last=5")]
CONSOLE_ROUTES = [f"/console/{route}" for route in [
    "overview", "history", "cores", "cores?node=0", "topics", f"topic?name={PAYMENTS}", "groups", "transactions", "users",
    "acls", *(f"group?id={group}" for group in (PIPELINE, MODERN, WORKERS)), f"browse?topic={LETTERS}",
    f"search?topic={LETTERS}&text=5",
]]
JSON_TYPES = {dict: "object", list: "list", str: "string", bool: "boolean", int: "number", float: "number"}


def millrace(*arguments, stdin=None, codes=(0,), variables=None):
    done = subprocess.run([BINARY, *map(str, arguments)], input=stdin, capture_output=True, text=True, timeout=120,
                          env=clean_environment() | (variables or {}), check=False)
    assert done.returncode in codes, done
    return done.stdout


def commands(*words):
    """Commands with their arguments and flags, and the values, defaults and variables of these."""
    name = " ".join(["command", "millrace", *words])
    lines = {name}
    sections = dict(re.findall(r"^(\w[\w ]*):\n((?:  .*\n|\n)+)", millrace(*words, "-h"), re.MULTILINE))
    # The program lists its own commands under several headings.
    listed = "".join(sections.pop(heading) for heading in list(sections) if heading == "Commands" or not words and heading != "Options")
    for word in re.findall(r"^  ([a-z][\w-]*)", listed, re.MULTILINE):
        if word != "help":
            lines |= commands(*words, word)
    entries = re.split(r"^ {2,6}(?=[-<\[])", "".join(sections.values()), flags=re.MULTILINE)[1:]
    for position, entry in enumerate(entries, 1):
        head, _, text = " ".join(entry.replace("  ", "\0", 1).split()).partition("\0")
        flags = re.findall(r"(?:^| )(--?[\w-]+)", head) or [f"argument {position}"]
        subject = f"{name} {flags[-1]}"
        lines |= {f"{name} {flag}" for flag in flags}
        if head.startswith("-"):
            lines.add(f"{subject} takes {'a' if '<' in head else 'no'} value")
        # A default with a space in it is a description.
        lines |= {f"{subject} default {value}" for value in re.findall(r"\[default: (\S+)\]", text)}
        lines |= {f"{subject} variable {variable}" for variable in re.findall(r"\[env: (\w+)", text)}
        for values in re.findall(r"\[possible values: (.*?)\]", text):
            lines |= {f"{subject} value {value}" for value in values.split(", ")}
    return lines


def settings():
    """Settings with their defaults and other names, and which of them can change while a broker runs."""
    lines = set()
    sections = re.split(r"\n# (?:topic|group) settings\n", millrace("settings"))
    for scope, listed in zip(["broker", "topic", "group"], sections, strict=True):
        for name, default, text in re.findall(r"^([\w.]+) = ?(.*)\n((?:    .*\n)*)", listed, re.MULTILINE):
            subject, text = f"setting {scope} {name}", " ".join(text.split())
            lines.add(f"{subject} = {default}".rstrip())
            for names in re.findall(r"(?:Other names|For all topics): ([\w.]*\w(?:, [\w.]*\w)*)", text):
                lines |= {f"{subject} also {other}" for other in names.split(", ")}
            if "Dynamic: " in text:
                lines.add(f"{subject} is dynamic")
    return lines


def keys(subject, value):
    """The path and type of everything in a JSON value. A null may be any type, so it has none."""
    lines = {subject} if value is None else {subject, f"{subject} is {JSON_TYPES[type(value)]}"}
    if isinstance(value, dict):
        lines = lines.union(*(keys(f"{subject}.{key}", inner) for key, inner in value.items()))
    if isinstance(value, list):
        lines = lines.union(*(keys(f"{subject}[]", inner) for inner in value))
    return lines


def printed(command, *arguments, **options):
    """The JSON that a command prints, as one value or as one in each line."""
    text = millrace(*command.split(), *arguments, *([] if command == "log dump" else ["--output", "json"]), **options)
    values = map(json.loads, text.splitlines()) if command in ("consume", "log dump") else [json.loads(text)]
    return set().union(*(keys(f"json {command} $", value) for value in values))


def metrics(route, text):
    lines = {f"metric {route} {name} is {kind}" for name, kind in re.findall(r"^# TYPE (\w+) (\w+)", text, re.MULTILINE)}
    for name, labels in re.findall(r"^(\w+)(\{.*\})? ", text, re.MULTILINE):
        lines.add(f"metric {route} {name}")
        lines |= {f"metric {route} {name} label {label}" for label in re.findall(r'(\w+)="', labels)}
    return lines


def routes(port, asked):
    lines = set()
    for route in asked:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{route}", timeout=60) as response:
            kind, text = response.headers.get_content_type(), response.read().decode()
        lines.add(f"route {route} {kind}")
        if route.startswith("/metrics"):
            lines |= metrics(route, text)
        elif kind == "application/json":
            lines |= keys(f"json {route.split('?')[0]} $", json.loads(text))
    return lines


def console_keys(port, route):
    def complete_response():
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{route}", timeout=60) as response:
            found = json.load(response)
        # A node on a busy machine may miss its turn.
        return not found.get("unanswered") and found

    lines = keys(f"json {route.split('?')[0]} $", wait(f"{route} is complete", complete_response))
    # The last seconds decide which numbers are null, and whether there are percentiles and points of charts.
    unsteady = re.compile(r" is |\.p\d+$|/history .*\w\[]$")
    return {f"route {route} application/json", *(line for line in lines if not unsteady.search(line))}


def small_files(folder):
    """Names in a data folder, and the lines of its text files without their random ids."""
    lines = {f"file {path.name}" for path in folder.iterdir()}
    for path in folder.glob("millrace.*"):
        for number, line in enumerate(path.read_text().splitlines(), 1):
            line = re.sub(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UUID", line)
            line = re.sub(r'"[\w-]{22}"', '"ID"', line)
            if not line.startswith("#"):
                lines.add(f"file {path.name} line {number}: {line}".rstrip())
    return lines


def of_a_cluster():
    """Outputs of commands and routes, with something in each list and an example of each metric."""
    access = {**AUTHORIZER, "super.users": "User:ANONYMOUS"}
    cluster = Cluster(racks=True, start=False, settings={**access, "offsets.topic.num.partitions": 3})
    ports = [free_port() for _ in cluster.nodes]
    try:
        for node, port in zip(cluster.nodes, ports, strict=True):
            node.settings["admin.listen"] = f"127.0.0.1:{port}"
        cluster.start_all()
        server = ["--bootstrap", cluster.bootstrap]
        for topic in ("t", "other"):
            cluster.create(topic, 3, **{"retention.ms": 10**9 + len(topic)})
            cluster.wait_in_sync(topic)
        conf = {"bootstrap.servers": cluster.bootstrap, "log_level": 0}
        producer = Producer(conf)
        for partition in range(3):
            producer.produce("t", b"value", b"key", partition, headers={"text": b"value"})
            producer.produce("t", b"\xff", b"\xfe", partition, headers={"bytes": b"\xfd"})
        assert producer.flush(60) == 0
        member = Consumer({**conf, "group.id": "g", "auto.offset.reset": "earliest"})
        cluster.clients.append(member)
        member.subscribe(["t"])
        assert len(member.consume(6, 60)) == 6
        member.commit(asynchronous=False)
        millrace("user", "add", "alice", *server, stdin="a password\n")
        millrace("acl", "add", "--user", "alice", "--topic", "t", "--operation", "read", *server)
        millrace("quota", "set", "--user", "alice", "--client-id", "c", "--produce", "1MiB", "--consume", "1MiB",
                 "--requests", 50, "--changes", 5, *server)
        millrace("quota", "set", "--ip", "192.0.2.7", "--connections", 9, *server)
        # For the metric of errors.
        millrace("topic", "describe", "missing", *server, codes=(1,))

        lines = set()
        for command, *arguments in [
            ("topic list",), ("topic describe", "t"), ("consume", "t"), ("group list",), ("group describe", "g"),
            ("user list",), ("acl list",), ("quota list",), ("config get", "topic", "t"),
            ("config diff", "topic", "t", "other"), ("core list",), ("cluster status",),
        ]:
            lines |= printed(command, *arguments, *server)
        lines = lines.union(*(routes(port, ROUTES) for port in ports))
        lines |= routes(ports[cluster.partitions("t")[0].leader - 1], LEADERS_ROUTES)
        cluster.clients.pop().close()
        cluster.create("single", 1, 1)
        (other, *_) = {1, 2, 3} - set(cluster.partitions("single")[0].replicas)
        for command, *arguments in [
            # With a topic among its obstacles.
            ("cluster status",),
            ("cluster reassign", "single-0", "--to", other), ("topic set-replicas", "single", "--replicas", 2),
            ("cluster rebalance", "--dry-run"), ("cluster upgrade", "--dry-run"), ("cluster drain", 1, "--undo"),
        ]:
            lines |= printed(command, *arguments, *server)

        last = cluster.node(3)
        # The folder is made by the first checkpoint of high watermarks, 5 s after the start.
        cluster.wait("a checkpoint is stored", (last.folder / "agreed").exists)
        last.kill()
        cluster.wait("it is missed", lambda: all(3 not in p.isrs for p in cluster.partitions("t").values()), 60)
        lines |= printed("cluster status", *server, codes=(3,))
        lines |= printed("log verify", "--data-dir", last.folder) | printed("log dump", "t-0", "--data-dir", last.folder)
        return lines | small_files(last.folder)
    finally:
        cluster.cleanup()


def api_versions(broker):
    with contextlib.closing(GroupClient(broker.bootstrap)) as client:
        served = client.ask_any(APIS["ApiVersions"], 3, ClientSoftwareName="test", ClientSoftwareVersion="1").ApiKeys
    return {f"api {api.ApiKey} version {version}" for api in served for version in range(api.MinVersion, api.MaxVersion + 1)}


def of_a_broker():
    """Versions of Kafka's APIs, and outputs with transactions and all types of groups: of the console, of metrics, and
    of the commands that change something."""
    port = free_port()
    broker = Broker(settings={**OPEN_TO_ALL, "admin.listen": f"127.0.0.1:{port}"}).start()
    lines = set()

    def add(command, *arguments, **options):
        lines.update(printed(command, *arguments, "--bootstrap", broker.bootstrap, **options))

    try:
        add("topic create", PAYMENTS, "--partitions", 1, "--config", "retention.ms=1000000000")
        add("topic add-partitions", PAYMENTS, "--partitions", 2)
        add("topic create", JOBS, "--partitions", 1)
        add("topic create", LETTERS, "--partitions", 1, "--config", "errors.deadletterqueue.group.enable=true")
        add("user add", "alice", stdin="a password\n")
        acl, quota = ["--user", "alice", "--topic", JOBS, "--operation", "read"], ["--user", "alice", "--client-id", "c"]
        add("acl add", *acl)
        add("quota set", *quota, "--produce", "1MiB")
        frozen_coordinators.write_transactions(broker, "early")
        frozen_coordinators.write(broker)
        # First, because the members' sessions end after 45 s.
        for group in (MODERN, WORKERS):
            add("group describe", group)
        add("group list")
        # For the console's list of errors.
        millrace("topic", "describe", "missing", "--bootstrap", broker.bootstrap, codes=(1,))
        lines.update(*(console_keys(port, route) for route in CONSOLE_ROUTES))
        lines |= routes(port, ["/metrics", "/metrics/partitions"]) | api_versions(broker)

        add("txn list")
        add("txn describe", "open")
        add("txn abort", "open")
        add("produce", JOBS, stdin="a line\n")
        add("topic trim", JOBS, "--before", 1)
        add("group seek", "new", "--topic", JOBS, "--to", "end")
        add("group delete", "new")
        add("config set", "topic", JOBS, "retention.ms=1d")
        add("config unset", "topic", JOBS, "retention.ms")
        add("core move", f"{JOBS}-0", "--to", 1)
        add("topic delete", JOBS)
        add("acl delete", *acl)
        add("quota delete", *quota)
        add("user delete", "alice")
        assert broker.stop() == 0
        with tempfile.TemporaryDirectory() as folder:
            lines |= printed("log export", "--data-dir", broker.data_dir, "--topic", PAYMENTS, "--to", f"{folder}/saved")
        return lines | printed("log dump", f"{PAYMENTS}-0", "--data-dir", broker.data_dir)
    finally:
        broker.cleanup()


@contextlib.contextmanager
def small_broker(settings=None):
    """A broker, the option that names it, and its admin port."""
    port = free_port()
    small = {"memory": "256MiB", "offsets.topic.num.partitions": 1, "admin.listen": f"127.0.0.1:{port}"}
    broker = Broker(settings=small | (settings or {}))
    try:
        yield broker.start(), ["--bootstrap", broker.bootstrap], port
    finally:
        broker.cleanup()


def metrics_of(port, pattern):
    """The metrics whose names match. A scrape lacks the totals if a shard on a busy machine misses its turn."""
    def complete_scrape():
        lines = routes(port, ["/metrics"])
        return "metric /metrics millrace_transaction_commits_total" in lines and lines

    lines = wait("every shard reports", complete_scrape) | routes(port, ["/metrics/partitions"])
    return {line for line in lines if re.search(pattern, line)}


def of_mirrors():
    """Outputs of each command of mirrors, of their page in the console, and their metrics."""
    with small_broker() as (source, at_source, _), small_broker() as (copy, at_copy, port):
        millrace("topic", "create", "t", "--partitions", 1, *at_source)
        millrace("produce", "t", *at_source, stdin="a line\n")
        lines = printed("mirror create", "dr", "--from", source.bootstrap, "--all", *at_copy)

        def has_caught_up():
            (status,) = json.loads(millrace("mirror", "status", "--output", "json", *at_copy))
            return [(topic["lag_records"], topic["lag_ms"] is None) for topic in status["topics"]] == [(0, False)]

        wait("the mirror has caught up", has_caught_up)
        lines |= console_keys(port, "/console/mirrors") | metrics_of(port, "millrace_mirror")
        for command, *arguments in [
            ("status", *at_copy), ("verify", *at_copy), ("pause", *at_copy), ("resume", *at_copy),
            ("resync", "--topic", "t", "--yes", *at_copy), ("promote", *at_copy),
            ("reverse", "--from", copy.bootstrap, *at_source), ("failover", "--yes", *at_source), ("delete", "--yes", *at_source),
        ]:
            lines |= printed(f"mirror {command}", "dr", *arguments)
        # The lag is null while it is unknown.
        return {line for line in lines if not re.search(r"\.lag_\w+ is ", line)}


def of_tiered_storage():
    """Outputs for a tiered topic, of commands, the console and metrics, and the report of its restore."""
    with tempfile.TemporaryDirectory() as folder:
        store = Store(folder)
        with small_broker(store.settings()) as (broker, server, port):
            topic = Topic.create(broker, name="t")
            topic.add()
            topic.wait_released()
            topic.client.close()
            millrace("group", "seek", "g", "--topic", "t", "--to", "end", *server)
            # The restore has a note about a topic without records.
            millrace("topic", "create", "without-records", "--partitions", 1, *server)
            for _ in range(2):
                known = set(store.files("*/metadata/*"))
                wait("there is another backup", lambda known=known: set(store.files("*/metadata/*")) - known)
            lines = printed("topic describe", "t", *server) | metrics_of(port, "tiering|upload|local_start")
            lines |= console_keys(port, "/console/topics?internal=false") | console_keys(port, "/console/topic?name=t")
            assert broker.stop() == 0
            lines |= printed("log verify", "--data-dir", broker.data_dir)
        with small_broker(store.settings()) as (_, server, _):
            return lines | printed("cluster restore", "--from", store.url, *server)


def without_a_broker():
    """Outputs of the commands for profiles, certificates and documentation, and the file of profiles."""
    with tempfile.TemporaryDirectory() as folder:
        clients, nodes = ["--dir", f"{folder}/clients"], ["--dir", f"{folder}/nodes"]
        lines = set()
        for command, *arguments in [
            ("profile create", "dev", "-b", "localhost:9092", "--set", "security.protocol=SSL", "--use"),
            ("profile list",), ("profile show", "dev"), ("profile clear",), ("profile use", "dev"),
            ("cert init-ca", *clients), ("cert broker", "localhost", *clients), ("cert client", "alice", *clients),
            ("cert show", f"{folder}/clients/ca.pem"), ("cluster init-ca", *nodes), ("cluster issue", "--node-id", 1, *nodes),
            ("cluster revoke", f"{folder}/nodes/node-1.pem", *nodes), ("settings",), ("completions", "bash"),
            ("man-pages", f"{folder}/man"),
        ]:
            lines |= printed(command, *arguments, variables={"XDG_CONFIG_HOME": folder})
        profiles = pathlib.Path(folder, "millrace/profiles.toml").read_text().splitlines()
        lines |= {f"file profiles.toml: {line}" for line in profiles if line and not line.startswith("#")}
        return lines | printed("doctor", "--data-dir", folder, codes=(0, 1))


def of_a_host():
    """Outputs of `tune`, which changes only a host that is made up of files."""
    with tempfile.TemporaryDirectory() as folder:
        root = pathlib.Path(folder)
        make_host(root)
        host, saved = ["--root", root, "--data-dir", "/data/millrace"], ["--saved", root / "saved"]
        lines = printed("tune check", *host, "--cores", 2, codes=(1,))
        lines |= printed("tune apply", *host, "--cores", 2, *saved) | printed("tune undo", *host, *saved)
        # This one is of the real host, which decides what is null.
        return lines | {line for line in printed("tune cores", "--data-dir", root) if not re.search(r" is |spinning\.", line)}


PARTS = {"commands": commands, "settings": settings, "cluster": of_a_cluster, "host": of_a_host,
         "broker": of_a_broker, "offline": without_a_broker, "mirrors": of_mirrors, "tiering": of_tiered_storage}
