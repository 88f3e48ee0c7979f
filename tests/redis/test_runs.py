"""Pipelines of plain commands take a short path. They must be answered, ordered and counted as on the general one."""

from __future__ import annotations

import random
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest
from test_across_shards import start
from test_entry_bounds import restart
from test_long_scripts import attempts
from wire import Connection, Error, Status, encode

# Of four shards, each of these tags is in another.
TAGS = "abcd"
OK = Status("OK")


def figures(client):
    """The counters of `INFO` that do not depend on time."""
    lines = b"".join(client.ask("INFO", it) for it in ("commandstats", "stats", "errorstats")).decode().split()
    wanted = ("cmdstat_get", "cmdstat_set", "cmdstat_incr", "cmdstat_decr", "keyspace_hits", "keyspace_misses", "errorstat")
    return [[it for it in line.split(",") if "usec" not in it] for line in lines if line.startswith(wanted)]


def draw_pipeline(draw):
    forms = [
        [("GET",)],
        [("SET", "1"), ("set", "word"), ("SET", "2", "NX"), ("SETNX", "3"), ("SETEX", "1000", "4")],
        [("GET",), ("SET", "5"), ("INCR",), ("decrby", "2")],
        [("SET", "6"), ("SET", "7", "GET"), ("SET", "8", "EX", "0"), ("INCRBY", "x")],
    ]
    commands = draw.choices(draw.choice(forms), k=draw.choice([1, 2, 5, 16, 300]))
    return [(name, f"{{{draw.choice(TAGS)}}}{draw.randrange(5)}", *rest) for name, *rest in commands]


@pytest.mark.parametrize("shards", [1, 4])
def test_runs_are_answered_and_counted_as_other_requests_are(cluster, shards):
    start(cluster, shards)
    client, draw = cluster.connect(), random.Random(shards)
    pipelines = [draw_pipeline(draw) for _ in range(60)]
    outcomes = []
    # A client that must not touch keys has no runs.
    for database, no_touch in (1, "on"), (0, "off"), (2, "off"):
        client.pipeline([("SELECT", database), ("CLIENT", "NO-TOUCH", no_touch), ("CONFIG", "RESETSTAT")])
        outcomes.append(([client.pipeline(it) for it in pipelines], figures(client)))
    assert outcomes[1] == outcomes[0] == outcomes[2]


def test_readers_see_pipelines_across_shards_in_order_and_they_need_no_transaction(cluster):
    start(cluster, 4)
    keys = [f"{{{tag}}}{place}" for place, tag in enumerate("adcbbadc")]
    client, is_over = cluster.connect(), threading.Event()

    def needs_no_transaction():
        before = attempts(client)
        assert client.pipeline([("SET", key, 0) for key in keys]) == [OK] * len(keys)
        assert client.pipeline([("GET", key) for key in keys]) == [b"0"] * len(keys)
        return attempts(client) == before

    def read(reader):
        while not is_over.is_set():
            found = [int(it) for it in reader.pipeline([("GET", key) for key in reversed(keys)])]
            assert found == sorted(found)

    cluster.until("pipelines across shards need no transaction", needs_no_transaction)
    with ThreadPoolExecutor() as pool:
        readers = [pool.submit(read, cluster.connect()) for _ in range(2)]
        try:
            for number in range(1, 200):
                assert client.pipeline([("SET", key, number) for key in keys]) == [OK] * len(keys)
                # A transaction's locks end some series early.
                assert number % 10 or client.ask("MGET", *keys) == [b"%d" % number] * len(keys)
        finally:
            is_over.set()
    for reader in readers:
        reader.result()


def draw_session(draw):
    """The bytes of a connection: runs, commands that change what a run means, and an end that is no request."""
    changes = [
        *([("SELECT", number)] for number in (0, 3)),
        *([("ACL", "SETUSER", "default", "resetkeys", *keys)] for keys in (["~*"], ["~*"], ["~{a}*", "%R~{b}*", "%W~{c}*"])),
        [("CLIENT", "REPLY", "SKIP")],
        [("CLIENT", "REPLY", "OFF"), ("SET", "{a}0", "unanswered"), ("CLIENT", "REPLY", "ON")],
        [("DEL", "{a}1"), ("RPUSH", "{a}1", "element")],
        [("SET", "{a}2", "x" * 4_090), ("SET", "{a}3", "y" * 20_000)],
    ]
    for _ in range(25):
        yield b"".join(encode(*words) for words in draw.choice(changes))
        for _ in range(3):
            yield b"".join(encode(*words) for words in draw_pipeline(draw))
        if draw.random() < 0.2:
            yield from (encode(*words) for words in [("MULTI",), ("SET", "{a}4", 1), ("GET", "{a}4"), ("EXEC",)])
    broken = draw.choice([b"*2\r\n$3\r\nGET\r\n$x\r\n", b"*2\r\n$3\r\nGET\r\n:1\r\n", b"*x\r\n"])
    yield encode("SET", "{a}0", "last") + encode("SET", "{b}0", "last") + broken + encode("SET", "{a}0", "too late")


