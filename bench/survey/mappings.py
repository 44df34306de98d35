"""The embedded dict beside a table of JSON in sqlite3, and the cache and the queue beside diskcache."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from itertools import islice
from pathlib import Path
from typing import Any, Final

import diskcache

import kvql
from bench.survey import shop
from bench.survey.runner import Interface, Operation, Step, both, embedded, ignore

Pairs = list[tuple[str, Any]]
PAGE: Final = "<p>Hello, world</p>" * 1_000


def key(number: int) -> str:
    return f"user:{number:06}"


def document(number: int) -> dict[str, Any]:
    return {"name": f"User {number}", "age": number % 80, "score": number, "tags": ["new", "mail"]}


def documents(numbers: Iterable[int]) -> dict[str, Any]:
    return {key(number): document(number) for number in numbers}


def prefix(step: Step) -> str:
    """Return a prefix that ten keys share."""
    return key(step.id)[:-1]


class SqliteDict:
    """The parts of ``kvql.Store`` that the survey calls, as a user would write them for sqlite3."""

    UPSERT: Final = "INSERT INTO pairs VALUES (?, ?) ON CONFLICT (key) DO UPDATE SET value = excluded.value"

    def __init__(self, db: shop.Sql) -> None:
        self.execute = db.connection.execute
        self.transaction = db.transaction
        self._db = db
        self.execute("CREATE TABLE IF NOT EXISTS pairs (key text PRIMARY KEY, value text) WITHOUT ROWID")

    def __contains__(self, key: str) -> bool:
        return self.execute("SELECT 1 FROM pairs WHERE key = ?", [key]).fetchone() is not None

    def __len__(self) -> int:
        return int(self.execute("SELECT count(*) FROM pairs").fetchone()[0])

    def get(self, key: str) -> Any:
        row = self.execute("SELECT value FROM pairs WHERE key = ?", [key]).fetchone()
        return row and json.loads(row[0])

    def get_many(self, keys: list[str]) -> dict[str, Any]:
        placeholders = ", ".join("?" * len(keys))
        return dict(self.find(f"key IN ({placeholders})", keys))

    def set(self, key: str, value: object) -> None:
        self.execute(self.UPSERT, [key, json.dumps(value)])

    def add(self, key: str, value: object) -> bool:
        return bool(self.execute("INSERT OR IGNORE INTO pairs VALUES (?, ?)", [key, json.dumps(value)]).rowcount)

    def incr(self, key: str) -> int:
        text = "INSERT INTO pairs VALUES (?, 1) ON CONFLICT (key) DO UPDATE SET value = value + 1 RETURNING value"
        return int(self.execute(text, [key]).fetchall()[0][0])

    def pop(self, key: str) -> Any:
        return json.loads(self.execute("DELETE FROM pairs WHERE key = ? RETURNING value", [key]).fetchall()[0][0])

    def update(self, pairs: Mapping[str, object]) -> None:
        self._db.many(self.UPSERT, [(key, json.dumps(value)) for key, value in pairs.items()])

    def keys(self) -> Iterator[str]:
        return (key for (key,) in self.execute("SELECT key FROM pairs ORDER BY key"))

    def items(self, prefix: str = "") -> Iterator[tuple[str, Any]]:
        return self.find("key >= ? AND key < ?", [prefix, prefix + "~"])

    def count(self, prefix: str) -> int:
        text = "SELECT count(*) FROM pairs WHERE key >= ? AND key < ?"
        return int(self.execute(text, [prefix, prefix + "~"]).fetchone()[0])

    def find(self, condition: str, parameters: list[Any], order: str = "key") -> Iterator[tuple[str, Any]]:
        rows = self.execute(f"SELECT key, value FROM pairs WHERE {condition} ORDER BY {order}", parameters)
        return ((key, json.loads(value)) for key, value in rows)


@contextmanager
def open_sqlite_dict(folder: Path) -> Iterator[SqliteDict]:
    with shop.open_sqlite(folder) as db:
        yield SqliteDict(db)


def open_dict(folder: Path) -> AbstractContextManager[Any]:
    return kvql.open(str(folder / "store"))


def open_cache(folder: Path) -> AbstractContextManager[Any]:
    return kvql.Cache(str(folder / "cache"))


def open_diskcache(folder: Path) -> Any:
    return diskcache.Cache(str(folder), sqlite_synchronous=2)  # 2 is FULL


def load_dict(folder: Path, size: int) -> None:
    with open_dict(folder) as store:
        store.update(documents(range(size)))


def load_sqlite_dict(folder: Path, size: int) -> None:
    with open_sqlite_dict(folder) as store:
        store.update(documents(range(size)))


def load_cache(folder: Path, size: int) -> None:
    with open_cache(folder) as cache:
        cache.update(documents(range(size)))


def load_diskcache(folder: Path, size: int) -> None:
    with open_diskcache(folder) as cache:
        set_in_diskcache(cache, range(size))


def set_in_diskcache(cache: Any, numbers: Iterable[int]) -> None:
    with cache.transact():
        for number in numbers:
            cache.set(key(number), document(number))


def change_field(store: Any, number: int) -> None:
    user = store.get(key(number))
    user["score"] += 1
    store.set(key(number), user)


def change_in_transaction(store: Any, step: Step, count: int) -> None:
    with store.transaction():
        for number in step.ids(count):
            change_field(store, number)


def list_after_write(store: Any, step: Step) -> Pairs:
    store.set(f"{key(step.id)}:draft", document(step.id))
    return list(store.items(prefix=prefix(step)))


def add_history(store: Any, size: int) -> None:
    """Give 20 keys five more versions each. SQLite records the versions with a trigger."""
    if isinstance(store, SqliteDict):
        store.execute("CREATE TABLE history (id integer PRIMARY KEY, key text, value text)")
        store.execute("CREATE INDEX history_key ON history (key)")
        store.execute("INSERT INTO history (key, value) SELECT key, value FROM pairs")
        record = "INSERT INTO history (key, value) VALUES (new.key, new.value)"
        store.execute(f"CREATE TRIGGER record AFTER UPDATE ON pairs BEGIN {record}; END")
    for version in range(5):
        store.update({key(number): document(size + version) for number in range(20)})


def sqlite_history(store: SqliteDict, step: Step) -> list[Any]:
    rows = store.execute("SELECT value FROM history WHERE key = ? ORDER BY id", [key(step.number % 20)])
    return [json.loads(value) for (value,) in rows]


def undo_write(store: Any, step: Step) -> None:
    store.set(key(step.number % 20), "a mistake")
    store.undo(store.history(key(step.number % 20))[-1].revision)


def sqlite_undo_write(store: SqliteDict, step: Step) -> None:
    store.set(key(step.number % 20), "a mistake")
    store.set(key(step.number % 20), sqlite_history(store, step)[-2])


DICT_OPERATIONS: Final = (
    Operation("get a key", lambda d, s: d.get(key(s.id)), calls=300),
    Operation("get a missing key", lambda d, s: d.get(key(s.size + s.number)), calls=300),
    Operation("test for a key", lambda d, s: key(s.id * 2) in d, calls=300),
    Operation("get 50 keys", lambda d, s: d.get_many([key(n) for n in s.ids(50)]), calls=20),
    Operation("set a new key", lambda d, s: ignore(d.set(key(s.size + s.number), document(s.id)))),
    Operation("change a field", lambda d, s: change_field(d, s.id)),
    Operation("add an existing key", lambda d, s: d.add(key(s.id), 0)),
    Operation("increment a counter", lambda d, s: d.incr("visits")),
    Operation("pop a key", lambda d, s: d.pop(key(s.id))),
    Operation("short transaction", lambda d, s: change_in_transaction(d, s, 2), calls=50),
    Operation("items with a prefix", lambda d, s: list(d.items(prefix=prefix(s))), calls=50),
    Operation("count a prefix", lambda d, s: d.count(prefix=prefix(s)), calls=50),
    Operation("list a prefix after each write", list_after_write, calls=30),
    Operation("first ten items", lambda d, s: list(islice(d.items(), 10)), calls=10),
    Operation("len", lambda d, s: len(d), calls=20, linear=True),
    Operation("list all keys", lambda d, s: list(d.keys()), calls=2, linear=True),
    shop.batch("list all items", lambda d, s: list(d.items())),
    shop.batch("update with many pairs", lambda d, s: d.update(documents(s.new_ids(s.size // 2)))),
    shop.batch("long transaction", lambda d, s: change_in_transaction(d, s, s.size // 10)),
    Operation(
        "find by a field",
        lambda d, s: list(d.find("age = ?", [s.number])),
        peer=lambda d, s: list(d.find("value ->> 'age' = ?", [s.number])),
        calls=3,
        linear=True,
    ),
    Operation(
        "find the top ten",
        lambda d, s: list(d.find("age >= ?", [18], order_by="score DESC", limit=10)),
        peer=lambda d, s: list(d.find("value ->> 'age' >= ?", [18], "value ->> 'score' DESC LIMIT 10")),
        calls=3,
        linear=True,
    ),
    Operation(
        "history of a key",
        lambda d, s: len(d.history(key(s.number % 20))),
        peer=lambda d, s: len(sqlite_history(d, s)),
        prepare=add_history,
        calls=20,
    ),
    Operation("undo a write", undo_write, peer=sqlite_undo_write, prepare=add_history, calls=5),
)


def price(item: int) -> dict[str, int]:
    return {"item": item, "total": item * 3}


def call_memoized(cache: Any, items: Iterable[int]) -> list[object]:
    memoized = cache.memoize()(price)
    return [memoized(item) for item in items]


def get_or_set(cache: Any, step: Step) -> Any:
    """Read through the cache, missing about half of the time."""
    value = cache.get(key(step.id * 2))
    if value is None:
        value = document(step.id)
        cache.set(key(step.id * 2), value)
    return value


CACHE_OPERATIONS: Final = (
    Operation("hit", lambda c, s: c.get(key(s.id)), calls=300),
    Operation("miss", lambda c, s: c.get(key(s.size + s.number)), calls=300),
    Operation("get or set", get_or_set),
    Operation(
        "set with a TTL",
        lambda c, s: ignore(c.set(key(s.id), s.number, ttl=3600)),
        peer=lambda c, s: ignore(c.set(key(s.id), s.number, expire=3600)),
    ),
    Operation("touch", lambda c, s: c.touch(key(s.id), ttl=3600), peer=lambda c, s: c.touch(key(s.id), expire=3600)),
    Operation("set a page of 19 kB", lambda c, s: ignore(c.set(key(s.id), PAGE)), calls=30),
    Operation("delete", lambda c, s: c.delete(key(s.id))),
    Operation("memoized hits", lambda c, s: call_memoized(c, list(range(10)) * 30), calls=1),
    Operation("memoized misses", lambda c, s: call_memoized(c, s.new_ids(50)), calls=1),
    Operation(
        "warm up with many pairs",
        lambda c, s: c.update(documents(s.new_ids(s.size // 10))),
        peer=lambda c, s: set_in_diskcache(c, s.new_ids(s.size // 10)),
        calls=1,
        linear=True,
    ),
)


@contextmanager
def open_queue(folder: Path) -> Iterator[Any]:
    with open_dict(folder) as store:
        yield store.queue("jobs")


def load_queue(folder: Path, size: int) -> None:
    with open_queue(folder) as queue:
        queue.push_many([document(number) for number in range(size)])


def load_diskcache_queue(folder: Path, size: int) -> None:
    with open_diskcache(folder) as cache:
        push_to_diskcache(cache, range(size))


def push_to_diskcache(cache: Any, numbers: Iterable[int]) -> None:
    with cache.transact():
        for number in numbers:
            cache.push(document(number))


def finish_job(queue: Any, step: Step) -> Any:
    with queue.take() as job:
        return job.value


def finish_diskcache_job(cache: Any, step: Step) -> Any:
    """Remove the job only after reading it, so that a crash can't lose it."""
    _, value = cache.peek()
    cache.pull()
    return value


