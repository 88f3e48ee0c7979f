"""The processes of Quorate that a test can kill, stop and start again. `clusters` creates and owns them."""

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
STOP_WITHIN_S = 30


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


class Process:
    """A server with its log. A test may change the attributes before each `start`."""

    process: subprocess.Popen[bytes]

    def __init__(self, words: Sequence[str | Path], log: Path, environment: Mapping[str, str] | None = None) -> None:
        self.words, self.name, self.log = list(words), log.stem, Log(log)
        self.environment = dict(environment or {})
        # Whether the server sees the variables QUORATE… and ETCD… of this process.
        self.inherits_settings = True
        self.working_directory: Path | None = None
        # The file that is executed, if the first word names another.
        self.executable: str | None = None

    def command_line(self) -> list[str]:
        return list(map(str, self.words))

    def start(self) -> None:
        """Starts the server, and does not wait. The log continues."""
        with self.log.open("ab") as output:
            self.process = subprocess.Popen(self.command_line(), stdout=output, stderr=output, **self._options())
        self.log.process = self.process

    def try_start(self, *words: object) -> subprocess.CompletedProcess[str]:
        """Runs the command line with more words, for a start that must be refused. A running server goes on."""
        line = [*self.command_line(), *map(str, words)]
        return subprocess.run(line, capture_output=True, text=True, timeout=WITHIN_S, check=False, **self._options())

    def comes_up(self, is_up: Callable[[], bool], within_s: float = WITHIN_S, pause_max_s: float = 0.1) -> bool:
        """Whether a condition holds in time, and before the server ends."""
        try:
            wait_until([self], "it is up", is_up, within_s, pause_max_s)
        except ServerError:
            return False
        return True

    def await_output(self, pattern: str) -> str:
        """Waits until the log matches, and returns the match. The server may have ended after it wrote that."""
        self.comes_up(lambda: bool(re.search(pattern, self.log.read_text())))
        found = re.search(pattern, self.log.read_text())
        if not found:
            raise ServerError(f"{self.name} has not written {pattern}: {self.log.read_text()[-2000:]}")
        return found[0]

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

    def close(self) -> None:
        """Ends the server if it runs. The signal is SIGTERM first, so that the server can end its own children."""
        if self.log.process:
            self.process.terminate()
            with suppress(subprocess.TimeoutExpired):
                self.process.wait(STOP_WITHIN_S)
            self.kill()

    def _options(self) -> dict[str, Any]:
        hidden = () if self.inherits_settings else ("QUORATE", "ETCD")
        variables = {name: value for name, value in os.environ.items() if not name.startswith(hidden)} | self.environment
        return {"stdin": subprocess.DEVNULL, "env": variables, "cwd": self.working_directory, "executable": self.executable}


class Up(Process):
    """`quorate up`, which runs the nodes of one directory."""

    def __init__(self, program: str, directory: Path, log: Path, arguments: Sequence[str]) -> None:
        super().__init__([program, "up", f"--dir={directory}"], log)
        self.arguments, self.file = list(arguments), directory / "cluster.json"

    def command_line(self) -> list[str]:
        return [*super().command_line(), *self.arguments]

    def start(self) -> None:
        """Starts the nodes, and does not wait. The log begins again, because each run introduces the cluster."""
        self.log.write_bytes(b"")
        super().start()

    def await_ready(self) -> None:
        self.await_output("Ctrl-C stops")

    def layout(self) -> dict[str, Any]:
        """The members with their ports and processes."""
        return json.loads(self.file.read_text())


class Node(Process):
    """One member. Its ports are, from `port` on: for clients of etcd, for peers, four for Redis, and one for Kafka.

    A program named etcd, the real one or a link to Quorate, gets only etcd's flags.
    """

    def __init__(
        self,
        program: str,
        number: int,
        ports: Sequence[int],
        directory: Path,
        arguments: Sequence[str],
        environment: Mapping[str, str] | None,
    ) -> None:
        is_etcd = Path(program).name == "etcd"
        super().__init__([] if is_etcd else ["serve"], directory / f"n{number + 1}.log", environment)
        self.program, self.port = program, ports[number]
        self.redis_port = self.port + 2
        self.kafka_port = self.port + KAFKA_PORT_OFFSET
        self.arguments = list(arguments)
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
        } | ({} if is_etcd else {"--redis-port-offset": "2"})

    def command_line(self) -> list[str]:
        return [self.program, *super().command_line(), *self.arguments, *(word for flag in self.flags.items() for word in flag)]

    def identity(self) -> list[str]:
        """The flags that `snapshot restore` needs to make this node's data directory."""
        names = "--name", "--data-dir", "--initial-cluster", "--initial-advertise-peer-urls"
        return [f"{name}={self.flags[name]}" for name in names]

    def close(self) -> None:
        if self.log.process:
            self.kill()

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


def wait_until(
    nodes: Sequence[Process], what: str, is_so: Callable[[], bool], within_s: float = WITHIN_S, pause_max_s: float = 0.1
) -> None:
    """Waits for something, while these nodes run."""
    deadline, pause_s = time.monotonic() + within_s, 0.005
    while not is_so():
        for node in nodes:
            if node.process.poll() is not None:
                raise ServerError(f"{node.name} ended by itself: {node.log.read_text(errors='replace')[-2000:]}")
        if time.monotonic() > deadline:
            raise ServerError(f"waited {within_s} s in vain until {what}")
        time.sleep(pause_s)
        pause_s = min(2 * pause_s, pause_max_s)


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
