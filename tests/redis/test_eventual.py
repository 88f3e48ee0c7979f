"""Eventual keys: their commands and refusals, a split cluster, and a lone node."""

import json
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from clusters import FOUR_SHARDS, http
from eventual_keys import OK, Carts, await_replies, await_rest, declare
from nodes import WITHIN_S, PatientConnection, ask
from partitions import Network
from restoring import run
from wire import Connection, Error, Push

# Each has the same reply for an eventual key as for another. `@` stands for the prefix.
SAME = """GET @s; SET @s 5; INCRBY @s 3; DECR @s; GET @s; STRLEN @s; TYPE @s; TTL @s; TTL @none; SET @s text KEEPTTL; INCR @s
    SET @big 9223372036854775807; INCR @big; MSET @a 1 @b 2 @a 3; MGET @a @none other @b; EXISTS @a @a @none other
    SADD @set x y x; SADD @set y z; SREM @set x w; SCARD @set; SISMEMBER @set y; SMISMEMBER @set x z; SMEMBERS @set; TYPE @set
    SSCAN @set 0 MATCH y; HSET @h a 1 b 2; HMSET @h c 3; HINCRBY @h a 4; HDEL @h b d; HGET @h a; HMGET @h a b; HEXISTS @h b
    HGETALL @h; HKEYS @h; HVALS @h; HLEN @h; HSTRLEN @h a; HSCAN @h 0; HSCAN @h 0 MATCH c NOVALUES; TYPE @h; HSET @h t x
    HINCRBY @h t 1; GET @h; SADD @h x; HGET @set x; MGET @h; SET @h over; GET @h; SREM @set y z; EXISTS @set; TYPE @set
    HGETALL @none; SMEMBERS @none; DEL @a @a @none; UNLINK @b; GET @a; INCR @a"""
REFUSED = {
    "the present value": "SET e:k v NX; SET e:k v GET; GETDEL e:k; APPEND e:k v; HSETNX e:h f v; SPOP e:s; RENAME other e:k",
    "on the time": "SET e:k v EX 5; SETEX e:k 5 v; EXPIRE e:k 5; HEXPIRE e:h 5 FIELDS 1 f",
    "only strings, counters": "LPUSH e:l v; BLPOP e:l 0; ZADD e:z 1 v; XADD e:x * f v; SETBIT e:k 1 1; LOCK.ACQUIRE e:k me 100",
    "not built": "SINTER e:s other; GETRANGE e:k 0 1; MEMORY USAGE e:k; OBJECT ENCODING e:k; HTTL e:h FIELDS 1 f",
    "two commands": "MSET e:k v other v",
    "a transaction needs": "WATCH other e:k",
    "a script needs": "EVAL return 1 e:k",
}


def commands(text):
    return [command.split() for line in text.splitlines() for command in line.split(";")]


def is_error(reply, words):
    return isinstance(reply, Error) and words in reply.text


def scan(connection, *options):
    cursor, keys = b"0", []
    while True:
        cursor, page = connection.ask("SCAN", cursor, *options)
        keys += page
        assert int(cursor) < 2**53
        if cursor == b"0":
            return sorted(keys)


def check_declarations(cluster, client):
    at = f"--redis=127.0.0.1:{cluster.nodes[0].redis_port}"
    assert client.pipeline([("SELECT", 3), ("SET", "used:1", "v"), ("SELECT", 0)]) == [OK] * 3
    assert "are eventual: N 3, R 1, W 1" in run(cluster, "eventual", "declare", "e:", "-r1", "-w1", at).stdout
    assert client.ask("EVENTUAL.DECLARE", "e:", "w", 1, "r", 1) == OK
    for words, why in [
        (["used:", "-n1"], "has keys"),
        (["e:", "-n1"], "cannot be changed"),
        (["e:x", "-n1"], "overlaps"),
        (["", "-n1"], "1 to 128 bytes"),
        (["f:*", "-n1"], "no pattern"),
        (["f", "-w4"], "must be 1 to N"),
        (["f"], "number of members"),
    ]:
        assert why in run(cluster, "eventual", "declare", *words, at, code=1).stderr
    listed = json.loads(run(cluster, "eventual", "list", "--json", at).stdout)
    assert listed == [{"prefix": "e:", "n": 3, "r": 1, "w": 1, "state": "active"}]


