#!/usr/bin/env python3
"""Measures Quorate's Kafka API beside Apache Kafka, on this machine: benches/beside-kafka.py [BINARY]

Each system has three nodes, and each topic three replicas. One client, franz-go, produces to both: idempotent, with acks=all,
without compression or lingering. Quorate syncs each batch on a majority before it answers. Kafka runs with its defaults, which
sync nothing, and with flush.messages=1, which syncs each batch. Its JVMs are warmed up until their CPU time stops falling.

The cases are: throughput (a producer at full speed), latency (a paced producer and a consumer), transactions (producers that
commit one after the other), partitions (one record a second for each of many partitions) and failover (kill -9 of a leader).

What to read: the ratios, and above all the servers' CPU time, which a busy machine disturbs least. Figures of different runs do
not compare. The table is also written to target/beside-kafka.md.

Needs Linux, Go, Java 17, Maven, and about 20 GB of disk.
"""

import argparse
import contextlib
import json
import os
import platform
import resource
import shutil
import signal
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

sys.dont_write_bytecode = True
sys.path[:0] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("tools", "tests/harness", "tests/kafka", "tests/redis")]
from compared_clusters import QuorateCluster
from kafka_programs import format_broker, go_clients, jars, java
from local_cluster import PORTS_PER_NODE, TARGET, Cluster, ClusterError, stop_when_terminated
from measuring import disk_bytes

NODES = 3
PARTITIONS = 6
# The bytes of a record and of a batch. 16 KiB is the default of the Java client, and 1 MB that of librdkafka and franz-go.
FLOODS = {
    "100 B in batches of 16 KiB": (100, 16 << 10),
    "1 KiB in batches of 16 KiB": (1024, 16 << 10),
    "1 KiB in batches of 1 MB": (1024, 1_000_000),
}
RECORD_BYTES = {"100 B": 100, "1 KiB": 1024}
PACED_RATE = 2_000
TRANSACTING = {"1 producer": 1, "16 producers": 16}
# The part of the warm-up that has full batches. More would only fill the disk.
LARGE_WARM_UP_S = 8
# The warm-up goes on in steps. It compares the mean of the last steps with that of as many steps before them.
WARM_UP_STEP_S, STEPS_COMPARED = 10, 2
# A fall of the CPU time by less than this share is noise.
FALL_MIN = 0.03
# A fall may also hide in the noise. So the JVMs' compilers must take less than this share of the CPU time too.
COMPILING_MAX = 0.05
# The JVM compiles what is called often. Short batches make many calls, and spare the disk.
WARM_UP_BATCH_BYTES = 4096
WARM_UP = "warm-up"
# Kafka notices a dead broker after 9 s. A longer gap is measured too, because the generator waits for all its records.
FAILOVER_S, KILL_AFTER_S = 4, 2
CASES = ["throughput", "latency", "transactions", "partitions", "failover"]
QUORATE, FLUSHING, KAFKA = "Quorate", "Kafka, flushing", "Kafka"
# The configs of each column's topics.
CONFIGS = {QUORATE: "", FLUSHING: "min.insync.replicas=2 flush.messages=1", KAFKA: "min.insync.replicas=2"}
# How far above a node's first port `quorate up` serves Kafka.
KAFKA_PORT_OFFSET = 6
# The options of Kafka's start script, except the heap.
JVM = ["-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35", "-XX:MaxInlineLevel=15"]

Figures = dict[str, float]
# The case, the name of a figure, and its value.
Figure = tuple[str, str, float]


class Topic(NamedTuple):
    """A topic of a running system."""

    name: str
    partitions: int
    column: str
    # The process of each port.
    brokers: dict[int, int]

    def command(self, verb: str, **flags: object) -> list[str]:
        addresses = ",".join(f"127.0.0.1:{port}" for port in self.brokers)
        flags |= {"brokers": addresses, "topic": self.name, "partitions": self.partitions, "configs": CONFIGS[self.column]}
        return [str(go_clients() / "load"), *(f"-{name.replace('_', '-')}={value}" for name, value in flags.items()), verb]

    def run(self, verb: str, **flags: object) -> Figures:
        """Runs the generator. Adds what it and the servers have used meanwhile."""
        for pid in self.brokers.values():
            # This resets the peak of the resident memory.
            Path(f"/proc/{pid}/clear_refs").write_text("5")
        before = self.usage()
        found = figures_of(subprocess.Popen(self.command(verb, **flags), stdout=subprocess.PIPE))
        mib = statistics.mean(map(peak_kib, self.brokers.values())) / 1024
        return found | {name: total - before[name] for name, total in self.usage().items()} | {"mib": mib}

    def usage(self) -> Figures:
        pids, children = self.brokers.values(), resource.getrusage(resource.RUSAGE_CHILDREN)
        fields = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13] for pid in pids)
        return {
            "cpu_s": sum(int(ticks) for each in fields for ticks in each) / os.sysconf("SC_CLK_TCK"),
            "generator_s": children.ru_utime + children.ru_stime,
        }


