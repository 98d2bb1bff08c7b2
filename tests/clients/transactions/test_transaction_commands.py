"""What users and operators see of transactions: `consume`, `txn`, the console and metrics."""

import pytest
from clients import FEW_COORDINATORS, transactional
from commands import millrace, run, shown
from confluent_kafka import KafkaException
from conftest import free_port
from monitoring import records, samples
from timing import wait

COMMITTED = ["--isolation", "read_committed"]


def write(producer, *values):
    producer.begin_transaction()
    for value in values:
        producer.produce("t", value, partition=0)
    assert producer.flush(30) == 0


@pytest.fixture
def story(make_broker):
    """Offsets: 0 and 1 aborted, 2 its marker, 3 committed, 4 its marker, 5 open, 6 plain."""
    port = free_port()
    broker = make_broker(settings={**FEW_COORDINATORS, "admin.listen": f"127.0.0.1:{port}"})
    run(broker, "topic", "create", "t", "--partitions", 1)
    producer = transactional(broker, "shop", **{"compression.type": "zstd"})
    write(producer, "aborted", "aborted")
    producer.abort_transaction(30)
    write(producer, "committed")
    producer.commit_transaction(30)
    write(producer, "open")
    run(broker, "produce", "t", input="plain\n")
    return broker, port, producer


def test_read_committed_shows_only_what_is_committed(story):
    broker, port, producer = story

    def consumed(*options):
        return millrace("consume", "t", *options, "--bootstrap", broker.bootstrap)[0].decode().split()

    def browsed(query):
        found = records(port, f"topic=t&partition=0&offset=0{query}")
        return [record["value"] for record in found["records"]], found["next"], found["last_stable_offset"]

    everything = ["aborted", "aborted", "committed", "open", "plain"]
    assert consumed("--isolation", "read_uncommitted") == everything and browsed("") == (everything, 7, 5)
    assert consumed(*COMMITTED) == consumed(*COMMITTED, "--from", 1) == consumed(*COMMITTED, "--group", "g") == ["committed"]
    printed, told = millrace("consume", "t", "--bootstrap", broker.bootstrap)
    assert printed == b"committed\n" and "t-0 has an open transaction at offset 5" in told
    assert consumed(*COMMITTED, "--from", 6) == []
    assert browsed("&isolation=read_committed") == (["committed"], 5, 5)
    producer.commit_transaction(30)
    wait("the marker is written", lambda: browsed("")[2] == 8)
    assert run(broker, "consume", "t", "--group", "g").split() == ["open", "plain"]
    assert shown(broker, "group", "describe", "g")["partitions"][0]["lag"] == 0, "the last marker is passed"


def test_an_open_transaction_is_shown_and_aborted_by_fencing(story):
    broker, port, producer = story
    found = samples(port)
    assert found["millrace_transactions", ("state", "Ongoing")] == 1
    assert (found["millrace_transaction_commits_total",], found["millrace_transaction_aborts_total",]) == (1, 1)
    assert found["millrace_last_stable_offset_lag",] == 2 and 0 < found["millrace_oldest_open_transaction_age_seconds",] < 300
    described = shown(broker, "txn", "describe", "shop")
    assert (described["timeout_ms"], described["partitions"]) == (300_000, [{"topic": "t", "partition": 0}])
    assert shown(broker, "txn", "list") == [{"transactional_id": "shop", "state": "Ongoing", "producer_id": described["producer_id"]}]
    assert "transactional id shop: Ongoing" in run(broker, "txn", "describe", "shop")
    assert shown(broker, "txn", "list", "--state", "Empty") == shown(broker, "txn", "list", "--hanging") == []
    assert "does not hang" in run(broker, "txn", "abort", "--partition", "t-0", "--start-offset", 5, code=1)
    assert "no open transaction" in run(broker, "txn", "abort", "--partition", "t-0", "--start-offset", 3, code=1)
    assert "no transactional id other" in run(broker, "txn", "abort", "other", code=1)

    assert "is fenced" in run(broker, "txn", "abort", "shop")
    assert run(broker, "consume", "t", *COMMITTED).split() == ["committed", "plain"]
    with pytest.raises(KafkaException, match="FENCED"):
        producer.commit_transaction(30)
    assert "no transaction to abort" in run(broker, "txn", "abort", "shop", code=1)
    found = samples(port)
    assert found["millrace_last_stable_offset_lag",] == found["millrace_oldest_open_transaction_age_seconds",] == 0


def test_a_hanging_transaction_is_found_and_aborted(story):
    broker, _, _ = story
    # The coordinator loses its log, and with it the open transaction.
    run(broker, "topic", "delete", "__transaction_state")
    hanging = shown(broker, "txn", "list", "--hanging")
    assert [(found["topic"], found["partition"], found["start_offset"]) for found in hanging] == [("t", 0, 5)]
    assert "t-0" in run(broker, "txn", "list", "--hanging", "--topic", "t")
    assert "is aborted" in run(broker, "txn", "abort", "--partition", "t-0", "--start-offset", 5)
    assert run(broker, "consume", "t", *COMMITTED).split() == ["committed", "plain"]
    assert shown(broker, "txn", "list", "--hanging") == []
