"""The same application for asyncio: with_asyncio.py ROLE LEASE_SECONDS URL..."""

import asyncio
import contextlib
import sys
from typing import Any

from quorate import Event, Final, Release, Retry, Signal, Sleep, Step, TaskFailed  # type: ignore[import-not-found]
from quorate.asyncio import Quorate  # type: ignore[import-not-found]

role, lease, db = sys.argv[1], float(sys.argv[2]), Quorate(*sys.argv[3:])


def say(*words: object) -> None:
    print(" ".join(map(str, words)), flush=True)


async def handle(job: Any) -> object:
    say("began", job.id, job.attempt)
    if job.payload in ("hold", "idle"):
        redis = await db.client()
        try:
            if job.id == "cancelled":
                # The first cancellation gets lost, as it may in `asyncio.wait_for`.
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.Event().wait()
            while job.payload == "idle" or not await redis.exists(f"{job.queue}:go"):
                await asyncio.sleep(0.05)
        finally:
            say("lost" if job.is_lost else "held", job.id)
    elif job.payload == "final":
        raise Final("never")
    elif job.payload == "flaky" and job.attempt == 1:
        raise ValueError("not yet")
    elif job.payload in ("retry", "release"):
        raise Retry("busy", after=3600) if job.payload == "retry" else Release(after=3600)
    elif job.payload == "no delay":
        raise Retry("busy", after=float("nan"))
    return {"long": "x" * (2 << 20), "number": 7}.get(job.payload, job.payload)


async def effect(job: Any) -> object:
    say("effect", job.id, job.step, "undo" if job.is_undo else "do", job.key, job.results.get("reserve", "-"))
    await asyncio.sleep(0.02)
    if job.step == "charge" and job.payload == "poor" and not job.is_undo:
        raise Final("no money")
    return {"not": "text"} if job.is_undo else f"{job.step}d"


async def main() -> None:
    saga = [Step("reserve", effect, effect), Step("pack", effect), Step("charge", effect, effect)]
    if role == "jobs":
        await asyncio.gather(*(db.queue(key).work(handle, concurrency=2, lease=lease) for key in ("asyncio", "another")))
    elif role == "sagas":
        await db.queue("orders").work(saga, concurrency=2, lease=lease)
    elif role == "order":
        orders, transaction = db.queue("orders"), (await db.client()).pipeline()
        transaction.set("placed:asyncio", "yes")
        orders.add_to(transaction, "asyncio-rich", "rich", steps=saga, tries=1000, backoff=0.001)
        await transaction.execute()
        say(*[await orders.add("asyncio-poor", "poor", steps=saga, tries=1000, backoff=0.001) for _ in range(2)])
        say(await orders.result("asyncio-rich"))
        try:
            await orders.result("asyncio-poor")
        except TaskFailed as error:
            say(error.state, error.reason)
    elif role == "flow":
        flows = db.queue("flows")
        waits = [Sleep("nap", 0.01), Sleep("past", until=1), Signal("skipped", 0.01, optional=True), Signal("go", 3600)]
        steps = [*waits, Step("pay", effect, queue="asyncio")]
        await flows.add("asyncio", steps=steps, jitter=50)
        await flows.signal("asyncio", "go", "data")
        await flows.work(steps, step_queue="asyncio")
    elif role == "share":
        redis = await db.client()
        account = db.aggregate("bank", "ann", int, lambda balance, event: balance + int(event.data))
        for _ in range(10):
            await account.update(lambda balance: [Event(f"from {balance}", "1")])
            await account.update(lambda balance: [Event(f"from {balance}", "1", "why")], "only once")
            async with db.lock("counting", lease) as lock:
                await redis.set("tokens", (await redis.get("tokens") or b"") + b" %d" % lock.token)
    await db.close()


asyncio.run(main())
