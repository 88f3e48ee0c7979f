#!/usr/bin/env python3
"""Measures clusters of Quorate beside clusters of etcd, on this machine: benches/beside-etcd.py [BINARY]

Each case runs in rounds that alternate between the two databases, and the table has the medians of the rounds. Both
clusters run all the time, on the same disk and cores; the one that is not measured only sends its heartbeats. etcd has
its default settings, but for names, directories and ports.

What to read: the ratios, and above all the servers' CPU time per operation, which a busy machine disturbs least.
Figures of different runs do not compare. The table is also written to target/beside-etcd.md. five-nodes.py has the latency at a given rate.

Below the table are Quorate's turns, syncs, messages, wake-ups and, with perf, system calls for 100 operations. They come from a
further short run. BINARY may be an earlier release. `--seconds 1 --without-etcd` is the briefest run.

Needs Go, which builds etcd.
"""

import argparse
import contextlib
import os
import signal
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.extend(str(Path(__file__).resolve().parents[1] / folder) for folder in ("tools", "tests/harness"))
from compared_clusters import QuorateCluster
from local_cluster import TARGET, ClusterError, stop_when_terminated
from measuring import Etcd, bench, cell, commas, costs, etcd_program, machine, version
from resharding import ask

NODES = 3
# etcd begins an election 1 to 2 s after its last heartbeat.
FAILOVER_S = 3
PUTS_BEFORE_FAULT = 100
# The name, and what `quorate bench` is asked for.
CASES = [
    ("put, 1 client at the leader", ["put", "--clients", "1", "--target-leader"]),
    ("put, 100 clients", ["put", "--clients", "100"]),
    ("put, 1,000 clients", ["put", "--clients", "1000"]),
    ("linearizable read, 1,000 clients", ["get", "--clients", "1000"]),
]
# The figures of `quorate bench` that are shown, with what they are divided by.
COLUMNS = {"ops_per_s": 1, "p50_us": 1e3, "p99_us": 1e3, "server_cpu_us_per_op": 1, "generator_cpu_us_per_op": 1}

HEADER = """\
| | operations/s | p50, ms | p99, ms | servers' CPU, µs | generator's CPU, µs |
|---|--:|--:|--:|--:|--:|"""


def column(rounds, figure):
    return [each[figure] / COLUMNS[figure] for each in rounds]


def row(name, rounds):
    """The medians of some rounds, each with the lowest and the highest of them."""
    errors = sum(each["errors"] for each in rounds)
    failed = f", {errors} failed" if errors else ""
    return f"| {name}{failed} | {' | '.join(cell(column(rounds, figure)) for figure in COLUMNS)} |"


@contextlib.contextmanager
def clusters(args, directory):
    """Runs Quorate's cluster and etcd's, which is None with --without-etcd."""
    with (
        QuorateCluster(args.binary, directory / "quorate", NODES) as ours,
        contextlib.nullcontext() if args.without_etcd else Etcd(directory / "etcd", NODES) as theirs,
    ):
        yield ours, theirs


def own_flags(ours):
    return ["--dir", ours.directory / "cluster", "--pids", commas(ours.pids())]


def measure(ours, theirs, case, args):
    """Quorate's rounds of one case, and etcd's."""
    flags = [*own_flags(ours), "--seconds", args.seconds, "--warmup", min(1, args.seconds / 4)]
    if theirs:
        flags += ["--against", commas(theirs.endpoints()), "--against-pids", commas(theirs.pids())]
    found = bench(args.generator or args.binary, ours.endpoints(), *case, *flags)
    return (found["here"]["rounds"], found["against"]["rounds"]) if theirs else ([found["figures"]], [])


def failover_ms(cluster, binary, fault):
    """The longest time without an acknowledged put at the followers, when the leader gets SIGSTOP or SIGKILL."""
    cluster.wait_until_healthy()
    endpoints = cluster.endpoints()
    states = [ask(endpoint, "maintenance/status") for endpoint in endpoints]
    leader = [state.get("leader") == state["header"]["member_id"] for state in states].index(True)
    pid = cluster.pids()[leader]
    del endpoints[leader]
    # Puts begin at a fixed rate, so the gap does not depend on the timeout of a put that went to the old leader.
    words = ["put", "--rate", 500, "--clients", 1000, "--keys", 10, "--timeout", "1s", "--warmup", 0.01, "--seconds", FAILOVER_S]
    with ThreadPoolExecutor() as pool:
        load = pool.submit(bench, binary, endpoints, *words, "--dir", cluster.directory)
        begun = int(states[leader]["header"]["revision"]) + PUTS_BEFORE_FAULT
        while not load.done() and int(ask(endpoints[0], "maintenance/status")["header"]["revision"]) < begun:
            time.sleep(0.02)
        if load.done():
            raise ClusterError(f"the load ended before the fault: {load.result()}")
        try:
            os.kill(pid, fault)
            return load.result()["figures"]["longest_gap_ms"]
        finally:
            if fault == signal.SIGSTOP:
                os.kill(pid, signal.SIGCONT)


def beside(args, directory):
    """Yields the rows of all cases, and then Quorate's counts."""
    generator, notes = args.generator or args.binary, []
    with clusters(args, directory) as (ours, theirs):
        for name, case in CASES:
            our, their = measure(ours, theirs, case, args)
            yield row(f"{name}: Quorate", our)
            if theirs:
                yield row("… etcd", their)
                ratios = [statistics.median(column(our, it)) / statistics.median(column(their, it)) for it in list(COLUMNS)[:-1]]
                yield f"| … ratio | {' | '.join(f'{ratio:.2f}' for ratio in ratios)} | |"
            notes.append(f"\n- {name}, {costs(ours, generator, ours.endpoints(), args.seconds, *case, *own_flags(ours))}")
    yield "".join(notes)


def setting(args):
    """What was measured, and on what."""
    if args.without_etcd:
        return f"Quorate {version(args.binary)}, {machine()}.\n{NODES} nodes. One round of {args.seconds} s.\n"
    return (f"Quorate {version(args.binary)} beside etcd {version(etcd_program())}, {machine()}.\n{NODES} nodes. Medians of three "
            f"rounds (lowest–highest) of {args.seconds} s. CPU is per operation; that of the servers is of all of them together.\n")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", nargs="?", default=TARGET / "release" / "quorate", type=Path,
                        help="a release build [default: target/release/quorate]")
    parser.add_argument("--seconds", type=int, default=10, help="how long each round is measured [default: 10]")
    parser.add_argument("--generator", type=Path, help="another build, whose `quorate bench` makes the load [default: the same]")
    parser.add_argument("--without-etcd", action="store_true", help="measure only Quorate, in one round")
    parser.add_argument("--dir", type=Path, default=TARGET, help="where the clusters and the table are written [default: target]")
    args = parser.parse_args()
    if not os.access(args.binary, os.X_OK):
        parser.error(f"{args.binary} cannot be run; `cargo build --release` makes it")
    stop_when_terminated()
    args.dir.mkdir(parents=True, exist_ok=True)
    with open(args.dir / "beside-etcd.md", "w", encoding="utf-8") as report:
        def say(text):
            print(text, flush=True)
            print(text, file=report, flush=True)

        say(setting(args))
        say(HEADER)
        for line in beside(args, args.dir.resolve() / "beside-etcd"):
            say(line)
    print(f"\nwritten to {report.name}")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except ClusterError as error:
        sys.exit(f"beside-etcd.py: {error}")
