"""`--listen-dns`: answers beside Consul's, sizes, bad packets, and a cluster without a majority."""

from __future__ import annotations

import re
import socket
import struct
import subprocess
from contextlib import closing
from typing import NamedTuple

import pytest
from clusters import http
from consul_programs import DNS_PORT_OFFSET, dig
from host_agents import HostAgent
from local_cluster import PORTS_PER_NODE, free_base_port
from nodes import WITHIN_S
from registries import Agent, await_registry
from restoring import b64, etcd

APPLIED, REVISION = "etcd_server_proposals_applied_total", "etcd_debugging_mvcc_current_revision"
FORMERR, NOTIMP, REFUSED = 1, 4, 5
QUESTION = b"\x03web\x07service\x06consul\x00\x00\x01\x00\x01"


class Answer(NamedTuple):
    status: str
    flags: set[str]
    records: list[str]
    authority: list[str]
    additional: list[str]


def ask(port, name, kind="A", *options):
    """What dig shows. The status is empty if there was no response."""
    command = [dig(), "-r", "@127.0.0.1", "-p", str(port), "+time=20", "+tries=1", "-q", name, "-t", kind, *options]
    text = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    assert "malformed" not in text and "extra bytes" not in text, text

    def section(title):
        found = re.search(rf";; {title} SECTION:\n(.*?)\n\n", text, re.DOTALL)
        return [" ".join(line.split()) for line in found[1].splitlines()] if found else []

    status, flags = ("".join(re.findall(pattern, text)) for pattern in (r"status: (\w+)", r";; flags:([ \w]*);"))
    return Answer(status, set(flags.split()), section("ANSWER"), section("AUTHORITY"), section("ADDITIONAL"))


def start(cluster, count=1, arguments=()):
    """The HTTP API and the DNS port of each node."""
    base = free_base_port(count)
    ports = [base + PORTS_PER_NODE * index + DNS_PORT_OFFSET for index in range(count)]
    nodes = cluster.start(count, ("--consul", *arguments), lambda index: {"QUORATE_LISTEN_DNS": f"127.0.0.1:{ports[index]}"})
    agents = [Agent(node.port) for node in nodes]
    await_registry(cluster, agents)
    return agents, ports


def await_name(cluster, port, name, status="NOERROR"):
    cluster.until(f"{name} is {status}", lambda: ask(port, name).status == status)


def query(flags=0, counts=(1, 0, 0, 0), rest=QUESTION, number=7):
    return struct.pack(">6H", number, flags, *counts) + rest


def framed(packet):
    return struct.pack(">H", len(packet)) + packet


def test_the_answers_are_those_of_consul(cluster, consul):
    (agent,), (port,) = start(cluster)
    for registry in (agent, consul):
        registry.register("web", "a", 80, Address="10.0.0.1", Tags=["V1", "a.b"])
        warns = {"Check": {"TTL": "1h", "Status": "warning"}, "Weights": {"Passing": 7, "Warning": 2}}
        registry.register("web", "b", 81, Address="10.0.0.1", **warns)
        registry.register("Web", "c", 82, Address="fd00::1", Weights={"Passing": 5, "Warning": 1})
        registry.register("web", "new", 83, Address="10.0.0.4", Check={"TTL": "1h"})
        registry.register("web", "resting", 84, Address="10.0.0.5", Tags=["idle"])
        registry.put("agent/service/maintenance/resting?enable=true")
        registry.register("host", "host", 85, Address="db.example")
        registry.register("mixed", "named", 86, Address="db.example")
        registry.register("mixed", "numbered", 87, Address="10.0.0.7")
        registry.register("alias", "alias", 88, Address="last.service.consul")
        node = {"Node": "db-1", "Address": "10.0.1.1", "NodeMeta": {"rack": "1", "rfc1035-note": "old"}}
        registry.put("catalog/register", node | {"Service": {"Service": "sql", "Port": 90}})
        registry.register("last", "last", 89, Address="10.0.0.9")
    ports = (port, consul.port + DNS_PORT_OFFSET)
    for at in ports:
        await_name(cluster, at, "last.service.consul")
        await_name(cluster, at, "consul.service.consul")

    def essentials(at, name, kind):
        # Consul limits answers over UDP to three, and adds TXT records about its node.
        status, flags, records, authority, additional = ask(at, name, kind, "+tcp")
        addresses = {record for record in additional if ".addr." in record}
        return status, flags, sorted(records), [record.split()[:6] for record in authority], addresses

    services = ["web", "WEB", "v1.web", "a.b.web", "idle.web", "other.web", "_web._tcp", "_web._v1", "_web._udp", "host", "none"]
    names = [f"{service}.service.consul" for service in services] + ["web.Service.DC1.Consul", "x.consul"]
    questions = [(name, kind) for name in names for kind in ("A", "SRV")]
    questions += [("web.service.consul", kind) for kind in ("AAAA", "ANY", "MX")] + [("_web._v1.dc1.consul", "SRV")]
    questions += [("last.service.consul", "AAAA"), ("alias.service.consul", "A"), ("mixed.service.consul", "A")]
    questions += [("mixed.service.consul", "SRV"), ("0a000001.addr.dc1.consul", "A"), (f"fd{1:030}.addr.consul", "AAAA")]
    questions += [(f"{name}.consul", "A") for name in ("db-1.node", "quorate.node", "none.node", "sql.service", "consul.service")]
    questions += [("db-1.node.dc1.consul", "TXT"), ("sql.service.consul", "SRV")]
    questions += [(f"{address}.in-addr.arpa", "PTR") for address in ("1.1.0.10", "9.0.0.10", "1.0.0.127")]
    for question in questions:
        ours, theirs = (essentials(at, *question) for at in ports)
        assert ours == theirs, question

    for record in ask(port, "web.service.consul", "SRV").records:
        assert len(ask(port, record.split()[-1], "ANY").records) == 1, "each target resolves"
    differences = {"example.test": "REFUSED", "service.consul": "NOERROR", "web.service.dc2.consul": "NXDOMAIN"}
    assert {name: ask(port, name).status for name in differences} == differences


