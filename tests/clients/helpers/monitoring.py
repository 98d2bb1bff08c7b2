"""A node's HTTP port: metrics and the console's routes."""

import base64
import json
import ssl
import urllib.request

from prometheus_client.openmetrics.parser import text_string_to_metric_families


def get(port, path):
    """Status and text of a response."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=10) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as refused:
        return refused.code, refused.read().decode()


def samples(port, path="/metrics"):
    """Values of all samples, by name and labels."""
    status, text = get(port, path)
    assert status == 200, text
    found = {}
    for family in text_string_to_metric_families(text):
        assert family.documentation, family.name
        for sample in family.samples:
            key = (sample.name, *sorted(sample.labels.items()))
            assert key not in found, key
            found[key] = sample.value
    return found


def get_by_tls(certificates, port, path, login=None):
    """Status and text of a response to a user."""
    headers = {"Authorization": "Basic " + base64.b64encode(login.encode()).decode()} if login else {}
    asked = urllib.request.Request(f"https://127.0.0.1:{port}{path}", headers=headers)
    try:
        with urllib.request.urlopen(asked, timeout=20, context=ssl.create_default_context(cafile=certificates / "ca.pem")) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as refused:
        return refused.code, refused.read().decode()


def records(port, query, status=200):
    found, text = get(port, f"/console/records?{query}")
    assert found == status, text
    return json.loads(text) if status == 200 else text
