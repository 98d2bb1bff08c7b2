"""Brokers that require TLS or a login, and the settings of their clients."""

import subprocess

import pytest
from conftest import clean_environment

ADMIN = {"sasl.username": "admin", "sasl.password": "admin:secret"}
AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"


def openssl(*arguments, cwd):
    subprocess.run(["openssl", *arguments], cwd=cwd, check=True, capture_output=True)


def issue(folder, name, subject, extension, key="rsa:2048"):
    """Makes a certificate of the CA in a folder, and one file with its key and chain."""
    openssl("req", "-newkey", *key.split(), "-nodes", "-keyout", f"{name}.key", "-out", f"{name}.csr", "-subj", subject, cwd=folder)
    (folder / f"{name}.ext").write_text(extension)
    openssl("x509", "-req", "-in", f"{name}.csr", "-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial", "-days", "30",
            "-out", f"{name}.crt", "-extfile", f"{name}.ext", cwd=folder)
    store = folder / f"{name}.pem"
    store.write_text((folder / f"{name}.key").read_text() + (folder / f"{name}.crt").read_text())
    return store


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    folder = tmp_path_factory.mktemp("certificates")
    openssl("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "ca.key", "-out", "ca.pem", "-days", "30",
            "-subj", "/CN=CA of a test", "-addext", "keyUsage=critical,keyCertSign,cRLSign", cwd=folder)
    issue(folder, "broker", "/CN=broker", "subjectAltName=IP:127.0.0.1,DNS:localhost")
    issue(folder, "alice", "/C=DE/O=Acme/CN=alice", "extendedKeyUsage=clientAuth")
    return folder


def start(make_broker, protocol, environment=(), **settings):
    environment = {**clean_environment(), "MILLRACE_BOOTSTRAP_USER": "admin:admin:secret", **dict(environment)}
    settings = {name.replace("_", "."): value for name, value in settings.items()}
    return make_broker(settings={"security.protocol": protocol, **settings}, env=environment)


def client(broker, certificates=None, mechanism="SCRAM-SHA-256", **conf):
    protocol = ("SASL_" if "sasl.username" in conf else "") + ("SSL" if certificates else "PLAINTEXT")
    conf = {"bootstrap.servers": f"127.0.0.1:{broker.port}", "security.protocol": protocol, "log_level": 0, **conf}
    if certificates:
        conf["ssl.ca.location"] = str(certificates / "ca.pem")
    if "sasl.username" in conf:
        conf["sasl.mechanism"] = mechanism
    return conf


def command_config(folder, conf):
    """A file for `millrace --command-config` and `kcat -F`."""
    path = folder / f"{conf.get('sasl.username', 'client')}.properties"
    leave_out = ("bootstrap.servers", "log_level")
    path.write_text("".join(f"{name}={value}\n" for name, value in conf.items() if name not in leave_out))
    return "--command-config", str(path)
