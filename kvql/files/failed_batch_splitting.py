"""Write many pairs in few commits, even if the store rejects some of them.

The store rejects a statement as a whole. A failed batch is therefore split around the pair that the error names, or
otherwise in the middle, and the parts are sent in order. A pair only counts as rejected if it fails on its own.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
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
    parts = Parts(refused, error)
    for part in parts:
        if parts.goes_singly(part):
            parts.written += each(part)
        else:
            parts.note(part, together(part))


class Parts:
    """The parts of a refused statement that are still to be sent."""

    def __init__(self, refused: range, error: Error) -> None:
        self.written = 0
        self._waiting = _split(refused, error)
        self._refusals = 0

    def __iter__(self) -> Iterator[range]:
        while self._waiting:
            yield self._waiting.pop(0)

    def goes_singly(self, part: range) -> bool:
        # where most pairs fail, splitting costs a round trip for each, and saves few commits
        return len(part) == 1 or self._refusals > _SPARE_REFUSALS + self.written // _PAIRS_FOR_REFUSAL

    def note(self, part: range, refusal: Error | None) -> None:
        """Record the outcome of one statement for the whole part."""
        if refusal is None:
            self.written += len(part)
        else:
            self._refusals += 1
            self._waiting[:0] = _split(part, refusal)


def _split(part: range, error: Error) -> list[range]:
    parts = []
    if error.part in (pb.PART_KEY, pb.PART_VALUE) and 0 < error.item <= len(part):
        parts = [part[: error.item - 1], part[error.item - 1 : error.item]]
        part = part[error.item :]
    # the rest is halved too, so that it is not sent again as a whole after each further refusal
    middle = len(part) // 2
    return [one for one in (*parts, part[:middle], part[middle:]) if one]
