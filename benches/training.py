#!/usr/bin/env python3
"""Runs the loads of the benchmarks briefly, for a binary that counts which code runs: benches/training.py BINARY

tools/release.py builds that binary, and compiles the release with its counts. The compiler makes code small instead of fast if
it did not run here. So a new busy path needs a load here. Loads of equal length get about equal weight.

Needs Linux and Go. Nothing is measured, so other programs may run meanwhile. If a cluster fails, the others still run.
"""

import argparse
import math
import os
import random
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from importlib import import_module
from pathlib import Path

sys.dont_write_bytecode = True
FOLDERS = ("tools", "tests/services", "tests/harness", "tests/kafka", "tests/redis")
sys.path[:0] = [str(Path(__file__).resolve().parents[1] / folder) for folder in FOLDERS]
from clusters import Cluster, node_ports, temporary_cluster
from measuring import TARGET, ClusterError, bench, commas
from nodes import WITHIN_S
from registries import Agent, await_registry
from wire import Error

VALKEY, KAFKA, CONSUL, FIVE_NODES = map(import_module, ("beside-valkey", "beside-kafka", "beside-consul", "five-nodes"))
# The counters slow the nodes down. Half the benchmark's rate gives them batches of about the same size.
PACED_RATE = 5000
PACED_WEIGHT = 4
SEVERAL_KEYS = 20_000
# What caches, sessions and queues send, beside the commands of beside-valkey.py. Each `#` becomes a random number.
MORE_COMMANDS = [
    "SET session:# value EX 1", "GET session:#", "SET lock:# owner NX PX 500", "MSET a:# 1 b:# 2", "MGET a:# b:#", "EXISTS a:#",
    "EXPIRE a:# 60", "TTL a:#", "DEL b:#", "HSET user:# name value visits 1", "HINCRBY user:# visits 1", "HGETALL user:#",
    "SISMEMBER set member:#", "ZRANGE sorted 0 9", "ZPOPMIN sorted", "LRANGE list 0 9", "XREVRANGE stream + - COUNT 5",
    "MULTI", "INCR a:#", "SET b:# value", "EXEC", "SCAN 0", "PING", "TASK.ADD queue task-# payload", "TASK.CLAIM queue 1000",
    "EVENT.APPEND log stream-# ANY event-# type payload",
]


class Loads:
    """The loads for a running cluster. Each takes about `seconds`."""

    def __init__(self, cluster: Cluster, seconds: float) -> None:
        self.cluster, self.seconds = cluster, seconds

    def bench(self, api: str, *words: object, weight: float = 1) -> None:
        ports = (node.redis_port if api == "redis" else node.port for node in self.cluster.nodes)
        run_bench(self.cluster, [f"127.0.0.1:{port}" for port in ports], weight * self.seconds, "--api", api, *words)

    def paced(self) -> None:
        for api, connections in ("etcd", FIVE_NODES.ETCD_CONNECTIONS), ("redis", FIVE_NODES.REDIS_CONNECTIONS):
            for writes in 100, 10:
                flags = ["--rate", PACED_RATE, "--clients", FIVE_NODES.CLIENTS, "--conns", connections, "--max-lag", 2]
                self.bench(api, *FIVE_NODES.workload(writes), *flags, weight=PACED_WEIGHT)

    def etcd(self) -> None:
        for workload, clients in ("put", 1000), ("get", 1000), ("txn", 16), ("put", 1):
            self.bench("etcd", workload, "--clients", clients)

    def watches_and_leases(self) -> None:
        endpoints = [f"127.0.0.1:{node.port}" for node in self.cluster.nodes]
        bench(self.cluster.binary, endpoints, "watches", "--keys", 1000, "--streams", 10, "--seconds", self.seconds)
        bench(self.cluster.binary, endpoints, "leases", "--keys", 500, "--ttl", 5)

    def strings(self, keys: int = SEVERAL_KEYS) -> None:
        for pipeline in VALKEY.PIPELINES:
            for workload in "put", "get":
                self.bench("redis", workload, "--keys", keys, "--conns", VALKEY.CLIENTS, "--clients", pipeline * VALKEY.CLIENTS)

    def many_strings(self) -> None:
        """With these keys, the engine flushes and merges files. A small memory budget does not hold them."""
        self.strings(int(200_000 * self.seconds))

    def commands(self) -> None:
        lines = [*(line.replace("__rand_int__", "#") for line in VALKEY.COMMANDS.values() if line), *MORE_COMMANDS]
        chance = random.Random(0)
        connection, subscriber = self.cluster.connect(), self.cluster.connect()
        subscriber.ask("SUBSCRIBE", "channel")
        deadline = time.monotonic() + 2 * self.seconds
        while time.monotonic() < deadline:
            commands = [line.replace("#", str(chance.randrange(1000))).split() for line in lines * 10]
            for words, reply in zip(commands, connection.pipeline(commands)):
                # A busy machine may cause other errors, which do no harm here.
                if isinstance(reply, Error) and reply.text.startswith(("ERR unknown", "ERR wrong", "ERR syntax")):
                    raise ClusterError(f"{' '.join(words)}: {reply.text}")

    def eviction(self) -> None:
        self.cluster.connect().ask("CONFIG", "SET", "maxmemory", "16mb", "maxmemory-policy", "allkeys-lru")
        self.bench("redis", "put", "--keys", 1_000_000, "--value-size", 2000, "--conns", 8, "--clients", 128)

    def kafka(self) -> None:
        brokers = commas(f"127.0.0.1:{node.kafka_port}" for node in self.cluster.nodes)
        self.command("topic", "create", "load", "--partitions", str(KAFKA.PARTITIONS))
        generator = [KAFKA.go_clients() / "load", f"-brokers={brokers}", f"-partitions={KAFKA.PARTITIONS}", f"-duration={self.seconds}s"]
        floods = ([f"-record-bytes={record}", f"-batch-bytes={batch}", "flood"] for record, batch in KAFKA.FLOODS.values())
        for words in [f"-rate={KAFKA.PACED_RATE}", "pace"], ["-producers=16", "transact"], *floods:
            subprocess.run([*generator, *words], stdout=subprocess.DEVNULL, check=True)
        # These records are read from the segments, while the paced consumer got the latest ones.
        self.command("topic", "consume", "load", "--count", str(int(20_000 * self.seconds)))

    def consul(self) -> None:
        agents = [Agent(node.port, process=node.process) for node in self.cluster.nodes]
        await_registry(self.cluster, agents)
        sizes = argparse.Namespace(instances_per_service=10, queries=100, rate=100, renewal=1, seconds=math.ceil(self.seconds))
        with closing(CONSUL.Generator(agents, 1000, sizes)) as generator:
            for phase in "register", "watch", "renew", "change":
                generator.run(phase)

    def command(self, *words: str) -> None:
        line = [self.cluster.binary, *words, "--endpoints", f"127.0.0.1:{self.cluster.nodes[0].port}"]
        subprocess.run(line, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, timeout=WITHIN_S, check=True)


