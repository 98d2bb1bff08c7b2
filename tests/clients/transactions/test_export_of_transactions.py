"""`millrace log` and Kafka's DumpLogSegments on logs with markers, and with the gaps of compaction."""

import json
import re
import subprocess

from clients import create_topics
from compacted import PROMPT, WHOLE_LOG, latest, read, versions, write
from conftest import BINARY
from kafka_tools import TOOLS, needs_java, run
from transaction_requests import ABORT, COMMIT, OK, Client, Writer, wait

pytestmark = needs_java


def inspect(broker, folder):
    """Stops the broker and verifies its folder. Returns the kinds of batches in t-0, and what Kafka's
    tool prints of their export."""
    def log(*arguments):
        done = subprocess.run([BINARY, "log", *arguments, "--data-dir", broker.data_dir], capture_output=True, text=True, check=False)
        assert (done.returncode, done.stderr) == (0, ""), done
        return done.stdout

    assert broker.stop() == 0
    log("verify")
    log("export", "--to", folder, "--topic", "t")
    files = ",".join(map(str, sorted(folder.glob("t-0/*.log"))))
    printed = run(TOOLS + "DumpLogSegments", "--files", files, "--print-data-log")
    assert "isvalid: false" not in printed
    return [json.loads(line)["kind"] for line in log("dump", "t-0").splitlines()], printed


def test_an_export_has_the_markers(make_broker, tmp_path):
    broker = make_broker()
    client = Client(broker.bootstrap)
    client.create(1, name="t")
    writer = Writer(client, 2).started()
    assert [writer.write("t", 0, "a"), writer.end(ABORT), writer.write("t", 0, "b"), writer.end(COMMIT)] == [OK] * 4
    assert client.settled("t") == ["b"]
    kinds, printed = inspect(broker, tmp_path / "export")
    assert kinds == ["records", "abort", "records", "commit"]
    assert re.findall(r"(?:payload|endTxnMarker): (\w+)", printed) == ["a", "ABORT", "b", "COMMIT"]
    assert printed.count("isTransactional: true") == 4


def test_an_export_of_a_compacted_topic_has_its_records_at_their_offsets(make_broker, tmp_path):
    broker = make_broker(settings=PROMPT)
    create_topics(broker, "t", **{"cleanup.policy": "compact", **{name: str(value) for name, value in WHOLE_LOG.items()}})
    left = latest(write(broker, "t", [(b"early", b"kept"), *versions(400)]))
    wait("the topic is compacted", lambda: read(broker, "t") == left)
    kinds, printed = inspect(broker, tmp_path / "export")
    assert "gap" in kinds
    found = re.findall(r"(?m)^\| offset: (\d+) .* key: (\S+) payload: (\S+)", printed)
    assert [(int(offset), key.encode(), value.encode()) for offset, key, value in found] == left
