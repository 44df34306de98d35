"""Columns that differ only in case stay apart in files."""

from __future__ import annotations

from pathlib import Path

import pytest

import kvql


@pytest.mark.parametrize("ending", ["kvql", "csv", "jsonl"])
def test_export_and_import_keep_both_columns(tmp_path: Path, ending: str) -> None:
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as con:
        con.executescript(
            """PRAGMA rules = postgres;
            CREATE TABLE pots (id int PRIMARY KEY, "madeAt" int, madeat text);
            PRAGMA rules = kvql;
            ALTER TABLE pots ALTER madeat SET DEFAULT 'x';
            INSERT INTO pots (id, madeAt) VALUES (1, 2)"""
        )
        con.execute(f"EXPORT pots TO 'pots.{ending}'")
        con.execute("DROP TABLE pots" if ending == "kvql" else "DELETE FROM pots")
        con.execute(f"IMPORT FROM 'pots.{ending}' INTO pots")
        con.execute("INSERT INTO pots (id) VALUES (2)")
        assert con.execute("SELECT * FROM pots").fetchall() == [(1, 2, "x"), (2, None, "x")]
