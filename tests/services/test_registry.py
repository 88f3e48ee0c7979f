"""The registry as a part of a node: its etcd keys, its leader, its stop, web pages, the audit log and the quota."""

import json
import random
import time
from base64 import b64decode, b64encode
from concurrent.futures import ThreadPoolExecutor

import pytest
from clusters import http
from registries import PASSING, Agent, await_registry, start_quorate

PREFIX = "/quorate/registry/"


def etcd(node, path, **fields):
    status, text = http(node, f"/v3/{path}", json.dumps(fields).encode())
    assert status == 200, text
    return json.loads(text)


def revision(node):
    return int(etcd(node, "kv/range", key="AA==")["header"]["revision"])


def block(cluster, node, agent, paths):
    """Begins a blocking query for each path, and waits until the node holds all of them."""
    indexes = {path: agent.call("GET", path).consul_index for path in set(paths)}
    pool = ThreadPoolExecutor(len(paths))
    replies = [pool.submit(agent.call, "GET", f"{path}?index={indexes[path]}") for path in paths]
    pool.shutdown(wait=False)
    cluster.until("the queries wait", lambda: node.metric("quorate_consul_blocking_queries ") == len(paths))
    return replies


def test_reads_and_renewals_write_no_key_and_garbage_does_no_harm(cluster):
    (agent,) = start_quorate(cluster)
    node = cluster.nodes[0]
    assert agent.get("catalog/services") == {"consul": []} and agent.call("DELETE", "kv/?recurse").json()
    assert revision(node) == 1 and "leases" not in etcd(node, "lease/leases")

    for key in ("catalog/instance/web", "catalog/check/service:web", "kv/a", "other"):
        assert node.command("put", PREFIX + key, "garbage") is not None
    assert agent.get("agent/services") == {} and agent.call("GET", "kv/a").status == 404
    agent.register("web", "web", Check={"TTL": "10m", "Status": "passing"})
    before = revision(node)
    agent.put("agent/check/pass/service:web")
    assert agent.passing("web") == {"web"} and revision(node) == before


def test_a_deletion_that_does_not_name_the_registry_leaves_it_alone(cluster):
    (agent,) = start_quorate(cluster)
    node = cluster.nodes[0]
    agent.register("web", "web")
    agent.put("kv/colour", b"blue")

    def put_on_both_sides():
        assert node.command("put", "/before", "1") and node.command("put", "after", "2")

    put_on_both_sides()
    assert node.command("del", "", "--prefix") == "2\n"
    for words in (["/quorate/", "--prefix"], ["/quorate/registry-old", "--from-key"], ["/", "/quorate/registry0"]):
        assert node.command("del", *words) == "0\n"

    put_on_both_sides()
    delete_all = {"request_delete_range": {"key": "AA==", "range_end": "AA==", "prev_kv": True}}
    read = {"request_range": {"key": "AA=="}}
    never = {"key": "AA==", "target": "VERSION", "result": "GREATER", "version": 1}
    nested = {"request_txn": {"compare": [never], "success": [read], "failure": [delete_all, read]}}
    answer = etcd(node, "kv/txn", success=[delete_all, read, nested, delete_all])
    kinds = ["response_delete_range", "response_range", "response_txn", "response_delete_range"]
    assert [kind for response in answer["responses"] for kind in response] == kinds
    assert [kind for response in answer["responses"][2]["response_txn"]["responses"] for kind in response] == kinds[:2]
    deleted = answer["responses"][0]["response_delete_range"]
    assert [b64decode(it["key"]) for it in deleted["prev_kvs"]] == [b"/before", b"after"]
    assert (deleted["deleted"], deleted["header"]["revision"]) == ("2", answer["header"]["revision"])
    assert agent.passing("web") == {"web"} and agent.call("GET", "kv/colour?raw").body == b"blue"

    # A node that does not serve the registry keeps it too.
    for flags in ["--consul=false"], ["--consul"]:
        node.stop()
        node.arguments = [it for it in node.arguments if not it.startswith("--consul")] + flags
        node.start()
        cluster.await_ready(node)
        assert node.command("del", "", "--prefix") == "0\n"
    cluster.until("the instance is there", lambda: agent.passing("web") == {"web"})

    assert node.command("del", PREFIX, "--prefix")
    assert agent.passing("web") == set() and agent.call("GET", "kv/colour").status == 404


