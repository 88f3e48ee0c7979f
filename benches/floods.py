#!/usr/bin/env python3
"""Shows how long quiet clients wait beside a flood: benches/floods.py BINARY [--against EARLIER] [--floods NAME ...] [--brief]

Two clusters of three nodes run on this machine, without quotas. Quiet clients of all APIs use the first cluster, each with one
connection and one request at a time. The flood goes to the second cluster, and then to the first. So the machine is equally
busy both times, and the difference is the cost of sharing a cluster.

A quiet client passes if it has no error, and its median wait is at most three times that beside the flooded second cluster,
plus 30 ms. The flood passes if it has no error, and keeps nine tenths of its rate at the second cluster. With `--against`, that
cluster runs another binary. The exit status is 1 unless all pass.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import random
import resource
import selectors
import socket
import statistics
import struct
import sys
import threading
import time
from base64 import b64encode
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

sys.dont_write_bytecode = True
sys.path[:0] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("tests/harness", "tests/kafka")]
from clusters import Cluster, http, temporary_cluster
from kafka_connection import Connection as KafkaConnection
from kafka_connection import new_topic, produce_request
from kafka_protocol import batch
from measuring import await_rest, bench, machine, number
from nodes import Node
from wire import Status

NODES = 3
TIMES_MAX, PLUS_MS, RATE_KEPT_MIN = 3, 30, 0.9
QUIET_PAUSE_S = 0.04
# A flood runs for so long before it is measured. The waits of its last moments, in which it drains, are left out.
WARMUP_S, DRAIN_S = 1.5, 0.5
REST_WITHIN_S = 60
IN_FLIGHT, PIPELINED_CONNECTIONS = 20_000, 24
LISTERS, LISTED_KEYS, LISTED_VALUE_BYTES = 60, 5_000, 1_000
HTTP_CONNECTIONS = 1_500
SPREAD = 4_000
RECORD_BYTES, BATCH_RECORDS, BATCHES_IN_FLIGHT = 100_000, 9, 128


@dataclass(frozen=True)
class Target:
    """Where a flood goes, and for how long it is measured."""

    binary: str
    ports: list[int]
    redis_ports: list[int]
    kafka_port: int
    seconds: float


@dataclass(frozen=True)
class Outcome:
    """A flood's successes a second, and its number of errors."""

    rate: float
    errors: int


class Tally:
    """Counts the replies to a flood."""

    def __init__(self, seconds: float) -> None:
        self.seconds, self.begins = seconds, time.monotonic() + WARMUP_S
        self.successes = self.errors = 0

    def add(self, has_succeeded: bool) -> None:
        self.successes += has_succeeded and time.monotonic() >= self.begins
        self.errors += not has_succeeded

    def is_over(self) -> bool:
        return time.monotonic() >= self.begins + self.seconds

    def outcome(self) -> Outcome:
        return Outcome(self.successes / self.seconds, self.errors)


class HttpClient:
    """Repeats one request on a connection of HTTP/1.1. The responses must announce their lengths."""

    def __init__(self, method: str, path: str, body: Callable[[], bytes] = bytes) -> None:
        self.method, self.path, self.body = method, path, body
        self.head, self.left, self.is_good = b"", 0, False

    def request(self) -> bytes:
        body, path = self.body(), self.path.format(random.randrange(10_000))
        return f"{self.method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body

    def take(self, data: bytes) -> bool | None:
        """Whether the request has succeeded; None while its response is incomplete."""
        if self.left:
            self.left -= len(data)
        else:
            self.head += data
            head, end, body = self.head.partition(b"\r\n\r\n")
            if not end:
                return None
            length = int(head.lower().partition(b"content-length:")[2].split()[0])
            self.head, self.left, self.is_good = b"", length - len(body), head.startswith(b"HTTP/1.1 200")
        return None if self.left else self.is_good


