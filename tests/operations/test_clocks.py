"""Wrong system clocks end no Redis key, lease or Kafka record early, and do not stop expiry. libfaketime sets the clocks."""

import time

import pytest
from eventual_keys import await_replies, declare
from kafka_connection import EARLIEST
from nodes import PatientConnection, ask, leader_of
from tracked_orders import QUEUE
from tracked_topic import Topic
from wire import Status
from wrong_clocks import Clocks

DAY_S = 86_400
HOUR_MS = 3_600_000
ONE_SHARD = ["--redis", "--redis-shards", "1"]


@pytest.fixture
def clocks(tmp_path):
    return Clocks(tmp_path)


def patiently(node, *words):
    return PatientConnection(node.redis_port).ask(*words)


def make_leader(cluster, wanted):
    """Restarts leaders until this node leads. Leadership is transferred to the only other member that has caught up."""
    while (leader := leader_of(cluster.nodes)) is not wanted:
        (third,) = (node for node in cluster.nodes if node not in (leader, wanted))
        third.stop()
        patiently(wanted, "SET", "newest", 1)
        leader.stop()
        third.start()
        patiently(wanted, "SET", "newest", 2)
        leader.start()
        cluster.await_ready(leader)


def assert_expiry_works(cluster, node):
    patiently(node, "SET", "short", 1, "PX", 500)
    cluster.until("a key expires", lambda: ask(node, "EXISTS", "short") == 0)


def assert_no_task_is_due(node):
    """A due time and a lease end in an hour."""
    assert patiently(node, "TASK.CLAIM", QUEUE, 1) is None


def start_with_a_follower(cluster, clocks):
    nodes = cluster.start(3, ONE_SHARD, clocks.environment)
    cluster.until("leaders stay", lambda: nodes[0].command("shards", "placement", "--balancer", "off") is not None)
    patiently(nodes[0], "SET", "session", 1, "EX", 3600)
    tasks = [("TASK.ADD", QUEUE, "later", "", "IN", HOUR_MS), ("TASK.ADD", QUEUE, "held", ""), ("TASK.CLAIM", QUEUE, HOUR_MS)]
    PatientConnection(nodes[0].redis_port).ask_all(tasks)
    index = (nodes.index(leader_of(nodes)) + 1) % 3
    return index, nodes[index]


def test_a_follower_whose_clock_has_jumped_leads_later(cluster, clocks):
    index, follower = start_with_a_follower(cluster, clocks)
    clocks.set(index, DAY_S)
    assert patiently(follower, "GET", "session") == b"1"
    make_leader(cluster, follower)
    assert patiently(follower, "GET", "session") == b"1"
    assert_no_task_is_due(follower)

    offset = f'quorate_clock_offset_seconds{{member="{follower.member_id():x}"}}'
    cluster.until("all export the offset", lambda: all(abs(it.metric(offset) - DAY_S) < 1 for it in cluster.nodes))
    cluster.until("it is logged", lambda: "a member's clock differs from cluster time" in follower.log.read_text())
    assert abs(int(patiently(follower, "TIME")[0]) - time.time()) < 600
    clocks.set(index, 0)
    assert_expiry_works(cluster, follower)


@pytest.mark.parametrize("ahead_s", [DAY_S, pytest.param(-DAY_S, marks=pytest.mark.full)])
def test_a_node_starts_with_a_wrong_clock_and_leads_without_agreement(cluster, clocks, ahead_s):
    index, wrong = start_with_a_follower(cluster, clocks)
    wrong.stop()
    clocks.set(index, ahead_s)
    wrong.start()
    cluster.await_ready(wrong)
    make_leader(cluster, wrong)
    cluster.nodes[index - 1].stop()
    assert patiently(wrong, "GET", "session") == b"1"
    assert_no_task_is_due(wrong)
    cluster.until("it warns", lambda: "no majority of the members' clocks" in wrong.log.read_text())
    assert_expiry_works(cluster, wrong)


