"""Define ``levenshtein``, which counts the edits that turn one string into another."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql.values import Type
from kvql_server.sql.expressions import calls
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library.functions import Help, Scalar, define
from kvql_server.sql.expressions.library.signatures import TEXT, Signature

if TYPE_CHECKING:
    from kvql_server.request.context import Call
    from kvql_server.sql.expressions.code_generator import Builder

# A statement can only be cancelled between two calls, so these limits keep each call short.
_LENGTH_MAX: Final = 100_000
_CELLS_MAX: Final = 100_000_000
_COST: Final = 1000
"""The cost of one character, relative to an ordinary operator. It makes the time slices contain fewer rows."""


def levenshtein(first: str, second: str) -> int:
    """Compute the edit distance with Myers's bit-parallel algorithm.

    Neighbouring cells of the usual table of distances differ by at most one. So a whole column fits into two integers,
    whose bits mark the rows where the distance goes up and where it goes down."""
    short, long = sorted((first, second), key=len)
    if len(long) > _LENGTH_MAX or len(short) * len(long) > _CELLS_MAX:
        message = f"strings are too long for levenshtein ({len(first):,} and {len(second):,} characters)"
        raise errors.error(errors.LIMIT, message, hint="shorten both strings, as in left(text, 10000)")
    rows_of: dict[str, int] = {}
    for row, character in enumerate(short):
        rows_of[character] = rows_of.get(character, 0) | 1 << row
    all_rows = (1 << len(short)) - 1
    up = all_rows
    down = 0
    for character in long:
        matches = rows_of.get(character, 0)
        same_as_diagonal = (((matches & up) + up) ^ up) | matches | down
        up_from_left = (down | ~(same_as_diagonal | up)) << 1 | 1
        down_from_left = (same_as_diagonal & up) << 1
        up = (down_from_left | ~(same_as_diagonal | up_from_left)) & all_rows
        down = up_from_left & same_as_diagonal & all_rows
    return len(long) + up.bit_count() - down.bit_count()


def _cancellable(call: Call, first: str, second: str) -> int:
    """Check the statement's time limit first, because one row or constant can contain any number of calls."""
    call.work.check()
    return levenshtein(first, second)


def _translate(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    builder.extra += _COST
    if builder.call is not None:  # stored expressions, such as CHECK constraints, have no request
        signatures = [one._replace(compute=_cancellable) for one in function.signatures]
        function = calls.for_request(builder, replace(function, signatures=signatures))
    return calls.plain(builder, function, operands)


define(
    "levenshtein",
    [Signature([TEXT, TEXT], Type.INTEGER, levenshtein)],
    Help(
        "texts",
        "levenshtein(a, b)",
        "Returns the number of characters that you must insert, delete or replace to turn one string into the other. "
        f"Each string can have up to {_LENGTH_MAX:,} characters, and the product of their lengths can be up to "
        f"{_CELLS_MAX:,}.",
        ["levenshtein('kitten', 'sitting')"],
    ),
    is_slow=True,
    translate=_translate,
)