def finish_batch(queue: Any, step: Step) -> list[Any]:
    with queue.take_many(20) as jobs:
        values = [job.value for job in jobs]
        queue.done_many(jobs)
    return values


def finish_diskcache_batch(cache: Any, step: Step) -> list[Any]:
    with cache.transact():
        return [cache.pull()[1] for _ in range(20)]


def count_jobs(queue: Any, step: Step | None = None) -> int:
    return len(queue) if isinstance(queue, diskcache.Cache) else int(queue.count())


QUEUE_OPERATIONS: Final = (
    Operation("push a job", lambda q, s: ignore(q.push(document(s.id))), calls=50),
    Operation("take and finish a job", finish_job, peer=finish_diskcache_job, calls=50),
    Operation("take and finish 20 jobs", finish_batch, peer=finish_diskcache_batch, calls=5),
    Operation("count the jobs", count_jobs, calls=10, linear=True),
    Operation(
        "push many jobs",
        lambda q, s: ignore(q.push_many([document(n) for n in range(s.size // 10)])),
        peer=lambda c, s: push_to_diskcache(c, range(s.size // 10)),
        calls=1,
        linear=True,
    ),
)

DICT: Final = Interface(
    "dict",
    "sqlite3",
    lambda: both(embedded(load_dict, open_dict), embedded(load_sqlite_dict, open_sqlite_dict)),
    lambda store: dict(store.items()),
    DICT_OPERATIONS,
)
CACHE: Final = Interface(
    "cache",
    "diskcache",
    lambda: both(embedded(load_cache, open_cache), embedded(load_diskcache, open_diskcache)),
    len,
    CACHE_OPERATIONS,
)
QUEUE: Final = Interface(
    "queue",
    "diskcache",
    lambda: both(embedded(load_queue, open_queue), embedded(load_diskcache_queue, open_diskcache)),
    count_jobs,
    QUEUE_OPERATIONS,
)
