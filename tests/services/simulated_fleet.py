"""Many agents on one thread. Each speaks to the members as `quorate agent` does: it has one HTTP/2 connection, sends heartbeats,
learns the members, and moves its watches with its heartbeats.

The client reads no headers. The bodies of the responses say all that it needs.
"""

from __future__ import annotations

import asyncio
import json
import resource
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from hashlib import sha256
from threading import Event
from typing import Any
from uuid import UUID

INTERVAL_S, RETRY_AFTER_S = 3, 60
DATA, HEADERS, RESET, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
# The first flag ends a stream, or acknowledges settings and pings.
END, END_HEADERS = 1, 4


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0) + frame(WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4))


class Connection(asyncio.Protocol):
    """Passes the JSON of each response to a function: "" for an empty body, and None for a text or a lost call."""

    def __init__(self, host: str) -> None:
        self.host, self.unread, self.next_stream, self.is_open = host, bytearray(), 1, True
        self.calls: dict[int, tuple[bytearray, Callable[[Any], object]]] = {}

    def connection_made(self, transport: Any) -> None:
        self.transport = transport
        transport.write(PREFACE)

    def connection_lost(self, exc: Exception | None) -> None:
        self.close()

    def close(self) -> None:
        self.is_open, calls, self.calls = False, self.calls, {}
        self.transport.abort()
        for _, done in calls.values():
            done(None)

    def send(self, method: str, path: str, body: object, done: Callable[[Any], object]) -> None:
        fields = {":method": method, ":scheme": "http", ":authority": "127.0.0.1", ":path": f"/v1/{path}", "x-quorate-node": self.host}
        # Literal fields, each shorter than 127 bytes (RFC 7541, section 6.2.2).
        head = b"".join(b"\0%c%s%c%s" % (len(name), name.encode(), len(value), value.encode()) for name, value in fields.items())
        stream, self.next_stream = self.next_stream, self.next_stream + 2
        self.calls[stream] = bytearray(), done
        data = b"" if body is None else frame(DATA, END, stream, json.dumps(body).encode())
        self.transport.write(frame(HEADERS, END_HEADERS | (0 if data else END), stream, head) + data)

    async def put(self, path: str, body: object = None) -> Any:
        reply: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        if self.is_open:
            self.send("PUT", path, body, lambda it: None if reply.done() else reply.set_result(it))
            with suppress(TimeoutError):
                return await asyncio.wait_for(reply, INTERVAL_S)
        return None

    def data_received(self, data: bytes) -> None:
        self.unread += data
        while self.is_open and len(self.unread) >= (end := 9 + int.from_bytes(self.unread[:3])):
            kind, flags, stream, payload = self.unread[3], self.unread[4], int.from_bytes(self.unread[5:9]), bytes(self.unread[9:end])
            del self.unread[:end]
            if kind in (SETTINGS, PING) and not flags & END:
                self.transport.write(frame(kind, END, 0, payload if kind == PING else b""))
            elif kind in (GOAWAY, RESET):
                self.close()
            elif kind in (DATA, HEADERS):
                self.take(stream, payload if kind == DATA else b"", bool(flags & END))

    def take(self, stream: int, piece: bytes, is_last: bool) -> None:
        self.calls[stream][0].extend(piece)
        if is_last:
            (body, done), found = self.calls.pop(stream), None
            with suppress(ValueError):
                found = json.loads(body or b'""')
            done(found)


class SimulatedAgent:
    """It registers one instance, takes the lock `locks/NAME`, and watches the keys `watched/0` and so on, which must exist."""

    def __init__(self, number: int, port: int, watches: int) -> None:
        self.name, self.id = f"host-{number}", str(UUID(int=number + 1))
        self.beats, self.last_beat_at, self.has_lock, self.is_killed = 0, 0.0, False, False
        # The newest index that each watch has seen, and the leases that the host has had.
        self.indexes, self.leases = [0] * watches, set[int]()
        self.members, self.failed_at, self.port = [port], dict[int, float](), 0
        self.connection: Connection | None = None
        self.session: Any = None

    async def run(self, pause_s: float) -> None:
        await asyncio.sleep(pause_s)
        while not self.is_killed:
            began = time.monotonic()
            for port in sorted(self.members, key=self.rank):
                if await self.beat_at(port):
                    self.beats, self.last_beat_at = self.beats + 1, began
                    self.has_lock = self.has_lock or await self.set_up()
                    break
                self.failed_at[port] = time.monotonic()
            await asyncio.sleep(INTERVAL_S - (time.monotonic() - began))

    def rank(self, port: int) -> tuple[bool, bytes]:
        has_failed = port in self.failed_at and time.monotonic() - self.failed_at[port] < RETRY_AFTER_S
        return has_failed, sha256(f"{self.id} {port}".encode()).digest()

    async def beat_at(self, port: int) -> bool:
        connection = self.connection
        if connection is None or not connection.is_open or port != self.port:
            try:
                _, connection = await asyncio.get_running_loop().create_connection(lambda: Connection(self.name), "127.0.0.1", port)
            except OSError:
                return False
        reply = await connection.put("agent/heartbeat?cluster", {"Node": self.name, "ID": self.id, "Address": "127.0.0.1"})
        if not reply:
            connection.close()
            return False
        self.failed_at.pop(port, None)
        self.leases.add(reply["Lease"])
        self.members = [int(url.rpartition(":")[2]) for urls in reply["Members"] for url in urls] or self.members
        if connection is not self.connection:
            earlier, self.connection, self.port = self.connection, connection, port
            if earlier:
                earlier.close()
            for number in range(len(self.indexes)):
                self.watch(connection, number)
        return True

    async def set_up(self) -> bool:
        assert self.connection
        is_registered = await self.connection.put("agent/service/register", {"Name": "exporter"}) == ""
        key = f"kv/locks/{self.name}"
        # An earlier attempt may have taken the lock without an answer.
        self.session = self.session or await self.connection.put("session/create")
        return is_registered and bool(self.session) and await self.connection.put(f"{key}?acquire={self.session['ID']}") is True

    def watch(self, connection: Connection, number: int) -> None:
        if connection.is_open:
            connection.send("GET", f"kv/watched/{number}?index={self.indexes[number]}&wait=10m", None, partial(self.on_result, connection, number))

    def on_result(self, connection: Connection, number: int, result: Any) -> None:
        if result:
            self.indexes[number] = result[0]["ModifyIndex"]
            self.watch(connection, number)
        elif connection.is_open:
            asyncio.get_running_loop().call_later(1, self.watch, connection, number)


@contextmanager
def fleet(count: int, ports: Sequence[int], watches: int = 0) -> Iterator[list[SimulatedAgent]]:
    """Runs agents that are spread over the interval. Each is told of one of these members."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    agents, stop = [SimulatedAgent(number, ports[number % len(ports)], watches) for number in range(count)], Event()

    async def run() -> None:
        tasks = [asyncio.create_task(agent.run(INTERVAL_S * number / count)) for number, agent in enumerate(agents)]
        await asyncio.to_thread(stop.wait)
        for task, agent in zip(tasks, agents):
            if not task.cancel():
                task.result()
            if agent.connection:
                agent.connection.close()

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(asyncio.run, run())
        try:
            yield agents
        finally:
            stop.set()
            running.result()
