"""What every keyspace has, where eventual keys differ from the others: backups, members, lost disks and quotas."""

import json
import random
import re
import shutil
import signal
import subprocess
import threading

import pytest
from clusters import http
from disks import replace_disk
from eventual_keys import OK, Carts, await_replies, await_rest, declare
from nodes import ask
from restoring import at, restore, run
from steady_load import load
from wire import Error

pytestmark = pytest.mark.full
VALUES = {f"cart:{number}": random.Random(number).randbytes(1000) for number in range(200)}


def write(cluster, values):
    assert cluster.connect().pipeline([("SET", *pair) for pair in values.items()]) == [OK] * len(values)


def await_settled(cluster):
    """Waits until each running member has all its keys."""

    def is_settled(node):
        return node.metric("quorate_eventual_elements") > 0 and node.metric("quorate_eventual_is_complete") == 1

    cluster.until("the ring has settled", lambda: all(is_settled(it) for it in cluster.nodes if it.process.poll() is None))


def start_ring(cluster, count):
    """So many members, of which only the first votes and has shards. So the others can fail, and leave, in any number."""
    (first,) = cluster.start(1)
    cluster.until("the balancer is off", lambda: first.command("shards", "placement", "--balancer=off", "--replicas=1"))
    for _ in range(count - 1):
        cluster.await_ready(cluster.add_data_node())
    return cluster.nodes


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
    assert 'eventual: 206 keys under "cart:"' in run(cluster, "snapshot", "status", backup).stdout
    await_settled(cluster)
    third.kill()
    done = run(cluster, "snapshot", "save", cluster.directory / "partial", *at(first))
    assert 'the last writes under "cart:" may be missing' in done.stdout + done.stderr

    restored = []
    nodes = restore(cluster, backup, 4, inspect=restored.append)
    assert {it["eventual_keys"] for it in restored} == {206}
    for node in nodes:
        carts.check(node)
        await_replies(cluster, node, [("GET", key) for key in values], list(values.values()))
    assert before <= int(ask(nodes[0], "GET", "cart:busy")) <= counts[-1]
    assert "eventual" in ask(nodes[0], "EVAL", "return redis.call('SET', 'cart:x', 'v')", 0).text
    carts.advance(nodes[3])
    carts.check(nodes[0])


def test_a_backup_waits_for_a_slow_member_and_does_not_count_on_one_that_is_refilled(cluster):
    first, second, third = start_ring(cluster, 3)
    declare(cluster, "cart:", 2, 2, 2)
    write(cluster, VALUES)
    await_settled(cluster)
    save = ["snapshot", "save", cluster.directory / "backup", "--json", *at(first)]
    second.pause()
    threading.Timer(5, second.process.send_signal, [signal.SIGCONT]).start()
    third.kill()
    saved = json.loads(run(cluster, *save).stdout)
    assert saved["warnings"] == []

    second.kill()
    shutil.rmtree(cluster.directory / second.name)
    second.start()
    cluster.until("it waits for the third node", lambda: "its eventual keys" in http(second, "/readyz")[1])
    cluster.until("it is on the ring", lambda: second.metric("quorate_eventual_elements") > 0)
    assert 'some keys under "cart:" may be missing; try again' in run(cluster, *save, code=1).stderr
    salvaged = json.loads(run(cluster, *save, "--salvage").stdout)
    assert "1 more may not have received" in salvaged["warnings"][-1]
    assert 0 < salvaged["eventual_keys"] < saved["eventual_keys"] == len(VALUES)
    # The operator gives those keys up.
    assert "the last copy" in run(cluster, "member", "remove", "n3", *at(first), code=1).stderr
    both = re.compile(r"under-replicated shards of eventual: 1023 \(no working replica on n\d, n\d")
    cluster.until("the survey names both", lambda: both.search(str(run(cluster, "status", *at(first)))))
    cluster.until("the drain begins", lambda: first.command("shards", "drain", "n3"))
    cluster.until("it has left the ring", lambda: first.metric("quorate_eventual_is_complete") == 0)
    assert "the last copy" in run(cluster, "member", "remove", "n3", *at(first), code=1).stderr
    assert "is no member any more" in run(cluster, "member", "remove", "n3", "--lose-eventual-keys", *at(first)).stdout


