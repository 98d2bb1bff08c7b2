"""The list of commands in `millrace --help`, and refusals that point to a command."""

import contextlib
import re

import pytest
from commands import completed
from group_requests import APIS, GroupClient

CLIENT_METRICS = 16


def test_every_command_is_under_a_heading_and_the_daily_ones_come_first(tmp_path):
    sections = dict(re.findall(r"^(\w[\w ]*):\n((?:  .*\n)+)", completed("--help").stdout, re.MULTILINE))
    assert "Other commands" not in sections, "give these a heading in src/help.rs"
    assert "--version" in sections.pop("Options")
    listed = [line.split()[0] for lines in sections.values() for line in lines.splitlines()]
    assert (next(iter(sections)), listed[:3]) == ("Daily work", ["topic", "produce", "consume"])
    assert completed("man-pages", tmp_path).returncode == 0
    in_manual = re.findall(r"^millrace\\-(.*)\(1\)$", (tmp_path / "millrace.1").read_text(), re.MULTILINE)
    assert set(listed) - {"help"} == {name.replace("\\", "") for name in in_manual} - {"help"}
    assert "Daily work" not in completed("topic", "--help").stdout


@pytest.mark.parametrize("setting", ["create.topic.policy.class.name", "alter.config.policy.class.name"])
def test_a_policy_class_stops_the_start_and_points_to_the_rules(tmp_path, setting):
    done = completed("serve", "--data-dir", tmp_path, "--set", f"{setting}=com.example.Policy")
    assert done.returncode == 1 and "millrace rule set" in done.stderr


def test_a_subscription_to_client_metrics_points_to_the_list_of_clients(broker):
    resources = [{"ResourceType": CLIENT_METRICS, "ResourceName": "all", "Configs": [{"Name": "metrics", "Value": "*"}]}]
    with contextlib.closing(GroupClient(broker.bootstrap)) as client:
        (told,) = client.ask_any(APIS["IncrementalAlterConfigs"], 1, Resources=resources).Responses
    assert "KIP-714" in told.ErrorMessage and "millrace client list" in told.ErrorMessage
