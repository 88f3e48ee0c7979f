"""`quorate cert`, `quorate up --secure`, and the list of what is open."""

import json
import re
import socket
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from clusters import http
from kafka_programs import kcat
from local_cluster import etcd_binaries, free_base_port
from nodes import WITHIN_S

VERIFIERS = Path(__file__).parent / "verifiers"


def run(cluster, *command, code=0):
    done = subprocess.run(command, cwd=cluster.directory, input="", capture_output=True, text=True, timeout=5 * WITHIN_S, check=False)
    assert done.returncode == code, done
    return done.stdout + done.stderr


def cert(cluster, line, code=0):
    return run(cluster, cluster.binary, "cert", *line.split(), code=code)


def make_certificates(cluster):
    for line in ("authority", "node n1 127.0.0.1,db.example", "client shop"):
        cert(cluster, line)
    return cluster.directory / "certs"


def start(cluster, *flags):
    """Runs a local cluster in the test's directory. Returns its process and its introduction."""
    up = cluster.prepare_up(cluster.directory, flags)
    up.start()
    up.await_ready()
    assert up.process.poll() is None
    return up.process, up.log.read_text()


def as_root(cluster, line, code=0):
    path = f"{etcd_binaries()}:{Path(kcat()).parent}"
    return run(cluster, "bash", "-ec", f'PATH="{path}:$PATH"; . ./root.env; {line}', code=code)


def strict_context(cluster, authority="ca", shown=None):
    certs = cluster.directory / "certs"
    context = ssl.create_default_context(cafile=certs / f"{authority}.pem")
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    if shown:
        context.load_cert_chain(certs / f"{shown}.pem", certs / f"{shown}.key")
    return context


def is_accepted(port, context):
    # In TLS 1.2, the handshake itself fails if the server refuses the client.
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with socket.create_connection(("127.0.0.1", port), WITHIN_S) as plain:
        try:
            context.wrap_socket(plain, server_hostname="127.0.0.1").close()
        except OSError:
            return False
    return True


def https(port, path, context, body=None):
    with urllib.request.urlopen(f"https://127.0.0.1:{port}{path}", body, WITHIN_S, context=context) as response:
        return response.read().decode()


def test_certificates_are_strict_private_and_never_overwritten_silently(cluster):
    assert "quorate cert authority" in cert(cluster, "client shop", code=1)
    certs = make_certificates(cluster)
    for authority, purpose, name in [("ca", "server", "node-n1"), ("ca", "client", "client-shop"), ("ca-peer", "client", "peer-n1")]:
        run(cluster, *f"openssl verify -x509_strict -purpose ssl{purpose} -CAfile certs/{authority}.pem certs/{name}.pem".split())
    assert {key.stat().st_mode & 0o777 for key in certs.glob("*.key")} == {0o600}
    before = {path: path.read_bytes() for path in certs.iterdir()}
    for line in ("authority", "node n1 localhost", "client shop"):
        assert "nothing was written" in cert(cluster, line, code=1)
    for line in ("client ../shop", "node n2 0.0.0.0", "node n2 db:2379", "authority --replace"):
        cert(cluster, line, code=2)
    cert(cluster, "client shop --replace")
    changed = {path.name for path in certs.iterdir() if path.read_bytes() != before.get(path)}
    assert changed == {"client-shop.pem", "client-shop.key", "issued.txt"}
    (certs / "ca-peer.key").replace(certs / "ca.key")
    assert "another authority" in cert(cluster, "client ann", code=1)


@pytest.mark.full
def test_java_accepts_the_certificates(cluster):
    make_certificates(cluster)
    run(cluster, "java", VERIFIERS / "Verify.java")


