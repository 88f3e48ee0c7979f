"""Celery, with Redis as broker and result backend: a task, a delayed task and a chord."""

import jobs
from celery import Celery, chord

URL = f"redis://{jobs.HOST}:{jobs.PORT}/0"
app = Celery("celery_app", broker=URL, backend=URL)
double = app.task(jobs.double)


@app.task
def total(numbers):
    return sum(numbers)


if __name__ == "__main__":
    for first, second, *rest in jobs.batches():
        results = [double.delay(first), double.apply_async([second], countdown=0.01), chord(map(double.s, rest))(total.s())]
        assert [result.get() for result in results] == [2 * first, 2 * second, 2 * sum(rest)]
    jobs.until(lambda: not app.backend.client.exists("celery", "unacked", "unacked_index"))
