#!/usr/bin/env python3
"""Shows the time and memory that one large Kafka partition takes: benches/large-partition.py BINARY --megabytes N

Three nodes get one partition with random values. A follower is killed, loses its directory, and starts again while the producer
goes on. It has caught up when the cluster calls the partition healthy, and its files lack less than two seconds of that load.

The other two nodes are then stopped in turn, so that only the wiped one can be elected. A consumer reads its copy from the start,
and checks the offset, key and value of every record.

The memory of a node is its peak RSS within each phase. The directory needs room for three times the data. Linux only.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from importlib import import_module
from pathlib import Path

sys.dont_write_bytecode = True
sys.path[:0] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("tests/harness", "tests/kafka")]
from backup import MIB, Data, endpoint, memory_bytes
from clusters import node_ports, temporary_cluster
from kafka_programs import python_clients
from large import occupied
from local_cluster import is_healthy
from nodes import KAFKA_PORT_OFFSET, WITHIN_S, Node, wait_until

sys.path.extend(map(str, python_clients().parents[1].glob("lib/*/site-packages")))
kafka, kafka_admin = import_module("confluent_kafka"), import_module("confluent_kafka.admin")

TOPIC = "large"
ARGUMENTS = ("--kafka", "--kafka-port-offset", str(KAFKA_PORT_OFFSET), "--kafka-quota-bytes", str(1 << 40))
# A node keeps so much of a partition in memory until it writes it.
UNFLUSHED_MB = 17


def client_settings(nodes: list[Node]) -> dict[str, object]:
    brokers = ",".join(f"127.0.0.1:{node.kafka_port}" for node in nodes)
    return {"bootstrap.servers": brokers, "enable.metrics.push": False, "log_level": 2, "reconnect.backoff.max.ms": 500}


class Writer:
    """An idempotent producer. Record N has the offset N."""

    def __init__(self, nodes: list[Node], data: Data) -> None:
        settings = {"enable.idempotence": True, "delivery.report.only.error": True, "queue.buffering.max.kbytes": 16 << 10}
        self.producer = kafka.Producer(client_settings(nodes) | settings | {"on_delivery": self.on_failure})
        self.data, self.sent = data, 0
        self.failures: list[object] = []

    def on_failure(self, error: object, _: object) -> None:
        self.failures.append(error)

    def send(self, count: int) -> None:
        end = self.sent + count
        while self.sent < end and not self.failures:
            try:
                self.producer.produce(TOPIC, self.data.value(self.sent), self.data.key(self.sent), 0)
                self.sent += 1
            except BufferError:
                self.producer.poll(0.005)

    def flush(self) -> None:
        if self.producer.flush(WITHIN_S) or self.failures:
            sys.exit(f"records were not acknowledged: {self.failures[:1]}")

    @contextmanager
    def load(self, records_per_second: float) -> Iterator[None]:
        began, first, stop = time.monotonic(), self.sent, threading.Event()

        def run() -> None:
            while not stop.wait(0.01):
                self.send(min(100, first + int((time.monotonic() - began) * records_per_second) - self.sent))

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        try:
            yield
        finally:
            stop.set()
        thread.join()
        self.flush()


@contextmanager
def phase(name: str, nodes: list[Node], writer: Writer) -> Iterator[None]:
    """Prints a row of the table."""
    for node in filter(is_running, nodes):
        # This resets the peak.
        Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")
    began, before = time.monotonic(), writer.sent
    yield
    seconds, megabytes = time.monotonic() - began, (writer.sent - before) * writer.data.value_bytes / 10**6
    peaks = [f"{memory_bytes(node.process.pid, 'VmHWM') / MIB:.0f}" if is_running(node) else "down" for node in nodes]
    print(f"| {name} | {seconds:.1f} | {megabytes:,.0f} | {' | '.join(peaks)} |", flush=True)


def is_running(node: Node) -> bool:
    return node.process.poll() is None


def stored_mb(node: Node) -> float:
    return sum(map(occupied, Path(node.flags["--data-dir"]).glob("loop-*/partitions")))


def is_replicated(node: Node) -> bool:
    command = [node.program, "status", "--json", f"--endpoints={endpoint(node)}"]
    rows = json.loads(subprocess.run(command, capture_output=True, text=True, check=False).stdout or "[]")
    return any(row.get("unavailable_shards") == row.get("under_replicated_shards") == [] for row in rows)


def create_topic(nodes: list[Node]) -> None:
    admin = kafka_admin.AdminClient(client_settings(nodes))
    wait_until(nodes, "all brokers are known", lambda: len(admin.list_topics(timeout=WITHIN_S).brokers) == len(nodes))
    admin.create_topics([kafka_admin.NewTopic(TOPIC, 1, len(nodes))])[TOPIC].result(WITHIN_S)


def leader(nodes: list[Node]) -> Node:
    by_id, found = {node.member_id(): node for node in nodes}, list[Node]()

    def is_known() -> bool:
        shards = json.loads(nodes[0].command("shards", "list", "--keyspace", "kafka", "--json") or "[]")
        found.extend(by_id[it["leader"]] for it in shards if it["keyspace"] == f"topic/{TOPIC}" and it["leader"] in by_id)
        return bool(found)

    wait_until(nodes, "the partition has a leader", is_known)
    return found[0]


def await_copy(wiped: Node, source: Node, lag_mb: float) -> None:
    """It waits for as long as the copy grows."""
    nodes = [wiped, source]

    def is_near() -> bool:
        return stored_mb(wiped) > max(0.0, stored_mb(source) - lag_mb)

    def exceeds(megabytes: float) -> bool:
        return stored_mb(wiped) > megabytes or is_near()

    while not is_near():
        wait_until(nodes, "the copy grows", partial(exceeds, stored_mb(wiped) + UNFLUSHED_MB))
    wait_until(nodes, "the wiped node follows the log", lambda: is_replicated(source) and is_near())


def elect(wiped: Node, first: Node, second: Node, writer: Writer) -> None:
    """Leaves the wiped node with a peer whose log is shorter."""
    wait_until([wiped], "the balancer is off", lambda: wiped.command("shards", "placement", "--balancer", "off") is not None)
    first.kill()
    writer.send(1)
    writer.flush()
    second.kill()
    first.start()
    wait_until([wiped, first], "the restarted node is healthy", lambda: is_healthy(endpoint(first)))
    if leader([wiped, first]) is not wiped:
        sys.exit("a node that lacked an acknowledged record was elected")


def consume(nodes: list[Node], data: Data, count: int) -> None:
    settings = {"group.id": TOPIC, "enable.auto.commit": False, "check.crcs": True, "fetch.queue.backoff.ms": 5}
    consumer, number = kafka.Consumer(client_settings(nodes) | settings), 0
    consumer.assign([kafka.TopicPartition(TOPIC, 0, kafka.OFFSET_BEGINNING)])
    while number < count:
        records = consumer.consume(min(1000, count - number), WITHIN_S)
        if not records:
            sys.exit(f"the consumer gets nothing after {number:,} of {count:,} records")
        for record in records:
            if (record.offset(), record.key(), record.value()) != (number, data.key(number), data.value(number)):
                sys.exit(f"record {number:,} is wrong: offset {record.offset()}, key {record.key()!r}, error {record.error()}")
            number += 1
    if consumer.get_watermark_offsets(kafka.TopicPartition(TOPIC, 0), WITHIN_S) != (0, count):
        sys.exit(f"the partition does not end after its {count:,} records")
    consumer.close()


def run(nodes: list[Node], data: Data, load_mb: float) -> None:
    wait_until(nodes, "the nodes are healthy", lambda: all(is_healthy(endpoint(node)) for node in nodes))
    create_topic(nodes)
    writer = Writer(nodes, data)
    writer.send(1)
    writer.flush()
    source = leader(nodes)
    wiped, third = (node for node in nodes if node is not source)
    nodes = [source, wiped, third]
    print("| phase | s | produced, MB | first leader, MiB | wiped node, MiB | third node, MiB |\n|---|--:|--:|--:|--:|--:|")
    with phase("fill", nodes, writer):
        writer.send(data.keys - 1)
        writer.flush()
    wiped.kill()
    shutil.rmtree(wiped.flags["--data-dir"])
    with phase("catch up", nodes, writer), writer.load(load_mb * 10**6 / data.value_bytes):
        wiped.start()
        await_copy(wiped, source, UNFLUSHED_MB + 2 * load_mb)
    elect(wiped, third, source, writer)
    with phase("consume", nodes, writer):
        consume([wiped, third], data, writer.sent)
    print(f"\nThe wiped node has served all {writer.sent:,} records of {data.value_bytes:,} bytes.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--megabytes", type=int, default=500, help="the size of all values before the wipe (default: 500)")
    parser.add_argument("--value-bytes", type=int, default=4000, help="the size of one value (default: 4000)")
    parser.add_argument("--load", type=float, default=20, help="the MB a second that are produced after it (default: 20)")
    parser.add_argument("--dir", help="where the data goes (default: the temporary directory)")
    options = parser.parse_args()
    if min(options.megabytes, options.value_bytes, options.load) <= 0 or options.value_bytes > 500_000:
        parser.error("all numbers must be positive, and a value has at most 500,000 bytes")
    with temporary_cluster(options.binary, options.dir) as cluster:
        nodes = cluster.launch(node_ports(3), ARGUMENTS)
        run(nodes, Data(options.megabytes * 10**6 // options.value_bytes, options.value_bytes), options.load)


if __name__ == "__main__":
    main()
