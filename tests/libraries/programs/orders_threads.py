import sys

from participants import participant  # type: ignore[import-not-found]
from quorate import Quorate, Signal, Step  # type: ignore[import-not-found]

orders = Quorate(*sys.argv[2:]).queue("orders")
checkout = [
    Step("reserve", participant, undo=participant, tries=100),
    Signal("approval", timeout=10),
    Step("charge", participant, undo=participant, tries=100),
]
for order in sys.argv[1].split():
    orders.add(order, "2 teapots", steps=checkout)
orders.work(checkout, concurrency=4, lease=6)
