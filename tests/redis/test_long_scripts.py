"""A long script holds up only its own shard, until it is killed or reaches its limit."""

import time

import pytest
from scripts import KILLED, has_reply, kill_until_reply
from wire import Error, Status

TWO_SHARDS = ["--redis", "--redis-shards", "2"]
# The keys a and d are in one shard, and b is in the other.
ENDLESS = "redis.call('incr', 'a') while true do end"
LIMIT_S = 30


def is_error(reply, start):
    return isinstance(reply, Error) and reply.text.startswith(start)


@pytest.mark.parametrize("kind", ["SCRIPT", "FUNCTION"])
def test_a_killed_script_has_no_effect_and_has_delayed_only_its_shard(cluster, kind):
    (node,) = cluster.start(1, TWO_SHARDS)
    runner, waiter, other = (cluster.connect() for _ in range(3))
    assert other.ask("FUNCTION", "LOAD", f"#!lua name=l\nredis.register_function('f', function() {ENDLESS} end)") == b"l"
    assert is_error(other.ask(kind, "KILL"), "NOTBUSY")
    before = node.cpu_s()
    runner.send(*(("EVAL", ENDLESS) if kind == "SCRIPT" else ("FCALL", "f")), 1, "a")
    cluster.until("the script has run for a second", lambda: node.cpu_s() > before + 1 or has_reply(runner))
    waiter.send("INCR", "a")
    assert [other.ask("INCR", "b") for _ in range(3)] == [1, 2, 3]
    assert not has_reply(runner) and not has_reply(waiter)
    assert other.ask(kind, "KILL") == Status("OK")
    assert is_error(runner.read(), KILLED)
    assert waiter.read() == 1


def test_a_script_across_shards_is_killed_through_the_node_of_its_client(cluster):
    for node in cluster.start(3, TWO_SHARDS):
        client = cluster.connect(node)
        for script in ENDLESS, f"redis.call('incr', 'b') {ENDLESS}":
            client.send("EVAL", script, 1, "a")
            assert is_error(kill_until_reply(node, client), KILLED)
            assert client.ask("EXISTS", "a", "b") == 0


def test_killing_a_script_aborts_its_whole_transaction(cluster):
    (node,) = cluster.start(1, TWO_SHARDS)
    client = cluster.connect()
    for key in "db":
        client.pipeline([["MULTI"], ["INCR", key], ["EVAL", ENDLESS, 1, "a"], ["INCR", key]])
        client.send("EXEC")
        assert is_error(kill_until_reply(node, client), ("EXECABORT", KILLED))
        assert client.ask("DBSIZE") == 0


@pytest.mark.full
def test_an_endless_script_is_stopped_at_its_limit(cluster):
    cluster.start(3)
    client, began = cluster.connect(), time.monotonic()
    assert client.ask("EVAL", ENDLESS, 1, "a") == Error("ERR the script ran for longer than its limit; it had no effect")
    assert time.monotonic() - began >= LIMIT_S
    assert client.ask("INCR", "a") == 1
