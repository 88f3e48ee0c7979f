"""`quorate backup drill` on a sound archive, and on archives whose digests are right although their data is not."""

import hashlib
import io
import json
import secrets
import shutil

import pytest
from restore_points import archive_to_folder, next_point
from restoring import at, redis, run

DIGEST_BYTES = 32


def drill(cluster, archive, *flags, code=0):
    said = json.loads(run(cluster, "backup", "drill", archive, "--json", *flags, code=code).stdout)
    assert said["passed"] == (code == 0)
    return {it["name"]: it for it in said["keyspaces"]}


def varint(stream):
    value = shift = 0
    while (byte := stream.read(1)[0]) & 0x80:
        value, shift = value | (byte & 0x7F) << shift, shift + 7
    return value | byte << shift


def inflated(manifest):
    """A manifest as it is, unless its field 7 holds it as a block of LZ4."""
    stream = io.BytesIO(manifest)
    stream.read(1)
    stream.read(varint(stream))
    if stream.read(1) != bytes([7 << 3 | 2]):
        return manifest
    block, whole = io.BytesIO(stream.read(varint(stream))), bytearray()

    def length(short):
        more = 255 if short == 15 else 0
        while more == 255:
            short += (more := block.read(1)[0])
        return short

    while token := block.read(1):
        whole += block.read(length(token[0] >> 4))
        if offset := int.from_bytes(block.read(2), "little"):
            for _ in range(length(token[0] & 15) + 4):
                whole.append(whole[-offset])
    return bytes(whole)


def forge(archive, old, new):
    """Replaces a value in the data objects, and gives them and the manifests the digests that fit."""
    digests = {}
    for path in list((archive / "data").iterdir()):
        if old in (content := path.read_bytes()):
            digests[hashlib.sha256(content).digest()] = digest = hashlib.sha256(forged := content.replace(old, new)).digest()
            path.with_name(f"{path.name.split('-')[0]}-{digest.hex()}").write_bytes(forged)
    assert digests
    # A killed node may have left an empty temporary file.
    for path in [it for it in (archive / "points").iterdir() if "#" not in it.name]:
        body = inflated(path.read_bytes()[:-DIGEST_BYTES])
        for before, after in digests.items():
            body = body.replace(before, after)
        path.write_bytes(body + hashlib.sha256(body).digest())


@pytest.mark.parametrize("shards", [0, pytest.param(1, marks=pytest.mark.full)])
def test_a_drill_finds_a_replay_that_gives_another_state(cluster, tmp_path, shards):
    (node,) = cluster.start(1, ["--redis", "--redis-shards=1", *["--shards=2"] * shards])
    run(cluster, "eventual", "declare", "cart:", "--n=1", "--r=1", "--w=1", *at(node))
    archive = archive_to_folder(cluster, interval="100ms")
    next_point(cluster, archive)
    values = {name: secrets.token_urlsafe(24).replace("-", "x") for name in ("etcd" if shards else "root", "redis", "eventual")}
    for name, value in values.items():
        if name in ("root", "etcd"):
            run(cluster, "put", "key", value, *at(node))
        else:
            redis(cluster, node).ask("SET", "cart:1" if name == "eventual" else "key", value)
    written_ms = next_point(cluster, archive)["end_ms"]

    def has_new_hashes():
        next_point(cluster, archive)
        return all((it["compared_until_ms"] or written_ms) >= written_ms for it in drill(cluster, archive).values())

    cluster.until("the writes are hashed", has_new_hashes)
    node.kill()
    (scratch := tmp_path / "scratch").mkdir()
    assert set(drill(cluster, archive, f"--scratch-dir={scratch}")) == {"root", *values}
    for name, value in values.items():
        forged = shutil.copytree(archive, tmp_path / f"forged-{name}")
        # Compression may join the ends of a value with their neighbours.
        forge(forged, value[4:-4].encode(), value[4:-4].swapcase().encode())
        run(cluster, "backup", "verify", forged, "--newest")
        results = drill(cluster, forged, f"--scratch-dir={scratch}", code=1)
        assert [it for it in results if results[it]["differing"]] == [name]
    assert not any(scratch.iterdir())


@pytest.mark.full
def test_a_drill_compares_topics_and_users_of_an_encrypted_archive(cluster, tmp_path):
    (node,) = cluster.start_kafka(1, ["--bcrypt-cost=4"])
    public, key = run(cluster, "backup", "keygen", tmp_path / "key").stdout.strip(), f"--identity={tmp_path / 'key'}"
    run(cluster, "topic", "create", "orders", "--partitions=2", *at(node))
    archive = archive_to_folder(cluster, "--recipient", public)
    next_point(cluster, archive, key)
    run(cluster, "topic", "produce", "orders", "first", "second", *at(node))
    for words in ("user", "add", "root:secret"), ("auth", "enable"):
        run(cluster, *words, *at(node))
    written_ms = next_point(cluster, archive, key)["end_ms"]

    def has_new_hashes():
        next_point(cluster, archive, key)
        return all((it["compared_until_ms"] or written_ms) >= written_ms for it in drill(cluster, archive, key).values())

    cluster.until("the writes are hashed", has_new_hashes)
    assert drill(cluster, archive, key)["topic/orders"]["agreed"] == 2
    print(said := run(cluster, "backup", "drill", archive, key).stdout)
    assert "the drill has passed" in said
    assert "--identity" in run(cluster, "backup", "drill", archive, code=1).stderr
