"""Tasks and events with redis-py: periods through failures, refusals, transactions across shards, and blocked claims."""

import importlib
import itertools
import sysconfig
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import datetime

import pytest
from clients import PACKAGE
from clusters import FOUR_SHARDS
from local_cluster import python_with
from nodes import WITHIN_S, leader_of
from sleeping import await_sleep
from steady_load import load
from tracked_orders import KEYS, LOG, PLACED, QUEUE, Orders, fields

PERIOD_MS = 200
LONG_LEASE_MS = 1000 * WITHIN_S
BYTES_MAX = 1 << 20


@pytest.fixture
def redis(monkeypatch):
    """The module of redis-py, from the environment that the other tests of this client use."""
    home = python_with("redis-py", PACKAGE).parents[1]
    monkeypatch.syspath_prepend(sysconfig.get_path("purelib", "venv", {"base": str(home)}))
    return importlib.import_module("redis")


@pytest.fixture
def connect(cluster, redis):
    """Gives a function that makes a client of a node. It waits as long as a busy machine needs."""

    def connected(node, **options):
        return cluster.cleanup.enter_context(redis.Redis("127.0.0.1", node.redis_port, socket_timeout=WITHIN_S, **options))

    return connected


def ask_for_map(client, *words):
    reply = client.execute_command(*words)
    return fields([*itertools.chain(*reply.items())] if isinstance(reply, dict) else reply) if reply else None


def server_ms(client):
    seconds, microseconds = client.time()
    return seconds * 1000 + microseconds // 1000


class Ticks:
    """What the workers of a periodic task were told. Each run adds its period to a list, in one script with its TASK.DONE."""

    FINISH = "redis.call('TASK.DONE', KEYS[1], 'tick', ARGV[1]) return redis.call('RPUSH', KEYS[2], ARGV[2])"

    def __init__(self, redis):
        self.errors = redis.RedisError
        self.claims, self.acknowledged = [], []

    def work(self, client):
        try:
            claim = ask_for_map(client, "TASK.CLAIM", QUEUE, 1000, "BLOCK", PERIOD_MS)
            if claim:
                self.claims.append((claim["token"], claim["due"]))
                client.eval(self.FINISH, 2, QUEUE, "{a}runs", claim["token"], claim["due"])
                self.acknowledged.append(claim["due"])
        except self.errors:
            time.sleep(0.05)

    def await_runs(self, cluster):
        wanted = len(self.acknowledged) + 4
        cluster.until("the task fires", lambda: len(self.acknowledged) >= wanted)


def test_a_periodic_task_fires_once_per_period_through_leader_changes_and_a_restart_of_all_nodes(cluster, redis, connect):
    nodes = cluster.start(3, ["--redis", "--redis-shards", "1"])
    clients, ticks, orders = [connect(node) for node in nodes], Ticks(redis), Orders(cluster)
    first = server_ms(clients[0]) + PERIOD_MS
    orders.transaction(nodes[0], [("TASK.ADD", QUEUE, "tick", "", "AT", first, "EVERY", PERIOD_MS, "TRIES", 1000, "BACKOFF", 1)])
    with load(cluster, [lambda _, client=client: ticks.work(client) for client in clients]):
        ticks.await_runs(cluster)
        for end in ("stop", "kill"):
            leader = leader_of(nodes)
            getattr(leader, end)()
            ticks.await_runs(cluster)
            leader.start()
            cluster.await_ready(leader)
        for node in nodes:
            node.kill()
        down_ms = time.time() * 1000
        time.sleep(5 * PERIOD_MS / 1000)
        up_ms = time.time() * 1000
        for node in nodes:
            node.start()
        ticks.await_runs(cluster)
    for node in nodes:
        cluster.await_ready(node)
    runs, task, now = orders.transaction(nodes[0], [("LRANGE", "{a}runs", 0, -1), ("TASK.INFO", QUEUE, "tick"), ("TIME",)])
    runs, claims = [int(due) for due in runs], sorted(ticks.claims)

    assert runs == sorted(set(runs)) and all((due - first) % PERIOD_MS == 0 for due in runs)
    assert len(set(ticks.acknowledged)) == len(ticks.acknowledged) and set(ticks.acknowledged) <= set(runs)
    assert fields(task)["runs"] == len(runs)
    assert len({token for token, _ in claims}) == len(claims)
    assert [due for _, due in claims] == sorted(due for _, due in claims)
    assert {due for _, due in claims[:-1] if due != claims[-1][1]} <= set(runs), "a period that has begun is finished"
    assert sum(down_ms + PERIOD_MS < due < up_ms for due in runs) <= 1, "missed periods become one run"
    assert fields(task)["due"] <= (int(now[0]) + 2) * 1000


