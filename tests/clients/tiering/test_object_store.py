"""The object store: S3 servers, credentials, the settings of brokers and topics, and `millrace doctor`.

CI has moto. scripts/soak.sh runs the same tests against SeaweedFS. No test leaves loopback.
"""

import json
import os
import time

import pytest
from commands import BOM, millrace, run, shown
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, ConfigResource
from conftest import Broker, free_port
from pki import Pki
from s3_servers import BUCKET, KEY_ID, SECRET, Moto, SeaweedFS, key_file
from store_doctor import ENDPOINT, KEYS, URL, WRONG_SECRET, assert_no_secret, config_file, doctor
from tiering import INTERVALS, TIERED, Store, Topic
from transaction_requests import OK, unique, wait


@pytest.fixture(scope="module", params=[Moto, pytest.param(SeaweedFS, marks=pytest.mark.soak(only=True))])
def s3(request, tmp_path_factory):
    if request.param is SeaweedFS and not os.path.exists(os.environ.get("MILLRACE_TEST_WEED", "")):
        pytest.skip("SeaweedFS is not installed: scripts/soak.sh installs it with micromamba")
    with request.param(tmp_path_factory.mktemp("s3"), free_port) as server:
        yield server


@pytest.fixture(scope="module")
def with_folder(tmp_path_factory):
    store = Store(tmp_path_factory.mktemp("store"))
    broker = Broker(settings=store.settings({"remote.log.storage.system.enable": "true"})).start()
    yield broker
    broker.cleanup()


def test_records_go_through_s3_and_leave_it_with_their_topic(s3, make_broker, tmp_path):
    prefix, admin = unique("cluster"), f"127.0.0.1:{free_port()}"
    settings = s3.settings(prefix)
    broker = make_broker(settings={**settings, **INTERVALS, "logging.level": "debug", "admin.listen": admin})
    topic = Topic.create(broker)
    # Three chunks, which are read by their ranges.
    for _ in range(4):
        topic.add(count=6, size=100_000)
    topic.wait_released()
    stored = s3.objects(f"{prefix}/")
    assert sum(size for name, size in stored.items() if f"/topics/{topic.id}/" in name) > 2_400_000
    assert broker.stop() == 0
    topic.client.close()
    assert Topic(broker.start(), topic.name).read() == topic.values[0]

    [cluster] = {name.split("/")[1] for name in stored}
    own, other = doctor(tmp_path, settings, broker.data_dir)[-1], doctor(tmp_path, settings)[-1]
    assert own == ("good", f"it has the data of this data folder's cluster, {cluster}")
    assert other[0] == "warning" and f"{cluster}, which is not this data folder's" in other[1]

    bundle = tmp_path / "bundle.txt"
    run(broker, "support-bundle", "--config", config_file(tmp_path, settings), "--admin", admin, "--to", bundle)
    for text in (json.dumps(shown(broker, "config", "get", "broker", 0)), bundle.read_text(), broker.log_text()):
        assert settings[URL] in text
        assert_no_secret(text)

    run(broker, "topic", "delete", topic.name, "--yes")
    wait("the topic has left the bucket", lambda: not s3.objects(f"{prefix}/{cluster}/topics/"))


def test_a_broker_with_wrong_keys_keeps_its_records_and_takes_new_keys_while_it_runs(s3, make_broker, tmp_path):
    prefix, keys = unique("cluster"), key_file(tmp_path / "keys", secret=WRONG_SECRET)
    broker = make_broker(settings={**s3.settings(prefix), **INTERVALS, KEYS: keys})
    topic = Topic.create(broker)
    topic.add()
    wait("the log names the cause", lambda: f"the keys in {keys} are wrong" in broker.log_text())
    assert topic.read() == topic.values[0] and not s3.objects(f"{prefix}/")

    # As Notepad saves it.
    keys.write_bytes(BOM + s3.keys.read_bytes().replace(b"\n", b"\r\n"))
    topic.wait_released()
    assert topic.read() == topic.values[0]
    assert_no_secret(broker.log_text())


def test_doctor_tries_a_bucket_and_names_what_is_wrong(s3, tmp_path):
    prefix = unique("cluster")
    good = s3.settings(prefix)
    assert doctor(tmp_path, good) == [
        ("good", f"s3://{BUCKET}/{prefix}: writes, reads, lists and deletes"),
        ("good", "no cluster has data there yet"),
    ]
    assert not s3.objects(f"{prefix}/")
    # SeaweedFS responds as if permissions were missing.
    no_bucket = "the bucket no-such-bucket " + ("does not exist" if isinstance(s3, Moto) else "exists, and allow")
    for change, expected in [
        ({KEYS: key_file(tmp_path / "secret", secret=WRONG_SECRET)}, "are wrong or have expired"),
        ({KEYS: key_file(tmp_path / "id", key_id="AKIANOBODY")}, "are wrong or have expired"),
        ({URL: "s3://no-such-bucket"}, no_bucket),
        ({ENDPOINT: f"http://127.0.0.1:{free_port()}"}, "cannot connect to http://127.0.0.1"),
    ]:
        [(level, text)] = doctor(tmp_path, good | change)
        assert level == "warning" and expected in text and "\n" not in text


