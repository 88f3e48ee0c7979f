"""What the benchmarks share: the peers, `quorate bench`, the host's own stalls, and the format of figures."""

from __future__ import annotations

import contextlib
import functools
import json
import os
import platform
import re
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from subprocess import PIPE
from typing import Any, Self

sys.dont_write_bytecode = True
sys.path.extend(str(Path(__file__).resolve().parents[1] / folder) for folder in ("tools", "tests/harness"))
from compared_clusters import QuorateCluster
from local_cluster import (
    PORTS_PER_NODE,
    READY_WITHIN_S,
    ROOT,
    TARGET,
    Cluster,
    ClusterError,
    EtcdCluster,
    conda_program,
    etcd_program,
)

VALKEY_VERSION = "9.1.0"
# Quorate's Redis ports are so far above its client ports: between those of two nodes.
REDIS_PORT_OFFSET = 4
# Every stall that is longer than this is seen by the probes.
PROBE_INTERVAL_S = 0.01
COUNTERS = {
    "turns": "quorate_loop_turns_total",
    "syncs": "etcd_disk_wal_fsync_duration_seconds_count",
    "messages": "quorate_peer_messages_sent_total",
}
SYSTEM_CALLS = "system calls"
NO_SYSTEM_CALLS = "system calls need perf and the right to trace"
COUNTED_S_MAX = 3
# With this time between its batches, the floor costs least at 10,000 operations a second.
FLOOR_INTERVAL_US = 2000
# Servers are at rest when they use less than this part of a core.
REST_CORES, REST_STEP_S = 0.1, 0.25


def valkey_program() -> str:
    """The Valkey on PATH, or else that of conda-forge."""
    return conda_program("valkey", "valkey-server", VALKEY_VERSION)


class Etcd(EtcdCluster):
    """Members of the etcd that the benchmarks compare with. It is later than that of the tests, which must not need Go."""

    def program(self) -> Path:
        return etcd_program()

    def stop(self) -> None:
        # In an orderly stop, the leader waits for seconds to transfer its leadership to members that stop too.
        for process, _ in self.processes:
            process.kill()
        super().stop()


class Valkey(Cluster):
    """A Valkey that syncs its append-only file before it answers a write. All nodes but the first are its replicas, and do the same."""

    def __init__(self, binary: str, directory: Path, nodes: int = 1) -> None:
        super().__init__(directory, nodes)
        self.binary = binary

    def start(self) -> None:
        for node in range(self.nodes):
            home = self.directory / f"n{node + 1}"
            home.mkdir()
            command = [self.binary, "--bind", "127.0.0.1", "--port", str(self.base_port + PORTS_PER_NODE * node), "--dir", str(home)]
            command += ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
            command += ["--replicaof", "127.0.0.1", str(self.base_port)] if node else ["--repl-diskless-sync-delay", "0"]
            self.launch(command, f"{home.name}.log")

    def wait_until_healthy(self) -> None:
        wait_until_it_writes(self.base_port)
        if self.nodes > 1:
            replicas = str(self.nodes - 1)
            said = redis_cli(self.base_port, "SET ready 1", f"WAITAOF 1 {replicas} {1000 * READY_WITHIN_S}")
            if said != ["OK", "1", replicas]:
                raise ClusterError(f"Valkey's replicas did not sync within {READY_WITHIN_S} s; see {self.directory}")

    def pids(self) -> list[int]:
        return [process.pid for process, _ in self.processes]


@functools.cache
def floor_program() -> Path:
    """Compiles benches/floor. It needs Linux 5.11 and glibc 2.35."""
    program = TARGET / "floor"
    TARGET.mkdir(exist_ok=True)
    subprocess.run(["cc", "-O2", "-Wall", "-Wextra", "-o", program, ROOT / "benches" / "floor" / "floor.c"], check=True)
    return program


class Floor(Cluster):
    """Nodes that do only what a replicated, durable and linearizable `SET` and `GET` need."""

    def start(self) -> None:
        for node in range(self.nodes):
            words = [floor_program(), node, self.nodes, self.base_port, PORTS_PER_NODE, FLOOR_INTERVAL_US, self.directory / f"n{node + 1}"]
            self.launch(list(map(str, words)), f"n{node + 1}.log")

    def wait_until_healthy(self) -> None:
        for node in range(self.nodes):
            wait_until_it_writes(self.base_port + PORTS_PER_NODE * node)

    def pids(self) -> list[int]:
        return [process.pid for process, _ in self.processes]


def redis_cli(port: int, *commands: str) -> list[str]:
    """The words of the replies to some commands on one connection."""
    lines = "".join(f"{command}\n" for command in commands)
    return subprocess.run(["redis-cli", "-p", str(port)], input=lines, capture_output=True, text=True, check=False).stdout.split()


