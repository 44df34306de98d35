"""The Lock of redis-py, and django-redis with its counters and locks."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor

import django
import redis
from django.conf import settings
from django.core.cache import cache
from redis.exceptions import LockNotOwnedError

URL = os.environ["REDIS_URL"]
settings.configure(CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL}})
django.setup()
client = redis.from_url(URL)


def show(name: str, *answers: object) -> None:
    print(f"{name}:", *map(repr, answers))


def add_under_lock(_: int) -> None:
    with client.lock("guard", timeout=100, sleep=0.001):
        client.set("total", int(client.get("total") or 0) + 1)


client.flushdb()
client.script_flush()
mine, other = client.lock("job", timeout=100), client.lock("job", timeout=100)
show("acquire", mine.acquire(blocking=False), other.acquire(blocking=False), mine.owned(), other.owned())
show("extend", mine.extend(1_000), client.ttl("job") > 500, mine.reacquire(), client.ttl("job") <= 100)
show("release", mine.release(), mine.locked(), other.acquire(blocking=False))
client.delete("job")
mine.acquire()
try:
    other.release()
except LockNotOwnedError as e:
    show("release of a lost lock", str(e), mine.owned())

cache.set("hits", 0)
with ThreadPoolExecutor(4) as threads:
    list(threads.map(add_under_lock, range(40)))
    counts = list(threads.map(lambda _: cache.incr("hits"), range(200)))
assert sorted(counts) == list(range(1, 201)), counts
show("four threads", client.get("total"), cache.get("hits"))
show("django-redis", cache.decr("hits", 50), cache.incr("new", ignore_key_check=True), cache.ttl("hits") > 0)
try:
    cache.incr("nothing")
except ValueError as e:
    show("incr of nothing", str(e))
with cache.lock("report"):
    show("lock of django-redis", cache.lock("report").acquire(blocking=False))
show("released", cache.lock("report").locked(), cache.delete_pattern("hi*"), cache.keys("*"))
client.flushdb()