def test_each_period_follows_the_one_before_unless_it_has_passed(cluster, connect):
    client = connect(cluster.start()[0])
    client.execute_command("TASK.ADD", QUEUE, "tick", "", "EVERY", PERIOD_MS)
    claim = ask_for_map(client, "TASK.CLAIM", QUEUE, LONG_LEASE_MS, "BLOCK", 0)
    for _ in range(5):
        assert claim["due"] <= server_ms(client)
        client.execute_command("TASK.DONE", QUEUE, "tick", claim["token"])
        before, claim = claim, ask_for_map(client, "TASK.CLAIM", QUEUE, LONG_LEASE_MS, "BLOCK", 0)
        assert before["due"] + PERIOD_MS <= claim["due"]
        assert claim["due"] == before["due"] + PERIOD_MS or server_ms(client) >= before["due"] + 2 * PERIOD_MS


@pytest.mark.full
def test_a_kill_of_all_nodes_under_load_loses_no_task_result_or_event(cluster):
    nodes, orders = cluster.start(3, FOUR_SHARDS), Orders(cluster)
    with load(cluster, [lambda _: orders.place(nodes[0]), lambda _: orders.work(nodes[1])]) as await_progress:
        cluster.until("tasks are finished", lambda: len(orders.results) >= 10)
        for node in nodes:
            node.kill()
        for node in nodes:
            node.start()
        await_progress()
    orders.check(nodes[2])


def contents(client):
    tasks = [ask_for_map(client, "TASK.INFO", QUEUE, name) for name in ("job", "new")]
    return sorted(client.keys()), ask_for_map(client, "TASK.INFO", QUEUE), tasks, client.xrange(LOG)


def test_a_refusal_names_its_cause_and_changes_nothing(cluster, redis, connect):
    client = connect(cluster.start(1, FOUR_SHARDS)[0])
    client.execute_command("TASK.ADD", QUEUE, "job", "payload", "BACKOFF", 1)
    client.execute_command("EVENT.APPEND", LOG, "order", "NONE", "e1", "placed", "", "e2", "paid", "")
    old = ask_for_map(client, "TASK.CLAIM", QUEUE, 1)["token"]
    token = ask_for_map(client, "TASK.CLAIM", QUEUE, LONG_LEASE_MS, "BLOCK", 0)["token"]
    before, large = contents(client), bytes(BYTES_MAX + 1)
    refusals = [
        (("TASK.DONE", QUEUE, "job", old, "result"), "^STALETOKEN .*(token|lease)"),
        (("TASK.FAIL", QUEUE, "job", old, "FINAL"), "^STALETOKEN .*(token|lease)"),
        (("TASK.EXTEND", QUEUE, "job", old, 1), "^STALETOKEN .*(token|lease)"),
        (("TASK.DONE", QUEUE, "job", token + 1), "^STALETOKEN .*(token|lease)"),
        (("TASK.DONE", QUEUE, "job", token, large), "result.*(1 MiB|1048576)"),
        *((("EVENT.APPEND", LOG, "order", wrong, "e3", "sent", ""), r"^WRONGVERSION .*\b2\b") for wrong in ("NONE", 1, 3)),
        (("EVENT.APPEND", "new log", "order", 1, "e1", "placed", ""), r"^WRONGVERSION .*\b0\b"),
        (("EVENT.APPEND", LOG, "order", 2, "e3", "sent", "", "e4", "large", large), "(1 MiB|1048576)"),
    ]
    for queue in (QUEUE, "new queue"):
        refusals.append((("TASK.ADD", queue, "new", large), "payload.*(1 MiB|1048576)"))
        for expression in ("", "* * * *", "61 * * * *", "*/0 * * * *", "0 0 31 2 *", "soon * * * *"):
            refusals.append((("TASK.ADD", queue, "new", "", "CRON", expression), "(?i)cron"))
    for words, cause in refusals:
        with pytest.raises(redis.ResponseError, match=cause):
            client.execute_command(*words)
        assert contents(client) == before, words[:4]

    client.execute_command("TASK.DONE", QUEUE, "job", token, large[1:])
    with pytest.raises(redis.ResponseError, match="^STALETOKEN"):
        client.execute_command("TASK.DONE", QUEUE, "job", token, "again")
    assert ask_for_map(client, "TASK.INFO", QUEUE, "job")["result"] == large[1:]
    assert client.execute_command("TASK.ADD", QUEUE, "new", large[1:], "CRON", "*/5 0 * * 1-5") == 1
    assert client.execute_command("EVENT.APPEND", LOG, "order", 2, "e3", "large", large[1:])[0] == 3


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_task_and_an_event_commit_with_keys_of_other_shards_or_not_at_all(cluster, redis, connect, protocol):
    (node,) = cluster.start(1, FOUR_SHARDS)
    client, worker = connect(node, protocol=protocol), connect(node, protocol=protocol)

    def place(is_disturbed):
        with client.pipeline() as transaction:
            transaction.watch("{d}stock")
            if is_disturbed:
                client.incr("{d}stock")
            transaction.multi()
            transaction.execute_command("TASK.ADD", QUEUE, "order", "payload")
            transaction.execute_command("EVENT.APPEND", LOG, "order", "NONE", "e1", "placed", "data")
            return transaction.sadd(PLACED, "order").decr("{d}stock").execute()

    def claim_and_read():
        claim = ask_for_map(worker, "TASK.CLAIM", QUEUE, LONG_LEASE_MS, "BLOCK", 0)
        return claim["id"], worker.smembers(PLACED), worker.xlen(LOG)

    # If the test fails, the end of the node ends this thread.
    claimed = ThreadPoolExecutor(1).submit(claim_and_read)
    cluster.until("the worker is blocked", lambda: client.info("clients")["blocked_clients"] == 1)
    with pytest.raises(redis.WatchError):
        place(is_disturbed=True)
    assert client.exists(*KEYS) == 0 and not claimed.done()
    added, (version, position), *others = place(is_disturbed=False)
    assert (added, version, others) == (1, 1, [1, 0])
    assert claimed.result() == (b"order", {b"order"}, 1)
    event = {b"stream": b"order", b"version": b"1", b"id": b"e1", b"type": b"placed", b"data": b"data"}
    assert client.xrange(LOG) == [(position, event)]


