"""Profiles and variables choose the cluster of a command."""

import json
import select
import socket
import subprocess

import pytest
from conftest import BINARY, Broker, clean_environment, free_port

PASSWORD = 'sé "cret\\'
LOGIN = ["--set", "security.protocol=SASL_PLAINTEXT", "--set", "sasl.username=alice"]


class User:
    """Somebody with a folder for profiles."""

    def __init__(self, folder):
        self.folder = folder
        self.file = folder / "millrace" / "profiles.toml"

    def start(self, *arguments, **variables):
        environment = clean_environment() | {"XDG_CONFIG_HOME": str(self.folder)} | variables
        pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        return subprocess.Popen([BINARY, *map(str, arguments)], env=environment, text=True, **pipes)

    def run(self, *arguments, input="", code=0, **variables):
        """What the command prints, on standard error if it fails."""
        process = self.start(*arguments, **variables)
        out, error = process.communicate(input, timeout=60)
        assert process.returncode == code, (out, error)
        assert "cret" not in out + error
        assert code != 1 or error.count("\n") == 1, "one clear line"
        return error if code else out

    def shown(self, *arguments, **options):
        return json.loads(self.run(*arguments, "--output", "json", **options))

    def topics(self, *arguments, **variables):
        return [topic["name"] for topic in self.shown("topic", "list", *arguments, **variables)]


@pytest.fixture(scope="module")
def guarded():
    # A broker does not take the variables of the commands for settings.
    variables = {"MILLRACE_BOOTSTRAP_USER": f"alice:{PASSWORD}", "MILLRACE_PROFILE": "p", "MILLRACE_BOOTSTRAP": "b"}
    broker = Broker({"cores": 1, "security.protocol": "SASL_PLAINTEXT"}, env=clean_environment() | variables).start()
    yield broker
    broker.cleanup()


@pytest.fixture
def user(tmp_path):
    return User(tmp_path)


def test_options_come_before_variables_and_these_before_the_current_profile(user, broker, guarded):
    user.run("profile", "create", "dev", "-b", broker.bootstrap)
    user.run("profile", "create", "prod", "-b", guarded.bootstrap, *LOGIN, "--use", input=PASSWORD + "\n")
    user.run("topic", "create", "of-prod")
    user.run("topic", "create", "of-dev", "--profile", "dev")
    file = user.folder / "client.properties"
    file.write_text(f"bootstrap.servers={broker.bootstrap}\n")

    assert user.topics() == user.topics(MILLRACE_PROFILE="") == ["of-prod"]
    assert user.topics(MILLRACE_PROFILE="dev") == user.topics(MILLRACE_BOOTSTRAP=broker.bootstrap) == ["of-dev"]
    assert user.topics("--profile", "prod", MILLRACE_BOOTSTRAP=broker.bootstrap) == ["of-prod"]
    assert user.topics("-b", broker.bootstrap, MILLRACE_PROFILE="prod") == ["of-dev"]
    assert user.topics("--command-config", file, MILLRACE_PROFILE="prod") == ["of-dev"]
    assert "both" in user.run("topic", "list", code=1, MILLRACE_PROFILE="dev", MILLRACE_BOOTSTRAP=broker.bootstrap)
    assert "--bootstrap" in user.run("topic", "list", "-b", "", code=1)

    # Without the profile's password, its own broker refuses.
    user.run("topic", "list", "-b", guarded.bootstrap, code=1)
    user.run("topic", "list", code=1, MILLRACE_BOOTSTRAP=guarded.bootstrap)
    user.run("topic", "list", "--profile", "prod", "-b", broker.bootstrap, code=2)

    assert user.run("topic", "describe", "of-dev", code=1).endswith(f"(cluster {guarded.bootstrap} of profile prod)\n")
    user.run("profile", "use", "dev")
    assert user.topics() == ["of-dev"]


