"""A script moves as much data as `--memory` holds, and is refused without harm beyond that.

For a trial, `DUE_JOBS` sets the number of jobs of 1 MB that Laravel finds due.
"""

import os
import subprocess
from pathlib import Path

import pytest
from clusters import FOUR_SHARDS
from libraries import install_laravel
from test_entry_bounds import peak_mib
from wire import Connection, Error, Status

DUE_JOBS = int(os.environ.get("DUE_JOBS", "1000"))
JOB_BYTES = 1_000_000
WITHIN_S = 500
# The commands with which Laravel's queue makes its delayed jobs ready.
MOVE_DUE_JOBS = """local due = redis.call('zrangebyscore', KEYS[1], '-inf', ARGV[1])
    if #due > 0 then redis.call('zremrangebyrank', KEYS[1], 0, #due - 1) end
    for first = 1, #due, 100 do redis.call('rpush', KEYS[2], unpack(due, first, math.min(first + 99, #due))) end
    return due"""
# With four shards, a and b are in different ones.
SAME_SHARD, TWO_SHARDS = ("a", "{a}ready"), ("a", "b")
MEMORY = "ERR the script passed a limit: the script would get, write or return more than an eighth of --memory"


def start(cluster, count, memory_mib, arguments=FOUR_SHARDS):
    nodes = cluster.start(count, arguments, lambda _: {"QUORATE_MEMORY": f"{memory_mib}MiB"})
    cluster.settle_leaders()
    for node in nodes:
        # No verdict may depend on the host's speed.
        assert cluster.connect(node).ask("CONFIG", "SET", "lua-time-limit", WITHIN_S * 1000) == Status("OK")
    return nodes


def connect(cluster, node):
    client = Connection(node.redis_port, WITHIN_S)
    cluster.cleanup.callback(client.close)
    return client


def job(number, size):
    return (b"%08d" % number).ljust(size, b".")


