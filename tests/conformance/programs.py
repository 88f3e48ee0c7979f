"""Programs that a case starts by itself: nodes with flags of their own, and etcdctl. Quorate runs under etcd's names."""

import contextlib
import json
import os
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

from clusters import Cluster, node_ports
from local_cluster import EtcdCluster, etcd_go_clients, etcd_program

SERVES_WITHIN_S = 30
LISTED_WITHIN_S = 30
COMMAND_WITHIN_S = 30


class ReferenceEtcd(EtcdCluster):
    """The etcd whose answers are right."""

    def program(self):
        return etcd_program()


def program(cluster, name):
    """The program of this name that belongs to a cluster: etcd's own, or a link to Quorate."""
    if isinstance(cluster, EtcdCluster):
        return etcd_program() if name == "etcd" else etcd_go_clients() / name
    link = cluster.directory / name
    with contextlib.suppress(FileExistsError):
        link.symlink_to(cluster.binary)
    return link


def environment(variables):
    """This one's, without what is meant for other nodes and commands."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("ETCD", "QUORATE"))}
    return kept | dict(variables)


class Node:
    """A lone node with a directory of its own, which outlives its processes."""

    def __init__(self, session):
        self.session = session
        self.temporary = tempfile.TemporaryDirectory(prefix="quorate-conformance-node-")
        self.directory = Path(self.temporary.name)
        (port,) = node_ports(1)
        self.client, self.peer = f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}"
        self.cluster = Cluster(str(program(session.server.cluster, "etcd")), self.directory)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()
        self.temporary.cleanup()

    def usual(self, scheme="http"):
        """What every node is told, by the names of the flags."""
        client, peer = f"{scheme}://{self.client}", f"http://{self.peer}"
        return {
            "name": "n1", "data-dir": str(self.directory / "data"), "listen-client-urls": client,
            "advertise-client-urls": client, "listen-peer-urls": peer, "initial-advertise-peer-urls": peer,
            "initial-cluster": f"n1={peer}",
        }

    def start(self, words=None, variables=(), is_https=False):
        """Starts the node with these words, or with the usual flags. Returns whether it serves before it ends."""
        usual = [f"--{name}={value}" for name, value in self.usual().items()]
        words = usual if words is None else words
        server = self.cluster.prepare_program("node", [self.cluster.binary, *words], dict(variables))
        server.inherits_settings, server.working_directory = False, self.directory
        server.start()
        return server.comes_up(self.accepts if is_https else self.is_healthy, SERVES_WITHIN_S)

    def is_healthy(self):
        try:
            with urllib.request.urlopen(f"http://{self.client}/health", timeout=1) as answer:
                return json.load(answer)["health"] == "true"
        except (OSError, ValueError):
            return False

    def accepts(self):
        with contextlib.suppress(OSError), socket.create_connection(self.client.rsplit(":", 1), timeout=1):
            return "ready to serve client requests" in self.log()
        return False

    def log(self):
        return (self.directory / "node.log").read_text(errors="replace")

    def stop(self):
        self.cluster.cleanup.close()

    def ask(self, path, **message):
        """Asks through the JSON gateway."""
        request = urllib.request.Request(f"http://{self.client}/v3/{path}", json.dumps(message).encode(), method="POST")
        with urllib.request.urlopen(request, timeout=COMMAND_WITHIN_S) as answer:
            return json.load(answer)

    def member(self, name=None):
        """How the node is listed once the cluster knows where clients reach it, and its new name if it has one. Ports are words."""
        deadline = time.monotonic() + LISTED_WITHIN_S
        member = self.ask("cluster/member/list")["members"][0]
        while ("clientURLs" not in member or name not in (None, member.get("name"))) and time.monotonic() < deadline:
            time.sleep(0.02)
            member = self.ask("cluster/member/list")["members"][0]
        text = f"{member['name']} {member['peerURLs']} {member.get('clientURLs')}"
        return text.replace(self.client, "<client>").replace(self.peer, "<peer>")


def run(session, line, stdin="", variables=(), endpoint=None):
    """Runs etcdctl with the first node of the case's cluster, or with another endpoint. Notes how it ended, and what it printed if
    it was done."""
    etcdctl = program(session.server.cluster, "etcdctl")
    words = [str(etcdctl), "--endpoints", endpoint or session.server.endpoints[0], *line]
    done = subprocess.run(words, input=stdin, env=environment(variables), capture_output=True, text=True, check=False,
                          timeout=COMMAND_WITHIN_S)
    session.note(f"etcdctl {' '.join(line)}: {'done' if done.returncode == 0 else 'not done'}")
    for printed in done.stdout.splitlines() if done.returncode == 0 else []:
        session.note(f"    {printed}")
    return done