def wait_until_it_writes(port: int) -> None:
    deadline = time.monotonic() + READY_WITHIN_S
    while redis_cli(port, "SET ready 1") != ["OK"]:
        if time.monotonic() > deadline:
            raise ClusterError(f"port {port} took no write within {READY_WITHIN_S} s")
        time.sleep(0.1)


def keep_shards_whole(cluster: QuorateCluster) -> None:
    """Switches splits by load off, so that a table's number of shards stays true. Earlier releases have no such splits."""
    command = [str(cluster.binary), "shards", "placement"]
    if "--split-load" not in subprocess.run([*command, "--help"], capture_output=True, text=True, check=True).stdout:
        return
    command += ["--split-load", "0", "--endpoints", cluster.endpoints()[0]]
    deadline = time.monotonic() + READY_WITHIN_S
    while (done := subprocess.run(command, capture_output=True, text=True, check=False)).returncode != 0:
        if time.monotonic() > deadline:
            raise ClusterError(f"splits by load were not switched off within {READY_WITHIN_S} s: {done.stderr.strip()}")
        time.sleep(0.1)


def bench(binary: Path | str, endpoints: Iterable[str], *words: object) -> dict[str, Any]:
    """What one `quorate bench` prints."""
    command = [str(word) for word in (binary, "bench", *words, "--json", "--endpoints", commas(endpoints))]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        raise ClusterError(f"`{' '.join(command)}` ended with status {done.returncode}")
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def counts(endpoints: Iterable[str], pids: Iterable[int]) -> dict[str, list[int]]:
    """What each node has counted so far."""
    pages = []
    for endpoint in endpoints:
        with urllib.request.urlopen(f"http://{endpoint}/metrics", timeout=10) as answer:
            pages.append(answer.read().decode())

    def total(name: str, text: str) -> int:
        return sum(map(int, re.findall(rf"^{name}\s(\d+)$", text, re.MULTILINE)))

    def wake_ups(status: Path) -> int:
        try:
            return total("voluntary_ctxt_switches:", status.read_text())
        except OSError:
            # The thread has just ended.
            return 0

    found = {what: [total(name, page) for page in pages] for what, name in COUNTERS.items()}
    return {**found, "wake-ups": [sum(map(wake_ups, Path(f"/proc/{pid}/task").glob("*/status"))) for pid in pids]}


@contextlib.contextmanager
def counting(endpoints: Sequence[str], pids: Sequence[int]) -> Iterator[dict[str, list[int]]]:
    """When the block ends, the result has what each node has done meanwhile.

    It has one number of system calls for all nodes, and only if perf is installed and may trace them.
    """
    found: dict[str, list[int]] = {}
    before = counts(endpoints, pids)
    # perf counts while its command runs. The echo of `cat` shows that it has begun, and the end of the input stops it.
    command = ["perf", "stat", "-x,", "-e", "raw_syscalls:sys_enter", "-p", commas(pids), "--", "cat"]
    with contextlib.ExitStack() as stack:
        perf = None
        with contextlib.suppress(FileNotFoundError, BrokenPipeError):
            perf = stack.enter_context(subprocess.Popen(command, bufsize=0, stdin=PIPE, stdout=PIPE, stderr=PIPE))
            assert perf.stdin and perf.stdout
            perf.stdin.write(b"x")
            perf.stdout.read(1)
        yield found
        calls = re.search(rb"^(\d+),", perf.communicate()[1], re.MULTILINE) if perf else None
    found |= {what: [new - old for old, new in zip(before[what], now)] for what, now in counts(endpoints, pids).items()}
    if calls:
        found[SYSTEM_CALLS] = [int(calls[1])]


def short_bench(binary: Path | str, endpoints: Iterable[str], seconds: float, *words: object) -> float | None:
    """Runs `quorate bench` for counting, and returns the number of its operations. None if it was overloaded or had errors."""
    # The generator begins by checking its keys, so it gets few.
    figures = bench(binary, endpoints, *words, "--keys", 100, "--warmup", 0.001, "--seconds", seconds)["figures"]
    is_whole = figures["ops_per_s"] and not figures["errors"] and figures["overloaded_after_s"] is None
    return figures["ops_per_s"] * seconds if is_whole else None


def costs(cluster: QuorateCluster, binary: Path, endpoints: Iterable[str], seconds: float, *words: object) -> str:
    """Runs a short `quorate bench`, and says what 100 of its operations have taken: on all nodes, and on each."""
    with counting(cluster.endpoints(), cluster.pids()) as found:
        operations = short_bench(binary, endpoints, min(seconds, COUNTED_S_MAX), *words)
    if operations is None:
        return "no counts: the run was overloaded, or had errors"
    shares = {what: [100 * count / operations for count in each] for what, each in found.items()}
    calls = shares.pop(SYSTEM_CALLS, None)
    parts = [f"{number(sum(each))} {what} ({', '.join(map(number, each))})" for what, each in shares.items()]
    parts.append(f"{number(calls[0])} {SYSTEM_CALLS}" if calls else NO_SYSTEM_CALLS)
    return f"for 100 operations: {'; '.join(parts)}"


