"""`quorate snapshot` saves and restores all keyspaces, users and settings."""

from __future__ import annotations

import json
import random
import socket
import struct
import subprocess
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from clusters import FOUR_SHARDS, http
from local_cluster import etcd_binaries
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
    ranges,
    redis,
    restore,
    run,
    transfers,
)
from scripts import has_reply, kill_until_reply
from tracked_orders import KEYS, Orders
from tracked_topic import Topic
from wire import Error, Status

# Together these are more than a connection and a node hold of a backup whose client does not read.
BALLAST = {f"ballast/{number:03}": f"{number:03}" * 40_000 for number in range(80)}
# One key in each of three shards, against the order of the keys. A compressed file has such a value unchanged.
MARKED = {key: random.Random(key).randbytes(12).hex() for key in ("~marked", "!marked", "Mmarked")}
EVERYTHING = {"key": "AA==", "range_end": "AA=="}
PREFACE_BYTES = 24
CONNECTION_WINDOW_UPDATE = bytes([8, 0, 0, 0, 0, 0])


@contextmanager
def stalling_proxy(port):
    """Forwards one HTTP/2 connection, whose window stays at 64 KiB until `resume` is set. Gives its port and two events."""
    stalled, resume = threading.Event(), threading.Event()

    def forward_requests(client, node):
        updates = b""
        with suppress(OSError), client.makefile("rb") as frames:
            node.sendall(frames.read(PREFACE_BYTES))
            while head := frames.read(9):
                frame = head + frames.read(int.from_bytes(head[:3]))
                if head[3:] == CONNECTION_WINDOW_UPDATE:
                    updates, frame = updates + frame, b""
                # The client's pings come regularly.
                if resume.is_set():
                    updates, frame = b"", updates + frame
                node.sendall(frame)

    def serve():
        with suppress(OSError), listener.accept()[0] as client, socket.create_connection(("127.0.0.1", port)) as node:
            threading.Thread(target=forward_requests, args=[client, node], daemon=True).start()
            received = 0
            while data := node.recv(1 << 16):
                client.sendall(data)
                received += len(data)
                if received > 8192:
                    stalled.set()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        try:
            yield listener.getsockname()[1], stalled, resume
        finally:
            resume.set()


def change_shards_and_compact(cluster, node):
    """Moves each Redis shard off its leader, and splits a shard of each keyspace. It compacts all the time."""
    members = {other.member_id() for other in cluster.nodes}

    def compacting(condition):
        def check():
            revision = etcd(cluster, node, "kv/range", key="AA==")["header"]["revision"]
            node.command("compact", revision)
            return condition()

        return check

    for shard in node.shards():
        source = shard["leader"] or shard["members"][0]
        target = min(members - set(shard["members"]))
        node.command("shards", "move", str(shard["id"]), "--from", f"{source:x}", "--to", f"{target:x}")
    cluster.until("the moves end", compacting(lambda: not any(shard["is_moving"] for shard in node.shards())))

    def is_split():
        node.command("shards", "split", "--before", "ballast/060")
        node.command("shards", "split", "1024", "--at", "100")
        shards = ranges(node)
        return len(node.shards()) == 5 and len(shards) == 3 and not any(shard["is_beginning"] for shard in shards)

    cluster.until("the splits end", compacting(is_split))