@pytest.mark.full
def test_a_blocked_claim_wakes_at_the_due_time_on_a_sleeping_shard(cluster, redis, connect):
    nodes = cluster.start(3, ["--redis", "--redis-shards", "48"])
    client = connect(nodes[0])
    await_sleep(nodes)
    Orders(cluster).transaction(nodes[0], [("TASK.ADD", QUEUE, "later", "", "IN", 6000, "BACKOFF", 1)])
    await_sleep(nodes)
    # Nothing else uses the cluster. The first claim waits for the due time, and the second for the end of a lease.
    claims = []
    while len(claims) < 2:
        # A busy machine may cause an election.
        with suppress(redis.exceptions.ClusterDownError):
            claims.append((ask_for_map(client, "TASK.CLAIM", QUEUE, 500, "BLOCK", 0), server_ms(client)))
    for claim, woken_ms in claims:
        assert claim["id"] == b"later" and claim["due"] <= woken_ms
    assert claims[1][0]["try"] > claims[0][0]["try"]


def test_zones_histories_and_repeated_reports(cluster):
    cluster.start(1, ["--redis", "--redis-shards=1"])
    ask = cluster.connect().ask

    def ms(moment):
        return int(datetime.fromisoformat(f"2060-{moment}+00:00").timestamp()) * 1000

    # The clocks of Berlin change on March 28 and October 31.
    runs = {"03-27T12:00": "03-28T01:00", "03-28T01:01": "03-29T00:30", "10-30T12:00": "10-31T00:30"}
    for start, due in (runs | {"10-31T00:31": "11-01T01:30"}).items():
        assert ask("TASK.ADD", "q", "job", "", "AT", ms(start), "CRON", "30 2 * * *", "TZ", "Europe/Berlin", "REPLACE") == 1
        job = fields(ask("TASK.INFO", "q", "job"))
        assert (job["next-run"], job["schedule"], job["time-zone"]) == (ms(due), b"cron 30 2 * * *", b"Europe/Berlin")
    assert "time zone" in ask("TASK.ADD", "q", "other", "", "CRON", "@daily", "TZ", "Nowhere").text

    ask("TASK.ADD", "q", "saga", "", "TRIES", 1, "STEPS", "reserve", "charge")
    tokens = []
    for command, *words in [("TASK.DONE",), ("TASK.FAIL", "REASON", "no money"), ("TASK.FAIL", "REASON", "no bank")]:
        tokens.append(fields(ask("TASK.CLAIM", "q", LONG_LEASE_MS))["token"])
        ask(command, "q", "saga", tokens[-1], *words)
    saga = fields(ask("TASK.INFO", "q", "saga"))
    assert (saga["state"], saga["reason"], saga["undo-reason"]) == (b"stuck", b"no bank", b"no money")
    assert [fields(it)["outcome"] for it in saga["history"]] == [b"done", b"failed", b"failed"]
    assert ask("TASK.DONE", "q", "saga", tokens[0]) == b"waiting"
    assert "STALETOKEN" in ask("EVAL", "return redis.call('TASK.DONE', KEYS[1], 'saga', ARGV[1])", 1, "q", tokens[0]).text
    assert cluster.nodes[0].metric('quorate_task_tries_total{db="0",queue="q",outcome="failed"}') == 2


