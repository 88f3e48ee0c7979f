"""Consul's files at an agent: addresses, ports, checks, DNS, watches, and the verdicts on other keys."""

import json
import signal
import socket
import ssl
import subprocess
import threading
import time
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPSConnection

import pytest
from consul_programs import DNS_PORT_OFFSET, dig
from deployments import consul_command
from host_agents import HostAgent, enable_users, healthy_hosts, new_token, statuses, take_lock
from local_cluster import free_base_port
from nodes import WITHIN_S
from probed import Probed
from registries import PASSING, Agent, await_registry, start_quorate
from restoring import run

LOOPBACK = '{{ GetAllInterfaces | include "network" "127.0.0.1/32" | attr "address" }}'
# A client's file as Consul's guides for production have it.
PRODUCTION = """
datacenter = "dc1"
data_dir = "/opt/consul"
encrypt = "not a secret"
retry_join = ["10.0.0.1"]
server = false
ports { grpc = 8502 }
connect { enabled = true, ca_config { leaf_cert_ttl = "72h" } }
limits { http_max_conns_per_client = 500 }
acl { enabled = true, default_policy = "deny", down_policy = "extend-cache", enable_token_persistence = true }
performance { raft_multiplier = 1 }
telemetry { prometheus_retention_time = "1m" }
ui_config { enabled = false }
"""


def records(port, name, *options, address="127.0.0.1", section="answer"):
    """The time to live and the data of each record."""
    command = [dig(), "-r", f"@{address}", "-p", str(port), "+noall", f"+{section}", name, *options]
    lines = subprocess.run(command, capture_output=True, text=True, check=False).stdout.splitlines()
    return sorted((int(it.split()[1]), it.split()[-1]) for it in lines if not it.startswith(";"))


def start_recursor(cluster):
    """A DNS server for which each name has the address 192.0.2.7. Returns its own address."""
    server = cluster.cleanup.enter_context(socket.socket(type=socket.SOCK_DGRAM))
    server.bind(("127.0.0.1", 0))

    def serve():
        with suppress(OSError):
            while True:
                query, client = server.recvfrom(4096)
                question = query[12 : query.index(0, 12) + 5]
                record = bytes.fromhex("c00c 0001 0001 00000009 0004 c0000207")
                server.sendto(query[:2] + bytes.fromhex("8180 0001 0001 0000 0000") + question + record, client)

    threading.Thread(target=serve, daemon=True).start()
    return f"127.0.0.1:{server.getsockname()[1]}"


def test_the_files_give_the_addresses_and_the_ports(cluster):
    (member,), agent, certs = start_quorate(cluster), HostAgent(cluster, "a"), cluster.directory / "certs"
    for words in ("authority", "node n1 127.0.0.1", "client a"):
        run(cluster, "cert", *words.split(), f"--dir={certs}")
    (agent.files / "consul.hcl").write_text(PRODUCTION)
    agent.port_flags = []
    agent.configure(
        bind_addr="127.0.0.21",
        advertise_addr_wan=LOOPBACK,
        client_addr=f"127.0.0.2 {LOOPBACK}",
        ports={"http": agent.port, "https": agent.port + 1, "dns": agent.dns_port},
        tls={"https": {"cert_file": f"{certs}/node-n1.pem", "key_file": f"{certs}/node-n1.key", "ca_file": f"{certs}/ca.pem", "verify_incoming": True}},
        http_config={"block_endpoints": ["/v1/acl"], "allow_write_http_from": ["127.0.0.2/32"], "response_headers": {"X-Rack": "1"}},
        service={"name": "web"},
        pid_file=str(cluster.directory / "pid"),
    ).start()
    node = member.get("catalog/node/a")["Node"]
    assert (node["Address"], node["TaggedAddresses"]["wan"]) == ("127.0.0.21", "127.0.0.1")
    cluster.until("DNS answers at the other address", lambda: records(agent.dns_port, "web.service.consul", address="127.0.0.2") == [(0, "127.0.0.21")])
    assert (cluster.directory / "pid").read_text() == str(agent.process.pid)

    def status(connection, method="GET"):
        with suppress(OSError), closing(connection):
            connection.request(method, "/v1/kv/key")
            return connection.getresponse().status

    blocked = agent.api.call("GET", "%61cl/policies")
    assert (blocked.status, blocked.headers["x-rack"]) == (403, "1") and b"block_endpoints" in blocked.body
    assert [status(HTTPConnection("127.0.0.2", agent.port, source_address=(it, 0)), "PUT") for it in ("127.0.0.1", "127.0.0.2")] == [403, 200]
    context = ssl.create_default_context(cafile=certs / "ca.pem")
    assert status(HTTPSConnection("127.0.0.1", agent.port + 1, context=context)) is None
    context.load_cert_chain(certs / "client-a.pem", certs / "client-a.key")
    assert status(HTTPSConnection("127.0.0.1", agent.port + 1, context=context)) == 200

    agent.kill()
    agent.configure(bind_addr="127.0.0.21", advertise_addr=LOOPBACK, ports={"http": agent.port, "dns": -1}).start()
    cluster.until("the template gives the address", lambda: member.get("catalog/node/a")["Node"]["Address"] == "127.0.0.1")


