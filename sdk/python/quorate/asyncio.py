"""The library for asyncio. `quorate.threads` describes the methods."""

import asyncio
import math
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import ExitStack, asynccontextmanager
from time import monotonic
from typing import Any, Generic, Self, Unpack

from redis import RedisError
from redis.asyncio import Redis
from redis.asyncio.client import Pipeline
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff
from redis.client import NEVER_DECODE

from . import _leases, _tasks
from ._events import Event, Stream
from ._leases import Lease
from ._requests import CONNECTION_OPTIONS, Nodes, Plan, T, ask, decoded, encoded
from ._signals import stop_at_signal
from ._tasks import Job, Options, Release, Saga

Handler = Callable[[Job], Awaitable[str | None]] | Saga[Awaitable[str | None]]
# A cancellation can get lost, for example in `asyncio.wait_for` of Python 3.11. So it is repeated after so many seconds.
CANCEL_EVERY = 5


async def _cancellable(request: Awaitable[T]) -> T:
    """Raises a cancellation that the request has swallowed. `asyncio.run` cancels a worker only once, and then waits for it."""
    task = asyncio.current_task()
    earlier = task.cancelling() if task else 0
    try:
        return await request
    finally:
        if task and task.cancelling() > earlier and not isinstance(sys.exception(), asyncio.CancelledError):
            raise asyncio.CancelledError


class Quorate:
    def __init__(self, url: str = "redis://127.0.0.1:6379", *more_urls: str, **options: Any) -> None:
        options = CONNECTION_OPTIONS | options | {"retry": Retry(NoBackoff(), 0)}
        self._nodes: Nodes[Redis] = Nodes([Redis.from_url(each, **options) for each in (url, *more_urls)])

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        for client in self._nodes.all:
            await client.aclose()

    async def client(self) -> Redis:
        await self._run(ask("PING"))
        return self._nodes.in_use

    def queue(self, key: str) -> "Queue":
        return Queue(self, key)

    def aggregate(self, log: str, stream: str, initial: Callable[[], T], apply: Callable[[T, Event], T]) -> "Aggregate[T]":
        return Aggregate(self, Stream(log, stream, initial, apply))

    @asynccontextmanager
    async def lock(self, key: str, lease: float = 30, timeout: float = math.inf) -> AsyncIterator[Lease]:
        held = await self._run(_leases.lock(key, lease, timeout))
        keeper = asyncio.create_task(self._run(_leases.keep(held)))
        try:
            yield held
        finally:
            keeper.cancel()
            await self._run(_leases.unlock(key, held))

    async def _run(self, plan: Plan[T]) -> T:
        try:
            wanted = next(plan)
            while True:
                if not isinstance(wanted, tuple):
                    await asyncio.sleep(wanted)
                    wanted = next(plan)
                    continue
                client = self._nodes.in_use
                try:
                    reply = await _cancellable(client.execute_command(wanted[0], *encoded(wanted[1:]), **{NEVER_DECODE: True}))
                except RedisError as error:
                    wanted = plan.throw(self._nodes.blame(client, error))
                else:
                    wanted = plan.send(decoded(reply))
        except StopIteration as end:
            outcome: T = end.value
            return outcome


class Queue:
    def __init__(self, db: Quorate, key: str) -> None:
        self._db, self.key = db, key

    async def add(self, id: str, payload: str = "", **options: Unpack[Options]) -> bool:
        return await self._db._run(_tasks.add(self.key, id, payload, options))

    def add_to(self, transaction: Pipeline, id: str, payload: str = "", **options: Unpack[Options]) -> None:
        _tasks.add_to(transaction, _tasks.addition(self.key, id, payload, options))

    async def result(self, id: str, timeout: float = math.inf) -> str:
        return await self._db._run(_tasks.result(self.key, id, timeout))

    async def signal(self, id: str, name: str, data: str = "") -> bool:
        return await self._db._run(_tasks.signal(self.key, id, name, data))

    async def work(
        self,
        handler: Handler,
        concurrency: int = 1,
        lease: float = 30,
        stop: asyncio.Event | None = None,
        step_queue: str | None = None,
    ) -> None:
        """As for threads. A handler is cancelled when its lease is lost."""
        if concurrency < 1:
            raise ValueError("the concurrency must be at least 1")
        errors: list[Exception] = []
        with ExitStack() as stack:
            is_stopped = (stop or stack.enter_context(stop_at_signal())).is_set

            async def loop() -> None:
                try:
                    while not is_stopped() and not errors:
                        job = await self._db._run(_tasks.claim(self.key, lease, step_queue))
                        if job and is_stopped():
                            await self._db._run(_tasks.report(job, Release()))
                        elif job:
                            await self._run_job(handler, job)
                except Exception as error:  # noqa: BLE001 - it is raised when the other jobs have ended
                    errors.append(error)

            await asyncio.gather(*(loop() for _ in range(concurrency)))
        if errors:
            raise errors[0]

    async def _run_job(self, handler: Handler, job: Job) -> None:
        async def run() -> object:
            try:
                function = _tasks.function_of(handler, job)
                return await function(job) if function else None
            except (Exception, SystemExit) as error:  # noqa: BLE001 - SystemExit in a task would end the event loop
                return error

        running, keeper = asyncio.create_task(run()), asyncio.create_task(self._db._run(_leases.keep(job)))
        try:
            while not running.done() and not job.is_lost:
                await asyncio.wait([running, keeper], timeout=job.ends - monotonic(), return_when=asyncio.FIRST_COMPLETED)
            while running.cancel():
                await asyncio.wait([running], timeout=CANCEL_EVERY)
            outcome = RuntimeError("the job was stopped") if running.cancelled() else running.exception() or running.result()
            await self._db._run(_tasks.report(job, outcome))
        finally:
            # That ends the keeper even if it misses its cancellation.
            job.ends = -math.inf
            running.cancel()
            keeper.cancel()


class Aggregate(Generic[T]):
    def __init__(self, db: Quorate, stream: Stream[T]) -> None:
        self._db, self._stream = db, stream

    async def load(self) -> T:
        return (await self._db._run(self._stream.load()))[0]

    async def update(self, decide: Callable[[T], Sequence[Event]], request: str | None = None) -> T:
        return await self._db._run(self._stream.update(decide, request))
