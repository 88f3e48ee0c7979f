"""What may stand between a client and the S3 server, on 127.0.0.1: a relay that delays or refuses requests, and a proxy."""

from __future__ import annotations

import select
import socket
import ssl
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple

from nodes import WITHIN_S
from s3_server import BUCKET

# A status with a code of S3's errors. With the status 0, the connection is closed without an answer.
Refusal = tuple[int, str]
SLOW_DOWN, TOO_MANY, RESET = (503, "SlowDown"), (429, "TooManyRequests"), (0, "")
# The name under which a relay's tunnels reach 127.0.0.1. A client asks no proxy for that address itself.
BEHIND_PROXY = "store.test"


class Request(NamedTuple):
    method: str
    path: str
    headers: dict[str, str]
    size: int


class Relay(ThreadingHTTPServer):
    """`rule` sees each request first, and may wait or refuse it. The relay also opens tunnels, but only to the port `tunnel_port`."""

    request_queue_size = 256

    def __init__(self, server_port: int, tls: ssl.SSLContext | None = None, tunnel_port: int = 0) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.target_port, self.tunnel_port = server_port, tunnel_port
        self.address = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.rule: Callable[[Request], Refusal | None] = lambda _: None
        self.passed: list[Request] = []
        self.refused: list[Request] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def url(self, prefix: str = "archive") -> str:
        return f"s3://{BUCKET}/{prefix}?endpoint={self.address}"

    def handle_error(self, *_: Any) -> None:
        """A client may hang up at any time."""

    def close(self) -> None:
        self.shutdown()
        self.socket.close()


class Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    server: Relay

    def log_message(self, *_: Any) -> None:
        """The relay keeps its own lists."""

    def relay(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        request = Request(self.command, self.path, {name.lower(): value for name, value in self.headers.items()}, len(body))
        if refusal := self.server.rule(request):
            self.server.refused.append(request)
            self.answer(refusal[0], {}, f"<Error><Code>{refusal[1]}</Code></Error>".encode())
            return
        self.server.passed.append(request)
        if self.command == "CONNECT":
            self.tunnel()
            return
        with closing(HTTPConnection("127.0.0.1", self.server.target_port, timeout=WITHIN_S)) as link:
            link.request(self.command, self.path, body, request.headers)
            response = link.getresponse()
            self.answer(response.status, dict(response.getheaders()), response.read())

    def answer(self, status: int, headers: dict[str, str], body: bytes) -> None:
        self.close_connection = status == 0
        if status:
            self.send_response_only(status)
            for name, value in headers.items():
                if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                    self.send_header(name, value)
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def tunnel(self) -> None:
        self.close_connection = True
        assert self.path == f"{BEHIND_PROXY}:{self.server.tunnel_port}"
        with socket.create_connection(("127.0.0.1", self.server.tunnel_port)) as far, suppress(OSError):
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            other = {self.connection: far, far: self.connection}
            while data := (ready := select.select(list(other), [], [])[0][0]).recv(1 << 16):
                other[ready].sendall(data)


for method in "GET", "PUT", "DELETE", "CONNECT":
    setattr(Handler, f"do_{method}", Handler.relay)


def busy_and_far(_: Request) -> Refusal | None:
    """The rule of a store that is 50 ms away, and throttles for one second of every three."""
    time.sleep(0.05)
    return SLOW_DOWN if time.monotonic() % 3 < 1 else None
