"""The sixteen databases, mostly compared with Valkey."""

import shlex
import subprocess
from contextlib import closing
from random import Random

import pytest
from nodes import WITHIN_S, ask, await_leaders
from wire import Connection, Error, Push, Status, encode

OK = Status("OK")
FAR_MS = 4_000_000_000_000
CASES = """
SET a 0;SELECT 15;GET a;SET a 15;RANDOMKEY;SCAN 0;RESET;GET a;CONFIG GET databases
MOVE a 0;MOVE a 16;MOVE a x;COPY a a DB 0;COPY a b DB -1;COPY a b DB;SWAPDB x 0;SWAPDB 16 x;SWAPDB 0 16;SWAPDB 3 3
MULTI;SELECT 1;SET a 1;MOVE a 1;DBSIZE;EXEC;GET a;MULTI;SELECT 0;DISCARD;GET a
WATCH a;SET a 0;MULTI;SELECT 1;EXEC;GET a
WATCH a;SELECT 1;SET a 1;MULTI;EXEC;WATCH a;SELECT 0;WATCH a;SET a 0;MULTI;EXEC
SELECT 1;RPUSH a x;SET w:x 7;SORT a BY nosort GET w:*;EVAL "return redis.call('get', 'w:x')" 0
EVAL "redis.call('select', 2) return redis.call('incr', 'a')" 0;GET a;SELECT 2;GET a
SELECT 1;XADD s 1-1 f v;XGROUP CREATE s g 0;MOVE s 2;SELECT 2;XREADGROUP GROUP g c STREAMS s >;XREAD BLOCK 1 STREAMS s $
"""
COMMANDS = (
    "SELECT {n};SELECT {n};SET {k} {n};RPUSH {k} {n};HSET {k} {n} v;GET {k};LRANGE {k} 0 -1;DEL {k};MGET a b c;DBSIZE;KEYS {k};"
    "MOVE {k} {n};COPY {k} a DB {n};COPY {k} b DB {n} REPLACE;SWAPDB {n} 1;FLUSHDB;PEXPIREAT {k} {far};PEXPIRETIME {k}"
)


def pipeline(client, commands):
    requests = [encode(*shlex.split(command)) for command in commands.split(";")]
    client.socket.sendall(b"".join(requests))
    return [client.read() for _ in requests]


def start(cluster, shards, nodes=1):
    return cluster.start(nodes, environment=lambda _: {"QUORATE_REDIS_SHARDS": str(shards)})


def connect(cluster, port, database=0):
    client = cluster.cleanup.enter_context(closing(Connection(port, WITHIN_S)))
    assert client.ask("SELECT", database) == OK
    return client


def contents(client):
    found = {}
    for database in range(16):
        for key in pipeline(client, f"SELECT {database};KEYS *")[1]:
            found[database, key] = [client.ask("GET", key), client.ask("LRANGE", key, 0, -1), client.ask("PEXPIRETIME", key)]
    return found


def test_commands_transactions_and_watches_answer_as_in_valkey(cluster):
    ours, theirs = (connect(cluster, port) for port in (start(cluster, 1)[0].redis_port, cluster.start_valkey()))
    random = Random(1)

    def some(count):
        drawn = random.choices([*COMMANDS.split(";") * 4, "FLUSHALL"], k=count)
        return ";".join(it.format(k=random.choice("abc"), n=random.randrange(3), far=FAR_MS) for it in drawn)

    lines = [f"RESET;FLUSHALL;{case}" for case in CASES.strip().splitlines()]
    lines += [f"WATCH {random.choice('abc')};{some(3)};MULTI;{some(4)};EXEC" for _ in range(400)]
    for line in lines:
        assert pipeline(ours, line) == pipeline(theirs, line), line
    assert contents(ours) == contents(theirs)


