"""Quotas of users and clients. A quota of one byte a second leaves a debt of hours, so no verdict depends on the host's speed."""

from __future__ import annotations

import json
import subprocess
import urllib.request
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing

from clusters import http
from kafka_connection import SECRET, Connection, produce_request
from kafka_protocol import batch
from nodes import WITHIN_S
from restoring import at, b64, end_hold, restore, run, start_at_level_0

ROOT = f"--user=root:{SECRET}"
LARGE = "x" * 20_000
THROTTLES = "quorate_client_quota_throttles_total"
INVALID_REQUEST = 42


def quota(cluster, node, *words, code=0):
    return run(cluster, "user", "quota", *words, *at(node), code=code)


def set_quota(cluster, node, *words):
    """The first quota is refused until the cluster has reached its feature level."""
    cluster.until("the quota is set", lambda: node.command("user", "quota", "set", *words) is not None)


def listed(cluster, node, *flags):
    outputs = []

    def is_listed():
        outputs.append(node.command("user", "quota", "list", "--json", *flags))
        return outputs[-1] is not None

    cluster.until("the quotas are listed", is_listed)
    quotas = json.loads(outputs[-1])["quotas"]
    return [(it["user"], it["kind"], it["per_second"]) for it in quotas]


def post(node, path, headers=None, **request):
    status, body = http(node, f"/v3/{path}", json.dumps(request).encode(), headers)
    assert status == 200, body
    return json.loads(body)


def held(cluster, *calls):
    """Starts the calls, and checks that none of them is answered."""
    pool = ThreadPoolExecutor(len(calls))
    cluster.cleanup.callback(pool.shutdown, wait=False)
    futures = [pool.submit(call) for call in calls]
    assert not wait(futures, timeout=0.5).done
    return futures


def kafka(cluster, node, user=None):
    return cluster.cleanup.enter_context(closing(Connection(node.kafka_port, user)))


def alter(broker, entity, validate_only=False, **rates):
    parts = [{"EntityType": kind, "EntityName": name} for kind, name in entity.items()]
    operations = [{"Key": key, "Value": rate or 0, "Remove": rate is None} for key, rate in rates.items()]
    answer = broker.ask("AlterClientQuotas", 1, Entries=[{"Entity": parts, "Ops": operations}], ValidateOnly=validate_only)
    return answer["Entries"][0]["ErrorCode"]


def test_one_bucket_holds_a_user_on_every_api_and_spares_its_lease(cluster):
    [node] = cluster.start_kafka(1, ("--redis", "--consul", "--audit"))
    for name in ("root", "ann"):
        run(cluster, "user", "add", f"{name}:{SECRET}", *at(node))
        run(cluster, "user", "grant-role", name, "root", *at(node))
    run(cluster, "user", "add", f"bob:{SECRET}", *at(node))
    run(cluster, "auth", "enable", *at(node))
    token = {"Authorization": post(node, "auth/authenticate", name="ann", password=SECRET)["token"]}
    lease = post(node, "lease/grant", token, TTL=600)["ID"]
    redis, broker = cluster.connect(), kafka(cluster, node, "ann")
    redis.ask("AUTH", "ann", SECRET)
    set_quota(cluster, node, "ann", "--bytes=1", ROOT)
    post(node, "kv/put", token, key=b64("key"), value=b64(LARGE))

    waiting = held(
        cluster,
        lambda: post(node, "kv/range", token, key=b64("key"))["count"] == "1",
        lambda: redis.ask("INCR", "count") == 1,
        lambda: len(broker.ask("Metadata", 4, Topics=[])["Brokers"]) == 1,
        lambda: http(node, "/v1/catalog/services", headers={"X-Consul-Token": f"ann:{SECRET}"})[0] == 200,
    )
    assert post(node, "lease/keepalive", token, ID=lease)["result"]["TTL"] == "600"
    assert kafka(cluster, node, "ann").ask("Heartbeat", 4, GroupId="group", MemberId="member")["ThrottleTimeMs"] == 0
    run(cluster, "put", "other", "value", ROOT, *at(node))
    assert node.command("user", "quota", "remove", "ann", f"--user=bob:{SECRET}") is None
    assert node.metric(THROTTLES) > 0

    quota(cluster, node, "remove", "ann", ROOT)
    assert all(it.result(WITHIN_S) for it in waiting)
    cluster.until("it is logged", lambda: "ann requests 0 bytes 1" in node.log.read_text())
    assert quota(cluster, node, "remove", "nobody", ROOT, code=1).stderr.endswith("there is no user nobody\n")


