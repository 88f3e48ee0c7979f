#!/usr/bin/env python3
"""Leases, permissions, busy and large keys over several shards, and a shard without a majority.

    tests/shards/leases.py target/release/quorate
"""

from __future__ import annotations

import re
import sys
import threading
from base64 import b64decode
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "harness"))
from clusters import Cluster, temporary_cluster
from informers import EVERYTHING, b64, put, until
from resharding import OPENER, Json, Refused, ask, wait_for_rest

# More than one page of a shard has.
BOUND_KEYS = 5000


def bind(endpoint: str, lease: int, keys: list[str], token: str = "") -> None:
    for first in range(0, len(keys), 128):
        puts = [{"request_put": {"key": b64(key), "lease": lease}} for key in keys[first : first + 128]]
        ask(endpoint, "kv/txn", token, success=puts)


def is_denied(endpoint: str, path: str, token: str, request: Json) -> bool:
    try:
        return "permission denied" in str(ask(endpoint, path, token, **request))
    except Refused as refusal:
        return "permission denied" in str(refusal)


def busy_keys(endpoints: list[str]) -> None:
    """A condition on a key's creation holds while others write the key, and a lease ends while its holder binds new keys."""
    created = ask(endpoints[0], "kv/put", key=b64("lock"))["header"]["revision"]
    ask(endpoints[0], "lease/grant", ID=1, TTL=600)
    is_over = threading.Event()

    def write(endpoint: str) -> None:
        while not is_over.is_set():
            ask(endpoint, "kv/put", key=b64("lock"))

    def hold() -> None:
        for number in range(1_000_000):
            try:
                bind(endpoints[1], 1, [f"a{999_999 - number}", f"z{number:06}"])
            except Refused as refusal:
                assert "lease not found" in str(refusal), refusal
                return

    with ThreadPoolExecutor(4) as pool:
        others = [pool.submit(write, endpoint) for endpoint in endpoints] + [pool.submit(hold)]
        try:
            is_mine = {"key": b64("lock"), "target": "CREATE", "result": "EQUAL", "create_revision": created}
            for _ in range(20):
                assert ask(endpoints[2], "kv/txn", compare=[is_mine], success=[put("guarded", "")])["succeeded"]
        finally:
            ask(endpoints[2], "lease/revoke", ID=1)
            is_over.set()
        for other in others:
            other.result()
    assert int(ask(endpoints[0], "kv/range", count_only=True, **EVERYTHING)["count"]) == 2
    print("a guarded write and the end of a lease get through while others write their keys")


def large_lease(endpoint: str) -> None:
    ask(endpoint, "lease/grant", ID=2, TTL=600)
    keys = [f"b{number:05}" for number in range(BOUND_KEYS)] + ["y"]
    bind(endpoint, 2, keys)
    assert ask(endpoint, "lease/timetolive", ID=2, keys=True)["keys"] == [b64(key) for key in keys]
    before = int(ask(endpoint, "kv/range", key=b64("y"))["header"]["revision"])
    assert int(ask(endpoint, "lease/revoke", ID=2)["header"]["revision"]) == before + 1
    ask(endpoint, "lease/grant", ID=3, TTL=10)
    bind(endpoint, 3, ["b", "y"])
    until("a lease ends by itself", lambda: int(ask(endpoint, "kv/range", count_only=True, **EVERYTHING)["count"]) == 2)
    assert int(ask(endpoint, "kv/range", key=b64("y"))["header"]["revision"]) == before + 3
    print(f"a lease with {len(keys)} keys in two shards, and one that expires, each end at one revision")


def permissions(endpoint: str) -> None:
    """The user may use the keys that begin with b or with x. One forbidden key behind many permitted ones must be found."""
    ask(endpoint, "lease/grant", ID=4, TTL=600)
    bind(endpoint, 4, [f"b{number:05}" for number in range(BOUND_KEYS)] + ["x1"])
    for name in ("root", "rita"):
        ask(endpoint, "auth/role/add", name=name)
        ask(endpoint, "auth/user/add", name=name, password=name)
        ask(endpoint, "auth/user/grant", user=name, role=name)
    for start, end in ("bc", "xy"):
        ask(endpoint, "auth/role/grant", name="rita", perm={"permType": "READWRITE", "key": b64(start), "range_end": b64(end)})
    ask(endpoint, "auth/enable")
    root, rita = (ask(endpoint, "auth/authenticate", name=name, password=name)["token"] for name in ("root", "rita"))
    requests: list[tuple[str, Json]] = [
        ("kv/put", {"key": b64("x2"), "lease": 4}),
        ("lease/keepalive", {"ID": 4}),
        ("lease/timetolive", {"ID": 4, "keys": True}),
        ("lease/leases", {}),
    ]
    for forbidden in ("c", "w", "z"):
        assert not any(is_denied(endpoint, path, rita, request) for path, request in requests)
        bind(endpoint, 4, [forbidden], root)
        for path, request in [*requests, ("lease/revoke", {"ID": 4})]:
            assert is_denied(endpoint, path, rita, request), f"{path} with the key {forbidden}"
        ask(endpoint, "kv/deleterange", root, key=b64(forbidden))
    ask(endpoint, "lease/revoke", rita, ID=4)
    assert all(shard.get("are_keys_hidden") and "start" not in shard for shard in wait_for_rest(endpoint, rita))
    print("a user with limited permissions is refused a lease that has another's key, in whichever shard")


