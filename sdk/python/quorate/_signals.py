"""Stops all workers of a process at SIGINT or SIGTERM. A second signal ends the process."""

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

NUMBERS = (signal.SIGINT, signal.SIGTERM)
stop = threading.Event()
# For each running worker, the handlers from before the first one.
earlier: list[dict[signal.Signals, Any]] = []


def on_signal(*_: object) -> None:
    stop.set()
    for number in NUMBERS:
        signal.signal(number, signal.SIG_DFL)


def restore_in_child() -> None:
    """A process that a job has forked must end at a signal, as it would without a worker."""
    for number, handler in earlier[0].items() if earlier else ():
        signal.signal(number, handler)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=restore_in_child)


@contextmanager
def stop_at_signal() -> Iterator[threading.Event]:
    if threading.current_thread() is not threading.main_thread():
        raise ValueError("only the main thread gets signals; give this worker an event as `stop`")
    earlier.append(earlier[0] if earlier else {number: signal.signal(number, on_signal) for number in NUMBERS})
    try:
        yield stop
    finally:
        handlers = earlier.pop()
        if not earlier:
            stop.clear()
            for number, handler in handlers.items():
                signal.signal(number, handler)
