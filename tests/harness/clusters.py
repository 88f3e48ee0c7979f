"""The one way to start nodes. A `Cluster` owns the ports, processes, connections and logs of one test or benchmark.

pytest gives it as the fixture `cluster`. A script puts this folder on `sys.path`, and enters `temporary_cluster`.

Most tests need only `start`. A test of the start itself takes a process that does not run yet, and changes its attributes:
`prepare` gives a node, `prepare_up` gives `quorate up`, and `prepare_program` takes any command line.
"""

from __future__ import annotations

import json
import socket
import struct
import sys
import tempfile
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import TypeVar

sys.path.extend(str(Path(__file__).resolve().parents[2] / folder) for folder in ("tools", "tests/redis"))

from local_cluster import free_base_port, stop_when_terminated
from nodes import KAFKA_PORT_OFFSET, PORTS_PER_NODE, WITHIN_S, Node, Process, Up, ask, await_leaders, wait_until
from servers import redis_8, running, valkey
from wire import Connection

Owned = TypeVar("Owned", bound=Process)

LOG_TAIL_CHARACTERS = 4000
FOUR_SHARDS = ("--redis", "--redis-shards", "4")
# For tests whose claim an election would rightly break. A stall of the host must not cause one.
NO_ELECTIONS = ("--election-timeout", "5000")


