"""An archive goes on while its cluster is upgraded."""

import subprocess

import pytest
from restore_points import archive_to_folder, next_point, restore_point
from restoring import redis, run

REDIS = ["--redis", "--redis-shards", "2"]


@pytest.mark.full
def test_each_step_of_an_upgrade_has_a_restore_point(cluster, last_release):
    newer, cluster.binary = cluster.binary, last_release
    nodes = cluster.start(3, REDIS)
    archive = archive_to_folder(cluster)
    next_point(cluster, archive)
    cluster.binary = newer
    assert "has no hash" in run(cluster, "backup", "drill", archive, code=1).stderr
    for node in nodes:
        assert node.stop() == 0
        node.program = newer
        node.start()
        cluster.await_ready(node)
        redis(cluster, node).ask("SET", node.name, "upgraded")
        next_point(cluster, archive)
    cluster.until("the old chains have hashes", lambda: subprocess.run([newer, "backup", "drill", archive], check=False).returncode == 0)

    restore_point(cluster, archive, 1, REDIS)
    assert redis(cluster, cluster.nodes[0]).ask_all([("GET", node.name) for node in nodes]) == [b"upgraded"] * len(nodes)
