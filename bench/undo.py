"""ROW=undo: measure RESTORE REVISION of a small commit in a long history, and of an UPDATE of a million rows.

``python -m bench.undo COUNT`` measures with another number of commits and rows.
"""

from __future__ import annotations

import sys
import tempfile
from functools import partial
from pathlib import Path

import kvql
from bench import files
from bench.measure import Figure, compare, cpu_us
from tests.golden.harness import KVQL

METHOD = (
    "CPU time, in a folder; median of three. A small undo is the first statement after the store was opened; its "
    "modules are loaded already. The other commits are in the same namespace. The large statements are whole commands, "
    "on a table with a primary key, UNIQUE and a foreign key; one row is written between the two."
)
ROUNDS = 3
_TABLES = """
CREATE TABLE customers (id integer PRIMARY KEY);
CREATE TABLE orders (
    id integer PRIMARY KEY, code integer UNIQUE, customer integer REFERENCES customers, state text, total integer);
INSERT INTO customers SELECT n FROM generate_series(0, 999) AS n;
INSERT INTO orders SELECT n, n, n % 1000, 'new', 5 FROM generate_series(1, {count}) AS n
"""


def _small(commits: int) -> dict[str, list[float]]:
    """Return the milliseconds for undoing commits that were made before and after many others."""
    revisions: dict[str, list[int | None]] = {"old": [], "recent": []}
    times: dict[str, list[float]] = {"old": [], "recent": []}
    with tempfile.TemporaryDirectory() as folder:
        with kvql.connect(folder, autocommit=True) as con:
            con.executemany("PUT ? 'right'", [(f"{age}{number}",) for age in revisions for number in range(ROUNDS)])
            for age, own in revisions.items():
                for number in range(ROUNDS):
                    con.execute("UPDATE ? 'wrong'", [f"{age}{number}"])
                    own.append(con.last_revision)
                if age == "old":
                    con.executemany("UPSERT ? ?", ((f"k{number % 100_000}", number) for number in range(commits)))
            assert (con.last_revision or 0) > commits
            con.execute("DRY RUN RESTORE REVISION ?", [con.last_revision])
        for age, own in revisions.items():
            for number, revision in enumerate(own):
                with kvql.connect(folder, autocommit=True) as con:
                    times[age].append(cpu_us(partial(con.execute, "RESTORE REVISION ?", [revision])) / 1000)
                    assert con.get(f"{age}{number}") == "right"
    return times


def _large(count: int) -> list[Figure]:
    times, memory = list[dict[str, float]](), list[dict[str, float]]()
    with tempfile.TemporaryDirectory() as name:
        run = partial(files.used, Path(name), str(KVQL), "./store", "--create", "--no-header", "-c")
        run(_TABLES.format(count=count))
        for number in range(1, ROUNDS + 1):
            update = run("UPDATE orders SET total = 0")
            with kvql.connect(Path(name, "store"), autocommit=True) as con:
                [(revision,)] = con.execute("SELECT key.revision FROM orders WHERE id = 1").fetchall()
                con.execute("UPDATE orders SET state = 'paid' WHERE id = ?", [number])
            undo = run(f"RESTORE REVISION {revision}")
            times.append({"kvql": undo[0], "the UPDATE": update[0]})
            memory.append({"kvql": undo[1], "the UPDATE": update[1]})
        with kvql.connect(Path(name, "store")) as con:
            found = con.execute("SELECT sum(total), count(*) FILTER (WHERE state = 'paid') FROM orders").fetchall()
            assert found == [(5 * count, ROUNDS)]
    return [
        compare(f"undo an UPDATE of {count:,} rows", "s", times, more_is_better=False),
        compare("its peak memory", "MB", memory, more_is_better=False),
    ]


def measure(count: int = 1_000_000) -> list[Figure]:
    few, many = _small(1_000), _small(count)
    figures = []
    for age, place in (("recent", "after"), ("old", "before")):
        rounds = [{"kvql": one, "1,000 others": other} for one, other in zip(many[age], few[age], strict=True)]
        figures.append(compare(f"undo a commit {place} {count:,} others", "ms", rounds, more_is_better=False))
    return figures + _large(count)


if __name__ == "__main__":
    print(*measure(int(sys.argv[1])), sep="\n")