def test_a_large_answer_is_shuffled_and_cut_to_the_size_that_the_client_takes(cluster):
    (agent,), (port,) = start(cluster)
    for number in range(100):
        agent.register("web", f"web-{number}", Address=f"10.0.0.{number}")
    name = "web.service.consul"
    cluster.until("all are there", lambda: len(ask(port, name, "A", "+tcp").records) == 100)
    # A header and the question take 36 bytes, EDNS 11, and a record 16.
    for option, size in [("+noedns", 512 - 36), ("+bufsize=513", 513 - 47), ("+bufsize=1232", 1232 - 47)]:
        answer = ask(port, name, "A", option, "+ignore")
        assert "tc" in answer.flags and size // 16 - 1 <= len(answer.records) <= size // 16, option
    whole, again = (ask(port, name, "A", "+bufsize=4096", "+ignore") for _ in range(2))
    assert "tc" not in whole.flags and len(whole.records) == 100
    assert whole.records != again.records and sorted(whole.records) == sorted(again.records)
    locations = ask(port, name, "SRV", "+bufsize=5000", "+ignore")
    assert "tc" not in locations.flags and len(locations.records) == 100 > len(locations.additional)
    assert len(ask(port, name, "SRV").additional) == 100, "dig asks again over TCP"


def test_haproxy_gets_a_sample_of_a_large_answer(cluster):
    """By default, it names 512 bytes with EDNS, does not retry over TCP, and drops addresses with the truncation bit."""
    (member,), (port,) = start(cluster)
    for number in range(40):
        member.register("web", f"web-{number}", Address=f"10.0.0.{number}")
    name = "web.service.consul"
    cluster.until("all are there", lambda: len(ask(port, name, "A", "+tcp").records) == 40)
    for at in port, HostAgent(cluster, "a").start().dns_port:
        await_name(cluster, at, name)
        cluster.until("the locations are known", lambda at=at: ask(at, name, "SRV").records != [])
        addresses, locations = (ask(at, name, kind, "+bufsize=512", "+ignore") for kind in ("A", "SRV"))
        assert "tc" not in addresses.flags | locations.flags and len(addresses.records) >= 28
        targets = {it.split()[-1] for it in locations.records}
        assert len(targets) == 3 and {it.split()[0] for it in locations.additional} == targets


