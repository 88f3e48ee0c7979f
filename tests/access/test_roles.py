"""Roles on all APIs, groups of OpenID tokens, the file of `quorate access`, and a second password."""

import json
import subprocess
from contextlib import closing

import pytest
from clusters import http
from kafka_connection import SECRET, Connection, error_codes
from openid_provider import Provider
from registries import Agent
from restoring import at, await_ranges, b64, restore, run, start_at_level_0
from scram_client import scram
from wire import Error, Status

FLAGS = ("--redis", "--redis-shards=1", "--consul", "--bcrypt-cost=4")
ROOT, OK = f"--user=root:{SECRET}", Status("OK")
GRANTS = "--etcd /shop/ --redis shop:* --topic orders --consul-key shop/*"
TOPIC_REFUSED = 29
FILE = """
[roles.shop]
oidc-group = ["shop-team"]
etcd = ["/shop/"]
redis = ["shop:*"]
channel = ["news"]
topic = ["orders"]
read-only.service = ["Payment"]

[users.root]
roles = ["root"]

[users.ann]
roles = ["shop"]
subject = ["4711"]
initial-password-file = "ann.password"
group = ["ann-*"]
read-only.redis = ["prices:*"]
write-only.topic = ["logs"]
"""


def do(cluster, line, code=0):
    done = run(cluster, *line.split(), ROOT, *at(cluster.nodes[0]), code=code)
    return done.stdout + done.stderr


def enable(cluster, *lines):
    for line in f"user add root:{SECRET}", "auth enable", *lines:
        do(cluster, line)


class Person:
    """Logs in to every API once, and keeps its connections."""

    def __init__(self, cluster, name, password):
        self.node, self.name, self.password = cluster.nodes[0], name, password
        self.redis = cluster.connect()
        assert self.redis.ask("AUTH", name, password) == OK
        self.kafka = cluster.cleanup.enter_context(closing(Connection(self.node.kafka_port)))
        assert self.kafka.log_in(name, password) == 0
        status, body = log_in_to_etcd(self.node, name, password)
        assert status == 200
        self.token = json.loads(body)["token"]

    def reads(self, name="shop", topic="orders"):
        """Whether etcd, Redis, Kafka and Consul permit a read."""
        request = json.dumps({"key": b64(f"/{name}/a")}).encode()
        topics = self.kafka.ask("Metadata", 4, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)
        return [
            http(self.node, "/v3/kv/range", request, {"Authorization": self.token})[0] == 200,
            not isinstance(self.redis.ask("GET", f"{name}:a"), Error),
            TOPIC_REFUSED not in error_codes(topics),
            Agent(self.node.port, f"{self.name}:{self.password}").call("GET", f"kv/{name}/a").status == 404,
        ]


def log_in_to_etcd(node, name, password):
    return http(node, "/v3/auth/authenticate", json.dumps({"name": name, "password": password}).encode())


@pytest.mark.full
def test_the_claim_of_groups_may_lie_below_a_key_with_dots(cluster):
    provider = cluster.cleanup.enter_context(closing(Provider(cluster.directory)))
    cluster.start(1, (*FLAGS, *provider.flags, "--oidc-groups-claim=resource_access.db.example.org.roles"))
    enable(cluster, "role add shop", "role grant shop --redis shop:* --oidc-group team")
    for client, logs_in in ("db.example.org", True), ("db", False):
        token = provider.token("kim", resource_access={"db": {}, client: {"roles": ["team"]}})
        assert (cluster.connect().ask("AUTH", token) == OK) == logs_in


