"""A standby of an archive, its promotion, and the fence."""

import json
import re
import shutil
import time
from contextlib import closing, suppress
from pathlib import Path

import pytest
from clusters import http, node_ports
from eventual_keys import OK, await_replies, declare
from kafka_connection import SECRET, Connection, error_codes, produce_request
from kafka_protocol import batch
from nodes import KAFKA_PORT_OFFSET, WITHIN_S, ask, wait_until
from restore_points import archive_to_folder, next_point, restore_point
from restoring import at, b64, etcd, etcd_keys, ranges, redis, run
from s3_relay import Relay
from standbys import Standby, await_fence, kept_shards, start_standby
from wire import Connection as RedisConnection
from wire import Error, encode

REDIS = ["--redis"]
ALL_APIS = [*REDIS, "--redis-shards=2", "--consul", "--kafka", f"--kafka-port-offset={KAFKA_PORT_OFFSET}"]
TOPIC_AUTHORIZATION_FAILED, POLICY_VIOLATION = 29, 44


def command(cluster, node, *words, code=0):
    done = run(cluster, *words, *at(node), code=code)
    return done.stderr if code else done.stdout


def put(cluster, key, value):
    node = cluster.nodes[0]
    assert not isinstance(redis(cluster, node).ask("SET", key, value), Error)
    return int(etcd(cluster, node, "kv/put", key=b64(key), value=b64(value))["header"]["revision"])


def contents(cluster):
    """The keys that both APIs have."""
    node = cluster.nodes[0]
    client, keys = redis(cluster, node), etcd_keys(cluster, node)
    assert {it.decode(): client.ask("GET", it).decode() for it in client.ask("KEYS", "*") if b"lock" not in it} == keys
    return keys


def source(cluster, *flags, arguments=REDIS):
    """A lone node with one key, and its archive."""
    [node] = cluster.start(1, arguments)
    cluster.await_level()
    put(cluster, "first", "1")
    return node, archive_to_folder(cluster, *flags)


def data_dir(node):
    return Path(node.flags["--data-dir"])


def test_a_promotion_fences_the_old_cluster_on_all_apis_until_it_is_released(cluster):
    old, archive = source(cluster, arguments=ALL_APIS)
    cluster.until("the topic exists", lambda: old.command("topic", "create", "orders", "--partitions=1") is not None)
    command(cluster, old, "feed", "create", "--keyspace=redis", "--prefix=fed:", "--topic=changes")
    standby = start_standby(cluster, archive, 1, ALL_APIS)
    standby.catch_up()
    revision, token = put(cluster, "second", "2"), redis(cluster, old).ask("LOCK.ACQUIRE", "lock", "me", 3_600_000)
    command(cluster, old, "topic", "produce", "orders", "one")
    standby.catch_up()

    [new] = standby.nodes
    assert "following" in run(cluster, "standby", "status", archive, "--check").stdout
    assert "add --yes" in standby.try_promote(code=2).stderr
    assert standby.promote("--yes")["timeline"] == 2
    assert put(cluster, "third", "3") > revision + 10**9
    assert redis(cluster, new).ask("LOCK.ACQUIRE", "another lock", "me", 1000) > token + 10**9
    cluster.until("the record is there", lambda: "one" in (new.command("topic", "consume", "orders") or ""))

    await_fence([old])
    old.kill()
    old.start()
    cluster.await_ready(old)
    client = redis(cluster, old)
    for write in ("SET", "k", 1), ("DEL", "first"), ("MSET", "a", 1, "b", 2), ("BLPOP", "list", 0), ("EVAL", "return 1", 1, "k"):
        assert str(client.ask(*write)).count("READONLY the cluster takes no writes") == 1, write
    assert client.ask("MGET", "first", "second", "a", "b") == [b"1", b"2", None, None]
    assert "takes no writes" in command(cluster, old, "put", "k", "v", code=1)
    assert "takes no writes" in command(cluster, old, "lease", "grant", "60", code=1)
    assert "takes no writes" in command(cluster, old, "user", "add", "late", "--no-password", code=1)
    assert "takes no writes" in command(cluster, old, "topic", "create", "late", code=1)
    assert "takes no writes" in command(cluster, old, "feed", "delete", "changes", code=1)
    assert "fenced" in command(cluster, old, "backup", "new-timeline", code=1)
    assert [redis(cluster, it).ask("ROLE")[0] for it in (old, new)] == [b"slave", b"master"]
    # A Sentinel client that lists both clusters takes the first answer with a live primary.
    primaries = [redis(cluster, it).ask("SENTINEL", "get-master-addr-by-name", "mymaster") for it in (old, new)]
    assert primaries == [None, [b"127.0.0.1", b"%d" % new.redis_port]]
    assert ["s_down" in str(redis(cluster, it).ask("SENTINEL", "masters")) for it in (old, new)] == [True, False]
    assert http(old, "/v1/kv/k", b"v", method="PUT")[0] == 503
    with closing(Connection(old.kafka_port)) as broker:
        [topic] = broker.ask("Produce", 9, **produce_request("orders", batch(b"two")))["Responses"]
        assert topic["PartitionResponses"][0]["ErrorCode"] == POLICY_VIOLATION
    assert "READONLY" in str(client.ask("EVENTUAL.DECLARE", "cart:", "N", 1, "R", 1, "W", 1))
    assert etcd_keys(cluster, old) == {"first": "1", "second": "2"}
    assert "fenced: the cluster takes no writes, because the standby west was promoted" in command(cluster, old, "backup", "status")

    assert "add --yes" in command(cluster, old, "standby", "release", code=2)
    command(cluster, old, "standby", "release", "--yes")
    assert not isinstance(client.ask("SET", "k", 1), Error)
    cluster.until("its archive has stopped", lambda: old.metric("quorate_backup_diverged") == 1)
    assert (old.metric("quorate_fenced"), client.ask("ROLE")[0]) == (0, b"master")

    next_point(cluster, archive)
    command(cluster, new, "backup", "status", "--check")
    for timeline, keys in (2, ["first", "second", "third"]), (1, ["first", "second"]):
        run(cluster, "backup", "verify", archive, f"--timeline={timeline}")
        restore_point(cluster, archive, 1, REDIS, f"--timeline={timeline}")
        assert sorted(contents(cluster)) == keys


