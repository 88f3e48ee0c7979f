"""Redis shards merge, and move to other event loops, while their clients go on."""

import os
import threading
from contextlib import closing, contextmanager

import pytest
from disks import data_directory
from nodes import ask
from restore_points import archive_to_folder, next_point, restore_point
from restoring import at, run
from skewed_load import SkewedLoad, keys_by_slot
from standbys import start_standby
from wire import Connection, Status

# A key in each quarter of the slots.
ACCOUNTS = [keys_by_slot()[slot] for slot in (1000, 5000, 9000, 13000)]
UPPER_TAG = "{" + keys_by_slot()[12000] + "}"
MIB = 1 << 20


class Ledger:
    """Counts each account up by itself, and all of them in one transaction. Each reply must be the next number."""

    def __init__(self, node):
        self.rounds, self.faults, self.is_over, self.node = 0, [], False, node

    def run(self):
        expected = 0
        with closing(Connection(self.node.redis_port)) as connection:
            while not self.is_over and not self.faults:
                alone = [connection.ask("INCR", key) for key in ACCOUNTS]
                together = connection.pipeline([("MULTI",), *(("INCR", key) for key in ACCOUNTS), ("EXEC",)])[-1]
                if (alone, together) != ([expected + 1] * 4, [expected + 2] * 4):
                    self.faults.append(f"after {expected}: {alone}, {together}")
                expected += 2
                self.rounds += 1
                threading.Event().wait(0.05)

    def await_rounds(self, cluster):
        goal = self.rounds + 3
        cluster.until("the ledger has gone on", lambda: self.rounds >= goal or bool(self.faults))
        assert not self.faults


@contextmanager
def ledger_at(cluster, node):
    ledger = Ledger(node)
    thread = threading.Thread(target=ledger.run)
    thread.start()
    try:
        ledger.await_rounds(cluster)
        yield ledger
        ledger.await_rounds(cluster)
    finally:
        ledger.is_over = True
        thread.join()
    assert not ledger.faults


def boundaries(node):
    return [it["first_slot"] for it in node.shards()]


def change(cluster, slot, words, is_done):
    """Asks for a change of the shard with a slot until it is made. A busy machine may make a merge give up."""
    node = cluster.nodes[0]

    def ask_again():
        shards = node.shards()
        if is_done(shards):
            return True
        for shard in (it for it in shards if it["first_slot"] <= slot <= it["last_slot"]):
            node.command("shards", words[0], str(shard["id"]), *words[1:])
        return False

    cluster.until(f"{words[0]} is done at slot {slot}", ask_again)


def merge(cluster, slot):
    change(cluster, slot, ["merge"], lambda shards: shards and all(it["first_slot"] != slot for it in shards))


def split(cluster, slot):
    change(cluster, slot, ["split", "--at", str(slot)], lambda shards: any(it["first_slot"] == slot for it in shards))


def move_to_loop(cluster, slot, number):
    known = {it["id"] for it in cluster.nodes[0].shards()}
    change(cluster, slot, ["move-to-loop", str(number)], lambda shards: any(it["id"] not in known for it in shards))


def loops_with(node, shard):
    """The data loops whose folders have a replica of a shard."""
    return {it.relative_to(data_directory(node)).parts[0] for it in data_directory(node).glob(f"loop-*/*/{shard['id']}")}


def scan(connection, cursor, steps):
    keys = []
    for _ in range(steps):
        cursor, found = connection.ask("SCAN", cursor, "MATCH", "filler:*", "COUNT", 50)
        keys += found
        if cursor == b"0":
            break
    return cursor, keys


def connect(cluster, node):
    return cluster.cleanup.enter_context(closing(Connection(node.redis_port)))


def subscribe(cluster, node):
    subscriber = connect(cluster, node)
    subscriber.ask("SUBSCRIBE", "news")
    subscriber.ask("SSUBSCRIBE", f"{UPPER_TAG}news")
    return subscriber


def hears(subscriber, number):
    """Whether both messages arrive. A subscriber whose node has stalled during a change is told of its gap instead."""
    try:
        messages = [subscriber.read() for _ in range(2)]
    except ConnectionError:
        return False
    if any(it[0] == b"sunsubscribe" for it in messages):
        return False
    assert [it[-1] for it in messages] == [b"%d" % number] * 2
    return True


