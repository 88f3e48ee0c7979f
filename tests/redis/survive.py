#!/usr/bin/env python3
"""Kills two of five nodes, leaders first, while clients of the Redis API count, and looks for acknowledged writes that are lost.

    tests/redis/survive.py target/release/quorate

Each client adds to a counter of its own, through any node. At the end, a counter must be at least the number of additions that
were acknowledged, and at most the number that were sent.
"""

from __future__ import annotations

import argparse
import random
import sys
import threading
import time
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

from clusters import FOUR_SHARDS, Cluster, temporary_cluster
from nodes import PatientConnection
from wire import Connection

NODES = 5
KILLED = 2
CLIENTS = 8
# How many additions of each client are acknowledged before the kills, and again after them.
ADDITIONS = 300
ANSWER_WITHIN_S = 3


class Client(threading.Thread):
    """Adds to its counter until it is told to stop."""

    def __init__(self, number: int, ports: list[int], stop: threading.Event) -> None:
        super().__init__(daemon=True)
        self.key, self.ports, self.stop = f"counter:{number}", ports, stop
        self.sent = self.acknowledged = 0
        self.longest_gap = 0.0

    def run(self) -> None:
        connection: Connection | None = None
        last = time.monotonic()
        while not self.stop.is_set():
            try:
                if connection is None:
                    connection = Connection(random.choice(self.ports), ANSWER_WITHIN_S)
                self.sent += 1
                is_done = isinstance(connection.ask("INCR", self.key), int)
            except OSError:
                connection, is_done = None, False
            if is_done:
                now = time.monotonic()
                self.acknowledged += 1
                self.longest_gap = max(self.longest_gap, now - last)
                last = now
            else:
                time.sleep(0.01)
        self.longest_gap = max(self.longest_gap, time.monotonic() - last)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the binary quorate")
    options = parser.parse_args()
    with temporary_cluster(options.program) as cluster:
        ports = [node.redis_port for node in cluster.start(NODES, FOUR_SHARDS)]
        stop = threading.Event()
        clients = [Client(number, ports, stop) for number in range(CLIENTS)]
        for client in clients:
            client.start()
        await_additions(cluster, clients)
        killed = leaders_first(Connection(ports[0] + 1), ports[0] + 1)[:KILLED]
        for node in killed:
            cluster.nodes[node].kill()
        await_additions(cluster, clients)
        stop.set()
        for client in clients:
            client.join()
        left = next(port for node, port in enumerate(ports) if node not in killed)
        sys.exit(judge(clients, PatientConnection(left), killed))


def await_additions(cluster: Cluster, clients: list[Client]) -> None:
    goals = [(client, client.acknowledged + ADDITIONS) for client in clients]
    cluster.until("all clients count", lambda: all(client.acknowledged >= goal for client, goal in goals))


def leaders_first(connection: Connection, first_port: int) -> list[int]:
    """All nodes, in a random order but for those that lead a shard: their ends can be noticed."""
    rows = connection.ask("CLUSTER", "SLOTS")
    assert isinstance(rows, list)
    leading = {row[2][1] for row in rows if isinstance(row, list) and isinstance(row[2], list)}
    nodes = random.sample(range(NODES), NODES)
    return sorted(nodes, key=lambda node: first_port + 10 * node not in leading)


def judge(clients: list[Client], connection: Connection, killed: list[int]) -> int:
    wrong = 0
    for client in clients:
        value = connection.ask("GET", client.key)
        count = int(value) if isinstance(value, bytes) else -1
        if not client.acknowledged <= count <= client.sent:
            print(f"{client.key} is {value!r}; sent {client.sent}, acknowledged {client.acknowledged}")
            wrong += 1
    acknowledged = sum(client.acknowledged for client in clients)
    gap = max(client.longest_gap for client in clients)
    names = " and ".join(f"n{node + 1}" for node in killed)
    print(f"killed {names}; {acknowledged} additions acknowledged, {wrong} counters wrong; longest gap {gap:.1f} s")
    return 1 if wrong else 0


if __name__ == "__main__":
    main()
