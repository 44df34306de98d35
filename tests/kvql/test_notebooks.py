"""A cursor shows its rows in a notebook."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import pytest

import kvql
from kvql import aio
from kvql.client import notebooks

LARGE = "SELECT n, repeat('x', 300) FROM generate_series(1, 5000) n"


@pytest.fixture
def con(target: dict[str, Any]) -> Iterator[kvql.Connection]:
    with kvql.connect(**target) as made:
        yield made


def texts(html: str | None) -> list[str]:
    return re.findall(r">([^<>]+)<", html or "")


def test_all_texts_are_escaped(con: kvql.Connection) -> None:
    query = """SELECT ? AS "<b>", ? AS doc, NULL AS none, DATE '2026-01-05' AS day, 1.50 AS n"""
    cursor = con.execute(query, ["<img src=x>&\u202e", {"a": "<i>"}])
    assert texts(cursor._repr_html_()) == [
        *("&lt;b&gt;", "doc", "none", "day", "n"),
        *("&lt;img src=x&gt;&amp;\\u202e", "{&quot;a&quot;: &quot;&lt;i&gt;&quot;}", "NULL", "2026-01-05", "1.50"),
        "1 row",
    ]
    assert len(cursor.fetchall()) == 1
    assert con.execute("PUT a 1")._repr_html_() is None
    assert texts(con.execute("SELECT key WHERE false")._repr_html_()) == ["key", "0 rows"]


def test_a_large_result_is_cut_and_not_consumed(con: kvql.Connection) -> None:
    cursor = con.execute(LARGE)
    shown = texts(cursor._repr_html_())
    assert shown[2:4] == ["1", "x" * notebooks.TEXT_MAX + "…"]
    assert len(shown) == 2 + 2 * notebooks.ROWS_MAX + 1 and shown[-1].startswith("rows 1 to 25")
    assert [row[0] for row in cursor] == list(range(1, 5001))
    assert texts(cursor._repr_html_())[-1].endswith(" of 5,000")
    assert texts(con.execute("SELECT " + ", ".join(["1"] * 60))._repr_html_())[-1] == "1 row, 50 of 60 columns"


async def test_with_asyncio(target: dict[str, Any]) -> None:
    async with await aio.connect(**target) as con:
        cursor = await con.execute(LARGE)
        assert texts(cursor._repr_html_())[2] == "1"
        assert len(await cursor.fetchall()) == 5000
