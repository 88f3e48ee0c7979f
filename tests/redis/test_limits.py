"""A command is bounded by its memory and its reply. An error names its limit, also in a script and across shards."""

from contextlib import closing

import pytest
from clusters import FOUR_SHARDS, NO_ELECTIONS
from nodes import WITHIN_S
from wire import Connection, Error, Status

OK = Status("OK")
MIB = 1 << 20
MANY = 2_000_000
# As Dramatiq does after the death of a worker.
REQUEUE = """
local found = redis.call('KEYS', ARGV[1])
for _, key in ipairs(found) do redis.call('RPUSH', KEYS[1], redis.call('GET', key)) redis.call('DEL', key) end
return #found
"""


def transact(client, *commands):
    return client.pipeline([("MULTI",), *commands, ("EXEC",)])[-1]


def fill(client, command, words_of):
    for first in range(0, MANY, 5000):
        reply = client.ask(*command, *(word for number in range(first, first + 5000) for word in words_of(number)))
        assert not isinstance(reply, Error), reply


def test_each_error_names_its_limit_wherever_the_command_runs(cluster):
    cluster.start(1, FOUR_SHARDS)
    client = cluster.connect()
    client.pipeline([("SADD", "{a}set", ""), ("SET", "{a}text", bytes(8 * MIB))])
    # The keys a and b are in different shards. A slow script leaves the event loop.
    scripts = ["", "redis.call('INCR', 'b')", "for _ = 1, 40000 do redis.call('EXISTS', 'a') end"]
    for limit, limit_in_script, words in [
        ("144 MiB", "--memory", ("SRANDMEMBER", "{a}set", -100_000_000)),
        ("256 MiB of strings", "256 MiB of strings", ("BITOP", "OR", "{a}to", *["{a}text"] * 33)),
    ]:
        replies = [client.ask(*words), transact(client, ("INCR", "a"), words), transact(client, ("INCR", "b"), words)]
        assert [reply for reply in replies if limit not in reply.text] == []
        for before in scripts:
            call = ("EVAL", f"redis.call('INCR', 'a') {before} redis.pcall(unpack(ARGV))", 1, "a", *words)
            assert limit_in_script in client.ask(*call).text and limit_in_script in transact(client, call).text
    for limit, script in [
        ("96 MiB", "local text = string.rep('x', 2^24) while true do text = text .. text end"),
        ("16 MiB", "redis.call('SET', 'a', string.rep('x', 2^24) .. 'x')"),
        ("16 MiB", "local text = string.rep('x', 2^24) return {text, text}"),
    ]:
        call = ("EVAL", f"redis.call('INCR', 'a') {script}", 1, "a")
        assert limit in client.ask(*call).text and limit in transact(client, call).text
    assert client.ask("EXISTS", "a", "b") == 0


def test_a_script_writes_more_than_an_entry_holds(cluster):
    cluster.start()
    client = cluster.connect()
    # The script's locks may outlast its reply.
    assert client.ask("CONFIG", "SET", "busy-reply-threshold", WITHIN_S * 1000) == OK
    script = "for n = 1, 26 do redis.call('SET', n, string.rep('x', 2^20)) end"
    assert client.ask("EVAL", script, 1, "a") is None
    assert client.ask("DBSIZE") == 26


