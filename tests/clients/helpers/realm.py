"""A Kerberos realm with MIT's KDC on loopback, and logins that are made step by step."""

import contextlib
import ctypes
import os
import pathlib
import struct
import subprocess
from unittest import mock

import pytest
from conftest import free_port
from frames import answer, request, text
from needs import need
from timing import wait

NAME = "MILLRACE.TEST"
# The tests' brokers advertise their address.
SERVICE = "kafka/127.0.0.1"
PROGRAMS = ["/usr/sbin/krb5kdc", "/usr/sbin/kadmin.local", "kinit"]
SHA1, SHA2 = "aes256-cts-hmac-sha1-96", "aes256-cts-hmac-sha384-192"
MODULE = "com.sun.security.auth.module.Krb5LoginModule required"
NO_LAYER = b"\1\0\0\0"
SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
INITIATE, MUTUAL, INTEGRITY, CONTINUE_NEEDED = 1, 2, 32, 1


class Realm:
    def __init__(self, folder):
        self.folder = pathlib.Path(folder)
        self.kdc = f"127.0.0.1:{free_port()}"
        self.environment = {
            "KRB5_CONFIG": str(self.configuration(self.kdc)),
            "KRB5_KDC_PROFILE": str(self.folder / "kdc.conf"),
            # Neither exists, so no program finds the developer's tickets or keys.
            "KRB5CCNAME": f"FILE:{self.folder}/no-tickets",
            "KRB5_CLIENT_KTNAME": f"FILE:{self.folder}/no-keys",
        }
        (self.folder / "kdc.conf").write_text(f"""[kdcdefaults]
            kdc_listen = {self.kdc}
            kdc_tcp_listen = {self.kdc}
            [realms]
            {NAME} = {{
                database_name = {self.folder}/principals
                key_stash_file = {self.folder}/stash
                supported_enctypes = {SHA1}:normal {SHA2}:normal
            }}
            [logging]
            kdc = FILE:{self.folder}/kdc.log
        """)

    def configuration(self, kdc):
        """A krb5.conf that names this KDC, and uses no DNS."""
        path = self.folder / f"krb5-{kdc.rpartition(':')[2]}.conf"
        path.write_text(f"""[libdefaults]
            default_realm = {NAME}
            dns_lookup_kdc = false
            dns_lookup_realm = false
            dns_uri_lookup = false
            dns_canonicalize_hostname = false
            rdns = false
            qualify_shortname = ""
            udp_preference_limit = 1
            [realms]
            {NAME} = {{
                kdc = {kdc}
            }}
        """)
        return path

    def admin(self, *words):
        subprocess.run(["/usr/sbin/kadmin.local", "-r", NAME, *map(str, words)], check=True, capture_output=True)

    def add(self, principal, *options):
        self.admin("addprinc", "-randkey", *options, principal)
        return self.new_key(principal)

    def keytab(self, principal):
        return self.folder / f"{principal.replace('/', '-')}.keytab"

    def new_key(self, principal, kind=SHA1, keytab=None):
        """Changes a principal's key, and adds it to a keytab."""
        keytab = keytab or self.keytab(principal)
        self.admin("ktadd", "-k", keytab, "-e", f"{kind}:normal", principal)
        return keytab

    def kinit(self, principal, check=True):
        """A cache that has only a new ticket-granting ticket; None if kinit fails."""
        cache = f"FILE:{self.keytab(principal).with_suffix('.cache')}"
        done = subprocess.run(["kinit", "-k", "-t", self.keytab(principal), "-c", cache, principal], check=check, capture_output=True)
        return cache if done.returncode == 0 else None

    def jaas(self, principal):
        return f'{MODULE} useKeyTab=true storeKey=true keyTab="{self.keytab(principal)}" principal="{principal}@{NAME}";'

    def broker_settings(self):
        return {"security.protocol": "SASL_PLAINTEXT", "sasl.enabled.mechanisms": "GSSAPI",
                "sasl.kerberos.keytab": self.keytab(SERVICE), "sasl.kerberos.principal": f"{SERVICE}@{NAME}"}


