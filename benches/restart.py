#!/usr/bin/env python3
"""Measures how long a node with many keys takes from its start until it serves, beside etcd: benches/restart.py [KEYS]

One node of each, on the same disk. Each is filled by `quorate bench fill` with values of 256 bytes, told to stop, and
started again; then killed, and started again. What is timed goes from the start of the process until /health says that
it serves. etcd has its default settings, but for names, directories, ports, and a quota that lets it hold so much. The
table is also written to target/restart.txt.

What to read: the ratios. The page cache is warm for both.
"""

import argparse
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.extend(str(Path(__file__).resolve().parents[1] / folder) for folder in ("tools", "tests/harness"))
from clusters import temporary_cluster
from local_cluster import TARGET, is_healthy
from measuring import etcd_program
from nodes import wait_until

ROUNDS = 3
HEALTHY_WITHIN_S = 600
STOP_WITHIN_S = 120
POLL_EVERY_S = 0.005


def timed_start(node):
    """Starts the node; returns the seconds until it serves."""
    began = time.monotonic()
    node.start()
    wait_until([node], "it serves", lambda: is_healthy(f"127.0.0.1:{node.port}"), HEALTHY_WITHIN_S, POLL_EVERY_S)
    return time.monotonic() - began


def disk_mib(node):
    files = (os.path.join(where, name) for where, _, names in os.walk(node.log.parent) for name in names)
    return sum(os.stat(name).st_blocks * 512 for name in files) / 2**20


def memory_mib(node):
    status = Path(f"/proc/{node.process.pid}/status").read_text()
    return int(next(line for line in status.splitlines() if line.startswith("VmRSS")).split()[1]) / 1024


def measure(binary, node, keys):
    """What the table says of one node."""
    empty = timed_start(node)
    fill = [str(binary), "bench", "fill", "--keys", str(keys), "--key-size", "10", "--endpoints", f"127.0.0.1:{node.port}"]
    began = time.monotonic()
    subprocess.run(fill, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
    row = {"empty, s": empty, "fill, s": time.monotonic() - began, "memory after, MiB": memory_mib(node)}
    for name, with_signal in [("after a stop, s", signal.SIGTERM), ("after kill -9, s", signal.SIGKILL)]:
        taken = []
        for _ in range(ROUNDS):
            node.process.send_signal(with_signal)
            node.process.wait(STOP_WITHIN_S)
            taken.append(timed_start(node))
        row[name] = sorted(taken)[ROUNDS // 2]
    row["memory then, MiB"] = memory_mib(node)
    row["disk, MiB"] = disk_mib(node)
    return row


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("keys", nargs="?", type=int, default=1_000_000)
    parser.add_argument("--binary", type=Path, default=TARGET / "release" / "quorate")
    args = parser.parse_args()
    systems = {"quorate": (args.binary.resolve(), []), "etcd": (etcd_program(), ["--quota-backend-bytes", str(64 << 30)])}
    TARGET.mkdir(exist_ok=True)
    rows = {}
    for name, (program, arguments) in systems.items():
        with temporary_cluster(str(program), TARGET) as cluster:
            rows[name] = measure(args.binary, cluster.prepare(arguments=arguments), args.keys)
    lines = [f"one node with {args.keys:,} keys of 256 bytes", f"{'':20}{'quorate':>12}{'etcd':>12}{'ratio':>8}"]
    for what in rows["quorate"]:
        ours, theirs = rows["quorate"][what], rows["etcd"][what]
        lines.append(f"{what:20}{ours:12.2f}{theirs:12.2f}{ours / theirs:8.2f}")
    text = "\n".join(lines) + "\n"
    print(text, end="")
    (TARGET / "restart.txt").write_text(text)


if __name__ == "__main__":
    main()
