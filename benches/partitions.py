#!/usr/bin/env python3
"""Shows what many Kafka partitions cost one node: benches/partitions.py BINARY [--partitions N ...]

The node gets empty topics, one request after another. The CPU time to create them includes the time until the node is quiet again:
each partition elects a leader, writes a checkpoint, and falls asleep. Then the idle node is measured, stopped and started again.

Memory is the anonymous part of the RSS. Linux only.
"""

from __future__ import annotations

import argparse
import sys
import time
from contextlib import closing
from pathlib import Path

sys.dont_write_bytecode = True
sys.path[:0] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("tests/harness", "tests/kafka")]
from backup import MIB, memory_bytes
from clusters import temporary_cluster
from kafka_connection import Connection, error_codes, new_topic
from nodes import Node

PARTITIONS_PER_REQUEST = 500
# Until the partitions have flushed and sleep.
SETTLE_S = 15


def create(node: Node, topics: int, each: int) -> None:
    step = max(1, PARTITIONS_PER_REQUEST // each)
    with closing(Connection(node.kafka_port)) as kafka:
        for first in range(0, topics, step):
            wanted = [new_topic(f"topic-{number}", each) for number in range(first, min(first + step, topics))]
            for answer in kafka.ask("CreateTopics", 7, Topics=wanted)["Topics"]:
                if error_codes(answer):
                    sys.exit(f"a topic was refused: {answer['ErrorMessage']}")
        kafka.await_partitions(f"topic-{topics - 1}", each)


def measure(binary: str, partitions: int, each: int, seconds: float) -> dict[str, float]:
    with temporary_cluster(binary) as cluster:
        (node,) = cluster.start_kafka(environment=lambda _: {"QUORATE_MEMORY": "4GiB"})
        empty_cpu_s, empty_bytes = node.cpu_s(), memory_bytes(node.process.pid, "RssAnon")
        create(node, -(-partitions // each), each)
        time.sleep(SETTLE_S)
        settled_cpu_s = node.cpu_s()
        time.sleep(seconds)
        used_bytes = memory_bytes(node.process.pid, "RssAnon")
        row = {
            "CPU to create, s": settled_cpu_s - empty_cpu_s,
            "idle CPU, % of a core": 100 * (node.cpu_s() - settled_cpu_s) / seconds,
            "memory, MiB": used_bytes / MIB,
            "memory of a partition, KiB": (used_bytes - empty_bytes) / 1024 / partitions,
            "open files": len(list(Path(f"/proc/{node.process.pid}/fd").iterdir())),
        }
        began = time.monotonic()
        node.stop()
        stopped = time.monotonic()
        node.start()
        cluster.await_ready(node)
        return row | {"stop, s": stopped - began, "start until ready, s": time.monotonic() - stopped}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--partitions", type=int, nargs="+", default=[2_000, 20_000])
    parser.add_argument("--each", type=int, default=10, help="the partitions of one topic")
    parser.add_argument("--seconds", type=float, default=10, help="for how long the idle node is measured")
    options = parser.parse_args()
    columns = [measure(options.binary, count, options.each, options.seconds) for count in options.partitions]
    print(f"{'partitions':32}" + "".join(f"{count:12,}" for count in options.partitions))
    for name in columns[0]:
        print(f"{name:32}" + "".join(f"{column[name]:12,.1f}" for column in columns))


if __name__ == "__main__":
    main()
