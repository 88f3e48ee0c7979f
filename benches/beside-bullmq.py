#!/usr/bin/env python3
"""Measures tasks on one node beside BullMQ on Valkey, and claims and appends in a small and a large store.

Valkey runs with `appendfsync always`, so both servers sync a write before they answer. One Node.js process with ioredis adds
tasks one by one, and then works them off with a handler that does nothing. Both sides have the same concurrency and payload, ids
that the client chooses, and keep their finished tasks. Rounds alternate between the two.

The second table compares two nodes, which store different numbers of waiting tasks and of events, in streams of ten.

The third table runs BullMQ itself on Quorate. Its default prefix has no hash tag, so on four shards each script spans shards.

What to read: the ratios, and the servers' CPU time. Where the client takes a whole core, it is the limit of the rate.

Needs Linux, Node.js with npm, redis-cli, and micromamba or valkey-server.
"""

import argparse
import ctypes
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

sys.dont_write_bytecode = True
sys.path[:0] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("tools", "tests/harness", "tests/redis")]
from compared_clusters import QuorateCluster
from libraries import FROM_NPM
from local_cluster import TARGET, ClusterError, node_modules_with, stop_when_terminated
from measuring import REDIS_PORT_OFFSET, Valkey, cell, cpu_s, machine, valkey_program, version, wait_until_it_writes

PAYLOAD_BYTES = 256
EVENTS_PER_STREAM = 10
ROUND_MAX = 2_000
# Under target/, so that all servers write to the disk that the build is on.
DIRECTORY = TARGET / "beside-bullmq"
# A node is at rest when it uses less than this part of a core.
REST_CORES = 0.05
REST_WITHIN_S = 20


class Server(NamedTuple):
    port: int
    pid: int
    forks: bool = False

    def cpu_s(self) -> float:
        """Short rounds need the process's exact clock, but that leaves out the children in which Valkey rewrites its file."""
        if self.forks:
            return cpu_s([self.pid])
        clock = ctypes.c_int()
        if ctypes.CDLL(None).clock_getcpuclockid(self.pid, ctypes.byref(clock)) != 0:
            raise ClusterError(f"the server on port {self.port} has ended")
        return time.clock_gettime(clock.value)


class Cost(NamedTuple):
    """What one operation took on average, in µs."""

    time_us: float
    server_us: float
    client_us: float

    def plus(self, other: "Cost") -> "Cost":
        return Cost(*map(sum, zip(self, other)))


@contextmanager
def quorate(binary: str, name: str, shards: int = 4) -> Iterator[Server]:
    os.environ["QUORATE_REDIS_SHARDS"] = str(shards)
    with QuorateCluster(binary, DIRECTORY / name, 1) as cluster:
        wait_until_it_writes(cluster.base_port + REDIS_PORT_OFFSET)
        yield Server(cluster.base_port + REDIS_PORT_OFFSET, cluster.pids()[0])


def measure(server: Server, phase: str, key: str, count: int, clients: int, streams: int = 0) -> Cost:
    """One run of tasks.cjs."""
    words = ["node", Path(__file__).with_name("tasks.cjs"), phase, server.port, key, count, clients, PAYLOAD_BYTES, streams]
    before = server.cpu_s()
    done = subprocess.run(
        [str(word) for word in words], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, check=False
    )
    server_s = server.cpu_s() - before
    if done.returncode != 0:
        raise ClusterError(f"the phase {phase} ended with status {done.returncode}")
    time_s, client_s = map(float, done.stdout.split())
    return Cost(*(1e6 * seconds / count for seconds in (time_s, server_s, client_s)))


def row(*cells: str | Sequence[float]) -> str:
    return f"| {' | '.join(each if isinstance(each, str) else cell(each) for each in cells)} |"


def ratios(figures: Iterable[float], others: Iterable[float]) -> list[float]:
    return [figure / other for figure, other in zip(figures, others)]


def beside(args: argparse.Namespace) -> Iterator[str]:
    """Yields the table of tasks a second."""
    program = valkey_program()
    yield f"{args.tasks:,} tasks in a round, {args.clients} at a time. {FROM_NPM[0]} on Valkey {version(program)}.\n"
    yield "| | tasks/s | of BullMQ's | server's CPU for a task, µs | client's CPU, µs |\n|---|--:|--:|--:|--:|"
    with quorate(args.binary, "quorate") as ours, Valkey(program, DIRECTORY / "valkey") as valkey:
        theirs = Server(valkey.base_port, valkey.pids()[0], forks=True)

        def phases(server: Server, prefix: str, queue: str) -> list[Cost]:
            add, work = (measure(server, prefix + phase, queue, args.tasks, args.clients) for phase in ("add", "work"))
            return [add, work, add.plus(work)]

        rounds = [(phases(ours, "", f"queue-{n}"), phases(theirs, "bullmq-", f"queue-{n}")) for n in range(args.rounds)]
    for index, name in enumerate(["add", "claim and finish", "both"]):
        our_us, *our_cpu = zip(*(our[index] for our, _ in rounds))
        their_us, *their_cpu = zip(*(their[index] for _, their in rounds))
        yield row(f"{name}: Quorate", [1e6 / us for us in our_us], ratios(their_us, our_us), *our_cpu)
        yield row("… BullMQ on Valkey", [1e6 / us for us in their_us], "", *their_cpu)


