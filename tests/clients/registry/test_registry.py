"""The built-in schema registry of one broker: stock clients, commands, the console, and topics that require ids."""

import json
import os
import re
import socket
import subprocess
import urllib.parse

import pytest
from browser import DESKTOP, LAYOUT_FAULTS, PHONE, console_tab
from commands import BOM, millrace, run, shown
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.schema_registry import header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext
from conftest import Broker, free_port
from monitoring import get, samples
from playwright.sync_api import expect
from programs import GO, JS, MODULES, SOURCES
from registries import Registry, framed, numbered, with_registry
from schemas import CLICK_JSON, SAMPLES, avro_order, client, json_click, write

VALUES = "confluent.value.schema.validation=true"
MARKUP = "<img src=x onerror=alert(1)>"


def order(*more_fields):
    return {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}, *more_fields]}


@pytest.fixture(scope="module")
def broker():
    registry, console = Registry(), free_port()
    broker = Broker(settings=registry.settings | {"admin.listen": f"127.0.0.1:{console}", "num.partitions": 1}).start()
    broker.registry, broker.console = registry, console
    yield broker
    assert broker.stop() == 0, broker.log_text()
    broker.cleanup()


def first_record(broker, topic):
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": topic})
    consumer.assign([TopicPartition(topic, 0, 0)])
    record = consumer.poll(30)
    consumer.close()
    return record.value(), SerializationContext(topic, MessageField.VALUE, record.headers())


def errors_of(broker, topic, records, **conf):
    """Writes the records in one batch. Returns the error code of each."""
    producer, errors = Producer({"bootstrap.servers": broker.bootstrap, "linger.ms": 10_000, "log_level": 0, **conf}), []
    producer.list_topics(topic, timeout=30)
    for record in records:
        producer.produce(topic, **{"partition": 0, **record}, on_delivery=lambda error, _: errors.append(error and error.code()))
    assert producer.flush(30) == 0
    return errors


# The console parses a schema at a low priority, and its first page waits 1.5 s for that.
@pytest.mark.alone
@pytest.mark.parametrize("place", ["value", "header"])
def test_consume_and_the_console_find_the_schemas_of_pythons_serializers(broker, place):
    conf = {"schema.id.serializer": header_schema_id_serializer} if place == "header" else {}
    for sample, kind, name, text in SAMPLES:
        topic = f"{kind}-in-{place}"
        run(broker, "topic", "create", topic, "--config", VALUES)
        write(broker, topic, [sample(client(broker.registry.url), topic, **conf)])
        assert run(broker, "consume", topic, "--decode") == text + "\n"
        decoded = json.loads(get(broker.console, f"/console/browse?topic={topic}")[1])["records"][0]["value_decoded"]
        assert (decoded.get("type"), decoded.get("text")) == (name, text), decoded
    # New clients have nothing in their caches.
    assert AvroDeserializer(client(broker.registry.url))(*first_record(broker, f"avro-in-{place}"))["id"] == 2**53 + 1
    clicks = JSONDeserializer(None, schema_registry_client=client(broker.registry.url))
    assert clicks(*first_record(broker, f"json-in-{place}")) == json.loads(CLICK_JSON)
    found = json.loads(get(broker.console, f"/console/search?topic=protobuf-in-{place}&text=%22city%22")[1])
    assert len(found["records"]) == 1, found


@pytest.mark.skipif(not JS, reason="needs node and npm")
def test_kafkajs_registers_encodes_and_decodes_all_formats(broker):
    command = ["node", SOURCES / "js" / "kafkajs-registry.js", broker.registry.url]
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=90, env=os.environ | {"NODE_PATH": str(MODULES)})
    assert (done.returncode, done.stdout) == (0, "all read\n"), done.stderr


@pytest.mark.soak(only=True)
@pytest.mark.skipif(not GO, reason="needs go")
def test_gos_serializers_register_encode_and_decode_all_formats(broker):
    done = subprocess.run([f"{GO}/confluent-serializers", broker.registry.url], check=False, capture_output=True, text=True, timeout=90)
    assert (done.returncode, done.stdout) == (0, "all read\n"), done.stderr


