"""Each node has its own number of data loops, and a restart moves its replicas to another number."""

import json
import os
import shutil
from pathlib import Path

import pytest
from clusters import FOUR_SHARDS
from guarantee_table import Table
from nodes import WITHIN_S, PatientConnection, await_leaders

LOOPS = "QUORATE_EVENT_LOOPS"
REDIS_GROUPS, ETCD_GROUPS = range(1024, 1_000_000), range(1_000_000, 2_000_000)
KEYS = [f"key:{number}".encode() for number in range(200)]


def data_of(node):
    return Path(node.flags["--data-dir"])


def engines_by_loop(node):
    """How many engines each loop has, beginning with root's."""
    loops = [data_of(node), *sorted(data_of(node).glob("loop-*"))]
    return [sum(it.name.isdigit() for it in loop.glob("engine/*")) for loop in loops]


def cpu_ticks(node):
    """The CPU time of each event loop's thread."""
    ticks = {}
    for task in Path(f"/proc/{node.process.pid}/task").iterdir():
        try:
            name, fields = (task / "stat").read_text().split("(", 1)[1].rsplit(")", 1)
        except OSError:
            continue
        if name.startswith("loop-") or task.name == str(node.process.pid):
            ticks[name] = sum(map(int, fields.split()[11:13]))
    return ticks


def restart(cluster, node, loops):
    assert node.stop() == 0
    node.environment[LOOPS] = str(loops)
    node.start()
    cluster.await_ready(node)


def start_with_keys(cluster, loops, arguments=FOUR_SHARDS):
    (node,) = cluster.start(1, arguments, lambda _: {LOOPS: str(loops)})
    PatientConnection(node.redis_port).ask_all([("SET", key, key) for key in KEYS])
    return node


def check_keys(node):
    assert PatientConnection(node.redis_port).ask_all([("GET", key) for key in KEYS]) == KEYS


def test_a_node_with_only_etcd_keys_has_no_data_loop(cluster):
    (node,) = cluster.start(1, ["--event-loops", "4"])
    assert (engines_by_loop(node), len(cpu_ticks(node))) == ([1], 1)
    assert "format 2\n" in (data_of(node) / "IDENTITY").read_text()


def test_a_restart_moves_the_replicas_and_their_logs(cluster):
    logs = cluster.directory / "logs"
    node = start_with_keys(cluster, 1, [*FOUR_SHARDS, "--wal-dir", str(logs)])
    assert engines_by_loop(node) == [1, 4]
    for loops, engines in (4, [1] * 5), (2, [1, 2, 2]):
        restart(cluster, node, loops)
        check_keys(node)
        assert engines_by_loop(node) == engines
        assert len(cpu_ticks(node)) == len(list(logs.iterdir())) == 1 + loops


def loops_with(node, groups):
    """The folders of the loops that have an engine of these groups, once for each engine."""
    engines = [*data_of(node).glob("engine/*"), *data_of(node).glob("loop-*/engine/*")]
    return sorted(str(it.parents[1].relative_to(data_of(node))) for it in engines if it.name.isdigit() and int(it.name) in groups)


def test_etcd_shards_that_begin_beside_redis_stay_in_the_loop_of_root(cluster):
    node = start_with_keys(cluster, 2, [*FOUR_SHARDS, "--shards", "2"])
    cluster.until("etcd has shards", lambda: loops_with(node, ETCD_GROUPS) == [".", "."])
    assert " 1+2 " in cluster.status()
    assert json.loads(cluster.status("--json"))[0]["event_loops"] == 3


def test_etcd_shards_keep_their_loops_to_themselves_when_redis_is_added(cluster):
    (node,) = cluster.start(1, ["--shards", "2"], lambda _: {LOOPS: "3"})
    cluster.until("etcd has shards", lambda: loops_with(node, ETCD_GROUPS) == ["loop-1", "loop-2"])
    cluster.until("the level has risen", lambda: node.metric("quorate_feature_level ") >= 18)
    cluster.until("a put succeeds", lambda: node.command("put", "key", "kept") is not None)
    node.arguments = [*node.arguments, *FOUR_SHARDS]
    restart(cluster, node, 2)
    PatientConnection(node.redis_port).ask_all([("SET", key, key) for key in KEYS])
    assert set(loops_with(node, REDIS_GROUPS)) == {"loop-3"}
    restart(cluster, node, 2)
    check_keys(node)
    assert set(loops_with(node, REDIS_GROUPS)) == {"loop-3", "loop-4"}
    assert loops_with(node, ETCD_GROUPS) == ["loop-1", "loop-2"]
    cluster.until("the key is read", lambda: "kept" in (node.command("get", "key") or ""))


def test_a_restart_spreads_the_shards_that_splits_have_made(cluster):
    node = start_with_keys(cluster, 1, ["--redis"])
    restart(cluster, node, 2)
    await_leaders([node], 1)
    split = ("shards", "split", str(node.shards()[0]["id"]), "--at", "8000")

    def is_split():
        node.command(*split)
        return [bool(it["leader"]) for it in node.shards()] == [True, True]

    cluster.until("the shard is split", is_split)
    check_keys(node)
    cluster.until("both halves have an engine", lambda: engines_by_loop(node) == [1, 2, 0])
    restart(cluster, node, 2)
    assert engines_by_loop(node) == [1, 1, 1]
    check_keys(node)


