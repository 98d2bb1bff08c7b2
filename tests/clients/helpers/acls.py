"""A broker with ACLs, and its audit log."""

import json

from commands import run
from logins import ADMIN, AUTHORIZER, client, command_config, start
from transaction_requests import Client, wait

ID_DENIED, TOPIC_DENIED = "TRANSACTIONAL_ID_AUTHORIZATION_FAILED", "TOPIC_AUTHORIZATION_FAILED"
GROUP_DENIED, CLUSTER_DENIED = "GROUP_AUTHORIZATION_FAILED", "CLUSTER_AUTHORIZATION_FAILED"


class Secured:
    """A broker with ACLs, the topics "t" and "secret", a super user, and alice without any right."""

    def __init__(self, make_broker, folder):
        self.audit = folder / "audit.jsonl"
        self.broker = start(make_broker, "SASL_PLAINTEXT", sasl_plain_without_tls="true", authorizer_class_name=AUTHORIZER,
                            super_users="User:admin", audit_log_path=self.audit)
        self.as_admin = command_config(folder, client(self.broker, **ADMIN))
        run(self.broker, "user", "add", "alice", *self.as_admin, input="a\n")
        self.admin, self.alice = (Client(self.broker.bootstrap, login) for login in (ADMIN.values(), ("alice", "a")))
        for topic in ("t", "secret"):
            self.admin.create(name=topic)
        assert self.admin.group_offset("g", "t") == -1

    def allow(self, operation, *resource):
        run(self.broker, "acl", "add", "--user", "alice", *resource, "--operation", operation, *self.as_admin)


def wait_for_audit(path, **fields):
    def is_there():
        return any(fields.items() <= json.loads(line).items() for line in path.read_text().splitlines())

    wait(f"the audit log has {fields}", is_there)
