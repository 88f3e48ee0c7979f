"""RDB files show one moment of all shards, and the rules of `save` see the writes of the whole cluster. Valkey loads each file."""

import shutil
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from random import Random

import pytest
from local_cluster import free_base_port
from nodes import WITHIN_S, PatientConnection, ask
from servers import running, valkey_program
from test_replicas import split
from wire import Connection, Error, Status

OK = Status("OK")
# These keys are in the four quarters of the slots.
LISTS = ["a", "b", "c", "d"]
JOBS = sorted(f"job-{number}".encode() for number in range(40))
LIBRARY = "#!lua name=kept\nredis.register_function('answer', function() return 42 end)"
FAR_MS = 4_000_000_000_000


def dump_of(node):
    return Path(node.flags["--data-dir"]) / "dump.rdb"


def persistence(node):
    return dict(line.split(":") for line in ask(node, "INFO", "persistence").decode().splitlines() if ":" in line)


@contextmanager
def loaded(cluster, file):
    """A client of a Valkey that has loaded a copy of the file."""
    port, copy = free_base_port(1), shutil.copy(file, cluster.directory / "loaded.rdb")
    place = ["--port", str(port), "--bind", "127.0.0.1", "--dir", str(cluster.directory), "--dbfilename", copy.name, "--save", ""]
    with running([valkey_program(), *place], port, cluster.directory / "valkey.log"), closing(Connection(port, WITHIN_S)) as client:
        # The check for readiness has written this key.
        assert client.ask("DEL", "ready") == 1
        yield client


def download(cluster, node, flag="--rdb"):
    file, program = cluster.directory / "downloaded.rdb", Path(valkey_program()).parent / "valkey-cli"
    subprocess.run([program, "-p", str(node.redis_port), flag, file], check=True, timeout=WITHIN_S)
    return file


def start_with_an_empty_node(cluster):
    """Three nodes with four shards, and a fourth without a replica."""
    cluster.start_shards(3, 4)
    cluster.set_balancer("off")
    empty = cluster.add_data_node()
    cluster.until("the new node serves", lambda: ask(empty, "DBSIZE") == 0)
    return list(cluster.nodes)


def assert_each_file_has_each_job_once(cluster, writer, savers):
    client, is_over, moves = PatientConnection(writer.redis_port), threading.Event(), []
    cluster.cleanup.callback(client.close)
    assert client.ask("RPUSH", "a", *JOBS) == len(JOBS)

    def work(seed):
        random = Random(seed)
        with closing(Connection(writer.redis_port, WITHIN_S)) as worker:
            while not is_over.is_set():
                moves.append(worker.ask("LMOVE", *random.sample(LISTS, 2), "LEFT", "RIGHT"))

    with ThreadPoolExecutor() as pool:
        workers = [pool.submit(work, seed) for seed in range(3)]
        try:
            for turn, node in enumerate(savers):
                wanted = len(moves) + 10
                cluster.until("jobs move", lambda wanted=wanted: len(moves) > wanted)
                assert client.ask("SET", "turn", turn) == OK
                assert cluster.connect(node).ask("SAVE") == OK
                for file in dump_of(node), download(cluster, node):
                    with loaded(cluster, file) as valkey:
                        assert sorted(job for name in LISTS for job in valkey.ask("LRANGE", name, 0, -1)) == JOBS
                        assert valkey.ask("GET", "turn") == str(turn).encode()
        finally:
            is_over.set()
    for worker in workers:
        worker.result()


def test_a_file_has_each_job_once_while_jobs_move_between_shards(cluster):
    nodes = start_with_an_empty_node(cluster)
    assert_each_file_has_each_job_once(cluster, nodes[0], nodes[1:])
    scratch = dump_of(nodes[3]).with_name("rdb-scratch")
    cluster.until("the copies are removed", lambda: not any(scratch.iterdir()))


