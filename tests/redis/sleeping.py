#!/usr/bin/env python3
"""Lets idle shards fall asleep, and checks that their keys still expire and that they replace a leader that is gone.

    tests/redis/sleeping.py target/release/quorate

One node is stopped with SIGSTOP, so that its connections stay open, and later one is killed. No client asks the shards anything
until they have new leaders, since a request would wake them.
"""

from __future__ import annotations

import argparse
import signal
import sys
import time
from collections import Counter
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

from clusters import temporary_cluster
from nodes import Node, ask, await_leaders, wait_until
from wire import Status

NODES = 3
SHARDS = 48
KEYS = 200
# Longer than shards take to fall asleep.
EXPIRES_AFTER_S = 8
# The heartbeats of all shards that a node leads share one message, so it is longer while they are awake.
BYTES_PER_MESSAGE_ASLEEP = 64


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the binary quorate")
    options = parser.parse_args()
    with temporary_cluster(options.program) as cluster:
        nodes = cluster.start_shards(NODES, SHARDS)
        words = [word for number in range(KEYS) for word in (f"key:{number}", "value")]
        write(nodes, "MSET", *words)
        write(nodes, "SET", "brief", "value", "EX", EXPIRES_AFTER_S)
        await_sleep(nodes)
        wait_until(nodes, "the expired key is removed", lambda: sum(row["keys"] for row in nodes[0].shards()) == KEYS)

        stopped, took_stopped = lose_a_leader(nodes, signal.SIGSTOP)
        stopped.process.send_signal(signal.SIGCONT)
        write([stopped], "MSET", *words)
        await_leaders(nodes, SHARDS)
        await_sleep(nodes)

        killed, took_killed = lose_a_leader(nodes, signal.SIGKILL)
        write([node for node in nodes if node is not killed], "MSET", *words)
    print(f"{SHARDS} sleeping shards had leaders {took_stopped:.1f} s after SIGSTOP, {took_killed:.1f} s after SIGKILL")


def write(nodes: list[Node], *words: str | int) -> None:
    wait_until(nodes, f"{words[0]} succeeds", lambda: ask(nodes[0], *words) == Status("OK"))


def await_sleep(nodes: list[Node], bytes_per_message: int = BYTES_PER_MESSAGE_ASLEEP) -> None:
    def sent() -> tuple[float, float]:
        names = ("quorate_peer_sent_bytes", "quorate_peer_messages_sent")
        size, count = (sum(node.metric(name) for node in nodes) for name in names)
        return size, count

    def is_quiet() -> bool:
        size, count = sent()
        time.sleep(0.3)
        size_after, count_after = sent()
        return size_after - size < (count_after - count) * bytes_per_message

    wait_until(nodes, "the shards sleep", is_quiet)


def lose_a_leader(nodes: list[Node], how: signal.Signals) -> tuple[Node, float]:
    """Signals the node that leads the most shards. Returns it, and how long it took until the others knew new leaders."""
    [(leader, _)] = Counter(shard["leader"] for shard in nodes[0].shards() if shard["leader"]).most_common(1)
    lost = next(node for node in nodes if node.member_id() == leader)
    others = [node for node in nodes if node is not lost]
    lost.process.send_signal(how)
    began = time.monotonic()

    def is_replaced(node: Node) -> bool:
        return sum(shard["leader"] not in (0, leader) for shard in node.shards()) == SHARDS

    wait_until(others, f"{lost.name} is replaced after {how.name}", lambda: all(map(is_replaced, others)))
    return lost, time.monotonic() - began


if __name__ == "__main__":
    main()
