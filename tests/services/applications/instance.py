"""A web service that answers each GET with its name: instance.py NAME PORT [AGENT_PORT...]

With agents, it renews its TTL check once a second, at the first of them that takes the request.
"""

import sys
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen

NAME, PORT, *AGENT_PORTS = sys.argv[1:]


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = (f'instance_info{{name="{NAME}"}} 1\n' if self.path == "/metrics" else NAME).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Requests are not logged."""


def renew() -> None:
    while True:
        for port in AGENT_PORTS:
            request = Request(f"http://127.0.0.1:{port}/v1/agent/check/pass/service:{NAME}", method="PUT")
            with suppress(OSError), urlopen(request, timeout=3):
                break
        time.sleep(1)


if __name__ == "__main__":
    threading.Thread(target=renew, daemon=True).start()
    ThreadingHTTPServer(("127.0.0.1", int(PORT)), Handler).serve_forever()
