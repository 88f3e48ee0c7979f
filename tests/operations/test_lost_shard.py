"""A shard that has lost its majority goes on from what is left, while the cluster serves."""

from __future__ import annotations

import itertools
import json
import os
import re
import subprocess
import threading
import time
import urllib.request
from pathlib import Path

import pytest
from clusters import http
from disks import in_loops
from nodes import WITHIN_S, ask
from restoring import (
    ACCOUNTS,
    BALANCE,
    PAIRS,
    TOKEN_MARGIN,
    at,
    await_ranges,
    b64,
    balances,
    check_etcd_sums,
    etcd,
    etcd_keys,
    open_accounts,
    puts,
    ranges,
    redis,
    restore,
    run,
    start_at_level_0,
    transfers,
    try_etcd,
)

RUNBOOK = Path(__file__).parents[2] / "docs/operate/lost-shard.md"
# The slot of this key is in the last shard.
LAST = "last:{a}"
LEASE_S = 3
REVISION_MARGIN = 10**9


def start(cluster, count, replicas, arguments=("--redis", "--redis-shards", "2")):
    """The nodes by their ids. Replicas stay where they are while the balancer is off."""
    nodes = cluster.start(count, arguments)
    placement = ["shards", "placement", "--replicas", str(replicas)]
    cluster.until("the replica count is set", lambda: nodes[0].command(*placement) is not None)
    await_replicas(cluster, nodes[0], replicas)
    if "--shards" in arguments:
        await_ranges(cluster, nodes[0], int(arguments[arguments.index("--shards") + 1]), replicas)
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


def place_range(cluster, node, index, members):
    """Moves the replicas of a shard of etcd's keyspace to these members. The balancer is off."""

    def is_placed():
        shards = ranges(node)
        if not shards or shards[index]["is_moving"] or shards[index]["is_beginning"]:
            return False
        present = set(shards[index]["members"])
        for source, target in list(zip(present - set(members), set(members) - present))[:1]:
            node.command("shards", "move", str(shards[index]["id"]), "--from", f"{source:x}", "--to", f"{target:x}")
        return present == set(members)

    cluster.until("the shard is on its members", is_placed)


def start_ranges(cluster):
    """Five nodes with two ranges. Returns a node that has both, the two others of the lower range, and one of the upper."""
    nodes = cluster.start(5, ["--shards", "2"])
    first, ids = nodes[0], [node.member_id() for node in nodes]
    cluster.until("the replica count is set", lambda: first.command("shards", "placement", "--replicas", "3") is not None)
    await_ranges(cluster, first, 2, replicas=3)
    set_balancer(cluster, first, "off")
    await_ranges(cluster, first, 2, replicas=3)
    place_range(cluster, first, 0, ids[:3])
    place_range(cluster, first, 1, [ids[0], *ids[3:]])
    cluster.until("the level allows a recovery", lambda: all(node.metric("quorate_feature_level ") >= 9 for node in nodes))
    return first, nodes[1:3], nodes[3]


def split(cluster, node, key):
    def is_split():
        try_etcd(node, "shards/splitrange", key=b64(key))
        return any(shard["start"] == b64(key) for shard in ranges(node))

    cluster.until(f"a shard begins at {key}", is_split)


def put(cluster, node, key, value="", **more):
    """Returns the revision."""
    return int(etcd(cluster, node, "kv/put", key=b64(key), value=b64(value), **more)["header"]["revision"])


def watch(cluster, node, start=0):
    """The results of a watch of all keys, after the one that says that it is created."""
    request = json.dumps({"create_request": {"key": "AA==", "range_end": "AA==", "start_revision": start}}).encode()
    lines = cluster.cleanup.enter_context(urllib.request.urlopen(f"http://127.0.0.1:{node.port}/v3/watch", request, WITHIN_S))
    results = (json.loads(line)["result"] for line in lines if line.strip())
    assert next(results)["created"]
    return results


def compaction_of(results):
    """The revision of the compaction that ends a watch."""
    return int(next(it for it in results if it.get("canceled"))["compact_revision"])


