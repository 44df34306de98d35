"""The clauses that only the catalog shows survive a copy and an undo, and NULLS NOT DISTINCT holds for many rows."""

from __future__ import annotations

import random
from contextlib import closing, suppress
from pathlib import Path

import pytest

import kvql
from tests.server.statements.undoing.twins import Store

TABLE = """
    CREATE UNLOGGED TABLE t (id int PRIMARY KEY, a text COLLATE "C", b int, c jsonb, UNIQUE NULLS NOT DISTINCT (a, b))
        WITH (fillfactor = 70);
    CREATE INDEX wide ON t (a COLLATE "POSIX" text_pattern_ops DESC NULLS LAST) INCLUDE (b) WITH (fillfactor = 80);
    CREATE INDEX inverted ON t USING gin (c jsonb_path_ops) WITH (fastupdate = off);
    CREATE UNIQUE INDEX one ON t (b) INCLUDE (c) NULLS NOT DISTINCT WHERE id > 0;
    INSERT INTO t VALUES (1, 'x', NULL, NULL)"""


def test_an_export_keeps_them(tmp_path: Path) -> None:
    with kvql.connect(":memory:", files=tmp_path) as source, kvql.connect(":memory:", files=tmp_path) as copy:
        source.executescript(TABLE)
        source.execute(f"EXPORT t TO '{tmp_path / 't.kvql'}'")
        copy.execute(f"IMPORT FROM '{tmp_path / 't.kvql'}' INTO t")
        first, second = [sorted(one.execute("SHOW CREATE TABLE t").fetchall()) for one in (source, copy)]
    assert first == second


@pytest.mark.parametrize(
    "accident",
    [
        "ALTER TABLE t DROP COLUMN c",
        "ALTER TABLE t RENAME COLUMN b TO other",
        "ALTER TABLE t ALTER a TYPE text",
        "DROP INDEX wide",
        "DROP TABLE t",
    ],
)
def test_an_undo_brings_them_back(accident: str) -> None:
    with closing(Store(script=TABLE)) as store:
        state = store.state()
        undo = store.happen(accident)
        assert store.state() != state
        store(undo)
        assert store.state() == state


def test_an_index_that_comes_back_includes_the_renamed_column() -> None:
    with closing(Store(script=TABLE)) as store:
        undo = store.happen("DROP INDEX wide")
        store(f"ALTER TABLE t RENAME COLUMN b TO other; {undo}")
        assert "INCLUDE (other)" in store("SELECT pg_get_indexdef('wide'::regclass)")[0][0]


@pytest.mark.parametrize(("rules", "rows"), [("kvql_0_10", 1), ("kvql", 2), ("postgres", 2)])
def test_drop_column_drops_an_index_with_an_included_column(rules: str, rows: int) -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript(
            f"""PRAGMA rules = {rules}; CREATE TABLE t (a int, b int); CREATE UNIQUE INDEX ON t (a) INCLUDE (b);
            INSERT INTO t VALUES (1, 1); ALTER TABLE t DROP b"""
        )
        with suppress(kvql.IntegrityError):
            con.execute("INSERT INTO t VALUES (1)")
        assert con.execute("SELECT count(*) FROM t").fetchall() == [(rows,)]


@pytest.mark.long
def test_equal_nulls_are_found_and_refused(tmp_path: Path) -> None:
    chance = random.Random(1)
    rows = dict(enumerate([(a, b) for a in (None, *range(40)) for b in (None, *range(40)) if chance.random() < 0.7]))
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.execute("CREATE TABLE t (id int PRIMARY KEY, a int, b int, UNIQUE NULLS NOT DISTINCT (a, b))")
        con.executemany("INSERT INTO t VALUES (?, ?, ?)", [(id, *row) for id, row in rows.items()])
    with kvql.connect(tmp_path, autocommit=True) as con:
        for new in range(10_000, 10_300):
            row = tuple([chance.choice([None, chance.randrange(40)]) for _ in "ab"])
            same = [(id,) for id, own in rows.items() if own == row]
            query = "SELECT id FROM t WHERE a IS NOT DISTINCT FROM ? AND b IS NOT DISTINCT FROM ?"
            assert con.execute(query, row).fetchall() == same
            assert con.execute("SELECT id FROM t WHERE a = ? AND b = ?", row).fetchall() == same * (None not in row)
            if row[0] is not None and row[1] is None:
                assert con.execute("SELECT id FROM t WHERE a = ? AND b IS NULL", row[:1]).fetchall() == same
            if same:
                with pytest.raises(kvql.IntegrityError):
                    con.execute("INSERT INTO t VALUES (?, ?, ?)", (new, *row))
            else:
                con.execute("INSERT INTO t VALUES (?, ?, ?)", (new, *row))
                rows[new] = row
