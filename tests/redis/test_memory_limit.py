"""`maxmemory` limits the whole keyspace, wherever its shards are led."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from maxmemory import OK, OOM, await_limit, info
from nodes import PatientConnection
from wire import Error

LIMIT = 2 << 20
JOB = "x" * 5_000
JOBS = LIMIT // len(JOB)
OTHER_POLICIES = ["allkeys-lfu", "allkeys-random", "volatile-ttl"]
# The slots of a, b, c and d are 15495, 3300, 7365 and 11298: one in each quarter.
PUSHES = {
    "d": [("MULTI",), ("RPUSH", "d", JOB), ("INCR", "{b}jobs"), ("EXEC",)],
    "a": [("RPUSH", "a", JOB)],
    "b": [("MULTI",), ("RPUSH", "b", JOB), ("EXEC",)],
    "c": [("EVAL", "return redis.call('RPUSH', KEYS[1], ARGV[1])", 1, "c", JOB)],
}


def start(cluster, policy, shards=8, nodes=3):
    cluster.start(nodes, environment=lambda _: {"QUORATE_REDIS_SHARDS": str(shards), "QUORATE_EVENT_LOOPS": "2"})
    client = connect(cluster, cluster.nodes[0])
    assert client.ask("CONFIG", "SET", "maxmemory", LIMIT, "maxmemory-policy", policy) == OK
    return client


def connect(cluster, node):
    return cluster.cleanup.enter_context(closing(PatientConnection(node.redis_port)))


def errors(client, commands):
    return [reply for reply in client.ask_all(commands) if isinstance(reply, Error)]


def sets(prefix, part, *options):
    """Writes for a part of the limit."""
    return [("SET", f"{prefix}{number}", JOB, *options) for number in range(int(JOBS * part))]


@pytest.mark.full
def test_one_queue_after_another_takes_the_whole_limit(cluster):
    client = start(cluster, "noeviction")
    for queue, push in PUSHES.items():
        assert not errors(client, push * int(JOBS * 0.95))
        refused = errors(client, push * (JOBS // 10))
        assert refused and all("OOM" in error.text for error in refused)
        assert LIMIT < info(client)["used_memory"] < 1.05 * LIMIT
        for other in PUSHES:
            cluster.until("the other shards refuse too", lambda tag=other: client.ask("SET", f"{{{tag}}}", 1) == OOM)
        assert client.ask("DEL", queue) == 1


@pytest.mark.parametrize("policy", ["allkeys-lru", *(pytest.param(it, marks=pytest.mark.full) for it in OTHER_POLICIES)])
def test_an_idle_shard_evicts_for_the_others_and_only_at_the_limit(cluster, policy):
    client = start(cluster, policy)
    assert not errors(client, sets("{a}", 0.98, "EX", 3600))
    assert info(client)["evicted_keys"] == 0
    newer = sets("{b}", 0.25, "EX", 36_000)
    assert not errors(client, newer)
    assert await_limit(cluster.nodes, LIMIT)["used_memory"] > 0.9 * LIMIT
    assert client.ask("EXISTS", *(words[1] for words in newer)) > len(newer) / 2


def test_writers_on_all_nodes_stay_near_the_limit_beside_a_queue_that_may_not_be_evicted(cluster):
    client = start(cluster, "volatile-lru")
    assert not errors(client, PUSHES["a"] * (JOBS * 3 // 4))

    def write(node):
        writer = connect(cluster, node)
        for turn in range(5):
            assert not errors(writer, sets(f"{node.name}:{turn}:", 0.1, "EX", 3600))
            assert info(writer)["used_memory"] < 1.2 * LIMIT

    with ThreadPoolExecutor() as pool:
        list(pool.map(write, cluster.nodes))
    assert not errors(client, PUSHES["a"] * (JOBS // 8))
    assert await_limit(cluster.nodes, LIMIT)["used_memory"] > 0.9 * LIMIT


def test_a_split_and_a_restart_evict_nothing(cluster):
    client = start(cluster, "allkeys-lru", shards=2, nodes=1)
    (node,) = cluster.nodes
    assert not errors(client, sets("{a}", 0.7))
    assert node.command("shards", "split", str(node.shards()[1]["id"])) is not None
    assert not errors(client, sets("{d}", 0.1))
    cluster.until("the shard is split", lambda: len(node.shards()) == 3)
    node.kill()
    node.start()
    cluster.await_ready(node)
    client = connect(cluster, node)
    assert not errors(client, sets("{a}more", 0.15))
    assert info(client)["evicted_keys"] == 0


def test_shards_that_are_down_hold_up_no_other(cluster):
    client = start(cluster, "noeviction", shards=4)
    first = cluster.nodes[0]
    cluster.until("one replica is asked for", lambda: first.command("shards", "placement", "--replicas", "1") is not None)
    cluster.until("each shard has one replica", lambda: [len(it["members"]) for it in first.shards() if not it["is_moving"]] == [1] * 4)
    by_id = {node.member_id(): node for node in cluster.nodes}
    homes = {tag: by_id[shard["members"][0]] for tag, shard in zip("bcda", first.shards(), strict=True)}
    tag = next(tag for tag, node in homes.items() if node is not homes["a"])
    client = connect(cluster, homes[tag])
    assert not errors(client, sets("{a}", 0.5))
    assert not errors(client, sets(f"{{{tag}}}before", 0.1))
    homes["a"].kill()
    replies = client.ask_all(sets(f"{{{tag}}}", 0.6))
    assert 0.35 * JOBS < replies.count(OK) < 0.45 * JOBS and replies[-1] == OOM


def test_a_client_with_noloop_meets_the_limit_as_any_other(cluster):
    client = start(cluster, "noeviction", nodes=1)
    assert client.ask("CLIENT", "TRACKING", "ON", "NOLOOP") == OK
    assert client.ask("MSET", *(word for words in sets("key", 0.8) for word in words[1:])) == OK
    refused = errors(client, sets("{a}", 0.5))
    assert refused and all(error == OOM for error in refused)
    assert client.ask("SET", "{a}", 1) == OOM


@pytest.mark.parametrize("shards", [1, 4])
def test_a_script_that_frees_memory_can_be_loaded_at_the_limit(cluster, shards):
    client = start(cluster, "noeviction", shards=shards, nodes=1)
    assert client.ask("MSET", "{b}lock", "mine", *(word for words in sets("{b}", 0.8) for word in words[1:])) == OK
    assert client.ask("CONFIG", "SET", "maxmemory", LIMIT // 2) == OK
    cluster.until("the shard of the registry refuses writes", lambda: client.ask("SET", "{b}", 1) == OOM)
    digest = client.ask("SCRIPT", "LOAD", "return redis.call('DEL', KEYS[1])")
    assert isinstance(digest, bytes), digest
    assert client.ask("EVALSHA", digest, 1, "{b}lock") == 1
    assert client.ask("EVAL", "return redis.call('SMOVE', KEYS[1], KEYS[2], 'job')", 2, "{b}waiting", "{b}taken") == 0
    assert client.ask("FUNCTION", "LOAD", "#!lua name=one\nredis.register_function('one', function() return 1 end)") == b"one"
    assert client.ask("FUNCTION", "DELETE", "one") == OK
    assert client.ask("SET", "{b}", 1) == OOM


@pytest.mark.parametrize("shards", [1, 4])
def test_a_script_with_allow_oom_writes_beyond_the_limit(cluster, shards):
    client = start(cluster, "noeviction", shards=shards, nodes=1)
    write = "for _, key in ipairs(KEYS) do redis.call('INCR', key) end return 1"
    function = f"redis.register_function{{function_name='write', flags={{'allow-oom'}}, callback=function(KEYS) {write} end}}"
    assert client.ask("FUNCTION", "LOAD", f"#!lua name=one\n{function}") == b"one"
    assert not errors(client, sets("{b}", 0.8))
    assert client.ask("CONFIG", "SET", "maxmemory", LIMIT // 2) == OK
    cluster.until("all shards refuse writes", lambda: all(client.ask("SET", f"{{{tag}}}", 1) == OOM for tag in "ab"))
    # A slow script and a long one leave the shard's round for a transaction.
    for before in "", "local began = os.clock() while os.clock() - began < 0.3 do end", "for _ = 1, 200 do redis.call('GET', 'b') end":
        for keys in ["b"], ["a", "b"]:
            assert client.ask("EVAL", f"#!lua flags=allow-oom\n{before} {write}", len(keys), *keys) == 1
            assert "OOM" in str(client.ask("EVAL", f"#!lua\n{before} {write}", len(keys), *keys))
    assert client.ask("FCALL", "write", 1, "b") == client.ask("FCALL", "write", 2, "a", "b") == 1
    assert client.ask("MGET", "a", "b") == [b"4", b"8"]


LARGE = LIMIT // 40
EXPANDING = {
    "SETRANGE": lambda key, _: ("SETRANGE", key, 15_000, "x"),
    "COPY": lambda key, tag: ("COPY", f"{tag}text", key),
    "COPY from one shard": lambda key, _: ("COPY", "{a}text", key),
    "SUNIONSTORE": lambda key, tag: ("SUNIONSTORE", key, f"{tag}set"),
    "EVAL": lambda key, _: ("EVAL", f"return redis.call('SET', KEYS[1], ('x'):rep({LARGE}))", 1, key),
}


@pytest.mark.parametrize(("shards", "tags"), [(1, "a"), (4, "a"), (4, "abcd")])
def test_a_pipeline_stops_near_the_limit_whatever_its_commands_add(cluster, shards, tags):
    client = start(cluster, "noeviction", shards, nodes=1)
    cluster.await_level()
    tags = [f"{{{it}}}" for it in tags]
    for tag in tags:
        assert not errors(client, [("SET", f"{tag}text", "x" * LARGE), ("SADD", f"{tag}set", *(f"{it:500}" for it in range(80)))])
    used = {}
    for name, command in EXPANDING.items():
        if name == "EVAL" and len(tags) > 1:
            continue
        keys = [(f"{tags[number % len(tags)]}{number}", tags[number % len(tags)]) for number in range(300)]
        assert set(errors(client, [command(*it) for it in keys])) <= {OOM} or name == "EVAL"
        used[name] = info(client)["used_memory"] / LIMIT
        assert client.ask("DEL", *(key for key, _ in keys)) > 0
        cluster.until("there is room", lambda: all(client.ask("SET", tag, 1) == OK for tag in tags))
    assert all(1 < it < 1.2 for it in used.values()), used
