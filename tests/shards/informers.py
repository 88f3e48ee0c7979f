#!/usr/bin/env python3
"""Clients use a cluster as Kubernetes does, while its keys go into shards, these split by size, and nodes are killed.

    tests/shards/informers.py target/release/quorate

Writers create, update and delete objects under conditions, and move money between accounts. Informers list in pages and watch
from there. In the end their caches must be the store, with every revision seen once. Then a node loses its disk, a member is
drained, many keys are deleted at one revision, and a backup is restored.
"""

from __future__ import annotations

import base64
import http.client
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

sys.dont_write_bytecode = True
sys.path.extend(str(Path(__file__).resolve().parents[2] / folder) for folder in ("tools", "tests/harness"))
from compared_clusters import QuorateCluster
from local_cluster import etcd_binaries, stop_when_terminated
from resharding import OPENER, Json, Refused, ask, shards, wait_for_rest

LOST = (Refused, OSError, http.client.HTTPException, ValueError)
ACCOUNTS = ["/accounts/a", "/registry/pods/0300/account", "/zone/account"]
TOTAL = 300
OBJECTS = 600
VALUE_BYTES = 4000
KILLS = 3
# The load goes on for at least so long before each kill, and until so many objects were written.
LOAD_S, WRITES_PER_KILL = 5, 7
WITHIN_S = 60

T = TypeVar("T")


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


EVERYTHING: Json = {"key": b64("\0"), "range_end": b64("\0")}


def put(key: str, value: str) -> Json:
    return {"request_put": {"key": b64(key), "value": b64(value)}}


def is_at(key: str, revision: object) -> Json:
    return {"key": b64(key), "target": "MOD", "result": "EQUAL", "mod_revision": revision}


def until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + WITHIN_S
    while True:
        try:
            if holds():
                return
        except LOST as error:
            what = f"{what} ({error})"[:1000]
        assert time.monotonic() < deadline, f"not within {WITHIN_S} s: {what}"
        time.sleep(0.1)


def patiently(what: str, call: Callable[[], T]) -> T:
    """The result of a call that may be repeated. A node refuses requests while it starts, or while a shard elects a leader."""
    results: list[T] = []

    def succeeds() -> bool:
        results.append(call())
        return True

    until(what, succeeds)
    return results[0]


def insist(endpoint: str, path: str, **request: object) -> Json:
    """The answer to a request that may be repeated."""
    return patiently(f"{endpoint} answers {path}", lambda: ask(endpoint, path, "", WITHIN_S, **request))


def listing(endpoint: str) -> tuple[int, dict[str, Json]]:
    """All keys at one revision, read in pages."""
    revision, start = 0, EVERYTHING["key"]
    found: dict[str, Json] = {}
    while True:
        page = insist(endpoint, "kv/range", key=start, range_end=b64("\0"), limit=100, revision=revision)
        revision = revision or int(page["header"]["revision"])
        found |= {kv["key"]: kv for kv in page.get("kvs", [])}
        if not page.get("more"):
            return revision, found
        start = base64.b64encode(base64.b64decode(page["kvs"][-1]["key"]) + b"\0").decode()


def watch(endpoint: str, start: int, timeout: float) -> Iterator[list[Json]]:
    body = json.dumps({"create_request": EVERYTHING | {"start_revision": start}}).encode()
    with OPENER.open(urllib.request.Request(f"http://{endpoint}/v3/watch", body), timeout=timeout) as answer:
        for line in answer:
            result = json.loads(line).get("result", {})
            assert not result.get("canceled"), result
            yield result.get("events", [])


class Cluster(QuorateCluster):
    """One that the command line is used with."""

    def run(self, *words: str) -> str:
        command = [str(self.binary), *words, "--endpoints", self.endpoints()[0]]
        done = subprocess.run(command, capture_output=True, text=True, timeout=WITHIN_S, check=False)
        assert done.returncode == 0, f"{words}: {done.stderr}"
        return done.stdout

    def split(self, key: str) -> None:
        """Splits a shard. That is refused while the balancer moves it."""

        def is_split() -> bool:
            if any(shard.get("start") == b64(key) for shard in shards(self.endpoints()[0])):
                return True
            ask(self.endpoints()[0], "shards/splitrange", key=b64(key))
            return False

        until(f"a shard begins at {key}", is_split)