@contextlib.contextmanager
def running(folder):
    """A realm with the principals `SERVICE` and alice. This process and its children use it meanwhile."""
    realm = Realm(folder)
    with mock.patch.dict(os.environ, realm.environment):
        subprocess.run(["/usr/sbin/kdb5_util", "-r", NAME, "create", "-s", "-P", "only-for-tests"], check=True, capture_output=True)
        realm.add(SERVICE)
        realm.add("alice")
        with subprocess.Popen(["/usr/sbin/krb5kdc", "-n", "-r", NAME], stderr=subprocess.DEVNULL) as kdc:
            try:
                wait("the KDC responds", lambda: realm.kinit("alice", check=False))
                yield realm
            finally:
                kdc.kill()


@pytest.fixture(scope="module")
def realm(tmp_path_factory):
    need(*PROGRAMS)
    with running(tmp_path_factory.mktemp("realm")) as made:
        yield made


class Buffer(ctypes.Structure):
    _fields_ = [("length", ctypes.c_size_t), ("value", ctypes.c_void_p)]

    @classmethod
    def of(cls, data):
        buffer = cls(len(data), ctypes.cast(data, ctypes.c_void_p))
        buffer.data = data
        return ctypes.byref(buffer)


class Store(ctypes.Structure):
    _fields_ = [("count", ctypes.c_uint32), ("entries", ctypes.POINTER(ctypes.c_char_p))]


class Ticket:
    """The client's side of one login, by MIT's library alone. `first` is its first message."""

    def __init__(self, cache, service=SERVICE, is_mutual=False):
        self.library = ctypes.CDLL("libgssapi_krb5.so.2")
        self.flags = INTEGRITY | MUTUAL * is_mutual
        self.credentials, self.service, self.context = ctypes.c_void_p(), ctypes.c_void_p(), ctypes.c_void_p()
        form = ctypes.c_void_p.in_dll(self.library, "GSS_KRB5_NT_PRINCIPAL_NAME")
        kerberos = ctypes.c_void_p.in_dll(self.library, "gss_mech_set_krb5")
        store = Store(1, (ctypes.c_char_p * 2)(b"ccache", cache.encode()))
        self.call("import_name", Buffer.of(service.encode()), form, ctypes.byref(self.service))
        self.call("acquire_cred_from", None, 0, kerberos, INITIATE, ctypes.byref(store), ctypes.byref(self.credentials), None, None)
        self.first = self.step(b"")

    def call(self, name, *arguments):
        minor = ctypes.c_int32()
        major = getattr(self.library, f"gss_{name}")(ctypes.byref(minor), *arguments)
        assert major in (0, CONTINUE_NEEDED), f"gss_{name}: {major:#x} {minor.value}"

    def step(self, message):
        out = Buffer()
        self.call("init_sec_context", self.credentials, ctypes.byref(self.context), self.service, None, self.flags, 0, None,
                  Buffer.of(message), None, ctypes.byref(out), None, None)
        return ctypes.string_at(out.value, out.length)

    def choose(self, offer, choice=NO_LAYER):
        """The last message."""
        offered, out = Buffer(), Buffer()
        self.call("unwrap", self.context, Buffer.of(offer), ctypes.byref(offered), None, None)
        assert ctypes.string_at(offered.value, offered.length) == NO_LAYER
        self.call("wrap", self.context, 0, 0, Buffer.of(choice), None, ctypes.byref(out))
        return ctypes.string_at(out.value, out.length)


class Refused(Exception):
    """With the broker's message."""


def shake_hands(connection, version=1):
    connection.sendall(request(SASL_HANDSHAKE, version, text("GSSAPI")))
    assert answer(connection)[4:6] == b"\0\0"


def authenticate(connection, message):
    """The broker's next message."""
    connection.sendall(request(SASL_AUTHENTICATE, 0, struct.pack(">i", len(message)) + message))
    response = answer(connection)
    code, length = struct.unpack_from(">hh", response, 4)
    if code != 0:
        raise Refused(response[8 : 8 + length].decode())
    return response[12:]


def log_in(connection, ticket, choice=NO_LAYER):
    shake_hands(connection)
    offer = authenticate(connection, ticket.first)
    assert authenticate(connection, ticket.choose(offer, choice)) == b""