def recover_all(cluster, node):
    def is_recovered():
        return "no shard needs" in recover(cluster, node, "--all", "--yes").stdout and node.command("health") is not None

    cluster.until("all shards are recovered", is_recovered)


def recover(cluster, node, *words):
    command = [cluster.binary, "shards", "recover", *map(str, words), *at(node)]
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)


def await_said(cluster, node, text, *words):
    """Repeats the command until it says so. On a busy machine, a member may miss the question for its replicas."""

    def says():
        done = recover(cluster, node, *words)
        return text in done.stdout + done.stderr

    cluster.until(f"the command says {text!r}", says)


@pytest.mark.full
def test_the_runbook_for_a_lost_shard(cluster):
    nodes = start(cluster, 5, 3, ["--redis", "--redis-shards", "2", "--shards", "1", "--audit"])
    old = cluster.nodes[0].shards()[-1]
    await_ranges(cluster, cluster.nodes[0], 1, replicas=3)
    place_range(cluster, cluster.nodes[0], 0, old["members"])
    survivor, *lost = (nodes[member] for member in old["members"])
    open_accounts(cluster, survivor)
    client = redis(cluster, survivor)
    old_token = client.ask("LOCK.ACQUIRE", LAST, "old", 10**9)
    await_keys(cluster, nodes, len(ACCOUNTS) + 1)
    keys, revision = etcd_keys(cluster, survivor) | {"last": ""}, put(cluster, survivor, "last")
    cluster.until("the survivor has all etcd keys", lambda: survivor.metric("etcd_debugging_mvcc_keys_total") == len(keys))
    await_said(cluster, survivor, "it has a leader", old["id"])
    for node in [*lost, survivor]:
        node.kill()
    # After a restart, the survivor does not know that its last entries are committed.
    survivor.start()
    etcd(cluster, survivor, "lease/grant", TTL=600)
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
    follow(next(blocks), f"lost replicas: {names}", f"goes on from {survivor.name}", "of etcd, all keys", "nothing was changed")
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
    assert etcd_keys(cluster, survivor) == keys
    assert compaction_of(watch(cluster, survivor, revision + 1)) >= revision + REVISION_MARGIN
    assert put(cluster, survivor, "last", "new") > revision + REVISION_MARGIN
    await_ranges(cluster, survivor, 1, replicas=3)
    await_replicas(cluster, survivor, 3)

    # The lost members come back together, as a majority of the old group.
    for node in lost:
        node.start()
    for node in lost:
        assert balances(cluster, node) == [1] * len(ACCOUNTS)
        assert etcd_keys(cluster, node) == keys | {"last": "new"}
        cluster.until("the old replica is deleted", lambda node=node: not in_loops(node.flags["--data-dir"], f"engine/{old['id']}"))

    await_replicas(cluster, survivor, 3)
    lost[0].kill()
    follow(next(blocks), LOST=lost[0].name)
    assert next(blocks, None) is None
    assert balances(cluster, survivor) == [1] * len(ACCOUNTS)


def test_a_shard_without_any_replica_begins_empty_only_on_request(cluster):
    nodes = start(cluster, 3, 1, ["--redis", "--redis-shards", "2", "--event-loops", "2"])
    other, old = cluster.nodes[0].shards()
    lost = nodes.pop(old["members"][0])
    node = next(iter(nodes.values()))
    redis(cluster, node).ask("MSET", "{b}\x1b\n", "old", LAST, "old")
    is_other_shard_left = other["members"] != old["members"]
    lost.kill()
    await_said(cluster, node, "any key in these slots may lack all writes: redis:8192-16383", old["id"])
    if is_other_shard_left:
        await_said(cluster, node, r'known keys: "{b}\x1b\n"', old["id"])
        await_said(cluster, node, '"kind":"redis_transaction"', old["id"], "--json")
    await_said(cluster, node, "ALL ITS DATA IS LOST", old["id"])
    await_said(cluster, node, "add --allow-empty", old["id"], "--yes")
    await_said(cluster, node, '"is_empty":true', old["id"], "--json")
    began = time.monotonic()
    # The command is repeated until the old id is gone.
    await_said(cluster, node, "no such shard", old["id"], "--yes", "--allow-empty")
    assert recover(cluster, node, old["id"]).returncode == 1
    assert redis(cluster, node).ask("GET", LAST) is None
    assert time.monotonic() - began > LEASE_S, "a node that is cut off could still have used the old group"
    assert redis(cluster, node).ask("LOCK.ACQUIRE", LAST, "new", 10**9) > TOKEN_MARGIN


