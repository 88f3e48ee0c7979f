"""The access matrix of credentials: each kind on each API, the end of bare names, and revoked certificates."""

import hashlib
import json
import shutil
import signal
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from kafka_connection import SECRET
from matrix_credentials import ALL_APIS, Credential, TlsCluster, has_ended, may_see, send
from nodes import WITHIN_S
from openid_provider import Provider, encode
from releases import RELEASES
from restoring import at, b64, restore, run

HOLD = "--hold-feature-level"
PASSWORD = Credential(password=SECRET)
URI = "spiffe://example.org/ns/prod/sa"
RULES = r"--client-cert-user-rules=RULE:spiffe:.*\/(ann)/$1/,DEFAULT"
LOGOUT = {"http://schemas.openid.net/event/backchannel-logout": {}}


@pytest.fixture
def provider(cluster):
    return cluster.cleanup.enter_context(closing(Provider(cluster.directory)))


def serials(tls, name):
    return [it["serial"] for it in json.loads(tls.cert("list", "--json")) if it["name"] == f"CN={name}" and it["usage"] != "node"]


def bare_names(tls):
    findings = json.loads(tls.attempt("doctor --json").stdout)
    return [line for it in findings if it["kind"] == "bare-names" for line in it["details"]]


def test_each_kind_of_credential_is_only_its_own_user_on_every_api(cluster, provider):
    tls = TlsCluster(cluster, 1, [*ALL_APIS, *provider.flags, RULES])
    tls.add_users(["ann", "shop", "admin"])
    for name in "ann", "shop", "web", "gone":
        tls.cert("client", name)
    tls.openssl_certificate("subject", "/O=Example/CN=ann")
    tls.openssl_certificate("uri", "/", f"{URI}/shop")
    tls.openssl_certificate("uri-and-subject", "/C=US/O=SPIRE", f"{URI}/shop")
    tls.openssl_certificate("uri-by-rule", "/", f"{URI}/ann")
    tls.openssl_certificate("other-uri", "/", f"{URI}/other")
    tls.openssl_certificate("name-as-uri", "/", "ann")
    tls.openssl_certificate("detached", "/O=Former/CN=ann")
    names = " ".join(f"--certificate={it}" for it in ("CN=ann,O=Example", "CN=ann,O=Former", "web", "gone", f"{URI}/shop"))
    assert "grant --certificate shop" in tls.do(f"grant shop --subject=4711 {names}")
    assert "URIs still logs in" in tls.do("revoke shop --certificate=CN=ann,O=Former")
    tls.openssl_certificate("detached-uri", "/CN=web", f"{URI}/former")
    for verb in "grant", "revoke":
        tls.do(f"{verb} shop --certificate={URI}/former")
    tls.do("user grant-role admin root")
    tls.do("grant admin --certificate=nobody")
    tls.revoke("certs/client-gone.pem")
    thumbprint = encode(hashlib.sha256(ssl.PEM_cert_to_DER_cert((tls.certs / "client-shop.pem").read_text())).digest())

    def token(subject="ann", certificate="", **changes):
        return Credential(certificate, token=provider.token(subject, **changes))

    rows = {
        "a password beside login names": (PASSWORD, "shop", True),
        "a wrong password": (Credential(password="wrong"), "shop", False),
        "a certificate by its bare name": (Credential("ann"), "ann", True),
        "the bare name of a user with a login name": (Credential("shop"), "shop", False),
        "a certificate by its subject": (Credential("subject"), "shop", True),
        "the common name of that certificate": (Credential("subject"), "ann", False),
        "a certificate by its common name": (Credential("web"), "shop", True),
        "a certificate that has only a URI": (Credential("uri"), "shop", True),
        "a URI beside a subject": (Credential("uri-and-subject"), "shop", True),
        "a URI that a rule maps": (Credential("uri-by-rule"), "ann", True),
        "another URI": (Credential("other-uri"), "shop", False),
        "a user's name as a URI": (Credential("name-as-uri"), "ann", False),
        "a revoked login name": (Credential("detached"), "shop", False),
        "the common name behind a revoked login name": (Credential("detached"), "ann", False),
        "a login name behind a revoked URI": (Credential("detached-uri"), "shop", False),
        "a revoked certificate": (Credential("gone"), "shop", False),
        "a password behind a revoked certificate": (Credential("gone", SECRET), "shop", False),
        "a token by its login name": (token("4711"), "shop", True),
        "a token by its bare name": (token(), "ann", True),
        "a token with the bare name of a user with a login name": (token("shop"), "shop", False),
        "a token with the bare name of an administrator": (token("admin"), "admin", False),
        "a token without an audience": (token(aud=None), "ann", False),
        "a logout token by its claim": (token(events=LOGOUT), "ann", False),
        "a logout token by its type": (token(kind="application/Logout+JWT"), "ann", False),
        "a token for DPoP": (token(cnf={"jkt": thumbprint}, certificate="shop"), "ann", False),
        "a bound token with its certificate": (token(cnf={"x5t#S256": thumbprint}, certificate="shop"), "ann", True),
        "a bound token with another certificate": (token(cnf={"x5t#S256": thumbprint}, certificate="web"), "ann", False),
        "a bound token without a certificate": (token(cnf={"x5t#S256": thumbprint}), "ann", False),
    }
    # Most of the time is the delay after each failed login.
    with ThreadPoolExecutor(len(rows)) as threads:
        list(threads.map(lambda name: tls.expect(*rows[name], name), rows))
    assert bare_names(tls) == []


