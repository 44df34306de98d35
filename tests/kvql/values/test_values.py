"""Values as words, literals, text, JSON and times."""

from __future__ import annotations

import math
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum

import numpy
import pandas
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvql import errors, values
from kvql.values import Json, Type
from tests.repetitions import enough

WORDS = st.text(st.characters(exclude_categories=["Cs", "Zs", "Cc"]), min_size=1)
NUMBERLIKE = st.from_regex(r"\A-?[0-9]{1,25}(\.[0-9]{1,12})?\Z")


@pytest.mark.long
@given(WORDS | NUMBERLIKE)
def test_the_value_of_a_bare_word_prints_as_the_word(word: str) -> None:
    assert values.display(values.bare_value(word)) == word


@pytest.mark.parametrize(
    ("word", "value"),
    [
        ("5", 5), ("-5", -5), ("0", 0), ("1.50", Decimal("1.50")), ("true", True), ("false", False),
        ("9223372036854775807", 2**63 - 1), ("9223372036854775808", Decimal(2**63)),
        ("0.00000001", Decimal("0.00000001")),
        ("007", "007"), ("+5", "+5"), ("1e3", "1e3"), ("-0", "-0"), (".5", ".5"), ("5.", "5."), ("TRUE", "TRUE"),
        ("null", "null"), ("60s", "60s"), ("1_000", "1_000"), ("٣", "٣"), ("-", "-"), ("--", "--"),
    ],
)  # fmt: skip
def test_a_word_is_a_number_or_boolean_only_if_it_prints_the_same(word: str, value: object) -> None:
    made = values.bare_value(word)
    assert (type(made), made) == (type(value), value)


def test_a_number_of_many_digits_is_text_not_a_crash() -> None:
    word = "9" * 5000
    assert values.bare_value(word) == word
    assert values.bare_value("1" * 1000) == Decimal("1" * 1000)


@given(st.integers(values.INTEGER_MIN, values.INTEGER_MAX))
def test_each_kind_of_number_has_a_type(number: int) -> None:
    assert values.type_of(number) is Type.INTEGER
    assert values.type_of(Decimal(number)) is Type.DECIMAL
    assert values.type_of(float(number)) is Type.FLOAT
    assert values.type_of(True) is Type.BOOLEAN


def test_a_foreign_object_has_no_type() -> None:
    with pytest.raises(TypeError):
        values.type_of(object())


# ── parameters from Python ────────────────────────────────────────────────────────────────────────────────────────


class Word(str):
    """Create a subclass of a value's type, as enumerations and numpy do."""


def test_parameters_become_plain_values() -> None:
    assert values.from_python({"a": [1, None]}) == Json('{"a": [1, null]}')
    assert values.from_python((1, 2)) == Json("[1, 2]")
    assert values.from_python(bytearray(b"x")) == b"x"
    assert values.from_python(2**70) == Decimal(2**70)
    assert values.from_python(datetime(2026, 1, 2)) == datetime(2026, 1, 2, tzinfo=UTC)
    east = timezone(timedelta(hours=2))
    assert values.from_python(datetime(2026, 1, 2, 2, tzinfo=east)) == datetime(2026, 1, 2, tzinfo=UTC)


Colour = Enum("Colour", {"RED": "red"}, type=str)
"""An enumeration of texts. The ``str()`` of a member is its name, ``Colour.RED``, and not its value."""


class Price(int):
    def __int__(self) -> int:
        return 0


@pytest.mark.parametrize(
    ("given", "value"),
    [
        (Word("x"), "x"),
        (Colour.RED, "red"),
        (Price(5), 5),
        (date(2026, 1, 2), datetime(2026, 1, 2, tzinfo=UTC)),
        (pandas.Timestamp("2026-01-02 01:00", tz="Europe/Berlin"), datetime(2026, 1, 2, tzinfo=UTC)),
        (pandas.Timedelta("5s"), timedelta(seconds=5)),
        (numpy.int64(5), 5),
        (numpy.uint64(2**64 - 1), Decimal(2**64 - 1)),
        (numpy.float32(0.5), 0.5),
        (numpy.bool_(True), True),
        (numpy.str_("x"), "x"),
        (numpy.datetime64(5 * 10**9, "ns"), datetime(1970, 1, 1, 0, 0, 5, tzinfo=UTC)),
        (numpy.datetime64("NaT", "s"), None),
        (pandas.NaT, None),
        (pandas.NA, None),
    ],
)
def test_subclasses_and_numbers_of_numpy_become_plain_values(given: object, value: object) -> None:
    made = values.from_python(given)
    assert made == value and type(made) is type(value)


