"""The agent speaks for its host while the members are away, and keeps the TTLs of its checks."""

import json
import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from clusters import http
from deployments import consul_command
from host_agents import HostAgent, enable_users, healthy_hosts, new_token, statuses
from nodes import WITHIN_S
from probed import Probed
from registries import PASSING, await_registry, start_quorate

AGENT_RULES = 'node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }'
# The TTL in each check that an agent registers at a member.
LONG_TTL = b"8760h"
TTL_CHECKS = [{"name": f"c{it}", "ttl": "1h", "status": "passing"} for it in range(20)]


def await_sync(cluster, member):
    """Waits for a whole sync of the host `a`, which ends with the removal of what its agent does not know."""
    member._replace(host="a").register("stray", "stray")
    cluster.until("the agent has synced", lambda: member.get("catalog/service/stray") == [])


def gated_script(gate):
    """A check that runs once, and passes as soon as a file exists."""
    return {"args": ["/bin/sh", "-c", f"for i in $(seq 3000); do [ -e {gate} ] && break; sleep 0.1; done"], "interval": "1h", "timeout": "5m"}


def await_absence(cluster, agent):
    cluster.until("the agent has noticed", lambda: "a heartbeat has failed" in agent.log.read_text())


def test_without_a_majority_the_agent_answers_for_its_host_and_syncs_later(cluster):
    members, site = start_quorate(cluster, 3), Probed(cluster)
    agent = HostAgent(cluster, "a").configure(service={"name": "web", "check": site.check("/")}).start()
    for name in ("queue", "old"):
        agent.api.register(name, name, Check=PASSING)
    cluster.until("the instance is healthy", lambda: healthy_hosts(members[0]) == ["a"])
    for node in cluster.nodes[1:]:
        node.kill()

    # The first call comes before the agent has noticed.
    agent.api.register("db", "db", Check={"TTL": "10m"})
    assert agent.api.call("GET", "agent/health/service/name/web?format=text").body == b"passing"
    for path in ("check/pass/service:db", "check/warn/service:queue?note=slow", "service/deregister/old", "service/maintenance/web?enable=true"):
        agent.api.put(f"agent/{path}")
    assert agent.api.call("PUT", "agent/check/pass/none").status == 404
    agent.api.put("agent/reload")
    agent.kill()
    agent.start()
    assert agent.api.call("GET", "agent/health/service/id/web").status == 503
    assert list(agent.api.get("agent/services?filter=Service!=web")) == ["db", "queue"]
    expected = {"service:db": "passing", "service:queue": "warning", "service:web": "passing", "_service_maintenance:web": "critical"}
    assert statuses(agent.api) == expected and http(agent, "/readyz")[0] == 503

    for node in cluster.nodes[1:]:
        node.start()
    await_registry(cluster, members)
    cluster.until("the catalog agrees", lambda: statuses(members[0], "health/node/a?stale") == expected)


def test_the_agents_own_answers_are_those_of_a_member(cluster):
    (member,), site = start_quorate(cluster), Probed(cluster)
    agent = HostAgent(cluster, "a").start()
    agent.api.register("web", "w", Tags=["v1"], Meta={"k": "v"}, Checks=[PASSING, site.check("/")])
    agent.api.put("agent/maintenance?enable=true&reason=why")

    def answers(api):
        paths = ("services", "checks", "service/w", "health/service/name/WEB", "health/service/id/w", "checks?filter=Type==ttl")
        replies = [api.call("GET", f"agent/{it}") for it in paths]
        plain = {"object_hook": lambda it: {key: it[key] for key in it if not key.endswith(("Index", "Hash"))}}
        return [(it.status, json.loads(it.body, **plain)) for it in replies]

    cluster.until("both answer alike", lambda: "critical" not in statuses(agent.api)["service:w:2"] and answers(agent.api) == answers(member._replace(host="a")))
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(agent.api.get, f"agent/service/w?hash={agent.api.get('agent/service/w')['ContentHash']}")
        agent.api.register("web", "w", 2)
        assert waiting.result()["Port"] == 2


