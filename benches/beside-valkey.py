#!/usr/bin/env python3
"""Measures Quorate's Redis API beside Valkey with `appendfsync always`, on this machine: benches/beside-valkey.py [BINARY]

redis-benchmark sends SET and GET for random keys, from 50 clients, without a pipeline and in pipelines of 16. All keys are
written first, so every GET finds a value. redis-benchmark writes the same 256 bytes each time, so Quorate's files compress well.

--commands names other commands to measure, or `all`. --memory measures instead what a further small hash or sorted set takes.

Quorate runs as one node and as five; all clients talk to the first node. Valkey is one server in both cases, because it does not
wait for its replicas. Each case runs in rounds that alternate between the two databases, and the table has the medians.

What to read: the ratios, and above all the servers' CPU time per operation, which a busy machine disturbs least. Where the
generator takes a whole core, it is the limit. Figures of different runs do not compare. The table is also written to
target/beside-valkey.md.

Needs Linux, redis-benchmark, redis-cli and valkey-server or micromamba, which installs it.
"""

import argparse
import csv
import itertools
import os
import random
import resource
import shutil
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

sys.dont_write_bytecode = True
sys.path.extend(str(Path(__file__).resolve().parents[1] / folder) for folder in ("tools", "tests/harness"))
from compared_clusters import QuorateCluster
from local_cluster import TARGET, ClusterError, stop_when_terminated
from measuring import (
    REDIS_PORT_OFFSET,
    Valkey,
    await_rest,
    cell,
    cpu_s,
    keep_shards_whole,
    machine,
    number,
    resident_bytes,
    valkey_program,
    version,
    wait_until_it_writes,
)

# The words of each command, in which redis-benchmark replaces __rand_int__. None stands for its own test of that name. A command
# that reads or removes comes after the one that writes.
COMMANDS: dict[str, str | None] = {
    "SET": None,
    "GET": None,
    "INCR": "INCR counter:__rand_int__",
    "HSET": "HSET hash field:__rand_int__ value",
    "HGET": "HGET hash field:__rand_int__",
    "LPUSH": "LPUSH list value",
    "RPOP": "RPOP list",
    "SADD": "SADD set member:__rand_int__",
    "ZADD": "ZADD sorted __rand_int__ member:__rand_int__",
    "ZRANK": "ZRANK sorted member:__rand_int__",
    "XADD": "XADD stream * field value",
    "SETBIT": "SETBIT bits:__rand_int__ 100 1",
    "PFADD": "PFADD visitors __rand_int__",
    "PUBLISH": "PUBLISH channel value",
    "EVAL": "EVAL return(redis.call('INCR',KEYS[1])) 1 counter:__rand_int__",
}
# How many commands a client sends before it reads the replies.
PIPELINES = [1, 16]
# How many elements a small value has.
SMALL = 10
CLIENTS = 50
VALUE_BYTES = 256
# A round with pipelines has so many times the requests, so that it is not over in a moment.
PIPELINED_TIMES = 4
# A quiet replica flushes its write buffer after five seconds.
FLUSHED_AFTER_S = 6

HEADER = """\
| | operations/s | of Valkey's | p50, ms | p99, ms | servers' CPU, µs | generator's CPU, µs |
|---|---|---|---|---|---|---|"""


class Server(NamedTuple):
    """Where the generator connects, and the processes that do the work."""

    port: int
    pids: list[int]


class Round(NamedTuple):
    """What one run of the generator measured. CPU time is per operation."""

    ops_per_s: float
    p50_ms: float
    p99_ms: float
    server_cpu_us: float
    generator_cpu_us: float