def test_the_command_needs_level_9_and_the_role_root(cluster):
    [node] = start_at_level_0(cluster, 1)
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
    recover_all(cluster, survivor)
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
def test_a_survivor_that_is_up_to_date_loses_no_etcd_write_and_tears_no_transaction(cluster):
    survivor, lost, other = start_ranges(cluster)
    # With one of the three down, each write that is acknowledged has reached the survivor.
    lost[0].kill()
    lease = etcd(cluster, other, "lease/grant", TTL=600)["ID"]
    for key in ("!leased", "~leased"):
        put(cluster, other, key, lease=lease)
    for pair in PAIRS:
        etcd(cluster, other, "kv/txn", success=puts(pair, 0))
    stop, acknowledged = threading.Event(), []

    def write(pair):
        for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            own = {"request_put": {"key": b64(f"{pair[0]}/{number}")}}
            if try_etcd(other, "kv/txn", success=[*puts(pair, number), own]):
                acknowledged.append(f"{pair[0]}/{number}")

    writers = [threading.Thread(target=write, args=[pair]) for pair in PAIRS]
    results = watch(cluster, other)
    try:
        for writer in writers:
            writer.start()
        cluster.until("writes succeed", lambda: len(acknowledged) > 50)
        lost[1].kill()
        await_said(cluster, other, f"goes on from {survivor.name}", "--all")
        recover_all(cluster, other)
        before = len(acknowledged)
        cluster.until("writes succeed again", lambda: len(acknowledged) > before + 10)
    finally:
        stop.set()
        for writer in writers:
            writer.join()
    assert compaction_of(results) > REVISION_MARGIN
    check_etcd_sums(cluster, other)
    assert etcd_keys(cluster, other).keys() >= {*acknowledged, "!leased", "~leased"}
    etcd(cluster, other, "lease/revoke", ID=lease)
    assert not etcd_keys(cluster, other).keys() & {"!leased", "~leased"}


@pytest.mark.full
@pytest.mark.parametrize("is_split", [False, True])
def test_a_survivor_that_is_behind_gives_no_wrong_answer_about_etcd_keys(cluster, is_split):
    survivor, lost, other = start_ranges(cluster)
    ended, unbound, kept = (etcd(cluster, other, "lease/grant", TTL=600)["ID"] for _ in range(3))
    for key, lease in (("!ended", ended), ("~ended", ended), ("#unbound", unbound), ("#kept", kept)):
        put(cluster, other, key, lease=lease)
    etcd(cluster, other, "kv/txn", success=puts(PAIRS[0], 1))
    cluster.until("the survivor has all keys", lambda: survivor.metric("etcd_debugging_mvcc_keys_total") == 6)
    survivor.stop()
    # The end of this lease has no commit in the ledger, because only the survivor still has its key.
    etcd(cluster, other, "kv/deleterange", key=b64("#unbound"))
    for lease in (unbound, ended):
        etcd(cluster, other, "lease/revoke", ID=lease)
    results = watch(cluster, other)
    etcd(cluster, other, "kv/txn", success=puts(PAIRS[0], 2))
    last = put(cluster, other, "!lost")
    assert any(event["kv"]["key"] == b64("!lost") for result in results for event in result["events"])
    for node in lost:
        node.kill()
    survivor.start()
    expiring = etcd(cluster, other, "lease/grant", TTL=2)["ID"]
    await_said(cluster, other, f"may be lost; the last has revision {last}", "--all")
    if is_split:
        split(cluster, other, "#")
    recover_all(cluster, other)

    # The transaction is torn, as the command has said. The keys of leases that have ended do not come back.
    keys = {"!0": "1", "~0": str(BALANCE - 2), "#kept": ""}
    assert etcd_keys(cluster, other) == keys
    first = compaction_of(results)
    assert compaction_of(watch(cluster, other, last + 1)) == first >= last + REVISION_MARGIN
    assert "compacted" in http(other, "/v3/kv/range", json.dumps({"key": b64("~0"), "revision": last}).encode())[1]
    assert etcd(cluster, other, "lease/timetolive", ID=kept, keys=True)["keys"] == [b64("#kept")]
    cluster.until("leases end again", lambda: {"ID": expiring} not in etcd(cluster, other, "lease/leases")["leases"])
    results = watch(cluster, other, first + 1)
    etcd(cluster, other, "lease/revoke", ID=kept)
    assert [(event["type"], event["kv"]["key"]) for event in next(results)["events"]] == [("DELETE", b64("#kept"))]
    del keys["#kept"]

    for node in lost:
        node.start()
    set_balancer(cluster, other, "on")
    await_ranges(cluster, other, 2 + is_split, replicas=3)
    split(cluster, other, "!1")
    await_ranges(cluster, other, 3 + is_split, replicas=3)
    revision = put(cluster, other, "!new")
    etcd(cluster, other, "kv/compaction", revision=revision)
    assert [etcd_keys(cluster, node) for node in lost] == [keys | {"!new": ""}] * 2
    run(cluster, "snapshot", "save", cluster.directory / "backup", *at(other))
    [node] = restore(cluster, cluster.directory / "backup", 1, arguments=())
    assert etcd_keys(cluster, node) == keys | {"!new": ""}