def cpu_s(pids: list[int]) -> float:
    """The CPU time of processes, with that of their children that have ended: Valkey rewrites its file in a child."""
    fields = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15] for pid in pids)
    return sum(int(ticks) for each in fields for ticks in each) / os.sysconf("SC_CLK_TCK")


def await_rest(pids: list[int], within_s: float) -> None:
    """Waits until servers have ended what a load left behind, such as merges, so that it does not slow the next round."""
    deadline = time.monotonic() + within_s
    while time.monotonic() < deadline:
        before = cpu_s(pids)
        time.sleep(REST_STEP_S)
        # Valkey rewrites its file in a child, whose CPU time counts only when it has ended.
        has_child = any(file.read_text() for pid in pids if (file := Path(f"/proc/{pid}/task/{pid}/children")).exists())
        if cpu_s(pids) - before < REST_CORES * REST_STEP_S and not has_child:
            return


def resident_bytes(pids: list[int]) -> int:
    pages = sum(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in pids)
    return pages * os.sysconf("SC_PAGE_SIZE")


def disk_bytes() -> int:
    """Writes the page cache out, and gives all that was written to the disk of target/; 0 if Linux does not say.

    A process's own count is no substitute: it leaves out the file system's journal, and counts a large page whole.
    """
    os.sync()
    device = TARGET.stat().st_dev
    file = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return 512 * int(file.read_text().split()[6]) if file.exists() else 0


class Probe:
    """Does something small again and again in a thread, and notes the longest time that it took, in seconds.

    The thread has real-time priority if it may. Then it does not wait for a core behind the benchmark's own processes.
    """

    def __init__(self) -> None:
        self.is_over = False
        self.has_priority = False
        self.longest = 0.0
        self.thread = threading.Thread(target=self.work)

    def once(self) -> float:
        """Takes at least `PROBE_INTERVAL_S`, and returns the time that counts."""
        raise NotImplementedError

    def work(self) -> None:
        with contextlib.suppress(OSError, AttributeError):
            os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
            self.has_priority = True
        while not self.is_over:
            self.longest = max(self.longest, self.once())

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_over = True
        self.thread.join()


class Sleeper(Probe):
    """How late a thread wakes up."""

    def once(self) -> float:
        began = time.monotonic()
        time.sleep(PROBE_INTERVAL_S)
        return time.monotonic() - began - PROBE_INTERVAL_S


class DiskProbe(Probe):
    """How long the sync of a small file takes."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.directory = directory

    def work(self) -> None:
        with tempfile.TemporaryFile(dir=self.directory) as self.file:
            super().work()

    def once(self) -> float:
        time.sleep(PROBE_INTERVAL_S)
        began = time.monotonic()
        os.pwrite(self.file.fileno(), b"x", 0)
        os.fdatasync(self.file.fileno())
        return time.monotonic() - began


def stolen_s() -> float:
    """For how long the hypervisor has withheld cores from this machine, of all cores together."""
    return int(Path("/proc/stat").read_text().split()[8]) / os.sysconf("SC_CLK_TCK")


def throttled_s() -> float | None:
    """For how long limits of CPU time have stopped this process's cgroup, or one above it. None if no cgroup tells."""
    found = []
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, group = line.split(":", 2)
        for level in (Path(group), *Path(group).parents):
            with contextlib.suppress(OSError):
                stat = Path(f"/sys/fs/cgroup/{controllers}{level}/cpu.stat").read_text()
                # Version 2 of cgroups counts microseconds, and version 1 nanoseconds.
                for unit, count in re.findall(r"^throttled_(usec|time) (\d+)", stat, re.MULTILINE):
                    found.append(int(count) / (1e6 if unit == "usec" else 1e9))
    return sum(found) if found else None


def version(program: Path | str) -> str:
    """The number in "quorate 0.4.0 (…)", "etcd Version: 3.7.4" or "Valkey server v=9.1.0"."""
    said = subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout
    found = re.search(r"\d+\.\d+\.\d+", said)
    return found[0] if found else "of an unknown version"


def machine() -> str:
    """When and on what a benchmark runs."""
    return (f"{time.strftime('%Y-%m-%d')}, {platform.system()} {platform.release()}, {os.cpu_count()} cores, which the generator "
            f"shares; load before the start {os.getloadavg()[0]:.2f}")


def commas(items: Iterable[object]) -> str:
    return ",".join(str(item) for item in items)


def number(figure: float) -> str:
    """Three digits where there is a fraction to show, and all of them otherwise."""
    return f"{figure:,.0f}" if figure >= 100 else f"{figure:.3g}"


def cell(figures: Sequence[float]) -> str:
    """The median, with the lowest and the highest."""
    return f"{number(statistics.median(figures))} ({number(min(figures))}–{number(max(figures))})"
