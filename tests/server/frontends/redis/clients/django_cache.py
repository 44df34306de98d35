"""Django's cache in Redis."""

from __future__ import annotations

import os

import django
from django.conf import settings

settings.configure(
    CACHES={
        "default": {
            "BACKEND": "django.core.cache.backends.redis.RedisCache",
            "LOCATION": os.environ["REDIS_URL"],
            "KEY_PREFIX": "site",
        }
    },
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
)
django.setup()

from django.contrib.sessions.backends.cache import SessionStore  # noqa: E402 - the settings come first
from django.core.cache import cache  # noqa: E402 - the settings come first


def show(name: str, *answers: object) -> None:
    print(f"{name}:", *map(repr, answers))


cache.clear()
cache.set("view:1", {"title": "Grüße", "rows": [1, 2.5, b"\x00\xff"]}, 60)
show("get", cache.get("view:1"), cache.get("view:2"), cache.get("view:2", "default"))
show("add", cache.add("view:1", 2), cache.add("view:3", 3), cache.get("view:3"))
cache.set("hits", 5)
show("incr", cache.incr("hits"), cache.incr("hits", 10), cache.decr("hits"), cache.get("hits"))
try:
    cache.incr("nothing")
except ValueError as e:
    show("incr of nothing", str(e))
show("set_many", cache.set_many({"a": 1, "b": "zwei", "c": None}, timeout=60), cache.get_many(["a", "b", "c", "d"]))
show("touch", cache.touch("a", 100), cache.touch("nothing", 100), cache.touch("a", None), cache.has_key("a"))
show("get_or_set", cache.get_or_set("d", lambda: 42), cache.get_or_set("d", lambda: 43))
show("versions", cache.set("e", 1), cache.incr_version("e"), cache.get("e"), cache.get("e", version=2))
show("expired", cache.set("f", 1, 0), cache.get("f"))
show("delete", cache.delete("a"), cache.delete("a"), cache.delete_many(["b", "x"]), cache.get("b"))

session = SessionStore()
session["user"] = "ann"
session.create()
show("session", SessionStore(session.session_key)["user"], SessionStore().exists(session.session_key))
session.flush()
show("flushed session", SessionStore().exists(session.session_key))
cache.clear()
show("clear", cache.get("view:1"), cache.get("hits"))