class Kafka(Cluster):
    """Three brokers with their default settings, each of them a controller too."""

    def __init__(self, directory: Path, heap: str) -> None:
        super().__init__(directory, NODES)
        self.options = [*JVM, f"-Xms{heap}", f"-Xmx{heap}", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
        # The warm-up reads the CPU time of the compilers' threads, so none of them may end.
        self.options.append("-XX:-UseDynamicNumberOfCompilerThreads")
        self.ports = [self.base_port + PORTS_PER_NODE * index for index in range(NODES)]

    def start(self) -> None:
        files = [format_broker(self.directory, self.ports, index, {}) for index in range(NODES)]
        self.launched = time.monotonic()
        for file in files:
            self.launch(java("kafka.Kafka", str(file), options=self.options), f"{file.stem}.log")

    def wait_until_healthy(self) -> None:
        """The generator waits."""

    def stop(self) -> None:
        # An orderly stop would sync all that is about to be deleted.
        for process, _ in self.processes:
            process.kill()
        super().stop()

    def brokers(self) -> dict[int, int]:
        return {port: process.pid for port, (process, _) in zip(self.ports, self.processes)}


class Quorate(QuorateCluster):
    """Three nodes that serve Kafka's clients."""

    def __init__(self, directory: Path, binary: str) -> None:
        super().__init__(binary, directory, NODES, ["--kafka", "--kafka-port-offset", str(KAFKA_PORT_OFFSET)])

    def start(self) -> None:
        self.launched = time.monotonic()
        super().start()

    def brokers(self) -> dict[int, int]:
        return {self.base_port + PORTS_PER_NODE * index + KAFKA_PORT_OFFSET: pid for index, pid in enumerate(self.pids())}


def peak_kib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0])


def figures_of(generator: "subprocess.Popen[bytes]") -> Figures:
    try:
        output, _ = generator.communicate()
    finally:
        generator.kill()
    if generator.returncode != 0:
        raise ClusterError(f"the generator ended with status {generator.returncode}: {generator.args!r}")
    return json.loads(output)


def throughput(topic: Topic, args: argparse.Namespace) -> Iterator[Figure]:
    for case, (record_bytes, batch_bytes) in FLOODS.items():
        if case not in args.floods:
            continue
        before = disk_bytes()
        found = topic.run("flood", record_bytes=record_bytes, batch_bytes=batch_bytes, duration=f"{args.seconds}s")
        megabytes = found["records"] * record_bytes / 1e6
        yield case, "MB/s", megabytes / found["seconds"]
        yield case, "servers' CPU, ms for a MB", 1e3 * found["cpu_s"] / megabytes
        yield case, "generator's CPU, ms for a MB", 1e3 * found["generator_s"] / megabytes
        if before:
            yield case, "bytes written for a byte", (disk_bytes() - before) / NODES / found["bytes"]
        yield case, "memory of a node, MiB", found["mib"]


def paced(case: str, topic: Topic, **flags: object) -> Iterator[Figure]:
    os.sync()
    began = time.monotonic()
    found = topic.run("pace", **flags)
    yield case, "end-to-end p50, ms", 1e3 * found["p50"]
    yield case, "end-to-end p99, ms", 1e3 * found["p99"]
    yield case, "servers' CPU, % of a core", 100 * found["cpu_s"] / (time.monotonic() - began)
    yield case, "memory of a node, MiB", found["mib"]


def latency(topic: Topic, args: argparse.Namespace) -> Iterator[Figure]:
    for size, record_bytes in RECORD_BYTES.items():
        case = f"{size}, {PACED_RATE:,} a second"
        yield from paced(case, topic, record_bytes=record_bytes, rate=PACED_RATE, duration=f"{args.seconds}s")


def transactions(topic: Topic, args: argparse.Namespace) -> Iterator[Figure]:
    for name, producers in TRANSACTING.items():
        case = f"transactions on 2 partitions, {name}"
        found = topic.run("transact", producers=producers, duration=f"{args.seconds}s")
        yield case, "transactions a second", found["transactions"] / found["seconds"]
        yield case, "p50, ms", 1e3 * found["p50"]
        yield case, "p99, ms", 1e3 * found["p99"]
        yield case, "servers' CPU, ms for one", 1e3 * found["cpu_s"] / found["transactions"]


