"""One link is down, between a member and root's leader. Every shard still has a majority, and serves."""

from clusters import broker_count
from nodes import KAFKA_PORT_OFFSET, ask
from partitions import Network
from restoring import b64, etcd
from tracked_topic import Topic
from wire import Status


def test_the_member_that_reaches_both_leads_root_and_all_shards_serve(cluster):
    network = Network(cluster, 3, ["--redis", "--redis-shards", "3", "--kafka", "--kafka-port-offset", str(KAFKA_PORT_OFFSET)])
    nodes = network.nodes
    cluster.until("all are brokers", lambda: all(broker_count(node) == 3 for node in nodes))
    topic = Topic(cluster, "orders", 6)
    topic.await_leaders(nodes)
    by_role = []

    def has_leader():
        by_role[:] = sorted((node.metric("etcd_server_is_leader"), node.name, node) for node in nodes)
        return by_role[-1][0] == 1

    cluster.until("root has a leader", has_leader)
    third, far, leader = (node for *_, node in by_role)
    network.cut(far, leader)

    cluster.until("the third node leads root", lambda: third.metric("etcd_server_is_leader") == 1)
    for node in nodes:
        etcd(cluster, node, "kv/put", key=b64(node.name), value=b64("v"))
    topic.advance()
    pairs = [word for number in range(32) for word in (f"key{number}", "v")]
    cluster.until("all Redis shards take a write", lambda: ask(third, "MSET", *pairs) == Status("OK"))
    network.heal()
    topic.check()
