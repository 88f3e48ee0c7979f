"""A rolling upgrade under load, and those that bring an API."""

import base64
import json
from collections import Counter
from urllib.request import Request, urlopen

import pytest
from clusters import broker_count, http
from eventual_keys import Carts
from nodes import KAFKA_PORT_OFFSET, ask
from steady_load import TAGS, load
from tracked_orders import Orders, placing
from tracked_topic import Topic

REDIS_LEVEL = 21
EVENTUAL_LEVEL = 12
TASKS_LEVEL = 10


def increment_in_redis(node, key):
    reply = ask(node, "INCR", key)
    return reply if isinstance(reply, int) else None


def increment_in_etcd(node, key):
    request = {"key": base64.b64encode(key.encode()).decode(), "prev_kv": True}
    status, body = http(node, "/v3/kv/put", json.dumps(request).encode())
    return int(json.loads(body).get("prev_kv", {}).get("version", 0)) + 1 if status == 200 else None


@pytest.mark.full
@pytest.mark.parametrize(("replicas", "has_tasks"), [(3, True), (5, True), (3, False)])
def test_no_acknowledged_write_is_lost_or_repeated(cluster, last_release, release_below, replicas, has_tasks):
    newer, cluster.binary = cluster.binary, last_release if has_tasks else release_below(TASKS_LEVEL)
    nodes = cluster.start(5, ["--redis", "--redis-shards", "4", "--shards", "2"])
    cluster.until("the replicas are set", lambda: nodes[0].command("shards", "placement", "--replicas", str(replicas)) is not None)
    serving, acknowledged, failed = list(nodes), Counter(), Counter()

    def client(increment, key):
        def step(number):
            now = list(serving)
            count = increment(now[number % len(now)], key)
            (failed if count is None else acknowledged)[key] += 1
            assert count is None or acknowledged[key] <= count <= acknowledged[key] + failed[key], key

        return step

    steps = [*(client(increment_in_redis, tag) for tag in TAGS), *(client(increment_in_etcd, key) for key in "0z")]
    with load(cluster, steps) as await_progress:
        for node in nodes:
            if node is nodes[-1] and node.metric("quorate_feature_level_known") < TASKS_LEVEL:
                for command in placing(1)[:2]:
                    assert "upgrade" in ask(nodes[0], *command).text
            if node is nodes[-1] and node.metric("quorate_feature_level_known") < EVENTUAL_LEVEL:
                assert "upgrade" in ask(nodes[0], "EVENTUAL.DECLARE", "cart:").text
            serving.remove(node)
            await_progress()
            assert node.stop() == 0
            node.program = newer
            node.start()
            cluster.await_ready(node)
            serving.append(node)
            await_progress()
        cluster.until("the level has risen", lambda: all(it.metric("quorate_feature_level ") == REDIS_LEVEL for it in nodes))
        await_progress()
        orders, carts = Orders(cluster), Carts(cluster, 3, 2, 2)
        for node in nodes:
            orders.advance(node)
            carts.advance(node)
        carts.check(nodes[0])
        orders.check(nodes[0])
    print(f"{acknowledged.total()} writes were acknowledged, and {failed.total()} failed")
    # Earlier releases lose the requests that are in flight when they stop.
    assert failed.total() <= len(steps) * len(nodes)


@pytest.mark.full
@pytest.mark.parametrize("knows_kafka", [True, False])
def test_kafka_is_served_once_the_last_member_has_it(cluster, release_below, knows_kafka):
    """A member without `--kafka` keeps the API from starting, as a release without Kafka does."""
    newer, cluster.binary = cluster.binary, cluster.binary if knows_kafka else release_below(9)
    # With shards, the members would need Kafka's level for those.
    nodes = cluster.start(3, [])
    cluster.binary = newer

    def upgrade(node):
        assert node.stop() == 0
        node.program = newer
        node.arguments += ["--kafka", "--kafka-port-offset", str(KAFKA_PORT_OFFSET)]
        node.start()
        cluster.await_ready(node)

    for node in nodes[:2]:
        upgrade(node)
    cluster.until("the log says why", lambda: "not all members run with --kafka yet" in nodes[1].log.read_text())
    for node in nodes:
        cluster.until("the other API goes on", lambda node=node: increment_in_etcd(node, "key"))
        assert knows_kafka or node.metric("quorate_feature_level ") < 9
        assert "kafka" not in http(node, "/v3/shards/health", b"{}")[1]
    upgrade(nodes[2])
    cluster.until("all are brokers", lambda: all(broker_count(node) == 3 for node in nodes))
    topic = Topic(cluster, "orders", 3)
    topic.advance()
    topic.check()


@pytest.mark.parametrize("compacts_registry", [True, pytest.param(False, marks=pytest.mark.full)])
def test_a_check_expires_while_an_earlier_release_leads(cluster, last_release, release_below, compacts_registry):
    newer, cluster.binary = cluster.binary, last_release if compacts_registry else release_below(16)
    node, *_ = cluster.start(3)
    node.kill()
    node.program = newer
    node.arguments += ["--consul"]
    cluster.until("an earlier release leads", lambda: increment_in_etcd(cluster.nodes[1], "key"))
    node.start()
    cluster.await_ready(node)
    check = json.dumps({"Name": "web", "Check": {"TTL": "2s", "Status": "passing"}}).encode()
    urlopen(Request(f"http://127.0.0.1:{node.port}/v1/agent/service/register", check, method="PUT"), timeout=60).close()
    cluster.until("it is critical", lambda: "TTL expired" in http(node, "/v1/health/checks/web")[1])