def test_a_fence_ends_the_waits_of_workers_and_not_those_of_readers(cluster):
    old, archive = source(cluster, arguments=[*REDIS, "--redis-shards=2"])
    standby = start_standby(cluster, archive, 1, REDIS)
    client = redis(cluster, old)
    client.ask("XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM")
    takes = ["BLPOP a b 0", "XREADGROUP GROUP group me BLOCK 0 STREAMS stream >", "TASK.CLAIM mail 1000 BLOCK 0"]
    # Idle workers with a timeout share their reads.
    takes += ["BRPOP jobs 3600"] * 4
    *workers, reader = connections = [cluster.connect(old) for _ in range(len(takes) + 1)]
    reader_id = reader.ask("CLIENT", "ID")
    for connection, line in zip(connections, [*takes, "XREAD BLOCK 0 STREAMS stream $"]):
        connection.socket.sendall(encode(*line.split()))
    cluster.until("all wait", lambda: f"blocked_clients:{len(connections)}" in str(client.ask("INFO", "clients")))
    standby.catch_up()

    standby.promote("--yes")
    for worker, line in zip(workers, takes):
        assert "READONLY the cluster takes no writes" in str(worker.read()), line
        assert "READONLY the cluster takes no writes" in str(worker.ask(*line.split())), line
    assert client.ask("CLIENT", "UNBLOCK", reader_id) == 1


@pytest.mark.full
def test_a_standby_follows_new_bases_and_a_new_timeline_and_replaces_a_damaged_state(cluster):
    old, archive = source(cluster)
    standby = start_standby(cluster, archive, 1, REDIS)
    standby.catch_up()
    for number, words in enumerate([("backup", "rebase"), ("backup", "new-timeline")]):
        put(cluster, f"before-{number}", "x")
        command(cluster, old, *words)
        put(cluster, f"after-{number}", "x")
        standby.catch_up()
    [new] = standby.nodes
    new.kill()
    for file in (data_dir(new) / "standby/node/engine").glob("**/*"):
        if file.is_file():
            file.write_bytes(bytes(file.stat().st_size))
    put(cluster, "last", "x")
    new.start()
    standby.catch_up()
    assert not (data_dir(new) / "standby/earlier").exists()
    expected = contents(cluster)
    assert standby.switch()[0]["timeline"] == 3
    assert contents(cluster) == expected


