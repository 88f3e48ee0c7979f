#!/usr/bin/env python3
"""Shows the time and memory of a backup and of its restore: benches/backup.py BINARY --megabytes N

Half of the data is in the Redis keyspace and half in etcd's, each in four shards. Values are random, so they do not compress.
The first half of the etcd keys is older than the last compaction, because a backup has to sort those keys. The cluster is saved
and stopped. Then the file is restored for each node, and the new cluster must have all keys and the right values in a sample.

The memory of a command is its peak RSS. That of the serving node is its anonymous RSS, sampled every 10 ms. Its growth includes
the block cache, which the backup fills. The directory needs room for the file, and for twice the data of each node. Linux only.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from base64 import b64decode, b64encode
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

sys.dont_write_bytecode = True
sys.path[:0] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("tools", "tests/harness")]
from clusters import Cluster, node_ports
from local_cluster import is_healthy, stop_when_terminated
from nodes import WITHIN_S, Node, PatientConnection, await_leaders, wait_until
from resharding import Json, Refused, ask, wait_for_rest
from wire import Status

SHARDS = 4
# Without splits, the shards are the same at every size.
PLACEMENT = ("shards", "placement", "--split-mib", "0")
# The first bytes of keys in each of the first four shards of an empty etcd keyspace.
PREFIXES = "0HYn"
# A transaction has at most 128 operations and 1.5 MiB.
BATCH_KEYS, BATCH_BYTES = 128, 1 << 20
SAMPLE = 200
SAMPLE_EVERY_S = 0.01
MIB = 1 << 20


class Usage(NamedTuple):
    seconds: float
    peak_bytes: int
    node_growth_bytes: int


@dataclass
class Data:
    """The keys and values of one keyspace. Each value is another window of one random string."""

    keys: int
    value_bytes: int

    def __post_init__(self) -> None:
        self.pool = random.Random(1).randbytes(16 * MIB + self.value_bytes)

    def key(self, number: int) -> bytes:
        return f"{PREFIXES[number % SHARDS]}/{number:010}".encode()

    def value(self, number: int) -> bytes:
        start = number * 1_000_003 % (16 * MIB)
        return self.pool[start : start + self.value_bytes]

    def batches(self) -> list[range]:
        step = max(1, min(BATCH_KEYS, BATCH_BYTES // self.value_bytes))
        return [range(first, min(first + step, self.keys)) for first in range(0, self.keys, step)]


def b64(raw: bytes) -> str:
    return b64encode(raw).decode()


def endpoint(node: Node) -> str:
    return f"127.0.0.1:{node.port}"


def etcd(node: Node, path: str, **request: object) -> Json:
    """The answer to a request that can be repeated."""
    deadline = time.monotonic() + WITHIN_S
    while True:
        try:
            return ask(endpoint(node), path, "", WITHIN_S, **request)
        except Refused:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def memory_bytes(pid: int, field: str) -> int:
    """A figure of a process; 0 once it has exited."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return sum(int(line.split()[1]) << 10 for line in lines if line.startswith(f"{field}:"))


def measure(command: list[str], node: Node | None = None) -> Usage:
    """Runs a command. Its peak is read from /proc, because the one that wait4 reports is at least the size of this script."""

    def node_bytes() -> int:
        return memory_bytes(node.process.pid, "RssAnon") if node else 0

    began, before = time.monotonic(), node_bytes()
    peak, node_peak = 0, before
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as process:
        try:
            while process.poll() is None:
                peak, node_peak = max(peak, memory_bytes(process.pid, "VmHWM")), max(node_peak, node_bytes())
                time.sleep(SAMPLE_EVERY_S)
        finally:
            process.kill()
    if process.returncode != 0:
        sys.exit(f"{' '.join(command)} has failed")
    return Usage(time.monotonic() - began, peak, node_peak - before)


@contextmanager
def running(binary: str, directory: Path, ports: list[int]) -> Iterator[list[Node]]:
    cluster = Cluster(binary, directory)
    arguments = ["--redis", "--redis-shards", str(SHARDS), "--shards", str(SHARDS), "--quota-backend-bytes", str(1 << 40)]
    with cluster.cleanup:
        nodes = cluster.launch(ports, arguments)
        wait_until(nodes, "the nodes are healthy", lambda: all(is_healthy(endpoint(node)) for node in nodes))
        await_leaders(nodes, SHARDS)
        wait_for_rest(endpoint(nodes[0]))
        yield nodes


