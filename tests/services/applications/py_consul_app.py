"""Uses py-consul against the agent on a port of 127.0.0.1, and checks the results: py_consul_app.py PORT"""

import base64
import sys
from concurrent.futures import ThreadPoolExecutor

import consul


def keys(client: consul.Consul) -> None:
    index, missing = client.kv.get("py/a")
    assert missing is None
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(consul.Consul(client.http.host, client.http.port).kv.get, "py/a", index=index, wait="2m")
        assert client.kv.put("py/a", b"\xff\x00", flags=7)
        _, entry = waiting.result()
    assert (entry["Value"], entry["Flags"]) == (b"\xff\x00", 7)
    assert not client.kv.put("py/a", "lost", cas=0)
    assert client.kv.put("py/a", None, cas=entry["ModifyIndex"])
    assert client.kv.get("py/a", consistency="consistent")[1]["Value"] is None
    client.txn.put([{"KV": {"Verb": "set", "Key": "py/b/c d", "Value": base64.b64encode(b"x").decode()}}])
    assert client.kv.get("py/", keys=True, separator="/")[1] == ["py/a", "py/b/"]
    assert [entry["Key"] for entry in client.kv.get("py/", recurse=True)[1]] == ["py/a", "py/b/c d"]
    assert client.kv.delete("py/", recurse=True)
    assert client.kv.get("py/", recurse=True)[1] is None


def sessions(client: consul.Consul) -> None:
    first, second = client.session.create("first", ttl=600, lock_delay=0, behavior="delete"), client.session.create()
    assert client.kv.put("py-lock", "1", acquire=first)
    assert not client.kv.put("py-lock", "2", acquire=second)
    assert client.session.renew(first)["ID"] == first
    assert client.session.info(first)[1]["Name"] == "first"
    assert {first, second} <= {session["ID"] for session in client.session.list()[1]}
    assert client.session.destroy(first)
    assert client.kv.get("py-lock")[1] is None
    assert client.kv.put("py-lock", "2", acquire=second)
    assert client.kv.put("py-lock", "2", release=second)
    assert client.session.destroy(second)


def services(client: consul.Consul) -> None:
    agent = client.agent
    assert agent.service.register("py", "py-1", "127.0.0.1", 1, tags=["blue"], check=consul.Check.ttl("10m"))
    assert client.health.service("py", passing=True)[1] == []
    assert agent.check.ttl_pass("service:py-1", "fine")
    (entry,) = client.health.service("py", passing=True, tag="blue")[1]
    assert entry["Service"]["ID"] == "py-1"
    assert client.catalog.services()[1]["py"] == ["blue"]
    assert client.catalog.service("py")[1][0]["ServicePort"] == 1
    assert agent.check.register("extra", consul.Check.ttl("10m"), service_id="py-1")
    assert {check["CheckID"] for check in client.health.checks("py")[1]} == {"service:py-1", "extra"}
    assert "extra" in [check["CheckID"] for check in client.health.state("critical")[1]]
    assert "extra" in [check["CheckID"] for check in client.health.node(entry["Node"]["Node"])[1]]
    assert agent.check.deregister("extra")
    assert agent.service.maintenance("py-1", "true", "upgrade")
    assert client.health.service("py", passing=True)[1] == []
    assert agent.service.deregister("py-1")
    assert "py-1" not in agent.services() and "service:py-1" not in agent.checks()


def cluster(client: consul.Consul) -> None:
    assert client.catalog.datacenters() == [client.agent.self()["Config"]["Datacenter"]]
    assert client.status.leader() in client.status.peers()
    assert client.agent.members() and client.catalog.nodes()[1]


if __name__ == "__main__":
    for scenario in (keys, sessions, services, cluster):
        scenario(consul.Consul(host="127.0.0.1", port=int(sys.argv[1])))
