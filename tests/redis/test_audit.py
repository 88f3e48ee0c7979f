"""`--audit` logs the changes of Redis clients, without their values."""

import json

from wire import encode

SECRET = "s3cr3t"


def entries(node):
    lines = [json.loads(line)["fields"] for line in node.log.read_text().splitlines(keepends=True) if line.endswith("}\n")]
    return [line for line in lines if "subject" in line]


def summary(node):
    return [(it["method"], it["subject"], it["code"], it.get("succeeded")) for it in entries(node)]


def start(cluster, *arguments):
    (node,) = cluster.start(1, ["--redis", "--log-format", "json", *arguments])
    return node, cluster.connect(), cluster.connect()


def test_each_change_is_logged_once_with_its_keys_and_outcome(cluster):
    node, client, other = start(cluster, "--audit")
    steps = [
        (["SET", "a", SECRET], ("SET", "db=0 a", "Ok", None)),
        (["GET", "a"], None),
        (["PUBLISH", "channel", SECRET], None),
        (["LPUSH", "a", SECRET], ("LPUSH", "db=0 a", "WRONGTYPE", None)),
        (["MSET", "b", SECRET, "db=1\n\x1b", SECRET], ("MSET", r'db=0 b "db=1\n\u{1b}"', "Ok", None)),
        (["EVAL", "return redis.error_reply('MINE ' .. ARGV[1])", 1, "c", SECRET], ("EVAL", "db=0 c", "OTHER", None)),
        (["EVAL_RO", "return 1", 0], None),
        (["TASK.ADD", "queue", "id", SECRET], ("TASK.ADD", "db=0 queue", "Ok", None)),
        (["TASK.DONE", "queue", "id", 1, SECRET], ("TASK.DONE", "db=0 queue", "STALETOKEN", None)),
        (["TASK.INFO", "queue", "id"], None),
        (["EVENT.APPEND", "log", "s", "NONE", "e1", "type", SECRET], ("EVENT.APPEND", "db=0 log", "Ok", None)),
        (["EVENT.APPEND", "log", "s", "NONE", "e2", "type", SECRET], ("EVENT.APPEND", "db=0 log", "WRONGVERSION", None)),
        (["EVENT.READ", "log", "s", 1], None),
        (["EVENTUAL.DECLARE", "cart:", "N", 1], ("EVENTUAL.DECLARE", "cart: N 1", "Ok", None)),
        (["HSET", "cart:1", "f", SECRET], ("HSET", "db=0 cart:1", "Ok", None)),
        (["MULTI"], None),
        (["SET", "dropped", SECRET], None),
        (["DISCARD"], None),
        (["MULTI"], None),
        (["DEL", "a"], None),
        (["SELECT", 3], None),
        (["SET", "d", SECRET], None),
        (["EXEC"], ("EXEC", "DEL db=0 a, SET db=3 d", "Ok", True)),
        (["FLUSHDB"], ("FLUSHDB", "db=3", "Ok", None)),
        (["CONFIG", "SET", "maxmemory", "1gb"], ("CONFIG SET", "maxmemory", "Ok", None)),
        (["SELECT", 0], None),
        (["WATCH", "b"], None),
        (["INCR", "b"], ("INCR", "db=0 b", "ERR", None)),
        (["DEL", "b"], ("DEL", "db=0 b", "Ok", None)),
        (["MULTI"], None),
        (["SET", "e", SECRET], None),
        (["EXEC"], ("EXEC", "SET db=0 e", "Ok", False)),
    ]
    for words, _ in steps:
        client.ask(*words)
    expected = [entry for _, entry in steps if entry]

    client.socket.sendall(encode("CLIENT", "REPLY", "SKIP") + encode("SET", "silent", SECRET) + encode("BLPOP", "list", 0))
    cluster.until("the client is blocked", lambda: b"blocked_clients:1" in other.ask("INFO", "clients"))
    other.socket.sendall(encode("BLPOP", "never", 0))
    other.close()
    expected += [("SET", "db=0 silent", "Ok", None), ("BLPOP", "db=0 never", "UNCERTAIN", None)]
    cluster.until("the client that left is logged", lambda: len(entries(node)) >= len(expected))
    assert summary(node) == expected

    cluster.connect().ask("RPUSH", "list", SECRET)
    assert client.read() == [b"list", SECRET.encode()]
    cluster.until("both are logged", lambda: len(entries(node)) >= len(expected) + 2)
    assert sorted(summary(node)[len(expected) :]) == [("BLPOP", "db=0 list", "Ok", None), ("RPUSH", "db=0 list", "Ok", None)]
    assert SECRET not in node.log.read_text()


def test_logins_and_refusals_are_logged_with_their_users(cluster):
    node, _, _ = start(cluster, "--audit", "--bcrypt-cost", "4")
    for words in (["user", "add", f"root:{SECRET}"], ["user", "grant-role", "root", "root"], ["auth", "enable"]):
        assert node.command(*words) is not None, words
    client = cluster.connect()
    client.ask("SET", "a", "v")
    client.ask("AUTH", "root", f"not {SECRET}")
    client.ask("HELLO", 2, "SETNAME", "auth", "AUTH", "root", SECRET)
    client.ask("SET", "a", "v")

    def logged():
        return [(it["user"], it["method"], it["subject"], it["code"]) for it in entries(node) if it["method"].isupper()]

    cluster.until("all are logged", lambda: len(logged()) >= 4)
    assert logged() == [
        ("default", "SET", "db=0 a", "NOAUTH"),
        ("default", "AUTH", "root", "WRONGPASS"),
        ("default", "HELLO", "root", "Ok"),
        ("root", "SET", "db=0 a", "Ok"),
    ]
    assert SECRET not in node.log.read_text()


def test_nothing_is_logged_without_the_flag(cluster):
    node, client, _ = start(cluster)
    client.ask("SET", "a", "v")
    node.stop()
    assert entries(node) == []
