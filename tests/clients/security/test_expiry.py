"""A connection ends with its client's certificate or Kerberos ticket."""

import http.client
import socket
import ssl
import struct
import time

import pytest
from conftest import clean_environment, free_port
from frames import answer, connect, request
from frozen_folders import FAKETIME, needs_faketime
from pki import Pki, tls
from realm import SASL_AUTHENTICATE, Ticket, authenticate, shake_hands
from timing import wait

METADATA = request(3, 1, b"\0\0\0\0")
SCRAPE = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n"


def is_served(connection):
    try:
        connection.sendall(METADATA)
        return bool(answer(connection))
    except (ConnectionError, ssl.SSLError):
        return False


@pytest.fixture
def pki(tmp_path):
    """Alice and the broker are of `ca`, and Bob of `other`. Both CAs are in `trusted`."""
    pki = Pki(tmp_path)
    for ca in ("ca", "other"):
        pki.self_signed(ca)
    pki.issue("broker")
    pki.issue("alice")
    pki.issue("bob", ca="other")
    pki.join("trusted", "ca.crt", "other.crt")
    return pki


def context_of(pki, name):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(pki / "ca.crt")
    context.load_cert_chain(pki / f"{name}.pem")
    return context


def open_with(context, port, session=None):
    return context.wrap_socket(socket.create_connection(("127.0.0.1", port), 30), server_hostname="localhost", session=session)


def scrape(connection):
    connection.sendall(SCRAPE)
    response = http.client.HTTPResponse(connection)
    response.begin()
    response.read()
    return response.status


def test_a_connection_ends_when_its_ca_leaves_the_trust_store(make_broker, pki):
    broker = make_broker(settings=tls(pki / "broker.pem", pki / "trusted"))
    with open_with(context_of(pki, "alice"), broker.port) as alice, open_with(context_of(pki, "bob"), broker.port) as bob:
        assert is_served(alice) and is_served(bob)
        pki.join("new", "ca.crt").replace(pki / "trusted")
        wait("Bob's connection ends", lambda: not is_served(bob))
        assert is_served(alice)
    wait("the log says why", lambda: "no longer trusted" in broker.log_text())


@needs_faketime
def test_an_expired_certificate_keeps_no_connection_and_resumes_no_session(make_broker, pki):
    # An hour is left.
    pki.shell(f"LD_PRELOAD={FAKETIME} FAKETIME=-23h openssl x509 -req -in bob.csr -CA other.crt -CAkey other.key -out bob.crt -days 1")
    pki.join("bob.pem", "bob.key", "bob.crt")
    clock, admin = pki / "clock", free_port()
    clock.write_text("+0")
    faked = {"LD_PRELOAD": str(FAKETIME), "FAKETIME_TIMESTAMP_FILE": str(clock), "FAKETIME_CACHE_DURATION": "1", "DONT_FAKE_MONOTONIC": "1"}
    broker = make_broker(settings=tls(pki / "broker.pem", pki / "trusted", admin_listen=f"127.0.0.1:{admin}"), env=clean_environment() | faked)
    of_bob = context_of(pki, "bob")
    with open_with(of_bob, admin) as scraper:
        assert scrape(scraper) == 200
        scraper_session = scraper.session
    with open_with(context_of(pki, "alice"), broker.port) as alice, open_with(of_bob, broker.port) as bob:
        assert is_served(alice) and is_served(bob)
        session = bob.session
        (pki / "later").write_text("+2h")
        (pki / "later").replace(clock)
        wait("Bob's connection ends", lambda: not is_served(bob))
        assert is_served(alice)
    with open_with(of_bob, broker.port, session) as bob:
        assert bob.session_reused and not is_served(bob)
    with open_with(of_bob, admin, scraper_session) as scraper:
        assert scraper.session_reused and scrape(scraper) == 401


@pytest.mark.parametrize(("max_reauth_ms", "seconds"), [(0, 3_600 + 300), (7_200_000, 7_200)])
def test_a_kerberos_login_lasts_as_long_as_its_ticket_and_the_clock_skew(make_broker, realm, max_reauth_ms, seconds):
    broker = make_broker(settings=realm.broker_settings() | {"connections.max.reauth.ms": max_reauth_ms})
    realm.add(f"hourly{seconds}", "-maxlife", "1 hour")
    began = time.monotonic()
    ticket = Ticket(realm.kinit(f"hourly{seconds}"))
    with connect(broker) as connection:
        shake_hands(connection)
        last = ticket.choose(authenticate(connection, ticket.first))
        connection.sendall(request(SASL_AUTHENTICATE, 1, struct.pack(">i", len(last)) + last))
        error, lifetime_ms = struct.unpack(">hxxxxxxq", answer(connection)[4:])
    # Kerberos counts whole seconds.
    assert error == 0 and seconds - (time.monotonic() - began) - 2 <= lifetime_ms / 1_000 <= seconds
