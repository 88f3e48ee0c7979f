"""The application of test_libraries.py for threads: with_threads.py ROLE LEASE_SECONDS URL..."""

import multiprocessing
import sys
import time
from typing import Any

from quorate import Event, Final, Quorate, Release, Retry, Signal, Sleep, Step, TaskFailed  # type: ignore[import-not-found]

role, lease, db = sys.argv[1], float(sys.argv[2]), Quorate(*sys.argv[3:])


def say(*words: object) -> None:
    sys.stdout.write(" ".join(map(str, words)) + "\n")
    sys.stdout.flush()


def handle(job: Any) -> object:
    say("began", job.id, job.attempt)
    if job.payload in ("hold", "idle"):
        while not job.is_lost and (job.payload == "idle" or not db.client().exists(f"{job.queue}:go")):
            time.sleep(0.05)
        say("lost" if job.is_lost else "held", job.id)
    elif job.payload == "final":
        raise Final("never")
    elif job.payload == "flaky" and job.attempt == 1:
        raise ValueError("not yet")
    elif job.payload in ("retry", "release"):
        raise Retry("busy", after=3600) if job.payload == "retry" else Release(after=3600)
    elif job.payload == "no delay":
        raise Retry("busy", after=float("nan"))
    elif job.payload == "child":
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[3600])
        child.start()
        while child.is_alive():
            child.terminate()
            child.join(0.1)
        sys.exit("the child has ended")
    return {"long": "x" * (2 << 20), "number": 7}.get(job.payload, job.payload)


def effect(job: Any) -> object:
    say("effect", job.id, job.step, "undo" if job.is_undo else "do", job.key, job.results.get("reserve", "-"))
    time.sleep(0.02)
    if job.step == "charge" and job.payload == "poor" and not job.is_undo:
        raise Final("no money")
    return {"not": "text"} if job.is_undo else f"{job.step}d"


SAGA = [Step("reserve", effect, effect), Step("pack", effect), Step("charge", effect, effect)]
if role == "jobs":
    db.queue("threads").work(handle, concurrency=2, lease=lease)
elif role == "sagas":
    db.queue("orders").work(SAGA, concurrency=2, lease=lease)
elif role == "order":
    orders, transaction = db.queue("orders"), db.client().pipeline()
    transaction.set("placed:threads", "yes")
    orders.add_to(transaction, "threads-rich", "rich", steps=SAGA, tries=1000, backoff=0.001)
    transaction.execute()
    say(*(orders.add("threads-poor", "poor", steps=SAGA, tries=1000, backoff=0.001) for _ in range(2)))
    say(orders.result("threads-rich"))
    try:
        orders.result("threads-poor")
    except TaskFailed as error:
        say(error.state, error.reason)
elif role == "flow":
    flows = db.queue("flows")
    waits = [Sleep("nap", 0.01), Sleep("past", until=1), Signal("skipped", 0.01, optional=True), Signal("go", 3600)]
    steps = [*waits, Step("pay", effect, queue="threads")]
    flows.add("threads", steps=steps, jitter=50)
    flows.signal("threads", "go", "data")
    flows.work(steps, step_queue="threads")
elif role == "share":
    account = db.aggregate("bank", "ann", int, lambda balance, event: balance + int(event.data))
    for _ in range(10):
        account.update(lambda balance: [Event(f"from {balance}", "1")])
        account.update(lambda balance: [Event(f"from {balance}", "1", "why")], "only once")
        with db.lock("counting", lease) as lock:
            db.client().set("tokens", (db.client().get("tokens") or b"") + b" %d" % lock.token)