def test_a_standby_follows_splits_and_a_new_topic_and_the_switch_keeps_the_revision(cluster):
    arguments = [*ALL_APIS, "--shards=2"]
    old, archive = source(cluster, arguments=arguments)
    standby = start_standby(cluster, archive, 1, arguments)
    standby.catch_up()
    put(cluster, "before", "x")

    def is_split():
        old.command("shards", "split", str(old.shards()[0]["id"]), "--at", "2000")
        old.command("shards", "split", "--before", "c")
        return (len(old.shards()), len(ranges(old))) == (3, 3)

    cluster.until("the shards are split", is_split)
    cluster.until("the topic exists", lambda: old.command("topic", "create", "orders", "--partitions=1") is not None)
    command(cluster, old, "topic", "produce", "orders", "one")
    standby.catch_up()
    command(cluster, old, "topic", "produce", "orders", "two")
    revision = max(put(cluster, key, "y") for key in ("after", "later"))
    expected = contents(cluster)
    standby.switch()
    [new] = standby.nodes
    assert contents(cluster) == expected
    assert (len(new.shards()), len(ranges(new))) == (3, 3)
    assert revision < put(cluster, "later", "z") < revision + 10**9
    cluster.until("the records are there", lambda: re.search("(?s)one.*two", new.command("topic", "consume", "orders") or ""))


def test_a_rehearsal_fences_nothing_and_can_be_repeated(cluster):
    old, archive = source(cluster)
    standby = start_standby(cluster, archive, 1, REDIS)
    [new] = standby.nodes
    for number in range(2):
        put(cluster, "round", str(number))
        standby.catch_up()
        assert standby.promote("--detach")["timeline"] is None
        assert contents(cluster) == {"first": "1", "round": str(number)}
        assert "archiving is off" in command(cluster, new, "backup", "status")
        new.kill()
        shutil.rmtree(data_dir(new))
        new.start()
        cluster.nodes = [old]
    next_point(cluster, archive)
    assert old.metric("quorate_fenced") == 0


@pytest.mark.full
def test_an_old_rehearsal_does_not_promote_a_former_source_with_the_same_name(cluster):
    old, archive = source(cluster)
    rehearsal = start_standby(cluster, archive, 1, REDIS)
    rehearsal.catch_up()
    rehearsal.promote("--detach")
    (west,), cluster.nodes = rehearsal.nodes, [old]
    west.kill()
    shutil.rmtree(data_dir(west))
    west.start()
    put(cluster, "second", "2")
    rehearsal.catch_up()
    _, former = rehearsal.switch()
    former.catch_up()
    command(cluster, west, "standby", "switch", f"--name={former.name}", "--own-name=west", f"--wait={WITHIN_S}s")
    former.take_over()
    put(cluster, "third", "3")
    rehearsal.catch_up()
    assert "READONLY" in str(redis(cluster, west).ask("SET", "third", "4"))
    assert redis(cluster, west).ask("GET", "third") == b"3"


def test_a_delayed_standby_is_promoted_to_the_moment_before_a_mistake(cluster):
    old, archive = source(cluster)
    before = next_point(cluster, archive)
    assert redis(cluster, old).ask("DEL", "first") == 1
    next_point(cluster, archive)
    standby = start_standby(cluster, archive, 1, [*REDIS, "--standby-delay=1h"])
    standby.until("it waits for its first point", lambda it: (it["state"], it["delay_ms"]) == ("loading", 3_600_000))
    cluster.until("it is alive, and not ready", lambda: [http(standby.nodes[0], it)[0] for it in ("/livez", "/readyz")] == [200, 503])
    assert "choose its point with --at" in standby.try_promote("--yes").stderr
    assert "stays behind" in command(cluster, old, "standby", "switch", code=1)
    assert standby.promote("--yes", f"--at={before['end_ms']}")["point"] == before["point"]
    assert contents(cluster) == {"first": "1"}


