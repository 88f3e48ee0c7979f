"""A client that goes on after a refused SELECT or WATCH changes nothing."""

from __future__ import annotations

import pytest
from clusters import Cluster
from wire import Connection, Error, Reply, Status, encode

OK = Status("OK")


def pipeline(connection: Connection, commands: str) -> list[Reply]:
    requests = [encode(*command.split()) for command in commands.split(";")]
    connection.socket.sendall(b"".join(requests))
    return [connection.read() for _ in requests]


@pytest.fixture
def client(cluster: Cluster) -> Connection:
    cluster.start()
    connection = cluster.connect()
    assert connection.ask("SET", "k", "kept") == OK
    return connection


def test_keys_are_refused_after_a_refused_select(client: Connection) -> None:
    commands = ["FLUSHDB", "FLUSHALL", "DEL k", "GET k", "SCAN 0", "DBSIZE", "BLPOP q 1", "EVAL return 0", "MULTI;DEL k;EXEC"]
    for select in "SELECT 16", "select x", "SELECT 1 2", "MULTI;SELECT 16;EXEC", "SUBSCRIBE c;SELECT 1;UNSUBSCRIBE":
        for command in commands:
            assert isinstance(pipeline(client, f"{select};{command}")[-1], Error), (select, command)
            assert pipeline(client, "PING;SELECT 0;GET k") == [Status("PONG"), OK, b"kept"]
    assert pipeline(client, "SELECT 16;RESET;GET k")[-1] == b"kept"
    assert pipeline(client, "GET k;SELECT 16")[0] == b"kept"


def test_a_script_that_ignores_a_refused_select_reaches_no_key(client: Connection) -> None:
    select = "redis.pcall('select', 16)"
    assert isinstance(client.ask("EVAL", f"{select} return redis.call('del', 'k')", 1, "k"), Error)
    assert client.ask("EVAL", f"{select} redis.call('select', 0) return redis.call('get', 'k')", 1, "k") == b"kept"
    assert client.ask("GET", "k") == b"kept"


def test_exec_aborts_after_a_refused_watch(client: Connection) -> None:
    for start in (
        "WATCH k;WATCH;WATCH k;MULTI",
        "WATCH;MULTI",
        "MULTI;WATCH k",
        "SELECT 16;WATCH k;SELECT 0;MULTI",
        "SUBSCRIBE c;WATCH k;UNSUBSCRIBE;MULTI",
    ):
        assert "EXECABORT" in str(pipeline(client, f"{start};DEL k;EXEC")[-1]), start[:50]
        assert pipeline(client, "MULTI;GET k;EXEC")[-1] == [b"kept"]
    for end in "UNWATCH", "MULTI;DISCARD", "RESET":
        assert pipeline(client, f"WATCH;{end};MULTI;GET k;EXEC")[-1] == [b"kept"]
