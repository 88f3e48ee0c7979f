"""`quorate service list`, and the registry's flags of `quorate serve`."""

from __future__ import annotations

import json
import socket
import subprocess

import pytest
from nodes import WITHIN_S
from registries import Agent, start_quorate


def run(binary, *words):
    return subprocess.run([binary, *words], capture_output=True, text=True, check=False, timeout=WITHIN_S)


def test_the_list_shows_instances_and_their_health(cluster):
    (agent,), (node,) = start_quorate(cluster), cluster.nodes
    assert json.loads(node.command("service", "list", "--json")) == []
    agent.register("web", "web-1", 80, Tags=["v1", "\x1b[2Jblue"])
    agent.register("web", "web-2", 81, Address="::1", Check={"TTL": "1h"})
    agent.put("agent/check/warn/service:web-2?note=slow%0Adisk")
    agent.register("db", "db-1", 82, Check={"TTL": "1h"})

    text = node.command("service", "list")
    assert [line.split()[:4] for line in text.splitlines()] == [
        ["service", "instance", "address", "health"],
        ["db", "db-1", "127.0.0.1:82", "critical"],
        ["web", "web-1", "127.0.0.1:80", "passing"],
        ["web", "web-2", "[::1]:81", "warning"],
    ]
    assert "\x1b" not in text and "blue" in text and "service:web-2: slow" in text
    first, second = json.loads(node.command("service", "list", "WEB", "--json"))
    assert (first["instance"], first["tags"], first["checks"]) == ("web-1", ["v1", "\x1b[2Jblue"], [])
    assert second["checks"] == [{"check": "service:web-2", "status": "warning", "output": "slow\ndisk"}]
    missing = run(cluster.binary, "service", "list", "none", "--endpoints", agent.address)
    assert (missing.returncode, missing.stdout) == (1, "") and "none" in missing.stderr

    for words in (["user", "add", "root:secret"], ["user", "grant-role", "root", "root"], ["auth", "enable"]):
        assert node.command(*words) is not None
    assert node.command("service", "list") is None
    assert node.command("service", "list", "--user", "root:secret") == text


def test_a_missing_flag_and_an_empty_name_are_pointed_out(cluster):
    (node,) = cluster.start(1)
    reply = Agent(node.port).call("GET", "catalog/services")
    assert reply.status == 404 and b"--consul" in reply.body
    # Once the registry has keys, these commands would wait without a word.
    for words in (["lock", ""], ["elect", "", "me"]):
        done = run(cluster.binary, *words, "--endpoints", f"127.0.0.1:{node.port}", "--", "true")
        assert done.returncode == 0 and "the name is empty" in done.stderr, done.stderr


@pytest.mark.parametrize(
    ("flags", "said"),
    [
        (["--listen-dns=127.0.0.1:{dns}"], "--listen-dns has no effect without --consul"),
        (["--probe-networks=127.0.0.1"], "--probe-networks has no effect without --consul"),
        (["--consul", "--listen-dns=localhost"], '--listen-dns "localhost"'),
        (["--consul", "--probe-networks=127.0.0.1,127/8"], '--probe-networks "127/8"'),
        (["--consul", "--listen-dns=127.0.0.1:{dns}"], "another port with --listen-dns"),
        (["--config={file}"], '--probe-networks "loopback"'),
    ],
)
def test_a_flag_that_cannot_work_stops_the_start(cluster, tmp_path, flags, said):
    node, file, data = cluster.prepare(), tmp_path / "node.toml", tmp_path / "n1"
    file.write_text('consul = true\nprobe-networks = ["127.0.0.1", "loopback"]\n')
    with socket.socket(type=socket.SOCK_DGRAM) as taken:
        taken.bind(("127.0.0.1", node.port + 7))
        done = node.try_start(*(flag.format(dns=node.port + 7, file=file) for flag in flags))
    assert done.returncode != 0 and said in done.stderr and not data.exists(), done.stderr
