"""Installs the stock clients and Apache Kafka in the cache, and runs that Kafka on 127.0.0.1."""

from __future__ import annotations

import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from local_cluster import free_base_port, go_programs, maven_jars, node_modules_with, python_with
from servers import install_from_debian

HERE = Path(__file__).resolve().parent
READY_WITHIN_S = 180
# These programs run briefly and beside others, so the optimising compiler would only take processor time.
JAVA_OPTIONS = ("-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")


@cache
def python_clients() -> Path:
    """An interpreter with confluent-kafka and kafka-python."""
    return python_with("kafka-clients", "confluent-kafka==2.16.0", "kafka-python==3.0.13")


def kcat() -> str:
    if not shutil.which("kcat"):
        install_from_debian("kcat")
    return required("kcat")


def kafkatop() -> Path:
    """A monitor of consumer lag."""
    return python_with("kafkatop", "kafkatop==1.16", "confluent-kafka==2.16.0").with_name("kafkatop")


def kafkajs() -> Path:
    """A `node_modules` folder with KafkaJS."""
    return node_modules_with("kafkajs", "kafkajs@2.2.4")


@cache
def go_clients() -> Path:
    """The folder of the programs `burst`, `franz`, `member`, `sarama` and `load`."""
    return go_programs("kafka-go", HERE / "go-clients")


@cache
def jars() -> Path:
    """The folder of the jars of Apache Kafka: its broker, client and tools."""
    return maven_jars("apache-kafka", HERE / "apache" / "pom.xml")


def java(main_class: str, *arguments: str, options: Sequence[str] = JAVA_OPTIONS) -> list[str]:
    """The command that runs a class of Apache Kafka."""
    return [required("java"), *options, "-cp", f"{jars()}/*", main_class, *arguments]


def format_broker(directory: Path, ports: Sequence[int], index: int, more: Mapping[str, object]) -> Path:
    """Prepares one of the brokers on `ports`, and gives its file of settings. Each is a controller too, on the next port."""
    settings = {
        "process.roles": "broker,controller",
        "node.id": index + 1,
        "listeners": f"PLAINTEXT://127.0.0.1:{ports[index]},CONTROLLER://127.0.0.1:{ports[index] + 1}",
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": ",".join(f"{number}@127.0.0.1:{port + 1}" for number, port in enumerate(ports, 1)),
        "log.dirs": directory / f"kafka-data-{index + 1}",
        **more,
    }
    properties = directory / f"kafka-{index + 1}.properties"
    properties.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    words = ("format", "--ignore-formatted", "-t", "quorate-peer-000000001", "-c", str(properties))
    storage = java("kafka.tools.StorageTool", *words)
    done = subprocess.run(storage, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"Kafka did not format its storage:\n{done.stdout}{done.stderr}")
    return properties


@contextmanager
def apache_kafka(
    directory: Path, passwords: Mapping[str, str] | None = None, more: Mapping[str, object] | None = None
) -> Iterator[int]:
    """Runs one broker, and gives its port. With `passwords`, clients log in with PLAIN, and all users but root need ACLs."""
    port = free_base_port(1)
    settings: dict[str, object] = {
        "log.cleaner.dedupe.buffer.size": 2 << 20,
        "offsets.topic.num.partitions": 1,
        "offsets.topic.replication.factor": 1,
        "group.initial.rebalance.delay.ms": 0,
        "group.consumer.assignment.interval.ms": 0,
        "group.consumer.assignor.offload.enable": "false",
        "transaction.state.log.num.partitions": 1,
        "transaction.state.log.replication.factor": 1,
        "transaction.state.log.min.isr": 1,
        "transaction.abort.timed.out.transaction.cleanup.interval.ms": 200,
        **(more or {}),
    }
    if passwords:
        users = " ".join(f'user_{user}="{password}"' for user, password in passwords.items())
        login = f'PlainLoginModule required username="root" password="{passwords["root"]}" {users};'
        settings |= {
            "listeners": f"USERS://127.0.0.1:{port},CONTROLLER://127.0.0.1:{port + 1}",
            "listener.security.protocol.map": "USERS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "inter.broker.listener.name": "USERS",
            "sasl.enabled.mechanisms": "PLAIN",
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "listener.name.users.plain.sasl.jaas.config": f"org.apache.kafka.common.security.plain.{login}",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:root;User:ANONYMOUS",
        }
    properties, log = format_broker(directory, [port], 0, settings), directory / "kafka.log"
    with log.open("wb") as output:
        broker = subprocess.Popen(java("kafka.Kafka", str(properties)), stdout=output, stderr=output)
    try:
        deadline = time.monotonic() + READY_WITHIN_S
        while not is_listening(port):
            if broker.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"Kafka did not start:\n{log.read_text()[-2000:]}")
            time.sleep(0.2)
        yield port
    finally:
        broker.kill()
        broker.wait()


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def required(program: str) -> str:
    return shutil.which(program) or sys.exit(f"{program} is missing; see CONTRIBUTING.md")
