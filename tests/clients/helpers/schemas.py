"""A small schema registry on loopback, and records that confluent-kafka's serializers write."""

import base64
import datetime
import decimal
import functools
import http.server
import json
import re
import threading
import urllib.parse
import uuid

from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from conftest import ROOT, free_port
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory, text_format, timestamp_pb2

BASE = "/apis/ccompat/v7"
LAYOUTS = "_rkyv_layouts"
GOLDEN = ROOT / "net" / "client" / "layout" / "tests"
LAYOUT_ID = "c258041444c190ca"
DESCRIPTION = (GOLDEN / "everything.description.json").read_bytes().strip()
RKYV_JSON = (GOLDEN / "everything.json").read_text().strip()


def rkyv_record(layout=LAYOUT_ID):
    return {"value": (GOLDEN / "everything.rkyv").read_bytes(), "headers": [("rkyv.layout", bytes.fromhex(layout)), ("rkyv", bytes(9))]}


class Registry(http.server.ThreadingHTTPServer):
    """It stores what it is given. `faults` has functions that respond in its place, by path."""

    def __init__(self, login=None, tls=None):
        super().__init__(("127.0.0.1", free_port()), Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}{BASE}"
        self.login, self.schemas, self.gets, self.faults, self.closing = login, [], [], {}, threading.Event()
        # The headers that a request must have.
        self.required = {}
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def add(self, subject, schema):
        """Returns the stored version."""
        versions = [stored for stored in self.schemas if stored["subject"] == subject]
        for stored in versions:
            if stored["schema"] == schema["schema"]:
                return stored
        number = len(self.schemas) + 1
        self.schemas.append(schema | {"subject": subject, "version": len(versions) + 1, "id": number, "guid": str(uuid.UUID(int=number))})
        return self.schemas[-1]

    def framed(self, schema, payload):
        """A value that names an Avro schema."""
        return b"\0" + self.add("raw", {"schema": json.dumps(schema)})["id"].to_bytes(4, "big") + payload

    def close(self):
        self.closing.set()
        self.shutdown()
        self.server_close()


class Handler(http.server.BaseHTTPRequestHandler):
    def respond(self, status, body, headers=()):
        body = json.dumps({"error_code": 40401, "message": "not found"} if body is None else body).encode()
        self.send_response(status)
        for name, value in [("Content-Type", "application/json"), ("Content-Length", len(body)), *headers]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def route(self):
        return urllib.parse.urlsplit(self.path).path.removeprefix(BASE)

    def do_POST(self):
        schema = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.respond(200, self.server.add(urllib.parse.unquote(self.route().split("/")[2]), schema))

    def do_GET(self):
        registry, path = self.server, self.route()
        registry.gets.append(path)
        if registry.login and self.headers["Authorization"] != f"Basic {base64.b64encode(registry.login.encode()).decode()}":
            return self.respond(401, {})
        if any(self.headers[name] != value for name, value in registry.required.items()):
            return self.respond(401, dict(self.headers))
        if path in registry.faults:
            return registry.faults[path](self)
        wanted = None
        if match := re.fullmatch(r"/schemas/(id|guid)s/(.+)", path):
            wanted = {match[1]: match[2]}
        elif match := re.fullmatch(r"/subjects/([^/]+)/versions/(\d+)", path):
            wanted = {"subject": urllib.parse.unquote(match[1]), "version": match[2]}
        found = [one for one in registry.schemas if wanted and all(str(one[key]) == value for key, value in wanted.items())]
        return self.respond(200, found[0]) if found and self.path.startswith(BASE) else self.respond(404, None)

    def log_message(self, *_):
        pass


def hang(handler):
    handler.server.closing.wait()


def write(broker, topic, records):
    """Writes records to partition 0, each given as the arguments of `produce`."""
    producer, failures = Producer({"bootstrap.servers": broker.bootstrap, "enable.idempotence": True}), []
    producer.list_topics(topic, timeout=30)
    for record in records:
        producer.produce(topic, **{"partition": 0, **record}, on_delivery=lambda error, _: error and failures.append(error))
    assert (producer.flush(30), failures) == (0, [])


