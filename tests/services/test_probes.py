"""HTTP, TCP and gRPC checks. Every probe goes to a server of the test, on 127.0.0.1."""

from __future__ import annotations

import json
import random
import re
import signal
import ssl
import subprocess
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor

import pytest
from clusters import http
from probed import SECRET, Probed
from registries import LOOPBACK_PROBES, Agent, await_registry, start_quorate

WITHOUT_THE_SERVICE = "127.0.0.2/32"


def checks(agent):
    """The checks by their instance; none if the node cannot say."""
    reply = agent.call("GET", "health/checks/web")
    return {check["ServiceID"]: check for check in reply.json()} if reply.status == 200 else {}


def await_statuses(cluster, agent, **expected):
    """Waits until probes have given these instances these statuses."""

    def is_so():
        found = {name: check["Status"] for name, check in checks(agent).items() if check["Output"]}
        return expected.items() <= found.items()

    cluster.until(f"the statuses are {expected}", is_so)


def await_probes(cluster, service, path, count):
    before = service.count(path)
    cluster.until(f"{path} is probed {count} times", lambda: service.count(path) >= before + count)


def refusal(agent, check):
    reply = agent.call("PUT", "agent/service/register", {"Name": "web", "Check": {"Interval": "1s", **check}})
    assert reply.status == 400, (check, reply)
    return reply.body.decode()


def keys(node):
    return node.command("get", "", "--prefix", "--keys-only")


def probing(nodes):
    return [node for node in nodes if node.metric("quorate_probed_checks") > 0]


def test_a_response_gives_the_status_and_only_changes_are_written(cluster):
    (agent,), service, stopped = start_quorate(cluster, 1, LOOPBACK_PROBES), Probed(cluster), Probed(cluster)
    service.statuses = {"/busy": 429, "/moved": 302, "/broken": 500, "/silent": 0}
    for name in ("fine", "busy", "moved", "broken"):
        status = "warning" if name != "busy" else "passing"
        agent.register("web", name, Check=service.check(f"/{name}", Status=status, DisableRedirects=True))
    agent.register("web", "silent", Check=service.check("/silent", Timeout="100ms", Status="passing"))
    request = {"Method": "POST", "Header": {"Host": ["web.example"], "X-Key": ["k"]}, "Body": "ping"}
    agent.register("web", "posted", Check=service.check("/posted?a=b", **request))
    agent.register("web", "tcp", Check={"TCP": f"localhost:{stopped.server_port}", "Interval": "1s"})
    await_statuses(cluster, agent, fine="passing", busy="warning", posted="passing", tcp="passing")
    stopped.stop()
    await_statuses(cluster, agent, moved="critical", broken="critical", silent="critical", tcp="critical")

    posted = next(request for request in service.requests if request.path == "/posted?a=b")
    assert (posted.method, posted.headers["Host"], posted.headers["X-Key"], posted.body) == ("POST", "web.example", "k", b"ping")
    assert service.count("/elsewhere") == 0 and SECRET not in str(checks(agent))
    assert "302" in checks(agent)["moved"]["Output"]

    before = checks(agent)
    service.statuses["/fine"], service.statuses["/broken"] = 204, 503
    await_probes(cluster, service, "/broken", 2)
    assert checks(agent) == before

    service.statuses["/broken"] = 200
    await_statuses(cluster, agent, broken="passing")
    for name in before:
        agent.put(f"agent/service/deregister/{name}")
    cluster.until("the prober's keys are gone", lambda: not re.search("probers|suspicions", keys(cluster.nodes[0])))