def test_a_standby_applies_no_point_before_its_delay_and_can_go_back(cluster):
    _, archive = source(cluster)
    before = next_point(cluster, archive)
    put(cluster, "first", "2")
    standby = start_standby(cluster, archive, 1, [*REDIS, "--standby-delay=2s"])
    since_ms = time.time() * 1000

    def has_passed(report):
        assert report["complete_until_ms"] <= report["reported_ms"] - 2000
        return report["complete_until_ms"] > since_ms

    standby.until("it has the second write", has_passed)
    standby.promote("--yes", f"--point={before['point']}")
    assert contents(cluster) == {"first": "1"}


def test_members_are_promoted_one_by_one_after_the_store_is_lost(cluster):
    old, archive = source(cluster)
    standby = start_standby(cluster, archive, 2, REDIS)
    standby.catch_up()
    old.kill()
    point = json.loads(run(cluster, "backup", "restore", archive, "--dry-run", "--json").stdout)["point"]
    standby.until("all have the last point", lambda it: it["point"] == point)
    standby.nodes[0].kill()
    shutil.rmtree(archive)
    standby.nodes[0].start()
    for node in standby.nodes:
        words = "standby", "promote", "--detach", f"--data-dir={data_dir(node)}"
        assert f"this one has point {point} of timeline 1" in run(cluster, *words, code=1).stderr
        assert f"to point {point} of timeline 1" in run(cluster, *words, f"--point={point}").stdout
    standby.take_over()
    assert contents(cluster) == {"first": "1"}


@pytest.mark.full
def test_members_that_miss_the_promotion_join_later_and_another_standby_follows_on(cluster):
    _, archive = source(cluster)
    standby, other = start_standby(cluster, archive, 3, REDIS), start_standby(cluster, archive, 1, REDIS, "north")
    standby.catch_up()
    other.catch_up()
    assert "choose one with --name" in run(cluster, "standby", "promote", archive, "--yes", code=2).stderr
    first, _, late = standby.nodes
    late.kill()
    assert standby.promote("--yes", "--bump-revision=0")["promoted_members"] == 2
    put(cluster, "second", "2")
    late.start()
    cluster.await_ready(late)
    first.kill()
    shutil.rmtree(data_dir(first))
    first.start()
    standby.take_over()
    other.catch_up()
    assert other.switch()[0]["timeline"] == 3
    assert contents(cluster) == {"first": "1", "second": "2"}


def test_a_switch_that_could_lose_data_is_refused(cluster):
    nodes = cluster.start(3, REDIS)
    archive = archive_to_folder(cluster, "--exclude=redis")
    assert "no standby of this archive is running" in command(cluster, nodes[0], "standby", "switch", code=1)
    standby = start_standby(cluster, archive, 1, REDIS)
    standby.catch_up()
    assert "the archive leaves out redis" in command(cluster, nodes[0], "standby", "switch", code=1)
    command(cluster, nodes[0], "backup", "set", "--exclude=none")
    nodes[2].kill()
    put(cluster, "first", "1")
    standby.catch_up()
    # The member that is down could be cut off, and still acknowledge writes.
    assert "does not answer; start it" in command(cluster, nodes[0], "standby", "switch", code=1)
    cluster.until("it takes writes", lambda: not isinstance(ask(nodes[1], "SET", "k", 1), Error))
    standby.catch_up()


def test_a_switch_does_not_fence_the_cluster_of_another_archive(cluster):
    _, archive = source(cluster)
    start_standby(cluster, archive, 1, REDIS).catch_up()
    cluster.nodes = [cluster.prepare(arguments=REDIS, directory=cluster.directory / "other")]
    (cluster.directory / "other").mkdir()
    [other] = cluster.nodes
    other.start()
    cluster.await_ready(other)
    cluster.await_level()
    next_point(cluster, archive_to_folder(cluster, name="other-archive"))
    assert "follows another archive" in command(cluster, other, "standby", "switch", archive, code=1)
    put(cluster, "first", "1")


