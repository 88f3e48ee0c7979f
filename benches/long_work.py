#!/usr/bin/env python3
"""Shows how long others wait while one client asks for something large: benches/long_work.py [BINARY] [--case NAME ...]

Three nodes on this machine. At each of them one client puts and another one reads linearizably, one request after the
other, all the time. Meanwhile another client asks for one large thing after the other. Shown for each: how long that took, the
longest time that any of the others was without an answer, the changes of leader, and the memory of the largest node: the
most since the case began, and what it holds afterwards. The table is also written to target/long_work.txt.

A put waits for the disk, and some disks stall a while after much was written to them. So `disk` is the longest sync of a small
file beside the nodes' data, and `--rest` leaves time between the writes that prepare a case and the case itself.

Everything speaks JSON over HTTP, so that `--etcd` shows the same of etcd.
"""

import argparse
import base64
import http.client
import json
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Self

sys.dont_write_bytecode = True
sys.path.extend(str(Path(__file__).resolve().parents[1] / folder) for folder in ("tools", "tests/harness"))
from compared_clusters import QuorateCluster
from local_cluster import TARGET, stop_when_terminated
from measuring import DiskProbe, Etcd
from resharding import wait_for_rest

DIRECTORY = TARGET / "long_work"
NODES = 3
# As many operations as a transaction may have.
OPERATIONS = 128
USERS = 5000
PERMISSIONS = 1000
UNREAD = 128
UNREAD_RANGES = 32
PUTS = 20_000
ANSWERED_WITHIN_S = 300
LEASE = 77
MISSED = 20
MISSED_BYTES = 10_000_000


def text(words: str) -> str:
    return base64.b64encode(words.encode()).decode()


class Client:
    """One connection to one node."""

    def __init__(self, endpoint: str) -> None:
        self.connection = http.client.HTTPConnection(endpoint, timeout=ANSWERED_WITHIN_S)
        self.connection.connect()
        assert self.connection.sock is not None
        self.connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.token: str | None = None

    def ask(self, path: str, request: dict[str, Any]) -> dict[str, Any]:
        headers = {"Authorization": self.token} if self.token else {}
        self.connection.request("POST", f"/v3/{path}", json.dumps(request), headers)
        answer = self.connection.getresponse()
        said = answer.read()
        if answer.status != 200:
            raise RuntimeError(f"{path}: {said[:500].decode(errors='replace')}")
        answered: dict[str, Any] = json.loads(said)
        return answered


class Others:
    """Clients that put and read at every node, and what they wait."""

    def __init__(self, endpoints: list[str], token: str | None) -> None:
        self.token = token
        self.is_over = False
        self.longest: dict[str, float] = {"put": 0.0, "get": 0.0}
        self.failed: list[str] = []
        self.threads = [
            threading.Thread(target=self.work, args=(endpoint, kind)) for endpoint in endpoints for kind in self.longest
        ]

    def work(self, endpoint: str, kind: str) -> None:
        request = {"key": text(f"other {endpoint}"), "value": text("v")} if kind == "put" else {"key": text("other")}
        path = "kv/put" if kind == "put" else "kv/range"
        client = None
        answered = time.monotonic()
        while not self.is_over:
            try:
                if client is None:
                    client = Client(endpoint)
                    client.token = self.token
                client.ask(path, request)
            except (OSError, RuntimeError, http.client.HTTPException) as error:
                self.failed.append(str(error))
                client = None
                time.sleep(0.005)
                continue
            now = time.monotonic()
            # Only this thread writes what is of its kind and node; the larger of two is found in the end.
            self.longest[kind] = max(self.longest[kind], now - answered)
            answered = now
            time.sleep(0.002)
        # A client that fails up to the end has waited too.
        self.longest[kind] = max(self.longest[kind], time.monotonic() - answered)

    def __enter__(self) -> Self:
        for thread in self.threads:
            thread.start()
        time.sleep(0.5)
        return self

    def __exit__(self, *_: object) -> None:
        self.is_over = True
        for thread in self.threads:
            thread.join()


