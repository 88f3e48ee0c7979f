"""A shard that has lost its majority goes on from what is left, while the cluster serves."""

from __future__ import annotations

import json
import os
import re
import subprocess
from pathlib import Path

import pytest
from nodes import WITHIN_S, ask
from restoring import ACCOUNTS, BALANCE, TOKEN_MARGIN, at, b64, balances, etcd, open_accounts, redis, run, transfers

RUNBOOK = Path(__file__).parents[2] / "docs/operate/lost-shard.md"
# The slot of this key is in the last shard.
LAST = "last:{a}"


def start(cluster, count, replicas, arguments=("--redis", "--redis-shards", "2")):
    """The nodes by their ids. Replicas stay where they are while the balancer is off."""
    nodes = cluster.start(count, arguments)
    placement = ["shards", "placement", "--replicas", str(replicas)]
    cluster.until("the replica count is set", lambda: nodes[0].command(*placement) is not None)
    await_replicas(cluster, nodes[0], replicas)
    set_balancer(cluster, nodes[0], "off")
    await_replicas(cluster, nodes[0], replicas)
    return {node.member_id(): node for node in nodes}


def set_balancer(cluster, node, state):
    cluster.until(f"the balancer is {state}", lambda: node.command("shards", "placement", "--balancer", state) is not None)


def await_replicas(cluster, node, count):
    def has_them():
        shards = node.shards()
        return bool(shards) and all(len(it["members"]) == count and it["leader"] and not it["is_moving"] for it in shards)

    cluster.until(f"each shard has {count} replicas", has_them)


def await_keys(cluster, nodes, keys):
    """Waits until the replicas of each shard on these nodes are equally full, and the shards have so many keys together."""

    def has_all():
        counts = {(it["id"], it["keys"]) for id_, node in nodes.items() for it in node.shards() if id_ in it["members"]}
        return len(counts) == len(dict(counts)) and sum(count for _, count in counts) == keys

    cluster.until("the replicas have all keys", has_all)


def recover(cluster, node, *words):
    command = [cluster.binary, "shards", "recover", *map(str, words), *at(node)]
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)


def await_said(cluster, node, text, *words):
    """Repeats the command until it says so. On a busy machine, a member may miss the question for its replicas."""

    def says():
        done = recover(cluster, node, *words)
        return text in done.stdout + done.stderr

    cluster.until(f"the command says {text!r}", says)


def test_the_runbook_for_a_lost_shard(cluster):
    nodes = start(cluster, 5, 3, ["--redis", "--redis-shards", "2", "--audit"])
    old = cluster.nodes[0].shards()[-1]
    survivor, *lost = (nodes[member] for member in old["members"])
    open_accounts(cluster, survivor)
    client = redis(cluster, survivor)
    old_token = client.ask("LOCK.ACQUIRE", LAST, "old", 10**9)
    await_keys(cluster, nodes, len(ACCOUNTS) + 1)
    await_said(cluster, survivor, "it has a leader", old["id"])
    for node in [*lost, survivor]:
        node.kill()
    # After a restart, the survivor does not know that its last entries are committed.
    survivor.start()
    etcd(cluster, survivor, "kv/put", key=b64("root serves"))
    blocks = iter(re.findall(r"```sh\n(.*?)```", RUNBOOK.read_text(), re.DOTALL))

    def follow(block, *texts, **variables):
        """Repeats the commands until they succeed, and say these texts."""
        path = f"{Path(cluster.binary).parent}:{os.environ['PATH']}"
        variables |= {"PATH": path, "ETCDCTL_COMMAND_TIMEOUT": f"{WITHIN_S}s", "ENDPOINT": f"127.0.0.1:{survivor.port}"}

        def succeeds():
            done = subprocess.run(["bash", "-ec", block], env=os.environ | variables, capture_output=True, text=True, check=False)
            return done.returncode == 0 and all(text in done.stdout for text in texts)

        cluster.until(f"{block.strip()} succeeds", succeeds)

    advice = "quorate shards recover"
    cluster.until("status points to the command", lambda: advice in (survivor.command("status") or ""))
    set_balancer(cluster, survivor, "on")
    names = ", ".join(sorted(node.name for node in lost))
    follow(next(blocks), f"lost replicas: {names}", f"goes on from {survivor.name}", "nothing was changed")
    assert survivor.shards()[-1]["id"] == old["id"]
    recovery = next(blocks)
    follow(recovery)
    survivor.kill()
    survivor.start()
    follow(next(blocks))
    follow(recovery, "no shard needs a recovery")
    assert survivor.shards()[-1]["id"] != old["id"]
    assert re.search(r"Recover.*all shards", survivor.log.read_text())
    assert balances(cluster, survivor) == [BALANCE] * len(ACCOUNTS)
    client = redis(cluster, survivor)
    assert client.ask("LOCK.RELEASE", LAST, old_token) == 1
    assert client.ask("LOCK.ACQUIRE", LAST, "new", 10**9) > TOKEN_MARGIN
    client.ask_all([("SET", account, 1) for account in ACCOUNTS])
    await_replicas(cluster, survivor, 3)

    # The lost members come back together, as a majority of the old group.
    for node in lost:
        node.start()
    for node in lost:
        assert balances(cluster, node) == [1] * len(ACCOUNTS)
        engine = Path(node.flags["--data-dir"]) / "engine" / str(old["id"])
        cluster.until("the old replica is deleted", lambda engine=engine: not engine.exists())

    await_replicas(cluster, survivor, 3)
    lost[0].kill()
    follow(next(blocks), LOST=lost[0].name)
    assert next(blocks, None) is None
    assert balances(cluster, survivor) == [1] * len(ACCOUNTS)


