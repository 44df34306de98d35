"""Celery with its queues and results in Redis. The worker is a thread."""

from __future__ import annotations

import os
import ssl

from celery import Celery, chord, group
from celery.contrib.testing.worker import start_worker

app = Celery(broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])
app.conf.redis_backend_use_ssl = {"ssl_cert_reqs": ssl.CERT_REQUIRED}
app.conf.worker_prefetch_multiplier = 0  # otherwise a worker in a thread pauses for seconds
app.conf.broker_use_ssl = app.conf.redis_backend_use_ssl
WAIT_S = 100


@app.task
def divide(number: int, by: int) -> float:
    return number / by


@app.task
def total(numbers: list[float]) -> float:
    return sum(numbers)


with start_worker(app, perform_ping_check=False, loglevel="critical", shutdown_timeout=WAIT_S):
    result = divide.delay(6, 4)
    print("result:", result.get(WAIT_S), result.state, app.AsyncResult(result.id).get(WAIT_S))
    failed = divide.delay(1, 0)
    print("failure:", repr(failed.get(WAIT_S, propagate=False)), failed.state)
    print("chain:", (divide.s(100, 2) | divide.s(5))().get(WAIT_S))
    several = group(divide.s(number, 2) for number in range(5))()
    print("group:", several.get(WAIT_S), several.completed_count())
    print("chord:", chord(divide.s(number, 2) for number in range(4))(total.s()).get(WAIT_S))
    print("priority and delay:", divide.apply_async((8, 2), priority=6, countdown=0.1).get(WAIT_S))
    result.forget()
    print("forgotten:", app.AsyncResult(result.id).state)
