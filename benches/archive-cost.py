#!/usr/bin/env python3
"""Counts an archive's requests, bytes and memory: benches/archive-cost.py BINARY

One real node archives to a stand-in for S3 that counts. No figure but the seconds depends on the store's speed.

In the first table, each partition gets one record of JSON between two points, 720 times. That is an hour at the default interval, but
the interval is short, so it takes minutes. Memory is the peak of the node's anonymous RSS, above that of the idle node with its bases.

In the second table, the store pretends to have a point for each 5 s of the retention, and of one more hour. Those points have no data.
A command's memory is its peak RSS. Linux only.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import sys
import time
from collections import Counter
from contextlib import closing
from pathlib import Path

sys.dont_write_bytecode = True
sys.path[:0] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("tools", "tests/harness", "tests/kafka")]
from backup import MIB, measure, memory_bytes
from clusters import Cluster, temporary_cluster
from counting_store import INTERVAL_MS, CountingStore, counting_store
from kafka_connection import Connection, error_codes, new_topic, produce_request
from kafka_protocol import TIME, batch
from restoring import at, run

HOUR_POINTS = 3_600_000 // INTERVAL_MS
TOPIC = "slow"
# A prime above the number of partitions, so that no object has a record twice.
RECORDS = 4099
KINDS = ("PUT", "GET", "LIST", "DELETE")


def record(number: int) -> bytes:
    order = {"order": f"{random.getrandbits(64):016x}", "customer": random.randrange(10**6), "state": "shipped", "currency": "EUR"}
    return json.dumps(order | {"line": number, "cents": random.randrange(10**5)}).encode()


def await_point(cluster: Cluster, store: CountingStore) -> None:
    """Polls in this process, so it can be much quicker than a command."""
    before, deadline = store.newest, time.monotonic() + 300
    while store.newest == before:
        if time.monotonic() > deadline:
            sys.exit("there is no new point: " + run(cluster, "backup", "status", *at(cluster.nodes[0])).stdout)
        time.sleep(0.002)


def row(*cells: object) -> None:
    print("| " + " | ".join(f"{it:,.1f}" if isinstance(it, float) else f"{it:,}" if isinstance(it, int) else str(it) for it in cells) + " |")
    sys.stdout.flush()


def requests(counts: Counter[str]) -> list[int]:
    return [counts[it] for it in KINDS]


def measure_hour(cluster: Cluster, store: CountingStore, partitions: int, options: argparse.Namespace) -> None:
    (node,) = cluster.start_kafka(environment=lambda _: {"QUORATE_MEMORY": options.memory})
    values = [record(number) for number in range(RECORDS)]
    batches = [batch(it, times=[int(time.time() * 1000) - TIME]) for it in values]
    with closing(Connection(node.kafka_port)) as kafka:
        kafka.ask("CreateTopics", 7, Topics=[new_topic(TOPIC, partitions)])
        kafka.await_partitions(TOPIC, partitions)
        run(cluster, "backup", "set", store.url, f"--interval={options.interval}", *at(node))
        await_point(cluster, store)
        store.take_counts()
        first, written, idle = store.newest, 0, memory_bytes(node.process.pid, "RssAnon")
        peak = idle
        for step in range(options.rounds):
            chosen = [(step * partitions + it) % RECORDS for it in range(partitions)]
            request = produce_request(TOPIC, None)
            request["TopicData"][0]["PartitionData"] = [{"Index": index, "Records": batches[it]} for index, it in enumerate(chosen)]
            if errors := error_codes(kafka.ask("Produce", 12, **request)):
                sys.exit(f"records were refused with {errors}")
            written += sum(len(values[it]) for it in chosen)
            await_point(cluster, store)
            peak = max(peak, memory_bytes(node.process.pid, "RssAnon"))
    await_point(cluster, store)
    counts, points = store.take_counts(), store.newest - first
    node.kill()
    run(cluster, "backup", "verify", store.url, "--newest")
    sizes = written / MIB, counts["data"] / MIB, counts["points"] / MIB, (peak - idle) / MIB
    row(partitions, points, *requests(counts), *sizes)


def measure_days(cluster: Cluster, store: CountingStore, days: int) -> None:
    (node,) = cluster.start(1, [])
    run(cluster, "backup", "set", store.url, f"--retention={days}d", *at(node))
    await_point(cluster, store)
    node.stop()
    store.take_counts()
    began = time.monotonic()
    node.start()
    await_point(cluster, store)
    seconds, peak, counts = time.monotonic() - began, memory_bytes(node.process.pid, "VmHWM"), store.take_counts()
    row(days, "a node's start, until its first point", *requests(counts), counts["downloaded"] / MIB, seconds, peak / MIB)
    node.kill()
    for name, words in {
        "`list`": ["list"],
        "`verify --at`, halfway": ["verify", f"--at={store.old_end_ms(store.old_points // 2) + 1}"],
        "`prune`, of an hour": ["prune"],
    }.items():
        usage, counts = measure([cluster.binary, "backup", *words, store.url]), store.take_counts()
        row(days, name, *requests(counts), counts["downloaded"] / MIB, usage.seconds, usage.peak_bytes / MIB)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--partitions", type=int, nargs="*", default=[100, 1000], help="the sizes, or none (default: 100 1000)")
    parser.add_argument("--days", type=int, nargs="*", default=[7, 90], help="the retentions, or none (default: 7 90)")
    parser.add_argument("--rounds", type=int, default=HOUR_POINTS, help=f"the records of each partition (default: {HOUR_POINTS})")
    parser.add_argument("--interval", default="200ms", help="it should outlast one record for all partitions (default: 200ms)")
    parser.add_argument("--memory", default="8GiB", help="the node's budget (default: 8GiB)")
    parser.add_argument("--dir", type=os.path.abspath, help="where the data goes (default: the temporary directory)")
    options = parser.parse_args()
    if min(*options.partitions, *options.days, options.rounds, 1) < 1:
        parser.error("the counts must be positive")
    if options.partitions:
        row("partitions", "points", *KINDS, "records, MiB", "data, MiB", "manifests, MiB", "memory, MiB")
        print("|--:" * 10 + "|")
    for partitions in options.partitions:
        with counting_store() as store, temporary_cluster(options.binary, options.dir) as cluster:
            measure_hour(cluster, store, partitions, options)
    if options.days:
        print()
        row("days", "work", *KINDS, "read, MiB", "seconds", "memory, MiB")
        print("|--:|---" + "|--:" * 7 + "|")
    for days in options.days:
        old_points = (24 * days + 1) * HOUR_POINTS
        with counting_store(old_points, days * 86_400_000) as store, temporary_cluster(options.binary, options.dir) as cluster:
            measure_days(cluster, store, days)


if __name__ == "__main__":
    main()
