"""Clusters with an archive whose disks go back to copies."""

import json
import shutil

from restoring import at, b64, etcd, etcd_keys, redis, run

REDIS = ["--redis", "--redis-shards", "1"]


def status(cluster, node):
    return json.loads(run(cluster, "backup", "status", "--json", *at(node)).stdout)


def await_check(cluster, node):
    cluster.until("the check passes", lambda: node.command("backup", "status", "--check"))


def await_stop(cluster, node):
    cluster.until("archiving stops", lambda: status(cluster, node)["has_diverged"])


def write(cluster, word):
    node = cluster.nodes[0]
    etcd(cluster, node, "kv/put", key=b64(word), value=b64(word))
    redis(cluster, node).ask("SET", word, word)


def written(cluster):
    node = cluster.nodes[0]
    keys = sorted(etcd_keys(cluster, node))
    assert sorted(it.decode() for it in redis(cluster, node).ask("KEYS", "*")) == keys
    return keys


def start(cluster, nodes):
    for node in nodes:
        node.start()
    for node in nodes:
        cluster.await_ready(node)


def snapshot_volumes(cluster):
    """Returns a folder with a copy of each node's data."""
    copies = cluster.directory / "copies"
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        shutil.copytree(node.flags["--data-dir"], copies / node.name)
    start(cluster, cluster.nodes)
    return copies


def roll_back(cluster, copies):
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        shutil.rmtree(node.flags["--data-dir"])
        shutil.copytree(copies / node.name, node.flags["--data-dir"])
    start(cluster, cluster.nodes)
