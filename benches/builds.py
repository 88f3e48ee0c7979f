#!/usr/bin/env python3
"""Counts what the servers do for an operation, with one build or several: benches/builds.py [BEFORE] AFTER

Each row has the turns of the event loops, the messages between nodes and the system calls for 100 operations, and the CPU time
for one. These are sums over all nodes, and medians of the rounds. Each round of a case has a new cluster, and the builds take turns.
A load runs twice, because counting system calls slows them down. `quorate bench` is always that of the last build, and uses 100 keys.

Batches grow when the servers are slow, so the counts depend on the machine too. Figures of different runs do not compare.

Needs Linux, perf, redis-benchmark and redis-cli; Node.js with npm for the case bullmq, and Go for the case kafka.
"""

import argparse
import itertools
import json
import os
import statistics
import subprocess
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import partial
from importlib import import_module
from pathlib import Path

sys.dont_write_bytecode = True
sys.path[:0] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("tests/harness", "tests/kafka")]
from clusters import Cluster, temporary_cluster
from headline_parts import install
from kafka_programs import go_clients
from measuring import (
    NO_SYSTEM_CALLS,
    SYSTEM_CALLS,
    TARGET,
    ClusterError,
    commas,
    counting,
    cpu_s,
    machine,
    number,
    short_bench,
)

CPU = "CPU for one, µs"
COLUMNS = ["turns", "messages", SYSTEM_CALLS, CPU]

# A row's name and its load. A load returns the number of its operations, or None if the servers could not keep its pace or failed.
Row = tuple[str, Callable[[], float | None]]


def addresses(cluster: Cluster, port: str = "port") -> list[str]:
    return [f"127.0.0.1:{getattr(node, port)}" for node in cluster.nodes]


def paced(api: str, cluster: Cluster, args: argparse.Namespace) -> Iterator[Row]:
    script = import_module("five-nodes")
    is_redis = api == "Redis"
    cluster.start(script.NODES, ["--redis"] * is_redis)
    run = partial(short_bench, args.binaries[-1], addresses(cluster, "redis_port" if is_redis else "port"), args.seconds)
    flags = ["--api", api.lower(), "--conns", script.REDIS_CONNECTIONS if is_redis else script.ETCD_CONNECTIONS]
    flags += ["--clients", script.CLIENTS, "--rate", args.rate, "--max-lag", script.LAG_MAX_S]
    for writes in 10, 100:
        name = f"five nodes, {number(args.rate)} a second, {api} API, {writes} % writes"
        yield name, partial(run, *script.workload(writes), *flags)


def etcd(cluster: Cluster, args: argparse.Namespace) -> Iterator[Row]:
    cluster.start(3, [])
    for name, workload in ("put", "put"), ("read", "get"):
        load = partial(short_bench, args.binaries[-1], addresses(cluster), args.seconds, workload, "--clients", 1000)
        yield f"three nodes, 1,000 clients: {name}", load


def pipelines(shards: int, cluster: Cluster, args: argparse.Namespace) -> Iterator[Row]:
    script = import_module("beside-valkey")
    [node] = cluster.start(1, ["--redis", "--redis-shards", str(shards), "--event-loops", "1"])
    server = script.Server(node.redis_port, [node.process.pid])
    sizes = argparse.Namespace(keys=int(30_000 * args.seconds), requests=20_000 * args.seconds)
    script.fill(server, sizes.keys)

    def load(command: str) -> float:
        script.measure(server, command, 16, sizes)
        return float(script.requests_of(16, sizes))

    for command in "SET", "GET":
        yield f"pipelined `{command}`, {shards} shard{'s' * (shards > 1)}", partial(load, command)


def bullmq(shards: int, cluster: Cluster, args: argparse.Namespace) -> Iterator[Row]:
    script = import_module("beside-bullmq")
    install("BullMQ")
    [node] = cluster.start(1, ["--redis", "--redis-shards", str(shards)])

    jobs, queues = int(300 * args.seconds), itertools.count()

    def load() -> float:
        script.job_us(script.Server(node.redis_port, node.process.pid), f"queue-{next(queues)}", jobs, 50)
        return jobs

    yield f"a job of BullMQ, {shards} shard{'s' * (shards > 1)}", load


