"""With `--memory 256MiB`, no load takes a node beyond 1.25 times its budget, and other clients go on. `-s` shows the peaks."""

import base64
import json
import os
import re
import resource
import socket
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, suppress
from pathlib import Path

import pytest
from clusters import Cluster, http, node_ports
from kafka_connection import Connection as KafkaConnection
from kafka_connection import new_topic
from kafka_protocol import batch
from nodes import WITHIN_S, Node, has_timed_out
from tracked_topic import await_health
from wire import Connection, Error, encode

MIB = 1 << 20
BUDGET_MIB = 256
FLAGS = ("--redis", "--memory", f"{BUDGET_MIB}MiB")
# For how long paused clients stay, so that the node has time to build their replies.
PAUSE_S = 3
# About the code of `cargo up`. The binary of `cargo test` has twice as much, and some kernels map nearly all of it.
CODE_MIB = 48


def peak_mib(pid: int) -> int:
    """The most resident memory, without the code that only a build for tests has."""
    status = Path(f"/proc/{pid}/status").read_text()
    peak, code = (int(re.search(rf"{name}:\s+(\d+)", status)[1]) >> 10 for name in ("VmHWM", "RssFile"))
    return peak - max(0, code - CODE_MIB)


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def post(path: str, message: dict) -> bytes:
    body = json.dumps(message)
    return f"POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


def paused(cluster: Cluster, port: int, request: bytes, count: int) -> list[socket.socket]:
    """Clients that send a request, and read nothing."""
    clients = [cluster.cleanup.enter_context(socket.socket()) for _ in range(count)]
    for client in clients:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        client.settimeout(WITHIN_S)
        client.connect(("127.0.0.1", port))
        client.sendall(request)
    return clients


def beginnings(clients: list[socket.socket]) -> list[bytes]:
    """The first bytes that paused clients have got."""
    time.sleep(PAUSE_S)
    found = []
    for client in clients:
        client.setblocking(False)
        with suppress(OSError):
            found.append(client.recv(2048, socket.MSG_PEEK))
    return found


def write(cluster: Cluster, port: int, *commands: tuple) -> None:
    """Repeats Redis commands until they succeed. An error must be a timeout, or name its limit."""

    def is_done() -> bool:
        with suppress(OSError), closing(Connection(port)) as connection:
            errors = [it for it in connection.pipeline(commands) if isinstance(it, Error)]
            assert all("--memory" in it.text or "maxmemory" in it.text or has_timed_out(it) for it in errors), errors[:3]
            return not errors
        return False

    cluster.until(f"{commands[0][:2]} succeeds", is_done)


def put(cluster: Cluster, node: Node, key: bytes, value: bytes) -> None:
    body = json.dumps({"key": b64(key), "value": b64(value)}).encode()
    cluster.until(f"{key} is put", lambda: http(node, "/v3/kv/put", body)[0] == 200)


def unread_redis_replies(cluster: Cluster, node: Node) -> None:
    write(cluster, node.redis_port, ("SET", "report", os.urandom(15 * MIB)))
    for reply in beginnings(paused(cluster, node.redis_port, encode("GET", "report"), 120)):
        assert not reply.startswith(b"-") or b"--memory" in reply or has_timed_out(Error(reply[1:].decode().strip())), reply


def unread_gateway_replies(cluster: Cluster, node: Node) -> None:
    for number in range(20):
        put(cluster, node, b"file/%d" % number, os.urandom(MIB))
    request = post("/v3/kv/range", {"key": b64(b"file/"), "range_end": b64(b"file0")})
    for reply in beginnings(paused(cluster, node.port, request, 50)):
        assert not reply.startswith(b"HTTP/1.1 429") or b"--memory" in reply, reply


def unread_after(cluster: Cluster, node: Node, store: str, *commands: tuple) -> None:
    """Stores a long value with the command `store`. Then many clients send the commands, and read nothing."""
    write(cluster, node.redis_port, (store, "report", os.urandom(15 * MIB)))
    await_shortage(cluster, node, paused(cluster, node.redis_port, b"".join(encode(*it) for it in commands), 120))


def await_shortage(cluster: Cluster, node: Node, clients: list[socket.socket]) -> None:
    cluster.until("replies fill their pool", lambda: "for unread replies are used up" in node.log.read_text())
    cluster.until("a reply has begun", lambda: any(len(it) > 500 for it in beginnings(clients)))


def unread_scripts(cluster: Cluster, node: Node) -> None:
    unread_after(cluster, node, "SET", ("EVAL", "return redis.call('GET', KEYS[1])", 1, "report"))


def unread_getex(cluster: Cluster, node: Node) -> None:
    unread_after(cluster, node, "SET", ("GETEX", "report", "EX", 3600))


def unread_old_values(cluster: Cluster, node: Node) -> None:
    unread_after(cluster, node, "SET", ("SET", "report", "new", "NX", "GET"))


def unread_lmove(cluster: Cluster, node: Node) -> None:
    unread_after(cluster, node, "RPUSH", ("LMOVE", "report", "report", "LEFT", "RIGHT"))


