#!/usr/bin/env python3
"""Adds a sixth node to five while clients of the Redis API count. Then one node is killed, and one is drained.

    tests/redis/grow.py target/release/quorate

Prints the share of the replicas that moved, and the longest gap for one client. Each client adds to a counter of its
own, through any node. At the end, a counter must be at least the number of additions that were acknowledged, and at
most the number that were sent. The keys that were written at the beginning must all be there.
"""

from __future__ import annotations

import argparse
import json
import math
import subprocess
import sys
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

import clusters
from servers import ServerError
from survive import Client
from wire import Connection, Status

NODES = 5
REPLICAS = 5
SHARDS = 12
CLIENTS = 8
KEYS = 2_000
EPSILON = 0.05
WITHIN_S = 120

Shard = dict[str, Any]


class Cluster:
    """The nodes, by their index, and what an operator does with them."""

    def __init__(self, harness: clusters.Cluster) -> None:
        self.harness, self.program, self.ports = harness, harness.binary, clusters.node_ports(NODES + 1)

    def url(self, node: int, offset: int = 0) -> str:
        return f"http://127.0.0.1:{self.ports[node] + offset}"

    def redis_port(self, node: int) -> int:
        return self.harness.nodes[node].redis_port

    def start(self, members: int, state: str) -> None:
        """Starts the next node."""
        arguments = [*clusters.FOUR_SHARDS, "--initial-cluster-state", state]
        self.harness.add(self.harness.prepare(self.ports[:members], arguments, index=len(self.harness.nodes)))

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Runs a command against the first node."""
        command = [self.program, *words, "--endpoints", self.url(0)]
        return subprocess.run(command, capture_output=True, text=True, timeout=WITHIN_S, check=False)

    def insist(self, *words: str) -> None:
        """Runs a command until it succeeds. The cluster may have no leader, or take a dead node for alive."""
        self.wait(" ".join(words), lambda: self.run(*words).returncode == 0)

    def change_member(self, node: int, verb: str, *words: str) -> None:
        """Adds or removes a member. A command whose answer was lost is refused from then on, so the list of members decides."""

        def is_done() -> bool:
            self.run("member", verb, f"n{node + 1}", *words)
            members = self.run("member", "list")
            return members.returncode == 0 and (self.url(node, 1) in members.stdout) == (verb == "add")

        self.wait(f"member {verb} n{node + 1}", is_done)

    def wait(self, what: str, is_done: Callable[[], bool]) -> None:
        deadline = time.monotonic() + WITHIN_S
        while not is_done():
            if time.monotonic() > deadline:
                raise ServerError(f"no success within {WITHIN_S} s: {what}\n{self.run('shards', 'list').stdout}")
            time.sleep(0.2)

    def shards(self) -> list[Shard]:
        shards: list[Shard] = json.loads(self.run("shards", "list", "--json").stdout or "[]")
        return shards

    def is_balanced(self, nodes: int) -> bool:
        """Whether nothing is changing, so many nodes have their share, and the shards are led as the balancer wants."""
        shards = self.shards()
        loads = Counter(member for shard in shards for member in shard["members"])
        average = len(shards) * min(REPLICAS, nodes) / nodes
        least, most = math.floor((1 - EPSILON) * average), math.ceil((1 + EPSILON) * average)
        return (
            len(loads) == nodes
            and all(least <= load <= most for load in loads.values())
            and all(len(shard["members"]) == min(REPLICAS, nodes) for shard in shards)
            and not any(shard["is_moving"] or shard["is_being_split"] for shard in shards)
            # The node that is asked knows the leaders of the shards of which it has a replica, and so counts keys.
            and all(shard["leader"] == shard["preferred_leader"] for shard in shards if shard["keys"])
        )

    def settle(self, nodes: int) -> None:
        self.wait(f"balance on {nodes} nodes", lambda: self.is_balanced(nodes))

    def split(self) -> None:
        """Splits the widest shards until there are enough."""
        while len(shards := self.shards()) < SHARDS:
            shards.sort(key=lambda shard: shard["first_slot"] - shard["last_slot"])
            count = min(len(shards), SHARDS - len(shards))
            for shard in shards[:count]:
                self.insist("shards", "split", str(shard["id"]))
            self.await_shards(len(shards) + count)

    def await_shards(self, count: int) -> None:
        self.wait(f"{count} shards", lambda: len(self.shards()) >= count)


def replicas(shards: list[Shard]) -> set[tuple[int, int]]:
    return {(shard["id"], member) for shard in shards for member in shard["members"]}


def take_gap(clients: list[Client]) -> float:
    """The longest gap since the last call."""
    gap = max(client.longest_gap for client in clients)
    for client in clients:
        client.longest_gap = 0.0
    return gap


def took(began: float, clients: list[Client]) -> str:
    return f"in {time.monotonic() - began:.1f} s; longest gap {take_gap(clients):.2f} s"


def grow(cluster: Cluster, clients: list[Client], ports: list[int]) -> list[str]:
    """Adds a node. Returns what is wrong."""
    before, began = replicas(cluster.shards()), time.monotonic()
    take_gap(clients)
    cluster.change_member(NODES, "add", "--peer-urls", cluster.url(NODES, 1))
    cluster.start(NODES + 1, "existing")
    cluster.settle(NODES + 1)
    ports.append(cluster.redis_port(NODES))
    moved, share = len(replicas(cluster.shards()) - before), 1 / (NODES + 1)
    print(
        f"a sixth node: {moved} of {len(before)} replicas moved ({moved / len(before):.1%}; the least for an even "
        f"share is {share:.1%}) {took(began, clients)}"
    )
    wrong = ["too many replicas have moved"] if moved > math.ceil((1 + EPSILON) * share * len(before)) else []
    with urllib.request.urlopen(f"{cluster.url(0)}/metrics", timeout=WITHIN_S) as metrics:
        return wrong + ([] if b'quorate_shard_keys{shard="' in metrics.read() else ["/metrics has no shards"])


def shrink(cluster: Cluster, clients: list[Client]) -> None:
    began = time.monotonic()
    cluster.harness.nodes[1].kill()
    cluster.change_member(1, "remove")
    cluster.settle(NODES)
    print(f"a node is killed and removed: healed {took(began, clients)}")
    began = time.monotonic()
    cluster.insist("shards", "drain", "n3", "--wait")
    cluster.change_member(2, "remove")
    cluster.settle(NODES - 1)
    print(f"a node is drained and removed {took(began, clients)}")


def losses(clients: list[Client], connection: Connection) -> list[str]:
    wrong = [f"key:{key} is lost" for key in range(KEYS) if connection.ask("GET", f"key:{key}") != b"%d" % key]
    for client in clients:
        value = connection.ask("GET", client.key)
        count = int(value) if isinstance(value, bytes) else -1
        if not 0 < client.acknowledged <= count <= client.sent:
            wrong.append(f"{client.key} is {value!r}; sent {client.sent}, acknowledged {client.acknowledged}")
    return wrong


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the binary quorate")
    options = parser.parse_args()
    with clusters.temporary_cluster(options.program) as harness:
        cluster = Cluster(harness)
        for _ in range(NODES):
            cluster.start(NODES, "new")
        harness.await_ready(harness.nodes[0])
        connection = Connection(cluster.redis_port(0))
        pairs = [word for key in range(KEYS) for word in (f"key:{key}", str(key))]
        cluster.wait("the first keys", lambda: connection.ask("MSET", *pairs) == Status("OK"))
        cluster.split()
        cluster.settle(NODES)
        stop = threading.Event()
        harness.cleanup.callback(stop.set)
        ports = [cluster.redis_port(node) for node in range(NODES)]
        clients = [Client(number, ports, stop) for number in range(CLIENTS)]
        for client in clients:
            client.start()
        wrong = grow(cluster, clients, ports)
        shrink(cluster, clients)
        stop.set()
        for client in clients:
            client.join()
        wrong += losses(clients, Connection(cluster.redis_port(NODES)))
        acknowledged = sum(client.acknowledged for client in clients)
        print(*wrong, f"{acknowledged} additions acknowledged, {len(wrong)} faults", sep="\n")
        sys.exit(1 if wrong else 0)


if __name__ == "__main__":
    main()
