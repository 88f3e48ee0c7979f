"""No request takes unbounded memory, and removals take linear time."""

from __future__ import annotations

import random
import re
from pathlib import Path

import pytest
from clusters import FOUR_SHARDS
from nodes import PatientConnection
from wire import Error, Status, encode

PEAK_MIB_MAX = 1024


def pipeline(client, commands):
    client.socket.sendall(b"".join(encode(*words) for words in commands))
    return [client.read() for _ in commands]


def peak_mib(node):
    return int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) >> 10


def cpu_ticks(node):
    return int(Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split()[11])


def restart(cluster, node):
    node.kill()
    node.start()
    cluster.await_ready(node)
    client = cluster.connect()
    cluster.until("the log is applied", lambda: isinstance(client.ask("DBSIZE"), int))
    return client


def test_sparse_strings_take_little_memory_also_after_a_restart(cluster):
    [node] = cluster.start()
    writes = [("SETRANGE", f"{{a}}{n}", 16_000_000, "x") for n in range(100)]
    assert pipeline(cluster.connect(), [("MULTI",), *writes, ("EXEC",)])[-1] == [16_000_001] * 100
    assert peak_mib(node) < PEAK_MIB_MAX
    assert restart(cluster, node).ask("GETRANGE", "{a}7", -2, -1) == b"\0x"
    assert peak_mib(node) < PEAK_MIB_MAX


def test_a_transaction_of_many_copies_is_aborted(cluster):
    [node] = cluster.start()
    client = cluster.connect()
    client.ask("SET", "{a}", b"x" * 16_000_000)
    reply = pipeline(client, [("MULTI",), *(("COPY", "{a}", f"{{a}}{n}") for n in range(80)), ("EXEC",)])[-1]
    assert peak_mib(node) < PEAK_MIB_MAX
    assert isinstance(reply, Error) and "256 MiB" in reply.text
    assert client.ask("DBSIZE") == 1


@pytest.mark.full
def test_a_pipeline_of_copies_continues_in_further_entries(cluster):
    [node] = cluster.start()
    client = cluster.connect()
    client.ask("SET", "{a}", b"x" * 2_000_000)
    replies = PatientConnection(node.redis_port).ask_all([("COPY", "{a}", f"{{a}}{n}", "REPLACE") for n in range(650)])
    assert peak_mib(node) < PEAK_MIB_MAX
    assert replies == [1] * 650


@pytest.mark.full
def test_entries_of_many_clients_wait_for_the_engine(cluster):
    [node] = cluster.start()
    clients = [cluster.connect() for _ in range(100)]
    # Random bytes make flushes slow. Values that compress well would measure the memory of a merge instead.
    clients[0].ask("SET", "{a}", random.Random(1).randbytes(16_000_000))
    for number, client in enumerate(clients):
        client.send("COPY", "{a}", f"{{a}}{number}")
    for number, client in enumerate(clients):
        if client.read() != 1:
            assert PatientConnection(node.redis_port).ask("COPY", "{a}", f"{{a}}{number}", "REPLACE") == 1
    assert peak_mib(node) < PEAK_MIB_MAX
    assert restart(cluster, node).ask("DBSIZE") == 101
    assert peak_mib(node) < PEAK_MIB_MAX


@pytest.mark.full
def test_a_flush_does_not_hold_the_values(cluster):
    [node] = cluster.start()
    client = cluster.connect()
    for number in range(650):
        assert client.ask("SET", f"{{a}}{number}", b"x" * 2_000_000) == Status("OK")
    client = restart(cluster, node)
    assert client.ask("FLUSHALL") == Status("OK")
    assert client.ask("DBSIZE") == 0
    assert peak_mib(node) < PEAK_MIB_MAX


@pytest.mark.full
@pytest.mark.parametrize(("how", "ratio_max"), [("ZREMRANGEBYSCORE", 2), ("ZREM", 2), ("ZPOPMIN", 15)])
def test_removing_members_costs_about_as_much_as_adding_them(cluster, how, ratio_max):
    """Compares the CPU time of one process with itself, so the speed of the host does not matter."""
    [node] = cluster.start()
    client = cluster.connect()
    names = [f"{n:06}" for n in range(5000 if how == "ZPOPMIN" else 80_000)]
    removals = {
        "ZREMRANGEBYSCORE": [(how, "z", 0, 0)],
        "ZREM": [(how, "z", *names)],
        "ZPOPMIN": [(how, "z")] * len(names),
    }
    began = cpu_ticks(node)
    pipeline(client, [("ZADD", "z", 1, "last"), *(("ZADD", "z", 0, name) for name in names)])
    added = cpu_ticks(node)
    pipeline(client, removals[how])
    assert client.ask("ZCARD", "z") == 1
    adding, removing = added - began, cpu_ticks(node) - added
    assert removing < ratio_max * adding


def test_a_bitfield_on_many_pages_is_refused_before_it_holds_them_all(cluster):
    cluster.start()
    client = cluster.connect()
    fields = (word for page in range(65_537) for word in ("SET", "u1", 8 * 4096 * page, 1))
    assert "256 MiB" in client.ask("BITFIELD", "b", *fields).text
    assert client.ask("EXISTS", "b") == 0


def test_replies_of_many_empty_elements_across_shards_are_bounded(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)
    client = cluster.connect()
    assert client.ask("SADD", "a", "") == 1
    reply = pipeline(client, [("MULTI",), ("GET", "b"), *[("SRANDMEMBER", "a", -1_000_000)] * 14, ("EXEC",)])[-1]
    assert reply.text.startswith("EXECABORT")
    assert peak_mib(node) < 600


@pytest.mark.full
def test_commands_on_copies_share_a_limit_of_memory(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)
    clients, draw = [cluster.connect() for _ in range(60)], random.Random(1)
    for key in "ab" * 8:
        clients[0].ask("SADD", key, *(draw.randbytes(8000) for _ in range(125)))
    before = peak_mib(node)
    for client in clients:
        client.send("SINTERCARD", 2, "a", "b")
    assert [client.read() for client in clients] == [0] * len(clients)
    assert peak_mib(node) - before < 500
