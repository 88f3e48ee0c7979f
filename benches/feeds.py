#!/usr/bin/env python3
"""Shows what a change feed adds to a write: benches/feeds.py BINARY

`quorate bench put` writes 256-byte values through each API of one cluster: without a feed, beside a feed of other keys, and into
a feed. The three alternate, and each figure is a median. The servers' CPU time is that of all nodes together, until the feed has
delivered everything. Figures of different runs do not compare.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

sys.dont_write_bytecode = True
sys.path[:0] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("tests/harness", "tests/redis", "tools")]
from clusters import Cluster
from measuring import bench, number
from restoring import at, run

# The prefix of each case's feed.
CASES = {"no feed": None, "a feed of other keys": "other/", "in a feed": ""}
TOPIC = "changes"
WARMUP_S = 0.2


def measure(cluster: Cluster, api: str, prefix: str | None, options: argparse.Namespace) -> list[float]:
    """Writes per second, their median latency, the CPU time of one, and how long the feed takes to catch up."""
    nodes, first = cluster.nodes, cluster.nodes[0]
    if prefix is not None:
        run(cluster, "feed", "create", "--keyspace", api, "--prefix", prefix, "--topic", TOPIC, *at(first))
    endpoints = [f"127.0.0.1:{node.redis_port if api == 'redis' else node.port}" for node in nodes]
    before = sum(node.cpu_s() for node in nodes)
    flags = "--api", api, "--clients", options.clients, "--seconds", options.seconds, "--warmup", WARMUP_S
    found = bench(cluster.binary, endpoints, "put", *flags)["figures"]
    ended = time.monotonic()
    while any(it["lag"] != 0 for it in json.loads(run(cluster, "feed", "list", "--json", *at(first)).stdout)):
        if time.monotonic() > ended + 60:
            sys.exit(f"the feed does not catch up:\n{first.command('feed', 'list')}")
    caught_up_ms, cpu_s = 1000 * (time.monotonic() - ended), sum(node.cpu_s() for node in nodes) - before
    if prefix is not None:
        run(cluster, "feed", "delete", TOPIC, *at(first))
    if found["errors"]:
        sys.exit(f"writes have failed: {found['errors_by_kind']}")
    return [found["ops_per_s"], found["p50_us"] / 1000, 1e6 * cpu_s / found["ops_per_s"] / (WARMUP_S + options.seconds), caught_up_ms]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--nodes", type=int, default=3, choices=[1, 3, 5])
    parser.add_argument("--clients", type=int, default=100)
    parser.add_argument("--seconds", type=float, default=2, help="the length of one measurement")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    print(f"{options.nodes} nodes and {options.clients} clients on {os.cpu_count()} cores\n")
    print("| API | writes | writes/s | of those without | p50, ms | servers' CPU, µs | caught up after, ms |")
    print(f"|---|---|{'--:|' * 5}")
    with tempfile.TemporaryDirectory() as name, closing(Cluster(options.binary, Path(name))) as cluster:
        cluster.start_kafka(options.nodes, ["--redis"])
        for api in "etcd", "redis":
            rounds = [[measure(cluster, api, prefix, options) for prefix in CASES.values()] for _ in range(options.rounds)]
            medians = [[statistics.median(figures) for figures in zip(*case)] for case in zip(*rounds)]
            for case, (rate, *rest) in zip(CASES, medians):
                cells = [api, case, number(rate), f"{rate / medians[0][0]:.0%}", *map(number, rest)]
                print(f"| {' | '.join(cells)} |", flush=True)
        # The logs are shown only after a failure.
        for node in cluster.nodes:
            node.log.unlink()


if __name__ == "__main__":
    main()
