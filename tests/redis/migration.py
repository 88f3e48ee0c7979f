#!/usr/bin/env python3
"""Moves data between a real Valkey and three nodes of Quorate in every way there is, and compares all keys afterwards.

    tests/redis/migration.py target/release/quorate

The ways are DUMP and RESTORE, `quorate redis import`, `redis-cli --rdb` and `quorate redis follow`. While the source is followed,
its connection is cut and the leader of a shard is killed.
"""

from __future__ import annotations

import argparse
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

from clusters import temporary_cluster
from local_cluster import free_base_port
from nodes import WITHIN_S, Node, PatientConnection, ask, await_leaders, wait_until
from servers import ELECTION_TIMEOUT, running, valkey_program
from wire import Connection, Error, Status, encode

SHARDS = 2
# More than a part of an export or of an import has.
LARGE = 17_000
FAR_MS = 4_000_000_000_000
OK = Status("OK")

Words = Sequence[str | bytes | int]


@dataclass
class Setup:
    program: str
    server: str
    port: int
    directory: Path
    nodes: list[Node]

    def command(self, *words: str) -> list[str]:
        """`quorate redis` with the addresses of all nodes."""
        return [self.program, "redis", *words, "--to", ",".join(f"127.0.0.1:{node.redis_port}" for node in self.nodes)]

    def run(self, *words: str) -> tuple[int, str]:
        done = subprocess.run(self.command(*words), capture_output=True, text=True, check=False, timeout=WITHIN_S)
        return done.returncode, done.stdout + done.stderr

    def cluster(self) -> Connection:
        """A connection to the cluster, which is emptied."""
        wait_until(self.nodes, "the keys are deleted", lambda: ask(self.nodes[0], "FLUSHALL") == OK)
        return PatientConnection(self.nodes[0].redis_port)

    @contextmanager
    def source(self, file: str, *options: str) -> Iterator[Connection]:
        """A real server, with the keys of a file if that exists."""
        port = self.port
        place = ["--port", str(port), "--bind", "127.0.0.1", "--dir", str(self.directory), "--dbfilename", file, "--save", ""]
        command = [self.server, *place, "--repl-timeout", str(WITHIN_S), *options]
        with running(command, port, self.directory / f"{file}.log"), closing(Connection(port, WITHIN_S)) as source:
            wait_until(self.nodes, "the server has loaded its file", lambda: source.ask("DEL", "ready") in (0, 1))
            yield source


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the binary of Quorate")
    options = parser.parse_args()
    os.environ.update(ELECTION_TIMEOUT)
    with temporary_cluster(options.program) as cluster:
        nodes = cluster.start_shards(3, SHARDS)
        cluster.settle_leaders()
        setup = Setup(options.program, valkey_program(), free_base_port(1), cluster.directory, nodes)
        for check in (
            payloads_are_exchanged,
            restore_sends_the_same_events,
            a_file_is_imported_and_exported,
            a_wrong_file_writes_nothing,
            a_command_that_is_refused_ends_following,
            a_source_is_followed_through_failures,
        ):
            check(setup)
            print(check.__name__.replace("_", " "), flush=True)


def payloads_are_exchanged(setup: Setup) -> None:
    with setup.source("payloads.rdb") as source:
        here = setup.cluster()
        fill(source, 300)
        expected = contents(source)
        for origin, copy in ((source, here), (here, source)):
            for key in expected:
                payload: Any = origin.ask("DUMP", key)
                deadline: Any = origin.ask("PEXPIRETIME", key)
                assert copy.ask("RESTORE", key, max(deadline, 0), payload, "REPLACE", "ABSTTL") == OK, key
            assert_same(contents(copy), expected)


def restore_sends_the_same_events(setup: Setup) -> None:
    with setup.source("events.rdb") as source:
        source.ask("RPUSH", "list", 1)
        payload: Any = source.ask("DUMP", "list")
        expected = restore_events(source, setup.port, payload)
    found = restore_events(setup.cluster(), setup.nodes[0].redis_port, payload)
    assert found == expected, (found, expected)


