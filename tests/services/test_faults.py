"""The registry while instances and nodes are killed."""

import shutil
import signal
import threading
from contextlib import contextmanager

import pytest
from consul_programs import consul_program
from deployments import environment, fetch, start_instance, start_traefik
from registries import (
    LOOPBACK_PROBES,
    PASSING,
    Agent,
    after,
    await_registry,
    launch,
    leader_of,
    patiently,
    start_quorate,
)
from restoring import at, restore, run

SHARDS = ("--shards", "3")
HEALTH = "health/service/web"
STATE = ("catalog/services", HEALTH, "health/state/any", "kv/?recurse", "session/list")


@contextmanager
def watching(agents, path):
    """Follows a query at each of the agents. Gives a list for each, which grows by every successful reply."""
    stop, histories = threading.Event(), [[] for _ in agents]

    def follow(agent, replies):
        while not stop.wait(0.01):
            reply = agent.call("GET", f"{path}&wait=1s&index={replies[-1].consul_index if replies else 0}")
            replies.extend([reply] if reply.status == 200 else [])

    threads = [threading.Thread(target=follow, args=pair) for pair in zip(agents, histories)]
    for thread in threads:
        thread.start()
    try:
        yield histories
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def instances_in(reply):
    return {entry["Service"]["ID"] for entry in reply.json()}


def kill(agent):
    agent.process.kill()
    agent.process.wait()


def leader_and_others(cluster, agents):
    leader = leader_of(cluster, agents)
    return leader, [agent for agent in agents if agent != leader]


@pytest.mark.full
@pytest.mark.parametrize("kind, arguments", [("TTL", ()), ("HTTP", ()), ("TTL", SHARDS), ("HTTP", SHARDS)])
def test_traffic_leaves_a_killed_instance_while_the_leader_is_killed_too(cluster, start_registry, kind, arguments):
    leader, others = leader_and_others(cluster, start_registry(cluster, 3, (*LOOPBACK_PROBES, *arguments)))
    instances = [start_instance(cluster, f"web-{number}", [leader, *others] if kind == "TTL" else []) for number in range(3)]
    for name, port, _ in instances:
        probe = {"HTTP": f"http://127.0.0.1:{port}/", "Interval": "1s", "Timeout": "30s"}
        check = probe if kind == "HTTP" else {"TTL": "15s"}
        body = {"Name": "web", "ID": name, "Address": "127.0.0.1", "Port": port, "Check": check}
        patiently(cluster, others[0], "PUT", "agent/service/register", body)
    traefik, healthy = start_traefik(cluster, others[1], "watch=true"), {instance.name for instance in instances[1:]}

    def answering():
        return {fetch(traefik, host="web") for _ in range(12)}

    def healthy_checks():
        checks = patiently(cluster, others[0], "GET", "health/checks/web").json()
        return [check for check in checks if check["ServiceID"] in healthy]

    cluster.until("all instances get requests", lambda: answering() == {*healthy, instances[0].name})
    before = healthy_checks()
    with watching(others, f"{HEALTH}?passing") as histories:
        cluster.until("the watches have begun", lambda: all(histories))
        instances[0].process.kill()
        kill(leader)
        cluster.until("the killed instance has left", lambda: all(instances_in(replies[-1]) == healthy for replies in histories))
        cluster.until("only the others get requests", lambda: answering() == healthy)
        # A lease that the election has harmed would end at about the same time as that of the killed instance.
        seen = len(histories[0])
        cluster.until("five more waits have ended", lambda: len(histories[0]) >= seen + 5)
    assert answering() == healthy
    for replies in histories:
        assert all(healthy <= instances_in(reply) for reply in replies)
        indexes = [reply.consul_index for reply in replies]
        assert indexes == sorted(indexes)
    # The indexes of the checks would also show a failure that was too short for the watches.
    assert healthy_checks() == before


