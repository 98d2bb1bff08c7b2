"""Draining, a slow disk, and being replaceable or stopped are states of one node, which look like settings."""

import pytest
from commands import run, shown
from confluent_kafka.admin import AdminClient, ConfigResource, ResourceType

STATES = ["broker.draining", "broker.slow.disk", "broker.replaceable", "broker.stopped"]


def states(broker):
    return {s["name"] for s in shown(broker, "config", "get", "broker", 0)
            if s["name"] in STATES and s["value"] == "true"}


def test_a_state_is_no_default_and_no_static_value(make_broker):
    broker = make_broker(settings=dict.fromkeys(STATES, "true"))
    for name in STATES:
        assert f"{name} is a state of one node" in broker.log_text()
        refusal = run(broker, "config", "set", "broker", "default", f"{name}=true", code=1)
        assert f"{name} is a state of one node" in refusal
    assert states(broker) == set()
    node, = shown(broker, "cluster", "status")["nodes"]
    assert not node["draining"] and not node["slow_disk"]
    run(broker, "topic", "create", "t")


def test_a_client_cannot_report_a_slow_disk(make_broker):
    broker = make_broker()
    assert "only that node sets" in run(broker, "config", "set", "broker", 0, "broker.slow.disk=true", code=1)
    run(broker, "config", "set", "broker", 0, "broker.slow.disk=false")
    assert states(broker) == set()


@pytest.mark.parametrize("state", ["broker.draining", "broker.replaceable"])
def test_replacing_the_settings_of_a_node_keeps_its_states(make_broker, state):
    broker = make_broker()
    run(broker, "config", "set", "broker", 0, f"{state}=true", "slow.request.log.ms=5000")
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    resource = ConfigResource(ResourceType.BROKER, "0", set_config={"logging.level": "warn"})
    admin.alter_configs([resource])[resource].result(30)
    dynamic = {s["name"] for s in shown(broker, "config", "get", "broker", 0) if s["source"] == "dynamic"}
    assert dynamic == {state, "logging.level"}
    assert states(broker) == {state}
