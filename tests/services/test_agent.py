"""`quorate agent` with real members."""

import json
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from clusters import NO_ELECTIONS, http, node_ports
from consul_programs import consul_program, dig
from host_agents import HostAgent, healthy_hosts, statuses
from nodes import WITHIN_S
from probed import Probed
from registries import PASSING, after, leader_of, patiently, start_quorate
from restoring import at, run


def resolve(agent, *options):
    command = [dig(), "-r", "@127.0.0.1", "-p", str(agent.dns_port), "+short", "web.service.consul", *options]
    return sorted(subprocess.run(command, capture_output=True, text=True, check=False).stdout.splitlines())


def test_two_hosts_have_their_own_files_checks_and_sessions(cluster):
    (member,), site = start_quorate(cluster), Probed(cluster)
    a, b = HostAgent(cluster, "a", "--node-meta=rack:1"), HostAgent(cluster, "b", "--advertise=127.0.0.2")
    (a.files / "web.json").write_text(json.dumps({"service": {"name": "web", "port": 80, "check": site.check("/a")}}))
    # Nomad's own checks have this address, which stands for loopback.
    (b.files / "web.hcl").write_text(f'service {{ name = "web", check {{ tcp = "0.0.0.0:{site.server_port}", interval = "1s" }} }}')
    sessions = [agent.start().api.put("session/create")["ID"] for agent in (a, b)]
    cluster.until("both are healthy", lambda: healthy_hosts(a.api) == ["a", "b"])
    cluster.until("DNS has both", lambda: resolve(a) == resolve(a, "+tcp") == ["127.0.0.1", "127.0.0.2"])
    assert [it["Node"] for it in member.get("catalog/nodes?node-meta=rack:1")] == ["a"]
    assert a.api.call("GET", "kv/none").status == 404
    assert a.api.call("PUT", "agent/check/pass/service:web").status == 500
    assert a.api.call("PUT", "kv/page", headers={"Origin": f"http://{a.api.address}"}).status == 403
    site.statuses["/a"] = 500
    cluster.until("one has failed", lambda: healthy_hosts(member) == ["b"])

    a.api.register("db", "db", Check=PASSING)
    (a.files / "web.json").write_text("{")
    assert b"web.json" in a.api.call("PUT", "agent/reload").body and set(a.api.get("agent/services")) == {"db", "web"}
    (a.files / "web.json").unlink()
    a.process.send_signal(signal.SIGHUP)
    cluster.until("the file's service is gone", lambda: list(a.api.get("agent/services")) == ["db"])

    a.api.put("agent/service/maintenance/db?enable=true")
    a.kill()
    member.put("catalog/deregister", {"Node": "a", "ServiceID": "db"})
    a.start()
    cluster.until("the agent is ready", lambda: http(a, "/readyz")[0] == 200)
    assert set(statuses(member, "health/node/a")) == {"service:db", "_service_maintenance:db"}

    b.api.call("PUT", "agent/leave")
    assert b.process.wait(WITHIN_S) == 0 and member.get("catalog/node/b") is None
    cluster.until("only its session has ended", lambda: [it["ID"] for it in member.get("session/list")] == sessions[:1])


def test_an_invalid_definition_stops_the_start(cluster):
    start_quorate(cluster)
    agent = HostAgent(cluster, "a", "--probe-networks=127.0.0.2")
    for text, expected in (
        ("\nservice {", "bad.hcl: line"),
        ('check { name = "c", ttl = "1s", service_id = "none" }', "service_id"),
        (f'check {{ name = "c", tcp = "{agent.endpoints[0]}", interval = "1s" }}', "not in --probe-networks"),
    ):
        (agent.files / "bad.hcl").write_text(text)
        assert expected in agent.refusal()


