#!/usr/bin/env python3
"""Shows what idle shards cost a node: benches/shards.py BINARY [--shards N ...]

Five nodes on this machine, each with a replica of every shard and of etcd's keyspace. The cluster runs once with one shard and
once with 1,000. Every shard holds keys. The figures are the mean of the nodes, over a time that is long enough for each
sleeping leader to look after its group once. A message between two nodes may carry those of many groups, so bytes are shown too.

The terms are those that etcd's keyspace went through: 1 means that its first leader stayed while the shards were created and
filled. At the end, a node that does not lead etcd's keyspace is stopped and started again.
"""

from __future__ import annotations

import argparse
import sys
import time
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests" / "harness"))
from clusters import temporary_cluster
from nodes import Node, ask, await_leaders, wait_until
from wire import Status

NODES = 5
KEYS = 20_000
# Until the shards have flushed and sleep.
SETTLE_S = 20


def counters(node: Node) -> dict[str, float]:
    """What only rises."""
    return {
        "CPU, % of a core": 100 * node.cpu_s(),
        "messages sent a second": node.metric("quorate_peer_messages_sent"),
        "bytes sent a second": node.metric("quorate_peer_sent_bytes"),
    }


def gauges(node: Node) -> dict[str, float]:
    process = Path(f"/proc/{node.process.pid}")
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    return {
        "memory, MiB": int(status["VmRSS"].split()[0]) / 1024,
        "threads": int(status["Threads"]),
        "open files": len(list((process / "fd").iterdir())),
    }


def mean(rows: list[dict[str, float]]) -> dict[str, float]:
    return {name: sum(row[name] for row in rows) / len(rows) for name in rows[0]}


def idle(nodes: list[Node], seconds: float) -> dict[str, float]:
    before, began = mean([counters(node) for node in nodes]), time.monotonic()
    time.sleep(seconds)
    after, took = mean([counters(node) for node in nodes]), time.monotonic() - began
    return {name: (after[name] - before[name]) / took for name in after} | mean([gauges(node) for node in nodes])


def restart(nodes: list[Node], shards: int) -> dict[str, float]:
    node = next(node for node in nodes if not node.metric("etcd_server_is_leader"))
    term, began = nodes[0].metric("quorate_raft_term"), time.monotonic()
    node.process.terminate()
    node.process.wait()
    stopped = time.monotonic()
    node.start()
    await_leaders([node], shards)
    return {
        "stop, s": stopped - began,
        "start until all are led, s": time.monotonic() - stopped,
        "terms added by that": nodes[0].metric("quorate_raft_term") - term,
    }


def measure(binary: str, shards: int, seconds: float) -> dict[str, float]:
    began = time.monotonic()
    with temporary_cluster(binary) as cluster:
        nodes = cluster.start_shards(NODES, shards)
        row = {"founding until all are led, s": time.monotonic() - began}
        words = [word for number in range(KEYS) for word in (f"key:{number}", "value")]
        wait_until(nodes, "keys are stored", lambda: ask(nodes[0], "MSET", *words) == Status("OK"))
        time.sleep(SETTLE_S)
        row["terms"] = nodes[0].metric("quorate_raft_term")
        return row | idle(nodes, seconds) | restart(nodes, shards)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--shards", type=int, nargs="+", default=[1, 1000])
    parser.add_argument("--seconds", type=float, default=75, help="for how long the idle nodes are measured")
    options = parser.parse_args()
    columns = [measure(options.binary, shards, options.seconds) for shards in options.shards]
    print(f"{'shards':32}" + "".join(f"{shards:12,}" for shards in options.shards))
    for name in columns[0]:
        print(f"{name:32}" + "".join(f"{column[name]:12,.1f}" for column in columns))


if __name__ == "__main__":
    main()
