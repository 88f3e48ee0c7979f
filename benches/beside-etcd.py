#!/usr/bin/env python3
"""Measures clusters of Quorate beside clusters of etcd, on this machine: benches/beside-etcd.py [BINARY]

Each case runs in rounds that alternate between the two databases, and the table has the medians of the rounds. Both
clusters run all the time, on the same disk and cores; the one that is not measured only sends its heartbeats. etcd has
its default settings, but for names, directories and ports.

The last case is paced: 10,000 puts a second, begun evenly, however long each takes. etcd cannot keep up with that on two
cores, so only Quorate is measured, and the latency of each part of a round is told by itself.

What to read: the ratios, and above all the servers' CPU time per operation, which a busy machine disturbs least.
Figures of different runs do not compare. The tables are also written to target/beside-etcd.md.
"""

import argparse
import json
import os
import platform
import statistics
import subprocess
import sys
import time
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tools"))
from local_cluster import TARGET, ClusterError, EtcdCluster, QuorateCluster, etcd_binaries, stop_when_terminated

# The nodes, the name, and what `quorate bench` is asked for.
CASES = [
    (3, "put, 1 client at the leader", ["put", "--clients", "1", "--target-leader"]),
    (3, "put, 100 clients", ["put", "--clients", "100"]),
    (3, "put, 1,000 clients", ["put", "--clients", "1000"]),
    (3, "linearizable read, 1,000 clients", ["get", "--clients", "1000"]),
]
PACED = (5, "put, 10,000 a second", ["put", "--clients", "1000", "--rate", "10000"])
WINDOW_S = 10
ROUNDS = 3
# Some time to connect, and to write the keys that are read.
SLACK_S = 120

HEADER = """\
| | operations/s | p50, ms | p99, ms | servers' CPU, µs | generator's CPU, µs |
|---|---|---|---|---|---|"""


def commas(items):
    return ",".join(str(item) for item in items)


def bench(binary, case, seconds, cluster, *more):
    """What one `quorate bench` measures."""
    command = [str(binary), "bench", *case, "--json", "--seconds", str(seconds)]
    command += ["--dir", str(cluster.directory / "cluster")]
    command += ["--endpoints", commas(cluster.endpoints()), "--pids", commas(cluster.pids()), *more]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True,
                          timeout=2 * ROUNDS * (seconds + 20) + SLACK_S, check=False)
    if done.returncode != 0:
        raise ClusterError(f"`quorate bench {' '.join(case)}` ended with status {done.returncode}")
    return json.loads(done.stdout)


def number(figure):
    """Three digits where there is a fraction to show, and all of them otherwise."""
    return f"{figure:,.0f}" if figure >= 100 else f"{figure:.3g}"


def row(name, rounds):
    """The medians of some rounds, each with the lowest and the highest of them."""
    def cell(figure, unit=1):
        figures = sorted(each[figure] / unit for each in rounds)
        return f"{number(statistics.median(figures))} ({number(figures[0])}–{number(figures[-1])})"

    cells = [cell("ops_per_s"), cell("p50_us", 1e3), cell("p99_us", 1e3), cell("server_cpu_us_per_op")]
    errors = sum(each["errors"] for each in rounds)
    failed = f", {errors} failed" if errors else ""
    return f"| {name}{failed} | {' | '.join(cells)} | {cell('generator_cpu_us_per_op')} |"


def beside(binary, cases, seconds, directory):
    """Yields the rows of cases whose clusters have the same size."""
    nodes = cases[0][0]
    with (QuorateCluster(binary, directory / "quorate", nodes) as ours,
          EtcdCluster(directory / "etcd", nodes) as theirs):
        for _, name, case in cases:
            against = ["--against", commas(theirs.endpoints()), "--against-pids", commas(theirs.pids())]
            found = bench(binary, case, seconds, ours, *against)
            yield row(f"{name}: Quorate", found["here"]["rounds"])
            yield row("… etcd", found["against"]["rounds"])


def paced(binary, seconds, directory):
    """Yields the row of the paced case, and how the latency was in each part of each round."""
    nodes, name, case = PACED
    rounds = []
    for _ in range(ROUNDS):
        # Each round begins with an empty store, as the first did.
        with QuorateCluster(binary, directory / "quorate", nodes) as ours:
            rounds.append(bench(binary, case, seconds, ours, "--window", str(WINDOW_S))["figures"])
    yield row(f"{name}, {nodes} nodes", rounds)
    yield f"\np50 / p99 in ms of each {WINDOW_S} s of the paced rounds:\n"
    yield "| from second | " + " | ".join(f"round {k + 1}" for k in range(ROUNDS)) + " |"
    yield "|---" * (ROUNDS + 1) + "|"
    for windows in zip(*(each["windows"] for each in rounds)):
        cells = [f"{number(window['p50_us'] / 1e3)} / {number(window['p99_us'] / 1e3)}" for window in windows]
        yield f"| {windows[0]['from_s']:.0f} | {' | '.join(cells)} |"


def setting(binary, args):
    """What was measured, and on what."""
    def first_line(*command):
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()[0]

    # etcd says "etcd Version: 3.5.1", we say "quorate 0.1.0".
    etcd = "" if args.paced_only else f" beside etcd {first_line(str(etcd_binaries() / 'etcd'), '--version').split()[-1]}"
    return (f"{first_line(str(binary), '--version')}{etcd}, {time.strftime('%Y-%m-%d')}, {platform.system()} "
            f"{platform.release()}, {os.cpu_count()} cores, which the generator shares; load before the start "
            f"{os.getloadavg()[0]:.2f}. Medians of {ROUNDS} rounds (lowest–highest) of {args.seconds} s, paced "
            f"{args.paced_seconds} s. CPU is per operation; that of the servers is of all of them together.\n")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", nargs="?", default=TARGET / "release" / "quorate", type=Path,
                        help="a release build [default: target/release/quorate]")
    parser.add_argument("--seconds", type=int, default=10, help="how long each round is measured [default: 10]")
    parser.add_argument("--paced-seconds", type=int, default=60, help="the same of the paced case [default: 60]")
    parser.add_argument("--paced-only", action="store_true", help="leave out all other cases, and etcd")
    args = parser.parse_args()
    if not os.access(args.binary, os.X_OK):
        parser.error(f"{args.binary} cannot be run; `cargo build --release` makes it")
    stop_when_terminated()
    # Its directories are under target/, so that all clusters write to the disk that the build is on.
    clusters = TARGET / "beside-etcd"
    with open(TARGET / "beside-etcd.md", "w", encoding="utf-8") as report:
        def say(text):
            print(text, flush=True)
            print(text, file=report, flush=True)

        say(setting(args.binary, args))
        say(HEADER)
        if not args.paced_only:
            for line in beside(args.binary, CASES, args.seconds, clusters):
                say(line)
        for line in paced(args.binary, args.paced_seconds, clusters):
            say(line)
    print(f"\nwritten to {report.name}")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except ClusterError as error:
        sys.exit(f"beside-etcd.py: {error}")
