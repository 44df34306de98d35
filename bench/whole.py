"""ROW=whole and ROW=bulk: measure whole commands on a million documents, against DuckDB and SQLite.

``python -m bench.whole COUNT`` runs each command once for another number of documents.
"""

from __future__ import annotations

import random
import shutil
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

from bench import files
from bench.measure import Figure, compare, mean_of
from tests.golden.harness import KVQL

METHOD = (
    "CPU time and peak resident memory of a new process, from its start to its end; median of three; files in the page "
    "cache. KVQL runs `kvql FOLDER -c` on JSON documents with ten fields, which were imported with keys in no order, "
    "and have had 300 small changes since. It may use 768 MiB of address space. DuckDB runs in Python, with one "
    "thread, on a file with a typed table."
)
BULK_METHOD = (
    "CPU time and peak resident memory of `kvql FOLDER -c`; median of three; the documents of `whole`. SQLite runs in "
    "Python, with JSON text, WAL and `synchronous = FULL`."
)
_QUERIES = {
    "filter and GROUP BY": "SELECT city, count(*), max(qty) FROM t WHERE status = 'paid' GROUP BY city ORDER BY city",
    "50,000 groups": "SELECT customer, sum(qty) AS s FROM t GROUP BY customer ORDER BY s DESC, customer LIMIT 10",
    "count(DISTINCT)": "SELECT count(DISTINCT day), count(DISTINCT city) FROM t WHERE qty > 6",
    "the first ten": "SELECT key, note FROM t ORDER BY price DESC, key LIMIT 10",
    "LIKE": "SELECT count(*) FROM t WHERE note LIKE '%abc%'",
    "a nested field": "SELECT ship.days, count(*) FROM t WHERE qty * price > 900 GROUP BY 1 ORDER BY 1",
    "a function of a text": "SELECT substr(day, 1, 7), sum(qty) FROM t WHERE NOT gift GROUP BY 1 ORDER BY 1",
    "one row by a field": "SELECT key, city FROM t WHERE customer = 'c000077' AND qty < 9 ORDER BY key",
    "a join with a subquery": (
        "SELECT count(*) FROM t JOIN (SELECT city, max(price) AS top FROM t GROUP BY city) AS m ON m.city = t.city "
        "WHERE t.price + 10 > m.top + 0.005"
    ),
    "CASE": "SELECT status, sum(CASE WHEN price > 250 THEN qty ELSE 0 END) FROM t GROUP BY 1 ORDER BY 1",
}
_WRITES = {
    "IMPORT of JSON Lines": ("IMPORT FROM 'rows.jsonl' INTO t KEY id", "import"),
    "INSERT … SELECT of 80 %": (
        "INSERT INTO u SELECT key, value FROM t WHERE status <> 'open'",
        "INSERT INTO u SELECT key, value FROM t WHERE value ->> 'status' <> 'open'",
    ),
    "UPDATE of all": (
        "UPDATE t SET qty = qty + 1",
        "UPDATE t SET value = json_set(value, '$.qty', (value ->> 'qty') + 1)",
    ),
    "DELETE of half": ("DELETE FROM t WHERE qty > 7", "DELETE FROM t WHERE value ->> 'qty' > 7"),
}
_DUCKDB = """
import duckdb, sys
for row in duckdb.connect("peer.duckdb", read_only=True, config={"threads": 1}).execute(sys.argv[1]).fetchall():
    print(*row, sep="\\t")
"""
_SQLITE = """
import sqlite3, sys
with sqlite3.connect("peer.sqlite") as con:
    con.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL")
    if sys.argv[1] == "import":
        con.executescript("; ".join(f"CREATE TABLE {name} (key TEXT PRIMARY KEY, value TEXT)" for name in "tu"))
        con.executemany("INSERT INTO t VALUES (?1 ->> 'id', ?1)", zip(open("rows.jsonl")))
    elif sys.argv[1].startswith("SELECT"):
        print(*con.execute(sys.argv[1]).fetchone(), sep="\\t")
    else:
        con.execute(sys.argv[1])
"""
_ADDRESS_KIB = 768 << 10


class Used(NamedTuple):
    cpu_s: float
    memory_mb: float
    cells: list[object]


def _run(folder: Path, *command: str, is_capped: bool = False) -> Used:
    cap = ("sh", "-c", f'ulimit -v {_ADDRESS_KIB} && exec "$@"', "sh") if is_capped else ()
    return Used(*files.used(folder, *cap, *command))


def _kvql(folder: Path, text: str, *, is_capped: bool = False) -> Used:
    return _run(folder, str(KVQL), "./store", "--create", "--no-header", "-c", text, is_capped=is_capped)


