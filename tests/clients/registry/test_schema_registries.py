"""Schema registries with contexts and bearer tokens, and keys that only look like schema ids."""

import json
import urllib.parse
import urllib.request

import pytest
from commands import BOM, millrace
from conftest import free_port
from schemas import Registry, write
from transaction_requests import wait

TOKEN = "eyJ.s3cret.token"
CLOUD = {"target-sr-cluster": "lsrc-1", "Confluent-Identity-Pool-Id": "pool-2"}
CLOUD_SETTINGS = {"bearer.auth.logical.cluster": "lsrc-1", "bearer.auth.identity.pool.id": "pool-2"}


@pytest.fixture
def registry():
    registry = Registry()
    yield registry
    registry.close()


@pytest.fixture
def make_reader(make_broker, registry):
    return lambda settings=None: Reader(make_broker, registry, settings or {})


class Reader:
    """A broker whose console uses the registry."""

    def __init__(self, make_broker, registry, settings):
        self.admin, self.url = f"127.0.0.1:{free_port()}", registry.url
        self.broker = make_broker(settings={"schema.registry.url": registry.url, "admin.listen": self.admin, "cores": 1, **settings})

    def get(self, path):
        with urllib.request.urlopen(f"http://{self.admin}/console/{path}", timeout=30) as page:
            return page.read().decode()

    def console(self, topic, **query):
        """The JSON of each value, or why there is none."""
        def shown():
            page = json.loads(self.get("browse?" + urllib.parse.urlencode({"topic": topic, **(query or {"from": "oldest"})})))
            values = [record["value_decoded"] for record in page["records"]]
            return "being looked up" not in json.dumps(values) and [value.get("text") or value["error"] for value in values]

        return wait(f"the values of {topic}", shown)

    def consume(self, *arguments, **variables):
        printed, told = millrace("consume", *arguments, "-b", self.broker.bootstrap, "--decode", "--format", r"%v\n", **variables)
        return printed.decode(errors="replace").splitlines(), told


def record_of(field):
    return {"type": "record", "name": "Value", "namespace": "db-server.public", "fields": [{"name": field, "type": "int"}]}


