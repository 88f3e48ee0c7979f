"""Every cluster rises to the newest feature level, and its first shards still wait for the flags of all members."""

import json

import pytest
from clusters import broker_count, http, node_ports
from nodes import KAFKA_PORT_OFFSET, ask
from restoring import at, await_ranges, etcd, ranges, restore, run

# The first level that a cluster reaches whatever its flags are.
ALL_CLUSTERS = 21
HOLD = "--hold-feature-level"
KAFKA = ("--kafka", "--kafka-port-offset", str(KAFKA_PORT_OFFSET))
NO_BROKER = "not all members run with --kafka yet"


def levels(nodes):
    return {node.metric("quorate_feature_level ") for node in nodes}


def await_newest(cluster, nodes):
    newest = nodes[0].metric("quorate_feature_level_known")
    cluster.until("the level has risen", lambda: levels(nodes) == {newest})


def restart(node, program, arguments=()):
    assert node.stop() == 0
    node.program, node.arguments = program, list(arguments)
    node.start()


def upgrade(cluster, nodes, program, arguments=()):
    for node in nodes:
        restart(node, program, arguments)
        cluster.await_ready(node)


def start_earlier(cluster, earlier, arguments=()):
    newer, cluster.binary = cluster.binary, earlier
    nodes = cluster.start(3, arguments)
    cluster.binary = newer
    return nodes


def lead(cluster, node):
    """Makes the node root's leader."""

    def leads():
        for other in cluster.nodes:
            other.command("move-leader", node.name)
        return node.metric("etcd_server_is_leader")

    cluster.until(f"{node.name} leads", leads)


@pytest.mark.parametrize(("count", "arguments"), [(3, []), (1, ["--consul"])], ids=["etcd", "registry"])
def test_a_new_cluster_and_its_backup_come_to_the_newest_level(cluster, count, arguments):
    nodes = cluster.start(count, arguments)
    await_newest(cluster, nodes)
    backup = cluster.directory / "backup"
    run(cluster, "snapshot", "save", backup, *at(nodes[0]))
    await_newest(cluster, restore(cluster, backup, 1, arguments))


def test_the_first_shards_wait_for_the_flags_of_the_last_member(cluster):
    *others, last = nodes = cluster.start(3, [])
    await_newest(cluster, nodes)
    flags = ["--redis", "--redis-shards", "1", "--shards", "1", *KAFKA]
    for node in others:
        restart(node, node.program, flags)
    lead(cluster, others[0])
    for line in NO_BROKER, "the keys are not in shards yet":
        cluster.until("the log says why", lambda line=line: line in others[0].log.read_text())
    assert "before all members run with --redis" in run(cluster, "shards", "create", *at(others[0]), code=1).stderr
    assert not others[0].shards() and not ranges(others[0])
    assert "kafka" not in http(others[0], "/v3/shards/health", b"{}")[1]

    restart(last, last.program, flags)
    await_ranges(cluster, last, 1, 3)
    cluster.until("Redis is served", lambda: ask(last, "DBSIZE") == 0)
    cluster.until("all are brokers", lambda: broker_count(last) == 3)


@pytest.mark.full
def test_a_held_etcd_cluster_can_go_back_and_rises_without_the_hold(cluster, release_below):
    earlier = release_below(ALL_CLUSTERS)
    nodes = start_earlier(cluster, earlier)
    upgrade(cluster, nodes, cluster.binary, [HOLD])
    # One member is enough to hold the level.
    upgrade(cluster, nodes[1:], cluster.binary)
    lead(cluster, nodes[1])
    cluster.until("a key is written", lambda: nodes[0].command("put", "key", "held"))
    assert levels(nodes) == {0}

    upgrade(cluster, nodes, earlier)
    cluster.until("the key is read", lambda: nodes[0].command("get", "key") == "key\nheld\n")
    assert levels(nodes) == {0}

    upgrade(cluster, nodes, cluster.binary)
    await_newest(cluster, nodes)


@pytest.mark.full
def test_an_upgraded_member_without_flags_keeps_earlier_members_from_creating_shards(cluster, release_below):
    earlier = release_below(ALL_CLUSTERS)
    first, *others = nodes = start_earlier(cluster, earlier)
    upgrade(cluster, [first], cluster.binary)
    for node in others:
        restart(node, earlier, KAFKA)
    lead(cluster, others[0])
    cluster.until("the log says why", lambda: NO_BROKER in others[1].log.read_text())
    assert levels(nodes) == {0}

    restart(first, cluster.binary, KAFKA)
    cluster.until("all are brokers", lambda: broker_count(first) == 3)
    assert levels([first]) == {others[0].metric("quorate_feature_level_known")}


@pytest.mark.full
def test_an_upgraded_leader_raises_a_mixed_cluster_for_its_first_grant(cluster, release_below):
    first, *others = nodes = start_earlier(cluster, release_below(ALL_CLUSTERS), ["--bcrypt-cost", "4"])
    upgrade(cluster, [first], cluster.binary, first.arguments)
    lead(cluster, first)
    run(cluster, "user", "add", "shop:secret", *at(first))
    cluster.until("the grant is made", lambda: first.command("grant", "shop", "--etcd=a/"))
    assert levels([first]) == {18}
    upgrade(cluster, others, cluster.binary, first.arguments)
    await_newest(cluster, nodes)
    changes = json.loads(run(cluster, "upgrade", "status", "--json", *at(first)).stdout)["behaviours"]
    waiting = [it["name"] for it in changes if not it["is_adopted"]]
    assert waiting == ["foreign-settings", "balance-by-load", "authority-expiry"], "it has had a level above 14"


def test_a_member_that_has_never_started_is_named_by_its_id(cluster):
    (node,) = cluster.start(1, [])
    url = f"http://127.0.0.1:{node_ports(1)[0] + 1}"
    run(cluster, "member", "add", "spare", "--learner", "--peer-urls", url, *at(node))
    members = etcd(cluster, node, "cluster/member/list")["members"]
    (spare,) = (f"{int(it['ID']):x}" for it in members if it["peerURLs"] == [url])
    assert f"{spare} does not answer" in run(cluster, "upgrade", "status", *at(node)).stdout
    assert f"{spare} does not answer" in run(cluster, "upgrade", "finalize", *at(node), code=1).stderr
