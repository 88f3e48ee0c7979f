"""Change feeds: a consumer rebuilds the keys from the topic, whatever happens to the cluster."""

import json
import random
import threading
from base64 import b64encode
from contextlib import closing, contextmanager, suppress
from itertools import pairwise

import pytest
from feed_consumer import etcd_keys, feeds, raw, rebuild_etcd, rebuild_redis, records, redis_keys
from kafka_connection import SECRET
from restoring import at, await_ranges, b64, etcd, redis, restore, run, try_etcd
from wire import Connection

REDIS = ("--redis", "--redis-shards", "2")
COUNTER = "app:counter"
SCRIPT = "redis.call('SET', KEYS[1], ARGV[1]); return redis.call('SADD', KEYS[2], ARGV[1])"


def create(cluster, node, keyspace, prefix, topic, *flags, code=0):
    words = "feed", "create", "--keyspace", keyspace, "--prefix", prefix, "--topic", topic
    return run(cluster, *words, *flags, *at(node), code=code)


def await_stop(cluster, node, topic, why):
    def errors():
        listed = run(cluster, "feed", "list", "--json", "--user", f"root:{SECRET}", *at(node)).stdout
        return {it["topic"]: it["error"] or "" for it in json.loads(listed)}

    cluster.until(f"the feed of {topic} has stopped", lambda: why in errors()[topic])


def consume_as_root(cluster, node, topic):
    return run(cluster, "topic", "consume", topic, "--user", f"root:{SECRET}", "-b", f"127.0.0.1:{node.kafka_port}").stdout


def redis_writes(rng):
    """Writes of every type. Some keys are binary, some are outside the prefix, and many requests span shards."""

    def key(kind):
        return rng.choice([b"app:", b"app:", b"app:\xff\0", b"other:"]) + b"%s%d" % (kind, rng.randrange(3))

    def text():
        return rng.choice([b"a", b"b", b"c", "é\n".encode(), b"\0\xfe", b""])

    number = rng.randrange(-3, 4)
    requests = [
        [("SET", key(b"s"), text()), ("APPEND", key(b"s"), text()), ("SET", key(b"t"), text(), "PX", rng.randrange(1, 50))],
        [("SETBIT", key(b"b"), rng.randrange(200_000), 1), ("SETRANGE", key(b"b"), rng.randrange(30_000), text())],
        [("HSET", key(b"h"), text(), text(), text(), text()), ("HDEL", key(b"h"), text())],
        [("HPEXPIRE", key(b"h"), 20, "FIELDS", 1, text()), ("EXPIRE", key(b"h"), 86_400), ("PERSIST", key(b"h"))],
        [("RPUSH", key(b"l"), text(), text(), text()), ("LMOVE", key(b"l"), key(b"l"), "LEFT", "RIGHT")],
        [("LINSERT", key(b"l"), "BEFORE", text(), text()), ("LREM", key(b"l"), number, text()), ("LTRIM", key(b"l"), 0, 9)],
        [("SADD", key(b"e"), text(), text()), ("SPOP", key(b"e")), ("SUNIONSTORE", key(b"e"), key(b"e"), key(b"e"))],
        [("ZADD", key(b"z"), number, text(), "-inf", text()), ("ZINCRBY", key(b"z"), "0.1", text()), ("ZPOPMIN", key(b"z"))],
        [("XADD", key(b"x"), "MAXLEN", rng.randrange(5), "*", text(), text()), ("XADD", key(b"x"), "*", "n", number)],
        [("RENAME", key(b"l"), key(b"l")), ("COPY", key(b"z"), key(b"z"), "REPLACE"), ("MOVE", key(b"h"), 1), ("DEL", key(b"s"))],
        [("MULTI",), ("SET", key(b"s"), text()), ("HSET", key(b"h"), "n", number), ("LPUSH", key(b"l"), text()), ("EXEC",)],
        [("EVAL", SCRIPT, 2, key(b"s"), key(b"e"), text())],
        [("SWAPDB", 1, 2)],
        [("SELECT", 2), ("FLUSHDB",)],
    ]
    chosen = rng.choices(requests, [4] * (len(requests) - 2) + [1, 1], k=3)
    return [("SELECT", rng.randrange(3)), *(it for request in chosen for it in request), ("SELECT", 0), ("INCR", COUNTER)]


