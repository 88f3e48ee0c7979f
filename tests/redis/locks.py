#!/usr/bin/env python3
"""Has clients of three nodes use locks, leases on missing keys, rate limits and fields that expire, and kills the leader.

    tests/redis/locks.py target/release/quorate

Ten thousand clients miss one key, and one of them is told to load it. The examples in the docs are run too, with redis-py.
"""

from __future__ import annotations

import argparse
import os
import re
import resource
import select
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.insert(0, str(ROOT / "tools"))

from clients import PACKAGE
from clusters import temporary_cluster
from local_cluster import python_with
from nodes import WITHIN_S, Node, ask, leader_of, wait_until
from servers import ELECTION_TIMEOUT
from wire import Connection, Error, Reply, Status, encode

PAGES = ["redis/caching.md", "redis/locks.md"]
# No lock, lease or wait that is so long ends during the test.
LONG_MS = 3_600_000
# So many clients connect before the first of them is heard. It is less than the backlog of a listener.
CONNECTING_MAX = 100
HIT, LOAD, BUSY = Status("hit"), Status("load"), Status("busy")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the server")
    parser.add_argument("--clients", type=int, default=10_000, help="how many clients miss one key")
    options = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    python = python_with("redis-py", PACKAGE)
    os.environ.update(ELECTION_TIMEOUT)
    with temporary_cluster(options.program) as cluster:
        nodes = cluster.start_shards(3, 1)
        wait_until(nodes, "all nodes know locks", lambda: all(ask(it, "LOCK.RELEASE", "none", 1) == 0 for it in nodes))
        wrong_commands_are_refused(nodes[0])
        the_loader_runs_once(nodes, options.clients)
        a_stale_load_is_refused(nodes)
        a_dead_loader_is_replaced(nodes)
        limits_are_exact(nodes)
        the_examples_run(python, nodes[0])
        all_survives_the_leader(nodes)
    print("locks, leases and rate limits kept their promises")


def connect(node: Node) -> closing[Connection]:
    return closing(Connection(node.redis_port, WITHIN_S))


def token_of(reply: Reply) -> int:
    """The token of a lock, or of a lease."""
    token = reply[1] if isinstance(reply, list) and reply[0] == LOAD else reply
    assert isinstance(token, int), reply
    return token


def start_waiting(client: Connection, key: str, lease_ms: int) -> None:
    """Sends `CACHE.GET`. A `PONG` comes back when the node has read it."""
    client.socket.sendall(encode("PING") + encode("CACHE.GET", key, lease_ms, "WAIT", LONG_MS))


def wrong_commands_are_refused(node: Node) -> None:
    ask(node, "SET", "text", "no lock")
    for command, error in [
        ("LOCK.ACQUIRE k me 0", "ERR the time must be between 1 and 4294967295"),
        (f"LOCK.ACQUIRE k {'o' * 1025} 5", "ERR an owner has"),
        ("LOCK.ACQUIRE text me 5", "WRONGTYPE"),
        ("LOCK.RELEASE k -1", "ERR a token is"),
        ("LOCK.SET a 1 a value", "ERR the lock and the key are the same"),
        ("CACHE.GET k 5 WAIT", "ERR syntax error"),
        ("CACHE.SET k 1 value PX 0", "ERR invalid expire time"),
        ("RATE.BUCKET k 5 1 1000 COST 6", "ERR the cost must be"),
        ("RATE.BUCKET text 5 1 1000", "WRONGTYPE"),
        ("RATE.WINDOW k 5 4294967296", "ERR the window must be"),
    ]:
        reply = ask(node, *command.split())
        assert isinstance(reply, Error) and reply.text.startswith(error), (command, reply)


def the_loader_runs_once(nodes: list[Node], count: int) -> None:
    # A follower carries out only what is in the log.
    follower = next(node for node in nodes if not node.metric("quorate_shard_is_leader"))
    entries_before = follower.metric("quorate_shard_commands")
    with ExitStack() as stack:
        clients: list[Connection] = []
        while len(clients) < count:
            numbers = range(len(clients), min(count, len(clients) + CONNECTING_MAX))
            new = [stack.enter_context(connect(nodes[number % len(nodes)])) for number in numbers]
            for client in new:
                client.send("PING")
            assert all(client.read() == Status("PONG") for client in new)
            clients += new
        for client in clients:
            start_waiting(client, "hot", LONG_MS)
        # Not through the buffer of the connection, which might take the next reply too.
        assert all(client.socket.recv(len(b"+PONG\r\n")) == b"+PONG\r\n" for client in clients)
        answered = select.poll()
        for client in clients:
            answered.register(client.socket, select.POLLIN)
        [(descriptor, _)] = answered.poll(WITHIN_S * 1000)
        loader = next(client for client in clients if client.socket.fileno() == descriptor)
        token, began = token_of(loader.read()), time.monotonic()
        assert loader.ask("CACHE.SET", "hot", token, "loaded") == 1
        assert all(client.read() == [HIT, b"loaded"] for client in clients if client is not loader)
        took_ms = (time.monotonic() - began) * 1000
    entries = follower.metric("quorate_shard_commands") - entries_before
    print(f"{count} clients, 1 load, {entries:.0f} entries in the log; all had the value after {took_ms:.0f} ms")
    assert entries <= 100, "the clients that wait must not write to the log"


