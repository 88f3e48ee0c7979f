#!/usr/bin/env python3
"""Measures the etcd API with and without shards: benches/etcd-shards.py BINARY

The first table has the CPU time that a put costs the busiest of 3 and of 9 nodes. With --beside-etcd, a second one has latencies and
rates of three nodes with 0, 1, 4 and 32 shards. Those clusters run all the time and are measured in turns; it shows the medians.
"""

from __future__ import annotations

import argparse
import base64
import contextlib
import json
import math
import shutil
import statistics
import sys
import time
from collections import Counter
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.extend(str(Path(__file__).resolve().parents[1] / folder) for folder in ("tools", "tests/harness"))
from compared_clusters import QuorateCluster
from local_cluster import TARGET, Cluster, stop_when_terminated
from measuring import Etcd, bench, cpu_s, etcd_program, version
from resharding import OPENER, ask, wait_for_rest

FOLDER = TARGET / "etcd-shards"
# Nine nodes can share so many shards evenly.
CPU_SHARDS = 9
CPU_KEYS = 1800
CPU_CLIENTS = 180
VALUE_BYTES = {"256 B": 256, "16 KiB": 16 << 10}
IDLE_S = 2
SETTLE_S = 1
BALANCED_WITHIN_S = 10
NODES = 3
ROUNDS = 3
# What `quorate bench` is asked for, with how many clients, and which of its figures is shown.
CASES = [("put", 1, "p50_us"), ("get", 1, "p50_us"), ("txn", 1, "p50_us"), ("put", 200, "ops_per_s"), ("get", 200, "ops_per_s")]
HEADER = "| | put, µs | read, µs | transaction, µs | puts/s | reads/s | puts/s over etcd's |\n|---|--:|--:|--:|--:|--:|--:|"


class Meter:
    """Counts the CPU time of each node from now on."""

    def __init__(self, cluster: QuorateCluster) -> None:
        self.began = time.monotonic()
        self.before = {pid: cpu_s([pid]) for pid in cluster.pids()}

    def seconds(self) -> float:
        return time.monotonic() - self.began

    def spent(self) -> list[float]:
        return [cpu_s([pid]) - before for pid, before in self.before.items()]


def busiest_us(binary: Path, cluster: QuorateCluster, value_bytes: int, seconds: str) -> float:
    """The CPU time of the busiest node for one put. All nodes have clients, and one idle watch.

    What a node spends without load does not count. Nine nodes on few cores make few puts, so it would hide the work for them.
    """
    words = ["put", "--clients", CPU_CLIENTS, "--conns", 18, "--keys", CPU_KEYS, "--value-size", value_bytes, "--warmup", 0.1]
    watch = json.dumps({"create_request": {"key": base64.b64encode(b"idle").decode()}}).encode()
    with contextlib.ExitStack() as stack:
        for endpoint in cluster.endpoints():
            stack.enter_context(OPENER.open(f"http://{endpoint}/v3/watch", watch)).readline()
        first, idle = revision(cluster), Meter(cluster)
        time.sleep(IDLE_S)
        idle_rates, busy = [spent / idle.seconds() for spent in idle.spent()], Meter(cluster)
        figures = bench(binary, cluster.endpoints(), *words, "--seconds", seconds)["figures"]
        assert not figures["errors"], figures
        # Flushes and merges belong to the puts that caused them.
        time.sleep(SETTLE_S)
        spent = max(spent - rate * busy.seconds() for spent, rate in zip(busy.spent(), idle_rates))
    return 1e6 * spent / (revision(cluster) - first)


def revision(cluster: QuorateCluster) -> int:
    return int(ask(cluster.endpoints()[0], "kv/range", key="AA==")["header"]["revision"])