def test_a_backup_under_transfers_splits_moves_and_compactions_restores_onto_fewer_nodes(cluster):
    flags = [*FOUR_SHARDS, "--shards", "2", "--event-loops", "2", "--grpc-keepalive-interval", "0"]
    first, second, *_ = cluster.start(5, [*flags, "--election-timeout", "2000"])
    cluster.until("etcd's keys are in shards", lambda: len(ranges(first)) == 2)
    cluster.until("the setting is taken", lambda: first.command("shards", "placement", "--replicas", "3") is not None)

    def is_placed():
        shards = first.shards() + ranges(first)
        return len(shards) == 6 and all(len(it["members"]) == 3 and not it["is_moving"] for it in shards)

    cluster.until("each shard has three replicas", is_placed)
    ballast = [{"request_put": {"key": b64(key), "value": b64(value)}} for key, value in BALLAST.items()]
    for start in range(0, len(ballast), 8):
        etcd(cluster, first, "kv/txn", success=ballast[start : start + 8])
    redis(cluster, first).ask_all([("SET", key, value) for key, value in list(BALLAST.items())[:40]])
    open_accounts(cluster, first)
    backup = cluster.directory / "backup"
    orders = Orders(cluster)
    orders.advance(first)
    with (
        transfers(cluster, [first, second]),
        orders.being_placed(second),
        stalling_proxy(first.port) as (port, stalled, resume),
    ):
        command = [cluster.binary, "snapshot", "save", backup, "--json", f"--endpoints=127.0.0.1:{port}"]
        command.append(f"--timeout={10 * WITHIN_S}")
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as saving:
            try:
                cluster.until("the backup has begun", lambda: stalled.is_set() or saving.poll() is not None)
                change_shards_and_compact(cluster, second)
                assert saving.poll() is None
            finally:
                resume.set()
            output, errors = saving.communicate()
    assert saving.returncode == 0, errors
    saved = json.loads(output)
    assert saved["keyspaces"] == [{"name": "redis", "shards": 4, "keys": len(ACCOUNTS) + len(KEYS) + 40}]
    assert (saved["etcd_shards"], saved["warnings"]) == (2, [])

    restored = restore(cluster, backup, 3)
    for node in restored:
        found = balances(cluster, node)
        assert sum(found) == BALANCE * len(ACCOUNTS) and set(found) != {BALANCE}
        check_etcd_sums(cluster, node)
    orders.check(restored[0])
    assert BALLAST.items() <= etcd_keys(cluster, restored[0]).items()
    assert redis(cluster, restored[0]).ask("GET", "ballast/039") == BALLAST["ballast/039"].encode()
    assert [len(shard["members"]) for shard in restored[0].shards()] == [3] * 4
    await_ranges(cluster, restored[0], 2, replicas=3)
    assert json.loads(restored[0].command("shards", "placement", "--json"))["replicas"] == 3


def put_in_each_shard(cluster, node, name, **fields):
    """Writes three keys in one transaction, and returns its revision."""
    puts = [{"key": b64(key[0] + name), "value": b64(MARKED.get(key[0] + name, "v")), **fields} for key in MARKED]
    return int(etcd(cluster, node, "kv/txn", success=[{"request_put": put} for put in puts])["header"]["revision"])


def is_compacted(node, revision):
    return "has been compacted" in http(node, "/v3/kv/range", json.dumps(EVERYTHING | {"revision": revision}).encode())[1]


def write_history(cluster, node):
    """Returns a lease that has a key in each shard, the compacted revision, and the last one."""
    lease = etcd(cluster, node, "lease/grant", TTL=100_000)["ID"]
    for name in ("marked", "again", "again"):
        compacted = put_in_each_shard(cluster, node, name)
    put_in_each_shard(cluster, node, "leased", lease=lease)
    etcd(cluster, node, "kv/deleterange", key=b64("Magain"))
    last = put_in_each_shard(cluster, node, "again")
    cluster.until("the compaction", lambda: node.command("compact", str(compacted)) or is_compacted(node, compacted - 1))
    return lease, compacted, last


def watch(node, first, last):
    """The events of all keys from one revision to another."""
    request = json.dumps({"create_request": EVERYTHING | {"start_revision": first, "prev_kv": True}}).encode()
    events = []
    with urllib.request.urlopen(f"http://127.0.0.1:{node.port}/v3/watch", request, WITHIN_S) as lines:
        while not events or int(events[-1]["kv"]["mod_revision"]) < last:
            result = json.loads(lines.readline())["result"]
            assert not result.get("canceled"), result
            events += result.get("events", [])
    return events


def history(cluster, node, first, last):
    """The keys at each of some revisions, and the events between them."""
    keys = [etcd(cluster, node, "kv/range", revision=revision, **EVERYTHING)["kvs"] for revision in range(first, last + 1)]
    return keys, watch(node, first + 1, last) if first < last else []