def test_a_session_has_a_lease_of_twice_its_ttl(cluster):
    (agent,) = start_quorate(cluster)
    session = agent.put("session/create", {"TTL": "10m"})["ID"]
    (lease,) = etcd(cluster.nodes[0], "lease/leases")["leases"]
    assert etcd(cluster.nodes[0], "lease/timetolive", ID=lease["ID"])["grantedTTL"] == "1200"
    assert agent.get(f"session/info/{session}")[0]["TTL"] == "10m"


def test_waiters_share_an_answer_and_are_answered_when_the_node_stops(cluster):
    (agent,) = start_quorate(cluster)
    node = cluster.nodes[0]
    replies = block(cluster, node, agent, ["health/service/web"] * 8 + ["health/service/db", "kv/web"])
    encoded = node.metric("quorate_consul_encoded_answers_total")
    agent.register("web", "web")
    assert [len(reply.result().json()) for reply in replies[:8]] == [1] * 8
    assert node.metric("quorate_consul_wakeups_total") == 8
    assert node.metric("quorate_consul_encoded_answers_total") == encoded + 1
    assert node.stop() == 0
    assert [reply.result().status for reply in replies[8:]] == [200, 404]


def test_only_pages_that_are_named_may_write_and_read(cluster):
    friend = "https://app.example"
    (agent,) = start_quorate(cluster, 1, ("--cors", f"*,{friend}"))
    # The second is a page whose host name now points to the node.
    for origin in ("https://other.example", f"http://{agent.address}"):
        assert agent.call("PUT", "kv/a", b"x", {"Origin": origin}).status == 403
        assert "access-control-allow-origin" not in agent.call("GET", "catalog/nodes", None, {"Origin": origin}).headers
    for method in ("GET", "POST"):
        assert agent.call(method, "agent/service/deregister/web").status == 405
    assert agent.call("GET", "kv/a").status == 404
    reply = agent.call("PUT", "kv/a", b"<script>", {"Origin": friend})
    assert reply.json() and reply.headers["access-control-allow-origin"] == friend
    headers = agent.call("GET", "kv/a?raw").headers
    assert headers["content-type"].startswith("text/plain") and headers["x-content-type-options"] == "nosniff"


def test_writes_are_audited_and_a_new_password_ends_a_blocking_query(cluster):
    (anonymous,) = start_quorate(cluster, 1, ("--audit", "--bcrypt-cost", "4"))
    node = cluster.nodes[0]
    for words in ("user add root:hunter2", "user grant-role root root", "auth enable"):
        assert node.command(*words.split()) is not None
    assert anonymous.put("kv/a%0Ab?token=root:hunter2", b"confidential")
    assert anonymous.call("PUT", "kv/c?token=root:hunter3", b"confidential").status == 403
    agent = anonymous._replace(token="root:hunter2")
    (reply,) = block(cluster, node, agent, ["kv/a"])
    token = etcd(node, "auth/authenticate", name="root", password="hunter2")["token"]
    change = json.dumps({"name": "root", "password": "hunter4"}).encode()
    assert http(node, "/v3/auth/user/changepw", change, {"Authorization": token})[0] == 200
    assert reply.result().status == 403 and agent.call("GET", "kv/a").status == 403
    log = node.log.read_text()
    done, refused = (line for line in log.splitlines() if "KeyWrite" in line)
    assert 'user="root"' in done and 'code="Ok"' in done and 'code="403"' in refused
    assert "hunter" not in log and "confidential" not in log


@pytest.mark.full
@pytest.mark.parametrize("arguments", [(), ("--shards", "1")], ids=["root", "shards"])
def test_a_leader_without_the_flag_expires_checks_and_ends_lock_delays(cluster, arguments):
    follower, *others = cluster.start(3, arguments, lambda index: {"QUORATE_CONSUL": str(index == 0).lower()})
    agent = Agent(follower.port)
    await_registry(cluster, [agent])
    assert Agent(others[0].port).call("GET", "catalog/services").status == 404

    def another_leads():
        status = etcd(follower, "maintenance/status")
        if status.get("leader") == status["header"]["member_id"]:
            target = json.dumps({"targetID": others[0].member_id()}).encode()
            http(follower, "/v3/maintenance/transfer-leadership", target)
        return status.get("leader") not in (None, status["header"]["member_id"])

    cluster.until("another node leads", another_leads)
    agent.register("web", "web", Check={"TTL": "10m", "Status": "passing"})
    holder = agent.put("session/create", {"NodeChecks": ["service:web"], "LockDelay": "2s"})["ID"]
    successor = agent.put("session/create")["ID"]
    assert agent.put(f"kv/lock?acquire={holder}")
    began = time.monotonic()
    agent.register("web", "web", Check={"TTL": "2s"})
    cluster.until("the lock is free", lambda: agent.call("PUT", f"kv/lock?acquire={successor}").body == b"true")
    assert time.monotonic() - began >= 4 and agent.passing("web") == set()


