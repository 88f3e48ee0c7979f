"""Damage in data without another copy costs what was damaged, and is never passed over in silence."""

import json
import random
import re
from base64 import b64decode
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest
from clusters import http
from disks import flip_a_bit, in_loops
from doctor_findings import await_findings
from earlier_volumes import await_identity
from half_broken import SlowDisks
from kafka_protocol import batch, batches
from nodes import ask
from restoring import at, await_ranges, b64, etcd, etcd_keys, restore, run, try_etcd
from tracked_topic import Topic
from wire import Error, Status

OK = Status("OK")
CORRUPT_MESSAGE = 2
DATA_LOSS = 15
DAMAGED = "ERR data is damaged and has no other copy"
VALUES = {f"key:{number:03}": random.Random(number).randbytes(500).hex().encode() for number in range(400)}


def data_dir(node):
    return node.flags["--data-dir"]


def damage(node, pattern, marker):
    """Flips a bit of a marker in each file that has it."""
    files = [it for it in in_loops(data_dir(node), pattern) if it.is_file() and marker in it.read_bytes()]
    assert files
    for file in files:
        flip_a_bit(file, file.read_bytes().index(marker))


def damage_the_largest_table(node):
    table = max(in_loops(data_dir(node), "engine/*/*/tables/*"), key=lambda it: it.stat().st_size)
    flip_a_bit(table, table.stat().st_size // 2)


def start(cluster, node):
    node.start()
    cluster.await_ready(node)


def losses(cluster, node):
    """What `doctor` names."""
    found = await_findings(cluster.binary, node, {"damage": [node]})
    return json.dumps([it for it in found if it["kind"] == "damage"])


def read_from(topic, offset):
    """The offsets that fetches give as they were written, and the error that has ended them."""
    found, written = [], topic.written[0]
    while offset < len(written):
        answer = topic.at_leader(0, lambda it, offset=offset: it.fetch(topic.name, offset), CORRUPT_MESSAGE)
        if answer["ErrorCode"]:
            return found, answer["ErrorCode"]
        for base, covered in batches(answer["Records"]):
            is_control = covered[1] & 0x20
            assert is_control or covered == written[base]
            found += [] if is_control else [base]
            offset = base + 1
    return found, 0


def write_marked(topic, marker, size=100):
    value = marker + bytes(size)
    topic.write(records=batch(value, producer=topic.producer, epoch=0, sequence=len(topic.written[0])))


def damaged_topic(cluster):
    """A node whose topic has 10 records, of which the one at offset 4 is damaged in its segment."""
    (node,) = cluster.start_kafka()
    topic = Topic(cluster, "orders")
    for offset in range(10):
        write_marked(topic, b"record-%d-" % offset)
    assert node.stop() == 0
    damage(node, "partitions/*/*.log", b"record-4-")
    start(cluster, node)
    return node, topic


def test_a_partition_refuses_its_damaged_offset_and_serves_the_rest(cluster):
    node, topic = damaged_topic(cluster)
    assert read_from(topic, 0) == ([0, 1, 2, 3], CORRUPT_MESSAGE)
    assert 'partition 0 of \\"topic/orders\\": offset 4"' in losses(cluster, node)
    topic.write()
    assert read_from(topic, 5) == ([5, 6, 7, 8, 9, 10], 0)

    whole, rest = cluster.directory / "whole", cluster.directory / "rest"
    assert "--salvage" in run(cluster, "snapshot", "save", whole, *at(node), code=1).stderr
    assert not whole.exists()
    assert "this data is missing: offset 4" in run(cluster, "snapshot", "save", rest, "--salvage", *at(node)).stderr

    run(cluster, "topic", "delete-records", "orders", "--partition=0", "--before-offset=5", *at(node))
    cluster.until("the damage is gone", lambda: node.metric("quorate_replicas_damaged") == 0)
    run(cluster, "snapshot", "save", whole, *at(node))
    restore(cluster, whole, 1, node.arguments)
    assert read_from(topic, 5) == ([5, 6, 7, 8, 9, 10], 0)
    restore(cluster, rest, 1, node.arguments)
    assert read_from(topic, 0) == ([0, 1, 2, 3, 5, 6, 7, 8, 9, 10], 0)


@pytest.mark.full
def test_a_partition_gets_more_replicas_once_its_damaged_records_are_deleted(cluster):
    node, topic = damaged_topic(cluster)
    assert read_from(topic, 0)[1] == CORRUPT_MESSAGE
    run(cluster, "topic", "delete-records", "orders", "--partition=0", "--before-offset=5", *at(node))
    other = cluster.add_data_node()
    cluster.await_ready(other)
    run(cluster, "shards", "drain", node.name, *at(node))
    topic.await_leaders([other])
    topic.write()
    assert read_from(topic, 5) == ([5, 6, 7, 8, 9, 10], 0)


def test_a_redis_shard_refuses_its_damaged_keys_and_serves_the_rest(cluster):
    (node,) = cluster.start(1, ("--redis", "--redis-shards", "1"))
    assert cluster.connect().pipeline([("SET", *pair) for pair in VALUES.items()]) == [OK] * len(VALUES)
    assert node.stop() == 0
    damage_the_largest_table(node)
    start(cluster, node)

    def refused(expected):
        replies = dict(zip(expected, cluster.connect().pipeline([("GET", key) for key in expected])))
        errors = {key: reply for key, reply in replies.items() if reply != expected[key]}
        assert all(isinstance(it, Error) and it.text.startswith(DAMAGED) for it in errors.values()), errors
        return set(errors)

    lost = refused(VALUES)
    assert 0 < len(lost) < len(VALUES) / 10
    assert "hash slot" in losses(cluster, node)
    assert ask(node, "DBSIZE").text.startswith(DAMAGED)
    assert ask(node, "KEYS", "*").text.startswith(DAMAGED)
    replies = cluster.connect().pipeline([("SET", key, "new") for key in VALUES])
    assert {key for key, reply in zip(VALUES, replies) if reply != OK} == lost
    newer = dict.fromkeys(VALUES, b"new")
    node.kill()
    start(cluster, node)
    assert refused(newer) == lost

    backup = cluster.directory / "backup"
    assert "--salvage" in run(cluster, "snapshot", "save", backup, *at(node), code=1).stderr
    assert "this data is missing: the keys of hash slot" in run(cluster, "snapshot", "save", backup, "--salvage", *at(node)).stderr
    restore(cluster, backup, 1)
    found = dict(zip(VALUES, cluster.connect().pipeline([("GET", key) for key in VALUES])))
    missing = {key for key, value in found.items() if value is None}
    assert lost <= missing and len(missing) < len(VALUES) / 10
    assert set(found.values()) == {None, b"new"}
    assert cluster.connect().ask("DBSIZE") == len(VALUES) - len(missing)


@pytest.mark.full
def test_another_node_passes_the_refusal_on_and_a_write_across_shards_is_refused_whole(cluster):
    (node,) = cluster.start(1, ("--redis", "--redis-shards", "2"))
    cluster.set_balancer("off")
    run(cluster, "shards", "placement", "--replicas=1", *at(node))
    assert cluster.connect().pipeline([("SET", *pair) for pair in VALUES.items()]) == [OK] * len(VALUES)
    assert node.stop() == 0
    damage_the_largest_table(node)
    start(cluster, node)
    other = cluster.add_data_node()
    cluster.await_ready(other)
    connection = cluster.connect(other)
    replies = {key: connection.ask("GET", key) for key in VALUES}
    lost = [key for key, reply in replies.items() if reply != VALUES[key]]
    assert 0 < len(lost) < len(VALUES) / 10
    assert all(replies[key].text.startswith(DAMAGED) for key in lost)
    sound = [key for key in VALUES if key not in lost][:20]
    assert connection.ask("MSET", *(word for key in [*sound, lost[0]] for word in (key, "new"))).text.startswith(DAMAGED)
    assert connection.ask("MGET", *sound) == [VALUES[key] for key in sound]


def damaged_etcd_keys(cluster, flags=(), environment=lambda _: {}):
    """A node whose store is damaged around key:050, and the values that it was given."""
    (node,) = cluster.start(1, flags, environment)
    cluster.await_level()
    if "--shards" in flags:
        await_ranges(cluster, node, 1, 1)
    values = dict(list(VALUES.items())[:100])
    etcd(cluster, node, "kv/txn", success=[{"request_put": {"key": b64(key), "value": b64(it.decode())}} for key, it in values.items()])
    etcd_keys(cluster, node)
    assert node.stop() == 0
    damage(node, "engine/*/*/tables/*", values["key:050"][:20])
    start(cluster, node)
    return node, values


def put_code(node, key, value="new"):
    """0, or the code of gRPC's error."""
    status, body = http(node, "/v3/kv/put", json.dumps({"key": b64(key), "value": b64(value)}).encode())
    return 0 if status == 200 else json.loads(body)["code"]


@pytest.mark.parametrize("flags", [(), ("--shards", "1")], ids=["root", "shards"])
def test_etcds_store_refuses_its_damaged_keys_and_serves_the_rest(cluster, flags):
    node, values = damaged_etcd_keys(cluster, flags)

    def answer(path, key, **more):
        status, body = http(node, f"/v3/kv/{path}", json.dumps({"key": b64(key), **more}).encode())
        assert status == 200 or json.loads(body)["code"] == DATA_LOSS, body
        return json.loads(body) if status == 200 else None

    def value_of(key):
        found = answer("range", key)
        return found and b64decode(found["kvs"][0]["value"])

    etcd(cluster, node, "kv/put", key=b64("another"))
    assert answer("put", "key:050", value=b64("new")) is None
    lost = {key for key, value in values.items() if value_of(key) != value}
    assert "key:050" in lost and len(lost) < len(values) / 2
    assert answer("range", "key:", range_end=b64("key;")) is None
    assert answer("put", "key:000", value=b64("new"))
    assert "tables/" in losses(cluster, node)
    node.kill()
    start(cluster, node)
    cluster.until("it serves", lambda: http(node, "/v3/kv/range", json.dumps({"key": b64("another")}).encode())[0] == 200)
    assert (value_of("key:000"), value_of("key:050")) == (b"new", None)

    backup = cluster.directory / "backup"
    run(cluster, "snapshot", "save", backup, *at(node), code=1)
    said = run(cluster, "snapshot", "save", backup, "--salvage", *at(node)).stderr
    ((after, last),) = re.findall(r'damage may have taken any of the keys of \w+ from after "(.+)" up to "(.+)"', said)
    assert lost == {key for key in values if after < key <= last}
    (node,) = restore(cluster, backup, 1, flags)
    left = {key: value.decode() for key, value in values.items() if key not in lost}
    assert etcd_keys(cluster, node) == {**left, "key:000": "new", "another": ""}


def test_a_crash_before_the_withdrawal_of_a_write_costs_only_that_write(cluster, tmp_path):
    disks = SlowDisks(tmp_path)
    node, _ = damaged_etcd_keys(cluster, ("--snapshot-count", "20"), disks.environment)
    cluster.until("the damage is met", lambda: put_code(node, "key:050") == DATA_LOSS)
    # The tick of the first flush may be the one at which the store begins to confirm its entries.
    for value in (VALUES["key:398"], VALUES["key:399"]):
        assert [put_code(node, "later", value.decode()) for _ in range(20)] == [0] * 20
        cluster.until("the store is flushed since", lambda value=value: has_flushed(node, value[:20]))
    # The node's alarm is an entry about the members too, and may come after the last flush.
    assert node.command("member", "update", node.name, "--peer-urls", f"http://localhost:{node.port + 1}") is not None
    assert put_code(node, "key:000") == 0
    # The syncs must not hang: the write would never reach the log behind a record of the node's own, such as its alarm.
    with ThreadPoolExecutor() as pool, disks.slow(node, 3, "/log/"):
        pool.submit(put_code, node, "key:050", "in flight")
        cluster.until("the log has the write", lambda: any(b"in flight" in it.read_bytes() for it in in_loops(data_dir(node), "log/*")))
        node.kill()
    start(cluster, node)
    assert etcd(cluster, node, "kv/range", key=b64("key:000"))["kvs"][0]["value"] == b64("new")
    assert [put_code(node, key) for key in ("key:050", "key:001")] == [DATA_LOSS, 0]


def has_flushed(node, marker):
    """Whether a table has a marker, and the list of tables is newer."""
    with suppress(FileNotFoundError):
        tables = [it for it in in_loops(data_dir(node), "engine/*/*/tables/*") if marker in it.read_bytes()]
        lists = in_loops(data_dir(node), "engine/*/*/current")
        return any(it.stat().st_mtime_ns >= table.stat().st_mtime_ns for table in tables for it in lists)
    return False


@pytest.mark.full
def test_root_keeps_its_state_beside_a_data_node(cluster):
    (node,) = cluster.start(1, ())
    other = cluster.add_data_node()
    cluster.await_ready(other)
    values = dict(list(VALUES.items())[:100])
    etcd(cluster, node, "kv/txn", success=[{"request_put": {"key": b64(key), "value": b64(it.decode())}} for key, it in values.items()])
    assert node.stop() == 0
    damage(node, "engine/*/*/tables/*", values["key:050"][:20])
    start(cluster, node)
    etcd(cluster, other, "kv/put", key=b64("before"))
    assert put_code(node, "key:050") == DATA_LOSS
    assert try_etcd(other, "kv/put", key=b64("key:050")) is None
    etcd(cluster, other, "kv/put", key=b64("after"))
    assert etcd_keys(cluster, other) == {**{key: it.decode() for key, it in values.items()}, "before": "", "after": ""}


def test_a_damaged_shard_gets_no_further_replica_and_stays_available(cluster):
    (node,) = cluster.start(1, ("--redis", "--redis-shards", "1"))
    assert cluster.connect().pipeline([("SET", *pair) for pair in VALUES.items()]) == [OK] * len(VALUES)
    assert node.stop() == 0
    damage_the_largest_table(node)
    start(cluster, node)
    cluster.await_ready(cluster.add_data_node())
    cluster.until("doctor says why", lambda: "gets no other replica" in losses(cluster, node))
    replies = cluster.connect(node).pipeline([("SET", key, "new") for key in VALUES])
    assert 0 < len(VALUES) - replies.count(OK) < len(VALUES) / 10
    cluster.until("no copy is planned", lambda: [(len(it["members"]), it["is_moving"]) for it in node.shards()] == [(1, False)])


def refuses_to_start(node):
    node.start()
    assert node.process.wait(60) == 1
    assert "quorate salvage --data-dir" in node.log.read_text()


def salvage(cluster, node, *flags, code=0):
    return run(cluster, "salvage", "--data-dir", data_dir(node), *flags, code=code)


@pytest.mark.parametrize("size", [100, pytest.param(600_000, marks=pytest.mark.full)])
def test_a_salvage_names_a_lost_batch_and_the_others_keep_their_offsets(cluster, size):
    (node,) = cluster.start_kafka()
    topic = Topic(cluster, "orders")
    assert "in use" in salvage(cluster, node, code=1).stderr
    for offset in range(3):
        write_marked(topic, b"record-%d-" % offset, size)
    node.kill()
    assert "no log is damaged" in salvage(cluster, node, "--yes").stdout
    if any(it.stat().st_size for it in in_loops(data_dir(node), "partitions/*/*.log")):
        pytest.skip("the node has flushed the partition before it was killed")
    damage(node, "log/*", b"record-1-")
    refuses_to_start(node)
    assert 'lost: partition 0 of "topic/orders": a batch of 1 record' in salvage(cluster, node).stdout
    refuses_to_start(node)
    assert json.loads(salvage(cluster, node, "--yes", "--json").stdout)["is_salvaged"]
    start(cluster, node)
    topic.write()
    assert read_from(topic, 0) == ([0, 2, 3], 0)


def test_a_salvage_keeps_the_later_batches_of_a_producer_and_names_its_losses_first(cluster):
    (node,) = cluster.start_kafka()
    topic = Topic(cluster, "orders")
    for offset in range(3):
        write_marked(topic, b"record-%d-" % offset)
    node.kill()
    if any(it.stat().st_size for it in in_loops(data_dir(node), "partitions/*/*.log")):
        pytest.skip("the node has flushed the partition before it was killed")
    # This is the top of the batch's count of records, so its header is implausible.
    (log,) = (it for it in in_loops(data_dir(node), "log/*") if b"record-1-" in it.read_bytes())
    flip_a_bit(log, log.read_bytes().rindex(b"\0\0\0\1\0\0\0\1", 0, log.read_bytes().index(b"record-1-")) + 4)
    obstacle = log.parent.with_name("log.unfinished")
    obstacle.touch()
    assert "a batch of 1 record, at offset 1" in salvage(cluster, node, "--yes", code=1).stdout
    obstacle.unlink()
    salvage(cluster, node, "--yes")
    start(cluster, node)
    topic.write()
    assert read_from(topic, 0) == ([0, 2, 3], 0)


def test_a_node_starts_if_its_partition_has_what_the_damaged_log_has_lost(cluster):
    (node,) = cluster.start_kafka()
    topic = Topic(cluster, "orders")
    for offset in range(3):
        write_marked(topic, b"record-%d-" % offset)
    assert node.stop() == 0
    damage(node, "log/*", b"record-1-")
    start(cluster, node)
    assert "the log is salvaged" in node.log.read_text()
    topic.write()
    topic.check()


@pytest.mark.full
def test_a_bad_byte_in_a_long_batch_that_the_log_shares_costs_that_batch(cluster):
    (node,) = cluster.start_kafka()
    topic = Topic(cluster, "orders")
    # The first 16 MiB of long batches are not shared.
    for offset in range(30):
        write_marked(topic, b"record-%d-" % offset, 900_000)
    assert node.stop() == 0
    shared = [it for it in in_loops(data_dir(node), "log/*.blob") if it.stat().st_nlink > 1]
    if not shared:
        pytest.skip("a disk with so little room gets no blobs")
    lost = int(re.search(rb"record-(\d+)-", shared[0].read_bytes())[1])
    flip_a_bit(shared[0], 400_000)
    start(cluster, node)
    assert f'offset {lost}"' in losses(cluster, node)
    topic.write()
    assert read_from(topic, 0) == (list(range(lost)), CORRUPT_MESSAGE)
    assert read_from(topic, lost + 1) == (list(range(lost + 1, 31)), 0)


@pytest.mark.parametrize("has_wal_dir", [False, pytest.param(True, marks=pytest.mark.full)])
def test_a_salvage_names_the_lost_writes_of_keys_and_keeps_the_later_ones(cluster, has_wal_dir):
    (node,) = cluster.start(1, ("--redis", *[f"--wal-dir={cluster.directory / 'wal'}"] * has_wal_dir))
    # The salvage also counts the entries that the node adds to root's log by itself.
    await_identity(cluster)
    cluster.await_introductions()
    cluster.settle_leaders()
    tables = set(in_loops(data_dir(node), "engine/*/*/tables/*"))
    for key in "abc":
        etcd(cluster, node, "kv/put", key=b64(key), value=b64(f"etcd-{key}"))
    for key in "abc":
        assert ask(node, "SET", "{x}" + key, f"redis-{key}") == OK
    node.kill()
    if set(in_loops(data_dir(node), "engine/*/*/tables/*")) - tables:
        pytest.skip("the node has flushed a store before it was killed")
    damage(node, "log/*", b"etcd-b")
    damage(node, "log/*", b"redis-b")
    refuses_to_start(node)
    said = salvage(cluster, node, "--yes").stdout
    assert "lost: root: 1 write; 1 later write" in said and "given out twice" in said
    start(cluster, node)
    assert etcd_keys(cluster, node) == {"a": "etcd-a", "c": "etcd-c"}
    assert ask(node, "MGET", "{x}a", "{x}b", "{x}c") == [b"redis-a", None, b"redis-c"]


def damage_the_first_entry(log):
    """Flips a bit in the checksum of a segment's first record with entries. Those are field 4, after an optional group."""
    data, offset = log.read_bytes(), 512
    while not re.match(rb"(\x08.)?\x22", data[offset + 32 : offset + 35], re.DOTALL):
        offset += 32 + -(-int.from_bytes(data[offset + 4 : offset + 8], "little") // 8) * 8
        assert offset < len(data)
    flip_a_bit(log, offset)


def test_a_salvage_keeps_the_writes_behind_a_lost_first_entry(cluster):
    (node,) = cluster.start(1, ())
    # The first entry is the only one that names the members, until the node has added its client URLs.
    cluster.until("the node has introduced itself", lambda: etcd(cluster, node, "cluster/member/list")["members"][0].get("clientURLs"))
    etcd(cluster, node, "kv/put", key=b64("a"), value=b64("etcd-a"))
    node.kill()
    if in_loops(data_dir(node), "engine/1/*/tables/*"):
        pytest.skip("the node has flushed root's store before it was killed")
    damage_the_first_entry(min(it for it in (Path(data_dir(node)) / "log").iterdir() if b"etcd-a" in it.read_bytes()))
    refuses_to_start(node)
    salvage(cluster, node, "--yes")
    start(cluster, node)
    assert etcd_keys(cluster, node) == {"a": "etcd-a"}


@pytest.mark.full
def test_a_node_with_peers_is_not_salvaged(cluster):
    node, _, _ = cluster.start(3, ())
    for key in "abc":
        etcd(cluster, node, "kv/put", key=b64(key), value=b64(f"etcd-{key}"))
    assert node.stop() == 0
    damage(node, "log/*", b"etcd-b")
    assert "has other members, so nothing was changed" in salvage(cluster, node, "--yes", code=1).stderr
    assert not in_loops(data_dir(node), "corrupt-*")
