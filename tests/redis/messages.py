#!/usr/bin/env python3
"""Has clients of three nodes subscribe, publish and cache, while a shard is split and a leader is killed.

    tests/redis/messages.py target/release/quorate

The dialogues of `messages.txt` are compared with Valkey. redis-py is in an environment of its own in the cache.
"""

from __future__ import annotations

import argparse
import os
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools"))

from clients import PACKAGE
from clusters import temporary_cluster
from nodes import Node, PatientConnection, ask, await_leaders, leader_of, wait_until
from wire import Connection, Push, Reply, Status, encode

SHARDS = 3
OK = Status("OK")
FLUSH = Push([b"invalidate", None])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the server")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.inside:
        from local_cluster import python_with

        python = python_with("redis-py", PACKAGE)
        sys.exit(subprocess.run([python, __file__, *sys.argv[1:], "--inside"], check=False).returncode)
    # An election flushes caches, so a busy machine must not cause one. A killed leader is still replaced quickly.
    os.environ["QUORATE_ELECTION_TIMEOUT"] = "3000"
    with temporary_cluster(options.program) as cluster:
        port, nodes = cluster.start_valkey(), cluster.start_shards(3, SHARDS)
        wait_until(nodes, "all nodes take messages", lambda: all(ask(node, "PUBLISH", "a", "b") == 0 for node in nodes))
        # A handover flushes caches, which Valkey would not do.
        assert nodes[0].command("shards", "placement", "--balancer", "off") is not None
        dialogues_are_those_of_valkey(port, nodes[0].redis_port)
        messages_come_once_and_in_order(nodes)
        changes_through_any_node_are_told(nodes)
        a_blocked_client_gets_messages_and_then_its_element(nodes)
        expiry_and_eviction_are_notified(nodes)
        redis_py_subscribes_and_caches(nodes)
        a_subscriber_that_does_not_read_is_closed(nodes)
        a_split_leaves_no_gap(nodes)
        a_dead_leader_leaves_no_gap(nodes)
    print("all subscribers and caches were told what they should be")


def connect(port: int, version: int = 3) -> Connection:
    connection = Connection(port)
    connection.ask("HELLO", version)
    return connection


def sent_to(connection: Connection) -> list[Reply]:
    """All that a client was sent so far, with one push for each key that is invalidated."""
    connection.send("PING", "end")
    found: list[Reply] = []
    for reply in iter(connection.read, b"end"):
        match reply:
            case [b"pong", b"end"]:
                break
            case Push([b"invalidate", list(keys)]):
                found.extend(Push([b"invalidate", [key]]) for key in keys)
            case _:
                found.append(reply)
    return found


def play(port: int, version: int, lines: list[str]) -> Iterator[list[list[Reply]]]:
    """For each line of a dialogue, what each client was sent."""
    with ExitStack() as stack:
        clients = {name: stack.enter_context(closing(connect(port, version))) for name in "abc"}
        numbers = {f"@{name}": str(client.ask("CLIENT", "ID")) for name, client in clients.items()}
        clients["a"].ask("FLUSHALL")
        queueing = None
        for line in lines:
            name, *words = (numbers.get(word, word) for word in shlex.split(line))
            clients[name].send(*words)
            queueing = {"MULTI": name, "EXEC": None}.get(words[0], queueing)
            if queueing:
                yield [[clients[name].read()]]
            else:
                # The client that has asked comes first: once it is answered, the others were sent their part.
                order = [clients[each] for each in [name, *sorted(set(clients) - {name})]]
                first = [sent_to(client) for client in order]
                # A push may follow the first PING: if that arrived together with the command, or if it is redirected.
                sent = [before + sent_to(client) for before, client in zip(first, order, strict=True)]
                # Keys of several shards are told in any order.
                yield [sorted(each, key=repr) if words[0] == "MSET" else each for each in sent]
        for client in clients.values():
            client.send("RESET")
            sent_to(client)


def dialogues_are_those_of_valkey(valkey_port: int, port: int) -> None:
    differences = []
    for block in Path(__file__).with_suffix(".txt").read_text().split("\n\n"):
        lines = [line for line in block.splitlines() if not line.startswith("#")]
        for version in (2, 3):
            both = zip(lines, play(valkey_port, version, lines), play(port, version, lines), strict=True)
            differences += [f"{line}\n  Valkey:  {one}\n  Quorate: {other}" for line, one, other in both if one != other]
    assert not differences, "\n".join(differences)


