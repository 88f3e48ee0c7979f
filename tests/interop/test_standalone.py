"""etcd's own clients and tools work with Quorate."""

import pytest

# Of two nodes, at least one is a follower.
THROUGH = ["2", pytest.param("5", marks=pytest.mark.full)]


@pytest.mark.parametrize("nodes", THROUGH)
def test_etcdctl(script, nodes):
    script("etcdctl.py", "--through", nodes)


@pytest.mark.full
@pytest.mark.parametrize("nodes", THROUGH)
def test_binary_as_etcdctl(script, nodes):
    script("etcdctl.py", "--own-commands", "--through", nodes)


def test_etcdctl_over_tls(script):
    script("certificates.py")


def test_binary_as_etcdctl_over_tls(script):
    script("certificates.py", "--own-commands")


def test_backups_restore_both_ways(script):
    script("backups.py")


def test_python_clients(script):
    script("python_clients.py")


def test_node_client(script):
    script("node_client.py")


@pytest.mark.full
@pytest.mark.parametrize(
    ("flags", "shards"), [([], ""), (["--own-commands"], ""), ([], "1")], ids=["etcdctl", "own-commands", "one-shard"]
)
def test_check_perf(script, flags, shards):
    script("etcdctl.py", "--perf", *flags, RESHARD=shards)


@pytest.mark.full
def test_etcdctl_on_one_shard(script):
    script("etcdctl.py", RESHARD="1")


@pytest.mark.full
def test_python_clients_on_32_shards(script):
    script("python_clients.py", RESHARD="32")


@pytest.mark.full
def test_patroni_keeps_postgresql_available(script):
    script("patroni.py")
