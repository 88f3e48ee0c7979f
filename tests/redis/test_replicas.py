"""A stock Valkey or Redis follows the cluster as a replica."""

from __future__ import annotations

import os
import signal
import threading
from contextlib import closing, contextmanager
from itertools import count, product
from random import Random

import pytest
from clusters import FOUR_SHARDS
from families import bitmap, field_expiry, long_names, stream
from grammar import Grammar
from migration import assert_same, library, pairs, value
from nodes import WITHIN_S, PatientConnection
from test_moving_in import COMMON, requests, send
from wire import Connection, Error, Status

OK = Status("OK")
QUOTA = 64 << 20
USED_BYTES = 'quorate_keyspace_size_bytes{keyspace="redis"}'
ACCOUNTS = [f"account:{number}" for number in range(8)]
TRANSFER = "redis.call('DECRBY', KEYS[1], 7) redis.call('INCRBY', KEYS[2], 7) return redis.call('LMOVE', KEYS[3], KEYS[4], 'LEFT', 'RIGHT')"
# What the commands of `test_moving_in.py` leave out: Quorate's own types, and what the stream must spell out.
OWN = """
TASK.ADD queue a 1; TASK.ADD queue b 2; TASK.ADD queue c 3; TASK.CLAIM queue 9000000; TASK.CANCEL queue b; TASK.FORGET queue b
TASK.PAUSE queue; EVENT.APPEND log one NONE e1 placed x e2 paid y; EVENT.APPEND log two NONE e3 placed z; EVENT.DELETE log one
LOCK.ACQUIRE lock me 9000000; SETBIT sparse 4000000 1; SETBIT sparse 8000000 0; SETRANGE sparse 70000 text; COPY sparse sparse2
XADD deleted 1 f v; XADD deleted 2 f v; XGROUP CREATE deleted g 0; XREADGROUP GROUP g c STREAMS deleted >; XDEL deleted 1
COPY deleted deleted2; RENAME deleted deleted3; XACKDEL deleted3 g IDS 1 2; RPUSH one 1; EXPIRE one 9000; LMOVE one one LEFT RIGHT
MULTI; SET gone 1; SELECT 3; SET before 1; FLUSHDB; SET after 1; SWAPDB 3 2; SET swapped 1; SELECT 0; EXEC
SET brief 1 PX 1; HSET fields a 1 b 2; HPEXPIRE fields 1 FIELDS 1 a
"""