def subscribe(node: Node, *words: str) -> Connection:
    connection = connect(node.redis_port)
    reply = connection.ask(*words)
    assert isinstance(reply, Push), reply
    return connection


def payload(push: Reply) -> int:
    assert isinstance(push, Push) and isinstance(push.words[-1], bytes), push
    return int(push.words[-1])


def publish_beside_a_key(publisher: Connection, number: int) -> Reply:
    """Publishes through the shard of a key. Returns how many have got the message."""
    publisher.socket.sendall(encode("MULTI") + encode("SET", f"key:{number}", 1) + encode("PUBLISH", "news", number))
    publisher.send("EXEC")
    reply = [publisher.read() for _ in range(4)][-1]
    return reply[1] if isinstance(reply, list) else reply


def messages_come_once_and_in_order(nodes: list[Node]) -> None:
    subscribers = [subscribe(node, "PSUBSCRIBE", "news*") for node in nodes]
    publisher = connect(nodes[0].redis_port)
    for number in range(30):
        assert publish_beside_a_key(publisher, number) == len(nodes)
    publisher.socket.sendall(b"".join(encode("PUBLISH", f"news{number % 7}", number) for number in range(30, 2000)))
    assert [publisher.read() for _ in range(30, 2000)] == [len(nodes)] * 1970
    for subscriber in subscribers:
        assert [payload(push) for push in sent_to(subscriber)] == list(range(2000))
        subscriber.close()
    wait_until(nodes, "closed connections do not count", lambda: publisher.ask("PUBLISH", "news", 0) == 0)


def track(node: Node, *keys: str) -> Connection:
    connection = connect(node.redis_port)
    assert connection.ask("CLIENT", "TRACKING", "on") == OK
    connection.ask("MGET", *keys)
    return connection


def changes_through_any_node_are_told(nodes: list[Node]) -> None:
    for node in nodes:
        with closing(track(nodes[0], "cached")) as client:
            assert ask(node, "SET", "cached", 1) == OK
            assert client.read() == Push([b"invalidate", [b"cached"]])
    with closing(track(nodes[1], "other")) as client:
        assert client.ask("SET", "short", 1, "PX", 200) == OK
        if client.ask("GET", "short") is not None:
            assert client.read() == Push([b"invalidate", [b"short"]])
        assert ask(nodes[2], "FLUSHALL") == OK
        while client.read() != FLUSH:
            pass


def a_blocked_client_gets_messages_and_then_its_element(nodes: list[Node]) -> None:
    with closing(subscribe(nodes[0], "SUBSCRIBE", "news")) as client:
        client.send("BLPOP", "jobs", 0)
        for number in range(10):
            assert ask(nodes[1], "PUBLISH", "news", number) == 1
            assert payload(client.read()) == number
        assert ask(nodes[2], "RPUSH", "jobs", "job") == 1
        assert client.read() == [b"jobs", b"job"]


def expiry_and_eviction_are_notified(nodes: list[Node]) -> None:
    """Leaves the setting on, for the tests of splits and leaders."""
    assert ask(nodes[0], "CONFIG", "SET", "notify-keyspace-events", "E$xe") == OK
    for event, words in (
        ("expired", ["PEXPIRE", "doomed", "50"]),
        ("evicted", ["CONFIG", "SET", "maxmemory-policy", "allkeys-random", "maxmemory", "1"]),
    ):
        channel = f"__keyevent@0__:{event}"
        assert ask(nodes[0], "SET", "doomed", 1) == OK
        with closing(subscribe(nodes[1], "SUBSCRIBE", channel)) as subscriber, closing(track(nodes[2], "doomed")) as client:
            ask(nodes[0], *words)
            assert subscriber.read() == Push([b"message", channel.encode(), b"doomed"])
            assert client.read() == Push([b"invalidate", [b"doomed"]])
    assert ask(nodes[0], "CONFIG", "SET", "maxmemory", "0") == OK