def has_two_of_three_shards(restored):
    files = [path.read_bytes() for path in Path(restored["data_dir"]).rglob("*") if path.is_file()]
    assert sum(any(value.encode() in file for file in files) for value in MARKED.values()) == 2
    assert (restored["totalKey"], restored["etcd_shards"]) == (9, 3)


def check_that_shards_go_on(cluster, lease, revision):
    """Compares the replicas of a restored cluster, splits and moves a shard, and writes to all."""
    node = cluster.nodes[0]
    cluster.until("shards are compared", lambda: sum(it.metric("quorate_shard_comparisons_total") for it in cluster.nodes) >= 14)
    keys = etcd_keys(cluster, node)
    cluster.until("a split", lambda: node.command("shards", "split", "--before", "~b") or len(ranges(node)) == 4)
    await_ranges(cluster, node, 4, replicas=2)
    shard = ranges(node)[0]
    [target] = {other.member_id() for other in cluster.nodes} - set(shard["members"])
    move = ["shards", "move", str(shard["id"]), "--from", f"{shard['members'][0]:x}", "--to", f"{target:x}"]
    cluster.until("a move", lambda: node.command(*move) or any(target in it["members"] for it in ranges(node)[:1]))
    await_ranges(cluster, node, 4, replicas=2)
    last = put_in_each_shard(cluster, node, "new")
    assert [event["kv"]["key"] for event in watch(node, revision + 1, last)[:3]] == [b64(key[0] + "new") for key in MARKED]
    assert len(etcd(cluster, node, "lease/timetolive", ID=lease, keys=True)["keys"]) == 3
    expected = {key: value for key, value in keys.items() if "leased" not in key} | {key[0] + "new": "v" for key in MARKED}
    revoke = json.dumps({"ID": lease}).encode()
    cluster.until("the lease ends", lambda: http(node, "/v3/lease/revoke", revoke)[0] in (200, 404))
    for other in cluster.nodes:
        assert etcd_keys(cluster, other) == expected
        assert other.metric("quorate_damage_found_total") == 0


@pytest.mark.parametrize("bump", [0, pytest.param(1000, marks=pytest.mark.full)])
def test_users_settings_history_and_all_kinds_of_values_are_restored_in_shards_and_tokens_rise(cluster, bump):
    [node] = cluster.start(1, [*FOUR_SHARDS, "--shards", "3", "--bcrypt-cost", "4"])
    await_ranges(cluster, node, 3, replicas=1)
    placement = ["shards", "placement", "--replicas", "2", "--balancer", "off"]
    cluster.until("the settings are taken", lambda: node.command(*placement) is not None)
    lease, compacted, last = write_history(cluster, node)
    past = history(cluster, node, last if bump else compacted, last)
    writes = ["HSET h f v", "RPUSH l a b", "ZADD z 1 m", "XADD x 1-1 f v", "SET t v EX 100000", "MOVE h 3"]
    redis(cluster, node).ask_all([line.split() for line in [*writes, "CONFIG SET maxmemory 123456789"]])
    script = redis(cluster, node).ask("SCRIPT", "LOAD", "return 7")
    orders = Orders(cluster)
    orders.advance(node)
    for words in ["user add root:secret", "user add guest:secret", "auth enable"]:
        run(cluster, *words.split(), *at(node))
    backup = cluster.directory / "backup"
    save = ["snapshot", "save", backup, *at(node)]
    assert "user name is empty" in run(cluster, *save, code=1).stderr
    assert "permission denied" in run(cluster, *save, "--user=guest:secret", code=1).stderr
    assert "redis: 8 keys in 4 shards" in run(cluster, *save, "--user=root:secret").stdout
    client = redis(cluster, node)
    client.ask("AUTH", "root", "secret")
    later_token = client.ask("LOCK.ACQUIRE", "lock", "old", 1000)

    flags = [f"--bump-revision={bump}", "--mark-compacted"] if bump else []
    node, *_ = restore(cluster, backup, 3, ["--redis", "--corrupt-check-time", "200ms"], flags, has_two_of_three_shards)
    client = redis(cluster, node)
    assert client.ask("GET", "t").text.startswith("NOAUTH")
    assert client.ask("AUTH", "root", "secret") == Status("OK")
    assert client.ask("LOCK.ACQUIRE", "lock", "new", 1000) > max(later_token, TOKEN_MARGIN)
    reads = ["LRANGE l 0 -1", "ZSCORE z m", "XLEN x", "CONFIG GET maxmemory", "SELECT 3", "HGET h f"]
    expected = [[b"a", b"b"], b"1", 1, [b"maxmemory", b"123456789"], Status("OK"), b"v"]
    assert 0 < client.ask("TTL", "t") <= 100000
    assert client.ask("EVALSHA", script, 0) == 7
    assert client.ask_all([line.split() for line in reads]) == expected

    assert "permission denied" in run(cluster, "get", "Mmarked", "--user=guest:secret", *at(node), code=1).stderr
    run(cluster, "auth", "disable", "--user=root:secret", *at(node))
    orders.check(node)
    orders.advance(node)
    assert orders.token > TOKEN_MARGIN
    compacted, last = (last + bump if bump else compacted), last + bump
    for node in cluster.nodes:
        assert int(etcd(cluster, node, "kv/range", key="AA==")["header"]["revision"]) == last
        assert history(cluster, node, compacted, last) == past
        cluster.until("older revisions are refused", lambda node=node: is_compacted(node, compacted - 1))
    check_that_shards_go_on(cluster, lease, last)