def test_bad_packets_get_an_error_or_no_reply(cluster):
    _, (port,) = start(cluster)
    option = b"\x00\x00\x29\x10\x00\x00\x00\x00\x00\x00\x00"
    errors = [
        (query(rest=b""), FORMERR),
        (query(rest=QUESTION[:-3]), FORMERR),
        (query(counts=(0, 0, 0, 0), rest=b""), FORMERR),
        (query(counts=(2, 0, 0, 0), rest=QUESTION * 2), FORMERR),
        (query(counts=(1, 65535, 65535, 65535)), FORMERR),
        (query(counts=(1, 0, 0, 2), rest=QUESTION + option * 2), FORMERR),
        (query(rest=b"\xc0\x0c\x00\x01\x00\x01"), FORMERR),
        (query(rest=b"\x01a" * 200 + QUESTION), FORMERR),
        (query(flags=5 << 11), NOTIMP),
        (query(rest=QUESTION[:-4] + b"\x00\xfc\x00\x01"), NOTIMP),
        (query(rest=QUESTION[:-1] + b"\x03"), REFUSED),
        (query(rest=QUESTION + bytes(5000)), FORMERR),
    ]
    with closing(socket.socket(type=socket.SOCK_DGRAM)) as udp:
        udp.settimeout(WITHIN_S)
        udp.connect(("127.0.0.1", port))
        for packet, code in errors:
            # A reply to one of the first three would arrive before the expected one.
            for sent in (b"", b"\x00\x08\x00", query(flags=0x8000, number=8), packet):
                udp.send(sent)
            reply = udp.recv(9000)
            assert (reply[:2], reply[2] >> 7, reply[3] & 15) == (packet[:2], 1, code), packet
            assert len(reply) <= len(packet), "an error is no larger than its cause"
    with socket.create_connection(("127.0.0.1", port), WITHIN_S) as tcp, tcp.makefile("rb") as replies:
        tcp.sendall(b"".join(framed(packet) for packet, _ in errors[:-1]))
        assert [replies.read(int.from_bytes(replies.read(2)))[3] & 15 for _ in errors[:-1]] == [code for _, code in errors[:-1]]
        tcp.sendall(framed(query(flags=0x8000)))
        assert replies.read() == b""
    assert ask(port, "web.service.consul", "A", "+edns=1", "+noednsnegotiation").status == "BADVERS"
    assert cluster.nodes[0].metric('quorate_dns_errors_total{code="NOTIMP"}') == 4


@pytest.mark.full
def test_silent_connections_are_limited_and_closed(cluster):
    _, (port,) = start(cluster)
    silent = [cluster.cleanup.enter_context(socket.create_connection(("127.0.0.1", port), WITHIN_S)) for _ in range(600)]
    silent[0].sendall(b"\x00\x20half")
    assert ask(port, "consul", "SOA").records
    assert cluster.nodes[0].metric("quorate_dns_connections") <= 512
    assert all(connection.recv(1) == b"" for connection in silent)
    assert ask(port, "consul", "SOA", "+tcp").records


def test_a_change_is_followed_by_an_entry_without_effect_that_records_its_commit(cluster):
    (agent,), _ = start(cluster)

    def entries_without_effect():
        # Both numbers come from one scrape, so no write lies between them.
        metrics = http(cluster.nodes[0], "/metrics")[1]
        applied, revision = (int(re.findall(rf"^{name} (\d+)$", metrics, re.MULTILINE)[0]) for name in (APPLIED, REVISION))
        return applied - revision

    # A starting node also writes entries without effect, so a single round would prove nothing.
    for number in range(4):
        before = entries_without_effect()
        agent.register("web", f"web-{number}")
        cluster.until("an entry without effect follows", lambda before=before: entries_without_effect() > before)


@pytest.mark.parametrize("arguments", [(), pytest.param(("--shards", "2"), marks=pytest.mark.full)])
def test_a_node_answers_without_a_majority_and_after_a_restart_without_one(cluster, arguments):
    agents, (port, *_) = start(cluster, 3, arguments)
    survivor, *others = cluster.nodes
    if arguments:
        cluster.until("the keys are in shards", lambda: survivor.metric("quorate_etcd_shards ") > 0)
    for name in ("web", "gone"):
        agents[1].register(name, name)
        await_name(cluster, port, f"{name}.service.consul")
    agents[1].put("agent/service/deregister/gone")
    await_name(cluster, port, "gone.service.consul", "NXDOMAIN")
    # The survivor's next entry records the commit. With a node down, that entry commits only once the survivor has synced it.
    others[0].kill()
    etcd(cluster, survivor, "kv/put", key=b64("later"))
    others[1].kill()
    expected = ["web.service.consul. 0 IN A 127.0.0.1"]
    cluster.until("the leader is lost", lambda: survivor.metric("etcd_server_has_leader") == 0)
    assert ask(port, "web.service.consul").records == expected

    def is_loaded():
        answer = ask(port, "web.service.consul")
        assert answer.status in ("", "SERVFAIL") or answer.records == expected
        return bool(answer.records)

    for end in (survivor.kill, survivor.stop):
        end()
        survivor.start()
        cluster.until("the restarted node answers", is_loaded)
        # A shard may have lost the last change.
        assert ask(port, "gone.service.consul").status in (("SERVFAIL", "NOERROR") if arguments else ("SERVFAIL",))


