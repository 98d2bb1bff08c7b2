"""How long other clients wait while a test keeps the broker busy."""

import threading
import time

from confluent_kafka import Producer


class Probe:
    """Produces a record every 10 ms or so, and measures the slowest."""

    def __init__(self, served):
        """`served` is a broker or a cluster."""
        self.producer = Producer({"bootstrap.servers": served.bootstrap, "acks": "all", "linger.ms": 0})
        self.stop, self.count, self.longest, self.errors = threading.Event(), 0, 0.0, []
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.one()
        self.longest = 0.0
        self.thread.start()

    def one(self):
        began = time.monotonic()
        self.producer.produce("probe", b"x", on_delivery=lambda error, _: error and self.errors.append(error))
        if self.producer.flush(60):
            self.errors.append("no answer within a minute")
        self.longest = max(self.longest, time.monotonic() - began)
        self.count += 1

    def run(self):
        while not self.stop.wait(0.01):
            self.one()

    def finish(self):
        self.stop.set()
        self.thread.join(60)
        assert not self.errors, self.errors
        return self.longest