class Replica:
    """A real server that follows a node."""

    def __init__(self, cluster, name="valkey", node=None, **settings):
        self.cluster, self.node = cluster, node or cluster.nodes[0]
        self.port = getattr(cluster, f"start_{name}")()
        self.client = cluster.cleanup.enter_context(closing(Connection(self.port, WITHIN_S)))
        self.primary = cluster.cleanup.enter_context(closing(PatientConnection(self.node.redis_port)))
        self.log = cluster.directory / f"{name.replace('_', '-')}.log"
        for setting in {"appendonly": "no", **settings}.items():
            assert self.client.ask("CONFIG", "SET", *setting) == OK
        assert self.client.ask("REPLICAOF", "127.0.0.1", self.node.redis_port) == OK

    def is_current(self):
        """The check that the manual gives for a switch."""
        figures = info(self.primary)
        lines = [
            dict(it.split("=") for it in line.split(",")) for name, line in figures.items() if name.startswith("slave")
        ]
        return any((it["port"], it["offset"]) == (str(self.port), figures["master_repl_offset"]) for it in lines)

    def catch_up(self):
        self.cluster.until("the replica has all writes", self.is_current)

    @contextmanager
    def paused(self):
        process = int(info(self.client, "server")["process_id"])
        os.kill(process, signal.SIGSTOP)
        try:
            os.waitid(os.P_PID, process, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
            yield
        finally:
            os.kill(process, signal.SIGCONT)

    def files(self):
        return self.log.read_text().count("Full resync from")

    def assert_same(self, databases=(0,)):
        self.catch_up()
        assert "CRITICAL" not in self.log.read_text()
        for database in databases:
            assert_same(contents(self.client, database), contents(self.primary, database, self.client))


def info(server, section="replication"):
    return dict(line.split(":", 1) for line in server.ask("INFO", section).decode().splitlines() if ":" in line)


def contents(server, database, helper=None):
    """The keys of a database. `helper` is a replica, which reads the cluster's queues and logs from their payloads."""
    assert server.ask("SELECT", database) == OK
    found = {}
    for key in server.ask("KEYS", "*"):
        if key == b"queue":
            names = server.ask("HKEYS", key)
            found[key] = (
                sorted(names) if helper is None else [b"quorate-queue-1", b"quorate-task-1:a", b"quorate-task-1:c"]
            )
        elif key == b"log":
            found[key] = server.ask("XRANGE", key, "-", "+")
        else:
            found[key] = server.ask("PEXPIRETIME", key), value(server, key)
    server.ask("SELECT", 0)
    return found


def libraries(server):
    return sorted(pairs(it)[b"library_code"] for it in server.ask("FUNCTION", "LIST", "WITHCODE"))


@contextmanager
def repeating(port, step):
    """Calls `step` with a connection and a rising number in another thread. The list gets its results."""
    results, failures, ends = [], [], threading.Event()

    def run():
        try:
            with closing(Connection(port, WITHIN_S)) as client:
                for number in count():
                    results.append(step(client, number))
                    if ends.wait(0.002):
                        return
        except Exception as error:  # noqa: BLE001 - the test's thread raises it
            failures.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield results
    finally:
        ends.set()
        thread.join()
    assert not failures


def transfer(client, number):
    """Moves money and a job across shards, by a transaction or a script. Returns whether that has surely happened."""
    source, target = ACCOUNTS[number % 8], ACCOUNTS[(number * 3 + 1) % 8]
    lists = ("todo", "done") if number % 4 < 2 else ("done", "todo")
    if number % 2:
        return not isinstance(client.ask("EVAL", TRANSFER, 4, source, target, *lists), Error)
    commands = [("MULTI",), ("DECRBY", source, 5), ("INCRBY", target, 5), ("LMOVE", *lists, "LEFT", "RIGHT"), ("EXEC",)]
    return isinstance(client.pipeline(commands)[-1], list)


def audit(client, _):
    balances, todo, done = client.pipeline(
        [("MULTI",), ("MGET", *ACCOUNTS), ("LLEN", "todo"), ("LLEN", "done"), ("EXEC",)]
    )[-1]
    assert (sum(map(int, balances)), todo + done) == (0, 10)
    return tuple(balances)


def test_a_valkey_follows_transactions_through_a_split_and_the_death_of_a_leader(cluster):
    first, *others = cluster.start(3, FOUR_SHARDS)
    send(cluster.connect(), [*requests(COMMON), ("RPUSH", "todo", *range(10)), *(("SET", it, 0) for it in ACCOUNTS)])
    with repeating(first.redis_port, transfer) as one, repeating(first.redis_port, transfer) as other:
        replica = Replica(cluster)
        cluster.until("the replica has its file", lambda: info(replica.client)["master_link_status"] == "up")
        with repeating(replica.port, audit) as seen:

            def go_on():
                done, known = sum(one) + sum(other), len(set(seen))
                cluster.until(
                    "transfers arrive", lambda: sum(one) + sum(other) > done + 40 and len(set(seen)) > known + 1
                )

            go_on()
            for slot in 2048, 14000:
                split(cluster, slot)
                go_on()
            cluster.until(
                "another node leads", lambda: {it["leader"] for it in first.shards()} - {0, first.member_id()}
            )
            leaders = {it["leader"] for it in first.shards()}
            max(others, key=lambda it: it.member_id() in leaders).kill()
            go_on()
    cluster.until("all shards answer", lambda: isinstance(replica.primary.ask("DBSIZE"), int))
    replica.assert_same((0, 2, 3))
    assert replica.files() == 1


def split(cluster, slot):
    node = cluster.nodes[0]

    def is_split():
        shard = next((it for it in node.shards() if it["first_slot"] <= slot <= it["last_slot"]), None)
        if shard and shard["first_slot"] < slot:
            node.command("shards", "split", str(shard["id"]), "--at", str(slot))
        return bool(shard) and shard["first_slot"] == slot

    cluster.until("a shard is split", is_split)


@pytest.mark.parametrize("name", ["valkey", pytest.param("redis_8", marks=pytest.mark.full)])
def test_all_types_arrive_in_the_stream_and_in_the_file(cluster, name):
    cluster.start(1, FOUR_SHARDS)
    client, replica = cluster.connect(), Replica(cluster, name)
    replica.catch_up()
    large = [("SADD", "large", *range(3000)), ("RENAME", "large", "larger"), ("MOVE", "larger", 2)]
    functions = [
        ("FUNCTION", "LOAD", library("kept")),
        ("FUNCTION", "LOAD", library("gone")),
        ("FUNCTION", "DELETE", "gone"),
    ]
    send(client, [*requests(COMMON), *requests(OWN), *large, *functions])
    cluster.until(
        "a key and a field expire", lambda: client.pipeline([("EXISTS", "brief"), ("HLEN", "fields")]) == [0, 1]
    )
    for files in 1, 2:
        replica.assert_same((0, 2, 3))
        assert libraries(replica.client) == libraries(client) != []
        assert client.ask("RESTORE", "copy", 0, replica.client.ask("DUMP", "queue")) == OK
        assert client.ask("TASK.INFO", "copy", "a") == client.ask("TASK.INFO", "queue", "a")
        assert (replica.files(), client.ask("DEL", "copy"), client.ask("CLIENT", "KILL", "TYPE", "replica")) == (
            files,
            1,
            1,
        )
        cluster.until("the replica gets a new file", lambda files=files: replica.files() > files)
    replica.catch_up()
    send(client, requests("CONFIG SET maxmemory-policy allkeys-random maxmemory 1"))
    cluster.until("the evictions arrive", lambda: client.ask("SET", "more", 1) and replica.client.ask("DBSIZE") < 10)


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.full) for seed in (2, 3))])
def test_random_commands_leave_the_same_data(cluster, seed):
    cluster.start(1, FOUR_SHARDS)
    client, replica, grammar = cluster.connect(), Replica(cluster), Grammar(seed, ["0", "1"])
    replica.catch_up()
    families = [stream, stream, stream, field_expiry, bitmap]
    for _ in range(4):
        drawn = [grammar.random.choice([*families, *[None] * 4]) for _ in range(500)]
        commands = [it.draw(grammar.random) if it else grammar.draw() for it in drawn]
        client.pipeline(
            [words for words in commands if "BLOCK" not in words and not words[0].startswith(("BL", "BR", "BZ"))]
        )
        replica.assert_same((0, 1))
    assert replica.files() == 1


