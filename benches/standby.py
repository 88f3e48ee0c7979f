#!/usr/bin/env python3
"""Shows how far a standby is behind, and how long its promotion takes: benches/standby.py BINARY --megabytes 200 2000

For each size, a cluster gets the data of benches/backup.py and archives it in a folder, and a standby of as many nodes follows.
Each API then gets paced writes. Meanwhile the members are asked again and again for the age of their restore points.
At last the first cluster is killed. The promotion counts from the command's start until a write to each API is acknowledged.

The aims are at most three intervals at 5,000 writes a second, and under 10 s at any size. The exit status is 1 if one is missed.
The directory needs room for the archive, and for twice the data of each node. Linux only.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
sys.path[:0] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("tools", "tests/harness")]
from backup import PLACEMENT, SHARDS, Data, endpoint, fill
from clusters import FOUR_SHARDS, Cluster, temporary_cluster
from resharding import wait_for_rest
from restore_points import archive_to_folder
from restoring import at, b64, etcd, redis, run
from standbys import Standby, start_standby

VALUE_BYTES = 4000
ARGUMENTS = [*FOUR_SHARDS, f"--shards={SHARDS}", f"--quota-backend-bytes={1 << 40}"]
SAMPLE_EVERY_S = 0.2
INTERVALS_MAX, PROMOTION_S_MAX = 3, 10


def longest_lag_s(cluster: Cluster, standby: Standby, api: str, options: argparse.Namespace) -> float:
    endpoints = ",".join(f"127.0.0.1:{node.redis_port if api == 'redis' else node.port}" for node in cluster.nodes)
    load = f"--api={api}", f"--rate={options.rate}", f"--seconds={options.seconds}", f"--endpoints={endpoints}"
    longest_ms = 0
    with ThreadPoolExecutor(1) as pool:
        writes = pool.submit(run, cluster, "bench", "put", *load, "--json")
        while not writes.done():
            for node in standby.nodes:
                longest_ms = max(longest_ms, json.loads(run(cluster, "status", "--json", *at(node)).stdout)[0]["standby"]["lag_ms"])
            time.sleep(SAMPLE_EVERY_S)
    figures = json.loads(writes.result().stdout)["figures"]
    if figures["errors"]:
        sys.exit(f"writes have failed: {figures['errors_by_kind']}")
    return longest_ms / 1000


def measure(cluster: Cluster, megabytes: int, options: argparse.Namespace) -> bool:
    """Prints a row of the table, and returns whether it meets the aims."""
    first, *_ = cluster.start(options.nodes, ARGUMENTS)
    cluster.await_level()
    wait_for_rest(endpoint(first))
    run(cluster, *PLACEMENT, *at(first))
    data = Data(megabytes * 10**6 // 2 // VALUE_BYTES, VALUE_BYTES)
    fill(first, data)
    archive, began = archive_to_folder(cluster, interval=f"{options.interval}s"), time.monotonic()
    standby = start_standby(cluster, archive, options.nodes, ARGUMENTS)
    standby.catch_up()
    copy_s = time.monotonic() - began
    lags = [longest_lag_s(cluster, standby, api, options) / options.interval for api in ("etcd", "redis")]
    for node in cluster.nodes:
        node.kill()
    began = time.monotonic()
    standby.promote("--yes")
    etcd(cluster, cluster.nodes[0], "kv/put", key=b64("promoted"))
    redis(cluster, cluster.nodes[0]).ask("SET", "promoted", 1)
    promotion_s = time.monotonic() - began
    print(f"| {megabytes:,} | {copy_s:.1f} | {lags[0]:.2f} | {lags[1]:.2f} | {promotion_s:.1f} |", flush=True)
    return max(lags) <= INTERVALS_MAX and promotion_s < PROMOTION_S_MAX


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--megabytes", type=int, nargs="+", default=[200], help="the sizes of the data (default: 200)")
    parser.add_argument("--nodes", type=int, default=3, help="the size of each cluster (default: 3)")
    parser.add_argument("--interval", type=int, default=5, help="the seconds between two restore points (default: 5)")
    parser.add_argument("--seconds", type=int, default=30, help="for how long each API gets writes (default: 30)")
    parser.add_argument("--rate", type=int, default=5000, help="writes a second (default: 5000)")
    parser.add_argument("--dir", type=os.path.abspath, help="where the data goes (default: the temporary directory)")
    options = parser.parse_args()
    if min(*options.megabytes, options.nodes, options.interval, options.seconds, options.rate) < 1:
        parser.error("sizes, times and rates must be positive")
    print("| data, MB | first copy, s | intervals behind, etcd | intervals behind, Redis | promotion, s |\n|--:|--:|--:|--:|--:|")
    is_met = True
    for megabytes in options.megabytes:
        with temporary_cluster(options.binary, options.dir) as cluster:
            is_met &= measure(cluster, megabytes, options)
    sys.exit(0 if is_met else "an aim is missed")


if __name__ == "__main__":
    main()
