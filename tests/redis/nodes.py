"""Nodes of Quorate with the Redis API, each a process that a test can kill, stop and start again."""

from __future__ import annotations

import json
import os
import re
import signal
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path, PosixPath
from typing import Any

from servers import ServerError
from wire import Connection, Error, Reply, encode

PORTS_PER_NODE = 10
KAFKA_PORT_OFFSET = 6
# Long enough for a machine that is busy with other work. No test waits that long unless it fails.
WITHIN_S = 180


class Log(PosixPath):
    """A node's log. Other threads write it, so a read first waits for the lines that the node has queued."""

    process: subprocess.Popen[bytes] | None = None

    def read_text(self, *arguments: Any, **options: Any) -> str:
        deadline = time.monotonic() + WITHIN_S
        while self.process and self.process.returncode is None and is_logging(self.process.pid) and time.monotonic() < deadline:
            time.sleep(0.001)
        return super().read_text(*arguments, **options)


def is_logging(pid: int) -> bool:
    """Whether a thread of a process's log is awake. A queued line wakes it, and it sleeps again once the queue is empty."""
    for stat in Path(f"/proc/{pid}/task").glob("*/stat"):
        with suppress(OSError):
            if re.search(r"\(log-output\) [RD] ", stat.read_text()):
                return True
    return False


class Node:
    """One member. Its ports are, from `port` on: for clients of etcd, for peers, four for Redis, and one for Kafka."""

    def __init__(
        self,
        program: str,
        number: int,
        ports: Sequence[int],
        directory: Path,
        shards: int | None,
        arguments: Sequence[str] = ("--redis",),
        environment: Mapping[str, str] | None = None,
    ) -> None:
        self.program, self.name, self.port = program, f"n{number + 1}", ports[number]
        self.redis_port = self.port + 2
        self.kafka_port = self.port + KAFKA_PORT_OFFSET
        self.log = Log(directory / f"{self.name}.log")
        self.arguments = list(arguments)
        self.environment = dict(environment or {})
        if shards is not None:
            self.environment["QUORATE_REDIS_SHARDS"] = str(shards)
        client, peer = f"http://127.0.0.1:{self.port}", f"http://127.0.0.1:{self.port + 1}"
        members = (f"n{place + 1}=http://127.0.0.1:{port + 1}" for place, port in enumerate(ports))
        self.flags = {
            "--name": self.name,
            "--data-dir": str(directory / self.name),
            "--listen-client-urls": client,
            "--advertise-client-urls": client,
            "--listen-peer-urls": peer,
            "--initial-advertise-peer-urls": peer,
            "--initial-cluster": ",".join(members),
            "--redis-port-offset": "2",
        }
        self.start()

    def start(self) -> None:
        words = [word for flag in self.flags.items() for word in flag]
        with self.log.open("ab") as output:
            self.process = subprocess.Popen(
                [self.program, "serve", *self.arguments, *words],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                env=os.environ | self.environment,
            )
        self.log.process = self.process

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def pause(self) -> None:
        """Sends SIGSTOP, and waits until it has taken effect. On a busy machine, some threads go on for a while."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def stop(self) -> int:
        """Sends SIGTERM and returns the exit code."""
        self.process.terminate()
        return self.process.wait(WITHIN_S)

    def command(self, *words: str) -> str | None:
        """What a command of the binary prints that asks this node; None if it fails."""
        command = [self.program, *words, "--endpoints", f"127.0.0.1:{self.port}"]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        return done.stdout if done.returncode == 0 else None

    def shards(self) -> list[dict[str, Any]]:
        """The shards as this node knows them; none if it does not answer."""
        return json.loads(self.command("shards", "list", "--json") or "[]")

    def member_id(self) -> int:
        url = f"http://127.0.0.1:{self.port}/v3/maintenance/status"
        with urllib.request.urlopen(url, data=b"{}", timeout=WITHIN_S) as answer:
            return int(json.load(answer)["header"]["member_id"])

    def cpu_s(self) -> float:
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def metric(self, name: str) -> float:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.port}/metrics", timeout=WITHIN_S) as answer:
            lines = answer.read().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(name))


def await_leaders(nodes: Sequence[Node], shards: int) -> None:
    """Waits until each of these nodes knows so many shards, and a leader of each."""

    def is_led(node: Node) -> bool:
        known = node.shards()
        return len(known) == shards and all(shard["leader"] for shard in known)

    wait_until(nodes, f"{shards} shards have leaders", lambda: all(map(is_led, nodes)))


def leader_of(nodes: Sequence[Node]) -> Node:
    """The node that leads the first shard. It waits for the end of an election, which a busy machine may cause at any time."""
    by_id = {node.member_id(): node for node in nodes}
    leaders: list[Node] = []

    def is_known() -> bool:
        leaders.extend(by_id[shard["leader"]] for shard in nodes[0].shards()[:1] if shard["leader"])
        return bool(leaders)

    wait_until(nodes, "the first shard has a leader", is_known)
    return leaders[0]


def wait_until(nodes: Sequence[Node], what: str, is_so: Callable[[], bool]) -> None:
    """Waits for something, while these nodes run."""
    deadline, pause_s = time.monotonic() + WITHIN_S, 0.005
    while not is_so():
        for node in nodes:
            if node.process.poll() is not None:
                raise ServerError(f"{node.name} ended by itself: {node.log.read_text(errors='replace')[-2000:]}")
        if time.monotonic() > deadline:
            raise ServerError(f"waited {WITHIN_S} s in vain until {what}")
        time.sleep(pause_s)
        pause_s = min(2 * pause_s, 0.1)


def ask(node: Node, *words: str | int) -> Reply:
    """The reply to one command of Redis; None also if there is none."""
    try:
        with closing(Connection(node.redis_port)) as connection:
            return connection.ask(*words)
    except OSError:
        return None


class PatientConnection(Connection):
    """A connection that repeats a command which has timed out, as it may on a busy machine. It is for commands that can be repeated."""

    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(port, WITHIN_S, tls)

    def ask(self, *words: str | bytes | int) -> Reply:
        return self.ask_all([words])[0]

    def ask_all(self, commands: Sequence[Sequence[str | bytes | int]]) -> list[Reply]:
        """The replies to a pipeline. All commands from the first one that has timed out are sent again."""
        replies: list[Reply] = []
        deadline = time.monotonic() + WITHIN_S
        while rest := commands[len(replies) :]:
            self.socket.sendall(b"".join(encode(*words) for words in rest))
            for reply in [self.read() for _ in rest]:
                if has_timed_out(reply) and time.monotonic() < deadline:
                    time.sleep(0.1)
                    break
                replies.append(reply)
        return replies


def has_timed_out(reply: Reply) -> bool:
    return isinstance(reply, Error) and (reply.text.startswith(("CLUSTERDOWN", "TRYAGAIN")) or reply.text.endswith("may have happened"))
