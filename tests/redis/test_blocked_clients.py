"""A blocked client is served by the write that feeds it, in its turn, wherever its keys are."""

from __future__ import annotations

import re
import shlex
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

import pytest
from clusters import FOUR_SHARDS, NO_ELECTIONS
from nodes import ask
from scripts import has_reply, kill_until_reply

# Of four shards, each has one of a, b, c and d. The key f is beside b.
PUSH_TWICE = "redis.call('lpush', ARGV[1], 'x') return redis.call('lpush', ARGV[1], 'y')"
# What a client waits with, what another sends, the last reply to that, and what the first gets.
FEEDS = [
    ("BLPOP b 0", "RPUSH b x;LPOP b", None, "b x"),
    ("BLPOP b 0", "LPUSH b x;LPUSH b y", 1, "b x"),
    ("BLPOP b 0", "RPUSH b x;RPUSH b y", 1, "b x"),
    ("BLPOP b 0", "MULTI;LPUSH b x;LPUSH b y;EXEC;LPOP b", b"x", "b y"),
    ("BLPOP b 0", "MULTI;LPUSH b x;INCR a;LPUSH b y;EXEC;LPOP b", b"x", "b y"),
    ("BLPOP b 0", f'EVAL "{PUSH_TWICE}" 1 f b;LPOP b', b"x", "b y"),
    ("BLPOP b 0", f'EVAL "{PUSH_TWICE}" 1 a b;LPOP b', b"x", "b y"),
    ("BLPOP b 0", "RPUSH b x;INCR a;INCR c;INCR d;LPOP b", None, "b x"),
    ("BLPOP b 0", "RPUSH b x;INCR a;RPUSH b y;INCR c;RPUSH b z", 2, "b x"),
    ("BLPOP b 0", "MULTI;RPUSH b x;INCR a;RPUSH b y;EXEC", [1, 1, 2], "b x"),
    ("BLPOP b 0", "RPUSH a x;RENAME a b;DEL b", 0, "b x"),
    ("BLPOP b 0", "SELECT 2;RPUSH b x;MOVE b 1;SELECT 1;DEL b", 0, "b x"),
    ("BLPOP b 0", "SELECT 2;RPUSH b x;SWAPDB 1 2;SELECT 1;DEL b", 0, "b x"),
    ("BLPOP b 0", "HELLO 3;CLIENT TRACKING ON NOLOOP;RPUSH b x;DEL b", 0, "b x"),
    ("BRPOP a b c d 0", "LPUSH d x;LLEN d", 0, "d x"),
    ("BRPOP a b c d 0", "MULTI;LPUSH b y;LPUSH a x;EXEC;LLEN b", 1, "a x"),
    ("BLMPOP 0 2 a b LEFT COUNT 5", "RPUSH b x y;RPUSH b z", 1, "b x y"),
    ("BZPOPMIN a b 0", "ZADD b 2 x;ZADD b 1 y", 1, "b x 2"),
    ("BLMOVE b f LEFT LEFT 0", "RPUSH b x;LPOP f", b"x", "x"),
    ("BRPOPLPUSH b a 0", "RPUSH b x;LPOP a", b"x", "x"),
    ("BRPOPLPUSH b a 0", "MULTI;RPUSH b x;INCR c;EXEC;LPOP a", b"x", "x"),
    ("XREAD BLOCK 0 STREAMS a b $ $", "XADD b 1-1 f v;DEL b", 1, "b 1-1 f v"),
]
# The same, where a second write races with the waiter.
RACES = [
    ("BLPOP b 0", "MULTI;RPUSH b x;EXPIRE b 100;EXEC;RPUSH b y;TTL b", -1, "b x"),
    ("BLPOP b 0", "RPUSH b x;XADD b 1-1 f v", b"1-1", "b x"),
    ("BZPOPMIN b 0", "ZADD b 1 x;XADD b 1-1 f v", b"1-1", "b x 1"),
    ("BLPOP b b 0", "RPUSH b x y;RPUSH b z", 2, "b x"),
    ("BRPOP a b 0", "MULTI;LPUSH a x;INCR c;EXEC;LPUSH b y;LLEN a", 0, "a x"),
    ("BRPOP a b 0", "LPUSH b y;LPUSH a x;LLEN a", 1, "b y"),
    ("BRPOP b f 0", "SELECT 2;LPUSH b x;LPUSH f y;SWAPDB 1 2;LLEN b", 0, "b x"),
    ("BRPOP f b 0", "SELECT 2;LPUSH b x;LPUSH f y;SWAPDB 1 2;LLEN b", 0, "f y"),
]


