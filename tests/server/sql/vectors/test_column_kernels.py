"""Kernels give exactly the digits of the code for single rows, and this code reads fields from their columns."""

from __future__ import annotations

import random
import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

import pytest
from kvql_server.sql.vectors import decoding, kinds, numbering
from kvql_server.sql.vectors.kernels import numbers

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
    times = ["null"] * 9 + [f'"2024-01-{day:02}T0{hour}:00:00Z"' for day in range(1, 29) for hour in range(3)]
    documents = [
        f'{{"g": {n % 40}, "price": {decimal(7, 2):f}, "long": {decimal(12, 6):f}, "tiny": {decimal(4, 14):f}, '
        f'"gaps": {rng.choice(["null", rng.randrange(-50, 50)])}, "odd": {0.1 + 0.2 if n == 77 else n / 4}, '
        f'"at": {rng.choice(times)}, '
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


@pytest.mark.parametrize("test", ["n = ANY (a)", "3 = ANY (a)", "2.5 < ALL (a)"])
def test_any_of_a_float_array_has_a_kernel(test: str) -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE t (id int PRIMARY KEY, n int, a float8[])")
        con.execute("INSERT INTO t SELECT i, i % 9, ARRAY[3.5, i]::float8[] FROM generate_series(1, ?) i", [ROWS])
        assert same_without_columns(con, f"SELECT count(*) FROM t WHERE {test}") < FEW
        con.execute("UPDATE t SET a = '{Infinity, NaN}' WHERE id % 7 = 0")
        same_without_columns(con, f"SELECT count(*) FROM t WHERE {test}")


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


@pytest.mark.parametrize(
    "call",
    [
        "sum(price) OVER (PARTITION BY g % 3 ORDER BY gaps RANGE BETWEEN 3 PRECEDING AND 2 FOLLOWING)",
        "count(*) OVER (PARTITION BY g ORDER BY gaps DESC RANGE BETWEEN 9 FOLLOWING AND 30 FOLLOWING)",
        "min(key) OVER (ORDER BY gaps NULLS LAST RANGE BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)",
        "max(g) OVER (ORDER BY price RANGE BETWEEN CURRENT ROW AND 0.25 FOLLOWING)",
        "count(*) OVER (PARTITION BY g % 2 ORDER BY at RANGE BETWEEN INTERVAL '1 day' PRECEDING AND CURRENT ROW)",
        "count(*) OVER (ORDER BY at::timestamp DESC RANGE BETWEEN 25h PRECEDING AND 1h FOLLOWING)",
        "sum(odd) OVER (ORDER BY key)",
        "avg(odd) OVER (ORDER BY key ROWS 2 PRECEDING)",
        "sum(long::float / (gaps + 0.5)) OVER (PARTITION BY g % 2 ORDER BY key ROWS 5 PRECEDING)",
        "avg(price::float) FILTER (WHERE g > 20) OVER (ORDER BY key ROWS 1 PRECEDING)",
        "stddev(price) OVER (PARTITION BY g)",
        "median(gaps) FILTER (WHERE price > 10) OVER (PARTITION BY name)",
        "bool_or(gaps > 40) OVER (PARTITION BY g)",
        "width_bucket(price, 900, 0.5, 12)",
        "width_bucket(gaps, -20, 20, 7)",
        "sign(gaps * price) + sign(gaps::float)",
        "cos(radians(long))",
        "to_timestamp(gaps * 86400)",
        "value #>> '{at}'",
    ],
)
def test_calls_with_kernels(connection: Any, call: str) -> None:
    assert same_without_columns(connection, f"SELECT key, {call} WHERE g < 39") < FEW


@pytest.mark.parametrize("call", ["percentile_cont(0.9)", "percentile_disc(0.25)", "percentile_disc(0)"])
def test_percentiles_of_many_groups(connection: Any, call: str) -> None:
    for order in ("gaps", "price DESC", "long::float"):
        text = f"SELECT g, name, {call} WITHIN GROUP (ORDER BY {order}) GROUP BY g, name"
        assert same_without_columns(connection, text) < FEW


def test_a_name_in_a_path_can_be_a_position(connection: Any) -> None:
    connection.execute("CREATE NAMESPACE paths")
    rows = [(f"k{n:02}", {"a": {"0": "name"} if n == 50 else [f"n{n % 3}", n]}) for n in range(99)]
    connection.executemany("INSERT INTO paths VALUES (?, ?)", rows)
    text = "SELECT value #>> '{a,0}', value #> '{a,-1}' FROM paths WHERE key <> 'k07'"
    assert same_without_columns(connection, text) < FEW


def test_the_median_of_a_window(connection: Any) -> None:
    text = (
        "SELECT median(n) OVER (ORDER BY i ROWS 2 PRECEDING) FROM (VALUES (1, 9), (2, 1), (3, 4), (4, 2)) AS v (i, n)"
    )
    assert connection.execute(text).fetchall() == [(9,), (5,), (4,), (2,)]


def test_a_limit_for_each_outer_row(connection: Any) -> None:
    inner = "SELECT key, price FROM main AS b WHERE b.g = a.g ORDER BY price DESC, key LIMIT 3 OFFSET 2"
    text = f"SELECT a.key, t.key, t.price FROM main AS a, LATERAL ({inner}) AS t WHERE a.gaps > 30 ORDER BY 1, 2"
    with columns.forced(columns.SMALL):
        assert same_without_columns(connection, text) < ROWS


@pytest.mark.long
@pytest.mark.parametrize("bits", [62, 63, 64, 100, 130])
def test_large_ids(bits: int, monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(bits)
    edges = [sign * (2**power + near) for power in (61, 62, 63) for near in (-1, 0, 1) for sign in (1, -1)]
    ids = [rng.getrandbits(bits) for _ in range(90)] + [0, 5] + edges * (bits != 64)
    ids += [one ^ 1 << bits - 1 for one in ids[:30]]
    with kvql.connect(":memory:", autocommit=True) as con:
        for name, more in (("a", []), ("b", [*range(380), *[f"{one}.0" for one in ids[:2]], '"x"'])):
            values = [rng.choice(ids) for _ in range(400 if name == "a" else 3)] + more + ["null"]
            rows = [(f"k{n:03}", Json.parse(f'{{"id": {one}}}')) for n, one in enumerate(values)]
            with con.transaction():
                con.executemany(f"INSERT INTO {name} (key, value) VALUES (?, ?)", rows)
        for first, second in ("ab", "ba"):
            same_without_columns(con, f"SELECT a.key, b.id FROM {first} a LEFT JOIN {second} b ON a.id = b.id")
            same_without_columns(con, f"SELECT id FROM {first} UNION SELECT id FROM {second}")
        if bits < 120:  # no id is handled on its own
            monkeypatch.setattr(numbering._Tokens, "_of_value", None)
        same_without_columns(con, "SELECT id, typeof(id), count(*) FROM a GROUP BY id")


@pytest.mark.parametrize(
    "expression",
    [
        "floor(extract('epoch' FROM {}) / 3600)",
        "round(extract('epoch' FROM {}) / 60, 3)",
        "ceil(extract('epoch' FROM {}) / -86400)",
        "(extract('epoch' FROM {}) / 3600)::bigint",
        "extract('epoch' FROM {}) / 86400",
    ],
)
def test_quotients_of_epochs_need_no_wide_numbers(expression: str, monkeypatch: pytest.MonkeyPatch) -> None:
    rng, made = random.Random(1), numbers.number_of

    def narrow(data: Any, *rest: Any) -> Any:
        assert data.dtype != object
        return made(data, *rest)

    monkeypatch.setattr(numbers, "number_of", narrow)
    micros = [rng.randrange(10**9, 2 * 10**9) // 30 * 30 * 10**6 + rng.choice([-1, 0, 1, 30_000]) for _ in range(300)]
    with kvql.connect(":memory:", autocommit=True) as con:
        times = [kinds.EPOCH + one * kinds.MICROSECOND for one in micros]
        con.executemany("PUT ? ?", [(f"k{n}", time) for n, time in enumerate(times)])
        same_without_columns(con, f"SELECT {expression.format('value')}, count(*) GROUP BY 1")


def test_quotients_near_a_border() -> None:
    rng = random.Random(2)
    pairs = [(rng.randrange(10**6, 10**8), rng.randrange(10**9, 10**10)) for _ in range(300)]
    rows = [
        {"x": Decimal(q * y + rng.choice([0, y // 2]) + rng.randint(-2, 2)).scaleb(-1), "y": Decimal(y).scaleb(-1)}
        for q, y in pairs
    ]
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executemany("PUT ? ?", [(f"k{n}", row) for n, row in enumerate(rows)])
        same_without_columns(con, "SELECT floor(x / y), round(x / y), ceil(-x / y), trunc(x / -y), x / y, -x / y")