def send_all(server: Server, commands: Iterable[bytes]) -> None:
    """Sends encoded commands in one pipeline."""
    wait_until_it_writes(server.port)
    command = ["redis-cli", "-p", str(server.port), "--pipe"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as pipe:
        assert pipe.stdin is not None
        pipe.stdin.writelines(commands)
    if pipe.returncode != 0:
        raise ClusterError(f"port {server.port} did not take all keys")


def set_random_values(server: Server, keys: Iterable[bytes]) -> None:
    command = b"*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n"
    send_all(server, (command % (len(key), key, VALUE_BYTES, random.randbytes(VALUE_BYTES)) for key in keys))


def fill(server: Server, keys: int) -> None:
    """Writes every key that redis-benchmark may choose."""
    set_random_values(server, (b"key:%012d" % key for key in range(keys)))


def generator_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def requests_of(pipeline: int, args: argparse.Namespace) -> int:
    return int(args.requests) * (PIPELINED_TIMES if pipeline > 1 else 1)


def case_of(name: str, pipeline: int) -> str:
    return f"{name}, {'no pipeline' if pipeline == 1 else f'pipelines of {pipeline}'}"


def measure(server: Server, name: str, pipeline: int, args: argparse.Namespace) -> Round:
    """One run of redis-benchmark. It fails at the first error that the server answers."""
    requests = requests_of(pipeline, args)
    flags = {"-p": server.port, "-P": pipeline, "-n": requests, "-r": args.keys, "-c": CLIENTS, "-d": VALUE_BYTES}
    command = ["redis-benchmark", "--csv", *(str(word) for flag in flags.items() for word in flag)]
    command += (COMMANDS[name] or f"-t {name}").split()
    server_before, generator_before = cpu_s(server.pids), generator_cpu_s()
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    server_s, generator_s = cpu_s(server.pids) - server_before, generator_cpu_s() - generator_before
    if done.returncode != 0:
        raise ClusterError(f"`{' '.join(command)}` ended with status {done.returncode}: {done.stderr.strip()}")
    found = next(csv.DictReader(done.stdout.splitlines()))
    rate, p50_ms, p99_ms = (float(found[column]) for column in ("rps", "p50_latency_ms", "p99_latency_ms"))
    return Round(rate, p50_ms, p99_ms, 1e6 * server_s / requests, 1e6 * generator_s / requests)


def row(name: str, rounds: list[Round], ratio: str) -> str:
    rate, *others = (cell(list(figures)) for figures in zip(*rounds))
    return f"| {' | '.join([name, rate, ratio, *others])} |"


@contextmanager
def servers(nodes: int, args: argparse.Namespace) -> Iterator[tuple[Server, Server]]:
    """Runs a new cluster of Quorate, and a new Valkey."""
    # Under target/, so that both write to the disk that the build is on.
    directory = TARGET / "beside-valkey"
    with QuorateCluster(args.binary, directory / "quorate", nodes) as cluster, Valkey(args.valkey, directory / "valkey") as valkey:
        keep_shards_whole(cluster)
        yield Server(cluster.base_port + REDIS_PORT_OFFSET, cluster.pids()), Server(valkey.base_port, valkey.pids())


def cases(nodes: int, args: argparse.Namespace) -> Iterator[tuple[str, list[tuple[Round, Round]]]]:
    """Yields each case with its pairs of rounds: Quorate's and Valkey's."""
    with servers(nodes, args) as (ours, theirs):
        fill(ours, args.keys)
        fill(theirs, args.keys)
        for pipeline, name in itertools.product(PIPELINES, args.commands):
            pairs = [(measure(ours, name, pipeline, args), measure(theirs, name, pipeline, args)) for _ in range(args.rounds)]
            yield case_of(name, pipeline), pairs


def beside(nodes: int, loops: int, args: argparse.Namespace) -> Iterator[str]:
    """Yields the rows of all cases for a cluster of so many nodes, each with so many event loops."""
    os.environ["QUORATE_EVENT_LOOPS"] = str(loops)
    label = f"Quorate, {nodes} node{'s' * (nodes > 1)}{f', {loops} event loops' * (loops > 1)}"
    for case, pairs in cases(nodes, args):
        ratio = cell([our.ops_per_s / their.ops_per_s for our, their in pairs])
        yield row(f"{case}: {label}", [our for our, _ in pairs], ratio)
        yield row("… Valkey", [their for _, their in pairs], "")


def small_values(name: str, keys: range) -> Iterator[bytes]:
    """The commands that write small hashes or sorted sets: names of 7 bytes, with numbers."""
    chance = random.Random(keys.start)
    pairs = " ".join(f"name:{place:02} %d" if name == "HSET" else f"%d name:{place:02}" for place in range(SMALL))
    command = f"{name} key:%012d {pairs}\r\n".encode()
    return (command % (key, *chance.choices(range(10**8), k=SMALL)) for key in keys)


def bytes_per_value(name: str, first_keys: int, args: argparse.Namespace) -> list[float]:
    """How much the memory of Quorate, and of Valkey, grows for each further small value that the command `name` writes.

    The first keys make the buffers as large as they get. Each reading waits until the write buffers are flushed.
    """
    with servers(1, args) as both:

        def resident_after(keys: range) -> list[int]:
            for server in both:
                send_all(server, small_values(name, keys))
            time.sleep(FLUSHED_AFTER_S)
            await_rest([pid for server in both for pid in server.pids], FLUSHED_AFTER_S)
            return [resident_bytes(server.pids) for server in both]

        before, after = resident_after(range(first_keys)), resident_after(range(first_keys, first_keys + args.keys))
    return [(late - early) / args.keys for early, late in zip(before, after)]


def memory(args: argparse.Namespace) -> Iterator[str]:
    """Yields a table of how much the memory of one node grows for each small value."""
    yield f"| bytes for each of {args.keys:,} further values | Quorate | Valkey |\n|---|--:|--:|"
    for name, what in [("HSET", f"hash of {SMALL} fields"), ("ZADD", f"sorted set of {SMALL} members")]:
        yield f"| {what} | {' | '.join(map(number, bytes_per_value(name, args.keys // 2, args)))} |"


def setting(args: argparse.Namespace) -> str:
    """What was measured, and on what."""
    return (f"Quorate {version(args.binary)} beside Valkey {version(args.valkey)}, {machine()}. "
            f"{args.keys:,} keys in {args.shards} shard{'s' * (args.shards > 1)}. "
            f"Medians of {args.rounds} rounds (lowest–highest) of {args.requests:,} "
            f"requests, with pipelines {PIPELINED_TIMES * args.requests:,}. CPU is per operation; that of the servers is of "
            f"all of them together.\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", nargs="?", default=str(TARGET / "release" / "quorate"),
                        help="a release build [default: target/release/quorate]")
    parser.add_argument("--valkey", help="Valkey's server [default: valkey-server on PATH, or else that of conda-forge]")
    parser.add_argument("--nodes", type=int, nargs="+", default=[1, 5], help="the sizes of Quorate's clusters [default: 1 5]")
    parser.add_argument("--event-loops", type=int, nargs="+", default=[1], help="those of each node [default: 1]")
    parser.add_argument("--shards", type=int, default=1, help="[default: 1, as `quorate serve` has; `quorate up` has 4]")
    parser.add_argument("--keys", type=int, default=1_000_000, help="how many keys there are [default: 1000000]")
    parser.add_argument("--requests", type=int, default=300_000, help="those of a round without pipelines [default: 300000]")
    parser.add_argument("--rounds", type=int, default=3, help="how often each case is measured [default: 3]")
    parser.add_argument("--commands", nargs="+", default=["SET", "GET"], choices=[*COMMANDS, "all"], help="[default: SET GET]")
    parser.add_argument("--memory", action="store_true", help="measures the memory of small values instead")
    args = parser.parse_args()
    args.commands = [name for name in COMMANDS if name in args.commands or "all" in args.commands]
    if min(args.keys, args.requests, args.rounds, args.shards, *args.nodes, *args.event_loops) < 1:
        parser.error("--nodes, --event-loops, --shards, --keys, --requests and --rounds must be at least 1")
    args.valkey = args.valkey or valkey_program()
    for program, advice in [
        (args.binary, "`cargo build --release` makes it"),
        (args.valkey, "install Valkey, or name its server with --valkey"),
        ("redis-benchmark", "install Redis's tools"),
        ("redis-cli", "install Redis's tools"),
    ]:
        if shutil.which(program) is None:
            parser.error(f"{program} cannot be run; {advice}")
    stop_when_terminated()
    os.environ.update(QUORATE_REDIS="true", QUORATE_REDIS_PORT_OFFSET=str(REDIS_PORT_OFFSET), QUORATE_REDIS_SHARDS=str(args.shards))
    TARGET.mkdir(exist_ok=True)
    with open(TARGET / "beside-valkey.md", "w", encoding="utf-8") as report:
        def say(text: str) -> None:
            print(text, flush=True)
            print(text, file=report, flush=True)

        speeds = (beside(nodes, loops, args) for nodes, loops in itertools.product(args.nodes, args.event_loops))
        for line in memory(args) if args.memory else itertools.chain([setting(args), HEADER], *speeds):
            say(line)
    print(f"\nwritten to {report.name}")


if __name__ == "__main__":
    try:
        main()
    except ClusterError as error:
        sys.exit(f"beside-valkey.py: {error}")
