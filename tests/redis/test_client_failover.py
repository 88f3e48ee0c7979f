"""Stock clients with default settings go on after a crash, without a new client object."""

import select
import subprocess
import time

import pytest
from clusters import FOUR_SHARDS
from failover_clients import command
from nodes import WITHIN_S, ask

pytestmark = [pytest.mark.full, pytest.mark.parametrize("client", ["jedis", "lettuce", "redisson", "go-redis"])]


def start(cluster, client, mode, ports):
    """Starts the client, and returns a function that has it write and read its keys."""
    with (cluster.directory / "client.log").open("wb") as log:
        words = [*command(client), mode, *map(str, ports)]
        process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, bufsize=0)
    cluster.cleanup.enter_context(process)
    cluster.cleanup.callback(process.kill)

    def write_and_read(value):
        began = time.monotonic()
        process.stdin.write(f"{value}\n".encode())
        assert select.select([process.stdout], [], [], WITHIN_S)[0], f"{client} does not go on {value}"
        errors = int(process.stdout.readline() or pytest.fail(f"{client} has ended {value}"))
        print(f"{client}, {mode}, {value}: {time.monotonic() - began:.1f} s, {errors} errors")

    write_and_read("at first")
    return write_and_read


def test_a_plain_client_goes_on_when_its_node_restarts(cluster, client):
    [node] = cluster.start(1)
    write_and_read = start(cluster, client, "plain", [node.redis_port])
    node.kill()
    node.start()
    write_and_read("after the restart")


@pytest.mark.parametrize("mode", ["cluster", "sentinel"])
def test_a_client_goes_on_when_its_node_dies(cluster, client, mode):
    nodes = cluster.start(3, FOUR_SHARDS)
    cluster.until("all know each other", lambda: all(len(ask(node, "SENTINEL", "SENTINELS", "mymaster")) == 2 for node in nodes))
    # Redisson loses a node that trades all its slots between two scans, also with Valkey. A new cluster's leaders can move so.
    cluster.settle_leaders()
    cluster.set_balancer("on")
    write_and_read = start(cluster, client, mode, [node.redis_port + (mode == "cluster") for node in nodes])
    # The primary leads a shard, so cluster clients use it too.
    _, port = ask(nodes[0], "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    next(node for node in nodes if node.redis_port == int(port)).kill()
    write_and_read("after the crash")
