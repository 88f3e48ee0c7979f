"""Commands overwrite only what the user named, and neither recommend deleting other keys nor overstate a backup."""

from __future__ import annotations

import json
import subprocess

import pytest
from clusters import Cluster


def run(cluster: Cluster, *words: str) -> subprocess.CompletedProcess[str]:
    endpoints = [f"--endpoints=127.0.0.1:{node.port}" for node in cluster.nodes]
    command = [cluster.binary, *words, *endpoints]
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)


def test_put_stores_an_empty_value_only_on_request(cluster: Cluster) -> None:
    cluster.start(arguments=())
    for value, code, stored in ([], 2, "kept"), ([""], 0, ""), (["-"], 0, ""):
        assert run(cluster, "put", "a", "kept").returncode == 0
        assert run(cluster, "put", "a", *value).returncode == code
        assert run(cluster, "get", "a").stdout == f"a\n{stored}\n"


def test_bench_recommends_no_deletion(cluster: Cluster) -> None:
    text = " ".join(run(cluster, "bench", "--help").stdout.split())
    assert "_0000042" in text
    assert "quorate del" not in text


def test_check_recommends_another_prefix(cluster: Cluster) -> None:
    cluster.start(arguments=())
    assert run(cluster, "put", "users/ann", "kept").returncode == 0
    assert "Name an unused one" in run(cluster, "check", "perf", "--prefix", "users/").stderr


@pytest.mark.parametrize("has_redis", [False, True])
def test_snapshot_save_says_which_keyspaces_it_has(cluster: Cluster, has_redis: bool) -> None:
    cluster.start(arguments=["--redis"] if has_redis else [])
    saved = run(cluster, "snapshot", "save", str(cluster.directory / "backup"), "--json")
    assert saved.returncode == 0
    assert [keyspace["name"] for keyspace in json.loads(saved.stdout)["keyspaces"]] == ["redis"] * has_redis


def test_a_new_member_of_a_redis_cluster_is_told_to_serve_redis(cluster):
    [node] = cluster.start()
    said = node.command("member", "add", "n2", "--peer-urls", f"http://127.0.0.1:{node.port + 5}")
    assert "also give --redis" in said
