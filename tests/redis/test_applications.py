"""Applications with default settings run every job exactly once, while shards split and a leader is killed.

All applications share one cluster. `running_applications.py` describes their programs.
"""

import pytest
from libraries import install_sidekiq
from nodes import leader_of
from running_applications import Application, await_progress, finish

NAMES = ["celery", "rq", "dramatiq", "bullmq", "sidekiq", "django", "channels"]


def start(cluster, port):
    install_sidekiq()
    applications = [Application(cluster, name, port, {}) for name in NAMES]
    await_progress(cluster, applications, "at the start")
    return applications


def finish_and_count(cluster, applications):
    finish(cluster, applications)
    for it in applications:
        assert it.executed() == it.submitted(), it.name


def split_all(cluster, node, shards):
    width = 16384 // shards

    def is_split():
        known = node.shards()
        for shard in known:
            if shard["last_slot"] - shard["first_slot"] + 1 == width:
                node.command("shards", "split", str(shard["id"]), "--at", str(shard["first_slot"] + width // 2))
        return len(known) == 2 * shards and all(shard["leader"] for shard in known)

    cluster.until("all shards are split", is_split)


@pytest.mark.full
@pytest.mark.parametrize("shards", [1, 8])
def test_every_job_runs_once_through_a_split_and_the_death_of_a_leader(cluster, shards):
    nodes = cluster.start(3, ["--redis", "--redis-shards", str(shards)])
    leader = leader_of(nodes)
    gateway, *others = sorted(nodes, key=lambda node: node is leader)
    applications = start(cluster, gateway.redis_port)

    split_all(cluster, gateway, shards)
    await_progress(cluster, applications, "after the split")

    cluster.until("another node leads", lambda: any(node.metric("quorate_shards_led") for node in others))
    max(others, key=lambda node: node.metric("quorate_shards_led")).kill()
    await_progress(cluster, applications, "after the leader's death")
    finish_and_count(cluster, applications)


@pytest.mark.full
def test_the_applications_pass_with_valkey(cluster):
    finish_and_count(cluster, start(cluster, cluster.start_valkey()))