def check_refusals(client):
    for why, refused in REFUSED.items():
        for command in commands(refused):
            assert is_error(client.ask(*command), why), command
    assert is_error(client.ask("SET", "e:k", "v" * (2 << 20)), "at most")
    replies = client.pipeline([("MULTI",), ("SET", "other", "lost"), ("SET", "e:k", "v"), ("EXEC",)])
    assert is_error(replies[2], "a transaction needs") and is_error(replies[3], "EXECABORT")
    assert is_error(client.pipeline([("MULTI",), ("SET", "other", "lost"), ("FLUSHALL",), ("EXEC",)])[3], "eventual")
    # Only the shards see the keys that a script has not declared. These are in all of them.
    for call in [*(f"'SET', 'e:{tag}', 'v'" for tag in "abcdefgh"), "'GET', 'e:k'", "'FLUSHDB'"]:
        script = f"redis.call('SET', KEYS[1], 'lost') return redis.pcall({call})"
        assert is_error(client.ask("EVAL", script, 1, "other"), "eventual"), call
    assert is_error(client.ask("SWAPDB", 0, 1), "eventual")
    assert is_error(client.pipeline([("SELECT", 1), ("GET", "e:k"), ("SELECT", 0)])[1], "only in database 0")
    assert client.pipeline([("GET", "other"), ("EXISTS", "e:k"), ("SPUBLISH", "e:channel", "v")]) == [b"v", 0, 0]


def check_all_keys(cluster, client):
    (node,) = cluster.nodes
    assert client.pipeline([("FLUSHDB",), ("DBSIZE",), ("SET", "e:only", "v"), ("RANDOMKEY",)]) == [OK, 0, OK, b"e:only"]
    declare(cluster, "d:", 1, 1, 1)
    keys = sorted([b"e:only", *(b"%s%d" % (prefix, number) for prefix in (b"d:", b"e:", b"other") for number in range(30))])
    assert client.pipeline([("SADD", key, "v") for key in keys if key != b"e:only"]) == [1] * 90
    assert scan(client) == sorted(client.ask("KEYS", "*")) == keys and client.ask("DBSIZE") == 91
    assert scan(client, "MATCH", "e:1?") == sorted(client.ask("KEYS", "e:1?")) == [b"e:1%d" % it for it in range(10)]
    assert scan(client, "MATCH", "e:*", "COUNT", 1) == [key for key in keys if key.startswith(b"e:")]
    cursor, page = client.ask("SCAN", 0, "MATCH", "e:*", "COUNT", 100)
    assert (cursor, len(page)) == (b"0", 31)
    assert scan(client, "TYPE", "string") == [b"e:only"]
    with closing(Connection(node.redis_port + 1)) as cluster_client:
        assert scan(cluster_client) == keys and cluster_client.ask("GET", "e:only") == b"v"
        assert is_error(cluster_client.ask("DEL", "e:1", "e:2"), "CROSSSLOT")
    with closing(Connection(node.redis_port)) as replica:
        assert replica.ask("REPLCONF", "capa", "eof", "rdb-only", 1) == OK
        replica.send("SYNC")
        file = replica.file.read()
        assert all(key in file for key in keys)
    assert client.pipeline([("DEL", "e:1", "other1"), ("FLUSHALL",), ("KEYS", "*")]) == [2, OK, []]


def test_commands_answer_as_for_other_keys_or_are_refused_with_the_reason(cluster):
    cluster.start(1, FOUR_SHARDS)
    client = cluster.connect()
    check_declarations(cluster, client)
    assert client.ask("SET", "other", "v") == OK
    replies = [client.pipeline(commands(SAME.replace("@", prefix))) for prefix in ("e:", "{l}")]
    for command, eventual, linearizable in zip(commands(SAME), *replies):
        assert eventual == linearizable, command
    check_refusals(client)
    check_all_keys(cluster, client)
    # No node would tell of a change, so a cached value is invalidated with its reply.
    client.pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "ON")])
    assert client.ask("GET", "e:k") is None and client.read() == Push([b"invalidate", [b"e:k"]])


@pytest.mark.full
def test_a_write_that_races_a_declaration_is_refused_or_readable(cluster):
    first, second, _ = cluster.start(3, FOUR_SHARDS)
    declared = set()
    with closing(PatientConnection(first.redis_port)) as operator, closing(PatientConnection(second.redis_port)) as writer:
        for attempt in range(30):
            prefix = f"race{attempt}:"

            # The write is sent at some moment of the declaration, and is slow in a script.
            def write(prefix=prefix, attempt=attempt):
                threading.Event().wait(attempt * attempt / 5000)
                return writer.ask("EVAL", "for _ = 1, 300000 do end return redis.call('SET', ARGV[1], 'v')", 0, f"{prefix}key")

            with ThreadPoolExecutor() as pool:
                written = pool.submit(write)
                reply = operator.ask("EVENTUAL.DECLARE", prefix, "R", 2, "W", 2)
            assert reply == OK or is_error(reply, "has keys")
            assert written.result() == OK or is_error(written.result(), "eventual")
            assert (reply == OK) != (written.result() == OK)
            assert operator.ask("GET", f"{prefix}key") == (None if reply == OK else b"v")
            declared |= {prefix.encode()} if reply == OK else set()
        assert {fields[1] for fields in operator.ask("EVENTUAL.LIST")} == declared


