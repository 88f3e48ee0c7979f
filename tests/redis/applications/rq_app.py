"""RQ: jobs with results, and a job that depends on another. With the argument `worker`, this is RQ's own command."""

import sys
from datetime import timedelta

import jobs
from redis import Redis
from rq import Queue, Retry
from rq.cli import main

queue = Queue(connection=Redis(jobs.HOST, jobs.PORT))


def produce():
    count = 0
    for numbers in jobs.batches():
        enqueued = [queue.enqueue(jobs.double, number) for number in numbers[:-1]]
        enqueued.append(queue.enqueue(jobs.double, numbers[-1], depends_on=enqueued[-1]))
        for job, number in zip(enqueued, numbers, strict=True):
            jobs.until(lambda job=job: job.is_finished)
            assert job.return_value() == 2 * number
        count += len(numbers)
    assert queue.finished_job_registry.count == count
    assert queue.count == queue.failed_job_registry.count == queue.deferred_job_registry.count == 0


def produce_retried():
    enqueued, retry, delay = [], Retry(max=3, interval=jobs.DELAY_S), timedelta(seconds=jobs.DELAY_S)
    for *numbers, last in jobs.batches():
        enqueued += [queue.enqueue(jobs.attempt, jobs.BODY, number, retry=retry).id for number in numbers]
        enqueued.append(queue.enqueue_in(delay, jobs.attempt, jobs.BODY, last, retry=retry).id)
    unfinished = [queue, queue.scheduled_job_registry, queue.started_job_registry]
    jobs.until(lambda: enqueued[-1] in queue.finished_job_registry and not any(it.count for it in unfinished))
    assert queue.failed_job_registry.count == 0


if __name__ == "__main__":
    {"": produce, "retried": produce_retried, "worker": main}["".join(sys.argv[1:2])]()
