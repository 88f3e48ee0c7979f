#!/usr/bin/env python3
"""Measures Quorate's registry beside Consul, on this machine: benches/beside-consul.py [BINARY]

Each system has three servers with disks, and Consul also has client agents. So has Quorate with --quorate-agents.
One generator registers instances with TTL checks, and keeps blocking queries waiting for the health of their services. Then it
renews the checks, and then it changes their status. docs/services/performance.md has the method.

What to read: the ratios, and above all the servers' CPU time, which a busy machine disturbs least. Figures of different runs do
not compare. The table is also written to target/beside-consul.md.

Needs Linux, Go, and micromamba or Consul.
"""

import argparse
import json
import os
import platform
import resource
import shutil
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

sys.dont_write_bytecode = True
FOLDERS = ("tools", "tests/services", "tests/harness", "tests/kafka", "tests/redis")
sys.path[:0] = [str(Path(__file__).resolve().parents[1] / folder) for folder in FOLDERS]
from clusters import Cluster
from consul_programs import consul_program, go_clients
from host_agents import HostAgent
from local_cluster import TARGET, ClusterError, stop_when_terminated
from registries import Agent, start_consul, start_quorate

NODES = 3
QUORATE, CONSUL, WITH_AGENTS = "Quorate", "Consul", "Consul with its agents"
# A phase that takes longer than this has lost a change.
PHASE_WITHIN_S = 600

Figures = dict[str, float]
# The name of a figure, its value for the servers, and that for servers and agents together if it has one.
Figure = tuple[str, float, float | None]