def test_a_key_that_would_have_no_effect_stops_a_new_agent(cluster):
    start_quorate(cluster)
    agent = HostAgent(cluster, "a")
    for keys, expected in (
        ({"leave_on_terminat": True}, "agent.json, line 1: leave_on_terminat: Consul has no such key"),
        ({"dns_config": {"only_pasing": True}}, "dns_config.only_pasing"),
        ({"telemetry": {"disable_hostnam": True}}, "telemetry.disable_hostnam: Consul has no such key"),
        ({"limits": {"request_limits": {"read_rat": 1}}}, "limits.request_limits.read_rat"),
        ({"server": True}, "an agent is no server"),
        ({"leave_on_terminate": "yes"}, "leave_on_terminate: write true or false"),
        ({"bind_addr": '{{ GetInterfaceIP "none" }}'}, "bind_addr: the template finds no address"),
        ({"domain": "http://example"}, "domain: write a name"),
        ({"verify_outgoing": True}, "write https://"),
        ({"check": {"name": "c", "args": ["true"], "interval": "1s"}}, "enable_local_script_checks"),
        ({"watches": [{"type": "event", "args": ["true"]}]}, "watches: type"),
        ({"node_meta": {"rack": 1}}, "agent.json, line 1: node_meta: write each value"),
        ({"checks": [{"name": f"c{it}", "ttl": "1m"} for it in range(1025)]}, "the host has 1025 checks, and the catalog takes 1024"),
    ):
        assert expected in agent.configure(**keys).refusal() and not agent.data_dir.exists()
    (agent.files / "consul.hcl").write_text(PRODUCTION)
    agent.configure(server=True)
    said = run(cluster, "config", "check", agent.files, code=1).stdout
    assert "refused   " in said and "consul.hcl, line 4: encrypt" in said and "not a secret" not in said
    (agent.files / "consul.hcl").unlink()
    agent.configure(datacenter="east").launch()
    cluster.until("another datacenter is refused", lambda: "No path to datacenter" in agent.log.read_text())


