#!/usr/bin/env python3
"""Shows what a cluster costs while it has nothing to do: benches/idle.py BINARY... [--cases NAME ...] [--rounds N]

Each case starts five nodes with all APIs, waits until their shards sleep, and then measures all nodes together. Several binaries
take turns, and the figures are the medians of the rounds. A wake-up is a voluntary context switch of any thread.

The workers are blocked clients of one node. Each waits for 20 empty lists, with Sidekiq's timeout of two seconds.
"""

from __future__ import annotations

import argparse
import contextlib
import random
import statistics
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests" / "harness"))
from clusters import Cluster, temporary_cluster
from local_cluster import free_base_port
from measuring import counts
from nodes import PatientConnection, await_leaders
from wire import Connection

NODES = 5
KEYS_PER_COMMAND = 5_000
QUEUES = [f"queue:{number}" for number in range(20)]
WORKER_TIMEOUT_S = 2
# Until the shards have flushed and sleep.
SETTLE_S = 8
CPU = "CPU, % of a core"


class Case(NamedTuple):
    # Without a number of shards, the nodes are those of `quorate up`.
    shards: int | None = None
    keys: int = 0
    workers: int = 0


CASES = {
    "up": Case(),
    "one-shard": Case(shards=1),
    "many-keys": Case(shards=4, keys=100_000),
    "many-shards": Case(shards=256, keys=20_000),
    "workers": Case(shards=4, workers=300),
}


class Running(NamedTuple):
    pids: list[int]
    endpoints: list[str]
    redis_port: int


def start_up(cluster: Cluster) -> Running:
    up = cluster.prepare_up(cluster.directory / "up", [f"--base-port={free_base_port(NODES)}", "--kafka", "--redis-port-offset=2"])
    up.start()
    up.await_ready()
    members = up.layout()["members"]
    return Running([it["pid"] for it in members], [f"127.0.0.1:{it['client_port']}" for it in members], members[0]["client_port"] + 2)


def start_serve(cluster: Cluster, shards: int) -> Running:
    nodes = cluster.start_kafka(NODES, ("--redis", "--redis-shards", str(shards), "--consul"))
    await_leaders(nodes, shards)
    return Running([it.process.pid for it in nodes], [f"127.0.0.1:{it.port}" for it in nodes], nodes[0].redis_port)


def fill(port: int, keys: int) -> None:
    with contextlib.closing(PatientConnection(port)) as connection:
        for first in range(0, keys, KEYS_PER_COMMAND):
            numbers = range(first, min(keys, first + KEYS_PER_COMMAND))
            connection.ask("MSET", *(word for number in numbers for word in (f"key:{number}", "value")))


def block(worker: Connection) -> None:
    worker.send("BRPOP", *random.sample(QUEUES, len(QUEUES)), WORKER_TIMEOUT_S)


@contextlib.contextmanager
def blocked_workers(port: int, count: int) -> Iterator[list[Connection]]:
    """Workers whose timeouts end evenly spread."""
    with contextlib.ExitStack() as stack:
        workers = [stack.enter_context(contextlib.closing(Connection(port))) for _ in range(count)]
        for worker in workers:
            block(worker)
            time.sleep(WORKER_TIMEOUT_S / count)
        yield workers


def pass_time(seconds: float, workers: Sequence[Connection]) -> None:
    """Each worker blocks again when its timeout has ended."""
    end = time.monotonic() + seconds
    while workers and time.monotonic() < end:
        for worker in workers:
            if (reply := worker.read()) is not None:
                raise RuntimeError(f"a worker's BRPOP has answered {reply!r}")
            block(worker)
    time.sleep(max(0, end - time.monotonic()))


def exact_cpu_s(pids: Sequence[int]) -> float:
    """/proc/PID/stat counts hundredths of a second, which is too coarse here. These are the ids of clock_getcpuclockid(3)."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def measure(running: Running, seconds: float, workers: Sequence[Connection]) -> dict[str, float]:
    before = counts(running.endpoints, running.pids)
    cpu_s, began = exact_cpu_s(running.pids), time.monotonic()
    pass_time(seconds, workers)
    cpu_s, took = exact_cpu_s(running.pids) - cpu_s, time.monotonic() - began
    after = counts(running.endpoints, running.pids)
    return {CPU: 100 * cpu_s / took} | {f"{name} a second": (sum(after[name]) - sum(before[name])) / took for name in after}


def idle_cost(binary: Path | str, case: str = "up", seconds: float = 10) -> dict[str, float]:
    """What the five nodes of one of `CASES` cost together. The figure `CPU` is their CPU time, in percent of one core."""
    shards, keys, worker_count = CASES[case]
    with temporary_cluster(str(binary)) as cluster:
        running = start_up(cluster) if shards is None else start_serve(cluster, shards)
        fill(running.redis_port, keys)
        with blocked_workers(running.redis_port, worker_count) as workers:
            pass_time(SETTLE_S, workers)
            return measure(running, seconds, workers)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", metavar="BINARY")
    parser.add_argument("--cases", nargs="+", choices=CASES, default=list(CASES))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=10, help="for how long the idle nodes are measured")
    options = parser.parse_args()
    for case in options.cases:
        rounds = [[idle_cost(binary, case, options.seconds) for binary in options.binaries] for _ in range(options.rounds)]
        print(case)
        for name in rounds[0][0]:
            medians = (statistics.median(it[name] for it in column) for column in zip(*rounds))
            print(f"  {name:24}" + "".join(f"{value:12,.1f}" for value in medians), flush=True)


if __name__ == "__main__":
    main()
