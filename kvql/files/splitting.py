"""Write many pairs with few commits, although the store refuses some of them.

A statement is refused as a whole. So it is split around the pair that its error names, or else in the middle, and the
parts are sent in their order. Only a pair that fails alone counts as refused.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb

_SPARE_REFUSALS: Final = 24
"""So many parts may be refused before any pair is written. Halving a large batch needs about half of them."""
_PAIRS_FOR_REFUSAL: Final = 4


def write_in_parts(
    refused: range, error: Error, together: Callable[[range], Error | None], each: Callable[[range], int]
) -> None:
    """Write the pairs of a statement that has failed with ``error``.

    ``together`` writes some of them with one statement, and returns its error. ``each`` sends a statement for each
    pair, reports those that fail, and returns the number of the others."""
    waiting = _split(refused, error)
    written = 0
    refusals = 0
    while waiting:
        part = waiting.pop(0)
        # where most pairs fail, splitting costs a round trip for each, and saves few commits
        if len(part) == 1 or refusals > _SPARE_REFUSALS + written // _PAIRS_FOR_REFUSAL:
            written += each(part)
        elif (refusal := together(part)) is None:
            written += len(part)
        else:
            refusals += 1
            waiting[:0] = _split(part, refusal)


def _split(part: range, error: Error) -> list[range]:
    parts = []
    if error.part in (pb.PART_KEY, pb.PART_VALUE) and 0 < error.item <= len(part):
        parts = [part[: error.item - 1], part[error.item - 1 : error.item]]
        part = part[error.item :]
    # the rest is halved too, so that it is not sent again as a whole after each further refusal
    middle = len(part) // 2
    return [one for one in (*parts, part[:middle], part[middle:]) if one]