def test_redirects_passwords_grpc_and_warnings(cluster):
    (agent,), service = start_quorate(cluster, 1, ("--probe-networks", "127.0.0.1")), Probed(cluster)
    outside = Probed(cluster)
    # No network allows 0.0.0.0. A connection to it would reach the test's own server on 127.0.0.1.
    service.locations = {"/moved": "moved/", "/loop": "/loop", "/out": f"http://0.0.0.0:{outside.server_port}/"}
    service.locations["/away"] = f"http://localhost:{service.server_port}/other-host"
    service.statuses = dict.fromkeys(service.locations, 301) | {"/flaky": 500}
    for path in service.locations:
        agent.register("web", path[1:], Check={"HTTP": f"http://ann:p%40ss@{service.address}{path}", "Interval": "1s"})
    thresholds = {"FailuresBeforeWarning": 1, "FailuresBeforeCritical": 10_000}
    agent.register("web", "flaky", Check=service.check("/flaky", Status="passing", **thresholds))
    # The node itself has gRPC's health service.
    for name, target in {"grpc": f"{agent.address}/", "unknown": f"{agent.address}/none", "plain": service.address}.items():
        agent.register("web", name, Check={"GRPC": target, "Interval": "1s"})
    await_statuses(cluster, agent, moved="passing", away="passing", grpc="passing", flaky="warning")
    await_statuses(cluster, agent, **dict.fromkeys(("loop", "out", "unknown", "plain"), "critical"))

    logins = {request.path: request.headers.get("Authorization") for request in service.requests}
    assert (logins["/moved/"], logins["/other-host"]) == ("Basic YW5uOnBAc3M=", None)
    assert "--probe-networks" in checks(agent)["out"]["Output"] and outside.connections == 0
    assert "ann:" not in str(checks(agent))


def test_a_url_is_escaped_and_an_empty_body_has_a_length(cluster):
    (agent,), service = start_quorate(cluster, 1, LOOPBACK_PROBES), Probed(cluster)
    service.statuses, service.locations = {"/moved": 302}, {"/moved": "/log in"}
    agent.register("web", "posted", Check=service.check("/posted", Method="POST"))
    agent.register("web", "moved", Check=service.check("/moved"))
    agent.register("web", "query", Check=service.check('/%2F/é?query=select "a"'))
    await_statuses(cluster, agent, posted="passing", moved="passing", query="passing")
    lengths = {request.path: request.headers.get("Content-Length") for request in service.requests}
    assert lengths == {"/posted": "0", "/moved": None, "/log%20in": None, "/%2F/%C3%A9?query=select%20%22a%22": None}


def test_unusual_headers_of_a_response_fail_no_check(cluster):
    (agent,), service = start_quorate(cluster, 1, LOOPBACK_PROBES), Probed(cluster)
    cases = {"folded": [("X", "a\r\n b")], "padded": [("X ", "a")], "spaced": [("X Y", "a")], "many": 150 * [("X", "a")]}
    for name, headers in cases.items():
        service.headers[f"/{name}"] = headers
        agent.register("web", name, Check=service.check(f"/{name}"))
    await_statuses(cluster, agent, **dict.fromkeys(cases, "passing"))


def test_probes_are_off_by_default(cluster):
    (agent,), service = start_quorate(cluster), Probed(cluster)
    assert "--probe-networks" in refusal(agent, service.check("/"))
    reply = agent.call("PUT", "agent/check/register", {"Name": "alone", "TCP": service.address, "Interval": "1s"})
    assert (reply.status, b"--probe-networks" in reply.body) == (400, True)
    assert agent.get("agent/checks") == {} and service.connections == 0


def test_no_probe_leaves_the_allowed_networks(cluster):
    (agent,), service = start_quorate(cluster, 1, ("--probe-networks", WITHOUT_THE_SERVICE)), Probed(cluster)
    port = service.server_port
    for host in ("127.0.0.1", "[::ffff:127.0.0.1]"):
        assert "--probe-networks" in refusal(agent, {"HTTP": f"http://{host}:{port}/"})
        assert "--probe-networks" in refusal(agent, {"TCP": f"{host}:{port}"})
    # The system's resolver reads each of these as 127.0.0.1.
    hosts = {"name": "localhost", "short": "127.1", "number": "2130706433"}
    for name, host in hosts.items():
        agent.register("web", name, Check={"HTTP": f"http://{host}:{port}/", "Interval": "1s", "Status": "passing"})
    await_statuses(cluster, agent, **dict.fromkeys(hosts, "critical"))
    assert all("is not in --probe-networks" in check["Output"] for check in checks(agent).values())
    assert service.connections == 0

    for field, check in [
        ("HTTP", {"HTTP": f"ftp://localhost:{port}/"}),
        ("HTTP", {"HTTP": "http://localhost:99999/"}),
        ("GRPC", {"GRPC": "localhost/service"}),
        ("TCP", {"TCP": "localhost"}),
        ("Method", {"HTTP": f"http://localhost:{port}/", "Method": "GET / HTTP/1.1"}),
        ("Header", {"HTTP": f"http://localhost:{port}/", "Header": {"A": ["b\r\nC: d"]}}),
        ("Header", {"HTTP": f"http://localhost:{port}/", "Header": {"Content-Length": ["1"]}}),
    ]:
        assert field in refusal(agent, check)