def cpu_of(binary: Path, nodes: int, replicas: int, seconds: str) -> list[float]:
    """That time for each size of value. Without replicas there are no shards."""
    with QuorateCluster(binary, FOLDER / "cpu", nodes) as cluster:
        bench(binary, cluster.endpoints(), "fill", "--keys", CPU_KEYS)
        if replicas:
            cluster.switch(CPU_SHARDS)
            ask(cluster.endpoints()[0], "shards/configure", replicas=replicas)
            await_balance(cluster, replicas)
        found = [busiest_us(binary, cluster, size, seconds) for size in VALUE_BYTES.values()]
    shutil.rmtree(cluster.directory)
    return found


def await_balance(cluster: QuorateCluster, replicas: int) -> None:
    """Waits until the balancer has spread the replicas and the leaders, or has had the time for that."""
    deadline = time.monotonic() + BALANCED_WITHIN_S
    while True:
        shards = wait_for_rest(cluster.endpoints()[0], replicas=replicas)
        held = Counter(member for shard in shards for member in shard["members"])
        led = Counter(shard["leader"] for shard in shards)
        if all(max(counts.values()) <= math.ceil(counts.total() / cluster.nodes) for counts in (held, led)):
            return
        if time.monotonic() > deadline:
            print(f"a node has {max(held.values())} replicas, and one leads {max(led.values())} shards", file=sys.stderr)
            return
        time.sleep(0.2)


def print_cpu(binary: Path, seconds: str) -> None:
    print(f"| CPU of the busiest node, µs a put | {' | '.join(f'{size}: 3 nodes | 9 nodes | ratio' for size in VALUE_BYTES)} |")
    print("|---|" + "--:|" * 3 * len(VALUE_BYTES))
    plain, sharded = (cpu_of(binary, 3, replicas, seconds) for replicas in (0, 3))
    # Three nodes have three replicas of a shard, also if five are wanted.
    rows = [("no shards", plain, 0), *((f"{CPU_SHARDS} shards, {count} replicas", sharded, count) for count in (5, 3))]
    for name, three, replicas in rows:
        cells = (f"{few:,.0f} | {many:,.0f} | {many / few:.2f}" for few, many in zip(three, cpu_of(binary, 9, replicas, seconds)))
        print(f"| {name} | {' | '.join(cells)} |", flush=True)


def print_beside_etcd(binary: Path, seconds: str) -> None:
    etcd = f"etcd {version(etcd_program())}"
    with contextlib.ExitStack() as stack:
        clusters: dict[str, Cluster] = {etcd: stack.enter_context(Etcd(FOLDER / "etcd", NODES))}
        for shards in (0, 1, 4, 32):
            cluster = stack.enter_context(QuorateCluster(binary, FOLDER / str(shards), NODES))
            if shards:
                # The keys are there first, so that the shards share them evenly.
                bench(binary, cluster.endpoints(), "fill")
                cluster.switch(shards)
            clusters[f"{shards} shard{'s' * (shards > 1)}" if shards else "no shards"] = cluster
        found: dict[str, list[list[float]]] = {name: [[] for _ in CASES] for name in clusters}
        for _ in range(ROUNDS):
            for place, (workload, clients, figure) in enumerate(CASES):
                for name, measured in clusters.items():
                    words = [workload, "--clients", str(clients), "--seconds", seconds, "--warmup", "0.3"]
                    figures = bench(binary, measured.endpoints(), *words)["figures"]
                    assert not figures["errors"], f"{name}, {workload}: {figures}"
                    found[name][place].append(figures[figure])
    print(HEADER)
    medians = {name: [statistics.median(rounds) for rounds in cases] for name, cases in found.items()}
    for name, row in medians.items():
        print(f"| {name} | {' | '.join(f'{figure:,.0f}' for figure in row)} | {row[3] / medians[etcd][3]:.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", type=Path, help="a release build")
    parser.add_argument("--seconds", help="how long each case is measured [default: 5 for CPU time, 2 beside etcd]")
    parser.add_argument("--beside-etcd", action="store_true", help="also print the second table")
    args = parser.parse_args()
    stop_when_terminated()
    print_cpu(args.binary, args.seconds or "5")
    if args.beside_etcd:
        print()
        print_beside_etcd(args.binary, args.seconds or "2")


if __name__ == "__main__":
    main()