def etcd_write(rng):
    def key():
        return rng.choice([b"app/", b"app/z", b"app/\xff", b"other/"]) + b"%d" % rng.randrange(4)

    def put(key):
        return {"request_put": {"key": b64encode(key).decode(), "value": b64encode(rng.randbytes(3)).decode()}}

    delete = {"request_delete_range": {"key": b64("app/2"), "range_end": b64("app/z1")}}
    return [delete] if rng.random() < 0.1 else [put(it) for it in {key(), key()}]


@contextmanager
def load(cluster):
    """Writes to both keyspaces through any node. Gives a function that waits for more acknowledged writes."""
    stop, done = threading.Event(), {"redis": 0, "etcd": 0}

    def on_redis(rng):
        while not stop.wait(0.002):
            with suppress(OSError), closing(Connection(rng.choice(cluster.nodes).redis_port)) as connection:
                done["redis"] += isinstance(connection.pipeline(redis_writes(rng))[-1], int)

    def on_etcd(rng):
        while not stop.wait(0.005):
            done["etcd"] += try_etcd(rng.choice(cluster.nodes), "kv/txn", success=etcd_write(rng)) is not None

    def go_on(count):
        before = dict(done)
        cluster.until("writes succeed", lambda: all(done[name] >= before[name] + count for name in done))

    threads = [threading.Thread(target=work, args=[random.Random()]) for work in (on_redis, on_etcd)]
    for thread in threads:
        thread.start()
    try:
        yield go_on
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def compact(cluster, node):
    """Compacts all history. Returns the revision."""
    revision = etcd(cluster, node, "kv/range", key=b64("any"))["header"]["revision"]
    cluster.until("it is accepted", lambda: try_etcd(node, "kv/compaction", revision=revision) or is_gone(node, revision))
    return revision


def is_gone(node, revision):
    """Whether the history before a revision is compacted."""
    reads = (try_etcd(node, "kv/range", key=b64("any"), revision=int(revision) - back) for back in (0, 1))
    return [answer is None for answer in reads] == [False, True]


