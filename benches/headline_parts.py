"""The parts of the headline set. Each part calls a benchmark of this folder, and yields the figures of its rounds."""

import os
import resource
import shutil
import signal
import subprocess
import time
from argparse import Namespace
from collections.abc import Callable, Iterator, Mapping, Sequence
from importlib import import_module
from typing import Any, NamedTuple

from measuring import (
    REDIS_PORT_OFFSET,
    TARGET,
    ClusterError,
    await_rest,
    bench,
    commas,
    etcd_program,
    floor_program,
    resident_bytes,
    valkey_program,
    version,
)

DIRECTORY = TARGET / "headline"
QUORATE, FLOOR, CARGO_UP, DIST = "Quorate", "the floor", "`cargo up`", "`dist`"
# A round at full speed begins on warm servers, so it only has to open its connections first.
WARMUP_S = 0.25
REST_WITHIN_S = 15

# The system, the figure's name, and its value in one round. None is the latency of an overloaded run.
Sample = tuple[str, str, float | None]


class Part(NamedTuple):
    """`measure` gets the binaries and the sizes. `brief` has the sizes that differ with --brief."""

    measure: Callable[[Namespace], Iterator[Sample]]
    peers: list[str]
    sizes: dict[str, float]
    brief: dict[str, float]


def install(peer: str) -> str:
    """Installs a peer and its load generator, and returns the peer's version."""
    if peer == FLOOR:
        floor_program()
        return ""
    if peer == "Kafka":
        script = import_module("beside-kafka")
        script.go_clients()
        return next(script.jars().glob("kafka-clients-*.jar")).stem.removeprefix("kafka-clients-")
    if peer == "Consul":
        script = import_module("beside-consul")
        script.go_clients()
        return subprocess.check_output([script.consul_program(), "version"], text=True).split()[1].removeprefix("v")
    if peer == "BullMQ":
        script = import_module("beside-bullmq")
        os.environ["NODE_PATH"] = str(script.node_modules_with("redis-libraries-npm", *script.FROM_NPM))
        return script.FROM_NPM[0].partition("@")[2]
    return version(etcd_program() if peer == "etcd" else valkey_program())


def samples(system: str, case: str, figures: Mapping[str, Any]) -> Iterator[Sample]:
    return ((system, f"{case}: {name}", value) for name, value in figures.items())


def of_bench(figures: Mapping[str, Any]) -> dict[str, float | None]:
    """The figures of one `quorate bench` that are kept."""
    has_latency = figures["ops_per_s"] and figures["overloaded_after_s"] is None
    latency = {f"{name}_ms": figures[f"{name}_us"] / 1e3 if has_latency else None for name in ("p50", "p99")}
    return latency | {name: figures[name] for name in ("ops_per_s", "server_cpu_us_per_op", "generator_cpu_us_per_op", "errors")}


def serve_redis(shards: int) -> None:
    os.environ.update(QUORATE_REDIS="true", QUORATE_REDIS_PORT_OFFSET=str(REDIS_PORT_OFFSET), QUORATE_REDIS_SHARDS=str(shards))


def closed_loop(sizes: Namespace, endpoints: Sequence[str], pids: Sequence[int], *words: object) -> dict[str, Any]:
    """What `quorate bench` prints for rounds at full speed."""
    return bench(sizes.binary, endpoints, *words, "--pids", commas(pids), "--dir", DIRECTORY, "--seconds", sizes.seconds, "--warmup", WARMUP_S)


def round_samples(system: str, case: str, figures: Mapping[str, Any]) -> Iterator[Sample]:
    """The samples of a round at full speed. The pages show failed operations. Reads of missing keys would make its rate meaningless."""
    if figures["read_misses"]:
        raise ClusterError(f"{system}, {case}: {figures['read_misses']} reads found no key")
    return samples(system, case, of_bench(figures))


def five_nodes(sizes: Namespace) -> Iterator[Sample]:
    script = import_module("five-nodes")
    args = Namespace(**vars(sizes), dir=DIRECTORY, generator=None, lease_reads=False, target_leader=False)
    flags = ["--rate", args.rate, "--seconds", args.seconds, "--warmup", script.WARMUP_S, "--max-lag", script.LAG_MAX_S]
    # The floor has one API, and stands beside both of Quorate's.
    repeated = {"quorate-etcd": (QUORATE, ["etcd"]), "floor": (FLOOR, ["etcd", "Redis"]), "quorate-redis": (QUORATE, ["Redis"])}
    once = {"valkey": ("Valkey", ["Redis"]), "etcd": ("etcd", ["etcd"])}
    # etcd may be overloaded by writes alone, so that case comes last.
    rounds = [(repeated | once, [10, 100])] + [(repeated, [100])] * (sizes.rounds - 1)
    for name, (system, apis), shares in [(*it, shares) for systems, shares in rounds for it in systems.items()]:
        with script.running(name, 1, args) as target:
            for writes in shares:
                figures = of_bench(script.paced(target, writes, args, *flags))
                for api in apis:
                    yield from samples(system, f"{api}, {writes}", figures)