class Informer:
    """A cache of all keys, which a watch keeps up to date."""

    def __init__(self, endpoints: list[str]) -> None:
        self.endpoints, self.is_over = endpoints, threading.Event()
        self.revision, self.cache = listing(endpoints[0])
        self.events = 0

    def follow(self) -> None:
        timeout = 2
        while not self.is_over.is_set():
            before = self.revision
            try:
                for events in watch(random.choice(self.endpoints), self.revision + 1, timeout):
                    self.take(events)
            except LOST:
                # A slow node may need longer for its first answer.
                timeout = 2 if self.revision > before else min(2 * timeout, WITHIN_S // 4)
                time.sleep(0.05)

    def take(self, events: list[Json]) -> None:
        before = self.revision
        for event in events:
            kv, revision = event["kv"], int(event["kv"]["mod_revision"])
            assert revision > before and revision - self.revision in (0, 1), f"{revision} came after {self.revision}"
            if revision > self.revision:
                self.check_accounts()
            if event.get("type") == "DELETE":
                del self.cache[kv["key"]]
            else:
                self.cache[kv["key"]] = kv
            self.revision, self.events = revision, self.events + 1

    def check_accounts(self) -> None:
        money = sum(int(base64.b64decode(self.cache[b64(key)]["value"])) for key in ACCOUNTS)
        assert money == TOTAL, f"the accounts hold {money} at revision {self.revision}"


def transfer(endpoint: str) -> None:
    keys = random.sample(ACCOUNTS, 2)
    read = ask(endpoint, "kv/txn", success=[{"request_range": {"key": b64(key)}} for key in keys])
    kvs = [response["response_range"]["kvs"][0] for response in read["responses"]]
    first, second = (int(base64.b64decode(kv["value"])) for kv in kvs)
    money = random.randint(0, first)
    compare = [is_at(key, kv["mod_revision"]) for key, kv in zip(keys, kvs, strict=True)]
    ask(endpoint, "kv/txn", compare=compare, success=[put(keys[0], str(first - money)), put(keys[1], str(second + money))])


def write(endpoints: list[str], is_over: threading.Event, acknowledged: dict[int, tuple[str, str]]) -> None:
    """Notes the puts that were acknowledged, by their revisions."""
    while not is_over.wait(0.01):
        endpoint, key = random.choice(endpoints), f"/registry/pods/{random.randrange(OBJECTS):04}"
        value = str(random.random())
        try:
            transfer(endpoint)
            known = ask(endpoint, "kv/range", key=b64(key)).get("kvs", [{"mod_revision": 0}])[0]
            deletes = random.random() < 0.1
            change = {"request_delete_range": {"key": b64(key)}} if deletes else put(key, value.ljust(VALUE_BYTES))
            done = ask(endpoint, "kv/txn", compare=[is_at(key, known["mod_revision"])], success=[change])
            if done.get("succeeded") and not deletes:
                acknowledged[int(done["header"]["revision"])] = (key, value)
        except LOST:
            time.sleep(0.05)


def under_load(cluster: Cluster) -> None:
    endpoints, is_over = cluster.endpoints(), threading.Event()
    informers = [Informer(endpoints) for _ in range(2)]
    acknowledged: dict[int, tuple[str, str]] = {}

    def load() -> None:
        enough = len(acknowledged) + WRITES_PER_KILL
        time.sleep(LOAD_S)
        until("objects are written", lambda: len(acknowledged) >= enough)

    def have_all_changes() -> bool:
        # A write that has timed out may still happen, so the store is listed each time.
        revision, store = listing(endpoints[0])
        if any(future.done() for future in following):
            return True
        return all((it.revision, it.cache.copy()) == (revision, store) for it in informers)

    with ThreadPoolExecutor(8) as pool:
        following = [pool.submit(informer.follow) for informer in informers]
        writing = [pool.submit(write, endpoints, is_over, acknowledged) for _ in range(3)]
        try:
            cluster.switch(2)
            cluster.run("shards", "placement", "--split-mib", "1", "--replicas", "3")
            for victim in random.sample(range(cluster.nodes), KILLS):
                load()
                os.kill(cluster.pids()[victim], signal.SIGKILL)
            is_over.set()
            for future in writing:
                future.result()
            until("the informers' caches are the store", have_all_changes)
        finally:
            is_over.set()
            for informer in informers:
                informer.is_over.set()
        for future in following:
            future.result()
    for at, (key, value) in acknowledged.items():
        found = insist(endpoints[at % cluster.nodes], "kv/range", key=b64(key), revision=at)["kvs"][0]
        assert base64.b64decode(found["value"]).decode().strip() == value, f"the put of revision {at} is lost"
    until("a shard has split by size", lambda: len(shards(endpoints[0])) > 2)
    cluster.run("shards", "placement", "--split-mib", "0")
    count = len(wait_for_rest(endpoints[0]))
    print(f"{count} shards from 2; {len(acknowledged)} objects written, {informers[0].events} events for each informer, no gap")


def with_stock_watch(cluster: Cluster, work: Callable[[Cluster], None]) -> None:
    """A watch of etcdctl outlasts the restart of all members, and the switch."""
    told = cluster.directory / "watch.log"
    words = [str(etcd_binaries() / "etcdctl"), "--endpoints", ",".join(cluster.endpoints()), "watch", "/signal", "--rev=1"]
    with told.open("wb") as output, subprocess.Popen(words, stdout=output, stderr=output) as watcher:
        try:
            ask(cluster.endpoints()[0], "kv/put", key=b64("/signal"), value=b64("before"))
            until("etcdctl watches", lambda: "before" in told.read_text())
            work(cluster)
            ask(cluster.endpoints()[0], "kv/put", key=b64("/signal"), value=b64("after"))
            until("etcdctl goes on", lambda: watcher.poll() is not None or "after" in told.read_text())
        finally:
            watcher.kill()
    assert [line for line in told.read_text().split() if line in ("before", "after")] == ["before", "after"], told.read_text()


def hashes(cluster: Cluster) -> set[int]:
    revision = int(ask(cluster.endpoints()[0], "kv/range", key=b64("x"))["header"]["revision"])
    return {ask(it, "maintenance/hashkv", timeout=WITHIN_S, revision=revision)["hash"] for it in cluster.endpoints()}


def operate(cluster: Cluster) -> None:
    endpoints = cluster.endpoints()
    revision, store = listing(endpoints[0])
    cluster.run("compaction", str(revision - 20))
    until("all members have one hash", lambda: len(hashes(cluster)) == 1)
    before = patiently("all members give a hash", lambda: hashes(cluster))
    os.kill(cluster.pids()[4], signal.SIGSTOP)
    # A thread that has yet to stop could make a file while the folder is removed.
    threads = Path(f"/proc/{cluster.pids()[4]}/task")
    until("the node has stopped", lambda: all("(stopped)" in (it / "status").read_text() for it in threads.iterdir()))
    shutil.rmtree(cluster.directory / "cluster" / "n5" / "data")
    os.kill(cluster.pids()[4], signal.SIGKILL)
    cluster.split("/registry/pods/0123/")
    cluster.run("shards", "drain", "n4", "--wait")
    until("the hash is as before", lambda: hashes(cluster) == before)
    assert listing(endpoints[4]) == listing(endpoints[3]) == (revision, store)
    print("a node without its disk and one without replicas answer as before, and the hash has stayed")


def delete_many(cluster: Cluster) -> None:
    endpoint = cluster.endpoints()[3]
    keys = [f"/many/{number:05}" for number in range(12_800)]
    for first in range(0, len(keys), 128):
        insist(endpoint, "kv/txn", success=[put(key, "") for key in keys[first : first + 128]])
    cluster.split(keys[6000])
    done = ask(endpoint, "kv/deleterange", timeout=WITHIN_S, key=b64("/many/"), range_end=b64("/many0"))
    assert int(done["deleted"]) == len(keys), done
    told: list[Json] = []

    def is_told() -> bool:
        told.extend(next(events for events in watch(endpoint, int(done["header"]["revision"]), WITHIN_S) if events))
        return True

    until("a watch is told of the deletion", is_told)
    assert [event["kv"]["key"] for event in told] == [b64(key) for key in keys]
    print(f"{len(keys)} keys of two shards were deleted at one revision, and a watch got them together and in order")


def restore(cluster: Cluster) -> None:
    backup, restored = cluster.directory / "backup", cluster.directory / "restored"
    # It has an old revision to keep, and keys from before the compaction.
    revision, store = listing(cluster.endpoints()[3])
    old = insist(cluster.endpoints()[0], "kv/range", revision=revision - 1, **EVERYTHING)["kvs"]
    count = len(shards(cluster.endpoints()[0]))
    cluster.run("snapshot", "save", str(backup))
    cluster.stop()
    endpoint = cluster.endpoints()[0]
    restored.mkdir()
    node = cluster.harness.prepare([cluster.base_port], directory=restored)
    subprocess.run([cluster.binary, "snapshot", "restore", backup, *node.identity()], check=True, capture_output=True)
    node.start()
    until("the restored node has shards", lambda: len(shards(endpoint)) == count)
    assert listing(endpoint) == (revision, store)
    assert insist(endpoint, "kv/range", revision=revision - 1, **EVERYTHING)["kvs"] == old
    assert int(ask(endpoint, "kv/put", key=b64("next"))["header"]["revision"]) == revision + 1
    print(f"a backup was restored with its {len(store)} keys and their past, and goes on at revision {revision + 1}")


def main() -> None:
    stop_when_terminated()
    # Both keyspaces share the directory and the balancer, but no event loop.
    os.environ |= {"QUORATE_REDIS": "true", "QUORATE_REDIS_PORT_OFFSET": "2", "QUORATE_EVENT_LOOPS": "2"}
    with (
        tempfile.TemporaryDirectory(prefix="quorate-shards-") as folder,
        Cluster(sys.argv[1], Path(folder) / "c", flags=["--restart"]) as cluster,
    ):
        endpoint = cluster.endpoints()[0]
        ask(endpoint, "kv/txn", success=[put(key, str(TOTAL // len(ACCOUNTS))) for key in ACCOUNTS])
        for first in range(0, OBJECTS, 100):
            objects = [put(f"/registry/pods/{number:04}", " " * VALUE_BYTES) for number in range(first, first + 100)]
            ask(endpoint, "kv/txn", success=objects)
        with_stock_watch(cluster, under_load)
        operate(cluster)
        replicas = (cluster.directory / "cluster" / "n1").rglob("engine/100????")
        strays = [path for path in replicas if path.parent.parent.name.startswith("loop-")]
        assert not strays, f"the data loops have replicas of etcd's shards: {strays}"
        delete_many(cluster)
        restore(cluster)


if __name__ == "__main__":
    main()
