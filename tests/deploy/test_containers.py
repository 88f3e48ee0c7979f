"""The images and the compose files under a container runtime. `containers` says which, and what is not in force."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from clusters import Cluster
from consul_programs import consul_program, dig
from containers import Engine
from etcd_programs import debian_etcdctl
from kafka_programs import kcat
from kubernetes_pods import DOCKER
from local_cluster import ROOT
from nodes import WITHIN_S
from servers import redis_program

pytestmark = pytest.mark.full

MEMBERS = ["n1", "n2", "n3"]
CONTAINERS = [f"quorate-{it}-1" for it in MEMBERS]
UP = ["up", "--detach", "--no-build", "--pull=never"]
# The files' own grace period would kill a node on a slow host.
STOP = ["stop", f"--timeout={WITHIN_S}"]
# The security context of the chart's containers.
RESTRICTED = {"read_only": True, "cap_drop": ["ALL"], "security_opt": ["no-new-privileges"]}


def redis_cli() -> Path:
    return Path(redis_program()).with_name("redis-cli")


def write_to_each_api(engine: Engine, word: str) -> None:
    """Writes at the ports of n1."""
    engine.ask(debian_etcdctl(), "--endpoints=127.0.0.1:2379", "put", word, word)
    engine.ask(redis_cli(), "-p", 6379, "SET", word, word, expected="OK")
    engine.ask(kcat(), "-b", "127.0.0.1:9092", "-P", "-t", "words", stdin=word)
    engine.ask(consul_program(), "services", "register", "-http-addr=127.0.0.1:2379", f"-name={word}", "-address=192.0.2.1")


def read_from_each_api(engine: Engine, word: str) -> None:
    """Reads at the ports of n2 and n3."""
    for offset in 10, 20:
        engine.ask(debian_etcdctl(), f"--endpoints=127.0.0.1:{2379 + offset}", "get", word, expected=word)
        engine.ask(redis_cli(), "-p", 6379 + offset, "GET", word, expected=word)
        engine.ask(kcat(), "-b", f"127.0.0.1:{9092 + offset}", "-C", "-e", "-t", "words", expected=word)
        engine.ask(consul_program(), "catalog", "services", f"-http-addr=127.0.0.1:{2379 + offset}", expected=word)
        for transport in "+notcp", "+tcp":
            query = ["@127.0.0.1", "-p", 8600 + offset, "+short", transport, f"{word}.service.consul"]
            engine.ask(dig(), *query, expected="192.0.2.1")


def first_process(engine: Engine, container: str) -> dict[str, str]:
    """The fields of /proc/1/status."""
    return dict(re.findall(r"(\w+):\t(\S+)", engine.podman("exec", container, "cat", "/proc/1/status")))


def exit_codes(engine: Engine, containers: list[str]) -> set[int]:
    return {engine.inspect(it)["State"]["ExitCode"] for it in containers}


def test_the_compose_files_serve_each_api_and_keep_the_data(engine: Engine) -> None:
    files = [DOCKER / "compose.yaml", *sorted(DOCKER.glob("compose.*.yaml"))]
    engine.compose(files, *UP)
    engine.await_health(CONTAINERS)
    assert first_process(engine, CONTAINERS[0]).items() >= {"Name": "quorate", "Uid": "65532", "Seccomp": "2"}.items()
    write_to_each_api(engine, "first")
    read_from_each_api(engine, "first")
    for command in "quorate status", "etcdctl endpoint health", "quorate snapshot save /tmp/a", "etcdutl snapshot status /tmp/a":
        engine.ask_inside(files, "n1", *command.split())

    engine.compose(files, *STOP, "n2", "n3")
    assert not engine.is_healthy(CONTAINERS[0]), "the health check needs a majority"
    engine.compose(files, *STOP)
    assert exit_codes(engine, CONTAINERS) == {0}

    # These are new containers on the same volumes.
    files.append(engine.write_compose_file("restricted", {"services": dict.fromkeys(MEMBERS, RESTRICTED)}))
    engine.compose(files, *UP)
    engine.await_health(CONTAINERS)
    assert first_process(engine, CONTAINERS[0]).items() >= {"CapBnd": "0" * 16, "NoNewPrivs": "1"}.items()
    assert re.search(r"^\S+ / \S+ ro,", engine.podman("exec", CONTAINERS[0], "cat", "/proc/mounts"), re.MULTILINE)
    write_to_each_api(engine, "second")

    engine.compose(files, "kill")
    engine.podman("wait", *CONTAINERS)
    assert exit_codes(engine, CONTAINERS) == {137}
    engine.compose(files, "start")
    engine.await_health(CONTAINERS)
    for word in "first", "second":
        read_from_each_api(engine, word)


def test_the_commands_of_the_manual_give_a_volume_of_root_to_the_image(cluster: Cluster, engine: Engine) -> None:
    files, first = [DOCKER / "compose.yaml"], CONTAINERS[0]
    as_root = engine.write_compose_file("root", {"services": {"n1": {"user": "0"}}})
    engine.compose([*files, as_root], *UP)
    engine.ask(cluster.binary, "put", "greeting", "hello", "--endpoints=127.0.0.1:2379")
    engine.compose(files, *STOP, "n1")
    with pytest.raises(AssertionError, match="start the node again: chown -R 65532:65532 /var/lib/quorate"):
        engine.compose(files, "run", "--rm", "--no-deps", "n1")

    commands = re.findall("^docker compose (.*)", (ROOT / "docs/operate/upgrade.md").read_text(), re.MULTILINE)
    assert commands
    for command in commands:
        engine.compose(files, *command.split())
    engine.await_health(CONTAINERS)
    assert first_process(engine, first)["Uid"] == "65532"
    engine.ask(cluster.binary, "get", "greeting", "--endpoints=127.0.0.1:2379", expected="hello")


@pytest.mark.parametrize(("volume", "log_dirs"), [("/var/lib/kafka/data", "/var/lib/kafka/data"), ("/bitnami", "/bitnami/kafka/data")])
def test_the_image_for_kafka_keeps_records_in_the_volumes_of_kafka(engine: Engine, volume: str, log_dirs: str) -> None:
    broker = RESTRICTED | {
        "image": "quorate-kafka",
        "container_name": "broker",
        "environment": {"KAFKA_LOG_DIRS": log_dirs, "QUORATE_MEMORY": "1GiB"},
        "healthcheck": {"test": ["CMD", "quorate", "health"]},
        "ports": ["127.0.0.1:9092:9092"],
        "volumes": [f"data:{volume}"],
    }
    own = engine.write_compose_file("kafka", {"services": {"broker": broker}, "volumes": {"data": None}})
    files = [ROOT / "tests/kafka/compose/apache-one.yaml", own]
    engine.compose(files, *UP)
    engine.await_health(["broker"])
    engine.ask(kcat(), "-b", "127.0.0.1:9092", "-P", "-t", "words", stdin="first")
    engine.compose(files, *STOP)
    assert exit_codes(engine, ["broker"]) == {0}
    # A new container does not get the anonymous volume at /var/lib/quorate back.
    engine.compose(files, "down")
    engine.compose(files, *UP)
    engine.ask(kcat(), "-b", "127.0.0.1:9092", "-C", "-e", "-t", "words", expected="first")


def test_a_compose_file_for_etcd_keeps_keys_in_its_own_volume(cluster: Cluster, engine: Engine) -> None:
    urls = {"ETCD_LISTEN_CLIENT_URLS": "http://0.0.0.0:2379", "ETCD_ADVERTISE_CLIENT_URLS": "http://127.0.0.1:2379"}
    etcd = {
        "image": "quorate",
        "container_name": "etcd",
        "command": ["etcd"],
        # A new volume at a folder that the image lacks belongs to root.
        "user": "0",
        "environment": urls | {"ETCD_DATA_DIR": "/etcd-data", "QUORATE_MEMORY": "1GiB"},
        "healthcheck": {"test": ["CMD", "etcdctl", "endpoint", "health"]},
        "ports": ["127.0.0.1:2379:2379"],
        "volumes": ["data:/etcd-data"],
    }
    files = [engine.write_compose_file("etcd", {"services": {"etcd": etcd}, "volumes": {"data": None}})]
    engine.compose(files, *UP)
    engine.await_health(["etcd"])
    engine.ask(cluster.binary, "put", "greeting", "hello", "--endpoints=127.0.0.1:2379")
    engine.compose(files, "down")
    engine.compose(files, *UP)
    engine.ask(cluster.binary, "get", "greeting", "--endpoints=127.0.0.1:2379", expected="hello")
