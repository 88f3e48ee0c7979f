#!/usr/bin/env python3
"""Checks that ten times the keys make a pipelined GET at most 1.5 times as costly: benches/many-keys.py BINARY

Two lone nodes with default settings get random values of 256 bytes, one of them ten times as many. When their shards have split and
their merges have ended, redis-benchmark reads random keys from each in turn. Then both nodes restart, and the reads are repeated.
The figures are the node's CPU time for one GET: the median of the rounds, with the lowest and the highest.

The exit status is 1 if a ratio is too high. Needs Linux, redis-benchmark and redis-cli, and 2 GB of memory for the default size.
"""

import argparse
import os
import statistics
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests/harness"))
from clusters import Cluster, temporary_cluster
from measuring import TARGET, ClusterError, await_rest, cell, machine, number, resident_bytes
from nodes import Node, ask

valkey = import_module("beside-valkey")

RATIO_MAX = 1.5
PIPELINE = 16
# A shard with more keys exceeds 512 MiB, and splits. Its size does not tell, because the lower half of a split shrinks only later.
SHARD_KEYS_MAX = (512 << 20) // valkey.VALUE_BYTES
FILLERS = 4
REST_WITHIN_S = 120


def server(node: Node) -> object:
    return valkey.Server(node.redis_port, [node.process.pid])


def fill(node: Node, keys: int) -> None:
    """Writes every key that redis-benchmark may choose. One pipeline would wait for each sync."""

    def write(first: int) -> None:
        valkey.set_random_values(server(node), (b"key:%012d" % key for key in range(first, keys, FILLERS)))

    with ThreadPoolExecutor(FILLERS) as threads:
        list(threads.map(write, range(FILLERS)))


def settle(cluster: Cluster, keys: int) -> None:
    """Waits until a node serves all of its keys, and has no split, merge or warm-up left to do."""
    [node] = cluster.nodes
    cluster.await_ready(node)
    # The test for a writable server leaves one more key.
    cluster.until("all keys are there", lambda: ask(node, "DBSIZE") == keys + 1)
    await_rest([node.process.pid], REST_WITHIN_S)
    cluster.until("the shards have split", lambda: all(it["keys"] <= SHARD_KEYS_MAX and not it["is_being_split"] for it in node.shards()))
    await_rest([node.process.pid], REST_WITHIN_S)


def compare(when: str, clusters: dict[int, Cluster], args: argparse.Namespace) -> float:
    """Prints a row, and returns its ratio. `clusters` has each cluster by the number of its keys, the smaller one first."""
    costs: dict[int, list[float]] = {keys: [] for keys in clusters}
    for keys, cluster in clusters.items():
        settle(cluster, keys)
    for keys, cluster in [*clusters.items()] * args.rounds:
        sizes = argparse.Namespace(keys=keys, requests=args.requests // valkey.PIPELINED_TIMES)
        costs[keys].append(valkey.measure(server(cluster.nodes[0]), "GET", PIPELINE, sizes).server_cpu_us)
    few, many = map(statistics.median, costs.values())
    [node] = clusters[args.keys].nodes
    memory = [node.metric("quorate_memory_cache_bytes"), resident_bytes([node.process.pid])]
    cells = [when, *map(cell, costs.values()), f"{many / few:.2f}", str(len(node.shards())), *(number(it / 2**20) for it in memory)]
    print(f"| {' | '.join(cells)} |", flush=True)
    return float(many / few)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath, metavar="BINARY", help="a release build")
    parser.add_argument("--keys", type=int, default=3_000_000, help="the larger number of keys [default: 3000000]")
    parser.add_argument("--requests", type=int, default=1_000_000, help="of one round [default: 1000000]")
    parser.add_argument("--rounds", type=int, default=3, help="[default: 3]")
    parser.add_argument("--dir", type=Path, default=TARGET, help="where the nodes are written [default: target]")
    args = parser.parse_args()
    if args.keys < 10 or args.requests < 100_000 or args.rounds < 1:
        parser.error("--keys must be at least 10, --requests at least 100000, and --rounds at least 1")
    args.dir.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        clusters = {keys: stack.enter_context(temporary_cluster(args.binary, args.dir)) for keys in (args.keys // 10, args.keys)}
        print(f"{machine()}.\nThe last three columns are those of the larger node.\n")
        columns = [*(f"{keys:,} keys" for keys in clusters), "ratio", "shards", "caches, MiB", "resident, MiB"]
        print(f"| CPU for a `GET`, µs | {' | '.join(columns)} |\n|---|{'--:|' * len(columns)}", flush=True)
        for keys, cluster in reversed(clusters.items()):
            fill(cluster.start()[0], keys)
        ratios = [compare("after the fill", clusters, args)]
        for cluster in clusters.values():
            cluster.nodes[0].stop()
            cluster.nodes[0].start()
        ratios.append(compare("after a restart", clusters, args))
    if max(ratios) > RATIO_MAX:
        raise ClusterError(f"ten times the keys cost {max(ratios):.2f} times the CPU, which is more than {RATIO_MAX}")


if __name__ == "__main__":
    try:
        main()
    except ClusterError as error:
        sys.exit(f"many-keys.py: {error}")
