"""The key that signs tokens stays in its cluster. A test proves that bytes are the key by checking a real token with them."""

import hmac
import json
from base64 import urlsafe_b64decode, urlsafe_b64encode

import pytest
from clusters import http
from doctor_findings import await_findings
from restore_points import archive_to_folder, next_point, restore_point
from restoring import at, b64, etcd, redis, restore, run

FAST = ["--bcrypt-cost=4"]
ROOT = "--user=root:secret"
HOLD = "--hold-feature-level"
INVALID = (401, "etcdserver: invalid auth token")


def command(cluster, *words, code=0):
    return run(cluster, *words, *at(cluster.nodes[0]), code=code)


def enable_logins(cluster):
    command(cluster, "user", "add", "root:secret")
    command(cluster, "auth", "enable")


def log_in(cluster, node):
    return etcd(cluster, node, "auth/authenticate", name="root", password="secret")["token"]


def use(node, token):
    status, body = http(node, "/v3/kv/range", json.dumps({"key": b64("k")}).encode(), {"Authorization": token})
    return status, json.loads(body).get("message")


def signed(text, key):
    return f"{text}.{urlsafe_b64encode(hmac.digest(key, text.encode(), 'sha256')).decode().rstrip('=')}"


def key_in(files, token):
    """The 32 bytes of some file that have signed a token. Compression leaves random bytes as they are."""
    # A temporary file, whose name has a #, can be gone at any moment.
    contents = [it.read_bytes() for it in files if "#" not in it.name and it.is_file()]
    candidates = (data[place : place + 32] for data in contents for place in range(len(data)))
    return next((it for it in candidates if signed(token.rpartition(".")[0], it) == token), None)


def restart(cluster, program, arguments):
    for node in cluster.nodes:
        assert node.stop() == 0
        node.program, node.arguments = program, arguments
        node.start()
        cluster.await_ready(node)


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.full)])
def test_no_backup_has_the_key_and_each_copy_draws_its_own(cluster, count):
    (node,) = cluster.start(1, FAST)
    cluster.await_level()
    next_point(cluster, archive := archive_to_folder(cluster))
    enable_logins(cluster)
    tokens = [log_in(cluster, node)]
    assert use(node, tokens[0])[0] == 200
    command(cluster, "auth", "rotate-key", ROOT)
    tokens.append(log_in(cluster, node))
    assert (use(node, tokens[0]), use(node, tokens[1])[0]) == (INVALID, 200)
    point = next_point(cluster, archive)
    next_point(cluster, with_base := archive_to_folder(cluster, ROOT, name="later"))
    command(cluster, "snapshot", "save", file := cluster.directory / "backup", ROOT)
    assert [key_in([*archive.rglob("*"), *with_base.rglob("*"), file], it) for it in tokens] == [None, None]
    await_findings(cluster.binary, node, {}, ROOT)

    for start_copy in (
        lambda: restore_point(cluster, archive, count, FAST, f"--point={point['point']}"),
        lambda: restore(cluster, file, count, FAST),
    ):
        start_copy()
        cluster.until("the copy has its own key", lambda: all("has drawn its own key" in it.log.read_text() for it in cluster.nodes))
        token = log_in(cluster, cluster.nodes[0])
        assert {use(it, token)[0] for it in cluster.nodes} == {200}
        assert {use(it, earlier) for it in cluster.nodes for earlier in tokens} == {INVALID}
        tokens.append(token)


@pytest.mark.full
def test_a_copy_that_holds_its_level_has_a_provisional_key_until_the_hold_ends(cluster):
    cluster.start(1, FAST)
    enable_logins(cluster)
    command(cluster, "snapshot", "save", file := cluster.directory / "backup", ROOT)
    (node,) = restore(cluster, file, 1, [*FAST, HOLD])
    provisional = log_in(cluster, node)
    assert use(node, provisional)[0] == 200
    await_findings(cluster.binary, node, {"token-key-exposed": [node]}, ROOT)
    assert "upgrade finalize" in command(cluster, "auth", "rotate-key", ROOT, code=1).stderr
    command(cluster, "upgrade", "finalize", ROOT)
    cluster.until("the provisional key is replaced", lambda: use(node, provisional) == INVALID)
    await_findings(cluster.binary, node, {}, ROOT)
    token = log_in(cluster, node)
    restart(cluster, cluster.binary, FAST)
    assert use(node, token)[0] == 200


@pytest.mark.full
def test_a_rotation_ends_the_logins_of_all_nodes_and_needs_logins(cluster):
    nodes = cluster.start(3, [*FAST, "--redis", "--redis-shards=1"])
    assert "authentication is off" in command(cluster, "auth", "rotate-key", code=1).stderr
    enable_logins(cluster)
    token = log_in(cluster, nodes[0])
    assert {use(it, token)[0] for it in nodes} == {200}
    assert json.loads(command(cluster, "auth", "rotate-key", "--json", ROOT).stdout)["rotated"]
    assert {use(it, token) for it in nodes} == {INVALID}
    client = redis(cluster, nodes[1])
    client.ask("AUTH", "root", "secret")
    assert client.ask("INCR", "counter") == 1


@pytest.mark.full
def test_the_key_in_an_archive_of_the_last_release_is_reported_rotated_and_never_restored(cluster, last_release):
    newer, cluster.binary = cluster.binary, last_release
    (node,) = cluster.start(1, FAST)
    enable_logins(cluster)
    point = next_point(cluster, archive := archive_to_folder(cluster, ROOT))
    token = log_in(cluster, node)
    assert (key := key_in(archive.rglob("*"), token))
    cluster.binary = newer
    restart(cluster, newer, [*FAST, HOLD])
    await_findings(newer, node, {"token-key-exposed": [node]}, ROOT)
    command(cluster, "upgrade", "finalize", ROOT)
    assert "run `quorate auth rotate-key`" in str(await_findings(newer, node, {"token-key-exposed": [node]}, ROOT))

    # A token that names a future revision would outlast the rotation.
    head, claims, _ = token.split(".")
    claims = json.dumps(json.loads(urlsafe_b64decode(claims + "==")) | {"revision": 10**9})
    assert use(node, signed(f"{head}.{urlsafe_b64encode(claims.encode()).decode().rstrip('=')}", key)) == INVALID
    assert use(node, token)[0] == 200
    command(cluster, "auth", "rotate-key", ROOT)
    assert use(node, token) == INVALID
    await_findings(newer, node, {}, ROOT)

    for arguments in [*FAST, HOLD], FAST:
        restore_point(cluster, archive, 1, arguments, f"--point={point['point']}")
        assert key_in(archive.rglob("*"), log_in(cluster, cluster.nodes[0])) is None
        assert use(cluster.nodes[0], token) == INVALID


@pytest.mark.full
def test_the_last_release_restores_the_archive_of_a_held_cluster_with_another_key(cluster, last_release):
    newer, cluster.binary = cluster.binary, last_release
    (node,) = cluster.start(1, FAST)
    archive_to_folder(cluster, name="earlier")
    cluster.binary = newer
    restart(cluster, newer, [*FAST, HOLD])
    enable_logins(cluster)
    next_point(cluster, archive := archive_to_folder(cluster, ROOT))
    token = log_in(cluster, node)
    assert key_in(archive.rglob("*"), token) is None
    cluster.binary = last_release
    restore_point(cluster, archive, 1, FAST)
    copy = cluster.nodes[0]
    assert use(copy, log_in(cluster, copy))[0] == 200 and use(copy, token) == INVALID