ALL_APIS = ["--redis", "--consul", "--event-loops", "1"]
# The number of nodes, their flags, and their loads.
CLUSTERS: dict[str, tuple[int, list[str], list[Callable[[Loads], None]]]] = {
    "five-nodes": (5, ALL_APIS, [Loads.paced, Loads.etcd, Loads.strings, Loads.consul, Loads.watches_and_leases, Loads.kafka]),
    "one-node": (1, ALL_APIS, [Loads.etcd, Loads.many_strings, Loads.commands, Loads.consul, Loads.kafka]),
    "four-shards": (1, [*ALL_APIS, "--redis-shards", "4"], [Loads.strings, Loads.commands]),
    "two-loops": (3, ["--redis", "--redis-shards", "4", "--shards", "4", "--event-loops", "2"], [Loads.etcd, Loads.strings]),
    "little-memory": (1, [*ALL_APIS, "--memory", "128MiB"], [Loads.many_strings, Loads.eviction]),
}


def run_bench(cluster: Cluster, endpoints: Sequence[str], seconds: float, *words: object) -> None:
    figures = bench(cluster.binary, endpoints, *words, "--seconds", seconds, "--warmup", 0.001, "--dir", cluster.directory)["figures"]
    # An operation that ends after a short round has a latency, but is not in the rate.
    if not figures["max_us"]:
        raise ClusterError(f"no operation of `bench {' '.join(map(str, words))}` has succeeded: {figures['errors_by_kind']}")


def train(name: str, cluster: Cluster, seconds: float) -> None:
    nodes, flags, loads = CLUSTERS[name]
    cluster.start_kafka(nodes, flags)
    cluster.await_level()
    for load in loads:
        began = time.monotonic()
        load(Loads(cluster, seconds))
        print(f"{name}: {load.__name__} took {time.monotonic() - began:.1f} s", flush=True)
    # A node writes its counts only if it exits by itself.
    for node in cluster.nodes:
        node.process.terminate()
    for node in cluster.nodes:
        if status := node.process.wait(WITHIN_S):
            raise ClusterError(f"{node.name} ended with status {status}, so its counts may be lost")


def train_secure(cluster: Cluster, seconds: float) -> None:
    """TLS and the checks of a user's rights are on the path of every request in production."""
    directory = cluster.directory / "cluster"
    port = node_ports(3)[0]
    up = cluster.prepare_up(directory, ["--nodes", "3", "--secure", "--base-port", str(port)])
    up.start()
    up.await_ready()
    login = ["--cacert", directory / "certs" / "ca.pem", "--user", "root", "--password-file", directory / "root.password"]
    for api in "etcd", "redis":
        run_bench(cluster, [f"127.0.0.1:{port}"], 2 * seconds, "mixed", "--api", api, "--conns", 8, *login)
    if up.stop() or "is killed" in up.log.read_text():
        raise ClusterError("the secure nodes did not stop in order, so their counts may be lost")


def main() -> None:
    names = [*CLUSTERS, "secure"]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--seconds", type=float, default=1, help="about how long each load runs [default: 1]")
    parser.add_argument("--clusters", nargs="+", default=names, choices=names, help="[default: all]")
    args = parser.parse_args()
    if args.seconds < 0.1:
        parser.error("--seconds must be at least 0.1")
    if not os.access(args.binary, os.X_OK):
        parser.error(f"{args.binary} cannot be run")
    # The caller's variables would change the nodes' settings, or name another cluster.
    for variable in [name for name in os.environ if name.startswith(("QUORATE_", "ETCD", "KAFKA_", "REDISCLI_"))]:
        del os.environ[variable]
    os.environ["QUORATE_CONTEXT"] = ""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    TARGET.mkdir(exist_ok=True)
    failures = []
    for name in args.clusters:
        try:
            # Under target/, because the folder for temporary files may be in memory, where a sync takes no time.
            with temporary_cluster(args.binary, TARGET) as cluster:
                if name in CLUSTERS:
                    train(name, cluster, args.seconds)
                else:
                    train_secure(cluster, args.seconds)
        except (ClusterError, OSError, subprocess.SubprocessError) as error:
            failures.append(f"training.py: {name}: {error}")
    if failures:
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    main()
