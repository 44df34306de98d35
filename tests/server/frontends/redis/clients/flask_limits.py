"""Flask-Limiter with its fixed and its sliding window."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor

from flask import Flask
from flask_limiter import Limiter


def try_out(strategy: str) -> None:
    app = Flask(__name__)
    limiter = Limiter(
        lambda: "ann", app=app, storage_uri=os.environ["REDIS_URL"], strategy=strategy, headers_enabled=True
    )
    app.add_url_rule("/", "home", limiter.limit("10/year")(lambda: "hello"))
    limiter.reset()
    first = app.test_client().get("/")
    with ThreadPoolExecutor(4) as threads:
        codes = list(threads.map(lambda _: app.test_client().get("/").status_code, range(29)))
    assert (codes.count(200), codes.count(429)) == (9, 20), codes
    limiter.reset()
    print(f"{strategy}:", first.headers["X-RateLimit-Remaining"], app.test_client().get("/").status_code)
    limiter.reset()


try_out("fixed-window")
try_out("sliding-window-counter")
