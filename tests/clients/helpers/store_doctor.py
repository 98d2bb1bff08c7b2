"""What `millrace doctor` finds out about an object store."""

import json

from commands import millrace
from s3_servers import SECRET

URL, ENDPOINT, KEYS = "remote.storage.url", "remote.storage.endpoint", "remote.storage.credentials.file"
WRONG_SECRET = "not/the+secret"


def config_file(folder, settings):
    path = folder / "server.properties"
    path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return path


def doctor(folder, settings, data_dir=None, code=0, **variables):
    """The levels and texts of the findings about the store."""
    printed, errors = millrace("doctor", "--config", config_file(folder, settings), "--data-dir", data_dir or folder,
                               "--output", "json", code=code, **variables)
    assert_no_secret(printed.decode() + errors)
    findings = json.loads(printed)["findings"]
    return [(found["level"], found["text"]) for found in findings if found["what"] == "object store"]


def assert_no_secret(text):
    assert SECRET not in text and WRONG_SECRET not in text
