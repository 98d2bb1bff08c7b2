"""An S3 server on loopback that keeps its objects in memory and counts requests by kind.

It has what the broker uses, checks no signature, and is fast enough for intervals of milliseconds.
"""

import collections
import contextlib
import http.server
import pathlib
import re
import tempfile
import threading
import urllib.parse
from collections.abc import Iterator
from typing import Any
from xml.etree import ElementTree
from xml.sax.saxutils import escape

BUCKET = "counted"
PAGE_KEYS = 1000
PARTITION_FOLDER = re.compile(r"/topics/[^/]+/\d+/")


def folder_kind(key: str) -> str:
    """`partitions`, or the folder below the cluster's id, such as `metadata`."""
    parts = key.split("/")
    return "partitions" if PARTITION_FOLDER.search(key) else parts[1] if len(parts) > 2 else "top"


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, keys: pathlib.Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.lock = threading.Lock()
        self.objects: dict[str, bytes] = {}
        # By the request's verb and its `folder_kind`.
        self.requests: collections.Counter[tuple[str, str]] = collections.Counter()
        self.settings = {
            "remote.storage.url": f"s3://{BUCKET}",
            "remote.storage.endpoint": f"http://127.0.0.1:{self.server_port}",
            "remote.storage.credentials.file": str(keys),
        }

    def take_counts(self) -> collections.Counter[tuple[str, str]]:
        """The requests since the last call."""
        with self.lock:
            counts, self.requests = self.requests, collections.Counter()
        return counts

    def listing(self, query: dict[str, str]) -> bytes:
        prefix, after = query.get("prefix", ""), query.get("continuation-token") or query.get("start-after", "")
        self.requests["LIST", folder_kind(prefix)] += 1
        found = {}
        for key in (key for key in self.objects if key.startswith(prefix)):
            folder, slash, _ = key[len(prefix) :].partition("/")
            if slash and "delimiter" in query:
                name = f"{prefix}{folder}/"
                found[name] = f"<CommonPrefixes><Prefix>{escape(name)}</Prefix></CommonPrefixes>"
            else:
                found[key] = (f"<Contents><Key>{escape(key)}</Key><Size>{len(self.objects[key])}</Size>"
                              "<LastModified>2020-01-01T00:00:00Z</LastModified></Contents>")  # fmt: skip
        names = sorted(name for name in found if name > after)
        page = names[: min(PAGE_KEYS, int(query.get("max-keys", PAGE_KEYS)))]
        more = f"<NextContinuationToken>{escape(page[-1])}</NextContinuationToken>" if page != names else ""
        return f"<ListBucketResult>{more}{''.join(found[name] for name in page)}</ListBucketResult>".encode()

    def delete(self, keys: list[str]) -> bytes:
        self.requests["DELETE", folder_kind(keys[0])] += 1
        for key in keys:
            self.objects.pop(key, None)
        deleted = "".join(f"<Deleted><Key>{escape(key)}</Key></Deleted>" for key in keys)
        return f"<DeleteResult>{deleted}</DeleteResult>".encode()

    def respond(self, verb: str, target: str, wanted: str | None, body: bytes) -> tuple[int, dict[str, str], bytes]:
        url = urllib.parse.urlsplit(target)
        key = urllib.parse.unquote(url.path).removeprefix(f"/{BUCKET}").removeprefix("/")
        if verb == "POST":
            return 200, {}, self.delete([key.text or "" for key in ElementTree.fromstring(body).iterfind(".//{*}Key")])
        if verb == "DELETE":
            self.delete([key])
            return 204, {}, b""
        if not key:
            return 200, {}, self.listing(dict(urllib.parse.parse_qsl(url.query)))
        self.requests[verb, folder_kind(key)] += 1
        if verb == "PUT":
            self.objects[key] = body
            return 200, {}, b""
        if (content := self.objects.get(key)) is None:
            return 404, {}, b"<Error><Code>NoSuchKey</Code></Error>"
        if wanted is None:
            return 200, {}, content
        first, last = map(int, wanted.removeprefix("bytes=").split("-"))
        if not (part := content[first : last + 1]):
            return 416, {}, b"<Error><Code>InvalidRange</Code></Error>"
        return 206, {"Content-Range": f"bytes {first}-{first + len(part) - 1}/{len(content)}"}, part


class Handler(http.server.BaseHTTPRequestHandler):
    server: Server
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def serve(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with self.server.lock:
            status, headers, content = self.server.respond(self.command, self.path, self.headers["Range"], body)
        self.send_response(status)
        always = {"ETag": '"0"', "Last-Modified": self.date_time_string(), "Content-Length": str(len(content))}
        for name, value in (headers | always).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_PUT = do_POST = do_DELETE = serve

    def handle(self) -> None:
        # Brokers are killed at the end.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def log_message(self, *_: Any) -> None:
        pass


@contextlib.contextmanager
def running() -> Iterator[Server]:
    with tempfile.TemporaryDirectory() as folder:
        keys = pathlib.Path(folder, "keys")
        keys.write_text("[default]\naws_access_key_id = counted\naws_secret_access_key = unchecked\n")
        with Server(keys) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            try:
                yield server
            finally:
                server.shutdown()