def kafka(cluster: Cluster, args: argparse.Namespace) -> Iterator[Row]:
    generator = go_clients() / "load"
    cluster.start_kafka(3)
    flags = ["-brokers", commas(addresses(cluster, "kafka_port")), "-partitions=6", f"-duration={args.seconds}s"]

    def run(figure: str, unit: float, *words: str) -> float:
        return float(json.loads(subprocess.check_output([generator, *flags, *words]))[figure]) / unit

    run("seconds", 1, "create")
    yield "three nodes, Kafka: a record, 2,000 a second", partial(run, "records", 1, "-rate=2000", "pace")
    flood = partial(run, "bytes", 1e6, "-record-bytes=1024", "-batch-bytes=1000000", "flood")
    # The log allocates its files while it is filled for the first time.
    flood()
    yield "three nodes, Kafka: a batch of 1 MB", flood


def cache(cluster: Cluster, args: argparse.Namespace) -> Iterator[Row]:
    script = import_module("disk")
    [node] = cluster.start()
    mib = max(1, int(20 * args.seconds))
    script.fill_cache(node.redis_port, mib)
    yield "`SET` of 2 kB in a full cache", lambda: script.set_new_keys(node.redis_port, mib) / script.VALUE_BYTES


# Each function starts the nodes of a cluster, and yields its rows.
CASES: dict[str, list[Callable[[Cluster, argparse.Namespace], Iterator[Row]]]] = {
    "five-nodes": [partial(paced, "etcd"), partial(paced, "Redis")],
    "etcd": [etcd],
    "pipelines": [partial(pipelines, 1), partial(pipelines, 4)],
    "bullmq": [partial(bullmq, 1), partial(bullmq, 4)],
    "cache": [cache],
    "kafka": [kafka],
}


def measure(cluster: Cluster, load: Callable[[], float | None]) -> Iterator[tuple[str, float]]:
    """Yields the figures of one round by their columns. An overloaded run has none."""
    pids = [node.process.pid for node in cluster.nodes]
    before = cpu_s(pids)
    if operations := load():
        yield CPU, 1e6 * (cpu_s(pids) - before) / operations
    with counting(addresses(cluster), pids) as found:
        operations = load()
    if operations:
        yield from ((what, 100 * sum(each) / operations) for what, each in found.items())


def median(figures: list[float], rounds: int) -> str:
    if not figures:
        return "–"
    return number(statistics.median(figures)) + (f" ({len(figures)} of {rounds} rounds)" if len(figures) < rounds else "")


def rows(case: Callable[[Cluster, argparse.Namespace], Iterator[Row]], args: argparse.Namespace) -> Iterator[str]:
    # The figures of all rounds, by row, and then by column and the place of the build.
    figures: dict[str, dict[tuple[str, int], list[float]]] = defaultdict(lambda: defaultdict(list))
    for _ in range(args.rounds):
        for build, binary in enumerate(args.binaries):
            with temporary_cluster(binary, args.dir) as cluster:
                for name, load in case(cluster, args):
                    row = figures[name]
                    for column, figure in measure(cluster, load):
                        row[column, build].append(figure)
    for name, row in figures.items():
        cells = ([row[column, build] for build in range(len(args.binaries))] for column in COLUMNS)
        medians = (" → ".join(median(it, args.rounds) for it in cell) for cell in cells)
        yield f"| {' | '.join([name, *medians])} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", type=os.path.abspath, metavar="BINARY", help="release builds, the oldest first")
    parser.add_argument("--cases", nargs="+", default=list(CASES), choices=CASES, help="[default: all]")
    parser.add_argument("--rounds", type=int, default=3, help="[default: 3]")
    parser.add_argument("--seconds", type=float, default=3, help="about how long a load runs [default: 3]")
    parser.add_argument("--rate", type=float, default=10_000, help="operations a second for five nodes [default: 10000]")
    parser.add_argument("--dir", type=Path, default=TARGET, help="where the clusters are written [default: target]")
    args = parser.parse_args()
    if min(args.rounds, args.rate) < 1 or args.seconds < 0.1:
        parser.error("--rounds and --rate must be at least 1, and --seconds at least 0.1")
    for binary in args.binaries:
        if not os.access(binary, os.X_OK):
            parser.error(f"{binary} cannot be run; `cargo build --release` makes it")
    args.dir.mkdir(parents=True, exist_ok=True)
    print(f"{machine()}.\nRounds with an overload or errors are left out, and {NO_SYSTEM_CALLS}.\n")
    print(f"| for 100 operations | {' | '.join(COLUMNS)} |\n|---|{'--:|' * len(COLUMNS)}")
    for name in args.cases:
        for case in CASES[name]:
            for row in rows(case, args):
                print(row, flush=True)


if __name__ == "__main__":
    try:
        main()
    except ClusterError as error:
        sys.exit(f"builds.py: {error}")