def blocked(node):
    return int(re.findall(rb"blocked_clients:(\d+)", ask(node, "INFO", "clients"))[0])


def block(cluster, node, command, database=0):
    client, before = cluster.connect(node), blocked(node)
    client.ask("SELECT", database)
    client.send(*command.split())
    cluster.until(f"{command} blocks", lambda: blocked(node) > before)
    return client


def text(reply):
    return " ".join(map(text, reply)) if isinstance(reply, list) else reply.decode()


@pytest.mark.parametrize("shards", ["1", "4"])
def test_a_waiter_is_served_before_the_next_command(cluster, shards):
    (node,) = cluster.start(1, ["--redis", "--redis-shards", shards])
    for wait, feed, last_reply, served in FEEDS + RACES * 5:
        ask(node, "FLUSHALL")
        waiter = block(cluster, node, wait, database=1)
        commands = [shlex.split(command) for command in f"SELECT 1;{feed}".split(";")]
        assert cluster.connect().pipeline(commands)[-1] == last_reply, (wait, feed)
        assert text(waiter.read()) == served, (wait, feed)


def test_a_chain_of_moves_ends_before_the_next_command(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)
    for chain in "abcd", "bfac", "abfc", "abca":
        for source, destination in pairwise(chain):
            block(cluster, node, f"BRPOPLPUSH {source} {destination} 0")
        assert cluster.connect().pipeline([["RPUSH", chain[0], "x"], ["LPOP", chain[-1]]]) == [1, b"x"], chain
        cluster.until("all have their replies", lambda: blocked(node) == 0)


def test_waiters_of_all_nodes_are_served_in_their_order(cluster):
    nodes = cluster.start(3, [*FOUR_SHARDS, *NO_ELECTIONS])
    # A new leader serves the waiters that have found it first.
    cluster.settle_leaders()
    waits = ["BLPOP b 0", "BLPOP a b c d 0", "BLMOVE b f LEFT LEFT 0", "BLMOVE b {a}done LEFT LEFT 0"] * 3
    waiters = [block(cluster, nodes[place % 3], wait) for place, wait in enumerate(waits)]
    ask(nodes[0], "RPUSH", "b", *range(len(waits)))
    assert [int(text(waiter.read()).split()[-1]) for waiter in waiters] == list(range(len(waits)))


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "frozen"])
def test_a_waiter_that_is_gone_takes_nothing(cluster, how):
    cluster.start(3, ("--redis", "--redis-shards", "1"))
    leader_port = ask(cluster.nodes[0], "CLUSTER", "SLOTS")[0][2][1]
    stays, _, dies = sorted(cluster.nodes, key=lambda node: abs(node.redis_port - leader_port))
    assert ask(stays, "BLPOP", "b", "0.05") is None
    for _ in range(5):
        block(cluster, dies, "BLPOP b 0")
    leaves, last = (block(cluster, stays, "BLPOP b 0") for _ in range(2))
    leaves.close()
    cluster.until("the client has left", lambda: blocked(stays) == 1)
    dies.process.send_signal(how)
    ask(stays, "RPUSH", "b", "x", "y")
    assert last.read() == [b"b", b"x"]
    assert ask(stays, "LRANGE", "b", 0, -1) == [b"y"]