def partitions(topic: Topic, args: argparse.Namespace) -> Iterator[Figure]:
    topic = topic._replace(name=f"{topic.name}-wide", partitions=args.partitions)
    case = f"{args.partitions:,} partitions, each 100 B a second"
    yield case, "creation and first records, s", topic.run("create")["seconds"]
    epochs = topic.run("describe")["epochs"]
    yield from paced(case, topic, rate=args.partitions, duration=f"{3 * args.seconds}s")
    yield case, "changes of leader", topic.run("describe")["epochs"] - epochs


def failover(topic: Topic) -> Figure:
    leader = topic.brokers[int(topic.run("describe")["port"])]
    generator = subprocess.Popen(topic.command("pace", rate=100 * PARTITIONS, duration=f"{FAILOVER_S}s"), stdout=subprocess.PIPE)
    time.sleep(KILL_AFTER_S)
    os.kill(leader, signal.SIGKILL)
    return "kill -9 of a leader", "longest gap at the consumer, s", figures_of(generator)["gap"]


def compiling_s(pids: Iterable[int]) -> float:
    """The CPU time of the JVMs' compilers. Their threads are named "C1 CompilerThread0" and so on."""
    ticks = 0
    for file in (file for pid in pids for file in Path(f"/proc/{pid}/task").glob("*/stat")):
        # Another thread may just have ended.
        with contextlib.suppress(OSError):
            name, _, fields = file.read_text().rpartition(")")
            ticks += sum(map(int, fields.split()[11:13])) if "CompilerThre" in name else 0
    return ticks / os.sysconf("SC_CLK_TCK")


def is_warm(costs: Sequence[float], compiling_share: float) -> bool:
    """Whether the CPU time for an operation, which `costs` has for each step of the warm-up, has stopped falling."""
    if len(costs) < 2 * STEPS_COMPARED or compiling_share > COMPILING_MAX:
        return False
    return sum(costs[-STEPS_COMPARED:]) > (1 - FALL_MIN) * sum(costs[-2 * STEPS_COMPARED : -STEPS_COMPARED])


def warm_up(topics: list[Topic], args: argparse.Namespace) -> Iterator[Figure]:
    """Runs the loads of the chosen cases on Kafka until it is warm, or for `args.warm_up` seconds."""
    loads: list[tuple[Topic, str, dict[str, int]]] = []
    if {"latency", "partitions"} & set(args.cases):
        loads.append((topics[-1], "pace", {"rate": PACED_RATE}))
    if "transactions" in args.cases:
        loads.append((topics[-1], "transact", {"producers": max(TRANSACTING.values())}))
    if "throughput" in args.cases or not loads:
        loads += [(topic, "flood", {"record_bytes": 1024, "batch_bytes": WARM_UP_BATCH_BYTES}) for topic in topics]
    duration, pids = f"{min(WARM_UP_STEP_S, args.warm_up) / len(loads):.3f}s", topics[0].brokers.values()
    began, has_ended = time.monotonic(), False
    costs: list[float] = []
    while not has_ended and time.monotonic() - began < args.warm_up:
        before = compiling_s(pids)
        runs = [topic.run(verb, duration=duration, **flags) for topic, verb, flags in loads]
        share = (compiling_s(pids) - before) / sum(run["cpu_s"] for run in runs)
        costs.append(statistics.geometric_mean(run["cpu_s"] / (run.get("records") or run["transactions"]) for run in runs))
        print(f"Kafka's warm-up: {number(1e6 * costs[-1])} µs of CPU for an operation, {share:.0%} of it to compile", file=sys.stderr)
        has_ended = is_warm(costs, share)
    yield WARM_UP, "time, s", time.monotonic() - began
    yield WARM_UP, "CPU time had stopped falling, 1 or 0", int(has_ended)


def measure(cluster: Kafka | Quorate, columns: list[str], args: argparse.Namespace) -> Iterator[tuple[str, Figure]]:
    """Runs all cases on one cluster. Yields each figure with its column."""
    topics = [Topic(f"load-{index}", PARTITIONS, column, cluster.brokers()) for index, column in enumerate(columns)]
    topics[0].run("create")
    start_s = time.monotonic() - cluster.launched
    for topic in topics:
        mib = topic.run("create")["mib"]
        yield topic.column, ("a new cluster", "start to the first record, s", start_s)
        yield topic.column, ("a new cluster", "memory of a node, MiB", mib)
    # Quorate only has to fill its write-ahead log once, whose files it then reuses.
    if args.cases != ["transactions"]:
        topics[-1].run("flood", record_bytes=1024, duration=f"{min(args.warm_up, LARGE_WARM_UP_S)}s")
    if isinstance(cluster, Kafka):
        yield from ((topics[-1].column, figure) for figure in warm_up(topics, args))
    elif "transactions" in args.cases:
        topics[-1].run("transact", producers=max(TRANSACTING.values()), duration="1s")
    for case in (latency, transactions, throughput):
        for topic in topics * args.rounds if case.__name__ in args.cases else []:
            yield from ((topic.column, figure) for figure in case(topic, args))
    # The last two cases change the cluster, so only one kind of Kafka's topics has them.
    if "partitions" in args.cases:
        yield from ((topics[-1].column, figure) for figure in partitions(topics[-1], args))
    if "failover" in args.cases:
        yield topics[-1].column, failover(topics[-1])