class Cluster:
    """Nodes of `quorate serve` on 127.0.0.1, with default settings unless a test names others."""

    def __init__(self, binary: str, directory: Path) -> None:
        self.binary, self.directory = binary, directory
        self.nodes: list[Node] = []
        self.cleanup = ExitStack()

    def start(
        self,
        count: int = 1,
        arguments: Sequence[str] = ("--redis",),
        environment: Callable[[int], Mapping[str, str]] = lambda _: {},
    ) -> list[Node]:
        """Bootstraps `count` nodes and waits until they serve. `environment` gives a node's variables by its index."""
        self.launch(node_ports(count), arguments, environment)
        for node in self.nodes:
            self.await_ready(node)
        if "--redis" in arguments:
            self.until("all shards answer", lambda: all(isinstance(ask(node, "DBSIZE"), int) for node in self.nodes))
        return self.nodes

    def start_shards(self, count: int, shards: int, arguments: Sequence[str] = ()) -> list[Node]:
        """Bootstraps `count` nodes with so many Redis shards, and waits until each node knows all leaders. No shard gets a request."""
        nodes = self.launch(node_ports(count), ("--redis", "--redis-shards", str(shards), *arguments))
        await_leaders(nodes, shards)
        return nodes

    def start_kafka(
        self, count: int = 1, arguments: Sequence[str] = (), environment: Callable[[int], Mapping[str, str]] = lambda _: {}
    ) -> list[Node]:
        """Bootstraps `count` nodes with the Kafka API, and waits until each of them names all as brokers."""
        nodes = self.start(count, ("--kafka", "--kafka-port-offset", str(KAFKA_PORT_OFFSET), *arguments), environment)
        self.until("all brokers are known", lambda: all(broker_count(node) == count for node in nodes))
        return nodes

    def add_data_node(self, environment: Mapping[str, str] | None = None) -> Node:
        """Adds a data node with the arguments of the first node, and starts it. All earlier nodes must still be members."""
        first, ports = self.nodes[0], [*(node.port for node in self.nodes), free_base_port(1)]
        url = f"http://127.0.0.1:{ports[-1] + 1}"

        def is_added() -> bool:
            first.command("member", "add", f"n{len(ports)}", "--data-node", "--peer-urls", url)
            return url in (first.command("member", "list") or "")

        self.until("a data node is added", is_added)
        arguments = [*first.arguments, "--initial-cluster-state", "existing"]
        return self.add(self.prepare(ports, arguments, environment, index=len(self.nodes)))

    def launch(
        self,
        ports: Sequence[int],
        arguments: Sequence[str],
        environment: Callable[[int], Mapping[str, str]] = lambda _: {},
        directory: Path | None = None,
    ) -> list[Node]:
        """Starts a node at each of these `node_ports`, and does not wait. `directory` may hold their data, in n1, n2 and so on."""
        for index in range(len(ports)):
            self.add(self.prepare(ports, arguments, environment(index), index, directory))
        return self.nodes

    def launch_without_flags(self, port: int, environment: Mapping[str, str]) -> Node:
        """Starts a node as a container does, with only its client port as a flag, and does not wait."""
        index = len(self.nodes)
        node = self.prepare([port] * (index + 1), (), environment, index)
        node.flags = {"--listen-client-urls": node.flags["--listen-client-urls"]}
        return self.add(node)

    def prepare(
        self,
        ports: Sequence[int] | None = None,
        arguments: Sequence[str] = (),
        environment: Mapping[str, str] | None = None,
        index: int = 0,
        directory: Path | None = None,
    ) -> Node:
        """One of the nodes at these `node_ports`, which does not run yet. Without ports, it is a lone node at free ones."""
        return self._own(Node(self.binary, index, ports or node_ports(1), directory or self.directory, arguments, environment))

    def add(self, node: Node) -> Node:
        """Starts a prepared node as one of `nodes`, and does not wait."""
        node.start()
        self.nodes.append(node)
        return node

    def prepare_up(self, directory: Path, arguments: Sequence[str] = (), name: str = "up") -> Up:
        """`quorate up` in a directory, which does not run yet. `name` names its log."""
        return self._own(Up(self.binary, directory, self.directory / f"{name}.log", arguments))

    def prepare_program(self, name: str, words: Sequence[str | Path], environment: Mapping[str, str] | None = None) -> Process:
        """A server with a command line of its own, such as `redis-server`, which does not run yet. `name` names its log."""
        return self._own(Process(words, self.directory / f"{name}.log", environment))

    def link(self, name: str) -> Path:
        """The binary under another program's name."""
        link = self.directory / name
        if not link.exists():
            link.symlink_to(Path(self.binary).resolve())
        return link

    def await_ready(self, node: Node) -> None:
        """Waits until the node's `/readyz` answers 200."""
        wait_until([node], f"{node.name} is ready", lambda: http(node, "/readyz")[0] == 200)

    def await_level(self) -> None:
        """Waits for the highest feature level. A cluster without shards is ready before it has that."""

        def has_risen(node: Node) -> bool:
            return node.metric("quorate_feature_level ") == node.metric("quorate_feature_level_known")

        self.until("the level has risen", lambda: all(map(has_risen, self.nodes)))

    def await_introductions(self) -> None:
        """Waits until each node knows the client URLs of all members. A node is ready before it has told its own."""

        def knows_all(node: Node) -> bool:
            members = json.loads(node.command("member", "list", "--json") or "[]")
            return bool(members) and all(it["client_urls"] for it in members)

        self.until("all members are introduced", lambda: all(map(knows_all, self.nodes)))

    def settle_leaders(self) -> None:
        """Waits until each Redis shard has its preferred leader, and turns the balancer off. See also `NO_ELECTIONS`."""

        def is_settled(node: Node) -> bool:
            shards = node.shards()
            return bool(shards) and all(it["leader"] and it["preferred_leader"] in (0, it["leader"]) for it in shards)

        self.until("the leaders are in place", lambda: all(map(is_settled, self.nodes)))
        self.set_balancer("off")

    def set_balancer(self, state: str) -> None:
        """Turns the balancer "on" or "off" through the first node."""
        words = "shards", "placement", "--balancer", state
        self.until(f"the balancer is {state}", lambda: self.nodes[0].command(*words) is not None)

    def await_balance(self) -> None:
        """Waits until the balancer has given the nodes equal numbers of shards to lead. Each node must have a replica of all.

        Before that, the broker that has registered last may still be given the leaders of a new topic by the balancer.
        Afterwards, a topic with two partitions for each node has a leader on each node.
        """

        def is_balanced() -> bool:
            led: Counter[str | None] = Counter()
            for route, field in ("list", "shards"), ("ranges", "ranges"), ("partitions", "partitions"):
                status, body = http(self.nodes[0], f"/v3/shards/{route}", b"{}")
                if status != 200:
                    return False
                led.update(shard.get("preferred_leader") for shard in json.loads(body).get(field, []))
            return None not in led and len(led) == len(self.nodes) and max(led.values()) - min(led.values()) <= 1

        self.until("the leaders are balanced", is_balanced)

    def until(self, what: str, condition: Callable[[], bool]) -> None:
        """Waits for a condition. Fails early if a running node exits."""
        wait_until([node for node in self.nodes if node.process.returncode is None], what, condition)

    def status(self, *flags: str) -> str:
        """The output of `quorate status` at the first node. The command fails while a shard has no leader, so it is repeated."""
        output = None

        def succeeds() -> bool:
            nonlocal output
            output = self.nodes[0].command("status", *flags)
            return output is not None

        self.until("the status is good", succeeds)
        return output or ""

    def connect(self, node: Node | None = None) -> Connection:
        """A Redis connection to a node, by default the first."""
        port = (node or self.nodes[0]).redis_port
        return self.cleanup.enter_context(closing(Connection(port, WITHIN_S)))

    def start_redis_api(self) -> tuple[int, int]:
        """Starts a lone node, or the example `standalone`, which is only the API. Returns the ports for any client and for cluster clients."""
        if Path(self.binary).name == "standalone":
            port = free_base_port(1)
            self.cleanup.enter_context(running([self.binary, str(port), str(port + 1)], port, self.directory / "api.log"))
        else:
            port = self.start(1, FOUR_SHARDS)[0].redis_port
        return port, port + 1

    def start_valkey(self) -> int:
        """Starts a real Valkey to compare with, and returns its port."""
        port = free_base_port(1)
        return self.cleanup.enter_context(running(valkey(port, self.directory), port, self.directory / "valkey.log"))

    def start_redis_8(self) -> int:
        """The same for a real Redis 8."""
        port = free_base_port(1)
        return self.cleanup.enter_context(running(redis_8(port, self.directory), port, self.directory / "redis-8.log"))

    def start_clone(self, copies: Path, arguments: Sequence[str]) -> Node:
        """Starts a lone node on the copy of its disk, at other ports. It is not among `nodes`."""
        clone = self.prepare(arguments=arguments, directory=copies)
        clone.start()
        self.await_ready(clone)
        return clone

    def close(self) -> None:
        """Ends all processes and prints the end of each log, which pytest shows if the test has failed."""
        self.cleanup.close()
        for log in sorted(self.directory.glob("*.log")):
            print(f"--- {log}\n{log.read_text(errors='replace')[-LOG_TAIL_CHARACTERS:]}")

    def _own(self, process: Owned) -> Owned:
        self.cleanup.callback(process.close)
        return process


