"""Idle times and figures of memory without `maxmemory`, and the deadlines that a killed `follow` leaves."""

import subprocess
import time
from contextlib import closing

import pytest
from clusters import FOUR_SHARDS
from eventual_keys import declare
from wire import Connection, Status

FAR_MS = 4_000_000_000_000
SLOW = "local began = os.clock() while os.clock() < began + 0.2 do end"


def test_idle_times_and_memory_are_told_without_a_limit(cluster):
    cluster.start(1)
    client = cluster.connect()
    client.ask("MSET", "idle", 1, "used", 1)
    cluster.until("a key is idle", lambda: client.ask("OBJECT", "IDLETIME", "idle") >= 1)
    client.ask("GET", "used")
    assert client.ask("OBJECT", "IDLETIME", "used") < client.ask("OBJECT", "IDLETIME", "idle")
    memory = client.ask("INFO", "memory")
    assert b"total_system_memory:" in memory and b"mem_fragmentation_ratio:1.00" in memory
    fields = dict(line.split(":") for line in memory.decode().splitlines() if ":" in line)
    assert fields["used_memory_peak_perc"] == f"{100 * int(fields['used_memory']) / int(fields['used_memory_peak']):.2f}%"


def test_the_first_idle_times_of_a_large_shard_are_right(cluster):
    cluster.start(1)
    client, old = cluster.connect(), [f"old:{number}" for number in range(100)]
    client.ask("MSET", *(word for key in old for word in (key, 1)))
    written = time.monotonic()
    cluster.until("the keys are old", lambda: time.monotonic() > written + 3)
    for first in range(0, 50_000, 1000):
        client.ask("MSET", *(word for number in range(first, first + 1000) for word in (number, 1)))
    # The leader's clock may lag by a tick.
    least = int(time.monotonic() - written - 1)
    idle = client.pipeline([("OBJECT", "IDLETIME", key) for key in old])
    assert min(idle) >= least, (least, idle)


@pytest.mark.parametrize("work", ["", SLOW, "redis.call('set', '{b}other', 1)"], ids=["round", "slow", "across-shards"])
def test_scripts_and_transactions_see_idle_times_and_scripts_use_their_keys(cluster, work):
    cluster.start(1, FOUR_SHARDS)
    client, keys = cluster.connect(), ["{a}declared", "{a}read", "{a}asked"]
    client.ask("MSET", *(word for key in keys for word in (key, 1)))
    cluster.until("the keys are idle", lambda: client.ask("OBJECT", "IDLETIME", keys[0]) >= 2)
    asks = f"{work} return {{redis.call('object', 'idletime', KEYS[1]), redis.call('object', 'idletime', '{{a}}none')}}"
    idle, missing = client.ask("EVAL", asks, 1, keys[0])
    assert idle >= 2 and missing is None
    client.ask("EVAL", f"{work} redis.call('get', ARGV[1]) redis.call('object', 'idletime', ARGV[2])", 1, *keys)
    client.ask("EVAL", f"{work} redis.call('get', ARGV[1])", 1, *keys)
    *_, (_, declared, read, asked) = client.pipeline([("MULTI",), ("SET", "b", 1), *(("OBJECT", "IDLETIME", it) for it in keys), ("EXEC",)])
    assert read < min(declared, asked)
    assert client.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu") == Status("OK")
    assert client.ask("EVAL", f"{work} return redis.call('object', 'freq', KEYS[1])", 1, keys[1]) > 0


@pytest.mark.full
def test_keys_expire_again_after_follow_is_killed(cluster):
    (node,), port = cluster.start(1), cluster.start_valkey()
    client, target = cluster.connect(), ("--to", f"127.0.0.1:{node.redis_port}")
    with closing(Connection(port)) as source:
        source.pipeline([("CONFIG", "SET", "repl-diskless-sync-delay", 0), ("SET", "a", 1, "PXAT", FAR_MS)])
    follower = cluster.cleanup.enter_context(subprocess.Popen([cluster.binary, "redis", "follow", f"127.0.0.1:{port}", *target]))
    cluster.cleanup.callback(follower.kill)
    cluster.until("the deadline is held", lambda: client.ask("PEXPIRETIME", "a") == FAR_MS + 2**46)
    client.ask("SET", "other", 1, "PXAT", FAR_MS + 2**46)
    follower.kill()
    cluster.until("the guard has released it", lambda: client.ask("PEXPIRETIME", "a") == FAR_MS)
    assert client.ask("PEXPIRETIME", "other") > FAR_MS
    declare(cluster, "cart:", 1, 1, 1)
    assert client.ask("HSET", "cart:a", "tea", 1) == 1
    subprocess.run([cluster.binary, "redis", "release-deadlines", *target], check=True)
    assert client.ask("PEXPIRETIME", "other") == FAR_MS
