"""What a standby answers before its promotion."""

import json
import os
import random
import re
import shutil
import signal
import time
from base64 import b64decode
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from threading import Event

import pytest
from clusters import FOUR_SHARDS, http, node_ports
from doctor_findings import await_findings
from eventual_keys import declare
from kafka_connection import SECRET, Connection
from kafka_protocol import batch
from local_cluster import ROOT
from nodes import KAFKA_PORT_OFFSET, WITHIN_S, ask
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
from standbys import Standby, start_standby
from wire import Connection as RedisConnection
from wire import Error, Push

ALL_APIS = [*FOUR_SHARDS, "--consul", "--kafka", f"--kafka-port-offset={KAFKA_PORT_OFFSET}"]
POLICY_VIOLATION = 44
SUM_SCRIPT = "local sum = 0; for _, key in ipairs(KEYS) do sum = sum + redis.call('GET', key) end; return sum"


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
    # A broker publishes such a setting before it opens its port, but a standby cannot.
    properties = cluster.directory / "server.properties"
    properties.write_text("num.partitions=3\n")
    standby = start_standby(cluster, archive, 1, [*ALL_APIS, f"--kafka-config={properties}"])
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

    # Client libraries load a script, and call it without `_RO`.
    digest = client.ask("SCRIPT", "LOAD", "return redis.call(unpack(ARGV))")
    assert isinstance(digest, bytes), digest
    for keys in [], ["a"], ["a", "b"]:
        assert client.ask("EVALSHA", digest, len(keys), *keys, "MGET", "a", "b") == [value.encode()] * 2
        assert "READONLY" in str(client.ask("EVALSHA", digest, len(keys), *keys, "DEL", "a"))
    for write in ("SET", "k", 1), ("MSET", "a", 1, "b", 2), ("SET", "cart:1", 1), ("EVAL", "#!lua\nreturn 1", 1, "k"), ("FLUSHALL",):
        assert "READONLY" in str(client.ask(*write)), write
    for words in ("put", "k", "v"), ("lease", "grant", "60"), ("user", "add", "late", "--no-password"), ("topic", "create", "late"):
        assert "takes no writes" in run(cluster, *words, *at(new), code=1).stderr
    assert http(new, "/v1/kv/k", b"v", method="PUT")[0] == 503
    with closing(Connection(new.kafka_port)) as broker:
        assert broker.produce("orders", batch(b"late"))["ErrorCode"] == POLICY_VIOLATION
        # librdkafka sends the epoch 0 if the metadata names none.
        assert broker.fetch("orders", 0, CurrentLeaderEpoch=0)["ErrorCode"] == 0
        wanted = [{"Name": "orders", "Partitions": [{"PartitionIndex": 0, "Timestamp": -1, "CurrentLeaderEpoch": 0}]}]
        assert broker.ask("ListOffsets", 7, ReplicaId=-1, Topics=wanted)["Topics"][0]["Partitions"][0]["Offset"] == 2
    # These reads ask for the newest data.
    assert "standby" in run(cluster, "get", "key", *at(new), code=1).stderr
    assert http(new, "/v1/kv/setting?consistent")[0] >= 500
    assert "standby" in run(cluster, "snapshot", "save", cluster.directory / "file", *at(new), code=1).stderr
    assert "is a standby" in run(cluster, "standby", "release", "--yes", *at(new), code=1).stderr
    assert "standby: this member is" in run(cluster, "backup", "status", *at(new)).stdout
    # Proxies and clients look for the primary in these replies.
    assert client.ask("ROLE")[0] == b"slave" and b"role:slave" in client.ask("INFO", "replication") and b"replica" in client.ask("HELLO")
    assert len(client.ask("SENTINEL", "replicas", "mymaster")) == 1
    assert not re.findall(".*(?:WARN|ERROR).*", new.log.read_text())


