"""Eventual keys that expire, grow large, lose their prefix, and share a connection with other keys."""

import json
import time
from contextlib import closing

import pytest
from eventual_keys import OK, declare
from nodes import WITHIN_S, ask, leader_of
from restoring import run
from wire import Connection, Error


def test_a_prefix_is_altered_to_allow_expiry_and_is_undeclared_when_empty(cluster):
    (node,) = cluster.start(1)
    client, at = cluster.connect(), f"--redis=127.0.0.1:{node.redis_port}"
    declare(cluster, "cart:", 1, 1, 1)
    assert client.ask("HSET", "cart:a", "tea", 1) == 1
    assert "EVENTUAL.ALTER" in client.ask("EXPIRE", "cart:a", 1000).text
    assert "no such eventual prefix" in client.ask("EVENTUAL.ALTER", "cart", "EXPIRY").text
    run(cluster, "eventual", "alter", "cart:", "--expiry", at)
    assert json.loads(run(cluster, "eventual", "list", "--json", at).stdout)[0]["expiry"]
    assert client.ask("EXPIRE", "cart:a", 1000) == 1 and 0 < client.ask("TTL", "cart:a") <= 1000
    assert "present value" in client.ask("EXPIRE", "cart:a", 5, "NX").text
    assert client.pipeline([("PERSIST", "cart:a"), ("TTL", "cart:a"), ("PEXPIRE", "cart:a", 20)]) == [1, -1, 1]
    cluster.until("it expires", lambda: client.pipeline([("KEYS", "cart:*"), ("HLEN", "cart:a")]) == [[], 0])
    assert client.pipeline([("HINCRBY", "cart:a", "tea", 5), ("TTL", "cart:a")]) == [5, -1]

    assert "has keys" in run(cluster, "eventual", "undeclare", "cart:", at, code=1).stderr
    assert client.ask("DEL", "cart:a") == 1
    assert "no such eventual prefix" in run(cluster, "eventual", "undeclare", "cart", at, code=1).stderr
    assert "is not declared" in run(cluster, "eventual", "undeclare", "basket:", at).stdout
    assert "are linearizable" in run(cluster, "eventual", "undeclare", "cart:", at).stdout
    assert client.pipeline([("EVENTUAL.LIST",), ("LPUSH", "cart:a", "v"), ("DEL", "cart:a")]) == [[], 1, 1]
    run(cluster, "eventual", "declare", "cart:", "-n1", "--expiry", at)
    assert client.pipeline([("SETEX", "cart:a", 1000, "v"), ("GET", "cart:a")]) == [OK, b"v"]


def test_a_user_who_may_not_list_prefixes_undeclares_one(cluster):
    (node,) = cluster.start(1)
    client = cluster.connect()
    declare(cluster, "cart:", 1, 1, 1)
    assert client.ask("ACL", "SETUSER", "ann", "on", ">of-ann", "~*", "+@all", "-eventual.list") == OK
    # The command logs in only if the node demands a login.
    assert client.ask("ACL", "SETUSER", "default", ">secret") == OK
    login = [f"--redis=127.0.0.1:{node.redis_port}", "--redis-user=ann", "--redis-password=of-ann"]
    assert "eventual.list" in run(cluster, "eventual", "list", *login, code=1).stderr
    assert "are linearizable" in run(cluster, "eventual", "undeclare", "cart:", *login).stdout
    assert client.ask("EVENTUAL.LIST") == []


@pytest.mark.full
def test_a_hash_of_70_mb_is_counted_listed_and_exported(cluster):
    (node,) = cluster.start(1)
    declare(cluster, "cart:", 1, 1, 1)
    client, value = cluster.connect(), b"v" * 500_000
    fields = [b"%d" % number for number in range(100, 240)]
    for field in fields:
        cluster.until("it is stored", lambda field=field: client.ask("HSET", "cart:big", field, value) in (0, 1))
    assert client.pipeline([("HLEN", "cart:big"), ("HKEYS", "cart:big")]) == [len(fields), fields]
    cluster.until("a string is stored", lambda: client.ask("SET", "cart:text", b"t" * 500_000) == OK)
    assert sum(map(len, client.ask("MGET", *["cart:text"] * 80))) == 40_000_000
    cursor, scanned = 0, []
    while cursor != b"0":
        cursor, page = client.ask("HSCAN", "cart:big", cursor)
        scanned += page[::2]
    assert sorted(scanned) == fields
    with closing(Connection(node.redis_port, WITHIN_S)) as replica:
        assert replica.ask("REPLCONF", "capa", "eof", "rdb-only", 1) == OK
        replica.send("SYNC")
        file = replica.file.read()
    assert file.count(value) == len(fields) and file[-40:] in file[:50]


@pytest.mark.full
def test_without_a_majority_other_keys_do_not_hold_up_a_cart(cluster):
    lone, second, third = cluster.start(3)
    declare(cluster, "cart:", 3, 1, 1)
    third.kill()
    with closing(Connection(lone.redis_port, WITHIN_S)) as client:
        cluster.until("it is refused", lambda: "stays eventual" in client.ask("EVENTUAL.UNDECLARE", "cart:").text)
        second.kill()
        # If each of them waited for a majority, these commands would take more than an hour.
        for count in range(1, 401):
            *others, cart = client.pipeline([("GET", "price"), ("PING",), ("SET", "price", 1), ("INCR", "cart:a")])
            assert isinstance(others[2], Error) and cart == count
        # The replies leave together, so waits for a majority would outlast the socket's timeout.
        listening = [("SUBSCRIBE", "news"), ("PSUBSCRIBE", "n*"), ("CLIENT", "TRACKING", "ON")]
        *others, cart = client.pipeline([*listening * 50, ("INCR", "cart:a")])
        assert all(it.text.startswith("CLUSTERDOWN") for it in others) and cart == 401
    second.start()
    cluster.until("other keys work again", lambda: ask(lone, "SET", "price", 2) == OK)
    cluster.until("subscriptions work again", lambda: ask(lone, "SUBSCRIBE", "news") == [b"subscribe", b"news", 1])


@pytest.mark.full
def test_a_command_waits_for_an_election(cluster):
    nodes = cluster.start(3)
    declare(cluster, "cart:", 3, 1, 1)
    cluster.until("all serve", lambda: all(ask(node, "SET", "price", 1) == OK for node in nodes))
    leader = leader_of(nodes)
    client = cluster.connect(next(node for node in nodes if node is not leader))
    began = time.monotonic()
    cluster.until("the node has a lease", lambda: client.ask("GET", "price") == b"1")
    leader.kill()
    # A slow host may need longer for the election than a command waits.
    assert client.ask("GET", "price") == b"1" or time.monotonic() - began >= 2
