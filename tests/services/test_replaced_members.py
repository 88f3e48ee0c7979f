"""A fleet that was told of one member, while all members are replaced at new addresses. `pytest -s` shows the members' figures."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from host_agents import HostAgent, take_lock
from local_cluster import free_base_port
from registries import Agent, after, await_registry, patiently, start_quorate
from simulated_fleet import fleet

BLOCKED = "quorate_consul_blocking_queries"


def replace(cluster, started):
    """Adds a member at new ports, and then removes the oldest one."""
    running = started[-3:]
    old, ports = running[0], [*(it.port for it in started), free_base_port(1)]
    new = cluster.prepare(ports, ["--consul", "--initial-cluster-state", "existing"], index=len(started))
    started.append(new)
    running.append(new)
    new.flags["--initial-cluster"] = ",".join(f"{it.name}={it.flags['--listen-peer-urls']}" for it in running)

    def members():
        return json.loads(running[1].command("member", "list", "--json") or "[]")

    def is_added():
        running[1].command("member", "add", new.name, "--peer-urls", new.flags["--listen-peer-urls"])
        return len(members()) == 4

    def is_removed():
        running[1].command("member", "remove", old.name)
        return len(members()) == 3

    cluster.until(f"{new.name} is added", is_added)
    await_registry(cluster, [Agent(cluster.add(new).port)])
    cluster.until(f"{new.name} votes", lambda: [it["is_learner"] for it in members()] == [False] * 4)
    cluster.until(f"{old.name} is removed", is_removed)
    old.kill()
    cluster.nodes.remove(old)


def show(when, nodes):
    for node in nodes:
        status = Path(f"/proc/{node.process.pid}/status").read_text()
        now, peak = (int(status.partition(f"{it}:")[2].split()[0]) >> 10 for it in ("VmRSS", "VmHWM"))
        counts = f"{node.metric('quorate_client_connections'):.0f} connections, {node.metric(BLOCKED):.0f} blocking queries"
        print(f"{when}: {node.name}: {counts}, {now} MiB (peak {peak}), {node.cpu_s():.1f} s of CPU since its start")


@pytest.mark.parametrize(("hosts", "watches"), [(20, 10), pytest.param(1000, 100, marks=pytest.mark.full)])
def test_no_host_dies_and_no_lock_is_lost(cluster, hosts, watches):
    first, *_ = start_quorate(cluster, 3)
    started, running, began = list(cluster.nodes), cluster.nodes, time.monotonic()
    for number in range(watches):
        patiently(cluster, first, "PUT", f"kv/watched/{number}")
    real = HostAgent(cluster, "real", "--ttl=15s")
    real.endpoints = [first.address]
    take_lock(real.start().api, "locks/real")

    with ThreadPoolExecutor(1) as pool, fleet(hosts, [first.port], watches) as agents:
        waiting = pool.submit(real.api.call, "GET", after("kv/watched/0", real.api.call("GET", "kv/watched/0")))

        def settle(when):
            ports = {it.port for it in running}

            def is_spread():
                is_at_home = all(set(it.members) == ports and it.port == min(ports, key=it.rank) and it.has_lock for it in agents)
                return is_at_home and sum(it.metric(BLOCKED) for it in running) >= hosts * watches

            cluster.until("the fleet is spread over the members", is_spread)
            cluster.until("the real agent has learned them", lambda: all(f":{it}" in (real.data_dir / "cluster.json").read_text() for it in ports))
            show(f"{time.monotonic() - began:4.0f} s, {when}", running)

        print()
        settle("at first")
        for count in (1, 2, 3):
            replace(cluster, started)
            settle(f"{count} replaced")
        last = Agent(running[-1].port)
        patiently(cluster, last, "PUT", "kv/watched/0", b"new")
        index = last.get("kv/watched/0")[0]["ModifyIndex"]
        cluster.until("all hosts see a change", lambda: all(it.indexes[0] == index for it in agents))
        # A member that stops answers its blocking queries early.
        assert waiting.result().status == 200
        # The agent's flag names only a member that is gone.
        real.kill()
        assert real.start().api.get("kv/watched/0")[0]["ModifyIndex"] == index
        assert [it.name for it in agents if len(it.leases) != 1] == []
        assert sum("Session" in it for it in last.get("kv/locks/?recurse")) == hosts + 1