def test_notifications_name_their_database_as_in_valkey(cluster):
    def events(port):
        client, listener = connect(cluster, port, 1), connect(cluster, port)
        client.ask("CONFIG", "SET", "notify-keyspace-events", "KEAn")
        listener.ask("PSUBSCRIBE", "__key*")
        pipeline(client, "SET a 1;COPY a b DB 12;MOVE a 0;SWAPDB 12 3;SELECT 3;PEXPIRE b 50")
        return list(iter(lambda: listener.read()[2:], [b"__keyevent@3__:expired", b"b"]))

    assert events(start(cluster, 1)[0].redis_port) == events(cluster.start_valkey())


def test_databases_survive_a_split_and_a_restart_and_the_cluster_port_has_one(cluster):
    (node,) = start(cluster, 1)
    pipeline(cluster.connect(), "MSET a 2 b 2;SWAPDB 0 2;SET a 0;SELECT 1;SET c gone;MULTI;FLUSHDB;MSET a 1 b 1;EXEC")
    assert node.command("shards", "split", str(node.shards()[0]["id"]), "--at", "8192") is not None
    await_leaders([node], 2)
    node.kill()
    node.start()
    cluster.until("the shards answer", lambda: ask(node, "DBSIZE") == 1)
    client, second = connect(cluster, node.redis_port, 1), connect(cluster, node.redis_port + 1)
    assert client.ask("MGET", "a", "b", "c") == [b"1", b"1", None]
    assert b" db=1 " in client.ask("CLIENT", "INFO")
    # INFO leaves out a shard that takes more than a second, and says so.
    texts = []
    cluster.until("all shards are counted", lambda: texts.append(client.ask("INFO", "keyspace")) or b"not_counted" not in texts[-1])
    assert [line[:10] for line in texts[-1].split()[2:]] == [b"db0:keys=1", b"db1:keys=2", b"db2:keys=2"]
    for refused in "MOVE a 3", "COPY a a DB 3", "SWAPDB 0 1", "SELECT 1", "EVAL \"redis.call('select', 1)\" 1 a":
        assert isinstance(pipeline(second, f"{refused};SELECT 0")[0], Error), refused
    assert second.ask("FLUSHALL") == client.ask("FLUSHDB") == OK
    assert sorted(contents(client)) == [(2, b"a"), (2, b"b")]
    assert client.ask("FLUSHALL") == OK
    assert not contents(client)


def test_a_blocked_client_is_served_only_from_its_database(cluster):
    (node,) = start(cluster, 1)
    waiter, writer = connect(cluster, node.redis_port, 1), cluster.connect()
    for wait, feed in (
        ("BLPOP q 0", "RPUSH q wrong;SELECT 1;RPUSH q right"),
        ("BLPOP q 0", "RPUSH q right;MOVE q 1"),
        ("BLPOP q 0", "RPUSH q right;COPY q q DB 1"),
        ("BLPOP q 0", "RPUSH q right;SWAPDB 0 1"),
        ("XREAD BLOCK 0 STREAMS q 0", "XADD q * f wrong;SELECT 1;XADD q * f right"),
    ):
        pipeline(writer, "SELECT 0;FLUSHALL")
        waiter.send(*wait.split())
        cluster.until("the client waits", lambda: b"blocked_clients:1" in writer.ask("INFO", "clients"))
        pipeline(writer, feed)
        assert "right" in str(waiter.read()), feed


def test_clients_that_wait_for_a_load_get_the_value_of_their_database(cluster):
    (node,) = cluster.start()
    writer, waiters = cluster.connect(), [connect(cluster, node.redis_port, database) for database in (0, 1)]
    for waiter in waiters:
        assert not isinstance(waiter.ask("CACHE.GET", "k", 600_000), Error)
        waiter.send("CACHE.GET", "k", 600_000, "WAIT", 600_000)
    cluster.until("both wait", lambda: b"blocked_clients:2" in writer.ask("INFO", "clients"))
    pipeline(writer, "SET k zero;SELECT 1;SET k one")
    assert [waiter.read()[-1] for waiter in waiters] == [b"zero", b"one"]


