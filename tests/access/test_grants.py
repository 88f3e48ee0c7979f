"""`quorate grant`, `revoke` and `user` manage one user on all APIs."""

import json
import subprocess
import urllib.error
import urllib.request
from contextlib import closing

import pytest
from kafka_connection import SECRET, WITHIN_S, Connection, error_codes, produce_request
from kafka_protocol import batch
from restoring import at, await_ranges, restore, run
from test_acl import CLOSED, OK, WRONG, ask

FLAGS = ("--redis", "--redis-shards", "1", "--bcrypt-cost", "4")
ROOT, SHOP = f"--user=root:{SECRET}", f"--user=shop:{SECRET}"
EVERYTHING = "--redis shop:* --channel news --topic orders --group shop-* --service web --consul-key shop/* --etcd /shop/"
TOPIC_REFUSED = 29


def do(cluster, line, user=ROOT, code=0, node=None):
    done = run(cluster, *line.split(), user, *at(node or cluster.nodes[0]), code=code)
    return done.stdout + done.stderr


def add_users(cluster):
    for line in f"user add root:{SECRET}", f"user add shop:{SECRET}", "auth enable":
        do(cluster, line)


def listed(cluster, name="shop"):
    return {(it["kind"], it["name"]) for it in json.loads(do(cluster, f"user get {name} --json"))["grants"]}


def redis(cluster, name="shop", password=SECRET):
    connection = cluster.connect()
    assert ask(connection, f"AUTH {name} {password}") == OK
    return connection


def is_allowed(connection, line):
    return "NOPERM" not in str(ask(connection, line))


def register(node, service):
    url, body = f"http://127.0.0.1:{node.port}/v1/agent/service/register", json.dumps({"Name": service, "Address": "127.0.0.1"})
    request = urllib.request.Request(url, body.encode(), {"X-Consul-Token": f"shop:{SECRET}"}, method="PUT")
    try:
        with urllib.request.urlopen(request, timeout=WITHIN_S) as response:
            return response.status
    except urllib.error.HTTPError as error:
        return error.code


def test_one_command_opens_all_apis_and_one_closes_them(cluster):
    [node] = cluster.start_kafka(1, (*FLAGS, "--consul"))
    add_users(cluster)
    assert "only at the end" in do(cluster, f"grant shop {EVERYTHING} --session a*b", code=1)
    do(cluster, f"grant shop {EVERYTHING}", SHOP, code=1)
    assert listed(cluster) == set()
    do(cluster, f"grant shop {EVERYTHING}")
    assert len(listed(cluster)) == EVERYTHING.count("--")
    run(cluster, "topic", "create", "orders", SHOP, "-b", f"127.0.0.1:{node.kafka_port}")
    keys, topics = redis(cluster), cluster.cleanup.enter_context(closing(Connection(node.kafka_port, "shop")))

    def produce(topic):
        return error_codes(topics.ask("Produce", 9, **produce_request(topic, batch(b"x"))))

    cluster.until("a record is written", lambda: not produce("orders"))
    assert (produce("other"), register(node, "web"), register(node, "other")) == ({TOPIC_REFUSED}, 200, 403)
    do(cluster, "put /shop/a 1", SHOP)
    do(cluster, "put /other 1", SHOP, code=1)
    for kind, name in {"etcd": "/shop/a", "topic": "orders", "service": "web", "channel": "news", "redis": "shop:1"}.items():
        assert f"\n{kind} " in do(cluster, f"user can shop {kind} write {name}", SHOP)
        assert do(cluster, f"user can shop {kind} write other", code=1).startswith("no: ")
    assert "permission denied" in do(cluster, "user can root topic read orders", SHOP, code=1)

    do(cluster, "grant shop --certificate CN=web")
    run(cluster, "acl", "add", "CN=web", "--allow=read", "--topic=logs", ROOT, "-b", f"127.0.0.1:{node.kafka_port}")
    assert "certificate CN=web" in do(cluster, "user can shop topic read logs")
    do(cluster, "revoke shop --certificate CN=web")
    do(cluster, "user can shop topic read logs", code=1)
    keys, topics = redis(cluster), cluster.cleanup.enter_context(closing(Connection(node.kafka_port, "shop")))

    assert "nothing was revoked" in do(cluster, "revoke shop --topic orders --group misspelt", code=1)
    do(cluster, f"revoke shop {EVERYTHING}")
    assert (listed(cluster), produce("orders"), register(node, "web")) == (set(), {TOPIC_REFUSED}, 403)
    assert not is_allowed(keys, "GET shop:1")
    for ending in ["revoke shop --all"], ["user delete shop", f"user add shop:{SECRET}"]:
        do(cluster, f"grant shop {EVERYTHING}")
        keys = redis(cluster)
        for line in ending:
            do(cluster, line)
        assert (listed(cluster), ask(keys, "GET shop:1")) == (set(), CLOSED)
        do(cluster, "put /shop/a 1", SHOP, code=1)


def test_a_grant_that_would_not_do_what_it_seems_to_is_refused_or_gets_a_note(cluster):
    cluster.start(1, FLAGS)
    add_users(cluster)
    assert "note" not in do(cluster, "grant shop --topic * --topic a* --session * --node web-1")
    for flags, code, words in (
        ("--topic a,b", 1, "repeat the flag"),
        ("--consul-key shop/", 0, "names one key"),
        ("--redis shop:", 0, "no prefix"),
        ("--topic a* --read-only", 0, "keeps all its rights"),
    ):
        assert words in do(cluster, f"grant shop {flags}", code=code)


