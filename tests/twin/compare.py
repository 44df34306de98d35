"""Decide whether two outcomes of a case are the same, and if not, in which way they differ."""

from __future__ import annotations

import math
import re
from decimal import Context, Decimal
from enum import Enum
from typing import Final, NamedTuple

from tests.twin import spelling, tree
from tests.twin.model import Case
from tests.twin.sides import TIMEOUT, Answer, Outcome
from tests.twin.tree import Trait

_NUMBER: Final = re.compile(r"-?\d+(?:\.\d+)?(?:e[-+]?\d+)?")
_INTERVAL: Final = re.compile(r"(?:([-+]?\d+) (year|mon|day)s? ?)|([-+]?)(\d+):(\d+):([\d.]+)")
_DAYS: Final = {"year": 360, "mon": 30, "day": 1}
_FORBIDDING: Final = ("21", "22", "23", "42702")
"""The errors that protect a table: too many rows, a wrong value, a broken constraint, and an ambiguous column."""


class Verdict(Enum):
    SAME = "same"
    SILENT = "silent differences"
    INTERNAL = "internal errors"
    FORBIDDEN = "KVQL accepts a forbidden write"
    REFUSES = "KVQL refuses what PostgreSQL answers"
    ACCEPTS = "KVQL accepts what PostgreSQL refuses"
    OTHER_ERROR = "both refuse, with different codes"
    INTENDED = "intended differences"
    UNDECIDED = "no single right answer"


FAILURES: Final = (Verdict.SILENT, Verdict.INTERNAL, Verdict.FORBIDDEN)
"""One of these makes a run fail."""


class Difference(NamedTuple):
    verdict: Verdict
    aspect: str
    """The thing that differs, such as ``rows``, or the code and the shape of an error's message."""
    expected: Answer
    found: Answer
    where: str = ""
    """The execution or the probe that shows it."""


def difference(case: Case, expected: Outcome, found: Outcome) -> Difference | None:
    """Return the first difference."""
    traits = tree.traits(case.sql)
    other_error = None
    for execution, answers in enumerate(zip(expected.answers, found.answers, strict=False), 1):
        first = _of_answers(*answers, traits)
        if first is not None:
            first = first._replace(where=f"execution {execution}" if case.executions > 1 else "")
            if first.verdict is Verdict.ACCEPTS and "former name" in tree.labels(case.sql):
                # the statement reads or deletes by something else than the user meant
                return first._replace(verdict=Verdict.SILENT, aspect="former name")
            if first.verdict is Verdict.ACCEPTS and case.changes and first.expected.error.startswith(_FORBIDDING):
                return first._replace(verdict=Verdict.FORBIDDEN)
            if first.verdict is not Verdict.OTHER_ERROR:
                return first
            other_error = other_error or first
    afterwards = [("tables", case.probes, expected.probes, found.probes)]
    afterwards.append(("effects", case.effects, expected.effects, found.effects))
    for aspect, texts, theirs, ours in afterwards:
        for text, one, other in zip(texts, theirs, ours, strict=False):
            first = _of_answers(one, other, traits & ~Trait.ORDERED)
            if first is not None:
                return first._replace(aspect=f"{aspect}: {first.aspect}", where=text)
    return other_error


def _of_answers(expected: Answer, found: Answer, traits: Trait) -> Difference | None:
    if expected.error == TIMEOUT or expected.error.startswith("XX"):
        return Difference(Verdict.UNDECIDED, "PostgreSQL breaks off", expected, found)
    if found.error.startswith("XX"):
        return Difference(Verdict.INTERNAL, _shape(found), expected, found)
    if expected.error and found.error:
        if expected.error == found.error:
            return None
        return Difference(Verdict.OTHER_ERROR, f"{found.error} for {expected.error}", expected, found)
    if found.error:
        return Difference(Verdict.REFUSES, _shape(found), expected, found)
    if expected.error:
        return Difference(Verdict.ACCEPTS, _shape(expected), expected, found)
    if found.values is not None:
        found = _with_columns_of(expected, found)
        traits |= Trait.CHOOSES
    aspect = _aspect(expected, found, traits)
    return Difference(Verdict.SILENT, aspect, expected, found) if aspect else None


