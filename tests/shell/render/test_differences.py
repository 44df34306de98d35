"""Changes by their paths, and JSON that can be pasted back."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import Any

import pytest
from kvql_shell.render.differences import Change
from kvql_shell.render.terminal_text import width

from kvql.values import Json
from tests.shell.render.test_fitting import shown, whole

NAMES = ("change", "key", "old_value", "new_value")


@pytest.mark.parametrize(
    ("old", "new", "text"),
    [
        ('{"user": {"id": 1, "type": "User"}}', '{"user": {"type": "Bot", "id": 1}}', "user.type: User → Bot"),
        ('{"a": [{"n": 1}, {"n": 2}]}', '{"a": [{"n": 1}, {"n": 3, "m": null}]}', "a[1].n: 2 → 3, + a[1].m: NULL"),
        ('{"t": ["x", "a", "x", "b"]}', '{"t": ["a", "b"]}', "- t[2]: x, - t[0]: x"),
        (*['{"collection": "list", "size": 2}'] * 2, "members or expiry changed"),
        ("[1, 1]", "[1, 1, 1]", "+ value[2]: 1"),
        ('{"a.b": {"c": 1.5}}', '{"a.b": {"c": 1.50}}', '"a.b".c: 1.5 → 1.50'),
        ('{"key": "a"}', '{"key": ""}', 'value.key: a → ""'),
        ('{"\\u001b": {}}', '{"\\u001b": []}', '"\\x1b": {} → []'),
    ],
)
def test_paths(old: str, new: str, text: str) -> None:
    assert str(Change(Json(old), Json(new))) == text


@pytest.mark.parametrize("pairs", [1, 3])
@pytest.mark.parametrize("columns", [50, 120])
def test_each_new_value_is_on_the_screen(pairs: int, columns: int) -> None:
    long = "text " * 100
    old = {"same": long, "user": {"bio": f"{long}old{long}", "a" * 60: 1, "home": {"street": long}}}
    new = {"same": long, "user": {"bio": f"{long}FIRST{long}", "a" * 60: "SECOND", "home": "THIRD"}}
    text = shown([("UPDATE", "k", Json.dump(old), Json.dump(new))] * pairs, columns, NAMES)
    assert [text.count(word) for word in ("FIRST", "SECOND", "THIRD")] == [pairs] * 3
    assert max(map(width, text.splitlines())) <= columns


def test_history_can_be_read_at_80_columns() -> None:
    names = ("revision", "time", "user", "changes", "comment", "statements")
    time = datetime(2020, 5, 6, 19, 48, tzinfo=UTC)
    row = (7, time, "admin", Json('{"orders": {"updated": 173}}'), None, "UPDATE orders SET total = ? WHERE id > ?")
    text = shown([row] * 2, 80, names)
    assert "7 | 2020-05-06 19:48 | admin | orders: 173 updated | UPDATE orders" in text and "comment" not in text


def test_show_diff_tells_absent_from_null_and_numbers_from_texts() -> None:
    rows = [
        ("INSERT", "a", "k", "x", None, None),
        ("UPDATE", "a", "k", "y", None, 1),
        ("UPDATE", "a", "l", None, 1, "1"),
    ]
    lines = shown(rows, 80, ("change", "namespace", "key", "path", "old_value", "new_value")).splitlines()
    assert [line.rpartition("| ")[2] for line in lines[2:5]] == ["NULL", "NULL → 1", '1 → "1"']


def test_many_differences_are_counted() -> None:
    text = shown([("UPDATE", "k", Json.dump([0] * 50), Json.dump([1] * 50))] * 30, 60, NAMES)
    assert text.count("… 46 more") == text.count("UPDATE") == 8


@pytest.mark.parametrize("columns", [20, 45, 400])
def test_json_can_be_pasted_back(columns: int) -> None:
    rows = [{"at": "Ulm", "sizes": list(range(n))} for n in (0, 1, 30)]
    value: Any = [{"rows": rows, "long name " * 5: "\x7f\xad\x85\U000e0001\n"}, [], 1, [rows]]
    text = whole([("a", Json.dump(value))], columns)
    assert json.loads(text.rpartition(" | ")[2]) == value


def test_only_json_keeps_its_lines() -> None:
    pretty = '{\n    "a": 1\n}'
    assert shown([("a", pretty), ("b", "5"), ("c", pretty)]).count(pretty) == 2
    assert "{\\n(1 row)" in shown([("a", "{\n(1 row)")])
