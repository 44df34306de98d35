"""Data files and dumps read the escapes of COPY's text format as PostgreSQL does."""

from __future__ import annotations

from contextlib import nullcontext
from pathlib import Path

import pytest

import kvql

ESCAPES = {
    r"a\b\f\n\r\t\v": "a\b\f\n\r\t\v",
    r"\303\251\xc3\xA9": "éé",
    r"\1011\x411": "A1A1",
    r"\501": "A",
    r"\xg\q\é": "xgqé",
    r"\\N": r"\N",
    r"a\N": "aN",
    "a\\\tb": "a\tb",
    "a\\\t": "a\t",
    "a\\\\": "a\\",
    r"\377": None,
    r"a\0": None,
}
"""Each field with its value, or with None if PostgreSQL refuses it."""


@pytest.mark.parametrize("is_dump", [False, True])
@pytest.mark.parametrize(("field", "value"), ESCAPES.items())
def test_escapes(tmp_path: Path, is_dump: bool, field: str, value: str | None) -> None:
    row = f"{field}\tz\n"
    (tmp_path / "a.txt").write_bytes(row.encode())
    dump = f"PRAGMA rules = postgres;\nCOPY t (a, b) FROM stdin;\n{row}\\.\n"
    with kvql.connect(":memory:", files=tmp_path, autocommit=True) as con:
        con.execute("CREATE TABLE t (a text, b text)")
        with pytest.raises(kvql.Error, match="invalid byte sequence") if value is None else nullcontext():
            con.executescript(dump if is_dump else "COPY t FROM 'a.txt' (FORMAT text)")
        assert con.execute("SELECT a, b FROM t").fetchall() == ([] if value is None else [(value, "z")])
