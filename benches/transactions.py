#!/usr/bin/env python3
"""Shows what a Redis request costs if its keys are in one, two or eight shards: benches/transactions.py BINARY [--beside BINARY]

Three nodes have eight shards, and all clients talk to the first node. An operation is a whole request with eight keys: a MULTI
of SETs, an MGET, or a pipeline of SETs. Each client has its own keys. With a hot key, all clients share the first of the eight.

--beside adds single commands and requests within one shard, in rounds that alternate between the two binaries.

--eventual shows what eventual prefixes cost the other keys. Its rounds alternate between a cluster without a prefix, and one with
filled prefixes. Eventual keys stand beside them, with N/R/W of 3/2/2 and 3/1/1.

The generator checks every reply, and measures latency up to its last byte. It is one Python thread, which limits the rate of
cheap operations. The servers' CPU time is that of all nodes together. Figures of different runs do not compare.
"""

from __future__ import annotations

import argparse
import itertools
import os
import selectors
import socket
import statistics
import sys
import time
from binascii import crc_hqx
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests" / "harness"))
from clusters import temporary_cluster
from nodes import WITHIN_S, Node, PatientConnection, wait_until
from wire import Error, encode

SHARDS = 8
SLOTS = 16384
KEYS = 8
CLIENTS = 32
# Nearly all partitions of a prefix have a key then.
KEYS_PER_PREFIX = 1000
VALUE = b"v" * 256
OK, FOUND = b"+OK\r\n", b"$%d\r\n%s\r\n" % (len(VALUE), VALUE)
COLUMNS = "operations/s | p50, ms | p99, ms | servers' CPU, µs"


class Case(NamedTuple):
    operation: str
    shards: int
    clients: int
    has_hot_key: bool = False
    prefix: str = ""


class Round(NamedTuple):
    ops_per_s: float
    p50_ms: float
    p99_ms: float
    server_cpu_us: float

    def __str__(self) -> str:
        return f"{self.ops_per_s:,.0f} | {self.p50_ms:.2f} | {self.p99_ms:.2f} | {self.server_cpu_us:,.0f}"


@dataclass
class Client:
    connection: socket.socket
    request: bytes
    reply: bytes
    sent_at: float = 0
    received: bytes = b""

    def send(self) -> None:
        self.sent_at, self.received = time.perf_counter(), b""
        self.connection.sendall(self.request)

    def receive(self) -> bool:
        """Whether the reply is complete now."""
        piece = self.connection.recv(1 << 16)
        self.received += piece
        if not piece or not self.reply.startswith(self.received):
            sys.exit(f"unexpected reply: {self.received[-300:]!r}")
        return len(self.received) == len(self.reply)


