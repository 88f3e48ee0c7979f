"""A sound first start logs no warnings."""

import pytest
from clusters import NO_ELECTIONS, http, node_ports
from nodes import KAFKA_PORT_OFFSET

APIS = ("--redis", "--redis-shards=1", "--kafka", f"--kafka-port-offset={KAFKA_PORT_OFFSET}", "--consul", "--shards=1")
FLAGS = (*APIS, "--memory=1GiB", *NO_ELECTIONS)
# A stalled host or the test's environment rightly causes these warnings.
OF_THE_HOST = ("leader_log", "shards have no leader", "shards are unavailable", "was slow", "no flag has the name")


def assert_no_warning(cluster):
    for node in cluster.nodes:
        cluster.await_ready(node)
    lines = [line for node in cluster.nodes for line in node.log.read_text().splitlines()]
    assert [line for line in lines if " INFO " not in line and not any(it in line for it in OF_THE_HOST)] == []


def test_probes_of_a_starting_node_give_no_warning(cluster):
    cluster.start(1, FLAGS)
    assert_no_warning(cluster)


@pytest.mark.full
def test_the_wait_for_the_other_initial_members_gives_no_warning(cluster):
    # All nodes refuse this flag and exit, so the test can start them in turn.
    first, *late = cluster.launch(node_ports(3), ["--no-such-flag"])
    for node in cluster.nodes:
        node.kill()
        node.log.unlink()
        node.arguments = FLAGS
    first.start()
    for words in "waits_for", "cannot reach a peer", "not in shards yet":
        cluster.until(f"the log says {words}", lambda words=words: words in first.log.read_text())
    assert http(first, "/health")[0] == 503
    for node in late:
        node.start()
    assert_no_warning(cluster)
