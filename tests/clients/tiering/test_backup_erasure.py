"""Records that are removed from a log leave its backup within `log.erasure.max.ms`."""

import compacted
import pytest
from restoring import SMALL, Site
from tiering import Store, Topic
from transaction_requests import wait

SETTINGS = SMALL | compacted.PROMPT | {"log.erasure.max.ms": 2_000}


@pytest.fixture
def make_site(make_broker, tmp_path):
    store = Store(tmp_path / "store")
    return lambda: Site(make_broker(settings=store.settings(SETTINGS)), store)


def has(site, text):
    def content(path):
        try:
            return path.read_bytes()
        except FileNotFoundError:
            return b""

    return any(text.encode() in content(path) for path in site.store.files("*/topics/**/*"))


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_value_and_a_key_that_the_cleaner_has_removed_leave_the_backup(make_site, is_restarted):
    site = make_site()
    held = {"cleanup.policy": "compact", "min.compaction.lag.ms": 3_600_000, "delete.retention.ms": 100}
    Topic.create(site.served, held, name="customers")
    site.run("produce", "customers", "--key-separator", ":", "--null-as", "NULL", input=b"alice:IBAN\nbob:kept\nalice:NULL\nbob:moved\n")
    site.run("backup", "now")
    assert has(site, "IBAN")
    if is_restarted:
        site.close()
        site.served.kill()
        site.served.start()
    site.run("config", "set", "topic", "customers", "min.compaction.lag.ms=0", "max.compaction.lag.ms=100")
    wait("the backup has neither the value nor the key", lambda: not has(site, "IBAN") and not has(site, "alice"))
    site.lose()
    new = make_site()
    new.restore()
    assert new.run("consume", "customers")[0].split() == ["moved"]


def test_trimmed_records_leave_an_object_that_also_has_later_ones(make_site):
    site = make_site()
    topic = Topic.create(site.served, {"remote.storage.backup": "false"}, name="orders")
    topic.add(10)
    topic.add(10)
    topic.configure({"remote.storage.backup": "true"})
    site.run("backup", "now")
    assert len(site.store.objects(topic)) == 1 and has(site, "0:7")
    # A batch that is trimmed in part stays whole.
    assert topic.delete_records(12) == 12
    wait("the backup lacks the first batch", lambda: not has(site, "0:7"))
    site.run("backup", "verify")
    site.lose()
    new = make_site()
    new.restore()
    assert Topic(new.served, "orders").read() == topic.values[0][12:]