def replies_to(port, protocol, pieces):
    """Sends each piece by itself, without waiting for a reply. Returns all replies, and what a later client finds."""
    with closing(Connection(port)) as client, closing(Connection(port)) as later, ThreadPoolExecutor(1) as pool:
        client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client.pipeline([("HELLO", protocol), ("FLUSHALL",), ("CONFIG", "RESETSTAT")])
        sending, replies = pool.submit(lambda: [client.socket.sendall(it) for it in pieces]), []
        with suppress(ConnectionError):
            while True:
                replies.append(client.read())
        sending.result()
        # Valkey also counts `SET` with `GET`, and a key of another type, as hits.
        counted = sorted(it for it in figures(later) if not it[0].startswith("keyspace"))
        later.ask("ACL", "SETUSER", "default", "resetkeys", "~*")
        keys = [f"{{{tag}}}{number}" for tag in TAGS for number in range(5)]
        return replies, counted, later.pipeline([("MGET", *keys), ("SELECT", 3), ("MGET", *keys)])


@pytest.mark.parametrize(("shards", "nodes"), [(1, 1), (4, 1), pytest.param(4, 3, marks=pytest.mark.full)])
def test_runs_that_arrive_in_any_pieces_are_answered_and_counted_as_in_valkey(cluster, shards, nodes):
    ours, theirs = start(cluster, shards, nodes)[0].redis_port, cluster.start_valkey()
    for seed, protocol in enumerate((2, 3)):
        draw, pieces = random.Random(seed + shards), []
        for requests in draw_session(draw):
            cut = draw.choice([0, draw.randrange(len(requests))])
            pieces += [requests[:cut], requests[cut:]]
        assert replies_to(ours, protocol, pieces) == replies_to(theirs, protocol, pieces)


def test_a_series_is_shown_announced_and_limited_as_single_commands_are(cluster):
    start(cluster, 4)
    client, monitor, listener, cache = (cluster.connect() for _ in range(4))
    keys = [f"{{{tag}}}{place}" for place, tag in enumerate("adcbbadc")]
    writes, reads = [("SET", key, "1") for key in keys], [("GET", key) for key in keys]
    client.ask("CONFIG", "SET", "notify-keyspace-events", "E$", "slowlog-log-slower-than", 0)
    listener.ask("SUBSCRIBE", "__keyevent@0__:set")
    cache.pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "on")])
    assert cache.pipeline(reads) == [None] * len(keys)
    assert client.pipeline(writes) == [OK] * len(keys)
    assert {listener.read()[2].decode() for _ in keys} == set(keys)
    invalidated = set()
    while invalidated != set(keys):
        invalidated |= {key.decode() for key in cache.read().words[1]}
    logged = [tuple(word.decode() for word in entry[3]) for entry in reversed(client.ask("SLOWLOG", "GET", len(keys)))]
    assert logged == writes

    monitor.ask("MONITOR")
    assert client.pipeline(reads) == [b"1"] * len(keys)
    assert [monitor.read().text.split('"')[3] for _ in keys] == keys

    client.ask("CLIENT", "PAUSE", 600_000, "WRITE")
    paused = cluster.connect()
    paused.socket.sendall(b"".join(encode("SET", key, "2") for key in keys))
    cluster.until("the writes are held back", lambda: b"blocked_clients:1" in client.ask("INFO", "clients"))
    assert client.pipeline(reads) == [b"1"] * len(keys)
    client.ask("CLIENT", "UNPAUSE")
    assert [paused.read() for _ in keys] == [OK] * len(keys)

    client.ask("CONFIG", "SET", "maxmemory", 1, "maxmemory-policy", "noeviction")
    assert all(isinstance(reply, Error) and reply.text.startswith("OOM") for reply in client.pipeline(writes))
    assert client.pipeline(reads) == [b"2"] * len(keys)


class Ledger:
    """A client that writes the number of its round to keys in all shards, always in the same order."""

    def __init__(self, number):
        self.keys, self.sent, self.acknowledged = [f"{number}:{place}" for place in range(24)], 0, 0

    def write(self, client, stop):
        with suppress(OSError):
            while not stop.is_set():
                self.sent += 1
                if client.pipeline([("SET", key, self.sent) for key in self.keys]) == [OK] * len(self.keys):
                    self.acknowledged = self.sent

    def check(self, client):
        """Read from the last key to the first, the rounds never fall."""
        least, replies = self.acknowledged, client.pipeline([("GET", key) for key in reversed(self.keys)])
        found = [int(it or 0) for it in replies if not isinstance(it, Error)]
        assert [least, *found] == sorted([least, *found])


@pytest.mark.full
def test_series_keep_their_order_through_crashes_splits_and_a_further_replica(cluster):
    [node] = start(cluster, 4)
    ledgers = [Ledger(number) for number in range(4)]

    def split():
        assert node.command("shards", "split", str(node.shards()[0]["id"])) is not None

    def add_replica():
        cluster.add_data_node()
        cluster.until("a shard has a second replica", lambda: any(len(it["members"]) > 1 for it in node.shards()))

    for change in int, split, split, add_replica:
        stop, reader = threading.Event(), cluster.connect()
        with ThreadPoolExecutor(len(ledgers) + 1) as pool:
            running = [pool.submit(it.write, cluster.connect(), stop) for it in ledgers]
            try:
                changing, goal = pool.submit(change), max(it.sent for it in ledgers) + 30
                while not changing.done() or min(it.sent for it in ledgers) < goal:
                    assert not any(it.done() for it in running)
                    random.choice(ledgers).check(reader)
                changing.result()
                client = restart(cluster, node)
            finally:
                stop.set()
        for ledger in ledgers:
            ledger.check(client)