def test_a_cut_or_altered_file_is_refused_and_etcd_restores_the_whole_one(cluster):
    [node] = cluster.start(1, FOUR_SHARDS)
    redis(cluster, node).ask_all([("SET", f"key{number}", "v" * 100) for number in range(100)])
    etcd(cluster, node, "kv/put", key=b64("a"), value=b64("b"))
    backup, broken, target = (cluster.directory / name for name in ("backup", "broken", "target"))
    run(cluster, "snapshot", "save", backup, *at(node))
    whole = backup.read_bytes()
    appendix = int.from_bytes(whole[272:280], "little")
    cuts = [whole[:length] for length in (appendix, appendix + 32, appendix + 544, len(whole) - 32, len(whole) - 1)]
    places = (256, appendix + 5, len(whole) - 1000, len(whole) - 1)
    flips = [whole[:place] + bytes([whole[place] ^ 1]) + whole[place + 1 :] for place in places]
    for content in cuts + flips:
        broken.write_bytes(content)
        assert "use another copy" in run(cluster, "snapshot", "status", broken, code=1).stderr
        for flags in [[], ["--skip-hash-check"]] if content in cuts else [[]]:
            run(cluster, "snapshot", "restore", broken, "--data-dir", target, *flags, code=1)
            assert not target.exists()

    subprocess.run([etcd_binaries() / "etcdutl", "snapshot", "restore", backup, "--data-dir", target], check=True)
    # etcd's own data file has the appendix as unused space, and must not pass for a backup that is cut short.
    status = json.loads(run(cluster, "snapshot", "status", target / "member/snap/db", "--json").stdout)
    assert (status["totalKey"], status["keyspaces"], status["etcd_shards"]) == (1, [], 0)


