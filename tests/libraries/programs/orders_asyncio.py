import asyncio
import sys

from participants import async_participant as participant  # type: ignore[import-not-found]
from quorate import Signal, Step  # type: ignore[import-not-found]
from quorate.asyncio import Quorate  # type: ignore[import-not-found]


async def main() -> None:
    orders = Quorate(*sys.argv[2:]).queue("orders")
    reserve, charge = (Step(name, participant, undo=participant, tries=100) for name in ("reserve", "charge"))
    checkout = [reserve, Signal("approval", timeout=10), charge]
    for order in sys.argv[1].split():
        await orders.add(order, "2 teapots", steps=checkout)
    await orders.work(checkout, concurrency=4, lease=6)


asyncio.run(main())