def test_a_role_and_a_group_give_rights_on_all_apis_and_changes_reach_open_connections(cluster):
    provider = cluster.cleanup.enter_context(closing(Provider(cluster.directory)))
    [node] = cluster.start_kafka(1, (*FLAGS, *provider.flags))
    enable(cluster, "user add ann:a", "role add shop", "role add base", f"role grant shop {GRANTS} --oidc-group shop-team")
    for line in "role grant base --redis base:* --oidc-group all", "user grant-role ann shop", "user grant-role ann base":
        do(cluster, line)
    ann = Person(cluster, "ann", "a")
    # The token named root is no user, and its group named root gives nothing.
    member = Person(cluster, "default", provider.token("root", groups=["root", "shop-team", "all"]))
    for person in ann, member:
        cluster.until("the registry has the role", lambda it=person: all(it.reads()))
        assert not any(person.reads("other", "other"))
        assert person.redis.ask("MGET", "shop:a", "base:a") == [None, None]
    assert member.redis.ask("ACL", "WHOAMI") == b"oidc:root"
    assert http(node, "/v3/kv/put", json.dumps({"key": b64("/shop/b")}).encode(), {"Authorization": member.token})[0] == 200
    assert log_in_to_etcd(node, "default", provider.token("eve", groups=["root", "shop"]))[0] != 200
    do(cluster, "role grant root --oidc-group admins")
    administrator = cluster.connect()
    assert administrator.ask("AUTH", provider.token("ann", groups=["admins"])) == OK
    assert administrator.ask("ACL", "WHOAMI") == b"oidc:ann"
    for request in "topic write orders", "redis GET shop:1", "consul-key read shop/a", "etcd read /shop/a":
        assert "role shop" in do(cluster, f"user can ann {request}")

    do(cluster, "role revoke shop --oidc-group shop-team")
    cluster.until("the registry has the change", lambda: not member.reads()[3])
    assert not any(member.reads()) and all(ann.reads())
    assert "nothing was revoked" in do(cluster, f"role revoke shop {GRANTS} --topic other", code=1)
    do(cluster, f"role revoke shop {GRANTS}")
    assert not any(ann.reads()[:3])
    cluster.until("the registry has the change", lambda: not any(ann.reads()))

    assert "also gives" in do(cluster, "grant ann --etcd /")
    effective = json.loads(do(cluster, "user get ann --json"))["effective_rights"]
    assert {("service", "*"), ("consul-key", "*"), ("redis", "base:*")} <= {(it["kind"], it["name"]) for it in effective}


def test_consuls_roles_are_the_clusters_roles(cluster):
    [node] = cluster.start(1, FLAGS[2:])
    enable(cluster, "user add ann:a", "role add shop", "role grant shop --consul-key shop/*")
    root = Agent(node.port, f"root:{SECRET}")

    def put(path, **body):
        reply = root.call("PUT", f"acl/{path}", body)
        assert reply.status == 200, reply
        return json.loads(reply.body)

    def reads(token):
        return [Agent(node.port, token).call("GET", f"kv/{key}/a").status == 404 for key in ("shop", "web")]

    cluster.until("the registry has the users", lambda: root.call("GET", "acl/roles").status == 200)
    put("policy", Name="web", Rules='key_prefix "web/" { policy = "read" }')
    role = put("role", Name="web", Policies=[{"Name": "web"}])
    token = put("token", Roles=[{"Name": "shop"}, {"ID": role["ID"]}])
    assert reads(token["SecretID"]) == [True, True]
    assert root.call("PUT", "acl/token", {"Roles": [{"Name": "root"}]}).status != 200
    assert put(f"role/{role['ID']}", Name="site", Policies=[{"Name": "web"}])["ID"] == role["ID"]
    assert [it["Name"] for it in root.get("acl/roles")] == ["shop", "site"]
    assert [it["AccessorID"] for it in root.get(f"acl/tokens?role={role['ID']}")] == [token["AccessorID"]]
    assert root.call("GET", "acl/role/name/web").status == 404
    do(cluster, "user grant-role ann site")
    cluster.until("the user has the policy", lambda: reads("ann:a") == [False, True])
    assert root.call("DELETE", f"acl/role/{role['ID']}").status == 400
    for line in "role delete shop", "role add shop", "role grant shop --consul-key shop/*":
        do(cluster, line)
    cluster.until("the token has lost the role", lambda: reads(token["SecretID"]) == [False, True])


