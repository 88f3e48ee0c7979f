"""Redis ACLs: beside Valkey, for every command, on open connections of all nodes, and beside the cluster's other users."""

from __future__ import annotations

import json
import shlex
import socket
from base64 import b64decode
from contextlib import closing, suppress
from pathlib import Path

import pytest
from clusters import FOUR_SHARDS, Cluster, http
from nodes import wait_until
from restoring import at, b64, etcd, restore, run
from test_redis_server import Server
from wire import Connection, Error, Push, Status

OK = Status("OK")
NO_AUTH = Error("NOAUTH Authentication required.")
NO_KEY = Error("NOPERM No permissions to access a key")
WRONG = Error("WRONGPASS invalid username-password pair or user is disabled.")
CLOSED = Error("the connection was closed")
CHEAP_HASHES = ("--bcrypt-cost", "4")


@pytest.fixture(scope="module")
def running(binary, tmp_path_factory):
    with closing(Cluster(binary, tmp_path_factory.mktemp("acl"))) as cluster:
        cluster.start(1, FOUR_SHARDS)
        yield cluster


@pytest.fixture
def shared(running):
    clean(running.connect())
    return running


def clean(admin):
    admin.pipeline([("ACL", "DELUSER", "u"), ("ACL", "LOG", "RESET"), ("FLUSHALL",)])


def ask(connection, line=""):
    """The reply to a request, or without one the next reply or push."""
    try:
        return connection.ask(*shlex.split(line)) if line else connection.read()
    except ConnectionError:
        return CLOSED


def log_in(cluster, login, node=None):
    connection = cluster.connect(node)
    assert ask(connection, f"AUTH {login}") == OK
    return connection


def user(cluster, rules, node=None):
    """A connection of the user `u`, which has these rules."""
    assert ask(cluster.connect(), f"ACL SETUSER u reset on >p {rules}") == OK
    return log_in(cluster, "u p", node)


def replies(port, case):
    with closing(Connection(port)) as admin, closing(Connection(port)) as other:
        clean(admin)
        is_logged_in = False
        for line in case.split(";"):
            if line == "LOG":
                yield [entry[:10] for entry in ask(admin, "ACL LOG")]
                continue
            if line.startswith(">") and not is_logged_in:
                yield ask(other, "AUTH u p")
                is_logged_in = True
            yield ask(other if line.startswith(">") else admin, line.removeprefix(">"))


def test_rules_and_refusals_are_those_of_valkey(shared):
    ports = shared.nodes[0].redis_port, shared.start_valkey()
    differences = []
    for case in Path(__file__).with_name("acl_cases.txt").read_text().splitlines()[1:]:
        ours, theirs = (list(replies(port, case)) for port in ports)
        differences += [(case, place, *pair) for place, pair in enumerate(zip(ours, theirs)) if pair[0] != pair[1]]
    assert not differences, "\n".join(map(str, differences))


def all_commands(connection):
    """The name, arity, flags and key specs of each command that has no subcommands, and of each subcommand."""
    for command in ask(connection, "COMMAND"):
        for name, arity, flags, *_, key_specs, _ in command[9] or [command]:
            yield name.decode(), abs(arity), {flag.text for flag in flags}, key_specs


def test_a_user_without_the_command_is_refused_for_every_command(shared):
    client = user(shared, "~* &* +multi +discard +eval +select|0")
    commands = [it for it in all_commands(shared.connect()) if "no_auth" not in it[2]]
    assert len(commands) > 300
    for name, arity, _, _ in commands:
        words = [*name.split("|"), *["1"] * arity][:arity]
        refusal = f"User u has no permissions to run the '{name}' command"
        if name not in ("multi", "discard", "eval"):
            direct, _, queued, *_ = client.pipeline([words, ["MULTI"], words, ["DISCARD"], ["SELECT", 0]])
            assert direct.text.endswith(f"NOPERM {refusal}") and queued == direct, name
            in_script = client.ask("EVAL", "return redis.pcall(unpack(ARGV))", 0, *words).text
            assert in_script.endswith(refusal) or "not allowed from script" in in_script, name
    assert ask(user(shared, "~* &*"), "MULTI").text.startswith("NOPERM")


