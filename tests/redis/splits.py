#!/usr/bin/env python3
"""Splits one shard into 64 while clients write and nodes are killed, and looks for writes that are lost or doubled.

    tests/redis/splits.py target/release/quorate

In each round all shards are split, and one of five nodes is killed meanwhile. It starts again a round later, so it has missed
splits, and for a moment two nodes are down. Each client adds to counters of its own in all parts of the keyspace, through any
node. A counter must never be less than its acknowledged additions, or more than those that were sent. The longest gap is the
longest time that a client needed to get one addition acknowledged.
"""

from __future__ import annotations

import argparse
import random
import sys
import threading
import time
from dataclasses import dataclass
from functools import partial
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

from clusters import temporary_cluster
from nodes import Node, ask, await_leaders, wait_until
from wire import Connection, Reply, Status

NODES = 5
ROUNDS = 6
CLIENTS = 4
COUNTERS = 128
# Keys that are written before the first split, and only copied from then on.
STORED = 5000
ANSWER_WITHIN_S = 3
# So that the clients leave the nodes most of a small machine.
PAUSE_S = 0.002


@dataclass
class Counter:
    key: str
    sent: int = 0
    # The newest value that an addition has returned.
    seen: int = 0


class Client(threading.Thread):
    """Adds to each of its counters in turn until it is told to stop."""

    def __init__(self, number: int, nodes: list[Node], stop: threading.Event) -> None:
        super().__init__(daemon=True)
        self.counters = [Counter(f"counter:{number}:{place}") for place in range(COUNTERS)]
        self.ports, self.stop = [node.redis_port for node in nodes], stop
        self.connection: Connection | None = None
        self.acknowledged = 0
        self.longest_gap = 0.0
        self.wrong: list[str] = []

    def run(self) -> None:
        while not self.stop.is_set():
            counter, began = self.counters[self.acknowledged % COUNTERS], time.monotonic()
            while (value := self.add(counter)) is None:
                time.sleep(0.01)
            self.longest_gap = max(self.longest_gap, time.monotonic() - began)
            if not counter.seen < value <= counter.sent:
                self.wrong.append(f"an addition to {counter} returned {value}")
            counter.seen = value
            self.acknowledged += 1
            time.sleep(PAUSE_S)

    def add(self, counter: Counter) -> int | None:
        try:
            self.connection = self.connection or Connection(random.choice(self.ports), ANSWER_WITHIN_S)
            counter.sent += 1
            reply = self.connection.ask("INCR", counter.key)
        except OSError:
            self.connection = None
            return None
        return reply if isinstance(reply, int) else None


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the binary quorate")
    options = parser.parse_args()
    with temporary_cluster(options.program) as cluster:
        nodes = cluster.start_shards(NODES, 1)
        stored = {f"stored:{number}": f"{number:0100}" for number in range(STORED)}
        words = [word for pair in stored.items() for word in pair]
        wait_until(nodes, "keys are stored", lambda: ask(nodes[0], "MSET", *words) == Status("OK"))
        stop = threading.Event()
        clients = [Client(number, nodes, stop) for number in range(CLIENTS)]
        for client in clients:
            client.start()
        split_and_kill(nodes)
        await_leaders(nodes, 1 << ROUNDS)
        goals = [(client, client.acknowledged + COUNTERS) for client in clients]
        wait_until(nodes, "all counters count", lambda: all(client.acknowledged >= goal for client, goal in goals))
        stop.set()
        wait_until(nodes, "the clients end", lambda: not any(client.is_alive() for client in clients))
        wrong = judge(nodes, clients, stored)
        # Each replica has each key in one shard, and in no other.
        keys = STORED + CLIENTS * COUNTERS
        wait_until(nodes, f"all nodes have {keys} keys", lambda: all(keys_at(node) == keys for node in nodes))
    acknowledged = sum(client.acknowledged for client in clients)
    gap = max(client.longest_gap for client in clients)
    print(*wrong[:20], sep="\n", end="\n" if wrong else "")
    print(
        f"split 1 shard into {1 << ROUNDS}, killed {ROUNDS} nodes; {acknowledged} additions acknowledged, "
        f"{len(wrong)} values wrong; longest gap {gap:.1f} s"
    )
    sys.exit(1 if wrong else 0)


def split_and_kill(nodes: list[Node]) -> None:
    down: Node | None = None
    for number in range(1, ROUNDS + 1):
        victim = random.choice([node for node in nodes if node is not down])
        others = [node for node in nodes if node is not down and node is not victim]
        slots_max = 16_384 >> number
        split(random.choice(others), slots_max)
        # So that the kill finds the splits at another step each time.
        time.sleep(random.uniform(0, 0.2))
        victim.kill()
        if down:
            down.start()
        down = victim
        wait_until(others, f"there are {1 << number} shards", partial(split, others[0], slots_max))
    if down:
        down.start()


def split(node: Node, slots_max: int) -> bool:
    """Has the shards split that have more slots. Returns whether there are none."""
    shards = node.shards()
    large = [shard for shard in shards if shard["last_slot"] - shard["first_slot"] >= slots_max]
    for shard in large:
        if not shard["is_being_split"]:
            # With the slot named, asking twice splits once. What is refused is asked for again.
            node.command("shards", "split", str(shard["id"]), "--at", str(shard["first_slot"] + slots_max))
    return bool(shards) and not large


def judge(nodes: list[Node], clients: list[Client], stored: dict[str, str]) -> list[str]:
    wrong = [line for client in clients for line in client.wrong]
    counters = [counter for client in clients for counter in client.counters]
    for counter, value in zip(counters, read(nodes, [counter.key for counter in counters]), strict=True):
        if not (isinstance(value, bytes) and counter.seen <= int(value) <= counter.sent):
            wrong.append(f"{counter} is {value!r}")
    for (key, expected), value in zip(stored.items(), read(nodes, list(stored)), strict=True):
        if value != expected.encode():
            wrong.append(f"{key} is {value!r}")
    return wrong


def read(nodes: list[Node], keys: list[str]) -> list[Reply]:
    values: list[Reply] = []

    def is_read() -> bool:
        reply = ask(random.choice(nodes), "MGET", *keys)
        values.extend(reply if isinstance(reply, list) else [])
        return bool(values)

    wait_until(nodes, "the keys are read", is_read)
    return values


def keys_at(node: Node) -> int:
    return sum(shard["keys"] for shard in node.shards())


if __name__ == "__main__":
    main()