def unread_blmove(cluster: Cluster, node: Node) -> None:
    unread_after(cluster, node, "RPUSH", ("BLMOVE", "report", "report", "LEFT", "RIGHT", 0))


def unread_unknown_key(cluster: Cluster, node: Node) -> None:
    # No request or reply has shown that this key is long.
    write(cluster, node.redis_port, ("SETRANGE", "sparse", 15 * MIB, "end"))
    await_shortage(cluster, node, paused(cluster, node.redis_port, encode("GETEX", "sparse", "EX", 3600), 120))


def unread_exec(cluster: Cluster, node: Node) -> None:
    unread_after(cluster, node, "SET", ("MULTI",), ("INCR", "views"), ("GET", "report"), ("EXEC",))


def unread_mixed_batches(cluster: Cluster, node: Node) -> None:
    unread_after(cluster, node, "SET", ("INCR", "views"), ("GET", "report"))


def unread_etcd_transactions(cluster: Cluster, node: Node) -> None:
    for number in range(15):
        put(cluster, node, b"file/%d" % number, os.urandom(MIB))
    success = [
        {"request_put": {"key": b64(b"viewed"), "prev_kv": True}},
        {"request_range": {"key": b64(b"file/"), "range_end": b64(b"file0")}},
    ]
    await_shortage(cluster, node, paused(cluster, node.port, post("/v3/kv/txn", {"success": success}), 120))


def paused_watchers(cluster: Cluster, node: Node) -> None:
    # From the first revision on, so a watch that begins late gets all values too.
    paused(cluster, node.port, post("/v3/watch", {"create_request": {"key": b64(b"routes"), "start_revision": 1}}), 300)
    for _ in range(15):
        put(cluster, node, b"routes", os.urandom(MIB))
    time.sleep(PAUSE_S)


def create_topic(cluster: Cluster, count: int) -> None:
    topics = [new_topic("logs", count)]
    with closing(KafkaConnection(cluster.nodes[0].kafka_port)) as broker:
        # Code 36 says that the topic exists.
        cluster.until("the topic exists", lambda: broker.ask("CreateTopics", 7, Topics=topics)["Topics"][0]["ErrorCode"] in (0, 36))