def number(figure: float) -> str:
    """Three digits where there is a fraction to show, and all of them otherwise."""
    return f"{figure:,.0f}" if figure >= 100 else f"{figure:.3g}"


def table(rows: dict[tuple[str, str], dict[str, list[float]]]) -> Iterator[str]:
    yield f"| case | figure | {' | '.join(CONFIGS)} | ratio to flushing | ratio to Kafka |\n|---|---|--:|--:|--:|--:|--:|"
    last_case = None
    for (case, name), rounds in rows.items():
        medians = {column: statistics.median(figures) for column, figures in rounds.items()}
        cells = [number(medians[column]) if column in medians else "" for column in CONFIGS]
        for column in (FLUSHING, KAFKA):
            cells.append(f"{medians[QUORATE] / medians[column]:.2f}" if QUORATE in medians and medians.get(column) else "")
        yield f"| {case * (case != last_case)} | {name} | {' | '.join(cells)} |"
        last_case = case


def setting(args: argparse.Namespace) -> str:
    """What was measured, and on what."""
    systems = []
    if "quorate" in args.systems:
        systems.append(subprocess.run([args.binary, "--version"], capture_output=True, text=True, check=True).stdout.strip())
    if "kafka" in args.systems:
        version = next(jars().glob("kafka-clients-*.jar")).stem.removeprefix("kafka-clients-")
        systems.append(f"Kafka {version} (heap {args.heap})")
    return (f"{' beside '.join(systems)}, {time.strftime('%Y-%m-%d')}, {platform.system()} {platform.release()}, "
            f"{os.cpu_count()} cores, which the generator shares; load before the start {os.getloadavg()[0]:.2f}. "
            f"Rounds: {args.rounds} of {args.seconds} s. CPU is that of all nodes together. Memory is the resident peak.\n")


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", nargs="?", default=str(TARGET / "release" / "quorate"),
                        help="a release build [default: target/release/quorate]")
    parser.add_argument("--systems", nargs="+", default=["quorate", "kafka"], choices=["quorate", "kafka"])
    parser.add_argument("--cases", nargs="+", default=CASES, choices=CASES, help="[default: all]")
    parser.add_argument("--seconds", type=int, default=5, help="how long a round is [default: 5]")
    parser.add_argument("--rounds", type=int, default=1, help="of the first three cases; the table has medians [default: 1]")
    parser.add_argument("--partitions", type=int, default=1000, help="those of the case `partitions` [default: 1000]")
    parser.add_argument("--heap", default="1g", help="that of each JVM [default: 1g, as in Kafka's start script]")
    parser.add_argument("--warm-up", type=int, default=600, help="the longest warm-up of Kafka, in seconds [default: 600]")
    parser.set_defaults(floods=FLOODS)
    args = parser.parse_args()
    if min(args.seconds, args.rounds, args.partitions, args.warm_up) < 1:
        parser.error("--seconds, --rounds, --partitions and --warm-up must be at least 1")
    if "quorate" in args.systems and shutil.which(args.binary) is None:
        parser.error(f"{args.binary} cannot be run; `cargo build --release` makes it")
    return args


def main() -> None:
    args = arguments()
    stop_when_terminated()
    go_clients()
    heading = setting(args)
    # Under target/, so that both write to the disk that the build is on.
    directory = TARGET / "beside-kafka"
    rows: dict[tuple[str, str], dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for system in args.systems:
        cluster = Quorate(directory, args.binary) if system == "quorate" else Kafka(directory, args.heap)
        with cluster:
            for column, (case, name, figure) in measure(cluster, [QUORATE] if system == "quorate" else [FLUSHING, KAFKA], args):
                print(f"{column}: {case}: {name}: {number(figure)}", file=sys.stderr)
                rows[case, name][column].append(figure)
        shutil.rmtree(directory)
    report = "\n".join([heading, *table(rows), ""])
    (TARGET / "beside-kafka.md").write_text(report, encoding="utf-8")
    print(f"\n{report}\nwritten to {TARGET / 'beside-kafka.md'}")


if __name__ == "__main__":
    try:
        main()
    except ClusterError as error:
        sys.exit(f"beside-kafka.py: {error}")
