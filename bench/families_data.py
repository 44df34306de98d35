"""The documents of ROW=families, and the three databases that hold them."""

from __future__ import annotations

import datetime
import itertools
import json
import random
import shutil
from collections.abc import Callable, Iterator
from functools import cached_property
from pathlib import Path
from typing import Any

import kvql
from kvql.values import Json

COUPONS = 70_000
_CITIES = ["Berlin", "Paris", "London", "Madrid", "Rome", "Wien", "Praha", "Oslo", "Lisboa", "Dublin", "Sofia", "Riga"]
_STATES = ["paid", "paid", "paid", "open", "shipped", "shipped", "cancelled", "returned"]
_WORDS = ["please", "leave", "at", "the", "door", "Urgent", "gift", "wrap", "call", "before", "noon", "fragile", "late"]
_NAMES = ["Ann", "Bob", "Eve", "Finn", "Ida", "Jon", "Kim", "Lea", "Max", "Zoë"]
_TAGS = ["new", "vip", "staff", "trial", "mobile", "news", "late", "b2b"]
_START = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
TYPES: dict[str, dict[str, str]] = {
    "orders": {
        "id": "BIGINT",
        "customer": "VARCHAR",
        "status": "VARCHAR",
        "total": "DECIMAL(18, 2)",
        "discount": "DECIMAL(4, 2)",
        "priority": "INTEGER",
        "gift": "BOOLEAN",
        "placed": "TIMESTAMP",
        "shipped": "TIMESTAMP",
        "coupon": "VARCHAR",
        "shop": "VARCHAR",
        "note": "VARCHAR",
        "address": "STRUCT(city VARCHAR, zip VARCHAR)",
        "items": "STRUCT(sku VARCHAR, qty INTEGER, price DECIMAL(18, 2))[]",
    },
    "users": {
        "name": "VARCHAR",
        "email": "VARCHAR",
        "age": "INTEGER",
        "city": "VARCHAR",
        "plan": "VARCHAR",
        "joined": "TIMESTAMP",
        "tags": "VARCHAR[]",
    },
    "events": {
        "visitor": "VARCHAR",
        "kind": "VARCHAR",
        "seen": "TIMESTAMP",
        "path": "VARCHAR",
        "ms": "INTEGER",
        "score": "DOUBLE",
        "device": "STRUCT(os VARCHAR, version INTEGER)",
    },
    "counters": {"value": "BIGINT"},
}
"""DuckDB's type of each field. The values of ``counters`` are plain integers."""


def _time(seconds: int) -> str:
    return (_START + datetime.timedelta(seconds=seconds)).isoformat()[:19] + "Z"


def _order(number: int, users: int, pick: Callable[[int], int]) -> object:
    placed, status = pick(730 * 86_400), _STATES[pick(8)]
    return {
        "id": number,
        "customer": f"users{min(pick(users), pick(users)):07d}",
        "status": status,
        "total": pick(100_000) / 100,
        **({} if pick(3) else {"discount": pick(30) / 100}),
        "priority": 1 + pick(5),
        "gift": not pick(10),
        "placed": _time(placed),
        "shipped": _time(placed + pick(10 * 86_400)) if status in ("shipped", "returned") else None,
        "coupon": f"c{number * 7919 % COUPONS:05d}",
        "shop": f"s{pick(1000):05d}",
        "note": " ".join([_WORDS[pick(13)] for _ in range(1 + pick(6))]),
        "address": {"city": _CITIES[pick(12)], "zip": f"{pick(100_000):05d}"},
        "items": [
            {"sku": f"p{pick(2000):04d}", "qty": 1 + pick(5), "price": pick(20_000) / 100} for _ in range(1 + pick(4))
        ],
    }


def _user(number: int, _: int, pick: Callable[[int], int]) -> object:
    name = _NAMES[pick(10)]
    return {
        "name": f"{name} {number}",
        "email": f"{name.lower()}{number}@{['example.com', 'example.org', 'example.net'][pick(3)]}",
        "age": 18 + pick(60),
        "city": _CITIES[pick(12)],
        "plan": ["free", "free", "plus", "pro"][pick(4)],
        "joined": _time(pick(365 * 86_400) - 180 * 86_400),
        "tags": [tag for tag in _TAGS if not pick(4)],
    }