def fill(server: Server, stored: int) -> None:
    """Stores so many tasks and so many events, and waits for the end of the compactions that follow."""
    payload = "x" * PAYLOAD_BYTES
    events = " ".join(f"event-{number} type {payload}" for number in range(EVENTS_PER_STREAM))
    command = ["redis-cli", "-p", str(server.port), "--pipe"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as pipe:
        assert pipe.stdin is not None
        pipe.stdin.writelines(f"TASK.ADD queue task-{number} {payload}\r\n" for number in range(stored))
        pipe.stdin.writelines(
            f"EVENT.APPEND log stream-{number} NONE {events}\r\n" for number in range(stored // EVENTS_PER_STREAM)
        )
    if pipe.returncode != 0:
        raise ClusterError(f"port {server.port} did not take all tasks and events")
    for _ in range(REST_WITHIN_S):
        before = server.cpu_s()
        time.sleep(1)
        if server.cpu_s() - before < REST_CORES:
            return


def growth(args: argparse.Namespace) -> Iterator[str]:
    """Yields the table of what a claim and an append cost in the two stores."""
    few, many = args.stored
    # All rounds together claim each task of the small queue at most once.
    count = min(few // (2 * args.rounds), ROUND_MAX)
    yield f"\n{count:,} operations in a round. Appends go to random streams, and add to the stored events.\n"
    yield f"| for an operation | | {few:,} stored | {many:,} stored | ratio |\n|---|---|--:|--:|--:|"
    with quorate(args.binary, "small") as small, quorate(args.binary, "large") as large:
        stores = [(small, few), (large, many)]
        for store in stores:
            fill(*store)
        for phase, key in [("claim", "queue"), ("append", "log")]:
            for clients in (1, args.clients):
                costs = [
                    measure(server, phase, key, count, clients, stored // EVENTS_PER_STREAM)
                    for _ in range(args.rounds)
                    for server, stored in stores
                ]
                times, cpus, _ = zip(*costs)
                for name, unit, figures in [
                    (f"{phase}, {clients} at a time", "server's CPU, µs", cpus),
                    ("", "time, µs", times),
                ]:
                    yield row(name, unit, figures[::2], figures[1::2], ratios(figures[1::2], figures[::2]))


def job_us(server: Server, queue: str, count: int, clients: int) -> float:
    """The server's CPU time to add a job of BullMQ and to work it off."""
    return sum(measure(server, f"bullmq-{phase}", queue, count, clients).server_us for phase in ("add", "work"))


def across_shards(args: argparse.Namespace) -> Iterator[str]:
    """Yields the table of what a job of BullMQ costs on one shard and on four."""
    count = min(args.tasks, ROUND_MAX)
    yield f"\n{count:,} jobs in a round, added and then worked off. {FROM_NPM[0]} with its default prefix, on Quorate.\n"
    yield "| server's CPU for a job, µs | one shard | four shards | four over one |\n|---|--:|--:|--:|"
    with quorate(args.binary, "one", 1) as one, quorate(args.binary, "four", 4) as four:
        for clients in sorted({1, args.clients}):
            costs = [job_us(server, f"q{clients}-{n}", count, clients) for n in range(args.rounds) for server in (one, four)]
            yield row(f"{clients} at a time", costs[::2], costs[1::2], ratios(costs[1::2], costs[::2]))


def main() -> None:
    tables = {"beside": beside, "growth": growth, "shards": across_shards}
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0], formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("binary", nargs="?", default=str(TARGET / "release" / "quorate"), help="a release build")
    parser.add_argument("--tasks", type=int, default=20_000, help="those of a round beside BullMQ")
    parser.add_argument("--clients", type=int, default=50, help="how many operations are in flight")
    parser.add_argument("--rounds", type=int, default=3, help="how often each case is measured")
    parser.add_argument(
        "--stored", type=int, nargs=2, default=[10_000, 1_000_000], metavar=("FEW", "MANY"), help="the two stores"
    )
    parser.add_argument("--tables", nargs="+", choices=tables, default=list(tables), help="what is measured")
    args = parser.parse_args()
    if min(args.tasks, args.clients, args.rounds) < 1:
        parser.error("--tasks, --clients and --rounds must be at least 1")
    if not max(2 * args.rounds, EVENTS_PER_STREAM) <= args.stored[0] <= args.stored[1]:
        parser.error(f"--stored must rise, from at least {EVENTS_PER_STREAM} and twice the rounds")
    for program, advice in [(args.binary, "`cargo build --release` makes it"), ("redis-cli", "install Redis's tools")]:
        if shutil.which(program) is None:
            parser.error(f"{program} cannot be run; {advice}")
    stop_when_terminated()
    os.environ["NODE_PATH"] = str(node_modules_with("redis-libraries-npm", *FROM_NPM))
    os.environ.update(QUORATE_REDIS="true", QUORATE_REDIS_PORT_OFFSET=str(REDIS_PORT_OFFSET))
    print(f"{machine()}. Payloads of {PAYLOAD_BYTES} bytes. Medians of {args.rounds} rounds (lowest–highest).")
    try:
        for name in args.tables:
            for line in tables[name](args):
                print(line, flush=True)
    finally:
        shutil.rmtree(DIRECTORY, ignore_errors=True)


if __name__ == "__main__":
    try:
        main()
    except ClusterError as error:
        sys.exit(f"beside-bullmq.py: {error}")