def test_a_shard_without_any_replica_begins_empty_only_on_request(cluster):
    nodes = start(cluster, 3, 1, ["--redis", "--redis-shards", "2", "--event-loops", "2"])
    old = cluster.nodes[0].shards()[-1]
    lost = nodes.pop(old["members"][0])
    node = next(iter(nodes.values()))
    redis(cluster, node).ask("SET", LAST, "old")
    lost.kill()
    await_said(cluster, node, "ALL ITS DATA IS LOST", old["id"])
    await_said(cluster, node, "add --allow-empty", old["id"], "--yes")
    await_said(cluster, node, '"is_empty":true', old["id"], "--json")
    # The command is repeated until the old id is gone.
    await_said(cluster, node, "no such shard", old["id"], "--yes", "--allow-empty")
    assert recover(cluster, node, old["id"]).returncode == 1
    assert redis(cluster, node).ask("GET", LAST) is None
    assert redis(cluster, node).ask("LOCK.ACQUIRE", LAST, "new", 10**9) > TOKEN_MARGIN


def test_the_command_needs_level_9_and_the_role_root(cluster):
    [node] = cluster.start(1, [])
    assert "below feature level 9" in recover(cluster, node, "--all", "--yes").stderr
    for words in ("user add root:secret", "user grant-role root root", "user add reader:secret", "auth enable"):
        run(cluster, *words.split(), *at(node))
    assert "permission denied" in recover(cluster, node, "--all", "--user", "reader:secret").stderr
    assert "below feature level 9" in recover(cluster, node, "--all", "--user", "root:secret").stderr


@pytest.mark.full
def test_transactions_in_flight_leave_no_lock_and_subscribers_can_go_on(cluster):
    nodes = start(cluster, 5, 3, ["--redis", "--redis-shards", "4", "--event-loops", "2"])
    old = cluster.nodes[0].shards()[-1]
    survivor, *lost = (nodes[member] for member in old["members"])
    open_accounts(cluster, survivor)
    # The copy of so much takes several ticks.
    large = [f"{LAST}:{number}" for number in range(40)]
    redis(cluster, survivor).ask_all([("SET", key, os.urandom(500_000)) for key in large])
    await_keys(cluster, nodes, len(ACCOUNTS) + len(large))
    cluster.connect(survivor).ask("SUBSCRIBE", LAST)
    with transfers(cluster, lost):
        for node in lost:
            node.kill()
    set_balancer(cluster, survivor, "on")
    await_said(cluster, survivor, "goes on from", old["id"])

    def is_recovered():
        return "no shard needs" in recover(cluster, survivor, "--all", "--yes").stdout and survivor.command("health") is not None

    cluster.until("all shards are recovered", is_recovered)
    assert len(balances(cluster, survivor)) == len(ACCOUNTS)
    cluster.until("all accounts can be written", lambda: isinstance(ask(survivor, "DEL", *ACCOUNTS), int))
    subscriber = cluster.connect(survivor)
    subscriber.ask("SUBSCRIBE", LAST)
    redis(cluster, survivor).ask("PUBLISH", LAST, "again")
    assert subscriber.read() == [b"message", LAST.encode(), b"again"]
    assert redis(cluster, survivor).ask_all([("STRLEN", key) for key in large]) == [500_000] * len(large)

    # The first answers of the lost members are from the new groups, in both event loops.
    for node in lost:
        node.start()
    for node in lost:
        replies = []

        def answers(node=node, replies=replies):
            replies.append(ask(node, "EXISTS", *ACCOUNTS))
            return isinstance(replies[-1], int)

        cluster.until(f"{node.name} answers", answers)
        assert replies[-1] == 0


@pytest.mark.full
def test_a_shard_of_etcd_keys_is_refused_with_the_way_that_works(cluster):
    nodes = start(cluster, 3, 1, ["--redis", "--shards", "1"])

    def ranges():
        return json.loads(cluster.nodes[0].command("shards", "list", "--json", "--keyspace", "etcd") or "[]")

    set_balancer(cluster, cluster.nodes[0], "on")
    cluster.until("the shard has one replica", lambda: [(len(it["members"]), it["is_moving"]) for it in ranges()] == [(1, False)])
    set_balancer(cluster, cluster.nodes[0], "off")
    cluster.until("it does not move", lambda: [it["is_moving"] for it in ranges()] == [False])
    [shard] = ranges()
    nodes.pop(shard["members"][0]).kill()
    node = next(iter(nodes.values()))
    await_said(cluster, node, "--salvage", shard["id"], "--yes", "--allow-empty")
