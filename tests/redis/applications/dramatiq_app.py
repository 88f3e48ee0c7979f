"""Dramatiq, whose broker is one script that builds the names of its keys."""

import sys
import time

import dramatiq
import jobs
import redis
from dramatiq.brokers.redis import RedisBroker

broker = RedisBroker(host=jobs.HOST, port=jobs.PORT)
dramatiq.set_broker(broker)


@dramatiq.actor
def double(number):
    jobs.double(number)


@dramatiq.actor(min_backoff=1000 * jobs.DELAY_S, max_backoff=1000 * jobs.DELAY_S)
def attempt(body, number):
    jobs.attempt(body, number)


def produce():
    for numbers in jobs.batches():
        for number in numbers:
            double.send(number)
    broker.join(double.queue_name)


def behind_maintenance(call, *arguments, **options):
    """Repeats a call while the script's maintenance keeps it out, as an application must."""
    while True:
        try:
            return call(*arguments, **options)
        except (redis.ResponseError, redis.TimeoutError) as error:
            if not isinstance(error, redis.exceptions.TryAgainError | redis.TimeoutError) and "BUSY" not in str(error):
                raise
            time.sleep(1)


def produce_retried():
    for *numbers, last in jobs.batches():
        for number in numbers:
            behind_maintenance(attempt.send, jobs.BODY, number)
        behind_maintenance(attempt.send_with_options, args=(jobs.BODY, last), delay=1000 * jobs.DELAY_S)
    behind_maintenance(broker.join, attempt.queue_name)


def maintain():
    """One in 1,000 calls of the script looks for dead workers. This client makes only such calls, to save the wait for one."""
    eager = RedisBroker(host=jobs.HOST, port=jobs.PORT, maintenance_chance=1_000_000)
    while True:
        for queue in broker.get_declared_queues() | broker.get_declared_delay_queues():
            behind_maintenance(eager.do_qsize, queue)
        time.sleep(1)


if __name__ == "__main__":
    {"": produce, "retried": produce_retried, "maintain": maintain}["".join(sys.argv[1:])]()
