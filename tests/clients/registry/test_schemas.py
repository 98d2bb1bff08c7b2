"""Avro, Protobuf, JSON Schema and rkyv values as JSON, in `millrace consume` and the console."""

import json
import ssl
import time
import urllib.request

import pytest
from browser import console_tab, needs_chromium
from commands import millrace, on_terminal
from confluent_kafka.admin import NewTopic
from confluent_kafka.schema_registry import header_schema_id_serializer
from conftest import free_port
from console_cluster import ConsoleCluster
from pki import Pki
from playwright.sync_api import expect
from schemas import (
    AVRO_JSON,
    DESCRIPTION,
    LAYOUT_ID,
    LAYOUTS,
    RKYV_JSON,
    SAMPLES,
    Registry,
    avro_order,
    client,
    hang,
    rkyv_record,
    write,
)

LOGIN = "reader:s3cret"
# An array of 2^62 nulls.
NULLS = ({"type": "array", "items": "null"}, b"\x80" * 9 + b"\x01")


def create(cluster, topic, node=3):
    """A topic on one node, which by default is not that of the console."""
    admin = cluster.admin()
    admin.create_topics([NewTopic(topic, 1, replica_assignment=[[node]], config={"min.insync.replicas": "1"})])[topic].result(30)
    cluster.until("browse", lambda page: page["partitions"], topic=topic)


@pytest.fixture(scope="module")
def registry():
    registry = Registry(LOGIN)
    yield registry
    registry.close()


@pytest.fixture(scope="module")
def cluster(registry):
    """It has a topic for each format, named after it."""
    cluster = ConsoleCluster({"schema.registry.url": registry.url, "schema.registry.basic.auth.user.info": LOGIN})
    try:
        cluster.start_all()
        for sample, topic, _, _ in SAMPLES:
            create(cluster, topic)
            in_header = {"schema.id.serializer": header_schema_id_serializer}
            write(cluster, topic, [sample(client(registry.url, LOGIN), topic, **conf) for conf in [{}, in_header]])
        create(cluster, LAYOUTS, node=2)
        false = DESCRIPTION.replace(b"Everything", b"Forged")
        write(cluster, LAYOUTS, [{"key": LAYOUT_ID, "value": text} for text in [false, DESCRIPTION, false]])
        create(cluster, "rkyv")
        write(cluster, "rkyv", [rkyv_record()])
        yield cluster
    finally:
        cluster.cleanup()


@pytest.fixture
def own_registry():
    registry = Registry()
    yield registry
    registry.close()


def consume(cluster, topic, *options, **variables):
    return millrace("consume", topic, "-b", cluster.bootstrap, *options, **variables)


def with_login(registry):
    return ["--schema-registry", registry.url.replace("//", f"//{LOGIN}@")]


def decoded(cluster, topic, **query):
    """What the console has decoded of each value, once it waits for no lookup."""
    page = cluster.until("browse", lambda page: page["records"] and "being looked up" not in json.dumps(page), topic=topic, **query)
    return [record.get("value_decoded") for record in page["records"]]


def search(cluster, topic, text):
    """The steps of a whole search."""
    steps = [cluster.get("search", topic=topic, text=text)]
    while steps[-1]["state"] == "running":
        steps.append(cluster.get("search", topic=topic, text=text, cursor=steps[-1]["cursor"]))
    assert steps[-1]["state"] == "done", steps[-1]
    return steps


def matches(steps):
    return [record for step in steps for record in step["records"]]