def _write_rows(folder: Path, count: int) -> None:
    chance = random.Random(1).random
    statuses = ["paid"] * 6 + ["open"] * 2 + ["sent", "returned"]
    with (folder / "rows.jsonl").open("w", encoding="utf-8") as file:
        for number in range(count):
            file.write(
                f'{{"id":"o{number * 7919 % count:08}","customer":"c{int(chance() * 50_000):06}",'
                f'"city":"City {int(chance() ** 2 * 200)}","status":"{statuses[int(chance() * 10)]}",'
                f'"qty":{1 + int(chance() * 12)},"price":{chance() * 500:.2f},'
                f'"day":"2025-{1 + int(chance() * 12):02}-{1 + int(chance() * 28):02}",'
                f'"gift":{"true" if chance() < 0.1 else "false"},'
                f'"ship":{{"zip":"{int(chance() * 9000):05}","days":{int(chance() * 9)}}},'
                f'"note":"note {int(chance() * 2**40):x}"}}\n'
            )


def _fill(folder: Path, count: int) -> None:
    """Import the rows into a store and into DuckDB, and make the same small changes in both."""
    ids = [f"o{number:08}" for number in random.Random(2).sample(range(count), 300)]
    changes = [f"UPDATE t SET qty = 1 WHERE key = '{one}'" for one in ids[:200]]
    changes += [f"DELETE FROM t WHERE key = '{one}'" for one in ids[200:]]
    _kvql(folder, _WRITES["IMPORT of JSON Lines"][0])
    for at in range(0, len(changes), 100):
        _kvql(folder, "; ".join(changes[at : at + 100]))
    script = "; ".join(
        ["CREATE TABLE t AS SELECT * RENAME (id AS key) FROM read_json('rows.jsonl', dateformat = '%d')", *changes]
    )
    _run(folder, sys.executable, "-c", "import duckdb, sys; duckdb.connect('peer.duckdb').execute(sys.argv[1])", script)


def _figures(used: dict[str, list[tuple[Used, Used]]], peer: str, what: str) -> list[Figure]:
    times = [
        compare(title, "s", [{"kvql": a.cpu_s, peer: b.cpu_s} for a, b in rounds], more_is_better=False)
        for title, rounds in used.items()
    ]
    mean = mean_of(f"geometric mean of {what}", times)
    memories = [
        compare(
            f"peak memory: {title}",
            "MB",
            [{"kvql": a.memory_mb, peer: b.memory_mb} for a, b in rounds],
            more_is_better=False,
        )
        for title, rounds in used.items()
    ]
    return [*times, mean, *memories]


def _queries(folder: Path, rounds: int) -> list[Figure]:
    used: dict[str, list[tuple[Used, Used]]] = {title: [] for title in _QUERIES}
    for title, query in [*_QUERIES.items()] * rounds:
        ours, theirs = _kvql(folder, query, is_capped=True), _run(folder, sys.executable, "-c", _DUCKDB, query)
        assert ours.cells == theirs.cells != [], (query, ours.cells[:5], theirs.cells[:5])
        used[title].append((ours, theirs))
    figures = _figures(used, "duckdb", "these queries")
    return [*figures[: -len(used)], max(figures[-len(used) :], key=lambda one: one.value)]


def _writes(folder: Path, used: dict[str, list[tuple[Used, Used]]]) -> None:
    for title, (ours, theirs) in _WRITES.items():
        used.setdefault(title, []).append((_kvql(folder, ours), _run(folder, sys.executable, "-c", _SQLITE, theirs)))


def measure(count: int = 1_000_000) -> list[Figure]:
    with tempfile.TemporaryDirectory() as name:
        _write_rows(Path(name), count)
        _fill(Path(name), count)
        return _queries(Path(name), 3)


def bulk(count: int = 1_000_000) -> list[Figure]:
    used: dict[str, list[tuple[Used, Used]]] = {}
    with tempfile.TemporaryDirectory() as name:
        _write_rows(folder := Path(name), count)
        for _ in range(3):
            _writes(folder, used)
            sums = "SELECT (SELECT sum(qty) FROM t), (SELECT sum(qty) FROM u)"
            theirs = _run(folder, sys.executable, "-c", _SQLITE, sums.replace("qty", "value ->> 'qty'"))
            assert _kvql(folder, sums).cells == theirs.cells
            shutil.rmtree(folder / "store")
            for path in folder.glob("peer.sqlite*"):
                path.unlink()
    return _figures(used, "sqlite", "these writes")


def main(count: int) -> None:
    with tempfile.TemporaryDirectory() as name:
        _write_rows(folder := Path(name), count)
        commands = [(title, text) for title, (text, _) in _WRITES.items()]
        for title, text in [commands[0], *_QUERIES.items(), *commands[1:]]:
            used = _kvql(folder, text)
            print(f"{title}: {used.cpu_s:.2f} s, {used.memory_mb:.0f} MB", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]))
