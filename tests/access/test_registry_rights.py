"""Consul's tokens and the users' grants in the registry, and that etcd's API is no way round them."""

import base64
import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest
from clusters import http
from consul_programs import python_clients
from deployments import consul_command
from nodes import WITHIN_S
from registries import LOOPBACK_PROBES, PASSING, PREFIX, after, await_registry, start_quorate
from restoring import at, b64, restore, run

ROOT = "root:secret"
CATALOG = f"{PREFIX}catalog/"


def administer(cluster, *lines):
    for line in lines:
        run(cluster, *line.split(), "--user", ROOT, *at(cluster.nodes[0]))


def start(cluster, count=1, *flags):
    """Agents with root's login. The user `web` has no right yet."""
    agents = start_quorate(cluster, count, (*LOOPBACK_PROBES, "--bcrypt-cost", "4", *flags))
    assert agents[0].call("PUT", "acl/bootstrap").status == 401
    for line in (f"user add {ROOT}", "user add web:secret", "user grant-role root root", "auth enable"):
        run(cluster, *line.split(), *at(cluster.nodes[0]))
    return [agent._replace(token=ROOT) for agent in agents]


def permit(cluster, access, *prefixes):
    grants = (f"role grant-permission web {access} {prefix} --prefix" for prefix in prefixes)
    administer(cluster, "role add web", *grants, "user grant-role web web")


def etcd(agent, path, body, token=None):
    """The first line of the answer of etcd's gateway."""
    with closing(HTTPConnection("127.0.0.1", agent.port, timeout=WITHIN_S)) as connection:
        connection.request("POST", f"/v3/{path}", json.dumps(body), {"Authorization": token} if token else {})
        return json.loads(connection.getresponse().readline())


def etcd_token(agent, user):
    return etcd(agent, "auth/authenticate", {"name": user, "password": "secret"})["token"]


def listed(cluster, user):
    return json.loads(run(cluster, "service", "list", "--json", "--user", user, *at(cluster.nodes[0])).stdout)


def field(output, name):
    return next(line.split()[1] for line in output.splitlines() if line.startswith(f"{name}:"))


def test_the_consul_command_manages_policies_and_tokens(cluster):
    (root,) = start(cluster)
    for token in (None, "web:secret"):
        assert root._replace(token=token).call("PUT", "acl/bootstrap").status == 403
    admin = root._replace(token=field(consul_command(root, "acl", "bootstrap"), "SecretID"))
    assert b"no longer allowed" in root.call("PUT", "acl/bootstrap").body
    consul_command(admin, "acl", "policy", "create", "-name", "app", "-rules", 'key_prefix "app/" { policy = "write" }')
    made = consul_command(admin, "acl", "token", "create", "-policy-name", "app", "-expires-ttl", "1h")
    app, accessor = root._replace(token=field(made, "SecretID")), field(made, "AccessorID")
    consul_command(admin, "acl", "token", "update", "-id", accessor, "-merge-policies", "-service-identity", "web")
    assert app.put("kv/app/a", b"1") and app.call("PUT", "kv/b").status == 403
    app.register("web", "web-1")
    assert "header" not in etcd(root, "kv/range", {"key": b64(f"{PREFIX}kv/app/a")}, admin.token)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(app.call, "GET", after("kv/app/a", app.call("GET", "kv/app/a")))
        assert admin.call("DELETE", f"acl/token/{accessor}").json()
        assert (waiting.result().status, waiting.result().body) == (403, b"ACL not found")

    def log():
        return "".join(path.read_text() for path in cluster.directory.glob("*.log"))

    cluster.until("the denial is logged", lambda: f"token:{accessor}" in log())
    assert app.token not in log()


def test_bad_rules_are_refused_and_tokens_end_with_their_time_or_their_user(cluster):
    (root,) = start(cluster)
    for rules in ('servce "a" { policy = "deny" }', 'key "a" {}', 'key "a" { policy = read }', 'key "a" {', "a=" + "[" * 9999):
        assert root.call("PUT", "acl/policy", {"Name": "bad", "Rules": rules}).status == 400, rules
    assert root.put("acl/token", {"ExpirationTime": "2096-03-01T00:30:00.5+01:00"})["ExpirationTime"] == "2096-02-29T23:30:00.5Z"
    for time in ("2100-02-29T00:00:00Z", "2001-01-01T00:00:00Z", "soon"):
        assert root.call("PUT", "acl/token", {"ExpirationTime": time}).status == 400, time
    everything = {"Policies": [{"Name": "global-management"}]}
    brief = root._replace(token=root.put("acl/token", everything | {"ExpirationTTL": "200ms"})["SecretID"])
    assert brief.call("GET", "kv/a?index=999999").status == 403
    administer(cluster, "user grant-role web root")
    child = root._replace(token=root._replace(token="web:secret").put("acl/token", everything)["SecretID"])
    grandchild = root._replace(token=child.put("acl/token", everything)["SecretID"])
    administer(cluster, "user delete web")
    assert child.call("GET", "kv/a").status == grandchild.call("GET", "kv/a").status == 403


