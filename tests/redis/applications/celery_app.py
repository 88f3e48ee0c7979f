"""Celery, with Redis as broker and result backend: a task, a delayed task and a chord, whose results carry the body."""

import sys

import jobs
from celery import Celery, chord

URL = f"redis://{jobs.HOST}:{jobs.PORT}/0"
app = Celery("celery_app", broker=URL, backend=URL)
double = app.task(jobs.double)
attempt = app.task(jobs.attempt, autoretry_for=[Exception], default_retry_delay=jobs.DELAY_S)


@app.task
def part(number):
    return jobs.double(number), jobs.BODY


@app.task
def total(parts):
    return sum(number for number, body in parts if body == jobs.BODY)


def produce():
    for first, second, *rest in jobs.batches():
        results = [double.delay(first), double.apply_async([second], countdown=0.01), chord(map(part.s, rest))(total.s())]
        assert [result.get() for result in results] == [2 * first, 2 * second, 2 * sum(rest)]


def produce_retried():
    results = []
    for *numbers, last in jobs.batches():
        results += [attempt.delay(jobs.BODY, number) for number in numbers]
        results.append(attempt.apply_async([jobs.BODY, last], countdown=jobs.DELAY_S))
    for result in results:
        jobs.until(result.successful)


if __name__ == "__main__":
    if sys.argv[1:] == ["retried"]:
        produce_retried()
    else:
        produce()
    jobs.until(lambda: not app.backend.client.exists("celery", "unacked", "unacked_index"))
