"""Clusters with an archive whose disks go back to copies."""

import json
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from clusters import Cluster
from nodes import Node
from restoring import at, b64, etcd, etcd_keys, redis, run

REDIS = ["--redis", "--redis-shards", "1"]


def status(cluster: Cluster, node: Node) -> Any:
    return json.loads(run(cluster, "backup", "status", "--json", *at(node)).stdout)


def await_check(cluster: Cluster, node: Node) -> None:
    cluster.until("the check passes", lambda: bool(node.command("backup", "status", "--check")))


def await_stop(cluster: Cluster, node: Node) -> None:
    cluster.until("archiving stops", lambda: status(cluster, node)["has_diverged"])


def write(cluster: Cluster, word: str) -> None:
    node = cluster.nodes[0]
    etcd(cluster, node, "kv/put", key=b64(word), value=b64(word))
    redis(cluster, node).ask("SET", word, word)


def written(cluster: Cluster) -> list[str]:
    node = cluster.nodes[0]
    keys = sorted(etcd_keys(cluster, node))
    in_redis = redis(cluster, node).ask("KEYS", "*")
    assert isinstance(in_redis, list) and len(in_redis) == len(keys) and all(key.encode() in in_redis for key in keys), in_redis
    return keys


def start(cluster: Cluster, nodes: Sequence[Node]) -> None:
    for node in nodes:
        node.start()
    for node in nodes:
        cluster.await_ready(node)


def snapshot_volumes(cluster: Cluster) -> Path:
    """Returns a folder with a copy of each node's data."""
    copies = cluster.directory / "copies"
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        shutil.copytree(node.flags["--data-dir"], copies / node.name)
    start(cluster, cluster.nodes)
    return copies


def roll_back(cluster: Cluster, copies: Path) -> None:
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        shutil.rmtree(node.flags["--data-dir"])
        shutil.copytree(copies / node.name, node.flags["--data-dir"])
    start(cluster, cluster.nodes)