def copies(cluster):
    """How many strings, members and fields the nodes have in all."""
    return sum(it.metric("quorate_eventual_elements") - it.metric("quorate_eventual_tombstones") for it in cluster.nodes)


@pytest.mark.full
def test_both_sides_of_a_split_take_writes_and_agree_after_it_heals(cluster):
    network = Network(cluster, 5, ["--redis", "--redis-shards", "1"])
    minority, majority = cluster.nodes[:2], cluster.nodes[2:]
    declare(cluster, "cart:", 3, 2, 2)
    left, right = cluster.connect(minority[0]), cluster.connect(majority[0])
    carts = [f"cart:{number}" for number in range(20)]
    before = [("SET", f"{cart}:gone", "v") for cart in carts] + [("SADD", f"{cart}:items", "old", "both") for cart in carts]
    assert left.pipeline(before) == [OK] * 20 + [2] * 20
    cluster.until("all homes have them", lambda: copies(cluster) == 3 * 60)

    network.split(minority)
    for client, name in [(left, "left"), (right, "right")]:
        writes = commands("\n".join(f"INCRBY {it}:count 7; SADD {it}:items {name}; HSET {it}:lines {name} 1" for it in carts))
        assert client.pipeline(writes) == [7, 1, 1] * 20, "this side does not see the writes of the other"
    # A removal takes what its side sees. Each key has one of its three homes on the side of the majority.
    for removal in commands("\n".join(f"DEL {it}:gone; SREM {it}:items old both" for it in carts)):
        cluster.until("the removal sees its key", lambda removal=removal: right.ask(*removal) in (1, 2))
    assert all(reply in (0, 1) for reply in left.pipeline([("SADD", f"{cart}:items", "both") for cart in carts]))
    cluster.until("the majority takes other keys", lambda: ask(majority[0], "SET", "balance", 1) == OK)
    refused = cluster.connect(minority[1])
    refused.send("SET", "balance", 2)
    cluster.until("there are hints", lambda: sum(node.metric("quorate_eventual_hints ") for node in minority) > 0)
    assert len(left.ask("KEYS", "cart:*:count")) == 20
    assert isinstance(refused.read(), Error)

    network.heal()
    await_rest(cluster, cluster.nodes)
    reads = [("GET", "{}:count"), ("SMEMBERS", "{}:items"), ("HKEYS", "{}:lines"), ("EXISTS", "{}:gone")]
    reads = [(command, key.format(cart)) for cart in carts for command, key in reads]
    expected = [b"14", [b"both", b"left", b"right"], [b"left", b"right"], 0] * 20
    # Before any read can repair: each counter, member and field is on exactly its three homes.
    cluster.until("each has three copies", lambda: copies(cluster) == 3 * 120)
    for node in cluster.nodes:
        assert cluster.connect(node).pipeline(reads) == expected


def test_a_lone_node_admits_clients_and_takes_writes_after_its_restart(cluster):
    lone, *others = cluster.start(3, FOUR_SHARDS)
    assert ask(lone, "CONFIG", "SET", "requirepass", "sesame") == OK

    def log_in(port):
        connection = cluster.cleanup.enter_context(closing(Connection(port, WITHIN_S)))
        assert is_error(connection.ask("GET", "cart:count"), "NOAUTH") and is_error(connection.ask("AUTH", "guess"), "WRONGPASS")
        assert connection.ask("AUTH", "sesame") == OK
        return connection

    client = log_in(lone.redis_port)
    probe = "/readyz/eventual_keys"
    assert http(lone, probe) == (503, "[-]eventual_keys failed: this node knows no eventual prefix\n")
    assert client.ask("EVENTUAL.DECLARE", "a b:") == OK
    cluster.until("it serves the prefix", lambda: http(lone, f"{probe}?prefix=a%20b:")[0] == 200)
    assert client.pipeline([("EVENTUAL.DECLARE", "cart:", "R", 1, "W", 1), ("INCR", "cart:first")]) == [OK, 1]
    for node in others:
        node.kill()
    # With W = 1, any disk acknowledges a write. Only now is that certainly this node's.
    assert client.ask("INCR", "cart:count") == 1
    lone.kill()
    for count in (2, 4):
        lone.start()
        cluster.until("it listens", lambda: ask(lone, "PING") is not None)
        client, cluster_client = log_in(lone.redis_port), log_in(lone.redis_port + 1)
        assert client.pipeline([("INCR", "cart:count"), ("WAIT", 1, 0)]) == [count, 0]
        assert {shard[2][1] for shard in cluster_client.ask("CLUSTER", "SLOTS")} == {lone.redis_port + 1}
        assert b"cluster_state:ok" in cluster_client.ask("CLUSTER", "INFO")
        assert cluster_client.ask("INCR", "cart:count") == count + 1
        cluster.until("its probe passes", lambda: http(lone, probe)[0] == http(lone, f"{probe}?prefix=cart:")[0] == 200)
        assert '"a b:" needs 2 members, and this node reaches 1' in http(lone, f"{probe}?prefix=cart:&prefix=a%20b:")[1]
        assert '"cart" is no eventual prefix' in http(lone, f"{probe}?prefix=cart")[1]
        lone.kill()
    for node in cluster.nodes:
        node.start()
    cluster.await_ready(others[0])
    client = log_in(others[0].redis_port)
    cluster.until("the others have the writes", lambda: client.ask("GET", "cart:count") == b"5")
    # A revocation ends an open connection.
    assert client.ask("ACL", "SETUSER", "shop", "on", ">pw", "~cart:mine*", "+@all", "-@admin") == OK
    shop = cluster.connect(lone)
    assert shop.pipeline([("AUTH", "shop", "pw"), ("SET", "cart:mine", "v")]) == [OK, OK]
    assert is_error(shop.ask("GET", "cart:count"), "NOPERM") and is_error(shop.ask("EVENTUAL.DECLARE", "x"), "NOPERM")
    assert client.ask("ACL", "DELUSER", "shop") == 1
    with pytest.raises(ConnectionError):
        shop.ask("GET", "cart:mine")


