"""Tasks and sagas, for producers and workers."""

import hashlib
import logging
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from time import monotonic
from typing import Any, Generic, TypedDict, TypeVar

from ._leases import ENDED, Lease, begin
from ._requests import (
    PATIENCE,
    Command,
    Plan,
    QuorateError,
    Refused,
    T,
    Unavailable,
    ask,
    encoded,
    fields,
    ms,
    pause,
    within_patience,
)

# A worker notices within this time that it is to stop.
CLAIM_WAIT_MS = 1000
# An id that is kept for fewer seconds may be forgotten between two attempts to add its task.
KEEP_OF_REPEATS_MIN = 600
DELAY_MAX = 10**11
# The cluster keeps no more of a reason, and refuses a very long one.
REASON_LENGTH_MAX = 4096
WORDS_OF_TIMES = {"delay": "IN", "at": "AT", "every": "EVERY", "backoff": "BACKOFF", "keep": "KEEP"}
WORDS_OF_OTHERS = {"cron": "CRON", "time_zone": "TZ", "tries": "TRIES", "priority": "PRIORITY", "jitter": "JITTER"}

log = logging.getLogger("quorate")


class Final(Exception):
    """A handler raises this to fail without a further try."""


class Retry(Exception):
    """A handler raises this to fail, and to have the next try after so many seconds."""

    def __init__(self, reason: str, after: float) -> None:
        super().__init__(reason)
        self.after_ms = delay_ms(after)


class Release(Exception):
    """A handler raises this to give its job back without using a try. It is due again after so many seconds."""

    def __init__(self, after: float = 0) -> None:
        super().__init__()
        self.after_ms = delay_ms(after)


class TaskFailed(QuorateError):
    """A task has ended without a result. `state` is `dead`, `undone`, `stuck` or `cancelled`."""

    def __init__(self, state: str, reason: str | None) -> None:
        super().__init__(f"the task is {state}" + (f": {reason}" if reason else ""))
        self.state, self.reason = state, reason


class Job(Lease):
    """One try of a task, or of a saga's step or undo."""

    def __init__(self, queue: str, claim: dict[str, Any], seconds: float) -> None:
        super().__init__(claim["token"], seconds, ("TASK.EXTEND", queue, claim["id"]))
        self.queue: str = queue
        self.id: str = claim["id"]
        self.payload: str = claim["payload"]
        self.step: str = claim["step"] or ""
        self.is_undo: bool = claim["action"] == "undo"
        # The results of the saga's steps that are done, by their names.
        self.results: dict[str, str] = fields(claim["results"])
        self.attempt: int = claim["try"]
        self.due_ms: int = claim["due"]

    @property
    def key(self) -> str:
        """An idempotency key. It is the same in each try, and differs between steps, their undos and periods."""
        parts = encoded((self.queue, self.id, self.step, "undo" if self.is_undo else "do", self.due_ms))
        return hashlib.sha256("/".join(part.hex() for part in parts).encode()).hexdigest()[:32]


Result_co = TypeVar("Result_co", covariant=True)


@dataclass(frozen=True)
class Step(Generic[Result_co]):
    """A step of a saga. Its undo also runs if the step has failed, so it must accept that the step never happened."""

    name: str
    # A producer may leave it out.
    do: Callable[[Job], Result_co] | None = None
    undo: Callable[[Job], Result_co] | None = None
    tries: int | None = None
    # Only the workers of this step queue get the step and its undo.
    queue: str | None = None

    def words(self) -> Command:
        return (*(() if self.tries is None else ("TRIES", self.tries)), *(() if self.queue is None else ("QUEUE", self.queue)))


@dataclass(frozen=True)
class Sleep:
    """A step that waits for so many seconds, or until a time that is counted from 1970."""

    name: str
    seconds: float | None = None
    until: float | None = None

    def words(self) -> Command:
        if (self.seconds is None) == (self.until is None):
            raise TypeError("give either `seconds` or `until`")
        return ("WAIT", ms(self.seconds or 0)) if self.until is None else ("UNTIL", ms(self.until))


@dataclass(frozen=True)
class Signal:
    """A step that waits for the signal with its name, whose data is its result. Without it the saga is undone, or goes on."""

    name: str
    timeout: float
    optional: bool = False

    def words(self) -> Command:
        return ("SIGNAL", "WAIT", ms(self.timeout), *(["OPTIONAL"] if self.optional else []))


Saga = Sequence[Step[T] | Sleep | Signal]


class Options(TypedDict, total=False):
    """The options of `TASK.ADD`. Times are in seconds, and `at` counts them from 1970."""

    steps: Sequence[Step[Any] | Sleep | Signal | str]
    delay: float
    at: float
    every: float
    cron: str
    time_zone: str
    tries: int
    backoff: float
    jitter: int
    keep: float
    priority: int
    replace: bool


def addition(queue: str, id: str, payload: str, options: Options) -> Command:
    given: dict[str, Any] = dict(options)
    steps, command = given.pop("steps", ()), ["TASK.ADD", queue, id, checked(payload)]
    command += ["REPLACE"] if given.pop("replace", False) else []
    for name, value in given.items():
        if name in WORDS_OF_TIMES:
            command += [WORDS_OF_TIMES[name], str(ms(value))]
        elif name in WORDS_OF_OTHERS:
            command += [WORDS_OF_OTHERS[name], str(value)]
        else:
            raise TypeError(f"a task has no option {name!r}")
    for step in steps:
        command += ["STEP", step] if isinstance(step, str) else ["STEP", step.name, *map(str, step.words())]
    return tuple(command)