def test_a_user_without_the_key_is_refused_for_every_command(shared):
    client, checked = user(shared, "+@all ~other"), 0
    for name, arity, flags, key_specs in all_commands(shared.connect()):
        # A channel and a cursor are only routed like keys.
        if not key_specs and name not in ("sync", "psync", "import") or "pubsub" in flags or name == "clusterscan":
            continue
        words = {"xread": "xread streams 1 0", "xreadgroup": "xreadgroup group g c streams 1 0"}.get(name, "").split()
        words = words or [*name.split("|"), *["1"] * 9][: arity + ("no_mandatory_keys" in flags)]
        assert client.ask(*words) == NO_KEY, name
        in_script = client.ask("EVAL", "return redis.pcall(unpack(ARGV))", 0, *words).text
        assert in_script.endswith("No permissions to access a key") or "not allowed from script" in in_script, name
        checked += 1
    assert checked > 200 and ask(shared.connect(), "DBSIZE") == 0


def test_an_import_does_not_publish_on_a_channel_that_the_user_lacks(shared):
    assert "part of an import" in ask(user(shared, "+@all ~*"), "IMPORT 1 0 3 SPUBLISH news text").text


def test_a_broadcast_names_only_keys_that_the_user_may_read(shared):
    client, admin = user(shared, "+@all ~own* %W~blind"), shared.connect()
    client.pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "ON", "BCAST")])
    for key in "other{a}", "blind", "own{a}":
        admin.ask("SET", key, 1)
    assert client.read() == Push([b"invalidate", [b"own{a}"]])


def check_that_reduced_rules_end_what_they_no_longer_permit(cluster, nodes):
    admin = cluster.connect()
    library = "#!lua name=acl\nredis.register_function('get', function(_, names) return redis.call('get', names[1]) end)"
    admin.ask("FUNCTION", "LOAD", "REPLACE", library)
    for node in nodes:
        idle = user(cluster, "+@all ~* &*", node)
        blocked, waiting, subscriber, listener, queuing, monitor = (log_in(cluster, "u p", node) for _ in range(6))
        blocked.send("BLPOP", "lost", 0)
        waiting.send("BLPOP", "kept", 0)
        cluster.until("both wait", lambda idle=idle: b"blocked_clients:2" in ask(idle, "INFO clients"))
        ask(subscriber, "SUBSCRIBE kept lost")
        ask(subscriber)
        ask(listener, "SUBSCRIBE kept")
        queuing.pipeline([("MULTI",), ("SET", "lost", 1)])
        assert ask(monitor, "MONITOR") == OK

        assert ask(admin, "ACL SETUSER u resetkeys resetchannels ~kept* &kept -monitor") == OK
        assert ask(idle, "GET lost") == NO_KEY
        # Some of these keys are in shards that other nodes lead.
        for home in (f"kept{number}" for number in range(8)):
            assert "ACL failure in script" in ask(idle, f"FCALL get 1 {home} lost").text
            assert "ACL failure in script" in ask(idle, f"FCALL get 2 {home} kept lost").text
            assert ask(idle, f"FCALL get 1 {home} kept9") is None
        admin.pipeline([("RPUSH", "lost", "a"), ("RPUSH", "kept", "b"), ("PUBLISH", "lost", "c"), ("PUBLISH", "kept", "d")])
        assert [ask(blocked), ask(subscriber)] == [NO_KEY, CLOSED]
        assert [ask(waiting), ask(listener)] == [[b"kept", b"b"], [b"message", b"kept", b"d"]]
        assert b"kept0" not in monitor.file.read()
        assert ask(queuing, "EXEC").text.startswith("EXECABORT")
        assert ask(admin, "LPOP lost") == b"a"
        assert ask(admin, "ACL DELUSER u") == 1
        assert [ask(idle, "PING"), ask(listener)] == [CLOSED] * 2