def idle(sizes: Namespace) -> Iterator[Sample]:
    script = import_module("idle")
    yield QUORATE, "cores", script.idle_cost(sizes.binary, seconds=sizes.seconds)[script.CPU] / 100


def cargo_up(sizes: Namespace) -> Iterator[Sample]:
    script = import_module("five-nodes")
    for _ in range(sizes.rounds):
        for api, name in ("etcd", "quorate-etcd"), ("Redis", "quorate-redis"):
            for system, binary in (CARGO_UP, sizes.cargo_up), (DIST, sizes.binary):
                args = Namespace(binary=binary, dir=DIRECTORY, lease_reads=False, target_leader=False)
                with script.running(name, 1, args) as target:
                    # Both builds get their load from the same generator.
                    found = bench(sizes.binary, target.endpoints, "put", *target.flags, "--seconds", sizes.seconds)
                    yield from round_samples(system, api, found["figures"])


def etcd(sizes: Namespace) -> Iterator[Sample]:
    script = import_module("beside-etcd")

    def case(name: str, *words: object) -> Iterator[Sample]:
        for system, cluster in (QUORATE, ours), ("etcd", theirs):
            found = closed_loop(sizes, cluster.endpoints(), cluster.pids(), *words, "--keys", sizes.keys)
            yield from round_samples(system, name, found["figures"])

    args = Namespace(binary=sizes.binary, without_etcd=False)
    with script.clusters(args, DIRECTORY) as (ours, theirs):
        yield from case("one client", "put", "--clients", 1, "--target-leader")
        yield from case("put", "put", "--clients", sizes.clients)
        yield from case("read", "get", "--clients", sizes.clients)
    with script.clusters(args, DIRECTORY) as (ours, theirs):
        # The keys are there first, so that the shards share them evenly.
        for cluster in ours, theirs:
            bench(sizes.binary, cluster.endpoints(), "fill", "--keys", sizes.keys)
        ours.switch(4)
        yield from case("shards", "txn", "--clients", 1)


def failover(sizes: Namespace) -> Iterator[Sample]:
    script = import_module("beside-etcd")
    for _ in range(sizes.rounds):
        with script.clusters(Namespace(binary=sizes.binary, without_etcd=False), DIRECTORY) as clusters:
            for fault in signal.SIGSTOP, signal.SIGKILL:
                for system, cluster in zip((QUORATE, "etcd"), clusters):
                    yield system, fault.name, script.failover_ms(cluster, sizes.binary, fault)


def redis(sizes: Namespace) -> Iterator[Sample]:
    script = import_module("beside-valkey")
    os.environ["QUORATE_EVENT_LOOPS"] = "1"
    for shards, keys in (1, sizes.keys), (4, sizes.sharded_keys):
        serve_redis(shards)
        with script.servers(1, Namespace(binary=sizes.binary, valkey=valkey_program())) as (ours, theirs):
            servers = {QUORATE: ours, "Valkey": theirs}
            # These are the keys of `quorate bench`, whose own fill waits for each short pipeline.
            names = [b"_%07d" % key for key in range(keys)]
            few = keys // 10 if shards == 1 else 0
            if few:
                script.set_random_values(ours, names[:few])
                yield from redis_case(sizes, {"a tenth of the keys": ours}, "GET", 16, shards, few)
            script.set_random_values(ours, names[few:])
            script.set_random_values(theirs, names)
            # Without pipelines, the generator hides what further shards cost.
            for pipeline in (16, 1) if shards == 1 else (16,):
                for command in "GET", "SET":
                    yield from redis_case(sizes, servers, command, pipeline, shards, keys)


def redis_case(sizes: Namespace, servers: Mapping[str, Any], command: str, pipeline: int, shards: int, keys: int) -> Iterator[Sample]:
    """One round at each of these servers of beside-valkey.py."""
    script = import_module("beside-valkey")
    words = ["put" if command == "SET" else "get", "--api", "redis", "--keys", keys]
    words += ["--conns", script.CLIENTS, "--clients", pipeline * script.CLIENTS]
    for system, server in servers.items():
        await_rest([pid for each in servers.values() for pid in each.pids], REST_WITHIN_S)
        found = closed_loop(sizes, [f"127.0.0.1:{server.port}"], server.pids, *words)
        yield from round_samples(system, f"{shards}, {script.case_of(command, pipeline)}", found["figures"])


