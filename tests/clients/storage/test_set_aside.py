"""Entries that are set aside, compared with their partitions. test_bad_disk.py has the faults that make entries."""

import contextlib
import json
import pathlib

import pytest
import transaction_requests
from browser import DESKTOP, LAYOUT_FAULTS, PHONE, console_tab, needs_chromium
from commands import millrace, run
from conftest import free_port
from logins import AUTHORIZER
from monitoring import get
from playwright.sync_api import expect
from record_batches import plain_batch, zigzag
from transaction_requests import OK, Client, Writer, wait


def batch(*fields, **more):
    """A batch of an earlier leader epoch than any in the log."""
    built = transaction_requests.batch(*fields, **more)
    return built[:12] + (-1).to_bytes(4, "big", signed=True) + built[16:]


@pytest.fixture
def broker(make_broker):
    return make_broker()


@pytest.fixture
def client(broker):
    with contextlib.closing(Client(broker.bootstrap)) as client:
        client.create(1, name="t")
        yield client


def add_entry(broker, content, topic="t", first=0, length=None, form="log"):
    folder = pathlib.Path(broker.data_dir)
    epoch = len(list(folder.glob("set-aside/*/*")))
    path = f"set-aside/{topic}/{first:020}.{first + 1}.0.{epoch}.{length or len(content)}.{7:032}.{form}"
    (folder / path).parent.mkdir(parents=True, exist_ok=True)
    (folder / path).write_bytes(content)
    return path


def set_aside(broker, *arguments, code=0):
    return millrace("set-aside", *arguments, "--bootstrap", broker.bootstrap, code=code)


def paths(broker, *arguments):
    return {entry["path"] for entry in json.loads(set_aside(broker, *arguments, "--output", "json")[0])}


def test_only_entries_that_are_whole_in_the_partition_again_are_dismissed(broker, client):
    first = batch(["a"], 7, 0, 0)
    second = batch(["b"], 7, 0, 1)
    plain = batch(["c"])
    # The second retry is several fetches after the first.
    for records in (first, plain, *[batch(["x" * 900_000])] * 10, second):
        assert client.produce("t", 0, records) == OK
    retried = add_entry(broker, first + second)
    partly = add_entry(broker, first + batch(["lost"], 8, 0, 0) + second)
    damaged = add_entry(broker, first + second[:-1] + b"?")
    cut = add_entry(broker, first, length=len(first + second))
    others = [plain, batch(["other"], 7, 0, 0), batch(["a"], 8, 0, 0), batch(["a"], 7, 1, 0), batch(["a"], 7, 0, 2)]
    assert client.fetch("t", 0) == OK
    original = add_entry(broker, bytes(client.response.responses[0].partitions[0].records)[:len(first)])
    kept = {partly, damaged, cut, original, *(add_entry(broker, records) for records in others)}
    kept |= {add_entry(broker, first, **place) for place in ({"topic": "deleted"}, {"first": 99}, {"form": "txt"})}

    assert paths(broker, "dismiss", "0", partly, "--retried") == set()
    assert paths(broker, "dismiss", "0", "--retried") == {retried}
    assert paths(broker, "list") == kept
    assert str(set_aside(broker, "dismiss", "0", "--retried")[1]).count("kept offsets") == len(kept)
    assert json.loads(set_aside(broker, "show", "0", partly, "--missing")[0])["value"] == "lost"
    assert "is damaged" in str(set_aside(broker, "show", "0", damaged, "--missing", code=1)[1])
    assert "only a complete" in str(set_aside(broker, "show", "0", cut, "--missing", code=1)[1])


def test_a_batch_that_is_too_large_to_print_is_not_called_damaged(broker):
    def block(kind, size, content, is_last=False):
        """Of a Zstandard frame (RFC 8878): kind 0 has its bytes, and kind 1 one byte that is repeated."""
        return (size << 3 | kind << 1 | is_last).to_bytes(3, "little") + content

    value_bytes = 1 << 30
    fields = b"\0\0\0" + zigzag(-1) + zigzag(value_bytes)
    start = zigzag(len(fields) + value_bytes + 1) + fields
    value = block(1, 1 << 17, b"x") * (value_bytes >> 17)
    frame = b"\x28\xb5\x2f\xfd\x00\x38" + block(0, len(start), start) + value + block(0, 1, b"\0", is_last=True)
    said = set_aside(broker, "show", "0", add_entry(broker, plain_batch(frame, attributes=4)), code=1)[1]
    assert "offset 0 has more than 1.00 GiB after decompression" in said and "damaged" not in said


def test_records_of_transactions_never_count_as_retried(broker, client):
    writer = Writer(client, 2, "payments").started()
    records = batch(["a"], writer.id, writer.epoch, 0, transactional=True)
    assert client.produce("t", 0, records, "payments", version=12) == OK
    add_entry(broker, records)
    assert paths(broker, "dismiss", "0", "--retried") == set()


@pytest.mark.parametrize("resource, visible", [(["--topic", "secret"], ["t"]), (["--cluster"], [])])
def test_the_console_lists_the_entries_that_its_viewer_may_see(make_broker, resource, visible):
    port = free_port()
    broker = make_broker(settings={
        "admin.listen": f"127.0.0.1:{port}", "authorizer.class.name": AUTHORIZER, "allow.everyone.if.no.acl.found": "true"})
    for topic in ("secret", "t"):
        add_entry(broker, b"records", topic)

    def entries():
        return sorted(json.loads(get(port, "/console/overview")[1])["set_aside"], key=lambda entry: entry["path"])

    assert entries() == json.loads(set_aside(broker, "list", "--output", "json")[0]) != []
    run(broker, "acl", "add", "--user", "other", "--operation", "describe", *resource)
    wait("the entries are hidden", lambda: [entry["topic"] for entry in entries()] == visible)


@needs_chromium
def test_the_overview_shows_the_entries(make_broker):
    port = free_port()
    path = add_entry(make_broker(settings={"admin.listen": f"127.0.0.1:{port}"}), b"records", "<b>orders", first=20)
    with console_tab(port) as tab:
        page = tab.open("#/")
        expect(tab.column("Offsets")).to_have_text("20-21")
        expect(tab.column("Entry")).to_have_text(path)
        for viewport in (PHONE, DESKTOP):
            page.set_viewport_size(viewport)
            assert page.evaluate(LAYOUT_FAULTS) == []