@pytest.mark.parametrize("value", [numpy.datetime64("12000-01-01"), numpy.timedelta64(5, "s"), numpy.complex64(1)])
def test_other_objects_of_pandas_and_numpy_are_refused(value: object) -> None:
    with pytest.raises(errors.DataError) as e:
        values.from_python(value)
    assert e.value.sqlstate == errors.INVALID and e.value.hint


@pytest.mark.parametrize("value", [object(), {1: 2}, {"a": object()}, "\ud800", {"\ud800": 1}, {"a": math.nan}, 1j])
def test_values_without_a_type_are_refused(value: object) -> None:
    with pytest.raises(errors.DataError) as e:
        values.from_python(value)
    assert e.value.sqlstate == errors.INVALID


@pytest.mark.parametrize("text", ["NaN", "Infinity", "1e1001", "1e-1001", "1" * 1001])
def test_a_decimal_is_finite_and_bounded(text: str) -> None:
    with pytest.raises(errors.DataError) as e:
        values.from_python(Decimal(text))
    assert e.value.sqlstate == errors.OVERFLOW


# ── JSON ──────────────────────────────────────────────────────────────────────────────────────────────────────────

JSON_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(st.characters(exclude_categories=["Cs"])),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(st.characters(exclude_categories=["Cs"])), inner),
)


@pytest.mark.long
@settings(max_examples=enough(30, soak=100))
@given(st.lists(JSON_VALUES))
def test_json_is_unchanged_after_a_round_trip(value: list[object]) -> None:
    made = Json.dump(value)
    assert made.to_python() == value
    assert Json.parse(made.text).text == made.text


def test_json_keeps_every_digit_and_the_last_of_duplicate_names() -> None:
    assert Json.parse('{"a": 1.10, "b": 1e400, "a": 123456789012345678901234567890}').text == (
        '{"a": 123456789012345678901234567890, "b": 1e400}'
    )


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("1", errors.BAD_CAST), ('"a"', errors.BAD_CAST), ("{", errors.BAD_CAST), ("[NaN]", errors.BAD_CAST),
        ("", errors.BAD_CAST), ("[" * 200 + "]" * 200, errors.TOO_COMPLEX), ("[" * 10**6, errors.TOO_COMPLEX),
    ],
)  # fmt: skip
def test_invalid_json_is_refused(text: str, code: str) -> None:
    with pytest.raises(errors.Error) as e:
        Json.parse(text)
    assert e.value.sqlstate == code
    assert len(str(e.value)) < 300


def test_a_json_number_of_many_digits_survives() -> None:
    text = "[" + "9" * 1000 + ", 0." + "9" * 999 + "]"
    assert Json.parse(text).text == text


# ── times ─────────────────────────────────────────────────────────────────────────────────────────────────────────


@given(st.datetimes(timezones=st.just(UTC)))
def test_times_survive_text_and_microseconds(time: datetime) -> None:
    assert values.parse_timestamp(values.timestamp_text(time)) == time
    assert values.from_micros(values.to_micros(time)) == time


@given(st.timedeltas(timedelta(days=-(10**8)), timedelta(days=10**8)))
def test_intervals_survive_text(interval: timedelta) -> None:
    assert values.parse_interval(values.interval_text(interval)) == interval


@pytest.mark.parametrize("text", ["200000000 days", "-999999999 days", "999999999999999 weeks"])
def test_an_interval_has_64_bits(text: str) -> None:
    with pytest.raises(errors.DataError) as e:
        values.parse_interval(text)
    assert e.value.sqlstate == errors.OVERFLOW
    for given_one in (timedelta.max, timedelta.min):
        with pytest.raises(errors.DataError) as e:
            values.from_python(given_one)
        assert e.value.sqlstate == errors.OVERFLOW


@pytest.mark.parametrize("text", ["", "x", "5", "5 months", "5 years", "minutes", "5 minutes x", "٣ days", "1e3 s"])
def test_an_interval_that_is_none_is_refused(text: str) -> None:
    with pytest.raises(errors.DataError) as e:
        values.parse_interval(text)
    assert e.value.sqlstate == errors.BAD_CAST