def test_a_renewal_costs_the_members_nothing_and_a_restart_extends_no_ttl(cluster):
    (member,), (node,) = start_quorate(cluster), cluster.nodes
    agent = HostAgent(cluster, "a").start()
    agent.api.register("web", "web", Check=PASSING)
    before = node.metric("quorate_consul_requests_total"), time.monotonic()
    for _ in range(200):
        agent.api.put("agent/check/pass/service:web")
    # A heartbeat comes each 3 s, and a sync has two reads.
    assert node.metric("quorate_consul_requests_total") - before[0] < 10 + time.monotonic() - before[1]

    agent.api.register("db", "db", Check={"TTL": "10s", "Status": "passing"})
    ends = time.monotonic() + 10
    agent.kill()
    cluster.until("the TTL has ended", lambda: time.monotonic() > ends)
    assert healthy_hosts(member, "db") == ["a"], "the members have timed the check"
    assert statuses(agent.start().api) == {"service:db": "critical", "service:web": "passing"}
    cluster.until("the catalog has the failure", lambda: healthy_hosts(member, "db") == [])


def test_the_last_rights_count_and_an_unknown_token_replaces_nothing(cluster):
    start_quorate(cluster, 1, ("--bcrypt-cost", "4"))
    root, (node,) = enable_users(cluster), cluster.nodes
    tokens = {it: new_token(root, it, f'service_prefix "{it}" {{ policy = "write" }}') for it in ("web", "db", "old")}
    own = new_token(root, "agent", AGENT_RULES)["SecretID"]
    agent = HostAgent(cluster, "a").configure(acl={"tokens": {"agent": own}}).start()
    web, db, old = (agent.api._replace(token=it["SecretID"]) for it in tokens.values())
    for api, name in ((web, "web"), (old, "old")):
        api.register(name, name, Check=PASSING)
    assert list(web.get("agent/services")) == ["web"] and web.call("PUT", "agent/check/pass/service:old").status == 403
    root.call("DELETE", f"acl/token/{tokens['old']['AccessorID']}").json()
    cluster.until("the deleted token is refused", lambda: old.call("PUT", "agent/check/pass/service:old").status == 403)
    cluster.until("the agent knows the new rights", lambda: web.call("GET", "agent/services").status == 200)
    node.kill()
    await_absence(cluster, agent)

    web.register("web-2", "web-2")
    for api, path in ((web, "service/register"), (web, "service/deregister/old"), (old, "check/pass/service:old")):
        assert api.call("PUT", f"agent/{path}", {"Name": "db"}).status == 403, path
    db.register("db", "db", Check={"TTL": "10m"})
    db.put("agent/check/pass/service:db")
    forged = agent.api._replace(token="7e57ab1e-0000-4000-8000-000000000000")
    for api in (db, forged):
        api.register("web", "web", 666)
        assert api.call("PUT", "agent/service/deregister/web-2").status == api.call("GET", "agent/services").status == 500
    agent.kill()
    agent.launch()
    cluster.until("the agent remembers the rights", lambda: web.call("GET", "agent/services").status == 200)
    assert {name: it["Port"] for name, it in web.get("agent/services").items()} == {"web": 1, "web-2": 1}

    node.start()
    cluster.until("the queued instance is healthy", lambda: healthy_hosts(root, "db") == ["a"])
    cluster.until("the queue is empty", lambda: (agent.data_dir / "queued.json").read_text() == "[]")
    assert {name: it["Port"] for name, it in root.get("catalog/node/a")["Services"].items()} == dict.fromkeys(("db", "old", "web", "web-2"), 1)


def test_a_stalled_disk_keeps_no_dead_instance_healthy_and_gives_no_answer(cluster):
    (member,) = start_quorate(cluster)
    agent = HostAgent(cluster, "a").start()
    # Opening this file for writing blocks, because nothing reads it.
    os.mkfifo(agent.data_dir / "registrations.json.new")
    with ThreadPoolExecutor(1) as pool:
        body = {"Name": "web", "Check": {"TTL": "1s", "Status": "passing"}}
        registering = pool.submit(agent.api.call, "PUT", "agent/service/register", body)
        cluster.until("the TTL has ended", lambda: statuses(member, "health/node/a") == {"service:web": "critical"})
        agent.kill()
        assert registering.result().status == 0