def delay(client, count, size):
    together = max(1, JOB_BYTES // size)
    for first in range(0, count, together):
        numbers = range(first, min(first + together, count))
        assert client.ask("ZADD", "a", *(word for it in numbers for word in (it, job(it, size)))) == len(numbers)


def move(client, keys, due, size):
    moved = client.ask("EVAL", MOVE_DUE_JOBS, 2, *keys, due - 1)
    assert not isinstance(moved, Error), moved
    assert [it == job(number, size) for number, it in enumerate(moved)] == [True] * due
    assert client.ask("LLEN", keys[1]) == due
    for number in (0, 99, 100, due // 2, due - 1):
        assert client.ask("LINDEX", keys[1], number) == job(number, size)


def elections(nodes):
    return [(node.metric("quorate_raft_term"), node.metric("quorate_shard_elections_total")) for node in nodes]


def follower_of(cluster, key):
    """A node that does not lead the key's shard, unless there is only one."""
    slot = cluster.connect().ask("CLUSTER", "KEYSLOT", key)
    (leader,) = (it["leader"] for it in cluster.nodes[0].shards() if it["first_slot"] <= slot <= it["last_slot"])
    return next((node for node in cluster.nodes if node.member_id() != leader), cluster.nodes[0])


def test_a_read_beyond_the_memory_is_refused_with_the_name_of_the_flag(cluster):
    (node,) = start(cluster, 1, 512)
    client = connect(cluster, node)
    assert client.ask("SETBIT", "a", 8 * (150 << 20), 1) == 0
    for keys in (SAME_SHARD, TWO_SHARDS):
        script = "redis.call('incr', KEYS[2]) return #redis.call('get', KEYS[1])"
        assert client.ask("EVAL", script, 2, *keys).text.startswith(MEMORY)
    assert client.ask("DBSIZE") == 1


def test_a_script_gets_and_returns_more_than_a_reply_of_a_command_holds(cluster):
    (node,) = start(cluster, 1, 2048)
    client, text = connect(cluster, node), b"x" * (8 << 20)
    client.ask("SET", "a", text)
    for keys in (SAME_SHARD, TWO_SHARDS):
        script = "redis.call('incr', KEYS[2]) return redis.call('mget', unpack(ARGV))"
        assert client.ask("EVAL", script, 2, *keys, *["a"] * 20) == [text] * 20
    script = "local all = {} for n = 1, 20 do all[n] = redis.call('get', KEYS[1]) .. n end return all"
    assert client.ask("EVAL", script, 1, "a") == [text + b"%d" % number for number in range(1, 21)]


def test_a_divided_command_has_the_reply_and_the_effect_of_the_whole(cluster):
    (node,) = start(cluster, 1, 2048)
    client = connect(cluster, node)
    client.pipeline([("SET", "text", "x" * (3 << 20)), ("SELECT", 1), ("SET", "b", "a string")])
    script = """redis.call('select', 0)
        local text, words, pairs = redis.call('mget', 'text', 'text', 'text', 'text', 'text', 'text')[1], {}, {}
        redis.call('select', 1)
        for n = 1, 6 do words[n] = (n % 5) .. text; pairs[2 * n - 1] = n % 5; pairs[2 * n] = words[n] end
        return {redis.call('lpush', 'a', unpack(words)), redis.call('lindex', 'a', 1):sub(1, 2), redis.call('lpushx', 'none', unpack(words)),
            redis.call('hset', 'hash', unpack(pairs)), redis.pcall('sadd', 'b', unpack(words)).err:sub(1, 9)}"""
    assert client.ask("EVAL", script, 2, "a", "b") == [6, b"0x", 0, 5, b"WRONGTYPE"]


def test_a_removal_in_steps_leaves_the_jobs_that_are_not_due(cluster):
    (node,) = start(cluster, 1, 2048)
    client, size = connect(cluster, node), 30_000
    delay(client, 640, size)
    move(client, TWO_SHARDS, 630, size)
    assert client.ask("ZRANGE", "a", 0, -1) == [job(number, size) for number in range(630, 640)]


@pytest.mark.full
@pytest.mark.parametrize("count, size", [(300, JOB_BYTES), (10_000, 30_000), (110, 3_000_000)])
@pytest.mark.parametrize("keys", [SAME_SHARD, TWO_SHARDS], ids=["one-shard", "two-shards"])
def test_the_due_jobs_of_a_queue_move_through_a_node_that_does_not_lead_it(cluster, keys, count, size):
    # The removal of a job of at most 32 KiB writes several times its size.
    nodes = start(cluster, 3, 3072 if size >= JOB_BYTES else 12_288)
    client = connect(cluster, follower_of(cluster, "a"))
    delay(client, count, size)
    before = elections(nodes)
    move(client, keys, count - 1, size)
    assert client.ask("ZRANGE", "a", 0, -1) == [job(count - 1, size)]
    assert elections(nodes) == before


@pytest.mark.full
@pytest.mark.parametrize("keys", [SAME_SHARD, TWO_SHARDS], ids=["one-shard", "two-shards"])
def test_more_due_jobs_than_the_memory_holds_are_refused_to_all_workers(cluster, keys):
    nodes = start(cluster, 3, 512)
    delay(connect(cluster, nodes[0]), 150, JOB_BYTES)
    before, workers = elections(nodes), [connect(cluster, node) for node in nodes]
    for worker in workers:
        assert worker.ask("EVAL", MOVE_DUE_JOBS, 2, *keys, "+inf").text.startswith(MEMORY)
    assert workers[0].pipeline([("ZCARD", "a"), ("LLEN", keys[1])]) == [150, 0]
    assert elections(nodes) == before
    assert max(map(peak_mib, nodes)) < 512 * 5 // 4


@pytest.mark.full
@pytest.mark.parametrize("count, shards", [(1, 1), (1, 4), *(pytest.param(3, it, marks=pytest.mark.alone) for it in (1, 4))])
def test_laravel_pops_a_job_while_a_gigabyte_is_due(cluster, count, shards):
    install_laravel()
    memory_mib = 8 * DUE_JOBS
    nodes = start(cluster, count, memory_mib, ("--redis", "--redis-shards", str(shards)))
    node = follower_of(cluster, "queues:default:delayed")
    before, program = elections(nodes), Path(__file__).parent / "applications" / "laravel_backlog.php"
    words = ["php", "-d", "memory_limit=-1", str(program), str(node.redis_port), str(DUE_JOBS), str(JOB_BYTES)]
    output = subprocess.run(words, capture_output=True, text=True, timeout=WITHIN_S, check=False)
    print(f"{output.stderr}The peaks are {[peak_mib(it) for it in nodes]} MiB, with a budget of {memory_mib} MiB.")
    assert output.stdout == f"popped a job; ready {DUE_JOBS - 1}, notified {DUE_JOBS - 1}, reserved 1, delayed 1\n"
    assert elections(nodes) == before
    assert max(map(peak_mib, nodes)) < memory_mib * 5 // 4
