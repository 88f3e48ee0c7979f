"""Tasks and sagas, for producers and workers."""

import hashlib
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from time import monotonic
from typing import Any, Generic, TypedDict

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
WORDS_OF_TIMES = {"delay": "IN", "at": "AT", "every": "EVERY", "backoff": "BACKOFF", "keep": "KEEP"}
WORDS_OF_OTHERS = {"cron": "CRON", "time_zone": "TZ", "tries": "TRIES", "priority": "PRIORITY"}

log = logging.getLogger("quorate")


class Final(Exception):
    """A handler raises this to fail without a further try."""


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


@dataclass(frozen=True)
class Step(Generic[T]):
    """A step of a saga. Its undo also runs if the step has failed, so it must accept that the step never happened."""

    name: str
    do: Callable[[Job], T]
    undo: Callable[[Job], T] | None = None


class Options(TypedDict, total=False):
    """The options of `TASK.ADD`. Times are in seconds, and `at` counts them from 1970."""

    steps: Sequence[Step[Any] | str]
    delay: float
    at: float
    every: float
    cron: str
    time_zone: str
    tries: int
    backoff: float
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
    names = [step if isinstance(step, str) else step.name for step in steps]
    return (*command, "STEPS", *names) if names else tuple(command)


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


def claim(queue: str, seconds: float) -> Plan[Job | None]:
    """Waits a moment for a job. A claim whose reply is lost costs no try, because only `begin` confirms it."""
    try:
        reply = yield ("TASK.CLAIM", queue, ms(seconds), "BLOCK", CLAIM_WAIT_MS, "CONFIRM")
    except Unavailable as error:
        log.warning("cannot claim a task of %r, and will try again: %s", queue, error)
        yield 5 * pause()
        return None
    if reply is None:
        return None
    job = Job(queue, fields(reply), seconds)
    yield from begin(job)
    return job


def function_of(handler: Callable[[Job], T] | Sequence[Step[T]], job: Job) -> Callable[[Job], T] | None:
    """The function for a job; None for the undo of a step that has none."""
    if job.is_lost:
        raise RuntimeError("the lease was lost before the job began")
    if callable(handler):
        if job.step:
            raise LookupError("this worker runs no sagas")
        return handler
    for step in handler:
        if step.name == job.step:
            return step.undo if job.is_undo else step.do
    raise LookupError(f"this worker has no step {job.step!r}")


def report(job: Job, outcome: object) -> Plan[None]:
    """Records what a handler has returned or raised. It does so with a lost lease too, since a cancelled saga waits for that."""
    lease, until = (job.queue, job.id, job.token), max(job.ends, monotonic() + PATIENCE)
    try:
        if not isinstance(outcome, BaseException):
            try:
                yield from ask("TASK.DONE", *lease, "" if outcome is None else checked(outcome), until=until)
                return
            except (Refused, TypeError, UnicodeError) as error:
                if isinstance(error, Refused) and error.code != "ERR":
                    raise
                outcome = Final(f"the result was refused: {error}")
        log.warning("try %d of task %r has failed", job.attempt, job.id, exc_info=outcome)
        reason = (str(outcome) or type(outcome).__name__).encode(errors="backslashreplace").decode()
        finality = ["FINAL"] if isinstance(outcome, Final) else []
        yield from ask("TASK.FAIL", *lease, *finality, "REASON", reason, until=until)
    except QuorateError as error:
        if isinstance(error, Refused) and error.code not in ENDED:
            raise
        log.warning("try %d of task %r was not recorded: %s", job.attempt, job.id, error)


def checked(text: object) -> str:
    if not isinstance(text, str):
        raise TypeError(f"it must be a str, not {type(text).__name__}; encode it, for example with json.dumps")
    # A lone surrogate fails here, and not while its command is sent.
    encoded((text,))
    return text
