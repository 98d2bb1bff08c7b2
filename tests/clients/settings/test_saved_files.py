"""Settings, PEM and passwords are read however an editor or a shell has saved them."""

from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource, ResourceType
from conftest import clean_environment, free_port
from pki import Pki, handshake, millrace, tls

SAVED = {
    "BOM and CRLF": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "CR": lambda text: text.replace("\n", "\r").encode(),
    "UTF-16": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
}
saved_in_each_way = pytest.mark.parametrize("save", SAVED.values(), ids=SAVED)


@saved_in_each_way
@pytest.mark.parametrize("text", [
    "# für Tests\nbroker.rack: Zürich\nsuper.users=User:CN=a,O=b;\\\n  User:c\n",
    '# für Tests\nbroker.rack = "Zürich"\nsuper.users = ["User:CN=a,O=b", "User:c"]\n',
], ids=["properties", "TOML"])
def test_a_file_of_settings(make_broker, tmp_path, save, text):
    (tmp_path / "broker.conf").write_bytes(save(text))
    broker = make_broker(settings={"cores": 1}, args=["--config", str(tmp_path / "broker.conf")])
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    [entries] = admin.describe_configs([ConfigResource(ResourceType.BROKER, "0")]).values()
    entries = entries.result(30)
    assert (entries["broker.rack"].value, entries["super.users"].value) == ("Zürich", "User:CN=a,O=b;User:c")


@saved_in_each_way
def test_passwords_in_files_and_in_jaas(make_broker, tmp_path, save):
    broker = make_broker(settings={"cores": 1, "security.protocol": "SASL_PLAINTEXT"},
                         env=clean_environment() | {"MILLRACE_BOOTSTRAP_USER": "admin:first\r\n"})

    def as_user(options, *command):
        (tmp_path / "client").write_bytes(save(
            f"security.protocol=SASL_PLAINTEXT\nsasl.jaas.config=ScramLoginModule required \\\n  {options};\n"))
        done = millrace(*command, "--bootstrap", broker.bootstrap, "--command-config", tmp_path / "client")
        assert done.returncode == 0, done.stderr

    (tmp_path / "password").write_bytes(save('ä "b\\ \nsecond line\n'))
    as_user("username=admin password=first", "user", "add", "alice", "--password-file", tmp_path / "password")
    as_user(r'username = "alice" /* password="old" */ password = "ä \\"b\\\\ "', "topic", "list")


@saved_in_each_way
def test_pem_for_clients_nodes_and_the_ca(make_broker, tmp_path, save):
    assert millrace("cluster", "init-ca", "--dir", tmp_path).returncode == 0
    clean = Pki(tmp_path).join("clean", "ca.pem")

    def save_again(*names):
        for name in names:
            (tmp_path / name).write_bytes(save((tmp_path / name).read_text()))

    save_again("ca.pem", "ca.key")
    for command in ("cert", "broker", "localhost"), *(("cluster", "issue", "--node-id", n) for n in (0, 1)):
        done = millrace(*command, "--dir", tmp_path)
        assert done.returncode == 0, done.stderr
    # The CA comes before the node's own certificate.
    Pki(tmp_path).join("node-0.pem", "clean", "node-0.pem")
    save_again("broker.pem", "node-0.pem", "node-0.key", "node-1.pem")
    for _ in range(2):
        assert millrace("cluster", "revoke", tmp_path / "node-1.pem", "--dir", tmp_path).returncode == 0
        save_again("ca.crl")
    assert "User:CN=node-0.millrace" in millrace("cert", "show", tmp_path / "node-0.pem").stdout
    files = {"ca": "ca.pem", "cert": "node-0.pem", "key": "node-0.key", "crl": "ca.crl"}
    address = f"127.0.0.1:{free_port()}"
    of_node = {f"cluster.tls.{name}": tmp_path / file for name, file in files.items()}
    broker = make_broker(settings=tls(tmp_path / "broker.pem", cluster_listen=address, peers=f"0@{address}") | of_node)
    assert handshake(broker, clean)["name"] == "localhost"


@pytest.mark.parametrize("name, text", [
    ("a.toml", 'cores = 1\nssl.key.password = "s3cret\n'),
    ("a.toml", 'cores = 1\nsasl.jaas.config = "M required password="s3cret";"\n'),
    ("a.properties", "ssl.key.password=\ns3cret\n"),
    ("a.properties", "ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nMIIs3cret+A==\n"),
    ("a.properties", "cores=1\nssl.key.password=s3cret\\user\n"),
    ("a.properties", "cores=1\nssl.key.pasword=s3cret\n"),
])
def test_a_mistake_is_told_by_its_line_and_without_the_password(tmp_path, name, text):
    (tmp_path / name).write_text(text)
    ended = millrace("doctor", "--config", tmp_path / name)
    assert ended.returncode == 1 and "s3cret" not in ended.stderr, ended.stderr
    assert "line 2" in ended.stderr or f"{name}:2" in ended.stderr, ended.stderr


def test_a_file_in_another_encoding_is_named_with_its_line(tmp_path: Path) -> None:
    (tmp_path / "broker.conf").write_bytes("cores=1\nssl.key.password=s3cret-ä\n".encode("latin-1"))
    ended = millrace("doctor", "--config", tmp_path / "broker.conf")
    assert ended.returncode == 1 and "s3cret" not in ended.stderr, ended.stderr
    assert "broker.conf" in ended.stderr and "line 2 is not valid UTF-8" in ended.stderr, ended.stderr
