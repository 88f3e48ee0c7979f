"""Runs the orders' sagas. Each step is named after the service that does it. Quorate decides which step is next."""

import json
import threading
from dataclasses import asdict

from model import EVENTS, PARTICIPANTS, SAGAS, Order
from opentelemetry import propagate, trace
from prometheus_client import Counter
from quorate import Final, Job, Step
from service import call, quorate, script, serve

STEPS = Counter("shop_steps", "Tries of saga steps", ["step", "action", "outcome"])
tracer = trace.get_tracer("saga")
record = script("record.lua")


def run_step(job: Job) -> str:
    """Calls the step's service. After an error Quorate offers the step again, and after the last try it undoes the step too."""
    action, payload, outcome = "undo" if job.is_undo else "do", json.loads(job.payload), "failed"
    order = Order(**payload["order"])
    with tracer.start_as_current_span(f"{action} {job.step}", propagate.extract(payload["trace"]), attributes={"order": job.id}):
        try:
            outcome = call(job.step, "POST", f"/{action}", asdict(order))["outcome"]
        finally:
            STEPS.labels(job.step, action, outcome).inc()
        succeeded = job.is_undo or outcome == "taken"
        # The script reports the try together with its events. The library then sends the same report, which counts as a repeat.
        record([SAGAS, EVENTS], [order.id, job.token, job.step, outcome, int(succeeded), order.to_json()])
    if not succeeded:
        raise Final(f"{job.step} {outcome}")
    return outcome


def work() -> None:
    steps = [Step(name, run_step, undo=run_step) for name in PARTICIPANTS]
    quorate.queue(SAGAS).work(steps, concurrency=4, lease=5, stop=threading.Event())


if __name__ == "__main__":
    serve([work])
