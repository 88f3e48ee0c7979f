"""SIGTERM is invisible to the clients of other nodes."""

import signal

import pytest
from clusters import FOUR_SHARDS, NO_ELECTIONS
from eventual_keys import declare
from steady_load import TAGS, etcd_client, eventual_client, load, redis_client, task_client

MODES = [
    pytest.param(FOUR_SHARDS, id="four-shards"),
    pytest.param([*FOUR_SHARDS, "--shards", "2", "--event-loops", "2"], id="shards-and-loops", marks=pytest.mark.full),
]


def restart_in_turn(cluster, nodes, await_progress):
    for node in nodes:
        cluster.until(f"{node.name} leads a shard", lambda node=node: node.metric("quorate_shards_led") > 0)
        cluster.until(f"{node.name} leads root", lambda to=node.name: any(it.command("move-leader", to) for it in cluster.nodes))
        await_progress()
        assert node.stop() == 0
        await_progress()
        node.start()
        cluster.await_ready(node)


@pytest.mark.parametrize("arguments", MODES)
def test_a_rolling_restart_gives_no_error_on_either_api(cluster, arguments):
    first, *others = cluster.start(3, arguments)
    steps = [etcd_client(first), task_client(cluster.connect()), *(redis_client(cluster.connect(), tag) for tag in TAGS)]
    declare(cluster, "cart:", 3, 2, 2)
    steps.append(eventual_client(cluster.connect()))
    with load(cluster, steps) as await_progress:
        restart_in_turn(cluster, others * 2, await_progress)


def test_subscribers_stay_connected_and_miss_nothing(cluster):
    cluster.start(3, [*FOUR_SHARDS, *NO_ELECTIONS])
    publisher, subscriber, writer, notified = (cluster.connect() for _ in range(4))
    writer.ask("CONFIG", "SET", "notify-keyspace-events", "E$")
    subscriber.ask("SUBSCRIBE", "news")
    notified.ask("SUBSCRIBE", "__keyevent@0__:set")

    def publish(number):
        receivers = publisher.ask("PUBLISH", "news", number)
        assert subscriber.read()[2] == b"%d" % number
        assert receivers > 0

    def write(number):
        writer.ask("SET", number, "value")
        assert notified.read()[2] == b"%d" % number

    with load(cluster, [publish, write]) as await_progress:
        restart_in_turn(cluster, cluster.nodes[1:], await_progress)


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL, signal.SIGSTOP], ids=lambda how: how.name)
def test_a_node_without_a_live_transferee_does_not_wait_for_one(cluster, how):
    first, *others = cluster.start(3, FOUR_SHARDS)
    cluster.until("it leads a shard", lambda: first.metric("quorate_shards_led") > 0)
    for node in others:
        node.process.send_signal(how)
    assert first.stop() == 0
    assert "before it has passed on all its work" not in first.log.read_text()
