"""A node names its version wherever an operator looks. Clients of etcd and Redis read the versions of those."""

import json
import re
import subprocess
import tomllib
from pathlib import Path

import pytest
from clusters import http

ROOT = Path(__file__).resolve().parents[2]
NUMBER = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
ETCD = "3.7.4"


def output(*command):
    return subprocess.check_output(command, text=True)


def version_of(binary):
    """What `--version` prints, in the form of `status --json`."""
    text = output(binary, "--version")
    found = re.fullmatch(r"quorate (\S+) \(commit (\S+), feature level (\d+), (with|without) the lab\)\n", text)
    assert found, text
    return {"number": found[1], "commit": found[2], "feature_level_known": int(found[3]), "has_lab": found[4] == "with"}


def status(cluster, program, *flags):
    return output(program, "status", *flags, "--endpoints", ",".join(f"127.0.0.1:{it.port}" for it in cluster.nodes))


def cell(version):
    lab = ", lab" if version["has_lab"] else ""
    return f"{version['number']} ({version['commit']}, level {version['feature_level_known']}{lab})"


def test_the_binary_has_the_version_of_the_changelog(binary):
    assert version_of(binary)["number"] == NUMBER
    assert f"\n## {NUMBER}\n" in (ROOT / "CHANGELOG.md").read_text()
    assert output(binary, "serve", "--version") == output(binary, "--version")


def test_the_log_the_metrics_and_the_console_name_the_version(cluster):
    [node] = cluster.start(1, [], lambda _: {"QUORATE_MISSPELT": "1", "QUORATE_COMMIT": "only-for-builds"})
    version = version_of(cluster.binary)
    first, rest = node.log.read_text().split("\n", 1)
    assert first.endswith(output(cluster.binary, "--version").strip())
    assert "QUORATE_MISSPELT" in rest and "QUORATE_COMMIT" not in rest
    labels = f'version="{NUMBER}",commit="{version["commit"]}",lab="{json.dumps(version["has_lab"])}"'
    assert node.metric(f"quorate_build_info{{{labels}}}") == 1
    assert node.metric("quorate_feature_level_known") == version["feature_level_known"]
    assert json.loads(http(node, "/console/api/report", b"{}", {"Content-Type": "application/json"})[1])["version"] == version
    assert json.loads(http(node, "/v3/shards/version", b"{}")[1])["commit"] == version["commit"]


def test_status_has_the_version_of_each_running_member_also_without_a_majority(cluster):
    _, *others = cluster.start(3, [])
    version = version_of(cluster.binary)
    assert status(cluster, cluster.binary).count(cell(version)) == 3
    for node in others:
        node.kill()
    assert status(cluster, cluster.binary).count(cell(version)) == 1
    rows = json.loads(status(cluster, cluster.binary, "--json"))
    assert [row.get("quorate_version") for row in rows] == [version, None, None]


def test_programs_for_etcd_and_redis_read_the_versions_of_those(cluster, tmp_path):
    [node] = cluster.start(1, [])
    assert json.loads(node.command("status", "--json"))[0]["version"] == ETCD
    assert json.loads(http(node, "/v3/maintenance/status", b"{}")[1])["version"] == ETCD
    assert node.metric(f'etcd_server_version{{server_version="{ETCD}"}}') == 1
    for name in ("etcd", "redis-server"):
        (tmp_path / name).symlink_to(cluster.binary)
    assert output(tmp_path / "etcd", "--version") == f"etcd Version: {ETCD}\nQuorate Version: {NUMBER}\n"
    redis = output(tmp_path / "redis-server", "--version")
    assert re.fullmatch(rf"Redis server v=[\d.]+ quorate={re.escape(NUMBER)} bits=\d+\n", redis)


@pytest.mark.parametrize("is_numbered", [True, pytest.param(False, marks=pytest.mark.full)])
def test_status_tells_the_members_apart_during_an_upgrade(cluster, last_release, release_below, is_numbered):
    older = last_release if is_numbered else release_below(15)
    newer, cluster.binary = cluster.binary, older
    node, *_ = cluster.start(3, [])
    assert node.stop() == 0
    node.program = newer
    node.start()
    cluster.await_ready(node)
    earlier = cell(version_of(older)) if is_numbered else f"before 0.4.0, or etcd {ETCD}"
    cells = [row.rsplit("  ", 1)[1] for row in status(cluster, newer).splitlines()[1:4]]
    assert cells == [cell(version_of(newer)), earlier, earlier]
    assert [row["version"] for row in json.loads(status(cluster, older, "--json"))] == [ETCD] * 3
