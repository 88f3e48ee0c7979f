"""Transactions, scripts and pipelines whose keys are in several shards, with real crashes."""

from __future__ import annotations

import random
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from test_across_shards import pipeline, start
from test_long_scripts import attempts
from wire import Error, Status, encode

# Of eight shards, a, b, c and d are in four.
OK = Status("OK")
ACCOUNTS = [f"account{number}" for number in range(12)]
TRANSFER = "redis.call('decr', KEYS[1]) redis.call('incr', ARGV[1]) return redis.call('incr', ARGV[2])"


def transfer(client, draw, counter):
    """Moves one unit, and returns the client's count of its transfers."""
    source, target = draw.sample(ACCOUNTS, 2)
    if draw.random() < 0.5:
        return client.ask("EVAL", TRANSFER, 1, source, target, counter)
    reply = pipeline(client, f"MULTI; DECR {source}; INCR {target}; INCR {counter}; EXEC")[-1]
    return reply[-1] if isinstance(reply, list) else reply


@pytest.mark.parametrize("event_loops", [1, 2])
def test_transfers_are_whole_although_their_coordinator_dies(cluster, event_loops):
    nodes = cluster.start(3, ["--redis", "--redis-shards", "8", "--event-loops", str(event_loops)])
    done, stop, auditor = [0] * 9, threading.Event(), cluster.connect()

    def work(number, client):
        draw, unknown = random.Random(number), 0
        while not stop.is_set():
            try:
                reply = transfer(client, draw, f"count{number}")
            except OSError:
                assert number % 3 == 2
                return
            if isinstance(reply, Error):
                assert reply.text.endswith(("did not happen", "may have happened"))
                unknown += reply.text.endswith("may have happened")
                continue
            assert done[number] < reply <= done[number] + 1 + unknown
            done[number], unknown = reply, 0

    def audited_until(count):
        balances = auditor.ask("MGET", *ACCOUNTS)
        assert isinstance(balances, Error) or sum(int(balance or 0) for balance in balances) == 0
        return isinstance(balances, list) and sum(done) >= count

    with ThreadPoolExecutor(len(done)) as pool:
        workers = [pool.submit(work, number, cluster.connect(nodes[number % 3])) for number in range(len(done))]
        try:
            cluster.until("transfers succeed", lambda: audited_until(100))
            nodes[2].kill()
            before = sum(done)
            cluster.until("transfers go on", lambda: audited_until(before + 100))
        finally:
            stop.set()
        for worker in workers:
            worker.result()
    counts = auditor.ask("MGET", *(f"count{number}" for number in range(len(done))))
    assert all(int(count or 0) >= acknowledged for count, acknowledged in zip(counts, done, strict=True))
    assert auditor.ask("FLUSHALL") == OK, "a lock is left"


@pytest.mark.parametrize("keys", ["a", "ab", "abcdabcd"])
def test_no_reader_sees_a_later_write_of_a_pipeline_without_an_earlier_one(cluster, keys):
    nodes = start(cluster, 8, nodes=3)
    writer, reader = cluster.connect(nodes[0]), cluster.connect(nodes[1])
    commands = ";".join(f"INCR {key}" for key in ["job", *keys, "queue"])
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(lambda: [pipeline(writer, commands) for _ in range(150)])
        while not writing.done():
            queue, job = (int(value or 0) for value in pipeline(reader, "GET queue; GET job"))
            assert queue <= job
    assert writing.result()[-1][-1] == 150


def test_pipelines_that_arrive_together_share_a_transaction_and_get_their_own_replies(cluster):
    [node] = start(cluster, 8)
    clients = [cluster.connect() for _ in range(32)]
    assert clients[0].ask("MGET", *"abcd") == [None] * 4 and all(client.ask("PING") for client in clients)
    for command in "INCRBY", "GET":
        before = attempts(clients[0])
        node.pause()
        for number, client in enumerate(clients):
            amount = [number] if command == "INCRBY" else []
            client.socket.sendall(b"".join(encode(command, f"{{{tag}}}{number}", *amount) for tag in "abcd"))
        node.process.send_signal(signal.SIGCONT)
        for number, client in enumerate(clients):
            assert [int(client.read()) for _ in "abcd"] == [number] * 4
        assert attempts(clients[0]) - before < len(clients) / 2