def test_a_former_administrator_is_shown_with_its_tokens_until_they_are_revoked(cluster):
    (root,) = start(cluster)
    administer(cluster, "user grant-role web root")
    made = root._replace(token="web:secret").put("acl/token", {"Policies": [{"Name": "global-management"}]})
    holder, flags = root._replace(token=made["SecretID"]), ("--user", ROOT, *at(cluster.nodes[0]))
    child = holder.put("acl/token", {"ServiceIdentities": [{"ServiceName": "db"}], "ExpirationTime": "2096-01-01T00:00:00Z"})
    note = run(cluster, "user", "revoke-role", "web", "root", *flags).stderr
    grants = json.loads(run(cluster, "user", "get", "web", "--json", *flags).stdout)["grants"]
    assert holder.put("kv/a", b"1")
    administer(cluster, "revoke web --all")
    assert holder.call("GET", "kv/a").status == 403
    assert {it["name"]: it["rights"] for it in grants} == {
        made["AccessorID"]: "policy global-management",
        child["AccessorID"]: f"service identity db, until {child['ExpirationTime']}",
    }
    assert "keeps its Consul tokens" in note


@pytest.mark.parametrize("by", ["grant", "role"])
def test_a_user_cannot_pass_for_another_service(cluster, by):
    (root,) = start(cluster)
    web = root._replace(token="web:secret")
    root.register("payment", "web-pay", Check=PASSING)
    assert web.call("GET", "catalog/services").status == 403
    run(cluster, "service", "list", "--user=web:secret", *at(cluster.nodes[0]), code=1)
    if by == "grant":
        administer(cluster, "grant web --service web")
    else:
        permit(cluster, "readwrite", f"{CATALOG}instance/web", f"{CATALOG}check/service:web")
    web.register("web", "web-1", Check=PASSING)
    web.put("agent/check/pass/service:web-1")
    for path, body in (
        ("service/register", {"Name": "payment", "ID": "web-2"}),
        ("service/register", {"Name": "web", "ID": "web-pay"}),
        ("service/register", {"Name": "web", "ID": "web-1", "Check": {"CheckID": "service:web-pay", **PASSING}}),
        ("check/register", {"Name": "service:web-3", "ServiceID": "web-pay", **PASSING}),
        ("check/register", {"Name": "_service_maintenance:web-pay", "ServiceID": "web-1", **PASSING}),
        ("check/register", {"Name": "service:web-3", **PASSING}),
        *((path, None) for path in ("service/deregister/web-pay", "service/maintenance/web-pay?enable=true")),
        *((f"check/{verb}/service:web-pay", None) for verb in ("fail", "deregister")),
    ):
        assert web.call("PUT", f"agent/{path}", body).status == 403, (path, body)
    key, token = {"key": b64(f"{CATALOG}instance/web-pay")}, etcd_token(root, "web")
    for path, body in (("kv/put", key), ("kv/deleterange", key), ("kv/txn", {"success": [{"request_put": key}]})):
        assert "permission denied" in str(etcd(root, path, body, token)), path
    assert (web.get("catalog/services"), list(web.get("agent/checks"))) == ({"web": []}, ["service:web-1"])
    assert (web.passing("web"), web.passing("payment"), root.passing("payment")) == ({"web-1"}, set(), {"web-pay"})
    assert [(it["instance"], len(it["checks"])) for it in listed(cluster, "web:secret")] == [("web-1", 1)]
    for body, names in (({}, ["web"]), ({"service": "web"}, ["web-1"]), ({"service": "payment"}, [])):
        status, page = http(cluster.nodes[0], "/console/api/services/list", json.dumps(body).encode(), {"Authorization": token})
        assert status == 200 and [it["name"] for it in json.loads(page)["items"]] == names


