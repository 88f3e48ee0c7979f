"""The last node of a cluster gives its data out, and becomes a new cluster."""

from __future__ import annotations

import json
import os
import re
import subprocess
from pathlib import Path

import pytest
from clusters import FOUR_SHARDS
from eventual_keys import Carts
from nodes import WITHIN_S, ask
from restoring import (
    ACCOUNTS,
    BALANCE,
    TOKEN_MARGIN,
    at,
    await_ranges,
    b64,
    balances,
    check_etcd_sums,
    etcd,
    etcd_keys,
    open_accounts,
    redis,
    restore,
    run,
    transfers,
)
from tracked_orders import KEYS, Orders

RUNBOOK = Path(__file__).parents[2] / "docs/operate/lost-majority.md"
SHARDED = [*FOUR_SHARDS, "--shards", "2", "--event-loops", "2"]


def await_replicas(cluster, node, keys):
    """Waits until this node's own replicas have so many Redis keys."""
    cluster.until("the replicas have all keys", lambda: sum(shard["keys"] for shard in node.shards()) == keys)


@pytest.mark.full
def test_the_runbook_for_a_lost_majority(cluster):
    survivor, second, third = cluster.start(3, SHARDED)
    await_ranges(cluster, survivor, 2, replicas=3)
    orders = Orders(cluster)
    orders.advance(survivor)
    carts = Carts(cluster, 3, 1, 1)
    carts.advance(survivor)
    # These are in all shards, so a replica that has them has the orders too.
    open_accounts(cluster, survivor)
    old_token = redis(cluster, survivor).ask("LOCK.ACQUIRE", "lock", "old", 10**9)
    old = etcd(cluster, survivor, "kv/range", key="AA==")["header"]
    await_replicas(cluster, survivor, len(ACCOUNTS) + len(KEYS) + 1)
    # The survivor's replica of an etcd shard has applied its last commit if it answers while the others are gone.
    keys = etcd_keys(cluster, survivor)
    second.kill()
    third.kill()
    carts.advance(survivor)
    variables = {
        "PATH": f"{Path(cluster.binary).parent}:{os.environ['PATH']}",
        "ETCDCTL_COMMAND_TIMEOUT": f"{WITHIN_S}s",
        "SURVIVOR": f"127.0.0.1:{survivor.port}",
        "DATA_DIR": survivor.flags["--data-dir"],
        "N2_PEER_URL": second.flags["--listen-peer-urls"],
    }
    blocks = iter(re.findall(r"```sh\n(.*?)```", RUNBOOK.read_text(), re.DOTALL))

    def follow():
        said = ""
        for line in next(blocks).strip().splitlines():
            environment = os.environ | variables
            done = subprocess.run(
                ["bash", "-c", line], cwd=cluster.directory, env=environment, capture_output=True, text=True, check=False
            )
            assert done.returncode == 0, (line, done.stderr)
            said += done.stdout + done.stderr
        return said

    said = follow()
    assert "redis: 28 keys in 4 shards" in said and "the last writes may be missing" in said
    assert said.count("check: any key in these slots") == 4
    assert "in use by another process" in run(cluster, "recover", "--data-dir", variables["DATA_DIR"], code=1).stderr
    survivor.kill()
    said = follow()
    assert "members that are left out: n2, n3" in said and "nothing was changed" in said
    assert "etcd: 2 shards" in said and "is now the only member" in follow()
    # With --shards, the node would make new shards if it had lost the old ones.
    survivor.arguments = ["--redis"]
    survivor.start()
    cluster.await_ready(survivor)
    await_ranges(cluster, survivor, 2, replicas=1)
    assert etcd_keys(cluster, survivor) == keys
    assert balances(cluster, survivor) == [BALANCE] * len(ACCOUNTS)
    client = redis(cluster, survivor)
    assert client.ask("LOCK.RELEASE", "lock", old_token) == 1
    assert client.ask("LOCK.ACQUIRE", "lock", "new", 10**9) > old_token + TOKEN_MARGIN
    carts.check(survivor)
    orders.check(survivor)
    orders.advance(survivor)
    assert orders.token > TOKEN_MARGIN

    # An old member that comes back gets nothing, and disturbs nothing.
    third.start()
    new = etcd(cluster, survivor, "kv/put", key=b64("new"))["header"]
    assert new["cluster_id"] != old["cluster_id"] and int(new["revision"]) > int(old["revision"]) + 10**9
    cluster.until("the old member is turned away", lambda: "does not take this one for a peer" in third.log.read_text())
    third.kill()

    follow()
    second.flags["--data-dir"] += "-empty"
    second.flags["--initial-cluster"] = second.flags["--initial-cluster"].rpartition(",")[0]
    second.arguments += ["--initial-cluster-state", "existing"]
    second.start()
    cluster.await_ready(second)
    await_replicas(cluster, second, len(ACCOUNTS) + len(KEYS) + 1)
    await_ranges(cluster, second, 2, replicas=2)
    assert etcd_keys(cluster, second) == keys | {"new": ""}
    assert next(blocks, None) is None

    [node] = restore(cluster, cluster.directory / "survivor.backup", 1)
    carts.check(node)
    assert balances(cluster, node) == [BALANCE] * len(ACCOUNTS)
    await_ranges(cluster, node, 2, replicas=1)
    assert etcd_keys(cluster, node) == keys