def test_proto_max_bulk_len_bounds_strings_that_grow_as_in_valkey(cluster):
    cluster.start(1, FOUR_SHARDS)
    ours, theirs = cluster.connect(), cluster.cleanup.enter_context(closing(Connection(cluster.start_valkey())))
    commands = [
        ("SETRANGE", "a", MIB - 2, "x"),
        ("APPEND", "a", "yz"),
        ("APPEND", "a", "y"),
        ("SETRANGE", "a", MIB, "x"),
        ("SETRANGE", "a", 2 * MIB, ""),
        ("SETBIT", "a", 8 * MIB - 1, 1),
        ("SETBIT", "a", 8 * MIB, 1),
        ("GETBIT", "a", 8 * MIB),
        ("BITFIELD", "a", "SET", "u8", 0, 1, "SET", "u8", f"#{MIB}", 1),
        ("BITFIELD", "a", "SET", "u16", 8 * MIB - 1, 1),
        ("STRLEN", "a"),
        ("DEL", "a"),
    ]

    def replies(client):
        assert client.ask("CONFIG", "SET", "proto-max-bulk-len", "1mb") == client.ask("SELECT", 1) == OK
        found = [client.ask(*words) for words in commands] + client.pipeline(commands)
        found += transact(client, *commands) + transact(client, ("INCR", "b"), *commands)
        for before in ("", "redis.call('INCR', 'b')"):
            found += [client.ask("EVAL", f"{before} return redis.pcall(unpack(ARGV))", 1, "a", *words) for words in commands]
        return found

    assert replies(ours) == replies(theirs)
    assert ours.ask("CONFIG", "SET", "proto-max-bulk-len", "128mb") == OK
    assert ours.ask("SETBIT", "a", 2**32 - 1, 1) == 0


@pytest.mark.full
def test_a_request_of_too_many_words_is_refused_for_its_memory(cluster):
    cluster.start(1, ("--redis", "--memory", "1GiB", "--redis-max-value-bytes", "1MiB"))
    client = cluster.connect()
    assert client.ask("EXISTS", *[""] * 1_100_000) == 0
    assert f"a request {32 * MIB}" in client.ask("EXISTS", *[""] * 2_200_000).text
    assert client.ask("PING") == Status("PONG")


@pytest.mark.full
@pytest.mark.parametrize("shards", [1, 4])
def test_a_script_calls_keys_beside_two_million_keys(cluster, shards):
    cluster.start(3, ("--redis", "--redis-shards", str(shards), *NO_ELECTIONS))
    client = cluster.connect()
    fill(client, ["MSET"], lambda number: (f"{{{number // 5000}}}{number}", ""))
    assert client.ask("MSET", "acks.1", "job", "acks.2", "job") == OK
    assert client.ask("EVAL", REQUEUE, 1, "queue", "acks.*") == 2
    assert transact(client, ("KEYS", "acks.*"), ("LPOP", "queue", 9)) == [[], [b"job", b"job"]]
    assert len(client.ask("KEYS", "*")) == MANY


@pytest.mark.full
def test_commands_work_on_two_million_elements(cluster):
    cluster.start(1, (*FOUR_SHARDS, *NO_ELECTIONS, "--memory", "2GiB"))
    client = cluster.connect()

    def ask(*words):
        """The writes of a long command are applied after its reply, and its keys stay locked until then."""
        cluster.until("no key is locked", lambda: isinstance(client.ask("EXISTS", "a", "b", "{a}2", "{a}3"), int))
        return client.ask(*words)

    fill(client, ["SADD", "a"], lambda number: [number])
    assert len(ask("SMEMBERS", "a")) == ask("EVAL", "return #redis.call('SMEMBERS', 'a')", 1, "a") == MANY
    assert ask("SUNIONSTORE", "{a}2", "a") == ask("SUNIONSTORE", "b", "a") == ask("SINTERCARD", 2, "a", "{a}2") == MANY
    assert ask("SORT", "a", "STORE", "{a}2") == MANY
    assert ask("RENAME", "{a}2", "b") == OK
    assert ask("LREM", "b", 0, MANY - 9) == 1
    assert len(ask("LRANGE", "b", 0, -1)) == MANY - 1
    assert ask("ZUNIONSTORE", "{a}3", 1, "a") == MANY
    assert ask("ZADD", "{a}3", 2, "last") == 1
    assert ask("ZREMRANGEBYSCORE", "{a}3", 1, 1) == MANY
    assert ask("ZRANGE", "{a}3", 0, -1) == [b"last"]
    assert ask("DEL", "b") == 1
    fill(client, ["HSET", "b"], lambda number: (number, number))
    assert len(transact(client, ("HGETALL", "b"), ("DEL", "a"))[0]) == 2 * MANY