def check_all_shards_notify(node: Node) -> None:
    with closing(subscribe(node, "SUBSCRIBE", "__keyevent@0__:set")) as subscriber:
        assert ask(node, "MSET", *(word for number in range(50) for word in (number, 1))) == OK
        assert sorted(map(payload, sent_to(subscriber))) == list(range(50))


def redis_py_subscribes_and_caches(nodes: list[Node]) -> None:
    import redis  # type: ignore[import-not-found]
    from redis.cache import CacheConfig  # type: ignore[import-not-found]

    writer = redis.Redis(port=nodes[1].redis_port)
    for version in (2, 3):
        with redis.Redis(port=nodes[0].redis_port, protocol=version).pubsub() as subscriber:
            subscriber.subscribe(f"py{version}")
            assert subscriber.get_message(timeout=30)["type"] == "subscribe"
            assert writer.publish(f"py{version}", "hello") == 1
            assert subscriber.get_message(timeout=30)["data"] == b"hello"
    with redis.Redis(port=nodes[0].redis_port, protocol=3, cache_config=CacheConfig()) as cached:
        writer.set("py", "old")
        assert cached.get("py") == b"old" and cached.get_cache().size == 1
        writer.set("py", "new")
        wait_until(nodes, "redis-py drops the old value", lambda: cached.get("py") == b"new")


def a_subscriber_that_does_not_read_is_closed(nodes: list[Node]) -> None:
    # Each message is pushed once for each pattern, so little is published.
    with closing(subscribe(nodes[0], "PSUBSCRIBE", *("flood" + "*" * stars for stars in range(100)))):
        assert ask(nodes[1], "PUBLISH", "flood", "x" * 100_000) == 100
        wait_until(nodes, "the subscriber is closed", lambda: ask(nodes[1], "PUBLISH", "flood", "x" * 100_000) == 0)


def check_no_gap(subscriber: Connection, acknowledged: list[int]) -> None:
    """A subscriber gets each acknowledged message, once and in order."""
    found: list[int] = []
    while acknowledged[-1] not in found:
        found.append(payload(subscriber.read()))
    assert found == sorted(set(found)) and set(acknowledged) <= set(found), (found, acknowledged)


def check_still_tracks(client: Connection, writer: Node) -> None:
    """A cache is flushed only if a shard was silent for a second."""
    assert PatientConnection(writer.redis_port).ask("SET", "cached", 2) == OK
    assert client.read() in (Push([b"invalidate", [b"cached"]]), FLUSH)


def a_split_leaves_no_gap(nodes: list[Node]) -> None:
    subscriber, client = subscribe(nodes[0], "SUBSCRIBE", "news"), track(nodes[0], "cached")
    last = nodes[0].shards()[-1]
    assert nodes[0].command("shards", "split", str(last["id"])) is not None
    await_leaders(nodes, SHARDS + 1)
    check_still_tracks(client, nodes[1])
    publisher = connect(nodes[1].redis_port)
    assert all(isinstance(publish_beside_a_key(publisher, number), int) for number in range(30))
    check_no_gap(subscriber, list(range(30)))
    subscriber.close()
    check_all_shards_notify(nodes[2])


def a_dead_leader_leaves_no_gap(nodes: list[Node]) -> None:
    dead = leader_of(nodes)
    one, other = (node for node in nodes if node is not dead)
    subscriber, client = subscribe(one, "SUBSCRIBE", "last"), track(one, "cached")
    notified = subscribe(one, "PSUBSCRIBE", "__keyevent*:set")
    # Publishers must not wait for this one.
    lost = subscribe(dead, "SUBSCRIBE", "last")
    publisher, acknowledged = connect(other.redis_port), []
    for number in range(40):
        if number == 20:
            dead.kill()
            PatientConnection(other.redis_port).ask("SET", "{b}unseen", 1)
        if isinstance(publisher.ask("PUBLISH", "last", number), int):
            acknowledged.append(number)
    check_no_gap(subscriber, acknowledged)
    assert "{b}unseen" in repr(notified.read())
    check_still_tracks(client, other)
    lost.close()
    await_leaders([one, other], SHARDS + 1)
    check_all_shards_notify(other)
    again = subscribe(one, "SUBSCRIBE", "again")
    assert publisher.ask("PUBLISH", "again", 1) == 1 and payload(again.read()) == 1


if __name__ == "__main__":
    main()
