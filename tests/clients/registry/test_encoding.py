"""`millrace produce --encode`: JSON that Confluent's deserializers read, in topics that require schemas."""

import json

import pytest
from commands import completed, millrace, run
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.schema_registry import header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext
from registries import with_registry
from schemas import AVRO_JSON, CLICK, SAMPLES, Registry, avro_order, client, leg_class, write

KEY = {"type": "record", "name": "Key", "fields": [{"name": "id", "type": ["int", "long"]}]}
# For each format: a field, a new value, and a value that it does not take.
FIELDS = {"avro": ("id", 7, "seven"), "protobuf": ("delay", 7, 2**31), "json": ("user", 7, "seven")}
each_format = pytest.mark.parametrize(("sample", "topic", "name", "text"), SAMPLES, ids=[sample[1] for sample in SAMPLES])


@pytest.fixture
def broker(make_broker):
    return with_registry(make_broker)


def validated(broker, topic, sample, **conf):
    """Creates a topic that requires schemas, with one record of a serializer."""
    run(broker, "topic", "create", topic, "--partitions", 1, "--config", "confluent.value.schema.validation=true")
    write(broker, topic, [sample(client(broker.registry.url), topic, **conf)])


def stored(broker, topic, count):
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "unused"})
    consumer.assign([TopicPartition(topic, 0, 0)])
    messages = consumer.consume(count, 30)
    end = consumer.get_watermark_offsets(TopicPartition(topic, 0), 30)[1]
    consumer.close()
    assert len(messages) == end == count
    return messages


def deserialized(broker, topic, count):
    registry = client(broker.registry.url)
    deserializer = {"avro": lambda: AvroDeserializer(registry), "protobuf": lambda: ProtobufDeserializer(leg_class()),
                    "json": lambda: JSONDeserializer(json.dumps(CLICK), schema_registry_client=registry)}[topic]()
    return [deserializer(message.value(), SerializationContext(topic, MessageField.VALUE, message.headers()))
            for message in stored(broker, topic, count)]


def printed(broker, topic):
    return [json.loads(line) for line in run(broker, "consume", topic, "--decode", "--output", "json").splitlines()]


def produce_json(broker, topic, record, *options, code=0):
    return run(broker, "produce", topic, "--input", "json", "--encode", *options, input=json.dumps(record), code=code)


@each_format
def test_a_printed_value_is_written_as_the_serializer_wrote_it(broker, sample, topic, name, text):
    validated(broker, topic, sample)
    line = run(broker, "consume", topic, "--decode")
    assert line == f"{text}\n"
    assert "line 1 is refused" in run(broker, "produce", topic, input=line, code=1)
    run(broker, "produce", topic, "--encode", "--value-type", name, input=f"\ufeff{text}\r\n\r\n")
    original, again = deserialized(broker, topic, 2)
    assert again == original
    assert len({message.value() for message in stored(broker, topic, 2)}) == 1


@each_format
@pytest.mark.parametrize("conf", [{}, {"schema.id.serializer": header_schema_id_serializer}], ids=["prefix", "header"])
def test_a_record_is_corrected_with_its_own_schema(broker, sample, topic, name, text, conf):
    validated(broker, topic, sample, **conf)
    field, right, wrong = FIELDS[topic]
    (record,) = printed(broker, topic)
    record["value_decoded"]["json"][field] = wrong
    refusal = produce_json(broker, topic, record, code=1)
    assert f"line 1 is refused: the value does not fit {name} (schema " in refusal and f": .{field} must be " in refusal

    record["value_decoded"]["json"][field] = right
    produce_json(broker, topic, record)
    original, corrected = deserialized(broker, topic, 2)
    if topic == "protobuf":
        setattr(original, field, right)
    else:
        original[field] = right
    assert corrected == original
    assert printed(broker, topic)[1]["value_decoded"] == record["value_decoded"]


def test_keys_are_encoded_and_an_unchanged_one_keeps_its_bytes(broker):
    validated(broker, "orders", avro_order)
    prefix = b"\0" + broker.registry.register("orders-key", {"schema": json.dumps(KEY)}).to_bytes(4)
    run(broker, "config", "set", "topic", "orders", "confluent.key.schema.validation=true")
    lines = f'{{"id":7}}\t{AVRO_JSON}\n{{"id":{{"long":7}}}}\tNULL\n'
    run(broker, "produce", "orders", "--encode", "--encode-key", "--key-separator", r"\t", "--null-as", "NULL", input=lines)
    _, as_int, as_long = printed(broker, "orders")
    assert as_long["key_decoded"]["json"] == {"id": 7} and as_long["value"] is None

    revived = as_long | {"value_decoded": as_int["value_decoded"]}
    assert "remove value_decoded for a tombstone" in produce_json(broker, "orders", revived, code=1)
    del revived["value"]
    produce_json(broker, "orders", revived)
    produce_json(broker, "orders", {"key_decoded": {"json": {"id": 8}}, "value": AVRO_JSON})
    first, *messages = stored(broker, "orders", 5)
    assert [message.key() for message in messages] == [prefix + key for key in [b"\0\x0e", b"\2\x0e", b"\2\x0e", b"\0\x10"]]
    assert [message.value() for message in messages] == [first.value(), None, first.value(), first.value()]
    context = SerializationContext("orders", MessageField.KEY)
    assert AvroDeserializer(client(broker.registry.url))(messages[3].key(), context) == {"id": 8}


