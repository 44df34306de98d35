"""ROW=families: everyday queries of every kind about orders, users and events, against SQLite and DuckDB.

``python -m bench.families --help`` shows how to run a part of it. The answers of the three databases are compared.
"""

from __future__ import annotations

import argparse
import datetime
import gc
import json
import math
import random
import re
import runpy
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any

from kvql_server.engines.hashtable.store import Store

import kvql
from bench import record
from bench.families_data import COUPONS, Data
from bench.families_queries import DIFFERENT_VALUES, QUERIES, Query
from bench.measure import Figure, compare, mean_of

METHOD = (
    "CPU time in process, in a folder. SQLite has JSON text in memory; DuckDB has typed tables and one thread. The "
    "sizes count orders; there are half as many events and plain values, and a tenth as many users. KVQL writes to "
    "each namespace before each repetition. The peers have no history or metadata, and read present values instead. "
    "Means are geometric."
)
PEERS = ("sqlite", "duckdb")
_REPEAT_MS = {"kvql": 1000, "sqlite": 100, "duckdb": 300}
"""A query is not repeated after it has used this time. KVQL runs it three times, because one may load the table."""
Rows = list[list[Any]]
Times = dict[str, dict[str, float]]
"""The milliseconds of each query in each database."""


def comparable(rows: Iterable[Sequence[object]]) -> Rows:
    """Return the rows sorted, with numbers as floats and times as ISO texts."""

    def plain(value: object) -> object:
        if isinstance(value, datetime.date):
            return value.strftime("%Y-%m-%dT%H:%M:%SZ")
        return float(value) if isinstance(value, int | Decimal) else value

    def order(row: list[object]) -> list[str]:
        return [f"{value:.7g}" if isinstance(value, float) else str(value) for value in row]

    return sorted([[plain(value) for value in row] for row in rows], key=order)


def same(ours: Rows, theirs: Rows) -> bool:
    """Compare two results of ``comparable``. The peers compute with floats, so the last digits may differ."""
    left, right = [[value for row in rows for value in row] for rows in (ours, theirs)]
    return len(left) == len(right) and all(
        math.isclose(a, b, rel_tol=1e-9) if isinstance(a, float) and isinstance(b, float) else a == b
        for a, b in zip(left, right, strict=True)
    )


def _writes(text: str) -> bool:
    return text.startswith(("UPDATE", "DELETE"))


def _ask(database: Any, text: str, *parameters: object) -> tuple[float, Rows]:
    """Return the milliseconds and the answer of a statement. Its writes are rolled back."""
    if _writes(text):
        database.execute("BEGIN")
    try:
        before = time.process_time()
        rows = database.execute(text, *parameters).fetchall()
        return (time.process_time() - before) * 1000, comparable(rows)
    finally:
        if _writes(text):
            database.execute("ROLLBACK")


def _median(database: str, rounds: int, ask: Callable[[], tuple[float, Rows]]) -> tuple[float, Rows]:
    ms, rows = ask()
    times = [ms]
    while len(times) < rounds and (sum(times) < _REPEAT_MS[database] or (database == "kvql" and len(times) < 3)):
        times.append(ask()[0])
    return statistics.median(times), rows


def _peer(data: Data, name: str, query: Query) -> tuple[float, Rows]:
    """Return the time and the answer of a peer. Both are kept in the folder of the data."""
    path, text = data.folder / f"{name}.json", query.text(name)
    known = json.loads(path.read_text(encoding="utf-8")) if path.exists() else {}
    if text not in known:
        known[text] = _median(name, 5, partial(_ask, getattr(data, name), text))
        path.write_text(json.dumps(known), encoding="utf-8")
    ms, rows = known[text]
    return ms, rows


