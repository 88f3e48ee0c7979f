#!/usr/bin/env python3
"""Has stock clients use Quorate's Redis API: redis-py, plain and in cluster mode, and redis-cli.

    tests/redis/clients.py target/release/quorate

The program is started as by `compare.py`. redis-py is in an environment of its own in the cache.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

PACKAGE = "redis==8.2.1"
WORKERS = 8
ROUNDS = 200
WITHIN_S = 180


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the server")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.inside:
        from local_cluster import python_with

        python = python_with("redis-py", PACKAGE)
        sys.exit(subprocess.run([python, __file__, *sys.argv[1:], "--inside"], check=False).returncode)

    import redis  # type: ignore[import-not-found]
    from clusters import temporary_cluster
    from servers import ELECTION_TIMEOUT

    os.environ.update(ELECTION_TIMEOUT)
    with temporary_cluster(options.program) as server:
        port, cluster_port = server.start_redis_api()
        for version in (2, 3):
            plain = redis.Redis(port=port, protocol=version, decode_responses=True)
            use(plain)
            use_all_types(plain)
            use_many_keys(plain)
            use_script_and_stream(plain)
            use_messages(plain)
            count_together(lambda: redis.Redis(port=port))
            cluster = redis.RedisCluster(host="127.0.0.1", port=cluster_port, protocol=version, decode_responses=True)
            use(cluster)
            use_all_types(cluster)
            use_cluster(cluster)
            use_script_and_stream(cluster)
            use_messages(cluster)
            print(f"redis-py {redis.__version__} works in RESP{version}, plain and in cluster mode")
        use_cli(port, cluster_port)


def use(client: Any) -> None:
    """What works on every port."""
    client.flushall()
    assert client.set("a", 1) is True
    assert client.get("a") == "1"
    assert client.incrby("a", 41) == 42
    assert client.set("a", 2, nx=True) is None
    began = time.monotonic()
    assert client.expire("a", 1000) is True
    assert 0 <= 1000 - client.ttl("a") <= 2 + time.monotonic() - began
    assert client.type("a") == "string"
    assert client.delete("a") == 1
    client.set("gone", 1, px=1)
    for number in range(100):
        client.set(f"key:{number}", number)
    assert set(client.scan_iter("key:*", count=7)) == {f"key:{number}" for number in range(100)}
    with client.pipeline(transaction=False) as pipeline:
        for number in range(100):
            pipeline.incr(f"key:{number}")
        assert pipeline.execute() == [number + 1 for number in range(100)]


def use_all_types(client: Any) -> None:
    """Hashes, lists, sets and sorted sets, and what this client makes of the replies."""
    client.delete("{t}hash")
    assert client.hset("{t}hash", mapping={"name": "ann", "age": 30}) == 2
    assert client.hgetall("{t}hash") == {"name": "ann", "age": "30"}
    assert dict(client.hscan_iter("{t}hash")) == {"name": "ann", "age": "30"}
    assert client.rpush("{t}list", "a", "b", "c") == 3
    assert list(client.blpop(["{t}none", "{t}list"], timeout=1)) == ["{t}list", "a"]
    assert client.blpop(["{t}none"], timeout=0.01) is None
    assert client.lpop("{t}list", 5) == ["b", "c"]
    assert client.sadd("{t}one", 1, 2, 3) + client.sadd("{t}two", 2, 3, 4) == 6
    assert set(client.sinter("{t}one", "{t}two")) == {"2", "3"}
    assert client.zadd("{t}board", {"ann": 1.5, "bob": 2}) == 2
    assert [tuple(pair) for pair in client.zrange("{t}board", 0, -1, withscores=True)] == [("ann", 1.5), ("bob", 2.0)]
    assert client.zrevrank("{t}board", "ann") == 1
    assert client.zscore("{t}board", "ann") == 1.5
    assert client.zunion(["{t}board", "{t}one"], aggregate="MAX")[-1] == "bob"
    assert client.delete("{t}list", "{t}one", "{t}two", "{t}board", "{t}hash") == 4


def use_script_and_stream(client: Any) -> None:
    """A script adds an entry to a stream, and a group reads it."""
    assert client.xgroup_create("jobs", "workers", mkstream=True) is True
    add = client.register_script("return redis.call('xadd', KEYS[1], '*', 'job', ARGV[1])")
    entry = add(keys=["jobs"], args=["mail"])
    assert client.xreadgroup("workers", "ann", {"jobs": ">"})
    assert client.xclaim("jobs", "workers", "bob", 0, [entry]) == [(entry, {"job": "mail"})]
    assert client.xack("jobs", "workers", entry) == 1
    assert client.delete("jobs") == 1


def use_messages(client: Any) -> None:
    """A subscriber gets what is published."""
    with client.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=WITHIN_S)["type"] == "subscribe"
        assert client.publish("news", "hello") >= 1
        assert subscriber.get_message(timeout=WITHIN_S)["data"] == "hello"


def use_many_keys(client: Any) -> None:
    """What only the plain port does: keys in several slots."""
    assert client.mset({f"many:{number}": number for number in range(50)}) is True
    names = [f"many:{number}" for number in range(51)]
    assert client.mget(names) == [*map(str, range(50)), None]
    assert client.exists(*names) == 50
    assert client.unlink(*names) == 50
    assert client.dbsize() == 100
    with client.pipeline() as transaction:
        transaction.set("user:1:name", "ann")
        transaction.incr("user:1:visits")
        assert transaction.execute() == [True, 1]
    client.transaction(lambda pipe: pipe.multi() or pipe.incr("user:1:visits"), "user:1:visits")
    assert client.get("user:1:visits") == "2"
    lock = client.info("server")
    assert lock["quorate_version"], lock
    # `redis-cli --stat` shows these two.
    assert client.info("clients")["blocked_clients"] == 0
    assert client.info("stats")["total_connections_received"] > 0


def use_cluster(client: Any) -> None:
    """What cluster clients have of their own."""
    assert client.mset_nonatomic({f"many:{number}": number for number in range(50)})
    assert client.mget_nonatomic([f"many:{number}" for number in range(50)]) == [str(number) for number in range(50)]
    assert client.keyslot("foo") == client.cluster_keyslot("foo") == 12182
    assert len(client.get_primaries()) == 1


def count_together(connect: Any) -> None:
    """Several clients add to one counter, each over its own connection."""

    def count() -> None:
        client = connect()
        for _ in range(ROUNDS):
            client.incr("together")

    connect().delete("together")
    workers = [threading.Thread(target=count) for _ in range(WORKERS)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    assert int(connect().get("together")) == WORKERS * ROUNDS


def use_cli(port: int, cluster_port: int) -> None:
    """redis-cli, on the plain port and as a cluster client."""
    from servers import redis_program

    if not shutil.which("redis-cli"):
        # Debian has both programs in one package.
        redis_program()
    program = shutil.which("redis-cli")
    if program is None:
        sys.exit("there is no redis-cli; install it, for instance with `apt-get install redis-tools`")

    def cli(*words: str) -> str:
        asked = subprocess.run([program, *words], check=True, capture_output=True, text=True, timeout=60)
        return asked.stdout.strip()

    assert cli("-p", str(port), "set", "foo", "bar") == "OK"
    assert cli("-c", "-p", str(cluster_port), "get", "foo") == "bar"
    assert cli("-p", str(port), "--scan", "--pattern", "foo*") == "foo"
    assert "cluster_state:ok" in cli("-p", str(cluster_port), "cluster", "info")
    print("redis-cli works, plain and as a cluster client")


if __name__ == "__main__":
    main()
