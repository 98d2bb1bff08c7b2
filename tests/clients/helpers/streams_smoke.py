"""Kafka Streams' own smoke test, with exactly-once processing (java/streams)."""

from faults import Program
from kafka_tools import JAVA_OPTIONS, LIB

TOPICS = [
    "data", "echo", "max", "min", "min-suppressed", "min-raw", "dif", "sum", "sws-raw", "sws-suppressed", "cnt", "avg",
    "tagg", "fk",
]
PARTITIONS = 3
GROUP = "SmokeTest"


def java(cluster):
    return [*JAVA_OPTIONS, f"-Djava.io.tmpdir={cluster.dir}", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
            "-cp", f"{LIB}/streams/*:{LIB}/streams"]


def start_processors(cluster, count, bootstrap, name="streams"):
    """Programs of `cluster` that process the topics at `bootstrap`. Each start has a new folder, so it
    restores its stores from their compacted changelogs."""
    settings = cluster.dir / f"{name}.properties"
    settings.write_text(f"""bootstrap.servers={bootstrap}
processing.guarantee=exactly_once_v2
replication.factor={len(cluster.nodes)}
commit.interval.ms=500
consumer.session.timeout.ms=6000
consumer.heartbeat.interval.ms=1000
""")
    command = [*java(cluster), "org.apache.kafka.streams.tests.StreamsSmokeTest", settings, "process"]
    processors = [Program(cluster, f"{name}-{n}", *command) for n in range(count)]
    for processor in processors:
        processor.wait("its start", lambda processor=processor: "CLIENT-STARTED" in processor.printed())
    return processors


def start_driver(cluster, *arguments):
    """The arguments are those of SmokeDriver.java."""
    return Program(cluster, "driver", *java(cluster), "SmokeDriver", *arguments)


def processed(client):
    """The number of input records that Streams has committed."""
    return sum(max(client.group_offset(GROUP, "data", p, stable=False), 0) for p in range(PARTITIONS))


def check(driver, processors):
    """Lets the driver verify all results."""
    verdict = driver.finish(300)
    assert "ALL-RECORDS-DELIVERED" in verdict and "\nSUCCESS" in verdict and "PROCESSED-MORE" not in verdict, verdict[-3000:]
    for processor in processors:
        assert "CLIENT-EXCEPTION" not in processor.printed(), processor.context()