@pytest.mark.full
def test_a_file_is_one_moment_beside_members_of_the_last_release(cluster, release_below):
    newer, cluster.binary = cluster.binary, release_below(level=21)
    nodes = start_with_an_empty_node(cluster)
    for node in nodes[2:]:
        assert node.stop() == 0
        node.program = newer
        node.start()
        cluster.await_ready(node)
    assert_each_file_has_each_job_once(cluster, nodes[0], nodes[2:])


@pytest.mark.full
def test_a_file_that_is_being_sent_outlasts_writes_a_split_and_the_majority(cluster):
    node, *others = cluster.start_shards(3, 2)
    client = cluster.cleanup.enter_context(closing(PatientConnection(node.redis_port)))
    # The value has several parts, and the file is larger than the sockets' buffers.
    members = {b"%08d" % number * 100 for number in range(17_000)}
    listed = list(members)
    client.ask_all([("SADD", "b", *listed[at : at + 1000]) for at in range(0, len(listed), 1000)])
    client.ask_all([("SET", "a", "before"), ("FUNCTION", "LOAD", "REPLACE", LIBRARY), ("SELECT", 3), ("SET", "d", 1, "PXAT", FAR_MS)])
    with loaded(cluster, download(cluster, node, "--functions-rdb")) as valkey:
        assert valkey.pipeline([("FCALL", "answer", 0), ("DBSIZE",)]) == [42, 0]

    replica = cluster.connect(node)
    assert replica.ask("REPLCONF", "capa", "eof", "rdb-only", 1) == OK
    replica.send("SYNC")
    received = replica.socket.recv(1)
    assert client.ask_all([("FLUSHALL",), ("FUNCTION", "FLUSH"), ("SELECT", 0), ("SET", "a", "after")]) == [OK] * 4
    split(cluster, 12288)
    for other in others:
        other.kill()
    received += b"".join(iter(lambda: replica.socket.recv(1 << 20), b""))
    head, file = received.split(b"\r\n", 1)
    mark = head.removeprefix(b"$EOF:")
    assert file.endswith(mark)
    (saved := cluster.directory / "sent.rdb").write_bytes(file.removesuffix(mark))
    with loaded(cluster, saved) as valkey:
        assert set(valkey.ask("SMEMBERS", "b")) == members
        questions = [("GET", "a"), ("FCALL", "answer", 0), ("SELECT", 3), ("PEXPIRETIME", "d")]
        assert valkey.pipeline(questions) == [b"before", 42, OK, FAR_MS]

    cluster.until("no lease is left", lambda: [shard["leader"] for shard in node.shards()] == [0] * 3)
    late = cluster.connect(node)
    assert late.ask("REPLCONF", "capa", "eof", "rdb-only", 1) == OK
    late.send("SYNC")
    assert isinstance(client.pipeline([("SAVE",)])[0], Error) and isinstance(late.read(), Error)


def test_the_rules_of_each_node_see_the_writes_through_another(cluster):
    writer, follower, _, empty = start_with_an_empty_node(cluster)
    client = cluster.cleanup.enter_context(closing(PatientConnection(writer.redis_port)))
    for node in follower, empty:
        assert cluster.connect(node).pipeline([("SAVE",), ("CONFIG", "SET", "save", "3600 1 1 4")]) == [OK, OK]
    assert client.ask_all([("SET", key, 1) for key in LISTS[:3]]) == [OK] * 3
    for node in follower, empty:
        cluster.until("three changes are counted", lambda node=node: persistence(node)["rdb_changes_since_last_save"] == "3")
        assert persistence(node)["rdb_saves"] == "1"
    assert client.ask("SET", "d", 1) == OK
    for node in follower, empty:
        cluster.until("the rule has saved", lambda node=node: persistence(node)["rdb_saves"] != "1")
        with loaded(cluster, dump_of(node)) as valkey:
            assert valkey.ask("DBSIZE") == 4
    assert persistence(follower)["rdb_changes_since_last_save"] == "0"
    assert client.ask("SET", "a", "last") == OK
    assert follower.stop() == 0
    with loaded(cluster, dump_of(follower)) as valkey:
        assert valkey.ask("GET", "a") == b"last"
    assert not dump_of(writer).exists()
