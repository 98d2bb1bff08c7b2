"""Many shards take nothing away: the one that needs a limit of the node borrows from the others."""

import json
import subprocess

from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from conftest import BINARY, clean_environment, free_port
from needs import has
from transaction_requests import wait

# Each shard's own part is a sixteenth of every limit.
MANY = {"cores": 16, "memory": "128MiB", "journal.bytes": 1 << 20}


def millrace(*arguments, **options):
    command = [BINARY, *map(str, arguments)]
    return subprocess.run(
        command, capture_output=True, text=True, env=clean_environment(), timeout=120, check=False, **options
    )


def test_one_response_has_the_settings_of_more_topics_than_a_shard_has_room_for(make_broker):
    admin = AdminClient({"bootstrap.servers": make_broker(settings=MANY).bootstrap})
    names = [f"t{n}" for n in range(200)]
    for created in admin.create_topics([NewTopic(name, 1, 1) for name in names]).values():
        created.result(60)
    described = admin.describe_configs([ConfigResource("topic", name) for name in names])
    assert sum(len(settings.result(60)) for settings in described.values()) > (128 << 10) // 2 // 16


def test_one_pass_of_the_cleaner_has_the_whole_key_map(make_broker):
    broker = make_broker(settings={**MANY, "log.cleaner.backoff.ms": 50})
    # A sixteenth of the map holds under 45,000 keys.
    keys = 50_000
    lines = "".join(f"{key}:\n" for key in range(keys))
    assert millrace("topic", "create", "t", "--partitions", 1, "-b", broker.bootstrap).returncode == 0
    assert millrace("produce", "t", "--key-separator", ":", "-b", broker.bootstrap, input=lines).returncode == 0
    compact = ["cleanup.policy=compact", "max.compaction.lag.ms=1"]
    assert millrace("config", "set", "topic", "t", *compact, "-b", broker.bootstrap).returncode == 0
    wait("the log is cleaned", lambda: f"cleaned_to={keys} " in broker.log_text())
    assert "is_map_full=true" not in broker.log_text()


def test_doctor_examines_the_shards_and_ports_that_the_settings_give(tmp_path):
    file = tmp_path / "server.properties"
    port = free_port()
    file.write_text(
        f"cores=40\nmemory=64MiB\ncore.endpoints=true\nkafka.listen=127.0.0.1:{port}\ncluster.listen=127.0.0.1:{port + 3}\n"
    )
    doctor = millrace("doctor", "--config", file, "--data-dir", tmp_path, "--output", "json")
    found = {(finding["what"], finding["level"]): finding["text"] for finding in json.loads(doctor.stdout)["findings"]}
    assert found["memlock", "good"].endswith("tried: 40" if has("io_uring") else "not needed without io_uring")
    assert "64 MiB for 40 shards" in found["cores", "warning"]
    overlap = f"ports {port + 1} to {port + 40} for clients, but cluster.listen is 127.0.0.1:{port + 3}"
    assert overlap in found["clients", "fatal"]
    refused = millrace("serve", "--config", file, "--data-dir", tmp_path / "data")
    assert refused.returncode == 1 and overlap in refused.stderr, refused.stderr
