"""The texts of intervals keep their months, days and time."""

from __future__ import annotations

import copy
import random
from datetime import timedelta

import pytest

from kvql.errors import Error
from kvql.values.interval_spellings import FieldOverflowError, read_parts
from kvql.values.intervals import (
    DAY,
    HOUR,
    interval_text,
    interval_with,
    is_folded,
    parts_of,
    postgres_text,
    spelt_interval,
    stored_text,
)


@pytest.mark.long
def test_the_stored_text_and_that_of_postgres_give_the_same_parts() -> None:
    choose = random.Random(0)
    for _ in range(2000):
        months, days = (choose.choice([0, 0, 1, -1, choose.randrange(-500, 500)]) for _ in range(2))
        micros = choose.choice([0, DAY, -DAY, choose.randrange(-DAY, DAY), choose.randrange(-99, 99) * HOUR])
        interval = interval_with(months, days, micros)
        for text in (stored_text(interval), postgres_text(interval)):
            assert read_parts(text) == parts_of(spelt_interval(text)) == (months, days, micros), text
        assert parts_of(copy.deepcopy(interval)) == (months, days, micros)
        assert (stored_text(interval) == interval_text(interval)) is is_folded(interval)


@pytest.mark.parametrize("text", ["36 hours", "36:00", "PT36H", "2 days -12 hours", "@ -36 hours ago"])
def test_other_spellings_count_24_hours_as_a_day(text: str) -> None:
    interval = spelt_interval(text)
    assert type(interval) is timedelta and stored_text(interval) == "1 day 12 hours"


@pytest.mark.parametrize("text", ["", "P", "1 day 1 day", "2 h 1:00", "1 parsec", "1 day?", "ago", "1" * 201])
def test_a_wrong_text_is_refused(text: str) -> None:
    with pytest.raises(ValueError) as refused:
        read_parts(text)
    assert refused.type is ValueError


@pytest.mark.parametrize("text", ["2024-02-29", "2024-02-03", "29-02-2024", "2024-02-29 10:00", "-1-2-3"])
def test_a_date_is_not_an_interval(text: str) -> None:
    with pytest.raises(Error, match="invalid input syntax for type interval"):
        spelt_interval(text)


@pytest.mark.parametrize("text", ["1:60", "1-12", "3000000000 days"])
def test_a_field_can_be_too_large(text: str) -> None:
    with pytest.raises(FieldOverflowError):
        read_parts(text)