def test_long_names_arrive_whole(cluster):
    cluster.start(1, FOUR_SHARDS)
    client, replica, random = cluster.connect(), Replica(cluster), Random(1)
    replica.catch_up()
    one, other = long_names.ONE, long_names.OTHER
    for commands in (
        f"XADD x 1 f v; XADD x 2 f v; XGROUP CREATE x short 0; XGROUP CREATE x {one} 0",
        f"XREADGROUP GROUP short {one} STREAMS x >; XGROUP CREATECONSUMER x short {other}",
        f"XREADGROUP GROUP {one} {other} STREAMS x >; XACK x {one} 1; XGROUP SETID x {one} 1",
        f"XGROUP DELCONSUMER x short {one}",
        f"XGROUP DESTROY x {one}",
    ):
        send(client, [command.split() for command in commands.split(";")])
        replica.assert_same()
    for words in (long_names.draw(random) for _ in range(200)):
        client.ask(*words)
    replica.assert_same()
    assert replica.files() == 1


def test_a_stalled_replica_holds_up_no_write_and_begins_again(cluster):
    cluster.start(1, FOUR_SHARDS)
    client = cluster.connect()
    assert client.ask("CONFIG", "SET", "client-output-buffer-limit", "replica 1mb 0 0") == OK
    replica = Replica(cluster)
    replica.catch_up()
    assert client.pipeline([("SET", "a", 1), ("WAIT", 1, 0)]) == [OK, 1]
    assert replica.client.ask("GET", "a") == b"1"
    role, offset, [(host, port, _)] = client.ask("ROLE")
    assert (role, offset > 0, host, int(port)) == (b"master", True, b"127.0.0.1", replica.port)
    with replica.paused():
        assert client.pipeline([("SET", "a", 2), ("WAIT", 1, 100)]) == [OK, 0]
        assert not replica.is_current()
        numbers = count()

        def is_dropped():
            assert client.ask("SET", "large", str(next(numbers)).zfill(500_000)) == OK
            return info(client)["connected_slaves"] == "0"

        cluster.until("the link is closed", is_dropped)
    replica.assert_same()
    assert replica.files() == 2