def test_a_file_is_applied_whole_shown_first_and_exported_again(cluster):
    [node] = cluster.start(1, FLAGS)
    enable(cluster, "user add old:o", "grant old --subject 4711 --topic orders", "role add shop", "role grant-permission shop read a c")
    file = cluster.directory / "access.toml"
    (cluster.directory / "ann.password").write_text("hunter2\n")

    def apply(text, flags="", code=0):
        file.write_text(text)
        output = do(cluster, f"access apply {file} {flags}", code)
        assert "hunter2" not in output
        return output

    before = do(cluster, "access export")
    shown = apply(FILE, "--dry-run")
    assert {"- user old", "+ user ann: role shop", "+ user ann: password", "= role shop: etcd [a, c) (read)"} <= set(shown.splitlines())
    assert "add --yes" in apply(FILE, code=2)
    for old, new, code, complaint in [
        ('group = ["ann-*"]', 'password = "hunter2"', 2, "line 17: password is no key"),
        ('group = ["ann-*"]', "password = hunter2", 2, "line 17: "),
        ('["logs"]', '["a*b"]', 1, "line 19: "),
        ('roles = ["shop"]', 'roles = ["shoq"]', 1, "line 14: the file defines no role shoq"),
        ('roles = ["root"]', "", 1, "must have the user root"),
        ('roles = ["root"]', 'roles = ["root"]\nsubject = ["4711"]', 1, "belongs to the user"),
    ]:
        assert complaint in apply(FILE.replace(old, new), "--yes", code)
    assert do(cluster, "access export") == before

    assert json.loads(apply(FILE, "--yes --json").partition("\n")[0])["applied"]
    ann = cluster.connect()
    assert ann.ask("AUTH", "ann", "hunter2") == OK and ann.ask("MGET", "shop:1", "prices:1") == [None, None]
    exported, revision = do(cluster, "access export"), do(cluster, "auth status")
    assert all(apply(text).endswith("Nothing to change\n") for text in (FILE, exported))
    assert do(cluster, "auth status") == revision
    narrower = FILE.replace('channel = ["news"]', 'read-only.channel = ["news"]').replace('read-only.redis = ["prices:*"]', "")
    assert "2 changes applied" in apply(narrower)
    assert all(isinstance(ann.ask(*line.split()), Error) for line in ("GET prices:1", "PUBLISH news x"))
    assert "Nothing to change" in apply(narrower)

    apply(FILE.replace('roles = ["shop"]', 'roles = ["root"]'))
    file.write_text(FILE)
    assert "your own login" in run(cluster, "access", "apply", file, "--user=ann:hunter2", *at(node), code=1).stderr


def test_a_file_ends_names_as_the_commands_do_and_an_export_has_the_ended_ones(cluster):
    cluster.start(1, FLAGS[3:])
    enable(cluster, "user add ann:a")
    file = cluster.directory / "access.toml"

    def apply(text, flags="", code=0):
        file.write_text(f'[users.root]\nroles = ["root"]\n{text}')
        return do(cluster, f"access apply {file} {flags}", code)

    names = '[users.ann]\ncertificate = ["CN=web", "web"]\n'
    assert "bare name of these users: ann" in apply(names, "--dry-run")
    apply(names)
    assert "revoke both names" in apply(names.replace(', "web"', ""), code=1)
    apply("[users.ann]\n")
    exported = do(cluster, "access export")
    assert "ended.certificate = [" in exported and '"CN=web"' in exported
    do(cluster, "user delete ann")
    file.write_text(exported)
    assert "+ user ann: certificate ann (ended)" in do(cluster, f"access apply {file}")
    assert "Nothing to change" in do(cluster, f"access apply {file}")
    assert do(cluster, "access export") == exported


def keep_old(cluster, name, password):
    words = [cluster.binary, "user", "passwd", name, "--keep-old", "--interactive=false", ROOT, *at(cluster.nodes[0])]
    return subprocess.run(words, input=f"{password}\n", capture_output=True, text=True, check=False)