def test_a_member_that_is_down_before_its_drain_has_ended_keeps_its_last_copies(cluster):
    first, _, third = start_ring(cluster, 3)
    declare(cluster, "cart:", 1, 1, 1)
    write(cluster, VALUES)
    await_settled(cluster)
    remove = "member", "remove", "n3", *at(first)
    assert "running member" in run(cluster, *remove, "--lose-eventual-keys", code=1).stderr
    third.kill()
    cluster.until("the drain begins", lambda: first.command("shards", "drain", "n3"))
    assert "the last copy" in run(cluster, *remove, code=1).stderr
    cluster.until("it has left the ring", lambda: first.metric("quorate_eventual_is_complete") == 0)
    assert "the last copy" in run(cluster, *remove, code=1).stderr
    third.start()
    cluster.await_ready(third)
    run(cluster, "shards", "drain", "n3", "--wait", *at(first))
    third.kill()
    cluster.until("it is removed", lambda: first.command("member", "remove", "n3"))
    await_replies(cluster, first, [("GET", key) for key in VALUES], list(VALUES.values()))


def test_a_drain_that_waits_for_a_dead_member_says_so(cluster):
    first, _, third = start_ring(cluster, 3)
    declare(cluster, "cart:", 3, 1, 1)
    write(cluster, VALUES)
    await_settled(cluster)
    third.kill()
    command = [cluster.binary, "shards", "drain", "n2", "--wait", *at(first)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as drain:
        try:
            assert any("start the members that are down, or remove" in line for line in drain.stderr)
            cluster.until("status explains", lambda: "while they settle" in str(run(cluster, "status", *at(first))))
            cluster.until("n3 is removed", lambda: first.command("member", "remove", "n3"))
            cluster.until("the drain ends", lambda: drain.poll() == 0)
        finally:
            drain.kill()


def test_members_leave_only_while_the_keys_stay_whole_and_writable(cluster):
    first, second, third, fourth, fifth = start_ring(cluster, 5)
    declare(cluster, "cart:", 3, 1, 2)
    write(cluster, VALUES)
    await_settled(cluster)

    def change(*words, code=0):
        return run(cluster, *words, *at(first), code=code).stderr

    assert "running member that has eventual keys" in change("member", "remove", "n5", code=1)
    fourth.kill()
    fifth.kill()
    change("member", "remove", "n5")
    # While n4 is down, the keys of n5 cannot settle on their new homes.
    third.kill()
    assert "the last copy" in change("member", "remove", "n3", code=1)
    third.start()
    cluster.await_ready(third)
    cluster.until("n4 is removed", lambda: first.command("member", "remove", "n4"))
    change("shards", "drain", "n3", "--wait")
    change("member", "remove", "n3")
    third.kill()
    assert "fewer running members than R or W" in change("shards", "drain", "n2", code=1)
    assert ask(second, "SET", "cart:new", "v") == OK
    await_settled(cluster)
    second.kill()
    cluster.until("the dead member is removed", lambda: first.command("member", "remove", "n2"))
    await_replies(cluster, first, [("GET", key) for key in VALUES], list(VALUES.values()))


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


def assert_waits_for_its_keys(cluster, node):
    """The node is not ready, even after it has given up on a member that is down."""

    def has_given_up():
        status, said = http(node, "/readyz")
        assert status != 200
        return "its eventual keys" in said and node.metric("quorate_eventual_repair_age_seconds") > 5

    cluster.until(f"{node.name} waits for the member that is down", has_given_up)


def test_a_new_member_is_not_ready_without_its_keys_even_after_a_restart(cluster):
    _, second = start_ring(cluster, 2)
    declare(cluster, "cart:", 3, 1, 1)
    write(cluster, VALUES)
    second.kill()
    new = cluster.add_data_node()
    assert_waits_for_its_keys(cluster, new)
    assert new.stop() == 0
    new.start()
    assert_waits_for_its_keys(cluster, new)
    second.start()
    cluster.await_ready(new)
    assert new.metric("quorate_eventual_elements") == len(VALUES)


def test_a_disk_that_was_replaced_and_filled_counts_as_a_copy_after_a_restart(cluster):
    first, second, third = start_ring(cluster, 3)
    declare(cluster, "cart:", 2, 1, 2)
    write(cluster, VALUES)
    replace_disk(second)
    cluster.await_ready(second)
    await_settled(cluster)
    third.kill()
    # The ring cannot settle after this change.
    cluster.until("the drain begins", lambda: first.command("shards", "drain", "n3"))
    cluster.until("the ring has changed", lambda: second.metric("quorate_eventual_is_complete") == 0)
    # The first node forgets its surveys, so only the second node's report decides.
    for node in (second, first):
        assert node.stop() == 0
        node.start()
        cluster.await_ready(node)
    cluster.until("the dead member is removed", lambda: first.command("member", "remove", "n3"))
    await_replies(cluster, first, [("GET", key) for key in VALUES], list(VALUES.values()))