def restore_events(server: Connection, port: int, payload: bytes) -> list[bytes]:
    """The events of a key that is restored in each way."""
    assert server.ask("CONFIG", "SET", "notify-keyspace-events", "KAn") == OK
    with closing(PatientConnection(port)) as listener:
        listener.ask("SUBSCRIBE", "__keyspace@0__:key")
        for deadline in (FAR_MS, 0, FAR_MS, 1, 1):
            assert server.ask("RESTORE", "key", deadline, payload, "REPLACE", "ABSTTL") == OK
        server.ask("SET", "key", 1)
        events: list[bytes] = []
        while b"set" not in events:
            message: Any = listener.read()
            events.append(message[2])
    assert server.ask("CONFIG", "SET", "notify-keyspace-events", "") == OK
    return events


def a_file_is_imported_and_exported(setup: Setup) -> None:
    with setup.source("first.rdb") as source:
        here = setup.cluster()
        fill(source, LARGE)
        send(source, [("FUNCTION", "LOAD", library("saved"))])
        assert source.ask("SAVE") == OK
        expected = contents(source)
    code, said = setup.run("import", str(setup.directory / "first.rdb"))
    assert code == 0 and f"imported: {len(expected)} keys" in said, said
    assert_same(contents(here), expected)
    assert here.ask("FCALL", "saved", 1, "key") == b"saved"
    client = str(Path(valkey_program()).with_name("valkey-cli"))
    backup = [client, "-p", str(setup.nodes[1].redis_port), "--rdb", str(setup.directory / "backup.rdb")]
    subprocess.run(backup, capture_output=True, check=True, timeout=WITHIN_S)
    with setup.source("backup.rdb") as restored:
        assert_same(contents(restored), expected)
        assert restored.ask("FCALL", "saved", 1, "key") == b"saved"


def a_wrong_file_writes_nothing(setup: Setup) -> None:
    here, file = setup.cluster(), setup.directory / "wrong.rdb"
    with setup.source(file.name, "--databases", "32") as source:
        send(source, [("SET", "a", 1), ("SELECT", 20), ("SET", "b", 2), ("SAVE",)])
    damaged = setup.directory / "damaged.rdb"
    damaged.write_bytes(file.read_bytes()[:-1])
    for words, why in (([str(file)], "database 20"), ([str(damaged), "--db", "0"], "cut short")):
        code, said = setup.run("import", *words)
        assert code == 1 and why in said and here.ask("DBSIZE") == 0, said
    here.ask("SET", "c", 3)
    code, said = setup.run("import", str(file), "--db", "20")
    assert code == 1 and "--replace" in said, said
    assert setup.run("import", str(file), "--db", "20", "--replace")[0] == 0
    assert here.ask("MGET", "a", "b", "c") == [None, b"2", b"3"]


def a_command_that_is_refused_ends_following(setup: Setup) -> None:
    with setup.source("refused.rdb", "--repl-diskless-sync", "no", "--proto-max-bulk-len", "512mb") as source:
        here = setup.cluster()
        source.ask("SET", "gone", 1)
        with following(setup) as (follower, log):
            wait_until(setup.nodes, "the snapshot is imported", lambda: "lag: 0 " in log.read_text())
            send(source, [("FLUSHALL",), ("SET", "a", 1, "PXAT", FAR_MS)])
            wait_until(setup.nodes, "all is acknowledged", lambda: source.ask("WAIT", 1, 1000) == 1)
            source.ask("SETRANGE", "a", 140_000_000, "x")
            assert follower.wait(WITHIN_S) == 1 and "`SETRANGE a` is refused" in log.read_text(), log.read_text()
        assert here.ask("KEYS", "*") == [b"a"] and here.ask("PEXPIRETIME", "a") == FAR_MS


