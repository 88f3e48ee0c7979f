"""Damage in a shard is found, reported and repaired, and healthy replicas are never taken for damaged."""

import random
import shutil
import threading
from contextlib import closing, contextmanager

import pytest
from clusters import FOUR_SHARDS, http
from disks import data_directory, flip_a_bit, in_loops
from eventual_keys import await_replies, declare
from nodes import PatientConnection, ask
from tracked_orders import Orders
from wire import Error, Status

OK = Status("OK")
OFTEN = ("--corrupt-check-time", "200ms")
VALUES = {f"key:{number}": random.Random(number).randbytes(1000) for number in range(200)}


def write(cluster, values):
    """Writes values, and has all nodes put them into their files."""
    connection = cluster.connect()
    for key, value in values.items():
        assert connection.ask("SET", key, value) == OK
    for node in cluster.nodes:
        size = sum(map(len, values.values()))
        cluster.until("the values are applied", lambda node=node, size=size: node.metric("quorate_shard_size_bytes") > size)
        assert node.command("defrag")


def damage_the_largest_table(node):
    flip_a_bit(max(in_loops(data_directory(node), "engine/*/*/tables/*"), key=lambda table: table.stat().st_size), 4999)


def await_repair(cluster, node):
    cluster.until("the repair is logged", lambda: "a damaged replica is repaired" in node.log.read_text())
    cluster.until("it is logged", lambda: "a replica is damaged" in node.log.read_text())
    assert [other.metric("quorate_damage_found_total") for other in cluster.nodes] == [other is node for other in cluster.nodes]
    assert node.metric("quorate_replicas_damaged") == 0


def await_comparisons(cluster, count):
    def total():
        return sum(node.metric("quorate_shard_comparisons_total") for node in cluster.nodes)

    before = total()
    cluster.until("shards are compared", lambda: total() >= before + count)


def test_the_scrub_finds_a_flipped_bit_and_the_cluster_repairs_it_and_takes_writes(cluster):
    first, _, third = cluster.start(3, ("--redis", *OFTEN))
    orders = Orders(cluster)
    orders.advance(first)
    write(cluster, VALUES)
    damage_the_largest_table(third)
    alarm = f"memberID:{third.member_id()} alarm:CORRUPT \n"
    cluster.until("the alarm is raised", lambda: first.command("alarm", "list") == alarm)
    cluster.until("writes go on", lambda: ask(third, "SET", "new", "v") == OK and third.command("put", "new", "v"))
    assert http(first, "/health")[0] == 200
    await_repair(cluster, third)
    assert first.command("alarm", "disarm") is not None
    await_comparisons(cluster, 2)
    assert first.command("alarm", "list") == ""
    assert third.metric("quorate_damage_found_total") == 1
    orders.check(third)


@pytest.mark.full
def test_a_flipped_bit_in_eventual_keys_is_found_and_repaired(cluster):
    _, _, third = cluster.start(3, ("--redis", *OFTEN))
    declare(cluster, "key:", 3, 1, 3)
    assert cluster.connect().pipeline([("SET", *pair) for pair in VALUES.items()]) == [OK] * len(VALUES)
    assert third.command("defrag")
    damage_the_largest_table(third)
    await_repair(cluster, third)
    for node in cluster.nodes[:2]:
        node.kill()
    await_replies(cluster, third, [("GET", key) for key in VALUES], list(VALUES.values()))