def test_an_etcd_cluster_gets_quotas_and_keeps_them(cluster):
    first, second, _ = cluster.start(3, ())
    assert first.command("user", "quota", "set", "ann", "--requests=5") is None, "there is no such user"

    def is_added():
        first.command("user", "add", f"ann:{SECRET}")
        return first.command("user", "get", "ann") is not None

    cluster.until("the user is added", is_added)
    set_quota(cluster, first, "ann", "--requests=5")
    set_quota(cluster, second, "--each-user", "--bytes=1.5MiB")
    for size in ("0", "0.5", "-1", "fast"):
        assert first.command("user", "quota", "set", "ann", f"--bytes={size}") is None
    both = [("<default>", "bytes", 3 << 19), ("ann", "requests", 5)]
    second.stop()
    second.start()
    cluster.await_ready(second)
    assert listed(cluster, second) == both
    backup = cluster.directory / "backup"
    cluster.until("the backup is saved", lambda: second.command("snapshot", "save", str(backup)) is not None)
    [node] = restore(cluster, backup, 1, ())
    assert listed(cluster, node) == both
    run(cluster, "user", "delete", "ann", *at(node))
    assert listed(cluster, node) == both[:1]


def test_a_refused_first_quota_says_that_the_level_will_rise(cluster):
    first, second, third = start_at_level_0(cluster, 3)
    end_hold(cluster, [first, second])
    third.stop()
    command = [cluster.binary, "user", "quota", "set", "--each-user", "--requests=5", *at(first)]
    cluster.until("a warning", lambda: b"cannot go back" in subprocess.run(command, capture_output=True, check=False).stderr)
    assert listed(cluster, first) == []


def test_an_open_watch_gets_its_events_later(cluster):
    [node] = cluster.start(1, ())
    request = json.dumps({"create_request": {"key": b64("key")}}).encode()
    with urllib.request.urlopen(f"http://127.0.0.1:{node.port}/v3/watch", request, WITHIN_S) as watch:
        assert json.loads(watch.readline())["result"]["created"]
        set_quota(cluster, node, "ANONYMOUS", "--bytes=1")
        post(node, "kv/put", key=b64("key"), value=b64(LARGE))
        [event] = held(cluster, watch.readline)
        quota(cluster, node, "remove", "ANONYMOUS")
        assert json.loads(event.result(WITHIN_S))["result"]["events"][0]["kv"]["value"] == b64(LARGE)


def test_a_reply_stops_the_pipeline_of_a_redis_user(cluster):
    [node] = cluster.start()
    admin, app = cluster.connect(), cluster.connect()
    admin.ask("SET", "large", LARGE)
    admin.ask("ACL", "SETUSER", "app", "on", f">{SECRET}", "~*", "+@all")
    set_quota(cluster, node, "app", "--bytes=1")
    [replies] = held(cluster, lambda: app.pipeline([("AUTH", "app", SECRET), ("GET", "large"), *[("INCR", "count")] * 50]))
    cluster.until("the reply is counted", lambda: node.metric(THROTTLES) > 0)
    assert admin.ask("EXISTS", "count") == 0
    set_quota(cluster, node, "app", "--requests=40")
    assert replies.result(WITHIN_S)[2:] == list(range(1, 51))
    admin.ask("ACL", "DELUSER", "app")
    assert listed(cluster, node) == []