@pytest.mark.parametrize("etcd_shards", [0, pytest.param(3, marks=pytest.mark.full)])
def test_a_shard_without_a_replica_is_named_and_restored_empty(cluster, etcd_shards):
    first, _, _ = cluster.start(3, [*FOUR_SHARDS, *(["--shards", "3"] if etcd_shards else [])])
    await_ranges(cluster, first, etcd_shards, replicas=3)
    cluster.until("the setting is taken", lambda: first.command("shards", "placement", "--replicas", "1") is not None)
    cluster.until("the moves end", lambda: all(len(it["members"] + it["leaving"]) == 1 for it in first.shards()))
    await_ranges(cluster, first, etcd_shards, replicas=1)
    cluster.until("the balancer is off", lambda: first.command("shards", "placement", "--balancer", "off") is not None)
    cluster.until("the moves end", lambda: all(len(it["members"] + it["leaving"]) == 1 for it in first.shards()))
    await_ranges(cluster, first, etcd_shards, replicas=1)
    open_accounts(cluster, first)
    put_in_each_shard(cluster, first, "marked")
    holders = {key: shard["members"] for key, shard in zip(sorted(MARKED), ranges(first))}
    slots = [ask(first, "CLUSTER", "KEYSLOT", account) for account in ACCOUNTS]
    shards = first.shards()
    [victim] = [node for node in cluster.nodes if [node.member_id()] == shards[0]["members"]]
    lost = [(it["first_slot"], it["last_slot"]) for it in shards if it["members"] == shards[0]["members"]]
    survivor = next(node for node in cluster.nodes if node is not victim)
    gone = {key for key, members in holders.items() if members == shards[0]["members"]}
    # Each replica has applied its last commit once it has answered.
    etcd_keys(cluster, survivor)
    victim.kill()
    backup = cluster.directory / "backup"
    said = run(cluster, "snapshot", "save", backup, "--salvage", *at(survivor)).stderr
    assert said.count("of redis: that data is missing") == len(lost) and said.count("the keys of etcd") == len(gone)
    assert all(f"slots {low}-{high} of redis" in said for low, high in lost)

    [node] = restore(cluster, backup, 1)
    expected = [None if any(low <= slot <= high for low, high in lost) else b"1000" for slot in slots]
    client = redis(cluster, node)
    assert client.ask_all([("GET", account) for account in ACCOUNTS]) == expected
    token = client.ask("LOCK.ACQUIRE", ACCOUNTS[expected.index(None)], "new", 1000)
    assert not isinstance(token, Error) and token > TOKEN_MARGIN
    await_ranges(cluster, node, etcd_shards, replicas=1)
    assert etcd_keys(cluster, node).keys() & MARKED.keys() == MARKED.keys() - gone
    put_in_each_shard(cluster, node, "marked")
    assert MARKED.items() <= etcd_keys(cluster, node).items()


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def test_the_peer_port_gives_no_view_for_a_ticket_that_no_member_confirms(cluster):
    nodes = cluster.start(2)
    cluster_id = varint(int(etcd(cluster, nodes[0], "maintenance/status")["header"]["cluster_id"]))
    for named in nodes:
        # A `ViewRequest` for all replicas, in the name of a member, as field 16 of a question.
        request = b"\x08" + varint(named.member_id()) + b"\x11" + bytes(range(8)) + b"\x20\x00"
        question = b"\x08" + cluster_id + b"\x82\x01" + varint(len(request)) + request
        with socket.create_connection(("127.0.0.1", nodes[0].port + 1), WITHIN_S) as peer, peer.makefile("rb") as frames:
            peer.sendall(struct.pack("<IBBHI", len(question), 4, 1, 0, crc32c(question)) + question)
            answer = frames.read(int.from_bytes(frames.read(12)[:4], "little"))
        permission_denied = b"\x10\x10"
        assert answer == b"\x08" + cluster_id + permission_denied


def test_a_backup_that_waits_for_a_script_keeps_no_other_shard_locked(cluster):
    (node,) = cluster.start_kafka(1, (*FOUR_SHARDS, "--event-loops", "1"))
    clock = Topic(cluster, "clock")
    clock.write()
    runner, writer, before = cluster.connect(), cluster.connect(), node.cpu_s()
    # The key a is in the last shard, and b in the first.
    runner.send("EVAL", "while true do end", 1, "a")
    cluster.until("the script runs", lambda: node.cpu_s() > before + 1)
    with ThreadPoolExecutor(1) as pool:
        saving = pool.submit(run, cluster, "snapshot", "save", cluster.directory / "backup", *at(node))
        end, longest = node.cpu_s() + 3, 0
        while node.cpu_s() < end and not saving.done():
            # Records are the clock. They share the event loop and its log with the write, so a slow machine delays both.
            records = 0
            writer.send("SET", "b", 1)
            while not has_reply(writer):
                clock.write()
                records += 1
            assert writer.read() == Status("OK")
            longest = max(longest, records)
        kill_until_reply(node, runner)
        saving.result()
    assert longest < 30