def test_scripts_run_only_from_files_and_aliases_follow(cluster):
    (member,), code, marker = start_quorate(cluster), cluster.directory / "code", cluster.directory / "ran"
    code.write_text("0")
    script = {"args": ["/bin/sh", "-c", f"echo out; echo error >&2; exit $(cat {code})"], "interval": "1s"}
    services = [
        {"name": "web", "check": script},
        {"name": "proxy", "check": {"alias_service": "web"}},
        {"name": "slow", "check": {"args": ["sleep", "600"], "interval": "1h", "timeout": "100ms", "status": "passing"}},
    ]
    a, b = HostAgent(cluster, "a").configure(enable_script_checks=True, services=services).start(), HostAgent(cluster, "b").start()
    b.api.put("agent/check/register", {"Name": "far", "AliasNode": "a", "AliasService": "web"})
    for text, status in (("0", "passing"), ("1", "warning"), ("2", "critical")):
        code.write_text(text)
        expected = {"service:web": status, "service:proxy": status, "service:slow": "critical", "far": status}
        cluster.until(f"all are {status}", lambda expected=expected: statuses(member, "health/state/any") == expected)
    own = a.api.get("agent/checks")
    assert [own[it]["Type"] for it in ("service:web", "service:proxy")] == ["script", "alias"]
    types = {"service:web": "script", "service:proxy": "alias", "service:slow": "script", "far": "alias", "serfHealth": ""}
    cluster.until("the catalog has the types", lambda: {it["CheckID"]: it["Type"] for it in member.get("health/state/any")} == types)
    assert a.api.call("PUT", "agent/check/register", {"Name": "c", "TTL": "1m", "Type": "script"}).status == 400
    assert own["service:web"]["Output"] == "out\nerror\n" and a.api.call("PUT", "agent/check/pass/service:web").status == 500
    hostile = {"Name": "c", "Args": ["touch", str(marker)], "Interval": "1s"}
    for path, body in (("check", hostile), ("service", {"Name": "s", "Checks": [hostile]})):
        assert a.api.call("PUT", f"agent/{path}/register", body).status == 400
    assert not marker.exists()


def test_the_files_change_the_answers_of_dns(cluster):
    (member,) = start_quorate(cluster)
    settings = {"only_passing": True, "service_ttl": {"*": "5s", "w*": "7s"}, "node_ttl": "3s"}
    plain, tuned = HostAgent(cluster, "a").start(), HostAgent(cluster, "b")
    tuned.configure(dns_config=settings, recursors=[f"127.0.0.1:{free_base_port(1)}", start_recursor(cluster)]).start()
    for number, status in ((1, "passing"), (2, "warning")):
        member.register("web", f"w{number}", Address=f"10.0.0.{number}", Check={"TTL": "10m", "Status": status})
    member.register("db", "db", Address="db.example")
    assert records(plain.dns_port, "web.service.consul") == [(0, "10.0.0.1"), (0, "10.0.0.2")]
    assert records(tuned.dns_port, "web.service.dc1.consul") == [(7, "10.0.0.1")]
    assert records(tuned.dns_port, "a.node.consul") == [(3, "127.0.0.1")]
    assert records(tuned.dns_port, "db.service.consul") == [(5, "db.example."), (9, "192.0.2.7")]
    assert records(tuned.dns_port, "db.service.consul", "SRV", section="additional") == [(9, "192.0.2.7")]
    assert [records(it.dns_port, "www.example") for it in (plain, tuned)] == [[], [(9, "192.0.2.7")]]
    assert records(tuned.dns_port, "none.service.consul") == []


def test_dns_serves_the_domains_of_the_files(cluster):
    (member,) = start_quorate(cluster)
    keys = {"recursors": [start_recursor(cluster)], "dns_config": {"service_ttl": {"*": "5s"}}}
    agent = HostAgent(cluster, "a").configure(domain="Corp.Example.", alt_domain="old.corp.example", **keys).start()
    member.register("web", "web", Address="10.0.0.1", Port=80)
    member.register("www", "www", Address="web.service.corp.example")

    def found(*words, **options):
        return [(ttl, data.lower()) for ttl, data in records(agent.dns_port, *words, **options)]

    for domain in "corp.example", "OLD.corp.example":
        assert found(f"web.service.dc1.{domain}") == found(f"web.service.{domain}", "SRV", section="additional") == [(5, "10.0.0.1")]
        assert found(f"web.service.{domain}", "SRV") == [(5, f"0a000001.addr.dc1.{domain.lower()}.")]
        assert found(f"0a000001.addr.dc1.{domain}") == [(0, "10.0.0.1")]
        assert found(f"www.service.{domain}") == [(5, "10.0.0.1"), (5, "web.service.corp.example.")]
        assert found(f"none.service.{domain}") == []
    assert found("-x", "10.0.0.1") == [(0, "web.service.dc1.corp.example.")]
    assert found("web.service.consul") == found("www.example") == [(9, "192.0.2.7")]
    agent.configure(domain="c", alt_domain="consul").api.put("agent/reload")
    assert found("web.service.consul") == found("web.service.c") == [(0, "10.0.0.1")]
    assert found("web.service.corp.example") == []


