"""The day after a leak: the logs name each client's address and credential, and a user's connections can be listed."""

import json
import ssl
import subprocess
from contextlib import closing
from http.client import HTTPConnection, HTTPSConnection

import wire
from clusters import http
from kafka_connection import SECRET, WITHIN_S, Connection, new_topic
from openid_provider import Provider
from restoring import at, b64, run

FLAGS = ("--redis", "--consul", "--bcrypt-cost", "4", "--audit", "--log-format", "json")
ROOT = f"--user=root:{SECRET}"
TYPED = "typed-into-the-wrong-field"
PUT = {"key": b64("a"), "value": b64("v")}


def enable_users(cluster, node):
    """ann may use the key `a` and nothing else."""
    for words in f"user add root:{SECRET}", f"user add ann:{SECRET}", "grant ann --etcd a --redis a", "auth enable":
        run(cluster, *words.split(), *at(node))


def keep(cluster, connection):
    return cluster.cleanup.enter_context(closing(connection))


def ask(connection, method, path, body=None, token=None):
    connection.request(method, path, json.dumps(body), {"Authorization": f"Bearer {token}"} if token else {})
    response = connection.getresponse()
    return response.status, response.read()


def address(client):
    return "{}:{}".format(*client.getsockname())


def await_line(cluster, node, **wanted):
    def matching():
        lines = [json.loads(line)["fields"] for line in node.log.read_text().splitlines(keepends=True) if line.endswith("}\n")]
        return [it for it in lines if it.items() >= wanted.items()]

    cluster.until(f"the log has {wanted}", lambda: bool(matching()))
    return matching()[0]


def listed(cluster, user, *flags, code=0):
    return json.loads(run(cluster, "user", "connections", user, "--json", *flags, code=code).stdout)


def use_every_api(cluster, node, password, tls=None):
    """Each client makes a change that ann may not make. Returns the addresses by API, and the token of the etcd API."""
    redis = keep(cluster, wire.Connection(node.redis_port, tls=tls))
    kafka = keep(cluster, Connection(node.kafka_port, tls=tls))
    opened = (HTTPSConnection("127.0.0.1", node.port, context=tls) if tls else HTTPConnection("127.0.0.1", node.port) for _ in range(3))
    etcd, consul, console = (keep(cluster, it) for it in opened)
    token = None
    if password:
        assert redis.ask("AUTH", "ann", password) == wire.Status("OK") and kafka.log_in("ann", password) == 0
        token = json.loads(ask(etcd, "POST", "/v3/auth/authenticate", {"name": "ann", "password": password})[1])["token"]
    assert "NOPERM" in str(redis.ask("SET", "b", "v"))
    assert kafka.ask("CreateTopics", 7, Topics=[new_topic("b")])["Topics"][0]["ErrorCode"] == 29
    assert ask(etcd, "POST", "/v3/kv/put", PUT | {"key": b64("b")}, token)[0] == 403
    assert ask(consul, "PUT", "/v1/kv/b", "v", password and f"ann:{password}")[0] == 403
    assert ask(console, "POST", "/console/api/samples", {}, token)[0] == 403
    sockets = {"redis": redis.socket, "kafka": kafka.socket, "etcd": etcd.sock, "consul": consul.sock, "console": console.sock}
    return {api: address(it) for api, it in sockets.items()}, token


def check_logs_and_list(cluster, node, addresses, credentials, *flags):
    """`credentials` gives the kind and the id of an API's credential."""
    connections = {it["address"]: it for it in listed(cluster, "ann", *flags)["connections"]}
    for api, client in addresses.items():
        kind, name = credentials(api)
        assert [connections[client][it] for it in ("api", "credential", "credential_id")] == [api, kind, name]
        fields = {"user": "ann", "address": client, "credential": kind} | ({"credential_id": name} if name else {})
        await_line(cluster, node, message="access denied", api="admin" if api == "console" else api, **fields)
        if method := {"redis": "SET", "kafka": "CreateTopics", "etcd": "Put", "consul": "KeyWrite"}.get(api):
            await_line(cluster, node, method=method, **fields)


