"""A broker or cluster with a store, as the tests of backups and restores use it."""

import json
import shutil

import compacted
from commands import millrace, start
from share_offsets import SETTINGS, Offsets
from tiering import LATEST, REMOTE_ONLY, Topic, split
from transaction_requests import visible, wait

SMALL = {**SETTINGS, "memory": "256MiB", "journal.bytes": 8 << 20, "transaction.state.log.num.partitions": 2,
         "auto.create.topics.enable": "false"}
COMPACT = {"cleanup.policy": "compact", **compacted.WHOLE_LOG}


class Site(Offsets):
    """A broker or cluster with a store: its commands, and raw requests."""

    def __init__(self, served, store, options=(), login=None):
        super().__init__(served.bootstrap, login)
        self.served, self.store, self.options = served, store, options
        self.id = self.shown("cluster", "status")["cluster_id"]

    def run(self, *arguments, **more):
        out, error = millrace(*arguments, "--bootstrap", self.served.bootstrap, *self.options, **more)
        return out.decode(), error

    def start(self, *arguments):
        return start(self.served, *arguments)

    def shown(self, *arguments, **more):
        return json.loads(self.run(*arguments, "--output", "json", **more)[0])

    def restore(self, *options):
        return self.shown("cluster", "restore", "--from", self.store.url, *options)

    def refusal(self, *options, url=None):
        return self.run("cluster", "restore", "--from", url or self.store.url, *options, code=1)[1]

    def take_over(self):
        """Once the other clusters have been quiet for long enough."""
        def outcome():
            process = start(self.served, "cluster", "restore", "--from", self.store.url, "--take-over")
            _, error = process.communicate(timeout=60)
            return [error] if "may still use the store" not in error else None

        return wait("the other clusters count as stopped", outcome)[0]

    def topics(self):
        return sorted(topic["name"] for topic in self.shown("topic", "list") if not topic["name"].startswith("__"))

    def leader_epoch(self, topic):
        self.topic_id(topic)
        return self.response.Topics[0].Partitions[0].LeaderEpoch

    def backups(self):
        """Of the metadata, oldest first."""
        return self.store.files(f"{self.id}/metadata/{'[0-9]' * 12}-{'[0-9]' * 13}")

    def wait_for_backup(self):
        """Until both backups that are kept have all that was done so far."""
        for _ in range(3):
            known = self.backups()
            wait("there is another backup", lambda known=known: set(self.backups()) - set(known))

    def wait_for_offsets(self, text, folder="groups"):
        """Until a backup of offsets has this text."""
        def has_it(path):
            try:
                return text.encode() in path.read_bytes()
            except FileNotFoundError:
                return False

        names = f"{self.id}/{folder}/*/{'[0-9]' * 12}-{'[0-9]' * 13}"
        wait(f"{text} is backed up", lambda: any(map(has_it, self.store.files(names))))

    def lose(self):
        self.wait_for_backup()
        self.close()
        nodes = getattr(self.served, "nodes", [self.served])
        for node in nodes:
            node.kill()
        for node in nodes:
            shutil.rmtree(getattr(node, "data_dir", None) or node.folder)

    def tiered(self, name, objects=2, config=REMOTE_ONLY):
        topic = Topic.create(self.served, config, name=name)
        topic.add_objects(objects)
        return topic


def ends(report):
    return {topic["name"]: [p["end_offset"] for p in topic["partitions"]] for topic in report["topics"]}


def has_all(text, *words):
    return all(word in text for word in words)


def has_note(report, *words):
    return any(has_all(note, *words) for note in report["notes"])


def visible_values(topic, partition):
    """What a consumer with `read_committed` gets."""
    values, offset, end = [], 0, topic.offset(LATEST, partition)
    while offset < end:
        told = topic.fetched(offset, partition, committed=True)
        values += visible(told)
        offset = split(told.records)[-1].last_offset + 1
    return values