@pytest.mark.full
def test_a_store_over_its_quota_refuses_writes_and_takes_deletions(cluster):
    (agent,) = start_quorate(cluster, 1, ("--quota-backend-bytes", "1000000"))
    assert agent.put("kv/a", b"x")
    agent.register("web", "web", Check={"TTL": "10m", "Status": "passing"})
    for name in ("fails", "expires", "leaves"):
        agent.register("web", name, Check={"TTL": "10m", "Status": "passing"})
    filler = b64encode(random.randbytes(1_100_000)).decode()
    body = json.dumps({"key": "AA==", "value": filler}).encode()
    cluster.until("the store is full", lambda: "space exceeded" in http(cluster.nodes[0], "/v3/kv/put", body)[1])
    assert agent.call("PUT", "kv/b", b"x").status == 507
    agent.put("agent/check/pass/service:web")
    before = agent.call("GET", "kv/a").consul_index
    assert agent.call("DELETE", "kv/a").json()
    assert agent.call("GET", "kv/a").consul_index > before

    node = cluster.nodes[0]
    agent.put("agent/check/fail/service:fails")
    agent.put("agent/service/deregister/leaves")
    (bound,) = etcd(node, "kv/range", key=b64encode(f"{PREFIX}internal/lease/check/service:expires".encode()).decode())["kvs"]
    etcd(node, "lease/revoke", ID=bound["lease"])
    assert agent.passing("web") == {"web"}
    index = agent.call("GET", "health/service/web").consul_index
    node.kill()
    node.start()
    await_registry(cluster, [agent])
    assert agent.passing("web") == {"web"} and agent.call("GET", "health/service/web").consul_index >= index

    node.kill()
    node.arguments = ["--consul"]
    node.start()
    cluster.until("the alarm is cleared", lambda: node.command("alarm", "disarm") is not None)
    cluster.until("there is space", lambda: agent.call("PUT", "agent/check/pass/service:fails").status == 200)
    cluster.until("the expiry is stored", lambda: agent.get("agent/checks")["service:expires"]["Output"] == "TTL expired")
    assert agent.passing("web") == {"web", "fails"}


def test_a_mistake_in_a_registration_is_named(cluster):
    (agent,) = start_quorate(cluster)
    for fields, words in (
        ({"Check": {"TTL": 30}}, b"TTL: write a time"),
        ({"Port": "80"}, b"0 to 65535"),
        ({"Check": {"TTL": "1m", "Notes": "x" * 40_000}}, b"32 KiB"),
        ({"Check": {"HTTP": "http://127.0.0.1:1", "Interval": "1s", "Header": {"x" * 2000: [""] * 20}}}, b"32 KiB"),
    ):
        reply = agent.call("PUT", "agent/service/register", {"Name": "web", **fields})
        assert reply.status == 400 and words in reply.body, reply
    assert b"use PUT" in agent.call("POST", "agent/service/register", {"Name": "web"}).body
    agent.put("agent/service/register", '\ufeff{"Name": "web"}'.encode())


def test_a_transaction_locks_64_new_keys(cluster):
    (agent,) = start_quorate(cluster)
    sessions = [agent.put("session/create")["ID"] for _ in range(40)]
    locks = [{"KV": {"Verb": "lock", "Key": f"lock/{number}", "Session": sessions[number % 40]}} for number in range(64)]
    assert len(agent.put("txn", locks)["Results"]) == 64


@pytest.mark.parametrize("flags", [(), pytest.param(("--shards", "1"), marks=pytest.mark.full)])
def test_an_instance_with_the_most_and_longest_checks_changes_its_service(cluster, flags):
    (agent,) = start_quorate(cluster, 1, flags)
    agent.register("web", "one")
    replies = [agent.call("PUT", "agent/check/register", {"Name": f"c{it}", "ServiceID": "one", "Notes": "x" * 32_000, **PASSING}) for it in range(129)]
    assert [it.status for it in replies] == [200] * 128 + [400]
    agent.put("agent/service/maintenance/one?enable=true")
    agent.register("db", "one")
    assert len(agent.get("health/checks/db")) == 129
    agent.put("agent/service/deregister/one")
    assert agent.get("agent/checks") == {}
