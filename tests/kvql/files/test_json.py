"""IMPORT of JSON and JSON Lines: where the rows are, and rows that cannot be read."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.kvql.files.importer import SKIP, Importer

A, B = '{"id": "a", "n": 1}', '{"id": "b", "n": 2}'
SHAPES = {
    "array": f"[{A}, {B}]",
    "array on lines": f"[\n{A},\n{B}\n]\n",
    "lines": f"{A}\n\n{B}",
    "lines with CR": f"{A}\r{B}\r",
    "lines with commas": f"{A},\n{B}\n",
    "pretty objects": "\n".join(json.dumps(json.loads(row), indent=2) for row in (A, B)),
    "wrapper": f'{{"count": 2, "data": [{A}, {B}], "next": null}}',
    "wrapper with another name": f'{{"cities": [{A}, {B}]}}',
    "two wrappers": f'{{"result": {{"total": 2, "items": [{A}, {B}]}}}}',
    "UTF-16": f"[{A}, {B}]".encode("utf-16"),
}


@pytest.mark.parametrize("name", ["a.json", "a.jsonl", "a.ndjson", "a.txt"])
@pytest.mark.parametrize("shape", SHAPES)
def test_shapes(load: Importer, shape: str, name: str) -> None:
    assert load(SHAPES[shape], "KEY id", name).pairs == {"a": {"n": 1}, "b": {"n": 2}}


@pytest.mark.parametrize(
    ("content", "clauses", "pairs"),
    [
        ('{"a": {"n": 1}, "b": {}}', "", {"a": {"n": 1}, "b": {}}),
        ('{"a": 1, "b": "x", "c": null, "d": [1]}', "", {"a": 1, "b": "x", "c": None, "d": [1]}),
        ('{"a":\r1}', "", {"a": 1}),
        ('{"a": {"n": NaN, "t": "NaN"}, "b": NaN}', "", {"a": {"n": None, "t": "NaN"}, "b": None}),
        ('{"key": "a", "value": [1]}', "", {"a": [1]}),
        ('{"a": [{"n": 1}], "b": [{"n": 2}]}', "WITH (path = 'b')", {"000000000001": {"n": 2}}),
        ('{"a": [{"n": 1}], "b": []}', "WITH (path = '')", {"a": [{"n": 1}], "b": []}),
        ('{"x": {"y": {"a": 1}}}', "WITH (path = 'x.y')", {"a": 1}),
        ('[{"user": {"id": 7}}]', "KEY user.id", {"7": {"user": {"id": 7}}}),
        ('[{"user": {"id": 7}}]', "KEY (user.id)", {"7": {"user": {"id": 7}}}),
        ('{"type": "FeatureCollection", "features": [{"p": {"n": "a"}}]}', "KEY p.n", {"a": {"p": {"n": "a"}}}),
    ],
)
def test_where_the_rows_are(load: Importer, content: str, clauses: str, pairs: dict[str, Any]) -> None:
    assert load(content, clauses, "a.json").pairs == pairs


def test_a_single_line_is_a_row(load: Importer) -> None:
    assert load('{"id": 1, "parts": [{"n": 2}]}\n', name="a.jsonl").values == [{"id": 1, "parts": [{"n": 2}]}]


def test_what_is_left_out_or_changed_gets_a_notice(load: Importer) -> None:
    done = load('{"count": 1,\n"data": [{"n": NaN}]}', name="a.json")
    assert done.values == [{"n": None}]
    assert "reading rows from the JSON member 'data'; ignored: count" in done.notices
    assert "NaN was read as null in 1 row, on line 2" in done.notices


def test_mongoexport(load: Importer) -> None:
    oid = "0123456789abcdef01234567"
    row = {"_id": {"$oid": oid}, "at": {"$date": {"$numberLong": "86400000"}}, "n": {"$numberInt": "5"}}
    plain = {"at": "1970-01-02T00:00:00Z", "n": 5}
    assert load(json.dumps(row), "KEY _id", "a.json").pairs == {oid: plain}
    assert load(json.dumps(row), "", "a.json").pairs["000000000001"] == {"_id": oid, **plain}


@pytest.mark.parametrize("length", [100_000, 262_100, 300_000])
def test_long_rows_in_an_array(load: Importer, length: int) -> None:
    rows = [{"t": "x" * length}, {"t": "y"}] * 2
    assert load(json.dumps(rows), name="a.json").values == rows


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_rejected_rows_have_their_text_and_line(load: Importer, end: str) -> None:
    wrong = {
        "{broken": "22P02",
        "[1]": "22P02",
        '{"n": 1}': "22023 the row has no field id",
        '{"id": null}': "22023 the key is empty",
        '{"id": {"a": 1}}': "22023 the key must be a string or a number",
        '{"id": "a"}': "23505",
        '{"id": "c", "n": Infinity}': "22P02",
        '{"id": "d", "n": 1e1001}': "22003",
        '{"id": "e", "n": ' + "[" * 101 + "]" * 101 + "}": "54001",
        '{"id": "f", "n": ' + "[" * 100_000 + "]" * 100_000 + "}": "54001",
    }
    assert list(load(end.join([A, "", *wrong, B]), f"KEY id {SKIP}", "a.jsonl").pairs) == ["a", "b"]
    entries = load.rejected("a.jsonl")
    assert [(entry["line"], entry["text"]) for entry in entries] == list(enumerate(wrong, 3))
    assert all(entry["reason"].startswith(wrong[entry["text"]]) for entry in entries)


@pytest.mark.parametrize(
    ("content", "clauses", "message"),
    [
        (f"[{A}]\n[{B}]\n", "", "line 2: unexpected text after the end of the JSON value"),
        (f'[{A}, {{"i', "KEY id", "nothing was written"),
        (f'[{A}, {{"i', "KEY id WITH (ignore_errors)", "1 pair written, up to line 1"),
        (f"[{A}\n{B}]", "", "line 2: expected ','"),
        ("\x01\x02", "", "expected a JSON object or an array of objects"),
        ("", "", "the file is empty"),
        ("[1, 2]", "WITH (ignore_errors)", "all 2 rows were rejected"),
        (f'{{"a": [{A}], "b": [{B}]}}', "", "choose one: IMPORT FROM 'a.json' WITH (path = 'a')"),
        (f'{{"data": [{A}]}}', "WITH (path = 'date')", "did you mean data?"),
    ],
)
def test_a_file_that_cannot_be_used(load: Importer, content: str, clauses: str, message: str) -> None:
    assert message in load.fails(content, clauses, "a.json")
