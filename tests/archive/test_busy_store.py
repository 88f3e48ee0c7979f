"""An archive in a real S3 server that is busy, strict, or behind a proxy."""

import itertools
import json
import random
import ssl
from contextlib import closing

import pytest
from clusters import NO_ELECTIONS
from restore_points import next_point, restore_point
from restoring import at, redis, run
from s3_relay import BEHIND_PROXY, RESET, SLOW_DOWN, TOO_MANY, Relay

pytestmark = pytest.mark.full

MIB = 1 << 20
ONE_SHARD = ("--redis", "--redis-shards=1")


def fill(cluster, node, mib):
    values = {f"key:{number}": random.randbytes(MIB // 4) for number in range(4 * mib)}
    client = redis(cluster, node)
    for key, value in values.items():
        client.ask("SET", key, value)
    return values


def status(cluster, node):
    return json.loads(run(cluster, "backup", "status", "--json", *at(node)).stdout)


def data_requests(relay, method):
    return [it for it in relay.passed if it.method == method and "/data/" in it.path]


def test_commands_wait_and_a_second_restore_fetches_only_the_rest(relay, cluster, tmp_path):
    (node,) = cluster.start(1, ONE_SHARD)
    values, url = fill(cluster, node, 10), relay.url()
    run(cluster, "backup", "set", url, "--interval=1s", *at(node))
    point = f"--point={next_point(cluster, url)['point']}"
    run(cluster, "backup", "stop", *at(node))
    part = ("restore-part", point, "--redis-prefix=key:39", "--as=copy", *at(node))
    for command, *flags in ("list",), ("verify",), ("prune",), ("drill",), part:
        refusals = iter([SLOW_DOWN, TOO_MANY, RESET] * 2)
        relay.rule = lambda _, refusals=refusals: next(refusals, None)
        assert "waiting for up to" in run(cluster, "backup", command, url, *flags).stderr

    relay.passed.clear()
    count, kept = itertools.count(), f"--download-dir={tmp_path / 'downloads'}"
    relay.rule = lambda it: SLOW_DOWN if "/data/" in it.path and next(count) >= 3 else None
    failed = run(cluster, "backup", "restore", url, point, kept, "--store-wait=1s", f"--data-dir={tmp_path / 'new'}", code=1)
    assert "SlowDown" in failed.stderr and not (tmp_path / "new").exists()
    damaged = min((tmp_path / "downloads/data").iterdir())
    damaged.write_bytes(b"damaged")
    relay.rule = lambda _: None
    restore_point(cluster, url, 1, ["--redis"], point, kept)
    fetched = [it.path.rsplit("/", 1)[1] for it in data_requests(relay, "GET")]
    assert {it for it in fetched if fetched.count(it) > 1} == {damaged.name}
    assert redis(cluster, cluster.nodes[0]).ask("GET", "key:0") == values["key:0"]


def test_a_base_outlasts_an_outage_and_a_change_of_roots_leader(relay, cluster):
    nodes = cluster.start(3, (*ONE_SHARD, *NO_ELECTIONS))
    cluster.settle_leaders()
    values, url, count = fill(cluster, nodes[0], 15), relay.url(), itertools.count()
    relay.rule = lambda it: SLOW_DOWN if it.size > MIB and next(count) >= 2 else None
    run(cluster, "backup", "set", url, "--interval=300ms", *at(nodes[0]))
    cluster.until("the base waits", lambda: "SlowDown" in status(cluster, nodes[0])["error"])
    for leader in nodes:
        cluster.until("root has another leader", lambda leader=leader: any(it.command("move-leader", leader.name) for it in nodes))
        uploads = len(data_requests(relay, "PUT"))

        def has_uploaded(leader=leader, uploads=uploads):
            redis(cluster, leader).ask("SET", leader.name, "meanwhile")
            return sum(it.size > 1 for it in data_requests(relay, "PUT")[uploads:]) >= 4

        cluster.until("the changes go on", has_uploaded)
    assert status(cluster, nodes[0])["newest"] == 0
    relay.rule = lambda _: None
    next_point(cluster, url)
    assert sum(it.size for it in data_requests(relay, "PUT")) < 17 * MIB
    run(cluster, "backup", "drill", url)
    restore_point(cluster, url, 1, ["--redis"])
    values |= {node.name: b"meanwhile" for node in nodes}
    assert redis(cluster, cluster.nodes[0]).ask_all([("GET", key) for key in values]) == list(values.values())


def test_nodes_need_no_right_to_delete_in_a_bucket_that_demands_checksums(s3, relay, cluster):
    def strict(request):
        if request.method == "DELETE":
            return 403, "AccessDenied"
        return (400, "InvalidRequest") if request.method == "PUT" and "x-amz-checksum-sha256" not in request.headers else None

    (node,) = cluster.start(1, [])
    relay.rule = strict
    run(cluster, "backup", "set", relay.url(), "--interval=100ms", "--retention=1s", "--pruning=external", *at(node))
    cluster.until("points have expired", lambda: (it := status(cluster, node))["newest_end_ms"] > it["oldest_ms"] + 5000 > 5000)
    before = status(cluster, node)
    assert before["is_pruned_externally"] and not before["warnings"] and not relay.refused
    assert json.loads(run(cluster, "backup", "prune", s3.url(), "--json").stdout)["points"] > 0
    cluster.until("the node sees that", lambda: status(cluster, node)["oldest_ms"] > before["oldest_ms"])
    run(cluster, "backup", "set", "--pruning=nodes", *at(node))
    cluster.until("the node tries to prune", lambda: "AccessDenied" in str(status(cluster, node)["warnings"]))


def test_tls_goes_through_the_proxy_unless_the_server_is_on_loopback(s3, cluster, tmp_path, monkeypatch):
    certs, tls = tmp_path / "certs", ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    run(cluster, "cert", "authority", "--dir", certs)
    run(cluster, "cert", "node", "store", "127.0.0.1", BEHIND_PROXY, "--dir", certs)
    tls.load_cert_chain(certs / "node-store.pem", certs / "node-store.key")
    with closing(Relay(s3.port, tls)) as store, closing(Relay(s3.port, tunnel_port=store.server_port)) as proxy:
        # The base64 of "user:HIDDEN".
        proxy.rule = lambda it: None if it.headers.get("proxy-authorization") == "Basic dXNlcjpISURERU4=" else (407, "")
        variables = {"AWS_CA_BUNDLE": str(certs / "ca.pem"), "HTTPS_PROXY": proxy.address.replace("//", "//user:HIDDEN@")}
        (node,) = cluster.start(1, [], lambda _: variables)
        monkeypatch.setenv("AWS_CA_BUNDLE", variables["AWS_CA_BUNDLE"])
        far_url = store.url().replace("127.0.0.1", BEHIND_PROXY)
        run(cluster, "backup", "set", far_url, "--interval=200ms", *at(node))
        next_point(cluster, store.url())
        assert {it.method for it in proxy.passed} == {"CONNECT"}
        for value, cause in (proxy.address.replace("//", "//other:HIDDEN@"), "407"), ("socks5://u:HIDDEN@127.0.0.1", "must be http://"):
            monkeypatch.setenv("HTTPS_PROXY", value)
            error = run(cluster, "backup", "list", far_url, code=1).stderr
            assert cause in error and "HIDDEN" not in error
        run(cluster, "backup", "verify", store.url(), "--newest")
