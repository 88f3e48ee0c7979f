"""A long script holds up only its own shard, until it is killed or reaches its limit."""

import re
import time

import pytest
from clusters import FOUR_SHARDS
from scripts import KILLED, has_reply, kill_until_reply
from wire import Error, Status, encode

TWO_SHARDS = ["--redis", "--redis-shards", "2"]
# The keys a and d are in one shard, and b is in the other.
ENDLESS = "redis.call('incr', 'a') while true do end"
LIMIT_S = 30


def is_error(reply, start):
    return isinstance(reply, Error) and reply.text.startswith(start)


def attempts(client):
    return int(re.findall(rb"transaction_attempts:(\d+)", client.ask("INFO", "stats"))[0])


def lock_a(cluster, node):
    """Starts an endless script on the key a, and returns its connection. Other commands wait for it without a limit."""
    runner, before = cluster.connect(), node.cpu_s()
    runner.ask("CONFIG", "SET", "busy-reply-threshold", 0)
    runner.send("EVAL", ENDLESS, 1, "a")
    cluster.until("the script has run for a second", lambda: node.cpu_s() > before + 1)
    return runner


@pytest.mark.parametrize("kind", ["SCRIPT", "FUNCTION"])
def test_a_killed_script_has_no_effect_and_has_delayed_only_its_shard(cluster, kind):
    (node,) = cluster.start(1, TWO_SHARDS)
    runner, waiter, other = (cluster.connect() for _ in range(3))
    assert other.ask("FUNCTION", "LOAD", f"#!lua name=l\nredis.register_function('f', function() {ENDLESS} end)") == b"l"
    assert is_error(other.ask(kind, "KILL"), "NOTBUSY")
    other.ask("CONFIG", "SET", "busy-reply-threshold", 0)
    before = node.cpu_s()
    runner.send(*(("EVAL", ENDLESS) if kind == "SCRIPT" else ("FCALL", "f")), 1, "a")
    cluster.until("the script has run for a second", lambda: node.cpu_s() > before + 1 or has_reply(runner))
    waiter.send("INCR", "a")
    assert [other.ask("INCR", "b") for _ in range(3)] == [1, 2, 3]
    assert not has_reply(runner) and not has_reply(waiter)
    assert other.ask(kind, "KILL") == Status("OK")
    assert is_error(other.ask(kind, "KILL"), "NOTBUSY")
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


def test_scripts_that_meet_a_lock_wait_for_it_and_take_none(cluster):
    (node,) = cluster.start()
    runner, other, clients = lock_a(cluster, node), cluster.connect(), [cluster.connect() for _ in range(40)]
    script = "redis.call('incr', KEYS[1]) return redis.call('incr', 'a')"
    for number, client in enumerate(clients):
        own = f"own{number}"
        client.socket.sendall(encode("INCR", own) * (number % 2) + encode("EVAL", script, 1, own))
        assert other.ask("INCR", "b") == number + 1
    assert is_error(kill_until_reply(node, runner), KILLED)
    assert [client.read() for client in clients[1::2]] == [1] * 20
    assert sorted(client.read() for client in clients) == list(range(1, 41))
    assert other.ask("MGET", *(f"own{number}" for number in range(40))) == [b"1", b"2"] * 20
    assert attempts(other) < len(clients), "scripts that wait together share their attempts"


def test_scripts_that_wait_for_a_key_hold_up_no_script_of_other_shards(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)
    runner, client = lock_a(cluster, node), cluster.connect()
    for _ in range(40):
        cluster.connect().send("EVAL_RO", "return redis.call('mget', KEYS[1], KEYS[2])", 2, "a", "b")
    cluster.until("they wait", lambda: attempts(client) > 64)
    assert client.ask("EVAL", "return redis.call('mset', KEYS[1], 1, KEYS[2], 1)", 2, "c", "d") == Status("OK")
    assert is_error(kill_until_reply(node, runner), KILLED)


def test_one_busy_script_does_not_restart_its_pipeline_for_each_other_script(cluster):
    cluster.start(1, FOUR_SHARDS)
    client = cluster.connect()
    busy = ["EVAL", "for i = 1, 101 do redis.call('incr', KEYS[1]) end", 1, "c"]
    spanning = ["EVAL", "redis.call('incr', KEYS[1]) return redis.call('incr', ARGV[1])", 1, "a", "b"]
    assert client.pipeline([["MGET", "a", "b"], busy, *[spanning] * 40])[2:] == list(range(1, 41))
    assert attempts(client) < 20


@pytest.mark.full
@pytest.mark.parametrize("keys", ["ad", "ab"])
def test_a_script_that_writes_much_has_more_time(cluster, keys):
    """BullMQ's `drain` and Laravel's `pop` move a whole queue in one script. Rolled back, they would fail in each further try."""
    cluster.start(1, TWO_SHARDS)
    script = f"""local began = os.clock()
        for i = 1, 20000 do redis.call('incr', KEYS[1 + i % 2]) end
        while os.clock() < began + {LIMIT_S + 1} do end
        return redis.call('mget', KEYS[1], KEYS[2])"""
    assert cluster.connect().ask("EVAL", script, 2, *keys) == [b"10000", b"10000"]


@pytest.mark.full
def test_an_endless_script_is_stopped_at_its_limit(cluster):
    cluster.start(3)
    client, began = cluster.connect(), time.monotonic()
    assert client.ask("EVAL", ENDLESS, 1, "a").text.startswith("ERR the script ran for longer than its limit of 30 s")
    assert time.monotonic() - began >= LIMIT_S
    assert client.ask("INCR", "a") == 1