@pytest.mark.parametrize("flags", [(), pytest.param(("--shards", "3"), marks=pytest.mark.full)])
def test_no_etcd_request_shows_the_headers_of_a_check(cluster, flags):
    (root,) = start(cluster, 1, *flags)
    probe = {"HTTP": f"http://{root.address}/livez", "Interval": "1h", "Header": {"X-Key": ["header-sample"]}}
    root.register("payment", "payment", Check=probe)
    permit(cluster, "readwrite", CATALOG)
    key, token = {"key": b64(f"{CATALOG}check/service:payment")}, etcd_token(root, "web")
    for login, is_shown in ((token, False), (etcd_token(root, "root"), True)):
        value = base64.b64decode(etcd(root, "kv/range", key, login)["kvs"][0]["value"])
        assert b"payment" in value and (b"header-sample" in value) == is_shown
    assert "service:payment" in cluster.nodes[0].command("service", "list", "--json", "--user", "web:secret")
    records = [base64.b64decode(it["value"]) for it in etcd(root, "services/list", {}, token)["records"]]
    assert len(records) == 2 and b"header-sample" not in b"".join(records)
    for prefix in CATALOG, PREFIX:
        keys = json.dumps({"key": b64(prefix), "range_end": b64(prefix[:-1] + "0")}).encode()
        _, page = http(cluster.nodes[0], "/console/api/etcd/keys", keys, {"Authorization": token})
        assert (key["key"] in str(page)) == (prefix == CATALOG), page
    compare, write = [key | {"target": "VALUE", "result": "LESS", "value": b64("x")}], [{"request_put": key}]
    for path, body in (
        ("kv/range", key | {"sort_target": "VALUE", "sort_order": "DESCEND"}),
        ("watch", {"create_request": key | {"start_revision": 1}}),
        *((path, key | {"prev_kv": True}) for path in ("kv/put", "kv/deleterange")),
        *(("kv/txn", {"compare": compare, "failure": it}) for it in ([], write)),
        *(("kv/txn", {"success": [{"request_range": key}], "failure": it}) for it in ([], write)),
    ):
        assert "permission denied" in str(etcd(root, path, body, token)), (path, body)


def test_a_long_list_of_services_has_each_readable_instance_once(cluster):
    (root,) = start(cluster)
    names = [f"i-{number:02}" for number in range(60)]
    for number, name in enumerate(names):
        root.register("payment" if number % 3 else "web", name, Tags=["t" * 30_000])
    administer(cluster, "grant web --service web --read-only")
    assert sorted(it["instance"] for it in listed(cluster, ROOT)) == names
    assert [it["instance"] for it in listed(cluster, "web:secret")] == names[::3]


@pytest.mark.full
def test_a_feed_of_checks_needs_the_right_to_their_secrets(cluster):
    [node] = cluster.start_kafka(1, ("--consul", "--bcrypt-cost", "4"))
    for line in (f"user add {ROOT}", "user add web:secret", "auth enable"):
        run(cluster, *line.split(), *at(node))
    for line in ("topic create fed", "acl add web --allow=all --topic=fed"):
        run(cluster, *line.split(), "--user", ROOT, "-b", f"127.0.0.1:{node.kafka_port}")
    permit(cluster, "read", CATALOG)
    create = ("feed", "create", "--keyspace=etcd", f"--prefix={CATALOG}", "--topic=fed", "--user=web:secret", *at(node))
    assert "may read all keys" in run(cluster, *create, code=1).stderr
    administer(cluster, f"role grant-permission web read {PREFIX} --prefix")
    run(cluster, *create)


def test_a_backup_keeps_policies_tokens_and_the_bootstrap(cluster):
    (root,) = start(cluster)
    root.put("acl/bootstrap")
    root.put("acl/policy", {"Name": "app", "Rules": 'key_prefix "app/" { policy = "write" }'})
    secret = root.put("acl/token", {"Policies": [{"Name": "app"}]})["SecretID"]
    backup = cluster.directory / "backup"
    run(cluster, "snapshot", "save", backup, "--user", ROOT, *at(cluster.nodes[0]))
    root = root._replace(port=restore(cluster, backup, 1, ("--consul",))[0].port)
    await_registry(cluster, [root])
    assert [root._replace(token=secret).call("PUT", f"kv/{key}").status for key in ("app/a", "b")] == [200, 403]
    assert b"no longer allowed" in root.call("PUT", "acl/bootstrap").body


@pytest.mark.full
def test_py_consul_manages_policies_and_tokens(cluster):
    (root,) = start(cluster)
    application = Path(__file__).parents[1] / "services/applications/py_consul_acl_app.py"
    subprocess.run([python_clients(), application, str(root.port), ROOT], check=True, env={})


@pytest.mark.full
def test_a_token_counts_on_all_nodes_and_outlasts_a_power_cut(cluster):
    agents = start(cluster, 3)
    token = agents[2].put("acl/token", {"ServiceIdentities": [{"ServiceName": "web"}]})
    holders = [agent._replace(token=token["SecretID"]) for agent in agents]
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        node.start()
    await_registry(cluster, holders)
    assert agents[0].call("DELETE", f"acl/token/{token['AccessorID']}").json()
    assert [holder.call("GET", "catalog/services").status for holder in holders] == [403] * 3