def _with_columns_of(expected: Answer, found: Answer) -> Answer:
    """Spell Python's values in PostgreSQL's types. KVQL's own rules have fewer types, and other names for results."""
    if len(found.names) != len(expected.names):
        return found
    rows = tuple(tuple(map(spelling.as_text, row, expected.types)) for row in found.values or ())
    return expected._replace(
        rows=rows, tag=expected.tag if expected.names else re.sub(r"\d+$", found.tag, expected.tag)
    )


def _aspect(expected: Answer, found: Answer, traits: Trait) -> str:
    if len(expected.types) != len(found.types):
        return "columns"
    for theirs, ours in zip(expected.types, found.types, strict=True):
        if theirs != ours:
            return f"type {ours} for {theirs}"
    if not have_same_rows(expected, found, traits):
        return "rows"
    if expected.tag != found.tag:
        return "count"
    for theirs, ours in zip(expected.names, found.names, strict=True):
        if theirs != ours:
            return f"name {ours} for another"
    return ""


def _shape(answer: Answer) -> str:
    """Return the code and the message without the input that it quotes."""
    message = re.sub(r"\"[^\"]*\"|'[^']*'|-?\b\d[\d.:e+-]*", "…", answer.message.partition("\n")[0])
    if answer.error.startswith(("22", "23")):
        message = message.partition(": ")[0]
    return f"{answer.error} {message[:70]}"


def have_same_rows(expected: Answer, found: Answer, traits: Trait) -> bool:
    if expected.rows == found.rows:
        return True
    if len(expected.rows) != len(found.rows):
        return False
    theirs, ours = ([_row(row, one.types, traits) for row in one.rows] for one in (expected, found))
    if Trait.ORDERED in traits and Trait.ROUNDS not in traits:
        return theirs == ours
    if sorted(theirs) == sorted(ours):
        return True
    if Trait.ROUNDS not in traits:
        return False
    for row in theirs:
        partner = next((other for other in ours if all(map(_is_close, row, other, expected.types))), None)
        if partner is None:
            return False
        ours.remove(partner)
    return True


def _row(row: tuple[str | None, ...], types: tuple[str, ...], traits: Trait) -> tuple[str, ...]:
    cells = []
    for cell, type in zip(row, types, strict=True):
        if cell is None:
            cells.append("\0")
        else:
            cells.append(_by_value(cell, type.removesuffix("[]")) if Trait.CHOOSES in traits else cell)
    return tuple(cells)


def _by_value(text: str, type: str) -> str:
    """Return one text for all values that are equal."""
    if type in ("numeric", "float4", "float8", "jsonb", "json"):
        return _NUMBER.sub(lambda number: _plain(number[0]), text)
    if type == "interval":
        return ",".join(map(seconds, text.split(",")))
    return text.rstrip(" ") if type == "bpchar" else text


def _plain(number: str) -> str:
    value = Decimal(number)
    return str(value.normalize(Context(prec=len(number)))) if value else "0"


def seconds(interval: str) -> str:
    total = Decimal(0)
    for count, unit, sign, hours, minutes, rest in _INTERVAL.findall(interval):
        if unit:
            total += int(count) * _DAYS[unit] * 86_400
        else:
            total += (int(hours) * 3600 + int(minutes) * 60 + Decimal(rest)) * (-1 if sign == "-" else 1)
    return _plain(str(total)) + "".join(re.findall(r"NULL|[{}]", interval))


def _is_close(one: str, other: str, type: str) -> bool:
    if one == other or type not in ("float4", "float8"):
        return one == other
    try:
        a, b = float(one), float(other)
    except ValueError:
        return False
    tolerance = 1e-5 if type == "float4" else 1e-9
    return math.isclose(a, b, rel_tol=tolerance, abs_tol=tolerance)
