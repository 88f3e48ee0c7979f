"""A network between the nodes of a test that can be split, lose one link, or have bad links. Clients reach all nodes all the time.

Each node advertises a relay in place of its peer port. A split holds the bytes between its sides back, and they arrive late when
it heals, as with TCP. A cut link closes connections instead, so the nodes notice it and take a detour through a third node.
"""

from __future__ import annotations

import asyncio
import os
import re
import socket
import struct
import subprocess
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from clusters import Cluster
from local_cluster import free_base_port
from nodes import PORTS_PER_NODE, Node

RELAY_PORT_OFFSET = 9
MTU = 1400
NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, INODE_OFFSET = 4, 20, 84


def use_relays(node: Node) -> Node:
    """Makes a prepared member and its peers call each other's relays. They use TLS if the member has a certificate for peers."""

    def relay(peer_port: re.Match[str]) -> str:
        offset = (int(peer_port[1]) - node.port) % PORTS_PER_NODE
        return f":{int(peer_port[1]) - offset + RELAY_PORT_OFFSET}"

    node.flags["--initial-cluster"] = re.sub(r":(\d+)", relay, node.flags["--initial-cluster"])
    node.flags["--initial-advertise-peer-urls"] = f"http://127.0.0.1:{node.port + RELAY_PORT_OFFSET}"
    if "--peer-cert-file" in node.arguments:
        for flag in ("--initial-cluster", "--initial-advertise-peer-urls", "--listen-peer-urls"):
            node.flags[flag] = node.flags[flag].replace("http:", "https:")
    return node


@dataclass(eq=False)
class Call:
    """One connection to the relay of `target`."""

    target: Node
    to_caller: asyncio.StreamWriter
    # The node that the first frame names. A single call names none.
    origin: Node | None = None
    # The node that has connected, once a bad link has needed to know it.
    caller: Node | None = None
    has_lost_bytes: bool = False

    def is_from(self, node: Node) -> bool:
        """Whether this node's process has connected. On the second leg of a detour, that is not the origin."""
        ports = (self.to_caller.get_extra_info(end)[1] for end in ("peername", "sockname"))
        return has_socket(node, socket_name(*ports))


class Network:
    """Starts the nodes of a cluster behind relays."""

    def __init__(
        self,
        cluster: Cluster,
        count: int,
        arguments: Sequence[str],
        environment: Callable[[int], Mapping[str, str]] = lambda _: {},
    ) -> None:
        self.nodes, self.side, self.calls = cluster.nodes, set[Node](), set[Call]()
        # Pairs of a caller and its target.
        self.cuts = set[tuple[Node, Node]]()
        # The bytes per second that each connection carries to a node, if they are limited.
        self.rates = dict[Node, int]()
        # The links that lose large packets, and the delay of each slow link. A link is the set of its ends.
        self.narrow, self.delays_s = set[frozenset[Node]](), dict[frozenset[Node], float]()
        base = free_base_port(count)
        ports = [base + PORTS_PER_NODE * index for index in range(count)]
        is_listening, is_over = threading.Event(), threading.Event()
        thread = threading.Thread(target=asyncio.run, args=[self.serve(ports, is_listening, is_over)])
        thread.start()
        cluster.cleanup.callback(thread.join)
        cluster.cleanup.callback(is_over.set)
        cluster.until("the relays listen", is_listening.is_set)
        for index in range(count):
            cluster.add(use_relays(cluster.prepare(ports, arguments, environment(index), index)))
        for node in cluster.nodes:
            cluster.await_ready(node)

    def split(self, side: Collection[Node]) -> None:
        """Cuts some nodes off from the others."""
        self.healed, self.side = asyncio.Event(), set(side)

    def cut(self, caller: Node, target: Node) -> None:
        """Closes the connections that one node has opened to another, now and until `heal`. The opposite direction stays."""

        async def close_calls() -> None:
            self.cuts.add((caller, target))
            for call in filter(self.is_cut, self.calls):
                call.to_caller.transport.abort()

        asyncio.run_coroutine_threadsafe(close_calls(), self.loop).result()

    @contextmanager
    def wrong_mtu(self, node: Node, *peers: Node) -> Iterator[None]:
        """A node's links to some or all peers lose large packets. As with TCP, nothing behind such a packet arrives."""

        async def repair() -> None:
            self.narrow = set()
            for call in self.calls:
                if call.has_lost_bytes:
                    call.to_caller.transport.abort()

        self.narrow = {frozenset((node, peer)) for peer in peers or self.nodes if peer is not node}
        try:
            yield
        finally:
            asyncio.run_coroutine_threadsafe(repair(), self.loop).result()

    @contextmanager
    def distance(self, node: Node, seconds: float) -> Iterator[None]:
        """All bytes to and from a node take at least so long."""
        self.delays_s = {frozenset((node, peer)): seconds for peer in self.nodes if peer is not node}
        try:
            yield
        finally:
            self.delays_s = {}

    def heal(self) -> None:
        was_split, self.side, self.cuts = bool(self.side), set(), set()
        if was_split:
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
                    if self.is_held(call):
                        await self.healed.wait()
                    if target is not to_caller and (rate := self.rates.get(call.target)):
                        await asyncio.sleep(len(data) / rate)
                    if self.delays_s:
                        await asyncio.sleep(self.delays_s.get(self.link_of(call), 0))
                    call.has_lost_bytes |= bool(self.narrow) and len(data) > MTU and self.link_of(call) in self.narrow
                    if not call.has_lost_bytes:
                        target.write(data)
                        await target.drain()
                    data = b""
            target.close()

        # A relay listens before its node is started.
        node = next((it for it in self.nodes if it.port == port), None)
        if node is None or self.is_cut(call := Call(node, to_caller)):
            to_caller.transport.abort()
            return
        self.calls.add(call)
        with suppress(OSError, asyncio.CancelledError):
            hello = await from_caller.read(1 << 16)
            call.origin = next((it for it in self.nodes if is_named_in(hello, it)), None)
            from_node, to_node = await asyncio.open_connection("127.0.0.1", port + 1)
            await asyncio.gather(pass_on(from_caller, to_node, hello), pass_on(from_node, to_caller))
        self.calls.remove(call)
        to_caller.close()

    def link_of(self, call: Call) -> frozenset[Node]:
        call.caller = call.caller or next((it for it in self.nodes if call.is_from(it)), None)
        return frozenset(filter(None, (call.caller, call.target)))

    def is_cut(self, call: Call) -> bool:
        return any(target is call.target and call.is_from(caller) for caller, target in self.cuts)

    def is_held(self, call: Call) -> bool:
        """A split holds back all single calls. Both legs of a detour name its origin, so a detour does not cross a split."""
        side = self.side
        return bool(side) and (call.origin is None or (call.origin in side) != (call.target in side))