def test_a_correction_does_not_change_the_type_of_another_number(broker):
    fields = [{"name": "id", "type": "int"}, {"name": "n", "type": ["int", "long"]}]
    broker.registry.register("t-value", {"schema": json.dumps({"type": "record", "name": "T", "fields": fields})})
    run(broker, "topic", "create", "t", "--partitions", 1)
    run(broker, "produce", "t", "--encode", input='{"id":1,"n":{"long":5}}')
    (record,) = printed(broker, "t")
    record["value_decoded"]["json"]["id"] = 2
    assert ".n fits both int and long" in produce_json(broker, "t", record, code=1)
    record["value_decoded"]["json"]["n"] = {"long": 5}
    produce_json(broker, "t", record)
    assert [message.value()[5:] for message in stored(broker, "t", 2)] == [b"\2\2\x0a", b"\4\2\x0a"]


def test_nothing_is_written_from_the_line_that_does_not_fit(broker):
    validated(broker, "orders", avro_order)
    lines = "\n".join([AVRO_JSON, AVRO_JSON.replace("-12.50", "-12.505"), AVRO_JSON])
    assert run(broker, "produce", "orders", "--encode", input=lines, code=1) == (
        "millrace: line 2 is refused: the value does not fit shop.Order (schema 2): .total.amount must be a decimal with at "
        'most 7 digits before its point and 2 after it, not "-12.505"; 1 records were acknowledged: line 1 was written, and '
        "no later line\n")
    stored(broker, "orders", 2)


def test_slips_are_named_with_their_remedies(broker, make_broker):
    validated(broker, "orders", avro_order)
    (record,) = printed(broker, "orders")
    of = record["value_decoded"]
    for decoded, expected in [
        (of | {"schema_id": 1}, "is not of the type pay.Money (schema 1) that its id has in this registry"),
        (of | {"schema_id": 99}, "the registry has no /schemas/ids/99"),
        ({"format": "rkyv", "type": "Order", "version": 2, "json": {}}, "is an rkyv archive"),
        (of["json"], "unknown field `id`"),
        ({}, "without the field json"),
        (of | {"json": of["json"] | {"id": 2**53}}, ".id is stored as 9007199254740993, which the line has rounded"),
    ]:
        assert expected in produce_json(broker, "orders", record | {"value_decoded": decoded}, code=1)
    produce_json(broker, "orders", record | {"value_decoded": of | {"schema_id": 99}}, "--value-schema", of["schema_id"])
    assert "add --encode" in run(broker, "produce", "orders", "--input", "json", input=json.dumps({"value_decoded": of}), code=1)
    _, told = millrace("produce", "orders", "--input", "json", "-b", broker.bootstrap, input=json.dumps(record).encode())
    assert "line 1 has a decoded key or value, but its stored bytes are written" in told
    assert len({message.value() for message in stored(broker, "orders", 3)}) == 1

    assert "has no subject orders-key: add it with `millrace schema register`" in run(
        broker, "produce", "orders", "--encode-key", "--key-separator", "=", code=1)
    assert "--encode-key needs --key-separator" in completed("produce", "orders", "--encode-key").stderr
    plain = make_broker()
    run(plain, "topic", "create", "orders")
    assert "name one with --schema-registry" in run(plain, "produce", "orders", "--encode", code=1)


def test_another_registry_is_asked_with_its_login(make_broker):
    broker, registry = make_broker(), Registry("writer:s3cret")
    try:
        run(broker, "topic", "create", "orders", "--partitions", 1)
        expected = avro_order(client(registry.url, registry.login), "orders")["value"]
        options = ["--encode", "--value-schema", 2, "--schema-registry"]
        assert "401" in run(broker, "produce", "orders", *options, registry.url, input=AVRO_JSON, code=1)
        registry.gets.clear()
        run(broker, "produce", "orders", *options, registry.url.replace("//", f"//{registry.login}@"), input=f"{AVRO_JSON}\n" * 3)
        assert [message.value() for message in stored(broker, "orders", 3)] == [expected] * 3
        assert registry.gets == ["/schemas/ids/2", "/subjects/money/versions/1"]
    finally:
        registry.close()