def client(url, login=None):
    return SchemaRegistryClient({"url": url} | ({"basic.auth.user.info": login} if login else {}))


def serialized(serializer, topic, value, field=MessageField.VALUE):
    """The arguments of `produce`."""
    headers = []
    return {field.value: serializer(value, SerializationContext(topic, field, headers)), "headers": headers}


MONEY = {"type": "record", "name": "Money", "namespace": "pay", "fields": [
    {"name": "amount", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}}]}
ORDER = {"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "id", "type": "long"}, {"name": "note", "type": ["null", "string"], "default": None},
    {"name": "total", "type": "pay.Money"}, {"name": "day", "type": {"type": "int", "logicalType": "date"}},
    {"name": "tags", "type": {"type": "map", "values": {"type": "array", "items": "double"}}}]}
AVRO_JSON = '{"id":9007199254740993,"note":"<b>é\\u001b","total":{"amount":"-12.50"},"day":2,"tags":{"a":[0.5,2.0]}}'


def avro_order(registry, topic, **conf):
    """An order whose schema has a reference."""
    registry.register_schema("money", Schema(json.dumps(MONEY), "AVRO"))
    schema = Schema(json.dumps(ORDER), "AVRO", [SchemaReference("pay.Money", "money", 1)])
    order = {"id": 2**53 + 1, "note": "<b>é\x1b", "total": {"amount": decimal.Decimal("-12.50")},
             "day": datetime.date(1970, 1, 3), "tags": {"a": [0.5, 2]}}
    return serialized(AvroSerializer(registry, schema, conf=conf), topic, order)


PROTO_FILES = ["""
    name: "geo/place.proto" package: "geo" syntax: "proto3"
    message_type { name: "Place" field { name: "city" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL } }""", """
    name: "trip.proto" package: "travel" syntax: "proto3" dependency: ["geo/place.proto", "google/protobuf/timestamp.proto"]
    message_type { name: "Other" field { name: "n" number: 1 type: TYPE_BOOL label: LABEL_OPTIONAL } }
    message_type { name: "Trip" nested_type { name: "Leg"
      field { name: "leg_id" number: 1 type: TYPE_UINT64 label: LABEL_OPTIONAL }
      field { name: "stops" number: 2 type: TYPE_MESSAGE type_name: ".geo.Place" label: LABEL_REPEATED }
      field { name: "at" number: 3 type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp" label: LABEL_OPTIONAL }
      field { name: "delay" number: 4 type: TYPE_SINT32 label: LABEL_OPTIONAL } } }"""]
PROTOBUF_JSON = '{"leg_id":18446744073709551615,"stops":[{"city":"Oslo"},{"city":""}],"at":"2020-02-29T12:00:00.250Z","delay":-3}'


@functools.cache
def leg_class():
    """A nested message with an import."""
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    for text in PROTO_FILES:
        pool.AddSerializedFile(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()).SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("travel.Trip.Leg"))


def protobuf_leg(registry, topic, **conf):
    """Protobuf's own parser reads it from the JSON that is expected."""
    leg = leg_class()
    return serialized(ProtobufSerializer(leg, registry, conf), topic, json_format.Parse(PROTOBUF_JSON, leg()))


CLICK = {"$schema": "http://json-schema.org/draft-07/schema#", "title": "Click", "type": "object",
         "properties": {"page": {"type": "string"}, "user": {"type": "integer"}}}
CLICK_JSON = '{"page":"a b","user":9007199254740993}'


def json_click(registry, topic, **conf):
    return serialized(JSONSerializer(json.dumps(CLICK), registry, conf=conf), topic, json.loads(CLICK_JSON))


# How each is written, and its format, type and JSON.
SAMPLES = [(avro_order, "avro", "shop.Order", AVRO_JSON), (protobuf_leg, "protobuf", "travel.Trip.Leg", PROTOBUF_JSON),
           (json_click, "json", "Click", CLICK_JSON)]
