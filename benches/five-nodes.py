#!/usr/bin/env python3
"""Measures the latency of five nodes at 10,000 operations a second, beside etcd, Valkey and the floor: benches/five-nodes.py [BINARY]

Each row is a new cluster of five processes on this machine, with default settings and real fsync. Only one cluster runs at a time.
`quorate bench` begins operations at even intervals, and counts latency from when each was due. A run that falls two seconds
behind is cut short, and has no percentiles. Then a few short steps search for the highest rate with p99 below 10 ms and no error.

| system | clients talk to | a write is acknowledged when it is | reads |
|---|---|---|---|
| quorate-etcd, quorate-redis, etcd, floor | all nodes in turn | on three disks | linearizable |
| valkey | the primary | on three disks: `WAITAOF 1 2 0` follows each `SET` | may see writes that no replica has |
| valkey-async | the primary | on the primary's disk, so a failover may lose it | the same |

Valkey has four replicas, all with `appendfsync always`. The floor is floor/floor.c, which does only what this job needs.
The table is also written to target/five-nodes.md.

Below the table are the counts of each Quorate node for 100 operations: turns, syncs, messages, wake-ups and, with perf, system
calls. They come from a further short run, because counting system calls slows them down. BINARY may be an earlier release.

Needs Linux and redis-cli; Go for etcd; valkey-server or micromamba for Valkey; a C compiler for the floor.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import math
import os
import shutil
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

sys.dont_write_bytecode = True
sys.path.extend(str(Path(__file__).resolve().parents[1] / folder) for folder in ("tools", "tests/harness"))
from compared_clusters import QuorateCluster
from local_cluster import PORTS_PER_NODE, TARGET, Cluster, ClusterError, stop_when_terminated
from measuring import (
    REDIS_PORT_OFFSET,
    DiskProbe,
    Etcd,
    Floor,
    Sleeper,
    Valkey,
    bench,
    commas,
    costs,
    etcd_program,
    keep_shards_whole,
    machine,
    number,
    redis_cli,
    stolen_s,
    throttled_s,
    valkey_program,
    version,
    wait_until_it_writes,
)

NODES = 5
SYSTEMS = {
    "quorate-etcd": "Quorate, etcd API",
    "etcd": "etcd",
    "quorate-redis": "Quorate, Redis API",
    "valkey": "Valkey, `WAITAOF`",
    "valkey-async": "Valkey, primary only",
    "floor": "the floor",
}
DEFAULT_SYSTEMS = [system for system in SYSTEMS if system != "valkey-async"]
P99_AIM_MS = 10
# So many operations may be in flight. Further ones wait in the generator, and that time counts.
CLIENTS = 1000
# gRPC carries many calls on a connection. Redis answers those of a connection in order, so its clients have pools.
ETCD_CONNECTIONS = NODES
REDIS_CONNECTIONS = 100
LAG_MAX_S = 2
STEP_LAG_MAX_S = 0.3
WARMUP_S = 1
STEP_WARMUP_S = 0.3

HEADER = f"""\
| | writes, % | operations/s | p50, ms | p99, ms | errors | servers' CPU, µs | generator's CPU, µs \
| highest rate with p99 < {P99_AIM_MS} ms | host: late, ms | stolen, ms | throttled, ms | longest sync, ms |
|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|"""

Figures = dict[str, Any]


class Target(NamedTuple):
    """A running cluster, as `quorate bench` is told of it."""

    endpoints: list[str]
    flags: list[object]
    # If it is Quorate.
    ours: QuorateCluster | None


@contextlib.contextmanager
def running(system: str, shards: int, args: argparse.Namespace) -> Iterator[Target]:
    """Starts a cluster, and removes it with its data afterwards."""
    directory = args.dir / f"five-nodes-{os.getpid()}"
    has_redis = system == "quorate-redis"
    os.environ.update(QUORATE_REDIS=str(has_redis).lower(), QUORATE_REDIS_PORT_OFFSET=str(REDIS_PORT_OFFSET))
    os.environ.update(QUORATE_REDIS_SHARDS=str(shards), **({"QUORATE_LEASE_READS": "true"} if args.lease_reads else {}))
    cluster: Etcd | Floor | Valkey | QuorateCluster
    if system.startswith("quorate"):
        cluster = QuorateCluster(args.binary, directory, NODES)
    elif system == "floor":
        cluster = Floor(directory, NODES)
    else:
        cluster = Etcd(directory, NODES) if system == "etcd" else Valkey(valkey_program(), directory, NODES)
    with cluster:
        flags: list[object] = ["--pids", commas(cluster.pids()), "--dir", directory, "--clients", CLIENTS]
        redis = [*flags, "--api", "redis", "--conns", REDIS_CONNECTIONS]
        ours = cluster if isinstance(cluster, QuorateCluster) else None
        if ours and has_redis:
            keep_shards_whole(ours)
        if isinstance(cluster, Valkey):
            yield Target(cluster.endpoints()[:1], [*redis, *(["--wait-aof", NODES // 2] if system == "valkey" else [])], ours)
        elif isinstance(cluster, Floor):
            yield Target(cluster.endpoints()[: 1 if args.target_leader else NODES], redis, ours)
        elif has_redis:
            yield Target([f"127.0.0.1:{port}" for port in redis_ports(cluster, args.target_leader)], redis, ours)
        else:
            flags += ["--conns", ETCD_CONNECTIONS, *["--target-leader"] * args.target_leader]
            yield Target(cluster.endpoints(), flags, ours)
    shutil.rmtree(directory)


def redis_ports(cluster: Cluster, only_leader: bool) -> list[int]:
    """The ports of all nodes, or that of the first shard's leader, once each takes writes."""
    ports = [cluster.base_port + PORTS_PER_NODE * node + REDIS_PORT_OFFSET for node in range(NODES)]
    for port in ports:
        wait_until_it_writes(port)
    # The reply begins with two slots and the leader's host. It names the port for cluster clients, which is the next one.
    return [int(redis_cli(ports[0], "CLUSTER SLOTS")[3]) - 1] if only_leader else ports


