#!/usr/bin/env python3
"""Has libraries that are built on Redis use three nodes: the lock of redis-py, and BullMQ in cluster mode.

    tests/redis/libraries.py target/release/quorate

Needs `node` and `npm`. The libraries are installed in the cache, with those of `running_applications.py`.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools"))

from clusters import temporary_cluster
from local_cluster import python_with
from nodes import WITHIN_S, wait_until
from other_clients import HERE, NODES, SHARDS, install_from_npm, install_phpredis, is_settled
from servers import ELECTION_TIMEOUT, install_from_debian

FROM_PYPI = [
    "redis==8.2.1",
    "celery==5.7.0",
    "kombu==5.7.0",
    "packaging==26.3",
    "rq==3.1.0",
    "dramatiq==2.2.1",
    "Django==5.2.20",
]
# With redis-py 8, an idle Channels worker fails on any server: it blocks for 5 s, which is also the default socket timeout.
FOR_CHANNELS = ["redis==7.4.1", "Django==5.2.20", "channels==4.3.2", "channels-redis==4.3.0"]
FROM_NPM = ["bullmq@6.9.0", "ioredis@6.2.0"]
LARAVEL_PARTS = ["Events", "Queue", "Redis"]
HOST = "127.0.0.1"
ROUNDS = 10


def install_libraries() -> dict[str, str]:
    """Returns the environment in which `python` and `node` find the libraries."""
    python = python_with("redis-libraries", *FROM_PYPI)
    return install_from_npm("redis-libraries-npm", FROM_NPM) | {"PATH": f"{python.parent}{os.pathsep}{os.environ['PATH']}"}


def install_channels() -> str:
    """Returns the interpreter that has Channels."""
    return str(python_with("redis-channels", *FOR_CHANNELS))


def install_sidekiq() -> None:
    if not shutil.which("sidekiq"):
        install_from_debian("ruby", "ruby-sidekiq")
    if not shutil.which("sidekiq"):
        sys.exit("there is no sidekiq; install it, for instance with `apt-get install ruby-sidekiq`")


def has_laravel() -> bool:
    program = "".join(f"require 'Illuminate/{part}/autoload.php';" for part in LARAVEL_PARTS)
    return subprocess.run(["php", "-r", program], capture_output=True, check=False).returncode == 0


def install_laravel() -> None:
    install_phpredis()
    packages = [f"php-illuminate-{part.lower()}" for part in LARAVEL_PARTS]
    if not has_laravel():
        install_from_debian(*packages)
    if not has_laravel():
        sys.exit(f"there is no Laravel; install it, for instance with `apt-get install {' '.join(packages)}`")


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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the binary quorate")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    environment = install_libraries()
    if not options.inside:
        sys.exit(subprocess.run(["python", __file__, *sys.argv[1:], "--inside"], env=environment, check=False).returncode)

    os.environ.update(ELECTION_TIMEOUT)
    with temporary_cluster(options.program) as cluster:
        nodes = cluster.start_shards(NODES, SHARDS)
        wait_until(nodes, "the leaders are spread", lambda: all(map(is_settled, nodes)))
        ports = [node.redis_port for node in nodes]
        use_lock(ports)
        bullmq = ["node", str(HERE / "bullmq_jobs.cjs"), str(ports[2] + 1)]
        subprocess.run(bullmq, env=environment, timeout=WITHIN_S, check=True)


if __name__ == "__main__":
    main()
