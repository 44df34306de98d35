"""Generate accidents on plain keys, hashes and nested documents, and spell each write in several ways."""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from typing import Any, NamedTuple

DOCUMENT = {"p": {"n": 100, "name": "old", "deep": {"n": 7, "name": "old", "tags": ["old"]}}, "tags": []}
START = {"n1": 100, "n2": 200, "f": "1.5", "h1": {"name": "Ann", "a": 1, "b": 2}, "d1": DOCUMENT, "d2": DOCUMENT}


class Write(NamedTuple):
    """``action`` is a method of ``Clients``."""

    action: str
    key: str
    path: str
    operand: Any
    is_bad: bool


def story(seed: int, length: int = 24) -> list[Write]:
    """With an odd seed, bad and good writes alternate by chance. No two operands are equal, so no write cancels one."""
    chance = random.Random(seed)
    writes = []
    documents = ["d1", "d2"]
    for number, operand in enumerate(chance.sample(range(1_000, 1_000_000), length)):
        is_bad = number < 5 or (seed % 2 == 1 and chance.random() < 0.3)
        counter = chance.choice(["n1", "n2", "n3"])
        record = chance.choice(["h1", "h1", "h2"])
        choices = [
            ("add", counter, "", operand),
            ("add", counter, "", -operand),
            ("set", counter, "", operand),
            ("add_fraction", "f", "", operand / 4),
            ("add_field", record, chance.choice("abc"), operand),
            ("set_field", record, chance.choice("abc"), operand),
        ]
        for key in documents:
            inner = chance.choice(["p", "p.deep"])
            choices += [
                ("add_path", key, f"{inner}.n", operand),
                ("set_path", key, f"{inner}.{chance.choice(['n', 'name'])}", operand),
                ("append", key, chance.choice(["tags", "p.deep.tags"]), operand),
            ]
            if is_bad:
                choices.append(("remove", key, f"{inner}.name", None))
        if is_bad:
            choices += [("delete", key, "", None) for key in (counter, record, "f")]
        if number == 3 and seed % 4 == 2:
            choices = [("flush", "", "", None)]
            documents = []  # an UPDATE would find them only in the twin
        writes.append(Write(*chance.choice(choices), is_bad))
    return writes


Spellings = list[Callable[[], Any]]


class Clients:
    """A connection, a dict and a Redis client for the namespace ``main``. Each action returns its spellings."""

    def __init__(self, connection: Any, store: Any, redis: Any) -> None:
        self.connection = connection
        self.store = store
        self.redis = redis

    def _sql(self, *texts: str, **parameters: Any) -> Spellings:
        return [lambda text=text: self.connection.execute(text, parameters) for text in texts]

    def _command(self, *words: Any) -> Spellings:
        return [
            lambda: self.redis.execute_command(*words),
            lambda: self.redis.pipeline().execute_command(*words).execute(),
            lambda: self.redis.pipeline(transaction=False).execute_command(*words).exists("other").execute(),
            lambda: self.redis.eval("return redis.call(unpack(ARGV))", 0, *words),
        ]

    def _upserts(self, key: str, first: Any, x: Any, *assignments: str) -> Spellings:
        texts = [f"INSERT INTO main VALUES (:k, :first) ON CONFLICT DO UPDATE SET {one}" for one in assignments]
        return self._sql(*texts, k=key, first=first, x=x)

    def _updates(self, key: str, *clauses: str) -> Spellings:
        forms = [
            "UPDATE main {} WHERE key = :k",
            "WITH w AS (UPDATE main {} WHERE key || '' = :k RETURNING key) SELECT count(*) FROM w",
            "MERGE INTO main USING (VALUES (:k)) AS s (id) ON main.key = s.id WHEN MATCHED THEN UPDATE {}",
        ]
        return self._sql(*[form.format(clause) for form in forms for clause in clauses], k=key)

    def set(self, key: str, _: str, x: int) -> Spellings:
        by_sql = self._sql("UPSERT :k :x", k=key, x=x)
        return [*by_sql, lambda: self.store.set(key, x), *self._command("SET", key, x)]

    def add(self, key: str, _: str, x: int) -> Spellings:
        by_sql = self._upserts(key, x, x, "value = value + :x", "value = :x + coalesce(value, 0)")
        by_redis = [*self._command("INCRBY", key, x), *self._command("DECRBY", key, -x)[:1]]
        return [*by_sql, lambda: self.store.incr(key, x), *by_redis]

    def add_fraction(self, key: str, _: str, x: float) -> Spellings:
        return self._command("INCRBYFLOAT", key, x)

    def set_field(self, key: str, name: str, x: int) -> Spellings:
        return [*self._upserts(key, {name: x}, x, f"{name} = :x"), *self._command("HSET", key, name, x)]

    def add_field(self, key: str, name: str, x: int) -> Spellings:
        by_sql = self._upserts(key, {name: x}, x, f"{name} = coalesce({name}, 0) + :x")
        return [*by_sql, *self._command("HINCRBY", key, name, x), *self._command("HINCRBYFLOAT", key, name, x)[:1]]

    def set_path(self, key: str, path: str, x: int) -> Spellings:
        *outer, last = names = path.split(".")
        patch: Any = x
        for name in reversed(names):
            patch = {name: patch}

        def save_whole() -> None:
            inner = document = self.store[key]
            for name in outer:
                inner = inner[name]
            inner[last] = x
            self.store[key] = document

        patched = f"SET value = json_patch(value, {json.dumps(patch)})"
        return [*self._updates(key, f"SET {path} = {x}", patched), save_whole, save_whole]

    def add_path(self, key: str, path: str, x: int) -> Spellings:
        sums = [f"{path} + {x}", f"{x} + {path}", f"{path} - (-{x})", f"greatest({path} + {x}, 0)"]
        sums += [f"{path}::int + {x}", f"({path} + {x})::bigint"]
        return self._updates(key, *[f"SET {path} = {one}" for one in sums])

    def append(self, key: str, path: str, x: int) -> Spellings:
        return self._updates(key, f"SET {path} = array_append({path}, {x})", f"SET {path} = {path} || [{x}]")

    def remove(self, key: str, path: str, _: None) -> Spellings:
        return self._sql(f"UPDATE main REMOVE {path} WHERE key = :k", k=key)

    def delete(self, key: str, *_: Any) -> Spellings:
        by_sql = self._sql("DELETE FROM main WHERE key = :k", k=key)
        return [*by_sql, lambda: self.store.pop(key, None), *self._command("DEL", key)]

    def flush(self, *_: Any) -> Spellings:
        return [self.redis.flushdb, self.store.clear, *self._sql("TRUNCATE main")]
