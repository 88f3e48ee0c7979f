"""Dramatiq, whose broker is one script that builds the names of its keys."""

import dramatiq
import jobs
from dramatiq.brokers.redis import RedisBroker

broker = RedisBroker(host=jobs.HOST, port=jobs.PORT)
dramatiq.set_broker(broker)


@dramatiq.actor
def double(number):
    jobs.double(number)


if __name__ == "__main__":
    for numbers in jobs.batches():
        for number in numbers:
            double.send(number)
    broker.join(double.queue_name)
