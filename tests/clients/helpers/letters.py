"""Share groups with dead-letter topics, request by request."""

from group_requests import APIS
from kafka.record import MemoryRecords
from share_offsets import Offsets, Worker
from share_requests import REJECT
from transaction_requests import OK, unique, wait

TOPIC, GROUP = 2, 32
ACCEPTS = "errors.deadletterqueue.group.enable"


class Letters(Offsets):
    def configure(self, kind, name, settings):
        configs = [{"Name": name, "Value": str(value)} for name, value in settings.items()]
        resources = [{"ResourceType": kind, "ResourceName": name, "Configs": configs}]
        (told,) = self.ask_any(APIS["IncrementalAlterConfigs"], 1, Resources=resources).Responses
        assert told.ErrorCode == 0, told

    def receiving(self, settings=None, **options):
        topic = self.create(name=unique("dlq.jobs"), **options)
        self.configure(TOPIC, topic, {ACCEPTS: "true", **(settings or {})})
        return topic

    def worker(self, topic, letters, copies=True, partition=0):
        group = unique("group")
        self.configure(GROUP, group, {
            "errors.deadletterqueue.topic.name": letters, "errors.deadletterqueue.copy.record.enable": str(copies).lower(),
            "share.delivery.count.limit": 2,
        })
        assert set(self.alter(group, {(topic, index): 0 for index in range(partition + 1)}).values()) == {OK}
        return Worker(self, group, topic, partition)

    def wait_until_done(self, worker):
        wait("all records are finished", lambda: self.offsets(worker.group)[worker.topic, worker.partition][1] == 0)

    def letters(self, topic, partition=0):
        """The records, each with its headers in a dictionary, and the batches."""
        assert self.fetch(topic, partition) == OK
        stored = MemoryRecords(bytes(self.response.responses[0].partitions[0].records or b""))
        batches = list(iter(stored.next_batch, None))
        named = [(r.key, r.value, {n.removeprefix("__dlq.errors."): v.decode() for n, v in r.headers}) for b in batches for r in b]
        return named, batches


def reject_all(worker, count):
    while count:
        offsets = worker.offsets()
        worker.settle(dict.fromkeys(offsets, REJECT))
        count -= len(offsets)
    worker.queue.client.wait_until_done(worker)
