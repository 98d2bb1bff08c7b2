"""A password that is replaced or deleted ends what was opened with it."""

import base64
import concurrent.futures
import contextlib
import time

import pytest
from commands import run
from delegation import User, log_in
from kafka.protocol.consumer import FetchRequest
from logins import ADMIN, client, command_config, start
from transaction_requests import OK, batch

# `log_in` takes the bytes whose base64 is the password.
SECRET = b"first"
PASSWORD = base64.b64encode(SECRET).decode()


class Site:
    def __init__(self, make_broker, folder):
        self.broker = start(make_broker, "SASL_PLAINTEXT", sasl_plain_without_tls="true", delegation_token_secret_key="secret",
                            connection_failed_authentication_delay_ms=0, cores=2)
        self.as_admin = command_config(folder, client(self.broker, **ADMIN))
        self.admin = User(self.broker.bootstrap, ADMIN.values())
        self.admin.create(partitions=1, name="t")
        for name in ("alice", "bob"):
            self.set_password(name, PASSWORD)

    def set_password(self, name, password):
        run(self.broker, "user", "add", name, *self.as_admin, input=f"{password}\n")

    def plain(self, name):
        user = User(self.broker.bootstrap, (name, PASSWORD))
        assert user.fetch("t", 0) == OK
        return user

    def fetch(self, user, wait_ms=0):
        """On the user's open connection, and only once."""
        topics = [{"topic": "t", "partitions": [{"partition": 0, "fetch_offset": 0, "partition_max_bytes": 1 << 20}]}]
        return user.ask(self.broker.port, FetchRequest, 12, max_wait_ms=wait_ms, min_bytes=1, topics=topics)


@pytest.fixture
def site(make_broker, tmp_path):
    return Site(make_broker, tmp_path)


@pytest.fixture(params=["deleted", "replaced"])
def revoke(request, site):
    if request.param == "deleted":
        return lambda name: run(site.broker, "user", "delete", name, *site.as_admin)
    return lambda name: site.set_password(name, "second")


def test_connections_end_with_their_password(site, revoke):
    by_scram = log_in(site.broker.port, "alice", SECRET, extension="")
    assert by_scram.may_see("t") == OK
    of_alice, of_bob = [site.plain("alice"), by_scram], site.plain("bob")
    revoke("alice")
    for user in of_alice:
        with pytest.raises(ConnectionError):
            site.fetch(user)
    assert site.fetch(of_bob).responses


def test_a_waiting_fetch_gets_no_later_record(site, revoke):
    alice = site.plain("alice")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        waiting = pool.submit(site.fetch, alice, 20_000)
        # For the request to arrive.
        time.sleep(0.2)
        revoke("alice")
        assert not waiting.done()
        assert site.admin.produce("t", 0, batch(["late"])) == OK
        assert isinstance(waiting.exception(30), ConnectionError)


def test_a_fetch_waits_no_longer_than_its_login_lasts(site):
    token = site.plain("alice").create_token(lifetime_ms=5_000)
    job = log_in(site.broker.port, token.TokenId, token.Hmac)
    # Whether it gets an empty response or none, it does not wait for records of the next ten minutes.
    with contextlib.suppress(ConnectionError):
        assert not site.fetch(job, 600_000).responses[0].partitions[0].records


def test_tokens_end_with_the_password_of_their_owner_or_creator(site, revoke):
    alice, bob = site.plain("alice"), site.plain("bob")
    ending = [alice.create_token(), alice.create_token("bob"), bob.create_token("alice")]
    staying = bob.create_token(renewers=["alice"])
    jobs = [log_in(site.broker.port, token.TokenId, token.Hmac) for token in ending]
    assert [job.may_see("t") for job in jobs] == [OK] * 3
    revoke("alice")
    assert list(site.admin.tokens()) == [staying.TokenId]
    for token, job in zip(ending, jobs, strict=True):
        assert "expired" in log_in(site.broker.port, token.TokenId, token.Hmac).failure
        with pytest.raises(ConnectionError):
            job.may_see("t")


def test_a_user_learns_that_its_own_password_is_replaced(site):
    assert "can log in" in run(site.broker, "user", "add", "admin", *site.as_admin, input="second\n")
    with pytest.raises(ConnectionError):
        site.fetch(site.admin)