def key_in(shard: int, prefix: str) -> bytes:
    names = (f"{prefix}:{number}".encode() for number in itertools.count())
    return next(name for name in names if crc_hqx(name, 0) % SLOTS * SHARDS // SLOTS == shard)


def exchange(operation: str, keys: list[bytes]) -> tuple[bytes, bytes]:
    """A request and its reply."""
    sets, array = b"".join(encode("SET", key, VALUE) for key in keys), b"*%d\r\n" % KEYS
    return {
        "MULTI": (encode("MULTI") + sets + encode("EXEC"), OK + b"+QUEUED\r\n" * KEYS + array + OK * KEYS),
        "MGET": (encode("MGET", *keys), array + FOUND * KEYS),
        "pipeline": (sets, OK * KEYS),
        "SET": (encode("SET", keys[0], VALUE), OK),
        "GET": (encode("GET", keys[0]), FOUND),
    }[operation]


def drive(clients: list[Client], seconds: float) -> list[float]:
    """Keeps one request of each client in flight. Returns the latencies in ms."""
    latencies, end = [], time.perf_counter() + seconds
    with selectors.DefaultSelector() as selector:
        for client in clients:
            selector.register(client.connection, selectors.EVENT_READ, client)
            client.send()
        while selector.get_map():
            for ready, _ in selector.select(WITHIN_S) or sys.exit(f"no reply within {WITHIN_S} s"):
                if ready.data.receive():
                    now = time.perf_counter()
                    latencies.append(1000 * (now - ready.data.sent_at))
                    if now < end:
                        ready.data.send()
                    else:
                        selector.unregister(ready.fileobj)
    return latencies


def measure(nodes: list[Node], case: Case, seconds: float) -> Round:
    # The clients' node leads the first shard and another node the second, so that all clusters take the same number of hops.
    me = nodes[0].member_id()
    shards = [it["first_slot"] * SHARDS // SLOTS for it in sorted(nodes[0].shards(), key=lambda it: it["leader"] != me)]
    shards.insert(1, shards.pop())
    with ExitStack() as stack:
        clients = []
        for number in range(case.clients):
            keys = [key_in(shards[place % case.shards], f"{case.prefix}{number}:{place}") for place in range(KEYS)]
            keys[0] = key_in(shards[0], "hot") if case.has_hot_key else keys[0]
            connection = PatientConnection(nodes[0].redis_port)
            stack.callback(connection.close)
            connection.ask_all([("SET", key, VALUE) for key in keys])
            clients.append(Client(connection.socket, *exchange(case.operation, keys)))
        before, began = sum(node.cpu_s() for node in nodes), time.perf_counter()
        latencies = drive(clients, seconds)
        took, cpu_s = time.perf_counter() - began, sum(node.cpu_s() for node in nodes) - before
    latencies.sort()
    count = len(latencies)
    return Round(count / took, latencies[count // 2], latencies[count * 99 // 100], 1e6 * cpu_s / count)


@contextmanager
def settled_cluster(binary: str, count: int) -> Iterator[list[Node]]:
    with temporary_cluster(binary) as cluster:
        nodes = cluster.start_shards(count, SHARDS)

        def is_settled() -> bool:
            shards = nodes[0].shards()
            return len({it["leader"] for it in shards}) == count and all(it["leader"] == it["preferred_leader"] for it in shards)

        wait_until(nodes, "the leaders are spread", is_settled)
        yield nodes


def across_shards(nodes: list[Node], spans: list[int], seconds: float) -> None:
    print(f"| operation | clients | shards | {COLUMNS} |\n|---|---|{'--:|' * 5}")
    loads = [(1, False), (CLIENTS, False), (CLIENTS, True)]
    for operation, (clients, is_hot), shards in itertools.product(["MULTI", "MGET", "pipeline"], loads, spans):
        result = measure(nodes, Case(operation, shards, clients, is_hot), seconds)
        print(f"| {operation} | {clients}{', hot key' * is_hot} | {shards} | {result} |", flush=True)


def beside(ours: list[Node], theirs: list[Node], seconds: float, rounds: int) -> None:
    print(f"\n| one shard, medians of {rounds} | clients | {COLUMNS} | CPU ratio (lowest–highest) |\n|---|{'--:|' * 6}")
    for operation, clients in itertools.product(["SET", "GET", "pipeline"], [1, CLIENTS]):
        pairs = [[measure(nodes, Case(operation, 1, clients), seconds) for nodes in (ours, theirs)] for _ in range(rounds)]
        ratios = sorted(our.server_cpu_us / their.server_cpu_us for our, their in pairs)
        our, their = (Round(*map(statistics.median, zip(*side))) for side in zip(*pairs))
        print(f"| {operation} | {clients} | {our} | {statistics.median(ratios):.2f} ({ratios[0]:.2f}–{ratios[-1]:.2f}) |")
        print(f"| … the other binary | | {their} | |", flush=True)


def declare(nodes: list[Node], count: int) -> dict[str, str]:
    """Declares and fills prefixes. Returns one prefix for each choice of N/R/W."""
    choices = {}
    with closing(PatientConnection(nodes[0].redis_port)) as connection:
        for number in range(count):
            prefix, quorum = f"eventual{number}:", min(len(nodes), 2 - number % 2)
            commands: list[tuple[str | bytes | int, ...]] = [("EVENTUAL.DECLARE", prefix, "N", 3, "R", quorum, "W", quorum)]
            commands += [("SET", f"{prefix}filler{key}", VALUE) for key in range(KEYS_PER_PREFIX)]
            if errors := [reply for reply in connection.ask_all(commands) if isinstance(reply, Error)]:
                sys.exit(f"unexpected reply: {errors[0]}")
            choices[f"3/{quorum}/{quorum}"] = prefix
    return choices


def idle_cpu_percent(nodes: list[Node], seconds: float) -> float:
    before = sum(node.cpu_s() for node in nodes)
    time.sleep(seconds)
    return 100 * (sum(node.cpu_s() for node in nodes) - before) / seconds


def beside_eventual(plain: list[Node], mixed: list[Node], prefixes: int, seconds: float, rounds: int) -> None:
    sides = {"linearizable, no prefix": (plain, ""), f"linearizable, {prefixes} prefixes": (mixed, "")}
    sides |= {f"eventual, {choice}": (mixed, prefix) for choice, prefix in declare(mixed, prefixes).items()}
    print(f"\n| medians of {rounds} | keys | clients | {COLUMNS} | CPU ratio (lowest–highest) |\n|---|---|{'--:|' * 6}")
    for operation, clients in itertools.product(["SET", "GET"], [1, CLIENTS]):
        cases = [(nodes, Case(operation, 1, clients, prefix=prefix)) for nodes, prefix in sides.values()]
        results = list(zip(*([measure(nodes, case, seconds) for nodes, case in cases] for _ in range(rounds))))
        for name, side in zip(sides, results):
            ratios = sorted(it.server_cpu_us / base.server_cpu_us for it, base in zip(side, results[0]))
            ratio = f"{statistics.median(ratios):.2f} ({ratios[0]:.2f}–{ratios[-1]:.2f})"
            print(f"| {operation} | {name} | {clients} | {Round(*map(statistics.median, zip(*side)))} | {ratio} |", flush=True)
    without, beside_them = (idle_cpu_percent(nodes, 5 * seconds) for nodes in (plain, mixed))
    print(f"\nidle, all nodes together: {without:.1f} % of a core without a prefix, and {beside_them:.1f} % with {prefixes}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--beside", metavar="BINARY", help="another build, such as the last release")
    parser.add_argument("--eventual", metavar="PREFIXES", type=int, choices=range(1, 65), help="declares so many eventual prefixes")
    parser.add_argument("--shards", type=int, nargs="*", default=[1, 2, 8], choices=[1, 2, 4, 8], help="how many a request spans")
    parser.add_argument("--nodes", type=int, default=3, choices=[1, 3, 5])
    parser.add_argument("--seconds", type=float, default=0.9, help="the length of one measurement")
    parser.add_argument("--rounds", type=int, default=3, help="how often --beside and --eventual measure each case")
    options = parser.parse_args()
    print(f"{options.nodes} nodes and the generator on {os.cpu_count()} cores; load before the start {os.getloadavg()[0]:.2f}\n")
    if options.shards:
        with settled_cluster(options.binary, options.nodes) as ours:
            across_shards(ours, options.shards, options.seconds)
    if options.eventual:
        with (
            settled_cluster(options.binary, options.nodes) as plain,
            settled_cluster(options.binary, options.nodes) as mixed,
        ):
            beside_eventual(plain, mixed, options.eventual, options.seconds, options.rounds)
    if options.beside:
        with (
            settled_cluster(options.binary, options.nodes) as ours,
            settled_cluster(options.beside, options.nodes) as theirs,
        ):
            beside(ours, theirs, options.seconds, options.rounds)


if __name__ == "__main__":
    main()
