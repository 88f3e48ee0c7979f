#!/usr/bin/env python3
"""Compares the servers' CPU time for a put, a SET and a produced MB between two builds: benches/builds.py BEFORE AFTER

Each round starts three new nodes of one build, and the builds take turns. The load generator is always that of AFTER.
Needs Linux and kcat.
"""

import argparse
import os
import statistics
import subprocess
import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests/harness"))
from clusters import temporary_cluster
from measuring import bench, cell, commas, cpu_s

PRODUCED_MB = 100
ROWS = ("µs for a put", "µs for a `SET`", "ms for a produced MB")


def measure(binary: str, generator: str, seconds: float) -> tuple[float, float, float]:
    """One figure for each of `ROWS`."""
    with temporary_cluster(binary) as cluster:
        nodes = cluster.start_kafka(3, ["--redis"])
        pids = [node.process.pid for node in nodes]

        def write_us(api: str, ports: list[int]) -> float:
            endpoints = [f"127.0.0.1:{port}" for port in ports]
            figures = bench(generator, endpoints, "put", "--api", api, "--seconds", seconds, "--pids", commas(pids))
            return float(figures["figures"]["server_cpu_us_per_op"])

        def produce_ms(megabytes: int) -> float:
            records = "".join(f"{os.urandom(500).hex()}\n" for _ in range(1000)).encode() * megabytes
            before = cpu_s(pids)
            subprocess.run(["kcat", "-P", "-b", f"127.0.0.1:{nodes[0].kafka_port}", "-t", "load"], input=records, check=True)
            return 1000 * (cpu_s(pids) - before) / megabytes

        # The first records create the topic.
        produce_ms(1)
        megabyte_ms = produce_ms(PRODUCED_MB)
        return write_us("etcd", [node.port for node in nodes]), write_us("redis", [node.redis_port for node in nodes]), megabyte_ms


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("before", type=os.path.abspath)
    parser.add_argument("after", type=os.path.abspath)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2)
    args = parser.parse_args()
    rounds = [[measure(binary, args.after, args.seconds) for binary in (args.before, args.after)] for _ in range(args.rounds)]
    print("| CPU time of three nodes | before | after | ratio |\n|---|--:|--:|--:|")
    for place, name in enumerate(ROWS):
        before, after = ([each[build][place] for each in rounds] for build in (0, 1))
        print(f"| {name} | {cell(before)} | {cell(after)} | {statistics.median(after) / statistics.median(before):.2f} |")


if __name__ == "__main__":
    main()
