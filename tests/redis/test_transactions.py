"""A transaction happens whole or not at all, and `WATCH` sees every write to its keys."""

from __future__ import annotations

import pytest
from clusters import FOUR_SHARDS
from wire import Error, Push, Status, encode

LONG = b"x" * 7_000_000


def transact(client, commands):
    client.socket.sendall(b"".join(encode(*words) for words in [("MULTI",), *commands, ("EXEC",)]))
    return [client.read() for _ in range(len(commands) + 2)][-1]


def is_aborted(reply):
    return isinstance(reply, Error) and reply.text.startswith("EXECABORT")


@pytest.fixture
def client(cluster):
    cluster.start(1, FOUR_SHARDS)
    return cluster.connect()


@pytest.mark.parametrize(("before", "after"), [("{t}a", "{t}b"), ("a", "b")], ids=["one-shard", "several-shards"])
def test_a_limit_aborts_the_whole_transaction(cluster, before, after):
    # With this budget, a reply has at most 32 MiB.
    cluster.start(1, (*FOUR_SHARDS, "--memory", "170MiB"))
    client = cluster.connect()
    for _ in range(5):
        client.ask("RPUSH", "{t}list", LONG)
    cases = {
        "a long reply": [("LRANGE", "{t}list", 0, -1)],
        "many replies": [("LINDEX", "{t}list", 0)] * 8,
        "a long channel": [("PUBLISH", "c" * 40_000, 1)],
        "a long string": [("SETRANGE", "{t}string", 200_000_000, "x")],
        "a long script": [("EVAL", " " * 600_000, 1, "{t}")],
        "a long condition": [("EVAL", "return 1" + " or 1" * 6000, 1, "{t}")],
        "a long reply in a script": [("EVAL", "redis.pcall('LRANGE', KEYS[1], 0, -1)", 1, "{t}list")],
    }
    partial = []
    for name, commands in cases.items():
        reply = transact(client, [("INCR", before), *commands, ("INCR", after)])
        if client.ask("DEL", before, after) != 0 or not is_aborted(reply):
            partial.append(name)
    assert partial == []


def test_a_limit_aborts_the_whole_script(client):
    script = "redis.call('INCR', KEYS[1]) redis.call('SETRANGE', KEYS[1], 200000000, 'x')"
    assert isinstance(client.ask("EVAL", script, 1, "key"), Error)
    assert client.ask("EXISTS", "key") == 0


def test_a_transaction_that_visits_more_than_a_million_elements_happens_once(client):
    client.ask("SADD", "{t}set", *range(10_000))
    reply = transact(client, [("INCR", "{t}n"), *[("SDIFFSTORE", "{t}none", "{t}set", "{t}set")] * 120])
    assert reply == [1, *[0] * 120]
    # The reply comes before the shard has applied the writes, and a wait for their lock has a time limit.
    replies = (client.ask("GET", "{t}n") for _ in range(45))
    assert next(it for it in replies if not (isinstance(it, Error) and it.text.startswith("TRYAGAIN"))) == b"1"


def test_long_reads_between_writes_see_the_writes_before_them(client):
    pairs = [words for n in range(10_000) for words in (("ZINCRBY", "z", n, n), ("ZRANK", "z", n))]
    assert transact(client, pairs)[1::2] == list(range(10_000))
    assert client.ask("ZCARD", "z") == 10_000


def test_the_errors_of_redis_leave_the_other_commands_alone(client):
    reply = transact(client, [("INCR", "n"), ("LPOP", "n"), ("SETBIT", "n", -1, 1), ("INCR", "n")])
    assert [isinstance(part, Error) for part in reply] == [False, True, True, False]
    assert reply[-1] == 2


def test_watch_sees_exactly_the_writes_to_its_keys(client):
    aborts = {
        "SET missing 1; DEL missing": True,
        "RPUSH missing 1; LPOP missing": True,
        "SET missing 1; FLUSHALL; SET n 1": True,
        "INCR n; DECR n": True,
        "SET n 1": True,
        "EXPIRE n 1000; PERSIST n": True,
        "RENAME n other; RENAME other n": True,
        "SET other 1; DEL other": False,
        "DEL missing; SETNX n 2; PERSIST n; GETEX n; GETEX n PERSIST; LPOP n": False,
    }
    found = {}
    for commands in aborts:
        client.ask("SET", "n", 1)
        assert client.ask("WATCH", "n", "missing") == Status("OK")
        for command in commands.split(";"):
            client.ask(*command.split())
        found[commands] = transact(client, [("INCR", "done")]) is None
    assert found == aborts