@pytest.mark.parametrize("ahead_s", [DAY_S, -DAY_S])
def test_two_nodes_start_and_their_clocks_disagree(cluster, clocks, ahead_s):
    right, wrong, _ = cluster.start(3, ONE_SHARD, clocks.environment)
    patiently(right, "SET", "session", 1, "EX", 3600)
    for node in cluster.nodes:
        node.kill()
    clocks.set(1, ahead_s)
    right.start()
    wrong.start()
    for node in (right, wrong):
        cluster.await_ready(node)
        assert patiently(node, "GET", "session") == b"1"
        cluster.until("its time is right", lambda node=node: abs(int(patiently(node, "TIME")[0]) - time.time()) < 600)
    assert_expiry_works(cluster, wrong)


def test_a_shard_returns_from_the_future_and_revives_nothing(cluster, clocks):
    (node,) = cluster.start(1, ONE_SHARD, clocks.environment)
    keys = [f"{{a}}{number}" for number in range(1000)]
    PatientConnection(node.redis_port).ask_all([("SET", key, 1, "EX", 3600) for key in keys])
    patiently(node, "SET", "lasting", 1, "EX", 2 * DAY_S)
    for ahead_s in (DAY_S, 0):
        node.stop()
        clocks.set(0, ahead_s)
        node.start()
        cluster.await_ready(node)
        patiently(node, "SET", "stamped", 1)
    cluster.until("the shard's time is back", lambda: patiently(node, "TTL", "lasting") > 1.5 * DAY_S)
    assert patiently(node, "EXISTS", *keys) == 0
    assert_expiry_works(cluster, node)


@pytest.mark.full
@pytest.mark.parametrize("restarts", [False, True], ids=["jumps", "starts"])
def test_a_broker_whose_clock_is_a_month_ahead_trims_no_record_and_expires_no_offset(cluster, clocks, restarts):
    wrong, *_ = nodes = cluster.start_kafka(3, (), clocks.environment)
    cluster.await_balance()
    stamped = {"message.timestamp.type": "LogAppendTime"}
    topic = Topic(cluster, "orders", 6, configs=stamped)
    topic.advance(2)
    before = topic.contents()
    if restarts:
        wrong.stop()
    clocks.set(0, 30 * DAY_S)
    if restarts:
        wrong.start()
        cluster.await_ready(wrong)
    short = Topic(cluster, "short", 6, configs=stamped | {"retention.ms": "500"})
    for each in (topic, short):
        each.await_leaders(nodes)
    # When these records are gone, each leader has checked the retention of all its partitions.
    for partition in range(6):
        written = short.at_leader(partition, lambda it, at=partition: it.produce("short", short.next_batch(at), partition=at))
        assert abs(written["LogAppendTimeMs"] / 1000 - time.time()) < 600

        def is_trimmed(at=partition):
            return short.at_leader(at, lambda it: it.offset("short", EARLIEST, partition=at))["Offset"] == 1

        cluster.until("retention works", is_trimmed)
    assert topic.contents() == before


@pytest.mark.full
def test_two_brokers_start_and_the_clock_of_one_is_a_month_behind(cluster, clocks):
    right, wrong, _ = cluster.start_kafka(3, (), clocks.environment)
    topic = Topic(cluster, "orders", 4, configs={"message.timestamp.type": "LogAppendTime"})
    topic.advance(2)
    for node in cluster.nodes:
        node.kill()
    clocks.set(1, -30 * DAY_S)
    right.start()
    wrong.start()
    for partition in range(4):
        written = topic.at_leader(partition, lambda it, at=partition: it.produce("orders", topic.next_batch(at), partition=at))
        assert abs(written["LogAppendTimeMs"] / 1000 - time.time()) < 600


@pytest.mark.full
def test_an_eventual_write_with_a_wrong_clock_hides_no_later_one(cluster, clocks):
    right, _, wrong = cluster.start(3, ONE_SHARD, clocks.environment)
    declare(cluster, "cart:", 3, 1, 1)
    for node in cluster.nodes:
        node.kill()
    clocks.set(2, DAY_S)
    wrong.start()
    cluster.until("it writes alone", lambda: ask(wrong, "SET", "cart:name", "from the future") == Status("OK"))
    for node in cluster.nodes[:2]:
        node.start()
    await_replies(cluster, right, [("GET", "cart:name")], [b"from the future"])
    assert ask(right, "SET", "cart:name", "later") == Status("OK")
    for node in cluster.nodes:
        await_replies(cluster, node, [("GET", "cart:name")], [b"later"])
