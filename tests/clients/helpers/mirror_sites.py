"""Clusters that mirror each other, with their commands and raw requests."""

import itertools
import json
import pathlib

import logins
from commands import millrace
from share_offsets import SETTINGS, Offsets
from transaction_requests import MOVED, OK, batch, wait

SMALL = {**SETTINGS, "memory": "256MiB", "journal.bytes": 8 << 20, "transaction.state.log.num.partitions": 2,
         "auto.create.topics.enable": "false"}
WITH_ACLS = {"authorizer.class.name": logins.AUTHORIZER, "super.users": "User:ANONYMOUS"}
# What producers get from a copy, and from a frozen source.
READ_ONLY, FROZEN = "POLICY_VIOLATION", "NOT_ENOUGH_REPLICAS"
PASSWORD = "s3cret-of-the-mirror"
HOUR_MS = 3_600_000


class Site(Offsets):
    """A cluster, with its commands and raw requests."""

    def __init__(self, served, options=(), login=None):
        super().__init__(served.bootstrap, login, repeats=MOVED - {FROZEN})
        self.served, self.bootstrap, self.options = served, served.bootstrap, options

    def start(self):
        self.close()
        self.served.start()

    def run(self, *arguments, **more):
        out, error = millrace(*arguments, "--bootstrap", self.bootstrap, *self.options, **more)
        return out.decode(), error

    def shown(self, *arguments, **more):
        return json.loads(self.run(*arguments, "--output", "json", **more)[0])

    def mirror(self, *arguments, **more):
        return self.shown("mirror", *arguments, **more)

    def follow(self, source, *arguments, name="dr"):
        return self.mirror("create", name, "--from", source.bootstrap, *(arguments or ["--all"]))

    def refusal(self, *arguments):
        """What a command of mirrors says as it fails, which is the same the second time."""
        first, second = ("".join(self.run("mirror", *arguments, code=1)) for _ in range(2))
        assert first == second
        return first

    def status(self, name="dr"):
        (status,) = self.mirror("status", name)
        return status

    def problem(self, word, name="dr"):
        """Waits until exactly one problem of a mirror has this word."""
        def only():
            found = [problem for problem in self.status(name)["problems"] if word in problem]
            return len(found) == 1 and found[0]

        return wait(f"one problem with {word!r}", only)

    def held_up_by(self, *words):
        """Repeats a short promotion until it fails with these words."""
        wait(f"`promote` says {words}", lambda: has_all(self.run("mirror", "promote", "dr", "--wait", "1s", code=1)[1], *words))

    def topics(self):
        """Partition counts, without the internal topics."""
        return {t["name"]: t["partitions"] for t in self.shown("topic", "list") if not t["name"].startswith("__")}

    def acls(self):
        return {" ".join(acl[key] for key in ("principal", "permission", "operation", "resource", "name"))
                for acl in self.shown("acl", "list")}

    def write(self, topic, *values, partition=0, **options):
        return self.produce(topic, partition, batch(values, **options))

    def fill(self, *topics, partitions=1, count=10):
        """Creates topics, with `count` batches of one record in each partition."""
        for topic in topics:
            self.create(partitions, name=topic)
            for partition, number in itertools.product(range(partitions), range(count)):
                assert self.write(topic, f"{topic} {number}", partition=partition) == OK

    def start_of(self, topic, partition=0):
        return self.offset_at(topic, -2, False, partition)

    def end_of(self, topic, partition=0):
        return self.offset_at(topic, -1, False, partition)

    def log(self, topic, partition=0):
        """The bytes of each batch that has records, without its leader epoch, by base offset."""
        found, offset = {}, 0
        while (error := self.fetch(topic, partition, committed=False, offset=offset)) != "UNKNOWN_TOPIC_OR_PARTITION":
            if error == "OFFSET_OUT_OF_RANGE":
                offset = self.start_of(topic, partition)
                continue
            assert error == OK
            rest = bytes(self.response.responses[0].partitions[0].records or b"")
            if not rest:
                return found
            while rest and len(rest) >= (size := 12 + int.from_bytes(rest[8:12])):
                base = int.from_bytes(rest[:8])
                if int.from_bytes(rest[57:61]):
                    found[base] = rest[16:size]
                offset, rest = base + int.from_bytes(rest[23:27]) + 1, rest[size:]
        return None

    def wait_for(self, source, *topics):
        """Waits until these topics have the source's batches at the source's offsets."""
        counts = source.topics()
        for topic in topics:
            for partition in range(counts[topic]):
                expected = source.log(topic, partition)
                wait(f"{topic}-{partition} is copied", lambda at=(topic, partition), log=expected: self.log(*at) == log)


def ends(switch):
    return {topic["name"]: topic["end_offsets"] for topic in switch["topics"]}


def has_all(text, *parts):
    return all(part in text for part in parts)


def with_logins(make_broker, folder, certificates=None, **more):
    """A site with ACLs, as its super user. With certificates it has TLS, and takes no raw requests."""
    folder.mkdir()
    tls = {"ssl.keystore.location": certificates / "broker.pem"} if certificates else {"sasl.plain.without.tls": "true"}
    broker = logins.start(make_broker, "SASL_SSL" if certificates else "SASL_PLAINTEXT",
                          **SMALL | WITH_ACLS | tls | more | {"super.users": "User:admin", "audit.log.path": folder / "audit"})
    options = logins.command_config(folder, logins.client(broker, certificates, **logins.ADMIN))
    return Site(broker, options, logins.ADMIN.values())


def add_user(site, name, folder, certificates=None):
    """Returns its client file."""
    site.run("user", "add", name, input=PASSWORD.encode())
    conf = logins.client(site.served, certificates, **{"sasl.username": name, "sasl.password": PASSWORD})
    return pathlib.Path(logins.command_config(folder, conf)[1])


def allow(site, user, *resource_and_operations):
    *resource, operations = resource_and_operations
    site.run("acl", "add", "--user", user, *resource, *(part for o in operations.split() for part in ("--operation", o)))
