"""A file that is open for queries: its pieces, its rejected rows, and what happens if it changes."""

from __future__ import annotations

import gzip
import json
import os
import subprocess
import sys
from contextlib import ExitStack
from decimal import Decimal
from pathlib import Path
from typing import Any, cast

import pytest

import kvql
from kvql import ast
from kvql.files.host import Host
from kvql.files.pages import Numbers
from kvql.files.reading import DataFile, header_of
from tests.kvql.files.importer import SKIP, Importer

HOST = Host(cast(Any, None))


@pytest.fixture
def small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("text.CHUNK_BYTES", "types.tables.PIECE_LENGTH", "readers.json_rows.PIECE_LENGTH"):
        monkeypatch.setattr(f"kvql.files.{name}", 200)
    monkeypatch.setattr("kvql.files.readers.delimited._LARGE", 0)
    monkeypatch.setattr("kvql.files.readers.parquet._PIECE_ROWS", 3)
    monkeypatch.setattr("kvql.files.reread_cache._IN_MEMORY_MAX", 0)
    monkeypatch.setattr("kvql.files.reread_cache._PARSED_MAX", 0)


@pytest.mark.usefixtures("small_pieces")
def test_untidy_lines_do_not_make_a_large_file_slow(load: Importer, monkeypatch: pytest.MonkeyPatch) -> None:
    lines = ["t;n", *[f'"a;""{n}";{n},50' if n % 3 else '5" disk;NA' for n in range(1, 100)]]
    lines[40:40] = ["", "x;1;2", "# remark", "t;n", ";"]
    (load.folder / "a.csv").write_text("\r\n".join(lines))
    monkeypatch.setattr("kvql.files.readers.delimited._with_csv", None)
    with load.opened("a.csv", SKIP) as file:
        assert (file.count, file.rejected, file.types) == (99, 1, {"t": "text", "n": "decimal"})
        assert "1 row was rejected: line 42" in file.notices[-1].message
        assert len(file.pieces) > 5 and {type(piece.columns(["n"])[0]) for piece in file.pieces} == {Numbers}
    rows = load.asked("a.csv", SKIP)
    assert [row["n"] for row in rows] == [n + Decimal("0.5") if n % 3 else None for n in range(1, 100)]


def test_rows_without_the_given_type_are_rejected(load: Importer) -> None:
    (load.folder / "a.csv").write_text("t,n\na,1\nb,x\nc,3\n")
    assert load.asked("a.csv", "WITH (types = 'n integer', ignore_errors)") == [{"t": "a", "n": 1}, {"t": "c", "n": 3}]
    with pytest.raises(kvql.Error, match="line 3: column n"):
        load.opened("a.csv", "WITH (types = 'n integer')")


@pytest.mark.usefixtures("small_pieces")
def test_members_that_come_late(load: Importer) -> None:
    rows: list[Any] = [*[{"n": n} for n in range(60)], {"n": {"$numberInt": "5"}}, *[{"n": 1}] * 60, {'"': [1]}]
    (load.folder / "a.jsonl").write_text("\n".join([*map(json.dumps, rows), "{broken"]))
    with load.opened("a.jsonl", SKIP) as file:
        assert (file.names, file.rejected) == (["n", '"'], 1)
    assert load.asked("a.jsonl", SKIP) == [*rows[:60], {"n": 5}, *rows[61:]]


@pytest.mark.parametrize(
    ("content", "key", "names"),
    [
        ("t,value\na,1\n", None, ["t", "value"]),
        ("key,n\na,1\n", "key", ["key", "n"]),
        ("value\n1\n", "value", ["value"]),
        ('{"n": 1}\n{"value": 2}\n', "value", ["n", "value"]),
        ('{"a": {"n": 1}, "b": 2}', "key", ["key", "n", "value"]),
    ],
)
def test_whether_the_pairs_are_the_rows(tmp_path: Path, content: str, key: str | None, names: list[str]) -> None:
    (path := tmp_path / "a.csv").write_text(content)
    with DataFile(HOST, ast.Literal(str(path)), as_pairs=True) as file:
        assert (file.key, file.names) == (key, names)
    assert header_of(HOST, ast.Literal(str(path))) == names


@pytest.mark.usefixtures("small_pieces")
def test_a_file_that_changes(load: Importer) -> None:
    (path := load.folder / "a.csv").write_text("n\n" + "12345\n" * 100)
    with load.opened() as file:
        with path.open("a") as log:
            log.write("6\n")
        assert {n for piece in file.pieces for n in piece.values("n")} == {12345}
        path.write_text("n\n" + "54321\n" * 100)
        with pytest.raises(kvql.Error, match="has changed since it was opened"):
            file.pieces[0].values("n")
        file.rest()
        path.unlink()
        with pytest.raises(kvql.Error, match="No such file"):
            file.pieces[0].values("n")


@pytest.mark.long
@pytest.mark.usefixtures("small_pieces")
def test_parquet(load: Importer) -> None:
    import duckdb

    duckdb.execute(f"""COPY (
        SELECT nullif(i, 2) AS i, (i * 10 ** (2 * i))::UBIGINT AS u, ((i - 4) / 8)::DECIMAL(3, 3) AS d,
            (i * 10 ** (2 * i))::DECIMAL(30, 2) AS wide,
            [1.5, NULL, 3, 1 / 3, 7, NULL, 1e-7, 1e22, 'nan'::DOUBLE][i + 1] AS f,
            nullif('é"' || i, 'é"3') AS t, i > 3 AS b, DATE '2026-01-01' + i::INT AS day,
            [i, NULL] AS list, 'a'::BLOB AS x,
            TIMESTAMPTZ '2026-01-01 10:00:00+00' + INTERVAL (i // 6 * 500) MILLISECONDS AS at
        FROM range(9) AS r(i)) TO '{load.folder}/a.parquet'""")
    rows = load.asked("a.parquet")
    assert rows == load((load.folder / "a.parquet").read_bytes(), name="a.parquet").values
    assert rows[1] == {
        "i": 1, "u": 100, "d": Decimal("-0.375"), "wide": 100, "f": None, "t": 'é"1', "b": False, "day": "2026-01-02",
        "list": [1, None], "x": "61", "at": "2026-01-01T10:00:00Z",
    }  # fmt: skip
    assert (rows[8]["f"], rows[8]["at"]) == ("NaN", "2026-01-01T10:00:00.500000Z")


def test_a_small_file_needs_no_numpy(tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("t,n\na,1.50\n")
    program = """
import sys
from kvql import ast
from kvql.files.host import Host
from kvql.files.reading import DataFile
print(DataFile(Host(None), ast.Literal("a.csv")).pieces[0].values("n"), "numpy" in sys.modules)"""
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True, check=True)
    assert done.stdout == "[Decimal('1.50')] False\n"


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lists the descriptors there")
def test_files_at_rest_need_no_descriptor_each(load: Importer) -> None:
    before = len(os.listdir("/proc/self/fd"))
    with ExitStack() as ending:
        files = []
        for n in range(40):
            data = f"n\n{n}\n".encode()
            (load.folder / f"{n}.csv").write_bytes(gzip.compress(data) if n % 2 else data)
            files.append(ending.enter_context(load.opened(f"{n}.csv")))
            files[-1].rest()
        assert len(os.listdir("/proc/self/fd")) < before + 10
        assert [file.pieces[0].values("n") for file in files] == [[n] for n in range(40)]