def test_passwords_and_tokens_are_named_on_every_api_and_never_logged(cluster):
    provider = keep(cluster, Provider(cluster.directory))
    [node] = cluster.start_kafka(1, (*FLAGS, *provider.flags))
    enable_users(cluster, node)
    addresses, session = use_every_api(cluster, node, SECRET)
    login = await_line(cluster, node, method="Authenticate", address=addresses["etcd"], credential="password")
    of_session = ("session", login["credential_id"])
    check_logs_and_list(cluster, node, addresses, lambda api: of_session if api in ("etcd", "console") else ("password", ""), ROOT, *at(node))

    run(cluster, "grant", "ann", "--subject", "4711", ROOT, *at(node))
    token = provider.token("4711", jti="t-1")
    addresses, _ = use_every_api(cluster, node, token)
    check_logs_and_list(cluster, node, addresses, lambda _: ("token", "id=t-1 subject=4711"), ROOT, *at(node))

    consul = keep(cluster, HTTPConnection("127.0.0.1", node.port))
    created = json.loads(ask(consul, "PUT", "/v1/acl/token", {}, f"root:{SECRET}")[1])
    assert ask(consul, "PUT", "/v1/kv/b", "v", created["SecretID"])[0] == 403
    await_line(cluster, node, method="KeyWrite", credential="consul-token", credential_id=created["AccessorID"])
    [connection] = listed(cluster, f"token:{created['AccessorID']}", ROOT, *at(node))["connections"]
    assert connection["address"] == address(consul.sock)

    redis = cluster.connect()
    redis.ask("AUTH", "ann", SECRET)
    assert "ACL failure in script" in str(redis.ask("EVAL", "return redis.call('SET', 'b', 1)", 0))
    await_line(cluster, node, message="access denied", resource="script", address=address(redis.socket))
    # The same denial is logged only once for a host and a credential.
    redis = cluster.connect()
    redis.pipeline([("AUTH", "ann", token), ("MULTI",), ("EVAL", "return redis.call('SET', 'b', 1)", 0), ("EXEC",)])
    await_line(cluster, node, message="access denied", resource="script", address=address(redis.socket))
    run(cluster, "user", "connections", "ann", f"--user=ann:{SECRET}", *at(node), code=1)
    await_line(cluster, node, api="admin", action="Connections", user="ann", credential="session")
    for secret in SECRET, session.rpartition(".")[2], token.rpartition(".")[2], created["SecretID"]:
        assert secret not in node.log.read_text()


def test_a_certificate_is_named_by_its_serial_number_and_subject(cluster):
    [node] = cluster.start_kafka(1, FLAGS)
    enable_users(cluster, node)
    for name, serial in ("ca", 1), ("node", 2), ("root", 3), ("ann", 0xABCD):
        words = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -set_serial {serial}"
        words += f" -addext subjectAltName=IP:127.0.0.1 -out {name}.crt -keyout {name}.key"
        words += "" if name == "ca" else " -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE"
        subprocess.run(words.split(), cwd=cluster.directory, check=True, capture_output=True)
    here = cluster.directory
    node.stop()
    node.arguments += ["--client-cert-auth", f"--trusted-ca-file={here}/ca.crt", f"--cert-file={here}/node.crt", f"--key-file={here}/node.key"]
    node.flags["--listen-client-urls"] = node.flags["--advertise-client-urls"] = f"https://127.0.0.1:{node.port}"
    node.start()
    root = f"--cacert={here}/ca.crt", f"--cert={here}/root.crt", f"--key={here}/root.key"
    cluster.until("the node serves", lambda: node.command("topic", "list", *root) is not None)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(here / "ca.crt")
    tls.load_cert_chain(here / "ann.crt", here / "ann.key")
    addresses, _ = use_every_api(cluster, node, None, tls)
    check_logs_and_list(cluster, node, addresses, lambda _: ("certificate", "serial=ABCD subject=CN=ann"), *root, *at(node))


