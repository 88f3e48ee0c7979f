"""Scripts behave on several shards and nodes as on one server."""

import hashlib
import re

import pytest
from clusters import FOUR_SHARDS, NO_ELECTIONS
from wire import Error, Status

SWEEP = """
local sum = 0
for id = 1, ARGV[1] do
  local price = redis.call('hget', 'entry:' .. id, 'price')
  if price then sum = sum + price * redis.call('del', 'entry:' .. id) end
end
return sum"""
JOB = """
local id = redis.call('incr', KEYS[1])
redis.call('lpush', KEYS[2], id)
redis.call('set', 'job:' .. redis.call('rpoplpush', KEYS[2], KEYS[3]), redis.call('xadd', KEYS[4], '*', 'id', id))
redis.call('publish', 'jobs', id)
return {id, redis.call('llen', KEYS[2]), redis.call('llen', KEYS[3]), redis.call('get', 'job:' .. id)}"""


def sweep(client, count):
    ids = [number for number in range(1, count + 1) if number % 7]
    client.pipeline([["HSET", f"entry:{number}", "price", number] for number in ids])
    assert client.ask("EVAL", SWEEP, 0, count) == sum(ids)
    assert client.ask("KEYS", "entry:*") == []


def test_a_script_sees_all_earlier_writes_and_is_found_by_its_digest_at_each_node(cluster):
    clients = [cluster.connect(node) for node in cluster.start(3, (*FOUR_SHARDS, *NO_ELECTIONS))]
    cluster.settle_leaders()
    # Until the feature level has risen, the registry takes no script of EVAL.
    probe = hashlib.sha1(b"return 1").hexdigest()
    cluster.until("it is shared", lambda: clients[0].ask("EVAL", "return 1", 0) == clients[1].ask("EVALSHA", probe, 0))
    replies, digest = [clients[0].ask("EVAL", JOB, 4, *"abcd")], hashlib.sha1(JOB.encode()).hexdigest()
    cluster.until("it is shared", lambda: clients[1].ask("SCRIPT", "EXISTS", digest) == [1])
    for client in clients * 3:
        replies.append(client.pipeline([["MULTI"], ["DEL", "c"], ["EVALSHA", digest, 4, *"abcd"], ["EXEC"]])[-1][1])
    events = clients[0].ask("XRANGE", "d", "-", "+")
    assert replies == [[number + 1, 0, 1, events[number][0]] for number in range(10)]
    sweep(clients[2], 1200)

    def flush():
        clients[0].ask("SCRIPT", "FLUSH")
        return [client.ask("SCRIPT", "EXISTS", digest) for client in clients]

    # A flush waits only briefly for a slow node.
    cluster.until("a flush at one node has reached all nodes", lambda: flush() == [[0]] * 3)


def test_the_predictions_of_a_current_replica_are_right(cluster):
    cluster.start(1, FOUR_SHARDS)
    client = cluster.connect()
    assert [client.ask("EVAL", JOB, 4, *"abcd")[:3] for _ in range(20)] == [[n, 0, n] for n in range(1, 21)]
    assert int(re.findall(rb"transaction_attempts:(\d+)", client.ask("INFO", "stats"))[0]) < 40


@pytest.mark.full
def test_a_long_script_is_right_at_nodes_that_lack_replicas(cluster):
    for node in cluster.start(7, FOUR_SHARDS):
        sweep(cluster.connect(node), 1500)


def test_a_monitor_sees_the_commands_of_a_script_once_and_behind_its_call(cluster):
    cluster.start(1, FOUR_SHARDS)
    client, monitor = cluster.connect(), cluster.connect()
    assert monitor.ask("MONITOR") == Status("OK")
    script = "redis.call('incr', 'a') return redis.call('incr', ARGV[1])"
    assert [client.ask("EVAL", script, *rest) for rest in [(1, "a", "a"), (1, "a", "b"), (0, "b")]] == [2, 1, 2]
    assert client.pipeline([["MULTI"], ["GET", "c"], ["EVAL", script, 0, "b"], ["GET", "c"], ["EXEC"]])[-1] == [None, 3, None]
    call = ["EVAL", "lua incr", "lua incr"]
    for expected in [*call * 3, "MULTI", "GET", *call, "GET", "EXEC"]:
        assert " ".join(re.findall(r'(lua)?\] "(\w+)"', monitor.read().text)[0]).strip() == expected
    assert client.ask("EVAL", "for i = 1, 100 do redis.call('set', 'a', ('x'):rep(9000)) end return 1", 1, "a") == 1
    assert any("more commands" in monitor.read().text for _ in range(100))


def test_the_time_limit_has_two_names_and_a_low_one_stops_no_script(cluster):
    cluster.start(1, FOUR_SHARDS)
    client = cluster.connect()
    assert isinstance(client.ask("CONFIG", "SET", "lua-time-limit", -1), Error)
    for limit in 1, 2**63 - 1:
        assert client.ask("CONFIG", "SET", "lua-time-limit", limit) == Status("OK")
        assert client.ask("CONFIG", "GET", "busy-reply-threshold")[1] == b"%d" % limit
        assert client.ask("EVAL", "for i = 1, 1e6 do end return 1", 2, "a", "b") == 1


def test_a_script_that_waits_for_its_clock_ends_and_writes_once(cluster):
    cluster.start(1, FOUR_SHARDS)
    client = cluster.connect()
    script = """
    local began = os.clock()
    redis.call('rpush', ARGV[1], tostring(began))
    while os.clock() - began < 0.3 do end
    return tostring(began)"""
    assert client.ask("FUNCTION", "LOAD", f"#!lua name=l\nredis.register_function('f', function(_, ARGV) {script} end)") == b"l"
    for key in "ab":
        starts = [client.ask(*call, 1, "a", key) for call in (("EVAL", script), ("FCALL", "f"))]
        assert client.ask("LRANGE", key, 0, -1) == starts and float(starts[1]) - float(starts[0]) > 0.29
