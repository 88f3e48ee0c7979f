"""`quorate doctor` and its bundle. The rows of tests/guarantees check that it names their faults."""

import json
import re
from base64 import b64encode

import pytest
from clusters import http
from doctor_findings import IGNORE_THE_HOST, await_findings
from local_cluster import ROOT
from restoring import at, run

REDIS = ("--redis", "--redis-shards=1", "--bcrypt-cost=4")


def test_a_sound_cluster_has_no_findings_and_its_bundle_has_no_secrets_or_data(cluster):
    [node] = cluster.start_kafka(1, [*REDIS, "--consul"])
    await_findings(cluster.binary, node, {})
    silent = run(cluster, "doctor", IGNORE_THE_HOST, *at(node))
    assert silent.stdout + silent.stderr == ""
    strict = await_findings(cluster.binary, node, {"no-backup": [], "few-voters": [], "no-login": [node]}, "--strict")
    # A job for etcd copies the folder `member`. Both doctor and that copy say that it is no backup.
    (warning,) = (detail for it in strict if it["kind"] == "no-backup" for detail in it["details"])
    (notice,) = (it.read_text() for it in (cluster.directory / node.name / "member").iterdir() if it.stat().st_size)
    assert "`member`" in warning and all("holds no data" in it and "quorate snapshot save FILE" in it for it in (warning, notice))

    redis = cluster.connect(node)
    redis.ask("SET", "canary-key", "canary-value")
    redis.ask("EVAL", "return redis.error_reply('CANARY failure')", "0")
    root, user = "--user=root:canary-password", "--user=canary-user:canary-secret"
    for line in (
        "put canary-key canary-value",
        "topic create canary-topic",
        "task add canary-queue canary-task canary-payload",
        "user add root:canary-password",
        "user add canary-user:canary-secret",
    ):
        run(cluster, *line.split(), *at(node))
    cluster.until("the metrics have a name to hide", lambda: "canary-topic" in http(node, "/metrics")[1])
    file = cluster.directory / "bundle.json"

    def check_bundle(*login):
        await_findings(cluster.binary, node, {}, f"--bundle={file}", at(node)[1], *login)
        text = file.read_text()
        assert "canary" not in text.lower() and b64encode(b"canary").decode() not in text
        [member] = json.loads(text)["members"]
        assert member["metrics"]["etcd_server_has_leader"] == 1 and member["events"][0]["text"] == "n1 started"

    check_bundle()
    run(cluster, "auth", "enable", *at(node))
    assert "--user" in run(cluster, "doctor", *at(node), code=1).stderr
    check_bundle(root)
    check_bundle(user)
    assert "cannot write" in run(cluster, "doctor", "--bundle", file / "below", root, *at(node), code=1).stderr


@pytest.mark.full
def test_risks_an_alarm_and_a_lost_majority_are_named(cluster):
    first, *others = cluster.start_kafka(3, REDIS, lambda index: {"QUORATE_ZONE": "abb"[index]})
    run(cluster, "topic", "create", "canary-topic", *at(first))
    run(cluster, "shards", "placement", "--keyspace=redis", "--replicas=2", *at(first))
    alarm = {"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": str(others[0].member_id())}
    cluster.until("the alarm is raised", lambda: http(first, "/v3/maintenance/alarm", json.dumps(alarm).encode())[0] == 200)
    await_findings(cluster.binary, first, {"zone-risk": [], "few-replicas": [], "quota-full": others[:1]})

    for node in others:
        node.kill()
    file = cluster.directory / "bundle.json"
    causes = {"no-majority": [], "zone-down": others, "member-down": others, "no-leader": [first], "shards-unavailable": []}
    cluster.until("the topic is named", lambda: "canary" in str(await_findings(cluster.binary, first, causes, f"--bundle={file}")))
    assert "no-majority" in file.read_text() and "canary" not in file.read_text()
    assert "error on n2, n3: the member is down or cut off [member-down]\n" in run(cluster, "doctor", *at(first), code=1).stdout


@pytest.mark.full
def test_a_certificate_near_its_end_and_a_failing_backup_are_named(cluster):
    [node], certs, archive = cluster.start(1, REDIS), cluster.directory / "certs", cluster.directory / "archive"
    run(cluster, "cert", "authority", "--dir", certs)
    run(cluster, "cert", "node", "n1", "127.0.0.1", "--days=3", "--dir", certs)
    assert node.stop() == 0
    node.flags["--listen-client-urls"] += f",https://127.0.0.1:{node.port + 8}"
    node.flags |= {"--cert-file": str(certs / "node-n1.pem"), "--key-file": str(certs / "node-n1.key")}
    node.start()
    await_findings(cluster.binary, node, {"certificate-expires": [node]})
    run(cluster, "cert", "node", "n1", "127.0.0.1", "--replace", "--dir", certs)
    await_findings(cluster.binary, node, {})

    # A file is in the way of the archive's folder.
    archive.touch()
    assert node.stop() == 0
    node.arguments += [f"--backup-url={archive}"]
    node.start()
    cluster.await_ready(node)

    def names_the_backup():
        return any(it["kind"].startswith("backup-") for it in await_findings(cluster.binary, node, {"few-voters": []}, "--strict"))

    cluster.until("the backup is named", names_the_backup)


def test_ignore_refuses_a_typo_and_knows_each_kind_in_the_source(cluster):
    [node] = cluster.start(1)
    refusal = run(cluster, "doctor", "--ignore=no-backup,no-bakup", *at(node), code=2).stderr
    assert "no-bakup" in refusal
    pattern = re.compile(r'(?:Finding::(?:error|warning)\(|= Risk \{\s*kind:)\s*"([a-z-]+)"')
    kinds = {kind for file in ROOT.glob("crates/**/*.rs") for kind in pattern.findall(file.read_text())}
    assert {"no-login", "disk-full"} <= kinds <= set(refusal.split())
