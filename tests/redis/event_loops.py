#!/usr/bin/env python3
"""Runs three nodes with three event loops each, and takes from them what a loop keeps.

    tests/redis/event_loops.py target/release/quorate

After each step, every node must answer with all values that were acknowledged, and its own replicas must have all keys.
"""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

from clusters import http, temporary_cluster
from nodes import WITHIN_S, Node, ask, await_leaders, wait_until
from wire import Status

NODES = 3
LOOPS = 3
KEYS = 300


def data_of(node: Node) -> Path:
    return Path(node.flags["--data-dir"])


def splits_in_each_loop(nodes: list[Node]) -> None:
    """a shard of each loop is split"""

    def is_split(shard: int, at: int) -> bool:
        nodes[1].command("shards", "split", str(shard), "--at", str(at))
        return any(other["first_slot"] == at for other in nodes[1].shards())

    for shard in nodes[0].shards():
        wait_until(nodes, "a shard is split", partial(is_split, shard["id"], shard["first_slot"] + 1000))
    await_leaders(nodes, 2 * LOOPS)


def all_are_killed(nodes: list[Node]) -> None:
    """all nodes are killed, and start with fewer loops"""
    for node in nodes:
        node.kill()
    os.environ["QUORATE_EVENT_LOOPS"] = str(LOOPS - 1)
    for node in nodes:
        node.start()


def one_is_stopped(nodes: list[Node]) -> None:
    """a node is stopped in good order, and asks its first client for no login"""
    nodes[0].process.terminate()
    assert nodes[0].process.wait(WITHIN_S) == 0, nodes[0].log.read_text()
    nodes[0].start()
    while (reply := ask(nodes[0], "PING")) is None:
        assert nodes[0].process.poll() is None, nodes[0].log.read_text()
    assert reply == Status("PONG"), reply


def a_log_is_damaged(nodes: list[Node]) -> None:
    """the log of a loop is damaged, and its replicas get their votes back"""
    nodes[1].kill()
    with min((data_of(nodes[1]) / "loop-2" / "log").iterdir()).open("r+b") as segment:
        segment.seek(8)
        segment.write(b"\xff" * 8192)
    nodes[1].start()
    wait_until(nodes, "the log is set aside", (data_of(nodes[1]) / "loop-2" / "corrupt-1").exists)
    # Until then, the loss of another disk would leave these shards without a majority.
    wait_until(nodes, "n2 has its votes", lambda: http(nodes[1], "/readyz")[0] == 200)
    nodes[2].pause()
    wait_until(nodes, "n1 and n2 are a majority", lambda: isinstance(ask(nodes[0], "DBSIZE"), int))
    nodes[2].process.send_signal(signal.SIGCONT)


def a_loop_is_lost(nodes: list[Node]) -> None:
    """the directory of a loop is lost: the node refuses to run, and comes back with an empty disk"""
    nodes[2].kill()
    shutil.rmtree(data_of(nodes[2]) / "loop-1")
    nodes[2].start()
    assert nodes[2].process.wait(WITHIN_S) != 0
    assert "loop-1 is missing or empty" in nodes[2].log.read_text(), nodes[2].log.read_text()
    shutil.rmtree(data_of(nodes[2]))
    nodes[2].start()


STEPS: list[Callable[[list[Node]], None]] = [
    splits_in_each_loop,
    all_are_killed,
    one_is_stopped,
    a_log_is_damaged,
    a_loop_is_lost,
]


def write(nodes: list[Node], values: dict[str, bytes], step: int) -> None:
    new = {f"{step}:{number}": f"{number}".encode() for number in range(KEYS)}
    words = [word for key, value in new.items() for word in (key, value.decode())]
    wait_until(nodes, "keys are written", lambda: ask(nodes[step % NODES], "MSET", *words) == Status("OK"))
    values.update(new)


def check(nodes: list[Node], node: Node, values: dict[str, bytes]) -> None:
    def is_read() -> bool:
        reply = ask(node, "MGET", *values)
        assert not isinstance(reply, list) or reply == list(values.values()), f"{node.name} answers {reply}"
        return isinstance(reply, list)

    def has_all() -> bool:
        return sum(shard["keys"] for shard in node.shards()) == len(values)

    wait_until(nodes, f"{node.name} answers", is_read)
    wait_until(nodes, f"the replicas of {node.name} have all keys", has_all)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the binary quorate")
    options = parser.parse_args()
    os.environ["QUORATE_EVENT_LOOPS"] = str(LOOPS)
    values: dict[str, bytes] = {}
    with temporary_cluster(options.program) as cluster:
        nodes = cluster.start_shards(NODES, LOOPS)
        for number, step in enumerate(STEPS):
            write(nodes, values, number)
            step(nodes)
            for node in nodes:
                check(nodes, node, values)
            print(f"ok      {step.__doc__}", flush=True)


if __name__ == "__main__":
    main()