def workload(writes: int) -> list[object]:
    return ["put"] if writes == 100 else ["mixed", "--read-share", 1 - writes / 100]


def paced(target: Target, writes: int, args: argparse.Namespace, *flags: object) -> Figures:
    words = [*workload(writes), *target.flags, "--keys", args.keys, *flags]
    figures: Figures = bench(args.generator or args.binary, target.endpoints, *words)["figures"]
    return figures


def label(system: str, shards: int) -> str:
    return SYSTEMS[system] + (f", {shards} shards" if shards > 1 else "")


def meets_aim(figures: Figures) -> bool:
    is_whole = figures["ops_per_s"] and not figures["errors"] and figures["overloaded_after_s"] is None
    return bool(is_whole and figures["p99_us"] < 1000 * P99_AIM_MS)


def highest_rate(rate: float, first: Figures, steps: int, measure: Callable[[float], Figures]) -> str:
    """Doubles or halves the rate until one meets the aim and one does not, and then bisects. `first` was measured at `rate`."""
    met, missed = (rate, math.inf) if meets_aim(first) else (0.0, rate)
    for _ in range(steps):
        if missed == math.inf:
            rate = 2 * met
        elif met:
            rate = math.sqrt(met * missed)
        else:
            # An overloaded run has shown what is too much.
            rate = min(missed, first["ops_per_s"] or missed) / 2
        rate = float(f"{rate:.2g}")
        if not met < rate < missed:
            break
        met, missed = (rate, missed) if meets_aim(measure(rate)) else (met, rate)
    if missed == math.inf:
        return f"{number(met)} or more"
    return f"{number(met) if met else 'none'} (not {number(missed)})"


def row(system: str, shards: int, writes: int, args: argparse.Namespace, notes: dict[str, None]) -> str:
    """Measures one system with one share of writes. `notes` gets what is to be said below the table."""
    with running(system, shards, args) as target:
        stolen, throttled = stolen_s(), throttled_s()
        with Sleeper() as sleeper, DiskProbe(args.dir) as disk:
            flags = ["--rate", args.rate, "--seconds", args.seconds, "--warmup", WARMUP_S, "--max-lag", LAG_MAX_S]
            figures = paced(target, writes, args, *flags)
        stalls = [number(1e3 * sleeper.longest), number(1e3 * (stolen_s() - stolen))]
        stalls += ["–" if throttled is None else number(1e3 * ((throttled_s() or 0) - throttled)), number(1e3 * disk.longest)]
        if target.ours and figures["overloaded_after_s"] is None:
            words = [*workload(writes), *target.flags, "--rate", args.rate, "--max-lag", LAG_MAX_S]
            said = costs(target.ours, args.generator or args.binary, target.endpoints, args.seconds, *words)
            notes[f"{label(system, shards)}, {writes} % writes, {said}"] = None
        step = ["--seconds", args.step_seconds, "--warmup", STEP_WARMUP_S, "--max-lag", STEP_LAG_MAX_S]
        highest = highest_rate(args.rate, figures, args.steps, lambda rate: paced(target, writes, args, "--rate", rate, *step))
    if not sleeper.has_priority:
        notes["The sleeper had no real-time priority, so `late` includes its waits behind the benchmark's own processes."] = None
    failures = Counter(figures["errors_by_kind"]) + Counter({"a read found no key": figures["read_misses"]})
    notes.update({f"{label(system, shards)}, {writes} % writes: {count:,} × `{said}`": None for said, count in failures.items()})
    if figures["overloaded_after_s"] is None:
        latency = [number(figures[name] / 1e3) if figures["max_us"] else "–" for name in ("p50_us", "p99_us")]
    else:
        latency = ["overloaded", f"cut short after {figures['overloaded_after_s']:.0f} s"]
    cpu = [number(figures[name]) if figures[name] else "–" for name in ("server_cpu_us_per_op", "generator_cpu_us_per_op")]
    cells = [label(system, shards), str(writes), number(figures["ops_per_s"]), *latency, f"{figures['errors']:,}", *cpu]
    return f"| {' | '.join([*cells, highest if args.steps else '–', *stalls])} |"