def _event(number: int, users: int, pick: Callable[[int], int]) -> object:
    return {
        "visitor": f"users{pick(users):07d}",
        "kind": ["view", "view", "view", "click", "click", "search", "buy", "error"][pick(8)],
        "seen": _time(number * 60 + pick(60)),
        "path": f"/{['shop', 'help', 'cart', 'blog'][pick(4)]}/{pick(500)}",
        "ms": pick(60) * pick(60),
        "score": pick(10**9) / 999_999_937,
        "device": {"os": ["android", "ios", "linux", "windows"][pick(4)], "version": 8 + pick(10)},
    }


class Data:
    """The documents of one size, in a folder. Each file and each database is made when it is first needed."""

    def __init__(self, folder: Path, documents: int) -> None:
        self.folder = folder / str(documents)
        self.folder.mkdir(parents=True, exist_ok=True)
        self.counts = {"orders": documents, "users": documents // 10, "events": documents // 2}
        self.counts["counters"] = documents // 2

    def _made(self, name: str, make: Callable[[Path], object]) -> Path:
        """Return a path in the folder. An interrupted ``make`` leaves nothing under this name."""
        path, unfinished = self.folder / name, self.folder / "unfinished" / name
        if not path.exists():
            shutil.rmtree(unfinished.parent, ignore_errors=True)
            unfinished.parent.mkdir()
            make(unfinished)
            unfinished.rename(path)
        return path

    @cached_property
    def _files(self) -> Path:
        return self._made("documents", self._generate)

    def _generate(self, folder: Path) -> None:
        folder.mkdir()
        makers: dict[str, Callable[[int, int, Callable[[int], int]], object]]
        makers = {"orders": _order, "users": _user, "events": _event, "counters": lambda _, __, pick: pick(10_000)}
        fraction, encode = random.Random(1).random, json.JSONEncoder(separators=(",", ":")).encode
        for name, make in makers.items():
            with (folder / name).open("w", encoding="utf-8") as file:
                for number in range(self.counts[name]):
                    file.write(encode(make(number, self.counts["users"], lambda n: int(fraction() * n))) + "\n")

    def _pairs(self, name: str) -> Iterator[tuple[str, Any]]:
        with (self._files / name).open(encoding="utf-8") as file:
            for number, line in enumerate(file):
                yield f"{name}{number:07d}", int(line) if name == "counters" else line[:-1]

    def store(self) -> Path:
        """Return the folder of a KVQL store with the documents. Copy it before writing to it."""

        def load(path: Path) -> None:
            with kvql.connect(path, autocommit=True) as connection:
                for name in TYPES:
                    connection.execute(f"USE {name}")
                    pairs = ((k, Json(v) if isinstance(v, str) else v) for k, v in self._pairs(name))
                    while some := list(itertools.islice(pairs, 50_000)):
                        connection.executemany("PUT ? ?", some)

        _ = self._files
        return self._made("kvql", load)

    @cached_property
    def sqlite(self) -> Any:
        """A database with the text of each document in the column ``doc``."""
        import apsw

        database = apsw.Connection(":memory:")
        database.execute("PRAGMA case_sensitive_like = ON; PRAGMA temp_store = MEMORY; PRAGMA cache_size = -2000000")
        for name in TYPES:
            database.execute(f"CREATE TABLE {name}(key TEXT PRIMARY KEY, {'value' if name == 'counters' else 'doc'})")
            with database:
                database.executemany(f"INSERT INTO {name} VALUES (?, ?)", self._pairs(name))
        return database

    @cached_property
    def duckdb(self) -> Any:
        """A database with a typed column for each field, and one thread."""
        import duckdb

        database = duckdb.connect(config={"threads": 1})
        for name, types in TYPES.items():
            reader = "read_csv" if name == "counters" else "read_json"
            key = f"printf('{name}%07d', row_number() OVER () - 1) AS key"
            source = f"{reader}('{self._files / name}', columns = {types})"
            database.execute(f"CREATE TABLE {name} AS SELECT {key}, * FROM {source}")
        return database
