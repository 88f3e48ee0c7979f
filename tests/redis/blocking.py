#!/usr/bin/env python3
"""Has clients of three nodes wait for elements of lists, and looks whether each element comes to one client.

tests/redis/blocking.py target/release/quorate
"""

from __future__ import annotations

import argparse
import sys
import time
from contextlib import closing
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

from clusters import FOUR_SHARDS, NO_ELECTIONS, temporary_cluster
from nodes import WITHIN_S
from wire import Connection, Error, Status

CLIENTS = 30
# A wait of half a second ends within this time.
TOLD_WITHIN_S = 10


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the server")
    options = parser.parse_args()
    with temporary_cluster(options.program) as cluster:
        ports = [node.redis_port for node in cluster.start(3, [*FOUR_SHARDS, *NO_ELECTIONS])]
        cluster.settle_leaders()
        each_element_comes_to_one_client(ports)
        a_client_that_has_gone_gets_nothing(ports)
        commands_behind_wait_too(ports)
        a_wait_ends_in_time(ports)
    print("all clients that waited were served as they should be")


def each_element_comes_to_one_client(ports: list[int]) -> None:
    """The clients are served in the order in which they have blocked."""
    waiting = [Connection(ports[number % len(ports)]) for number in range(CLIENTS)]
    for number, client in enumerate(waiting):
        client.send("BLPOP", "none", "jobs", 0)
        # A client counts as blocked once it has its place in the queues of all its shards.
        await_blocked(ports[number % len(ports)], number // len(ports) + 1)
    producer = Connection(ports[0])
    for job in range(CLIENTS):
        producer.ask("RPUSH", "jobs", job)
    found = [client.read() for client in waiting]
    assert found == [[b"jobs", b"%d" % job] for job in range(CLIENTS)], found
    assert producer.ask("LLEN", "jobs") == 0
    for client in (*waiting, producer):
        client.close()


def a_client_that_has_gone_gets_nothing(ports: list[int]) -> None:
    gone, stays, producer = (Connection(port) for port in ports)
    await_blocked(ports[0], 0)
    gone.send("BLPOP", "left", 0)
    await_blocked(ports[0], 1)
    gone.close()
    await_blocked(ports[0], 0)
    stays.send("BRPOP", "left", 0)
    producer.ask("RPUSH", "left", "x")
    assert stays.read() == [b"left", b"x"]


def await_blocked(port: int, count: int) -> None:
    """Waits until a node has so many blocked clients."""
    deadline = time.monotonic() + WITHIN_S
    with closing(Connection(port)) as connection:
        while f"blocked_clients:{count}\r\n".encode() not in connection.ask("INFO", "clients"):  # type: ignore[operator]
            assert time.monotonic() < deadline, f"the node does not come to {count} blocked clients"
            time.sleep(0.01)


def commands_behind_wait_too(ports: list[int]) -> None:
    client, producer = Connection(ports[1]), Connection(ports[2])
    # The first reply is sent only once the command behind it has made its first attempt.
    client.socket.sendall(b"PING\r\nBZPOPMIN board 0\r\nPING\r\n")
    assert client.read() == Status("PONG")
    producer.ask("SET", "board", "a string does not end the wait")
    producer.ask("DEL", "board")
    producer.ask("ZADD", "board", 2, "b", 1, "a")
    assert client.read() == [b"board", b"a", b"1"]
    client.read()
    assert not isinstance(client.ask("PING"), Error)


def a_wait_ends_in_time(ports: list[int]) -> None:
    client = Connection(ports[0])
    began = time.monotonic()
    assert client.ask("BLPOP", "nothing", "0.5") is None
    took = time.monotonic() - began
    assert 0.5 <= took < TOLD_WITHIN_S, took


if __name__ == "__main__":
    main()