def test_numeric_keys_hold_up_no_value(make_reader, registry):
    reader, values = make_reader(), [registry.framed(record_of(field), b"\2") for field in ("old", "größe")]
    keys = [((1_000 + number) << 24).to_bytes(8) for number in range(251)]
    write(reader.broker, "t", [{"key": key, "value": values[number // 250]} for number, key in enumerate(keys)])
    expected = ['{"old":1}'] * 250 + ['{"größe":1}']
    assert reader.consume("t", "--schema-registry", registry.url)[0] == expected

    def paused():
        return any("lookups pause" in reader.get(f"browse?topic=t&offset={offset}&limit=50") for offset in range(0, 250, 50))

    wait("the console gives the keys up", paused)
    assert reader.console("t", offset=250) == expected[250:]


def test_an_id_is_looked_up_in_the_context_of_its_topic(make_reader, registry):
    """The contexts eu and us, and the default one, all have the id 1."""
    def by_subject(handler):
        (subject,) = urllib.parse.parse_qs(urllib.parse.urlsplit(handler.path).query).get("subject", [None])
        if subject is None:
            return handler.respond(200, {"schema": json.dumps(record_of("default"))})
        if subject not in ("eu-value", "us-value"):
            return handler.respond(404, None)
        reference = {"name": "db-server.public.Value", "subject": "shared", "version": 1}
        return handler.respond(200, {"subject": f":.{subject[:2]}:{subject}", "schema": json.dumps(reference["name"]), "references": [reference]})

    registry.faults["/schemas/ids/1"] = by_subject
    for subject, field in [("shared", "wrong"), (":.eu:shared", "euros"), (":.us:shared", "dollars")]:
        registry.add(subject, {"schema": json.dumps(record_of(field))})
    reader, expected = make_reader(), {"eu": '{"euros":1}', "us": '{"dollars":1}', "other": '{"default":1}'}
    for topic, text in expected.items():
        write(reader.broker, topic, [{"value": b"\0\0\0\0\1\2"}])
        assert reader.console(topic) == [text]
    printed, told = reader.consume(*expected, "--schema-registry", registry.url)
    assert (sorted(printed), told) == (sorted(expected.values()), "")


def test_a_token_goes_only_to_the_registry_and_is_shown_nowhere(make_reader, registry, tmp_path):
    registry.required = {"Authorization": f"Bearer {TOKEN}", **CLOUD}
    login = {"bearer.auth.token": TOKEN, **CLOUD_SETTINGS}
    reader = make_reader({"logging.level": "trace"} | {f"schema.registry.{name}": value for name, value in login.items()})
    elsewhere, home = Registry(), {"XDG_CONFIG_HOME": str(tmp_path)}
    try:
        registry.faults["/schemas/ids/9"] = lambda handler: handler.respond(307, {}, [("Location", f"{elsewhere.url}/schemas/ids/9")])
        write(reader.broker, "t", [{"value": registry.framed("int", b"\x0e")}, {"value": b"\0\0\0\0\x09"}])
        sets = [part for name, value in {"schema.registry.url": registry.url, **login}.items() for part in ("--set", f"{name}={value}")]
        millrace("profile", "create", "p", "-b", reader.broker.bootstrap, "--use", *sets, **home)
        printed, told = millrace("consume", "t", "--decode", **home)
        shown = reader.console("t")
        assert printed.startswith(b"7\n") and shown[0] == "7" and "not followed" in told and "not followed" in shown[1]
        assert elsewhere.gets == []
    finally:
        elsewhere.close()
    # The profile's token is not for another address.
    refused = millrace("consume", "t", "--schema-registry", registry.url + "/", **home)[1]
    assert "401 Unauthorized" in refused
    millrace("support-bundle", "--to", tmp_path / "bundle", "-b", reader.broker.bootstrap, "--admin", reader.admin,
             MILLRACE_SCHEMA_REGISTRY_BEARER_AUTH_TOKEN=TOKEN)
    settings, profile = (millrace(*command, **home)[0].decode() for command in [("config", "get", "broker", 0), ("profile", "show")])
    for text in [settings, profile, reader.broker.log_text(), reader.get("state"), (tmp_path / "bundle").read_text()]:
        assert "bearer.auth.token" in text and "s3cret" not in text
    assert "s3cret" not in told + refused + shown[1]


def test_a_token_file_is_read_for_each_lookup(make_reader, registry, tmp_path):
    file = tmp_path / "token"
    reader = make_reader({"schema.registry.bearer.auth.token.file": file})
    saved = [TOKEN.encode(), BOM + b"renewed\r\n", "third\n".encode("utf-16"), b"Bearer s3cret", b"", None]
    expected = ["1", "1", "1", "must be one word", "must be one word", "cannot be read"]
    for number, (content, token, outcome) in enumerate(zip(saved, [TOKEN, "renewed", "third", "", "", ""], expected)):
        file.unlink() if content is None else file.write_bytes(content)
        registry.required = {"Authorization": f"Bearer {token}"}
        write(reader.broker, f"t{number}", [{"value": registry.framed("int", b"\2")}])
        (shown,) = reader.console(f"t{number}")
        assert (shown == outcome if token else outcome in shown) and "s3cret" not in shown, shown

    file.write_text(TOKEN)
    registry.required = {"Authorization": f"Bearer {TOKEN}"}
    shared = tmp_path / "client.properties"
    both = f"schema.registry.url={registry.url}\nbasic.auth.user.info=a:b\nbearer.auth.token.file={file}\n"
    shared.write_text(both)
    assert "401 Unauthorized" in reader.consume("t0", "--command-config", shared)[1]
    shared.write_text(both + "bearer.auth.credentials.source=STATIC_TOKEN\n")
    assert reader.consume("t0", "--command-config", shared) == (["1"], "")
    shared.write_text(shared.read_text() + f"bearer.auth.token={TOKEN}\n")
    assert "takes one login" in reader.consume("t0", "--command-config", shared, code=1)[1]
