"""Vault keeps its data and its lock in the registry, with an agent on each host."""

import json
import os
from types import SimpleNamespace

import pytest
from clusters import http, node_ports
from consul_programs import vault_program
from host_agents import HostAgent, healthy_hosts
from registries import launch, start_quorate

ACTIVE, STANDBY = 200, 429


def start_vault(cluster, agent, port):
    settings = {
        "storage": {"consul": {"address": agent.api.address}},
        "listener": {"tcp": {"address": f"127.0.0.1:{port}", "tls_disable": True}},
        "api_addr": f"http://127.0.0.1:{port}",
        "disable_mlock": True,
    }
    file, vault = cluster.directory / f"vault-{agent.name}.json", SimpleNamespace(port=port)
    file.write_text(json.dumps(settings))
    environment = {"PATH": os.environ["PATH"], "HOME": str(cluster.directory), "DBUS_SESSION_BUS_ADDRESS": "disabled:"}
    launch(cluster, file.stem, [vault_program(), "server", f"-config={file}"], env=environment)
    cluster.until("Vault listens", lambda: http(vault, "/v1/sys/seal-status")[0] == 200)
    return vault


def put(vault, path, body):
    status, text = http(vault, f"/v1/sys/{path}", json.dumps(body).encode(), method="PUT")
    assert status == 200, text
    return json.loads(text)


@pytest.mark.full
def test_an_active_vault_that_is_cut_off_steps_down_before_the_next_one_begins(cluster):
    (member,) = start_quorate(cluster)
    agents = [HostAgent(cluster, name, "--ttl=15s").behind_proxies().start() for name in "ab"]
    old, new = (start_vault(cluster, agent, port) for agent, port in zip(agents, node_ports(2)))
    (key,) = put(old, "init", {"secret_shares": 1, "secret_threshold": 1})["keys"]
    for vault, role in ((old, ACTIVE), (new, STANDBY)):
        put(vault, "unseal", {"key": key})
        cluster.until("Vault has its role", lambda vault=vault, role=role: http(vault, "/v1/sys/health")[0] == role)
    cluster.until("both are registered", lambda: healthy_hosts(member, "vault") == ["a", "b"])

    def logged_at(agent, text):
        """The time of the first such line in a Vault's log; empty if there is none."""
        lines = (cluster.directory / f"vault-{agent.name}.log").read_text().splitlines()
        return next((it.split()[0] for it in lines if text in it), "")

    agents[0].cut_off()
    cluster.until("the other Vault is active", lambda: http(new, "/v1/sys/health")[0] == ACTIVE)
    stopped, began = logged_at(agents[0], "leadership lost"), logged_at(agents[1], "acquired lock")
    print(f"\nthe old Vault has stopped at {stopped}, and the new one has begun at {began}")
    assert "" < stopped < began
    agents[0].cut_off(False)
    cluster.until("the old Vault stands by", lambda: http(old, "/v1/sys/health")[0] == STANDBY)