def test_a_watch_holds_across_a_split_and_restarts(cluster):
    first, *others = cluster.start(3)
    writer, touched, untouched = (cluster.connect() for _ in range(3))
    assert touched.ask("WATCH", "{w}a") == untouched.ask("WATCH", "{w}b") == Status("OK")
    slot = writer.ask("CLUSTER", "KEYSLOT", "{w}")

    def is_split():
        for shard in first.shards():
            if shard["first_slot"] < slot <= shard["last_slot"]:
                first.command("shards", "split", str(shard["id"]), "--at", str(slot))
        return any(shard["first_slot"] == slot for shard in first.shards())

    cluster.until("the slot has a new shard", is_split)
    for node in others:
        node.stop()
        node.start()
        cluster.await_ready(node)
    cluster.until("the shard takes writes", lambda: writer.ask("SET", "{w}a", 1) == Status("OK"))
    assert writer.ask("DEL", "{w}a") == 1
    assert transact(touched, [("INCR", "{w}done")]) is None
    assert transact(untouched, [("INCR", "{w}done")]) == [1]


def test_a_range_of_names_holds_only_those_names_whatever_their_scores(client):
    client.ask("ZADD", "z", 1, "a", 2, "b", 3, "c", 4, "d", 5, "aa")
    assert client.ask("ZLEXCOUNT", "z", "(a", "[c") == 3
    assert client.ask("ZREVRANGEBYLEX", "z", "+", "[b", "LIMIT", 1, 5) == [b"c", b"b"]
    assert client.ask("ZREMRANGEBYLEX", "z", "[c", "+") == 2
    assert client.ask("ZRANGE", "z", 0, -1) == [b"a", b"b", b"aa"]


def test_wait_counts_no_replica_that_may_lack_the_write(cluster):
    *_, last = cluster.start(3)
    client = cluster.connect()
    last.kill()
    cluster.until("the shard takes writes", lambda: client.ask("SET", "lock", "me") == Status("OK"))
    assert client.ask("WAIT", 1, 0) == client.ask("WAIT", 2, 10) == 1
    assert client.ask("WAITAOF", 1, 1, 0) == [1, 1]


def test_a_transaction_never_calls_a_function_that_it_has_replaced(client):
    library = "#!lua name=library\nredis.register_function('f', function() return %d end)"
    assert transact(client, [("FUNCTION", "LOAD", library % 1)]) == [b"library"]
    assert is_aborted(transact(client, [("FUNCTION", "LOAD", "REPLACE", library % 2), ("FCALL", "f", 0)]))
    assert transact(client, [("FCALL", "f", 0)]) == [1]


def test_reads_beside_a_queued_start_of_tracking_are_invalidated(client):
    client.ask("HELLO", 3)
    assert transact(client, [("CLIENT", "TRACKING", "ON"), ("GET", "key")]) == [Status("OK"), None]
    assert client.read() == Push([b"invalidate", None])


def test_a_transaction_is_refused_if_running_its_local_commands_last_would_show(client):
    for commands in (
        "CONFIG SET notify-keyspace-events KEA; SET a 1",
        "INFO; SET a 1",
        "INFO keyspace; FLUSHDB",
        "CLUSTER COUNTKEYSINSLOT 15495; SET a 1",
        "SUBSCRIBE c; GET a",
        "SET a 1; PSUBSCRIBE *",
        "UNSUBSCRIBE c; PUBLISH c 1",
        "SCRIPT FLUSH; EVAL return 0",
        "SET a 1; CLIENT REPLY OFF",
    ):
        assert is_aborted(transact(client, [command.split() for command in commands.split(";")])), commands
    _, count, info = transact(client, [("INFO", "server"), ("INCR", "a"), ("INFO",)])
    assert count == 1
    assert b"db0:keys=1," in info


def test_a_queued_hello_changes_only_later_replies(client):
    before, _, after = transact(client, [("HGETALL", "h"), ("HELLO", 3), ("HGETALL", "h")])
    assert (before, after) == ([], {})


def test_a_queued_script_does_not_exist_before_its_load(client):
    digest = b"e0e1f9fabfc9d4800c877a703b823ac0578ff8db"
    exists = ("SCRIPT", "EXISTS", digest)
    assert transact(client, [exists, ("SCRIPT", "LOAD", "return 1"), exists]) == [[0], digest, [1]]


def test_an_invalidation_never_overtakes_the_value_in_a_transaction(client):
    client.ask("HELLO", 3)
    client.ask("CLIENT", "TRACKING", "ON")
    reply = transact(client, [("GET", "key"), ("INCR", "key"), ("UNSUBSCRIBE",)])
    assert reply == [None, 1, Push([b"unsubscribe", None, 0])]
    assert client.read() == Push([b"invalidate", [b"key"]])
