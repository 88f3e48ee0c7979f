"""Access to the Redis API ends on open connections, by the time the command that takes it away returns."""

from __future__ import annotations

import signal
import subprocess
from contextlib import suppress

import pytest
from clusters import Cluster
from nodes import Node
from restoring import at
from wire import Connection, Error, Reply, Status, encode

OK = Status("OK")
NO_AUTH = Error("NOAUTH Authentication required.")
WRONG_PASSWORD = Error("WRONGPASS invalid username-password pair or user is disabled.")
CLOSED = Error("the connection was closed")
PASSWORD = "secret"


def administer(cluster: Cluster, *words: str) -> None:
    assert cluster.nodes[0].command(*words, "--user", f"root:{PASSWORD}", "--timeout", "120") is not None, words


def add_user(cluster: Cluster, name: str, role: str = "redis") -> None:
    administer(cluster, "user", "add", name, "--new-user-password", PASSWORD)
    administer(cluster, "user", "grant-role", name, role)


def start(cluster: Cluster, count: int = 1, *flags: str, with_auth: bool = True) -> list[Node]:
    nodes = cluster.start(count, ["--redis", "--redis-shards", "4", *flags])
    add_user(cluster, "root", "root")
    administer(cluster, "role", "add", "redis")
    add_user(cluster, "ann")
    if with_auth:
        administer(cluster, "auth", "enable")
    return nodes


def log_in(cluster: Cluster, user: str, node: Node | None = None) -> Connection:
    connection = cluster.connect(node)
    cluster.until(f"{user} is logged in", lambda: connection.ask("AUTH", user, PASSWORD) == OK)
    return connection


def outcome(connection: Connection, *words: str) -> Reply:
    """The reply to a command, or without a command the next reply or push."""
    try:
        return connection.ask(*words) if words else connection.read()
    except ConnectionError:
        return CLOSED


def rest(connection: Connection) -> bytes:
    """All bytes up to the end of the connection."""
    received = bytearray()
    with suppress(ConnectionError):
        while chunk := connection.file.read1():
            received += chunk
    return bytes(received)


@pytest.mark.parametrize("change", ["user delete ann", "user revoke-role ann redis", "role delete redis"])
def test_a_revocation_closes_connections_on_all_nodes_and_event_loops(cluster: Cluster, change: str) -> None:
    nodes = start(cluster, 3, "--event-loops", "2")
    connections = [log_in(cluster, "ann", node) for node in nodes for _ in range(2)]
    administer(cluster, *change.split())
    assert [outcome(connection, "SET", "k", "v") for connection in connections] == [CLOSED] * 6


def with_own_password(cluster: Cluster) -> Connection:
    """Gives `ann` rules, and a Redis password that equals her cluster password. Returns a connection that uses it."""
    start(cluster)
    assert log_in(cluster, "root").ask("ACL", "SETUSER", "ann", "reset", "on", f">{PASSWORD}", "~ann:*", "+@all") == OK
    return log_in(cluster, "ann")


@pytest.mark.parametrize("change", ["user delete ann", "user revoke-role ann redis", "role delete redis"])
def test_a_revocation_also_ends_the_passwords_of_acl_setuser(cluster: Cluster, change: str) -> None:
    connection = with_own_password(cluster)
    assert cluster.nodes[0].command(*change.split(), "--user", f"ann:{PASSWORD}") is None
    assert connection.ask("EXISTS", "ann:key") == 0, "a change that is refused takes no access"
    administer(cluster, *change.split())
    assert outcome(connection, "SET", "ann:key", "v") == CLOSED
    assert cluster.connect().ask("AUTH", "ann", PASSWORD) == WRONG_PASSWORD


def test_a_new_password_replaces_those_of_acl_setuser_and_the_rules_stay(cluster: Cluster) -> None:
    old, new = with_own_password(cluster), cluster.connect()
    passwd = ["user", "passwd", "ann", "--interactive=false", f"--user=root:{PASSWORD}", "--timeout=120", *at(cluster.nodes[0])]
    subprocess.run([cluster.binary, *passwd], input=b"another\n", check=True)
    assert outcome(old, "SET", "ann:key", "v") == CLOSED
    assert new.pipeline([("AUTH", "ann", PASSWORD), ("AUTH", "ann", "another"), ("EXISTS", "ann:key")]) == [WRONG_PASSWORD, OK, 0]
    assert new.ask("GET", "other").text.startswith("NOPERM")


def test_a_new_password_ends_those_of_acl_setuser_also_for_a_user_without_a_role(cluster: Cluster) -> None:
    start(cluster)
    administer(cluster, "user", "add", "bob", "--new-user-password", PASSWORD)
    assert log_in(cluster, "root").ask("ACL", "SETUSER", "bob", "on", f">{PASSWORD}", "~bob:*", "+@all") == OK
    old, logins = log_in(cluster, "bob"), [("AUTH", "bob", PASSWORD), ("AUTH", "bob", "another")]
    passwd = ["user", "passwd", "bob", "--interactive=false", f"--user=root:{PASSWORD}", "--timeout=120", *at(cluster.nodes[0])]
    subprocess.run([cluster.binary, *passwd], input=b"another\n", check=True)
    assert outcome(old, "SET", "bob:key", "v") == CLOSED
    assert cluster.connect().pipeline(logins) == [WRONG_PASSWORD, OK]


def test_auth_enable_is_in_force_on_all_nodes_when_it_returns(cluster: Cluster) -> None:
    nodes = start(cluster, 3, with_auth=False)
    for _ in range(3):
        administer(cluster, "auth", "enable")
        assert [cluster.connect(node).ask("GET", "k") for node in nodes] == [NO_AUTH] * 3
        administer(cluster, "auth", "disable")