def test_a_redis_grant_has_an_applications_commands_and_redis_users_are_users_too(cluster):
    [node] = cluster.start(1, FLAGS)
    add_users(cluster)
    do(cluster, "grant shop --redis shop:*")
    do(cluster, "grant shop --redis prices:* --channel news --read-only")
    shop = redis(cluster)
    allowed = "INFO;CLIENT SETNAME a;CLUSTER SLOTS;TASK.ADD shop:q id x;EVAL return(1) 1 shop:1;MGET shop:1 prices:1"
    refused = "FLUSHALL;FUNCTION FLUSH;SCRIPT FLUSH;SCAN 0;CLUSTERSCAN 0;CONFIG GET *;GET other;SET prices:1 1;PUBLISH news x"
    for lines, code in (allowed, 0), (refused, 1):
        for line in lines.split(";"):
            assert is_allowed(shop, line) == (code == 0), line
            do(cluster, f"user can shop redis {line}", code=code)

    assert ask(redis(cluster, "root"), "ACL SETUSER solo on >old ~a:* ~b:* +@all") == OK
    users = run(cluster, "user", "list", ROOT, *at(node))
    assert "solo" not in users.stdout and users.stderr.endswith("further users: solo\n")
    do(cluster, "revoke solo --redis a:*")
    assert {name for kind, name in listed(cluster, "solo") if kind == "redis"} == {"b:*"}
    subprocess.run([cluster.binary, "user", "passwd", "solo", "--interactive=false", ROOT, *at(node)], input=b"new\n", check=True)
    assert ask(cluster.connect(), "AUTH solo old") == WRONG
    solo = redis(cluster, "solo", "new")
    do(cluster, "user delete solo")
    assert ask(solo, "GET b:1") == CLOSED
    assert "user name not found" in do(cluster, "user get solo", code=1)


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.full)])
def test_an_etcd_cluster_takes_a_grant_and_a_backup_keeps_it(cluster, count):
    node = cluster.start(count, ("--bcrypt-cost", "4"))[0]
    add_users(cluster)
    for line in "user add other:o", "user get other", "user delete other", "put a/1 x":
        do(cluster, line)
    cluster.until("the grant is made", lambda: node.command("grant", "shop", "--etcd=a/", "--subject=42", "--read-only", ROOT))
    assert "belongs to the user shop" in do(cluster, "grant root --subject 42", code=1)
    backup = cluster.directory / "backup"
    run(cluster, "snapshot", "save", backup, ROOT, *at(node))
    [node] = restore(cluster, backup, 1, ())
    do(cluster, "get a/ --prefix", SHOP, node=node)
    do(cluster, "put a/1 x", SHOP, code=1, node=node)
    assert "subject" in do(cluster, "user get shop", SHOP, node=node)


@pytest.mark.full
def test_grants_hold_in_shards_of_etcd_and_a_revocation_ends_a_watch(cluster):
    [node] = cluster.start(1, ("--shards", "2", "--bcrypt-cost", "4"))
    await_ranges(cluster, node, 2, 1)
    add_users(cluster)
    do(cluster, "grant shop --etcd ! --etcd ~")
    for line, code in ("put !a 1", 0), ("put ~a before", 0), ("get ~ --prefix", 0), ("put a 1", 1), ("get ! ~b", 1):
        do(cluster, line, SHOP, code)
    events = cluster.directory / "events"
    with events.open("w") as output:
        watch = subprocess.Popen([cluster.binary, "watch", "~a", "--rev=1", SHOP, *at(node)], stdout=output)
    cluster.cleanup.enter_context(watch)
    cluster.cleanup.callback(watch.kill)
    cluster.until("the watch has an event", lambda: "before" in events.read_text())
    do(cluster, "revoke shop --etcd ~")
    do(cluster, "put ~a after")
    do(cluster, "put ~a 1", SHOP, code=1)
    assert watch.wait(WITHIN_S) != 0 and "after" not in events.read_text()


@pytest.mark.full
def test_a_backup_keeps_a_grant_on_redis(cluster):
    [node] = cluster.start(1, FLAGS)
    add_users(cluster)
    do(cluster, "grant shop --redis shop:*")
    backup = cluster.directory / "backup"
    run(cluster, "snapshot", "save", backup, ROOT, *at(node))
    restore(cluster, backup, 1)
    shop = redis(cluster)
    assert is_allowed(shop, "GET shop:1") and not is_allowed(shop, "GET other")


@pytest.mark.full
def test_a_grant_is_refused_until_the_last_member_is_upgraded(cluster, release_below):
    newer, cluster.binary = cluster.binary, release_below(18)
    nodes = cluster.start(3, ("--bcrypt-cost", "4"))
    cluster.binary = newer
    add_users(cluster)
    for node in nodes:
        if node is nodes[-1]:
            cluster.until("the level is named", lambda: "level 18" in do(cluster, "grant shop --etcd a/", code=1))
        node.kill()
        node.program = newer
        node.start()
        cluster.await_ready(node)
    cluster.until("the grant is made", lambda: nodes[0].command("grant", "shop", "--etcd=a/", ROOT))
    cluster.until("the grant holds", lambda: nodes[-1].command("put", "a/1", "x", SHOP))
