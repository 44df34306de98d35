"""Celery with its results in Redis. The broker is in memory, and the worker is a thread."""

from __future__ import annotations

import os
import ssl

from celery import Celery, group
from celery.contrib.testing.worker import start_worker

app = Celery(broker="memory://", backend=os.environ["REDIS_URL"])
app.conf.redis_backend_use_ssl = {"ssl_cert_reqs": ssl.CERT_REQUIRED}
app.conf.broker_transport_options = {"polling_interval": 0.01}
WAIT_S = 100


@app.task
def divide(number: int, by: int) -> float:
    return number / by


with start_worker(app, perform_ping_check=False, loglevel="critical", shutdown_timeout=WAIT_S):
    result = divide.delay(6, 4)
    print("result:", result.get(WAIT_S), result.state, app.AsyncResult(result.id).get(WAIT_S))
    failed = divide.delay(1, 0)
    print("failure:", repr(failed.get(WAIT_S, propagate=False)), failed.state)
    print("chain:", (divide.s(100, 2) | divide.s(5))().get(WAIT_S))
    several = group(divide.s(number, 2) for number in range(20))()
    print("group:", several.get(WAIT_S), several.completed_count())
    result.forget()
    print("forgotten:", app.AsyncResult(result.id).state)