@pytest.mark.full
def test_a_lone_node_knows_the_last_change_of_the_clusters_users(cluster):
    # Of two nodes, each has every committed entry.
    nodes = cluster.start(2)
    declare(cluster, "cart:", 2, 1, 1)
    for words in (["user", "add", "root:secret"], ["user", "grant-role", "root", "root"], ["auth", "enable"]):
        assert nodes[0].command(*words) is not None, words
    for node in nodes:
        node.kill()
    for lone in nodes:
        lone.start()
        cluster.until("it listens", lambda lone=lone: ask(lone, "PING") is not None)
        with closing(Connection(lone.redis_port, WITHIN_S)) as client:
            assert is_error(client.ask("GET", "cart:k"), "NOAUTH") and is_error(client.ask("AUTH", "root", "guess"), "WRONGPASS")
            assert client.pipeline([("AUTH", "root", "secret"), ("SET", "cart:k", "v")]) == [OK, OK]
        lone.kill()


@pytest.mark.full
def test_a_kill_of_all_nodes_under_load_loses_no_acknowledged_increment(cluster):
    nodes = cluster.start(3)
    declare(cluster, "cart:", 3, 1, 1)
    acknowledged = [0] * 6

    def increment(place):
        with pytest.raises(OSError), closing(Connection(nodes[place % 3].redis_port)) as connection:
            while isinstance(connection.ask("INCR", f"cart:{place}"), int):
                acknowledged[place] += 1

    with ThreadPoolExecutor(6) as pool:
        runs = [pool.submit(increment, place) for place in range(6)]
        cluster.until("there is load", lambda: min(acknowledged) > 200 or any(it.done() for it in runs))
        for node in nodes:
            node.kill()
    for done in runs:
        done.result()
    for node in nodes:
        node.start()
        cluster.until("it listens", lambda node=node: ask(node, "PING") is not None)
    await_rest(cluster, nodes)
    for place, count in enumerate(acknowledged):
        assert int(ask(nodes[0], "GET", f"cart:{place}")) in (count, count + 1)


@pytest.mark.full
def test_keys_with_one_copy_follow_the_members_and_a_silent_one_is_named(cluster):
    (first,) = cluster.start(1)
    declare(cluster, "one:", 1, 1, 1)
    carts, keys = Carts(cluster, 2, 1, 1), [f"one:{number}" for number in range(200)]
    carts.advance(first)
    assert cluster.connect().pipeline([("SET", key, key) for key in keys]) == [OK] * 200
    second = cluster.add_data_node()
    cluster.await_ready(second)
    cluster.until("it gets its share", lambda: second.metric("quorate_eventual_elements") > 50)
    await_rest(cluster, cluster.nodes)
    # No member becomes complete while another is down.
    cluster.until("both are complete", lambda: all(it.metric("quorate_eventual_is_complete") == 1 for it in cluster.nodes))
    carts.advance(second)
    assert second.stop() == 0
    warning = "under-replicated shards of eventual: 1023 (no working replica on n2)"
    status = [cluster.binary, "status", f"--endpoints=127.0.0.1:{first.port}"]
    cluster.until("it is named", lambda: warning in str(subprocess.run(status, capture_output=True, text=True, check=False)))
    second.start()
    cluster.await_ready(second)
    assert first.command("shards", "drain", "n2", "--wait") is not None
    second.kill()
    assert first.command("member", "remove", "n2") is not None
    await_replies(cluster, first, [("GET", key) for key in keys], [key.encode() for key in keys])
    carts.check(first)
