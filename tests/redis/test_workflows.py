"""Steps that wait, undos that never give up, and what feature level 21 adds to event logs."""

import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from clusters import FOUR_SHARDS
from nodes import WITHIN_S, Connection, ask
from tracked_orders import fields
from wire import Error


def task_command(cluster, *words):
    node = cluster.nodes[0]
    command = [cluster.binary, "task", words[0], "orders", *words[1:], "--redis", f"127.0.0.1:{node.redis_port}"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def fail_while_due(client, times):
    """Fails up to so many tries, and returns the saga's state."""
    for _ in range(times):
        if claim := client.ask("TASK.CLAIM", "orders", 600_000):
            state = client.ask("TASK.FAIL", "orders", fields(claim)["id"], fields(claim)["token"], "IN", 0)
    return state


def test_a_wrong_workflow_gets_a_clear_error_and_adds_nothing(cluster):
    cluster.start(1)
    client = cluster.connect()
    for words, text in [
        ("STEP", "needs an argument"),
        ("STEP a STEP", "needs a name"),
        ("STEP a STEP a", "the same name"),
        ("STEP a KEEP 5", "before the first STEP"),
        ("STEP a TRIES 1 TRIES 2", "twice"),
        ("STEP a WAIT 1 UNTIL 2", "exclude each other"),
        ("STEP a SIGNAL", "needs a time-out"),
        ("STEP a WAIT 1 OPTIONAL", "needs SIGNAL"),
        ("STEP a WAIT 1 QUEUE b", "no worker runs"),
        ("EVERY 9 STEP a STEP b SIGNAL WAIT 1", "periodic"),
        ("JITTER 101", "between 0 and 100"),
    ]:
        reply = client.ask("TASK.ADD", "orders", "a", "", *words.split())
        assert isinstance(reply, Error) and text in str(reply), words
    assert client.ask("EXISTS", "orders") == 0


def test_an_operator_sees_resumes_and_gives_up_a_failing_undo(cluster):
    (node,), client = cluster.start(1), cluster.connect()
    assert task_command(cluster, "add", "7", "", "--step", "charge,tries=2", "--jitter", "10").returncode == 0
    assert fail_while_due(client, 11) == b"waiting" and task_command(cluster, "info", "--check").returncode == 0
    assert fail_while_due(client, 1) == b"waiting"
    checked = task_command(cluster, "info", "--check")
    assert checked.returncode == 1 and "list --failing" in checked.stderr
    assert [it["id"] for it in json.loads(task_command(cluster, "list", "--failing", "--json").stdout)] == ["7"]
    cluster.until("the alert is raised", lambda: node.metric('quorate_tasks{db="0",queue="orders",state="stuck"}') == 1)
    assert task_command(cluster, "retry", "--all").stdout == "retried 1\n"
    assert task_command(cluster, "info", "--check").returncode == 0
    assert [task_command(cluster, "cancel", "7", *flags).stdout for flags in ([], ["--no-undo"])] == ["waiting\n", "cancelled\n"]


def test_a_timer_and_a_signal_wake_the_blocked_worker_of_their_step_queue(cluster):
    cluster.start(1, FOUR_SHARDS)
    client, worker = cluster.connect(), cluster.connect()
    steps = ["approval,signal,wait=1h", "pause,wait=200ms", "charge,queue=payments"]
    assert task_command(cluster, "add", "7", "", *(f"--step={step}" for step in steps)).returncode == 0
    assert fields(client.ask("TASK.INFO", "orders", "7"))["waits-for"] == b"signal"
    with ThreadPoolExecutor() as threads:
        claim = threads.submit(worker.ask, "TASK.CLAIM", "orders", 600_000, "QUEUE", "payments", "BLOCK", 1000 * WITHIN_S)
        cluster.until("the worker is blocked", lambda: b"blocked_clients:1" in client.ask("INFO", "clients"))
        assert task_command(cluster, "signal", "7", "approval", "ann").stdout == "signalled\n"
        assert fields(claim.result())["results"] == [b"approval", b"ann", b"pause", b""]


def test_a_subscriber_waits_for_its_own_stream_through_an_erasure(cluster):
    cluster.start(1, FOUR_SHARDS)
    client, subscriber = cluster.connect(), cluster.connect()
    client.ask("EVENT.APPEND", "bank", "ann", "NONE", "e1", "opened", "")
    assert subscriber.ask("EVENT.READ", "bank", "ann", 2, "BLOCK", 10) is None
    assert [len(event) for event in subscriber.ask("EVENT.READ", "bank", "ann", 1, "BLOCK", 0)] == [5]
    with ThreadPoolExecutor() as threads:
        events = threads.submit(subscriber.ask, "EVENT.READ", "bank", "ann", 2, "BLOCK", 1000 * WITHIN_S, "WITHMETADATA")
        cluster.until("the subscriber is blocked", lambda: b"blocked_clients:1" in client.ask("INFO", "clients"))
        client.ask("EVENT.APPEND", "bank", "bob", "NONE", "e1", "opened", "", "e2", "closed", "")
        client.ask("EVENT.DELETE", "bank", "ann")
        client.ask("EVENT.APPEND", "bank", "ann", "WITHMETADATA", "NONE", "e1", "opened", "", "trace 7")
        assert [(event[0], event[5]) for event in events.result()] == [(2, b"trace 7")]


def test_an_acknowledgement_wakes_a_consumer_of_an_ordered_group(cluster):
    cluster.start(1, FOUR_SHARDS)
    one, other = cluster.connect(), cluster.connect()
    one.ask("XGROUP", "CREATE", "bank", "views", 0, "MKSTREAM", "ORDERED")
    last = one.ask("EVENT.APPEND", "bank", "ann", "NONE", "e1", "opened", "", "e2", "closed", "")[1]
    ((_, ((first, _),)),) = one.ask("XREADGROUP", "GROUP", "views", "one", "STREAMS", "bank", ">")
    with ThreadPoolExecutor() as threads:
        read = threads.submit(other.ask, "XREADGROUP", "GROUP", "views", "other", "BLOCK", 1000 * WITHIN_S, "STREAMS", "bank", ">")
        cluster.until("the consumer is blocked", lambda: b"blocked_clients:1" in one.ask("INFO", "clients"))
        assert one.ask("XACK", "bank", "views", first) == 1
        assert [position for position, _ in read.result()[0][1]] == [last]


def test_a_log_keeps_its_erased_versions_and_its_order_on_the_way_through_valkey(cluster):
    cluster.start(1)
    client, valkey = cluster.connect(), Connection(cluster.start_valkey())
    client.ask("XGROUP", "CREATE", "bank", "über", 0, "MKSTREAM", "ORDERED")
    for stream in "ann", "bob":
        last = client.ask("EVENT.APPEND", "bank", stream, "NONE", "e1", "opened", "", "e2", "closed", "")[1]
    client.ask("EVENT.DELETE", "bank", "ann")
    ((_, ((first, _),)),) = client.ask("XREADGROUP", "GROUP", "über", "one", "STREAMS", "bank", ">")
    valkey.ask("RESTORE", "bank", 0, client.ask("DUMP", "bank"))
    client.ask("RESTORE", "copy", 0, valkey.ask("DUMP", "bank"))
    assert client.ask("XREADGROUP", "GROUP", "über", "two", "STREAMS", "copy", ">") is None
    assert client.ask("XACK", "copy", "über", first) == 1 and len(client.ask("XINFO", "GROUPS", "copy")) == 1
    assert client.ask("XREADGROUP", "GROUP", "über", "two", "STREAMS", "copy", ">")[0][1][0][0] == last
    assert client.ask("EVENT.APPEND", "copy", "ann", "NONE", "e1", "opened", "")[0] == 3
    # An erasure explains the gap before version 3. It does not explain a trimmed event.
    valkey.ask("RESTORE", "gap", 0, client.ask("DUMP", "copy"))
    client.ask("RESTORE", "whole", 0, valkey.ask("DUMP", "gap"))
    assert client.ask("EVENT.READ", "whole", "ann", 1)[0][0] == 3
    assert valkey.ask("XTRIM", "gap", "MAXLEN", 2) == 1
    client.ask("RESTORE", "trimmed", 0, valkey.ask("DUMP", "gap"))
    assert "not an event log" in client.ask("EVENT.READ", "trimmed", "bob", 1).text


def files_with(cluster, text):
    found = []
    for node in cluster.nodes:
        for folder, _, names in os.walk(cluster.directory / node.name):
            for name in names:
                with suppress(FileNotFoundError), open(os.path.join(folder, name), "rb") as file:
                    found += [file.name] if text in file.read() else []
    return found


def test_a_purge_removes_an_erased_stream_from_the_files_of_all_members(cluster):
    first, _, last = cluster.start(3, [*FOUR_SHARDS, "--event-loops=2"])
    cluster.await_introductions()
    # Random bytes are not compressed, and are no prefix of another key.
    name, data, kept = (os.urandom(16).hex().encode() for _ in range(3))

    def send(*words):
        cluster.until("a command succeeds", lambda: isinstance(ask(first, *words), int | list))

    send("EVENT.APPEND", "bank", name, "ANY", "e1", "opened", data)
    send("EVENT.APPEND", "bank", "bob", "ANY", "e1", "opened", kept)
    cluster.until("all members have it in their files", lambda: first.command("defrag", "--cluster") is not None)
    last.kill()
    send("EVENT.DELETE", "bank", name)
    assert first.command("defrag", "--purge") is None, "a member is down"
    assert len(files_with(cluster, data)) >= 3
    last.start()
    cluster.until("all members are purged", lambda: first.command("defrag", "--purge") is not None)
    assert files_with(cluster, data) == files_with(cluster, name) == []
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        node.start()
    cluster.until("the other stream is whole", lambda: kept in str(ask(last, "EVENT.READ", "bank", "bob", 1)).encode())
    send("EVENT.APPEND", "bank", name, "NONE", "e1", "opened", "")
    cluster.until("its version is above the erased one", lambda: ask(first, "EVENT.VERSION", "bank", name) == 2)


def test_what_the_last_release_has_stored_goes_on_and_its_worker_still_works(cluster, last_release):
    node = cluster.prepare(arguments=["--redis"])
    node.program = last_release
    cluster.await_ready(cluster.add(node))
    cluster.until("the level has risen", lambda: ask(node, "TASK.ADD", "mail", "old", "", "PRIORITY", 1) == 1)
    client = cluster.connect()
    client.ask("TASK.ADD", "orders", "old", "", "BACKOFF", 0, "STEPS", "reserve")
    client.ask("EVENT.APPEND", "bank", "ann", "NONE", "e1", "opened", "")
    node.stop()

    node.program, node.arguments = cluster.binary, ["--redis", "--hold-feature-level"]
    node.start()
    cluster.until("a saga is added below the level", lambda: ask(node, "TASK.ADD", "mail", "held", "", "STEPS", "one") == 1)
    assert "upgraded" in str(ask(node, "TASK.ADD", "mail", "early", "", "STEP", "one", "WAIT", 1))
    assert task_command(cluster, "info", "--check").returncode == 0
    node.stop()
    node.arguments = ["--redis"]
    node.start()
    steps = ("STEP", "one", "STEP", "pause", "WAIT", 1, "STEP", "two")
    cluster.until("the level has risen again", lambda: ask(node, "TASK.ADD", "mail", "new", "", *steps) == 1)

    client = cluster.connect()
    assert fail_while_due(client, 11) == b"stuck", "a stored saga keeps its rule"
    assert task_command(cluster, "retry", "--all").stdout == "retried 1\n"
    for queue in "mail", "orders":
        cluster.prepare_program(queue, [last_release, "task", "work", queue, "--redis", f"127.0.0.1:{node.redis_port}", "--", "true"]).start()
    cluster.until("all tasks end", lambda: [fields(client.ask("TASK.INFO", it))[state] for it, state in [("mail", "done"), ("orders", "undone")]] == [3, 1])
    assert client.ask("EVENT.APPEND", "bank", "ann", 1, "e2", "closed", "")[0] == 2
    assert client.ask("EVENT.DELETE", "bank", "ann") == 2
    assert client.ask("EVENT.APPEND", "bank", "ann", "NONE", "e1", "opened", "")[0] == 3