def fill_partitions(cluster: Cluster, nodes: list[Node], count: int) -> None:
    brokers = [KafkaConnection(it.kafka_port) for it in nodes]
    cluster.cleanup.callback(lambda: [it.close() for it in brokers])
    records = batch(os.urandom(MIB // 2))

    def is_appended(partition: int) -> bool:
        try:
            if brokers[0].produce("logs", records, partition=partition)["ErrorCode"] == 0:
                return True
        except OSError:
            brokers[0].close()
            brokers[0] = KafkaConnection(brokers[0].port)
        brokers.append(brokers.pop(0))
        return False

    for number in range(4 * count):
        cluster.until("a batch is appended", lambda partition=number // 4: is_appended(partition))


def many_partitions(cluster: Cluster, node: Node, count: int = 1000) -> None:
    create_topic(cluster, count)
    fill_partitions(cluster, cluster.nodes, count)


def some_partitions(cluster: Cluster, node: Node) -> None:
    many_partitions(cluster, node, 150)


def fill_cache(cluster: Cluster, port: int) -> None:
    for step in range(100):
        write(cluster, port, *(("SET", f"page:{step}:{number}", os.urandom(8000), "EX", 3600) for number in range(250)))


def full_cache(cluster: Cluster, node: Node) -> None:
    write(cluster, node.redis_port, ("CONFIG", "SET", "maxmemory", "64mb", "maxmemory-policy", "allkeys-lru"))
    fill_cache(cluster, node.redis_port)


def merged_long_values(cluster: Cluster, node: Node) -> None:
    # The hash tag makes the values neighbours in the tables, which is the worst case for a merge.
    for number in range(32):
        write(cluster, node.redis_port, ("SET", f"{{long}}{number}", bytes([number]) * (16 * MIB)))
    cluster.until("all tables are merged", lambda: node.command("defrag") is not None)


def silent_peer_connections(cluster: Cluster, node: Node) -> None:
    def is_open(client: socket.socket) -> bool:
        client.setblocking(False)
        try:
            client.recv(1, socket.MSG_PEEK)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        return False

    clients = paused(cluster, node.port + 1, b"", 1100)
    cluster.until("most silent connections are closed", lambda: sum(map(is_open, clients)) <= 128)
    cluster.until("it is logged", lambda: "connections that have not said who they are" in node.log.read_text())


QUICK = [unread_redis_replies, unread_gateway_replies, paused_watchers, silent_peer_connections]
SLOW = [many_partitions, full_cache, merged_long_values]
UNREPEATABLE = [
    unread_scripts,
    unread_getex,
    unread_old_values,
    unread_lmove,
    unread_blmove,
    unread_unknown_key,
    unread_exec,
    unread_mixed_batches,
    unread_etcd_transactions,
]
CASES = [
    *(pytest.param(1, [it], id=f"1-{it.__name__}") for it in [*QUICK, some_partitions]),
    *(pytest.param(1, [it], id=f"1-{it.__name__}", marks=pytest.mark.full) for it in SLOW + UNREPEATABLE),
    *(pytest.param(3, [it], id=f"3-{it.__name__}", marks=pytest.mark.full) for it in QUICK + SLOW + UNREPEATABLE),
    *(pytest.param(count, QUICK + SLOW, id=f"{count}-mix", marks=pytest.mark.full) for count in (1, 3)),
]


def assert_within_budget(what: str, pids: list[int]) -> None:
    peaks = [peak_mib(pid) for pid in pids]
    print(f"peak MiB, {what}: {peaks}")
    assert max(peaks) < 1.25 * BUDGET_MIB


@pytest.mark.parametrize(("count", "loads"), CASES)
def test_a_node_stays_within_its_budget(cluster: Cluster, count: int, loads: list[Callable[[Cluster, Node], None]]) -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    node, *_ = cluster.start_kafka(count, FLAGS)
    with ThreadPoolExecutor(len(loads)) as threads:
        pending = started = [threads.submit(load, cluster, node) for load in loads]
        while pending:
            pending = wait(pending, timeout=0.5).not_done
            write(cluster, node.redis_port, ("SET", "bystander", 1), ("GET", "bystander"))
            put(cluster, node, b"bystander", b"1")
    assert_within_budget(" + ".join(it.__name__ for it in loads), [it.process.pid for it in cluster.nodes])
    for load in started:
        load.result()
    node.kill()
    node.start()
    cluster.await_ready(node)
    write(cluster, node.redis_port, ("SET", "bystander", 2))
    assert_within_budget("after a restart", [node.process.pid])


@pytest.mark.parametrize("count", [200, pytest.param(2000, marks=pytest.mark.full)])
def test_a_broker_that_returns_gets_its_snapshots_within_the_budget(cluster: Cluster, count: int) -> None:
    *leaders, away = cluster.start_kafka(3, FLAGS)
    create_topic(cluster, count)
    await_health(cluster, away)
    assert away.stop() == 0
    fill_partitions(cluster, leaders, count)
    away.start()
    cluster.await_ready(away)
    await_health(cluster, leaders[0])
    assert_within_budget("snapshots", [it.process.pid for it in cluster.nodes])


@pytest.mark.full
def test_the_cache_of_keys_takes_the_free_memory_and_gives_it_back(cluster: Cluster) -> None:
    budget_mib = 768
    (node,) = cluster.start(1, ("--redis", "--memory", f"{budget_mib}MiB"))
    steps = [[f"page:{step}:{number}" for number in range(250)] for step in range(250)]
    for keys in steps:
        write(cluster, node.redis_port, *(("SET", key, os.urandom(8000)) for key in keys))
    write(cluster, node.redis_port, ("SET", "report", os.urandom(15 * MIB)))
    peaks = [peak_mib(node.process.pid)]
    # After a restart, no buffer of the writes is left that could make room instead of the cache.
    assert node.stop() == 0
    node.start()
    cluster.await_ready(node)

    def cached_mib() -> float:
        return node.metric("quorate_memory_cache_bytes") / MIB

    def has_half_of_the_budget() -> bool:
        for keys in steps:
            write(cluster, node.redis_port, *(("STRLEN", key) for key in keys))
        return cached_mib() > budget_mib / 2

    cluster.until("the caches have half of the budget", has_half_of_the_budget)
    paused(cluster, node.redis_port, encode("GET", "report"), 120)
    cluster.until("the caches make room for replies", lambda: cached_mib() < budget_mib / 2)
    peaks.append(peak_mib(node.process.pid))
    print(f"peak MiB, a full cache of keys: {peaks}")
    assert max(peaks) < budget_mib


@pytest.mark.full
def test_redis_server_takes_maxmemory_and_an_overhead(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("QUORATE_MEMORY")
    (port,) = node_ports(1)
    command = [cluster.link("redis-server"), "--bind", "127.0.0.1", "--port", str(port), "--dir", cluster.directory]
    server = cluster.prepare_program("redis", [*command, "--maxmemory", "64mb", "--maxmemory-policy", "allkeys-lru"])
    server.start()
    server.await_output("Ready to accept connections")
    fill_cache(cluster, port)
    assert_within_budget("redis-server", [server.process.pid])
    assert f"budget_mib={BUDGET_MIB}" in server.log.read_text()


def test_the_budget_comes_from_a_file_or_a_variable(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("QUORATE_MEMORY")
    file = cluster.directory / "quorate.toml"
    file.write_text('memory = "0.5 GB"\n')
    nodes = cluster.start(2, ("--config", str(file)), lambda index: {"QUORATE_MEMORY": "300Mi"} if index else {})
    assert [node.metric("quorate_memory_budget_bytes") for node in nodes] == [512 * MIB, 300 * MIB]


@pytest.mark.parametrize(("size", "advice"), [("512", "at least 128MiB"), ("lots", "such as 512MiB")])
def test_a_wrong_budget_is_refused_with_advice(cluster: Cluster, size: str, advice: str) -> None:
    (node,) = cluster.launch(node_ports(1), ("--memory", size))
    assert node.process.wait(WITHIN_S) != 0
    assert advice in node.log.read_text()