def test_an_erased_stream_leaves_a_log_that_can_be_copied(cluster):
    cluster.start(1, ["--redis", "--redis-shards=1"])
    ask = cluster.connect().ask
    for number, stream in enumerate(["ann", "bob", "ann", "ann"]):
        ask("EVENT.APPEND", "log", stream, "ANY", number, "type", "data")
    assert [event[0] for event in ask("EVENT.READ", "log", "ann", "+", "REV", "COUNT", 2)] == [3, 2]
    assert ask("EVENT.DELETE", "log", "ann", "COUNT", 1) == [1, 2]
    assert ask("EVENT.STREAMS", "log") == [[b"ann", 2], [b"bob", 1]]
    assert ask("EVENT.STREAMS", "log", "AFTER", "ann") == [[b"bob", 1]]
    for stream, erased, left in [("ann", 2, [[b"bob", 1]]), ("bob", 1, [])]:
        assert (ask("EVENT.DELETE", "log", stream), ask("EVENT.VERSION", "log", stream)) == (erased, 0)
        ask("RESTORE", "restored", 0, ask("DUMP", "log"), "REPLACE")
        ask("COPY", "log", "copied", "REPLACE")
        for key in ("log", "restored", "copied"):
            assert (ask("EVENT.STREAMS", key), len(ask("XRANGE", key, "-", "+"))) == (left, len(left))
            assert "event log" in ask("XADD", key, "*", "field", "value").text
    assert ask("EVENT.APPEND", "log", "ann", "NONE", 0, "type", "other")[0] == 4


@pytest.mark.full
@pytest.mark.parametrize(("appends", "events", "size", "bound"), [(101, 100, 1, 10_000), (65, 1, BYTES_MAX, 64)])
def test_a_long_stream_never_looks_erased_before_it_is(cluster, appends, events, size, bound):
    cluster.start(1, ["--redis", "--redis-shards=1"])
    ask, left = cluster.connect().ask, appends * events - bound
    for append in range(appends):
        words = [word for event in range(events) for word in (f"{append}-{event}", "type", bytes(size))]
        assert ask("EVENT.APPEND", "log", "ann", "ANY", *words)[0] == (append + 1) * events
    assert "nothing was erased" in ask("EVENT.DELETE", "log", "ann").text
    assert [ask("EVENT.DELETE", "log", "ann", "COUNT", 99_999) for _ in range(3)] == [[bound, left], [left, 0], [0, 0]]
    assert ask("XLEN", "log") == 0


@pytest.mark.parametrize(("flags", "named", "guarded"), [((), 2, 0), (("--redis-metrics-queues=1",), 1, 1)])
def test_metrics_name_guarded_queues_only_on_request(cluster, flags, named, guarded):
    (node,) = cluster.start(1, ["--redis", "--redis-shards=1", *flags])
    ask = cluster.connect().ask
    for queue in ("one", "two"):
        assert ask("TASK.ADD", queue, "task", "", "PRIORITY", 1) == 1
    assert (node.metric("quorate_tasks{"), node.metric("quorate_task_queues_omitted")) == (named, 2 - named)
    ask("ACL", "SETUSER", "default", ">secret")
    assert (node.metric("quorate_tasks{"), node.metric("quorate_task_queues_omitted")) == (guarded, 1)
