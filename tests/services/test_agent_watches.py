"""An agent's one connection: merged watches, `?cached`, members that pause, and ports that are full."""

import json
import resource
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPResponse

import pytest
from clusters import NO_ELECTIONS
from host_agents import HostAgent, enable_users, healthy_hosts, new_token, take_lock
from nodes import WITHIN_S
from registries import after, leader_of, patiently, start_quorate
from simulated_fleet import PREFACE

BLOCKED, CONNECTIONS = "quorate_consul_blocking_queries", "quorate_client_connections"
# A member with this budget takes 2,048 connections.
SMALL = ("--memory", "128MiB")


def connect(cluster, port, request):
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    connection = cluster.cleanup.enter_context(socket.create_connection(("127.0.0.1", port), WITHIN_S))
    connection.sendall(request)
    return connection


def watch(cluster, port, path):
    """Sends a read, and does not wait for its response."""
    return connect(cluster, port, f"GET /v1/{path} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n".encode())


def result(connection):
    response = HTTPResponse(connection)
    response.begin()
    return response.status, response.read()


@pytest.mark.parametrize("limit", [(), pytest.param(("--max-concurrent-streams", "50"), marks=pytest.mark.full)])
def test_the_watches_of_one_host_share_a_connection_and_cost_no_host_its_lock(cluster, limit):
    (member,), (node,) = start_quorate(cluster, 1, (*SMALL, *limit)), cluster.nodes
    busy, quiet = (HostAgent(cluster, name, "--ttl=15s").start() for name in "ab")
    for agent in (busy, quiet):
        take_lock(agent.api, f"locks/{agent.name}")
    member.put("kv/key", b"old")
    path = after("kv/key?raw", member.call("GET", "kv/key"))
    equal = [watch(cluster, busy.port, path) for _ in range(2100)]
    others = [watch(cluster, busy.port, f"{path}&number={it}") for it in range(200)] + [watch(cluster, quiet.port, path)]
    cluster.until("equal watches are merged", lambda: node.metric(BLOCKED) == 1 + len(others))
    # The third one is that of the metrics. 49 calls fit beside a heartbeat.
    cluster.until("each agent has its fewest connections", lambda: node.metric(CONNECTIONS) == (7 if limit else 3))
    answered = node.metric("quorate_consul_requests_total")
    cluster.until("each host's TTL has passed", lambda: node.metric("quorate_consul_requests_total") > answered + 14)
    assert all("Session" in it for it in member.get("kv/locks/?recurse"))
    member.put("kv/key", b"new")
    assert {result(it) for it in equal + others} == {(200, b"new")}


def test_a_merged_watch_has_its_own_time_and_its_own_token(cluster):
    start_quorate(cluster, 1, ("--bcrypt-cost", "4"))
    root, (node,) = enable_users(cluster), cluster.nodes
    agent = HostAgent(cluster, "a", "--user=root:secret").start()
    reader = agent.api._replace(token=new_token(root, "reader", 'key "open" { policy = "read" }')["SecretID"])
    root.put("kv/closed", b"secret")
    path, owner = f"kv/closed?raw&index={root.call('GET', 'kv/closed').consul_index}", agent.api._replace(token=root.token)
    with ThreadPoolExecutor(2) as pool:
        first = pool.submit(owner.call, "GET", f"{path}&wait=10m")
        cluster.until("the watch waits", lambda: node.metric(BLOCKED) == 1)
        assert reader.call("GET", f"{path}&wait=10m").status == 403
        assert {it.body for it in pool.map(lambda _: owner.call("GET", f"{path}&wait=1s"), range(2))} == {b"secret"}
        assert not first.done()
        root.put("kv/closed", b"new")
        assert first.result().body == b"new"


def test_cached_reads_follow_changes_and_rights_and_outlast_the_members(cluster):
    start_quorate(cluster, 1, ("--bcrypt-cost", "4"))
    root, (node,) = enable_users(cluster), cluster.nodes
    agent = HostAgent(cluster, "a", "--user=root:secret").start()
    token = new_token(root, "web", 'service "web" { policy = "read" }')
    owner, web = (agent.api._replace(token=it) for it in (root.token, token["SecretID"]))
    path = "catalog/services?cached"
    owner.register("db", "db")
    first, second = (owner.call("GET", path) for _ in range(2))
    assert [it.headers["x-cache"] for it in (first, second)] == ["MISS", "HIT"] and second.headers["age"] == "0"
    assert "db" in second.json() and web.get(path) == {}
    owner.register("web", "web")
    assert "web" in owner.get(after(path, second))
    cluster.until("the other token sees its service", lambda: list(web.get(path)) == ["web"])
    root.call("DELETE", f"acl/token/{token['AccessorID']}").json()
    cluster.until("the deleted token sees nothing", lambda: web.call("GET", path).status == 403)
    node.kill()
    cluster.until("the entry has an age", lambda: int(owner.call("GET", path).headers["age"]) > 0)
    assert "web" in owner.get(path) and owner.call("GET", "catalog/nodes?cached").status == 500


def test_no_api_takes_all_connections_of_a_member(cluster):
    (member,), (node,) = start_quorate(cluster, 1, SMALL), cluster.nodes
    path = after("kv/key", member.call("GET", "kv/key"))
    watches = [watch(cluster, node.port, path) for _ in range(1536)]
    cluster.until("Consul's clients have their share", lambda: node.metric(BLOCKED) == len(watches))
    status, text = result(watch(cluster, node.port, path))
    assert status == 429 and b"nothing was changed" in text
    assert node.command("put", "key", "value") is not None
    agent = HostAgent(cluster, "a").start()
    agent.api.register("web", "web")
    agent.kill()

    for connection in watches:
        connection.close()
    cluster.until("the watches are gone", lambda: node.metric(CONNECTIONS) < 10)
    idle = [connect(cluster, node.port, PREFACE) for _ in range(2000)]
    assert all(it.recv(9) for it in idle)
    cluster.until("gRPC has no place", lambda: node.command("put", "key", "value", "--timeout=2") is None)
    cluster.until("Consul's clients have a place", lambda: healthy_hosts(member) == ["a"])
    agent.start().api.put("kv/key")


@pytest.mark.full
def test_calls_leave_a_paused_member_with_the_heartbeats_and_no_write_is_repeated(cluster):
    members = start_quorate(cluster, 3, NO_ELECTIONS)
    leader, agent = leader_of(cluster, members), HostAgent(cluster, "a", "--only-endpoints")
    followers = [node for node, it in zip(cluster.nodes, members) if it != leader]
    agent.endpoints = [f"127.0.0.1:{it.port}" for it in followers]
    waiting = watch(cluster, agent.start().port, after("kv/key", leader.call("GET", "kv/key")))
    cluster.until("the watch waits", lambda: any(it.metric(BLOCKED) for it in followers))
    paused = next(it for it in followers if it.metric(BLOCKED))
    paused.process.send_signal(signal.SIGSTOP)
    reply = agent.api.call("PUT", "kv/once?cas=0")
    # The heartbeat may have been the first to meet the paused member.
    if reply.status != 200:
        assert reply.body.decode().endswith(f"{paused.port}: it answers no heartbeat; if it was a write, it may have happened")
        assert patiently(cluster, leader, "GET", "kv/once").status == 404
    patiently(cluster, leader, "PUT", "kv/key", b"new")
    assert json.loads(result(waiting)[1])[0]["Key"] == "key"
