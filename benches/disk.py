#!/usr/bin/env python3
"""Measures what Quorate writes to the disk, in a brief run: benches/disk.py [BINARY]

The cases are: empty (the size of five new nodes), kafka (three nodes with a paced producer, and with large batches) and cache (one
node that evicts, with random values of 2 kB). The bytes are those of the whole disk, so no other program should write meanwhile.

Needs Linux and redis-cli, and Go for the case kafka.
"""

import argparse
import json
import random
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path

sys.dont_write_bytecode = True
sys.path[:0] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("tools", "tests/harness", "tests/kafka", "tests/redis")]
from compared_clusters import QuorateCluster
from kafka_programs import go_clients
from local_cluster import PORTS_PER_NODE, TARGET, ClusterError, stop_when_terminated
from measuring import (
    REDIS_PORT_OFFSET,
    commas,
    cpu_s,
    disk_bytes,
    machine,
    number,
    redis_cli,
    wait_until_it_writes,
)

DIRECTORY = TARGET / "bench-disk"
KAFKA_PORT_OFFSET = 6
REDIS = ["--redis", "--redis-port-offset", str(REDIS_PORT_OFFSET)]
KAFKA = ["--kafka", "--kafka-port-offset", str(KAFKA_PORT_OFFSET)]
VALUE_BYTES, PIPELINE = 2000, 200
# A quiet replica flushes after five seconds.
REST_S = 7


def written_since(before: int, payload_bytes: float) -> float | None:
    """The bytes written for a byte of the payload, if Linux counts them."""
    time.sleep(REST_S)
    return (disk_bytes() - before) / payload_bytes if before else None


def in_words(written: float | None) -> str:
    return "Linux counts no bytes for this disk" if written is None else f"{written:.2f} bytes written for a byte"


def empty(args: argparse.Namespace) -> None:
    with QuorateCluster(args.binary, DIRECTORY, 5, [*REDIS, *KAFKA]):
        time.sleep(REST_S)
    print(f"five empty nodes: {sum(512 * it.stat().st_blocks for it in DIRECTORY.rglob('*')) >> 20} MiB")


def kafka(args: argparse.Namespace) -> None:
    generator = str(go_clients() / "load")
    with QuorateCluster(args.binary, DIRECTORY, 3, KAFKA) as cluster:
        ports = (cluster.base_port + PORTS_PER_NODE * node + KAFKA_PORT_OFFSET for node in range(cluster.nodes))
        flags = ["-brokers", commas(f"127.0.0.1:{port}" for port in ports), "-topic=load", "-partitions=6", f"-duration={args.seconds}s"]

        def run(*words: str) -> dict[str, float]:
            return json.loads(subprocess.check_output([generator, *flags, *words]))

        run("create")
        time.sleep(REST_S)
        used_s = cpu_s(cluster.pids())
        records = run("-rate=2000", "pace")["records"]
        used_s = cpu_s(cluster.pids()) - used_s
        print(f"Kafka, 2,000 records a second: {number(1e6 * used_s / records)} µs of CPU for each")
        before, used_s = disk_bytes(), cpu_s(cluster.pids())
        produced = run("-record-bytes=1024", "-batch-bytes=1000000", "flood")["bytes"]
        cost = f"{number(1e9 * (cpu_s(cluster.pids()) - used_s) / produced)} ms of CPU for a MB"
        print(f"Kafka, batches of 1 MB: {in_words(written_since(before, cluster.nodes * produced))}; {cost}")


def set_new_keys(port: int, mib: int) -> int:
    """Returns the bytes of the values."""
    rounds = (mib << 20) // (VALUE_BYTES * PIPELINE)
    command = b"*3\r\n$3\r\nSET\r\n$16\r\n%016x\r\n$%d\r\n%b\r\n"
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection, connection.makefile("rb") as replies:
        for _ in range(rounds):
            commands = (command % (random.getrandbits(64), VALUE_BYTES, random.randbytes(VALUE_BYTES)) for _ in range(PIPELINE))
            connection.sendall(b"".join(commands))
            if errors := {replies.readline() for _ in range(PIPELINE)} - {b"+OK\r\n"}:
                raise ClusterError(f"SET has failed: {errors}")
    return rounds * PIPELINE * VALUE_BYTES


def fill_cache(port: int, mib: int) -> None:
    """Makes a server a cache of this size, and fills it."""
    wait_until_it_writes(port)
    if redis_cli(port, f"CONFIG SET maxmemory {mib}mb maxmemory-policy allkeys-lru") != ["OK"]:
        raise ClusterError("maxmemory could not be set")
    set_new_keys(port, mib)


def written_by_cache(args: argparse.Namespace) -> float | None:
    with QuorateCluster(args.binary, DIRECTORY, 1, REDIS) as cluster:
        port = cluster.base_port + REDIS_PORT_OFFSET
        fill_cache(port, args.cache_mib)
        time.sleep(REST_S)
        before = disk_bytes()
        return written_since(before, set_new_keys(port, 3 * args.cache_mib))


def cache(args: argparse.Namespace) -> None:
    print(f"a full cache of {args.cache_mib} MiB: {in_words(written_by_cache(args))}")


def main() -> None:
    cases = {case.__name__: case for case in (empty, kafka, cache)}
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", nargs="?", default=TARGET / "release" / "quorate", help="[default: target/release/quorate]")
    parser.add_argument("--cases", nargs="+", default=list(cases), choices=list(cases), help="[default: all]")
    parser.add_argument("--seconds", type=int, default=3, help="how long each producer runs [default: 3]")
    parser.add_argument("--cache-mib", type=int, default=128, help="maxmemory; four times as much is written [default: 128]")
    args = parser.parse_args()
    if min(args.seconds, args.cache_mib) < 1:
        parser.error("--seconds and --cache-mib must be at least 1")
    stop_when_terminated()
    print(machine())
    for name in args.cases:
        cases[name](args)
        shutil.rmtree(DIRECTORY)


if __name__ == "__main__":
    try:
        main()
    except ClusterError as error:
        sys.exit(f"disk.py: {error}")