def test_reduced_rules_end_what_they_no_longer_permit(shared):
    check_that_reduced_rules_end_what_they_no_longer_permit(shared, shared.nodes)


@pytest.mark.full
def test_reduced_rules_hold_on_all_nodes_when_the_change_returns(cluster):
    check_that_reduced_rules_end_what_they_no_longer_permit(cluster, cluster.start(3, FOUR_SHARDS))


def test_a_login_ends_with_its_own_password_and_not_with_another(shared):
    admin, old, long = shared.connect(), user(shared, "+@all"), "x" * 200
    ask(admin, f"ACL SETUSER u >{long}")
    new = log_in(shared, f"u {long}")
    assert ask(shared.connect(), f"AUTH u {long[:-1]}") == WRONG
    ask(admin, "ACL SETUSER u <p")
    assert [ask(old, "PING"), ask(new, "PING")] == [CLOSED, Status("PONG")]
    ask(admin, "ACL SETUSER u off")
    assert ask(new, "PING") == CLOSED
    shared.until("it is logged", lambda: any('user="u"' in line and "127.0.0.1:" in line for line in shared.nodes[0].log.read_text().splitlines()))


@pytest.fixture
def closed_port():
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield held.getsockname()[1]


def test_a_redis_password_guards_backups_and_members_and_leaves_etcd_open(cluster, closed_port):
    [node] = cluster.start(1, ["--redis", *CHEAP_HASHES])
    admin, earlier = cluster.connect(), cluster.connect()
    for line in "SET key value", "ACL SETUSER ann on >of-ann +get ~key", "ACL SETUSER default >secret":
        assert ask(admin, line) == OK
    assert ask(earlier, "GET key") == NO_AUTH
    etcd(cluster, node, "kv/put", key=b64("key"), value=b64("of etcd"))

    backup = cluster.directory / "backup"
    save = ["snapshot", "save", backup, *at(node)]
    for proof in [], ["--salvage"], ["--redis-password=wrong"], ["--redis-user=ann", "--redis-password=of-ann"]:
        assert "a Redis password guards the data" in run(cluster, *save, *proof, code=1).stderr
    status, snapshot = http(node, "/v3/maintenance/snapshot", b"{}")
    file = b"".join(b64decode(json.loads(line)["result"].get("blob", "")) for line in snapshot.splitlines())
    assert status == 200 and b"of etcd" in file and b"redisUser" not in file

    read = {"commands": [[b64("STRLEN"), b64("key")]]}
    for login, said in (None, "NOAUTH"), (["ann", "of-ann"], "NOPERM"), (["default", "wrong"], "WRONGPASS"):
        body, headers = json.dumps(read | {"login": login}).encode(), {"Content-Type": "application/json"}
        assert said in http(node, "/console/api/redis/read", body, headers)[1]

    add = ["member", "add", "new", "--peer-urls", f"http://127.0.0.1:{closed_port}", "--learner"]
    changes = f"member remove {node.name};member promote {node.name};shards recover --all;shards drain {node.name}"
    give_up = ["member", "remove", node.name, "--lose-eventual-keys"]
    for words in add, [*add[:-1], "--data-node"], give_up, *map(str.split, changes.split(";")):
        assert "a Redis password guards the data" in run(cluster, *words, *at(node), code=1).stderr, words
    assert ask(admin, "ACL SETUSER saver on >s ~* +sync +acl|list") == OK
    saver = ["--redis-user=saver", "--redis-password=s"]
    for proof in ["--redis-password=wrong"], saver:
        assert "ACL SETUSER" in run(cluster, *add, *proof, *at(node), code=1).stderr
    run(cluster, *save, *saver)
    assert http(node, "/v3/cluster/member/remove", b'{"ID": 1}')[0] == 403
    header = {"quorate-redis-login-bin": b64("default secret")}
    assert "member not found" in http(node, "/v3/cluster/member/remove", b'{"ID": 1}', header)[1]
    run(cluster, *add, "--redis-password=secret", *at(node))
    for listed in "member", "shards":
        run(cluster, listed, "list", *at(node))

    # Roles give no access to Redis data if the Redis password came first.
    for words in "user add root:mine", "user grant-role root root", "auth enable":
        run(cluster, *words.split(), "--redis-password=secret", *at(node))
    assert ask(earlier, "AUTH root mine") == WRONG
    assert "a Redis password guards the data" in run(cluster, *save, "--user=root:mine", code=1).stderr
    run(cluster, *save, "--user=root:mine", "--redis-password=secret")

    [node] = restore(cluster, backup, 1)
    node.kill()
    node.start()
    cluster.await_ready(node)
    client = cluster.connect()
    lines = "GET key", "AUTH root mine", "AUTH ann of-ann", "GET key", "GET other", "AUTH secret"
    assert [ask(client, line) for line in lines] == [NO_AUTH, WRONG, OK, b"value", NO_KEY, OK]