def peer_certificates(directory: Path) -> list[str]:
    """The flags with which peers use TLS and must show a certificate. Their handshakes have packets above `MTU`."""
    request = "openssl req -x509 -newkey rsa:2048 -nodes"
    signed = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    for name, more in (("ca", ""), ("peer", signed)):
        command = f"{request} -subj /CN={name} -out {name}.crt -keyout {name}.key {more}"
        subprocess.run(command.split(), cwd=directory, check=True, capture_output=True)
    files = {"--peer-cert-file": "peer.crt", "--peer-key-file": "peer.key", "--peer-trusted-ca-file": "ca.crt"}
    return ["--peer-client-cert-auth", *(word for flag, file in files.items() for word in (flag, str(directory / file)))]


def is_named_in(first_frame: bytes, node: Node) -> bool:
    """A hello has the address for calling back: the relay after a node's first start, and its own peer port after a restart."""
    return any(b"127.0.0.1:%d" % (node.port + offset) in first_frame for offset in (RELAY_PORT_OFFSET, 1))


def socket_name(local_port: int, remote_port: int) -> str | None:
    """The TCP socket between these ports, as the links in /proc/PID/fd name it.

    It asks the kernel for this one socket, as sock_diag(7) describes. Reading /proc/net/tcp would hold up all relays for too long.
    """
    loopback = socket.inet_aton("127.0.0.1")
    request = struct.pack("=BBxxi", socket.AF_INET, socket.IPPROTO_TCP, -1)
    request += struct.pack("!HH16s16sIq", local_port, remote_port, loopback, loopback, 0, -1)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(struct.pack("=IHH8x", 16 + len(request), SOCK_DIAG_BY_FAMILY, 1) + request)
        answer = kernel.recv(4096)
    is_found = struct.unpack_from("=H", answer, 4)[0] == SOCK_DIAG_BY_FAMILY
    return f"socket:[{struct.unpack_from('=I', answer, INODE_OFFSET)[0]}]" if is_found else None


def has_socket(node: Node, name: str | None) -> bool:
    """Whether a node's process has a socket. The process may have ended."""
    folder = f"/proc/{node.process.pid}/fd"
    with suppress(OSError):
        for descriptor in reversed(os.listdir(folder)):
            with suppress(OSError):
                if os.readlink(f"{folder}/{descriptor}") == name:
                    return True
    return False