@contextmanager
def temporary_cluster(binary: str, parent: str | Path | None = None) -> Iterator[Cluster]:
    """A cluster without pytest, in a temporary directory below `parent`. It prints its logs after an error. SIGTERM ends it too."""
    stop_when_terminated()
    with tempfile.TemporaryDirectory(prefix="quorate-", dir=parent) as directory:
        cluster = Cluster(binary, Path(directory))
        with cluster.cleanup:
            try:
                yield cluster
            except Exception:
                cluster.close()
                raise


def node_ports(count: int) -> list[int]:
    """Claims free ports for so many nodes, and returns the first port of each."""
    base = free_base_port(count)
    return [base + PORTS_PER_NODE * index for index in range(count)]


def broker_count(node: Node) -> int:
    """How many brokers a node's answer to Kafka's Metadata names; 0 if it does not answer."""
    # Length, API 3, version 1, correlation id, no client id, no topics. The answer has a length, that id, and the count.
    request = struct.pack(">ihhihi", 14, 3, 1, 0, -1, 0)
    try:
        with socket.create_connection(("127.0.0.1", node.kafka_port), WITHIN_S) as connection:
            connection.sendall(request)
            with connection.makefile("rb") as answer:
                return int.from_bytes(answer.read(12)[8:])
    except OSError:
        return 0


def http(
    node: Node, path: str, body: bytes | None = None, headers: Mapping[str, str] | None = None, method: str | None = None
) -> tuple[int, str]:
    """The status and body of a request to a node's client port. The status is 0 if the node does not answer."""
    request = urllib.request.Request(f"http://127.0.0.1:{node.port}{path}", body, dict(headers or {}), method=method)
    try:
        with urllib.request.urlopen(request, timeout=WITHIN_S) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)