@pytest.mark.full
def test_a_lone_survivor_checks_the_redis_password_against_the_users_that_it_last_knew(cluster):
    # Of two members, each has all entries that are committed.
    survivor, lost = cluster.start(2, ["--redis", "--redis-shards", "1"])
    assert ask(cluster.connect(), "CONFIG SET requirepass secret") == OK
    for node in lost, survivor:
        node.kill()
    survivor.start()
    cluster.until("status answers", lambda: "no leader" in (survivor.command("status") or ""))
    save = ["snapshot", "save", cluster.directory / "backup", "--salvage", *at(survivor)]
    assert "allow-backup" in run(cluster, *save, "--redis-password=secret", code=1).stderr
    (cluster.directory / survivor.name / "allow-backup").touch()
    assert "a Redis password guards the data" in run(cluster, *save, code=1).stderr
    run(cluster, *save, "--redis-password=secret")


@pytest.mark.full
def test_rules_restrict_users_with_roles_and_give_nothing_outside_redis(cluster):
    [node] = cluster.start(1, ["--redis", *CHEAP_HASHES])
    long = "x" * 100
    steps = f"user add root:{long};user grant-role root root;role add redis;user add ann:a;user grant-role ann redis;auth enable"
    for words in steps.split(";"):
        run(cluster, *words.split(), *at(node))
    assert ask(cluster.connect(), f"AUTH root {long[:-1]}y") == WRONG
    root, ann = log_in(cluster, f"root {long}"), log_in(cluster, "ann a")
    assert ask(ann, "ACL USERS") == [b"ann", b"default", b"root"]

    assert ask(ann, "ACL SETUSER eve on >e ~* &* +@all") == ask(ann, "ACL SETUSER ann >b") == OK
    assert "role root" in ask(ann, "ACL SETUSER root >mine").text
    for login in "eve:e", "ann:b":
        assert "authentication failed" in run(cluster, "get", "key", f"--user={login}", *at(node), code=1).stderr

    run(cluster, "user", "add", "bob:b", f"--user=root:{long}", *at(node))
    assert ask(cluster.connect(), "AUTH bob b") == WRONG
    run(cluster, "user", "grant-role", "bob", "redis", f"--user=root:{long}", *at(node))
    log_in(cluster, "bob b")

    assert ask(root, "ACL SETUSER ann resetkeys ~own") == OK
    assert [ask(ann, "GET other"), ask(log_in(cluster, "ann a"), "GET own")] == [NO_KEY, None]
    assert "has a role" in ask(root, "ACL DELUSER ann").text
    assert ask(root, "ACL SETUSER ann resetpass") == ask(root, "ACL SETUSER default >secret") == OK
    assert [ask(ann, "PING"), ask(cluster.connect(), "AUTH ann a")] == [CLOSED, WRONG]
    run(cluster, "snapshot", "save", cluster.directory / "backup", f"--user=root:{long}", *at(node))


