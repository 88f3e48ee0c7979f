"""A member answers before it has all its data. It must not say that it is done, or give a backup without that data."""

import json
import os
import subprocess

from clusters import http, node_ports
from half_broken import HANGS, SlowDisks
from nodes import WITHIN_S, ask
from restoring import at, run


def test_a_member_that_opens_its_shards_keeps_its_alarm_and_neither_defragments_nor_salvages_without_them(cluster):
    disks, file = SlowDisks(cluster.directory), cluster.directory / "backup"
    flags = "--redis", "--redis-shards=2", "--redis-quota-bytes=1000000"
    node, other = cluster.start(2, flags, disks.environment)
    cluster.await_level()

    def has_alarm() -> bool:
        alarms = json.loads(node.command("alarm", "list", "--json") or "{}").get("alarms", [])
        return any(it["name"] == node.name for it in alarms)

    cluster.until("the value is stored", lambda: ask(node, "SET", "key", os.urandom(2 << 20)) and ask(node, "EXISTS", "key") == 1)
    cluster.until("the quota is exceeded", has_alarm)
    node.kill()
    with disks.slow(node, HANGS, "/loop-"):
        node.start()
        cluster.until("root answers", lambda: node.command("get", "key") is not None)
        refusal = run(cluster, "snapshot", "save", file, "--salvage", *at(other), code=1)
        assert "n1 cannot give its replicas" in refusal.stderr
        saving = subprocess.Popen([cluster.binary, "snapshot", "save", file, "--salvage", *at(node)], stdout=subprocess.PIPE, text=True)
        cluster.cleanup.callback(saving.kill)
        assert node.command("defrag", "--timeout=2") is None
        assert has_alarm()
    assert "redis: 1 key" in saving.communicate(timeout=WITHIN_S)[0]
    run(cluster, "defrag", *at(node))


def test_a_member_with_an_empty_disk_gives_no_snapshot(cluster):
    node = cluster.add(cluster.prepare(node_ports(3)))
    cluster.until("it answers", lambda: http(node, "/version")[0] == 200)
    assert "has not received the cluster's data" in http(node, "/v3/maintenance/snapshot", b"{}")[1]
