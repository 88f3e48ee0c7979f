"""etcd's Go client, jetcd, CoreDNS, and the oldest and newest etcdctl work with default settings, with and without shards."""

import json
import subprocess
from contextlib import closing

import pytest
from clusters import NO_ELECTIONS, Cluster
from consul_programs import dig
from etcd_programs import coredns_program, debian_etcdctl, jetcd_class_path
from local_cluster import etcd_go_clients, free_base_port
from nodes import WITHIN_S
from resharding import wait_for_rest

pytestmark = pytest.mark.full


@pytest.fixture(scope="module", params=[0, 4], ids=["without_shards", "with_shards"])
def shared(request, binary, tmp_path_factory):
    with closing(Cluster(binary, tmp_path_factory.mktemp("etcd"))) as cluster:
        cluster.start(3, ("--shards", str(request.param)))
        if request.param:
            wait_for_rest(f"127.0.0.1:{cluster.nodes[0].port}")
        yield cluster


def urls(cluster):
    return [f"http://127.0.0.1:{node.port}" for node in cluster.nodes]


def run(*command, stdin=""):
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=WITHIN_S, check=False)
    assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def test_go_client_and_its_concurrency_package(shared):
    run(etcd_go_clients() / "recipes", *urls(shared))


def test_jetcd(shared):
    run("java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", jetcd_class_path(), "Recipes", *urls(shared))


def test_coredns_follows_its_records(shared, tmp_path):
    # This process holds the first UDP port itself.
    port, node, key = free_base_port(1) + 1, shared.nodes[0], "/skydns/test/shop/db"
    (tmp_path / "Corefile").write_text(f"test:{port} {{\n bind 127.0.0.1\n etcd {{\n endpoint {' '.join(urls(shared))}\n }}\n}}\n")
    query = [dig(), "+short", "+tries=1", "-p", str(port), "@127.0.0.1", "db.shop.test"]

    def answer():
        assert coredns.poll() is None
        return subprocess.run(query, capture_output=True, text=True, check=False).stdout.strip()

    with subprocess.Popen([coredns_program()], cwd=tmp_path, stdin=subprocess.DEVNULL) as coredns:
        try:
            assert node.command("put", key, json.dumps({"host": "192.0.2.1"}))
            shared.until("CoreDNS answers", lambda: answer() == "192.0.2.1")
            assert node.command("put", key, json.dumps({"host": "192.0.2.2"}))
            assert answer() == "192.0.2.2"
            assert node.command("del", key)
            assert answer() == ""
        finally:
            coredns.kill()


@pytest.mark.parametrize("program", [debian_etcdctl, lambda: etcd_go_clients() / "etcdctl"], ids=["debian", "newest"])
def test_etcdctl(shared, program, tmp_path):
    def says(line, stdin=""):
        return run(program(), "--command-timeout=60s", "--endpoints", urls(shared)[0], *line.split(), stdin=stdin)

    lease = says("lease grant 600").split()[1]
    assert says(f"put ctl/a 1 --lease {lease}") == "OK\n"
    assert says("txn", 'val("ctl/a") = "1"\n\nput ctl/b 2\n\n\n').startswith("SUCCESS")
    assert says("get ctl/ --prefix").split() == ["ctl/a", "1", "ctl/b", "2"]
    assert "attached keys([ctl/a])" in says(f"lease timetolive {lease} --keys")
    assert "TTL(600)" in says(f"lease keep-alive {lease} --once")
    assert says("lock ctl-lock echo held") == "held\n"
    assert says("member list").count("started") == len(shared.nodes)
    assert says("endpoint status --cluster").count("3.7.4") == len(shared.nodes)
    for line in ("endpoint health --cluster", "endpoint hashkv", "alarm list", "defrag", f"snapshot save {tmp_path}/backup"):
        says(line)
    says(f"lease revoke {lease}")
    assert says("del ctl/ --prefix") == "1\n"


def test_the_watches_of_etcdctl_outlast_their_leader(cluster):
    """They require a leader, and come to another node while it elects one."""
    nodes = cluster.start(3, NO_ELECTIONS)
    words = [etcd_go_clients() / "etcdctl", "--endpoints", ",".join(urls(cluster)), "watch", "signal", "--rev=1"]
    watches = [cluster.prepare_program(f"watch-{number}", words) for number in range(9)]
    for watch in watches:
        watch.start()

    def announce(value):
        cluster.until("the put is done", lambda: nodes[0].command("put", "signal", value))
        for watch in watches:
            watch.await_output(value)

    announce("at-first")
    for death in range(5):
        leader = next(node for node in nodes if node.metric("etcd_server_is_leader"))
        leader.kill()
        leader.start()
        cluster.await_ready(leader)
        announce(f"after-{death}")
