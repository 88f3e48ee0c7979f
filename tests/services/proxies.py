"""A network that a test can break."""

from __future__ import annotations

import socket
import socketserver
import threading
from contextlib import suppress
from typing import Any

from clusters import Cluster


class Proxy(socketserver.ThreadingTCPServer):
    """Forwards connections to a port of 127.0.0.1 until it is cut. Then it drops all bytes, as a broken network does."""

    daemon_threads = True

    def __init__(self, cluster: Cluster, target_port: int) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.target_port, self.is_cut, self.connections = target_port, False, 0
        # All that the clients have sent.
        self.sent = bytearray()
        # No reply gets through once `sent` has these bytes.
        self.drops_replies_after: bytes | None = None
        self.address = f"127.0.0.1:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever).start()
        cluster.cleanup.callback(self.server_close)
        cluster.cleanup.callback(self.shutdown)

    def finish_request(self, request: Any, client_address: Any) -> None:
        self.connections += 1
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.target_port)) as target:
            replies = threading.Thread(target=self.forward, args=(target, request, True), daemon=True)
            replies.start()
            self.forward(request, target, False)
            replies.join()

    def forward(self, source: socket.socket, target: socket.socket, is_reply: bool) -> None:
        # A connection that has lost bytes stays silent.
        has_lost = False
        with suppress(OSError):
            while data := source.recv(1 << 16):
                if not is_reply:
                    self.sent.extend(data)
                elif self.drops_replies_after:
                    has_lost |= self.drops_replies_after in self.sent
                has_lost |= self.is_cut
                if not has_lost:
                    target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_WR)
