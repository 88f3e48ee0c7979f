"""A refused setting stops a new cluster. In a cluster of an earlier release, it waits with all others that were ignored."""

import json
import re
import shutil
from pathlib import Path

import pytest
from clusters import http, node_ports
from doctor_findings import await_findings
from nodes import WITHIN_S
from restoring import at, run

LEVEL = 21
VARIABLE = "ETCD_FEATURE_GATES"
REFUSED = {VARIABLE: "SetMemberLocalAddr=true"}
# Earlier releases ignored this one too, and this version honours it.
CLOSED = {"ETCD_ENABLE_GRPC_GATEWAY": "false"}
ADOPT = ("upgrade", "adopt", "foreign-settings")


def restart(cluster, node, wipe=False):
    assert node.stop() == 0
    node.program = cluster.binary
    if wipe:
        shutil.rmtree(node.flags["--data-dir"])
    node.start()
    cluster.await_ready(node)


def is_refused(node):
    return node.process.wait(WITHIN_S) == 2 and f"quorate: {VARIABLE} SetMemberLocalAddr: " in node.log.read_text()


def has_gateway(node):
    return http(node, "/v3/maintenance/status", b"{}")[0] != 404


def upgraded(cluster, release, count, environment):
    newer, cluster.binary = cluster.binary, release
    nodes = cluster.start(count, ("--redis",), environment)
    cluster.binary = newer
    for node in nodes:
        restart(cluster, node)
    cluster.until("the level has risen", lambda: all(node.metric("quorate_feature_level ") >= LEVEL for node in nodes))
    return nodes


def change(cluster, node):
    status = json.loads(run(cluster, "upgrade", "status", "--json", *at(node)).stdout)
    return next(it for it in status["behaviours"] if it["name"] == "foreign-settings")


def test_a_refused_setting_stops_a_new_node_before_it_writes_and_also_at_a_later_start(cluster):
    (node,) = cluster.launch(node_ports(1), (), lambda _: REFUSED)
    assert is_refused(node) and not Path(node.flags["--data-dir"]).exists()
    node.environment = {"ETCD_ROOT_PASSWORD": "no setting of etcd", **CLOSED}
    node.start()
    cluster.await_ready(node)
    assert not has_gateway(node)
    assert node.stop() == 0
    node.environment = REFUSED
    node.start()
    assert is_refused(node)


def test_a_misspelt_section_of_yaml_stops_only_a_new_cluster(cluster, last_release):
    file = cluster.directory / "etcd.yaml"
    file.write_text("client-transport-securty:\n  client-cert-auth: true\n")
    (node,) = upgraded(cluster, last_release, 1, lambda _: {"ETCD_CONFIG_FILE": str(file)})
    assert "etcd.yaml, line 1: client-transport-securty" in run(cluster, *ADOPT, *at(node), code=1).stderr
    assert node.stop() == 0
    shutil.rmtree(node.flags["--data-dir"])
    node.start()
    assert node.process.wait(WITHIN_S) == 2


def test_an_upgraded_cluster_ignores_settings_until_they_are_adopted_also_on_an_empty_disk(cluster, last_release):
    first, second, third = upgraded(cluster, last_release, 3, lambda index: REFUSED | CLOSED if index == 2 else {})
    restart(cluster, third, wipe=True)
    # A member without such settings need not start again when it learns that they wait.
    restart(cluster, second, wipe=True)
    assert "starting again" not in second.log.read_text()
    found = await_findings(cluster.binary, first, {"settings-refused": [third], "settings-wait": [third]})
    listed = {it["kind"]: [re.split("[ :]", line)[0] for line in it["details"]] for it in found}
    assert (listed["settings-refused"], listed["settings-wait"]) == ([*REFUSED], [*CLOSED])
    assert f"n3: {VARIABLE}" in run(cluster, *ADOPT, *at(first), code=1).stderr
    assert not change(cluster, first)["is_adopted"]

    third.environment = CLOSED
    restart(cluster, third)
    assert "restart n3, one at a time" in run(cluster, *ADOPT, *at(first)).stdout
    assert has_gateway(third)
    restart(cluster, third)
    assert not has_gateway(third)
    assert third.stop() == 0
    third.environment = REFUSED
    third.start()
    assert is_refused(third)


@pytest.mark.full
def test_a_member_with_an_empty_disk_waits_for_its_cluster_and_a_forced_adoption_is_an_error(cluster, last_release):
    first, second, third = nodes = upgraded(cluster, last_release, 3, lambda _: REFUSED)
    for node in nodes:
        node.kill()
    shutil.rmtree(third.flags["--data-dir"])
    third.arguments += ["--initial-cluster-state", "existing"]
    warnings = third.log.read_text().count("a setting is ignored")
    third.start()
    cluster.until("it has read its settings", lambda: third.log.read_text().count("a setting is ignored") > warnings)
    for node in first, second:
        node.start()
    for node in nodes:
        cluster.await_ready(node)
    await_findings(cluster.binary, first, {"settings-refused": nodes})

    run(cluster, *ADOPT, "--force", *at(first))
    assert sorted(change(cluster, first)["members_to_restart"]) == ["n1", "n2", "n3"]
    found = await_findings(cluster.binary, first, {"settings-refused": nodes})
    assert [it["severity"] for it in found if it["kind"] == "settings-refused"] == ["error"]