def test_clients_notice_no_merge_no_later_split_and_no_move_to_another_loop(cluster):
    first, second, third = cluster.start(3, ("--redis", "--redis-shards", "2", "--event-loops", "2"))
    cluster.await_level()
    client, watcher, blocked = (connect(cluster, node) for node in (first, first, third))
    fillers = [b"filler:%d" % number for number in range(2000)]
    client.pipeline([("SET", key, os.urandom(600), "EX", 9999) for key in fillers])
    client.pipeline([("SELECT", 3), ("RPUSH", f"{UPPER_TAG}list", *range(1000)), ("SELECT", 0)])
    subscriber, gaps = subscribe(cluster, second), 0
    watcher.ask("WATCH", f"{UPPER_TAG}watched")
    cursor, scanned = scan(client, 0, 25)

    with ledger_at(cluster, second) as ledger:
        for number, step in enumerate([merge, split, lambda *it: move_to_loop(*it, 1), merge]):
            blocked.send("BLPOP", ACCOUNTS[0] + "queue", f"{UPPER_TAG}queue", 0)
            step(cluster, 8192)
            client.ask("RPUSH", f"{UPPER_TAG}queue", number)
            assert blocked.read() == [f"{UPPER_TAG}queue".encode(), b"%d" % number]
            client.pipeline([("PUBLISH", "news", number), ("SPUBLISH", f"{UPPER_TAG}news", number)])
            if not hears(subscriber, number):
                subscriber, gaps = subscribe(cluster, second), gaps + 1
            ledger.await_rounds(cluster)
    assert boundaries(first) == [0] and gaps < 4
    assert sorted(scanned + scan(client, cursor, 1000)[1]) == sorted(fillers)
    assert watcher.pipeline([("MULTI",), ("INCR", f"{UPPER_TAG}watched"), ("EXEC",)])[-1] == [1]
    assert f"db0:keys={len(fillers) + 5},expires={len(fillers)}," in client.ask("INFO", "keyspace").decode()

    counts = client.ask("MGET", *ACCOUNTS)
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        node.start()
    cluster.until("the keys are back", lambda: ask(third, "MGET", *ACCOUNTS) == counts)
    with closing(Connection(third.redis_port)) as client:
        assert client.pipeline([("DBSIZE",), ("SELECT", 3), ("LLEN", f"{UPPER_TAG}list")])[::2] == [len(fillers) + 5, 1000]


def test_a_split_that_waits_for_a_script_is_cancelled(cluster):
    (node,) = cluster.start(1, ("--redis", "--redis-shards", "2"))
    cluster.await_level()
    lower = node.shards()[0]["id"]
    assert "neither splits nor merges" in run(cluster, "shards", "cancel", lower, *at(node), code=1).stderr
    assert "the first shard" in run(cluster, "shards", "merge", lower, *at(node), code=1).stderr
    with closing(Connection(node.redis_port)) as script, closing(Connection(node.redis_port)) as other:
        script.send("EVAL", "while true do end", 2, ACCOUNTS[0], ACCOUNTS[3])
        cluster.until("the script has its locks", lambda: "BUSY" in str(other.ask("GET", ACCOUNTS[0])))
        run(cluster, "shards", "split", lower, *at(node))
        assert "is cancelled" in run(cluster, "shards", "cancel", lower, *at(node)).stdout
        other.ask("SCRIPT", "KILL")
        script.read()
        assert other.ask("INCR", ACCOUNTS[0]) == 1
    assert boundaries(node) == [0, 8192] and not any(it["is_being_split"] for it in node.shards())
    split(cluster, 4096)


def test_a_restore_replays_a_merge_from_the_log_of_the_lower_shard(cluster):
    (node,) = cluster.start(1, ("--redis", "--redis-shards", "4"))
    cluster.await_level()
    archive = archive_to_folder(cluster)
    next_point(cluster, archive)
    with ledger_at(cluster, node):
        for slot in (12288, 4096):
            merge(cluster, slot)
        move_to_loop(cluster, 8192, 1)
    counts = ask(node, "MGET", *ACCOUNTS)
    next_point(cluster, archive)
    restore_point(cluster, archive, 1, ("--redis",))
    cluster.until("the keys are restored", lambda: ask(cluster.nodes[0], "MGET", *ACCOUNTS) == counts)
    assert boundaries(cluster.nodes[0]) == [0, 8192]
    merge(cluster, 8192)
    assert ask(cluster.nodes[0], "MGET", *ACCOUNTS) == counts