def changing_users(endpoints: list[str]) -> None:
    """Users change without a pause. Writes go on, and one whose permission is revoked meanwhile is refused."""
    root, rita = (ask(endpoints[0], "auth/authenticate", name=name, password=name)["token"] for name in ("root", "rita"))
    is_over = threading.Event()

    def change(endpoint: str) -> None:
        while not is_over.is_set():
            ask(endpoint, "auth/role/add", root, name=endpoint)
            ask(endpoint, "auth/role/delete", root, role=endpoint)

    def write_until_denied() -> None:
        while not is_denied(endpoints[1], "kv/put", rita, {"key": b64("x")}) and not is_over.is_set():
            pass

    def version() -> int:
        return sum(int(found["version"]) for found in ask(endpoints[0], "kv/range", root, key=b64("x")).get("kvs", []))

    with ThreadPoolExecutor(7) as pool:
        others = [pool.submit(change, endpoint) for endpoint in endpoints]
        try:
            for lease in range(10, 40):
                ask(endpoints[1], "lease/grant", root, ID=lease, TTL=600)
                token = (root, rita)[lease % 2]
                bind(endpoints[1], lease, ["b", "x1"], token)
                ask(endpoints[2], "lease/revoke", token, ID=lease)
            writers = [pool.submit(write_until_denied) for _ in range(4)]
            until("the user writes", lambda: version() > 100)
            ask(endpoints[0], "auth/role/revoke", root, role="rita", key=b64("x"), range_end=b64("y"))
            last = version()
            for writer in writers:
                writer.result(timeout=30)
            assert version() == last, "a put was committed after its permission was revoked"
        finally:
            is_over.set()
        for other in others:
            other.result()
    print("writes and ends of leases go on while users change, until their permission is revoked")


def one_large_key(endpoint: str) -> None:
    """Its old versions make a shard large, and a split would not help."""

    def shard_of(key: bytes) -> Json:
        return [it for it in wait_for_rest(endpoint) if b64decode(it.get("start", "")) <= key][-1]

    def size_at(key: bytes) -> int:
        return int(shard_of(key).get("bytes", 0))

    count, large = len(wait_for_rest(endpoint)), shard_of(b"large")
    for _ in range(8):
        ask(endpoint, "kv/put", key=b64("large"), value=b64(" " * 200_000))
    # The largest shard is examined first. So the split of a smaller one shows that the large one was declined.
    for number in range(6):
        ask(endpoint, "kv/put", key=b64(f"!{number}"), value=b64(" " * 200_000))
    until("both shards are large", lambda: size_at(b"large") > size_at(b"!") > 1 << 20)
    ask(endpoint, "shards/configure", split_bytes=1 << 20)
    until("the smaller shard splits", lambda: shard_of(b"!0")["id"] != shard_of(b"!5")["id"])
    assert shard_of(b"large")["id"] == large["id"] and len(wait_for_rest(endpoint)) == count + 1
    ask(endpoint, "kv/put", key=b64("larger"), value=b64(" " * 300_000))
    until("the shard splits", lambda: len(wait_for_rest(endpoint)) == count + 2)
    ask(endpoint, "kv/deleterange", key=b64("!"), range_end=b64("!~"))
    ask(endpoint, "kv/deleterange", key=b64("large"), range_end=b64("largf"))
    print("old versions of one key split no shard, and a second large key does")


def lost_majority(cluster: Cluster, endpoint: str, token: str) -> None:
    ask(endpoint, "shards/configure", token, replicas=1)
    wait_for_rest(endpoint, token, replicas=1)
    cluster.nodes[2].kill()
    log = cluster.nodes[0].log
    until("the log says so", lambda: "shards have no leader" in log.read_text())
    with OPENER.open(f"http://{endpoint}/metrics") as answer:
        assert re.search("^quorate_etcd_shards_leaderless [1-9]", answer.read().decode(), re.MULTILINE)
    dead = next(it["ID"] for it in ask(endpoint, "cluster/member/list", token)["members"] if it["name"] == "n3")
    try:
        ask(endpoint, "cluster/member/remove", token, ID=dead)
        raise AssertionError("a member was removed that a shard needs")
    except Refused as refusal:
        assert "has replicas" in str(refusal), refusal
    print("log and metrics show a shard without a majority, and its member is not removed")


def main() -> None:
    with temporary_cluster(sys.argv[1]) as cluster:
        endpoints = [f"127.0.0.1:{node.port}" for node in cluster.start(3, ["--shards", "4"])]
        wait_for_rest(endpoints[0])
        busy_keys(endpoints)
        large_lease(endpoints[1])
        one_large_key(endpoints[0])
        permissions(endpoints[2])
        changing_users(endpoints)
        lost_majority(cluster, endpoints[0], ask(endpoints[0], "auth/authenticate", name="root", password="root")["token"])


if __name__ == "__main__":
    main()