@pytest.mark.full
def test_https_needs_a_trusted_certificate_unless_the_check_says_otherwise(cluster):
    services = {}
    for name in ("trusted", "unknown"):
        cert, key = (cluster.directory / f"{name}.{kind}" for kind in ("crt", "key"))
        extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
        command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}", *extensions]
        subprocess.run([*command, "-out", cert, "-keyout", key], check=True, capture_output=True)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(cert, key)
        services[name] = Probed(cluster, context).server_port
    # Without extensions, `openssl x509 -req` has long made certificates of version 1.
    request, plain = cluster.directory / "plain.csr", cluster.directory / "plain.crt"
    for words in (
        ["req", "-new", "-key", key, "-subj", "/CN=plain", "-out", request],
        ["x509", "-req", "-in", request, "-signkey", key, "-out", plain],
    ):
        subprocess.run(["openssl", *words], check=True, capture_output=True)
    plain_services = {}
    for name, version in ("plain_12", ssl.TLSVersion.TLSv1_2), ("plain_13", ssl.TLSVersion.TLSv1_3):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.maximum_version = version
        context.load_cert_chain(plain, key)
        plain_services[name] = Probed(cluster, context).address
    variables = {"SSL_CERT_FILE": str(cluster.directory / "trusted.crt")}
    (node,) = cluster.start(1, ("--consul", *LOOPBACK_PROBES), lambda _: variables)
    agent = Agent(node.port)
    await_registry(cluster, [agent])
    for name, address, skips in [
        ("trusted", f"127.0.0.1:{services['trusted']}", False),
        ("misnamed", f"localhost:{services['trusted']}", False),
        ("unknown", f"127.0.0.1:{services['unknown']}", False),
        ("skipped", f"127.0.0.1:{services['unknown']}", True),
        *((name, address, True) for name, address in plain_services.items()),
    ]:
        check = {"HTTP": f"https://{address}", "Interval": "1s", "TLSSkipVerify": skips, "Status": "warning"}
        agent.register("web", name, Check=check)
    named = {"Interval": "1s", "TLSServerName": "127.0.0.1"}
    agent.register("web", "named", Check={"HTTP": f"https://localhost:{services['trusted']}", **named})
    for name, port in services.items():
        agent.register("web", f"tcp_{name}", Check={"TCP": f"localhost:{port}", "TCPUseTLS": True, **named})
    await_statuses(cluster, agent, named="passing", tcp_trusted="passing", tcp_unknown="critical")
    await_statuses(cluster, agent, trusted="passing", misnamed="critical", unknown="critical", skipped="passing")
    cluster.until("both are probed", lambda: all(checks(agent)[name]["Status"] != "warning" for name in plain_services))
    assert [checks(agent)[name]["Status"] for name in plain_services] == ["passing"] * 2


@pytest.mark.parametrize("arguments", [(), pytest.param(("--shards", "2"), marks=pytest.mark.full)])
def test_a_failure_is_marked_and_no_healthy_instance_leaves_when_the_leader_is_killed(cluster, arguments):
    agents, service = start_quorate(cluster, 3, (*LOOPBACK_PROBES, *arguments)), Probed(cluster)
    for name in ("stays", "fails"):
        agents[0].register("web", name, Check=service.check(f"/{name}"))
    await_statuses(cluster, agents[0], stays="passing", fails="passing")
    before = checks(agents[0])["stays"]
    leader = max(cluster.nodes, key=lambda node: node.metric("etcd_server_is_leader"))
    leader.kill()
    service.statuses["/fails"] = 500
    agent = next(agent for agent in agents if agent.port != leader.port)
    await_statuses(cluster, agent, fails="critical")
    assert checks(agent)["stays"] == before