@pytest.mark.full
def test_a_switch_and_one_back_keep_the_shards_and_the_offsets_of_consumers(cluster):
    arguments = [*ALL_APIS, "--shards=2"]
    old, archive = source(cluster, arguments=arguments)
    cluster.until("the topic exists", lambda: old.command("topic", "create", "orders", "--partitions=1") is not None)
    standby = start_standby(cluster, archive, 1, arguments)
    for number in range(3):
        [node] = cluster.nodes
        put(cluster, f"key-{number}", "x")
        with closing(Connection(node.kafka_port)) as broker:
            broker.await_partitions("orders", 1)
            assert broker.produce("orders", batch(b"record"))["BaseOffset"] == number
            cluster.until("the group has its offset", lambda: committed(broker) == (number or -1))  # noqa: B023
            offsets = [{"Name": "orders", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": number + 1}]}]
            assert not error_codes(broker.ask("OffsetCommit", 8, GroupId="readers", Topics=offsets))
        standby.catch_up()
        expected = contents(cluster)
        _, standby = standby.switch()
        assert contents(cluster) == expected
        standby.catch_up()
        # Two of etcd, two of Redis, the partition, and the coordinators.
        assert kept_shards(node) > 5
        assert "after all" not in node.log.read_text()
        assert redis(cluster, node).ask("GET", f"key-{number}") == b"x"


def test_three_members_become_the_standby_of_one_and_take_over_again(cluster):
    east = cluster.start(3, REDIS)
    cluster.await_level()
    put(cluster, "first", "1")
    standby = start_standby(cluster, archive_to_folder(cluster, interval="1s"), 1, REDIS)
    standby.catch_up()
    _, former = standby.switch()
    put(cluster, "second", "2")
    former.catch_up()
    assert all(kept_shards(node) and redis(cluster, node).ask("GET", "second") == b"2" for node in east)
    former.switch()
    put(cluster, "third", "3")
    assert contents(cluster) == {"first": "1", "second": "2", "third": "3"}


def committed(broker):
    answer = broker.ask("OffsetFetch", 7, GroupId="readers", Topics=[{"Name": "orders", "PartitionIndexes": [0]}])
    return None if error_codes(answer) else answer["Topics"][0]["Partitions"][0]["CommittedOffset"]


@pytest.mark.full
def test_an_old_cluster_names_the_writes_that_the_new_one_lacks_and_rejoins(cluster):
    old, archive = source(cluster)
    standby = start_standby(cluster, archive, 1, REDIS)
    standby.catch_up()
    assert "no standby has taken" in command(cluster, old, "standby", "rejoin", "--yes", code=1)
    # With this interval, only the look for the timeline's end can fence it.
    command(cluster, old, "backup", "set", "--interval=1h")
    cluster.until("it knows the interval", lambda: standby.nodes[0].metric("quorate_standby_interval_seconds") == 3600)
    put(cluster, "lost", "x")
    lease = etcd(cluster, old, "lease/grant", TTL=30)["ID"]
    standby.promote("--yes")
    await_fence([old])
    cluster.until("it names the writes", lambda: "the new cluster lacks" in (old.command("status") or ""))
    assert "add --yes" in command(cluster, old, "standby", "rejoin", code=2)
    # Its time stands still, because nobody can renew it.
    left = etcd(cluster, old, "lease/timetolive", ID=lease)["TTL"]
    time.sleep(2.5)
    assert int(etcd(cluster, old, "lease/timetolive", ID=lease)["TTL"]) >= int(left) - 1

    command(cluster, cluster.nodes[0], "backup", "set", "--interval=200ms")
    put(cluster, "second", "2")
    assert "former-1" in command(cluster, old, "standby", "rejoin", "--yes")
    former = Standby(cluster, archive, [old], "former-1")
    former.catch_up()
    assert redis(cluster, old).ask("MGET", "first", "lost", "second") == [b"1", None, b"2"]
    former.switch()
    assert contents(cluster) == {"first": "1", "second": "2"}


def test_a_promotion_that_fails_keeps_the_last_copy(cluster):
    old, archive = source(cluster)
    standby = start_standby(cluster, archive, 1, REDIS)
    standby.catch_up()
    [new] = standby.nodes
    old.kill()
    point = json.loads(run(cluster, "backup", "restore", archive, "--dry-run", "--json").stdout)["point"]
    standby.until("it has the last point", lambda it: it["point"] == point)
    new.kill()
    shutil.rmtree(archive)
    run(cluster, "standby", "promote", "--detach", f"--data-dir={data_dir(new)}")
    # No log can be made in a file.
    (cluster.directory / "wal").touch()
    new.arguments.append(f"--wal-dir={cluster.directory / 'wal'}")
    new.start()
    wait_until([], "the promotion fails", lambda: "Not a directory" in new.log.read_text() or "File exists" in new.log.read_text())
    new.kill()
    new.arguments.pop()
    new.start()
    standby.take_over()
    assert contents(cluster) == {"first": "1"}


@pytest.mark.full
def test_the_last_copy_is_kept_until_the_next_timeline_is_loaded(cluster):
    old, archive = source(cluster)
    declare(cluster, "cart:", 1, 1, 1)
    redis(cluster, old).ask("SET", "cart:1", "full")
    standby = start_standby(cluster, archive, 1, REDIS)
    standby.catch_up()
    [new] = standby.nodes
    new.kill()
    command(cluster, old, "backup", "new-timeline")
    cluster.until("the timeline has begun", lambda: any(archive.glob("timelines/2/points/*")))
    next_point(cluster, archive)
    old.kill()
    cluster.nodes = []
    shutil.rmtree(archive / "timelines/2/data")
    new.start()
    standby.until("it cannot load the next timeline", lambda it: it["timeline"] == 2 and it["state"] == "failing")
    archive.rename(cluster.directory / "lost")
    run(cluster, "standby", "promote", "--detach", f"--data-dir={data_dir(new)}")
    standby.take_over()
    await_replies(cluster, new, [("GET", "first"), ("GET", "cart:1")], [b"1", b"full"])
    assert etcd_keys(cluster, new) == {"first": "1"}
    assert not (data_dir(new) / "standby/earlier").exists()


def test_a_recorded_point_needs_no_store_after_a_member_of_the_source_has_restarted(cluster, s3, relay):
    nodes = cluster.start(2, REDIS)
    cluster.await_level()
    declare(cluster, "cart:", 1, 1, 1)
    carts = [f"cart:{number}" for number in range(20)]
    redis(cluster, nodes[0]).ask_all([("SET", cart, 1) for cart in carts])
    command(cluster, nodes[0], "backup", "set", relay.url(), "--interval=500ms")
    own_relay = cluster.cleanup.enter_context(closing(Relay(s3.port)))
    standby = start_standby(cluster, own_relay.url(), 1, REDIS)
    standby.catch_up()
    [new] = standby.nodes
    own_relay.rule = lambda _: (403, "AccessDenied")
    cluster.until("the standby stands still", lambda: new.metric("quorate_standby_failing") == 1)

    nodes[1].kill()
    nodes[1].start()
    await_replies(cluster, nodes[0], [("SET", cart, 2) for cart in carts], [OK] * len(carts))
    point = next_point(cluster, relay.url())["point"]
    record = data_dir(new) / "standby/record"
    before = record.read_bytes()
    own_relay.rule = lambda _: None if record.read_bytes() == before else (403, "AccessDenied")
    cluster.until("the standby has the point", lambda: new.metric("quorate_standby_point") >= point)
    await_replies(cluster, new, [("GET", cart) for cart in carts], [b"2"] * len(carts))


def test_a_standby_catches_up_after_the_points_since_its_own_were_pruned(cluster):
    _, archive = source(cluster)
    standby = start_standby(cluster, archive, 1, REDIS)
    standby.catch_up()
    [new] = standby.nodes
    new.kill()
    put(cluster, "second", "2")
    missed = next_point(cluster, archive)["point"]
    command(cluster, cluster.nodes[0], "backup", "rebase")
    put(cluster, "third", "3")

    def is_pruned():
        run(cluster, "backup", "prune", archive, "--retention=1s", "--yes")
        return min(int(it.name) for it in (archive / "points").iterdir() if it.name.isdigit()) > missed

    cluster.until("the missed points are gone", is_pruned)
    new.start()
    standby.catch_up()
    standby.promote("--detach")
    assert contents(cluster) == {"first": "1", "second": "2", "third": "3"}


def test_an_encrypted_archive_needs_its_key(cluster):
    key = cluster.directory / "backup.key"
    _, archive = source(cluster, f"--recipient={run(cluster, 'backup', 'keygen', key).stdout.strip()}")
    standby = start_standby(cluster, archive, 1, REDIS)
    standby.until("it names the flag", lambda it: "--standby-identity" in (it["error"] or ""))
    assert "cannot follow the archive" in standby.try_promote("--yes").stderr
    run(cluster, "standby", "status", archive, "--check", code=1)
    [new] = standby.nodes
    assert new.stop() == 0
    new.arguments.append(f"--standby-identity={key}")
    new.start()
    standby.catch_up(f"--identity={key}")
    standby.promote("--yes")
    assert contents(cluster) == {"first": "1"}


def test_flags_that_do_not_fit_the_data_directory_are_refused(cluster):
    old, archive = source(cluster)
    standby = start_standby(cluster, archive, 1, REDIS)
    standby.catch_up()
    [new] = standby.nodes
    assert (old.stop(), new.stop()) == (0, 0)
    assert "needs an empty data directory" in old.try_start(f"--standby-of={archive}").stderr
    assert "needs --standby-of" in old.try_start("--standby-delay=1h").stderr
    new.arguments = [f"--standby-of={archive}", "--initial-cluster-token=north"]
    assert "a standby with another --initial-cluster" in new.try_start().stderr
    new.arguments = []
    assert "was not promoted" in new.try_start().stderr


def start_redis_server(cluster, name, settings, **variables):
    """A lone member under the name redis-server. Its file and its `dir` are relative to the directory of its start."""
    [port], directory = node_ports(1), cluster.directory / name
    (directory / "data").mkdir(parents=True)
    (directory / "redis.conf").write_text(f"port {port + 2}\nbind 127.0.0.1\ndir data\n{settings}\n")
    client, peer = (f"http://127.0.0.1:{it}" for it in (port, port + 1))
    variables |= {"NAME": "n1", "LISTEN_CLIENT_URLS": client, "LISTEN_PEER_URLS": peer, "INITIAL_CLUSTER": f"n1={peer}"}
    environment = {f"QUORATE_{key}": str(value) for key, value in variables.items()}
    server = cluster.prepare_program(name, [cluster.link("redis-server"), "redis.conf"], environment)
    server.working_directory, server.port, server.redis_port = directory, port, port + 2
    server.start()
    return server


def test_redis_servers_with_other_settings_change_their_roles_by_themselves(cluster):
    old = start_redis_server(cluster, "old", "maxmemory 100mb")
    cluster.nodes = [old]
    cluster.until("it takes writes", lambda: ask(old, "SET", "key", "first") == OK)
    archive = archive_to_folder(cluster)
    new = start_redis_server(cluster, "new", "maxmemory 200mb\nsave 1 1", STANDBY_OF=archive, INITIAL_CLUSTER_TOKEN="west")
    cluster.nodes.append(new)
    cluster.until("the standby answers", lambda: ask(new, "GET", "key") == b"first")
    assert ask(new, "CONFIG", "GET", "maxmemory") == [b"maxmemory", b"%d" % (100 << 20)]
    assert redis(cluster, old).ask("SAVE") == OK
    assert "standby" in str(redis(cluster, new).ask("BGSAVE"))
    assert redis(cluster, new).ask("CONFIG", "REWRITE") == OK
    with closing(RedisConnection(new.redis_port)) as client, pytest.raises(ConnectionError):
        client.ask("SHUTDOWN")
    assert new.process.wait(WITHIN_S) == 0 and "cannot save" not in new.log.read_text()
    new.start()
    cluster.until("the standby answers again", lambda: ask(new, "GET", "key") == b"first")
    assert "saves no Redis keys" not in run(cluster, "snapshot", "save", cluster.directory / "file", *at(new), code=1).stderr

    standby = Standby(cluster, archive, [], "west")
    cluster.until("the standby is on time", lambda: [it["state"] for it in standby.reports()] == ["following"])
    run(cluster, "standby", "switch", f"--wait={WITHIN_S}s", *at(old))
    cluster.until("the new cluster takes writes", lambda: ask(new, "SET", "key", "second") == OK)
    assert ask(new, "CONFIG", "GET", "maxmemory") == [b"maxmemory", b"%d" % (200 << 20)]
    cluster.until("the old cluster follows", lambda: ask(old, "GET", "key") == b"second")


def ask_as(server, login, *words):
    """The reply to a command after `AUTH`; none if the login fails."""
    with suppress(OSError), closing(RedisConnection(server.redis_port)) as client:
        return client.ask(*words) if client.ask("AUTH", *login.split()) == OK else None


def test_the_users_and_settings_of_a_redis_conf_wait_while_its_cluster_takes_no_writes(cluster):
    old = start_redis_server(cluster, "old", "")
    cluster.nodes = [old]
    cluster.until("it takes writes", lambda: ask(old, "SET", "key", "v") == OK)
    archive = archive_to_folder(cluster)
    users = "requirepass west\nuser reader on >secret ~* +get"
    new = start_redis_server(cluster, "new", users, STANDBY_OF=archive, INITIAL_CLUSTER_TOKEN="west")
    cluster.nodes.append(new)

    def takes(server, *logins):
        known = "east", "west", "later", "reader secret"
        cluster.until(f"{server.name} takes {logins}", lambda: tuple(it for it in known if ask_as(server, it, "GET", "key") == b"v") == logins)

    # The source needs no login, and that must not open the standby.
    takes(new, "west", "reader secret")
    assert "NOAUTH" in str(ask(new, "GET", "key")) and "NOPERM" in str(ask_as(new, "reader secret", "DBSIZE"))
    assert ask_as(new, "west", "ACL", "USERS") == [b"default", b"reader"]
    assert ask(old, "CONFIG", "SET", "requirepass", "east") == OK
    takes(new, "east")
    run(cluster, "standby", "promote", archive, "--yes", f"--wait={WITHIN_S}s")
    takes(new, "west", "reader secret")

    cluster.until("the old cluster is fenced", lambda: "READONLY" in str(ask_as(old, "east", "DEL", "other")))
    assert old.stop() == 0
    with (old.working_directory / "redis.conf").open("a") as file:
        file.write("requirepass later\nmaxmemory 100mb\n")
    old.start()
    takes(old, "east")
    run(cluster, "standby", "release", "--yes", "--redis-password=east", *at(old))
    takes(old, "later")
    limit = [b"maxmemory", b"%d" % (100 << 20)]
    cluster.until("it has its setting", lambda: ask_as(old, "later", "CONFIG", "GET", "maxmemory") == limit)


def test_the_own_password_of_a_standby_guards_feeds_and_queue_names_and_adds_no_right(cluster):
    kafka = {"KAFKA": "true", "KAFKA_PORT_OFFSET": KAFKA_PORT_OFFSET}
    old = start_redis_server(cluster, "old", "", **kafka)
    cluster.nodes = [old]
    cluster.until("it takes writes", lambda: ask(old, "MSET", "public", "v", "private", "v") == OK)
    command(cluster, old, "feed", "create", "--keyspace=redis", "--prefix=private", "--topic=changes")
    assert ask(old, "TASK.ADD", "payroll", "task", "") == 1
    archive = archive_to_folder(cluster)
    new = start_redis_server(cluster, "new", f"requirepass {SECRET}", STANDBY_OF=archive, INITIAL_CLUSTER_TOKEN="west", **kafka)
    cluster.nodes.append(new)
    cluster.until("the standby answers", lambda: ask_as(new, SECRET, "GET", "private") == b"v")

    def fetch_error(user):
        with closing(Connection(new.port + KAFKA_PORT_OFFSET, user)) as broker:
            return broker.fetch("changes", 0)["ErrorCode"]

    cluster.until("a client without a login is refused", lambda: fetch_error(None) == TOPIC_AUTHORIZATION_FAILED)
    cluster.until("the password opens the feed", lambda: fetch_error("default") == 0)
    assert "payroll" in http(old, "/metrics")[1] and "payroll" not in http(new, "/metrics")[1]

    assert ask(old, "ACL", "SETUSER", "admin", "on", ">admin", "~*", "+@all") == OK
    assert ask(old, "ACL", "SETUSER", "default", "resetkeys", "~public", "-@dangerous") == OK
    cluster.until("the source's rules count", lambda: "NOPERM" in str(ask_as(new, SECRET, "GET", "private")))
    assert ask_as(new, SECRET, "GET", "public") == b"v" and "NOAUTH" in str(ask(new, "GET", "public"))
    assert fetch_error("default") == TOPIC_AUTHORIZATION_FAILED
