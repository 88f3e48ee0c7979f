#!/usr/bin/env python3
"""Has libraries that are built on Redis use three nodes: the lock of redis-py, Celery and BullMQ.

    tests/redis/libraries.py target/release/quorate

Needs `node` and `npm`. The libraries are installed in the cache.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools"))

from local_cluster import python_with
from nodes import WITHIN_S, cluster, wait_until
from other_clients import HERE, NODES, SHARDS, install_from_npm, is_settled
from servers import ELECTION_TIMEOUT

FROM_PYPI = ["redis==8.2.1", "celery==5.7.0", "kombu==5.7.0", "packaging==26.3"]
FROM_NPM = ["bullmq@6.9.0", "ioredis@6.2.0"]
HOST = "127.0.0.1"
ROUNDS = 10
TASKS = 10


def use_lock(ports: list[int]) -> None:
    """A client at each node adds to a counter by reading and writing it. Only the lock keeps them from losing an update."""
    from redis import Redis  # type: ignore[import-not-found]

    def count(port: int) -> None:
        client = Redis(HOST, port, socket_timeout=WITHIN_S)
        for _ in range(ROUNDS):
            with client.lock("lock", timeout=WITHIN_S, sleep=0.01) as lock:
                assert not client.lock("lock").acquire(blocking=False)
                assert lock.extend(1)
                client.set("count", int(client.get("count") or 0) + 1)

    with ThreadPoolExecutor(len(ports)) as pool:
        list(pool.map(count, ports))
    assert int(Redis(HOST, ports[0], socket_timeout=WITHIN_S).get("count")) == len(ports) * ROUNDS
    print("the lock of redis-py works")


def twice(number: int) -> int:
    return 2 * number


def add_up(numbers: list[int]) -> int:
    return sum(numbers)


def use_celery(broker_port: int, results_port: int) -> None:
    """Tasks, a chain and a chord, with Quorate as the broker and as the store of results."""
    from celery import Celery, chord  # type: ignore[import-not-found]
    from celery.contrib.testing.worker import start_worker  # type: ignore[import-not-found]

    app = Celery(broker=f"redis://{HOST}:{broker_port}", backend=f"redis://{HOST}:{results_port}")
    # The tag puts all keys into one slot, which Celery's transactions need.
    app.conf.broker_transport_options = {"global_keyprefix": "{celery}"}
    app.conf.result_backend_transport_options = {"global_keyprefix": "{results}"}
    double, total = app.task(twice), app.task(add_up)
    with start_worker(app, perform_ping_check=False, shutdown_timeout=WITHIN_S):
        assert double.delay(21).get(WITHIN_S) == 42
        assert (double.s(1) | double.s()).delay().get(WITHIN_S) == 4
        assert chord(map(double.s, range(TASKS)), total.s()).delay().get(WITHIN_S) == 2 * sum(range(TASKS))
    print("Celery works")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the binary quorate")
    parser.add_argument("--port", type=int, default=23_830, help="the first of thirty ports")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.inside:
        python = python_with("redis-libraries", *FROM_PYPI)
        sys.exit(subprocess.run([python, __file__, *sys.argv[1:], "--inside"], check=False).returncode)

    environment = install_from_npm("redis-libraries-npm", FROM_NPM)
    os.environ.update(ELECTION_TIMEOUT)
    with (
        tempfile.TemporaryDirectory() as name,
        cluster(options.program, options.port, Path(name), NODES, SHARDS) as nodes,
    ):
        wait_until(nodes, "the leaders are spread", lambda: all(map(is_settled, nodes)))
        ports = [node.redis_port for node in nodes]
        use_lock(ports)
        use_celery(ports[0], ports[1])
        bullmq = ["node", str(HERE / "bullmq_jobs.cjs"), str(ports[2]), str(ports[2] + 1)]
        subprocess.run(bullmq, env=environment, timeout=WITHIN_S, check=True)


if __name__ == "__main__":
    main()
