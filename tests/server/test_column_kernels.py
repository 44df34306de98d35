"""Kernels give exactly the digits of the code for single rows, and this code reads fields from their columns."""

from __future__ import annotations

import random
import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

import pytest
from kvql_server.vectors import decoding

import kvql
from kvql.values import Json
from tests.soak import columns

ROWS, FEW = 600, 20


@pytest.fixture(scope="module")
def connection() -> Iterator[Any]:
    rng = random.Random(1)

    def decimal(digits: int, scale: int) -> Decimal:
        return Decimal(rng.randrange(1, 10 ** rng.randint(1, digits))).scaleb(-rng.randint(1, scale))

    inner = ['{"b": 1, "a": [0.10, 1e2, -0]}', '["\\u00e9\\n", 0.00000001]', '{"a": {"b": null}, "c": "é"}', "[-0.0]"]
    documents = [
        f'{{"g": {n % 40}, "price": {decimal(7, 2):f}, "long": {decimal(12, 6):f}, "tiny": {decimal(4, 14):f}, '
        f'"mixed": {rng.choice([n + 1, decimal(3, 1)])}, "name": "n{n % 70}", "inner": {inner[n % 4]}}}'
        for n in range(ROWS)
    ]
    with kvql.connect(":memory:", autocommit=True) as made:
        made.executemany("PUT ? ?", [(f"k{n:03}", Json.parse(text)) for n, text in enumerate(documents)])
        yield made


def same_without_columns(connection: Any, text: str) -> int:
    """Compare the answers with and without columns. Return how many rows were computed one by one."""
    with columns.without():
        expected = repr(connection.execute(text).fetchall())
    with columns.forced({}):
        assert repr(connection.execute(text).fetchall()) == expected
        plan = str(connection.execute(f"EXPLAIN ANALYZE {text}").fetchall())
    assert "columns" in plan
    return sum(map(int, re.findall(r"(\d+) for ", plan)))


@pytest.mark.parametrize("call", ["ln({})", "log({})", "sqrt({})", "power({}, 2)", "(- {}) ^ 3"])
def test_powers_and_logarithms(connection: Any, call: str) -> None:
    for field in ("long", "tiny", "mixed"):
        same_without_columns(connection, f"SELECT {call.format(field)}")
    assert same_without_columns(connection, f"SELECT {call.format('(price + 2)')}") < FEW


def test_nested_values(connection: Any) -> None:
    same_without_columns(connection, 'SELECT "inner"::text, "inner".a::text WHERE g > 1')


@pytest.mark.parametrize(
    "text",
    [
        "SELECT g, string_agg(name, ','), mode() WITHIN GROUP (ORDER BY price) GROUP BY g",
        "SELECT stddev(price) OVER (PARTITION BY g ORDER BY key)",
        "SELECT name, price WHERE g > 1",
    ],
)
def test_no_document_is_decoded_again(connection: Any, text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    same_without_columns(connection, text)
    decoded, field_of = [], decoding.field_of
    monkeypatch.setattr(decoding, "field_of", lambda piece: decoded.append(piece) or field_of(piece))
    with columns.forced({}):
        assert len(connection.execute(text).fetchall()) >= 40
    assert len(decoded) < ROWS // 10


def test_constant_arguments_of_windows_have_kernels(connection: Any) -> None:
    text = "SELECT ntile(7) OVER w, lag(price, 3) OVER w, nth_value(name, 2) OVER w WINDOW w AS (ORDER BY price, key)"
    assert same_without_columns(connection, text) < FEW
