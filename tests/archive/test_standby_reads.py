"""What a standby answers before its promotion."""

import json
import re
import shutil
import time
from base64 import b64decode
from contextlib import closing
from pathlib import Path

from clusters import FOUR_SHARDS, http
from doctor_findings import await_findings
from eventual_keys import declare
from kafka_connection import Connection
from kafka_protocol import batch
from local_cluster import ROOT
from nodes import KAFKA_PORT_OFFSET, ask
from restore_points import archive_to_folder, next_point
from restoring import (
    ACCOUNTS,
    BALANCE,
    PAIRS,
    at,
    await_ranges,
    b64,
    etcd,
    open_accounts,
    redis,
    run,
    transfers,
    try_etcd,
)
from standbys import start_standby

ALL_APIS = [*FOUR_SHARDS, "--consul", "--kafka", f"--kafka-port-offset={KAFKA_PORT_OFFSET}"]
POLICY_VIOLATION = 44


def stale_keys(node):
    """All of etcd's keys; none if the node does not answer."""
    answer = try_etcd(node, "kv/range", key="AA==", range_end="AA==", serializable=True)
    return answer and {b64decode(it["key"]).decode(): b64decode(it.get("value", "")).decode() for it in answer.get("kvs", [])}


def test_all_apis_answer_stale_reads_and_refuse_writes(cluster):
    [old] = cluster.start(1, ALL_APIS)
    cluster.await_level()
    declare(cluster, "cart:", 1, 1, 1)
    cluster.until("the topic exists", lambda: old.command("topic", "create", "orders", "--partitions=1") is not None)
    archive = archive_to_folder(cluster)
    standby = start_standby(cluster, archive, 1, ALL_APIS)
    [new] = standby.nodes
    for number in range(2):
        value = f"value-{number}"
        redis(cluster, old).ask_all([("MSET", "a", value, "b", value), ("SET", "cart:1", value)])
        etcd(cluster, old, "kv/put", key=b64("key"), value=b64(value))
        assert http(old, "/v1/kv/setting", value.encode(), method="PUT")[0] == 200
        run(cluster, "topic", "produce", "orders", value, *at(old))
        standby.catch_up()
        client = redis(cluster, new)
        assert client.ask("MGET", "a", "b") == [value.encode()] * 2
        assert client.ask("GET", "cart:1") == client.ask("EVAL_RO", "return redis.call('GET', KEYS[1])", 1, "a") == value.encode()
        assert stale_keys(new)["key"] == http(new, "/v1/kv/setting?raw&stale")[1] == value
        cluster.until("the record is read", lambda: value in (new.command("topic", "consume", "orders") or ""))  # noqa: B023

    for write in ("SET", "k", 1), ("MSET", "a", 1, "b", 2), ("SET", "cart:1", 1), ("EVAL", "return 1", 1, "k"), ("FLUSHALL",):
        assert "READONLY" in str(client.ask(*write)), write
    for words in ("put", "k", "v"), ("lease", "grant", "60"), ("user", "add", "late", "--no-password"), ("topic", "create", "late"):
        assert "takes no writes" in run(cluster, *words, *at(new), code=1).stderr
    assert http(new, "/v1/kv/k", b"v", method="PUT")[0] == 503
    with closing(Connection(new.kafka_port)) as broker:
        assert broker.produce("orders", batch(b"late"))["ErrorCode"] == POLICY_VIOLATION
    # These reads ask for the newest data.
    assert "standby" in run(cluster, "get", "key", *at(new), code=1).stderr
    assert http(new, "/v1/kv/setting?consistent")[0] >= 500
    assert "standby" in run(cluster, "snapshot", "save", cluster.directory / "file", *at(new), code=1).stderr
    assert not re.findall(".*(?:WARN|ERROR).*", new.log.read_text())


def test_no_read_sees_a_part_of_a_transaction_while_members_are_lost(cluster):
    arguments = [*FOUR_SHARDS, "--shards=2"]
    [old] = cluster.start(1, arguments)
    cluster.await_level()
    await_ranges(cluster, old, 2, 1)
    open_accounts(cluster, old)
    # Each shard has three replicas, so some reads go to another member.
    standby = start_standby(cluster, archive_to_folder(cluster), 4, arguments)
    standby.catch_up()

    def reads_new_states(node):
        seen = set(), set()

        def has_seen_enough():
            if isinstance(values := ask(node, "MGET", *ACCOUNTS), list):
                assert sum(map(int, values)) == BALANCE * len(ACCOUNTS)
                seen[0].add(tuple(values))
            if keys := stale_keys(node):
                assert [int(keys[first]) + int(keys[second]) for first, second in PAIRS] == [BALANCE] * len(PAIRS)
                seen[1].add(tuple(keys.values()))
            return min(map(len, seen)) >= 3

        cluster.until(f"{node.name} answers from several points", has_seen_enough)

    with transfers(cluster, [old]):
        for node in standby.nodes:
            reads_new_states(node)
        lost, *others = standby.nodes
        lost.kill()
        for node in others:
            reads_new_states(node)
        shutil.rmtree(Path(lost.flags["--data-dir"]))
        lost.start()
        reads_new_states(lost)
    standby.switch()
    assert sum(map(int, redis(cluster, lost).ask("MGET", *ACCOUNTS))) == BALANCE * len(ACCOUNTS)


