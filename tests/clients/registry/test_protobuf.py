"""Python's Protobuf clients and the built-in registry, with schemas that need more than plain messages."""

import json

from commands import run
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format
from registries import with_registry
from schemas import client, serialized, write

VARIANT = """name: "confluent/type/variant.proto" package: "confluent.type" syntax: "proto3"
    message_type { name: "Variant"
      field { name: "metadata" number: 1 type: TYPE_BYTES label: LABEL_OPTIONAL }
      field { name: "value" number: 2 type: TYPE_BYTES label: LABEL_OPTIONAL } }"""
EVENT = """name: "event.proto" syntax: "proto3" dependency: "confluent/type/variant.proto"
    message_type { name: "Event"
      field { name: "id" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL }
      field { name: "_id" number: 2 type: TYPE_STRING label: LABEL_OPTIONAL }
      field { name: "more" number: 3 type: TYPE_MESSAGE type_name: ".confluent.type.Variant" label: LABEL_OPTIONAL } }"""
USER = """name: "user.proto" syntax: "proto3"
    message_type { name: "User" field { name: "mail" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL } }"""
USER_FILE = """syntax = "proto3";
import "validate/validate.proto";
message User {
  string mail = 1 [(validate.rules).string.email = true, (confluent.field_meta).tags = ["PII", "CONTACT"]];
}
"""


def message_class(name, *files):
    pool = descriptor_pool.DescriptorPool()
    for text in files:
        pool.AddSerializedFile(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()).SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))


def test_a_serializer_needs_no_reference_for_the_variant_and_consume_decodes_it(make_broker):
    broker = with_registry(make_broker)
    event = message_class("Event", VARIANT, EVENT)
    serializer = ProtobufSerializer(event, client(broker.registry.url))
    write(broker, "events", [serialized(serializer, "events", event(id="a", _id="b", more={"value": b"abc"}))])
    assert broker.registry.get("/subjects") == ["events-value"]
    shown = json.loads(run(broker, "consume", "events", "--decode"))
    assert shown == {"id": "a", "_id": "b", "more": {"metadata": "", "value": "YWJj"}}


def test_clients_load_a_file_with_a_list_of_tags_and_an_import_for_options(make_broker, tmp_path):
    broker = with_registry(make_broker)
    file = tmp_path / "user.proto"
    file.write_text(USER_FILE.replace("string mail", "Text mail"))
    assert "line 4, column 3: the type `Text`" in run(broker, "schema", "register", "users-value", file, code=1)
    file.write_text(USER_FILE)
    run(broker, "schema", "register", "users-value", file)

    user = message_class("User", USER)
    context = SerializationContext("users", MessageField.VALUE)
    conf = {"auto.register.schemas": False, "use.latest.version": True}
    value = ProtobufSerializer(user, client(broker.registry.url), conf)(user(mail="a@example.com"), context)
    assert ProtobufDeserializer(user, {}, client(broker.registry.url))(value, context).mail == "a@example.com"
