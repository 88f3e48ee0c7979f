"""An archive has one history in each timeline, and the cluster notices when its newest point cannot be restored."""

import json
import os
import shutil
import subprocess

import pytest
from clusters import http
from restore_points import archive_to_folder, next_point, restore_point
from restoring import at, etcd, redis, run
from rollbacks import REDIS, await_check, await_stop, roll_back, snapshot_volumes, start, status, write, written

LARGE_BYTES = 500_000


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.full)])
def test_disks_that_go_back_stop_the_archive_until_a_new_timeline_begins(cluster, count):
    node = cluster.start(count, REDIS)[-1]
    assert "archiving is off" in run(cluster, "backup", "new-timeline", *at(node), code=1).stderr
    write(cluster, "early")
    archive = archive_to_folder(cluster)
    next_point(cluster, archive)
    copies = snapshot_volumes(cluster)
    write(cluster, "undone")
    next_point(cluster, archive)
    roll_back(cluster, copies)
    write(cluster, "kept")

    await_stop(cluster, node)
    objects = sorted(archive.rglob("*"))
    assert "another history" in run(cluster, "backup", "status", "--check", *at(node), code=1).stderr
    assert "another history" in run(cluster, "backup", "rebase", *at(node), code=1).stderr
    assert "backup-diverged" in run(cluster, "doctor", "--json", *at(node), code=1).stdout
    assert "\nquorate_backup_diverged 1" in http(node, "/metrics")[1]
    assert "Timeline 2 has begun" in run(cluster, "backup", "new-timeline", *at(node)).stdout
    next_point(cluster, archive)
    run(cluster, "backup", "stop", *at(node))
    archive_to_folder(cluster)
    await_check(cluster, node)
    assert status(cluster, node)["timeline"] == 2
    assert [it for it in sorted(archive.rglob("*")) if "timelines" not in it.parts] == objects
    listed = json.loads(run(cluster, "backup", "list", archive, "--json").stdout)
    assert (listed["timeline"], listed["timelines"]) == (2, [1, 2])
    assert "no timeline 3" in run(cluster, "backup", "verify", archive, "--timeline=3", code=1).stderr

    restore_point(cluster, archive, 1, REDIS)
    assert written(cluster) == ["early", "kept"]
    restore_point(cluster, archive, 1, REDIS, "--timeline=1")
    assert written(cluster) == ["early", "undone"]


def test_a_lost_object_fails_the_check_and_is_replaced(cluster):
    (node,) = cluster.start(1, REDIS)
    write(cluster, "early")
    # No point follows by itself, so the check finds the first one.
    archive = archive_to_folder(cluster, interval="1h")
    await_check(cluster, node)
    for path in (archive / "data").iterdir():
        path.unlink()
    check = subprocess.run([cluster.binary, "backup", "status", "--check", *at(node)], capture_output=True, text=True, check=False)
    if check.returncode == 0:
        assert status(cluster, node)["newest"] > 1, "only the leader's own search may have replaced the point by now"
    else:
        assert check.returncode == 1 and ("is missing" in check.stderr or "has warnings" in check.stderr), check
    await_check(cluster, node)

    newest = status(cluster, node)["newest"]
    for path in (archive / "data").iterdir():
        path.write_bytes(path.read_bytes()[::-1])
    assert "backup rebase" in run(cluster, "backup", "verify", archive, "--newest", code=1).stderr
    run(cluster, "backup", "rebase", *at(node))
    cluster.until("there is a new point", lambda: status(cluster, node)["newest"] > newest)
    cluster.until("it has new bases", lambda: node.command("backup", "verify", str(archive), "--newest") is not None)
    restore_point(cluster, archive, 1, REDIS)
    assert written(cluster) == ["early"]


@pytest.mark.full
def test_an_idle_cluster_changes_nothing(cluster):
    (node,) = cluster.start(1, REDIS)
    archive = archive_to_folder(cluster)
    next_point(cluster, archive)
    write(cluster, "early")

    def is_idle():
        before = etcd(cluster, node, "maintenance/status")["raftIndex"], sorted((archive / "data").iterdir())
        for _ in range(5):
            next_point(cluster, archive)
        return before == (etcd(cluster, node, "maintenance/status")["raftIndex"], sorted((archive / "data").iterdir()))

    cluster.until("points change neither root's log nor the data", is_idle)


@pytest.mark.full
def test_restarts_and_snapshots_need_no_new_base(cluster):
    nodes = cluster.start(3, REDIS)
    redis(cluster, nodes[0]).ask("SET", "large", os.urandom(LARGE_BYTES))
    archive = archive_to_folder(cluster)

    def large_objects_after(word):
        write(cluster, word)
        next_point(cluster, archive)
        return [it.name for it in (archive / "data").iterdir() if "#" not in it.name and it.stat().st_size > LARGE_BYTES]

    next_point(cluster, archive)
    first = large_objects_after("first")
    for node in nodes:
        node.kill()
        shutil.rmtree(node.flags["--data-dir"])
        start(cluster, [node])
    assert large_objects_after("replaced") == first != []
    for node in nodes:
        node.kill()
    start(cluster, nodes)
    assert large_objects_after("restarted") == first


@pytest.mark.full
@pytest.mark.parametrize("is_idle", [False, True])
def test_a_clone_leaves_the_archive_to_the_original(cluster, is_idle):
    (node,) = cluster.start(1, REDIS)
    write(cluster, "early")
    archive = archive_to_folder(cluster, interval="1s")
    for _ in range(3):
        next_point(cluster, archive)
    copies = cluster.directory / "copies"
    shutil.copytree(node.flags["--data-dir"], copies / node.name)
    if not is_idle:
        write(cluster, "original")
        next_point(cluster, archive)
    clone = cluster.start_clone(copies, REDIS)
    redis(cluster, clone).ask("SET", "clone", "clone")
    await_stop(cluster, clone)
    write(cluster, "original")
    next_point(cluster, archive)
    await_check(cluster, node)

    run(cluster, "backup", "new-timeline", *at(clone))
    assert "later timeline" in run(cluster, "backup", "status", "--check", *at(node), code=1).stderr
    clone.kill()
    next_point(cluster, archive, "--timeline=1")
    restore_point(cluster, archive, 1, REDIS, "--timeline=1")
    assert written(cluster) == ["early", "original"]


@pytest.mark.full
@pytest.mark.parametrize("flags", [[], ["--hold-feature-level"]])
def test_an_archive_of_the_last_release_is_not_spliced_after_a_rollback(cluster, last_release, flags):
    newer, cluster.binary = cluster.binary, last_release
    (node,) = cluster.start(1, REDIS)
    write(cluster, "early")
    archive = archive_to_folder(cluster)
    next_point(cluster, archive)
    copies = snapshot_volumes(cluster)
    write(cluster, "undone")
    next_point(cluster, archive)
    cluster.binary = node.program = newer
    node.arguments += flags
    roll_back(cluster, copies)
    write(cluster, "kept")
    next_point(cluster, archive)
    await_check(cluster, node)
    if flags:
        assert "feature level 21" in run(cluster, "backup", "new-timeline", *at(node), code=1).stderr
        run(cluster, "upgrade", "finalize", *at(node))
        cluster.until("new bases are taken", lambda: node.command("backup", "rebase"))
        next_point(cluster, archive)
    restore_point(cluster, archive, 1, REDIS)
    assert written(cluster) == ["early", "kept"]