def add(queue: str, id: str, payload: str, options: Options) -> Plan[bool]:
    is_repeatable = not options.get("replace") and options.get("keep", KEEP_OF_REPEATS_MIN) >= KEEP_OF_REPEATS_MIN
    return bool((yield from ask(*addition(queue, id, payload, options), is_repeatable=is_repeatable)))


def add_to(transaction: Any, command: Command) -> None:
    """Queues a command in a pipeline of redis-py, of either kind."""
    if transaction.watching and not transaction.explicit_transaction:
        raise RuntimeError("call multi() after watch(), or the task would not be a part of the transaction")
    transaction.execute_command(command[0], *encoded(command[1:]))


def result(queue: str, id: str, timeout: float) -> Plan[str]:
    until = monotonic() + timeout
    while True:
        if (reply := (yield from ask("TASK.INFO", queue, id, until=within_patience(until)))) is None:
            raise LookupError(f"the queue {queue!r} has no task {id!r}")
        task = fields(reply)
        if task["state"] == "done":
            return str(task["result"])
        if task["state"] not in ("waiting", "running"):
            raise TaskFailed(task["state"], task["undo-reason"] if task["state"] == "undone" else task["reason"])
        if monotonic() >= until:
            raise TimeoutError(f"the task {id!r} is still {task['state']} after {timeout} s")
        yield pause()


def signal(queue: str, id: str, name: str, data: str) -> Plan[bool]:
    return bool((yield from ask("TASK.SIGNAL", queue, id, name, checked(data))))


def claim(queue: str, seconds: float, step_queue: str | None) -> Plan[Job | None]:
    """Waits a moment for a job. A claim whose reply is lost costs no try, because only `begin` confirms it."""
    try:
        reply = yield ("TASK.CLAIM", queue, ms(seconds), "BLOCK", CLAIM_WAIT_MS, "CONFIRM", *(() if step_queue is None else ("QUEUE", step_queue)))
    except Unavailable as error:
        log.warning("cannot claim a task of %r, and will try again: %s", queue, error)
        yield 5 * pause()
        return None
    if reply is None:
        return None
    job = Job(queue, fields(reply), seconds)
    yield from begin(job)
    return job


def function_of(handler: Callable[[Job], T] | Saga[T], job: Job) -> Callable[[Job], T] | None:
    """The function for a job; None for the undo of a step that has none."""
    if job.is_lost:
        raise RuntimeError("the lease was lost before the job began")
    if callable(handler):
        if job.step:
            raise LookupError("this worker runs no sagas")
        return handler
    for step in handler:
        if isinstance(step, Step) and step.do and step.name == job.step:
            return step.undo if job.is_undo else step.do
    raise LookupError(f"this worker has no step {job.step!r}")


def report(job: Job, outcome: object) -> Plan[None]:
    """Records what a handler has returned or raised. It does so with a lost lease too, since a cancelled saga waits for that."""
    lease, until = (job.queue, job.id, job.token), max(job.ends, monotonic() + PATIENCE)
    try:
        if not isinstance(outcome, BaseException):
            try:
                yield from ask("TASK.DONE", *lease, "" if outcome is None or job.is_undo else checked(outcome), until=until)
                return
            except (Refused, TypeError, UnicodeError) as error:
                if isinstance(error, Refused) and error.code != "ERR":
                    raise
                outcome = Final(f"the result was refused: {error}")
        if isinstance(outcome, Release):
            yield from ask("TASK.RELEASE", *lease, "IN", outcome.after_ms, until=until)
            return
        log.warning("try %d of task %r has failed", job.attempt, job.id, exc_info=outcome)
        next_try = ["IN", str(outcome.after_ms)] if isinstance(outcome, Retry) else []
        yield from ask("TASK.FAIL", *lease, *(["FINAL"] if isinstance(outcome, Final) else next_try), "REASON", reason_of(outcome), until=until)
    except QuorateError as error:
        if isinstance(error, Refused) and error.code not in ENDED:
            raise
        log.warning("try %d of task %r was not recorded: %s", job.attempt, job.id, error)


def reason_of(error: BaseException) -> str:
    try:
        text = str(error)
    except Exception:  # noqa: BLE001 - a faulty `__str__` must not end the worker
        text = ""
    return (text or type(error).__name__)[:REASON_LENGTH_MAX].encode(errors="backslashreplace").decode()


def delay_ms(seconds: float) -> int:
    """A wrong delay raises an error in its handler, which fails only that try."""
    if not -math.inf < seconds <= DELAY_MAX:
        raise ValueError(f"{seconds} seconds is no delay")
    return max(0, ms(seconds))


def checked(text: object) -> str:
    if not isinstance(text, str):
        raise TypeError(f"it must be a str, not {type(text).__name__}; encode it, for example with json.dumps")
    # A lone surrogate fails here, and not while its command is sent.
    encoded((text,))
    return text
