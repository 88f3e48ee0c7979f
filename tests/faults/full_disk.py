#!/usr/bin/env python3
"""Fills disks until they are full, and demands that nothing is lost and that service resumes by itself.

    tests/faults/full_disk.py target/release/quorate

Three nodes; the data of those that are to fill up lies on a small tmpfs. First one of the three: the others go on, it
refuses what takes room with etcd's own words, answers reads, and raises an alarm that every node lists. Then the leader,
while others write on: another one leads, reads and deletions go on through every node, and the full one's memory stays
bounded. Then all three: no node accepts writes, all answer reads. Each time room is made, and with no step by hand writes are
taken again and the alarm is gone. What was acknowledged is read back in the end. Needs to be allowed to mount: root, or
user namespaces.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.extend(str(Path(__file__).resolve().parents[2] / folder) for folder in ("tools", "tests/harness"))
from clusters import Cluster, node_ports
from local_cluster import etcd_binaries, stop_when_terminated

NODES = 3
# What three nodes allocate for their logs, and something for their stores.
DISK_MB = 1500
WITHIN_S = 120
REFUSAL = "etcdserver: mvcc: database space exceeded"
# What others write while the leader's disk is full, and by how much its memory may grow meanwhile.
WRITTEN_MB = 400
GROWTH_MAX_MB = 100
IN_NAMESPACE = "QUORATE_TEST_IN_NAMESPACE"


class Nodes:
    """Three nodes, and a stock client."""

    def __init__(self, binary, etcdctl):
        self.binary = binary
        self.etcdctl = etcdctl
        self.cluster = Cluster(binary, Path(os.environ["LOGS"]))

    def start(self, directories):
        ports = node_ports(NODES)
        for index, directory in enumerate(directories):
            node = self.cluster.prepare(ports, index=index)
            node.flags["--data-dir"] = str(directory / node.name)
            self.cluster.add(node)
        for node in self.cluster.nodes:
            self.cluster.await_ready(node)

    def port(self, node):
        return self.cluster.nodes[node].port

    def ask(self, node, *words, stdin=""):
        """Whether etcdctl succeeded through a node, and what it said."""
        environment = {**os.environ, "ETCDCTL_API": "3"}
        words = [str(self.etcdctl), "--endpoints", f"127.0.0.1:{self.port(node)}", *words]
        done = subprocess.run(words, input=stdin, env=environment, capture_output=True, text=True, check=False)
        return done.returncode == 0, done.stdout + done.stderr

    def put(self, node, key, size=10):
        return self.ask(node, "put", key, stdin="v" * size)

    def status(self, node):
        """The member id of a node, and that of the leader it knows."""
        done, said = self.ask(node, "endpoint", "status", "--write-out", "json")
        status = json.loads(said)[0]["Status"] if done else {"header": {"member_id": 0}}
        return status["header"]["member_id"], status.get("leader", 0)

    def make_leader(self, node):
        own, leader = self.status(node)
        at = next((k for k in range(NODES) if leader and self.status(k)[0] == leader), None)
        return at is not None and (own == leader or self.ask(at, "move-leader", f"{own:x}")[0])

    def memory_mb(self, node):
        lines = Path(f"/proc/{self.cluster.nodes[node].process.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) // 1024 for line in lines if line.startswith("VmRSS"))


def until(what, holds):
    deadline = time.monotonic() + WITHIN_S
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"FAILED: not seen within {WITHIN_S} s: {what}; see {os.environ['LOGS']}")
        time.sleep(0.1)
    print(f"ok      {what}", flush=True)


def demand(what, holds, said=""):
    if not holds:
        sys.exit(f"FAILED: {what}: {said}; see {os.environ['LOGS']}")
    print(f"ok      {what}", flush=True)


def fill(disk):
    """Uses all free space except half a page."""
    filler = disk / "filler"
    with open(filler, "wb", buffering=0) as file:
        block = b"\0" * (1 << 20)
        while block:
            try:
                file.write(block)
            except OSError:
                block = block[: len(block) // 2] if len(block) > 2048 else b""
    return filler


def write_until_refused(nodes, through, acknowledged):
    """Writes until a node refuses; returns its words. A few writes may fail for another reason, such as an election."""
    failures = 0
    for _ in range(2000):
        key = f"key {len(acknowledged):05}"
        done, said = nodes.put(through, key, 1_000_000)
        if done:
            acknowledged.append(key)
            continue
        failures += 1
        if REFUSAL in said or failures == 3:
            return said
    sys.exit("FAILED: 2 GB went onto a full disk")


def one_is_full(nodes, disk, acknowledged):
    filler = fill(disk)
    said = write_until_refused(nodes, 0, acknowledged)
    demand("the full node refuses in etcd's words", REFUSAL in said, said)
    until("every node lists its alarm", lambda: all("NOSPACE" in nodes.ask(k, "alarm", "list")[1] for k in range(NODES)))
    demand("it answers linearizable reads", nodes.ask(0, "get", acknowledged[0], "--keys-only")[0])
    until("the others take writes", lambda: nodes.put(1, "by another")[0] and nodes.put(2, "by another")[0])
    endpoints = ",".join(f"127.0.0.1:{nodes.port(k)}" for k in range(NODES))
    done = subprocess.run([nodes.binary, "put", "passed on", "v", "--endpoints", endpoints], capture_output=True, text=True, check=False)
    demand("`quorate put` goes on from the full node to the next", done.returncode == 0, done.stderr)
    filler.unlink()
    until("it takes writes again by itself", lambda: nodes.put(0, "again")[0])
    until("the alarm is gone", lambda: not any("NOSPACE" in nodes.ask(k, "alarm", "list")[1] for k in range(NODES)))


def the_leader_is_full(nodes, disk, acknowledged):
    until("n1 leads", lambda: nodes.make_leader(0) and nodes.status(0)[0] == nodes.status(1)[1])
    own, _ = nodes.status(0)
    filler = fill(disk)

    def write(through):
        key = f"key {len(acknowledged):05}"
        if nodes.put(through, key, 1_000_000)[0]:
            acknowledged.append(key)

    def another_leads():
        write(1)
        return nodes.status(1)[1] not in (0, own)

    until("another node leads", another_leads)
    until("all follow it", lambda: {nodes.status(k)[1] for k in range(NODES)} in ({nodes.status(k)[0]} for k in (1, 2)))
    for k in range(NODES):
        demand(f"a read through n{k + 1}", *nodes.ask(k, "get", acknowledged[0], "--keys-only"))
        demand(f"a deletion through n{k + 1}", *nodes.ask(k, "del", f"nothing {k}"))
    # What any node needs, it has by then.
    for _ in range(WRITTEN_MB // 4):
        write(2)
    before = nodes.memory_mb(0)
    for _ in range(WRITTEN_MB * 3 // 4):
        write(2)
    for k in (1, 2):
        demand(f"a read through n{k + 1} after {WRITTEN_MB} MB more", *nodes.ask(k, "get", acknowledged[-1], "--keys-only"))
    growth = nodes.memory_mb(0) - before
    demand(f"n1 has grown by less than {GROWTH_MAX_MB} MB meanwhile", growth < GROWTH_MAX_MB, f"{growth} MB")
    filler.unlink()
    until("n1 takes writes again by itself", lambda: nodes.put(0, "again")[0])
    until("the alarm is gone", lambda: not any("NOSPACE" in nodes.ask(k, "alarm", "list")[1] for k in range(NODES)))


def all_are_full(nodes, disk, acknowledged):
    filler = fill(disk)
    for k in range(NODES):
        said = write_until_refused(nodes, k, acknowledged)
        demand(f"n{k + 1} refuses in etcd's words", REFUSAL in said, said)
    demand("reads are answered", all(nodes.ask(k, "get", acknowledged[0], "--keys-only")[0] for k in range(NODES)))
    filler.unlink()
    until("all take writes again by themselves", lambda: all(nodes.put(k, "again")[0] for k in range(NODES)))


def nothing_is_lost(nodes, acknowledged):
    for k in range(NODES):
        done, said = nodes.ask(k, "get", "key ", "--prefix", "--keys-only")
        missing = set(acknowledged) - set(said.split("\n"))
        demand(f"n{k + 1} has all {len(acknowledged)} writes that were acknowledged", done and not missing, missing)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    binary = str(parser.parse_args().binary.resolve())
    if IN_NAMESPACE not in os.environ:
        # A mount of our own, which goes with us however we end.
        who = [] if os.geteuid() == 0 else ["--user", "--map-root-user"]
        words = ["unshare", *who, "--mount", sys.executable, *sys.argv]
        sys.exit(subprocess.run(words, env={**os.environ, IN_NAMESPACE: "1"}, check=False).returncode)
    stop_when_terminated()
    etcdctl = etcd_binaries() / "etcdctl"
    for scenario, who_is_full in ((one_is_full, {0}), (the_leader_is_full, {0}), (all_are_full, {0, 1, 2})):
        print(f"--- {scenario.__name__}", flush=True)
        with tempfile.TemporaryDirectory(prefix="quorate-full-") as home:
            os.environ["LOGS"] = tempfile.mkdtemp(prefix="quorate-full-logs-")
            disk, room = Path(home) / "disk", Path(home) / "room"
            disk.mkdir(), room.mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_MB}m", "none", str(disk)], check=True)
            directories = [disk if k in who_is_full else room for k in range(NODES)]
            nodes = Nodes(binary, etcdctl)
            try:
                nodes.start(directories)
                acknowledged = []
                for k in range(NODES):
                    demand(f"n{k + 1} takes writes", nodes.put(k, f"key {k:05}")[0])
                    acknowledged.append(f"key {k:05}")
                # Else the logs race for what room is left, and a node whose log got none falls behind the others.
                logs = [directory / f"n{k + 1}" / "log" for k, directory in enumerate(directories)]
                until("each log has its next file", lambda logs=logs: all(any(log.glob("next*")) for log in logs))
                scenario(nodes, disk, acknowledged)
                nothing_is_lost(nodes, acknowledged)
            finally:
                nodes.cluster.cleanup.close()
                subprocess.run(["umount", str(disk)], check=True)


if __name__ == "__main__":
    main()