def test_two_passwords_log_in_everywhere_and_the_end_of_the_old_one_spares_the_new_logins(cluster):
    [node] = cluster.start_kafka(1, FLAGS)
    enable(cluster, "user add ann:old", f"grant ann {GRANTS}")

    def logins(password):
        yield log_in_to_etcd(node, "ann", password)[0] == 200
        yield cluster.connect().ask("AUTH", "ann", password) == OK
        yield Agent(node.port, f"ann:{password}").call("GET", "kv/shop/a").status == 404
        with closing(Connection(node.kafka_port)) as connection:
            yield connection.log_in("ann", password) == 0
        for bits in 256, 512:
            with closing(Connection(node.kafka_port)) as connection:
                yield not scram(connection, "ann", password, bits)[1]

    early = Person(cluster, "ann", "old")
    assert keep_old(cluster, "ann", "new").returncode == 0
    assert "two passwords already" in keep_old(cluster, "ann", "third").stderr
    assert all(logins("old")) and all(logins("new")) and not any(logins("third"))
    late, new = Person(cluster, "ann", "old"), Person(cluster, "ann", "new")
    assert all(early.reads()) and json.loads(do(cluster, "user get ann --json"))["has_old_password"]
    doctor = [cluster.binary, "doctor", ROOT, *at(node)]
    assert "old-password" in subprocess.run(doctor, capture_output=True, text=True, check=False).stdout
    do(cluster, "user passwd ann --drop-old")
    cluster.until("the registry has the change", lambda: Agent(node.port, "ann:old").call("GET", "kv/shop/a").status == 403)
    assert not any(logins("old")) and all(new.reads())
    for person in early, late:
        assert http(node, "/v3/auth/user/get", b'{"name": "ann"}', {"Authorization": person.token})[0] != 200
        with pytest.raises(OSError):
            person.kafka.ask("Metadata", 4)


@pytest.mark.full
@pytest.mark.parametrize("flags", [FLAGS[3:], FLAGS], ids=["bbolt", "all keyspaces"])
def test_a_backup_keeps_roles_groups_and_both_passwords(cluster, flags):
    [node] = cluster.start(1, flags)
    enable(cluster, "user add ann:old", "role add shop", f"role grant shop {GRANTS} --oidc-group team", "user grant-role ann shop")
    assert keep_old(cluster, "ann", "new").returncode == 0
    before, backup = do(cluster, "access export"), cluster.directory / "backup"
    do(cluster, f"snapshot save {backup}")
    [node] = restore(cluster, backup, 1, flags)
    assert do(cluster, "access export") == before and "team" in before
    assert [log_in_to_etcd(node, "ann", it)[0] for it in ("old", "new")] == [200, 200]


@pytest.mark.full
def test_a_group_of_a_nested_claim_writes_to_shards_of_etcd(cluster):
    provider = cluster.cleanup.enter_context(closing(Provider(cluster.directory)))
    [node] = cluster.start(1, ("--shards=2", "--bcrypt-cost=4", "--oidc-groups-claim=realm.roles", *provider.flags))
    await_ranges(cluster, node, 2, 1)
    enable(cluster, "role add shop", "role grant shop --etcd /shop/ --oidc-group team")
    login = {"Authorization": provider.token("ann", realm={"roles": ["team"]})}
    assert [http(node, "/v3/kv/put", json.dumps({"key": b64(it)}).encode(), login)[0] for it in ("/shop/a", "/b")] == [200, 403]


@pytest.mark.full
def test_below_their_level_the_commands_change_nothing_and_say_why(cluster):
    start_at_level_0(cluster, 1)
    file = cluster.directory / "access.toml"
    file.write_text("[users.ann]\n[roles.shop]\n[roles.new]\n")
    for line in "user add ann:old", "role add shop":
        do(cluster, line)
    refusals = [do(cluster, line, code=1) for line in ("role grant shop --topic t", f"access apply {file}")]
    assert all("feature level 21" in it for it in (*refusals, keep_old(cluster, "ann", "new").stderr))
    assert do(cluster, "access export") == "[roles.shop]\n\n[users.ann]\n"
