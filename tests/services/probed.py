"""A service on 127.0.0.1 for health checks to probe."""

from __future__ import annotations

import socket
import ssl
import threading
from collections.abc import Mapping
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

from clusters import Cluster

SECRET = "the body of a response"


class Request(NamedTuple):
    method: str
    path: str
    headers: Mapping[str, str]
    body: bytes


class Probed(ThreadingHTTPServer):
    """Answers each path with the status in `statuses`, by default 200. The status 0 is no answer. It ends with the cluster."""

    request_queue_size = 1024

    def __init__(self, cluster: Cluster, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.address = f"127.0.0.1:{self.server_port}"
        self.statuses: dict[str, int] = {}
        self.locations: dict[str, str] = {}
        self.headers: dict[str, list[tuple[str, str]]] = {}
        self.requests: list[Request] = []
        self.connections = 0
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()
        cluster.cleanup.callback(self.stop)

    def stop(self) -> None:
        self.shutdown()
        self.server_close()

    def verify_request(self, request: object, client_address: object) -> bool:
        self.connections += 1
        return True

    def check(self, path: str, **fields: object) -> dict[str, object]:
        """The definition of a check of one path."""
        return {"HTTP": f"http://{self.address}{path}", "Interval": "1s", **fields}

    def count(self, path: str) -> int:
        return sum(request.path == path for request in self.requests)


class Handler(BaseHTTPRequestHandler):
    server: Probed
    connection: socket.socket

    def handle(self) -> None:
        # A prober may refuse the certificate, or be killed.
        with suppress(OSError):
            super().handle()

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append(Request(self.command, self.path, dict(self.headers), body))
        status = self.server.statuses.get(self.path, 200)
        if status == 0:
            self.connection.recv(1)
            return
        self.send_response(status, SECRET)
        self.send_header("Location", self.server.locations.get(self.path, "/elsewhere"))
        for name, value in self.server.headers.get(self.path, []):
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(SECRET.encode())

    def do_POST(self) -> None:
        self.do_GET()

    def log_message(self, format: str, *args: object) -> None:
        pass