class Generator:
    """A process of `tests/services/go-clients/load`, which runs one phase at a time."""

    def __init__(self, agents: list[Agent], instances: int, args: argparse.Namespace) -> None:
        self.pids = [agent.process.pid for agent in agents if agent.process]
        flags = {
            "servers": ",".join(agent.address for agent in agents[:NODES]),
            "agents": ",".join(agent.address for agent in agents[NODES:] or agents),
            "instances": instances,
            "services": instances // args.instances_per_service,
            "queries": args.queries,
            "rate": args.rate,
            "renewal": f"{args.renewal}s",
            "duration": f"{args.seconds}s",
            "timeout": f"{PHASE_WITHIN_S}s",
        }
        command = [str(go_clients() / "load"), *(f"-{name}={value}" for name, value in flags.items())]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def run(self, phase: str) -> Figures:
        """The figures of a phase, with what the servers have used meanwhile."""
        assert self.process.stdin and self.process.stdout
        before = list(map(cpu_s, self.pids))
        print(phase, file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        if not line:
            raise ClusterError(f"the generator ended in the phase {phase}")
        used = [cpu_s(pid) - earlier for pid, earlier in zip(self.pids, before)]
        return json.loads(line) | {"servers_s": sum(used[:NODES]), "all_s": sum(used)}

    def memory_mib(self, field: str, of_agents: bool = False) -> float:
        """The mean of a field in `/proc/PID/status` of the servers, or of the agents."""
        texts = (Path(f"/proc/{pid}/status").read_text() for pid in (self.pids[NODES:] if of_agents else self.pids[:NODES]))
        return statistics.mean(int(text.partition(f"{field}:")[2].split()[0]) for text in texts) / 1024

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


def cpu_s(pid: int) -> float:
    ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


def cpu_ms(name: str, found: Figures, count: float) -> Figure:
    return name, 1e3 * found["servers_s"] / count, 1e3 * found["all_s"] / count


def measure(generator: Generator, instances: int, shows_agents: bool) -> Iterator[Figure]:
    found = generator.run("register")
    yield "registering: time, s", found["seconds"], None
    yield cpu_ms("registering: CPU, ms for an instance", found, instances)
    generator.run("watch")
    found = generator.run("renew")
    yield "renewing: renewals a second", found["renewals"] / found["seconds"], None
    yield cpu_ms("renewing: CPU, ms for a renewal", found, found["renewals"])
    yield "renewing: queries that woke needlessly", found["needless"], None
    found = generator.run("change")
    yield cpu_ms("changing: CPU, ms for a change", found, found["changes"])
    yield "changing: time until it is seen, p50, ms", 1e3 * found["p50"], None
    yield "changing: time until it is seen, p99, ms", 1e3 * found["p99"], None
    yield "changing: queries that woke needlessly", found["needless"], None
    yield "memory of a server: peak, MiB", generator.memory_mib("VmHWM"), None
    yield "memory of a server: at the end, without mapped files, MiB", generator.memory_mib("RssAnon"), None
    if shows_agents and generator.pids[NODES:]:
        yield "memory of an agent: at the end, MiB", generator.memory_mib("VmRSS", of_agents=True), None
        yield "memory of an agent: at the end, without mapped files, MiB", generator.memory_mib("RssAnon", of_agents=True), None


def run(system: str, instances: int, args: argparse.Namespace) -> Iterator[Figure]:
    # Under target/, so that both write to the disk that the build is on.
    directory = TARGET / "beside-consul"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    cluster = Cluster(args.binary, directory)
    with cluster.cleanup:
        agents = start_quorate(cluster, NODES) if system == QUORATE else start_consul(cluster, NODES, args.agents)
        if system == QUORATE:
            hosts = [HostAgent(cluster, f"host-{number}", "--ttl=15s").start() for number in range(args.quorate_agents)]
            agents += [it.api._replace(process=it.process) for it in hosts]
        with closing(Generator(agents, instances, args)) as generator:
            yield from measure(generator, instances, args.quorate_agents > 0)
    shutil.rmtree(directory)


def number(figure: float) -> str:
    """Three digits where there is a fraction to show, and all of them otherwise."""
    return f"{figure:,.0f}" if figure >= 100 else f"{figure:.3g}"


def table(rows: dict[tuple[int, str], Figures]) -> Iterator[str]:
    yield f"| instances | figure | {QUORATE} | {CONSUL} | {WITH_AGENTS} | ratio | ratio with agents |"
    yield "|--:|---|--:|--:|--:|--:|--:|"
    for (instances, name), found in rows.items():
        cells = [number(found[system]) if system in found else "" for system in (QUORATE, CONSUL, WITH_AGENTS)]
        for peer in (CONSUL, WITH_AGENTS):
            cells.append(f"{found[QUORATE] / found[peer]:.2f}" if QUORATE in found and found.get(peer) else "")
        yield f"| {instances:,} | {name} | {' | '.join(cells)} |"


def setting(args: argparse.Namespace) -> str:
    """What was measured, and on what."""
    commands = [[args.binary, "--version"] if system == "quorate" else [consul_program(), "version"] for system in args.systems]
    versions = (subprocess.check_output(command, text=True).splitlines()[0] for command in commands)
    return (f"{' beside '.join(versions)}, {time.strftime('%Y-%m-%d')}, {platform.system()} {platform.release()}, "
            f"{os.cpu_count()} cores, which the generator shares; load before the start {os.getloadavg()[0]:.2f}. "
            f"{args.queries:,} blocking queries, phases of {args.seconds} s, {args.agents} agents of Consul, "
            f"{args.quorate_agents} of Quorate. CPU is that of all servers together.\n")


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", nargs="?", default=str(TARGET / "release" / "quorate"),
                        help="a release build [default: target/release/quorate]")
    parser.add_argument("--systems", nargs="+", default=["quorate", "consul"], choices=["quorate", "consul"])
    parser.add_argument("--instances", nargs="+", type=int, default=[1000, 10_000], help="[default: 1000 10000]")
    parser.add_argument("--instances-per-service", type=int, default=10, help="[default: 10]")
    parser.add_argument("--agents", type=int, default=20, help="Consul's client agents; 0 for none [default: 20]")
    parser.add_argument("--quorate-agents", type=int, default=0, help="the same for Quorate [default: 0]")
    parser.add_argument("--queries", type=int, default=1000, help="spread evenly over the services [default: 1000]")
    parser.add_argument("--renewal", type=int, default=10, help="seconds between the renewals of a check [default: 10]")
    parser.add_argument("--rate", type=int, default=20, help="changes a second [default: 20]")
    parser.add_argument("--seconds", type=int, default=10, help="how long renewing and changing each take [default: 10]")
    args = parser.parse_args()
    if min(args.instances_per_service, args.renewal, args.rate, args.seconds) < 1 or min(args.agents, args.quorate_agents) < 0:
        parser.error("--instances-per-service, --renewal, --rate and --seconds must be at least 1, and the agents at least 0")
    if any(instances % args.instances_per_service for instances in args.instances):
        parser.error("--instances must be multiples of --instances-per-service")
    if not all(1 <= instances // args.instances_per_service <= args.queries for instances in args.instances):
        parser.error("there must be at least one service, and a query for each")
    if "quorate" in args.systems and shutil.which(args.binary) is None:
        parser.error(f"{args.binary} cannot be run; `cargo build --release` makes it")
    return args


def main() -> None:
    args = arguments()
    stop_when_terminated()
    # Each query has a connection.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    go_clients()
    heading = setting(args)
    rows: dict[tuple[int, str], Figures] = defaultdict(dict)
    for instances in args.instances:
        for system in map(str.capitalize, args.systems):
            for name, figure, with_agents in run(system, instances, args):
                print(f"{system}: {instances:,}: {name}: {number(figure)}", file=sys.stderr)
                rows[instances, name][system] = figure
                if system == CONSUL and args.agents and with_agents is not None:
                    rows[instances, name][WITH_AGENTS] = with_agents
    report = "\n".join([heading, *table(rows), ""])
    (TARGET / "beside-consul.md").write_text(report, encoding="utf-8")
    print(f"\n{report}\nwritten to {TARGET / 'beside-consul.md'}")


if __name__ == "__main__":
    try:
        main()
    except ClusterError as error:
        sys.exit(f"beside-consul.py: {error}")
