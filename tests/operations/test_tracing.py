"""A real OTLP collector gets the spans of a request from each node that it touches."""

import base64
import itertools
import json
import secrets
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from urllib.request import Request, urlopen

import pytest
from clusters import http
from half_broken import SlowDisks
from kafka_protocol import batch
from local_cluster import python_with
from nodes import WITHIN_S, ask
from tracked_topic import Topic

HERE = Path(__file__).parent
PACKAGES = ("grpcio==1.85.1", "opentelemetry-proto==1.46.2")
# A slow disk holds each sync for so long. A request that takes as long is logged.
HOLD_S = 0.3
# After so long a request is made again: an election may have cost its trace a span.
# Each miss adds a second, for slow machines.
PATIENCE_S = 3
SAMPLE_ALL = ["--distributed-tracing-sampling-rate", "1000000"]
# Every key, value, topic and password of these tests has this text.
PRIVATE = "private"
CALLER = "00f067aa0ba902b7"


class Collector:
    def __init__(self, cluster, *arguments):
        self.cluster, self.directory = cluster, cluster.directory / "collector"
        self.patience_s = PATIENCE_S
        self.directory.mkdir()
        port, self.file = self.directory / "port", self.directory / "spans"
        port.touch()
        self.file.touch()
        python = python_with("trace-collector", *PACKAGES)
        process = subprocess.Popen([python, HERE / "trace_collector.py", self.directory, *arguments])
        cluster.cleanup.enter_context(process)
        cluster.cleanup.callback(process.kill)
        cluster.until("the collector listens", port.read_text)
        self.flags = ["--enable-distributed-tracing", "--distributed-tracing-address", f"127.0.0.1:{port.read_text()}"]

    def spans(self):
        return [json.loads(line) for line in self.file.read_text().split("\n")[:-1]]

    def paths(self, since_ns):
        """The spans of the requests since then. Each has its `path`, the names from its request's span down to its own."""
        by_id = {span["id"]: span for span in self.spans()}

        def path(span):
            if span["parent"] in ("", CALLER):
                return span["name"] if span["start_ns"] >= since_ns else None
            parent = by_id.get(span["parent"])
            above = parent and parent["trace"] == span["trace"] and path(parent)
            return above and f"{above} > {span['name']}"

        return [span | {"path": found} for span in by_id.values() if (found := path(span))]

    def await_spans(self, request, find):
        """Calls `request`, and returns what `find` gives for its spans; none if it gives nothing for a while."""
        since_ns = time.time_ns()
        request()
        deadline = time.monotonic() + self.patience_s
        while not (found := find(self.paths(since_ns))) and time.monotonic() < deadline:
            time.sleep(0.05)
        self.patience_s += not found
        return found

    def expect(self, request, *paths):
        """Repeats `request` until spans have all these paths, and returns one for each."""
        found = []

        def find(spans):
            by_path = {span["path"]: span for span in spans}
            return set(paths) <= set(by_path) and [by_path[path] for path in paths]

        self.cluster.until(f"there are {paths}", lambda: found.extend(self.await_spans(request, find) or []) or found)
        return found

    def assert_nothing_private(self):
        sent = (self.directory / "requests").read_bytes()
        assert PRIVATE.encode() not in sent.lower() and encoded(PRIVATE)[:8].encode() not in sent


@pytest.fixture
def disks(tmp_path):
    return SlowDisks(tmp_path)


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def etcd(node, path, flags="01", **fields):
    """Calls the JSON gateway as a part of a new trace, and returns the trace's id."""
    trace = secrets.token_hex(16)
    body = json.dumps({name: encoded(text) for name, text in fields.items()}).encode()
    http(node, f"/v3/kv/{path}", body, {"traceparent": f"00-{trace}-{CALLER}-{flags}"})
    return trace


def put(node, flags="01"):
    return etcd(node, "put", flags, key=PRIVATE, value=PRIVATE)


def consul_put(node):
    # A put of the value that the key has already writes nothing.
    value = PRIVATE + secrets.token_hex(8)
    request = Request(f"http://127.0.0.1:{node.port}/v1/kv/{PRIVATE}", value.encode(), method="PUT")
    with suppress(OSError):
        urlopen(request, timeout=WITHIN_S).close()


def assert_slow_follower_shows(collector, disks, name, write, entries=1):
    """Slows one disk after the other, until it is a follower's. A request has so many entries at least."""
    nodes = collector.cluster.nodes
    turns = itertools.cycle(nodes)

    def whole_trace(spans):
        for request in (span for span in spans if span["path"] == name and not span["error"]):
            trace = [span for span in spans if span["trace"] == request["trace"]]
            shards = {span["quorate.shard"] for span in trace if span["name"] == "leader sync"}
            steps = {(span["node"], span.get("quorate.shard"), span["name"].split()[-1]) for span in trace}
            wanted = itertools.product((node.name for node in nodes), shards, ("sync", "apply"))
            if len(shards) >= entries and steps >= set(wanted):
                return trace
        return None

    def shows():
        slow = next(turns)
        with disks.slow(slow, HOLD_S):
            trace = collector.await_spans(write, whole_trace) or []
        syncs = [span for span in trace if span["node"] == slow.name and span["name"] == "follower sync"]
        for sync in syncs:
            (sent,) = (span for span in trace if span["id"] == sync["parent"])
            assert sync["took_s"] >= HOLD_S
            # After an election the parent may be another span.
            assert sent["name"] != "replicate" or (sent["node"] != slow.name and sent["took_s"] >= HOLD_S)
        return any(sync["path"].endswith("replicate > follower sync") for sync in syncs)

    collector.cluster.until(f"{name} shows a slow follower", shows)