def a_source_is_followed_through_failures(setup: Setup) -> None:
    options = ("--repl-diskless-sync", "yes", "--repl-diskless-sync-delay", "0", "--repl-backlog-size", "64mb")
    with setup.source("followed.rdb", *options) as source:
        here = setup.cluster()
        fill(source, 300)
        send(source, [("FUNCTION", "LOAD", library("early"))])
        with following(setup) as (follower, log):
            wait_until(setup.nodes, "the snapshot is imported", lambda: "lag: 0 " in log.read_text())
            # The deadline is held, so that the key is still there when a later one arrives.
            send(source, [("MULTI",), ("SET", "session", 1, "PX", 3_600_000), ("EXEC",)])
            wait_until(setup.nodes, "the key is there", lambda: here.ask("EXISTS", "session") == 1)
            held: Any = here.ask("PEXPIRETIME", "session")
            assert held > FAR_MS
            send(source, [("PEXPIREAT", "session", FAR_MS), ("SET", "brief", 1, "PX", 1), ("FUNCTION", "LOAD", library("late"))])
            with writing(setup.port):
                await_change(setup, setup.nodes[0])
                assert source.ask("CLIENT", "KILL", "TYPE", "replica") == 1
                leader = await_leader(setup)
                await_change(setup, leader)
                leader.kill()
                setup.nodes.remove(leader)
                await_leaders(setup.nodes, SHARDS)
                await_change(setup, setup.nodes[0])
            follower.send_signal(signal.SIGINT)
            assert follower.wait(WITHIN_S) == 0, log.read_text()
        here = PatientConnection(setup.nodes[0].redis_port)
        assert_same(contents(here), contents(source))
        assert [here.ask("FCALL", name, 1, "key") for name in ("early", "late")] == [b"early", b"late"]


def library(name: str) -> str:
    """A library with one function, which has its name and returns it."""
    return f"#!lua name={name}\nredis.register_function('{name}', function() return '{name}' end)"


def await_leader(setup: Setup) -> Node:
    """The node that leads the shard of the counter."""
    leaders: list[Node] = []

    def is_found() -> bool:
        for node in setup.nodes:
            with closing(Connection(node.redis_port + 1, WITHIN_S)) as connection:
                if connection.ask("EXISTS", "counter") in (0, 1):
                    leaders.append(node)
        return bool(leaders)

    wait_until(setup.nodes, "the counter's shard has a leader", is_found)
    return leaders[0]


def await_change(setup: Setup, node: Node) -> None:
    def count() -> int:
        reply = ask(node, "GET", "counter")
        return int(reply) if isinstance(reply, bytes) else 0

    wait_until(setup.nodes, "the counter is there", lambda: count() > 0)
    before = count()
    wait_until(setup.nodes, "the counter has grown", lambda: count() > before)


@contextmanager
def following(setup: Setup) -> Iterator[tuple[subprocess.Popen[bytes], Path]]:
    log = setup.directory / "follow.log"
    with log.open("wb") as output:
        follower = subprocess.Popen(setup.command("follow", f"127.0.0.1:{setup.port}"), stdout=output, stderr=output)
    try:
        yield follower, log
    finally:
        follower.kill()
        follower.wait()


@contextmanager
def writing(port: int) -> Iterator[None]:
    """Writes to the source all the time, with commands that show if they are applied twice."""
    is_over, random = threading.Event(), Random(1)

    def write() -> None:
        with closing(Connection(port, WITHIN_S)) as source:
            number = 0
            while not is_over.wait(0.005):
                number += 1
                send(source, [("INCR", "counter"), *changes(random, number, source)])

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        is_over.set()
        writer.join()


def changes(random: Random, number: int, source: Connection) -> list[Words]:
    key = f"key:{random.randrange(20)}"
    payload: Any = source.ask("DUMP", "hash:small")
    choices: list[list[Words]] = [
        [("RPUSH", "queue", number), ("RPUSH", "queue", -number), ("LPOP", "queue")],
        [("MULTI",), ("APPEND", "{a}log", f"{number},"), ("HINCRBY", "{b}sums", key, number), ("EXEC",)],
        [("MSET", key, number, "other", number), ("EXPIRE", key, 10_000)],
        [("DEL", key, "other"), ("SETEX", "cached", 10_000, number), ("PUBLISH", "news", number)],
        [("SADD", "drawn", number, -number), ("SPOP", "drawn"), ("ZINCRBY", "board", "1.5", key)],
        [("EVAL", "redis.call('incr', KEYS[1]) redis.call('incr', KEYS[2])", 2, "one", "two")],
        [("RESTORE", "restored", 10_000_000, payload, "REPLACE"), ("INCRBYFLOAT", "float", "0.1")],
        [("HSET", "expiring", key, number), ("HEXPIRE", "expiring", 10_000, "FIELDS", 1, key)],
        [("HSETEX", "expiring", "EX", 10_000, "FIELDS", 1, key, number), ("MSETEX", 2, "m1", 1, "m2", 2, "EX", 10_000)],
        [("XADD", "stream:small", "MAXLEN", "~", 50, "*", "n", number), ("XACK", "stream:small", "group", "1-1")],
        # A consumer that is created by a read without entries is not replicated.
        [("XGROUP", "CREATECONSUMER", "stream:small", "group", key), ("XREADGROUP", "GROUP", "group", key, "STREAMS", "stream:small", ">")],
    ]
    return random.choice(choices)