class Cases:
    """What is asked for. Each case leaves the cluster fit for the next."""

    def __init__(self, cluster: Etcd | QuorateCluster, keys: int) -> None:
        self.cluster = cluster
        self.keys = keys
        self.endpoints: list[str] = cluster.endpoints()
        self.client = Client(self.endpoints[0])
        self.has_keys = False
        # The nodes at which the others ask.
        self.serving = self.endpoints

    def ask(self, path: str, request: dict[str, Any]) -> dict[str, Any]:
        return self.client.ask(path, request)

    def fill(self, lease: int = 0) -> None:
        """Writes keys `k…` through all nodes."""
        if self.has_keys:
            return

        def put(number: int) -> dict[str, Any]:
            key = text(f"k{number:09}")
            return {"requestPut": {"key": key, "value": text("v" * 100), "lease": lease}}

        def work(node: int) -> None:
            client = Client(self.endpoints[node])
            for first in range(node * OPERATIONS, self.keys, NODES * OPERATIONS):
                numbers = range(first, min(first + OPERATIONS, self.keys))
                client.ask("kv/txn", {"success": [put(number) for number in numbers]})

        threads = [threading.Thread(target=work, args=(node,)) for node in range(NODES)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.has_keys = True

    def range(self, **other: object) -> dict[str, Any]:
        """All keys but the last: none of the ways round a walk applies."""
        return {"key": text("k"), "range_end": text(f"k{self.keys - 1:09}"), **other}

    def all_keys(self) -> dict[str, Any]:
        return {"key": text("k"), "range_end": text("l")}

    def reads(self, **other: object) -> list[dict[str, Any]]:
        return [{"requestRange": self.range(**other)}] * OPERATIONS

    def txn_of_counts(self) -> Iterator[None]:
        """128 ranges that are counted, in a transaction that only reads"""
        self.fill()
        yield
        self.ask("kv/txn", {"success": self.reads(count_only=True)})

    def nested_txn_of_reads(self) -> Iterator[None]:
        """the same with a limit, in a nested transaction"""
        self.fill()
        yield
        self.ask("kv/txn", {"success": [{"requestTxn": {"success": self.reads(limit=1)[1:]}}]})

    def txn_that_writes(self) -> Iterator[None]:
        """127 such ranges in a transaction that writes"""
        self.fill()
        yield
        put = {"requestPut": {"key": text("written"), "value": text("v")}}
        self.ask("kv/txn", {"success": [put, *self.reads(limit=1)[1:]]})

    def conditions(self) -> Iterator[None]:
        """128 conditions over all keys in a transaction that writes, each of which holds"""
        self.fill()
        yield
        values = (text(f"not {number}") for number in range(OPERATIONS))
        compare = [{**self.range(), "target": "VALUE", "result": "NOT_EQUAL", "value": value} for value in values]
        put = {"requestPut": {"key": text("conditional"), "value": text("v")}}
        answer = self.ask("kv/txn", {"compare": compare, "success": [put]})
        assert answer["succeeded"], answer

    def sorted_ranges(self) -> Iterator[None]:
        """16 clients that each sort all keys by value"""
        self.fill()
        yield
        request = self.range(limit=1, sort_order="DESCEND", sort_target="VALUE")
        clients = [Client(self.endpoints[number % NODES]) for number in range(16)]
        threads = [threading.Thread(target=client.ask, args=("kv/range", request)) for client in clients]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    def hash_kv(self) -> Iterator[None]:
        """a hash of the whole store"""
        self.fill()
        yield
        self.ask("maintenance/hash", {})

    def unread_snapshots(self) -> Iterator[None]:
        """128 snapshots that their clients do not read, and one long read"""
        self.fill()
        yield
        node = Client(self.endpoints[0]).connection
        sockets = []
        for _ in range(UNREAD):
            unread = socket.create_connection((node.host, node.port))
            head = f"POST /v3/maintenance/snapshot HTTP/1.1\r\nHost: {node.host}\r\nContent-Length: 2\r\n\r\n{{}}"
            unread.sendall(head.encode())
            sockets.append(unread)
        for unread in sockets:
            unread.recv(1)
        self.ask("kv/range", self.range(limit=10_000, keys_only=True))
        for unread in sockets:
            unread.close()

    def deletion(self) -> Iterator[None]:
        """a deletion of all keys"""
        self.fill()
        yield
        deleted = self.ask("kv/deleterange", self.all_keys())
        assert int(deleted["deleted"]) == self.keys, deleted
        self.has_keys = False

    def deletion_again(self) -> Iterator[None]:
        """a deletion of all keys, and five more, as of a client that gets no answer in time"""
        self.fill()
        yield
        clients = [Client(self.endpoints[number % NODES]) for number in range(6)]
        request = self.all_keys()
        threads = [threading.Thread(target=client.ask, args=("kv/deleterange", request)) for client in clients]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.has_keys = False

    def read_of_what_was_deleted(self) -> Iterator[None]:
        """20 reads of the range that was deleted"""
        yield
        for _ in range(20):
            self.ask("kv/range", self.all_keys())

    def work_around_what_was_deleted(self) -> Iterator[None]:
        """a read, a deletion and a condition of a larger range, ten times"""
        yield
        around = {"key": text("j"), "range_end": text("m")}
        for _ in range(10):
            self.ask("kv/range", around)
            self.ask("kv/deleterange", around)
            put = {"requestPut": {"key": text("conditional"), "value": text("v")}}
            unchanged = {**around, "target": "VERSION", "result": "LESS", "version": 5}
            self.ask("kv/txn", {"compare": [unchanged], "success": [put]})

    def compaction(self) -> Iterator[None]:
        """a compaction at the newest revision"""
        revision = self.ask("kv/range", {"key": text("other")})["header"]["revision"]
        yield
        self.ask("kv/compaction", {"revision": revision, "physical": True})

    def lease(self) -> Iterator[None]:
        """the end of a lease that all keys are bound to"""
        self.ask("lease/grant", {"ID": LEASE, "TTL": 100_000})
        self.fill(LEASE)
        yield
        self.ask("lease/revoke", {"ID": LEASE})
        self.has_keys = False

    def unread_ranges(self) -> Iterator[None]:
        """32 reads of all keys whose clients do not read the answers, and 20,000 puts of 10 KB"""
        self.fill()
        yield
        node = Client(self.endpoints[0]).connection
        request = json.dumps(self.all_keys())
        head = f"POST /v3/kv/range HTTP/1.1\r\nHost: {node.host}\r\nContent-Length: {len(request)}\r\n\r\n"
        sockets = []
        for _ in range(UNREAD_RANGES):
            unread = socket.create_connection((node.host, node.port))
            unread.sendall((head + request).encode())
            sockets.append(unread)
            for _ in range(PUTS // UNREAD_RANGES):
                self.ask("kv/put", {"key": text("large"), "value": text("v" * 10_000)})
        for unread in sockets:
            unread.close()

    def missed_values(self) -> Iterator[None]:
        """a follower that has missed 20 values of 10 MB catches up; the others ask at the other nodes"""
        statuses = [Client(endpoint).ask("maintenance/status", {}) for endpoint in self.endpoints]
        behind = max(node for node, status in enumerate(statuses) if status["leader"] != status["header"]["member_id"])
        self.serving = [endpoint for node, endpoint in enumerate(self.endpoints) if node != behind]
        pid, client = self.cluster.pids()[behind], Client(self.serving[0])
        os.kill(pid, signal.SIGSTOP)
        try:
            for number in range(MISSED):
                value = base64.b64encode(os.urandom(MISSED_BYTES)).decode()
                client.ask("kv/put", {"key": text(f"missed{number}"), "value": value})
            # Its connections break, and with them what was on its way.
            time.sleep(10)
            yield
        finally:
            os.kill(pid, signal.SIGCONT)
        missed = {"key": text("missed"), "range_end": text("missee"), "count_only": True, "serializable": True}
        deadline = time.monotonic() + 60
        while int(Client(self.endpoints[behind]).ask("kv/range", missed).get("count", 0)) < MISSED:
            if time.monotonic() > deadline:
                raise RuntimeError("it has not caught up after a minute")
            time.sleep(0.1)

    def grants(self) -> Iterator[None]:
        """a role of 1,000 permissions for 5,000 users, and one permission more"""
        self.ask("auth/role/add", {"name": "role"})
        for number in range(PERMISSIONS):
            key = {"key": text(f"p{number:05}a"), "range_end": text(f"p{number:05}b"), "permType": "READWRITE"}
            self.ask("auth/role/grant", {"name": "role", "perm": key})
        for number in range(USERS):
            self.ask("auth/user/add", {"name": f"user{number}", "options": {"no_password": True}})
        yield
        for number in range(USERS):
            self.ask("auth/user/grant", {"user": f"user{number}", "role": "role"})
        self.ask("auth/role/grant", {"name": "role", "perm": {"key": text("one more"), "permType": "READ"}})

    def terms(self) -> int:
        """The newest term, which every election raises."""
        statuses = (Client(endpoint).ask("maintenance/status", {}) for endpoint in self.serving)
        return max(int(status["raftTerm"]) for status in statuses)


CASES = (
    "txn_of_counts",
    "nested_txn_of_reads",
    "txn_that_writes",
    "conditions",
    "sorted_ranges",
    "hash_kv",
    "unread_snapshots",
    "deletion",
    "deletion_again",
    "read_of_what_was_deleted",
    "work_around_what_was_deleted",
    "compaction",
    "lease",
    "work_around_what_was_deleted",
    "unread_ranges",
    "missed_values",
    "grants",
)


def memory_mb(pid: int, field: str) -> int:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) // 1024 for line in lines if line.startswith(field))


def run(cases: Cases, pids: list[int], case: Callable[[], Iterator[None]], rest_s: int) -> str:
    # A node closes connections that have been idle for long.
    cases.client = Client(cases.endpoints[0])
    cases.serving = cases.endpoints
    steps = case()
    next(steps)
    time.sleep(rest_s)
    cases.client = Client(cases.endpoints[0])
    for pid in pids:
        # The peak of memory starts from here.
        Path(f"/proc/{pid}/clear_refs").write_text("5")
    before = cases.terms()
    with Others(cases.serving, cases.client.token) as others, DiskProbe(DIRECTORY) as disk:
        began = time.monotonic()
        outcome = ""
        try:
            next(steps, None)
        except (OSError, RuntimeError, http.client.HTTPException) as error:
            outcome = f"; it failed: {error}"
            cases.client = Client(cases.endpoints[0])
        took = time.monotonic() - began
        # What goes on behind it counts too.
        time.sleep(5)
    elections = cases.terms() - before
    most = max(memory_mb(pid, "VmHWM") for pid in pids)
    held = max(memory_mb(pid, "VmRSS") for pid in pids)
    longest = {**others.longest, "disk": disk.longest}
    waits = ", ".join(f"{kind} {seconds * 1000:5.0f} ms" for kind, seconds in longest.items())
    failed = f"; {len(others.failed)} others failed: {others.failed[0]}" if others.failed else ""
    return f"{took:7.2f} s; {waits}; {elections} elections; {most:5} MB, then {held:5} MB{outcome}{failed}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", nargs="?", type=Path, default=TARGET / "release" / "quorate")
    parser.add_argument("--case", nargs="+", default=CASES, choices=CASES, metavar="NAME", help=", ".join(CASES))
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--rest", type=int, default=0, metavar="SECONDS", help="wait so long after a case is prepared")
    parser.add_argument("--etcd", action="store_true", help="measure etcd instead")
    parser.add_argument("--shards", metavar="N", help="put the keys into so many shards")
    arguments = parser.parse_args()
    stop_when_terminated()
    # Both read this variable.
    os.environ["ETCD_MAX_REQUEST_BYTES"] = str(2 * MISSED_BYTES)
    flags = ["--shards", arguments.shards] if arguments.shards else []
    cluster = Etcd(DIRECTORY, NODES) if arguments.etcd else QuorateCluster(arguments.binary, DIRECTORY, NODES, flags)
    lines = []
    with cluster:
        if arguments.shards:
            wait_for_rest(cluster.endpoints()[0])
        cases = Cases(cluster, arguments.keys)
        for name in arguments.case:
            case = getattr(cases, name)
            line = f"{name:24} {run(cases, cluster.pids(), case, arguments.rest)}"
            print(line, flush=True)
            lines.append(line)
    (TARGET / "long_work.txt").write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    main()
