"""ROW=erasing: measure PURGE FROM of one row in a large table, and count the files that it rewrites.

``python -m bench.erasing COUNT`` measures with another number of rows.
"""

from __future__ import annotations

import sys
import tempfile
from functools import partial
from pathlib import Path
from statistics import median

import kvql
from bench.measure import Figure, cpu_us

METHOD = (
    "a folder; the table has a primary key, a unique index, and the history of its load and of an UPDATE of one row in "
    "a hundred. Median of three rows from different parts. Layers and files of history count; each save also "
    "replaces the log and the map."
)
_TABLE = """
CREATE TABLE people (id text PRIMARY KEY, mail text UNIQUE, number integer);
INSERT INTO people SELECT 'p' || n || '.', 'p' || n || '.@example.com', n FROM generate_series(1, {count}) AS n;
UPDATE people SET number = -number WHERE number % 100 = 0;
VACUUM
"""


def _sizes(folder: Path) -> dict[str, int]:
    return {path.name: path.stat().st_size for path in folder.glob("*.kv[th]")}


def _holders(folder: Path, key: str) -> set[str]:
    return {path.name for path in folder.iterdir() if key.encode() in path.read_bytes()}


def _erase(con: kvql.Connection, folder: Path, column: str, number: int) -> list[Figure]:
    key = f"p{number}."
    before = _sizes(folder)
    holders = _holders(folder, key)
    value = key if column == "id" else f"{key}@example.com"
    seconds = cpu_us(partial(con.execute, f"PURGE FROM people WHERE {column} = ?", [value])) / 1e6
    assert holders and not _holders(folder, key)
    after = _sizes(folder)
    gone = before.keys() - after.keys()
    return [
        Figure(f"CPU time, by {column}", seconds, "s"),
        Figure("files", len(before), ""),
        Figure("files that contain the row", len(holders & before.keys()), ""),
        Figure("files that are replaced", len(gone), ""),
        Figure("size of the replaced files without the row", sum(before[name] for name in gone - holders) / 1e3, "kB"),
        Figure("size of the new files", sum(after[name] for name in after.keys() - before.keys()) / 1e6, "MB"),
        Figure("size of all files", sum(before.values()) / 1e6, "MB"),
    ]


def _medians(rounds: list[list[Figure]]) -> list[Figure]:
    same = zip(*rounds, strict=True)
    return [Figure(some[0].name, median(one.value for one in some), some[0].unit) for some in same]


def measure(count: int = 1_000_000) -> list[Figure]:
    numbers = [count * part // 400 * 100 for part in (1, 2, 3)]
    with tempfile.TemporaryDirectory() as name, kvql.connect(name, autocommit=True) as con:
        con.executescript(_TABLE.format(count=count))
        by_key = _medians([_erase(con, Path(name), "id", number) for number in numbers])
        by_mail = _medians([_erase(con, Path(name), "mail", number + 100) for number in numbers])
    return [by_mail[0], *by_key]


if __name__ == "__main__":
    for figure in measure(*map(int, sys.argv[1:])):
        print(figure)
