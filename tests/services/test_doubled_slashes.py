"""Paths with a doubled slash, which Consul redirects. A 404 or an empty list would pass for missing records."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection

from host_agents import HostAgent, enable_users, new_token
from nodes import WITHIN_S
from registries import PASSING, Agent, after, start_quorate


def test_a_read_with_a_doubled_slash_finds_the_keys(cluster):
    (member,) = start_quorate(cluster)
    agent = HostAgent(cluster, "a").configure(http_config={"block_endpoints": ["/v1/kv/secret"]}).start().api
    for key in "config/app", "secret", "base64/a//b", "base64/a/b":
        member.put(f"kv/{key}", key.encode())
    for api in member, agent:
        assert [it["Key"] for it in api.get("kv//?recurse")] == api.get("kv//?keys") == member.get("kv/?keys")
        assert api.get("kv//config/app") == api.get("kv/config///app") == api.get("kv/config/app")
        assert api.call("GET", "kv/base64/a//b?raw").body == b"base64/a//b"
        assert api.call("GET", "kv//missing").status == 404
        for path in "//v1/kv/a//b?cas=0", "/v1//kv/a//b?cas=0":
            with closing(HTTPConnection("127.0.0.1", api.port, timeout=WITHIN_S)) as connection:
                connection.request("PUT", path, b"value")
                response = connection.getresponse()
                assert (response.status, response.headers["Location"]) == (308, "/v1/kv/a//b?cas=0")
    assert agent.call("GET", "kv//secret").status == 403

    with ThreadPoolExecutor(1) as pool:
        for read, written in ("kv//config/app", "kv/config/app"), ("kv//first", "kv/first"), ("kv//second", "kv//second"):
            waiting = pool.submit(member.call, "GET", after(f"{read}?raw", member.call("GET", read)))
            cluster.until("the query blocks", lambda: cluster.nodes[0].metric("quorate_consul_blocking_queries ") > 0)
            member.put(written, b"new")
            assert waiting.result().body == b"new"


def test_a_read_with_a_doubled_slash_finds_the_instances(cluster):
    (member,) = start_quorate(cluster)
    agent = HostAgent(cluster, "a").start().api
    for name in "web", "db", "/db":
        agent.register(name, name, Check=PASSING)
    for api in member, agent:
        for kind in "health/service", "health/checks", "catalog/service":
            for options in "", "?pretty", "?passing&near=a&node-meta=consul-network-segment:":
                assert api.get(f"{kind}//web{options}") == api.get(f"{kind}/web{options}") != []
            assert api.get(f"{kind}//missing") == []
        assert [it["ServiceID"] for it in api.get("catalog/service//web?filter=ServicePort==1")] == ["web"]
        assert api.passing("/db") == {"/db"}
        for path in "health//service/web?tag=a//b", "catalog/node//a?tag=a//b", "session/node//a?tag=a//b":
            reply = api.call("GET", path)
            assert (reply.status, reply.headers["location"]) == (308, f"/v1/{path.replace('//', '/', 1)}")
    agent.put("agent/service/deregister//db")
    assert set(agent.get("agent/services")) == {"web", "db"}

    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(member.get, after("health/service//new", member.call("GET", "health/service//new")))
        cluster.until("the query blocks", lambda: cluster.nodes[0].metric("quorate_consul_blocking_queries ") > 0)
        member.register("new", "new")
        assert [it["Service"]["ID"] for it in waiting.result()] == ["new"]


def test_a_doubled_slash_gives_no_further_right(cluster):
    (member,) = start_quorate(cluster, 1, ("--bcrypt-cost=4",))
    for key in "open/key", "/open/key", "secret":
        member.put(f"kv/{key}", key.encode())
    token = new_token(enable_users(cluster), "open", 'key_prefix "open/" { policy = "read" }')
    reader = Agent(member.port, token["SecretID"])
    assert reader.call("GET", "kv//open/key?raw").body == b"open/key"
    assert [reader.call("GET", f"kv//{key}").status for key in ("secret", "missing")] == [403, 403]
