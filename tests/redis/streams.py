#!/usr/bin/env python3
"""Has readers and a consumer group wait for entries on three nodes, and kills the leader of the stream's shard.

tests/redis/streams.py target/release/quorate
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

from clusters import temporary_cluster
from nodes import Node, ask, leader_of, wait_until
from wire import Connection, Error, Status

CLIENTS = 8


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the binary quorate")
    options = parser.parse_args()
    with temporary_cluster(options.program) as cluster:
        nodes = cluster.start_shards(3, 1)
        # Streams are refused until all members are known to have them.
        for node in nodes:
            await_streams(nodes, node)
        an_entry_wakes_all_readers_and_one_consumer_of_each_group(nodes)
        consumers_learn_that_their_stream_is_gone(nodes)
        nothing_is_missed_when_the_leader_dies(nodes)
    print("readers and consumers have got each entry, also after the leader was killed")


def await_streams(running: list[Node], node: Node) -> None:
    wait_until(running, f"{node.name} writes", lambda: isinstance(ask(node, "XADD", "ready", "*", "a", "b"), bytes))


def waiting(node: Node, command: str) -> Connection:
    """A client that is blocked. A node sends the reply to PING only once the command behind it has made its first attempt."""
    client = Connection(node.redis_port)
    client.socket.sendall(f"PING\r\n{command}\r\n".encode())
    assert client.read() == Status("PONG")
    return client


def ids(reply: Any) -> list[bytes]:
    """The ids in the reply to a read of one stream."""
    assert isinstance(reply, list), reply
    return [entry[0] for entry in reply[0][1]]


def an_entry_wakes_all_readers_and_one_consumer_of_each_group(nodes: list[Node]) -> None:
    for group in ("one", "other"):
        ask(nodes[0], "XGROUP", "CREATE", "{s}jobs", group, "$", "MKSTREAM")
    readers = [waiting(nodes[it % 3], "XREAD BLOCK 0 COUNT 1 STREAMS {s}none {s}jobs $ $") for it in range(CLIENTS)]
    read = "XREADGROUP GROUP {} {} BLOCK 0 COUNT 1 STREAMS {{s}}jobs >"
    consumers = [waiting(nodes[it % 3], read.format("one", it)) for it in range(CLIENTS)]
    other = waiting(nodes[0], read.format("other", "only"))
    added = [ask(nodes[1], "XADD", "{s}jobs", "*", "job", 0)]
    assert all(ids(client.read()) == added for client in [*readers, other])
    added += [ask(nodes[1], "XADD", "{s}jobs", "*", "job", job) for job in range(1, CLIENTS)]
    assert {ids(client.read())[0] for client in consumers} == set(added)  # type: ignore[comparison-overlap]


def consumers_learn_that_their_stream_is_gone(nodes: list[Node]) -> None:
    ask(nodes[0], "XGROUP", "CREATE", "gone", "group", "$", "MKSTREAM")
    consumer = waiting(nodes[1], "XREADGROUP GROUP group ann BLOCK 0 STREAMS gone >")
    reader = waiting(nodes[2], "XREAD BLOCK 0 STREAMS gone $")
    ask(nodes[0], "DEL", "gone")
    reply = consumer.read()
    assert isinstance(reply, Error) and reply.text.startswith("NOGROUP"), reply
    ask(nodes[0], "XADD", "gone", 1, "a", "b")
    assert ids(reader.read()) == [b"1-0"]


def nothing_is_missed_when_the_leader_dies(nodes: list[Node]) -> None:
    leader = leader_of(nodes)
    others = [node for node in nodes if node is not leader]
    ask(leader, "XGROUP", "CREATE", "log", "group", 0, "MKSTREAM")
    assert ask(leader, "XADD", "log", 1, "a", "b") == b"1-0"
    assert ids(ask(leader, "XREADGROUP", "GROUP", "group", "ann", "STREAMS", "log", ">")) == [b"1-0"]
    reader = waiting(others[0], "XREAD BLOCK 0 COUNT 1 STREAMS log $")
    consumer = waiting(others[1], "XREADGROUP GROUP group bob BLOCK 0 COUNT 1 STREAMS log >")
    leader.kill()

    def has_added(entry: int) -> bool:
        ask(others[0], "XADD", "log", entry, "a", "b")
        return ask(others[0], "XLEN", "log") == entry

    wait_until(others, "an entry is added", lambda: has_added(2))
    wait_until(others, "another is added", lambda: has_added(3))
    assert ids(reader.read()) == [b"2-0"]
    assert ids(consumer.read()) == [b"2-0"]
    assert ask(others[1], "XPENDING", "log", "group") == [2, b"1-0", b"2-0", [[b"ann", b"1"], [b"bob", b"1"]]]
    assert ask(others[1], "XAUTOCLAIM", "log", "group", "bob", 0, 0, "JUSTID") == [b"0-0", [b"1-0", b"2-0"], []]


if __name__ == "__main__":
    main()
