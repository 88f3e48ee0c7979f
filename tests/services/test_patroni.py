"""Patroni runs a real PostgreSQL, with the registry as its Consul."""

import shutil
import socket
import socketserver
import tempfile
import threading
from contextlib import suppress
from pathlib import Path

import pytest
from clusters import node_ports
from patroni_members import NO_POSTGRES, Host, Member, find_postgres


class Proxy(socketserver.ThreadingTCPServer):
    """Forwards connections to a port of 127.0.0.1 until it is cut. Then it drops all bytes, as a broken network does."""

    daemon_threads = True

    def __init__(self, cluster, target_port):
        super().__init__(("127.0.0.1", 0), None)
        self.target_port, self.is_cut = target_port, False
        self.address = f"127.0.0.1:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever).start()
        cluster.cleanup.callback(self.server_close)
        cluster.cleanup.callback(self.shutdown)

    def finish_request(self, request, _):
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.target_port)) as target:
            replies = threading.Thread(target=self.forward, args=(target, request), daemon=True)
            replies.start()
            self.forward(request, target)
            replies.join()

    def forward(self, source, target):
        with suppress(OSError):
            while data := source.recv(1 << 16):
                if not self.is_cut:
                    target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_WR)


@pytest.fixture
def host(cluster):
    if not find_postgres():
        pytest.skip(NO_POSTGRES)
    # The user `postgres` cannot enter pytest's directories.
    return Host(Path(cluster.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="quorate-patroni-"))))


def start_member(cluster, member, role):
    member.start()
    cluster.cleanup.callback(shutil.copy, member.log, cluster.directory)
    cluster.cleanup.callback(member.stop)
    cluster.until(f"{member.name} is a {role}", lambda: member.role() == role)


@pytest.mark.full
def test_a_primary_that_is_cut_off_stops_before_the_new_one_begins(cluster, start_registry, host):
    """By default, a primary stops about 20 s after its last renewal. It asks for a TTL of 15 s, and counts on 30 s."""
    agent, (old_port, new_port) = start_registry(cluster)[0], node_ports(2)
    # A replica is not promoted while the primary's REST API answers, so that API is cut off too.
    to_registry, to_api = Proxy(cluster, agent.port), Proxy(cluster, old_port + 1)
    old = Member(host, "old", old_port, {"consul": {"host": to_registry.address}}, {}, to_api.address)
    new = Member(host, "new", new_port, {"consul": {"host": agent.address}}, {})
    start_member(cluster, old, "primary")
    host.psql("CREATE TABLE written (member text)", [old]).check_returncode()
    start_member(cluster, new, "replica")

    # One client writes to both members in turn, so this list has the order of the commits.
    commits = []

    def only_the_new_one_commits():
        writable = [it.name for it in (old, new) if host.psql(f"INSERT INTO written VALUES ('{it.name}')", [it]).returncode == 0]
        commits.extend(writable)
        return writable == ["new"]

    to_registry.is_cut = to_api.is_cut = True
    cluster.until("the new primary commits, and the old one does not", only_the_new_one_commits)

    first_at_new = commits.index("new")
    assert first_at_new > 0, "the old primary committed nothing after the cut"
    late_commits = commits[first_at_new:].count("old")
    assert late_commits == 0, "the old primary committed after the new one had begun"