def test_a_stalled_replica_is_dropped_before_its_changes_use_up_the_quota(cluster):
    (node,) = cluster.start(1, (*FOUR_SHARDS, "--redis-quota-bytes", str(QUOTA)))
    client, replica, random = cluster.connect(), Replica(cluster), Random(1)

    def write(keys):
        assert {client.ask("SET", key, random.randbytes(QUOTA // 64)) for key in keys} == {OK}

    replica.catch_up()
    with replica.paused():
        # The values take almost half of the quota, and their changes as much again.
        write(range(30))
        cluster.until("the link is closed", lambda: "room in a node's quota" in node.log.read_text())
        cluster.until("the space of the changes is free", lambda: node.metric(USED_BYTES) < QUOTA * 5 // 8)
        write(range(30, 48))
    replica.assert_same()
    assert replica.files() == 2


def test_a_long_key_is_not_repeated_for_each_element(cluster):
    cluster.start(1, FOUR_SHARDS)
    client, replica, key = cluster.connect(), Replica(cluster), "k" * 100_000
    replica.catch_up()
    numbers = range(1000)
    for name, adds, removes in (("s", "SADD", "SREM"), ("z", "ZADD", "ZREM"), ("h", "HSET", "HDEL")):
        send(client, [(adds, key + name, *numbers), (removes, key + name, *numbers[:500])])
    send(client, [("LPUSH", key, *numbers), ("RPUSH", key, *numbers)])
    replica.assert_same()
    assert int(info(client)["master_repl_offset"]) < 30 * len(key)


def test_the_lrem_of_a_script_is_repeated_from_the_nearer_end_if_that_has_the_same_effect(cluster):
    cluster.start(1, FOUR_SHARDS)
    cluster.await_level()
    client, replica = cluster.connect(), Replica(cluster)
    replica.catch_up()
    monitor = cluster.cleanup.enter_context(closing(Connection(replica.port, WITHIN_S)))
    assert monitor.ask("MONITOR") == OK
    # The places of the value among 200 elements, the script's count, and the replicated one.
    cases = [([190], 1, -1), ([9], -1, 1), ([180, 190], 0, -2), ([180, 190], 5, -2), ([180, 190], 1, 1), ([9, 19], -1, -1), ([9], 3, 3)]
    # A second key in another shard makes the script a transaction.
    for keys, (places, asked, repeated) in product((["{a}list"], ["{a}list", "{b}other"]), cases):
        items = [b"x" if it in places else b"%d" % it for it in range(200)]
        send(client, [("DEL", keys[0]), ("RPUSH", keys[0], *items)])
        removed = (places if asked >= 0 else places[::-1])[: abs(asked) or None]
        script = "redis.call('INCR', KEYS[2] or '{a}other') return redis.call('LREM', KEYS[1], ARGV[1], 'x')"
        assert client.ask("EVAL", script, len(keys), *keys, asked) == len(removed)
        assert client.ask("LRANGE", keys[0], 0, -1) == [it for place, it in enumerate(items) if place not in removed]
        line = next(it.text for it in iter(monitor.read, None) if '"LREM"' in it.text.upper())
        assert line.endswith(f'"{repeated}" "x"'), (keys, places, asked)
    replica.assert_same()


def test_a_replica_needs_the_right_to_read_all_keys(cluster):
    cluster.start(1, FOUR_SHARDS)
    client = cluster.connect()
    send(client, requests("SET a 1; ACL SETUSER follower on >secret +psync +replconf +ping %R~a*"))
    replica = Replica(cluster, masteruser="follower", masterauth="secret")
    cluster.until("the replica is refused", lambda: "NOPERM" in replica.log.read_text())
    assert replica.client.ask("EXISTS", "a") == 0
    send(client, requests("ACL SETUSER follower %R~*"))
    replica.assert_same()
    send(client, requests("ACL SETUSER follower resetkeys; SET a 2"))
    cluster.until("the link is closed", lambda: info(replica.client)["master_link_status"] == "down")
    assert replica.client.ask("GET", "a") == b"1"


def test_what_cannot_follow_is_refused_with_the_reason(cluster):
    cluster.start(1, FOUR_SHARDS)

    def refusal(options):
        return cluster.connect().pipeline(requests(f"REPLCONF {options}; PSYNC ? -1"))[-1].text

    assert "--rdb" in refusal("rdb-only 1")
    assert "Valkey 9" in refusal("capa eof version 8.1.0")
    replica = Replica(cluster)
    replica.catch_up()
    assert cluster.connect().ask("EVENTUAL.DECLARE", "cart:", "N", 1, "R", 1, "W", 1) == OK
    cluster.until("the replica is told", lambda: "can't follow eventual keys" in replica.log.read_text())
    assert info(replica.client)["master_link_status"] == "down"


def test_a_replica_with_too_few_databases_stops_instead_of_mixing_them(cluster):
    cluster.start(1, (*FOUR_SHARDS, "--redis-databases", "64"))
    replica = Replica(cluster)
    replica.catch_up()
    send(cluster.connect(), requests("SELECT 20; SET a 1"))
    cluster.until("the replica refuses the file", lambda: "more than 16 databases" in replica.log.read_text())
    assert "CRITICAL" not in replica.log.read_text()