def test_dns_shows_only_what_its_token_may_read(cluster):
    start_quorate(cluster, 1, ("--bcrypt-cost", "4"))
    root, (node,), port = enable_users(cluster), cluster.nodes, free_base_port(1) + DNS_PORT_OFFSET
    for host, service in (("x", "web"), ("x", "db"), ("y", "web")):
        root.put("catalog/register", {"Node": host, "Address": f"10.0.0.{ord(host)}", "Service": {"Service": service}})
    token = new_token(root, "dns", 'service "web" { policy = "read" } node "x" { policy = "read" }')
    node.stop()
    node.arguments += [f"--listen-dns=127.0.0.1:{port}", f"--dns-token={token['AccessorID']}"]
    node.start()
    await_registry(cluster, [root])
    agent = HostAgent(cluster, "a", "--user=root:secret").configure(acl={"tokens": {"dns": token["SecretID"]}}).start()
    for at in (port, agent.dns_port):
        assert records(at, "web.service.consul") == records(at, "x.node.consul") == [(0, "10.0.0.120")]
        assert records(at, "db.service.consul") == records(at, "y.node.consul") == records(at, "-x", "10.0.0.121") == []
    root.call("DELETE", f"acl/token/{token['AccessorID']}").json()
    cluster.until("a deleted token shows nothing", lambda: records(port, "web.service.consul") == records(agent.dns_port, "web.service.consul") == [])


def test_dns_is_anonymous_if_the_files_have_only_the_agents_token(cluster):
    start_quorate(cluster, 1, ("--bcrypt-cost", "4"))
    root = enable_users(cluster)
    for service in ("web", "db"):
        root.put("catalog/register", {"Node": "x", "Address": "10.0.0.1", "Service": {"Service": service}})
    root.put("acl/policy", {"Name": "dns", "Rules": 'service "web" { policy = "read" } node_prefix "" { policy = "read" }'})
    root.put("acl/token/00000000-0000-0000-0000-000000000002", {"Policies": [{"Name": "dns"}]})
    own = root.put("acl/token", {"NodeIdentities": [{"NodeName": "a", "Datacenter": "dc1"}]})["SecretID"]
    agent = HostAgent(cluster, "a").configure(acl={"tokens": {"agent": own}}).start()
    cluster.until("DNS answers", lambda: records(agent.dns_port, "web.service.consul") == [(0, "10.0.0.1")])
    assert records(agent.dns_port, "db.service.consul") == []


def test_watches_call_their_handlers_after_each_change(cluster):
    (member,), site, seen = start_quorate(cluster), Probed(cluster), cluster.directory / "seen"
    watches = [
        {"type": "key", "key": "app/colour", "args": ["/bin/sh", "-c", f'echo "$CONSUL_INDEX $(cat)" >> {seen}']},
        {"type": "service", "service": "web", "passingonly": True, "handler_type": "http", "http_handler_config": {"path": f"http://{site.address}/"}},
    ]
    agent = HostAgent(cluster, "a").configure(watches=watches).start()
    cluster.until("both have run", lambda: seen.exists() and seen.read_text().endswith(" null\n") and bool(site.requests))
    agent.api.put("agent/reload")
    member.put("kv/app/colour", b"blue")
    agent.api.register("web", "web", Check=PASSING)
    cluster.until("the script has the change", lambda: seen.read_text().count("\n") == 2)
    index, entry = seen.read_text().splitlines()[1].split(" ", 1)
    assert json.loads(entry) == member.get("kv/app/colour")[0] and int(index) == json.loads(entry)["ModifyIndex"]
    cluster.until("the server has the change", lambda: [it["Service"]["ID"] for it in json.loads(site.requests[-1].body)] == ["web"])