@pytest.mark.parametrize(("topic", "name", "text"), [sample[1:] for sample in SAMPLES], ids=[sample[1] for sample in SAMPLES])
def test_what_confluents_serializers_write_is_shown_as_json(cluster, registry, topic, name, text):
    """The second record has a GUID in a header in place of the id."""
    printed, told = consume(cluster, topic, *with_login(registry))
    assert (printed.decode(), told) == (f"{text}\n" * 2, "")
    lines = consume(cluster, topic, "--output", "json", *with_login(registry))[0].splitlines()
    stored = [json.loads(line) for line in consume(cluster, topic, "--output", "json")[0].splitlines()]
    schema = next(one for one in registry.schemas if one["subject"] == f"{topic}-value")
    types = [{"format": topic, "type": name, "schema_id": schema[key]} for key in ["id", "guid"]]
    assert [json.loads(line) for line in lines] == [record | {"value_decoded": of | {"json": json.loads(text)}} for record, of in zip(stored, types)]
    for start in ["oldest", "newest"]:
        assert decoded(cluster, topic, **{"from": start}) == [of | {"text": text, "cut": False} for of in types]


def test_rkyv_values_have_their_name_and_version(cluster):
    assert consume(cluster, "rkyv", "--decode") == (f"{RKYV_JSON}\n".encode(), "")
    assert on_terminal("consume", "rkyv", "-b", cluster.bootstrap).decode() == f"test.Everything v3 {RKYV_JSON}\n"
    of = {"format": "rkyv", "type": "test.Everything", "version": 3}
    assert json.loads(consume(cluster, "rkyv", "--decode", "--output", "json")[0])["value_decoded"] == of | {"json": json.loads(RKYV_JSON)}
    assert decoded(cluster, "rkyv") == [of | {"text": RKYV_JSON, "cut": False}]
    assert [record["offset"] for record in matches(search(cluster, "rkyv", '"flag":true'))] == [0]


def test_a_pipe_gets_the_stored_bytes_unless_a_flag_says_otherwise(cluster, registry, tmp_path):
    home = {"XDG_CONFIG_HOME": str(tmp_path)}
    millrace("profile", "create", "p", "-b", cluster.bootstrap, "--use", "--set", f"schema.registry.url={registry.url}",
             "--set", f"basic.auth.user.info={LOGIN}", **home)
    shown = millrace("profile", "show", **home)[0].decode()
    assert registry.url in shown and "s3cret" not in shown
    assert millrace("consume", "rkyv", **home) == (rkyv_record()["value"] + b"\n", "")
    assert b"Everything" not in on_terminal("consume", "rkyv", "-b", cluster.bootstrap, "--no-decode")
    stored = millrace("consume", "avro", "--output", "json", **home)[0]
    assert b"decoded" not in stored
    assert millrace("consume", "avro", "--decode", "--max-messages", 1, "--format", "%V|%K|%v", **home)[0].decode() == f"shop.Order (schema 2)||{AVRO_JSON}"
    # The profile's login is not for another address.
    told = millrace("consume", "avro", "--schema-registry", registry.url + "/", **home)[1]
    assert "401 Unauthorized: check schema.registry.basic.auth.user.info" in told
    create(cluster, "copy")
    millrace("produce", "copy", "--input", "json", input=millrace("consume", "avro", "--decode", "--output", "json", **home)[0], **home)
    assert consume(cluster, "copy")[0] == consume(cluster, "avro")[0]


