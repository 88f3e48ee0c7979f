"""`quorate backup` and the backup flags of `serve`, with good and bad input."""

import json

import pytest
from clusters import http
from restore_points import archive_to_folder, next_point
from restoring import at, b64, etcd, run


def backup(cluster, *words):
    return json.loads(run(cluster, "backup", *words, "--json", *at(cluster.nodes[0])).stdout)


def refusal(cluster, *words, code=1):
    return run(cluster, "backup", *words, *at(cluster.nodes[0]), code=code).stderr


def restart(cluster, node):
    node.kill()
    node.start()
    cluster.await_ready(node)


def test_an_archive_is_set_watched_listed_verified_and_pruned(cluster, tmp_path):
    (node,) = cluster.start(1, ["--audit"])
    cluster.await_level()
    public, _ = (run(cluster, "backup", "keygen", tmp_path / name).stdout.strip() for name in ("key", "other"))
    key = f"--identity={tmp_path / 'key'}"
    assert "no recent restore point" in refusal(cluster, "status", "--check")
    assert "quorate_backup_" not in http(node, "/metrics")[1]
    archive = archive_to_folder(cluster, "--recipient", public, "--exclude=kafka,topic/scratch-*", interval="100ms")
    # Pruning ends at a full manifest. The second one comes after about a dozen points.
    cluster.until("there are some points", lambda: backup(cluster, "status")["newest"] >= 20)
    cluster.until("the check passes", lambda: node.command("backup", "status", "--check"))
    assert "the newest restore point is" in cluster.status()
    assert json.loads(http(node, "/console/api/report", b"{}")[1])["backup"]["has_point"]
    assert node.metric("quorate_backup_uploaded_bytes_total") > 0
    assert backup(cluster, "verify")["undecrypted"] > 0

    changed = backup(cluster, "set", "--retention=2d")
    assert (changed["url"], changed["retention_ms"], changed["interval_ms"]) == (str(archive), 2 * 86_400_000, 100)
    assert (changed["recipients"], changed["excluded"]) == ([public], ["kafka", "topic/scratch-*"])
    run(cluster, "backup", "stop", *at(node))
    assert "not archiving" in refusal(cluster, "list")
    cluster.until("the changes are audited", lambda: node.log.read_text().count("SetArchive") >= 3)
    node.kill()

    points = backup(cluster, "list", archive, "--limit=0")["points"]
    assert backup(cluster, "list", archive, "--limit=2", f"--before={points[4]['end_ms']}")["points"] == points[3:5]
    printed_end = run(cluster, "backup", "list", archive, "--limit=1").stdout.splitlines()[1].split()[2]
    assert backup(cluster, "list", archive, f"--before={printed_end}")["points"][-1] == points[-1]
    verified = backup(cluster, "verify", archive, key)
    assert (verified["points"], verified["undecrypted"]) == (len(points), 0)
    assert "wrong key" in refusal(cluster, "verify", archive, f"--identity={tmp_path / 'other'}")
    assert "outside the retention" in refusal(cluster, "verify", archive, "--at=1d ago")
    assert "--yes" in refusal(cluster, "prune", archive, "--retention=1ms", code=2)
    assert backup(cluster, "prune", archive)["points"] == 0
    pruned = backup(cluster, "prune", archive, "--retention=1ms", "--yes")["points"]
    assert pruned > 0 and backup(cluster, "verify", archive, key)["points"] == len(points) - pruned
    for path in (archive / "data").iterdir():
        path.write_bytes(path.read_bytes()[::-1])
    assert "cut or altered" in refusal(cluster, "verify", archive, "--newest")


