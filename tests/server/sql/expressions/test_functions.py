"""Functions that are not compared with PostgreSQL: our own types, errors, sizes and running time."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from itertools import product
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from kvql_server.sql.expressions.library import functions, operators
from kvql_server.sql.expressions.library.functions import Scalar
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE, exactly
from kvql_server.sql.expressions.result_types import stored_types

from kvql import errors
from kvql.values import Json, Type, from_python, interval_of, type_of
from tests.server.sql.expressions.values import decimals, floats, texts

DAY = datetime(2026, 1, 2, tzinfo=UTC)
MIB = 1024 * 1024
DEEP = Json("[" * 100 + "]" * 100)


def call(name: str, *arguments: Any) -> Any:
    return functions.get(name, Scalar).call(*arguments)


@pytest.mark.parametrize(
    ("name", "arguments", "expected"),
    [
        ("concat", (None, b"\x00\xff", True, Json("[1]")), "x'00ff'true[1]"),
        ("concat", (1e3, DAY), "10002026-01-02T00:00:00Z"),
        ("typeof", (None,), "NULL"), ("typeof", (True,), "BOOLEAN"), ("typeof", (1,), "INTEGER"),
        ("typeof", (Decimal(1),), "DECIMAL"), ("typeof", (1.0,), "FLOAT"), ("typeof", ("",), "TEXT"),
        ("typeof", (b"",), "BYTES"), ("typeof", (DAY,), "TIMESTAMP"), ("typeof", (Json("{}"),), "JSON"),
        ("typeof", (timedelta(1),), "INTERVAL"),
        ("greatest", (1, "a", None, True), "a"), ("least", (1, "a", None, True), True),
        ("greatest", (Json("[9]"), Json("{}"), b"z"), Json("{}")), ("greatest", (1, Decimal("1.0")), 1),
        ("least", (2**53 + 1, float(2**53)), float(2**53)),
        ("nullif", (1, "1"), 1), ("nullif", (True, 1), True), ("nullif", (Json('{"a": 1.0}'), Json('{"a": 1}')), None),
        ("nullif", (float("nan"), float("nan")), None), ("coalesce", (None, 0, 1), 0), ("coalesce", (None,), None),
        ("json_keys", (Json('{"b": 1, "a": {"c": 2}}'),), Json('["b", "a"]')), ("json_keys", (Json("[1]"),), None),
        ("json_keys", (Json("{}"),), Json("[]")), ("json_length", (Json('{"b": [1, 2, 3], "a": {}}'),), 2),
        ("json_length", (Json("[[1, 2], " + "7" * 9000 + "]"),), 2), ("json_length", (None,), None),
        ("abs", (Decimal("-" + "9" * 1000),), Decimal("9" * 1000)), ("floor", (Decimal("-0.0"),), Decimal(0)),
        ("floor", (Decimal("-" + "9" * 998 + ".1"),), Decimal("-1" + "0" * 998)),
        ("ceil", (Decimal("0." + "9" * 999),), Decimal(1)), ("ceil", (Decimal("9" * 1000),), Decimal("9" * 1000)),
        ("round", (Decimal("9" * 999 + ".9"),), Decimal("1" + "0" * 999)),
        ("round", (Decimal("12345"), -(10**18)), Decimal(0)),
        ("round", (-7, -(10**9)), Decimal(0)), ("round", (2**63 - 1, 3), Decimal("9223372036854775807.000")),
        ("trim", ("\u2028 a \u2028",), "\u2028 a \u2028"), ("trim", ("-=[x]=-", "][=-"), "x"),
        ("trim", ("a" * 50 + "x" + "b" * 50, "abcdefghijklmnopqrstuvw"), "x"), ("upper", ("ὦᾳß",), "Ὦᾼß"),
        ("lower", ("ΟΔΟΣ İ",), "οδοσ i"), ("substr", ("abc", -(10**30), 10**31), "abc"),
        ("split_part", ("a,b", ",", -(10**30)), ""), ("split_part", ("a" * 5, "aa", -2), ""),
        ("date_trunc", ("Century", datetime(1, 1, 1, tzinfo=UTC)), datetime(1, 1, 1, tzinfo=UTC)),
        ("date_trunc", ("week", datetime(1, 1, 3, tzinfo=UTC)), datetime(1, 1, 1, tzinfo=UTC)),
    ],
)  # fmt: skip
def test_values(name: str, arguments: tuple[Any, ...], expected: Any) -> None:
    result = call(name, *arguments)
    assert (type(result), result) == (type(expected), expected)


@pytest.mark.parametrize(
    ("name", "arguments", "code", "message"),
    [
        ("length", (5,), errors.UNKNOWN_FUNCTION, "function length(INTEGER) does not exist"),
        ("length", (Json("[1]"),), errors.UNKNOWN_FUNCTION, "function length(JSON) does not exist"),
        ("replace", ("a", 1, "b"), errors.UNKNOWN_FUNCTION, "function replace(TEXT, INTEGER, TEXT) does not exist"),
        ("trim", (b"a",), errors.UNKNOWN_FUNCTION, "function trim(BYTES) does not exist"),
        ("trim", (b"a", "b"), errors.UNKNOWN_FUNCTION, "function trim(BYTES, TEXT) does not exist"),
        ("substr", ("a", True), errors.UNKNOWN_FUNCTION, "function substr(TEXT, BOOLEAN) does not exist"),
        ("substr", ("a", 1, 1.0), errors.UNKNOWN_FUNCTION, "function substr(TEXT, INTEGER, FLOAT) does not exist"),
        ("round", (1, 1.5), errors.UNKNOWN_FUNCTION, "function round(INTEGER, FLOAT) does not exist"),
        ("^", (1, "a"), errors.UNKNOWN_FUNCTION, "operator does not exist: INTEGER ^ TEXT"),
        ("timezone", ("../../etc/passwd", DAY), errors.INVALID, "time zone '../../etc/passwd' not recognized"),
        ("timezone", ("localtime", DAY), errors.INVALID, "time zone 'localtime' not recognized"),
        ("to_char", (DAY, "Y" * 1001), errors.INVALID, "format template is too long (the limit is 1,000 characters)"),
        ("power", (Decimal(9), Decimal("9" * 900)), errors.OVERFLOW,
         "decimal value has too many digits (the limit is 1,000)"),
        ("exp", (Decimal("9" * 900),), errors.OVERFLOW,
         "decimal value has too many digits (the limit is 1,000)"),
        ("jsonb_build_array", (DEEP,), errors.TOO_COMPLEX, "JSON is nested more than 100 levels deep"),
        ("abs", (timedelta(1),), errors.UNKNOWN_FUNCTION, "function abs(INTERVAL) does not exist"),
        ("date_trunc", ("day", 2026), errors.UNKNOWN_FUNCTION, "function date_trunc(TEXT, INTEGER) does not exist"),
        ("json_keys", ("{}",), errors.UNKNOWN_FUNCTION, "function json_keys(TEXT) does not exist"),
        ("json_length", (1,), errors.UNKNOWN_FUNCTION, "function json_length(INTEGER) does not exist"),
        ("substr", ("a", 1, -1), errors.INVALID, "negative substring length not allowed"),
        ("split_part", ("a", ",", 0), errors.INVALID, "field position must not be zero"),
        ("date_trunc", ("x" * 99, DAY), errors.INVALID, "timestamp units 'xxxxxxxxxxxxx...' not recognized"),
        ("date_trunc", ("decade", datetime(5, 1, 1, tzinfo=UTC)), errors.OVERFLOW, "timestamp out of range"),
        ("abs", (-(2**63),), errors.OVERFLOW, "INTEGER out of range"),
        ("round", (Decimal("1.5"), 10**18), errors.OVERFLOW,
         "decimal value has too many digits (the limit is 1,000)"),
        ("round", (Decimal("9" * 1000), -1), errors.OVERFLOW,
         "decimal value has too many digits (the limit is 1,000)"),
    ],
)  # fmt: skip
def test_refusals(name: str, arguments: tuple[Any, ...], code: str, message: str) -> None:
    with pytest.raises(errors.Error) as caught:
        call(name, *arguments)
    assert (caught.value.sqlstate, caught.value.message) == (code, message)


def test_hints_name_a_cast_that_helps() -> None:
    for name, arguments, hint in (
        ("upper", (5,), "TEXT"),
        ("round", ("1.5", 1), "DECIMAL"),
        ("json_keys", ("",), "JSON"),
    ):
        with pytest.raises(errors.Error) as caught:
            call(name, *arguments)
        assert caught.value.hint == f"you might need an explicit cast: CAST(… AS {hint})"


SAMPLES = [
    None, True, 0, 1, -1, 3, 2**63 - 1, -(2**63), Decimal("0.5"), Decimal("-2"), Decimal("9" * 400), Decimal("1E-400"),
    0.0, -1.5, 1e308, float("inf"), float("nan"), "", "a", "é(", "day", "hex", "{a,0}", "2026-01-02", "1 month", "%s",
    "YYYY-MM-DD HH24", "FM90.99th", "Asia/Tokyo", b"", b"\xff", DAY, datetime.min.replace(tzinfo=UTC),
    datetime.max.replace(tzinfo=UTC), timedelta(0), timedelta(hours=-5), interval_of(5, 14), interval_of(2**63 - 1),
    Json("[]"), Json("{}"), Json('{"a": [1, null]}'), Json('["a", 0]'), Json("[[1.5], null]"),
    "$.**[last] ? (@ > 0)", "$.a[0] == 1",
]  # fmt: skip
CODES = {
    errors.UNKNOWN_FUNCTION, errors.INVALID, errors.OVERFLOW, errors.BAD_CAST, errors.LIMIT, errors.DIVISION_BY_ZERO,
    errors.INVALID_REGEX,
}  # fmt: skip
OWN_CODES = {
    "jsonb_path|@[?@]": {errors.SYNTAX, "22038"},
    "in_sample": {"2202G", "2202H"},
    "unaccent": {errors.NO_SUCH_OBJECT},
}
"""The further codes of the functions whose names match a pattern."""


def types_of(*values: Any) -> list[frozenset[Type]]:
    return [frozenset({type_of(value)} - {Type.NULL}) for value in values]


SCALARS = [one.name for one in functions.every() if isinstance(one, Scalar) and not one.takes_call]


@pytest.mark.parametrize("name", SCALARS)
def test_a_function_returns_a_value_of_its_types_or_a_documented_error(name: str) -> None:
    """If a function can turn NULL into a value, a write that uses it on a field requires the field to exist. So
    its record must say that it takes NULL."""
    function, random = functions.get(name, Scalar), Random(name)
    for signature in [one for one in function.signatures if one.compute] * 300:
        parameters = (
            signature.taking(random.randint(signature.least, 4 if signature.repeats else len(signature.parameters)))
            or ()
        )
        arguments = [
            random.choice([v for v in SAMPLES if type_of(v) in taken.accepts] if random.random() < 0.9 else SAMPLES)
            for taken in parameters
        ]
        try:
            result = function.call(*arguments)
        except errors.Error as e:
            own = [codes for pattern, codes in OWN_CODES.items() if re.match(pattern, name)]
            assert e.sqlstate in CODES.union(*own), arguments
            continue
        if result is not None:
            assert type_of(result) in function.result_type([exactly(type_of(one)) for one in arguments]).stored
            assert type_of(result) in function.result_type([ANY_TYPE] * len(arguments)).stored
            assert type(result) is not Json or Json.parse(result.text) == result
            assert from_python(result) == result or result != result
            assert function.takes_null or None not in arguments


@pytest.mark.parametrize("name", ["add", "subtract", "multiply", "divide", "modulo"])
def test_an_operator_returns_a_value_of_its_types_or_a_documented_error(name: str) -> None:
    for a, b in product(SAMPLES[1:], repeat=2):
        try:
            result = getattr(operators, name)(a, b)
        except errors.Error as e:
            assert e.sqlstate in CODES, (a, b)
        else:
            assert type_of(result) in stored_types(name, *types_of(a, b)), (a, b)


@pytest.mark.long
@given(texts, texts, st.integers(-9, 9).filter(bool))
def test_split_part_as_a_list_of_pieces(text: str, separator: str, number: int) -> None:
    pieces = text.split(separator) if separator else [text]
    expected = pieces[number - 1 if number > 0 else number] if abs(number) <= len(pieces) else ""
    assert call("split_part", text, separator, number) == expected


@given(texts, st.integers(-9, 9), st.integers(0, 9))
def test_substr_counts_positions_before_the_first(text: str, start: int, count: int) -> None:
    assert call("substr", text, start, count) == "".join(
        c for at, c in enumerate(text, 1) if start <= at < start + count
    )
    assert call("substr", text, start) == "".join(c for at, c in enumerate(text, 1) if start <= at)


@given(st.text(st.characters(exclude_categories=["Cs"])))
def test_case_is_changed_character_by_character(text: str) -> None:
    for name in ("lower", "upper"):
        assert call(name, text) == "".join(call(name, c) for c in text)
        assert len(call(name, text)) == len(text)


@given(decimals | floats)
def test_rounding_gives_a_neighbour(number: Any) -> None:
    low, near, high = (call(name, number) for name in ("floor", "round", "ceil"))
    if number == number:
        assert low <= number <= high and near in (low, high)
        assert low == high == number if low == high else high - low == 1 or type(number) is float
    assert {type(low), type(near), type(high)} == {type(number)}


# ── hostile sizes ─────────────────────────────────────────────────────────────────────────────────────────────────

BIG = "a" * (4 * MIB)
GROWING: list[tuple[str, Callable[[], Any]]] = [
    ("replace", lambda: call("replace", "a" * MIB, "a", "b" * MIB)),
    ("replace by wide characters", lambda: call("replace", "a" * 2 * MIB, "a", "éé")),
    ("concat", lambda: call("concat", BIG, None, "b")),
    ("concat of bytes", lambda: call("concat", bytes(2 * MIB), "b")),
    ("concat of many", lambda: call("concat", *[b"a" * MIB] * 10_000)),
    ("concat_ws", lambda: call("concat_ws", BIG, *[""] * 10_000)),
    ("repeat", lambda: call("repeat", "é", 2**62)),
    ("lpad", lambda: call("lpad", "", 2**62, "ab")),
    ("format", lambda: call("format", "%1$s" * 10_000, BIG)),
    ("format with a width", lambda: call("format", "%999999999s", "")),
    ("translate", lambda: call("translate", BIG, "a", "é")),
    ("encode", lambda: call("encode", BIG, "hex")),
    ("regexp_replace", lambda: call("regexp_replace", "a" * MIB, "a+", "\\&" * 10_000)),
    ("jsonb_build_array", lambda: call("jsonb_build_array", *[BIG] * 10_000)),
    ("jsonb_pretty", lambda: call("jsonb_pretty", Json("[" * 99 + "1, " * 100_000 + "1" + "]" * 99))),
    ("array_replace", lambda: call("array_replace", Json.dump([1] * 10_000), 1, BIG)),
    ("||", lambda: operators.concat(BIG, "a")),
    ("|| of bytes", lambda: operators.concat(bytes(4 * MIB), b"a")),
    ("|| of bytes and text", lambda: operators.concat(bytes(3 * MIB), "a")),
    ("|| of wide characters", lambda: operators.concat("é" * MIB, "é" * MIB + "a")),
]


@pytest.mark.parametrize("make", [g[1] for g in GROWING], ids=[g[0] for g in GROWING])
def test_no_text_above_four_mebibytes(make: Callable[[], Any]) -> None:
    with pytest.raises(errors.OperationalError) as caught:
        make()
    assert caught.value.sqlstate == errors.LIMIT
    assert caught.value.message.startswith("string is too long for an expression (")
    assert caught.value.message.endswith(" bytes; the limit is 4,194,304)")


def test_four_mebibytes_are_allowed() -> None:
    assert len(call("concat", BIG)) == len(operators.concat(BIG, "")) == len(call("replace", BIG, "a", "b")) == 4 * MIB
    assert call("replace", "é" * MIB, "é", "bb") == "b" * 2 * MIB


LONG: list[tuple[str, Callable[[], Any]]] = [
    ("trim", lambda: call("trim", BIG, "bcdefghijklmnopqrstuvwxyz" * 100_000 + "a")),
    ("split_part from the end", lambda: call("split_part", BIG, "aa", -1)),
    ("split_part from the start", lambda: call("split_part", BIG, "a" * 1000 + "b", 1)),
    ("split_part of many", lambda: call("split_part", BIG, "aaaa", 10**6)),
    ("replace of what is nearly there", lambda: call("replace", BIG, "a" * MIB + "b", "c")),
    ("power", lambda: call("power", Decimal("1." + "7" * 990), Decimal("2." + "3" * 990))),
    ("translate", lambda: call("translate", BIG, "b" * MIB, "c" * MIB)),
    ("array literal", lambda: call("cardinality", "{" + "a," * 100_000 + "a}")),
    ("@> of many texts", lambda: call("@>", *[Json.dump(list(map(str, range(100_000))))] * 2)),
    ("upper", lambda: call("upper", "ß" * MIB)),
    ("round", lambda: call("round", Decimal("9" * 998 + ".5"), 0)),
    ("json_length", lambda: call("json_length", Json("[" + "[[]], " * 100_000 + "1]"))),
]


@pytest.mark.parametrize("run", [g[1] for g in LONG], ids=[g[0] for g in LONG])
def test_time_is_linear(run: Callable[[], Any]) -> None:
    start = time.process_time()
    run()
    assert time.process_time() - start < 10


@pytest.mark.long
def test_searches_that_each_read_the_whole_text_are_stopped() -> None:
    with pytest.raises(errors.OperationalError, match="too large for a string"):
        call("regexp_count", "a" * MIB, "a*b|a")


@pytest.mark.long
def test_containment_of_many_objects_is_stopped() -> None:
    many = Json.dump([{"n": n} for n in range(10_000)])
    with pytest.raises(errors.OperationalError, match="too large for @>"):
        call("@>", many, many)