def test_the_login_of_a_file_goes_to_no_profile_that_it_may_not_be_for(user, guarded):
    login = user.folder / "login.properties"
    password = PASSWORD.replace("\\", "\\\\")
    login.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.username=alice\nsasl.password={password}\n")
    whole = user.folder / "prod.properties"
    whole.write_text(f"bootstrap.servers={guarded.bootstrap}\n{login.read_text()}")
    with socket.create_server(("127.0.0.1", 0)) as dev:
        user.run("profile", "create", "dev", "-b", f"127.0.0.1:{dev.getsockname()[1]}", "--use")
        listing = ["topic", "list", "--command-config"]
        for variables in ({}, {"MILLRACE_PROFILE": "dev"}):
            assert "has no bootstrap.servers" in user.run(*listing, login, code=1, **variables)
        assert f"is for {guarded.bootstrap}, but profile dev" in user.run(*listing, whole, "--profile", "dev", code=1)
        assert select.select([dev], [], [], 0)[0] == [], "nothing has connected"
    user.run("profile", "create", "prod", "-b", guarded.bootstrap)
    user.run(*listing, login, MILLRACE_BOOTSTRAP=guarded.bootstrap)
    for file in (login, whole):
        user.run(*listing, file, "--profile", "prod")


def test_profiles_are_kept_in_a_private_file_and_shown_without_secrets(user):
    file = user.folder / "client.properties"
    jaas = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="a" password="secret";'
    file.write_text(f"bootstrap.servers=a:1\nsecurity.protocol=SASL_PLAINTEXT\nsasl.jaas.config={jaas}\nother=secret\n")
    user.run("profile", "create", "one", "--command-config", file)
    assert "exists already" in user.run("profile", "create", "one", "-b", "b:2", code=1)
    settings = {"security.protocol": "SASL_PLAINTEXT", "sasl.jaas.config": None, "other": None}
    one = {"name": "one", "current": False, "bootstrap": "a:1", "settings": settings}
    assert user.shown("profile", "list") == [one]
    assert user.shown("profile", "use", "one") == user.shown("profile", "show") == one | {"current": True}
    assert "sasl.jaas.config=[hidden]\n" in user.run("profile", "show")
    assert user.shown("profile", "clear") == {"previous": "one"}
    assert "no profile is current" in user.run("profile", "show", code=1)

    user.file.chmod(0o644)
    together = [user.start("profile", "create", f"p{number}", "-b", "c:3", "--use") for number in range(6)]
    assert [process.communicate(timeout=60)[1] for process in together] == [""] * 6
    listed = user.shown("profile", "list")
    assert len(listed) == 7 and user.file.stat().st_mode & 0o777 == 0o600
    (current,) = [profile["name"] for profile in listed if profile["current"]]
    assert "no profile is current" in user.run("profile", "delete", current)
    assert "current" not in user.file.read_text()

    for wrong, reason in [("sasl.password=secret", "needs security.protocol"), ("pasword=secret", "a profile takes")]:
        assert reason in user.run("profile", "create", "two", "-b", "a:1", "--set", wrong, code=1)


def test_an_unknown_profile_or_a_damaged_file_is_named(user, broker):
    assert 'no profile "prod"' in user.run("topic", "list", "--profile", "prod", code=1)
    assert "MILLRACE_PROFILE" in user.run("topic", "list", code=1, MILLRACE_PROFILE="prod")
    user.run("profile", "create", "down", "-b", f"127.0.0.1:{free_port()}")
    assert "of profile down" in user.run("topic", "list", "--profile", "down", code=1)
    assert "no profile" in user.run("profile", "use", "prod", code=1)
    good = f'current = "a"\n[profiles.a]\nbootstrap.servers = "{broker.bootstrap}"\n'
    for encoding in ["utf-8", "utf-8-sig", "utf-16"]:
        user.file.write_text(good, encoding=encoding, newline="\r\n")
        assert user.topics() == user.topics("-b", broker.bootstrap)
    for text, reason in [
        (good + "sasl.password = secret\n", "line 4"),
        (good + "sasl.password = 1234\n", "needs quotes"),
        (good + 'current = "a"\n', "before the first table"),
        (good.replace("servers", "server"), "has no bootstrap.servers"),
        (good.replace("profiles.", "profile."), "neither"),
    ]:
        user.file.write_text(text)
        for command in (["topic", "list"], ["profile", "create", "b", "-b", "a:1"]):
            error = user.run(*command, code=1)
            assert str(user.file) in error and reason in error
        assert user.file.read_text() == text
    user.topics("-b", broker.bootstrap)
    user.file.write_text(good.replace('"a"', '"gone"'))
    assert '"gone" does not exist' in user.run("topic", "list", code=1)
    user.run("profile", "use", "a")
    user.topics()
