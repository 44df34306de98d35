"""Count the memory of the rows that a query keeps.

A few operations hold values that don't count towards their user's memory limit:

- ``DELETE k, …`` inside a transaction, or in a store that isn't on disk
- the Redis command XDEL, and a random selection of up to 128 members from a collection
- AS OF with a list of keys whose values have since shrunk or been deleted
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, Self

from kvql import errors
from kvql.values import Json
from kvql_server.system.user_limits import Account, Held

_SAMPLE: Final = 16
_SHORT_BYTES: Final = 1_024
"""The size of a request bounds the sum of its shorter values."""
_ROOM_MIN: Final = 16_384
WIDE_CELLS: Final = 16
"""Up to this number of cells, the limit of a single value bounds a row well enough."""


class Overflow(Exception):
    """Raised for an operator that should use a temporary file instead of more memory."""


def weight(value: Any) -> int:
    """Estimate how many bytes of memory a value, or a tuple of values, needs."""
    kind = type(value)
    if kind is tuple:
        return 56 + sum(map(weight, value))
    if kind is str or kind is bytes:
        return 60 + len(value)
    if kind is Json:
        return 110 + len(value.text)
    return 40


def row_bytes_max(query_bytes_max: int) -> int:
    """Return the limit for one row. A row is copied several times until it is sent, so it gets only a part of the
    query's memory."""
    return query_bytes_max // 4


class Unwritten:
    """Counts for a user the values that a write computes before it stores any. Use it in a ``with`` block, after which
    the transaction counts them. It also serves short requests, which count nothing else."""

    def __init__(self, account: Account | None) -> None:
        self._held = None if account is None else Held(account)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        if self._held is not None:
            self._held.free()

    def add(self, value: Any) -> Any:
        """Count a value, and return it. Raise 53400 beyond the user's limit."""
        if self._held is not None and (size := weight(value)) > _SHORT_BYTES:
            self._held.take(size)
        return value


class Memory:
    """Counts the estimated memory that a query uses. Raises error 53400 if the query exceeds its limit, or the user's.
    ``held`` counts the memory for the user, until the statement has ended. ``setting`` is the name of the limit."""

    def __init__(self, bytes_max: int, held: Held | None = None, setting: str = "query_bytes_max") -> None:
        self._left = bytes_max
        self._max = bytes_max
        self._held = held
        self._setting = setting
        self._whole: Memory | None = None
        self.spill_bytes = bytes_max
        self.spills = False
        """Whether ``take`` raises ``Overflow`` above ``room``."""

    def part(self, *, spills: bool = False) -> Memory:
        """Return a counter for a part of the query, which can give all its memory back with ``free``."""
        made = Memory(self._max, None, self._setting)
        made._whole, made.spills = self, spills
        return made

    def lend(self, held: Held | None) -> None:
        """Count for another request. No memory may be in use."""
        self._held = held

    def room(self) -> int:
        """Return the bytes that this part should not exceed. It leaves half of the memory to the rest of the query."""
        root = self
        while root._whole is not None:
            root = root._whole
        left = root._left if root._held is None else min(root._left, root._held.left)
        return max(_ROOM_MIN, min(root.spill_bytes, (self._max - self._left + left) // 2))

    def free(self) -> None:
        self.give_back(self._max - self._left)

    def give_back(self, size: int) -> None:
        self._left += size
        if self._whole is not None:
            self._whole.give_back(size)
        if self._held is not None:
            self._held.give_back(size)

    def hold(self, rows: Sequence[Any]) -> None:
        """Count the memory of rows that the query keeps from now on. The size of all rows is estimated from a few of
        them."""
        if not rows:
            return
        sample = rows[:: max(1, len(rows) // _SAMPLE)]
        self.take(sum(map(weight, sample)) * len(rows) // len(sample))

    def take(self, size: int) -> None:
        if self.spills and (used := self._max - self._left + size) > _ROOM_MIN and used > self.room():
            raise Overflow
        if size > self._left:
            raise errors.error(
                errors.LIMIT,
                f"the query exceeded its limit of {round(self._max / 2**20, 2):,g} MiB of memory",
                hint="narrow the query with WHERE, or add a LIMIT",
            ).limited_by(self._setting)
        if self._held is not None:
            self._held.take(size)
        if self._whole is not None:
            self._whole.take(size)
        self._left -= size

    def release(self, rows: Sequence[Any]) -> None:
        """Stop counting the memory of rows that the query no longer keeps. The size of all rows is estimated from a few
        of them."""
        if rows:
            sample = rows[:: max(1, len(rows) // _SAMPLE)]
            self.give_back(sum(map(weight, sample)) * len(rows) // len(sample))