def a_stale_load_is_refused(nodes: list[Node]) -> None:
    with connect(nodes[0]) as loader, connect(nodes[1]) as waiter, connect(nodes[2]) as writer:
        first = token_of(loader.ask("CACHE.GET", "row", LONG_MS))
        for options in ([], ["WAIT", "30"]):
            reply = waiter.ask("CACHE.GET", "row", LONG_MS, *options)
            assert isinstance(reply, list) and reply[0] == BUSY, reply
        start_waiting(waiter, "row", LONG_MS)
        waiter.read()
        assert writer.ask("DEL", "row") == 0
        second = token_of(waiter.read())
        assert loader.ask("CACHE.SET", "row", first, "stale") == 0
        start_waiting(loader, "row", LONG_MS)
        loader.read()
        writer.ask("SET", "row", "written")
        assert waiter.ask("CACHE.SET", "row", second, "stale") == 0
        assert loader.read() == [HIT, b"written"]


def a_dead_loader_is_replaced(nodes: list[Node]) -> None:
    with connect(nodes[0]) as dead:
        first = token_of(dead.ask("CACHE.GET", "orphan", 200))
    with connect(nodes[1]) as waiter:
        second = token_of(waiter.ask("CACHE.GET", "orphan", LONG_MS, "WAIT", LONG_MS))
        assert second > first and waiter.ask("CACHE.SET", "orphan", second, "loaded") == 1


def limits_are_exact(nodes: list[Node]) -> None:
    def allowed(node: Node, command: list[str]) -> list[Reply]:
        """What was left after each request that was allowed."""
        with connect(node) as client:
            replies = [client.ask(*command) for _ in range(20)]
        return [reply[1] for reply in replies if isinstance(reply, list) and reply[0] == 1]

    for command in (f"RATE.BUCKET bucket 50 1 {LONG_MS}", f"RATE.WINDOW window 50 {LONG_MS}"):
        with ThreadPoolExecutor(6) as pool:
            left = [each for some in pool.map(allowed, nodes * 2, [command.split()] * 6) for each in some]
        assert len(left) == 50 and all(number in left for number in range(50)), (command, left)


def the_examples_run(python: Path, node: Node) -> None:
    """The blocks of Python on a page are one program."""
    for page in PAGES:
        program = "\n".join(re.findall(r"```python\n(.*?)```", (ROOT / "docs" / page).read_text(), re.DOTALL))
        assert program, page
        environment = os.environ | {"REDIS_PORT": str(node.redis_port)}
        subprocess.run([python, "-"], input=program, text=True, env=environment, check=True, timeout=WITHIN_S)


def all_survives_the_leader(nodes: list[Node]) -> None:
    leader = leader_of(nodes)
    others = [node for node in nodes if node is not leader]
    with connect(leader) as client, connect(others[0]) as waiter:
        held = token_of(client.ask("LOCK.ACQUIRE", "{job}lock", "first", LONG_MS))
        lease = token_of(client.ask("CACHE.GET", "slow", LONG_MS))
        start_waiting(waiter, "slow", LONG_MS)
        waiter.read()
        client.ask("HSETEX", "session", "PX", LONG_MS, "FIELDS", 1, "stays", 1)
        client.ask("HSETEX", "session", "PX", 200, "FIELDS", 1, "goes", 1)
        leader.kill()
        # The owner repeats its command until it has an answer.
        acquire = ("LOCK.ACQUIRE", "{job}lock", "first", str(LONG_MS))
        wait_until(others, "the lock is still held", lambda: all(ask(node, *acquire) == held for node in others))
        assert ask(others[1], "CACHE.SET", "slow", lease, "loaded") == 1
        assert waiter.read() == [HIT, b"loaded"]
    wait_until(others, "a field has expired", lambda: ask(others[0], "HKEYS", "session") == [b"stays"])
    with connect(others[1]) as client:
        assert client.ask("LOCK.ACQUIRE", "{job}lock", "second", LONG_MS) is None
        reply = client.ask("RATE.WINDOW", "window", 50, LONG_MS)
        assert isinstance(reply, list) and reply[:2] == [0, 0], reply
        client.ask("FLUSHALL")
        token = token_of(client.ask("LOCK.ACQUIRE", "{job}lock", "second", LONG_MS))
        assert token > held
        assert [client.ask("LOCK.SET", "{job}lock", each, "{job}result", each) for each in (token, held)] == [1, 0]
        info = client.ask("LOCK.INFO", "{job}lock")
        assert isinstance(info, list) and info[:5] == [b"owner", b"second", b"token", token, b"ttl-ms"], info


if __name__ == "__main__":
    main()
