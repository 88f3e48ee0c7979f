#!/usr/bin/env python3
"""Fills three nodes beyond their memory limit, kills leaders, splits a shard, and compares hit rates with those of Valkey.

tests/redis/maxmemory.py target/release/quorate
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import accumulate
from pathlib import Path
from random import Random

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

from clusters import temporary_cluster
from nodes import Node, PatientConnection, ask, await_leaders, has_timed_out, leader_of, wait_until
from wire import Error, Reply, Status

OK = Status("OK")
OOM = Error("OOM command not allowed when used memory > 'maxmemory'.")
SHARDS = 2
VALUE = "x" * 200
LIMIT = 400_000
WRITERS = 4
# The load of the hit rates: Zipf's law with exponent 1.
KEYS = 10_000
CACHED_KEYS = 1_000
READS = 30_000
READS_TOGETHER = 100
# By how much a hit rate may be below that of Valkey. Both depend a little on how long the run takes.
TOLERANCE = 0.05

Words = Sequence[str | int]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the server")
    options = parser.parse_args()
    with temporary_cluster(options.program) as cluster:
        nodes = cluster.start_shards(3, SHARDS)
        wait_until(nodes, "all nodes know the limit", lambda: all(isinstance(setting(node), bytes) for node in nodes))
        old_data_counts_and_writes_are_refused(nodes)
        sustained_writes_stay_near_the_limit(nodes)
        compare_hit_rates(nodes[0].redis_port, cluster.start_valkey())
        the_limit_outlives_leaders_splits_and_restarts(nodes)
    print("the limit held")


def setting(node: Node) -> Reply:
    reply = ask(node, "CONFIG", "GET", "maxmemory")
    return reply[1] if isinstance(reply, list) else None


def info(connection: PatientConnection) -> dict[str, int]:
    """The numbers of INFO. It has none of the limit if a shard has not answered in time."""
    numbers: dict[str, int] = {}

    def is_complete() -> bool:
        text = connection.ask("INFO")
        assert isinstance(text, bytes), text
        pairs = (line.partition(":") for line in text.decode().splitlines())
        numbers.update((name, int(value)) for name, _, value in pairs if value.isdigit())
        return "maxmemory" in numbers

    wait_until([], "all shards tell their memory", is_complete)
    return numbers


def await_limit(nodes: Sequence[Node], limit: int) -> dict[str, int]:
    """Waits until all is counted, and within a limit."""
    with closing(PatientConnection(nodes[0].redis_port)) as client:

        def holds() -> bool:
            numbers = info(client)
            return numbers.get("maxmemory_counting_shards") == 0 and numbers["used_memory"] <= limit

        wait_until(nodes, f"at most {limit} bytes are used", holds)
        return info(client)


def old_data_counts_and_writes_are_refused(nodes: Sequence[Node]) -> None:
    client = PatientConnection(nodes[0].redis_port)
    for first in range(0, 6000, 1000):
        client.ask("HSET", "large", *(word for field in range(first, first + 1000) for word in (field, VALUE[:100])))
    assert client.ask("CONFIG", "SET", "maxmemory", "400k") == OK
    assert [PatientConnection(node.redis_port).ask("CONFIG", "GET", "maxmemory") for node in nodes] == [[b"maxmemory", b"400000"]] * 3
    assert await_limit(nodes, 2 * LIMIT)["used_memory"] > 600_000
    replies = client.ask_all([("SET", "{large}a", 1), ("HLEN", "large")])
    assert replies == [OOM, 6000], replies
    assert client.ask_all([("DEL", "large"), ("SET", "{large}a", 1)])[-1] == OK
    replies = client.ask_all([("SET", f"key:{number}", VALUE) for number in range(3000)])
    numbers = info(client)
    assert set(map(repr, replies)) == {repr(OK), repr(OOM)}
    assert client.ask("DBSIZE") == replies.count(OK) + 1
    assert LIMIT < numbers["used_memory"] < 1.07 * LIMIT and numbers["evicted_keys"] == 0, numbers


def sustained_writes_stay_near_the_limit(nodes: Sequence[Node]) -> None:
    client, watcher = PatientConnection(nodes[0].redis_port), PatientConnection(nodes[1].redis_port)
    watcher.ask("WATCH", "key:0")
    assert client.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lru") == OK
    lock = client.ask("LOCK.ACQUIRE", "lock", "first", 3_600_000)
    assert isinstance(lock, int), lock

    def write(writer: int) -> int:
        """Returns the most bytes that it has seen in use."""
        connection, peak = PatientConnection(nodes[writer % len(nodes)].redis_port), 0
        for turn in range(10):
            keys = [f"{writer}:{turn}:{number}" for number in range(100)]
            writes: list[Words] = [("SET", key, VALUE) for key in keys]
            writes += [("RPUSH", f"list:{key}", VALUE, VALUE) for key in keys]
            refused = [reply for reply in connection.ask_all(writes) if isinstance(reply, Error)]
            assert not refused, refused[0]
            peak = max(peak, info(connection)["used_memory"])
        return peak

    with ThreadPoolExecutor(WRITERS) as pool:
        peak = max(pool.map(write, range(WRITERS)))
    numbers = await_limit(nodes, LIMIT)
    print(f"{WRITERS} writers: at most {peak / LIMIT:.1%} of the limit was seen in use, {numbers['evicted_keys']} keys were evicted")
    assert peak < 1.25 * LIMIT and numbers["used_memory"] > 0.9 * LIMIT, numbers
    assert client.ask("LOCK.ACQUIRE", "lock", "second", 1000) is None
    watcher.ask_all([("MULTI",), ("GET", "key:0")])
    watcher.send("EXEC")
    outcome = watcher.read()
    assert outcome is None or has_timed_out(outcome), "an eviction is a change"


def hit_rate(port: int, policy: str) -> tuple[float, int]:
    """The hit rate of a cache-aside client in the second half of its reads, and the number of keys in the end. Each server counts
    other bytes, so its limit is what it uses for the same number of keys."""
    client = PatientConnection(port)
    client.ask_all([("CONFIG", "SET", "maxmemory", "1gb", "maxmemory-policy", policy), ("FLUSHALL",), ("GET", "a")])
    for first in range(0, CACHED_KEYS, READS_TOGETHER):
        client.ask_all([("SET", f"old:{policy[-3:]}:{first + number:05}", VALUE) for number in range(READS_TOGETHER)])
    info(client)
    assert client.ask("CONFIG", "SET", "maxmemory", info(client)["used_memory"]) == OK
    client.ask("FLUSHALL")
    weights = list(accumulate(1 / rank for rank in range(1, KEYS + 1)))
    reads = [f"key:{policy[-3:]}:{number:05}" for number in Random(1).choices(range(KEYS), cum_weights=weights, k=READS)]
    hits = 0
    for first in range(0, READS, READS_TOGETHER):
        keys = reads[first : first + READS_TOGETHER]
        found = client.ask_all([("GET", key) for key in keys])
        missed = [key for key, value in zip(keys, found, strict=True) if value is None]
        assert client.ask_all([("SET", key, VALUE) for key in missed]) == [OK] * len(missed)
        hits += len(keys) - len(missed) if first >= READS // 2 else 0
    count = client.ask("DBSIZE")
    assert isinstance(count, int)
    client.close()
    return hits / (READS // 2), count


def compare_hit_rates(port: int, valkey_port: int) -> None:
    rates = []
    for policy in ("allkeys-random", "allkeys-lru", "allkeys-lfu"):
        (ours, our_keys), (theirs, their_keys) = hit_rate(port, policy), hit_rate(valkey_port, policy)
        print(f"{policy:15} Quorate {ours:.1%} with {our_keys} keys, Valkey {theirs:.1%} with {their_keys} keys")
        assert ours > theirs - TOLERANCE
        rates.append(ours)
    assert rates[0] < min(rates[1:]), "LRU and LFU beat chance"


def the_limit_outlives_leaders_splits_and_restarts(nodes: Sequence[Node]) -> None:
    client = PatientConnection(nodes[0].redis_port)
    client.ask_all([("CONFIG", "SET", "maxmemory", LIMIT, "maxmemory-policy", "volatile-lru"), ("FLUSHALL",)])
    kept = [f"kept:{number}" for number in range(300)]
    cached = [f"cached:{number}" for number in range(3000)]
    assert client.ask_all([("SET", key, VALUE) for key in kept]) == [OK] * len(kept)
    assert client.ask_all([("SET", key, VALUE, "EX", 3600) for key in cached]) == [OK] * len(cached)
    before = await_limit(nodes, LIMIT)
    gone = [key for key, found in zip(cached, client.ask_all([("EXISTS", key) for key in cached]), strict=True) if not found]
    leader = leader_of(nodes)
    shard = nodes[0].shards()[0]
    leader.kill()
    others = [node for node in nodes if node is not leader]
    wait_until(others, "the others answer", lambda: all(setting(node) == b"400000" for node in others))
    client = PatientConnection(others[0].redis_port)
    assert client.ask("EXISTS", *gone) == 0, "an evicted key has come back"
    assert client.ask_all([("SET", f"new:{key}", VALUE, "EX", 3600) for key in cached]) == [OK] * len(cached)
    assert await_limit(others, LIMIT)["evicted_keys"] > before["evicted_keys"] + len(cached) // 2
    leader.start()

    def is_split() -> bool:
        # The slot is named, so that a second try splits nothing.
        others[0].command("shards", "split", str(shard["id"]), "--at", "4096")
        return len(others[0].shards()) > SHARDS

    wait_until(nodes, "a shard is split", is_split)
    await_leaders(nodes, SHARDS + 1)
    before = await_limit(nodes, LIMIT)
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()
    wait_until(nodes, "the nodes answer again", lambda: all(setting(node) == b"400000" for node in nodes))
    after = await_limit(nodes, LIMIT)
    # An eviction may still have been in flight.
    evicted, freed = after["evicted_keys"] - before["evicted_keys"], before["used_memory"] - after["used_memory"]
    assert 0 <= evicted * len(VALUE) <= freed <= evicted * 2 * len(VALUE), (before, after)
    assert PatientConnection(nodes[0].redis_port).ask("EXISTS", *kept) == len(kept), "a key without expiry was evicted"


if __name__ == "__main__":
    main()