def test_https_needs_a_certificate_that_is_trusted(tmp_path):
    pki = Pki(tmp_path)
    pki.self_signed("ca", options="-addext keyUsage=keyCertSign")
    pki.self_signed("other")
    with Moto(tmp_path / "s3", free_port, ca=pki / "ca.crt", pem=pki.issue("server")) as server:
        trusted, other = (doctor(tmp_path, server.settings(), SSL_CERT_FILE=pki / ca) for ca in ("ca.crt", "other.crt"))
    assert [level for level, _ in trusted] == ["good", "good"]
    assert other[0][0] == "warning" and "invalid peer certificate" in other[0][1]


@pytest.mark.soak(only=True)
def test_a_store_that_hangs_is_reported_within_seconds(s3, tmp_path):
    s3.pause()
    try:
        began = time.monotonic()
        [(level, text)] = doctor(tmp_path, s3.settings(unique("cluster")))
    finally:
        s3.resume()
    assert level == "warning" and "has not responded within 10 s" in text
    assert time.monotonic() - began < 20


def test_doctor_leaves_a_folder_as_it_was_and_does_not_create_one(tmp_path):
    folder = tmp_path / "old records"
    [(level, text)] = doctor(tmp_path, {URL: folder.as_uri()})
    assert level == "warning" and "does not exist: create or mount it" in text and not folder.exists()
    (folder / "photos").mkdir(parents=True)
    assert doctor(tmp_path, {URL: folder.as_uri()})[-1] == ("good", "no cluster has data there yet")
    assert list(folder.iterdir()) == [folder / "photos"]


def test_a_broker_does_not_start_without_usable_credentials(tmp_path):
    bucket = {URL: "s3://logs", ENDPOINT: f"http://127.0.0.1:{free_port()}"}
    (tmp_path / "bare").write_text(f"{KEY_ID}:{SECRET}\n")
    for settings, expected in [
        (bucket, f"the store needs credentials: set {KEYS}"),
        (bucket | {KEYS: tmp_path / "none"}, "No such file"),
        (bucket | {KEYS: tmp_path / "bare"}, "it has no aws_access_key_id"),
        (bucket | {URL: f"s3://{KEY_ID}:{SECRET}@logs"}, "must have no login"),
        ({"remote.log.storage.system.enable": "true"}, f"{URL} names the store"),
    ]:
        # Keys in the environment do not count.
        _, errors = millrace("serve", "--config", config_file(tmp_path, settings), "--data-dir", tmp_path / "data",
                             "--kafka-listen", "127.0.0.1:0", "--set", "admin.listen=", code=1,
                             AWS_ACCESS_KEY_ID=KEY_ID, AWS_SECRET_ACCESS_KEY=SECRET)
        assert expected in errors
        assert_no_secret(errors)
    [(level, text)] = doctor(tmp_path, bucket | {KEYS: tmp_path / "bare"}, code=1)
    assert level == "fatal" and "it has no aws_access_key_id" in text


def test_settings_of_kafkas_plug_ins_and_values_that_had_no_effect_do_not_stop_a_start(make_broker):
    broker = make_broker(settings={
        "remote.log.storage.system.enable": "false",
        "remote.log.storage.manager.class.name": "com.example.Store",
        "rsm.config.storage.aws.secret.access.key": SECRET,
        "log.local.retention.ms": "a day",
        "remote.log.manager.task.interval.ms": "0",
    })
    log = broker.log_text()
    assert "Kafka's plug-ins are not loaded" in log and log.count("This value is ignored") == 2
    assert_no_secret(log)
    refusal = run(broker, "topic", "create", "t", "--config", "remote.storage.enable=true", code=1)
    assert f"set {URL} on all brokers" in refusal


def test_every_request_that_changes_a_topic_keeps_the_rules_of_tiering(with_folder):
    create = ("topic", "create", "refused", "--config", "remote.storage.enable=true", "--config")
    assert "cannot have both" in run(with_folder, *create, "cleanup.policy=compact", code=1)
    assert "between 0 and retention.ms" in run(with_folder, *create, "local.retention.ms=8d", code=1)

    topic = Topic.create(with_folder, TIERED)
    assert "cannot have both" in topic.try_configure({"cleanup.policy": "compact"})
    assert "to confirm" in topic.try_configure({"remote.storage.enable": None})
    assert "no more records" in topic.try_configure({"remote.log.copy.disable": "true", "local.retention.ms": 5})
    # AlterConfigs removes what it does not name.
    admin = AdminClient({"bootstrap.servers": with_folder.bootstrap})
    [replaced] = admin.alter_configs([ConfigResource("topic", topic.name, {"retention.ms": "-1"})]).values()
    with pytest.raises(KafkaException, match="INVALID_CONFIG.*to confirm"):
        replaced.result(30)
    compact_all = ("config", "set", "broker", "default", "log.cleanup.policy=compact")
    assert f"would compact the tiered topic {topic.name}" in run(with_folder, *compact_all, code=1)

    topic.configure({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    run(with_folder, *compact_all)
    assert "cannot have both" in topic.try_configure(TIERED)

    assert topic.client.commit("g", topic.name, 0) == OK
    offsets = Topic(with_folder, "__consumer_offsets")
    assert "internal topic" in offsets.try_configure({**TIERED, "cleanup.policy": "delete"})
