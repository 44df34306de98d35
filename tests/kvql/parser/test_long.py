"""Parsing a text that is four times as long takes about four times the work, for every form of the grammar."""

from __future__ import annotations

import contextlib
import cProfile
from collections.abc import Callable
from functools import partial

import pytest

from kvql import errors
from kvql.compiler import Parameters, compile_statement
from kvql.errors import Error
from kvql.parser import expected, is_complete, parse, parse_script, statements, tokens
from kvql.printer import unparse
from tests.kvql.parser.forms import FORMS, text_of

LENGTH = 1_500
"""The length of the shorter text. It must be long enough that the parser checks how deeply it is nested."""


def calls_in(work: Callable[[str], object], text: str) -> int:
    """Count function calls, including those of C functions. Unlike time, the number is the same on every machine."""
    profile = cProfile.Profile()
    with profile, contextlib.suppress(Error):  # the text may be refused; only the work counts
        work(text)
    return sum(entry.callcount for entry in profile.getstats())


def compiled(text: str) -> None:
    for statement in parse(text):
        compile_statement(statement, Parameters((1,)))


WORK: dict[str, Callable[[str], object]] = {
    "compile": compiled,
    "print": lambda text: [unparse(statement) for statement in parse(text)],
    "script": lambda text: list(parse_script(text)),
    "error at the end": lambda text: parse(text + " @@"),
    "colours": tokens,
    "completion": lambda text: expected(text, len(text)),
    "is it complete": is_complete,
}


@pytest.mark.long
@pytest.mark.parametrize("form", FORMS)
def test_work_grows_with_the_length(form: str) -> None:
    # a text with more than 100 brackets is read twice, so both texts must be on the same side of this number
    size = 2 * LENGTH if 50 < text_of(form, LENGTH).count("(") <= 100 else LENGTH
    first, short, long = (text_of(form, length) for length in (size // 2, size, 4 * size))
    for name, work in WORK.items():
        calls_in(work, first)  # warm up: some regular expressions are compiled at their first use
        few, many = calls_in(work, short), calls_in(work, long)
        assert many < 8 * few, name  # quadratic work would give 16


@pytest.mark.long
@pytest.mark.parametrize(
    "text", ["SELECT a" + ", (a)" * 5_000, "SELECT a" + ", a" * 5_000 + " )"], ids=["right", "wrong"]
)
def test_parsing_can_be_cancelled(text: str) -> None:
    """The parser must notice this while it reads tokens, checks the nesting or searches for the mistake."""
    looks = 0

    def check(most: float = float("inf")) -> None:
        nonlocal looks
        looks += 1
        if looks > most:
            raise errors.cancelled()

    with contextlib.suppress(Error):
        list(statements(text, check))
    needed, looks = looks, 0
    assert needed >= 5
    for most in range(needed):
        looks = 0
        with pytest.raises(Error) as caught:
            list(statements(text, partial(check, most)))
        assert caught.value.sqlstate == errors.CANCELLED
        assert caught.value.span is None
