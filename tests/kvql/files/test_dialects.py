"""Random tables in random dialects give their pairs back. Small chunks put a boundary at every kind of place."""

from __future__ import annotations

import gzip
import json
import random
from decimal import Decimal
from typing import Any

import pytest

from tests.kvql.files.importer import SKIP, Importer
from tests.repetitions import enough

PIECES = ["a", "Köln", "😀", " ", ",", ";", "|", "\t", '"', '""', "\n", "\r\n", "\r", "\\", "%s", "{", "7", "\u2028"]
ENDS = ["\n", "\r\n", "\r"]
NAMES = ["name", "Größe", "unit price", "a.b", "n", "50%"]
FILES = 40


def text(rng: random.Random) -> str:
    return "".join(rng.choices(PIECES, k=rng.randrange(4))) + "z" + "".join(rng.choices(PIECES, k=rng.randrange(4)))


def cell(rng: random.Random, kind: str) -> Any:
    if kind == "text":
        return text(rng) if rng.random() < 0.9 else ""
    number = rng.randrange(-(10**7), 10**7)
    return {"integer": number, "decimal": Decimal(number).scaleb(-2), "boolean": number > 0}[kind]


def table(rng: random.Random) -> dict[str, dict[str, Any]]:
    names = rng.sample(NAMES, rng.randint(1, len(NAMES)))
    kinds = {name: rng.choice(["text", "integer", "decimal", "boolean"]) for name in names}
    return {
        f"k{n}": {name: None if n and rng.random() < 0.1 else cell(rng, kind) for name, kind in kinds.items()}
        for n in range(rng.randint(1, 40))
    }


def saved(rng: random.Random, content: str, monkeypatch: pytest.MonkeyPatch) -> bytes:
    monkeypatch.setattr("kvql.files.text.CHUNK_BYTES", rng.choice([1, 7, 64, 1 << 18]))
    data = content.encode(rng.choice(["utf-8", "utf-8", "utf-8-sig", "utf-16"]))
    return gzip.compress(data) if rng.random() < 0.2 else data


def line_of(content: str, start: str) -> int:
    return content[: content.index(start)].replace("\r\n", "\n").replace("\r", "\n").count("\n") + 1


def csv_of(rng: random.Random, pairs: dict[str, dict[str, Any]]) -> tuple[str, str]:
    """Return a file whose last row has a cell too many, and this row."""
    delimiter, end, quotes_all, mark = rng.choice(",;\t|"), rng.choice(ENDS), rng.random() < 0.3, rng.choice(".,")

    def spelled(value: Any) -> str:
        if value is None:
            return ""
        out = str(value).replace(".", mark) if type(value) is Decimal else str(value)
        needs_quotes = not out or quotes_all or any(c in out for c in f'{delimiter}"\r\n')
        return '"' + out.replace('"', '""') + '"' if needs_quotes else out

    header = ["key", *pairs["k0"]]
    rows = [header, *[[key, *row.values()] for key, row in pairs.items()], ["wrong"] * (len(header) + 1)]
    lines = [delimiter.join(map(spelled, row)) for row in rows]
    if rng.random() < 0.3:
        lines.insert(rng.randrange(1, len(lines)), rng.choice(["", lines[0], delimiter * (len(header) - 1)]))
    above = rng.choice([[], [], [""], ["Report", ""], ["Report" + delimiter * (len(header) - 1)], [f"sep={delimiter}"]])
    return end.join(above + lines) + rng.choice([end, ""]), lines[-1]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(1, soak=5)))
def test_tables(load: Importer, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(FILES):
        pairs = table(rng)
        content, wrong = csv_of(rng, pairs)
        monkeypatch.setattr("kvql.files.readers.delimited._BLOCK", rng.choice([1, 10, 100, 1 << 17]))
        monkeypatch.setattr("kvql.files.readers.delimited._LARGE", rng.choice([0, 0, 1 << 20]))
        monkeypatch.setattr("kvql.files.types.tables.PIECE_LENGTH", rng.choice([1, 200, 1 << 20]))
        monkeypatch.setattr("kvql.files.reread_cache._IN_MEMORY_MAX", 0)
        assert load(saved(rng, content, monkeypatch), SKIP).pairs == pairs, content
        assert load.asked("a.csv", SKIP) == [{"key": key, **row} for key, row in pairs.items()], content
        assert [(row["line"], row["text"]) for row in load.rejected()] == [(line_of(content, wrong), wrong)]
        load.con.execute("DELETE FROM main WHERE true")


def value(rng: random.Random, depth: int) -> Any:
    kind = rng.choice(["text", "integer", "boolean", "null", "array", "object"][: 6 if depth else 4])
    if kind in ("array", "object"):
        items = [value(rng, depth - 1) for _ in range(rng.randrange(3))]
        return items if kind == "array" else {text(rng): item for item in items}
    return None if kind == "null" else cell(rng, kind)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(2, soak=5)))
def test_json(load: Importer, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(FILES):
        pairs: dict[str, Any] = {f"k{n}": {"a": value(rng, 2), "b": value(rng, 0)} for n in range(rng.randint(1, 30))}
        rows = [{"key": key, **row} for key, row in pairs.items()] + [{"key": "k0", "wrong": 1}]
        shape, name = rng.choice(["array", "wrapper", "rows", "members"]), rng.choice(["a.json", "a.jsonl"])
        if shape == "members":
            pairs, name = {key: rng.choice([row, row["b"]]) for key, row in pairs.items()}, "a.json"
        tops = {"array": [rows], "wrapper": [{"n": 1, "data": rows}], "rows": rows, "members": [pairs]}[shape]
        indent, is_ascii = rng.choice([None, 0, 2]), rng.random() < 0.5
        content = "\n".join(json.dumps(top, indent=indent, ensure_ascii=is_ascii) for top in tops)
        content = content.replace("\n", rng.choice(ENDS))
        assert load(saved(rng, content, monkeypatch), SKIP, name).pairs == pairs, content
        if shape != "members":
            monkeypatch.setattr("kvql.files.readers.json_rows.PIECE_LENGTH", rng.choice([1, 200, 1 << 20]))
            assert load.asked(name) == rows, content
            line = line_of(content, '"wrong"') - 2 * (indent is not None)
            assert [row["line"] for row in load.rejected(name)] == [line], content
        load.con.execute("DELETE FROM main WHERE true")