@pytest.mark.full
def test_a_replica_that_has_missed_a_split_restarts_with_more_loops(cluster):
    first, second, lagging = cluster.start(3, ["--redis"], lambda _: {LOOPS: "1"})
    PatientConnection(first.redis_port).ask_all([("SET", key, key) for key in KEYS])
    split = ("shards", "split", str(first.shards()[0]["id"]), "--at", "8000")
    assert lagging.stop() == 0

    def is_split():
        first.command(*split)
        return [bool(it["leader"]) for it in first.shards()] == [True, True]

    cluster.until("the shard is split", is_split)
    # Root learns of the split in this run. The data loop then gets its old files back, so one engine has both halves.
    loop, saved = data_of(lagging) / "loop-1", cluster.directory / "saved"
    shutil.copytree(loop, saved)
    lagging.start()
    cluster.await_ready(lagging)
    assert lagging.stop() == 0
    shutil.rmtree(loop)
    saved.rename(loop)
    lagging.environment[LOOPS] = "2"
    lagging.start()
    cluster.await_ready(lagging)
    check_keys(lagging)
    # That start has postponed the migration.
    restart(cluster, lagging, 2)
    assert engines_by_loop(lagging) == [1, 1, 1]
    assert second.stop() == 0
    check_keys(lagging)


def test_one_member_with_the_registry_and_redis_creates_the_keyspace(cluster):
    nodes = cluster.start(3, [])
    assert nodes[0].stop() == 0
    nodes[0].arguments = [*nodes[0].arguments, "--redis", "--consul"]
    nodes[0].start()
    cluster.until("the keyspace exists", lambda: all(it.shards() for it in nodes[1:]))


def test_another_number_does_not_hide_a_missing_loop(cluster):
    node = start_with_keys(cluster, 2)
    assert node.stop() == 0
    shutil.rmtree(data_of(node) / "loop-2")
    node.environment[LOOPS] = "1"
    node.start()
    assert node.process.wait(WITHIN_S) != 0
    assert "loop-2 is missing or empty" in node.log.read_text()


def test_a_small_budget_has_one_data_loop_on_any_host(cluster, monkeypatch):
    monkeypatch.delenv(LOOPS)
    (node,) = cluster.start(1, ["--redis", "--memory", "256MiB"])
    assert len(engines_by_loop(node)) == 2


@pytest.mark.parametrize("loops", [1, 2])
def test_a_single_node_keeps_the_damaged_log_of_a_data_loop(cluster, loops):
    node = start_with_keys(cluster, 1)
    node.kill()
    with min((data_of(node) / "loop-1" / "log").iterdir()).open("r+b") as segment:
        segment.seek(8)
        segment.write(b"\xff" * 8192)
    node.environment[LOOPS] = str(loops)
    node.start()
    assert node.process.wait(WITHIN_S) != 0
    assert "fails its checksum" in node.log.read_text()
    assert not list(data_of(node).rglob("corrupt-*"))


@pytest.mark.full
def test_an_earlier_release_refuses_the_directory(cluster, release_below):
    earlier, node = release_below(17), start_with_keys(cluster, 1)
    assert node.stop() == 0
    node.program = earlier
    node.start()
    assert node.process.wait(WITHIN_S) != 0
    assert "has format 3" in node.log.read_text()


@pytest.mark.full
@pytest.mark.parametrize("etcd_keys", ["root", "shards"])
def test_nodes_with_one_two_and_four_loops_keep_all_keyspaces(cluster, etcd_keys):
    table, counts = Table(cluster, etcd_keys), [1, 2, 4]
    table.arguments = (*Table(cluster, "root").arguments, *(("--shards", "2") if etcd_keys == "shards" else ()))
    nodes = table.start(3, (), lambda index: {LOOPS: str(counts[index])})
    for _ in range(2):
        counts = counts[1:] + counts[:1]
        for node, loops in zip(nodes, counts, strict=True):
            restart(cluster, node, loops)
            assert len(engines_by_loop(node)) == 1 + loops
            table.serves(nodes)
    assert not list(cluster.directory.rglob("corrupt-*"))


@pytest.mark.full
def test_stored_data_migrates_through_kills(script):
    script("migrate_stored.py")


@pytest.mark.full
def test_the_share_of_the_busiest_thread(cluster):
    node = start_with_keys(cluster, 4, ["--redis", "--redis-shards", "16"])
    assert engines_by_loop(node) == [1, 4, 4, 4, 4]
    connections, before = [cluster.connect() for _ in range(16)], cpu_ticks(node)
    for connection in connections * 20:
        connection.pipeline([("SET", os.urandom(8).hex(), "value") for _ in range(1000)])
    spent = {name: ticks - before[name] for name, ticks in cpu_ticks(node).items()}
    print(f"the busiest thread has {max(spent.values()) / sum(spent.values()):.0%} of the event loops' CPU time: {spent}")