def test_auth_before_auth_enable_is_no_login(cluster: Cluster) -> None:
    start(cluster, with_auth=False)
    add_user(cluster, "default")
    first, second = cluster.connect(), cluster.connect()
    assert first.ask("AUTH", "default", "anything") == OK
    assert isinstance(second.ask("HELLO", 3, "AUTH", "default", "anything"), dict)
    administer(cluster, "auth", "enable")
    for connection in first, second:
        assert connection.ask("GET", "k") == NO_AUTH
        assert connection.ask("AUTH", PASSWORD) == OK
        assert connection.ask("GET", "k") is None


@pytest.mark.parametrize("has_login", [False, True])
def test_waiting_clients_get_nothing_and_take_nothing(cluster: Cluster, has_login: bool) -> None:
    start(cluster, with_auth=has_login)
    subscriber, tracker, queued, blocked, worker = (log_in(cluster, "ann") if has_login else cluster.connect() for _ in range(5))
    blocked.send("BLPOP", "jobs", 0)
    worker.send("TASK.CLAIM", "tasks", 10**6, "BLOCK", 0)
    cluster.until("the clients are blocked", lambda: "blocked_clients:2" in str(queued.ask("INFO", "clients")))
    assert subscriber.ask("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
    tracker.ask("HELLO", 3)
    assert tracker.ask("CLIENT", "TRACKING", "ON", "BCAST") == OK
    assert [queued.ask("MULTI"), queued.ask("DEL", "jobs")] == [OK, Status("QUEUED")]

    administer(cluster, *(("user", "delete", "ann") if has_login else ("auth", "enable")))
    root = log_in(cluster, "root")
    assert root.ask("RPUSH", "jobs", "job") == 1
    root.ask("PUBLISH", "news", "text")
    assert [outcome(blocked), outcome(subscriber), outcome(queued, "EXEC")] == [NO_AUTH, CLOSED, CLOSED]
    assert b"jobs" not in rest(tracker)
    assert root.ask("LRANGE", "jobs", 0, -1) == [b"job"]
    assert root.ask("TASK.ADD", "tasks", "id", "payload") == 1
    assert outcome(worker) == NO_AUTH
    assert root.ask("TASK.CLAIM", "tasks", 1) is not None


def test_a_stalled_pipeline_does_not_go_on(cluster: Cluster) -> None:
    start(cluster)
    root, ann = log_in(cluster, "root"), log_in(cluster, "ann")
    assert root.ask("SET", "{a}large", "x" * 1_000_000) == OK
    # The replies exceed all buffers, so the end of the pipeline waits until the client reads.
    ann.socket.sendall(encode("GET", "{a}large") * 150 + encode("DEL", "{a}large") + encode("QUIT"))
    ann.read()
    administer(cluster, "user", "delete", "ann")
    rest(ann)
    assert root.ask("EXISTS", "{a}large") == 1


def test_an_export_is_cut_off(cluster: Cluster) -> None:
    start(cluster)
    ann = log_in(cluster, "ann")
    for number in range(24):
        assert ann.ask("SET", number, "x" * 1_000_000) == OK
    assert ann.ask("REPLCONF", "capa", "eof", "rdb-only", 1) == OK
    ann.send("SYNC")
    mark = ann.file.readline().removeprefix(b"$EOF:").strip()
    assert len(mark) == 40
    administer(cluster, "user", "delete", "ann")
    assert rest(ann)[-40:] != mark


def test_a_node_that_missed_the_deletion_serves_nothing_though_the_name_exists_again(cluster: Cluster) -> None:
    first, _, paused = start(cluster, 3)
    ann, root = log_in(cluster, "ann", paused), log_in(cluster, "root", paused)
    paused.pause()
    log_in(cluster, "root", first)
    administer(cluster, "user", "delete", "ann")
    add_user(cluster, "ann")
    ann.send("SET", "k", "v")
    paused.process.send_signal(signal.SIGCONT)
    assert isinstance(outcome(ann), Error)
    cluster.until("the old login has ended", lambda: outcome(ann, "PING") == CLOSED)
    cluster.until("the node serves other users", lambda: root.ask("EXISTS", "k") == 0)


def test_other_changes_log_nobody_out(cluster: Cluster) -> None:
    start(cluster)
    ann, subscriber = log_in(cluster, "ann"), log_in(cluster, "ann")
    subscriber.ask("SUBSCRIBE", "news")
    add_user(cluster, "bob")
    changes = ["user delete bob", "user grant-role ann root", "user revoke-role ann redis", "auth enable", "auth disable"]
    for change in changes:
        administer(cluster, *change.split())
        assert ann.ask("PUBLISH", "news", change) == 1
        assert subscriber.read() == [b"message", b"news", change.encode()]


def test_no_field_forges_a_row_of_client_list(cluster: Cluster) -> None:
    start(cluster)
    forged = "eve\nid=99 user=root"
    add_user(cluster, forged)
    eve = log_in(cluster, forged)
    for command in "CLIENT SETNAME", "CLIENT SETINFO lib-name", "CLIENT SETINFO lib-ver", "HELLO 2 SETNAME":
        assert isinstance(eve.ask(*command.split(), forged), Error)
    for row in eve.ask("CLIENT", "INFO"), eve.ask("CLIENT", "LIST", "ID", eve.ask("CLIENT", "ID")):
        assert row.count(b"\n") == 1
        assert rb"user=eve\nid=99\x20user=root" in row.split()
    assert eve.ask("ACL", "WHOAMI") == forged.encode()
