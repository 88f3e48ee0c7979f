"""Job queues with default settings neither lose nor repeat jobs of 1 MB. `running_applications.py` describes the programs.

For a trial, `JOBS_BYTES`, `JOBS_KEYS` and `JOBS_LIBRARIES` (names with commas) make the cases smaller.
"""

import json
import os
from collections import Counter

import pytest
from clusters import FOUR_SHARDS
from libraries import install_laravel, install_sidekiq
from nodes import PatientConnection
from running_applications import JOBS_PER_BATCH, Application, RetryingApplication, await_all, finish
from servers import ServerError
from wire import Status

# A client that gives up waiting sends its request again, so the jobs of that request may be enqueued twice, as on Valkey.
# RQ's scheduler enqueues all due jobs in one request. BullMQ sets no timeout, and Laravel does not repeat a request.
EXTRA_RUNS_PER_TIMEOUT = {"sidekiq": 1, "laravel": 0, "celery": 1, "dramatiq": 1, "rq": JOBS_PER_BATCH, "bullmq": 0}
LIBRARIES = os.environ.get("JOBS_LIBRARIES", ",".join(EXTRA_RUNS_PER_TIMEOUT)).split(",")
JOB_BYTES = int(os.environ.get("JOBS_BYTES", "1000000"))
KEYS = int(os.environ.get("JOBS_KEYS", "2000000"))
KEYS_PER_COMMAND = 1000
# The first run fails, and the second succeeds.
PLANNED_RUNS = 2


def start_server(cluster, server):
    """Returns the one port that all clients use. In a cluster, it belongs to a node that leads the fewest shards."""
    if server == "valkey":
        return cluster.start_valkey()
    nodes = cluster.start(3, FOUR_SHARDS)
    cluster.settle_leaders()
    return min(nodes, key=shards_led).redis_port


def shards_led(node):
    return node.metric("quorate_shards_led")


def connect(cluster, port):
    client = PatientConnection(port)
    cluster.cleanup.callback(client.close)
    return client


