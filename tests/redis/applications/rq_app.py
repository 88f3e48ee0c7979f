"""RQ: jobs with results, and a job that depends on another."""

import jobs
from redis import Redis
from rq import Queue

queue = Queue(connection=Redis(jobs.HOST, jobs.PORT))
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