def bullmq(sizes: Namespace) -> Iterator[Sample]:
    script = import_module("beside-bullmq")
    serve_redis(1)
    with script.quorate(sizes.binary, "one", 1) as one, script.quorate(sizes.binary, "four", 4) as four:
        for system, server in ("one shard", one), ("four shards", four):
            costs: list[float] = []
            deadline = time.monotonic() + sizes.seconds
            while time.monotonic() < deadline:
                costs.append(script.job_us(server, f"queue-{len(costs)}", sizes.jobs, sizes.clients))
            yield system, "job_us", sum(costs) / len(costs)
    shutil.rmtree(script.DIRECTORY)


def memory(sizes: Namespace) -> Iterator[Sample]:
    script = import_module("beside-etcd")
    with script.clusters(Namespace(binary=sizes.binary, without_etcd=False), DIRECTORY) as clusters:
        for system, cluster in zip((QUORATE, "etcd"), clusters):
            yield system, "empty_mib", resident_bytes(cluster.pids()) / cluster.nodes / 2**20
            bench(sizes.binary, cluster.endpoints(), "fill", "--keys", sizes.etcd_keys)
            yield system, "filled_mib", resident_bytes(cluster.pids()) / cluster.nodes / 2**20
    serve_redis(1)
    grown = import_module("beside-valkey").bytes_per_value("HSET", sizes.first_keys, Namespace(**vars(sizes), valkey=valkey_program()))
    for system, value in zip((QUORATE, "Valkey"), grown):
        yield system, "hash_bytes", value


def consul(sizes: Namespace) -> Iterator[Sample]:
    script = import_module("beside-consul")
    # Each query has a connection.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    args = Namespace(**vars(sizes), instances_per_service=10, queries=sizes.instances, renewal=10, rate=20, quorate_agents=0)
    for system in script.QUORATE, script.CONSUL:
        for name, value, with_agents in script.run(system, args.instances, args):
            yield system, name, value
            if system == script.CONSUL and with_agents is not None:
                yield script.WITH_AGENTS, name, with_agents


def cache(sizes: Namespace) -> Iterator[Sample]:
    script = import_module("disk")
    if (written := script.written_by_cache(sizes)) is not None:
        yield QUORATE, "written", written
    shutil.rmtree(script.DIRECTORY)


def kafka(sizes: Namespace) -> Iterator[Sample]:
    script = import_module("beside-kafka")
    args = Namespace(**vars(sizes), cases=["throughput", "failover"], rounds=1, floods=[it for it in script.FLOODS if it.startswith("1 KiB")])
    for cluster, columns in [
        (script.Quorate(DIRECTORY, args.binary), [script.QUORATE]),
        (script.Kafka(DIRECTORY, "1g"), [script.FLUSHING, script.KAFKA]),
    ]:
        with cluster:
            for system, (case, name, value) in script.measure(cluster, columns, args):
                yield system, f"{case}: {name}", value


# The parts that write most come last, because a virtual disk may stall for a while afterwards.
PARTS = {
    "idle": Part(idle, [], {"seconds": 10}, {"seconds": 1}),
    "five-nodes": Part(
        five_nodes, ["etcd", "Valkey", FLOOR],
        {"rate": 10_000, "seconds": 10, "keys": 10_000, "rounds": 3}, {"rate": 100, "seconds": 0.3, "keys": 100, "rounds": 1},
    ),
    "etcd": Part(etcd, ["etcd"], {"seconds": 10, "clients": 1000, "keys": 10_000}, {"seconds": 0.3, "clients": 4, "keys": 100}),
    "failover": Part(failover, ["etcd"], {"rounds": 3}, {"rounds": 1}),
    "cargo-up": Part(cargo_up, [], {"seconds": 10, "rounds": 1}, {"seconds": 0.3}),
    "bullmq": Part(bullmq, ["BullMQ"], {"jobs": 2000, "clients": 50, "seconds": 10}, {"jobs": 50, "seconds": 0.3}),
    "consul": Part(consul, ["Consul"], {"instances": 1000, "agents": 20, "seconds": 10}, {"instances": 50, "agents": 1, "seconds": 1}),
    "memory": Part(
        memory, ["etcd", "Valkey"],
        {"etcd_keys": 250_000, "first_keys": 250_000, "keys": 500_000}, {"etcd_keys": 1000, "first_keys": 500, "keys": 1000},
    ),
    "cache": Part(cache, [], {"cache_mib": 128}, {"cache_mib": 2}),
    "redis": Part(
        redis, ["Valkey"],
        {"keys": 3_000_000, "sharded_keys": 100_000, "seconds": 10}, {"keys": 1000, "sharded_keys": 100, "seconds": 0.1},
    ),
    "kafka": Part(kafka, ["Kafka"], {"seconds": 10, "warm_up": 420}, {"seconds": 1, "warm_up": 1}),
}
