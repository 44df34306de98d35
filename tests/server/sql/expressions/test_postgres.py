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

DOCUMENT = """'{"a": 1, "b": [1, "two", {"k": 3}], "c": {"d": 2.5, "e": null}}'::jsonb"""
TIME = "'2021-01-03 20:38:40.5Z'::timestamptz"
DEVIATIONS: dict[str, tuple[str, str]] = {
    # a float prints all its digits up to 10^16, as in Python and JSON; PostgreSQL stops at 10^15
    "1e15::float": ("FLOAT", "1000000000000000"),
    # a single escape character is always an error; PostgreSQL reports it only if the match reaches it
    "'a' LIKE 'a\\'": ("ERROR", errors.INVALID),
    # a scale cannot be negative
    "12345.678::numeric(10,-2)": ("ERROR", errors.SYNTAX),
    # IS DISTINCT FROM binds less tightly than comparison, like IS NULL; PostgreSQL refuses the types here
    "1 IS DISTINCT FROM 2 = TRUE": ("BOOLEAN", "true"),
    # a boolean is printed the same everywhere
    "concat(TRUE)": ("TEXT", "true"),
    # an integer stays one; PostgreSQL converts it to FLOAT
    "round(5)": ("INTEGER", "5"),
    "floor(5)": ("INTEGER", "5"),
    "ceil(5)": ("INTEGER", "5"),
    # only an integer gets the type of another argument; PostgreSQL converts all to a common type
    "greatest(1, 1.5, 1e0)": ("DECIMAL", "1.5"),
    # PostgreSQL has no such function
    "round(2.5e0, 1)": ("DECIMAL", "2.5"),
    # an interval does not keep days and hours apart
    "extract(hour FROM interval '36 hours')": ("DECIMAL", "12"),
    # a template needs no digit before the point
    "to_char(0.5, '.99')": ("TEXT", " .50"),
    # JSON's null is NULL
    f"jsonb_set({DOCUMENT}, '{{a}}', NULL)": (
        "JSON",
        '{"a": null, "b": [1, "two", {"k": 3}], "c": {"d": 2.5, "e": null}}',
    ),
    # the difference of two dates is that of two times
    "date '2021-03-01' - date '2021-02-01'": ("INTERVAL", "28 days"),
    # PostgreSQL rounds the days to six digits first
    "interval '1 year' / 7": ("INTERVAL", "1 month 21 days 10 hours 17 minutes 8.571429 seconds"),
    # a field of another type gives no rows, because documents differ
    "(SELECT count(*) FROM jsonb_each('[1]'))": ("INTEGER", "0"),
    # every integer has 64 bits, so a sum needs DECIMAL
    "(SELECT sum(x) FROM unnest('{1,2,NULL,2}'::int[]) x)": ("DECIMAL", "5"),
    # both fail, with different codes
    f"{DOCUMENT} - 0": ("ERROR", errors.UNKNOWN_FUNCTION),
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
        return "INTERVAL", answer(connection, f"({expression})::text")[1]
    return shown(value)


@pytest.mark.parametrize(("expression", "kind", "text"), ANSWERS, ids=[a[0] for a in ANSWERS])
def test_same_result_as_postgresql(connection: kvql.Connection, expression: str, kind: str, text: str) -> None:
    assert answer(connection, expression) == DEVIATIONS.get(expression, in_our_form(kind, text))
