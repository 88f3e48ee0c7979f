#!/usr/bin/env python3
"""Has stock clients use three nodes, plain and in cluster mode: ioredis, node-redis, the crate redis and phpredis.

    tests/redis/other_clients.py target/release/quorate

Needs `node`, `npm` and `cargo`. It installs their clients. Root gets PHP and phpredis from Debian.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools"))

from clusters import temporary_cluster
from local_cluster import TARGET, node_modules_with
from nodes import WITHIN_S, Node, ask, wait_until
from servers import ELECTION_TIMEOUT, install_from_debian
from wire import Status

NODES = 3
SHARDS = 6
PACKAGES = ["ioredis@6.2.0", "redis@6.4.0"]
HERE = Path(__file__).resolve().parent


def install_from_npm(home: str, packages: list[str]) -> dict[str, str]:
    """Installs these packages, and returns the environment in which `node` finds them."""
    return os.environ | {"NODE_PATH": str(node_modules_with(home, *packages))}


def build_rust_client(home: Path) -> str:
    """Builds the program that uses the crate, and returns its path."""
    cargo = ["cargo", "build", "--quiet", "--locked", "--target-dir", str(home)]
    subprocess.run(cargo, cwd=HERE / "rust-client", stdin=subprocess.DEVNULL, check=True)
    return str(home / "debug" / "quorate-redis-crate-test")


def has_phpredis() -> bool:
    return bool(shutil.which("php")) and subprocess.run(["php", "--ri", "redis"], capture_output=True, check=False).returncode == 0


def install_phpredis() -> None:
    if not has_phpredis():
        install_from_debian("php-cli", "php-redis")
    if not has_phpredis():
        sys.exit("there is no PHP with phpredis; install them, for instance with `apt-get install php-cli php-redis`")


def is_settled(node: Node) -> bool:
    """Whether the node takes writes, and tells cluster clients that all nodes lead shards."""
    rows = ask(node, "CLUSTER", "SLOTS")
    if not isinstance(rows, list) or ask(node, "SET", "ready", 1) != Status("OK"):
        return False
    leaders = [row[2][1] for row in rows if isinstance(row, list) and isinstance(row[2], list)]
    return len(leaders) == SHARDS and all(leaders.count(leader) == SHARDS // NODES for leader in leaders)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the binary quorate")
    options = parser.parse_args()
    home = (TARGET / "redis-clients").resolve()
    environment = install_from_npm("redis-clients-npm", PACKAGES)
    install_phpredis()
    commands = [["node", str(HERE / "node_clients.cjs")], [build_rust_client(home)], ["php", str(HERE / "php_client.php")]]
    os.environ.update(ELECTION_TIMEOUT)
    with temporary_cluster(options.program) as cluster:
        nodes = cluster.start_shards(NODES, SHARDS)
        wait_until(nodes, "the leaders are spread", lambda: all(map(is_settled, nodes)))
        ports = [str(nodes[0].redis_port), str(nodes[0].redis_port + 1)]
        for command in commands:
            subprocess.run([*command, *ports], env=environment, timeout=WITHIN_S, check=True)


if __name__ == "__main__":
    main()
