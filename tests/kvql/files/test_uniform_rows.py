"""JSON rows with the same members are imported column by column, with the same outcome as one by one."""

from __future__ import annotations

import random
from typing import Any

import pytest

import kvql
from kvql.files.readers import uniform_rows
from tests.kvql.files.importer import Importer

USUAL = ["7", "1.50", '"Köln"', '"01/02/2024"', '"2026/1/5"', "true", "null", "[1, 2]", '{"a":{"b":1}}']
AWKWARD = [
    "-0", "1e5", "0.0000001", "9" * 30, "9" * 1200, '"\\u00e9\\/"', '"\\ud800"', '"a\\nb"', '"\\u0000"', '""',
    '{"a":1,"a":2}', '{"$numberInt":"5"}', '"$5"', "NaN", "01", "[1,", "[" * 200 + "]" * 200, '1,"a":2', '1,"z":2',
    "1e99999",
]  # fmt: skip


def _content(rng: random.Random) -> str:
    names = ["id", *rng.sample(["a", "b", "value", "é", "a b", "key"], rng.randint(0, 3))]
    usual = {name: rng.choice(USUAL) for name in names}
    key = rng.choice(["{}", '"k{}"', "{}.5"])
    rows = [usual | {"id": key.format(number)} for number in range(20)]
    for _ in range(rng.randrange(3)):
        rng.choice(rows)[rng.choice(names)] = rng.choice(AWKWARD + USUAL)
    if rng.random() < 0.15:
        rows[5] = dict(reversed(rows[5].items()))
    colon, comma = rng.choice([(":", ","), (": ", ", ")])
    lines = ["{" + comma.join(f'"{name}"{colon}{text}' for name, text in row.items()) + "}" for row in rows]
    return "\n".join(lines) if rng.random() < 0.8 else "[" + ",\n".join(lines).replace("[1, 2]", "[1,\n2]") + "]"


def _outcome(load: Importer, content: str, table: str, clauses: str) -> tuple[Any, ...]:
    load.clear()
    (load.folder / "a.jsonl").write_text(content, encoding="utf-8")
    rejected = load.folder / "a.jsonl.rejected.jsonl"
    rejected.write_text("")
    load.con.execute(table)
    try:
        notices: Any = load.con.execute(f"IMPORT FROM 'a.jsonl' INTO t {clauses}").notices
    except kvql.Error as e:
        notices = e.sqlstate, e.message
    rows = load.con.execute("SELECT key, t::text FROM t").fetchall()
    return notices, rows, rejected.exists() and rejected.read_text(encoding="utf-8")


@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.long)])
def test_the_outcome_is_the_same(load: Importer, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    rng = random.Random(seed)
    columns_of = uniform_rows.columns_of
    found: list[Any] = []
    for _ in range(100):
        content = _content(rng)
        table = rng.choice(["CREATE NAMESPACE t"] * 3 + ["CREATE NAMESPACE t (a text, b integer)"])
        clauses = rng.choice(["KEY id", "KEY id", "", "KEY ('k' || id)"])
        monkeypatch.setattr(uniform_rows, "columns_of", lambda rows: found.append(columns_of(rows)) or found[-1])
        by_columns = _outcome(load, content, table, clauses)
        monkeypatch.setattr(uniform_rows, "columns_of", lambda _: None)
        assert _outcome(load, content, table, clauses) == by_columns, (content, table, clauses)
    assert sum(map(bool, found)) > 30


@pytest.mark.parametrize("odd", ['{"b":2,"a":1}', '{"a":0,"b":2,"a":1}', '{"a":1}', '{"a":1,"b":[\n]}', "", "5"])
def test_a_row_that_differs(odd: str) -> None:
    rows = ['{"a": 1, "b": "x"}'] * 20
    assert uniform_rows.columns_of(rows) == {"a": b"1\n" * 20, "b": b'"x"\n' * 20}
    assert uniform_rows.columns_of([*rows, odd, *rows]) is None
