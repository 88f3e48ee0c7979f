"""The library for threads."""

import math
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager
from typing import Any, Generic, Self, Unpack

from redis import Redis, RedisError
from redis.backoff import NoBackoff
from redis.client import NEVER_DECODE, Pipeline
from redis.retry import Retry

from . import _leases, _tasks
from ._events import Event, Stream
from ._leases import Lease
from ._requests import CONNECTION_OPTIONS, Nodes, Plan, T, ask, decoded, encoded
from ._signals import stop_at_signal
from ._tasks import Job, Options, Release, Saga

Handler = Callable[[Job], str | None] | Saga[str | None]


class Quorate:
    """A cluster, by the URLs of some first Redis ports. `options` are those of redis-py. Threads can share it."""

    def __init__(self, url: str = "redis://127.0.0.1:6379", *more_urls: str, **options: Any) -> None:
        options = CONNECTION_OPTIONS | options | {"retry": Retry(NoBackoff(), 0)}
        self._nodes = Nodes([Redis.from_url(each, **options) for each in (url, *more_urls)])

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        for client in self._nodes.all:
            client.close()

    def client(self) -> Redis:
        """A client for other commands and transactions, of a node that has just answered."""
        self._run(ask("PING"))
        return self._nodes.in_use

    def queue(self, key: str) -> "Queue":
        return Queue(self, key)

    def aggregate(self, log: str, stream: str, initial: Callable[[], T], apply: Callable[[T, Event], T]) -> "Aggregate[T]":
        return Aggregate(self, Stream(log, stream, initial, apply))

    @contextmanager
    def lock(self, key: str, lease: float = 30, timeout: float = math.inf) -> Iterator[Lease]:
        """Waits for a lock, and holds it during the block. Give its token to the resource that it protects."""
        held = self._run(_leases.lock(key, lease, timeout))
        try:
            with self._keeping(held):
                yield held
        finally:
            self._run(_leases.unlock(key, held))

    @contextmanager
    def _keeping(self, lease: Lease) -> Iterator[None]:
        is_over = threading.Event()

        def sleep_or_end_thread(seconds: float) -> None:
            if is_over.wait(seconds):
                raise SystemExit

        threading.Thread(target=self._run, args=(_leases.keep(lease), sleep_or_end_thread), daemon=True).start()
        try:
            yield
        finally:
            is_over.set()

    def _run(self, plan: Plan[T], sleep: Callable[[float], None] = time.sleep) -> T:
        try:
            wanted = next(plan)
            while True:
                if not isinstance(wanted, tuple):
                    sleep(wanted)
                    wanted = next(plan)
                    continue
                client = self._nodes.in_use
                try:
                    reply = client.execute_command(wanted[0], *encoded(wanted[1:]), **{NEVER_DECODE: True})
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

    def add(self, id: str, payload: str = "", **options: Unpack[Options]) -> bool:
        """Adds a task. Returns False if its id is known, perhaps from an earlier attempt of this call."""
        return self._db._run(_tasks.add(self.key, id, payload, options))

    def add_to(self, transaction: Pipeline, id: str, payload: str = "", **options: Unpack[Options]) -> None:
        """Adds a task when a transaction of redis-py is executed."""
        _tasks.add_to(transaction, _tasks.addition(self.key, id, payload, options))

    def result(self, id: str, timeout: float = math.inf) -> str:
        """Waits for a task's result, or raises `TaskFailed`."""
        return self._db._run(_tasks.result(self.key, id, timeout))

    def signal(self, id: str, name: str, data: str = "") -> bool:
        """Gives a saga a signal. Returns False if it has come before, and raises `Refused` with the code `TOOLATE` if it is late."""
        return self._db._run(_tasks.signal(self.key, id, name, data))

    def work(
        self,
        handler: Handler,
        concurrency: int = 1,
        lease: float = 30,
        stop: threading.Event | None = None,
        step_queue: str | None = None,
    ) -> None:
        """Runs jobs until `stop` is set, and waits for those that have begun. Without `stop`, SIGINT and SIGTERM do that."""
        with ExitStack() as stack:
            if stop is None:
                stop = stack.enter_context(stop_at_signal())
            is_ending, threads = threading.Event(), stack.enter_context(ThreadPoolExecutor(concurrency))
            stack.callback(is_ending.set)

            def loop() -> None:
                while not stop.is_set() and not is_ending.is_set():
                    job = self._db._run(_tasks.claim(self.key, lease, step_queue))
                    if job and stop.is_set():
                        self._db._run(_tasks.report(job, Release()))
                    elif job:
                        self._run_job(handler, job)

            loops = [threads.submit(loop) for _ in range(concurrency)]
            wait(loops, return_when=FIRST_COMPLETED)
        for each in loops:
            each.result()

    def _run_job(self, handler: Handler, job: Job) -> None:
        with self._db._keeping(job):
            outcome: object
            try:
                function = _tasks.function_of(handler, job)
                outcome = function(job) if function else None
            except BaseException as error:  # noqa: BLE001 - any error of a handler fails its try, and Ctrl-C never comes here
                outcome = error
            self._db._run(_tasks.report(job, outcome))


class Aggregate(Generic[T]):
    """The state that `apply` builds from the events of a stream."""

    def __init__(self, db: Quorate, stream: Stream[T]) -> None:
        self._db, self._stream = db, stream

    def load(self) -> T:
        return self._db._run(self._stream.load())[0]

    def update(self, decide: Callable[[T], Sequence[Event]], request: str | None = None) -> T:
        """Appends the events that `decide` returns, and returns the new state. After a conflict it decides again.

        A call with the `request` of an earlier one appends nothing.
        """
        return self._db._run(self._stream.update(decide, request))
