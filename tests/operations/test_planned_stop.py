"""SIGTERM is invisible to the clients of other nodes."""

import itertools
import json
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress

import pytest
from clusters import http

# One in each of the four shards.
TAGS = "abcd"
MODES = [
    pytest.param(["--redis"], id="default"),
    pytest.param(["--redis", "--shards", "2", "--event-loops", "2"], id="shards-and-loops", marks=pytest.mark.full),
]


@contextmanager
def load(cluster, steps):
    """Repeats each step with the numbers from 1, in a thread of its own. Yields a function that waits for progress of all."""
    is_over, done = threading.Event(), [0] * len(steps)

    def repeat(place):
        for number in itertools.takewhile(lambda _: not is_over.wait(0.002), itertools.count(1)):
            steps[place](number)
            done[place] = number

    def await_progress():
        wanted = [count + 10 for count in done]
        cluster.until("clients go on", lambda: all(runs[i].done() or done[i] >= wanted[i] for i in range(len(steps))))

    with ThreadPoolExecutor(len(steps)) as pool:
        runs = [pool.submit(repeat, place) for place in range(len(steps))]
        try:
            yield await_progress
        finally:
            is_over.set()
        for run in runs:
            run.result()


def redis_client(connection, tag):
    def step(number):
        assert connection.ask("INCR", f"{{{tag}}}count") == number
        assert connection.ask("LPUSH", tag, number) == 1
        assert connection.ask("BRPOP", tag, 0) == [tag.encode(), b"%d" % number]

    return step


def etcd_client(node):
    def step(number):
        for path in ("put", "range"):
            status, body = http(node, f"/v3/kv/{path}", b'{"key": "a2V5"}')
            assert status == 200, body
        assert json.loads(body)["kvs"][0]["version"] == str(number)

    return step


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
    steps = [etcd_client(first), *(redis_client(cluster.connect(), tag) for tag in TAGS)]
    with load(cluster, steps) as await_progress:
        restart_in_turn(cluster, others * 2, await_progress)


def test_subscribers_stay_connected_and_miss_nothing(cluster):
    cluster.start(3)
    # A stall of the machine can cause an election, which rightly disconnects subscribers. A faulty transfer does so every time.
    for _ in range(4):
        with suppress(ConnectionError):
            return restart_under_subscribers(cluster)
    return restart_under_subscribers(cluster)


def restart_under_subscribers(cluster):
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

    with closing(subscriber), closing(notified), load(cluster, [publish, write]) as await_progress:
        restart_in_turn(cluster, cluster.nodes[1:], await_progress)


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL, signal.SIGSTOP], ids=lambda how: how.name)
def test_a_node_without_a_live_transferee_does_not_wait_for_one(cluster, how):
    first, *others = cluster.start(3)
    cluster.until("it leads a shard", lambda: first.metric("quorate_shards_led") > 0)
    for node in others:
        node.process.send_signal(how)
    assert first.stop() == 0
    assert "before it has passed on all its work" not in first.log.read_text()