def random_body():
    return os.urandom(JOB_BYTES // 2).hex()


def job_variables(cluster, delay_s):
    body = cluster.directory / "body"
    body.write_text(random_body())
    return {"BODY": str(body), "DELAY_S": str(delay_s)}


def fill(client):
    """Three fifths of the keys share a tag, so that one shard has more than 2**20 of two million."""
    for index, first in enumerate(range(0, KEYS, KEYS_PER_COMMAND)):
        tag = "crowded" if index % 5 < 3 else index
        numbers = range(first, min(first + KEYS_PER_COMMAND, KEYS))
        assert client.ask("MSET", *(word for it in numbers for word in (f"{{{tag}}}:{it:07}", it))) == Status("OK")
    assert client.ask("DBSIZE") >= KEYS


def has_jobs_in_each_state(application):
    started, failed, done = set(application.executed()), application.marked("failed"), application.marked("done")
    not_started, running = set(application.submitted()) - started, application.marked("held") & started
    return all([not_started, running, failed - done, done])


def bring_jobs_into_each_state(cluster, applications):
    """Returns while each application has jobs that are delayed, running, waiting for a retry and done, and more are arriving.

    Laravel, RQ and BullMQ run one job at a time, so they also have ready jobs behind the running one.
    """
    for it in applications:
        # The feeder may be submitting the next batch, so this is the second job of the batch after it.
        it.hold((it.batches + 1) * JOBS_PER_BATCH + 1)
        it.eager_batches = it.batches + 2
    await_all(cluster, applications, "has jobs in each state", has_jobs_in_each_state)
    goals = {it: it.batches + 1 for it in applications}
    for it in applications:
        it.eager_batches = goals[it]

    def is_the_moment(_):
        return any(it.batches >= goals[it] for it in applications) and all(map(has_jobs_in_each_state, applications))

    await_all(cluster, applications, "has jobs in each state while more arrive", is_the_moment)


def kill_a_leader(cluster, port):
    """Kills the node that leads the most shards, apart from the clients' node."""
    others = [node for node in cluster.nodes if node.redis_port != port]
    cluster.until("another node leads", lambda: any(map(shards_led, others)))
    max(others, key=shards_led).kill()


def kill_the_worker(dramatiq, acknowledged):
    """Returns the jobs that the dead worker may have held. Dramatiq's maintenance enqueues them again after a minute."""
    dramatiq.replace_workers()
    dramatiq.workers.append(dramatiq.launch(["python", "dramatiq_app.py", "maintain"]))
    return set(range((dramatiq.batches + 1) * JOBS_PER_BATCH)) - acknowledged


def await_success(cluster, applications, jobs, what):
    try:
        await_all(cluster, applications, what, lambda it: it.marked("done") >= set(jobs[it]))
    except ServerError as error:
        for it in applications:
            error.add_note(f"{it.name} lacks {sorted(set(jobs[it]) - it.marked('done'))}, after {it.timeouts()} timeouts")
        raise


def finish_retries(cluster, applications):
    """Sidekiq keeps no record of a running job in the database, so its producer may end before its last jobs."""
    finish(cluster, applications)
    await_success(cluster, applications, {it: it.submitted() for it in applications}, "has lost no job")


def assert_runs(application, orphans=()):
    """Only a dead worker or a timeout accounts for a run beyond the planned ones."""
    name, runs, timeouts = application.name, Counter(application.executed()), application.timeouts()
    print(f"{name}: {len(runs)} jobs, {runs.total()} runs, {timeouts} timeouts")
    extra = runs - Counter({number: PLANNED_RUNS + (number in orphans) for number in application.submitted()})
    assert extra.total() <= timeouts * EXTRA_RUNS_PER_TIMEOUT[name], f"{name} has repeated jobs"


@pytest.mark.full
@pytest.mark.parametrize("server", ["quorate", "valkey"])
def test_no_job_is_lost_or_repeated_beside_many_keys_while_a_node_and_a_worker_die(cluster, server):
    install_sidekiq()
    install_laravel()
    port = start_server(cluster, server)
    fill(connect(cluster, port))
    variables = job_variables(cluster, delay_s=8)
    applications = [RetryingApplication(cluster, name, port, variables) for name in LIBRARIES]
    await_success(cluster, applications, dict.fromkeys(applications, range(JOBS_PER_BATCH)), "ends its first batch")
    early = {it: it.marked("done") for it in applications}

    bring_jobs_into_each_state(cluster, applications)
    if server == "quorate":
        kill_a_leader(cluster, port)
    orphans = {it: kill_the_worker(it, early[it]) for it in applications if it.name == "dramatiq"}
    for it in applications:
        it.release()

    # The other libraries go on working until Dramatiq's maintenance has called KEYS.
    jobs = {it: range((it.batches + 2) * JOBS_PER_BATCH) for it in applications}
    await_success(cluster, applications, jobs, "ends the jobs from before the deaths, and newer ones")
    finish_retries(cluster, applications)
    for it in applications:
        assert_runs(it, orphans.get(it, ()))


def assert_same(found, expected):
    """Keeps pytest from explaining a difference between two long values."""
    is_same = found == expected
    assert is_same, repr(found)[:300]


def use_the_commands_of_laravel(client):
    """A delayed job becomes ready. It is reserved with a higher count of attempts, released, reserved again and deleted."""
    keys = ready, delayed, reserved = "queues:default", "queues:default:delayed", "queues:default:reserved"
    reserve = """
        for _, due in ipairs(redis.call('ZRANGEBYSCORE', KEYS[2], '-inf', ARGV[1])) do
            redis.call('ZREMRANGEBYRANK', KEYS[2], 0, 0)
            redis.call('RPUSH', KEYS[1], due)
        end
        local fields = cjson.decode(redis.call('LPOP', KEYS[1]))
        fields.attempts = fields.attempts + 1
        local member = cjson.encode(fields)
        redis.call('ZADD', KEYS[3], ARGV[1] + 60, member)
        return member"""
    release = "return {redis.call('ZREM', KEYS[3], ARGV[1]), redis.call('ZADD', KEYS[2], 2, ARGV[1])}"
    body = random_body()
    assert client.ask("ZADD", delayed, 1, json.dumps({"body": body, "attempts": 0})) == 1
    member = client.ask("EVAL", reserve, 3, *keys, 1)
    assert_same(client.ask("EVAL", release, 3, *keys, member), [1, 1])
    member = client.ask("EVAL", reserve, 3, *keys, 2)
    assert_same(json.loads(member), {"body": body, "attempts": 2})
    assert_same(client.ask("ZREM", reserved, member), 1)
    assert client.ask("EXISTS", ready, delayed, reserved) == 0


def use_the_commands_of_redisson(client):
    """Each element is packed with an id, and is in a list and a sorted set. A script moves the due ones to the queue."""
    keys = queue, deadlines, pending = "mail", "redisson_delay_queue_timeout:{mail}", "redisson_delay_queue:{mail}"
    offer = """
        local member = struct.pack('Bc0Lc0', #ARGV[2], ARGV[2], #ARGV[3], ARGV[3])
        redis.call('RPUSH', KEYS[3], member)
        redis.call('ZADD', KEYS[2], ARGV[1], member)
        return member == redis.call('ZRANGE', KEYS[2], 0, 0)[1] and 'first' or 'later'"""
    transfer = """
        local due = redis.call('ZRANGEBYSCORE', KEYS[2], 0, ARGV[1], 'LIMIT', 0, 100)
        for _, member in ipairs(due) do
            redis.call('LREM', KEYS[3], 1, member)
            redis.call('RPUSH', KEYS[1], (select(2, struct.unpack('Bc0Lc0', member))))
        end
        return redis.call('ZREM', KEYS[2], unpack(due))"""
    body = random_body().encode()
    # The members differ only in their last byte, which decides the order of the two with the same deadline.
    for deadline, last_byte, place in (1, b"b", b"first"), (2, b"c", b"later"), (1, b"a", b"first"):
        assert client.ask("EVAL", offer, 3, *keys, deadline, "id", body + last_byte) == place
    assert [client.ask("EVAL", transfer, 3, *keys, now) for now in (1, 2)] == [2, 1]
    assert_same(client.ask("LPOP", queue, 4), [body + b"a", body + b"b", body + b"c"])
    assert client.ask("EXISTS", queue, deadlines, pending) == 0


@pytest.mark.full
@pytest.mark.parametrize("server", ["quorate", "valkey"])
def test_sorted_sets_hold_large_retries_results_messages_and_delayed_jobs(cluster, server):
    install_sidekiq()
    port = start_server(cluster, server)
    client = connect(cluster, port)
    use_the_commands_of_laravel(client)
    use_the_commands_of_redisson(client)

    variables = job_variables(cluster, delay_s=1)
    sidekiq = RetryingApplication(cluster, "sidekiq", port, variables, batches_max=1)
    others = [Application(cluster, name, port, variables, batches_max=1) for name in ("celery", "channels")]
    await_all(cluster, [sidekiq, *others], "submits a batch", lambda it: it.batches == 1)
    finish(cluster, others)
    finish_retries(cluster, [sidekiq])
    assert_runs(sidekiq)
    for it in others:
        assert it.executed() == it.submitted(), it.name