# The console decodes at a low priority, and on a busy host the expanding value takes longer than a call may.
@pytest.mark.alone
def test_what_cannot_be_decoded_is_shown_as_bytes_with_the_reason(cluster, registry):
    cut_off, good = registry.framed("string", b"\x7e"), registry.framed("string", b"\x04ok")
    registry.faults["/schemas/ids/901"] = lambda handler: handler.respond(302, {}, [("Location", f"{registry.url}/elsewhere")])
    registry.faults["/schemas/ids/902"] = lambda handler: handler.respond(200, {"schema": " " * (1 << 20)})
    named = [b"\0" + number.to_bytes(4, "big") for number in [900, 901, 902]]
    values = [cut_off, registry.framed(*NULLS), registry.framed("nothing", b""), *named]
    reasons = ["end in the middle", "expands to more than", "cannot be parsed", "has no /schemas/ids/900", "302 Found", "more than 1 MiB"]
    create(cluster, "bad")
    write(cluster, "bad", [*({"value": value} for value in values * 2), {"value": good, "key": good}, {"value": "text"}, {"value": None}])
    printed, told = consume(cluster, "bad", "--format", "%k%v,", *with_login(registry))
    assert printed == b",".join([*values * 2, b'"ok""ok"', b"text", b"", b""])
    *first, rest = told.splitlines()
    assert len(first) == 10 and "2 more keys or values were not decoded" in rest
    for offset, (line, reason) in enumerate(zip(first, reasons)):
        assert f"the value at offset {offset} of bad-0 is not decoded: schema " in line and reason in line
    # One lookup: with the subject, and then without it.
    assert registry.gets.count("/schemas/ids/900") == 2 and "/elsewhere" not in registry.gets
    # A page has a time for decoding, which the expanding value can use up in a debug build on a busy host.
    shown = [decoded(cluster, "bad", limit=1, offset=offset)[0] for offset in range(6)]
    assert [reason in one["error"] for one, reason in zip(shown, reasons)] == [True] * 6, shown
    assert [one and one["text"] for one in decoded(cluster, "bad", offset=12)] == ['"ok"', None, None]
    steps = search(cluster, "bad", '"ok"')
    assert [(record["offset"], record["match"]["in"]) for record in matches(steps)] == [(12, "key")]
    assert sum(step["undecoded"]["records"] for step in steps if "undecoded" in step) == 12


def test_a_search_waits_for_a_slow_registry_and_misses_nothing(cluster, registry):
    """Neither the field's name nor the number's digits are in the stored bytes."""
    schema = {"type": "record", "name": "Slow", "fields": [{"name": "count", "type": "int"}]}
    values = [registry.framed(schema, bytes([2 * (n % 3)])) for n in range(9)]
    stored = registry.schemas[-1]
    registry.faults[f"/schemas/ids/{stored['id']}"] = lambda handler: (time.sleep(2), handler.respond(200, stored))
    create(cluster, "slow")
    write(cluster, "slow", [{"value": '"count":2'}, *({"value": value} for value in values)])
    steps = search(cluster, "slow", '"count":2')
    assert [(record["offset"], record.get("match_decoded")) for record in matches(steps)] == [(0, None), (3, True), (6, True), (9, True)]
    assert len(steps) > 1 and steps[-1]["progress"]["records"] == 10 and not any("undecoded" in step for step in steps)


def test_a_registry_that_hangs_is_given_up_once(make_broker, own_registry):
    console = free_port()
    broker = make_broker(settings={"schema.registry.url": own_registry.url, "admin.listen": f"127.0.0.1:{console}"})
    own_registry.faults = {f"/schemas/ids/{number}": hang for number in range(1, 21)}
    values = [b"\0" + number.to_bytes(4, "big") for number in range(1, 21)]
    write(broker, "t", [{"value": value} for value in values])

    def errors():
        with urllib.request.urlopen(f"http://127.0.0.1:{console}/console/browse?topic=t&from=oldest", timeout=30) as page:
            return [record["value_decoded"]["error"] for record in json.load(page)["records"]]

    assert errors()[0] == "schema 1: it is still being looked up; try again in a moment"
    printed, told = consume(broker, "t", "--format", "%v", "--schema-registry", own_registry.url)
    assert printed == b"".join(values) and "schema 1: the registry has not responded in 5 s" in told
    shown = errors()
    assert len(shown) == 20 and all(error.endswith("the registry has not responded in 5 s") for error in shown), shown
    # One request of the broker, and one of the command.
    assert own_registry.gets == ["/schemas/ids/1"] * 2