def test_a_password_in_the_place_of_a_name_is_not_logged(cluster):
    [node] = cluster.start_kafka(1, (*FLAGS, "--log-level", "debug"))
    admin = cluster.connect()
    assert admin.ask("CONFIG", "SET", "requirepass", SECRET) == wire.Status("OK")
    swapped = f"--redis-user={TYPED}", "--redis-password=default", *at(node)
    for words in "user add eve:e", f"snapshot save {cluster.directory}/backup", "topic list":
        run(cluster, *words.split(), *swapped, code=1)
    assert admin.ask("CONFIG", "SET", "requirepass", "") == wire.Status("OK")
    enable_users(cluster, node)

    admin = cluster.connect()
    admin.ask("AUTH", "root", SECRET)
    admin.ask("ACL", "DELUSER", TYPED)
    admin.pipeline([("MULTI",), ("AUTH", TYPED, "ann"), ("EXEC",)])
    for words in ("AUTH", TYPED, "ann"), ("HELLO", 2, "AUTH", TYPED, "ann"):
        stranger = cluster.connect()
        assert "WRONGPASS" in str(stranger.ask(*words))
    for words in "get a", "topic list", f"topic list -b 127.0.0.1:{node.kafka_port}":
        run(cluster, *words.split(), f"--user={TYPED}:ann", *at(node), code=1)
    for words in "user delete", "user get", "grant --etcd a", "user quota set --requests 1":
        run(cluster, *words.split(), TYPED, ROOT, *at(node), code=1)
    run(cluster, "user", "get", TYPED, f"--user=ann:{SECRET}", *at(node), code=1)
    assert keep(cluster, Connection(node.kafka_port)).log_in(TYPED, "ann") == 58
    assert http(node, "/console/api/login", json.dumps({"name": TYPED, "password": "ann"}).encode())[0] == 400
    for path, token in ("/v1/kv/a", f"{TYPED}:ann"), ("/v1/kv/a", TYPED), ("/v3/kv/put", TYPED):
        assert http(node, path, json.dumps(PUT).encode(), {"Authorization": f"Bearer {token}"}, "PUT" if "v1" in path else "POST")[0] in (401, 403)

    admin = cluster.connect()
    admin.ask("AUTH", "root", SECRET)
    shown = [admin.ask("ACL", "LOG"), admin.ask("SLOWLOG", "GET"), admin.ask("CLIENT", "LIST"), http(node, "/metrics")]
    assert "(unknown)" in str(shown[0])
    for method in "AUTH", "Authenticate", "SaslAuthenticate":
        await_line(cluster, node, method=method, subject='"(unknown)"', credential="password")
    node.stop()
    assert TYPED not in str(shown) + node.log.read_text()


def test_the_list_has_all_members_and_names_a_silent_one(cluster):
    first, second, third = cluster.start(3, FLAGS)
    enable_users(cluster, first)
    clients = [cluster.connect(node) for node in (first, second, third)]
    for client in clients:
        cluster.until("ann has logged in", lambda client=client: client.ask("AUTH", "ann", SECRET) == wire.Status("OK"))

    def members():
        """None if a member was too slow."""
        output = first.command("user", "connections", "ann", "--json", ROOT)
        return output and sorted(it["member"] for it in json.loads(output)["connections"])

    cluster.until("all three are listed", lambda: members() == ["n1", "n2", "n3"])
    clients[1].close()
    cluster.until("the closed one is gone", lambda: members() == ["n1", "n3"])
    third.kill()

    def names_the_silent_one():
        command = [cluster.binary, "user", "connections", "ann", "--json", ROOT, *at(first)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=WITHIN_S, check=False)
        assert done.returncode == 1
        return [it["member"] for it in json.loads(done.stdout or "{}").get("unanswered", [])] == ["n3"]

    cluster.until("n3 is named", names_the_silent_one)