def test_moves_in_a_circle_and_transactions_do_not_deadlock(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)
    ask(node, "RPUSH", "a", "x", "y")

    def move(client, source, destination):
        for _ in range(30):
            assert client.ask("BLMOVE", source, destination, "LEFT", "RIGHT", 0) in (b"x", b"y")

    with ThreadPoolExecutor(6) as pool:
        movers = [pool.submit(move, cluster.connect(), *keys) for keys in ["ab", "bf", "fa"] * 2]
        client, audit = cluster.connect(), [["MULTI"], ["DEL", "c"], *(["LLEN", key] for key in "abf"), ["EXEC"]]
        while not all(mover.done() for mover in movers):
            assert sum(client.pipeline(audit)[-1]) == 2
        for mover in movers:
            mover.result()


def lock(cluster, node, key):
    """Starts a script that has a key until it is killed."""
    runner, before = cluster.connect(node), node.cpu_s()
    runner.send("EVAL", "redis.call('del', KEYS[1]) while true do end", 1, key)
    cluster.until("the script has run for a second", lambda: node.cpu_s() > before + 1)
    return runner


@pytest.mark.parametrize("destination", ["f", "a"], ids=["one shard", "two shards"])
def test_a_move_to_a_locked_key_lets_others_pass_and_times_out(cluster, destination):
    (node,) = cluster.start(1, FOUR_SHARDS)
    mover = block(cluster, node, f"BLMOVE b {destination} LEFT LEFT 8")
    second = block(cluster, node, "BLPOP b 0")
    runner = lock(cluster, node, destination)
    ask(node, "RPUSH", "b", "x", "y")
    assert second.read() == [b"b", b"x"]
    assert ask(node, "LLEN", "b") == 1
    cluster.until("the move times out", lambda: has_reply(mover))
    assert mover.read() is None
    assert not has_reply(runner)
    kill_until_reply(node, runner)
    assert ask(node, "LRANGE", "b", 0, -1) == [b"y"]


@pytest.mark.parametrize("locked", ["f", "a"], ids=["one shard", "two shards"])
def test_an_attempt_behind_a_lock_takes_only_for_a_client_that_stays(cluster, locked):
    (node,) = cluster.start(1, FOUR_SHARDS)
    ask(node, "RPUSH", "b", "x", "y")
    runner, leaves, stays = lock(cluster, node, locked), cluster.connect(), cluster.connect()
    leaves.ask("CLIENT", "SETNAME", "leaves")
    leaves.send("BLPOP", locked, "b", 0)
    leaves.close()
    cluster.until("the client has left", lambda: b"name=leaves" not in ask(node, "CLIENT", "LIST"))
    stays.send("BLPOP", locked, "b", "0.01")
    before = node.cpu_s()
    cluster.until("the attempt has outlasted its timeout", lambda: node.cpu_s() > before + 0.5)
    assert not has_reply(runner)
    kill_until_reply(node, runner)
    assert stays.read() == [b"b", b"x"]
    assert ask(node, "LRANGE", "b", 0, -1) == [b"y"]


def test_a_push_after_an_empty_pop_across_shards_needs_only_its_own_key(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)
    first, _ = (block(cluster, node, "BRPOP b a 0") for _ in range(2))
    runner = lock(cluster, node, "a")
    ask(node, "LPUSH", "b", "x")
    assert first.read() == [b"b", b"x"]
    assert not has_reply(runner)
    kill_until_reply(node, runner)


def test_a_count_of_keys_follows_the_waiters_of_an_earlier_push(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)

    def count():
        waiter = block(cluster, node, "BLPOP b 0")
        began = time.monotonic()
        _, keys = cluster.connect().pipeline([["RPUSH", "b", "x"], ["DBSIZE"]])
        has_waited = time.monotonic() - began >= 0.4
        waiter.read()
        return 0 if has_waited else keys

    # A count waits for five ticks at most, and then rightly includes the key of a waiter that stalls.
    assert sum(count() for _ in range(20)) <= 2
