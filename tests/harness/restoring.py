"""What the tests of backups and recovery share: commands, restored clusters, and bank transfers on both APIs."""

from __future__ import annotations

import json
import random
import subprocess
import threading
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from clusters import Cluster, http, node_ports
from nodes import WITHIN_S, Node, PatientConnection, ask
from wire import Connection

ACCOUNTS = [f"account:{number}" for number in range(24)]
# The two keys of a pair are in different shards of etcd's keyspace.
PAIRS = [(f"!{number}", f"~{number}") for number in range(4)]
BALANCE = 1000
TOKEN_MARGIN = 10**12


def run(cluster: Cluster, *words: object, code: int = 0) -> subprocess.CompletedProcess[str]:
    """Runs a command of the binary, which must exit with `code`."""
    command = [cluster.binary, *map(str, words)]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stderr
    return done


def at(node: Node) -> list[str]:
    return [f"--endpoints=127.0.0.1:{node.port}", f"--timeout={WITHIN_S}"]


def ranges(node: Node) -> list[dict[str, Any]]:
    """The shards of etcd's keyspace; none if the node does not answer."""
    return json.loads(node.command("shards", "list", "--json", "--keyspace", "etcd") or "[]")


def await_ranges(cluster: Cluster, node: Node, count: int, replicas: int) -> None:
    """Waits until etcd's keyspace has so many shards, each at rest with so many replicas."""

    def are_at_rest() -> bool:
        found = [(len(it["members"]), it["is_beginning"] or it["is_moving"]) for it in ranges(node)]
        return found == [(replicas, False)] * count

    cluster.until(f"etcd's keys are in {count} shards with {replicas} replicas", are_at_rest)


def restore(
    cluster: Cluster,
    backup: Path,
    count: int,
    arguments: Sequence[str] = ("--redis",),
    flags: Sequence[str] = (),
    inspect: Callable[[dict[str, Any]], None] = lambda _: None,
) -> list[Node]:
    """Kills all nodes, and starts so many from a backup. `inspect` gets the output of each restore before any node starts."""
    for node in cluster.nodes:
        node.kill()
    directory = cluster.directory / f"from-{backup.name}"
    ports = node_ports(count)
    urls = {f"n{index + 1}": f"http://127.0.0.1:{port + 1}" for index, port in enumerate(ports)}
    members = ",".join(f"{name}={url}" for name, url in urls.items())
    for name, url in urls.items():
        identity = [f"--name={name}", f"--initial-cluster={members}", f"--initial-advertise-peer-urls={url}"]
        done = run(cluster, "snapshot", "restore", backup, f"--data-dir={directory / name}", "--json", *identity, *flags)
        inspect(json.loads(done.stdout))
    cluster.nodes = []
    for node in cluster.launch(ports, arguments, directory=directory):
        cluster.await_ready(node)
    return cluster.nodes


def start_at_level_0(cluster: Cluster, count: int, flags: Sequence[str] = ()) -> list[Node]:
    """Starts an empty cluster whose members hold feature level 0. Only a new cluster ignores the hold, so this one is restored."""
    backup = cluster.directory / "empty"
    run(cluster, "snapshot", "save", backup, *at(cluster.start(1, [])[0]))
    return restore(cluster, backup, count, ["--hold-feature-level", *flags])


def end_hold(cluster: Cluster, nodes: Sequence[Node]) -> None:
    """Restarts these nodes of `start_at_level_0` without the hold."""
    for node in nodes:
        assert node.stop() == 0
        node.arguments = []
        node.start()
        cluster.await_ready(node)


def redis(cluster: Cluster, node: Node) -> PatientConnection:
    return cluster.cleanup.enter_context(closing(PatientConnection(node.redis_port)))


def b64(text: object) -> str:
    return b64encode(str(text).encode()).decode()


def try_etcd(node: Node, path: str, **request: object) -> dict[str, Any] | None:
    status, body = http(node, f"/v3/{path}", json.dumps(request).encode())
    return json.loads(body) if status == 200 else None


def etcd(cluster: Cluster, node: Node, path: str, **request: object) -> dict[str, Any]:
    """The answer to a request, which is repeated until it succeeds."""
    answers: list[dict[str, Any]] = []

    def is_answered() -> bool:
        answer = try_etcd(node, path, **request)
        answers.extend([] if answer is None else [answer])
        return bool(answers)

    cluster.until(f"{path} is answered", is_answered)
    return answers[0]


def etcd_keys(cluster: Cluster, node: Node) -> dict[str, str]:
    found = etcd(cluster, node, "kv/range", key="AA==", range_end="AA==").get("kvs", [])
    return {b64decode(kv["key"]).decode(): b64decode(kv.get("value", "")).decode() for kv in found}


def puts(pair: tuple[str, str], amount: int) -> list[object]:
    values = (amount, BALANCE - amount)
    return [{"request_put": {"key": b64(key), "value": b64(value)}} for key, value in zip(pair, values)]


def open_accounts(cluster: Cluster, node: Node) -> None:
    redis(cluster, node).ask_all([("SET", account, BALANCE) for account in ACCOUNTS])
    for pair in PAIRS:
        etcd(cluster, node, "kv/txn", success=puts(pair, 0))


def check_etcd_sums(cluster: Cluster, node: Node) -> None:
    keys = etcd_keys(cluster, node)
    assert [int(keys[first]) + int(keys[second]) for first, second in PAIRS] == [BALANCE] * len(PAIRS)


def balances(cluster: Cluster, node: Node) -> list[int]:
    cluster.until("no account is locked", lambda: isinstance(ask(node, "MGET", *ACCOUNTS), list))
    values = redis(cluster, node).ask_all([("GET", account) for account in ACCOUNTS])
    return [int(value) for value in values if isinstance(value, bytes)]


@contextmanager
def transfers(cluster: Cluster, nodes: Sequence[Node]) -> Iterator[None]:
    """Moves money on both APIs through each of these nodes. Some transfers have succeeded when the block begins."""
    stop, done = threading.Event(), {"redis": 0, "etcd": 0}

    def on_redis(node: Node) -> None:
        while not stop.wait(0.01):
            source, target = random.sample(ACCOUNTS, 2)
            amount = random.randrange(1, 100)
            commands = [("MULTI",), ("DECRBY", source, amount), ("INCRBY", target, amount), ("EXEC",)]
            with suppress(OSError), closing(Connection(node.redis_port)) as connection:
                done["redis"] += isinstance(connection.pipeline(commands)[-1], list)

    def on_etcd(node: Node) -> None:
        while not stop.wait(0.02):
            answer = try_etcd(node, "kv/txn", success=puts(random.choice(PAIRS), random.randrange(BALANCE)))
            done["etcd"] += answer is not None

    threads = [threading.Thread(target=work, args=[node]) for node in nodes for work in (on_redis, on_redis, on_etcd)]
    for thread in threads:
        thread.start()
    try:
        cluster.until("transfers succeed", lambda: min(done.values()) >= 20)
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()