@pytest.mark.full
def test_the_agent_repairs_the_catalog_and_keeps_its_name(cluster):
    (member,) = start_quorate(cluster)
    agent = HostAgent(cluster, "a", "--leave-on-stop").start()
    agent.api.register("web", "web", Check={"TTL": "10m"})
    agent.api.put("agent/check/pass/service:web")
    member.put("catalog/deregister", {"Node": "a"})
    cluster.until("the host is back", lambda: healthy_hosts(member) == ["a"])
    for name in ("web", "stray"):
        member._replace(host="a").register(name, name, 2)
    cluster.until("the edits are undone", lambda: [it["Port"] for it in member.get("catalog/node/a")["Services"].values()] == [1])

    twin = HostAgent(cluster, "twin", "--node=a", "--leave-on-stop").launch()
    cluster.until("the name is refused", lambda: "another ID" in twin.log.read_text())
    assert twin.stop() == 0 and healthy_hosts(member) == ["a"]
    subprocess.run([consul_program(), "reload", f"-http-addr={agent.api.address}"], check=True)
    assert agent.stop() == 0 and member.get("catalog/node/a") is None


def test_another_program_changes_only_the_tags_of_an_instance_that_allows_it(cluster):
    (member,) = start_quorate(cluster)
    own = {"Tags": ["replica"], "EnableTagOverride": True, "TaggedAddresses": {"wan": {"Address": "127.0.0.9", "Port": 9}}}
    HostAgent(cluster, "a", "--ttl=10s").start().api.register("redis", "redis", **own)
    expected = member.get("catalog/node/a")["Services"]["redis"] | {"Tags": ["primary"], "ModifyIndex": 0}
    for kept in "EnableTagOverride", "TaggedAddresses":
        service = {"Service": "redis", "Address": "127.0.0.1", "Port": 1, "Tags": ["primary"], kept: own[kept]}
        member.put("catalog/register", {"Node": "a", "Address": "127.0.0.1", "SkipNodeUpdate": True, "Service": service})
        cluster.until("the rest is back", lambda: member.get("catalog/node/a")["Services"]["redis"] | {"ModifyIndex": 0} == expected)


def test_checks_get_their_types_if_the_level_rises_during_the_first_sync(cluster):
    (node,) = cluster.launch(node_ports(1), ("--consul",))
    services = [{"name": f"proxy-{number}", "check": {"alias_service": "web"}} for number in range(200)]
    # A short lease makes the heartbeats frequent. Its end would only make the agent send all again.
    HostAgent(cluster, "a", "--ttl=3s").configure(services=services).start()
    cluster.until("all are aliases", lambda: http(node, "/v1/health/node/a")[1].count('"Type":"alias"') == len(services))


@pytest.mark.full
def test_a_reaped_instance_stays_away_and_a_registration_restarts_its_time(cluster):
    (member,) = start_quorate(cluster)
    agent, check = HostAgent(cluster, "a").start(), {"TTL": "1s", "DeregisterCriticalServiceAfter": "1m"}
    for api in member, agent.api:
        api.register("web", "restarting", Check=check)
        # The maintenance would go with the instance.
        api.put("agent/service/maintenance/restarting?enable=true")
        api.register("web", "dead", Check=check)

    def has_reaped():
        for api in member, agent.api:
            api.register("web", "restarting", Check=check)
        return [it["ServiceID"] for it in member.get("catalog/service/web")] == ["restarting"] * 2

    cluster.until("the catalog has lost the dead instances", has_reaped)
    cluster.until("the agent forgets its own", lambda: "dead" not in (agent.data_dir / "registrations.json").read_text())
    for api in member, agent.api:
        assert sorted(api.get("agent/checks")) == ["_service_maintenance:restarting", "service:restarting"]


@pytest.mark.full
def test_queries_outlast_a_hung_member_and_dns_outlasts_all(cluster):
    members = start_quorate(cluster, 3, NO_ELECTIONS)
    leader, agent = leader_of(cluster, members), HostAgent(cluster, "a", "--only-endpoints")
    followers = [it for it in members if it != leader]
    agent.endpoints = [it.address for it in followers]
    agent.start().api.register("web", "web")
    cluster.until("DNS answers", lambda: resolve(agent) == ["127.0.0.1"])
    with ThreadPoolExecutor(1) as pool:
        for hung in followers:
            path = after(f"kv/{hung.port}?raw", patiently(cluster, agent.api, "GET", f"kv/{hung.port}"))
            waiting = pool.submit(agent.api.call, "GET", path)
            hung.process.send_signal(signal.SIGSTOP)
            patiently(cluster, leader, "PUT", f"kv/{hung.port}", b"new")
            assert waiting.result().body == b"new"
            hung.process.send_signal(signal.SIGCONT)
    for node in cluster.nodes:
        node.kill()
    cluster.until("the agent has noticed", lambda: "a heartbeat has failed" in agent.log.read_text())
    assert resolve(agent) == ["127.0.0.1"]
    assert agent.api.call("PUT", "kv/key").body.endswith(b"nothing was changed")


