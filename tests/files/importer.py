"""Import a file into a store in memory, and return what has happened."""

from __future__ import annotations

import json
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple

import pytest

import kvql


class Outcome(NamedTuple):
    pairs: dict[str, Any]
    notices: str
    """All notices, each followed by its hint."""

    @property
    def values(self) -> list[Any]:
        return list(self.pairs.values())

    def column(self, name: str) -> list[Any]:
        return [row[name] for row in self.values]


class Importer:
    """A connection that may use the files of a folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.con = kvql.connect(":memory:", files=folder, autocommit=True)

    def __call__(self, content: str | bytes, clauses: str = "", name: str = "a.csv") -> Outcome:
        (self.folder / name).write_bytes(content.encode() if isinstance(content, str) else content)
        notices = self.con.execute(f"IMPORT FROM ? {clauses}", [name]).notices
        return Outcome(self.pairs(), "\n".join(f"{notice.message}\n{notice.hint or ''}" for notice in notices))

    def fails(self, content: str | bytes, clauses: str = "", name: str = "a.csv") -> str:
        """Return the code, the message and the hint of the error."""
        with pytest.raises(kvql.Error) as caught:
            self(content, clauses, name)
        return f"{caught.value.sqlstate} {caught.value.message}\n{caught.value.hint}"

    def pairs(self) -> dict[str, Any]:
        """Return the pairs of ``main``. The fractions inside JSON values are decimals."""
        rows = self.con.execute("SELECT key, value, value::text").fetchall()
        return {k: json.loads(text, parse_float=Decimal) if type(v) in (dict, list) else v for k, v, text in rows}

    def clear(self) -> None:
        self.con.close()
        self.con = kvql.connect(":memory:", files=self.folder, autocommit=True)

    def rejected(self, name: str = "a.csv") -> list[dict[str, Any]]:
        """Return the entries of the file of rejected rows, in the order of their lines."""
        lines = (self.folder / f"{name}.rejected.jsonl").read_bytes().splitlines()
        return sorted(map(json.loads, lines), key=lambda entry: entry["line"])