def test_a_single_node_names_the_damage_and_serves_its_other_shards(cluster):
    (node,) = cluster.start(1, (*FOUR_SHARDS, *OFTEN))
    write(cluster, VALUES)
    damage_the_largest_table(node)
    cluster.until("the alarm is raised", lambda: "CORRUPT" in node.command("alarm", "list"))
    assert node.metric("quorate_replicas_damaged") == 1
    cluster.until("it is logged", lambda: "the only replica of a shard is damaged" in node.log.read_text())
    assert ask(node, "DBSIZE") == len(VALUES), "all shards still serve"

    # Without its caches, the node meets the damage.
    assert node.stop() == 0
    node.start()
    cluster.until("it serves", lambda: ask(node, "PING") == Status("PONG"))
    connection = cluster.connect()
    replies = {key: connection.ask("GET", key) for key in VALUES}
    errors = [reply.text for key, reply in replies.items() if reply != VALUES[key]]
    assert 0 < len(errors) < len(VALUES) / 8
    assert all(error.startswith("ERR data is damaged and has no other copy") for error in errors), errors[0]
    failed = next(key for key, reply in replies.items() if isinstance(reply, Error))
    assert connection.ask("SET", failed, "v").text.startswith("ERR data is damaged")


def test_a_replica_with_sound_files_and_other_data_is_replaced(cluster):
    """A single node goes through the same entries twice, with other values. Then it gets the files of the wrong history."""
    (first,) = cluster.start(1, ("--redis", *OFTEN))
    data, saved, wrong = (cluster.directory / name for name in (first.name, "saved", "wrong"))
    engine = data / "loop-1" / "engine" / str(first.shards()[0]["id"])

    @contextmanager
    def stopped():
        assert first.stop() == 0
        yield
        first.start()
        cluster.await_ready(first)

    with stopped():
        shutil.copytree(data, saved)
    write(cluster, {"key": b"wrong"})
    with stopped():
        engine.rename(wrong)
        shutil.rmtree(data)
        saved.rename(data)
    write(cluster, {"key": b"right", "later": b"v"})
    cluster.add_data_node(), cluster.add_data_node()
    for node in cluster.nodes:
        cluster.until("it has the keys", lambda node=node: http(node, "/readyz")[0] and node.metric("quorate_shard_keys") == 2)
    cluster.until("all three vote", lambda: first.metric("quorate_shards_changing") == 0)
    with stopped():
        shutil.rmtree(engine)
        wrong.rename(engine)
    await_repair(cluster, first)
    cluster.until("it is logged", lambda: "differs from that of the majority" in first.log.read_text())
    await_comparisons(cluster, 2)
    assert first.metric("quorate_damage_found_total") == 1
    assert ask(first, "GET", "key") == b"right"


def test_healthy_replicas_agree_under_load_and_through_splits(cluster):
    nodes = cluster.start(3, (*FOUR_SHARDS, "--shards", "2", "--event-loops", "2", *OFTEN))
    is_over = threading.Event()

    def load():
        with closing(PatientConnection(nodes[0].redis_port)) as connection:
            while not is_over.is_set():
                key, other = random.randrange(100), random.randrange(100)
                connection.ask("SET", f"string:{key}", other, "PX", 1 + 10 * other)
                connection.ask("HSET", f"hash:{key}", other, key)
                connection.ask("DEL", f"hash:{other}", f"string:{other}")
                connection.ask("TASK.ADD", f"queue:{key % 5}", other, "", "TRIES", 2, "BACKOFF", 10, "STEPS", "a", "b")
                connection.ask("TASK.CLAIM", f"queue:{other % 5}", 1 + key)
                connection.ask("EVENT.APPEND", f"log:{key % 5}", other % 3, "ANY", random.random().hex(), "type", key)
                http(nodes[1], "/v3/kv/put", b'{"key": "%s", "value": "dg=="}' % random.choice([b"MQ==", b"eg=="]))

    thread = threading.Thread(target=load)
    thread.start()
    try:
        await_comparisons(cluster, 12)
        cluster.until("a compaction", lambda: nodes[0].command("compact", "2") is not None)
        cluster.until("a split of etcd keys", lambda: http(nodes[0], "/v3/shards/splitrange", b'{"key": "eA=="}')[0] == 200)
        cluster.until("a split of slots", lambda: nodes[0].command("shards", "split", str(nodes[0].shards()[0]["id"])) is not None)
        await_comparisons(cluster, 24)
    finally:
        is_over.set()
        thread.join()
    assert all(node.metric("quorate_damage_found_total") == 0 for node in nodes)
