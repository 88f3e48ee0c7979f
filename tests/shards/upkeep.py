#!/usr/bin/env python3
"""The quota, automatic compaction and the check for corruption on a keyspace with shards, and the death of all nodes.

    tests/shards/upkeep.py target/release/quorate
"""

from __future__ import annotations

import base64
import itertools
import os
import random
import signal
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.extend(str(Path(__file__).resolve().parents[2] / folder) for folder in ("tools", "tests/harness"))
from compared_clusters import QuorateCluster
from informers import EVERYTHING, LOST, b64, put, until
from local_cluster import stop_when_terminated
from resharding import Refused, ask, wait_for_rest

QUOTA_BYTES = 16 << 20
VALUE_BYTES = 100_000
LOAD_S = 6


def alarms(endpoint: str) -> list[str]:
    return [it["alarm"] for it in ask(endpoint, "maintenance/alarm", action="GET").get("alarms", [])]


def quota(binary: str, folder: Path) -> None:
    with QuorateCluster(binary, folder, 3, ["--shards", "4"]) as cluster:
        endpoint = cluster.endpoints()[0]
        wait_for_rest(endpoint)
        written = 0
        try:
            while written < 10 * QUOTA_BYTES:
                value = base64.b64encode(random.randbytes(VALUE_BYTES)).decode()
                ask(endpoint, "kv/put", key=b64(f"{random.choice('1Haz')}{written}"), value=value)
                written += VALUE_BYTES
                time.sleep(0.01)
            raise AssertionError("the quota is not kept")
        except Refused as refusal:
            assert "database space exceeded" in str(refusal), refusal
        assert written > QUOTA_BYTES / 4, written
        until("the alarm is raised", lambda: "NOSPACE" in alarms(endpoint))
        deleted = ask(endpoint, "kv/deleterange", **EVERYTHING)
        assert int(deleted["deleted"]) == written // VALUE_BYTES
        ask(endpoint, "kv/compaction", revision=deleted["header"]["revision"])
        until("the alarm ends by itself", lambda: not alarms(endpoint))
        until("a put is taken", lambda: ask(endpoint, "kv/put", key=b64("again")))
    print(f"a quota of {QUOTA_BYTES >> 20} MiB stops writes after {written >> 20} MiB, until keys are deleted and compacted")


def write_pairs(endpoint: str, writer: int, is_over: threading.Event) -> int:
    """Writes rising numbers to two keys that are far apart. Returns the last that was acknowledged."""
    acknowledged = 0
    for number in itertools.count(1):
        if is_over.is_set():
            break
        try:
            ask(endpoint, "kv/txn", success=[put(f"{side}{writer}", str(number)) for side in "1z"])
            acknowledged = number
        except LOST:
            time.sleep(0.05)
    return acknowledged


def checks_and_deaths(binary: str, folder: Path) -> None:
    with QuorateCluster(binary, folder, 3, ["--shards", "2"]) as cluster:
        endpoints = cluster.endpoints()
        wait_for_rest(endpoints[0])
        ask(endpoints[0], "shards/configure", replicas=2)
        is_over = threading.Event()
        with ThreadPoolExecutor(6) as pool:
            writers = [pool.submit(write_pairs, endpoints[writer % 3], writer, is_over) for writer in range(6)]
            try:
                for key in ("12", "z2", "14", "z4"):
                    time.sleep(LOAD_S / 4)
                    wait_for_rest(endpoints[0])
                    until("a split begins", lambda key=key: ask(endpoints[0], "shards/splitrange", key=b64(key)) is not None)
                for pid in cluster.pids():
                    os.kill(pid, signal.SIGKILL)
            finally:
                is_over.set()
        cluster.switch(2)
        for writer, acknowledged in enumerate(it.result() for it in writers):
            pair = {int(base64.b64decode(ask(endpoints[0], "kv/range", key=b64(f"{it}{writer}"))["kvs"][0]["value"])) for it in "1z"}
            assert len(pair) == 1 and min(pair) >= acknowledged > 0, f"{acknowledged} was acknowledged, and {pair} is there"

        def is_compacted() -> bool:
            try:
                return not ask(endpoints[0], "kv/range", revision=2, **EVERYTHING)
            except Refused as refusal:
                return "compacted" in str(refusal)

        until("old revisions are compacted", is_compacted)
        logs = "".join(log.read_text() for log in (folder / "cluster").glob("n*/log"))
        assert "compared the members' data" in logs
        assert not alarms(endpoints[0]), "healthy members were taken for corrupt"
        count = len(wait_for_rest(endpoints[0]))
    print(f"{count} shards from 2: no false alarm, old revisions are compacted, and the death of all nodes loses and parts no write")


def main() -> None:
    stop_when_terminated()
    with tempfile.TemporaryDirectory(prefix="quorate-shards-") as folder:
        os.environ["QUORATE_QUOTA_BACKEND_BYTES"] = str(QUOTA_BYTES)
        quota(sys.argv[1], Path(folder) / "quota")
        del os.environ["QUORATE_QUOTA_BACKEND_BYTES"]
        os.environ["QUORATE_CORRUPT_CHECK_TIME"] = "500ms"
        os.environ["QUORATE_AUTO_COMPACTION_RETENTION"] = "2s"
        checks_and_deaths(sys.argv[1], Path(folder) / "deaths")


if __name__ == "__main__":
    main()
