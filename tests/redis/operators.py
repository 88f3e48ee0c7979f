#!/usr/bin/env python3
"""Follows docs/operate/shards.md as an operator would: one node with two event loops grows to four, and shrinks again.

    tests/redis/operators.py target/release/quorate

Before each step, values of several types are written. After it, every node must answer with all of them.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

from clusters import Cluster, node_ports, temporary_cluster
from nodes import PORTS_PER_NODE, WITHIN_S, Node, ask, await_leaders, wait_until
from wire import Connection, Error, Reply

LOOPS = 2
SHARDS = 4
KEYS_PER_TYPE = 8
# Their slots are 3300, 7365, 11298 and 15495.
KEY_OF_EACH_SHARD = ["b", "c", "d", "a"]
CHANGES = ["is_moving", "is_being_split", "is_catching_up"]

Words = tuple[str, ...]


def run(node: Node, *words: str) -> subprocess.CompletedProcess[str]:
    command = [node.program, *words, "--endpoints", f"127.0.0.1:{node.port}"]
    return subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=WITHIN_S, check=False
    )


def insist(nodes: Sequence[Node], *words: str) -> None:
    """Runs a command until it succeeds. The cluster may be between two leaders."""
    wait_until(nodes, f"{words} succeeds", lambda: run(nodes[0], *words).returncode == 0)


def await_refusal(nodes: Sequence[Node], reason: str, *words: str) -> None:
    """Runs a command until it is refused for this reason. It must never succeed."""

    def is_refused() -> bool:
        done = run(nodes[0], *words)
        assert done.returncode != 0, f"{words} succeeds: {done.stdout}"
        return reason in done.stderr

    wait_until(nodes, f"{words} is refused with {reason!r}", is_refused)


def await_shards(nodes: Sequence[Node], what: str, is_so: Callable[[dict[str, Any]], bool]) -> None:
    """Waits until all nodes know that no shard is changing, and that this holds for each."""

    def is_settled(node: Node) -> bool:
        shards = node.shards()
        return bool(shards) and all(is_so(shard) and not any(shard[state] for state in CHANGES) for shard in shards)

    wait_until(nodes, what, lambda: all(map(is_settled, nodes)))


def join(cluster: Cluster) -> None:
    """Adds the next member. It is not told the number of loops."""
    nodes, first = cluster.nodes, cluster.nodes[0]
    ports = [first.port + PORTS_PER_NODE * number for number in range(len(nodes) + 1)]
    name = f"n{len(ports)}"
    add = ("member", "add", name, "--peer-urls", f"http://127.0.0.1:{ports[-1] + 1}")
    wait_until(nodes, f"{name} is added", lambda: bool(first.command(*add)) or is_member(first, ports[-1]))
    cluster.add(cluster.prepare(ports, ["--redis"], {"QUORATE_REDIS_SHARDS": str(SHARDS)}, len(nodes)))


def is_member(asked: Node, port: int) -> bool:
    return f":{port + 1}" in (asked.command("member", "list") or "")


def grows_to_three(cluster: Cluster) -> None:
    """one node grows to three, and each has a replica of each shard"""
    nodes = cluster.nodes
    del os.environ["QUORATE_EVENT_LOOPS"]
    os.environ["QUORATE_INITIAL_CLUSTER_STATE"] = "existing"
    for _ in range(2):
        join(cluster)
        await_shards(nodes, "each node has each shard", lambda shard: len(shard["members"]) == len(nodes))


def wrong_values_change_nothing(cluster: Cluster) -> None:
    """wrong values are refused, and change nothing"""
    nodes = cluster.nodes
    before = run(nodes[0], "shards", "placement", "--json").stdout
    assert before
    for reason, words in WRONG:
        await_refusal(nodes, reason, "shards", *words.split())
    assert run(nodes[0], "shards", "placement", "--json").stdout == before
    assert len(nodes[0].shards()) == SHARDS


def a_fourth_takes_its_share(cluster: Cluster) -> None:
    """with three replicas, a fourth node takes its share"""
    nodes = cluster.nodes
    insist(nodes, "shards", "placement", "--replicas", "3")
    join(cluster)
    wait_until(nodes, "n4 has its share", lambda: ask(nodes[3], "PING") is not None and replicas_at(nodes[3]) >= 2)
    await_shards(nodes, "each shard has three replicas", lambda shard: len(shard["members"]) == 3)


def replicas_at(node: Node) -> float:
    return node.metric("quorate_shards_here")


def await_writes(nodes: Sequence[Node]) -> None:
    """Waits until each node takes a write for each shard. No read helps it to find a leader."""

    def takes_write(node: Node, key: str) -> bool:
        return ask(node, "DEL", key) == 0

    for node in nodes:
        for key in KEY_OF_EACH_SHARD:
            wait_until(nodes, f"{node.name} takes DEL {key}", partial(takes_write, node, key))


def each_is_restarted(cluster: Cluster) -> None:
    """nodes without a replica of a shard take writes for it while its leader is down, and after it is back"""
    nodes = cluster.nodes
    for node in nodes:
        await_writes(nodes)
        node.kill()
        await_writes([other for other in nodes if other is not node])
        node.start()
    for node in nodes:
        await_writes(nodes)
        node.process.terminate()
        node.process.wait(WITHIN_S)
        node.start()
    await_writes(nodes)


def a_disk_is_emptied(cluster: Cluster) -> None:
    """a node starts with an empty directory, and gets its replicas back"""
    nodes = cluster.nodes
    node, member = nodes[1], nodes[1].member_id()
    node.kill()
    shutil.rmtree(node.flags["--data-dir"])
    node.start()
    await_shards(nodes, "n2 knows the shards", lambda shard: len(shard["members"]) == 3)
    wait_until(nodes, "n2 has keys", lambda: all(s["keys"] for s in node.shards() if member in s["members"]))


def one_is_drained(cluster: Cluster) -> None:
    """a running member is removed only after a drain"""
    nodes = cluster.nodes
    leaver, member = nodes[3], nodes[3].member_id()
    await_refusal(nodes, "drain", "member", "remove", leaver.name)
    insist(nodes, "shards", "drain", leaver.name, "--wait")
    assert not any(member in shard["members"] for shard in nodes[0].shards())
    remove(nodes, leaver)
    await_shards(nodes, "each shard has three replicas", lambda shard: len(shard["members"]) == 3)


def a_dead_one_is_removed(cluster: Cluster) -> None:
    """a dead member is removed without a drain"""
    nodes = cluster.nodes
    nodes[2].kill()
    remove(nodes, nodes[2])
    await_shards(nodes, "each shard has two replicas", lambda shard: len(shard["members"]) == 2)


def remove(nodes: list[Node], leaver: Node) -> None:
    def is_removed() -> bool:
        nodes[0].command("member", "remove", leaver.name)
        members = nodes[0].command("member", "list")
        return members is not None and f":{leaver.port + 1}" not in members

    wait_until([node for node in nodes if node is not leaver], f"{leaver.name} is removed", is_removed)
    leaver.process.wait(WITHIN_S)
    nodes.remove(leaver)


WRONG = [
    ("15", "placement --replicas 0"),
    ("15", "placement --replicas 16"),
    ("maybe", "placement --balancer maybe"),
    ("n9", "drain n9"),
    ("does not exist", "unpin 9999"),
    ("shard", "split 9999"),
    ("shard", "split 1024 --at 9000"),
    ("second Redis keyspace", "create --shards 4 --replicas 3"),
]

STEPS: list[Callable[[Cluster], None]] = [
    grows_to_three,
    wrong_values_change_nothing,
    a_fourth_takes_its_share,
    each_is_restarted,
    a_disk_is_emptied,
    one_is_drained,
    a_dead_one_is_removed,
]


def write(nodes: list[Node], expected: dict[Words, Reply], step: int) -> None:
    """Writes values, and notes the command that reads each. All of these writes may be repeated."""

    def is_written(words: Words) -> bool:
        first = step % len(nodes)
        return any(not isinstance(ask(node, *words), Error | None) for node in nodes[first:] + nodes[:first])

    for key in (f"{step}:{number}" for number in range(KEYS_PER_TYPE)):
        cases: list[tuple[Words, Words]] = [
            (("SET", f"string:{key}", key), ("GET", f"string:{key}")),
            (("SET", f"expiring:{key}", key, "EX", "86400"), ("GET", f"expiring:{key}")),
            (("HSET", f"hash:{key}", "field", key), ("HGET", f"hash:{key}", "field")),
            (("RPUSH", f"list:{key}", key), ("LINDEX", f"list:{key}", "0")),
        ]
        for writing, reading in cases:
            wait_until(nodes, f"{writing} is acknowledged", partial(is_written, writing))
            expected[reading] = key.encode()


def answers_all(node: Node, expected: dict[Words, Reply]) -> bool:
    """Whether the node answers each command. It may refuse one, but no answer may be wrong."""
    try:
        with closing(Connection(node.redis_port)) as connection:
            for words in expected:
                connection.send(*words)
            replies = [connection.read() for _ in expected]
    except OSError:
        return False
    for (words, value), reply in zip(expected.items(), replies):
        assert isinstance(reply, Error) or reply == value, f"{node.name} answers {words} with {reply!r}"
    return not any(isinstance(reply, Error) for reply in replies)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the binary quorate")
    options = parser.parse_args()
    os.environ["QUORATE_EVENT_LOOPS"] = str(LOOPS)
    expected: dict[Words, Reply] = {}
    with temporary_cluster(options.program) as cluster:
        # The ports after the first node's are claimed for the members that join.
        nodes = cluster.launch(node_ports(4)[:1], ["--redis", "--redis-shards", str(SHARDS)])
        await_leaders(nodes, SHARDS)
        for number, step in enumerate(STEPS):
            write(nodes, expected, number)
            step(cluster)
            expected["DBSIZE",] = 4 * KEYS_PER_TYPE * (number + 1)
            for node in nodes:
                wait_until(nodes, f"{node.name} answers", partial(answers_all, node, expected))
            print(f"ok      {step.__doc__}", flush=True)


if __name__ == "__main__":
    main()