def test_a_watch_ignores_a_leading_slash_and_nothing_cuts_its_handler_short(cluster):
    (member,), agent, here = start_quorate(cluster), HostAgent(cluster, "a"), cluster.directory
    member.put("kv/app/colour", b"blue")

    def behind(gate, then):
        return f"cd {here}; for i in $(seq 3000); do [ -e {gate} ] && break; sleep 0.1; done; {then}"

    def handler(name):
        return f"cat > {here}/{name}.in; " + behind("stopped", f"touch {name}.end")

    def has_entry(name):
        return (here / f"{name}.in").exists() and "app/colour" in (here / f"{name}.in").read_text()

    daemon = {"type": "key", "key": "other", "handler": f"({behind('reloaded', 'echo log; touch alive')}) & echo >> {here}/runs"}
    agent.configure(watches=[daemon, {"type": "key", "key": "/app/colour", "handler": handler("key")}]).start()
    cluster.until("both have run", lambda: has_entry("key") and (here / "runs").exists())
    member.put("kv/other")
    cluster.until("the first daemon's handler has ended", lambda: (here / "runs").read_text() == "\n\n")
    agent.configure(watches=[{"type": "keyprefix", "prefix": "/", "handler": handler("all")}]).api.put("agent/reload")
    (here / "reloaded").touch()
    cluster.until("a daemon outlives its output", lambda: has_entry("all") and (here / "alive").exists())
    assert agent.stop() == 0
    (here / "stopped").touch()
    cluster.until("both handlers have ended", lambda: len(list(here.glob("*.end"))) == 2)


def test_scripts_start_one_after_the_other_and_leave_no_children(cluster):
    start_quorate(cluster)
    agent, here = HostAgent(cluster, "a"), cluster.directory
    services = [{"name": f"s{it}", "check": {"args": ["touch", f"{here}/{it}.ran"], "interval": "1h"}} for it in range(41)]
    leaves_child = {"name": "c", "args": ["/bin/sh", "-c", "sleep 60 & true"], "interval": "1s", "timeout": "500ms"}
    agent.configure(enable_local_script_checks=True, services=services, check=leaves_child, pid_file=f"{here}/pid").start()
    cluster.until("the child is killed", lambda: "was killed" in agent.api.get("agent/checks")["c"]["Output"])
    cluster.until("all have run", lambda: len(list(here.glob("*.ran"))) == len(services))
    assert max(it.stat().st_mtime for it in here.glob("*.ran")) - (here / "pid").stat().st_mtime > 0.9
    assert agent.stop() == 0


def test_scripts_wait_for_a_lack_of_files(cluster):
    (member,), gate = start_quorate(cluster), cluster.directory / "gate"
    check = {"args": ["/bin/sh", "-c", f"for i in $(seq 300); do [ -e {gate} ] && break; sleep 1; done"], "interval": "1h", "timeout": "1m"}
    agent = HostAgent(cluster, "a", prefix=["prlimit", "--nofile=64"])
    agent.configure(enable_local_script_checks=True, services=[{"name": "web", "id": f"w{it}", "check": check} for it in range(60)]).launch()
    cluster.until("the files are used up", lambda: "a script has to wait" in agent.log.read_text())
    gate.touch()
    cluster.until("all pass", lambda: healthy_hosts(member) == ["a"] * 60)


def test_a_check_with_only_a_port_probes_this_machine_and_a_host_with_many_checks_can_be_drained(cluster):
    (member,), port = start_quorate(cluster), Probed(cluster).address.rpartition(":")[2]
    probes = [{"tcp": f":{port}", "interval": "1s"}, {"http": f"http://:{port}/", "interval": "1s"}]
    checks = [{"name": f"c{it}", "ttl": "1h", "status": "passing"} for it in range(300)]
    agent = HostAgent(cluster, "a").configure(service={"name": "web", "checks": probes}, checks=checks).start()
    cluster.until("the probes pass", lambda: healthy_hosts(member) == ["a"])
    assert len(statuses(member, "health/node/a")) == 302
    for path, hosts in (("check/fail/c99", []), ("check/pass/c99", ["a"]), ("maintenance?enable=true", [])):
        agent.api.put(f"agent/{path}")
        assert healthy_hosts(member) == hosts


