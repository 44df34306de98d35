"""Import a file into a store in memory, and return what has happened."""

from __future__ import annotations

import json
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple, cast

import msgspec
import pytest

import kvql
from kvql import ast
from kvql.files.host import Host
from kvql.files.pages import ABSENT, Column, Fragments, Texts, field_value
from kvql.files.reading import DataFile
from kvql.parser import parse
from kvql.values import Json


def _field(document: Json, name: str) -> str:
    members = msgspec.json.decode(document.text, type=dict[str, msgspec.Raw])
    return repr(field_value(str(members[name], "utf-8")) if name in members else None)


def _values(column: Column) -> list[Any]:
    if isinstance(column, Texts):
        return list(column.values)
    if isinstance(column, Fragments):
        return [None if bytes(text) == ABSENT else field_value(str(text, "utf-8")) for text in column.texts]
    pairs = zip(column.digits.tolist(), column.marks.tolist(), strict=True)
    numbers = [Decimal(digits).scaleb(1 - mark) if mark else digits for digits, mark in pairs]
    return [None if column.empty is not None and column.empty[at] else one for at, one in enumerate(numbers)]


SKIP = "WITH (ignore_errors = true)"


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

    def opened(self, name: str = "a.csv", clauses: str = "") -> DataFile:
        """Open a file as a query does."""
        [statement] = parse(f"IMPORT FROM '{self.folder / name}' {clauses}")
        assert isinstance(statement, ast.Import)
        return DataFile(Host(cast(Any, None)), statement.path, statement.format, statement.options)

    def asked(self, name: str = "a.csv", clauses: str = "") -> list[dict[str, Any]]:
        """Return the rows that a query sees, after checking that all ways to read them agree."""
        with self.opened(name, clauses) as file:
            rows: list[Any] = []
            for piece in file.pieces[::-1]:
                documents = piece.documents()
                assert [one.text for one in documents] == [Json.parse(one.text).text for one in documents]
                assert piece.documents([len(piece) - 1]) == documents[-1:]
                for field, column in zip(file.names, piece.columns(file.names), strict=True):
                    fields = [_field(one, field) for one in documents]
                    assert list(map(repr, _values(column))) == list(map(repr, piece.values(field))) == fields, field
                rows[:0] = [one.load() for one in documents]
            assert len(rows) == file.count
        return rows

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
