"""With users enabled, each call needs a token, and the token's roles apply."""

import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPSConnection

import pytest
from deployments import consul_command
from documented_calls import calls, example
from host_agents import new_token
from registries import PREFIX, patiently, start_quorate

# A valid body for each call that needs one, so that only the token decides.
BODIES = {
    "catalog/register": {"Node": "intruder", "Address": "127.0.0.1"},
    "catalog/deregister": {"Node": "quorate", "ServiceID": "secret"},
    "agent/service/register": {"Name": "intruder"},
    "agent/check/register": {"Name": "intruder", "TTL": "10m"},
    "agent/check/update/ID": {"Status": "passing"},
    **{path: {"Name": "intruder", "Service": {"Service": "web"}} for path in ("query", "query/ID")},
    "txn": [{"KV": {"Verb": "get", "Key": "secret"}}],
}
STATE = ("agent/services", "agent/checks", "kv/?recurse", "session/list", "query")


@pytest.fixture
def anonymous(cluster):
    """An agent without a token. The users are root, `nobody` without a role, and `reader`, who may read the keys under `app/`."""
    (agent,) = start_quorate(cluster)
    agent.register("secret", "secret", Check={"CheckID": "secret", "TTL": "10m"})
    for key in ("secret", "app/setting"):
        agent.put(f"kv/{key}", b"value")
    for words in (
        *(f"user add {user}:{user}-password" for user in ("root", "nobody", "reader")),
        *("role add reader", f"role grant-permission reader read {PREFIX}kv/app/ --prefix"),
        *("user grant-role reader reader", "user grant-role root root", "auth enable"),
    ):
        assert cluster.nodes[0].command(*words.split()) is not None, words
    return agent


def as_user(agent, user):
    return agent._replace(token=f"{user}:{user}-password")


def test_no_call_is_served_without_a_token_or_without_a_role(anonymous):
    root = as_user(anonymous, "root")
    session = root.put("session/create", {"Name": "secret"})["ID"]
    before = [root.get(path) for path in STATE]
    for method, path in calls("Calls"):
        target = example(path.replace("SESSION", session)) + ("?enable=true" if "maintenance" in path else "")
        for token in (None, "root"):
            for option in ("", "?stale") if method == "GET" else ("",):
                reply = anonymous._replace(token=token).call(method, target + option, BODIES.get(path))
                status = 200 if path.startswith("status/") else 403
                assert reply.status == status and b"secret" not in reply.body, (token, method, target + option, reply)
        reply = as_user(anonymous, "nobody").call(method, target, BODIES.get(path))
        # Each user may ask about the cluster itself.
        assert reply.status == 403 or (method == "GET" and b"secret" not in reply.body), (method, target, reply)
    assert [root.get(path) for path in STATE] == before


def test_a_token_is_taken_in_each_of_consuls_ways(anonymous):
    token = "root:root-password"
    assert anonymous.call("GET", "kv/secret?raw", headers={"Authorization": f"Bearer {token}"}).body == b"value"
    assert anonymous.call("GET", f"kv/secret?raw&token={token}").body == b"value"
    assert consul_command(as_user(anonymous, "root"), "kv", "get", "secret") == "value"
    for wrong in ("root:wrong", "root:", "stranger:root-password"):
        assert anonymous._replace(token=wrong).call("GET", "kv/secret?stale").status == 403
    assert "403" in consul_command(anonymous, "kv", "get", "secret", code=1)


def test_a_role_permits_its_keys_only_and_until_it_is_revoked(anonymous, cluster):
    reader, root = as_user(anonymous, "reader"), as_user(anonymous, "root")
    assert reader.get("kv/app/?keys") == reader.get("kv/?keys") == ["app/setting"]
    for method, path, body in (
        *(("GET", path, None) for path in ("kv/secret", "catalog/services", "session/list")),
        *((method, "kv/app/setting", None) for method in ("PUT", "DELETE")),
        *(("PUT", "txn", [{"KV": {"Verb": verb, "Key": "secret"}}]) for verb in ("get", "get-tree", "check-not-exists")),
        ("PUT", "txn", [{"KV": {"Verb": "set", "Key": "app/setting"}}]),
    ):
        assert reader.call(method, path, body).status == 403, (method, path, body)
    index = reader.call("GET", "kv/app/setting").consul_index
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(reader.call, "GET", f"kv/app/setting?index={index}")
        assert cluster.nodes[0].command("user", "revoke-role", "reader", "reader", "--user", root.token) is not None
        patiently(cluster, root, "PUT", "kv/app/setting", b"after the revocation")
        assert waiting.result().status == 403


@pytest.mark.full
def test_a_client_certificate_is_a_login(anonymous, cluster):
    node, directory = cluster.nodes[0], cluster.directory
    for name in ("ca", "server", "reader", "stranger"):
        command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}"]
        signed = ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE"] if name != "ca" else []
        files = ["-addext", "subjectAltName=IP:127.0.0.1", "-out", f"{name}.crt", "-keyout", f"{name}.key"]
        subprocess.run([*command, *signed, *files], cwd=directory, check=True, capture_output=True)
    node.kill()
    node.arguments.append("--client-cert-auth")
    for flag, file in (("--cert-file", "server.crt"), ("--key-file", "server.key"), ("--trusted-ca-file", "ca.crt")):
        node.flags[flag] = str(directory / file)
    node.flags["--listen-client-urls"] = node.flags["--advertise-client-urls"] = f"https://{anonymous.address}"
    node.start()

    def status(user, method, path):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(directory / "ca.crt")
        context.load_cert_chain(directory / f"{user}.crt", directory / f"{user}.key")
        try:
            with closing(HTTPSConnection("127.0.0.1", node.port, context=context)) as connection:
                connection.request(method, f"/v1/{path}")
                return connection.getresponse().status
        except ConnectionError:
            return 0

    cluster.until("the reader reads", lambda: status("reader", "GET", "kv/app/setting") == 200)
    assert status("reader", "GET", "kv/secret") == status("reader", "PUT", "kv/app/setting") == 403
    assert status("stranger", "GET", "kv/app/setting") == status("stranger", "GET", "agent/self") == 403
    assert status("reader", "GET", "kv/secret?token=root:root-password") == 200


def test_a_repeated_attribute_of_a_policy_grants_no_more_than_in_consul(anonymous):
    root = anonymous._replace(token=anonymous._replace(token="root:root-password").put("acl/bootstrap")["SecretID"])
    cases = {
        ("write", "read"): 403,
        ("read", "write"): 200,
        ("deny", "write"): 403,
    }
    for values, status in cases.items():
        acl, policy = ("\n".join(f'{name} = "{it}"' for it in values) for name in ("acl", "policy"))
        # Separate blocks add up.
        rules = f'{acl} key "once" {{ {policy} }} key "twice" {{ policy = "write" }} key "twice" {{ policy = "read" }}'
        api = root._replace(token=new_token(root, "-".join(values), rules)["SecretID"])
        assert [api.call("PUT", it).status for it in ("acl/token", "kv/once", "kv/twice")] == [status, status, 200], values
