"""Keep track of the numbers that a serial column has skipped.

A serial column continues above its highest value, so a row with an explicit id makes its sequence *jump*. If the row
is committed, the shared counter jumps at once. If it is the transaction's own row, the counter must stay where it is,
or a ROLLBACK could leave it at its maximum. The transaction then counts on its own, in a ``PendingJump``, and moves
the counter when it commits::

    counter 3                  INSERT id 1000; INSERT DEFAULT → 1001      others still get 4, 5, …
    counter 5                  COMMIT
    counter 1001               skipped (5, 1000]

The skipped ranges are stored next to the counter. They tell a committing transaction that nobody else was given its
numbers even though the counter has passed them, and they tell an undo which row caused a jump.
"""

from __future__ import annotations

import json
from bisect import bisect_left
from collections.abc import Sequence
from heapq import nlargest
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from kvql.support.records import NamedTuple
from kvql_server.engines.base import SYSTEM_NAMESPACE

if TYPE_CHECKING:
    from kvql_server.transaction import Transaction

SKIPPED: Final = "skipped/"
"""The prefix of the system keys that hold skipped ranges. The key of the counter follows."""
_RANGES_MAX: Final = 32


class PendingJump(NamedTuple):
    """The numbers from ``first`` to ``last``, which a transaction has taken above its own row with the id ``cause``."""

    sequence: str
    cause: int
    first: int
    last: int
    has_nextval: bool = False
    """Whether some of the numbers may not be in rows of the table."""


class Skipped(NamedTuple):
    """The numbers above ``after`` that a counter has skipped, up to and including the id ``cause``."""

    after: int
    cause: int


async def read_value(transaction: Transaction, key: str) -> Any:
    """Read a system key. Inside BEGIN, read the newest commit, because counters change in commits of their own."""
    is_apart = transaction.is_block and transaction.writes.write(SYSTEM_NAMESPACE, key) is None
    entry = await (transaction.reading.get_newest if is_apart else transaction.get)(SYSTEM_NAMESPACE, key)
    return None if entry is None else entry.value


async def read_skipped(transaction: Transaction, counter: str, last: int) -> list[Skipped]:
    """Return a counter's skipped ranges in order. Leave out those above ``last``, since ``setval`` has gone back."""
    return parse_skipped(await read_value(transaction, SKIPPED + counter) or "[]", last)


def parse_skipped(stored: str, last: int) -> list[Skipped]:
    return [Skipped(after, cause) for after, cause in json.loads(stored) if cause <= last]


def write_skipped(transaction: Transaction, counter: str, ranges: Sequence[Skipped]) -> None:
    """Store the widest ranges. Forgetting one can only cause a needless conflict, or cost an undo its notice."""
    widest = nlargest(_RANGES_MAX, ranges, key=lambda one: one.cause - one.after)
    transaction.put(SYSTEM_NAMESPACE, SKIPPED + counter, json.dumps(sorted(widest)), None)


def delete_counter(transaction: Transaction, counter: str) -> None:
    transaction.delete(SYSTEM_NAMESPACE, counter)
    transaction.delete(SYSTEM_NAMESPACE, SKIPPED + counter)


def claim(ranges: list[Skipped], last: int, jump: PendingJump) -> bool:
    """Add a jump to the skipped ``ranges`` of a counter that stands at ``last``. Return False, and change nothing, if
    some of its numbers may have been given to someone else."""
    if last < jump.first:
        ranges.append(Skipped(min(last, jump.cause), jump.cause))
        return True
    at = bisect_left(ranges, jump.last, key=attrgetter("cause"))
    if at == len(ranges) or ranges[at].after >= jump.first:
        return False
    around = ranges[at]
    ranges[at : at + 1] = [Skipped(min(around.after, jump.cause), jump.cause), Skipped(jump.last, around.cause)]
    return True
