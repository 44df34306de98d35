"""The programs of the benchmark ``aged``. Each runs as a process of its own, with a clock that it can set.

``python -m bench.aged_shop JOB FOLDER ROWS [ARGUMENT]`` prints the figures of a job as JSON. It needs Linux.
"""

from __future__ import annotations

import json
import os
import random
import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Final

from kvql_server.engines.disk.os_files import OsFile

import kvql

DAYS: Final = 30
SHIFTS: Final = 3
"""So many programs run each day, one after the other."""
_DAY_NS: Final = 86_400 * 10**9
_CUSTOMERS: Final = 1000
_SCHEMA: Final = f"""
CREATE TABLE customers (id integer PRIMARY KEY);
INSERT INTO customers SELECT generate_series(0, {_CUSTOMERS - 1});
CREATE TABLE orders (
    id integer PRIMARY KEY, code text UNIQUE, customer integer REFERENCES customers, total integer, note text);
CREATE INDEX ON orders (customer);
CREATE INDEX ON orders (total);
CREATE TABLE jobs (id integer PRIMARY KEY, task text);
CREATE NAMESPACE sessions;
"""
_ADD_ORDERS: Final = f"""
INSERT INTO orders (id, code, customer, total, note)
SELECT n, 'c' || n, n % {_CUSTOMERS}, n * 7919 % 100000, md5(n::text) || md5((-n)::text) FROM generate_series(?, ?) n
"""
_ADD_JOBS: Final = "INSERT INTO jobs SELECT n, 'send mail ' || n FROM generate_series(?, ?) n"
_MIGRATIONS: Final = {
    10 * SHIFTS: "ALTER TABLE orders ADD state text NOT NULL DEFAULT 'open'",
    20 * SHIFTS: "ALTER TABLE orders RENAME state TO status",
}
_JOBS: Final = 300
QUESTIONS: Final = {
    "200 reads by key": "SELECT * FROM orders WHERE id = ?",
    "200 reads by a unique column": "SELECT * FROM orders WHERE code = 'c' || ?",
    "the head of a queue, 200 times": "SELECT id, ? FROM jobs ORDER BY id LIMIT 1",
    "a first GROUP BY": "SELECT customer, sum(total) FROM orders GROUP BY customer",
    "a first page by an index": "SELECT * FROM orders WHERE total > 50000 ORDER BY total LIMIT 20",
}

Figures = dict[str, float]


def _set_clock(days_ago: float, real: Callable[[], int] = time.time_ns) -> None:
    from kvql_server.frontends import local
    from kvql_server.system.clock import SystemClock

    vars(local)["SystemClock"] = lambda: SystemClock(lambda: real() - int(days_ago * _DAY_NS))


def _per_shift(rows: int) -> int:
    """Return how many orders a program inserts, updates and deletes."""
    return rows // 1000


def _first_id(rows: int) -> int:
    """Return the oldest order that is left on the last day."""
    return DAYS * SHIFTS * _per_shift(rows)


def _size(folder: str) -> int:
    return sum(entry.stat().st_size for entry in os.scandir(folder))


def create(folder: str, rows: int, age: str) -> Figures:
    """Create the shop as it is on the first day, or with the age ``new`` as large as it is on the last one."""
    _set_clock(0 if age == "new" else DAYS + 1)
    first = _first_id(rows) if age == "new" else 0
    with kvql.connect(folder, autocommit=True) as con:
        con.executescript(_SCHEMA)
        for migration in _MIGRATIONS.values() if age == "new" else ():
            con.execute(migration)
        con.execute(_ADD_ORDERS, [first, first + rows - 1])
        con.execute(_ADD_JOBS, [0, _JOBS - 1])
    return {"bytes": _size(folder)}


class _Writes:
    """Counts the bytes that go into the log, and those that upkeep writes to other files."""

    def __init__(self) -> None:
        self.bytes = Counter[str]()
        self.waits: list[int] = []
        write_at = OsFile.write_at

        def counted(file: OsFile, data: bytes, offset: int) -> int:
            is_log = os.readlink(f"/proc/self/fd/{file._fd}").endswith(".kvl")
            self.bytes["log" if is_log else "upkeep"] += len(bytes(data).rstrip(b"\0"))
            return write_at(file, data, offset)

        OsFile.write_at = counted  # type: ignore[method-assign, assignment]  # only this process measures

    def run(self, work: Callable[..., Any], *arguments: Any) -> None:
        before = self.bytes["upkeep"]
        work(*arguments)
        self.waits.append(self.bytes["upkeep"] - before)


def _shift(rows: int, number: int) -> list[tuple[str, Sequence[Any]]]:
    """Return the statements of one program. Nine of ten updates go to the newest twentieth of the orders."""
    chance = random.Random(number)
    count = _per_shift(rows)
    first = number * count
    end = first + rows
    changed = [chance.randrange(end - rows // 20 if n % 10 else first, end) for n in range(count)]
    statements: list[tuple[str, Sequence[Any]]] = [(_MIGRATIONS[number], ())] if number in _MIGRATIONS else []
    return [
        *statements,
        (_ADD_ORDERS, [end, end + count - 1]),
        *[("UPDATE orders SET total = total + 1 WHERE id = ?", [one]) for one in changed],
        ("DELETE FROM orders WHERE id < ?", [first + count]),
        (_ADD_JOBS, [(number + 1) * _JOBS, (number + 2) * _JOBS - 1]),
        ("DELETE FROM jobs WHERE id < ?", [(number + 1) * _JOBS]),
        ("INSERT INTO sessions SELECT md5(n::text), n FROM generate_series(?, ?) n TTL 2h", [first, first + count - 1]),
    ]


def age(folder: str, rows: int) -> Figures:
    """Let the programs of all days run. Each begins with a read, which meets the erasure that is overdue."""
    writes = _Writes()
    overdue = 0
    for number in range(DAYS * SHIFTS):
        _set_clock(DAYS - (number + 1) / SHIFTS)
        before = writes.bytes["upkeep"]
        with kvql.connect(folder, autocommit=True) as con:
            con.execute("SELECT count(*) FROM customers").fetchall()
        overdue += writes.bytes["upkeep"] - before
        con = kvql.connect(folder, autocommit=True)
        for text, parameters in _shift(rows, number):
            writes.run(con.execute, text, parameters)
        writes.run(con.close)
    return {**writes.bytes, "overdue": overdue, "longest wait": max(writes.waits), "bytes": _size(folder)}


def ask(folder: str, rows: int, question: str) -> Figures:
    """Measure the opening of the store and one question, with the imports that they need."""
    ids = random.Random(0).sample(range(_first_id(rows), _first_id(rows) + rows), 200)
    before = time.process_time()
    with kvql.connect(folder, autocommit=True) as con:
        for parameters in [[one] for one in ids] if "?" in question else [[]]:
            assert con.execute(question, parameters).fetchall()
        seconds = time.process_time() - before
    return {"ms": seconds * 1000}


if __name__ == "__main__":
    jobs: dict[str, Callable[..., Figures]] = {"create": create, "age": age, "ask": ask}
    print(json.dumps(jobs[sys.argv[1]](sys.argv[2], int(sys.argv[3]), *sys.argv[4:])))
