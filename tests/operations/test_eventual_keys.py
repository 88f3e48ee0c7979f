"""What every keyspace has, where eventual keys differ from the others: backups, lost disks and quotas."""

import random
import shutil

import pytest
from eventual_keys import OK, Carts, await_replies, await_rest, declare
from nodes import ask
from restoring import at, restore, run
from steady_load import load
from wire import Error

pytestmark = pytest.mark.full
VALUES = {f"cart:{number}": random.Random(number).randbytes(1000) for number in range(200)}


def write(cluster, values):
    assert cluster.connect().pipeline([("SET", *pair) for pair in values.items()]) == [OK] * len(values)


def test_a_backup_under_load_has_all_earlier_writes_and_names_what_it_may_lack(cluster):
    first, second, third = cluster.start(3)
    carts, values = Carts(cluster, 2, 1, 1), VALUES | {"cart:long": random.randbytes(1 << 20)}
    carts.advance(first)
    write(cluster, values)
    backup, connection, counts = cluster.directory / "backup", cluster.connect(second), [0]
    with load(cluster, [lambda _: counts.append(connection.ask("INCR", "cart:busy"))]) as await_progress:
        await_progress()
        before = counts[-1]
        assert "warning" not in run(cluster, "snapshot", "save", backup, *at(first)).stderr
    assert 'eventual: the keys under "cart:"' in run(cluster, "snapshot", "status", backup).stdout
    third.kill()
    done = run(cluster, "snapshot", "save", cluster.directory / "partial", *at(first))
    assert 'the last writes under "cart:" may be missing' in done.stdout + done.stderr

    nodes = restore(cluster, backup, 4)
    for node in nodes:
        carts.check(node)
        await_replies(cluster, node, [("GET", key) for key in values], list(values.values()))
    assert before <= int(ask(nodes[0], "GET", "cart:busy")) <= counts[-1]
    assert "eventual" in ask(nodes[0], "EVAL", "return redis.call('SET', 'cart:x', 'v')", 0).text
    carts.advance(nodes[3])
    carts.check(nodes[0])


def test_a_wiped_node_gets_its_keys_again_and_counts_on(cluster):
    first, second, _ = cluster.start(3)
    carts = Carts(cluster, 3, 2, 2)
    carts.advance(second)
    second.kill()
    shutil.rmtree(cluster.directory / second.name)
    second.start()
    cluster.await_ready(second)
    await_replies(cluster, second, [("GET", "cart:visits")], [b"1"])
    carts.advance(second)
    await_rest(cluster, cluster.nodes)
    carts.check(first)


def test_a_node_above_its_quota_takes_only_removals_until_keys_are_deleted(cluster):
    cluster.start(1, ["--redis", "--redis-quota-bytes", "2000000"])
    declare(cluster, "cart:", 1, 1, 1)
    connection, replies = cluster.connect(), []

    def is_refused():
        replies.append(connection.ask("SET", f"cart:{len(replies)}", random.randbytes(100_000)))
        return isinstance(replies[-1], Error)

    cluster.until("a write is refused", is_refused)
    assert replies[-1].text.startswith("OOM the keyspace has reached its quota") and len(replies) > 15
    assert connection.ask("STRLEN", "cart:0") == 100_000
    assert connection.ask("DEL", *(f"cart:{number}" for number in range(len(replies)))) == len(replies) - 1
    cluster.until("writes are accepted", lambda: connection.ask("SET", "cart:again", "v") == OK)
