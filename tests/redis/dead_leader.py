#!/usr/bin/env python3
"""Checks that writes through a node without a replica find the next leader of a shard whose leader was killed.

    tests/redis/dead_leader.py target/release/quorate

No client reads, because a read would find the new leader in another way.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

from clusters import temporary_cluster
from nodes import Node, ask, wait_until
from wire import Status

NODES = 4
REPLICAS = 3


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the binary quorate")
    options = parser.parse_args()
    with temporary_cluster(options.program) as cluster:
        nodes = cluster.start_shards(NODES, 1)
        by_id = {node.member_id(): node for node in nodes}
        words = ("shards", "placement", "--replicas", str(REPLICAS))
        wait_until(nodes, "the number of replicas is set", lambda: nodes[0].command(*words) is not None)
        wait_until(nodes, "a replica has left", lambda: all(map(has_settled, nodes)))
        holders = [by_id[member] for member in nodes[0].shards()[0]["members"]]
        [outsider] = [node for node in nodes if node not in holders]
        leader = by_id[leader_known_to(nodes, outsider)]
        leader.kill()
        write([node for node in nodes if node is not leader], outsider)
    print("a node without a replica has found the next leader")


def has_settled(node: Node) -> bool:
    return [(len(shard["members"]), shard["is_moving"]) for shard in node.shards()] == [(REPLICAS, False)]


def leader_known_to(running: list[Node], outsider: Node) -> int:
    """Writes until the node knows the leader. It forgets one that is slow to answer, and only a request makes it ask again."""
    leaders: list[int] = []

    def is_known() -> bool:
        write(running, outsider)
        leaders.extend(shard["leader"] for shard in outsider.shards() if shard["leader"])
        return bool(leaders)

    wait_until(running, f"{outsider.name} knows the leader", is_known)
    return leaders[0]


def write(running: list[Node], through: Node) -> None:
    wait_until(running, f"{through.name} takes a write", lambda: ask(through, "SET", "key", "value") == Status("OK"))


if __name__ == "__main__":
    main()