def test_writes_and_reads_of_all_apis_show_on_all_nodes(cluster, disks):
    collector = Collector(cluster)
    arguments = ["--consul", "--redis", "--redis-shards", "2", "--event-loops", "2", *collector.flags, *SAMPLE_ALL]
    first, *_ = nodes = cluster.start_kafka(3, arguments, disks.environment)
    topic = Topic(cluster, PRIVATE)
    # These tags are in the first and in the second event loop.
    near, far = f"{{b}}{PRIVATE}", f"{{a}}{PRIVATE}"

    def produce():
        topic.at_leader(0, lambda it: it.produce(PRIVATE, batch(PRIVATE.encode(), key=PRIVATE.encode())))

    assert_slow_follower_shows(collector, disks, "etcdserverpb.KV/Put", lambda: put(first))
    assert_slow_follower_shows(collector, disks, "redis/set", lambda: ask(first, "SET", far, PRIVATE))
    assert_slow_follower_shows(collector, disks, "kafka/Produce", produce)

    def requests(node):
        put(node)
        etcd(node, "range", key=PRIVATE)
        consul_put(node)
        for words in [("SET", near, PRIVATE), ("GET", far), ("MSET", near, 1, far, 2), ("AUTH", PRIVATE, PRIVATE), (PRIVATE,)]:
            ask(node, *words)
        ask(node, "EVAL", f"redis.call('INCR', KEYS[1]) return {{err='{PRIVATE}'}}", 1, near)

    # One of the nodes leads, and the others forward.
    collector.expect(
        lambda: (topic.commit(), *map(requests, nodes)),
        "etcdserverpb.KV/Put > forward > leader sync",
        "etcdserverpb.KV/Range > read index > confirm leader",
        "consul.kv/PUT > forward > replicate > follower sync",
        "kafka/OffsetCommit > replicate > follower sync",
        "redis/set > forward > serve > replicate > follower sync",
        "redis/get > forward > serve > read index",
        "redis/mset > forward > serve > leader sync",
        "redis/eval > forward > serve > apply",
    )

    def unknown():
        return collector.expect(lambda: ask(first, PRIVATE), "redis/unknown")[0]

    # A node without a leader may give another error.
    cluster.until("an unknown command has its error", lambda: unknown()["error"] == "ERR")
    collector.assert_nothing_private()


def test_a_write_to_etcds_shards_shows_both_entries_and_a_sync_that_it_waited_for(cluster, disks):
    collector = Collector(cluster)
    first, *_, last = nodes = cluster.start(3, ["--shards", "1", *collector.flags], disks.environment)
    cluster.until("the keys are in shards", lambda: all(node.metric("quorate_etcd_shards ") > 0 for node in nodes))
    unsampled = put(first, flags="00")
    assert_slow_follower_shows(collector, disks, "etcdserverpb.KV/Put", lambda: put(first), entries=2)
    turns = itertools.cycle(nodes)

    def waits():
        slow = next(turns)
        with disks.slow(slow, HOLD_S):
            # The second write arrives while the first one holds the disk.
            other = last if slow is first else first
            found = collector.await_spans(lambda: (put(other, flags="00"), put(other)), earlier_syncs)
        return any(span["node"] == slow.name and span["took_s"] >= HOLD_S for span in found)

    def earlier_syncs(spans):
        return [span for span in spans if span["name"] == "earlier sync"]

    cluster.until("a write waits for an earlier sync", waits)
    assert unsampled not in {span["trace"] for span in collector.spans()}
    collector.assert_nothing_private()


def test_a_slow_request_is_logged_with_its_trace_and_a_stop_sends_the_last_spans(cluster, disks):
    collector = Collector(cluster)
    (node,) = cluster.start(1, ["--redis", "--redis-shards", "1", *collector.flags, *SAMPLE_ALL], disks.environment)
    with disks.slow(node, HOLD_S):
        trace = put(node)
    cluster.until("the request is logged", lambda: trace in node.log.read_text())
    (line,) = (line for line in node.log.read_text().splitlines() if trace in line)
    assert "a request was slow" in line and "etcdserverpb.KV/Put" in line

    def is_flushed():
        # The stop ends this command, and so its span.
        cluster.connect().socket.sendall(b"BLPOP list 0\r\n")
        cluster.until("it is blocked", lambda: b"blocked_clients:1" in (ask(node, "INFO", "clients") or b""))
        assert node.stop() == 0
        if any(span["name"] == "redis/blpop" for span in collector.spans()):
            return True
        # A busy collector may have missed the time that a stop gives it.
        node.start()
        cluster.await_ready(node)
        return False

    cluster.until("the last span arrives", is_flushed)


def test_a_hanging_collector_costs_spans_and_holds_up_no_request_or_stop(cluster):
    collector = Collector(cluster, "hang")
    (node,) = cluster.start(1, ["--redis", "--redis-shards", "1", *collector.flags, *SAMPLE_ALL])
    connection = cluster.connect()
    cluster.until("an export hangs", collector.spans)

    def drops():
        for _ in range(2000):
            connection.ask("PING")
        return node.metric('quorate_spans_dropped_total{reason="queue_full"}') > 0

    cluster.until("spans are dropped", drops)
    assert connection.ask("INCR", "counter") == 1
    assert node.metric("quorate_spans_exported_total") == 0
    assert node.stop() == 0
    assert "the last spans are lost" in node.log.read_text()
