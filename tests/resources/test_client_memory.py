"""When clients need more than the node's pools have, those that read wait, and those that stall are cut off."""

import base64
import json
import os
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse

import pytest
from clusters import Cluster, http
from kafka_connection import Connection as KafkaConnection
from kafka_protocol import batch, batches
from nodes import WITHIN_S, Node, has_timed_out
from restoring import redis
from wire import Error, Status, encode

MIB = 1 << 20
FLAGS = ("--redis", "--memory", "256MiB")
EVICTION = "clients that have stopped"


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def call(node: Node, path: str, **request: object) -> dict:
    status, body = http(node, f"/v3/kv/{path}", json.dumps(request).encode())
    assert status == 200, body
    return json.loads(body)


def narrow_socket(cluster: Cluster, port: int) -> socket.socket:
    """A connection whose kernel takes little that the client has not read."""
    client = cluster.cleanup.enter_context(socket.socket())
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
    client.settimeout(WITHIN_S)
    client.connect(("127.0.0.1", port))
    return client


def stall_readers(cluster: Cluster, shards: int, command: tuple, first_byte: bytes) -> tuple[Node, bytes]:
    """Starts a node with a long value at the key `a`. Unread replies to the command leave no room for one more."""
    # In a smaller budget, a flush of the value could make memory tight, which halves the pool.
    (node,) = cluster.start(1, ("--redis", "--redis-shards", str(shards), "--memory", "512MiB"))
    value = os.urandom(15 * MIB)
    assert redis(cluster, node).ask("SET", "a", value) == Status("OK")
    for _ in range(4):
        stalled = narrow_socket(cluster, node.redis_port)
        stalled.sendall(encode(*command))
        assert stalled.recv(1) == first_byte
    return node, value


def read_whole(cluster: Cluster, node: Node, *commands: tuple) -> list:
    """The replies to reads. A stall of the host can time them out, or rightly have this reader cut off too."""
    replies = []

    def is_answered() -> bool:
        with suppress(ConnectionError), closing(cluster.connect(node)) as reader:
            replies[:] = reader.pipeline([*commands, ("PING",)])
        return bool(replies) and not any(map(has_timed_out, replies))

    cluster.until("the reads are answered", is_answered)
    return replies[:-1]


def test_stalled_redis_readers_make_room_for_one_that_reads(cluster: Cluster) -> None:
    node, value = stall_readers(cluster, 1, ("GET", "a"), b"$")
    assert redis(cluster, node).ask_all([("SET", "small", 1), ("GET", "small")]) == [Status("OK"), b"1"]
    assert EVICTION not in node.log.read_text()
    replies = read_whole(cluster, node, *[("GET", "a")] * 3, ("MULTI",), ("GET", "a"), ("EXEC",))
    are_right = replies == [value] * 3 + [Status("OK"), Status("QUEUED"), [value]]
    assert are_right and f"(--memory 512MiB): {EVICTION}" in node.log.read_text()


def test_a_read_across_shards_waits_for_room_only_if_it_is_long(cluster: Cluster) -> None:
    node, value = stall_readers(cluster, 2, ("MGET", "a", "b"), b"*")
    assert redis(cluster, node).ask("MGET", "{a}small", "b") == [None, None]
    assert EVICTION not in node.log.read_text()
    is_right = read_whole(cluster, node, ("MGET", "a", "b")) == [[value, None]]
    assert is_right and EVICTION in node.log.read_text()


def test_more_writers_than_the_window_admits_each_get_their_previous_value(cluster: Cluster) -> None:
    (node,) = cluster.start(1, ("--memory", "128MiB"))
    key, values = b64(b"key"), [b64(b"%d" % number) for number in range(100)]
    call(node, "put", key=key, value=values[0])
    with ThreadPoolExecutor(32) as pool:
        previous = list(pool.map(lambda it: call(node, "put", key=key, value=it, prev_kv=True)["prev_kv"], values[1:]))
    previous += call(node, "deleterange", key=key, prev_kv=True)["prev_kvs"]
    assert sorted(it["value"] for it in previous) == sorted(values)


def test_a_script_beyond_the_budget_is_told_the_limit_and_has_no_effect(cluster: Cluster) -> None:
    (node,) = cluster.start(1, ("--redis", "--memory", "128MiB"))
    script = "redis.call('SET', KEYS[1], 1) local s = ('x'):rep(1024):rep(1024) return #(" + "..".join("s" * 40) + ")"
    client = redis(cluster, node)
    cluster.until("the script is refused", lambda: "--memory" in str(client.ask("EVAL", script, 1, "key")))
    assert client.ask("EVAL", "return redis.call('EXISTS', KEYS[1])", 1, "key") == 0


