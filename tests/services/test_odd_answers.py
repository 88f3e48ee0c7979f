"""Health checks of services on 127.0.0.1 that answer slowly, without end, or invalidly. See hashicorp/consul#869 and #3459."""

import json
import socketserver
import subprocess
import threading
import time
from collections import Counter
from contextlib import suppress
from itertools import chain, repeat
from pathlib import Path

import pytest
from consul_programs import consul_program
from registries import LOOPBACK_PROBES, start_quorate

OK = b"HTTP/1.1 200 OK\r\n"
COPIES = 10
# The status of each check, the first bytes of its answer, and the bytes that follow again and again.
ANSWERS = {
    "empty": ("passing", OK + b"Content-Length: 0\r\n\r\n", b""),
    "old-version": ("passing", b"HTTP/1.0 200 OK\r\n\r\n", b""),
    "hints-first": ("passing", b"HTTP/1.1 103 Early Hints\r\n\r\n" + OK + b"\r\n", b""),
    "no-reason": ("passing", b"HTTP/1.1 200\nContent-Length: 0\n\n", b""),
    "endless-body": ("passing", OK + b"\r\n", b"x" * 65536),
    "endless-chunks": ("passing", OK + b"Transfer-Encoding: chunked\r\n\r\n", b"1\r\nx\r\n"),
    "missing-body": ("passing", OK + b"Content-Length: 1000000000000\r\n\r\n", b""),
    "endless-error": ("critical", b"HTTP/1.1 503 Busy\r\n\r\n", b"x" * 65536),
    "endless-header": ("critical", OK + b"Name: ", b"x"),
    "endless-headers": ("critical", OK, b"Name: value\r\n" * 1000),
    "endless-hints": ("critical", b"", b"HTTP/1.1 102 Processing\r\n\r\n"),
    "other-protocol": ("critical", b"-ERR unknown command\r\n", b""),
    "silent": ("critical", b"", b""),
}


class OddHandler(socketserver.BaseRequestHandler):
    """It never closes a connection first."""

    def handle(self):
        with suppress(OSError, IndexError):
            name = self.request.recv(65536).split()[1].decode().lstrip("/")
            _, first, further = ANSWERS[name]
            for piece in chain([first], repeat(further) if further else []):
                self.request.sendall(piece)
                time.sleep(0.05)
            while self.request.recv(65536):
                pass
        self.server.ended.append(name)


class OddService(socketserver.ThreadingTCPServer):
    daemon_threads, request_queue_size = True, 1024


def connections_to(port):
    """The connections to a port that a client still has open: established ones, and those in CLOSE_WAIT."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return [row for row in rows if row[2].endswith(f":{port:04X}") and row[3] in ("01", "08")]


@pytest.mark.full
def test_each_odd_answer_gives_a_status_and_leaves_no_connection(cluster):
    agents = start_quorate(cluster, 3, LOOPBACK_PROBES)
    service = cluster.cleanup.enter_context(OddService(("127.0.0.1", 0), OddHandler))
    service.ended, port = [], service.server_address[1]
    threading.Thread(target=service.serve_forever, daemon=True).start()
    cluster.cleanup.callback(service.shutdown)
    instances, expected = [], {}
    for name, (status, _, _) in ANSWERS.items():
        for copy in range(COPIES):
            check = {"http": f"http://127.0.0.1:{port}/{name}", "interval": "1s", "timeout": "3s", "status": "warning"}
            instances.append({"name": "web", "id": f"{name}-{copy}", "check": check})
            expected[f"{name}-{copy}"] = status
    file = cluster.directory / "services.json"
    file.write_text(json.dumps({"services": instances}))

    def consul(verb):
        subprocess.run([consul_program(), "services", verb, f"-http-addr={agents[0].address}", file], check=True)

    def has_statuses():
        reply = agents[1].call("GET", "health/checks/web")
        return reply.status == 200 and {it["ServiceID"]: it["Status"] for it in reply.json()} == expected

    consul("register")
    cluster.until("the nodes have closed three probes of each", lambda: all(Counter(service.ended)[it] >= 3 * COPIES for it in ANSWERS))
    cluster.until("the checks have their statuses", has_statuses)
    consul("deregister")
    cluster.until("no connection is left", lambda: not connections_to(port))