def fill(source: Connection, large: int) -> None:
    """Small and large values of each type."""
    commands: list[Words] = [("MSET", "", "", "number", -70_000, b"\xff\r\n", b"\0" * 100_000), ("SADD", "integers", 1, -2, 1 << 40)]
    for size, count in (("small", 3), ("large", large)):
        numbers = range(1, count + 1)
        commands += [
            ("RPUSH", f"list:{size}", *(number**3 * (-1) ** number for number in numbers), "x" * 5000),
            ("SADD", f"set:{size}", *(f"m{number}" for number in numbers)),
            ("ZADD", f"zset:{size}", "-inf", "first", *(word for number in numbers for word in (str(number / 7), number))),
            ("HSET", f"hash:{size}", *(word for number in numbers for word in (number, f"v{number}"))),
            ("HPEXPIREAT", f"hash:{size}", FAR_MS + 1, "FIELDS", 2, 1, count),
            *(("XADD", f"stream:{size}", f"{number}-1", f"f{number % 2}", number) for number in numbers),
            ("XGROUP", "CREATE", f"stream:{size}", "group", 0),
            ("XGROUP", "CREATE", f"stream:{size}", "idle", "$"),
            ("XREADGROUP", "GROUP", "group", "ann", "COUNT", count // 3, "STREAMS", f"stream:{size}", ">"),
            ("XREADGROUP", "GROUP", "group", "bob", "COUNT", 1, "STREAMS", f"stream:{size}", ">"),
            ("XDEL", f"stream:{size}", "2-1"),
            ("PEXPIREAT", f"list:{size}", FAR_MS),
        ]
    # In a listpack, the length behind an entry has another form from 16,383 bytes on.
    commands += [("XADD", "lengths", f"{length}-1", "f", "x" * length) for length in (63, 64, 125, 126, 4096, 16377, 16378, 16379)]
    commands += [("XGROUP", "CREATE", "empty", "group", "$", "MKSTREAM")]
    send(source, commands)


def send(connection: Connection, commands: Sequence[Words]) -> None:
    connection.socket.sendall(b"".join(encode(*words) for words in commands))
    for words in commands:
        reply = connection.read()
        assert not isinstance(reply, Error), (words[:2], reply)


def contents(server: Connection) -> dict[bytes, Any]:
    keys: Any = server.ask("KEYS", "*")
    return {key: (server.ask("PEXPIRETIME", key), value(server, key)) for key in keys}


def value(server: Any, key: bytes) -> Any:
    kind = server.ask("TYPE", key).text
    if kind == "hash":
        fields = sorted(pairs(server.ask("HGETALL", key)).items())
        times = server.ask("HPEXPIRETIME", key, "FIELDS", len(fields), *(name for name, _ in fields))
        return fields, times
    if kind == "zset":
        return {member: float(score) for member, score in pairs(server.ask("ZRANGE", key, 0, -1, "WITHSCORES")).items()}
    if kind == "set":
        return sorted(server.ask("SMEMBERS", key))
    if kind == "stream":
        info = pairs(server.ask("XINFO", "STREAM", key, "FULL", "COUNT", 0))
        groups = [pairs(group) for group in info[b"groups"]]
        return (
            [info[name] for name in (b"entries", b"last-generated-id", b"max-deleted-entry-id", b"entries-added")],
            [[group[name] for name in (b"name", b"last-delivered-id", b"pending")] for group in groups],
            [[pairs(consumer)[b"name"] for consumer in group[b"consumers"]] for group in groups],
        )
    return server.ask("LRANGE", key, 0, -1) if kind == "list" else server.ask("GET", key)


def pairs(flat: list[Any] | Error) -> dict[bytes, Any]:
    assert not isinstance(flat, Error), flat
    return dict(zip(flat[::2], flat[1::2], strict=True))


def assert_same(found: dict[bytes, Any], expected: dict[bytes, Any]) -> None:
    for key in found.keys() | expected.keys():
        assert found.get(key) == expected.get(key), f"{key!r}: {found.get(key)!r:.2000} is not {expected.get(key)!r:.2000}"


if __name__ == "__main__":
    main()