@pytest.mark.full
def test_consul_lock_excludes_while_the_leader_and_the_holder_are_killed(cluster, start_registry):
    leader, others = leader_and_others(cluster, start_registry(cluster, 3))
    events = cluster.directory / "events"
    events.touch()

    def contend(name, agent, wrapper=()):
        # The kernel's lock on a file shows whether two commands run at the same time.
        script = f"flock -n -E 9 file sh -c 'echo {name} >>events; until [ -e {name}.done ]; do sleep 0.1; done'"
        command = [consul_program(), "lock", "job", f"{script}; [ $? != 9 ] || echo overlap >>events"]
        process = launch(cluster, name, [*wrapper, *command], env=environment(agent), cwd=cluster.directory)
        cluster.cleanup.callback((cluster.directory / f"{name}.done").touch)
        return process

    def holders():
        return events.read_text().split()

    def sessions():
        return len(patiently(cluster, others[0], "GET", "session/list").json())

    first = contend("first", others[0])
    cluster.until("the first holds the lock", lambda: holders() == ["first"])
    # With Consul too, a command that waits for the lock may fail when the leader dies.
    repeat = ["sh", "-c", 'until "$@"; do sleep 1; done', "sh"]
    waiting = {name: contend(name, agent, repeat) for name, agent in zip(("second", "third"), others)}
    cluster.until("all have sessions", lambda: sessions() == 3)
    # This session ends later than the others would without their renewals.
    timer = patiently(cluster, others[0], "PUT", "session/create", {"TTL": "15s"}).json()["ID"]
    kill(leader)
    cluster.until("a TTL has passed", lambda: not patiently(cluster, others[0], "GET", f"session/info/{timer}").json())
    assert holders() == ["first"] and [process.poll() for process in (first, *waiting.values())] == [None] * 3
    first.kill()
    (cluster.directory / "first.done").touch()
    for count in (2, 3):
        cluster.until("the lock passes on", lambda count=count: len(holders()) >= count)
        assert len(holders()) == count and holders()[-1] in waiting, holders()
        (cluster.directory / f"{holders()[-1]}.done").touch()


def fill(cluster, agent):
    """Makes some of everything, and returns the session that holds the key `lock`."""

    def put(path, body=None):
        reply = patiently(cluster, agent, "PUT", path, body)
        assert reply.status == 200, reply
        return reply

    for number, check in enumerate([PASSING, PASSING, PASSING, {"TTL": "10m"}, None]):
        put("agent/service/register", {"Name": "web", "ID": f"web-{number}", "Tags": ["v1"], "Meta": {"a": "b"}, "Check": check})
    put("agent/service/maintenance/web-1?enable=true")
    put("agent/service/deregister/web-2")
    put(f"kv/setting?flags={2**64 - 1}", bytes(range(256)))
    session = put("session/create", {"TTL": "10m", "LockDelay": "0s"}).json()["ID"]
    put(f"kv/lock?acquire={session}")
    return session


@pytest.mark.parametrize("arguments", [(), pytest.param(SHARDS, marks=pytest.mark.full)], ids=["root", "shards"])
@pytest.mark.parametrize("fault", ["kill", pytest.param("restore", marks=pytest.mark.full)])
def test_the_registry_outlasts_the_end_of_all_nodes(cluster, fault, arguments):
    agents = start_quorate(cluster, 3, arguments)
    session = fill(cluster, agents[0])
    before = {path: patiently(cluster, agents[1], "GET", path) for path in STATE}
    if fault == "restore":
        run(cluster, "snapshot", "save", cluster.directory / "backup", *at(cluster.nodes[0]))
        agents = [Agent(node.port) for node in restore(cluster, cluster.directory / "backup", 3, ("--consul", *arguments))]
    else:
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.start()
    await_registry(cluster, agents)
    # A restored cluster has a new id, and so has the catalog's node.
    ids = [reply.json()[0]["Node"]["ID"].encode() for reply in (before[HEALTH], patiently(cluster, agents[0], "GET", HEALTH))]
    for agent in agents:
        for path, old in before.items():
            new = patiently(cluster, agent, "GET", path)
            assert new.body == old.body.replace(*ids) and new.consul_index >= old.consul_index, path

    def put(path, body=None):
        return patiently(cluster, agents[2], "PUT", path, body)

    assert put(f"session/renew/{session}").status == put("agent/check/pass/service:web-3").status == 200
    other = put("session/create").json()["ID"]
    assert put(f"kv/lock?acquire={other}").json() is False
    put(f"session/destroy/{session}")
    assert put(f"kv/lock?acquire={other}").json() is True
    put("agent/service/register", {"Name": "web", "ID": "brief", "Check": {"TTL": "1s", "Status": "passing"}})
    cluster.until("a check expires", lambda: agents[0].passing("web") == {"web-0", "web-3", "web-4"})


