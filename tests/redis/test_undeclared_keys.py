"""A script that uses undeclared keys in several shards takes one attempt, once its node has seen a few calls."""

import pytest
from clusters import FOUR_SHARDS, NO_ELECTIONS
from test_long_scripts import attempts

# One script for all commands, as in Dramatiq. Its declared key is only a prefix.
BROKER = """
local command, queue, id = ARGV[1], KEYS[1] .. ':' .. ARGV[2], ARGV[3]
redis.call('zadd', KEYS[1] .. ':workers', 1, 'w')
if command == 'send' then
  redis.call('hset', queue .. '.bodies', id, 'body')
  return redis.call('rpush', queue, id)
elseif command == 'take' then
  return redis.call('sadd', queue .. '.taken', redis.call('lpop', queue))
end
redis.call('srem', queue .. '.taken', id)
return redis.call('hdel', queue .. '.bodies', id)"""
# The key of a job comes from a counter, as in BullMQ.
NUMBERED = "local id = redis.call('incr', KEYS[1]) redis.call('hset', ARGV[1] .. id, 'body', 1) return id"
CALLS = 30


@pytest.fixture
def client(cluster):
    cluster.start(1, (*FOUR_SHARDS, *NO_ELECTIONS))
    return cluster.connect()


def test_each_command_of_a_broker_takes_one_attempt_also_for_a_new_queue(client):
    def run_job(queue):
        return [client.ask("EVAL", BROKER, 1, "app", command, queue, "id") for command in ("send", "take", "done")]

    assert [run_job(f"first{number}") for number in range(2)] == [[1, 1, 1]] * 2
    before = attempts(client)
    assert [run_job(f"queue{number}") for number in range(CALLS)] == [[1, 1, 1]] * CALLS
    # A call may still meet a lock of the call before. Without learning, the calls take more than two attempts each.
    assert attempts(client) - before < 3 * CALLS * 1.25


def test_keys_that_come_from_the_data_take_one_attempt_in_any_shard(client):
    def add():
        return client.ask("EVAL", NUMBERED, 1, "counter", "job:")

    assert [add() for _ in range(10)] == list(range(1, 11))
    before = attempts(client)
    assert [add() for _ in range(CALLS)] == list(range(11, 11 + CALLS))
    assert attempts(client) - before < CALLS * 1.25
    assert client.ask("DBSIZE") == 11 + CALLS


def test_a_script_that_stays_in_its_shard_again_is_no_transaction(client):
    script = "if ARGV[1] == '1' then redis.call('incr', 'b') end return redis.call('incr', KEYS[1])"
    assert [client.ask("EVAL", script, 1, "a", spans) for spans in (1, 1, 1, 0)] == [1, 2, 3, 4]
    before = attempts(client)
    assert [client.ask("EVAL", script, 1, "a", 0) for _ in range(CALLS)][-1] == 4 + CALLS
    # A busy machine may find a call slow, which makes it a transaction too.
    assert attempts(client) - before < CALLS / 2
