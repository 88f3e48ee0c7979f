"""Every tool of an operator names the shards that are unavailable or under-replicated."""

import json
import signal
import subprocess
from contextlib import closing

import pytest
from clusters import http
from nodes import PatientConnection, ask
from servers import ServerError
from sleeping import await_sleep
from wire import Status

KEYS = [f"key{number}" for number in range(60)]
# With three shards, a message between the nodes has about 36 bytes while they are awake, and 22 while they sleep.
BYTES_PER_MESSAGE_ASLEEP = 30


def run(node, *words):
    command = [node.program, *words, "--endpoints", f"127.0.0.1:{node.port}"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def fields(node, *words):
    """The lines of `INFO` or `CLUSTER INFO`, by their names."""
    return dict(line.split(":", 1) for line in (ask(node, *words) or b"").decode().splitlines() if ":" in line)


def in_state(node, state):
    """The ids of the shards in a state, by keyspace."""
    status, text = http(node, "/v3/shards/health", b"{}")
    assert status == 200, text
    return {it["name"]: [shard["id"] for shard in it.get(state, [])] for it in json.loads(text).get("keyspaces", [])}


def is_well(node, keyspaces):
    return in_state(node, "unavailable") == in_state(node, "under_replicated") == {name: [] for name in keyspaces}


def listed(node, route, field):
    return json.loads(http(node, f"/v3/shards/{route}", b"{}")[1]).get(field, [])


@pytest.mark.parametrize("loops", ["1", "2"])
def test_dead_shards_of_both_keyspaces_are_named_and_fail_no_probe(cluster, loops):
    nodes = cluster.start(3, ["--redis", "--redis-shards", "6", "--shards", "1", "--event-loops", loops])
    first = nodes[0]
    cluster.until("etcd's keys are in a shard", lambda: listed(first, "ranges", "ranges"))
    cluster.until("one replica is asked for", lambda: first.command("shards", "placement", "--replicas", "1") is not None)

    def shards(node):
        return listed(node, "list", "shards") + listed(node, "ranges", "ranges")

    def is_spread():
        holders = [holder for it in shards(first) for holder in it["members"] + it.get("leaving", [])]
        return sorted(map(holders.count, set(holders))) == [2, 2, 3]

    cluster.until("each shard has one replica", is_spread)
    cluster.until("balancing is off", lambda: first.command("shards", "placement", "--balancer", "off") is not None)
    # A move may have begun before the balancer was off.
    cluster.until("no replica moves", lambda: not any(it.get("is_moving") for node in nodes for it in shards(node)))
    with closing(PatientConnection(first.redis_port)) as connection:
        assert connection.ask_all([("SET", key, "v") for key in KEYS]) == [Status("OK")] * len(KEYS)
        slots = connection.ask_all([("CLUSTER", "KEYSLOT", key) for key in KEYS])
    cluster.until("all is well", lambda: is_well(first, ["redis", "etcd"]))
    (etcd_shard,) = listed(first, "ranges", "ranges")
    (victim,) = (node for node in nodes if [str(node.member_id())] == etcd_shard["members"])
    dead = [it for it in listed(victim, "list", "shards") if it["members"] == etcd_shard["members"]]
    ids = [it["id"] for it in dead]
    lost_keys = sum(it.get("first_slot", 0) <= slot <= it["last_slot"] for it in dead for slot in slots)
    assert 0 < lost_keys < len(KEYS)

    victim.kill()
    for node in (node for node in nodes if node is not victim):
        expected = {"redis": ids, "etcd": [etcd_shard["id"]]}
        cluster.until("the shards are named", lambda node=node, expected=expected: in_state(node, "unavailable") == expected)
        check_tools(cluster, node, victim, expected)
        check_count(cluster, node, len(KEYS) - lost_keys, len(ids))
        for probe in ("/livez", "/readyz", "/health"):
            cluster.until(f"{probe} passes", lambda node=node, probe=probe: http(node, probe)[0] == 200)

    victim.start()
    cluster.until("all is well again", lambda: all(run(node, "health").returncode == 0 for node in nodes))
    cluster.until("CLUSTER INFO says so", lambda: fields(first, "CLUSTER", "INFO").get("cluster_state") == "ok")


def check_count(cluster, node, keys, dead_shards):
    """`INFO` counts the keys of the other shards. On a busy machine it leaves out further shards for a moment."""
    info = {}

    def has_the_others():
        nonlocal info
        info = fields(node, "INFO")
        return info.get("shards_not_counted") == str(dead_shards)

    try:
        cluster.until("INFO leaves out only the dead shards", has_the_others)
    except ServerError as error:
        pytest.fail(f"{error}: {dead_shards} are dead, and {node.name} leaves out {info.get('shards_not_counted')}")
    assert info["db0"].partition(",")[0] == f"keys={keys}"


def marked(table):
    return sorted(int(row.split()[0]) for row in table.splitlines() if "unavailable" in row)


def check_tools(cluster, node, victim, unavailable):
    """Each check is repeated, because other shards may be listed for a moment on a busy machine."""
    lines, series = [], []
    for keyspace, ids in unavailable.items():
        lines.append(f"unavailable shards of {keyspace}: {', '.join(map(str, ids))} (no working replica on {victim.name})")
        series.append(f'quorate_keyspace_shards_unavailable{{keyspace="{keyspace}"}} {len(ids)}')
        series.append(f'quorate_shard_unhealthy{{keyspace="{keyspace}",shard="{ids[0]}",state="unavailable"}} 1')
    every = sorted(unavailable["redis"] + unavailable["etcd"])

    def names_them(command, code):
        done, (row, *_) = run(node, command), json.loads(run(node, command, "--json").stdout)
        in_json = sorted(shard["id"] for shard in row.get("unavailable_shards", []))
        return (done.returncode, in_json) == (code, every) and all(line in done.stdout + done.stderr for line in lines)

    cluster.until("health fails", lambda: names_them("health", 1))
    cluster.until("status names them", lambda: names_them("status", 0))
    cluster.until("the list marks them", lambda: marked(run(node, "shards", "list").stdout) == every)
    cluster.until("the metrics name them", lambda: set(series) <= set(http(node, "/metrics")[1].splitlines()))
    named = ",".join(map(str, every))
    for words in (["INFO"], ["CLUSTER", "INFO"]):
        cluster.until(f"{words} names them", lambda words=words: fields(node, *words).get("shards_unavailable_ids") == named)
    info = fields(node, "CLUSTER", "INFO")
    assert info["cluster_state"] == "fail"
    assert 0 < int(info["cluster_slots_fail"]) == 16384 - int(info["cluster_slots_ok"])


def test_sleeping_shards_are_well_until_their_nodes_hang(cluster):
    first, second, third = cluster.start(3, ["--redis", "--redis-shards", "3"])
    ids = [shard["id"] for shard in first.shards()]
    await_sleep(cluster.nodes, BYTES_PER_MESSAGE_ASLEEP)
    cluster.until("all is well", lambda: is_well(first, ["redis"]))

    # A stopped process closes no connection.
    third.pause()
    warning = f"warning: under-replicated shards of redis: {', '.join(map(str, ids))} (no working replica on n3)\n"

    def warns():
        health = run(first, "health")
        return (health.returncode, health.stderr) == (0, warning)

    cluster.until("health passes with a warning", warns)
    cluster.until("CLUSTER INFO counts them", lambda: fields(first, "CLUSTER", "INFO").get("shards_under_replicated") == "3")

    second.pause()
    cluster.until("the last node sees the outage", lambda: in_state(first, "unavailable") == {"redis": ids})
    cluster.until("INFO counts them", lambda: fields(first, "INFO").get("shards_unavailable") == "3")
    assert fields(first, "CLUSTER", "INFO")["cluster_slots_ok"] == "0"

    for node in (second, third):
        node.process.send_signal(signal.SIGCONT)
    cluster.until("all is well again", lambda: all(is_well(node, ["redis"]) for node in cluster.nodes))