def test_the_commands_register_check_show_and_compare(broker, tmp_path):
    first, second, wrong = (tmp_path / name for name in ["first.avsc", "second.json", "wrong.avsc"])
    first.write_bytes(BOM + json.dumps(order(), indent=2).replace("\n", "\r\n").encode())
    second.write_bytes(json.dumps(order({"name": "note", "type": "string", "default": "", "doc": "\x1b[2J"})).encode("utf-16"))
    wrong.write_text(json.dumps(order({"name": "total", "type": "int"})))
    subject = "shop/orders value"
    assert "compared with nothing" in run(broker, "schema", "check", subject, first)
    added = shown(broker, "schema", "register", subject, first)
    assert added == {"subject": subject, "version": 1, "id": added["id"], "format": "AVRO"}
    assert run(broker, "schema", "check", subject, second) == "compatible\n"
    verdict, _ = millrace("schema", "check", subject, wrong, "-b", broker.bootstrap, code=3)
    assert verdict.startswith(b"not compatible\n") and b"total" in verdict
    assert "total" in run(broker, "schema", "register", subject, wrong, code=1)
    assert "is version 2 of" in run(broker, "schema", "register", subject, second)

    assert [version["version"] for version in shown(broker, "schema", "list", subject)] == [1, 2]
    assert [row["version"] for row in shown(broker, "schema", "list") if row["subject"] == subject] == [2]
    text = run(broker, "schema", "show", subject, 1)
    assert json.loads(text) == order() and text == run(broker, "schema", "show", "--id", added["id"])
    assert shown(broker, "schema", "register", subject, "-", "--format", "avro", input=text) == added
    compared = run(broker, "schema", "compare", subject).splitlines()
    assert [line[:20] for line in compared[2:] if line.startswith(("+", "-"))] == ['+    {"name": "note"']
    assert compared[-2:] == ["version 2 can read data of version 1", "version 1 can read data of version 2"]

    money, price = tmp_path / "money.proto", tmp_path / "price.proto"
    money.write_text('syntax = "proto3"; message Money { int64 cents = 1; }')
    price.write_text('syntax = "proto3"; import "money.proto"; message Price { Money net = 1; }')
    run(broker, "schema", "register", "cents", money)
    assert "money.proto" in run(broker, "schema", "register", "price", price, code=1)
    assert shown(broker, "schema", "register", "price", price, "--reference", "money.proto=cents")["format"] == "PROTOBUF"
    assert "--format" in run(broker, "schema", "register", subject, "-", input=text, code=1)
    assert "is empty" in run(broker, "schema", "register", subject, "-", "--format", "avro", input="\n", code=1)
    assert "not found" in run(broker, "schema", "show", "missing", code=1)


UNIT = {"type": "enum", "name": "Unit", "symbols": ["KG"]}


@pytest.mark.parametrize(("text", "kind"), [
    (json.dumps(UNIT), "AVRO"),
    (json.dumps(["null", UNIT]), "AVRO"),
    (json.dumps({"type": "array", "items": UNIT}), "AVRO"),
    ('"string"', "AVRO"),
    ('// A comment, which Avro allows.\n{"type": "map", "values": "long"}', "AVRO"),
    (json.dumps({"type": "array", "items": [{"type": "string"}]}), "JSON"),
    (json.dumps({"type": "string"}), "JSON"),
])
def test_a_json_file_is_registered_in_the_format_that_it_has(broker, tmp_path, text, kind):
    file = tmp_path / "schema.json"
    file.write_text(text)
    assert shown(broker, "schema", "register", str(tmp_path), file)["format"] == kind


def test_the_registry_names_its_cluster_and_version(broker):
    cluster_id = Producer({"bootstrap.servers": broker.bootstrap}).list_topics(timeout=30).cluster_id
    assert broker.registry.get("/v1/metadata/id")["scope"]["clusters"]["kafka-cluster"] == cluster_id
    assert broker.registry.get("/v1/metadata/version")["version"].encode() in millrace("--version")[0].split()
    assert broker.registry.refusal("GET", "/v1/metadata/other")[0] == 404