@pytest.mark.full
def test_a_node_without_a_majority_answers_only_stale_reads(cluster):
    agents = start_quorate(cluster, 3)
    fill(cluster, agents[0])
    before = {path: patiently(cluster, agents[0], "GET", path).json() for path in STATE}
    for node in cluster.nodes[1:]:
        node.kill()
    for method, path in (("PUT", "kv/setting"), ("GET", "kv/setting?consistent"), ("GET", HEALTH)):
        assert agents[0].call(method, path).status >= 500, path
    for path, old in before.items():
        assert agents[0].get(f"{path}{'&' if '?' in path else '?'}stale") == old
    cluster.until("it knows no leader", lambda: agents[0].call("GET", "kv/lock?stale").headers["x-consul-knownleader"] == "false")


@pytest.mark.full
def test_a_member_with_a_new_disk_answers_no_stale_read_before_it_has_the_data(cluster):
    old, new, _ = agents = start_quorate(cluster, 3)
    for key in "setting", "later":
        patiently(cluster, old, "PUT", f"kv/{key}", b"value")
    for agent in agents:
        patiently(cluster, agent, "GET", "kv/later")
    assert cluster.nodes[0].stop() == 0
    for node in cluster.nodes[1:]:
        node.kill()
    cluster.nodes[0].start()
    assert patiently(cluster, old, "GET", "kv/setting?raw&stale").body == b"value"
    cluster.nodes[0].kill()

    shutil.rmtree(cluster.nodes[1].flags["--data-dir"])
    cluster.nodes[1].start()
    cluster.until("it listens", lambda: new.call("GET", "status/leader").status != 0)
    assert new.call("GET", f"{HEALTH}?stale").status == 500
    for node in cluster.nodes[::2]:
        node.start()
    assert patiently(cluster, new, "GET", "kv/setting?raw&stale").body == b"value"


@pytest.mark.full
def test_a_view_follows_a_snapshot(cluster):
    agents = start_quorate(cluster, 3, ("--snapshot-count", "20"))
    fill(cluster, agents[0])
    leader, (late, _) = leader_and_others(cluster, agents)
    before = patiently(cluster, late, "GET", HEALTH)
    late.process.send_signal(signal.SIGSTOP)
    # Large values, so that the buffers of the connection cannot hold what the node misses.
    for number in range(200):
        patiently(cluster, leader, "PUT", "kv/setting", b"%d" % number * 100_000)
    patiently(cluster, leader, "PUT", "agent/service/deregister/web-0")
    revision = patiently(cluster, leader, "GET", HEALTH).consul_index
    cluster.nodes[agents.index(leader)].command("compact", str(revision))
    for number in range(200):
        patiently(cluster, leader, "PUT", "kv/setting", b"%d" % number * 100_000)
    late.process.send_signal(signal.SIGCONT)
    assert "web-0" not in instances_in(patiently(cluster, late, "GET", after(f"{HEALTH}?stale", before)))
    for path in STATE:
        new, expected = (patiently(cluster, agent, "GET", path) for agent in (late, leader))
        assert (new.body, new.consul_index) == (expected.body, expected.consul_index), path