class GrpcLister:
    """Repeats etcd's Range on a connection of HTTP/2, and skips the keys of the answers."""

    DATA, HEADERS, RESET, SETTINGS, WINDOW_UPDATE = 0, 1, 3, 4, 8
    END_STREAM, END_HEADERS, INITIAL_WINDOW_SIZE, WINDOW = 1, 4, 4, 1 << 30

    def __init__(self) -> None:
        self.stream, self.received, self.skip, self.rest = -1, self.WINDOW, 0, b""

    def request(self) -> bytes:
        def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
            return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload

        settings = frame(self.SETTINGS, 0, 0, struct.pack(">HI", self.INITIAL_WINDOW_SIZE, self.WINDOW))
        preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + settings if self.stream < 0 else b""
        window = frame(self.WINDOW_UPDATE, 0, 0, struct.pack(">I", max(1, self.received)))
        self.stream, self.received = self.stream + 2, 0
        fields = {":method": "POST", ":scheme": "http", ":path": "/etcdserverpb.KV/Range", "content-type": "application/grpc"}
        head = b"".join(bytes([0, len(name), *name.encode(), len(value), *value.encode()]) for name, value in fields.items())
        message = b"\x0a\x07listed/\x12\x07listed0"
        data = frame(self.DATA, self.END_STREAM, self.stream, struct.pack(">BI", 0, len(message)) + message)
        return preface + window + frame(self.HEADERS, self.END_HEADERS, self.stream, head) + data

    def take(self, data: bytes) -> bool | None:
        """As `HttpClient.take`."""
        data, at, has_ended = self.rest + data, self.skip, False
        while at + 9 <= len(data):
            length, kind, flags = int.from_bytes(data[at : at + 3]), data[at + 3], data[at + 4]
            self.received += length if kind == self.DATA else 0
            has_ended |= kind == self.RESET or (kind == self.HEADERS and bool(flags & self.END_STREAM))
            at += 9 + length
        self.rest, self.skip = data[at:], max(0, at - len(data))
        return self.received > LISTED_KEYS * LISTED_VALUE_BYTES if has_ended else None


def b64(data: bytes) -> str:
    return b64encode(data).decode()


def put_json(key: bytes, value_bytes: int) -> dict[str, str]:
    return {"key": b64(key), "value": b64(random.randbytes(value_bytes))}


def pipelined_flood(api: str, target: Target, connections: int = PIPELINED_CONNECTIONS) -> Outcome:
    endpoints = [f"127.0.0.1:{port}" for port in (target.ports if api == "etcd" else target.redis_ports)]
    load = ("--api", api, "--clients", IN_FLIGHT, "--conns", connections, "--warmup", WARMUP_S, "--seconds", target.seconds)
    figures = bench(target.binary, endpoints, "put", *load)["figures"]
    return Outcome(figures["ops_per_s"], figures["errors"])


def flood_of_connections(count: int, new_client: Callable[[], HttpClient | GrpcLister], target: Target) -> Outcome:
    """Each connection has one request in flight."""
    selector = selectors.DefaultSelector()
    for index in range(count):
        connection = socket.create_connection(("127.0.0.1", target.ports[index % len(target.ports)]))
        selector.register(connection, selectors.EVENT_READ, (connection, new_client()))
    for key in selector.get_map().values():
        key.data[0].sendall(key.data[1].request())
    tally = Tally(target.seconds)
    while not tally.is_over():
        for key, _ in selector.select(QUIET_PAUSE_S):
            connection, client = key.data
            if not (data := connection.recv(1 << 18)):
                raise ConnectionError("a node has closed a connection of the flood")
            if (has_succeeded := client.take(data)) is not None:
                tally.add(has_succeeded)
                connection.sendall(client.request())
    return tally.outcome()