@pytest.mark.parametrize("nodes", [1, pytest.param(3, marks=pytest.mark.full)])
def test_a_secure_cluster_serves_each_api_only_with_a_login_also_after_a_restart(cluster, nodes):
    port = free_base_port(nodes)
    process, printed = start(cluster, "--secure", f"--nodes={nodes}", f"--base-port={port}", "--kafka", "--redis-port-offset=2")
    anonymous, read = strict_context(cluster), b'{"key": "YQ=="}'
    with pytest.raises(urllib.error.HTTPError):
        https(port, "/v3/kv/range", anonymous, read)
    password = (cluster.directory / "root.password").read_text().strip()
    assert password not in printed and (cluster.directory / "root.password").stat().st_mode & 0o777 == 0o600
    for words, expected in [("put greeting", "OK"), ("etcdctl", "hello"), ("redis-cli", "OK"), ("kcat", ""), ("curl", ""), ("cert", "Wrote")]:
        assert expected in as_root(cluster, re.search(rf"(?m)^ .* {words} .*", printed)[0])
    assert "orders" in as_root(cluster, f"{cluster.binary} topic list")
    for login in ("--cert certs/client-shop.pem --key certs/client-shop.key", "--user root:wrong"):
        for words in ("get greeting", "task list mail", "topic list"):
            as_root(cluster, f"{cluster.binary} {words} {login}", code=1)
    cluster.until("the service is known", lambda: "8080" in as_root(cluster, re.search("dig @.*", printed)[0]))
    status = f"if {cluster.binary} status --json >status.json 2>/dev/null; then echo good; fi"
    cluster.until("all shards have leaders", lambda: "good" in as_root(cluster, status))
    rows = json.loads((cluster.directory / "status.json").read_text())
    assert [[it["kind"] for it in row["open"]] for row in rows] == [["dns"]] * nodes
    https(port, "/v3/kv/range", strict_context(cluster, shown="client-root"), read)
    for shown in (None, "client-root", "node-n1", "peer-n1"):
        assert is_accepted(port, strict_context(cluster, "ca", shown)) == (shown in (None, "client-root")), shown
        assert is_accepted(port + 1, strict_context(cluster, "ca-peer", shown)) == (shown == "peer-n1"), shown

    def days_left():
        series = 'quorate_certificate_expiry_timestamp_seconds{usage="peer",kind="certificate"}'
        return round((int(https(port, "/metrics", anonymous).split(series)[1].split()[0]) - time.time()) / 86400)

    cert(cluster, "node n1 127.0.0.1 --days 3 --replace")
    cluster.until("the metric follows the file", lambda: days_left() == 3)
    process.terminate()
    assert process.wait(WITHIN_S) == 0
    assert "peer-n1.pem" in start(cluster)[1] and days_left() == 365
    assert (cluster.directory / "root.password").read_text().strip() == password
    assert "hello" in as_root(cluster, f"{cluster.binary} get greeting")


@pytest.mark.full
@pytest.mark.parametrize("is_replaced", [False, True])
def test_roots_password_works_with_scram_when_kafka_is_added_unless_it_was_replaced(cluster, is_replaced):
    process, _ = start(cluster, "--secure", "--nodes=1", f"--base-port={free_base_port(1)}", "--redis=false", "--consul=false")
    if is_replaced:
        as_root(cluster, f"echo other | {cluster.binary} user passwd root --interactive=false")
    process.terminate()
    assert process.wait(WITHIN_S) == 0
    assert ("including root" in start(cluster, "--kafka")[1]) == is_replaced
    as_root(cluster, f"{cluster.binary} topic list")
    as_root(cluster, f"{cluster.binary} topic list --user root --password-file root.password", code=int(is_replaced))


def test_a_certificate_name_that_would_never_match_is_refused(cluster):
    grant = cluster.binary, "grant", "shop", f"--endpoints=127.0.0.1:{free_base_port(1)}", "--certificate"
    for name in ("certs/client-shop.pem", "CN=web, O=Example", "/O=Example/CN=web", "CN = web", "subject=CN=web"):
        assert "RFC2253" in run(cluster, *grant, name, code=2)


def test_an_open_cluster_does_not_pass_for_a_secure_one(cluster):
    start(cluster, "--nodes=1", f"--base-port={free_base_port(1)}", "--redis=false", "--consul=false")
    refused = cluster.prepare_up(cluster.directory).try_start("--secure")
    assert refused.returncode == 2 and "was made without it" in refused.stderr


def test_the_log_status_and_the_console_list_what_is_open(cluster):
    [node] = cluster.start_kafka(1, ["--redis", "--bcrypt-cost", "4"])
    cluster.until("the log has the list", lambda: "can act as a member; to close it" in node.log.read_text())
    assert [line for line in cluster.status().splitlines() if "open to" in line or "close it" in line] == [
        "open to the same machine: `quorate doctor --strict` says what, and how to close it"
    ]
    doctor = [cluster.binary, "doctor", "--strict", f"--endpoints=127.0.0.1:{node.port}"]
    assert "quorate auth enable" in subprocess.run(doctor, capture_output=True, text=True, check=False).stdout
    kinds = ["no-login", "no-client-tls", "no-peer-authentication"]
    report = json.loads(http(node, "/console/api/report", b"{}", {"Content-Type": "application/json"})[1])
    assert [it["kind"] for it in report["open"]] == kinds
    addresses = json.loads(cluster.status("--json"))[0]["open"][0]["addresses"]
    assert {f"127.0.0.1:{port}" for port in (node.port, node.redis_port, node.kafka_port)} <= set(addresses)
    acl = f"acl add ann --allow read --topic orders -b 127.0.0.1:{node.kafka_port} --user root:pw".split()
    assert "no effect yet" in run(cluster, cluster.binary, *acl)

    assert node.command("user", "add", "root:pw") and node.command("auth", "enable")
    assert "no effect yet" not in run(cluster, cluster.binary, *acl)
    assert [it["kind"] for it in json.loads(cluster.status("--json", "--user=root:pw"))[0]["open"]] == kinds[1:]
