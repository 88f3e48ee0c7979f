"""Keys, fields and members of more than 32 KiB."""

from __future__ import annotations

from clusters import FOUR_SHARDS
from wire import encode

KEY = b"k" * 50_000


def test_long_names_answer_as_valkey_does(script):
    script("compare.py", "--family=long_names", "--shards=4", "--commands=1000")


def test_a_long_key_reaches_listeners_caches_and_blocked_clients(cluster):
    cluster.start(1, FOUR_SHARDS)
    writer, listener, cache, blocked = (cluster.connect() for _ in range(4))
    writer.ask("CONFIG", "SET", "notify-keyspace-events", "Ex")
    listener.ask("SUBSCRIBE", "__keyevent@0__:expired")
    cache.pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("GET", KEY)])
    writer.ask("SET", KEY, 1, "PX", 1)
    assert listener.read()[2] == KEY
    assert repr(KEY) in repr(cache.read())

    blocked.socket.sendall(encode("BZPOPMIN", KEY, 0))
    cluster.until("the client is blocked", lambda: b"blocked_clients:1" in writer.ask("INFO", "clients"))
    writer.ask("ZADD", KEY, 1, KEY)
    assert blocked.read() == [KEY, KEY, b"1"]
