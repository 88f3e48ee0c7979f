"""`quorate snapshot` saves and restores all keyspaces, users and settings."""

from __future__ import annotations

import json
import socket
import struct
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

from clusters import FOUR_SHARDS
from local_cluster import etcd_binaries
from nodes import WITHIN_S, ask
from restoring import (
    ACCOUNTS,
    BALANCE,
    TOKEN_MARGIN,
    at,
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
from scripts import has_reply, kill_until_reply
from wire import Error, Status

# Together these are more than a connection and a node hold of a backup whose client does not read.
BALLAST = {f"ballast/{number:03}": f"{number:03}" * 40_000 for number in range(80)}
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


def ranges(node):
    return json.loads(node.command("shards", "list", "--json", "--keyspace", "etcd") or "[]")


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
    with transfers(cluster, [first, second]), stalling_proxy(first.port) as (port, stalled, resume):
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
    assert saved["keyspaces"] == [{"name": "redis", "shards": 4, "keys": len(ACCOUNTS) + 40}]
    assert saved["warnings"] == []

    restored = restore(cluster, backup, 3)
    for node in restored:
        found = balances(cluster, node)
        assert sum(found) == BALANCE * len(ACCOUNTS) and set(found) != {BALANCE}
        check_etcd_sums(cluster, node)
    assert BALLAST.items() <= etcd_keys(cluster, restored[0]).items()
    assert redis(cluster, restored[0]).ask("GET", "ballast/039") == BALLAST["ballast/039"].encode()
    assert [len(shard["members"]) for shard in restored[0].shards()] == [3] * 4
    assert json.loads(restored[0].command("shards", "placement", "--json"))["replicas"] == 3


def test_users_settings_and_all_kinds_of_values_are_restored_and_tokens_rise(cluster):
    [node] = cluster.start(1, [*FOUR_SHARDS, "--bcrypt-cost", "4"])
    writes = ["HSET h f v", "RPUSH l a b", "ZADD z 1 m", "XADD x 1-1 f v", "SET t v EX 100000", "MOVE h 3"]
    redis(cluster, node).ask_all([line.split() for line in [*writes, "CONFIG SET maxmemory 123456789"]])
    script = redis(cluster, node).ask("SCRIPT", "LOAD", "return 7")
    for words in ["user add root:secret", "user add guest:secret", "auth enable"]:
        run(cluster, *words.split(), *at(node))
    backup = cluster.directory / "backup"
    save = ["snapshot", "save", backup, *at(node)]
    assert "user name is empty" in run(cluster, *save, code=1).stderr
    assert "permission denied" in run(cluster, *save, "--user=guest:secret", code=1).stderr
    assert "redis: 5 keys in 4 shards" in run(cluster, *save, "--user=root:secret").stdout
    client = redis(cluster, node)
    client.ask("AUTH", "root", "secret")
    later_token = client.ask("LOCK.ACQUIRE", "lock", "old", 1000)

    node, _ = restore(cluster, backup, 2)
    client = redis(cluster, node)
    assert client.ask("GET", "t").text.startswith("NOAUTH")
    assert client.ask("AUTH", "root", "secret") == Status("OK")
    assert client.ask("LOCK.ACQUIRE", "lock", "new", 1000) > max(later_token, TOKEN_MARGIN)
    reads = ["LRANGE l 0 -1", "ZSCORE z m", "XLEN x", "CONFIG GET maxmemory", "SELECT 3", "HGET h f"]
    expected = [[b"a", b"b"], b"1", 1, [b"maxmemory", b"123456789"], Status("OK"), b"v"]
    assert 0 < client.ask("TTL", "t") <= 100000
    assert client.ask("EVALSHA", script, 0) == 7
    assert client.ask_all([line.split() for line in reads]) == expected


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
    assert (status["totalKey"], status["keyspaces"]) == (1, [])


def test_a_shard_without_a_replica_is_named_and_restored_empty(cluster):
    first, _, _ = cluster.start(3, FOUR_SHARDS)
    cluster.until("the setting is taken", lambda: first.command("shards", "placement", "--replicas", "1") is not None)
    cluster.until("the moves end", lambda: all(len(it["members"] + it["leaving"]) == 1 for it in first.shards()))
    cluster.until("the balancer is off", lambda: first.command("shards", "placement", "--balancer", "off") is not None)
    cluster.until("the moves end", lambda: all(len(it["members"] + it["leaving"]) == 1 for it in first.shards()))
    open_accounts(cluster, first)
    slots = [ask(first, "CLUSTER", "KEYSLOT", account) for account in ACCOUNTS]
    shards = first.shards()
    [victim] = [node for node in cluster.nodes if [node.member_id()] == shards[0]["members"]]
    lost = [(it["first_slot"], it["last_slot"]) for it in shards if it["members"] == shards[0]["members"]]
    victim.kill()
    survivor = next(node for node in cluster.nodes if node is not victim)
    backup = cluster.directory / "backup"
    said = run(cluster, "snapshot", "save", backup, "--salvage", *at(survivor)).stderr
    assert said.count("that data is missing") == len(lost)
    assert all(f"slots {low}-{high} of redis" in said for low, high in lost)

    [node] = restore(cluster, backup, 1)
    expected = [None if any(low <= slot <= high for low, high in lost) else b"1000" for slot in slots]
    client = redis(cluster, node)
    assert client.ask_all([("GET", account) for account in ACCOUNTS]) == expected
    token = client.ask("LOCK.ACQUIRE", ACCOUNTS[expected.index(None)], "new", 1000)
    assert not isinstance(token, Error) and token > TOKEN_MARGIN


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
    (node,) = cluster.start(1, FOUR_SHARDS)
    runner, writer, before = cluster.connect(), cluster.connect(), node.cpu_s()
    # The key a is in the last shard, and b in the first.
    runner.send("EVAL", "while true do end", 1, "a")
    cluster.until("the script runs", lambda: node.cpu_s() > before + 1)
    with ThreadPoolExecutor(1) as pool:
        saving = pool.submit(run, cluster, "snapshot", "save", cluster.directory / "backup", *at(node))
        end, longest = node.cpu_s() + 3, 0
        while node.cpu_s() < end and not saving.done():
            # Puts are the clock. They share the log with the write, so a slow machine delays both.
            puts = 0
            writer.send("SET", "b", 1)
            while not has_reply(writer):
                etcd(cluster, node, "kv/put", key=b64("clock"))
                puts += 1
            assert writer.read() == Status("OK")
            longest = max(longest, puts)
        kill_until_reply(node, runner)
        saving.result()
    assert longest < 30