def test_checks_that_fail_together_are_reported_together(cluster):
    (member,), aliases = start_quorate(cluster), [{"name": f"c{it}", "alias_service": "web"} for it in range(20)]
    agent = HostAgent(cluster, "a").configure(checks=aliases).behind_proxies().start()
    agent.api.register("web", "web", Check=PASSING)
    cluster.until("all pass", lambda: list(statuses(member, "health/node/a").values()) == ["passing"] * 21)
    (proxy,) = agent.proxies
    proxy.sent.clear()
    proxy.drops_replies_after = b'"critical"'
    agent.api.put("agent/check/fail/service:web")
    cluster.until("no report waits for a reply", lambda: proxy.sent.count(b'"critical"') >= len(aliases))
    proxy.drops_replies_after = None
    cluster.until("all fail", lambda: set(statuses(member, "health/node/a").values()) == {"critical"})


def test_a_link_without_a_target_fails_the_reload(cluster):
    start_quorate(cluster)
    agent, target = HostAgent(cluster, "a"), cluster.directory / "web.json"
    target.write_text(json.dumps({"service": {"name": "web"}}))
    (agent.files / "link.json").symlink_to(target)
    agent.start()
    target.unlink()
    reply = agent.api.call("PUT", "agent/reload")
    assert reply.status == 500 and b"link.json" in reply.body and list(agent.api.get("agent/services")) == ["web"]


@pytest.mark.parametrize(
    ("keys", "stop", "stays"),
    [({"leave_on_terminate": True}, signal.SIGTERM, False), ({"skip_leave_on_interrupt": False}, signal.SIGINT, False), ({}, signal.SIGTERM, True)],
)
def test_a_host_leaves_at_a_signal_only_if_its_file_says_so(cluster, keys, stop, stays):
    (member,), agent = start_quorate(cluster), HostAgent(cluster, "a")
    agent.configure(service={"name": "web"}, **keys).start()
    cluster.until("the instance is healthy", lambda: healthy_hosts(member) == ["a"])
    agent.process.send_signal(stop)
    assert agent.process.wait(WITHIN_S) == 0 and healthy_hosts(member) == ["a"] * stays


def test_the_commands_of_an_operator_work_at_an_agent(cluster):
    (member,) = start_quorate(cluster)
    a, twin, dead = (HostAgent(cluster, name, f"--ttl={ttl}").configure(service={"name": "web"}).start() for name, ttl in (("z", "1h"), ("n1", "1h"), ("dead", "10s")))
    cluster.until("all are healthy", lambda: healthy_hosts(member) == ["dead", "n1", "z"])
    assert [it["Name"] for it in a.api.get("agent/members")] == ["n1", "dead", "z"]
    for path, first in (("health/service/web", lambda it: it["Node"]["Node"]), ("catalog/nodes", lambda it: it["Node"]), ("health/state/any", lambda it: it["Node"])):
        assert [first(it.get(f"{path}?near={near}")[0]) for it, near in ((a.api, "_agent"), (twin.api, "_agent"), (member, "Z"))] == ["z", "n1", "z"]
    said = consul_command(a.api, "info")
    assert all(it in said for it in ("services = 1", "known_servers = 1", "server = false", f"leader_addr = 127.0.0.1:{member.port + 1}"))
    assert "state = Leader" in consul_command(Agent(member.port), "info")

    take_lock(twin.api, "lock")
    dead.kill()
    began = time.monotonic()
    # The call waits for the lease and a little longer, which a slow leader may miss.
    if a.api.call("PUT", "agent/force-leave/dead").status != 200:
        assert time.monotonic() - began > 10
        cluster.until("the lease has ended", lambda: "dead" not in healthy_hosts(member))
        consul_command(a.api, "force-leave", "dead")
    assert [a.api.call("PUT", f"agent/force-leave/{it}").status for it in ("dead", "n1")] == [404, 409]
    assert member.get("catalog/node/dead") is None and "Session" in member.get("kv/lock")[0]
