"""RQ with a worker in this process: results, a dependency, a retry, a failure, and cancelled and scheduled jobs."""

from __future__ import annotations

import os
from datetime import timedelta

import redis
from rq import Queue, Retry, SimpleWorker

connection = redis.from_url(os.environ["REDIS_URL"])
connection.flushdb()
queue = Queue(connection=connection)
jobs = [queue.enqueue("math.sqrt", number) for number in (1, 4)]
jobs.append(queue.enqueue("math.sqrt", 9, depends_on=jobs[0]))
failing = queue.enqueue("math.sqrt", -1, retry=Retry(1))
queue.enqueue("math.sqrt", 16).cancel()
queue.enqueue_in(timedelta(hours=1), "math.sqrt", 25)
print("waiting:", [job.args for job in queue.jobs], queue.deferred_job_registry.count)
SimpleWorker([queue], connection=connection).work(burst=True, logging_level="CRITICAL")
print("results:", [job.return_value(refresh=True) for job in jobs])
print("failed:", queue.failed_job_registry.get_job_ids() == [failing.id], failing.get_status())
print("left:", queue.count, queue.scheduled_job_registry.count, queue.canceled_job_registry.count)