@pytest.mark.full
def test_the_quota_of_the_agents_user_keeps_no_dead_instance_healthy(cluster):
    start_quorate(cluster, 1, ("--bcrypt-cost", "4"))
    root, (node,) = enable_users(cluster), cluster.nodes
    for words in ("user add host:secret", "user grant-role host root", "user quota set host --bytes 1"):
        assert node.command(*words.split(), "--user=root:secret") is not None, words
    agent = HostAgent(cluster, "a", "--user=host:secret").start()
    for name, ttl in (("db", "10m"), ("web", "2s")):
        agent.api._replace(token=root.token).register(name, name, Check={"TTL": ttl, "Status": "passing"})
    cluster.until("the TTL has ended", lambda: healthy_hosts(root) == [])


def test_an_agent_that_may_not_read_a_service_still_removes_it_after_an_outage(cluster):
    start_quorate(cluster, 1, ("--bcrypt-cost", "4"))
    root, (node,) = enable_users(cluster), cluster.nodes
    own = new_token(root, "agent", 'node "a" { policy = "write" } service "db" { policy = "read" }')["SecretID"]
    agent = HostAgent(cluster, "a").configure(acl={"tokens": {"agent": own}}).start()
    api = agent.api._replace(token=root.token)
    api.register("web", "web", Check=PASSING)
    assert agent.api._replace(token=own).call("PUT", "agent/check/fail/service:web").status == 403
    node.kill()
    api.put("agent/service/deregister/web")
    agent.kill()
    node.start()
    await_registry(cluster, [root])
    assert healthy_hosts(root) == ["a"]
    agent.start()
    cluster.until("the instance is gone", lambda: root.get("catalog/service/web") == [])


def test_the_members_get_each_renewal_of_a_check_that_the_agent_cannot_register_again(cluster):
    """An agent of an earlier release has left such a check with a TTL that the members end."""
    start_quorate(cluster, 1, ("--bcrypt-cost", "4"))
    root, agent = enable_users(cluster), HostAgent(cluster, "a", "--user=root:secret").start()
    token = new_token(root, "web", 'service "web" { policy = "write" }')
    agent.api._replace(token=token["SecretID"]).register("web", "web", Check=PASSING)
    agent.kill()
    root.call("DELETE", f"acl/token/{token['AccessorID']}").json()
    api = agent.start().api._replace(token=root.token)
    for note in ("first", "second", "third"):
        api.put(f"agent/check/pass/service:web?note={note}")
        assert root.get("health/checks/web")[0]["Output"] == note


def test_a_token_for_the_node_makes_no_ttl_check_healthy_at_a_member(cluster):
    start_quorate(cluster, 1, ("--bcrypt-cost", "4"))
    root = enable_users(cluster)
    own, web = new_token(root, "agent", AGENT_RULES)["SecretID"], new_token(root, "web", 'service "web" { policy = "write" }')
    agent = HostAgent(cluster, "a").configure(acl={"tokens": {"agent": own}}).start()
    api = agent.api._replace(token=web["SecretID"])
    api.register("web", "web", Check={"TTL": "10m"})
    api.register("web", "alias", Check={"AliasService": "web"})
    for verb in ("pass", "warn"):
        assert root._replace(token=own, host="a").call("PUT", f"agent/check/{verb}/service:web").status == 403
    api.put("agent/check/pass/service:web")
    cluster.until("the token of the registration has reported", lambda: healthy_hosts(root) == ["a", "a"])
    assert root._replace(token=own, host="a").call("PUT", "agent/check/pass/service:alias").status == 403
    root.call("DELETE", f"acl/token/{web['AccessorID']}").json()
    agent.api._replace(token=root.token).put("agent/check/fail/service:web")
    failed = {"service:web": "critical", "service:alias": "critical"}
    cluster.until("the agent's token has reported the failure", lambda: statuses(root, "health/node/a") == failed)


