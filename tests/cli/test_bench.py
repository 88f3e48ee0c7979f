"""`quorate bench` counts what the servers did, and says so when they failed or fell behind."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest
from clusters import Cluster
from local_cluster import ROOT

# With --rate 20, it begins ten operations.
SHORT = ("--seconds", "0.5", "--warmup", "0.001", "--keys", "5", "--clients", "4", "--timeout", "100")


def run(binary: str, port: int, *words: str) -> subprocess.CompletedProcess[str]:
    command = [binary, "bench", *words, "--json", f"--endpoints=127.0.0.1:{port}"]
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)


def figures(binary: str, port: int, *words: str) -> dict:
    done = run(binary, port, *words, *SHORT)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)["figures"]


def test_both_apis_are_loaded_and_failures_are_counted(cluster: Cluster) -> None:
    [node] = cluster.start()
    etcd, redis = (cluster.binary, node.port), (cluster.binary, node.redis_port)
    # These values need several frames and the server's flow control.
    for found in (
        figures(*etcd, "mixed", "--rate", "20", "--value-size", "200000"),
        figures(*etcd, "txn"),
        figures(*redis, "mixed", "--api", "redis", "--rate", "20", "--value-size", "200000"),
        figures(*redis, "put", "--api", "redis", "--conns", "1", "--wait-aof", "0"),
    ):
        assert (found["errors_by_kind"], found["read_misses"], found["overloaded_after_s"]) == ({}, 0, None)
    assert figures(*redis, "put", "--api", "redis", "--rate", "20", "--wait-aof", "1")["errors_by_kind"] == {
        "WAITAOF: too few copies": 10
    }
    assert figures(*etcd, "put", "--rate", "20", "--value-size", "1600000")["errors_by_kind"] == {
        "InvalidArgument: etcdserver: request is too large": 10
    }
    assert figures(*etcd, "mixed", "--api", "redis", "--rate", "20")["errors"] == 0
    # Each failure closes the connection, and the next request opens another.
    assert figures(cluster.binary, node.port + 1, "put", "--api", "redis", "--rate", "20")["errors"] == 10


def test_an_overloaded_run_is_cut_short(cluster: Cluster) -> None:
    [node] = cluster.start()
    done = run(cluster.binary, node.port, "put", "--rate", "10000000", "--max-lag", "0.1", "--seconds", "600", "--warmup", "0.001")
    found = json.loads(done.stdout)["figures"]
    assert found["overloaded_after_s"] < 600
    assert found["errors_by_kind"]["never sent: all clients were busy for too long"] > 1_000_000


def test_flags_that_do_not_go_together_are_refused(cluster: Cluster) -> None:
    [node] = cluster.start()
    for words in "txn --api redis", "put --wait-aof 1", "get --api redis --serializable", "put --max-lag 1":
        assert run(cluster.binary, node.port, *words.split()).returncode == 2


@pytest.mark.full
def test_the_benchmark_of_five_nodes_has_a_row_for_each_system(binary: str, tmp_path) -> None:
    command = [sys.executable, ROOT / "benches" / "five-nodes.py", binary, "--dir", tmp_path, "--writes", "50", "--keys", "100"]
    command += ["--systems", "quorate-etcd", "quorate-redis", "valkey", "floor", "--rate", "100", "--seconds", "1", "--steps", "1"]
    rows = [line for line in subprocess.check_output(command, text=True).splitlines() if line.startswith("|")]
    assert len(rows) == 2 + 4
    assert len({row.count("|") for row in rows}) == 1


@pytest.mark.full
def test_the_benchmark_of_many_keys_measures_before_and_after_a_restart(binary: str, tmp_path) -> None:
    command = [sys.executable, ROOT / "benches" / "many-keys.py", binary, "--dir", tmp_path, "--keys", "1000"]
    # Its verdict means nothing with so few keys.
    done = subprocess.run([*command, "--requests", "100000", "--rounds", "1"], capture_output=True, text=True, check=False)
    assert [line.split(" | ")[0] for line in done.stdout.splitlines()[-2:]] == ["| after the fill", "| after a restart"], done.stderr


@pytest.mark.full
def test_the_comparison_of_builds_has_counts_for_each_build(binary: str, tmp_path) -> None:
    command = [sys.executable, ROOT / "benches" / "builds.py", binary, binary, "--dir", tmp_path]
    command += ["--cases", "cache", "--rounds", "1", "--seconds", "0.1"]
    _, _, row = [line for line in subprocess.check_output(command, text=True).splitlines() if line.startswith("|")]
    _, turns, messages, *_ = (cell.strip().split(" → ") for cell in row.strip("|").split("|"))
    assert [float(figure.replace(",", "")) > 0 for figure in turns] == [True, True]
    # A lone node has nobody to send to.
    assert messages == ["0", "0"]