@pytest.mark.full
def test_a_survivor_may_have_missed_whole_splits_and_a_second_grant_of_a_lease(cluster):
    survivor, lost, other = start_ranges(cluster)
    for lease, key in ((7, "!ended"), (8, "#kept")):
        etcd(cluster, other, "lease/grant", TTL=600, ID=lease)
        put(cluster, other, key, lease=lease)
    put(cluster, other, "%plain")
    cluster.until("the survivor has all keys", lambda: survivor.metric("etcd_debugging_mvcc_keys_total") == 3)
    survivor.stop()
    etcd(cluster, other, "kv/deleterange", key=b64("!ended"))
    etcd(cluster, other, "lease/revoke", ID=7)
    etcd(cluster, other, "lease/grant", TTL=600, ID=7)
    put(cluster, other, "~new", lease=7)
    for count, key in enumerate("#%", 3):
        split(cluster, other, key)
        await_ranges(cluster, other, count, replicas=3)
    for node in lost:
        node.kill()
    survivor.start()
    await_said(cluster, other, f"goes on from {survivor.name}", "--all")
    # The other parts still need the old replica after the first is recovered, and after a restart.
    await_said(cluster, other, "no such shard", ranges(other)[0]["id"], "--yes")
    put(cluster, other, "!new")
    survivor.kill()
    survivor.start()
    recover_all(cluster, other)
    assert etcd_keys(cluster, other).keys() == {"!new", "#kept", "%plain", "~new"}
    engine = Path(survivor.flags["--data-dir"]) / "engine" / "1000000"
    cluster.until("the old replica is deleted", lambda: not engine.exists())


@pytest.mark.full
def test_a_shard_of_etcd_keys_without_any_replica_begins_empty(cluster):
    first, second, _ = cluster.start(3, ["--shards", "2"])
    cluster.until("the replica count is set", lambda: first.command("shards", "placement", "--replicas", "1") is not None)
    await_ranges(cluster, first, 2, replicas=1)
    set_balancer(cluster, first, "off")
    for index, node in enumerate((second, first)):
        place_range(cluster, first, index, [node.member_id()])
    etcd(cluster, first, "kv/txn", success=puts(PAIRS[0], 1))
    await_said(cluster, first, "no shard needs", "--all")
    second.kill()
    await_said(cluster, first, "add --allow-empty", "--all", "--yes")
    await_said(cluster, first, "no shard needs", "--all", "--yes", "--allow-empty")
    assert put(cluster, first, "!new") > REVISION_MARGIN
    assert etcd_keys(cluster, first) == {"~0": str(BALANCE - 1), "!new": ""}