def split(cluster, node):
    """Splits the Redis shard of the counter, so that the counter goes to the new one."""
    before, slot = node.shards(), redis(cluster, node).ask("CLUSTER", "KEYSLOT", COUNTER)
    shard = next(it for it in before if it["first_slot"] <= slot <= it["last_slot"])
    words = "shards", "split", str(shard["id"]), "--at", str((shard["first_slot"] + slot + 1) // 2)
    cluster.until("a split is planned", lambda: node.command(*words) is not None or len(node.shards()) > len(before))


def check_redis(cluster, node, topic):
    """Returns the records."""
    connection, changes = redis(cluster, node), []

    def is_equal():
        # An expired key is hidden from reads before its removal is a change, so the first rounds may differ.
        keys, changes[:] = redis_keys(connection, "app:"), records(cluster, node, topic)
        rebuilt = rebuild_redis(changes)
        for name in keys | rebuilt:
            if keys.get(name) != rebuilt.get(name):
                print(f"{name} is {keys.get(name)!r:.200}, and for the consumer {rebuilt.get(name)!r:.200}")
        return rebuilt == keys

    cluster.until("the consumer has the keys", is_equal)
    newest = max(it["feed"] for it in changes)
    counts = [int(it["value"]) for it in changes if it.get("key") == COUNTER and it["feed"] == newest]
    assert counts == list(range(counts[0], counts[-1] + 1))
    return changes


def check_both(cluster, node):
    assert rebuild_etcd(records(cluster, node, "e")) == etcd_keys(cluster, node, "app/")
    changes = check_redis(cluster, node, "r")
    assert {it["state"] for it in feeds(node).values()} == {"running"}
    return changes


def create_both(cluster, node):
    create(cluster, node, "etcd", "app/", "e", "--contents", "--partitions", 2)
    create(cluster, node, "redis", "app:", "r", "--contents", "--partitions", 2)


def test_a_consumer_rebuilds_the_keys_after_a_kill_splits_expiry_and_compaction(cluster):
    [node] = cluster.start_kafka(1, REDIS)
    with load(cluster) as go_on:
        go_on(10)
        create_both(cluster, node)
        lease = etcd(cluster, node, "lease/grant", TTL=10)["ID"]
        etcd(cluster, node, "kv/put", key=b64("app/leased"), lease=lease)
        split(cluster, node)
        compact(cluster, node)
        go_on(10)
        node.kill()
        node.arguments += "--shards", "2"
        node.start()
        await_ranges(cluster, node, 2, 1)
        go_on(10)
        revision = compact(cluster, node)
    connection = redis(cluster, node)
    connection.ask_all([("MSET", *(word for it in range(9) for word in (f"app:m{it}", it))), ("SET", "app:brief", 1, "PX", 1)])
    etcd(cluster, node, "kv/put", key=b64("app/last"))
    cluster.until("the lease has ended", lambda: b"app/leased" not in etcd_keys(cluster, node, "app/"))
    changes = check_both(cluster, node)
    assert len({it["txn"] for it in changes if raw(it.get("key", "")).startswith(b"app:m")}) == 1
    assert [it.get("cause") for it in changes if it.get("key") == "app:brief"] == [None, "expired"]
    cluster.until("the compaction is made", lambda: is_gone(node, revision))

    brokers = "-b", f"127.0.0.1:{node.kafka_port}"
    assert "only a change feed writes" in run(cluster, "topic", "produce", "r", "x", *brokers, code=1).stderr
    assert "has a feed already" in create(cluster, node, "etcd", "", "r", code=1).stderr
    run(cluster, "feed", "delete", "r", *at(node))
    run(cluster, "topic", "produce", "r", "x", *brokers)
    assert list(feeds(node)) == ["e"]


@pytest.mark.full
@pytest.mark.parametrize("shards", [(), ("--shards", "2")], ids=["etcd in root", "etcd in shards"])
def test_a_consumer_rebuilds_the_keys_while_nodes_are_killed_and_shards_split_and_move(cluster, shards):
    nodes = cluster.start_kafka(3, (*REDIS, "--event-loops", "2", *shards))
    if shards:
        await_ranges(cluster, nodes[0], 2, 3)
    with load(cluster) as go_on:
        go_on(20)
        create_both(cluster, nodes[0])
        for number, node in enumerate(nodes * 2):
            other = nodes[(number + 1) % 3]
            split(cluster, other)
            if shards:
                other.command("shards", "split", "--before", f"app/{number}")
            node.kill()
            compact(cluster, other)
            go_on(15)
            node.start()
            cluster.await_ready(node)
        added = cluster.add_data_node()
        cluster.await_ready(added)
        cluster.until("a member is drained", lambda: nodes[1].command("shards", "drain", f"{nodes[0].member_id():x}") is not None)
        cluster.until("its replicas have moved", lambda: all(nodes[0].member_id() not in it["members"] for it in added.shards()))
        go_on(15)
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.start()
        go_on(15)
    check_both(cluster, nodes[1])


@pytest.mark.full
def test_large_values_eviction_tasks_and_flushall_are_changes(cluster):
    [node] = cluster.start_kafka(1, REDIS)
    connection, many = redis(cluster, node), [f"{it:0100}" for it in range(8000)]
    large = [("RPUSH", "app:{a}list", *many), ("SADD", "app:{a}set", *many), ("SET", "app:long", random.randbytes(700_000))]
    connection.ask_all([*large, ("INCR", COUNTER), *(("XADD", "app:stream", f"1-{it + 1}", "n", many[it]) for it in range(3000))])
    create(cluster, node, "redis", "app:", "r", "--contents", "--partitions", 3)
    connection.ask_all([("RENAME", "app:{a}list", "app:{a}new"), ("LREM", "app:{a}new", 0, many[4000])])
    connection.ask_all([("XDEL", "app:stream", "1-9"), ("XTRIM", "app:stream", "MAXLEN", 2995)])
    connection.ask_all([("APPEND", "app:long", "more"), ("SETRANGE", "app:long", 9, "x")])
    check_redis(cluster, node, "r")
    connection.ask_all([("FLUSHALL",), ("CONFIG", "SET", "maxmemory", "1mb", "maxmemory-policy", "allkeys-lru")])
    for number in range(300):
        connection.ask("SET", f"app:{number}", "x" * 10_000)
    assert any(it.get("cause") == "evicted" for it in check_redis(cluster, node, "r"))
    connection.ask_all([("FLUSHALL",), ("TASK.ADD", "app:queue", "id", "payload")])
    [task] = [it["tasks"][0] for it in records(cluster, node, "r") if it.get("type") == "tasks"]
    assert (task["state"], task["payload"]) == ("waiting", "payload")


@pytest.mark.full
def test_a_feed_without_its_topic_holds_history_back_and_stops_at_its_bound(cluster):
    nodes = cluster.start_kafka(3, REDIS)
    cluster.until("the balancer is off", lambda: nodes[0].command("shards", "placement", "--balancer", "off") is not None)
    lost, topics = nodes[0], ["e", "r", "bounded-e", "bounded-r"]
    for topic in topics:
        run(cluster, "topic", "create", topic, "--replicas", 1, "--partitions", 3, "-b", f"127.0.0.1:{lost.kafka_port}")
    create(cluster, lost, "etcd", "app/", "e")
    create(cluster, lost, "redis", "app:", "r")
    create(cluster, lost, "etcd", "app/", "bounded-e", "--max-backlog-revisions", 40)
    create(cluster, lost, "redis", "app:", "bounded-r", "--max-backlog-bytes", 1 << 20)
    # Each topic has a partition there.
    lost.kill()
    node = nodes[1]
    with load(cluster) as go_on:
        go_on(50)
        redis(cluster, node).ask_all([("SET", f"app:{{{COUNTER}}}{it}", "x" * 100_000) for it in range(30)])
        split(cluster, node)
        go_on(10)
        split(cluster, node)
        go_on(10)
    revision = etcd(cluster, node, "kv/range", key=b64("any"))["header"]["revision"]
    assert "waits for a change feed" in run(cluster, "compact", revision, *at(node), code=1).stderr
    assert not is_gone(node, revision)
    cluster.until("the lag shows", lambda: node.metric("quorate_feed_lag") > 100)
    cluster.until("etcd's bound holds", lambda: feeds(node).get("bounded-e", {}).get("state") == "stopped")
    cluster.until("the bound of Redis holds", lambda: feeds(node).get("bounded-r", {}).get("state") == "stopping")
    lost.start()
    assert rebuild_etcd(records(cluster, node, "e")) == etcd_keys(cluster, node, "app/")
    check_redis(cluster, node, "r")
    cluster.until("the compaction is made", lambda: is_gone(node, revision))
    cluster.until("both have stopped", lambda: node.metric("quorate_feed_stopped") == 2)
    assert all("has passed its bound" in feeds(node)[topic]["error"] for topic in topics[2:])
    rebuild_etcd(records(cluster, node, "bounded-e"))
    rebuild_redis(records(cluster, node, "bounded-r"))

    with load(cluster) as go_on:
        run(cluster, "feed", "restart", "bounded-e", "--max-backlog-revisions", 100_000, *at(node))
        run(cluster, "feed", "restart", "bounded-r", "--max-backlog-bytes", 1 << 30, *at(node))
        go_on(10)
    assert rebuild_etcd(records(cluster, node, "bounded-e")) == etcd_keys(cluster, node, "app/")
    check_redis(cluster, node, "bounded-r")


def test_a_restarted_feed_resets_each_partition_once_and_copies_the_keys(cluster):
    [node] = cluster.start_kafka(1, REDIS)
    create_both(cluster, node)
    with load(cluster) as go_on:
        go_on(10)
        for topic in "erer":
            run(cluster, "feed", "restart", topic, *at(node))
            go_on(5)
    node.kill()
    node.start()
    check_both(cluster, node)
    for topic in "er":
        for partition in 0, 1:
            own = [it for it in records(cluster, node, topic) if it["partition"] == partition]
            firsts = [it for before, it in pairwise(own) if it["feed"] != before["feed"]]
            assert firsts == [it for it in own[1:] if it["op"] == "reset"]
            assert sum(it["op"] == "reset" for it in own) == 2
    assert "no feed writes" in run(cluster, "feed", "restart", "other", *at(node), code=1).stderr
    assert "--max-backlog-bytes" in run(cluster, "feed", "restart", "r", "--max-backlog-revisions", 9, *at(node), code=2).stderr


@pytest.mark.full
def test_a_restore_stops_the_feeds_and_new_ones_begin_with_the_contents(cluster):
    [node] = cluster.start_kafka(1, REDIS)
    create_both(cluster, node)
    with load(cluster) as go_on:
        go_on(20)
        run(cluster, "snapshot", "save", cluster.directory / "backup", *at(node))
        go_on(5)
    [node] = restore(cluster, cluster.directory / "backup", 1, node.arguments)
    before = [records(cluster, node, topic) for topic in "er"]
    assert all(before) and all("restored from a backup" in it["error"] for it in feeds(node).values())
    with load(cluster) as go_on:
        go_on(10)
        assert [records(cluster, node, topic) for topic in "er"] == before
        revision = compact(cluster, node)
        assert is_gone(node, revision)
        for topic in "er":
            run(cluster, "topic", "delete", topic, "-b", f"127.0.0.1:{node.kafka_port}")
        create_both(cluster, node)
        go_on(10)
    check_both(cluster, node)


@pytest.mark.full
def test_a_feed_needs_permission_to_read_the_prefix_and_to_write_the_topic(cluster, monkeypatch):
    [node] = cluster.start_kafka(1, (*REDIS, "--bcrypt-cost", "4"))
    connection = redis(cluster, node)
    connection.ask("ACL", "SETUSER", "reader", "on", f">{SECRET}", "+@read", "%R~app:*")
    connection.ask("ACL", "SETUSER", "default", "resetpass", ">another")
    reader = "--redis-user", "reader", "--redis-password", SECRET
    assert "permission denied" in create(cluster, node, "redis", "app:", "r", code=1).stderr
    assert "permission denied" in create(cluster, node, "redis", "app", "r", *reader, code=1).stderr
    create(cluster, node, "redis", "app:1", "r", *reader)
    monkeypatch.setenv("REDISCLI_AUTH", "another")
    connection.ask_all([("ACL", "SETUSER", "reader", "resetpass", ">new"), ("SET", "app:1", "seen")])
    assert len(records(cluster, node, "r")) == 1
    connection.ask_all([("ACL", "SETUSER", "reader", "resetkeys"), ("SET", "app:1", "hidden")])
    assert [it["value"] for it in records(cluster, node, "r")] == ["seen"]
    assert "may no longer read" in feeds(node)["r"]["error"]

    commands = [f"user add root:{SECRET}", f"user add bob:{SECRET}", "user grant-role root root", "role add app"]
    for words in *commands, "role grant-permission app read app/ --prefix", "user grant-role bob app", "auth enable":
        run(cluster, *words.split(), *at(node))
    monkeypatch.delenv("REDISCLI_AUTH")
    bob, root = ("--user", f"bob:{SECRET}"), ("--user", f"root:{SECRET}")

    def acl(*words):
        run(cluster, "acl", "add", "bob", *words, *root, "-b", f"127.0.0.1:{node.kafka_port}")

    assert "WRITE" in create(cluster, node, "etcd", "app/", "e", *bob, code=1).stderr
    acl("--allow", "write", "--topic", "e", "--topic", "f")
    assert "CREATE" in create(cluster, node, "etcd", "app/", "e", *bob, code=1).stderr
    acl("--allow", "create", "--cluster")
    assert "may read all keys" in create(cluster, node, "etcd", "app", "e", *bob, code=1).stderr
    assert "Redis user" in create(cluster, node, "redis", "app:", "e", *bob, code=1).stderr
    create(cluster, node, "etcd", "app/", "e", "--contents", *bob)
    acl("--deny", "write", "--topic", "f", "--host", "127.0.0.1")
    assert "WRITE" in create(cluster, node, "etcd", "app/", "f", *bob, code=1).stderr
    create(cluster, node, "etcd", "", "f", "--contents", *root)
    assert '"topic":"r"' not in run(cluster, "feed", "list", "--json", *bob, *at(node)).stdout
    assert "WRITE" in run(cluster, "feed", "delete", "r", *bob, *at(node), code=1).stderr
    acl("--allow", "write", "--topic", "g")
    create(cluster, node, "etcd", "app/", "g", *bob)
    acl("--deny", "write", "--topic", "g")
    run(cluster, "put", "app/a", "seen", *root, *at(node))
    await_stop(cluster, node, "g", "may no longer write")
    cluster.until("the other feed goes on", lambda: "seen" in consume_as_root(cluster, node, "e"))
    run(cluster, "user", "revoke-role", "bob", "app", *root, *at(node))
    run(cluster, "put", "app/a", "hidden", *root, *at(node))
    await_stop(cluster, node, "e", "may no longer read")
    assert "hidden" not in consume_as_root(cluster, node, "e") and not consume_as_root(cluster, node, "g")
    cluster.until("root's feed goes on", lambda: "hidden" in consume_as_root(cluster, node, "f"))
    run(cluster, "feed", "delete", "e", *bob, *at(node))


@pytest.mark.full
def test_the_redis_rules_of_a_user_of_the_cluster_count_for_its_feeds(cluster):
    [node] = cluster.start_kafka(1, (*REDIS, "--bcrypt-cost", "4"))
    for user, role in ("root", "root"), ("bob", "redis"):
        for words in f"user add {user}:{SECRET}", f"role add {role}", f"user grant-role {user} {role}":
            run(cluster, *words.split(), *at(node))
    run(cluster, "auth", "enable", *at(node))
    bob, root = ("--user", f"bob:{SECRET}"), ("--user", f"root:{SECRET}")
    run(cluster, "acl", "add", "bob", "--allow", "all", "--topic", "*", *root, "-b", f"127.0.0.1:{node.kafka_port}")
    create(cluster, node, "redis", "", "all", *bob)
    connection = redis(cluster, node)
    connection.ask_all([("AUTH", "root", SECRET), ("ACL", "SETUSER", "bob", "resetkeys", "~app:*")])
    assert "Redis user" in create(cluster, node, "redis", "", "refused", *bob, code=1).stderr
    create(cluster, node, "redis", "app:", "own", *bob)
    create(cluster, node, "redis", "", "refused", *root)
    connection.ask("SET", "app:1", "new")
    await_stop(cluster, node, "all", "may no longer read")
    assert not consume_as_root(cluster, node, "all")
    for topic in "own", "refused":
        cluster.until("the other feeds go on", lambda topic=topic: "new" in consume_as_root(cluster, node, topic))