def test_a_write_a_swap_and_a_flush_invalidate_cached_keys(cluster):
    (node,) = start(cluster, 1)
    reader, writer = (connect(cluster, node.redis_port, 1) for _ in range(2))
    pipeline(reader, "HELLO 3;CLIENT TRACKING ON")
    for change, keys in ("SET k 1", [b"k"]), ("SWAPDB 1 2", None), ("MULTI;FLUSHALL;DBSIZE;EXEC", None):
        reader.ask("GET", "k")
        pipeline(writer, change)
        assert reader.read() == Push([b"invalidate", keys])


def test_a_write_evicts_keys_of_other_databases(cluster):
    start(cluster, 1)
    client = cluster.connect()
    assert client.ask("CONFIG", "SET", "maxmemory", 200_000, "maxmemory-policy", "volatile-lru") == OK
    for database, options in (1, ["PXAT", FAR_MS]), (2, ["PXAT", FAR_MS]), (0, []), (3, []):
        client.ask("SELECT", database)
        assert all(client.ask("SET", number, "x" * 2000, *options) == OK for number in range(45))
    cluster.until("keys are evicted", lambda: sum(pipeline(client, "SELECT 1;DBSIZE;SELECT 2;DBSIZE")[1::2]) < 20)
    assert pipeline(client, "SELECT 0;DBSIZE;SELECT 3;DBSIZE")[1::2] == [45, 45]


def test_follow_export_and_import_keep_each_database(cluster):
    (node,), port = start(cluster, 1), cluster.start_valkey()
    here, source, log = cluster.connect(), connect(cluster, port), cluster.directory / "follow.log"
    to, file = ["--to", f"127.0.0.1:{node.redis_port}"], cluster.directory / "saved.rdb"
    pipeline(source, "CONFIG SET repl-diskless-sync-delay 0;SELECT 9;SET gone 1")
    with log.open("wb") as output:
        follower = subprocess.Popen([cluster.binary, "redis", "follow", f"127.0.0.1:{port}", *to], stdout=output, stderr=output)
    cluster.cleanup.enter_context(follower)
    cluster.cleanup.callback(follower.kill)
    cluster.until("the snapshot is imported", lambda: "lag: 0 " in log.read_text() or follower.poll() is not None)
    assert (9, b"gone") in contents(here)
    pipeline(source, f"SELECT 1;FLUSHALL;SET a 1 PXAT {FAR_MS};COPY a a DB 0;RPUSH q x;MOVE q 15;SET b 1;SELECT 0;INCR a")
    pipeline(source, "SWAPDB 0 4;SELECT 1;FLUSHDB;SET c 1;SELECT 4;INCR a")
    follower.terminate()
    assert follower.wait(WITHIN_S) == 0
    assert contents(here) == contents(source)
    subprocess.run(["redis-cli", "-p", str(node.redis_port), "--rdb", file], check=True)
    load = [cluster.binary, "redis", "import", file, *to]
    assert b"has 3 keys already" in subprocess.run(load, check=False, capture_output=True).stderr
    assert here.ask("FLUSHALL") == OK
    subprocess.run(load, check=True)
    assert contents(here) == contents(source)


@pytest.mark.full
def test_other_databases_wait_for_the_end_of_an_upgrade(cluster, release_below):
    newer, cluster.binary = cluster.binary, release_below(level=9)
    first, *others = start(cluster, 1, nodes=3)

    def upgrade(node):
        assert node.stop() == 0
        node.program = newer
        node.start()
        cluster.await_ready(node)
        cluster.until("the node serves", lambda: ask(node, "DBSIZE") == 1)

    assert ask(first, "SET", "gone", 1) == OK
    upgrade(first)
    client = cluster.connect(first)
    assert pipeline(client, "FLUSHALL;SET k kept;DBSIZE;SELECT 1") == [OK, OK, 1, OK]
    for command in "GET k", "DEL k", "FLUSHDB", "SWAPDB 0 1", "MULTI;DEL k;EXEC", "EVAL \"redis.call('del', 'k')\" 0":
        assert "upgraded" in pipeline(client, command)[-1].text, command
    assert b"db0:keys=1" in client.ask("INFO", "keyspace")
    for node in others:
        upgrade(node)
    cluster.until("the level has risen", lambda: client.ask("SET", "k", "new") == OK)
    assert ask(first, "GET", "k") == b"kept"