@pytest.mark.full
def test_a_node_that_has_never_seen_the_registry_denies_no_name(cluster):
    agents, ports = start(cluster, 3)
    agents[0].register("web", "web")
    for node in cluster.nodes:
        node.kill()
    wiped = cluster.nodes[0]
    wiped.flags["--data-dir"] += "-empty"
    wiped.start()
    cluster.until("the node answers", lambda: ask(ports[0], "consul", "SOA").records)
    assert {ask(ports[0], "web.service.consul").status for _ in range(20)} == {"SERVFAIL"}
    for node in cluster.nodes[1:]:
        node.start()

    def has_caught_up():
        status = ask(ports[0], "web.service.consul").status
        assert status != "NXDOMAIN"
        return status == "NOERROR"

    cluster.until("the node has caught up", has_caught_up)


def test_an_address_that_is_no_host_name_is_left_out(cluster):
    (agent,), (port,) = start(cluster)
    agent.register("web", "with-port", Address="10.0.0.1:80")
    agent.register("last", "last")
    await_name(cluster, port, "last.service.consul")
    assert ask(port, "web.service.consul", "A").records == ask(port, "web.service.consul", "SRV").records == []


def test_a_prepared_query_answers_in_a_named_datacenter(cluster):
    (agent,), (port,) = start(cluster, 1, ("--datacenter", "East"))
    for number in (1, 2):
        agent.register("db", f"db-{number}", number, Tags=[f"v{number}"])
    service = {"Service": "db", "Tags": ["${name.suffix}"]}
    body = {"Name": "db-", "Template": {"Type": "name_prefix_match"}, "Service": service, "DNS": {"TTL": "10s"}}
    agent.call("POST", "query?dc=east", body).json()
    for name in ("db-v2.query.consul", "db-v2.query.east.consul", "_db-v2._tcp.query.consul"):
        assert ask(port, name, "SRV").records == [f"{name}. 10 IN SRV 1 1 2 7f000001.addr.east.consul."]
    for name in ("db-v3.query.consul", "other.query.consul", "db.service.dc1.consul"):
        await_name(cluster, port, name, "NXDOMAIN")
    for path in ("agent/self", "agent/members", "catalog/datacenters", "catalog/service/db", "query/db-v1/execute"):
        text = agent.call("GET", path).body
        assert b'"east"' in text and b'"dc1"' not in text, path
    assert agent.call("GET", "catalog/nodes?dc=dc1").status == 500


def test_the_id_of_a_renamed_node_finds_its_new_name(cluster):
    (api,), (port,) = start(cluster)
    uuid = "40e4a748-2192-161a-0510-9bf59fe950b5"

    def addresses(node):
        return [it.split()[-1] for it in ask(port, f"{node}.node.consul").records]

    # The last registration repeats a former one word for word.
    for name, address in ("b", "10.0.0.1"), ("c", "10.0.0.2"), ("a", "10.0.0.3"), ("b", "10.0.0.4"), ("c", "10.0.0.2"):
        api.put("catalog/register", {"Node": name, "ID": uuid, "Address": address})
        assert api.get(f"catalog/node/{uuid}")["Node"]["Node"] == name
        cluster.until("DNS has the address", lambda address=address: addresses(uuid) == [address])
        assert addresses(name) == [address]

    # Another machine takes a former name.
    api.put("catalog/register", {"Node": "a", "Address": "10.0.0.5"})
    assert api.get("catalog/node/a")["Node"]["ID"] == ""
    assert api.get(f"catalog/node/{uuid}")["Node"]["Node"] == "c"


def test_a_node_is_found_by_its_id_and_has_addresses_of_both_families(cluster):
    (api,), (port,) = start(cluster)
    uuid = "40e4a748-2192-161a-0510-9bf59fe950b5"
    node = {"Node": "a", "ID": uuid, "Address": "10.0.0.1", "TaggedAddresses": {"lan_ipv6": "fd00::1"}}
    for service in (
        {"Service": "inherits"},
        {"Service": "single", "Address": "10.0.0.2"},
        {"Service": "dual", "Address": "fd00::3", "TaggedAddresses": {"lan_ipv4": {"Address": "10.0.0.3"}}},
    ):
        api.put("catalog/register", node | {"Service": service})
    await_name(cluster, port, "dual.service.consul")
    for name, addresses in {
        "a.node": ["10.0.0.1", "fd00::1"],
        f"{uuid}.node": ["10.0.0.1", "fd00::1"],
        "inherits.service": ["10.0.0.1", "fd00::1"],
        "single.service": ["10.0.0.2"],
        "dual.service": ["10.0.0.3", "fd00::3"],
    }.items():
        assert [it.split()[-1] for kind in ("A", "AAAA") for it in ask(port, f"{name}.consul", kind).records] == addresses, name
    for path in "catalog/node", "catalog/node-services":
        assert api.get(f"{path}/{uuid}") == api.get(f"{path}/a")
