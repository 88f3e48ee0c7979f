"""A node without a majority checks a password against its own copy of the users, for its state and for a backup."""

from __future__ import annotations

import json
import urllib.error
import urllib.request

import pytest
from clusters import NO_ELECTIONS
from nodes import WITHIN_S
from restoring import at, b64, etcd, redis, restore, run, start_at_level_0

OLD, NEW = "--user=root:old", "--user=root:new"


def start(cluster, count):
    """Nodes with a key in each keyspace. The first of them has the password `old`, and has missed its change."""
    stale, other, *_ = nodes = cluster.start(count, ["--redis", "--redis-shards", "1", "--bcrypt-cost", "4"])
    etcd(cluster, stale, "kv/put", key=b64("key"), value=b64("of etcd"))
    redis(cluster, stale).ask("SET", "key", "of redis")
    cluster.until("the replica has the key", lambda: [it["keys"] for it in stale.shards()] == [1])
    for words in ("user add root:old", "user grant-role root root", "user add reader:secret", "auth enable"):
        run(cluster, *words.split(), *at(stale))
    stale.stop()

    def is_changed():
        _, login = call(other, "auth/authenticate", {}, name="root", password="old")
        call(other, "auth/user/changepw", {"token": login.get("token", "")}, name="root", password="new")
        return call(other, "auth/authenticate", {}, name="root", password="new")[0] == 200

    cluster.until("the password is changed", is_changed)
    return nodes


def call(node, path, headers, **request):
    """The status and the answer; 0 if the node does not listen."""
    request = urllib.request.Request(f"http://127.0.0.1:{node.port}/v3/{path}", json.dumps(request).encode(), headers)
    try:
        with urllib.request.urlopen(request, timeout=WITHIN_S) as answer:
            return answer.status, json.load(answer)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)
    except OSError:
        return 0, {}


def test_a_lone_survivor_gives_its_state_and_a_backup_and_nothing_else(cluster):
    survivor, second, third = start(cluster, 3)
    second.kill()
    third.kill()
    survivor.start()
    cluster.until("status answers", lambda: "no leader" in (survivor.command("status", OLD) or ""))
    said = run(cluster, "health", OLD, *at(survivor), code=1).stderr
    assert "unavailable shards of redis" in said or "no majority" in said
    backup = cluster.directory / "backup"
    for user, refusal in ((NEW, "authentication failed"), ("--user=reader:secret", "permission denied")):
        assert refusal in run(cluster, "snapshot", "save", backup, "--salvage", user, *at(survivor), code=1).stderr
    (cluster.directory / survivor.name / "allow-backup").touch()
    assert "redis: 1 keys" in run(cluster, "snapshot", "save", backup, "--salvage", OLD, *at(survivor)).stdout

    _, login = call(survivor, "auth/authenticate", {"quorate-local-login": "true"}, name="root", password="old")
    token = {"token": login["token"]}
    assert call(survivor, "maintenance/status", token)[0] == 200
    for path, request in (
        ("kv/put", {"key": b64("key")}),
        ("kv/range", {"key": b64("key"), "serializable": True}),
        ("cluster/member/remove", {"ID": 1}),
        ("maintenance/defragment", {}),
    ):
        assert "no leader" in call(survivor, path, token, **request)[1]["message"]

    second.start()
    cluster.until("the new password works", lambda: survivor.command("get", "key", NEW) is not None)
    for node in (survivor, second):
        assert "invalid auth token" in call(node, "maintenance/status", token)[1]["message"]
    cluster.until("the old one does not", lambda: survivor.command("status", OLD) is None)


@pytest.mark.full
def test_an_old_password_gets_no_backup_from_members_that_know_the_new_one(cluster):
    stale, other, *lost = start(cluster, 4)
    for node in lost:
        node.kill()
    cluster.until("the other has no leader", lambda: "no leader" in (other.command("status", NEW) or ""))
    stale.start()
    cluster.until("status answers", lambda: stale.command("status", OLD) is not None)
    save = ["snapshot", "save", cluster.directory / "backup", "--salvage"]
    assert "allow-backup" in run(cluster, *save, OLD, *at(stale), code=1).stderr
    for node in stale, other:
        (cluster.directory / node.name / "allow-backup").touch()
    assert f"member {other.name} has newer users" in run(cluster, *save, OLD, *at(stale), code=1).stderr
    run(cluster, *save, NEW, *at(other))
    [node] = restore(cluster, cluster.directory / "backup", 1)
    assert "of etcd" in run(cluster, "get", "key", NEW, *at(node)).stdout
    assert cluster.connect(node).pipeline([("AUTH", "root", "new"), ("GET", "key")])[-1] == b"of redis"


@pytest.mark.parametrize(
    ("change", "refusal", "is_at_level_0"),
    [
        (None, "user name is empty", False),
        (None, "user name is empty", True),
        ("role revoke-permission readers key", "permission denied", False),
        ("role grant-permission readers write key", "permission denied", False),
        ("user revoke-role reader readers", "permission denied", False),
    ],
)
def test_a_member_that_restarts_alone_knows_the_last_change_of_users(cluster, change, refusal, is_at_level_0):
    """With two members, each has acknowledged every entry."""
    flags = ["--bcrypt-cost", "4", *NO_ELECTIONS]
    if is_at_level_0:
        first, _ = nodes = start_at_level_0(cluster, 2, flags)
    else:
        first, _ = nodes = cluster.start(2, flags)
        cluster.await_level()
    cluster.await_introductions()
    setup = "put key value", "user add root:old", "user add reader:secret", "role add readers"
    for words in (*setup, "role grant-permission readers read key", "user grant-role reader readers", "auth enable"):
        run(cluster, *words.split(), *at(first))
    login = {}
    if change:
        login = {"token": call(first, "auth/authenticate", {}, name="reader", password="secret")[1]["token"]}
        run(cluster, *change.split(), OLD, *at(first))
    for node in nodes:
        node.kill()

    def read(node):
        return call(node, "kv/range", login, key=b64("key"), serializable=True)

    for node in nodes:
        node.start()
        cluster.until("it answers", lambda node=node: read(node)[0] not in (0, 503))
        assert refusal in str(read(node)), node.name
        if not change:
            assert refusal in str(call(node, "maintenance/snapshot", {}))
        node.kill()