def test_an_earlier_time_is_written_as_people_say_it() -> None:
    now = datetime(2026, 12, 24, 8, 30, 15, 7, tzinfo=UTC)
    for text, expected in (
        ("today", datetime(2026, 12, 24, tzinfo=UTC)),
        (" Yesterday ", datetime(2026, 12, 23, tzinfo=UTC)),
        ("2 hours ago", now - timedelta(hours=2)),
        ("1 day 2 hours AGO", now - timedelta(hours=26)),
        ("90s", now - timedelta(seconds=90)),
        ("2026-12-01", datetime(2026, 12, 1, tzinfo=UTC)),
        ("2026-12-01T01:00+02:00", datetime(2026, 11, 30, 23, tzinfo=UTC)),
    ):
        assert values.parse_past(text, now) == expected, text
    for text, code in (
        ("", errors.BAD_CAST),
        ("ago", errors.BAD_CAST),
        ("5", errors.BAD_CAST),
        ("last week", errors.BAD_CAST),
        ("9999999 weeks ago", errors.OVERFLOW),
    ):
        with pytest.raises(errors.DataError) as e:
            values.parse_past(text, now)
        assert e.value.sqlstate == code, text


@pytest.mark.parametrize("micros", [10**30, -(10**30)])
def test_times_beyond_the_calendar_overflow(micros: int) -> None:
    for convert in (values.from_micros, values.interval_of):
        with pytest.raises(errors.DataError) as e:
            convert(micros)
        assert e.value.sqlstate == errors.OVERFLOW


# ── literals ──────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (None, "NULL"), (True, "TRUE"), (5, "5"), (Decimal("1.50"), "1.50"), (Decimal(5), "'5'::decimal"),
        (1.5, "1.5e0"), (1e300, "1e+300"), (math.nan, "'NaN'::float"), (-math.inf, "'-Infinity'::float"),
        ("it's", "'it''s'"), ("a\nb", "e'a\\nb'"), (b"\x1f", "x'1f'"),
        (datetime(2026, 1, 2, tzinfo=UTC), "TIMESTAMP '2026-01-02T00:00:00Z'"),
        (timedelta(seconds=90), "INTERVAL '1 minute 30 seconds'"), (Json("[1]"), "[1]"),
    ],
)  # fmt: skip
def test_literals_are_printed_so_that_they_can_be_parsed(value: object, text: str) -> None:
    assert values.literal(value) == text


def test_sizes_count_bytes() -> None:
    assert values.encoded_size("é") == 2
    assert values.encoded_size(b"abc") == 3
    assert values.encoded_size(Json('{"é": 1}')) == 9


# ── numbers in JSON ───────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    "number",
    [
        "1" * 1001,
        "0." + "1" * 1001,
        "1e1000",
        "1E+2000",
        "-1e-1001",
        "1e99999999999999999999",
        "1e-99999999999999999999",
    ],
)
def test_a_json_number_that_no_type_can_hold_is_refused_when_it_is_written(number: str) -> None:
    for make in (Json.parse, lambda text: Json.scan(text, 0)):
        with pytest.raises(errors.DataError, match=r"too many digits \(the limit is 1,000\)") as caught:
            make(f'{{"a": [{number}]}}')
        assert caught.value.sqlstate == errors.OVERFLOW
    with pytest.raises(errors.DataError):
        values.from_python({"n": 10**1000})
    with pytest.raises(errors.DataError):
        values.from_python([-(10**6000)])


@pytest.mark.parametrize(
    "number", ["1" * 1000, "-" + "9" * 1000, "0." + "1" * 1000, "1e999", "1e-1000", "0.10", "-0.0"]
)
def test_json_numbers_that_decimal_can_hold_keep_their_text(number: str) -> None:
    assert Json.parse(f"[{number}]").text == f"[{number}]"


@given(st.floats(allow_nan=False, allow_infinity=False))
def test_a_float_in_json_is_unchanged_after_a_round_trip(number: float) -> None:
    (back,) = Json.dump([number]).to_python()
    assert type(back) is float and repr(back) == repr(number)


@pytest.mark.long
@given(
    st.decimals(allow_nan=False, allow_infinity=False, places=20)
    | st.from_regex(r"\A-?[0-9]{1,20}\.[0-9]{1,20}\Z").map(Decimal)
)
def test_numbers_in_json_are_not_rounded_when_read(number: Decimal) -> None:
    (back,) = Json.dump([number]).to_python()
    exact = Decimal(repr(back)) if isinstance(back, float) else Decimal(back)
    assert exact == number


def test_a_number_too_exact_for_a_float_is_a_decimal() -> None:
    given_ = Json.parse('{"a": 0.1, "b": 1e400, "c": 0.12345678901234567890, "d": 1.50, "e": 7}')
    assert given_.to_python() == {
        "a": 0.1,
        "b": Decimal("1e400"),
        "c": Decimal("0.12345678901234567890"),
        "d": 1.5,
        "e": 7,
    }
