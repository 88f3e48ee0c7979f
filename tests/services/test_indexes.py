"""Reads: what they see, what wakes a blocking query, and indexes after compaction."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from registries import PASSING, after, await_registry, patiently, start_quorate
from restoring import b64, etcd

with_and_without_shards = pytest.mark.parametrize(
    "arguments", [(), pytest.param(("--shards", "3"), marks=pytest.mark.full)], ids=["root", "shards"]
)


@with_and_without_shards
def test_a_change_wakes_only_the_queries_that_it_concerns(cluster, arguments):
    (agent,) = start_quorate(cluster, 1, arguments)
    for name in ("web", "web2", "we", "db"):
        agent.register(name, name, Check=PASSING)
    for key in ("a", "ab", "tree/a", "trees"):
        agent.put(f"kv/{key}", b"old")
    first, second = (agent.put("session/create")["ID"] for _ in range(2))
    # Each change concerns its own query, and none of the later ones.
    changes = {
        "health/service/web": ("PUT", "agent/check/fail/service:web"),
        "health/service/web2?passing": ("PUT", "agent/service/maintenance/web2?enable=true"),
        "catalog/services": ("PUT", "agent/service/deregister/web"),
        "catalog/service/web2": ("PUT", "agent/service/deregister/web2"),
        "health/checks/we": ("PUT", "agent/check/warn/service:we"),
        "health/service/new": ("PUT", "agent/service/register", {"Name": "new", "Address": "127.0.0.1"}),
        "kv/ab": ("DELETE", "kv/ab"),
        "kv/trees": ("PUT", "kv/trees", b"new"),
        "kv/tree/?recurse": ("DELETE", "kv/tree/?recurse"),
        "kv/absent": ("PUT", "kv/absent", b"new"),
        f"session/info/{first}": ("PUT", f"session/destroy/{first}"),
        f"session/info/{second}": ("PUT", f"session/destroy/{second}"),
        "kv/a": ("PUT", "kv/a", b"new"),
        "health/service/db": ("PUT", "agent/check/fail/service:db"),
    }
    before = {path: agent.call("GET", path) for path in changes}
    # If the test fails, the pool must not wait for the queries.
    pool = ThreadPoolExecutor(len(changes))
    waiting = {path: pool.submit(agent.call, "GET", after(path, reply)) for path, reply in before.items()}
    pool.shutdown(wait=False)
    for path, change in changes.items():
        agent.put("agent/check/pass/service:db")
        etcd(cluster, cluster.nodes[0], "kv/put", key=b64("unrelated"))
        assert agent.call("GET", path).consul_index == before[path].consul_index, path
        assert agent.call(*change).status == 200
        reply = waiting[path].result()
        assert reply.consul_index > before[path].consul_index and reply.body != before[path].body, path


@with_and_without_shards
def test_a_node_that_learns_of_deletions_after_compaction_gives_higher_indexes(cluster, arguments):
    writer, _, reader = agents = start_quorate(cluster, 3, arguments)
    paths = ["catalog/services", "health/state/any", "kv/tree?recurse", "kv/tree?keys", "kv/tree/newest", "session/list"]
    paths += [f"{call}/{name}" for call in ("health/service", "health/checks", "catalog/service") for name in ("web", "lone")]
    for name, instance in (("web", "oldest"), ("web", "newest"), ("lone", "lone")):
        patiently(cluster, writer, "PUT", "agent/service/register", {"Name": name, "ID": instance, "Check": PASSING})
        patiently(cluster, writer, "PUT", f"kv/tree/{instance}")
    session = patiently(cluster, writer, "PUT", "session/create").json()["ID"]
    before = {path: patiently(cluster, reader, "GET", path) for path in paths}
    cluster.nodes[2].kill()
    for call in ("agent/service/deregister/newest", "agent/service/deregister/lone", f"session/destroy/{session}"):
        patiently(cluster, writer, "PUT", call)
    patiently(cluster, writer, "DELETE", "kv/tree/newest")
    revision = etcd(cluster, cluster.nodes[0], "kv/put", key=b64("unrelated"))["header"]["revision"]
    etcd(cluster, cluster.nodes[0], "kv/compaction", revision=revision, physical=True)
    cluster.nodes[2].start()
    await_registry(cluster, agents)
    for path, old in before.items():
        replies = [patiently(cluster, agent, "GET", after(path, old)) for agent in agents]
        assert replies[0].consul_index > old.consul_index and replies[0].body != old.body, path
        assert len({(reply.consul_index, reply.body) for reply in replies}) == 1, (path, replies)


def test_a_read_at_any_node_sees_the_last_write(cluster):
    agents = start_quorate(cluster, 3)
    patiently(cluster, agents[0], "PUT", "agent/service/register", {"Name": "web", "Check": PASSING})
    for number in range(30):
        writer, reader = agents[number % 3], agents[(number + 1) % 3]
        verb, status = ("fail", "critical") if number % 2 else ("pass", "passing")
        patiently(cluster, writer, "PUT", f"agent/check/{verb}/service:web")
        assert patiently(cluster, reader, "GET", "health/checks/web").json()[0]["Status"] == status
        patiently(cluster, writer, "PUT", "kv/count", number)
        assert patiently(cluster, reader, "GET", "kv/count?raw").json() == number