class _Kvql:
    """Asks a store, and changes it in ways that keep the answers the same."""

    def __init__(self, connection: Any, data: Data, rounds: int) -> None:
        self._connection, self._counts, self._rounds = connection, data.counts, rounds
        self._random = random.Random(2)
        self._earlier: int | None = None
        # No statement drops the columns or reports their size.
        self._stores = [found for found in gc.get_objects() if type(found) is Store]

    def _change(self, namespace: str, count: int) -> None:
        """Give some pairs the values of others, and then their own again."""
        execute = self._connection.execute
        execute(f"USE {namespace}")
        keys = [f"{namespace}{n:07d}" for n in self._random.sample(range(self._counts[namespace]), count + 1)]
        values = [execute("SELECT value WHERE key = ?", [key]).fetchone()[0] for key in keys]
        for written in (values[1:], values[:-1]):
            self._connection.executemany("UPSERT ? ?", list(zip(keys[:-1], written, strict=True)))

    def once(self, text: str, *, own_write: bool = False) -> tuple[float, Rows]:
        """Write to each namespace of a query, and then ask it. ``:earlier`` is before 1 % of the orders changed."""
        execute = self._connection.execute
        if ":earlier" in text and self._earlier is None:
            self._change("orders", 1)
            (self._earlier,) = execute("SELECT max(key.revision) FROM orders").fetchone()
            self._change("orders", self._counts["orders"] // 100)
        for namespace in self._counts:
            if namespace in text:
                self._change(namespace, 1)
        if own_write:
            execute("BEGIN")
            execute("UPDATE orders SET total = total + 1 WHERE key = 'orders0000007'")
        try:
            return _ask(self._connection, text, {"earlier": self._earlier} if ":earlier" in text else None)
        finally:
            if own_write:
                execute("ROLLBACK")

    def repeated(self, text: str, *, own_write: bool = False) -> tuple[float, Rows]:
        """Ask a query once to make its columns. Return the median time of the next times, and the answer."""
        ask = partial(self.once, text, own_write=own_write)
        ask()
        return _median("kvql", self._rounds, ask)

    def first(self, text: str) -> float:
        """Return the time of a query when there are no columns."""
        for store in self._stores:
            for table in store.tables.values():
                store.frames.drop(table)
            for _ in store.frames.tidy(0):
                pass
        return self.once(text)[0]

    @contextmanager
    def odd_document(self) -> Iterator[None]:
        """Add an order whose total has 17 digits."""
        execute = self._connection.execute
        execute("USE orders")
        (order,) = execute("SELECT value WHERE key = 'orders0000007'").fetchone()
        execute("PUT odd ?", [{**order, "total": 0.1 + 0.2}])
        yield
        execute("DELETE FROM orders WHERE key = 'odd'")

    def memory(self) -> Figure:
        """Return the megabytes of columns and pairs, as the engine counts them."""
        tables = [table for store in self._stores for table in store.tables.values()]
        columns = sum(table.frame.bytes for table in tables if table.frame is not None)
        pairs = sum(table.bytes for table in tables)
        return Figure("… memory of their columns", columns / 1e6, "MB", {"the pairs": pairs / 1e6})


def _summary(title: str, times: Times) -> list[Figure]:
    """Return the geometric mean of the times, and the query that is slowest against each peer."""
    if not times:
        return []
    names = list(next(iter(times.values())))
    queries = [compare(query, "ms", [each], more_is_better=False) for query, each in times.items()]
    out = [mean_of(f"{title}, mean of {len(times)}", queries)]
    for peer in names[1:]:
        _, worst = min([(each[peer] / each["kvql"], query) for query, each in times.items()])
        pair = {"kvql": times[worst]["kvql"], peer: times[worst][peer]}
        out.append(compare(f"… the worst against {peer} ({worst})", "ms", [pair], more_is_better=False))
    return out


def _show(title: str, times: dict[str, float], remark: str = "") -> dict[str, float]:
    peers = [f"{name} {ms:8.1f} ({ms / times['kvql']:6.2f}×)" for name, ms in times.items() if name != "kvql"]
    print(f"{title[:52]:52} {times['kvql']:8.1f} ms ", *peers, remark, flush=True)
    return times


def _cliffs(ours: _Kvql, queries: list[Query], plain: Times) -> list[Figure]:
    """Compare queries in unusual conditions with the plain ones. Ask one query about totals from each family."""
    chosen: dict[str, Query] = {}
    for query in queries:
        if "total" in query.kvql and not _writes(query.kvql):
            chosen.setdefault(query.name.split(":")[0], query)

    def again(title: str, *, own_write: bool) -> list[Figure]:
        times = {}
        for query in chosen.values():
            ms, _ = ours.repeated(query.text("kvql"), own_write=own_write)
            times[query.name] = _show(f"{title}: {query.name}", {"kvql": ms, "plain": plain[query.name]["kvql"]})
        return _summary(f"with {title}", times)

    out, many = again("an own write", own_write=True), {}
    for text in DIFFERENT_VALUES:
        fields = {"kvql": "coupon", "1,000 values": "shop"}
        name = text.format("x")
        many[name] = _show(name, {side: ours.repeated(text.format(field))[0] for side, field in fields.items()})
    with ours.odd_document():
        out += again("an odd document", own_write=False)
    return out + _summary(f"with {COUPONS:,} different values", many)


def run(data: Data, queries: list[Query], rounds: int, *, first: bool, cliffs: bool) -> tuple[list[Figure], Times]:
    """Print a line for each query, and return the summary and the times. A query that fails or gives another answer
    than a peer has no time."""
    import numpy  # noqa: F401 - a process imports it once, as it imports the other databases

    times: Times = {}
    with tempfile.TemporaryDirectory() as name:
        folder = shutil.copytree(data.store(), Path(name) / "store")
        with kvql.connect(folder, autocommit=True) as connection:
            ours = _Kvql(connection, data, rounds)
            for query in queries:
                try:
                    ms, rows = ours.repeated(query.text("kvql"))
                except kvql.Error as error:
                    print(f"{query.name:52} FAILED: {str(error).splitlines()[0]}", flush=True)
                    continue
                peers = {peer: _peer(data, peer, query) for peer in PEERS}
                other = {peer: theirs[:3] for peer, (_, theirs) in peers.items() if not same(rows, theirs)}
                each = {"kvql": ms} | {peer: taken for peer, (taken, _) in peers.items()}
                _show(query.name, each, f"DIFFERENT: {rows[:3]}, but {other}" if other else "")
                if not other:
                    times[query.name] = each
            right = [query for query in queries if query.name in times]
            out = _summary(f"{data.counts['orders']:,} orders: repeated queries", times)
            slow = sum(each["sqlite"] < 3 * each["kvql"] for each in times.values())
            out.append(Figure("… less than 3 times as fast as sqlite", slow, "queries"))
            out.append(ours.memory())
            if cliffs:
                out += _cliffs(ours, right, times)
            firsts = {}
            for query in right if first else []:
                each = {"kvql": ours.first(query.text("kvql")), "sqlite": times[query.name]["sqlite"]}
                firsts[query.name] = _show(f"first: {query.name}", each)
    return out + _summary("the first query, without columns", firsts), times


def _sizes(
    folder: Path, sizes: list[int], queries: list[Query], rounds: int, *, first: bool, cliffs: bool
) -> tuple[list[Figure], bool]:
    """Run the queries on each size. Return the summary, and whether all answers were right. First queries and unusual
    conditions are measured only on the first size."""
    out, times = list[Figure](), list[Times]()
    for size in sizes:
        more, taken = run(Data(folder, size), queries, rounds, first=first and not out, cliffs=cliffs and not out)
        out += more
        times.append(taken)
    if len(sizes) > 1:
        both = [name for name in times[0] if name in times[-1]]
        grown = {name: {"kvql": times[-1][name]["kvql"], f"{sizes[0]:,}": times[0][name]["kvql"]} for name in both}
        out += _summary(f"{sizes[-1] / sizes[0]:g} times the data", grown)
    return out, all(len(taken) == len(queries) for taken in times)


def measure() -> list[Figure]:
    with tempfile.TemporaryDirectory() as name:
        figures, right = _sizes(Path(name), [100_000], QUERIES, 5, first=True, cliffs=True)
    if not right:
        raise SystemExit("some queries failed or gave different answers")
    return figures


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.families", description="Ratios above 1: KVQL is faster.")
    add = parser.add_argument
    add("--documents", type=int, nargs="+", default=[100_000], metavar="N", help="orders; several sizes are compared")
    add("--only", default="", metavar="REGEX", help="run the queries with such a name")
    add("--rounds", type=int, default=5, metavar="N", help="repeat each query at most so often")
    add("--cache", type=Path, metavar="DIR", help="keep the data and the results of the peers here")
    add("--queries", metavar="FILE", help="a Python file with another list QUERIES")
    add("--first", action="store_true", help="also ask each query without columns")
    add("--cliffs", action="store_true", help="also ask with an own write, many different values and an odd document")
    given = parser.parse_args()
    queries = runpy.run_path(given.queries)["QUERIES"] if given.queries else QUERIES
    if not (queries := [query for query in queries if re.search(given.only, query.name)]):
        parser.error(f"no query has a name like {given.only!r}")
    with tempfile.TemporaryDirectory() as name:
        folder = given.cache or Path(name)
        figures, right = _sizes(folder, given.documents, queries, given.rounds, first=given.first, cliffs=given.cliffs)
    print(f"\n{record.table(figures)}")
    return 0 if right else 1


if __name__ == "__main__":
    sys.exit(main())