def test_open_connections_end_with_their_bare_name_or_their_certificate(cluster, provider):
    tls = TlsCluster(cluster, 1, [*ALL_APIS, *provider.flags, "--oidc-allow-no-audience"])
    tls.add_users(["ann", "bob", "shop"])
    [node] = tls.nodes
    for name in "ann", "shop":
        tls.cert("client", name)
    tls.expect(Credential(token=provider.token("ann", aud="other")), "ann", False)

    def open_all(credential, user):
        tls.expect(credential, user, True)
        redis, kafka, watch = tls.redis(node, credential, user), tls.kafka(node, credential, user), tls.watch(node, credential, user)
        assert redis.ask("GET", user) is None and may_see(kafka, user)
        return redis, kafka, watch

    by_password = tls.redis(node, PASSWORD, "ann")
    for credential, user, line in (
        (Credential("ann"), "ann", "grant ann --certificate=CN=ann,O=Example"),
        (Credential(token=provider.token("ann", aud=None)), "ann", "revoke ann --subject=ann"),
        (Credential(token=provider.token("bob")), "bob", "user grant-role bob root"),
    ):
        redis, kafka, watch = open_all(credential, user)
        tls.do(line)
        tls.expect(credential, user, False, line)
        assert has_ended(redis.read) and has_ended(kafka.receive_frame) and b"permission denied" in watch.readline()
    assert by_password.ask("GET", "ann") is None

    lost = Credential("shop")
    (redis, kafka, watch), websocket = open_all(lost, "shop"), tls.websocket(node, lost)
    for suffix in "pem", "key":
        shutil.copy(tls.certs / f"client-shop.{suffix}", tls.certs / f"client-lost.{suffix}")
    tls.cert("client", "shop", "--replace")
    old, new = serials(tls, "shop")
    assert "CN=shop is revoked" in tls.revoke(f"--serial {old.lower()}")
    assert all(map(has_ended, (redis.read, kafka.receive_frame, watch.readline, websocket.recv)))
    tls.expect(Credential("lost"), "shop", False)
    tls.expect(Credential("shop"), "shop", True)
    assert [(it["serial"], it["name"]) for it in json.loads(tls.do("cert revoked --json"))] == [(old, "CN=shop")]
    tls.do("snapshot save backup")
    for words, fault in (
        ("certs/client-shop.pem --cert=certs/client-shop.pem --key=certs/client-shop.key", "this command connects with"),
        ("certs/peer-n1.pem", "n1 still uses"),
        ("certs/node-n1.pem", "clients check"),
        ("certs/ca.pem", "is an authority"),
        ("shop", "quorate cert list"),
        (f"--undo --serial {new}", "is not revoked"),
    ):
        assert fault in tls.do(f"cert revoke {words}", code=1)
    tls.attempt(f"cert revoke --undo --serial {old}")
    tls.expect(Credential("lost"), "shop", True)


