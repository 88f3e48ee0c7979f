#!/usr/bin/env python3
"""Measures the etcd API without shards and with 1, 4 and 32, beside etcd: benches/etcd-shards.py BINARY

All clusters have three nodes, run all the time, and are measured in turns. The table has the medians of the rounds.
"""

from __future__ import annotations

import argparse
import contextlib
import statistics
import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tools"))
from local_cluster import TARGET, Cluster, QuorateCluster, stop_when_terminated
from measuring import Etcd, bench, etcd_program, version

NODES = 3
ROUNDS = 3
# What `quorate bench` is asked for, with how many clients, and which of its figures is shown.
CASES = [("put", 1, "p50_us"), ("get", 1, "p50_us"), ("txn", 1, "p50_us"), ("put", 200, "ops_per_s"), ("get", 200, "ops_per_s")]
HEADER = "| | put, µs | read, µs | transaction, µs | puts/s | reads/s | puts/s over etcd's |\n|---|--:|--:|--:|--:|--:|--:|"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", type=Path, help="a release build")
    parser.add_argument("--seconds", default="2", help="how long each round of a case is measured [default: 2]")
    args = parser.parse_args()
    stop_when_terminated()
    folder = TARGET / "etcd-shards"
    etcd = f"etcd {version(etcd_program())}"
    with contextlib.ExitStack() as stack:
        clusters: dict[str, Cluster] = {etcd: stack.enter_context(Etcd(folder / "etcd", NODES))}
        for shards in (0, 1, 4, 32):
            cluster = stack.enter_context(QuorateCluster(args.binary, folder / str(shards), NODES))
            if shards:
                # The keys are there first, so that the shards share them evenly.
                bench(args.binary, cluster.endpoints(), "fill")
                cluster.switch(shards)
            clusters[f"{shards} shard{'s' * (shards > 1)}" if shards else "no shards"] = cluster
        found: dict[str, list[list[float]]] = {name: [[] for _ in CASES] for name in clusters}
        for _ in range(ROUNDS):
            for place, (workload, clients, figure) in enumerate(CASES):
                for name, measured in clusters.items():
                    words = [workload, "--clients", str(clients), "--seconds", args.seconds, "--warmup", "0.3"]
                    figures = bench(args.binary, measured.endpoints(), *words)["figures"]
                    assert not figures["errors"], f"{name}, {workload}: {figures}"
                    found[name][place].append(figures[figure])
    print(HEADER)
    medians = {name: [statistics.median(rounds) for rounds in cases] for name, cases in found.items()}
    for name, row in medians.items():
        print(f"| {name} | {' | '.join(f'{figure:,.0f}' for figure in row)} | {row[3] / medians[etcd][3]:.2f} |")


if __name__ == "__main__":
    main()
