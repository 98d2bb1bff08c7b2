"""Keys and certificates as openssl and keytool make them, and brokers and clients that use them."""

import re
import socket
import ssl
import struct
import subprocess

from conftest import BINARY, clean_environment
from needs import need_programs_in

PASSWORD = "store-s3cret"
KEY_PASSWORD = "key-s3cret"
P256, P384, P521 = (f"ec -pkeyopt ec_paramgen_curve:P-{bits}" for bits in (256, 384, 521))
HOSTS = "subjectAltName=DNS:localhost,IP:127.0.0.1"


class Pki:
    """A folder with NAME.key, NAME.crt and both in NAME.pem for each name."""

    def __init__(self, folder):
        self.folder = folder

    def __truediv__(self, name):
        return self.folder / name

    def shell(self, command, typed=()):
        need_programs_in(command)
        # Without a terminal the tools read passwords from standard input.
        done = subprocess.run(["bash", "-ec", command], cwd=self.folder, input="".join(f"{line}\n" for line in typed),
                              capture_output=True, text=True, timeout=120, start_new_session=True, check=False)
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        return done.stdout

    def follow(self, message, typed=()):
        """Runs the command that a message suggests."""
        [command] = [span for span in re.findall(r"`([^`]+)`", message) if re.search("openssl|keytool", span)]
        self.shell(command, typed)

    def join(self, name, *parts):
        (self / name).write_text("".join((self / part).read_text() for part in parts))
        return self / name

    def self_signed(self, name, key=P256, options=""):
        self.shell(f"openssl req -x509 -newkey {key} -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt "
                   f"-days 90 {options}")
        return self.join(f"{name}.pem", f"{name}.key", f"{name}.crt")

    def issue(self, name, ca="ca", key=P256, extensions=HOSTS, options="-days 90", subject=None):
        """Without extensions the certificate is of version 1."""
        self.shell(f"openssl req -newkey {key} -nodes -subj /CN={subject or name} -keyout {name}.key -out {name}.csr")
        sign = f"-in {name}.csr -CA {ca}.crt -CAkey {ca}.key -out {name}.crt {options}"
        if extensions:
            self.shell(f"echo '{extensions}' | openssl x509 -req {sign} -extfile /dev/stdin")
        else:
            # From OpenSSL 3.2 on, version 1 must be asked for.
            self.shell(f"openssl req -x509v1 -config /dev/null {sign} || openssl x509 -req {sign}")
            assert "Version: 1" in self.shell(f"openssl x509 -in {name}.crt -noout -text")
        return self.join(f"{name}.pem", f"{name}.key", f"{name}.crt")

    def pkcs12(self, name, out, options=""):
        self.shell(f"openssl pkcs12 -export -in {name}.pem -name own -out {out} -passout pass:{PASSWORD} {options}")
        return self / out

    def java_store(self, name, out, kind, password=PASSWORD):
        self.pkcs12(name, "source.p12")
        self.shell(f"LC_ALL=C.UTF-8 keytool -importkeystore -srckeystore source.p12 -srcstorepass {PASSWORD} "
                   f"-srcalias own -destkeystore {out} -deststoretype {kind} -deststorepass {password} "
                   f"-destkeypass {KEY_PASSWORD}")
        return self / out

    def java_trust(self, name, out, kind):
        self.shell(f"keytool -importcert -noprompt -file {name}.crt -keystore {out} -storetype {kind} "
                   f"-storepass {PASSWORD}")
        return self / out

    def inline(self, name):
        """A file's PEM on one line, as the continued lines of a properties file give it."""
        return (self / name).read_text().replace("\n", " ")


def handshake(broker, ca, certificate=None, version=None, ciphers=None):
    """What OpenSSL agrees on with a broker that then answers a request; None if it is refused."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.set_ciphers(f"{ciphers or 'DEFAULT'}:@SECLEVEL=0")
    context.load_verify_locations(ca)
    if version:
        context.minimum_version = context.maximum_version = version
    if certificate:
        context.load_cert_chain(certificate)
    try:
        with context.wrap_socket(socket.create_connection(("127.0.0.1", broker.port), 30)) as connection:
            connection.sendall(struct.pack(">ihhih", 10, 18, 0, 1, -1))  # ApiVersions
            subject = connection.getpeercert()["subject"][0][0][1]
            agreed = {"version": connection.version(), "suite": connection.cipher()[0], "name": subject}
            return agreed if connection.recv(4) else None
    except (ssl.SSLError, ConnectionError):
        return None


def millrace(*arguments, **options):
    return subprocess.run([BINARY, *map(str, arguments)], capture_output=True, encoding="utf-8", timeout=90,
                          check=False, env=clean_environment(), **options)


def properties(path, settings):
    path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()), encoding="utf-8")
    return path


def refusal(folder, settings):
    """Why a broker does not start with these settings."""
    file = properties(folder / "refused.properties", settings)
    ended = millrace("serve", "--config", file, "--data-dir", folder / "refused", "--kafka-listen", "127.0.0.1:0")
    assert ended.returncode == 1 and "s3cret" not in ended.stderr, ended.stderr
    return ended.stderr


def list_topics(broker, folder, settings, host="127.0.0.1"):
    file = properties(folder / "client.properties", {"security.protocol": "SSL", **settings})
    done = millrace("topic", "list", "--bootstrap", f"{host}:{broker.port}", "--command-config", file)
    assert "s3cret" not in done.stderr, done.stderr
    return done


def tls(keystore=None, truststore=None, **more):
    """Settings of a broker; `_` in the names of further ones stands for a dot."""
    settings = {"cores": 1, "security.protocol": "SSL", **{name.replace("_", "."): v for name, v in more.items()}}
    if keystore:
        settings["ssl.keystore.location"] = keystore
    if truststore:
        settings |= {"ssl.truststore.location": truststore, "ssl.client.auth": "required"}
    return settings