def test_the_logins_of_the_last_release_change_only_with_a_grant_or_a_revocation(cluster, provider, last_release):
    tls = TlsCluster(cluster, 1, provider.flags, last_release)
    tls.add_users(["ann", "bob", "shop"], ["etcd-key"])
    for name in "ann", "bob", "shop", "web":
        tls.cert("client", name)
    tls.do("grant shop --certificate=CN=web --certificate=CN=other --subject=4711")
    tls.do("grant bob --certificate=CN=bob")
    bare = [Credential("shop"), Credential(token=provider.token("shop"))]
    kept = [(it, "shop") for it in (PASSWORD, Credential("web"), Credential(token=provider.token("4711")))]
    kept += [(Credential("ann"), "ann"), (Credential(token=provider.token("ann")), "ann")]

    def expect(has_bare_names):
        for credential, user in kept:
            tls.expect(credential, user, True)
        for credential in bare:
            tls.expect(credential, "shop", has_bare_names)

    [node] = tls.nodes
    node.arguments.append(HOLD)
    tls.restart(node, cluster.binary)
    for line in "revoke bob --certificate=CN=bob", "revoke ann --subject=ann", "cert revoke certs/client-web.pem":
        assert "upgrade finalize" in tls.do(line, code=1)
    tls.do("revoke shop --certificate=CN=other")
    expect(True)
    tls.do("upgrade finalize")
    tls.await_level()
    expect(True)
    assert bare_names(tls) == ["by certificate: bob shop", "by token: shop"]
    assert "revoke both names" in tls.do("revoke bob --certificate=bob", code=1)
    tls.do("grant shop --etcd-key=other")
    tls.do("revoke bob --certificate=CN=bob")
    expect(False)
    tls.expect(Credential("bob"), "bob", False)
    assert bare_names(tls) == []


@pytest.mark.full
@pytest.mark.parametrize("release", RELEASES, ids=lambda it: it.name)
def test_the_users_of_each_release_log_in_by_password_certificate_and_token(cluster, provider, release_below, release):
    tls = TlsCluster(cluster, 1, provider.flags)
    tls.cert("client", "ann")
    [node] = tls.nodes
    node.kill()
    shutil.rmtree(node.flags["--data-dir"])
    # The first releases know few flags, so the data is made without TLS.
    flags, arguments = node.flags, node.arguments
    node.flags = {it: value.replace("https:", "http:") for it, value in flags.items() if not it.endswith(("-file", "-offset"))}
    node.program, node.arguments = release_below(release.level + 1), []
    node.start()
    cluster.until("the release serves", lambda: node.command("put", "ann", "1") is not None)
    for line in f"user add root:{SECRET}", f"user add ann:{SECRET}", "role add ann", "role grant-permission ann read ann":
        run(cluster, *line.split(), *at(node))
    for line in "user grant-role ann ann", "auth enable":
        run(cluster, *line.split(), *at(node))
    node.stop()
    node.flags |= {it: value for it, value in flags.items() if "peer" not in it and it != "--initial-cluster"}
    node.arguments = arguments
    tls.restart(node, cluster.binary)
    tls.await_level()
    for credential in PASSWORD, Credential("ann"), Credential(token=provider.token("ann")):
        tls.expect(credential, "ann", True)