@pytest.mark.parametrize("layout", [[], ["--shards=2"]], ids=["root", "shards"])
def test_watches_blocked_reads_and_caches_get_the_changes_of_each_point(cluster, layout):
    arguments = [*ALL_APIS, *layout]
    [old] = cluster.start(1, arguments)
    cluster.await_level()
    first = etcd(cluster, old, "kv/put", key=b64("!watched"), value=b64("first"))["header"]["revision"]
    assert http(old, "/v1/kv/setting", b"first", method="PUT")[0] == 200
    source = redis(cluster, old)
    source.ask("SET", "cached", "first")
    standby = start_standby(cluster, archive_to_folder(cluster), 1, arguments)
    standby.catch_up()
    [new] = standby.nodes
    watch = cluster.prepare_program("watch", [cluster.binary, "watch", "!", "~~", f"--rev={first}", *at(new)])
    watch.start()
    blocked, cache = redis(cluster, new), redis(cluster, new)
    blocked.send("XREAD", "BLOCK", 0, "STREAMS", "stream", 0)
    assert cache.ask_all([("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("GET", "cached")])[-1] == b"first"
    index = json.loads(http(new, "/v1/kv/setting?stale")[1])[0]["ModifyIndex"]

    with ThreadPoolExecutor(1) as pool:
        query = pool.submit(http, new, f"/v1/kv/setting?stale&raw&index={index}&wait={WITHIN_S}s")
        source.ask_all([("XADD", "stream", "1-1", "a", "b"), ("SET", "cached", "second")])
        assert http(old, "/v1/kv/setting", b"second", method="PUT")[0] == 200
        assert query.result() == (200, "second")
    assert blocked.read() == [[b"stream", [[b"1-1", [b"a", b"b"]]]]]
    assert isinstance(push := cache.read(), Push) and "invalidate" in str(push)

    # A new base replaces the mirrors between two changes.
    for number in range(20):
        etcd(cluster, old, "kv/put", key=b64("~watched" if number % 2 else "!watched"), value=b64(f"value-{number}"))
        if number == 10:
            run(cluster, "backup", "rebase", *at(old))
    watch.await_output("value-19")
    values = list(dict.fromkeys(re.findall(r"first|value-\d+", watch.log.read_text())))
    assert values == ["first", *(f"value-{number}" for number in range(20))]


@pytest.mark.parametrize("members", [1, pytest.param(4, marks=pytest.mark.full)])
def test_subscribers_get_each_message_and_notification_of_the_source_once(cluster, members):
    [old] = cluster.start(1, FOUR_SHARDS)
    cluster.await_level()
    source = redis(cluster, old)
    source.ask_all([("CONFIG", "SET", "notify-keyspace-events", "Ex"), ("PUBLISH", "news", "early")])
    standby = start_standby(cluster, archive_to_folder(cluster), members, FOUR_SHARDS)
    standby.catch_up()
    # Of four members, each lacks some shard, and asks whichever other member has its point.
    subscribers = [cluster.connect(node) for node in standby.nodes]
    for subscriber in subscribers:
        subscriber.pipeline([("SUBSCRIBE", "news"), ("SUBSCRIBE", "__keyevent@0__:expired"), ("SSUBSCRIBE", "sharded")])

    for number in range(4):
        text = str(number).encode()
        for command, expected in (
            (("PUBLISH", "news", text), [b"message", b"news", text]),
            (("SPUBLISH", "sharded", text), [b"smessage", b"sharded", text]),
            (("EVAL", "return redis.call('PUBLISH', 'news', KEYS[1])", 1, text), [b"message", b"news", text]),
            (("SET", text, 1, "PX", 1), [b"message", b"__keyevent@0__:expired", text]),
        ):
            source.ask(*command)
            assert [it.read() for it in subscribers] == [expected] * members


@pytest.mark.full
def test_each_partition_is_led_by_a_broker_although_some_members_are_none(cluster):
    [old] = cluster.start_kafka()
    cluster.await_level()
    with closing(Connection(old.kafka_port)) as broker:
        broker.create_topic("orders", 24)
    archive, ports = archive_to_folder(cluster), node_ports(4)
    flags = [f"--standby-of={archive}", "--initial-cluster-token=west"]
    (directory := cluster.directory / "west").mkdir()
    # Each partition has three mirrors, so at least one of the two brokers has it.
    nodes = [cluster.prepare(ports, [*flags, *(old.arguments if index < 2 else [])], None, index, directory) for index in range(4)]
    for node in nodes:
        node.start()
    Standby(cluster, archive, nodes, "west").catch_up()

    def knows_all_leaders(node):
        with closing(Connection(node.kafka_port)) as broker:
            [topic] = broker.ask("Metadata", 9, Topics=[{"Name": "orders"}])["Topics"]
        return sum(it["LeaderId"] >= 0 for it in topic["Partitions"]) == 24

    cluster.until("each partition has a leader", lambda: all(map(knows_all_leaders, nodes[:2])))


def test_a_member_answers_all_apis_without_a_majority(cluster):
    [old] = cluster.start(1, ALL_APIS)
    cluster.await_level()
    cluster.until("the topic exists", lambda: old.command("topic", "create", "orders", "--partitions=1") is not None)
    standby = start_standby(cluster, archive_to_folder(cluster), 3, ALL_APIS)
    standby.catch_up()
    new, *others = standby.nodes
    cluster.until("the brokers are known", lambda: new.command("topic", "consume", "orders") is not None)
    for node in others:
        node.kill()
    # By then, a lease on the users that needs a majority is over.
    new.await_output("no leader: this node")
    redis(cluster, old).ask("SET", "key", "late")
    etcd(cluster, old, "kv/put", key=b64("key"), value=b64("late"))
    assert http(old, "/v1/kv/setting", b"late", method="PUT")[0] == 200
    run(cluster, "topic", "produce", "orders", "late", *at(old))
    standby.catch_up()
    assert ask(new, "GET", "key") == b"late"
    assert stale_keys(new)["key"] == http(new, "/v1/kv/setting?raw&stale")[1] == "late"
    assert "late" in run(cluster, "topic", "consume", "orders", *at(new)).stdout
    assert http(new, "/readyz")[0] == 200


@pytest.mark.parametrize("members", [1, 4])
def test_each_point_is_readable_although_transactions_are_prepared_in_it(cluster, members):
    [old] = cluster.start(1, FOUR_SHARDS)
    cluster.await_level()
    open_accounts(cluster, old)
    movers, stop = range(6), Event()
    redis(cluster, old).ask_all([("SET", f"token:{mover}:0", 1) for mover in movers])
    archive = archive_to_folder(cluster)
    first = next_point(cluster, archive)["point"]

    def move(mover):
        """Each transaction moves money between its own accounts, and a token to a new key."""
        client, count = redis(cluster, old), 0
        while not stop.is_set():
            source, target = random.sample(ACCOUNTS[mover :: len(movers)], 2)
            moves = [("DECRBY", source, 7), ("INCRBY", target, 7), ("RENAME", f"token:{mover}:{count}", f"token:{mover}:{count + 1}")]
            count += isinstance(client.pipeline([("MULTI",), *moves, ("EXEC",)])[-1], list)

    with ThreadPoolExecutor(len(movers)) as pool:
        work = [pool.submit(move, mover) for mover in movers]
        try:
            cluster.until("there are enough points", lambda: len(list((archive / "points").iterdir())) > first + 12)
        finally:
            stop.set()
    assert [it.result() for it in work] == [None] * len(movers)
    old.kill()
    cluster.nodes = []

    # The standby gets one point after the other, so no later point ends a transaction for a read.
    manifests = (archive / "points").rename(cluster.directory / "points")
    (archive / "points").mkdir()
    standby, total, keys = None, BALANCE * len(ACCOUNTS), len(ACCOUNTS) + len(movers)
    for manifest in sorted(it for it in manifests.iterdir() if it.name.isdigit()):
        manifest.rename(archive / "points" / manifest.name)
        if (point := int(manifest.name)) < first:
            continue
        standby = standby or start_standby(cluster, archive, members, FOUR_SHARDS)
        standby.until("all have the point", lambda it: it["point"] == point)
        client = redis(cluster, standby.nodes[point % members])
        values = client.ask("MGET", *ACCOUNTS)
        assert isinstance(values, list) and sum(map(int, values)) == total
        assert [client.ask("GET", it) for it in ACCOUNTS] == client.ask_all([("GET", it) for it in ACCOUNTS]) == values
        assert client.ask("EVAL_RO", SUM_SCRIPT, len(ACCOUNTS), *ACCOUNTS) == total
        assert [client.ask("EVAL_RO", SUM_SCRIPT, 1, it) for it in ACCOUNTS] == list(map(int, values))
        assert (len(client.ask("KEYS", "token:*")), client.ask("DBSIZE")) == (len(movers), keys)


def test_no_read_passes_a_right_that_was_revoked_before_the_write(cluster):
    arguments = [*ALL_APIS, "--bcrypt-cost=4"]
    [old] = cluster.start(1, arguments)
    cluster.await_level()
    declare(cluster, "cart:", 1, 1, 1)
    cluster.until("the topic exists", lambda: old.command("topic", "create", "orders", "--partitions=1") is not None)
    archive, as_root = archive_to_folder(cluster, interval="1s"), ["--user", f"root:{SECRET}", *at(old)]
    for words in ("user", "add", f"root:{SECRET}"), ("user", "add", f"app:{SECRET}"), ("auth", "enable"):
        run(cluster, *words, *at(old))
    run(cluster, "grant", "app", "--redis=other", "--topic=other", *as_root)
    grants = ["--redis=key*", "--redis=cart:*", "--topic=orders", "--etcd=key"]
    standby = start_standby(cluster, archive, 1, arguments)
    [new] = standby.nodes

    def poll_redis(words, has_begun, secret):
        """Reads until the connection or its right ends."""
        with closing(RedisConnection(new.redis_port)) as client, suppress(ConnectionError):
            client.ask("AUTH", "app", SECRET)
            while not (isinstance(reply := client.ask(*words), Error) and "NOPERM" in reply.text):
                assert secret not in str(reply), words
                has_begun.set()

    def poll_kafka(_, has_begun, secret):
        with closing(Connection(new.kafka_port, "app")) as broker:
            broker.await_partitions("orders", 1)
            while not (answer := broker.fetch("orders", 0))["ErrorCode"]:
                assert secret.encode() not in (answer["Records"] or b"")
                has_begun.set()

    reads = [("GET", "key"), ("MGET", "key", "key-2", "key-3"), ("GET", "cart:1")]
    polls = [*((poll_redis, words) for words in reads), (poll_kafka, None)]
    for secret in "first secret", "second secret", "third secret":
        run(cluster, "grant", "app", *grants, *as_root)
        revision = json.loads(run(cluster, "put", "key", "open", "--json", *as_root).stdout)["header"]["revision"]
        standby.catch_up()
        watch = cluster.prepare_program(secret, [cluster.binary, "watch", "key", f"--rev={revision}", f"--user=app:{SECRET}", *at(new)])
        watch.start()
        watch.await_output("open")
        with ThreadPoolExecutor(len(polls)) as pool, closing(RedisConnection(old.redis_port)) as root:
            begun = [Event() for _ in polls]
            work = [pool.submit(poll, words, has_begun, secret) for (poll, words), has_begun in zip(polls, begun, strict=True)]
            assert all(it.wait(WITHIN_S) for it in begun)
            run(cluster, "revoke", "app", *grants, *as_root)
            assert not any(isinstance(it, Error) for it in root.pipeline([("AUTH", "root", SECRET), *(("SET", it, secret) for it in ("key", "cart:1"))]))
            run(cluster, "put", "key", secret, *as_root)
            run(cluster, "topic", "produce", "orders", secret, *as_root)
            assert [it.result() for it in work] == [None] * len(polls)
        assert watch.process.wait(WITHIN_S) != 0 and secret not in watch.log.read_text()


@pytest.mark.full
def test_a_member_loads_and_follows_more_data_than_its_memory(cluster):
    [old] = cluster.start(1, FOUR_SHARDS)
    cluster.await_level()
    source, budget_mib, value = redis(cluster, old), 256, os.urandom(1 << 16)

    def write(name):
        """As many bytes as the budget."""
        for part in range(budget_mib):
            source.ask_all([("SET", f"{name}:{part}:{number}", value) for number in range(16)])

    write("base")
    archive = archive_to_folder(cluster, interval="1s")
    standby = start_standby(cluster, archive, 1, [*FOUR_SHARDS, f"--memory={budget_mib}MiB"])
    standby.catch_up()
    [new] = standby.nodes
    # All of these come with one point.
    new.pause()
    write("entries")
    next_point(cluster, archive)
    new.process.send_signal(signal.SIGCONT)
    standby.catch_up()
    assert redis(cluster, new).ask_all([("DBSIZE",), ("GET", "entries:0:0")]) == [2 * 16 * budget_mib, value]
    peak_mib = int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{new.process.pid}/status").read_text())[1]) >> 10
    print(f"the member has used at most {peak_mib} MiB")
    assert peak_mib < budget_mib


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
