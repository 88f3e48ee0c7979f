"""Agents and members of the last release, beside those of this version."""

from concurrent.futures import ThreadPoolExecutor

from clusters import http
from host_agents import HostAgent, enable_users, healthy_hosts, new_token, statuses, take_lock
from registries import PASSING, after, start_quorate


def use(cluster, api, member):
    """What a host's programs do."""
    api.register("web", "web", Check={"TTL": "10m"})
    for verb, hosts in (("pass", ["a"]), ("pass", ["a"]), ("fail", []), ("pass", ["a"])):
        api.put(f"agent/check/{verb}/service:web")
        assert healthy_hosts(member) == hosts
    assert statuses(api) == {"service:web": "passing"}
    take_lock(api, "lock")
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(api.call, "GET", after("kv/key?raw", api.call("GET", "kv/key")))
        member.put("kv/key", b"new")
        assert waiting.result().body == b"new"
    api.register("db", "db", Check={"TTL": "2s", "Status": "passing"})
    cluster.until("the short TTL has ended", lambda: healthy_hosts(member, "db") == [])


def test_a_new_agent_works_with_members_of_the_last_release_and_through_their_upgrade(cluster, last_release):
    new, cluster.binary = cluster.binary, str(last_release)
    start_quorate(cluster, 1, ("--bcrypt-cost", "4"))
    cluster.binary, (node,), root = new, cluster.nodes, enable_users(cluster)
    own = new_token(root, "agent", 'node "a" { policy = "write" } service_prefix "" { policy = "read" }')
    agent = HostAgent(cluster, "a").configure(acl={"tokens": {"agent": own["SecretID"]}}).start()
    api = agent.api._replace(token=root.token)
    use(cluster, api, root)
    assert agent.api.call("PUT", "agent/check/pass/service:web").status == agent.api.call("GET", "agent/services").status == 403

    # Such a member lets only the service's token report on a TTL check, and that token is gone here.
    token = new_token(root, "old", 'service "old" { policy = "write" }')
    agent.api._replace(token=token["SecretID"]).register("old", "old", Check={"TTL": "10s", "Status": "passing"})
    root.call("DELETE", f"acl/token/{token['AccessorID']}").json()
    cluster.until("the instance is out", lambda: healthy_hosts(root, "old") == [])

    api.register("proxy", "proxy", Check={"AliasService": "web"})
    assert root.get("health/checks/proxy")[0]["Type"] == "ttl"

    node.stop()
    api.put("agent/check/warn/service:web")
    node.program = new
    node.start()
    cluster.until("the upgraded member has the news", lambda: healthy_hosts(root) == [])
    assert "Session" in root.get("kv/lock")[0]
    cluster.until("the alias has its type", lambda: root.get("health/checks/proxy")[0]["Type"] == "alias")


def test_an_agent_goes_back_to_the_last_release_without_its_aliases(cluster, last_release):
    (member,), agent = start_quorate(cluster), HostAgent(cluster, "a")
    agent.start().api.register("web", "web", Checks=[PASSING, {"AliasService": "none"}])
    own = {"service:web:1": "passing"}
    both = own | {"service:web:2": "critical"}
    for binary, expected in ((cluster.binary, both), (str(last_release), own), (cluster.binary, both)):
        assert agent.stop() == 0
        agent.binary = binary
        agent.start()
        cluster.until("the catalog agrees", lambda expected=expected: statuses(member, "health/node/a") == expected)


def test_an_agent_of_the_last_release_works_and_its_upgrade_changes_nothing(cluster, last_release):
    (member,) = start_quorate(cluster)
    agent = HostAgent(cluster, "a").configure(bind_addr="127.0.0.21", leave_on_terminate=True, retry_jion=["10.0.0.1"])
    agent.binary = str(last_release)
    use(cluster, agent.start().api, member)
    agent.api.register("queue", "queue", Check=PASSING)
    agent.api.put("agent/check/fail/service:queue")
    bound = agent.api.put("session/create", {"Checks": ["serfHealth", "service:web"]})["ID"]
    before = statuses(member, "health/node/a")

    def restart(binary):
        assert agent.stop() == 0
        agent.binary = str(binary)
        agent.start()
        cluster.until("the agent has synced", lambda: http(agent, "/readyz")[0] == 200)
        assert statuses(member, "health/node/a") == statuses(agent.api) == before and member.get(f"session/info/{bound}")
        return member.get("catalog/node/a")["Node"]["Address"]

    assert [restart(it) for it in (cluster.binary, cluster.binary, last_release, cluster.binary)] == ["127.0.0.1"] * 4
    assert all(f"{key} has no effect until" in agent.log.read_text() for key in ("bind_addr", "leave_on_terminate", "retry_jion"))

    assert agent.stop() == 0
    agent.flags.append("--adopt-settings")
    assert "retry_jion" in agent.refusal()
    agent.configure(bind_addr="127.0.0.21").start()
    agent.flags.clear()
    assert restart(cluster.binary) == "127.0.0.21"