def test_time_stands_still_without_the_source_and_all_tools_show_the_lag(cluster):
    [old] = cluster.start(1, ["--redis"])
    cluster.await_level()
    archive = archive_to_folder(cluster)
    standby = start_standby(cluster, archive, 1, ["--redis"])
    standby.catch_up()
    [new] = standby.nodes
    cluster.until("it is ready", lambda: http(new, "/readyz")[0] == 200)
    await_findings(cluster.binary, new, {})
    assert "standby: this member is" in run(cluster, "status", *at(new)).stdout
    assert (new.metric("quorate_standby_point") > 0, new.metric("quorate_standby_failing")) == (True, 0)
    in_alerts = set(re.findall(r"quorate_standby_\w+", (ROOT / "deploy/prometheus/quorate.rules.yml").read_text()))
    assert in_alerts and in_alerts <= set(http(new, "/metrics")[1].split())

    def has_both():
        return ask(new, "GET", "brief") == b"v" and stale_keys(new) == {"brief": ""}

    def stops_with_both():
        """On a slow machine, the keys may expire before the source stops."""
        lease = etcd(cluster, old, "lease/grant", TTL=3)["ID"]
        try_etcd(old, "kv/put", key=b64("brief"), lease=lease)
        ask(old, "SET", "brief", "v", "PX", 3000)
        next_point(cluster, archive)
        old.kill()
        point = json.loads(run(cluster, "backup", "restore", archive, "--dry-run", "--json").stdout)["point"]
        standby.until("it has the last point", lambda it: it["point"] == point)
        if not has_both():
            old.start()
        return has_both()

    while not stops_with_both():
        cluster.await_ready(old)
    cluster.nodes = [new]
    time.sleep(4)
    assert has_both()
    assert new.metric("quorate_standby_lag_seconds") >= 4
    assert json.loads(run(cluster, "status", "--json", *at(new)).stdout)[0]["standby"]["lag_ms"] >= 4000
    assert re.search(r'"standby":{[^}]*"lag_ms":\d{4}', http(new, "/console/api/report", b"{}", {"Content-Type": "application/json"})[1])


def test_the_users_are_those_of_the_source_and_the_tokens_are_not(cluster):
    [old] = cluster.start(1, ["--redis"])
    cluster.await_level()
    etcd(cluster, old, "kv/put", key=b64("open/key"), value=b64("v"))
    archive = archive_to_folder(cluster)
    for path, request in {
        "user/add": {"name": "root", "password": "secret"},
        "user/grant": {"user": "root", "role": "root"},
        "enable": {},
    }.items():
        etcd(cluster, old, f"auth/{path}", **request)
    standby = start_standby(cluster, archive, 2, ["--redis"])
    standby.catch_up()
    new, other = standby.nodes

    def token(node, name):
        return etcd(cluster, node, "auth/authenticate", name=name, password="secret")["token"]

    def may_read(node, token, key="open/key"):
        request = json.dumps({"key": b64(key), "serializable": True}).encode()
        return http(node, "/v3/kv/range", request, {"Authorization": token})[0] == 200

    def as_root(path, **request):
        assert http(old, f"/v3/auth/{path}", json.dumps(request).encode(), {"Authorization": token(old, "root")})[0] == 200

    assert stale_keys(new) is None and "NOAUTH" in str(ask(new, "GET", "key"))
    own = token(new, "root")
    cluster.until("all members take the token", lambda: may_read(new, own) and may_read(other, own))
    assert not may_read(old, own) and not may_read(new, token(old, "root"))

    as_root("user/add", name="reader", password="secret")
    as_root("role/add", name="readers")
    as_root("role/grant", name="readers", perm={"permType": "READ", "key": b64("open/key")})
    as_root("user/grant", user="reader", role="readers")
    standby.catch_up()
    reader = token(new, "reader")
    assert may_read(new, reader) and not may_read(new, reader, "closed")
    as_root("user/delete", name="reader")
    standby.catch_up()
    assert not may_read(new, reader)
