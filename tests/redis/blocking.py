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

from clusters import temporary_cluster
from wire import Connection, Error, Status

CLIENTS = 30
# How long a client may take to be told of an element that is there.
TOLD_WITHIN_S = 10
# In so many rounds the first client must be served first. If the order were random, that would happen in 4 of 1,000 runs.
FAIR_ROUNDS, ROUNDS_MAX = 3, 10


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the server")
    options = parser.parse_args()
    with temporary_cluster(options.program) as cluster:
        ports = [node.redis_port for node in cluster.start(3)]
        each_element_comes_to_one_client(ports)
        a_client_that_has_gone_gets_nothing(ports)
        commands_behind_wait_too(ports)
        a_wait_ends_in_time(ports)
    print("all clients that waited were served as they should be")


def each_element_comes_to_one_client(ports: list[int]) -> None:
    """On a busy machine, a client that asks a moment later may block first."""
    fair = 0
    for _ in range(ROUNDS_MAX):
        fair += is_first_served_first(ports)
        if fair == FAIR_ROUNDS:
            return
    raise AssertionError(f"the first client was served first in {fair} of {ROUNDS_MAX} rounds")


def is_first_served_first(ports: list[int]) -> bool:
    """Gives each of many waiting clients one element. Returns whether the one that has waited longest got the first."""
    waiting = [Connection(ports[number % len(ports)]) for number in range(CLIENTS)]
    for client in waiting:
        # A node may not serve its clients yet.
        client.ask("LLEN", "jobs")
    for client in waiting:
        client.send("BLPOP", "none", "jobs", 0)
        # Those who come later wait behind.
        time.sleep(0.01)
    time.sleep(0.1)
    producer = Connection(ports[0])
    producer.ask("RPUSH", "jobs", 0)
    began = time.monotonic()
    while producer.ask("LLEN", "jobs") != 0:
        assert time.monotonic() - began < TOLD_WITHIN_S, "no client takes the element"
    print(f"the first element was taken after {(time.monotonic() - began) * 1000:.0f} ms")
    for job in range(1, CLIENTS):
        producer.ask("RPUSH", "jobs", job)
    found = [int(reply[1]) for reply in map(Connection.read, waiting) if isinstance(reply, list)]  # type: ignore[arg-type]
    assert sorted(found) == list(range(CLIENTS)), found
    assert producer.ask("LLEN", "jobs") == 0
    for client in (*waiting, producer):
        client.close()
    return found[0] == 0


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
    deadline = time.monotonic() + TOLD_WITHIN_S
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
