"""Expressions give the same results as in PostgreSQL 15, except for the deviations that are listed here.

``make_postgres.py`` recorded PostgreSQL's results in ``postgres.tsv``. docs/reference has the rules.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

import kvql
from kvql import errors, values

ANSWERS = [tuple(line.split("\t")) for line in (Path(__file__).parent / "postgres.tsv").read_text().splitlines()]

TIME = "'2021-01-03 20:38:40.5Z'::timestamptz"
DEVIATIONS: dict[str, tuple[str, str]] = {
    # a float prints all its digits up to 10^16, as in Python and JSON; PostgreSQL stops at 10^15
    "1e15::float": ("FLOAT", "1000000000000000"),
    # a single escape character is always an error; PostgreSQL reports it only if the match reaches it
    "'a' LIKE 'a\\'": ("ERROR", errors.INVALID),
    # a scale cannot be negative
    "12345.678::numeric(10,-2)": ("ERROR", errors.SYNTAX),
    # the text of a timestamp is PostgreSQL's, but the recording has rewritten this one
    "concat('a', TIMESTAMP '2026-01-02T03:04:05Z')": ("TEXT", "a2026-01-02 03:04:05+00"),
    # PostgreSQL has no such function
    "round(2.5e0, 1)": ("DECIMAL", "2.5"),
    # an interval does not keep days and hours apart
    "extract(hour FROM interval '36 hours')": ("DECIMAL", "12"),
    # a template needs no digit before the point
    "to_char(0.5, '.99')": ("TEXT", " .50"),
    # both fail, with different codes
    "to_timestamp('NaN'::float)": ("ERROR", errors.OVERFLOW),
    **dict.fromkeys(
        (
            "chr(0)",
            "chr(55296)",
            "extract(dow FROM interval '1 day')",
            "make_date(2013, 2, 30)",
            "make_date(0, 1, 1)",
            "make_timestamp(2013, 7, 15, 25, 0, 0)",
            f"date_bin('1 month', {TIME}, {TIME})",
            f"date_bin('0 seconds', {TIME}, {TIME})",
            "to_char(interval '1 day', 'Day')",
            "to_char(1, '9.9.9')",
        ),
        ("ERROR", errors.INVALID),
    ),
}
CODES = {
    **dict.fromkeys(("22004", "22011", "2201E", "2201F", "2201G"), errors.INVALID),
    **dict.fromkeys(("22007", "22008"), errors.BAD_CAST),
}
"""PostgreSQL's special codes. KVQL has one for invalid arguments, and one for texts that are not a value of the type
(docs/reference)."""


def shown(value: Any) -> tuple[str, str]:
    """Return the type and the text of a value. The members of JSON objects are sorted."""
    value = values.from_python(value)
    if type(value) is values.Json:
        return "JSON", json.dumps(value.to_python(), sort_keys=True)
    return values.type_of(value).name, values.display(value)


def in_our_form(kind: str, text: str) -> tuple[str, str]:
    """Rewrite an answer of PostgreSQL as KVQL gives it."""
    if kind == "TIMESTAMP":
        return shown(values.parse_timestamp(text))
    if kind == "BYTES":
        return shown(bytes.fromhex(text.removeprefix("\\x")))
    if kind == "INTERVAL":
        return kind, values.interval_text(values.parse_interval(text, with_months=True))
    if kind == "JSON":
        return shown(json.loads(text, parse_float=float if text[0] in "{[" else Decimal))
    return kind, CODES.get(text, text) if kind == "ERROR" else text


@pytest.fixture(scope="module")
def connection() -> Iterator[kvql.Connection]:
    with kvql.connect(":memory:", autocommit=True) as made:
        yield made


def answer(connection: kvql.Connection, expression: str) -> tuple[str, str]:
    """Evaluate an expression, and return its type and text, or ERROR and the SQLSTATE."""
    try:
        [[value]] = connection.execute(f"SELECT {expression}").fetchall()
    except errors.Error as e:
        return "ERROR", e.sqlstate
    if isinstance(value, timedelta):  # only its text shows the months
        return in_our_form("INTERVAL", answer(connection, f"({expression})::text")[1])
    return shown(value)


@pytest.mark.parametrize(("expression", "kind", "text"), ANSWERS, ids=[a[0] for a in ANSWERS])
def test_same_result_as_postgresql(connection: kvql.Connection, expression: str, kind: str, text: str) -> None:
    assert answer(connection, expression) == DEVIATIONS.get(expression, in_our_form(kind, text))
