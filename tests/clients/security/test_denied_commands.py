"""A command that is denied names the right that its user lacks."""

import pytest
from commands import completed, run, shown
from logins import ADMIN, AUTHORIZER, client, command_config, start


@pytest.fixture
def site(make_broker, tmp_path):
    """A broker, and the options for `admin` and for `alice`, who may describe the topic orders and the group billing."""
    broker = start(make_broker, "SASL_PLAINTEXT", authorizer_class_name=AUTHORIZER, super_users="User:admin")
    admin = command_config(tmp_path, client(broker, **ADMIN))
    run(broker, "user", "add", "alice", *admin, input="a\n")
    run(broker, "topic", "create", "orders", "--partitions", 1, "--config", "retention.ms=1d", *admin)
    run(broker, "produce", "orders", *admin, input="tea\n")
    run(broker, "group", "seek", "billing", "--topic", "orders", "--to", "0", *admin)
    run(broker, "acl", "add", "--user", "alice", "--topic", "orders", "--group", "billing", "--operation", "describe", *admin)
    return broker, admin, command_config(tmp_path, client(broker, **{"sasl.username": "alice", "sasl.password": "a"}))


def test_a_reader_is_shown_a_topic_without_its_settings(site):
    broker, admin, alice = site
    whole, allowed = (shown(broker, "topic", "describe", "orders", *login) for login in [admin, alice])
    assert allowed["partitions"] == whole["partitions"] and whole["partitions"][0]["end_offset"] == 1
    assert (allowed["settings"], allowed["durability"]) == (None, None)
    assert whole["settings"]["retention.ms"] == "86400000" and "settings_hidden" not in whole
    text = run(broker, "topic", "describe", "orders", *alice)
    assert "the settings are not shown: " in text and "an ACL must allow DescribeConfigs on the topic" in text


def test_each_denial_names_the_right_and_its_resource(site):
    broker, _, alice = site
    unnamed = {}
    for command, right in [
        ("topic describe other", "Describe on the topic"),
        ("topic create other", "Create on the topic"),
        ("topic delete orders", "Delete on the topic"),
        ("topic add-partitions orders --partitions 2", "Alter on the topic"),
        ("topic trim orders --partition 0 --before 1", "Delete on the topic"),
        ("config get topic orders", "DescribeConfigs on the topic"),
        ("config set topic orders retention.ms=2d", "AlterConfigs on the topic"),
        ("config get broker 0", "DescribeConfigs on the cluster"),
        ("config set group billing share.delivery.count.limit=3", "AlterConfigs on the group"),
        ("produce orders", "Write on the topic"),
        ("consume orders", "Read on the topic"),
        ("consume orders --group billing", "Read on the group"),
        ("group describe other", "Describe on the group"),
        ("group seek billing --topic orders --to 1", "Read on the group"),
        ("group delete billing", "Delete on the group"),
        ("txn describe other", "Describe on the transactional id"),
        ("user list", "Describe on the cluster"),
        ("acl list", "Describe on the cluster"),
        ("acl add --user alice --topic orders --operation all", "Alter on the cluster"),
        ("quota list", "DescribeConfigs on the cluster"),
        ("quota set --user alice --produce 1MiB", "AlterConfigs on the cluster"),
        ("core list", "Describe on the cluster"),
        ("cluster status", "Describe on the cluster"),
    ]:
        done = completed(*command.split(), "-b", broker.bootstrap, *alice, input="text\n")
        if done.returncode == 0 or f"an ACL must allow {right}" not in done.stderr.splitlines()[-1]:
            unnamed[command] = done.stderr
    assert unnamed == {}
