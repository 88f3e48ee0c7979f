"""A network between the nodes of a test that can be split, or lose one link. Clients reach all nodes all the time.

Each node advertises a relay in place of its peer port. A split holds the bytes between its sides back, and they arrive late when
it heals, as with TCP.
"""

from __future__ import annotations

import asyncio
import re
import threading
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from clusters import Cluster
from local_cluster import free_base_port
from nodes import PORTS_PER_NODE, Node

RELAY_PORT_OFFSET = 9


class RelayedNode(Node):
    """A member whose peers call its relay."""

    def start(self) -> None:
        def relay(peer_port: re.Match[str]) -> str:
            offset = (int(peer_port[1]) - self.port) % PORTS_PER_NODE
            return f":{int(peer_port[1]) - offset + RELAY_PORT_OFFSET}"

        self.flags["--initial-cluster"] = re.sub(r":(\d+)", relay, self.flags["--initial-cluster"])
        self.flags["--initial-advertise-peer-urls"] = f"http://127.0.0.1:{self.port + RELAY_PORT_OFFSET}"
        super().start()


class Network:
    """Starts the nodes of a cluster behind relays."""

    def __init__(self, cluster: Cluster, count: int, arguments: Sequence[str]) -> None:
        self.nodes, self.side, self.link = cluster.nodes, set[Node](), set[Node]()
        base = free_base_port(count)
        ports = [base + PORTS_PER_NODE * index for index in range(count)]
        is_listening, is_over = threading.Event(), threading.Event()
        thread = threading.Thread(target=asyncio.run, args=[self.serve(ports, is_listening, is_over)])
        thread.start()
        cluster.cleanup.callback(thread.join)
        cluster.cleanup.callback(is_over.set)
        cluster.until("the relays listen", is_listening.is_set)
        for index in range(count):
            cluster.nodes.append(RelayedNode(cluster.binary, index, ports, cluster.directory, None, arguments))
            cluster.cleanup.callback(cluster.nodes[-1].kill)
        for node in cluster.nodes:
            cluster.await_ready(node)

    def split(self, side: Collection[Node]) -> None:
        """Cuts some nodes off from the others."""
        self.healed, self.side = asyncio.Event(), set(side)

    def cut(self, one: Node, other: Node) -> None:
        """Cuts only the link between two nodes."""
        self.healed, self.link = asyncio.Event(), {one, other}

    def heal(self) -> None:
        self.side, self.link = set(), set()
        self.loop.call_soon_threadsafe(self.healed.set)

    async def serve(self, ports: Sequence[int], is_listening: threading.Event, is_over: threading.Event) -> None:
        relays = [await asyncio.start_server(partial(self.relay, port), "127.0.0.1", port + RELAY_PORT_OFFSET) for port in ports]
        self.loop = asyncio.get_running_loop()
        is_listening.set()
        await asyncio.to_thread(is_over.wait)
        for relay in relays:
            relay.close()

    async def relay(self, port: int, from_caller: asyncio.StreamReader, to_caller: asyncio.StreamWriter) -> None:
        async def pass_on(source: asyncio.StreamReader, target: asyncio.StreamWriter, data: bytes = b"") -> None:
            with suppress(OSError):
                while data := data or await source.read(1 << 16):
                    if self.is_cut(caller, port):
                        await self.healed.wait()
                    target.write(data)
                    await target.drain()
                    data = b""
            target.close()

        with suppress(OSError, asyncio.CancelledError):
            # A node's first frame has the address that it advertises.
            hello = await from_caller.read(1 << 16)
            caller = next((it for it in self.nodes if b"127.0.0.1:%d" % (it.port + RELAY_PORT_OFFSET) in hello), None)
            if self.link and not caller:
                caller = next((it for it in self.link if has_socket(it, to_caller.get_extra_info("peername")[1])), None)
            from_node, to_node = await asyncio.open_connection("127.0.0.1", port + 1)
            await asyncio.gather(pass_on(from_caller, to_node, hello), pass_on(from_node, to_caller))
        to_caller.close()

    def is_cut(self, caller: Node | None, port: int) -> bool:
        """A single call does not say who makes it, so a split holds all of those back."""
        if caller in self.link and any(node.port == port for node in self.link):
            return True
        return bool(self.side) if caller is None else (caller in self.side) != any(node.port == port for node in self.side)


def has_socket(node: Node, port: int) -> bool:
    """Whether a node's process has a TCP socket with this local port."""
    rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines())
    sockets = {f"socket:[{row[9]}]" for row in rows if row[1].endswith(f":{port:04X}")}
    for descriptor in Path(f"/proc/{node.process.pid}/fd").iterdir():
        with suppress(OSError):
            if str(descriptor.readlink()) in sockets:
                return True
    return False