def test_a_status_reaches_the_catalog_with_the_token_that_has_set_it(cluster):
    start_quorate(cluster, 1, ("--bcrypt-cost", "4"))
    root, (node,) = enable_users(cluster), cluster.nodes
    old, new = (new_token(root, it, 'service "web" { policy = "write" }') for it in ("old", "new"))
    agent = HostAgent(cluster, "a").configure(acl={"tokens": {"agent": new_token(root, "agent", AGENT_RULES)["SecretID"]}}).start()
    agent.api._replace(token=old["SecretID"]).register("web", "web", Check={"TTL": "10m"})
    root.call("DELETE", f"acl/token/{old['AccessorID']}").json()
    api = agent.api._replace(token=new["SecretID"])
    assert list(api.get("agent/services")) == ["web"]
    node.kill()
    api.put("agent/check/pass/service:web")
    node.start()
    cluster.until("the catalog has the status", lambda: healthy_hosts(root) == ["a"])


def test_a_status_whose_token_has_ended_goes_with_that_of_the_registration(cluster):
    start_quorate(cluster, 1, ("--bcrypt-cost", "4"))
    root = enable_users(cluster)
    lasting, ending = (new_token(root, it, 'service "web" { policy = "write" }') for it in ("lasting", "ending"))
    agent = HostAgent(cluster, "a").configure(acl={"tokens": {"agent": new_token(root, "agent", AGENT_RULES)["SecretID"]}})
    agent.behind_proxies().start().api._replace(token=lasting["SecretID"]).register("web", "web", Check={"TTL": "10m"})
    api = agent.api._replace(token=ending["SecretID"])
    assert list(api.get("agent/services")) == ["web"]
    agent.cut_off()
    api.put("agent/check/pass/service:web")
    root.call("DELETE", f"acl/token/{ending['AccessorID']}").json()
    assert healthy_hosts(root) == []
    agent.cut_off(False)
    cluster.until("the catalog has the status", lambda: healthy_hosts(root) == ["a"])


def test_an_agent_lists_itself_and_leaves_while_the_members_are_away(cluster):
    start_quorate(cluster, 1, ("--bcrypt-cost", "4"))
    root, (node,) = enable_users(cluster), cluster.nodes
    agent = HostAgent(cluster, "a", "--user=root:secret").start()
    operator, web = (agent.api._replace(token=it) for it in (root.token, new_token(root, "web", 'service "web" { policy = "write" }')["SecretID"]))
    assert operator.get("agent/services") == web.get("agent/services") == {}
    node.kill()
    assert [it["Name"] for it in operator.get("agent/members")] == ["a"] and web.get("agent/members") == []
    assert "alive" in consul_command(operator, "members")
    assert web.call("PUT", "agent/leave").status == 403
    consul_command(operator, "leave")
    assert agent.process.wait(WITHIN_S) == 0 and "no member has removed this host" in agent.log.read_text()


def test_a_stop_that_should_leave_succeeds_without_an_answer(cluster):
    start_quorate(cluster)
    agent = HostAgent(cluster, "a").configure(leave_on_terminate=True).behind_proxies().start()
    agent.cut_off()
    assert agent.stop() == 0 and "no member has removed this host" in agent.log.read_text()


def test_a_dead_host_returns_only_after_its_checks_have_reached_the_catalog(cluster):
    (member,), gate = start_quorate(cluster), cluster.directory / "gate"
    script = gated_script(gate)
    gate.touch()
    agent = HostAgent(cluster, "a", "--ttl=10s").configure(enable_script_checks=True, services=[{"name": "web", "check": script}, {"name": "old"}])
    agent.start()
    cluster.until("the instance is healthy", lambda: healthy_hosts(member) == ["a"])
    assert agent.stop() == 0
    cluster.until("the host is dead", lambda: healthy_hosts(member) == [])
    gate.unlink()
    agent.configure(enable_script_checks=True, services=[{"name": "web", "check": script}]).start()
    cluster.until("the host is back", lambda: agent.api.call("PUT", "session/create").status == 200)
    check, alive = (next(it for it in member.get("health/node/a") if it["CheckID"] == name) for name in ("service:web", "serfHealth"))
    assert (check["Status"], alive["Status"]) == ("critical", "passing") and check["ModifyIndex"] < alive["ModifyIndex"]
    assert member.get("catalog/service/old") == []
    gate.touch()
    cluster.until("the script's first result counts", lambda: healthy_hosts(member) == ["a"])