def flood_of_records(target: Target) -> Outcome:
    """One producer without idempotence, which has many batches in flight as librdkafka does."""
    request = produce_request("flood", batch(*[random.randbytes(RECORD_BYTES)] * BATCH_RECORDS))
    with closing(KafkaConnection(target.kafka_port)) as broker:
        tally, room = Tally(target.seconds), threading.Semaphore(BATCHES_IN_FLIGHT)
        sent = threading.Semaphore(0)

        def send() -> None:
            while room.acquire() and not tally.is_over():
                broker.send("Produce", 12, **request)
                sent.release()

        threading.Thread(target=send, daemon=True).start()
        while not tally.is_over():
            if sent.acquire(timeout=QUIET_PAUSE_S):
                tally.add(broker.receive()["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 0)
                room.release()
        outcome = tally.outcome()
        # The sender ends before its connection does.
        while sent.acquire(timeout=QUIET_PAUSE_S):
            broker.receive()
    return Outcome(outcome.rate * BATCH_RECORDS, outcome.errors)


def json_lister() -> HttpClient:
    return HttpClient("POST", "/v3/kv/range", json.dumps({"key": b64(b"listed/"), "range_end": b64(b"listed0")}).encode)


def json_writer() -> HttpClient:
    return HttpClient("POST", "/v3/kv/put", json.dumps(put_json(random.randbytes(8), 256)).encode)


def consul_writer() -> HttpClient:
    return HttpClient("PUT", "/v1/kv/flood/{}", partial(bytes, 256))


FLOODS: dict[str, tuple[str, Callable[[Target], Outcome]]] = {
    "puts": (f"{IN_FLIGHT:,} etcd puts in flight", partial(pipelined_flood, "etcd")),
    "lists": (f"{LISTERS} clients list 5 MB of etcd keys", partial(flood_of_connections, LISTERS, GrpcLister)),
    "records": ("one Kafka producer, records of 100 kB", flood_of_records),
    "sets": (f"{IN_FLIGHT:,} `SET`s in flight", partial(pipelined_flood, "redis")),
    "spread-sets": (f"{IN_FLIGHT:,} `SET`s on {SPREAD:,} connections", partial(pipelined_flood, "redis", connections=SPREAD)),
    "json-puts": (f"{HTTP_CONNECTIONS:,} connections put in JSON", partial(flood_of_connections, HTTP_CONNECTIONS, json_writer)),
    "json-lists": (f"{LISTERS} clients list 5 MB in JSON", partial(flood_of_connections, LISTERS, json_lister)),
    "consul-puts": (f"{HTTP_CONNECTIONS:,} connections put in Consul", partial(flood_of_connections, HTTP_CONNECTIONS, consul_writer)),
}
USUAL_FLOODS = ["puts", "lists", "records", "sets"]


def leader_port(node: Node, topic: str) -> int | None:
    """The port of the broker that leads a topic's only partition."""
    with closing(KafkaConnection(node.kafka_port)) as broker:
        known = broker.ask("Metadata", 12, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)
    leaders = [it["LeaderId"] for it in known["Topics"][0]["Partitions"]]
    return next((int(it["Port"]) for it in known["Brokers"] if it["NodeId"] in leaders), None)


def prepare(cluster: Cluster, has_lists: bool) -> None:
    """Starts the nodes, creates the topics and the listed keys, and keeps the leaders where they are."""
    first = cluster.start_kafka(NODES, ("--redis", "--consul=true"))[0]
    cluster.settle_leaders()

    def takes_records(topic: str) -> bool:
        with closing(KafkaConnection(first.kafka_port)) as broker:
            broker.ask("CreateTopics", 7, Topics=[new_topic(topic)])
        if not (port := leader_port(first, topic)):
            return False
        with closing(KafkaConnection(port)) as broker:
            return bool(broker.produce(topic, batch(b"first"))["ErrorCode"] == 0)

    def has_put(keys: range) -> bool:
        puts = [{"request_put": put_json(b"listed/%d" % key, LISTED_VALUE_BYTES)} for key in keys]
        return http(first, "/v3/kv/txn", json.dumps({"success": puts}).encode())[0] == 200

    for topic in "quiet", "flood":
        cluster.until(f"the topic {topic} takes records", partial(takes_records, topic))
    for key in range(0, LISTED_KEYS * has_lists, 100):
        cluster.until("the listed keys are written", partial(has_put, range(key, key + 100)))


def quiet_clients(cluster: Cluster) -> Iterator[tuple[str, Callable[[], bool]]]:
    """Each client's name, and a function that sends one request and returns whether that has succeeded."""
    node = cluster.nodes[0]

    def over_http(method: str, path: str, body: Callable[[], bytes] = bytes) -> Callable[[], bool]:
        connection = cluster.cleanup.enter_context(closing(HTTPConnection("127.0.0.1", node.port)))

        def ask() -> bool:
            connection.request(method, path, body())
            with connection.getresponse() as response:
                response.read()
                return response.status == 200

        return ask

    session = json.loads(http(node, "/v1/session/create", b'{"TTL": "600s"}', method="PUT")[1])["ID"]
    http(node, "/v1/kv/quiet", b"value", method="PUT")
    yield "etcd put", over_http("POST", "/v3/kv/put", json.dumps(put_json(b"quiet", 8)).encode)
    yield "etcd read", over_http("POST", "/v3/kv/range", json.dumps({"key": b64(b"quiet")}).encode)
    yield "Consul renewal", over_http("PUT", f"/v1/session/renew/{session}")
    # Consul does not write the value that a key has already.
    yield "Consul KV write", over_http("PUT", "/v1/kv/quiet", partial(random.randbytes, 8))
    yield "Consul KV read", over_http("GET", "/v1/kv/quiet")
    yield "`/readyz`", over_http("GET", "/readyz")
    reader, writer = cluster.connect(node), cluster.connect(node)
    writer.ask("SET", "quiet", "value")
    yield "Redis `GET`", lambda: reader.ask("GET", "quiet") == b"value"
    yield "Redis `SET`", lambda: writer.ask("SET", "quiet", "value") == Status("OK")
    broker, record = cluster.cleanup.enter_context(closing(KafkaConnection(leader_port(node, "quiet") or 0))), batch(b"value")
    yield "Kafka record", lambda: broker.produce("quiet", record)["ErrorCode"] == 0


def measure(
    flood: Callable[[Target], Outcome], target: Target, clients: dict[str, Callable[[], bool]]
) -> tuple[Outcome, dict[str, list[float]]]:
    """Runs a flood in a process of its own. Returns also the quiet clients' waits in ms, where an error is an endless wait."""
    is_over = threading.Event()

    def keep_asking(ask: Callable[[], bool]) -> list[tuple[float, float, bool]]:
        requests = []
        while not is_over.wait(random.uniform(0.5, 1.5) * QUIET_PAUSE_S):
            began, has_succeeded = time.monotonic(), ask()
            requests.append((began, time.monotonic(), has_succeeded))
        return requests

    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process, ThreadPoolExecutor(len(clients)) as threads:
        asking = {name: threads.submit(keep_asking, ask) for name, ask in clients.items()}
        try:
            outcome = process.submit(flood, target).result()
        finally:
            until = time.monotonic() - DRAIN_S
            is_over.set()

    def waits(requests: list[tuple[float, float, bool]]) -> list[float]:
        within = (it for it in requests if it[0] <= until and it[1] >= until - target.seconds)
        return [1000 * (ended - began) if has_succeeded else float("inf") for began, ended, has_succeeded in within]

    return outcome, {name: waits(requests.result()) for name, requests in asking.items()}


def report(outcomes: Sequence[list[Outcome]], waits: Sequence[dict[str, list[float]]]) -> bool:
    """Prints the figures of one flood, and returns whether all pass. Both lists begin with the flood at the second cluster."""

    def cell(each: list[float]) -> str:
        return f"{number(statistics.median(each))}; {number(sorted(each)[len(each) * 99 // 100])}"

    print("| quiet client: median; p99 in ms | flood at the second cluster | at its own | allowed median | verdict |")
    print("|---|--:|--:|--:|---|")
    verdicts = []
    for name, apart in waits[0].items():
        shared, allowed = waits[1][name], TIMES_MAX * statistics.median(apart) + PLUS_MS
        verdicts.append(statistics.median(shared) <= allowed and float("inf") not in shared)
        print(f"| {name} | {cell(apart)} | {cell(shared)} | {number(allowed)} | {'passes' if verdicts[-1] else 'FAILS'} |")
    rates = [statistics.median(it.rate for it in each) for each in outcomes]
    errors = [sum(it.errors for it in each) for each in outcomes]
    verdicts.append(rates[1] >= RATE_KEPT_MIN * rates[0] > 0 and not errors[1])
    cells = " | ".join(f"{number(rate)}; {count}" for rate, count in zip(rates, errors))
    verdict = "passes" if verdicts[-1] else "FAILS"
    print(f"| the flood: a second; errors | {cells} | {number(RATE_KEPT_MIN * rates[0])} at least | {verdict} |\n", flush=True)
    return all(verdicts)


def compare(name: str, args: argparse.Namespace) -> bool:
    title, flood = FLOODS[name]
    print(f"{title}\n", flush=True)
    binary, other = str(args.binary.resolve()), str((args.against or args.binary).resolve())
    with temporary_cluster(binary) as own, temporary_cluster(other) as second:
        for cluster in own, second:
            prepare(cluster, "lists" in name)
        clients = dict(quiet_clients(own))
        # The second cluster gets the same session and keys, because a registry that is in use has more to do for each write.
        dict(quiet_clients(second))
        outcomes: list[list[Outcome]] = [[], []]
        waits: list[dict[str, list[float]]] = [defaultdict(list), defaultdict(list)]
        for _ in range(args.rounds):
            for place, cluster in enumerate((second, own)):
                nodes, kafka_port = cluster.nodes[: args.flooded_nodes], leader_port(cluster.nodes[0], "flood") or 0
                target = Target(binary, [it.port for it in nodes], [it.redis_port for it in nodes], kafka_port, args.seconds)
                # Otherwise the merges that one flood has left would be charged to the next, at the other cluster.
                await_rest([node.process.pid for node in (*own.nodes, *second.nodes)], REST_WITHIN_S)
                outcome, found = measure(flood, target, clients)
                outcomes[place].append(outcome)
                for client, each in found.items():
                    waits[place][client] += each
    return report(outcomes, waits)


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("binary", type=Path)
    parser.add_argument("--against", type=Path, help="the second cluster's binary, to compare the flood's rate with")
    parser.add_argument("--floods", nargs="+", choices=FLOODS, default=USUAL_FLOODS, help=f"default: {' '.join(USUAL_FLOODS)}")
    parser.add_argument("--flooded-nodes", type=int, choices=(1, 2, NODES), default=NODES, help="quiet clients use the first")
    parser.add_argument("--seconds", type=float, default=5, help="the length of each measurement")
    parser.add_argument("--rounds", type=int, default=3, help="how often each cluster is flooded, in turns")
    parser.add_argument("--brief", action="store_true", help="one round of two seconds")
    args = parser.parse_args()
    if args.brief:
        args.rounds, args.seconds = 1, 2
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    print(machine(), end="\n\n")
    verdicts = [compare(name, args) for name in args.floods]
    return 0 if all(verdicts) else 1


if __name__ == "__main__":
    sys.exit(main())