def setting(args: argparse.Namespace) -> str:
    """What is measured, and on what. It also installs the peers, before anything is measured."""
    programs = [f"Quorate {version(args.binary)}"]
    if "etcd" in args.systems:
        programs.append(f"etcd {version(etcd_program())}")
    if any(system.startswith("valkey") for system in args.systems):
        programs.append(f"Valkey {version(valkey_program())}")
    where = " Clients talk to the leader." if args.target_leader else ""
    where += " Quorate reads by lease." if args.lease_reads else ""
    search = f" The search has up to {args.steps} steps of {args.step_seconds:g} s." if args.steps else ""
    return (f"{', '.join(programs)}, {machine()}.\n{number(args.rate)} operations a second for {args.seconds:g} s, on "
            f"{args.keys:,} keys with values of 256 bytes.{where}{search}\n")


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", nargs="?", default=TARGET / "release" / "quorate", type=Path,
                        help="a release build [default: target/release/quorate]")
    parser.add_argument("--generator", type=Path, help="another build, whose `quorate bench` makes the load [default: the same]")
    parser.add_argument("--systems", nargs="+", default=DEFAULT_SYSTEMS, choices=SYSTEMS, metavar="SYSTEM",
                        help=f"[default: {' '.join(DEFAULT_SYSTEMS)}]")
    parser.add_argument("--writes", nargs="+", type=int, default=[10, 50, 100], metavar="PERCENT", help="[default: 10 50 100]")
    parser.add_argument("--rate", type=float, default=10_000, help="operations a second [default: 10000]")
    parser.add_argument("--seconds", type=float, default=60, help="how long each row is measured [default: 60]")
    parser.add_argument("--steps", type=int, default=5, help="those of the search for the highest rate; 0 for none [default: 5]")
    parser.add_argument("--step-seconds", type=float, default=2, help="how long each step is measured [default: 2]")
    parser.add_argument("--keys", type=int, default=10_000, help="how many keys there are [default: 10000]")
    parser.add_argument("--redis-shards", nargs="+", type=int, default=[1],
                        help="[default: 1, as `quorate serve` has; `quorate up` has 4]")
    parser.add_argument("--target-leader", action="store_true", help="send everything to the leader, as Valkey's clients do")
    parser.add_argument("--lease-reads", action="store_true", help="start Quorate with that flag")
    parser.add_argument("--brief", action="store_true", help="make the defaults --seconds 3 --steps 0 --writes 10 100")
    parser.add_argument("--dir", type=Path, default=TARGET, help="where the clusters and the table are written [default: target]")
    if parser.parse_args().brief:
        parser.set_defaults(seconds=3, steps=0, writes=[10, 100])
    args = parser.parse_args()
    if min(args.rate, args.seconds, args.step_seconds, args.keys, *args.redis_shards) <= 0 or args.steps < 0:
        parser.error("--rate, --seconds, --step-seconds, --keys and --redis-shards must be above 0, and --steps at least 0")
    if not all(0 <= writes <= 100 for writes in args.writes):
        parser.error("--writes takes percentages, from 0 to 100")
    for binary in args.binary, args.generator or args.binary:
        if not os.access(binary, os.X_OK):
            parser.error(f"{binary} cannot be run; `cargo build --release` makes it")
    if not shutil.which("redis-cli") and any(not system.endswith("etcd") for system in args.systems):
        parser.error("redis-cli cannot be run; install Redis's tools")
    return args


def main() -> None:
    args = arguments()
    stop_when_terminated()
    args.dir = args.dir.resolve()
    args.dir.mkdir(parents=True, exist_ok=True)
    with open(args.dir / "five-nodes.md", "w", encoding="utf-8") as report:
        def say(text: str) -> None:
            print(text, flush=True)
            print(text, file=report, flush=True)

        say(setting(args))
        say(HEADER)
        notes: dict[str, None] = {}
        failures = []
        clusters = [(it, shards) for it in args.systems for shards in (args.redis_shards if it == "quorate-redis" else [1])]
        for writes, (system, shards) in itertools.product(args.writes, clusters):
            # One cluster that fails must not waste the long run.
            try:
                say(row(system, shards, writes, args, notes))
            except ClusterError as error:
                say(f"| {label(system, shards)} | {writes} | failed |")
                failures.append(str(error))
        if notes:
            say("".join(f"\n- {note}" for note in notes))
    print(f"\nwritten to {report.name}")
    if failures:
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    main()
