"""Workers, sagas, aggregates and locks for Quorate. `quorate.asyncio` has the same for asyncio.

docs/services/libraries.md is the manual. The modules with an underscore decide what is sent, and do no I/O.
"""

from ._events import Event
from ._leases import Lease
from ._requests import QuorateError, Refused, Unavailable
from ._tasks import Final, Job, Release, Retry, Signal, Sleep, Step, TaskFailed
from .threads import Aggregate, Queue, Quorate

__all__ = [
    "Aggregate",
    "Event",
    "Final",
    "Job",
    "Lease",
    "Queue",
    "Quorate",
    "QuorateError",
    "Refused",
    "Release",
    "Retry",
    "Signal",
    "Sleep",
    "Step",
    "TaskFailed",
    "Unavailable",
]
