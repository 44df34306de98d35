"""Following the hint for a short form stores what was meant."""

from __future__ import annotations

from typing import Any

import pytest

import kvql


def hint_for(con: kvql.Connection, text: str) -> str:
    with pytest.raises(kvql.ProgrammingError) as caught:
        con.execute(text)
    return caught.value.hint or ""


@pytest.mark.parametrize(
    ("text", "pairs"),
    [
        ("PUT 'quota:' || :id 5", {"workers": 1, "quota:7": 5}),
        ("UPSERT quota: || :id 5 TTL 1h", {"workers": 1, "quota:7": 5}),
        ("PUT 'quota:'||:id 'a || b'", {"workers": 1, "quota:7": "a || b"}),
        ("UPDATE workers 'w' || :id", {"workers": "w7"}),
        ("DELETE 'work' || 'ers'", {}),
        ("GET 'work' || 'ers'", {"workers": 1}),
        ("PUT workers 4 IF NOT EXISTS", {"workers": 1}),
        ("UPSERT workers 4, mode fast TTL 5m ON CONFLICT DO NOTHING", {"workers": 1, "mode": "fast"}),
        ("PUT IF NOT EXISTS note 'IF EXISTS'", {"workers": 1, "note": "IF EXISTS"}),
        ("UPSERT workers 4 NX", {"workers": 1}),
        ("UPDATE workers 4 IF EXISTS", {"workers": 4}),
        ("DELETE workers, other IF EXISTS", {}),
        ("DELETE other IF EXISTS", {"workers": 1}),
    ],
)
def test_the_suggested_statement_does_what_was_meant(text: str, pairs: dict[str, Any]) -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("PUT workers 1")
        con.execute(hint_for(con, text).partition("write ")[2], {"id": "7"} if ":id" in text else None)
        assert dict(con.execute("SELECT * FROM main").fetchall()) == pairs


@pytest.mark.parametrize("text", ["# comment", "PUT a 1 # a long comment", "DELETE a # old", "// note"])
def test_the_hint_for_a_comment_mentions_two_hyphens(text: str) -> None:
    with kvql.connect(":memory:") as con:
        assert hint_for(con, text).startswith("a comment starts with --")


@pytest.mark.parametrize("text", ["PUT 'a' + :id 5", "PUT a = 1 b"])
def test_no_repair_turns_an_operator_into_a_value(text: str) -> None:
    with kvql.connect(":memory:") as con:
        assert "missing comma" not in hint_for(con, text)