def test_transactions_in_flight_leave_no_lock_and_no_torn_etcd_write(cluster):
    survivor, second, third = cluster.start(3, SHARDED)
    await_ranges(cluster, survivor, 2, replicas=3)
    open_accounts(cluster, survivor)
    with transfers(cluster, [second, third]):
        second.kill()
        third.kill()
    backup = cluster.directory / "backup"
    assert json.loads(run(cluster, "snapshot", "save", backup, "--salvage", "--json", *at(survivor)).stdout)["salvaged"]
    survivor.kill()
    survivor.arguments.append("--force-new-cluster")
    survivor.start()
    cluster.await_ready(survivor)

    def check(node):
        check_etcd_sums(cluster, node)
        assert len(balances(cluster, node)) == len(ACCOUNTS)
        cluster.until("all accounts can be written", lambda: isinstance(ask(node, "DEL", *ACCOUNTS), int))

    check(survivor)
    # The flag does nothing to the only member.
    before = etcd(cluster, survivor, "kv/range", key="AA==")["header"]
    survivor.kill()
    survivor.start()
    after = etcd(cluster, survivor, "kv/range", key="AA==")["header"]
    assert (after["cluster_id"], after["revision"]) == (before["cluster_id"], before["revision"])
    check(restore(cluster, backup, 1)[0])


def test_the_folder_around_a_data_directory_is_refused_with_the_right_path(cluster):
    [node] = cluster.start()
    node.kill()
    folder = cluster.directory / "around"
    folder.mkdir()
    data_dir = Path(node.flags["--data-dir"]).rename(folder / "data")
    for flags in ("--data-dir", folder), ("--data-dir", data_dir, "--with", folder):
        assert f"use {data_dir}" in run(cluster, "recover", *flags, "--yes", code=1).stderr


def test_a_node_does_not_start_before_an_interrupted_recovery_is_finished(cluster):
    [node] = cluster.start()
    assert redis(cluster, node).ask("INCR", "last") == 1
    node.kill()
    data_dir = Path(node.flags["--data-dir"])
    (data_dir / "recovering").mkdir()
    node.start()
    assert node.process.wait(WITHIN_S) == 1 and "was interrupted" in node.log.read_text()
    run(cluster, "recover", "--data-dir", data_dir, "--yes", "--peer-url", "http://localhost:1")
    # A crash before the last step leaves this folder.
    (data_dir / "recovered").mkdir()
    said = run(cluster, "recover", "--data-dir", data_dir, "--yes").stdout
    assert "check: any key in these slots" in said and "the interrupted recovery is finished" in said
    node.start()
    cluster.await_ready(node)
    assert redis(cluster, node).ask("GET", "last") == b"1"
    assert "http://localhost:1" in node.command("member", "list")
