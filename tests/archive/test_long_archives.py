"""Archives over time: their cost, thinning, kept points, damage and wrong clocks."""

import json
import subprocess
import sys
import time

import pytest
from counting_store import PAGE_KEYS, counting_store
from local_cluster import ROOT
from restore_points import archive_to_folder, next_point, restore_point
from restoring import at, b64, etcd, run
from wrong_clocks import Clocks

YEAR_S = 365 * 86_400


def backup(cluster, *words):
    return json.loads(run(cluster, "backup", *words, "--json", *at(cluster.nodes[0])).stdout)


def put(cluster, value):
    etcd(cluster, cluster.nodes[0], "kv/put", key=b64("key"), value=b64(value))


def restored_value(cluster, archive, *flags):
    restore_point(cluster, archive, 1, [], *flags)
    return etcd(cluster, cluster.nodes[0], "kv/range", key=b64("key"))["kvs"][0]["value"]


def newest_ahead_s(cluster):
    return backup(cluster, "status")["newest_end_ms"] / 1000 - time.time()


def manifest(archive, number):
    return archive / "points" / f"{number:020}"


def test_a_kept_point_outlasts_thinning_and_retention_and_is_compressed(cluster, tmp_path):
    (node,) = cluster.start(1, [])
    cluster.await_level()
    public, key = run(cluster, "backup", "keygen", tmp_path / "key").stdout.strip(), f"--identity={tmp_path / 'key'}"
    archive = archive_to_folder(cluster, "--recipient", public, interval="100ms")
    next_point(cluster, archive, key)
    value = json.dumps([{"order": number, "state": "shipped", "currency": "EUR"} for number in range(4000)])
    put(cluster, value)
    point = next_point(cluster, archive, key)
    assert sum(it.stat().st_size for it in (archive / "data").iterdir() if "#" not in it.name) < len(value) / 2
    assert backup(cluster, "keep", f"--point={point['point']}")["kept"]["end_ms"] == point["end_ms"]
    put(cluster, "later")

    for flags, cause in (["--thin-to=1h"], "--thin-after"), (["--thin-after=7d"], "within the retention"), (["--thin-after=1d", "--thin-to=1ms"], "apart"):
        assert cause in run(cluster, "backup", "set", *flags, *at(node), code=1).stderr
    assert backup(cluster, "set", "--thin-after=500ms", "--thin-to=1s")["thin_to_ms"] == 1000
    cluster.until("points are thinned out", lambda: backup(cluster, "prune") and len(list(archive.glob("thinned/*"))) >= 2)
    assert backup(cluster, "set", "--no-thinning")["thin_after_ms"] == 0
    next_point(cluster, archive, key)
    node.kill()
    listing = backup(cluster, "list", archive, "--limit=0")
    assert (listing["kept"], listing["broken"], listing["periods"][0]["is_thinned"]) == ([point["point"]], [], True)
    first, second, *_ = listing["points"]
    assert backup(cluster, "verify", archive, key, f"--at={second['end_ms'] - 1}")["points"] == 1
    assert backup(cluster, "verify", archive, key)["points"] == len(listing["points"])

    backup(cluster, "prune", archive, "--retention=1ms", "--yes")
    assert not list(archive.glob("thinned/*")) and not manifest(archive, point["point"]).exists()
    assert "thinned out" in run(cluster, "backup", "keep", archive, f"--point={first['point']}", code=1).stderr
    assert restored_value(cluster, archive, key, f"--at={point['end_ms']}") == b64(value)
    backup(cluster, "keep", archive, f"--release={point['point']}")
    assert "not kept" in run(cluster, "backup", "keep", archive, f"--release={point['point']}", code=1).stderr


def test_readers_step_over_damage_and_name_the_newest_whole_point(cluster):
    (node,) = cluster.start(1, [])
    cluster.await_level()
    archive = archive_to_folder(cluster, interval="100ms")
    cluster.until("there are some points", lambda: backup(cluster, "status")["newest"] >= 8)
    early = set((archive / "data").iterdir())
    put(cluster, "late")
    next_point(cluster, archive)
    node.kill()
    points = backup(cluster, "list", archive, "--limit=0")["points"]

    # The copy of a bucket has all manifests, but not yet the newest data.
    for path in set((archive / "data").iterdir()) - early:
        path.unlink()
    listing = backup(cluster, "list", archive)
    whole = listing["points"][-1]["point"]
    assert [(it["first"], it["last"]) for it in listing["broken"]] == [(whole + 1, len(points))]
    assert f"({whole} points)" in run(cluster, "backup", "list", archive).stdout
    assert f"use --point {whole}," in run(cluster, "backup", "restore", archive, "--dry-run", code=1).stderr
    assert f"damaged object is {whole}," in run(cluster, "backup", "verify", archive, code=1).stderr

    manifest(archive, 5).write_bytes(b"altered")
    assert backup(cluster, "list", archive)["broken"][0]["first"] == 5
    restore = "backup", "restore", archive, "--dry-run", "--json"
    assert json.loads(run(cluster, *restore, f"--at={points[4]['end_ms'] - 1}").stdout)["point"] == 4
    assert "use --point 4," in run(cluster, *restore, f"--at={points[4]['end_ms']}", code=1).stderr
    assert backup(cluster, "prune", archive)["points"] == 0


@pytest.mark.full
def test_ninety_days_and_ten_pages_of_one_upload_need_few_listings(cluster):
    with counting_store(90 * 17_280, 90 * 86_400_000) as store:
        (node,) = cluster.start(1, [])
        run(cluster, "backup", "set", store.url, "--retention=90d", *at(node))
        cluster.until("there is a point", lambda: store.newest > 0)
        node.kill()
        assert store.newest > store.old_points and store.take_counts()["LIST"] < 100
        # A failed upload has left these objects. They sort before the base, and have its number.
        for index in range(10 * PAGE_KEYS):
            store.put(f"data/{store.old_points + 1:020}-{index:064x}", b"")
        run(cluster, "backup", "restore", store.url, "--dry-run", f"--point={store.newest}")
        assert store.take_counts()["LIST"] <= 14


@pytest.mark.full
def test_a_lone_node_with_a_clock_a_year_ahead_loses_no_point(cluster, tmp_path):
    clocks = Clocks(tmp_path)
    (node,) = cluster.start(1, ["--redis", "--redis-shards=1"], clocks.environment)
    archive = archive_to_folder(cluster, "--retention=10m")
    cluster.until("there are several full manifests", lambda: backup(cluster, "status")["newest"] >= 40)
    for ahead_s in YEAR_S, 0:
        clocks.set(0, ahead_s)
        cluster.until("the points follow the clock", lambda ahead_s=ahead_s: abs(newest_ahead_s(cluster) - ahead_s) < 60)
        assert backup(cluster, "prune")["points"] == 0
    put(cluster, "after")
    point = next_point(cluster, archive)
    put(cluster, "too late")
    next_point(cluster, archive)
    assert node.command("backup", "status", "--check")
    assert len(backup(cluster, "list", "--limit=0")["periods"]) == 3
    assert restored_value(cluster, archive, f"--at={point['end_ms']}") == b64("after")


@pytest.mark.full
def test_the_benchmark_of_the_cost_has_all_rows(binary, tmp_path):
    command = [sys.executable, ROOT / "benches" / "archive-cost.py", binary, "--dir", tmp_path]
    output = subprocess.check_output([*command, "--partitions=4", "--rounds=5", "--days=1"], text=True)
    assert sum(line.startswith("|") for line in output.splitlines()) == 3 + 6