def test_the_console_shows_versions_and_their_changes_as_text(broker):
    subject = urllib.parse.quote(MARKUP)
    broker.registry.register(subject, {"schema": json.dumps(order({"name": "gone", "type": "int"}))})
    broker.registry.register(subject, {"schema": json.dumps(order({"name": "note", "type": "string", "default": MARKUP}))})
    with console_tab(broker.console) as tab:
        page = tab.open("#/schemas?filter=img")
        page.get_by_role("link", name=MARKUP).click()
        expect(page.locator("h1")).to_have_text(MARKUP)
        expect(page.locator(".schema ins")).to_have_text(re.compile(re.escape(MARKUP)))
        expect(page.locator(".schema del")).to_have_text(re.compile("gone"))
        expect(page.locator("#page .notice.warning")).to_contain_text("Version 1 cannot read data of version 2.")
        for viewport in [PHONE, DESKTOP]:
            page.set_viewport_size(viewport)
            for scheme in ["dark", "light"]:
                page.emulate_media(color_scheme=scheme)
                assert page.evaluate(LAYOUT_FAULTS) == [], (viewport, scheme)
        page.get_by_label("Show").select_option("1")
        expect(page.locator(".schema ins")).to_have_count(0)
        expect(page.locator(".schema")).to_contain_text("gone")
    metrics = samples(broker.console)
    assert metrics["millrace_registry_versions",] >= 2 and metrics["millrace_registry_current",] == 1


@pytest.mark.parametrize("codec", ["none", "lz4"])
def test_a_topic_takes_only_the_ids_of_its_subjects(broker, codec):
    topic, conf = f"checked-{codec}", {"compression.type": codec}
    run(broker, "topic", "create", topic, "--config", VALUES)
    own = broker.registry.register(f"{topic}-value", numbered(topic))
    of_key = broker.registry.register(f"{topic}-key", numbered(f"key of {topic}"))
    # The long value is cut into several pieces as it is decompressed.
    good = [{"value": framed(own) + bytes(600_000)}, {"value": None, "key": "plain"}, {"value": framed(own)}]
    assert errors_of(broker, topic, good, **conf) == [None] * 3
    # librdkafka tells these apart only if a batch has several invalid records.
    invalid, beside = KafkaError.INVALID_RECORD, KafkaError._INVALID_DIFFERENT_RECORD
    for bad in [{"value": framed(of_key)}, {"value": framed(99_999)}, {"value": "plain"}, {"value": b""},
                {"value": framed(own), "headers": {"__value_schema_id": framed(of_key)}}]:
        assert errors_of(broker, topic, [bad, *good, bad], **conf) == [invalid, *[beside] * 3, invalid], bad

    run(broker, "config", "set", "topic", topic, "confluent.key.schema.validation=true")
    assert errors_of(broker, topic, [{"key": "plain"}, {"key": framed(of_key)}, {"value": "plain"}], **conf) == [invalid, beside, invalid]
    assert errors_of(broker, topic, [{"key": framed(of_key), "value": framed(own)}], **conf) == [None]
    broker.registry.ok("DELETE", f"/subjects/{topic}-value")
    assert errors_of(broker, topic, [{"value": framed(own)}], **conf) == [None]
    broker.registry.ok("DELETE", f"/subjects/{topic}-value?permanent=true")
    assert errors_of(broker, topic, [{"value": framed(own)}], **conf) == [invalid]
    assert len(run(broker, "consume", topic, "--format", r"%o\n").split()) == 5


def test_clients_cannot_change_the_registrys_topic(broker):
    broker.registry.register("guarded", numbered(0))
    assert errors_of(broker, "_schemas", [{"key": "k", "value": "v"}]) == [KafkaError.POLICY_VIOLATION]
    for command in [["delete", "_schemas"], ["add-partitions", "_schemas", "--partitions", 2]]:
        assert "registry.managed=false" in run(broker, "topic", *command, code=1)
    for setting, cause in [("cleanup.policy=delete", "would lose schemas"), ("durability=memory", "always has durability=flushed")]:
        assert cause in run(broker, "config", "set", "topic", "_schemas", setting, code=1)
    assert "only for the topic _schemas" in run(broker, "topic", "create", "other", "--config", "registry.managed=true", code=1)
    assert '{"keytype":"SCHEMA","subject":"guarded","version":1,"magic":1}\n' in run(broker, "consume", "_schemas", "--format", r"%k\n")


