"""Spellings that people try first in scripts and in Python."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import pytest

import kvql


@pytest.fixture
def con(target: dict[str, Any]) -> Iterator[kvql.Connection]:
    with kvql.connect(**target, autocommit=True) as connection:
        connection.execute("PUT workers 1")
        yield connection


def test_put_can_skip_existing_keys(con: kvql.Connection) -> None:
    text = "PUT workers 4, zip '007' TTL 1h ON CONFLICT DO NOTHING COMMENT 'defaults'"
    assert kvql.parse(kvql.unparse(kvql.parse(text)[0])) == kvql.parse(text)
    assert [con.execute(text).rowcount for _ in range(2)] == [1, 0]
    for number in range(5):  # a repeated statement takes the fast paths
        con.execute("PUT ? ? ON CONFLICT DO NOTHING", ["workers", number])
        con.execute(f"PUT workers {number} ON CONFLICT DO NOTHING")
    con.executemany("PUT ? ? ON CONFLICT DO NOTHING", [("workers", 9), ("a", {"n": 1}), ("a", 2)])
    con.executescript("PUT b 1; PUT b 2 ON CONFLICT DO NOTHING; PUT on on ON CONFLICT DO NOTHING; PUT c 1")
    pairs = {"a": {"n": 1}, "b": 1, "c": 1, "on": "on", "workers": 1, "zip": "007"}
    assert dict(con.execute("SHOW DATA").fetchall()) == pairs
    assert con.execute("SELECT key WHERE key.ttl > ?", [timedelta(0)]).fetchall() == [("zip",)]


def test_a_watch_of_a_prefix(con: kvql.Connection) -> None:
    with con.watch(prefix="web_") as all_web, con.watch("WATCH WHERE value = ?", [2], prefix="web_") as some:
        con.execute("PUT 'web/a' 2, 'web_a' 1, 'web_b' 2")
        assert [next(all_web).key, next(all_web).key, next(some).key] == ["web_a", "web_b", "web_b"]


def test_execute_accepts_one_parsed_statement(con: kvql.Connection) -> None:
    assert con.execute(kvql.parse("GET ?"), ["workers"]).fetchall() == [("workers", 1)]
    with pytest.raises(kvql.InterfaceError):
        con.execute(kvql.parse("PUT a 1; PUT b 2"))
