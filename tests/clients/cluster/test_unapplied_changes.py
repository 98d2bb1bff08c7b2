"""A node that is cut off lacks changes of the metadata. Neither it nor the others hide that."""

import contextlib
import signal

import pytest
from commands import run
from conftest import clean_environment
from delegation import User
from group_requests import APIS, GroupClient
from logins import ADMIN, AUTHORIZER, client, command_config
from transaction_requests import ERRORS, OK, wait

SECURED = {
    "security.protocol": "SASL_PLAINTEXT", "sasl.plain.without.tls": "true", "authorizer.class.name": AUTHORIZER,
    "super.users": "User:admin", "delegation.token.secret.key": "a secret of all brokers",
}
NAMES_NODE_3 = "have not applied it, and grant the old rights if they run: 3."


class Site:
    """Three nodes with ACLs. Commands go to the first."""

    def __init__(self, make_cluster, folder):
        self.cluster = make_cluster(settings=SECURED, start=False)
        for node in self.cluster.nodes:
            node.environment = {**clean_environment(), "MILLRACE_BOOTSTRAP_USER": "admin:admin:secret"}
        self.cluster.start_all()
        self.bootstrap = f"127.0.0.1:{self.cluster.node(1).port}"
        self.as_admin = command_config(folder, client(self.cluster.node(1), **ADMIN))

    def run(self, command, **options):
        return run(self, *command.split(), *self.as_admin, **options)


@pytest.fixture
def site(make_cluster, tmp_path):
    return Site(make_cluster, tmp_path)


def test_a_command_that_takes_a_right_away_names_the_node_that_lacks_the_change(site):
    admin = User(site.bootstrap, ADMIN.values())
    tokens = [admin.create_token() for _ in range(2)]
    for user in ("alice", "bob", "eve"):
        site.run(f"acl add --user {user} --topic t --operation read")
    site.run("acl delete --user alice")
    site.run("user add bob", input="first\n")
    assert admin.expire(tokens[0]) == OK

    site.cluster.node(3).signal(signal.SIGSTOP)
    wait("the quorum has a leader", lambda: not isinstance(admin.create_token(), str))
    assert NAMES_NODE_3 in site.run("acl delete --user bob", code=1)
    assert "bob" not in site.run("acl list"), "the change is stored"
    assert NAMES_NODE_3 in site.run("acl add --user eve --topic t --operation read --deny", code=1)
    assert NAMES_NODE_3 in site.run("user add bob", input="second\n", code=1)
    assert NAMES_NODE_3 in site.run("user delete bob", code=1)
    site.run("user add carol", input="new\n")
    assert admin.expire(tokens[1]) == "REQUEST_TIMED_OUT"
    wait("the log names the node", lambda: NAMES_NODE_3 in site.cluster.node(1).log_text())
    site.run("acl add --user alice --topic t --operation read")

    site.cluster.node(3).kill()
    site.run("config set broker 3 broker.stopped=true")
    site.run("acl delete --user eve")


def test_a_node_without_the_quorum_denies_no_topic(make_cluster):
    cluster = make_cluster()
    client = GroupClient(f"127.0.0.1:{cluster.node(1).port}")

    def errors():
        resources = [{"ResourceType": 2, "ResourceName": "none", "ConfigurationKeys": None}]
        deleted = client.ask_any(APIS["DeleteTopics"], 5, TopicNames=["none"], TimeoutMs=10_000).Responses[0]
        described = client.ask_any(APIS["DescribeConfigs"], 4, Resources=resources).Results[0]
        found = client.ask_any(APIS["Metadata"], 12, Topics=[{"Name": "none"}], AllowAutoTopicCreation=False).Topics[0]
        return [ERRORS[result.ErrorCode] for result in (deleted, described, found)]

    assert errors() == ["UNKNOWN_TOPIC_OR_PARTITION"] * 3
    for node in (2, 3):
        cluster.node(node).signal(signal.SIGSTOP)
    assert errors() == ["NOT_CONTROLLER", "NOT_CONTROLLER", "LEADER_NOT_AVAILABLE"]


def test_a_node_without_the_quorum_lists_no_old_rights(site):
    with contextlib.closing(GroupClient(site.bootstrap, tuple(ADMIN.values()))) as admin:
        any_acl = dict.fromkeys(("ResourceTypeFilter", "PatternTypeFilter", "Operation", "PermissionType"), 1)
        lists = [
            ("DescribeAcls", 3, any_acl), ("DescribeUserScramCredentials", 0, {}), ("DescribeClientQuotas", 1, {}),
            ("ListConfigResources", 1, {}), ("ListPartitionReassignments", 0, {}),
        ]

        def errors():
            return {ERRORS[admin.ask_any(APIS[api], version, **fields).ErrorCode] for api, version, fields in lists}

        wait("it lists them", lambda: errors() == {OK})
        for node in (2, 3):
            site.cluster.node(node).signal(signal.SIGSTOP)
        wait("its lease has ended", lambda: errors() == {"NOT_CONTROLLER"})
    assert "quorum does not answer" in site.run("acl list", code=1)