@pytest.mark.full
def test_the_watch_of_a_lock_fails_when_the_host_is_cut_off(cluster):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        agent = HostAgent(cluster, "a", "--ttl=1s")
        agent.endpoints = [f"127.0.0.1:{silent.getsockname()[1]}"]
        agent.launch()
        cluster.until("the agent listens", lambda: http(agent, "/readyz")[0] == 503)
        assert b"sessions may have ended" in agent.api.call("GET", "kv/lock?index=5&consistent").body


def test_a_write_without_an_answer_is_not_repeated(cluster):
    (member,), agent = start_quorate(cluster), HostAgent(cluster, "a")
    agent.endpoints *= 2
    agent.behind_proxies().start()
    used = next(it for it in agent.proxies if it.connections)
    used.is_cut = True
    reply = agent.api.call("PUT", "kv/key?cas=0")
    # A heartbeat may have met the cut first. The write has then gone only to the other proxy.
    if reply.status != 200:
        text = reply.body.decode()
        assert text.endswith("may have happened") and [it for it in agent.endpoints if it in text] == [used.address]
        assert member.call("GET", "kv/key").status == 404


@pytest.mark.full
def test_programs_never_get_the_rights_of_the_agent(cluster):
    start_quorate(cluster, 1, ("--bcrypt-cost", "4"))
    (node,), certs, site = cluster.nodes, cluster.directory / "certs", Probed(cluster)
    for words in ("authority", "node n1 127.0.0.1", "client a", "client root"):
        run(cluster, "cert", *words.split(), f"--dir={certs}")
    grants = ("grant a --node a", "grant a --service * --read-only", "grant web --service web")
    for words in (*(f"user add {it}:secret" for it in ("root", "a", "web")), *grants, "auth enable"):
        run(cluster, *words.split(), *at(node))
    node.stop()
    node.flags["--listen-client-urls"] = node.flags["--advertise-client-urls"] = f"https://127.0.0.1:{node.port}"
    node.arguments += ["--client-cert-auth", f"--trusted-ca-file={certs}/ca.pem"]
    node.arguments += [f"--cert-file={certs}/node-n1.pem", f"--key-file={certs}/node-n1.key"]
    node.start()

    def login(user):
        return f"--cacert={certs}/ca.pem", f"--cert={certs}/client-{user}.pem", f"--key={certs}/client-{user}.key"

    agent = HostAgent(cluster, "a", *login("a")).start()
    web, root = (agent.api._replace(token=f"{user}:secret") for user in ("web", "root"))
    for query in ("", "?token=", "?token=%20"):
        assert agent.api.call("GET", f"catalog/services{query}").status == 403
    for api in (agent.api, web):
        for path in ("reload", "leave", "dns", "maintenance?enable=true", "service/register"):
            assert api.call("PUT", f"agent/{path}", {"Name": "db", "Check": site.check("/denied")}).status == 403, path
    web.register("web", "web", Check=site.check("/"))
    cluster.until("DNS answers", lambda: resolve(agent) == ["127.0.0.1"])
    run(cluster, "user", "delete", "web", *login("root"), *at(node))
    site.statuses["/"] = 500
    cluster.until("a failure is still reported", lambda: healthy_hosts(root) == [])
    site.statuses["/"] = 200
    cluster.until("DNS answers again", lambda: resolve(agent) == ["127.0.0.1"])
    run(cluster, "user", "delete", "a", *login("root"), *at(node))
    cluster.until("the cache is dropped", lambda: resolve(agent) == [])
    assert site.count("/denied") == 0
