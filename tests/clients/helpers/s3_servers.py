"""S3 servers on loopback that check signatures: moto, and SeaweedFS for scripts/soak.sh.

    with Moto(folder) as server:
        broker = make_broker(settings=server.settings("prefix"))

As a program, this file runs moto: s3_servers.py PORT [PEM FILE].
"""

import json
import os
import pathlib
import signal
import socket
import subprocess
import sys
import time

import boto3
import botocore.config
import botocore.exceptions

KEY_ID, SECRET = "AKIAMILLRACETESTS000", "fixed/secret+of/the/tests0000000000000000"
BUCKET = "millrace"
START_S = 90


def key_file(path, key_id=KEY_ID, secret=SECRET):
    """Writes a credentials file in one step, and returns its path."""
    path.with_suffix(".new").write_text(f"[default]\naws_access_key_id = {key_id}\naws_secret_access_key = {secret}\n")
    return path.with_suffix(".new").replace(path)


def ephemeral_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


class S3Server:
    """A server with the bucket `BUCKET`. `client` is a boto3 client of it. `free_port` chooses its ports."""

    # The key that makes the bucket, and that `client` has.
    owner = KEY_ID

    def __init__(self, folder, free_port=ephemeral_port, ca=None):
        self.folder, self.free_port, self.port = pathlib.Path(folder), free_port, free_port()
        self.folder.mkdir(parents=True, exist_ok=True)
        self.endpoint, self.process = f"{'https' if ca else 'http'}://127.0.0.1:{self.port}", None
        self.keys = key_file(self.folder / "keys")
        config = botocore.config.Config(retries={"total_max_attempts": 1}, proxies={}, defaults_mode="legacy",
                                        request_checksum_calculation="when_required")
        self.client = boto3.client("s3", endpoint_url=self.endpoint, region_name="us-east-1", config=config,
                                   aws_access_key_id=self.owner, aws_secret_access_key=SECRET, verify=ca and str(ca))

    def __enter__(self):
        log = self.folder / "server.log"
        with log.open("w") as output:
            self.process = subprocess.Popen(self.command(), stdout=output, stderr=output, cwd=self.folder,
                                            env=os.environ | {"AWS_EC2_METADATA_DISABLED": "true"})
        deadline = time.monotonic() + START_S
        while not self.takes_objects():
            if self.process.poll() is not None or time.monotonic() > deadline:
                self.__exit__()
                raise RuntimeError(f"the S3 server did not start:\n{log.read_text()}")
            time.sleep(0.1)
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def takes_objects(self):
        try:
            if not self.client.list_buckets()["Buckets"]:
                self.client.create_bucket(Bucket=BUCKET)
            self.client.put_object(Bucket=BUCKET, Key="ready", Body=b"yes")
            self.client.delete_object(Bucket=BUCKET, Key="ready")
        except (botocore.exceptions.BotoCoreError, botocore.exceptions.ClientError):
            return False
        return True

    def pause(self):
        """Connections are accepted, and get no response."""
        self.process.send_signal(signal.SIGSTOP)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def settings(self, prefix="cluster"):
        """The broker settings for a store below `prefix`."""
        return {
            "remote.storage.url": f"s3://{BUCKET}/{prefix}",
            "remote.storage.endpoint": self.endpoint,
            "remote.storage.credentials.file": str(self.keys),
        }

    def objects(self, prefix=""):
        """The size of each object whose name begins with `prefix`."""
        pages = self.client.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=prefix)
        return {found["Key"]: found["Size"] for page in pages for found in page.get("Contents", [])}


class Moto(S3Server):
    """It keeps objects in memory, and is slow. For HTTPS, `pem` has a key and its certificate from `ca`."""

    def __init__(self, folder, free_port=ephemeral_port, ca=None, pem=""):
        super().__init__(folder, free_port, ca)
        self.pem = pem

    def command(self):
        return [sys.executable, __file__, str(self.port), self.pem]


class SeaweedFS(S3Server):
    """`MILLRACE_TEST_WEED` names the program, which scripts/test-tools.sh installs."""

    # A write with an administrator's key would create a missing bucket.
    owner = "ADMINISTRATOR"

    def command(self):
        identities = [{"name": key, "credentials": [{"accessKey": key, "secretKey": SECRET}], "actions": actions}
                      for key, actions in [(self.owner, ["Admin"]), (KEY_ID, ["Read", "Write", "List"])]]
        (self.folder / "s3.json").write_text(json.dumps({"identities": identities}))
        ports = [f"-{part}.{port}={self.free_port()}"
                 for part in ("master", "volume", "filer") for port in ("port", "port.grpc")]
        return [
            os.environ["MILLRACE_TEST_WEED"], "server", f"-dir={self.folder}",
            # By default it binds the host's outside address, and reports to its makers.
            "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.peers=none",
            "-master.volumeSizeLimitMB=64", "-volume.max=200", "-filer", f"-filer.localSocket={self.folder}/filer",
            "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", f"-s3.localSocket={self.folder}/s3",
            f"-s3.port={self.port}", f"-s3.port.grpc={self.free_port()}", *ports,
        ]


def run_moto(port, pem=""):
    from moto import settings
    from moto.core import DEFAULT_ACCOUNT_ID
    from moto.iam.models import iam_backends
    from moto.moto_server.werkzeug_app import create_backend_app
    from werkzeug.serving import run_simple

    iam = iam_backends[DEFAULT_ACCOUNT_ID]["aws"]
    iam.create_user("us-east-1", "tests")
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]}
    iam.put_user_policy("tests", "all", json.dumps(policy))
    key = iam.create_access_key("tests")
    key.access_key_id, key.secret_access_key = KEY_ID, SECRET
    settings.INITIAL_NO_AUTH_ACTION_COUNT = 0
    run_simple("127.0.0.1", int(port), create_backend_app("s3"), threaded=True, ssl_context=(pem, pem) if pem else None)


if __name__ == "__main__":
    run_moto(*sys.argv[1:])
