#!/usr/bin/env python3
"""Shows completed requests a second at 1, 2 and 10 times a node's capacity: benches/overload.py BINARY [--nodes N]

The capacity is what 4,000 clients get that each wait for their reply. Then `quorate bench` offers multiples of it in an open
loop: it sends each write when it is due, with up to 100,000 in flight. Writes beyond those wait in the generator, which shares
the machine with the nodes. Meanwhile another client renews a lease. The generator does not speak Kafka's protocol.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests" / "harness"))
from clusters import http, temporary_cluster
from measuring import PROBE_INTERVAL_S, Probe, bench, machine, number
from nodes import Node

MULTIPLES = (1, 2, 10)
CLIENTS, IN_FLIGHT_MAX, CONNECTIONS = 4_000, 100_000, 64


class Renewals(Probe):
    """How long the renewal of a lease takes. A failed one counts as endless."""

    def __init__(self, node: Node) -> None:
        super().__init__()
        lease = json.loads(http(node, "/v3/lease/grant", b'{"TTL": 600}')[1])["ID"]
        self.node, self.request = node, json.dumps({"ID": lease}).encode()

    def once(self) -> float:
        time.sleep(10 * PROBE_INTERVAL_S)
        began = time.monotonic()
        _, answer = http(self.node, "/v3/lease/keepalive", self.request)
        return time.monotonic() - began if '"TTL"' in answer else float("inf")


def measure(node: Node, api: str, seconds: float) -> None:
    """Prints the rows of one API."""
    endpoint = f"127.0.0.1:{node.port if api == 'etcd' else node.redis_port}"

    def load(*words: object) -> Any:
        return bench(node.program, [endpoint], "put", "--api", api, "--conns", CONNECTIONS, "--seconds", seconds, *words)["figures"]

    capacity = load("--clients", CLIENTS)["ops_per_s"]
    for multiple in MULTIPLES:
        rate, term = round(multiple * capacity), node.metric("quorate_raft_term")
        with Renewals(node) as renewals:
            figures = load("--clients", IN_FLIGHT_MAX, "--rate", rate, "--max-lag", seconds)
        failed = sum(count for kind, count in figures["errors_by_kind"].items() if not kind.startswith("never sent"))
        cells = (multiple, rate, figures["ops_per_s"], failed, 1000 * renewals.longest, node.metric("quorate_raft_term") - term)
        print(f"| {api} | {' | '.join(map(number, cells))} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("binary", type=Path)
    parser.add_argument("--nodes", type=int, default=1, help="the size of the cluster; one node gets the load")
    parser.add_argument("--seconds", type=float, default=3, help="the length of each measurement")
    args = parser.parse_args()
    print(machine(), end="\n\n")
    print("| API | times the capacity | offered a second | completed a second | failed | longest renewal, ms | elections of root |")
    print("|---" * 7 + "|")
    for api in ("etcd", "redis"):
        with temporary_cluster(str(args.binary.resolve())) as cluster:
            measure(cluster.start(args.nodes)[0], api, args.seconds)


if __name__ == "__main__":
    main()
