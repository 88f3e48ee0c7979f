"""No API is a way round the password or the permissions of another, and each denial is in the log."""

from clusters import http
from restoring import at, b64, run
from test_acl import CLOSED, NO_KEY, OK, WRONG, ask, log_in
from test_redis_server import Server

FLAGS = ("--redis", "--redis-shards", "1", "--bcrypt-cost", "4")
ROOT, SHOP, PASSWORD = "--user=root:r", "--user=shop:s", "--redis-password=secret"


def do(cluster, line, *flags, code=0):
    """Runs a command at the first node. Returns its output, or its errors if it is to fail."""
    node = cluster.nodes[0]
    where = ["-b", f"127.0.0.1:{node.kafka_port}"] if line.startswith(("topic", "acl")) else at(node)
    done = run(cluster, *line.split(), *flags, *where, code=code)
    return done.stderr if code else done.stdout


def await_denial(cluster, *parts):
    def is_logged():
        return any(all(part in line for part in ("access denied", *parts)) for line in cluster.nodes[0].log.read_text().splitlines())

    cluster.until(f"the log has {parts}", is_logged)


def test_a_redis_password_guards_feeds_their_topics_alarms_and_users(cluster):
    [node] = cluster.start_kafka(1, FLAGS)
    admin = cluster.connect()
    do(cluster, "feed create --keyspace redis --prefix app: --topic fed")
    for line in "ACL SETUSER other on >o ~other:* +@read", "CONFIG SET requirepass secret", "SET app:1 hidden":
        assert ask(admin, line) == OK
    cluster.until("the password opens the topic", lambda: "hidden" in do(cluster, "topic consume fed", PASSWORD))
    for line in "topic consume fed", "topic delete fed", "acl add eve --allow read --topic fed":
        assert "AUTHORIZATION_FAILED" in do(cluster, line, code=1), line
    assert "AUTHORIZATION_FAILED" in do(cluster, "topic consume fed --redis-user=other --redis-password=o", code=1)
    assert "Authentication failed" in do(cluster, "topic consume fed --redis-password=wrong", code=1)
    for line in "topic create open", "topic consume open", "topic delete open", "alarm list":
        do(cluster, line)
    alarm = "/v3/maintenance/alarm"
    assert http(node, alarm, b'{"action": "ACTIVATE", "alarm": "CORRUPT"}')[0] == 403
    assert http(node, alarm, b'{"action": "DEACTIVATE"}', {"quorate-redis-login-bin": b64("default secret")})[0] == 200
    for line in "feed delete fed", "user add root:r", "auth enable":
        assert "a Redis password guards the data" in do(cluster, line, code=1)
        assert "AUTHORIZATION_FAILED" in do(cluster, "topic consume fed", code=1)
        do(cluster, line, PASSWORD)


def test_write_alone_neither_closes_a_topic_nor_ends_a_feed_and_denials_are_logged(cluster):
    cluster.start_kafka(1, FLAGS)
    steps = "user add root:r;user add shop:s;role add shop;role grant-permission shop read shop/ --prefix;user grant-role shop shop"
    for line in *steps.split(";"), "topic create orders", "acl add shop --allow write --topic orders", "auth enable":
        do(cluster, line)
    create = "feed create --keyspace etcd --prefix shop/ --topic orders"
    assert "ALTER_CONFIGS" in do(cluster, create, SHOP, code=1)
    do(cluster, create, ROOT)
    for line, parts in {
        "feed delete orders": ("admin", "DeleteFeed", "orders"),
        "topic consume orders --follow": ("kafka", "Read", "Topic:orders"),
        "get payroll": ("etcd", "Range", "payroll"),
        "watch payroll": ("etcd", "Watch", "payroll"),
    }.items():
        do(cluster, line, SHOP, code=1)
        await_denial(cluster, 'user="shop"', *parts)


def test_rules_admit_a_user_of_the_cluster_before_or_after_auth_enable_with_or_without_the_role(cluster):
    cluster.start(1, FLAGS)
    early, late, rules = ("ann", "bob"), ("cat", "dan"), "on ~shop:* +@all -@dangerous"
    for name in "root", *early, *late:
        do(cluster, f"user add {name}:r")
    for line in "role add redis", "user grant-role bob redis", "user grant-role dan redis":
        do(cluster, line)
    assert [ask(cluster.connect(), f"ACL SETUSER {name} {rules}") for name in early] == [OK] * 2
    do(cluster, "auth enable")
    assert [ask(log_in(cluster, "root r"), f"ACL SETUSER {name} {rules}") for name in late] == [OK] * 2
    clients = {name: log_in(cluster, f"{name} r") for name in early + late}
    for client in clients.values():
        assert [ask(client, "SET shop:a 1"), ask(client, "GET payroll")] == [OK, NO_KEY]
        assert ask(client, "FLUSHALL").text.startswith("NOPERM")
    await_denial(cluster, "redis", 'user="ann"', "payroll")
    for line in "user delete ann", "user add ann:r", "user revoke-role bob redis":
        do(cluster, line, ROOT)
    for name in early:
        assert [ask(clients[name], "PING"), ask(cluster.connect(), f"AUTH {name} r")] == [CLOSED, WRONG]


def test_an_old_acl_file_restores_no_login_until_it_is_loaded(cluster):
    server = Server(cluster)
    file, names = server.dir / "users.acl", ("deleted", "off", "changed", "kept")
    file.write_text("".join(f"user {name} on >old +ping\n" for name in names))
    client = server.start("--aclfile", file)
    assert ask(client, "ACL DELUSER deleted") == 1
    assert ask(client, "ACL SETUSER off off") == ask(client, "ACL SETUSER changed resetpass >new") == OK
    server.shut_down(client)
    client = server.start("--aclfile", file)
    assert [ask(server.connect(), f"AUTH {name} old") for name in names] == [WRONG, WRONG, WRONG, OK]
    assert ask(server.connect(), "AUTH changed new") == ask(client, "ACL LOAD") == OK
    assert [ask(server.connect(), f"AUTH {name} old") for name in names] == [OK] * 4


def test_an_old_acl_file_restores_neither_wider_rules_nor_an_open_default(cluster):
    server = Server(cluster)
    file = server.dir / "users.acl"
    file.write_text("user default on nopass ~* &* +@all\nuser less on >p ~a ~b +get\nuser more on >p ~a +get\n")
    client = server.start("--aclfile", file)
    for line in "less resetkeys ~a", "more ~b", "default >new":
        assert ask(client, f"ACL SETUSER {line}") == OK
    server.shut_down(client)
    client = server.start("--aclfile", file)
    assert ask(client, "GET a").text.startswith("NOAUTH")
    for name in "less", "more":
        assert [ask(client, line) for line in (f"AUTH {name} p", "GET a", "GET b")] == [OK, None, NO_KEY]
    assert ask(client, "AUTH new") == OK
