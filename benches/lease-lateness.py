#!/usr/bin/env python3
"""Measures how late leases end on one node, beside etcd: benches/lease-lateness.py BINARY"""

import argparse
import json
import random
import statistics
import sys
import tempfile
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.extend(str(Path(__file__).resolve().parents[1] / folder) for folder in ("tools", "tests/harness"))
from compared_clusters import QuorateCluster
from local_cluster import stop_when_terminated
from measuring import Etcd

POLL_EVERY_S = 0.01


def post(endpoint: str, path: str, **fields: str) -> Any:
    with urllib.request.urlopen(f"http://{endpoint}/v3/{path}", json.dumps(fields).encode(), timeout=60) as answer:
        return json.load(answer)


def lateness_s(endpoint: str, ttl_s: int) -> float:
    """The time from the request for a lease until its key is gone, beyond its time to live."""
    # Both servers check their leases periodically, so each grant comes at another point of the period.
    time.sleep(random.uniform(0.5, 1))
    due = time.monotonic() + ttl_s
    post(endpoint, "kv/put", key="YQ==", lease=post(endpoint, "lease/grant", TTL=str(ttl_s))["ID"])
    time.sleep(max(0, due - 1 - time.monotonic()))
    while "kvs" in post(endpoint, "kv/range", key="YQ=="):
        time.sleep(POLL_EVERY_S)
    return time.monotonic() - due


def cell(endpoint: str, ttl_s: int, rounds: int) -> str:
    late = [lateness_s(endpoint, ttl_s) for _ in range(rounds)]
    return f"{statistics.median(late):.2f} ({min(late):.2f} to {max(late):.2f})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--ttl", type=int, nargs="+", default=[2, 60], help="the times to live, in seconds")
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()
    stop_when_terminated()
    with (
        tempfile.TemporaryDirectory(prefix="quorate-leases-") as temporary,
        QuorateCluster(args.binary, Path(temporary) / "quorate", 1) as ours,
        Etcd(Path(temporary) / "etcd", 1) as theirs,
        ThreadPoolExecutor() as threads,
    ):
        print("| seconds late: median (range) | Quorate | etcd |\n|---|--:|--:|")
        for ttl_s in args.ttl:
            cells = [threads.submit(cell, it.endpoints()[0], ttl_s, args.rounds) for it in (ours, theirs)]
            print(f"| time to live {ttl_s} s | {' | '.join(it.result() for it in cells)} |", flush=True)


if __name__ == "__main__":
    main()