def test_a_host_that_has_left_returns_without_the_results_of_its_last_run(cluster):
    (member,), gate = start_quorate(cluster), cluster.directory / "gate"
    gate.touch()
    agent = HostAgent(cluster, "a").configure(enable_script_checks=True, leave_on_terminate=True, service={"name": "web", "check": gated_script(gate)})
    agent.start()
    cluster.until("the instance is healthy", lambda: healthy_hosts(member) == ["a"])
    assert agent.stop() == 0
    gate.unlink()
    agent.start()
    cluster.until("the instance is back", lambda: member.get("catalog/service/web") != [])
    assert statuses(member, "health/node/a") == {"service:web": "critical"}
    gate.touch()
    cluster.until("the script's first result counts", lambda: healthy_hosts(member) == ["a"])
    member.put("catalog/deregister", {"Node": "a"})
    cluster.until("a result of this run outlasts the catalog's records", lambda: healthy_hosts(member) == ["a"])


def test_a_restarted_agent_registers_its_checks_together(cluster):
    (member,), agent = start_quorate(cluster), HostAgent(cluster, "a")
    (proxy,) = agent.configure(checks=TTL_CHECKS).behind_proxies().start().proxies
    await_sync(cluster, member)
    assert agent.stop() == 0
    proxy.sent.clear()
    proxy.drops_replies_after = LONG_TTL
    agent.launch()
    cluster.until("no registration waits for a reply", lambda: proxy.sent.count(LONG_TTL) >= len(TTL_CHECKS))


def test_a_dead_host_registers_its_checks_once_when_it_returns(cluster):
    (member,), agent = start_quorate(cluster), HostAgent(cluster, "a", "--ttl=10s")
    (proxy,) = agent.configure(checks=TTL_CHECKS, service={"name": "web"}).behind_proxies().start().proxies
    cluster.until("the instance is healthy", lambda: healthy_hosts(member) == ["a"])
    assert agent.stop() == 0
    cluster.until("the host is dead", lambda: healthy_hosts(member) == [])
    proxy.sent.clear()
    agent.flags.remove("--ttl=10s")
    agent.start()
    cluster.until("the host is back", lambda: healthy_hosts(member) == ["a"])
    await_sync(cluster, member)
    assert proxy.sent.count(LONG_TTL) == len(TTL_CHECKS)


def test_a_refused_heartbeat_makes_the_agent_register_nothing_again(cluster):
    start_quorate(cluster, 1, ("--bcrypt-cost", "4"))
    root = enable_users(cluster)
    own = new_token(root, "agent", AGENT_RULES)
    agent = HostAgent(cluster, "a").configure(acl={"tokens": {"agent": own["SecretID"]}}).behind_proxies().start()
    agent.api._replace(token=root.token).register("web", "web", Check=PASSING)
    await_sync(cluster, root)
    (proxy,), policy = agent.proxies, f"acl/policy/{own['Policies'][0]['ID']}"
    assert LONG_TTL in proxy.sent
    proxy.sent.clear()
    root.put(policy, {"Name": "agent", "Rules": AGENT_RULES.replace("write", "read")})
    await_absence(cluster, agent)
    root.put(policy, {"Name": "agent", "Rules": AGENT_RULES})
    await_sync(cluster, root)
    assert LONG_TTL not in proxy.sent


@pytest.mark.full
def test_a_host_that_was_cut_off_returns_with_what_has_happened_meanwhile(cluster):
    (member,) = start_quorate(cluster)
    agent = HostAgent(cluster, "a", "--ttl=10s").behind_proxies().start()
    agent.api.register("web", "web", Check=PASSING)
    agent.cut_off()
    agent.api.put("agent/check/fail/service:web")
    agent.api.register("db", "db")
    cluster.until("the host is dead", lambda: healthy_hosts(member) == [])
    agent.cut_off(False)
    cluster.until("the host is back", lambda: healthy_hosts(member, "db") == ["a"] and healthy_hosts(member) == [])
    changed_at = {it["CheckID"]: it["ModifyIndex"] for it in member.get("health/node/a")}
    assert changed_at["service:web"] < changed_at["serfHealth"]
