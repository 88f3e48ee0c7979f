"""Starts a real Redis or Valkey on ports of 127.0.0.1."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools"))

from local_cluster import CACHE, ClusterError, conda_program
from wire import Connection, Status

REDIS = "redis-server"
# Which of the two it is decides the name by which it is called.
REDIS_AS_TOOL = "redis-check-rdb"
VALKEY = "valkey-server"
EXPORTER = "prometheus-redis-exporter"
VALKEY_VERSION = "9.1.0"
REDIS_8_VERSION = "8.8.0"
READY_WITHIN_S = 60
# As long as in Quorate, so that both refuse the same strings.
STRING_BYTES_MAX = 128 << 20
# With this timeout, a busy machine causes no election.
ELECTION_TIMEOUT = {"QUORATE_ELECTION_TIMEOUT": "5000"}


class ServerError(ClusterError):
    """A server did not come to be."""


@contextmanager
def running(
    command: Sequence[str], port: int, log: Path, environment: Mapping[str, str] | None = None
) -> Iterator[int]:
    """The port of a server, which runs until the context is left."""
    program = redis_program() if command[0] == REDIS else command[0]
    with log.open("wb") as output:
        process = subprocess.Popen(
            command,
            executable=program,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=os.environ | (environment or {}),
        )
    try:
        await_ready(process, port, log)
        yield port
    finally:
        process.terminate()
        try:
            process.wait(10)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def await_ready(process: subprocess.Popen[bytes], port: int, log: Path) -> None:
    deadline = time.monotonic() + READY_WITHIN_S
    while time.monotonic() < deadline:
        if process.poll() is not None:
            raise ServerError(f"a server ended by itself: {log.read_text(errors='replace')}")
        try:
            connection = Connection(port)
        except ConnectionRefusedError:
            time.sleep(0.05)
            continue
        # A cluster may have no leader yet, or not know yet that nobody needs to log in.
        is_ready = connection.ask("SET", "ready", "1") == Status("OK")
        connection.close()
        if is_ready:
            return
    raise ServerError(f"nothing listened on port {port} within {READY_WITHIN_S} s")


def install_from_debian(*packages: str) -> None:
    """Does nothing unless root runs it on a system with apt-get."""
    if os.geteuid() == 0 and shutil.which("apt-get"):
        environment = os.environ | {"DEBIAN_FRONTEND": "noninteractive"}
        for words in (["update"], ["install", "-y", "--no-install-recommends", *packages]):
            subprocess.run(["apt-get", "-qq", *words], env=environment, check=True, stdout=subprocess.DEVNULL)


def redis_program() -> str:
    """The program of a real Redis. Debian has it in the package of the tools, under the name of one; its package of the server
    would start a service."""
    if not shutil.which(REDIS_AS_TOOL) and not shutil.which(REDIS):
        install_from_debian("redis-tools")
    program = shutil.which(REDIS) or shutil.which(REDIS_AS_TOOL)
    if program is None:
        raise ServerError("there is no redis-server; install it, for instance with `apt-get install redis-server`")
    return program


def exporter_program() -> Path:
    """Prometheus' exporter for Redis. Debian's package is only unpacked, because its installation would start a service."""
    home = CACHE / EXPORTER
    program = Path(shutil.which(EXPORTER) or home / "usr" / "bin" / EXPORTER)
    if not program.exists() and shutil.which("apt-get"):
        shutil.rmtree(home, ignore_errors=True)
        home.mkdir(parents=True)
        if os.geteuid() == 0:
            subprocess.run(["apt-get", "-qq", "update"], check=True)
        subprocess.run(["apt-get", "-qq", "download", EXPORTER], cwd=home, check=True)
        subprocess.run(["dpkg", "-x", *home.glob("*.deb"), home], check=True)
    return program


def valkey_program() -> str:
    """The program of a real Valkey: the one on PATH, or else that of conda-forge, which is installed in the cache once."""
    return conda_program("valkey", VALKEY, VALKEY_VERSION)


def valkey(port: int, directory: Path) -> list[str]:
    """The command of a real Valkey, with the options of `redis`."""
    return [valkey_program(), *redis(port, directory)[1:]]


def redis_8(port: int, directory: Path) -> list[str]:
    """The same for the Redis 8 of conda-forge. The Redis on PATH may be an older one."""
    return [conda_program("redis-server", REDIS, REDIS_8_VERSION, searches_path=False), *redis(port, directory)[1:]]


def redis(port: int, directory: Path) -> list[str]:
    """The command of a real Redis that keeps its data in that directory."""
    options = {
        "port": port,
        "bind": "127.0.0.1",
        "dir": directory,
        "appendonly": "yes",
        "proto-max-bulk-len": STRING_BYTES_MAX,
        # On a busy machine, any command may be slow.
        "slowlog-log-slower-than": -1,
    }
    return [REDIS, *(word for name, value in options.items() for word in (f"--{name}", str(value)))]
