"""Clients are sent only to addresses that serve them: past members without `--kafka`, and through port mappings."""

import json
import select
import socket
import socketserver
import subprocess
import threading
from contextlib import closing, suppress

import pytest
from clusters import http
from kafka_connection import WITHIN_S, Connection
from kafka_programs import kcat
from restoring import at
from tracked_topic import Topic, await_health, first_shard, shards_in


def ports_named(node):
    """The ports in Metadata, DescribeCluster and FindCoordinator."""
    with closing(Connection(node.kafka_port)) as broker:
        named = broker.ask("Metadata", 12, Topics=None)["Brokers"] + broker.ask("DescribeCluster", 0, EndpointType=1)["Brokers"]
        named += broker.ask("FindCoordinator", 4, CoordinatorKeys=[f"group-{number}" for number in range(64)])["Coordinators"]
    return {it["Port"] for it in named}


def kafka_shards(node):
    return json.loads(node.command("shards", "list", "--keyspace", "kafka", "--json") or "[]")


def set_balancer(cluster, state):
    command = ["shards", "placement", "--balancer", state]
    cluster.until(f"the balancer is {state}", lambda: cluster.nodes[0].command(*command) is not None)


def restart(cluster, node, arguments):
    node.stop()
    node.arguments = arguments
    node.start()
    cluster.await_ready(node)


def test_a_node_that_restarts_without_kafka_leads_only_what_no_broker_can(cluster):
    nodes = cluster.start_kafka(3)
    set_balancer(cluster, "off")
    topic, single = Topic(cluster, "orders", 3), Topic(cluster, "single", replicas=1)
    single.advance()
    ports, shard = topic.all_ports(), first_shard(nodes[0], single)
    closed, *others = sorted(nodes, key=lambda it: it.member_id() not in shard["members"])
    first, arguments, closed_id = others[0], closed.arguments, closed.member_id()
    restart(cluster, closed, [])

    for node in others:
        cluster.until("only open ports are named", lambda it=node: ports_named(it) == {it.kafka_port for it in others})
    topic.advance()
    line = f"unavailable shards of topic/single: {shard['id']} (no Kafka API on {closed.name})"

    def is_reported():
        done = subprocess.run([cluster.binary, "health", *at(first)], capture_output=True, text=True, check=False)
        return done.returncode == 1 and line in done.stdout + done.stderr

    cluster.until("health names the partition", is_reported)
    cluster.until("it is counted", lambda: first.metric('quorate_keyspace_shards_unavailable{keyspace="topic/single"}') == 1)
    cluster.until("the console is told", lambda: f'"without_kafka":["{closed_id}"]' in http(first, "/v3/shards/health", b"{}")[1])
    Topic(cluster, "new", 3, replicas=1).advance()

    set_balancer(cluster, "on")
    single.check()
    await_health(cluster, first)
    cluster.until("brokers lead all", lambda: {it["leader"] for it in kafka_shards(first)} == {it.member_id() for it in others})
    restart(cluster, closed, arguments)
    assert topic.all_ports() == ports


@pytest.mark.full
def test_a_member_without_kafka_that_wins_an_election_hands_the_partition_over(cluster):
    closed, behind, ahead = cluster.start_kafka(3)
    set_balancer(cluster, "off")
    topic = Topic(cluster, "orders")
    restart(cluster, closed, [])
    behind.kill()
    topic.advance()
    ahead.kill()
    # Only the member without the API has the whole log now.
    behind.start()
    topic.check()
    topic.advance()
    behind_id = behind.member_id()
    cluster.until("the broker leads all", lambda: {it["leader"] for it in kafka_shards(behind)} == {behind_id})


@pytest.mark.full
def test_a_data_node_without_kafka_gets_replicas_but_not_the_only_one(cluster):
    [broker] = cluster.start_kafka(1)
    topic, single = Topic(cluster, "orders", 2), Topic(cluster, "single", 8, replicas=1)
    arguments, broker.arguments = broker.arguments, []
    cluster.add_data_node()
    broker.arguments = arguments

    def sizes():
        return sorted(len(it["members"]) for it in kafka_shards(broker) if not it["is_moving"])

    cluster.until("the replicas are placed", lambda: sizes() == [1] * 8 + [2] * 18)
    for each in (topic, single):
        each.advance()
        each.check()
    cluster.until("all shards are available", lambda: shards_in(broker, "unavailable") == [])
    assert all(it["members"] == [broker.member_id()] for it in kafka_shards(broker) if it["keyspace"] == "topic/single")


class Mapping(socketserver.ThreadingTCPServer):
    """Forwards a port of its own to `target`, as a container's port mapping does. It keeps what clients send."""

    daemon_threads = True

    def __init__(self, cluster):
        super().__init__(("127.0.0.1", 0), None)
        self.port, self.target, self.sent = self.server_address[1], None, bytearray()
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        cluster.cleanup.callback(self.server_close)
        cluster.cleanup.callback(self.shutdown)

    def finish_request(self, request, _):
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.target)) as node:
            while data := (source := select.select([request, node], [], [])[0][0]).recv(1 << 16):
                if source is request:
                    self.sent += data
                (node if source is request else request).sendall(data)


@pytest.mark.full
def test_a_stock_client_reaches_all_brokers_through_port_mappings(cluster):
    mappings = [Mapping(cluster) for _ in range(3)]
    advertised = [{"QUORATE_KAFKA_ADVERTISE": f"127.0.0.1:{it.port}"} for it in mappings]
    nodes = cluster.start_kafka(3, ["--kafka-partitions", "3"], lambda index: advertised[index])
    for mapping, node in zip(mappings, nodes, strict=True):
        mapping.target = node.kafka_port
    cluster.until("only mapped ports are named", lambda: ports_named(nodes[0]) == {it.port for it in mappings})

    def run(*words, text=""):
        command = [kcat(), "-b", f"127.0.0.1:{mappings[0].port}", *words]
        return subprocess.run(command, input=text, capture_output=True, text=True, timeout=WITHIN_S, check=True).stdout

    values = [f"value-{partition}" for partition in range(3)]
    for partition, value in enumerate(values):
        run("-P", "-t", "mapped", "-p", str(partition), text=value)
    assert set(run("-G", "mapped", "-o", "beginning", "-e", "mapped").split()) == set(values)
    assert all(any(value.encode() in it.sent for it in mappings) for value in values)