def test_subscriptions_are_counted_and_refused_beyond_the_budget(cluster: Cluster) -> None:
    (node,) = cluster.start(1, ("--redis", "--memory", "128MiB"))
    reserved = 'quorate_memory_pool_reserved_bytes{pool="subscriptions"}'
    with closing(cluster.connect(node)) as client:
        refusal = client.ask("SUBSCRIBE", *(os.urandom(20_000) for _ in range(100)))
        assert isinstance(refusal, Error) and "--memory 128MiB" in refusal.text
        cluster.until("a short name fits", lambda: not isinstance(client.ask("SUBSCRIBE", "news"), Error))
        assert node.metric(reserved) > 0
    cluster.until("the memory is released", lambda: node.metric(reserved) == 0)


def test_an_unfinished_request_makes_room_and_is_told_the_limit(cluster: Cluster) -> None:
    (node,) = cluster.start(1, FLAGS)
    stalled, value = cluster.connect(node), bytes(12 * MIB)
    stalled.socket.sendall(encode("SET", "stalled", value)[:MIB])
    cluster.until(
        "the request has begun", lambda: node.metric('quorate_memory_pool_reserved_bytes{pool="requests"}') > MIB
    )
    assert redis(cluster, node).ask("SET", "whole", value) == Status("OK")
    refusal = stalled.read()
    assert isinstance(refusal, Error) and "--memory 256MiB" in refusal.text


@pytest.mark.full
def test_simultaneous_large_writes_and_ranges_of_the_gateway_wait_and_arrive_whole(cluster: Cluster) -> None:
    """This demands a speed: a client that gets no core for two seconds is cut off."""
    (node,) = cluster.start(1, FLAGS)
    pairs = [(b64(b"file/%02d" % number), b64(os.urandom(MIB))) for number in range(12)]

    def is_whole(limit: int) -> bool:
        answer = call(node, "range", key=b64(b"file/"), range_end=b64(b"file0"), limit=limit)
        assert list(answer) == ["header", "kvs", "more", "count"] and answer["count"] == "12"
        return [(it["key"], it["value"]) for it in answer["kvs"]] == pairs[:limit]

    with ThreadPoolExecutor(12) as threads:
        list(threads.map(lambda pair: call(node, "put", key=pair[0], value=pair[1]), pairs))
        assert all(threads.map(is_whole, range(1, 12)))


@pytest.mark.full
def test_a_paused_watcher_gets_its_events_without_a_gap_until_it_is_cut_off(cluster: Cluster) -> None:
    (node,) = cluster.start(1, FLAGS)
    written = [call(node, "put", key=b64(b"k"), value=b64(os.urandom(MIB)))["header"]["revision"] for _ in range(10)]

    def watch() -> HTTPResponse:
        connection = HTTPConnection("127.0.0.1", node.port)
        connection.sock = narrow_socket(cluster, node.port)
        connection.request("POST", "/v3/watch", json.dumps({"create_request": {"key": b64(b"k"), "start_revision": 1}}))
        return connection.getresponse()

    def revisions(response: HTTPResponse) -> list[str]:
        seen = []
        with closing(response), suppress(HTTPException, ConnectionError):
            while len(seen) < len(written) and (line := response.readline()).endswith(b"\n"):
                seen += [it["kv"]["mod_revision"] for it in json.loads(line)["result"].get("events", [])]
        return seen

    paused = [watch() for _ in range(24)]
    cluster.until("a watcher is cut off", lambda: EVICTION in node.log.read_text())
    assert revisions(watch()) == written
    for seen in map(revisions, paused):
        assert seen == written[: len(seen)]


@pytest.mark.full
def test_stalled_fetchers_make_room_for_a_consumer(cluster: Cluster) -> None:
    (node,) = cluster.start_kafka(1, FLAGS)
    consumer, *stalled = (cluster.cleanup.enter_context(closing(KafkaConnection(node.kafka_port))) for _ in range(25))
    consumer.create_topic("large")
    for _ in range(4):
        assert consumer.produce("large", batch(bytes(1_000_000)))["ErrorCode"] == 0
    for client in stalled * 10:
        with suppress(ConnectionError):
            client.send("Fetch", 12, MaxBytes=16 * MIB, **client.fetch_request("large", 0, PartitionMaxBytes=16 * MIB))
    cluster.until("a fetcher is cut off", lambda: EVICTION in node.log.read_text())
    cluster.until(
        "records arrive", lambda: [offset for offset, _ in batches(consumer.fetch("large", 3)["Records"] or b"")] == [3]
    )