def test_the_next_address_is_tried_and_https_is_verified(cluster, tmp_path):
    pki, context = Pki(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    pki.self_signed("ca")
    pki.self_signed("other")
    context.load_cert_chain(pki.issue("registry"))
    secure = Registry(tls=context)
    try:
        create(cluster, "secure")
        write(cluster, "secure", [{"value": secure.framed("int", b"\x0e")}])
        down = f"http://127.0.0.1:{free_port()}"
        assert "the registry cannot be reached" in consume(cluster, "secure", "--schema-registry", down)[1]
        assert consume(cluster, "secure", "--schema-registry", f"{down},{secure.url}", SSL_CERT_FILE=str(pki / "ca.crt")) == (b"7\n", "")
        assert "certificate" in consume(cluster, "secure", "--schema-registry", secure.url, SSL_CERT_FILE=str(pki / "other.crt"))[1]
    finally:
        secure.close()


def test_the_registrys_password_is_shown_nowhere(cluster, registry, tmp_path):
    millrace("support-bundle", "--to", tmp_path / "bundle", "-b", cluster.bootstrap, "--admin", f"127.0.0.1:{cluster.admin_ports[1]}",
             MILLRACE_SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO=LOGIN)
    settings = millrace("config", "get", "broker", 1, "-b", cluster.bootstrap)[0].decode()
    for text in [settings, cluster.node(1).log_text(), cluster.request("state")[1], cluster.request("cores")[1], (tmp_path / "bundle").read_text()]:
        assert "schema.registry.basic.auth.user.info" in text and "s3cret" not in text
    told = millrace("serve", "--data-dir", tmp_path / "data", "--set", f"schema.registry.url={with_login(registry)[1]}", code=1)[1]
    assert "must have no login" in told and "s3cret" not in told


@needs_chromium
def test_the_page_shows_the_type_the_json_and_the_reason(cluster, registry):
    create(cluster, "mixed")
    write(cluster, "mixed", [avro_order(client(registry.url, LOGIN), "avro"), rkyv_record(), rkyv_record("00" * 8)])
    assert decoded(cluster, "mixed")[2] == {"error": f"layout 0000000000000000: {LAYOUTS} has no valid description of it"}
    with console_tab(cluster.admin_ports[1]) as tab:
        page = tab.open("#/topic/records?name=mixed&from=oldest")
        expect(page.locator(".record-line .value").first).to_have_text(AVRO_JSON)
        page.get_by_role("button", name="Open all").click()
        order, archive, unknown = (page.locator(".record").nth(n) for n in range(3))
        expect(order).to_contain_text("Avro shop.Order, schema 2")
        expect(order.locator("pre.value")).to_contain_text('"id": 9007199254740993')
        expect(archive).to_contain_text("rkyv test.Everything, version 3")
        expect(unknown).to_contain_text("Not decoded: layout 0000000000000000")
        expect(unknown.locator("pre.value")).to_contain_text("0x")
        page = tab.open("#/topic/records?name=mixed&search=-12.50")
        expect(page.locator(".match mark")).to_have_text("-12.50")
        expect(page.locator(".notice")).to_contain_text("1 record could only be searched as bytes")


def test_descriptions_need_the_right_to_read_their_topic(own_console_cluster):
    cluster = own_console_cluster
    create(cluster, LAYOUTS)
    create(cluster, "rkyv")
    write(cluster, LAYOUTS, [{"key": LAYOUT_ID, "value": DESCRIPTION}])
    write(cluster, "rkyv", [rkyv_record(), {"value": b"\0\0\0\0\1"}])
    # Without a registry, the second value names no type.
    assert [one and one["type"] for one in decoded(cluster, "rkyv")] == ["test.Everything", None]
    cluster.limit("TOPIC", LAYOUTS, "DESCRIBE")
    # The leader has the description in its cache.
    refusal = {"error": f"layout {LAYOUT_ID}: an ACL must allow you to read the topic {LAYOUTS}"}
    cluster.wait("the ACL applies", lambda: decoded(cluster, "rkyv")[0] == refusal)
    assert matches(search(cluster, "rkyv", '"flag"')) == []
    cluster.wait("the command is refused", lambda: "is not decoded" in consume(cluster, "rkyv", "--decode")[1])
    assert consume(cluster, "rkyv", "--decode", "--max-messages", 1)[0] == rkyv_record()["value"] + b"\n"
