#!/usr/bin/env python3
"""Checks that a dead member is not removed while a shard needs its vote, although the shard's other members are up.

    tests/redis/needed_member.py target/release/quorate

Of three replicas, one is dead and one has lost its disk. The shard works again only when the dead one is back.
"""

from __future__ import annotations

import argparse
import os
import shutil
import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

from clusters import temporary_cluster
from nodes import Node, ask, wait_until
from operators import await_refusal, await_shards, insist, remove
from wire import Status

NODES = 5
REPLICAS = 3
# One refusal may come from a leader that does not know yet who is up.
REFUSALS = 2


def empty_the_disk(running: list[Node], node: Node) -> None:
    node.kill()
    shutil.rmtree(node.flags["--data-dir"])
    os.environ["QUORATE_INITIAL_CLUSTER_STATE"] = "existing"
    node.start()
    wait_until(running, f"{node.name} votes in root", lambda: "its vote counts" in node.log.read_text())
    wait_until(running, "its replica waits", lambda: [shard["is_catching_up"] for shard in node.shards()] == [True])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the binary quorate")
    options = parser.parse_args()
    with temporary_cluster(options.program) as cluster:
        nodes = cluster.start_shards(NODES, 1)
        by_id = {node.member_id(): node for node in nodes}
        insist(nodes, "shards", "placement", "--replicas", str(REPLICAS))
        await_shards(nodes, "two replicas have left", lambda shard: len(shard["members"]) == REPLICAS)
        wait_until(nodes, "a key is written", lambda: ask(nodes[0], "SET", "key", "value") == Status("OK"))
        dead, emptied, _ = (by_id[member] for member in nodes[0].shards()[0]["members"])
        running = [node for node in nodes if node is not dead]
        dead.kill()
        empty_the_disk(running, emptied)
        for _ in range(REFUSALS):
            await_refusal(running, "has replicas", "member", "remove", dead.name)
        dead.start()
        await_shards(nodes, "all replicas vote", lambda shard: len(shard["members"]) == REPLICAS)
        dead.kill()
        running.append(dead)
        remove(running, dead)
        wait_until(running, "the key is read", lambda: ask(emptied, "GET", "key") == b"value")
    print("a member that a shard needed was removed only when it was needed no more")


if __name__ == "__main__":
    main()