def test_bad_settings_name_their_cause_and_change_nothing(cluster, tmp_path):
    (node,) = cluster.start(1, ["--audit"])
    new, taken = tmp_path / "new", tmp_path / "taken"
    taken.mkdir()
    (taken / "owner").write_text("quorate-archive 1 0000000000000001\n")
    for words, code, cause in (
        ([], 1, "needs a URL"),
        (["relative"], 1, "absolute path"),
        ([taken], 1, "another cluster"),
        ([new, "--interval=1ms"], 1, "between 100 ms and 24 h"),
        ([new, "--retention=1s"], 1, "as long as the interval"),
        ([new, "--retention=7"], 2, "unit"),
        ([new, "--exclude=etcd"], 1, "cannot leave out etcd"),
        ([new, "--exclude=orders"], 1, "topic/NAME"),
        ([new, "--recipient=AGE-SECRET-KEY-1HIDDEN"], 2, "public key"),
    ):
        error = refusal(cluster, "set", *words, code=code)
        assert cause in error and "HIDDEN" not in error
    assert "no archive" in refusal(cluster, "list", new)
    refused = node.try_start(f"--backup-url={new}", "--backup-interval=0")
    assert refused.returncode == 2 and "backup flags" in refused.stderr
    assert not new.exists() and not backup(cluster, "status")["is_on"]


def test_only_root_changes_the_archive_and_sees_its_names(cluster):
    (node,) = cluster.start(1, ["--bcrypt-cost=4"])
    archive = archive_to_folder(cluster, "--exclude=topic/private")
    for user in "root", "app":
        run(cluster, "user", "add", f"{user}:secret", *at(node))
    run(cluster, "auth", "enable", *at(node))
    assert "permission denied" in refusal(cluster, "stop", "--user=app:secret")
    seen = backup(cluster, "status", "--user=app:secret")
    assert (seen["is_on"], seen["url"], seen["excluded"]) == (True, "", [])
    seen = backup(cluster, "set", "--exclude=none", "--user=root:secret")
    assert (seen["url"], seen["excluded"]) == (str(archive), [])


@pytest.mark.full
def test_flags_apply_when_they_are_new_or_changed(cluster, tmp_path):
    archive = tmp_path / "archive"
    nodes = cluster.start(3, [f"--backup-url={archive}", "--backup-interval=200ms"])
    next_point(cluster, archive)
    recipient = run(cluster, "backup", "keygen", tmp_path / "key").stdout.strip()
    backup(cluster, "set", f"--recipient={recipient}")
    cluster.until("archiving stops", lambda: nodes[0].command("backup", "stop"))
    for node in nodes:
        restart(cluster, node)
    cluster.until("the stop is reported", lambda: "archiving was stopped" in backup(cluster, "status")["error"])
    for node in nodes:
        node.arguments.append("--backup-retention=2s")
        restart(cluster, node)
    cluster.until("the new flags apply", lambda: backup(cluster, "status")["retention_ms"] == 2000)
    assert backup(cluster, "status")["recipients"] == [recipient]
    cluster.until("the cluster prunes", lambda: not (archive / "points" / f"{1:020}").exists())
    assert backup(cluster, "verify", archive)["faults"] == []


@pytest.mark.full
def test_wrong_credentials_and_buckets_are_named_before_anything_is_written(s3, cluster, monkeypatch):
    (node,) = cluster.start(1, ["--audit", f"--backup-url={s3.url()}"], lambda _: {"AWS_SECRET_ACCESS_KEY": "HIDDEN"})
    cluster.until("the flags fail", lambda: "denied" in backup(cluster, "status")["error"])
    assert "\nquorate_backup_age_seconds " in http(node, "/metrics")[1]
    etcd(cluster, node, "kv/put", key=b64("served"))
    for url, cause in (
        (s3.url(), "denied"),
        (s3.url().replace("s3://", "s3://key:HIDDEN@"), "no credentials"),
        (s3.url() + "&secret=HIDDEN", "only the parameters"),
    ):
        error = refusal(cluster, "set", url)
        assert cause in error and "HIDDEN" not in error
    assert not s3.objects() and "HIDDEN" not in node.log.read_text()

    node.environment.clear()
    restart(cluster, node)
    next_point(cluster, s3.url())
    assert "bucket" in refusal(cluster, "set", s3.url().replace("//backups/", "//absent/")).lower()
    assert backup(cluster, "status")["url"] == s3.url()
    node.kill()
    for name in s3.objects("archive/data/"):
        s3.delete(name)
    assert "is missing" in refusal(cluster, "verify", s3.url())
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "HIDDEN")
    for command in "list", "verify", "prune":
        assert "denied" in refusal(cluster, command, s3.url())