@pytest.mark.parametrize("arguments", [(), pytest.param(("--shards", "2"), marks=pytest.mark.full)])
def test_results_are_stored_in_a_full_store_also_by_a_new_prober(cluster, arguments):
    agents = start_quorate(cluster, 3, (*LOOPBACK_PROBES, "--quota-backend-bytes", "1000000", *arguments))
    agent, service = agents[0], Probed(cluster)
    agent.register("web", "flaps", Check=service.check("/flaps"))
    await_statuses(cluster, agent, flaps="passing")
    # With shards, this key is in the registry's shard.
    filler = json.dumps({"key": b64encode(b"/quorate/a").decode(), "value": b64encode(random.randbytes(1_100_000)).decode()})
    cluster.until("the store is full", lambda: "space exceeded" in http(cluster.nodes[0], "/v3/kv/put", filler.encode())[1])
    cluster.until("the alarm is raised", lambda: "NOSPACE" in (cluster.nodes[0].command("alarm", "list") or ""))
    service.statuses["/flaps"] = 500
    await_statuses(cluster, agent, flaps="critical")

    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        node.start()
    service.statuses["/flaps"] = 200
    await_registry(cluster, agents)
    await_statuses(cluster, agent, flaps="passing")
    cluster.until("clients are still refused", lambda: agent.call("PUT", "kv/b", b"x").status == 507)


@pytest.mark.full
def test_another_node_takes_over_from_a_paused_prober(cluster):
    agents, service = start_quorate(cluster, 3, LOOPBACK_PROBES), Probed(cluster)
    for name in ("stays", "fails"):
        agents[0].register("web", name, Check=service.check(f"/{name}"))
    await_statuses(cluster, agents[0], stays="passing", fails="passing")
    before = checks(agents[0])["stays"]
    paused = max(cluster.nodes, key=lambda node: node.metric("quorate_probed_checks"))
    paused.pause()
    service.statuses["/fails"] = 500
    agent = next(agent for agent in agents if agent.port != paused.port)
    await_statuses(cluster, agent, fails="critical")
    paused.process.send_signal(signal.SIGCONT)
    await_probes(cluster, service, "/stays", 3)
    await_statuses(cluster, agent, fails="critical", stays="passing")
    assert checks(agent)["stays"] == before


@pytest.mark.full
def test_a_prober_that_cannot_reach_an_instance_does_not_remove_it(cluster):
    networks = [WITHOUT_THE_SERVICE, "127.0.0.1", "127.0.0.1"]
    cut_off, *others = cluster.start(3, ("--consul",), lambda index: {"QUORATE_PROBE_NETWORKS": networks[index]})
    agent, service = Agent(others[0].port), Probed(cluster)
    await_registry(cluster, [agent])
    agent.register("web", "stays", Check=service.check("/"))
    await_statuses(cluster, agent, stays="passing")
    before = checks(agent)

    def probes_first():
        # A node that starts again is the newest prober.
        if cut_off.metric('quorate_probes_total{result="critical"}') > 0:
            return True
        for node in probing(others):
            node.stop()
            node.start()
            cluster.await_ready(node)
        return False

    cluster.until("the node without access probes", probes_first)
    await_probes(cluster, service, "/", 5)
    assert checks(agent) == before
    service.statuses["/"] = 500
    await_statuses(cluster, agent, stays="critical")


@pytest.mark.full
def test_ten_thousand_silent_instances_do_not_hide_the_failure_of_another(cluster):
    (agent,), service = start_quorate(cluster, 1, LOOPBACK_PROBES), Probed(cluster)
    # Its socket listens, and accepts no connection.
    silent = Probed(cluster)
    silent.shutdown()
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(lambda number: agent.register("many", f"m{number}", Check=silent.check("/", Timeout="2s")), range(10_000)))
    node = cluster.nodes[0]
    agent.register("web", "one", Check=service.check("/"))
    for code, status in [(200, "passing"), (500, "critical")]:
        service.statuses["/"] = code
        await_statuses(cluster, agent, one=status)
        assert node.metric("quorate_probes_in_flight") <= 1024
    assert node.metric("quorate_probed_checks") == 10_001
