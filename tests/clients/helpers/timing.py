"""Time limits that mean the same on slow and on busy machines."""

import statistics
import time

# What `work` takes on an idle machine at full speed.
WORK_SECONDS = 0.02


def work():
    began, total = time.monotonic(), 0
    for number in range(280_000):
        total += number
    return time.monotonic() - began


def slowness():
    """How many times as long this machine takes now as an idle one at full speed, at least 1."""
    return max(1.0, statistics.median(work() for _ in range(5)) / WORK_SECONDS)


def limit(seconds):
    """The time for something that an idle machine at full speed does in `seconds`."""
    return seconds * slowness()


def is_within(took, seconds):
    """As `took < limit(seconds)`. Looks at the machine only if that matters: a look takes 0.1 s."""
    return took < seconds or took < limit(seconds)


def wait(what, holds, timeout=30):
    until = time.monotonic() + timeout
    while not holds():
        assert time.monotonic() < until, what
        time.sleep(0.05)