def test_a_standby_follows_splits_and_merges_and_merges_again_after_its_promotion(cluster):
    (node,) = cluster.start(1, ("--redis", "--redis-shards", "3"))
    cluster.await_level()
    archive, first_boundaries = archive_to_folder(cluster), boundaries(node)
    early = start_standby(cluster, archive, 1, ("--redis",), "early")
    early.catch_up()
    with ledger_at(cluster, node):
        split(cluster, 2000)
        merge(cluster, 2000)
        merge(cluster, first_boundaries[2])
        move_to_loop(cluster, first_boundaries[1], 1)
    counts, late = ask(node, "MGET", *ACCOUNTS), start_standby(cluster, archive, 1, ("--redis",), "late")
    for standby in early, late:
        standby.catch_up()
        cluster.until("the keys are read", lambda standby=standby: ask(standby.nodes[0], "MGET", *ACCOUNTS) == counts)
    early.promote("--yes")
    merge(cluster, first_boundaries[1])
    assert ask(cluster.nodes[0], "MGET", *ACCOUNTS) == counts


@pytest.mark.full
def test_a_lone_server_gives_half_of_a_busy_shard_to_its_idle_loop_and_takes_no_restart(cluster):
    (node,) = cluster.start(1, ("--redis", "--redis-shards", "2", "--event-loops", "2"))
    cluster.until("splits follow the load", lambda: node.command("shards", "placement", "--split-load", "100") is not None)
    load = SkewedLoad(cluster, [100, 200])
    cluster.until("the shard has split", lambda: len(node.shards()) == 3)
    load.await_rounds(2)
    assert [loops_with(node, it) for it in node.shards()] == [{"loop-1"}, {"loop-2"}, {"loop-2"}]

    load.slots = [200, 9000]
    cluster.until("a shard has left the busy loop", lambda: {"loop-1"} in [loops_with(node, it) for it in node.shards()[1:]])
    load.await_rounds(2)
    assert len(node.shards()) == 3 and not load.errors


@pytest.mark.full
def test_the_shards_that_have_split_by_themselves_merge_once_nine_in_ten_keys_are_deleted(cluster):
    first, second, _ = cluster.start(3, ("--redis", "--redis-shards", "2"))
    words = "shards", "placement", "--split-mib", "16", "--merge-after", "1s", "--split-load", "1000000"
    cluster.until("the sizes are set", lambda: first.command(*words) is not None)
    values = {b"filler:%d" % number: os.urandom(4096) for number in range(44 * MIB // 4096)}
    keys, kept = list(values), dict(list(values.items())[::10])
    with closing(Connection(first.redis_port)) as client, ledger_at(cluster, second):
        for start in range(0, len(keys), 256):
            assert set(client.pipeline([("SET", key, values[key]) for key in keys[start : start + 256]])) == {Status("OK")}
        cluster.until("the shards have split", lambda: len(first.shards()) == 4)
        assert set(client.pipeline([("DEL", key) for key in keys if key not in kept])) == {1}
        cluster.until("the halves have merged", lambda: boundaries(first) == [0, 8192])
        assert client.pipeline([("GET", key) for key in kept]) == list(kept.values())
        assert client.ask("DBSIZE") == len(kept) + len(ACCOUNTS)


@pytest.mark.full
def test_a_merge_right_after_a_large_split_brings_back_no_key_that_the_upper_half_has_deleted(cluster):
    first, second, _ = cluster.start(3)
    cluster.await_level()
    client, archive = connect(cluster, first), archive_to_folder(cluster)
    standby = start_standby(cluster, archive, 1, ("--redis",), "standby")
    # So many that the lower shard needs several steps to delete its old copies. It has more bytes, so it does not rewrite its files.
    keys = [f"{UPPER_TAG}{number}" for number in range(60_000)]
    for start in range(0, len(keys), 1000):
        assert client.ask("MSET", *(word for key in keys[start : start + 1000] for word in (key, 1))) == Status("OK")
        assert client.ask("SET", f"{{{ACCOUNTS[0]}}}{start}", os.urandom(MIB // 8)) == Status("OK")
    # The standby gets the split and the merge in one piece, so it has deleted no old copy when the first page comes.
    standby.catch_up()
    standby.nodes[0].stop()
    with ledger_at(cluster, second):
        split(cluster, 8192)
        assert sum(client.ask("DEL", *keys[start + 1 : start + 1000]) for start in range(0, len(keys), 1000)) == len(keys) - 60
        merge(cluster, 8192)
    next_point(cluster, archive)
    standby.nodes[0].start()
    standby.catch_up()
    for reader in client, connect(cluster, standby.nodes[0]):
        assert sorted(reader.ask("KEYS", f"{UPPER_TAG}*")) == sorted(key.encode() for key in keys[::1000])
        assert reader.ask("DBSIZE") == 2 * 60 + len(ACCOUNTS)