def test_a_long_script_holds_up_only_its_own_keys_and_can_be_killed(cluster):
    start(cluster, 8)
    client, runner, waiter = cluster.connect(), cluster.connect(), cluster.connect()
    client.ask("CONFIG", "SET", "busy-reply-threshold", 0)
    for keys in (["a"], ["a", "b"]):
        runner.send("EVAL", "for _, key in ipairs(KEYS) do redis.call('set', key, 1) end while true do end", len(keys), *keys)
        for _ in range(100):
            assert pipeline(client, "MSET {a}other 1 c 1; DBSIZE") == [OK, 2]
        waiter.send("MGET", "a", "b")
        cluster.until("the script is killed", lambda: client.ask("SCRIPT", "KILL") == OK)
        assert runner.read().text.startswith("ERR Script killed")
        assert waiter.read() == [None, None]


def test_large_writes_and_values_cross_shards_whole(cluster):
    start(cluster, 8)
    client = cluster.connect()
    fill = "for i = 1, 40000 do redis.call('rpush', KEYS[1], string.rep('x', 100) .. i) end return 7"
    assert pipeline(client, f'GET b; GET c; GET d; EVAL "{fill}" 1 a; EXPIREAT a 99999999999')[-2:] == [7, 1]
    assert pipeline(client, "RENAME a b; RENAME b d; EXISTS a b; EXPIRETIME d") == [OK, OK, 0, 99999999999]
    assert client.ask("LRANGE", "d", 0, -1) == [b"x" * 100 + b"%d" % number for number in range(1, 40001)]


def test_the_replies_of_a_transaction_are_bounded(cluster):
    cluster.start(1, ["--redis", "--redis-shards", "8", "--memory", "1GiB"])
    client = cluster.connect()
    long_replies = ";".join(["""EVAL "return string.rep('x', 15000000)" 1 a"""] * 40)
    assert pipeline(client, f"MULTI; SET b 1; {long_replies}; EXEC")[-1].text.startswith("EXECABORT")
    assert client.ask("GET", "b") is None


def test_the_memory_limit_holds_as_in_one_shard(cluster):
    start(cluster, 8)
    client = cluster.connect()
    assert pipeline(client, "MSET a 1 b 1 c 1 d 1; SADD {a}set m; CONFIG SET maxmemory 1") == [OK, 1, OK]
    cluster.until("the limit is in force", lambda: all(isinstance(client.ask("APPEND", key, "x"), Error) for key in "abcd"))
    replies = pipeline(client, 'DEL a; EVAL "return 1" 1 b; APPEND c x; APPEND d x')
    assert replies[:2] == [1, 1] and all(reply.text.startswith("OOM") for reply in replies[2:])
    assert pipeline(client, "RENAME b a; SMOVE {a}set b m") == [OK, 1]
    caught = "if redis.pcall('append', KEYS[1], 'x').err then return redis.call('del', KEYS[2]) end"
    assert client.ask("EVAL", caught, 2, "c", "d") == 1
    assert pipeline(client, "CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lfu; MSET a 1 b 1 c 1 d 1") == [OK, OK]
    assert all(isinstance(reply, int) for reply in pipeline(client, ";".join(f"OBJECT FREQ {key}" for key in "abcd")))


def test_a_sum_of_scores_rounds_as_in_one_shard(cluster):
    start(cluster, 8)
    client, sums = cluster.connect(), []
    for tag in ("", "{tag}"):
        for key, score, others in (("a", "0.1", 19), ("b", "0.2", 9), ("c", "0.3", 0)):
            client.ask("ZADD", tag + key, score, "m", *(word for number in range(others) for word in (1, number)))
        sums.append(client.ask("ZINTER", 3, *(tag + key for key in "abc"), "WITHSCORES"))
    assert sums == [[b"m", b"0.6"]] * 2