def test_bad_requests_are_refused_and_others_are_served(broker):
    registry = broker.registry
    assert registry.rejection("huge", {"schema": "x" * (4 << 20)})[0] == 42209
    # The schema is within its limit, and its record is not, because that escapes each quote again.
    assert registry.rejection("huge", {"schemaType": "JSON", "schema": json.dumps({"title": '"' * 400_000})})[0] == 42209
    assert registry.rejection("deep", {"schema": "[" * 100_000})[0] == 42201
    assert registry.request("POST", "/subjects/page/versions", numbered(0), {"Origin": "https://example.com"})[0] == 403
    assert not {"huge", "deep", "page"} & set(registry.get("/subjects"))
    with socket.create_connection(("127.0.0.1", registry.port), timeout=30) as stalled:
        stalled.sendall(b"POST /subjects/s/versions HTTP/1.1\r\nContent-Length: 100000\r\n\r\n{")
        large = registry.register("large", {"schemaType": "JSON", "schema": json.dumps({"title": "x" * 1_000_000})})
        assert len(registry.get(f"/schemas/ids/{large}/schema")["title"]) == 1_000_000


def test_without_the_setting_there_is_no_registry(make_broker):
    broker = with_registry(make_broker)
    assert broker.registry.get("/subjects") == [] and shown(broker, "topic", "list") == []
    run(broker, "topic", "create", "orders", "--config", VALUES)
    record = avro_order(client(broker.registry.url), "orders")
    write(broker, "orders", [record])
    broker.kill()
    del broker.settings["registry.listen"]
    broker.start()
    assert "set registry.listen" in run(broker, "schema", "list", code=1)
    assert "set registry.listen" in run(broker, "topic", "create", "other", "--config", VALUES, code=1)
    assert errors_of(broker, "orders", [record]) == [KafkaError.POLICY_VIOLATION]
    assert millrace("consume", "orders", "--decode", "-b", broker.bootstrap) == (record["value"] + b"\n", "")


def test_a_client_that_asks_for_the_registrys_topic_does_not_create_it(make_broker):
    broker = with_registry(make_broker)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "allow.auto.create.topics": True})
    assert producer.list_topics("_schemas", timeout=30).topics["_schemas"].error.code() == KafkaError.UNKNOWN_TOPIC_OR_PART
    assert producer.list_topics("orders", timeout=30).topics["orders"].error is None
    assert broker.registry.register("first", numbered(0)) == 1


def test_the_topic_of_another_registry_is_served_and_left_unchanged_until_it_is_handed_over(make_broker):
    broker = with_registry(make_broker)
    registry = broker.registry
    run(broker, "topic", "create", "_schemas", "--partitions", 1, "--config", "max.message.bytes=4000000")

    def foreign(number, text):
        key = {"keytype": "SCHEMA", "subject": "old", "version": number, "magic": 1}
        value = {"subject": "old", "version": number, "id": 40 + number, "schema": json.dumps(text), "deleted": False}
        return {"key": json.dumps(key, separators=(",", ":")), "value": json.dumps(value)}

    # No call between nodes can carry the second batch whole.
    assert errors_of(broker, "_schemas", [foreign(1, "int"), {"value": "no key"}], **{"compression.type": "gzip"}) == [None] * 2
    long = foreign(2, {"type": "long", "doc": "x" * 2_500_000})
    assert errors_of(broker, "_schemas", [long], **{"message.max.bytes": 4_000_000}) == [None]
    assert registry.get("/schemas/ids/41/schema") == "int" and len(registry.get("/schemas/ids/42/schema")["doc"]) == 2_500_000
    code, message = registry.rejection("new", numbered(1))
    assert code == 42205 and len(run(broker, "consume", "_schemas", "--format", r"%o\n").split()) == 3

    run(broker, *re.search("`millrace (.*)`", message)[1].split())
    assert registry.register("new", numbered(1)) == 43
    write(broker, "clicks", [json_click(client(registry.url), "clicks")])

    run(broker, "config", "set", "topic", "_schemas", "registry.managed=false")
    run(broker, "topic", "delete", "_schemas")
    assert registry.get("/subjects") == [] and registry.refusal("GET", "/schemas/ids/41")[0] == 40403
    assert registry.register("new", numbered(2)) == 1