@pytest.mark.full
def test_a_revocation_holds_on_all_members_on_the_peer_port_and_after_a_restore(cluster):
    tls = TlsCluster(cluster, 3, ALL_APIS)
    tls.add_users(["ann", "bob", "shop"])
    for name in "ann", "bob", "shop":
        tls.cert("client", name)
    tls.expect(Credential("shop"), "shop", True)
    first, second, third = tls.nodes
    reads = [tls.redis(it, Credential("shop"), "shop").read for it in tls.nodes]
    reads += [tls.watch(it, Credential("shop"), "shop").readline for it in tls.nodes]
    tls.revoke("certs/client-shop.pem")
    tls.expect(Credential("shop"), "shop", False)
    assert all(map(has_ended, reads))

    # A peer's certificate: first the member gets a new one, and then the connections with the old one end.
    peer = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    peer.load_verify_locations(tls.certs / "ca-peer.pem")
    peer.load_cert_chain(tls.certs / "peer-n3.pem", tls.certs / "peer-n3.key")

    def lists_members():
        with peer.wrap_socket(socket.create_connection(("127.0.0.1", second.port + 1), WITHIN_S), server_hostname="127.0.0.1") as stream:
            return not has_ended(lambda: stream.sendall(b"GET /members HTTP/1.0\r\n\r\n") or stream.recv())

    assert "n3 still uses" in tls.do("cert revoke certs/peer-n3.pem", code=1, node=third)
    tls.cert("node", "n3", "127.0.0.1", "--replace")
    cluster.until("the old certificate is still accepted", lists_members)
    line = f"cert revoke --serial {serials(tls, 'n3')[0]}"
    cluster.until("n3 has its new certificate", lambda: tls.attempt(line).returncode == 0)
    assert not lists_members()
    cluster.until("a connection of n3 is closed", lambda: "its certificate is revoked" in second.log.read_text() + first.log.read_text())
    cluster.until("n3 is back", lambda: tls.attempt("put a b", third).returncode == 0)

    third.process.send_signal(signal.SIGSTOP)
    cluster.until("n3 is named", lambda: "n3 did not confirm" in tls.attempt("cert revoke certs/client-bob.pem").stderr)
    third.kill()
    cluster.until("n3 is down", lambda: "n3 is down" in tls.do("cert revoke certs/client-bob.pem", code=1))
    tls.restart(third)
    tls.revoke("certs/client-bob.pem")
    tls.expect(Credential("bob"), "bob", False)

    tls.do("grant ann --certificate=other")
    revoked = json.loads(tls.do("cert revoked --json"))
    tls.do("snapshot save backup")
    [node] = restore(cluster, cluster.directory / "backup", 1, [])
    assert json.loads(run(cluster, "cert", "revoked", "--json", *tls.login, *at(node)).stdout) == revoked
    node.flags |= {it: value for it, value in first.flags.items() if it in ("--cert-file", "--key-file", "--trusted-ca-file")}
    node.flags |= dict.fromkeys(("--listen-client-urls", "--advertise-client-urls"), f"https://127.0.0.1:{node.port}")
    tls.nodes, node.arguments = [node], ["--client-cert-auth", "--client-cert-optional"]
    tls.restart(node)
    tls.expect(PASSWORD, "ann", True)
    for name in "ann", "bob", "shop":
        tls.expect(Credential(name), name, False)


@pytest.mark.full
def test_a_wait_for_a_lock_and_a_blocking_query_end_with_the_bare_name(cluster):
    tls = TlsCluster(cluster, 1, ALL_APIS)
    tls.add_users(["ann"], ["etcd", "consul-key"])
    tls.cert("client", "ann")
    [node], ann = tls.nodes, Credential("ann")
    for lease in 1, 2:
        assert tls.request(node, ann, "/v3/lease/grant", {"ID": lease, "TTL": 3600}) == 200
    assert tls.request(node, ann, "/v3/lock/lock", {"name": b64("ann"), "lease": 1}) == 200
    index = send(tls.https(node, ann), "/v1/kv/ann").headers["x-consul-index"]
    lock, query = tls.https(node, ann), tls.https(node, ann)
    query.request("GET", f"/v1/kv/ann?index={index}&wait=10m")
    lock.request("POST", "/v3/lock/lock", json.dumps({"name": b64("ann"), "lease": 2}))
    cluster.until("the second client waits", lambda: "ann/2" in tls.do("get ann/ --prefix --keys-only"))
    tls.do("revoke ann --certificate=ann")
    assert b"permission denied" in lock.getresponse().read() and query.getresponse().status == 403