def first_reply(server, *words):
    """Starts a server, and sends `GET` as soon as its port takes a connection."""
    server.launch(*words)
    connections = []

    def is_connected():
        with suppress(ConnectionRefusedError):
            connections.append(server.connect())
        return bool(connections)

    wait_until([server], "the port is open", is_connected)
    return ask(connections[0], "GET key"), connections[0]


@pytest.mark.full
def test_configured_users_hold_from_the_first_request_and_a_file_is_loaded_and_saved(cluster):
    server = Server(cluster)
    file = server.dir / "users.acl"
    client = server.start()
    assert ask(client, "SET key value") == ask(client, "ACL SETUSER made on >m +ping") == OK
    assert "not configured to use an ACL file" in ask(client, "ACL SAVE").text
    server.shut_down(client)

    file.write_text("user ann on >a +get\nuser bob on +none\n")
    code, said = server.run("--aclfile", file)
    assert code != 0 and "line 2" in said and "+none" in said
    file.write_text("user ann on >a +get ~key\nuser bob on >b\n")
    reply, client = first_reply(server, "--aclfile", file, "--requirepass", "first")
    assert [reply, ask(client, "AUTH first")] == [NO_AUTH, OK]
    assert ask(client, "ACL USERS") == [b"ann", b"bob", b"default", b"made"]
    assert ask(client, "CONFIG SET requirepass second") == OK
    assert ask(client, "CONFIG GET requirepass") == [b"requirepass", b"second"]
    assert ask(server.connect(), "AUTH first") == WRONG
    server.shut_down(client)

    file.write_text("user ann on >a +get ~key\n")
    reply, client = first_reply(server, "--aclfile", file)
    assert [reply, ask(client, "AUTH second")] == [NO_AUTH, OK]
    assert ask(client, "ACL USERS") == [b"ann", b"default", b"made"]
    lines, ann = ask(client, "ACL LIST"), server.connect()
    assert ask(client, "ACL SAVE") == OK and file.read_bytes().splitlines() == lines
    assert ask(client, "ACL DELUSER made") == 1 and ask(client, "ACL LOAD") == ask(ann, "AUTH ann a") == OK
    file.write_text("user eve on\nnonsense\n")
    assert "no user was changed" in ask(client, "ACL LOAD").text
    assert [ask(client, "ACL LIST"), ask(ann, "GET key")] == [lines, b"value"]
    file.write_text("user eve on\n")
    assert [ask(client, "ACL LOAD"), ask(client, "ACL USERS"), ask(ann, "GET key")] == [OK, [b"default", b"eve"], CLOSED]
    assert ask(server.connect(), "GET key") == NO_AUTH


@pytest.mark.parametrize("saving", ["ACL SAVE", "CONFIG REWRITE"])
def test_a_server_starts_with_the_users_that_it_has_saved(cluster, saving):
    server = Server(cluster)
    settings, users = server.dir / "redis.conf", server.dir / "users.acl"
    users.touch()
    settings.write_text(f"aclfile {users}\n" if saving == "ACL SAVE" else "")
    client = server.start(settings)
    assert client.ask("ACL", "SETUSER", 'a"b', "~f(*)", "&it's", "(~f(*) %R~g() &h(1) +get)", "(+set ~f(*))") == OK
    assert client.ask("ACL", "SETUSER", "split", "(+get", "~a)", "~b", "+set", "(~c)", "(~d", "+del)") == OK
    assert len(client.ask("ACL", "GETUSER", "split")[-1]) == 3
    lines = ask(client, "ACL LIST")
    assert ask(client, saving) == OK
    server.shut_down(client)
    _, client = first_reply(server, settings)
    assert ask(client, "ACL LIST") == lines
