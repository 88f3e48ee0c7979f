#!/usr/bin/env python3
"""How long requests wait while a shard of 1 GB splits under load: benches/splits.py [BINARY] [--api etcd]

One shard is filled with random values. `quorate bench mixed` then runs at a fixed rate on both sides of the split, and another
client notes each write that is acknowledged. The split begins after a quarter of the time. All keys are checked after it, and again
after `kill -9` of all nodes. The status is 1 if a key is wrong, a request has failed, or one has waited 250 ms.
"""

from __future__ import annotations

import argparse
import base64
import hashlib
import json
import random
import sys
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.extend(str(Path(__file__).resolve().parents[1] / folder) for folder in ("tools", "tests/harness", "tests/redis"))
from clusters import Cluster, temporary_cluster
from local_cluster import TARGET
from measuring import DiskProbe, Sleeper, await_rest, bench, machine
from nodes import Node, wait_until
from wire import Connection, Status

WAIT_MS_MAX = 250
WITHIN_S = 300
LOADED_KEYS = 100_000
REQUEST_BYTES = 200_000
POOL = random.Random(1).randbytes(16 << 20)


class Api:
    """A keyspace with one large shard."""

    keyspace: str

    def __init__(self, nodes: list[Node], keys: int, value_bytes: int) -> None:
        self.node, self.nodes, self.keys, self.value_bytes = nodes[0], nodes, keys, value_bytes

    def shards(self) -> list[dict[str, Any]]:
        found: list[dict[str, Any]] = json.loads(self.node.command("shards", "list", "--json", "--keyspace", self.keyspace) or "[]")
        return found

    def await_shards(self, count: int) -> None:
        def count_serving() -> int:
            return sum(bool(shard["leader"]) and not shard.get("is_beginning") for shard in self.shards())

        wait_until(self.nodes, f"{count} shards serve", lambda: count_serving() == count, WITHIN_S)

    def fill(self) -> None:
        raise NotImplementedError

    def split(self) -> None:
        raise NotImplementedError

    def put(self, key: str) -> None:
        raise NotImplementedError

    def has(self, key: str) -> bool:
        raise NotImplementedError

    def digest(self) -> str:
        """A hash of the filled keys with their values."""
        raise NotImplementedError


class Redis(Api):
    keyspace = "hash"

    def connect(self) -> closing[Connection]:
        return closing(Connection(self.node.redis_port, WITHIN_S))

    def batches(self) -> Iterator[range]:
        step = max(1, REQUEST_BYTES // self.value_bytes)
        return (range(first, min(first + step, self.keys)) for first in range(0, self.keys, step))

    def fill(self) -> None:
        def pair(number: int) -> tuple[str, bytes]:
            start = number * 104_729 % (len(POOL) - self.value_bytes)
            return f"key:{number}", POOL[start : start + self.value_bytes]

        with self.connect() as connection:
            for numbers in self.batches():
                if (reply := connection.ask("MSET", *(word for number in numbers for word in pair(number)))) != Status("OK"):
                    sys.exit(f"the fill got {reply!r}")

    def split(self) -> None:
        self.node.command("shards", "split", str(self.shards()[0]["id"]))

    def put(self, key: str) -> None:
        with self.connect() as connection:
            if (reply := connection.ask("SET", key, key)) != Status("OK"):
                sys.exit(f"a write got {reply!r}")

    def has(self, key: str) -> bool:
        with self.connect() as connection:
            return connection.ask("GET", key) == key.encode()

    def digest(self) -> str:
        digest = hashlib.sha256()
        with self.connect() as connection:
            for numbers in self.batches():
                values = connection.ask("MGET", *(f"key:{number}" for number in numbers))
                for value in values if isinstance(values, list) else [values]:
                    digest.update(value if isinstance(value, bytes) else repr(value).encode())
        return digest.hexdigest()


class Etcd(Api):
    keyspace = "etcd"
    revision = 0

    def call(self, path: str, **fields: object) -> dict[str, Any]:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.node.port}/v3/{path}", json.dumps(fields).encode(), WITHIN_S) as answer:
            found: dict[str, Any] = json.load(answer)
        return found

    def fill(self) -> None:
        # With a million keys, these lie evenly between those of the load.
        words = ["--keys", str(self.keys), "--key-size", str(len(str(self.keys - 1)) + 2), "--value-size", str(self.value_bytes)]
        if self.node.command("bench", "fill", *words) is None:
            sys.exit("the fill has failed")
        self.revision = self.call("kv/range", key=encoded("_"))["header"]["revision"]

    def split(self) -> None:
        self.node.command("shards", "split", "--before", f"_0{self.keys // 2:0{len(str(self.keys - 1))}}")

    def put(self, key: str) -> None:
        self.call("kv/put", key=encoded(key), value=encoded(key))

    def has(self, key: str) -> bool:
        return [pair["value"] for pair in self.call("kv/range", key=encoded(key)).get("kvs", [])] == [encoded(key)]

    def digest(self) -> str:
        return str(self.call("maintenance/hashkv", revision=self.revision)["hash"])


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def start(cluster: Cluster, options: argparse.Namespace) -> Api:
    is_redis = options.api == "redis"
    nodes = cluster.start_shards(options.nodes, 1) if is_redis else cluster.start(options.nodes, ("--shards", "1"))
    api = (Redis if is_redis else Etcd)(nodes, options.keys, options.value_size)
    api.await_shards(1)
    cluster.await_level()
    off = ["shards", "placement", "--split-mib", "0"]
    cluster.until("automatic splits are off", lambda: nodes[0].command(*off) is not None)
    return api


