"""The store loses objects, gets old ones back, or refuses them. The check must not pass while a restore would be wrong."""

import shutil
from contextlib import closing

import pytest
from restore_points import archive_to_folder, next_point, restore_point
from restoring import at, run
from rollbacks import REDIS, await_check, await_stop, roll_back, snapshot_volumes, start, status, write, written
from s3_relay import BEHIND_PROXY, SLOW_DOWN, Relay


def test_a_timeline_outlasts_its_index(cluster):
    (node,) = cluster.start(1, REDIS)
    archive = archive_to_folder(cluster)
    next_point(cluster, archive)
    # A request that has failed before its index leaves this object.
    (archive / "timelines/2").mkdir(parents=True)
    shutil.copy(archive / "owner", archive / "timelines/2/owner")
    await_check(cluster, node)
    assert "Timeline 2 has begun" in run(cluster, "backup", "new-timeline", *at(node)).stdout
    write(cluster, "kept")
    next_point(cluster, archive)

    index = archive / "timelines/index/2"
    index.unlink()
    await_check(cluster, node)
    cluster.until("the index is written again", index.exists)
    node.kill()
    index.unlink()
    run(cluster, "backup", "restore", archive, "--timeline=2", "--dry-run")
    restore_point(cluster, archive, 1, REDIS)
    assert written(cluster) == ["kept"]


def test_higher_points_that_come_back_stop_the_archive(cluster):
    (node,) = cluster.start(1, REDIS)
    archive, away = archive_to_folder(cluster, interval="100ms"), cluster.directory / "away"
    cluster.until("there are some points", lambda: status(cluster, node)["newest"] >= 10)
    run(cluster, "backup", "stop", *at(node))
    # A round of the leader that has begun may still write its point, also into the new folder.
    node.kill()
    archive.rename(away)
    start(cluster, [node])
    # No point follows the first one, so the leader never meets an old one by its number.
    archive_to_folder(cluster, interval="1h")
    await_check(cluster, node)
    for path in sorted((away / "points").iterdir())[5:]:
        shutil.copy(path, archive / "points")
    run(cluster, "backup", "status", "--check", *at(node), code=1)
    await_stop(cluster, node)


@pytest.mark.full
def test_an_emptied_store_is_filled_again_in_a_later_timeline(cluster):
    (node,) = cluster.start(1, REDIS)
    write(cluster, "early")
    archive = archive_to_folder(cluster, interval="1h")
    await_check(cluster, node)
    run(cluster, "backup", "new-timeline", *at(node))
    await_check(cluster, node)
    archive.rename(cluster.directory / "away")
    archive.mkdir()
    assert "backup set" in run(cluster, "backup", "status", "--check", *at(node), code=1).stderr
    archive_to_folder(cluster)
    next_point(cluster, archive)
    await_check(cluster, node)
    assert (archive / "timelines/index/2").exists()
    restore_point(cluster, archive, 1, REDIS)
    assert written(cluster) == ["early"]


@pytest.mark.full
def test_a_refilled_store_has_no_lost_objects(cluster):
    (node,) = cluster.start(1, REDIS)
    archive = archive_to_folder(cluster)
    await_check(cluster, node)
    archive.rename(cluster.directory / "away")
    archive.mkdir(exist_ok=True)
    run(cluster, "backup", "status", "--check", *at(node), code=1)
    archive_to_folder(cluster)
    next_point(cluster, archive)
    await_check(cluster, node)


@pytest.mark.full
def test_a_possible_copy_is_told_to_replace_its_key_for_tokens(cluster):
    (node,) = cluster.start(1, REDIS)
    archive = archive_to_folder(cluster)
    next_point(cluster, archive)
    copies = snapshot_volumes(cluster)
    write(cluster, "undone")
    next_point(cluster, archive)
    roll_back(cluster, copies)
    await_stop(cluster, node)
    assert "quorate auth rotate-key" in run(cluster, "backup", "status", *at(node)).stdout
    assert "quorate auth rotate-key" in run(cluster, "doctor", "--json", *at(node), code=1).stdout


@pytest.mark.full
def test_the_check_reads_data(cluster):
    (node,) = cluster.start(1, REDIS)
    archive = archive_to_folder(cluster, interval="1h")
    await_check(cluster, node)
    for path in (archive / "data").iterdir():
        path.write_bytes(path.read_bytes()[::-1])
    assert "backup rebase" in run(cluster, "backup", "status", "--check", *at(node), code=1).stderr


@pytest.mark.full
def test_a_store_that_refuses_reads_and_deletions_of_data(relay, cluster):
    (node,) = cluster.start(1, REDIS)
    run(cluster, "backup", "set", relay.url(), "--interval=200ms", *at(node))
    await_check(cluster, node)
    relay.rule = lambda it: (403, "InvalidObjectState") if it.method == "GET" and "/data/" in it.path else None
    assert "failed its check" in run(cluster, "backup", "status", "--check", *at(node), code=1).stderr
    relay.rule = lambda it: (403, "AccessDenied") if it.method == "DELETE" else None
    run(cluster, "backup", "set", "--retention=1s", *at(node))
    run(cluster, "backup", "rebase", *at(node))
    cluster.until("the warning has the advice", lambda: "--pruning external" in str(status(cluster, node)["warnings"]))


@pytest.mark.full
def test_a_command_waits_for_a_busy_proxy(s3, cluster, monkeypatch):
    with closing(Relay(s3.port)) as proxy:
        # The proxy opens no tunnel. So the command fails, but only after its wait.
        proxy.rule = lambda _: SLOW_DOWN
        monkeypatch.setenv("HTTPS_PROXY", proxy.address)
        url = proxy.url().replace("http://127.0.0.1", f"https://{BEHIND_PROXY}")
        assert "waiting for up to" in run(cluster, "backup", "list", url, "--store-wait=5s", code=1).stderr