def fill(node: Node, data: Data) -> None:
    batches = data.batches()
    with closing(PatientConnection(node.redis_port)) as redis:
        for place, batch in enumerate(batches):
            pairs = [(data.key(number), data.value(number)) for number in batch]
            replies = redis.ask_all([("SET", key, value) for key, value in pairs])
            if set(map(repr, replies)) != {repr(Status("OK"))}:
                sys.exit(f"a SET has failed: {set(map(repr, replies))}")
            puts = [{"request_put": {"key": b64(key), "value": b64(value)}} for key, value in pairs]
            revision = etcd(node, "kv/txn", success=puts)["header"]["revision"]
            if place == len(batches) // 2:
                ask(endpoint(node), "kv/compaction", "", WITHIN_S, revision=revision)


def verify(node: Node, data: Data) -> None:
    with closing(PatientConnection(node.redis_port)) as redis:
        in_etcd = etcd(node, "kv/range", key="AA==", range_end="AA==", count_only=True).get("count", 0)
        counts = [redis.ask("DBSIZE"), int(in_etcd)]
        if counts != [data.keys] * 2:
            sys.exit(f"{data.keys} keys were saved of Redis and of etcd, and {counts} were restored")
        for number in random.sample(range(data.keys), min(SAMPLE, data.keys)):
            key = data.key(number)
            in_etcd = [b64decode(kv["value"]) for kv in etcd(node, "kv/range", key=b64(key)).get("kvs", [])]
            if [redis.ask("GET", key), *in_etcd] != [data.value(number)] * 2:
                sys.exit(f"{key!r} was restored with another value")


def restore(binary: str, backup: Path, node: Node) -> Usage:
    """Replaces the data directory of a stopped node."""
    shutil.rmtree(node.flags["--data-dir"])
    names = ("--name", "--data-dir", "--initial-cluster", "--initial-advertise-peer-urls")
    return measure([binary, "snapshot", "restore", str(backup), *(f"{name}={node.flags[name]}" for name in names)])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--megabytes", type=int, default=200, help="the size of all values (default: 200)")
    parser.add_argument("--value-bytes", type=int, default=4000, help="the size of one value (default: 4000)")
    parser.add_argument("--nodes", type=int, default=1, help="the size of both clusters (default: 1)")
    parser.add_argument("--dir", help="where the data goes (default: the temporary directory)")
    options = parser.parse_args()
    if min(options.megabytes, options.value_bytes, options.nodes) < 1 or options.value_bytes > 500_000:
        parser.error("all numbers must be positive, and a value has at most 500,000 bytes")
    stop_when_terminated()
    data = Data(options.megabytes * 10**6 // 2 // options.value_bytes, options.value_bytes)
    ports = node_ports(options.nodes)
    with tempfile.TemporaryDirectory(prefix="quorate-backup-", dir=options.dir) as folder:
        directory, backup = Path(folder), Path(folder) / "backup"
        with running(options.binary, directory, ports) as nodes:
            wait_until(nodes, "splits are off", lambda: nodes[0].command(*PLACEMENT) is not None)
            fill(nodes[0], data)
            where = [f"--endpoints={endpoint(nodes[0])}", f"--timeout={WITHIN_S}"]
            saved = measure([options.binary, "snapshot", "save", str(backup), *where], nodes[0])
        restored = [restore(options.binary, backup, node) for node in nodes]
        with running(options.binary, directory, ports) as nodes:
            verify(nodes[-1], data)
        file_bytes = backup.stat().st_size
    print(f"{data.keys:,} keys of {data.value_bytes:,} bytes in each keyspace were restored; nodes: {options.nodes}\n")
    print("| data, MB | file, MB | save, s | save, MiB | growth of the node, MiB | restore, s | restore, MiB |")
    print("|--:|--:|--:|--:|--:|--:|--:|")
    print(
        f"| {options.megabytes:,} | {file_bytes / 10**6:,.0f} | {saved.seconds:.1f} | {saved.peak_bytes / MIB:.0f} "
        f"| {saved.node_growth_bytes / MIB:.0f} | {max(it.seconds for it in restored):.1f} "
        f"| {max(it.peak_bytes for it in restored) / MIB:.0f} |"
    )


if __name__ == "__main__":
    main()
