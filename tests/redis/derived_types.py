#!/usr/bin/env python3
"""Writes bitmaps, HyperLogLogs and places, kills the leader of their shard, and compares what the other nodes answer.

tests/redis/derived_types.py target/release/quorate
"""

from __future__ import annotations

import argparse
import sys
from contextlib import closing
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

from clusters import temporary_cluster
from nodes import Node, ask, leader_of, wait_until
from wire import Connection, Error, Reply

BITS = range(0, 1 << 23, 99_991)
WRITES = [
    *(f"SETBIT {{t}}bits {bit} 1" for bit in BITS),
    "APPEND {t}bits tail",
    "BITOP XOR {t}zeros {t}bits {t}bits",
    "PFADD {t}visitors " + " ".join(map(str, range(5000))),
    "GEOADD {t}towns 13.361389 38.115556 Palermo 15.087269 37.502669 Catania",
    "GEOSEARCHSTORE {t}near {t}towns FROMLONLAT 15 37 BYRADIUS 200 km STOREDIST",
    "SORT {t}near ALPHA DESC STORE {t}names",
]
READS = [
    "GET {t}bits",
    "BITPOS {t}zeros 1",
    "STRLEN {t}zeros",
    "GET {t}visitors",
    "ZRANGE {t}near 0 -1 WITHSCORES",
    "LRANGE {t}names 0 -1",
]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the server")
    options = parser.parse_args()
    with temporary_cluster(options.program) as cluster:
        nodes = cluster.start_shards(3, 1)
        # These commands are refused until all members have said that they know them.
        wait_until(nodes, "bits can be set", lambda: ask(nodes[0], "SETBIT", "ready", 0, 0) == 0)
        send(nodes[0], WRITES)
        assert ask(nodes[0], "BITCOUNT", "{t}bits", 0, -5) == len(BITS)
        before = send(nodes[0], READS)
        leader = leader_of(nodes)
        leader.kill()
        others = [node for node in nodes if node is not leader]
        wait_until(others, "there is a new leader", lambda: all(ask(node, "EXISTS", "ready") == 1 for node in others))
        assert all(send(node, READS) == before for node in others), "the new leader has other values"
    print("the new leader has the same bitmaps, HyperLogLogs and places")


def send(node: Node, commands: list[str]) -> list[Reply]:
    """The replies to a pipeline, none of which is an error."""
    with closing(Connection(node.redis_port)) as connection:
        for command in commands:
            connection.send(*command.split())
        replies = [connection.read() for _ in commands]
    errors = [reply for reply in replies if isinstance(reply, Error)]
    assert not errors, errors
    return replies


if __name__ == "__main__":
    main()
