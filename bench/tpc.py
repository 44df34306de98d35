"""ROW=tpch and ROW=tpcds: load the tables of TPC-H or TPC-DS by COPY, and run their queries, against PostgreSQL.

The data and the queries come from DuckDB's extensions. These figures are not audited, and cannot be compared with
published TPC results.
"""

from __future__ import annotations

import importlib
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

from bench import sides
from bench.measure import Figure, compare, mean_of

METHOD: Final = f"{sides.METHOD} A load includes its indexes, and PostgreSQL's VACUUM ANALYZE. Queries are warm."
ROUNDS: Final = 3
_SLOW_MS: Final = 3_000
"""A query that takes longer on one side has a single round."""
_HOW_TO_INSTALL: Final = (
    "pip install duckdb==1.5.5 duckdb-extensions==1.5.5 duckdb-extension-tpch==1.5.5 duckdb-extension-tpcds==1.5.5"
)


class Suite(NamedTuple):
    extension: str
    generator: str
    scale: float
    keys: dict[str, str]
    """The primary keys that are not the first column of their table."""
    indexes: tuple[str, ...] = ()


H: Final = Suite(
    "tpch",
    "dbgen",
    0.1,
    {"lineitem": "l_orderkey, l_linenumber", "partsupp": "ps_partkey, ps_suppkey"},
    ("lineitem (l_partkey, l_suppkey)", "orders (o_custkey)"),
)
DS: Final = Suite(
    "tpcds",
    "dsdgen",
    0.01,
    {
        f"{channel}_{kind}": f"{channel[0]}{kind[0]}_item_sk, {channel[0]}{kind[0]}_{document}_number"
        for channel, document in (("store", "ticket"), ("catalog", "order"), ("web", "order"))
        for kind in ("sales", "returns")
    }
    | {"inventory": "inv_date_sk, inv_item_sk, inv_warehouse_sk"},
)


def measure(suite: Suite) -> list[Figure]:
    with tempfile.TemporaryDirectory() as name, sides.started() as both:
        tables, queries = _generate(suite, Path(name))
        indexes = [f"CREATE INDEX ON {one}" for one in suite.indexes]
        loads = {way: side.load(tables, Path(name), indexes) for way, side in both.items()}
        both["kvql"].restart()
        each = [_warm(both, f"query {number}", text) for number, text in queries]
    worst = min(each, key=lambda figure: figure.ratio("PostgreSQL"))
    return [compare("load", "s", [loads], more_is_better=False), mean_of("warm queries, mean", each), worst]


def _generate(suite: Suite, folder: Path) -> tuple[dict[str, str], list[tuple[int, str]]]:
    """Write a CSV file for each table. Return the columns of the tables, and the queries with their numbers."""
    try:
        duckdb, extensions = map(importlib.import_module, ("duckdb", "duckdb_extensions"))
    except ImportError:
        raise SystemExit(f"this benchmark needs: {_HOW_TO_INSTALL}") from None
    with duckdb.connect(config={"extension_directory": str(folder), "autoinstall_known_extensions": False}) as source:
        extensions.import_extension(suite.extension, con=source)
        source.execute(f"LOAD {suite.extension}; CALL {suite.generator}(sf = {suite.scale})")
        tables = {}
        for (table,) in source.execute("SHOW TABLES").fetchall():
            source.execute(f"COPY {table} TO '{folder / table}.csv' (HEADER false)")
            described = source.execute(f"DESCRIBE {table}").fetchall()
            columns = [f"{row[0]} {row[1]}" for row in described]
            tables[table] = ", ".join([*columns, f"PRIMARY KEY ({suite.keys.get(table, described[0][0])})"])
        return tables, source.execute(f"SELECT query_nr, query FROM {suite.extension}_queries()").fetchall()


def _warm(both: dict[str, sides.Side], name: str, text: str) -> Figure:
    sides.ask_both(both, text)
    both["kvql"].settle()
    rounds = [sides.ask_both(both, text)]
    if max(rounds[0].values()) < _SLOW_MS:
        rounds += [sides.ask_both(both, text) for _ in range(ROUNDS - 1)]
    return compare(name, "ms", rounds, more_is_better=False)