def write_during(api: Api, load: Future[dict[str, Any]]) -> tuple[list[str], float]:
    """Writes new keys at both ends of the keyspace. Returns them, and the longest wait in milliseconds."""
    written: list[str] = []
    longest_s = 0.0
    while not load.done():
        key, began = f"{'Aa'[len(written) % 2]}{len(written)}", time.monotonic()
        api.put(key)
        longest_s = max(longest_s, time.monotonic() - began)
        written.append(key)
        time.sleep(0.02)
    return written, 1000 * longest_s


def measure(cluster: Cluster, options: argparse.Namespace) -> bool:
    api = start(cluster, options)
    api.fill()
    digest = api.digest()
    await_rest([node.process.pid for node in api.nodes], WITHIN_S)
    print(f"{options.api}, {options.nodes} nodes: {options.keys:,} keys, {api.shards()[0]['bytes'] / 1e6:,.0f} MB in one shard", flush=True)
    endpoints = [f"127.0.0.1:{node.port}" for node in api.nodes]
    words = ["mixed", "--api", options.api, "--keys", LOADED_KEYS, "--key-size", 7]
    words += ["--rate", options.rate, "--clients", 1000, "--conns", 20]
    with ThreadPoolExecutor() as threads, Sleeper() as sleeper, DiskProbe(cluster.directory) as disk:
        load = threads.submit(bench, options.binary, endpoints, *words, "--seconds", options.seconds, "--window", 1)
        ledger = threads.submit(write_during, api, load)
        time.sleep(options.seconds / 4)
        began = time.monotonic()
        api.split()
        api.await_shards(2)
        print(f"the split is complete after {time.monotonic() - began:.1f} s")
        if load.done():
            sys.exit("the load has ended before the split; raise --seconds")
        figures, (written, longest_ms) = load.result()["figures"], ledger.result()
    longest_ms = max(longest_ms, figures["max_us"] / 1000)
    print("longest wait in each second, ms:", *(round(window["max_us"] / 1000) for window in figures["windows"]))
    print(f"longest wait {longest_ms:.0f} ms, p99 {figures['p99_us'] / 1000:.1f} ms, {figures['errors']} errors", end="; ")
    print(f"the host stalled for {1000 * sleeper.longest:.0f} ms, and its disk for {1000 * disk.longest:.0f} ms")
    is_intact = check(api, "after the split", digest, written)
    for node in api.nodes:
        node.kill()
    for node in api.nodes:
        node.start()
    api.await_shards(2)
    return check(api, "after kill -9", digest, written) and is_intact and longest_ms < WAIT_MS_MAX and not figures["errors"]


def check(api: Api, when: str, digest: str, written: list[str]) -> bool:
    is_same, lost = api.digest() == digest, sum(not api.has(key) for key in written)
    print(f"{when}: the filled keys are {'intact' if is_same else 'WRONG'}, and {lost} of {len(written)} noted writes are lost", flush=True)
    return is_same and not lost


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", nargs="?", default=str(TARGET / "release" / "quorate"))
    parser.add_argument("--api", choices=["redis", "etcd"], default="redis")
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--value-size", type=int, default=1000)
    parser.add_argument("--rate", type=int, default=10_000, help="requests a second, of which half are writes")
    parser.add_argument("--seconds", type=int, default=20)
    parser.add_argument("--dir", type=Path, default=TARGET)
    options = parser.parse_args()
    print(machine())
    with temporary_cluster(options.binary, options.dir) as cluster:
        has_passed = measure(cluster, options)
    sys.exit(0 if has_passed else 1)


if __name__ == "__main__":
    main()
