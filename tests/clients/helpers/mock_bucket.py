"""A small S3 server on loopback, to which a test adds the rules and faults of real stores. It checks no signature."""

import contextlib
import dataclasses
import email.message
import http.server
import pathlib
import re
import ssl
import threading
import urllib.parse
from collections.abc import Callable
from typing import Self

from s3_servers import key_file
from store_doctor import ENDPOINT, KEYS, URL

# The status, the body and further headers.
Response = tuple[int, str | bytes, dict[str, object]]


@dataclasses.dataclass
class Request:
    """`method` is LIST for a listing. `key` is the path after the bucket `logs`."""

    method: str
    key: str
    query: dict[str, str]
    headers: email.message.Message
    body: bytes


def refusal(status: int, code: str, message: str = "") -> Response:
    return status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>", {}


class MockBucket:
    """`rule` sees each request first, and may respond in the bucket's place. With `pem`, the server has TLS."""

    def __init__(self, folder: pathlib.Path, pem: pathlib.Path | None = None) -> None:
        self.objects: dict[str, bytes] = {}
        self.requests: list[Request] = []
        self.rule: Callable[[Request], Response | None] = lambda _: None
        self.keys = key_file(folder / "mock-keys")
        respond = self.respond

        class Handler(http.server.BaseHTTPRequestHandler):
            def log_message(self, *_: object) -> None:
                pass

            def serve(self) -> None:
                url = urllib.parse.urlsplit(self.path)
                query = dict(urllib.parse.parse_qsl(url.query))
                key = urllib.parse.unquote(url.path).removeprefix("/logs").lstrip("/")
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                method = "LIST" if "list-type" in query else self.command
                status, content, more = respond(Request(method, key, query, self.headers, body))
                content = content.encode() if isinstance(content, str) else content
                self.send_response(status)
                usual = {"Content-Length": len(content), "ETag": '"1"', "Last-Modified": self.date_time_string()}
                for name, value in (usual | more).items():
                    self.send_header(name, str(value))
                self.end_headers()
                # A client hangs up on a response that is too large.
                with contextlib.suppress(ConnectionError):
                    self.wfile.write(content)

            do_GET = do_PUT = do_POST = do_DELETE = serve

        class Server(http.server.ThreadingHTTPServer):
            request_queue_size = 128

        self.server = Server(("127.0.0.1", 0), Handler)
        if pem:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(pem)
            self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
        self.endpoint = f"{'https' if pem else 'http'}://127.0.0.1:{self.server.server_port}"

    def __enter__(self) -> Self:
        threading.Thread(target=self.server.serve_forever, args=[0.05], daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.server.shutdown()
        self.server.server_close()

    def settings(self) -> dict[str, object]:
        return {URL: "s3://logs/p", ENDPOINT: self.endpoint, KEYS: self.keys}

    def sent(self, method: str) -> list[Request]:
        return [request for request in self.requests if request.method == method]

    def respond(self, request: Request) -> Response:
        self.requests.append(request)
        if response := self.rule(request):
            return response
        if request.method == "PUT":
            self.objects[request.key] = request.body
            return 200, "", {}
        if request.method == "DELETE":
            self.objects.pop(request.key, None)
            return 204, "", {}
        if request.method == "POST":
            keys = re.findall("<Key>(.*?)</Key>", request.body.decode())
            for key in keys:
                self.objects.pop(key, None)
            return 200, f"<DeleteResult>{''.join(f'<Deleted><Key>{key}</Key></Deleted>' for key in keys)}</DeleteResult>", {}
        if request.method == "LIST":
            return 200, self.listing(request.query.get("prefix", ""), request.query.get("start-after", "")), {}
        if (content := self.objects.get(request.key)) is None:
            return refusal(404, "NoSuchKey")
        first, last = map(int, request.headers["Range"].removeprefix("bytes=").split("-"))
        return 206, content[first:last + 1], {"Content-Range": f"bytes {first}-{last}/{len(content)}"}

    def listing(self, prefix: str, after: str) -> str:
        sizes = {prefix + "".join(key.removeprefix(prefix).partition("/")[:2]): len(content)
                 for key, content in self.objects.copy().items() if key.startswith(prefix) and key > after}
        entries = [
            f"<CommonPrefixes><Prefix>{key}</Prefix></CommonPrefixes>" if key.endswith("/") else
            f"<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            for key, size in sorted(sizes.items())
        ]
        return f"<ListBucketResult>{''.join(entries)}</ListBucketResult>"
