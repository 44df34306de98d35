"""The bytes of a ``bytea`` column survive an export and an import, or a notice says how to keep them."""

from __future__ import annotations

from typing import Any

import pytest

from tests.kvql.files.importer import Importer

VALUES = [b"\xff", b"", None, b"ab", b"\\x00", b"\0\x12"]
COLUMNS = "(id integer PRIMARY KEY, b bytea)"


@pytest.fixture
def con(load: Importer) -> Any:
    for table in ("source", "copy"):
        load.con.execute(f"CREATE TABLE {table} {COLUMNS}")
    load.con.executemany("INSERT INTO source VALUES (?, ?)", list(enumerate(VALUES)))
    return load.con


def _copied(con: Any) -> list[Any]:
    return [value for (value,) in con.execute("SELECT b FROM copy ORDER BY id")]


@pytest.mark.parametrize(
    ("out", "back"),
    [
        ("EXPORT source TO 'a.parquet'", "IMPORT FROM 'a.parquet' INTO copy"),
        ("EXPORT (SELECT id, b FROM source) TO 'a.parquet'", "IMPORT FROM 'a.parquet' INTO copy"),
        ("COPY source TO 'a.parquet'", "COPY copy FROM 'a.parquet'"),
    ],
)
def test_parquet(con: Any, out: str, back: str) -> None:
    con.execute(out)
    con.execute(back)
    assert _copied(con) == VALUES


def test_parquet_has_hexadecimal_digits_elsewhere(con: Any) -> None:
    con.execute("EXPORT (SELECT id, b FROM source WHERE id = 0) TO 'a.parquet'")
    con.execute("CREATE TABLE texts (id integer, b text)")
    for target in ("documents", "texts"):
        con.execute(f"IMPORT FROM 'a.parquet' INTO {target}")
    for source in ("documents", "texts", "'a.parquet'"):
        assert con.execute(f"SELECT b FROM {source}").fetchall() == [("ff",)]


def test_an_insert_from_parquet_says_how_to_get_the_bytes(con: Any) -> None:
    con.execute("EXPORT (SELECT id, b FROM source) TO 'a.parquet'")
    [notice] = con.execute("INSERT INTO copy SELECT * FROM 'a.parquet'").notices
    assert "decode(b, 'hex')" in notice.hint
    con.execute("TRUNCATE copy")
    assert not con.execute("INSERT INTO copy SELECT id, decode(b, 'hex') FROM 'a.parquet'").notices
    assert _copied(con) == VALUES


@pytest.mark.parametrize("form", ["csv", "tsv", "json", "jsonl", "kvql"])
def test_a_table_in_a_text_format(con: Any, form: str) -> None:
    assert not any("bytes" in notice.message for notice in con.execute(f"EXPORT source TO 'a.{form}'").notices)
    con.execute(f"IMPORT FROM 'a.{form}' INTO copy")
    assert _copied(con) == VALUES


@pytest.mark.parametrize("form", ["csv", "jsonl", "xlsx"])
def test_a_query_result_keeps_its_bytes(con: Any, form: str) -> None:
    assert not con.execute(f"EXPORT (SELECT id, b FROM source) TO 'a.{form}'").notices
    con.execute(f"IMPORT FROM 'a.{form}' INTO copy")
    assert _copied(con) == VALUES


@pytest.mark.parametrize(("form", "cell"), [("parquet", "x'ff'"), ("csv", "'\\xff'"), ("jsonl", "'\\xff'")])
def test_a_table_whose_only_column_is_called_value(con: Any, form: str, cell: str) -> None:
    con.execute("CREATE TABLE single (value bytea)")
    con.execute(f"EXPORT (SELECT {cell} AS value) TO 'a.{form}'")
    con.execute(f"IMPORT FROM 'a.{form}' INTO single")
    assert con.execute("SELECT value FROM single").fetchall() == [(b"\xff",)]