def test_kafka_reports_the_throttle_time_and_mutes_the_connection(cluster):
    [node] = cluster.start_kafka()
    admin, producer, consumer = (kafka(cluster, node) for _ in range(3))
    admin.create_topic("topic")
    cluster.until("both are set", lambda: alter(admin, {"client-id": "test"}, producer_byte_rate=1, consumer_byte_rate=1) == 0)
    assert len(listed(cluster, node)) == 2
    assert producer.ask("Produce", 12, **produce_request("topic", batch(LARGE.encode())))["ThrottleTimeMs"] > 10_000_000
    assert consumer.ask("Fetch", 12, **consumer.fetch_request("topic", 0))["ThrottleTimeMs"] > 10_000_000
    waiting = held(cluster, lambda: producer.produce("topic", batch(b"next")), lambda: consumer.fetch("topic", 0))
    # A user's quota goes before that of a client id.
    assert alter(admin, {"user": None}, producer_byte_rate=1e9, consumer_byte_rate=1e9) == 0
    assert [it.result(WITHIN_S)["ErrorCode"] for it in waiting] == [0, 0]


def test_request_percentage_throttles_only_its_client(cluster):
    [node] = cluster.start_kafka()
    broker, ours = kafka(cluster, node), {"client-id": "test"}

    def throttle_ms():
        return broker.ask("Metadata", 12, Topics=None)["ThrottleTimeMs"]

    # One microsecond a second is less than any request takes.
    cluster.until("a quota is set", lambda: alter(broker, {"client-id": "other"}, request_percentage=0.0001) == 0)
    assert throttle_ms() == 0
    for rate in (0, -1, 0.00001, float("nan"), float("inf")):
        assert alter(broker, ours, request_percentage=rate) == INVALID_REQUEST
    assert alter(broker, ours, request_percentage=0.0001) == 0
    cluster.until("the client is throttled", lambda: 0 < throttle_ms() <= 1000)
    assert alter(broker, ours, request_percentage=12.5) == 0
    components = [{"EntityType": "client-id", "MatchType": 0, "Match": "test"}]
    [entry] = broker.ask("DescribeClientQuotas", 1, Components=components)["Entries"]
    assert [(it["Key"], it["Value"]) for it in entry["Values"]] == [("request_percentage", 12.5)]
    assert alter(broker, ours, request_percentage=None) == 0
    cluster.until("the client is free", lambda: throttle_ms() == 0)


def test_kafka_checks_and_filters_quotas(cluster):
    [node] = cluster.start_kafka()
    broker, ann = kafka(cluster, node), {"user": "ann"}

    def rates(match_type, name=None, strict=False):
        components = [{"EntityType": "user", "MatchType": match_type, "Match": name}]
        entries = broker.ask("DescribeClientQuotas", 1, Components=components, Strict=strict)["Entries"]
        return sorted(value["Value"] for entry in entries for value in entry["Values"])

    cluster.until("a quota is set", lambda: alter(broker, ann, producer_byte_rate=1) == 0)
    for rate, entity in enumerate([ann | {"client-id": "app"}, {"user": None}, {"client-id": None}], 2):
        assert alter(broker, entity, producer_byte_rate=rate) == 0
    assert alter(broker, ann, validate_only=True, producer_byte_rate=9) == 0
    for rate in (0, -1, 1.5, float("nan"), float("inf")):
        assert alter(broker, ann, consumer_byte_rate=9, producer_byte_rate=rate) == INVALID_REQUEST
    for key in ("controller_mutation_rate", "requests"):
        assert alter(broker, ann, **{key: 9}) == INVALID_REQUEST
    for entity in ({}, {"user": ""}, {"ip": None}, {"user": "u" * 2000}):
        assert alter(broker, entity, producer_byte_rate=9) == INVALID_REQUEST
    assert (rates(0, "ann"), rates(0, "ann", strict=True), rates(1), rates(2)) == ([1, 2], [1], [3], [1, 2, 3])
    assert alter(broker, ann, producer_byte_rate=None) == 0
    assert rates(2) == [2, 3]
