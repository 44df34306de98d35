"""Find out whether an indexed field contains numbers or numeric strings (``library.surprises``).

A lookup of ``zip = 5201`` never reads the row with ``'05201'``, so the condition can't notice it. But an index sorts
its entries by type, and a single seek usually shows whether there is such a row.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

from kvql_server.catalog.records import Index
from kvql_server.engines.index_entries import END, PART, Found, Search
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions import index_terms
from kvql_server.sql.expressions.library.surprises import AFTER_DIGITS, NUMBER, NUMERIC_STRING, kind_of
from kvql_server.sql.scans.index_choice import Lookup
from kvql_server.transaction import Transaction

Find = Callable[[Search], Awaitable[Found | None]]
_SEEKS_MAX: Final = 32
"""The search gives up after this many strings that only begin like numbers, such as dates."""


def prefix_of(lookup: Lookup, position: int) -> str:
    """Return how the first entries of a lookup begin, up to the field at this position."""
    if not position or not lookup.search.ranges:
        return ""
    start, _ = lookup.search.ranges[0]
    return PART.join(start.split(PART)[:position]) + PART


async def find_unguarded(transaction: Transaction, namespace: str, work: Work, search: Search) -> Found | None:
    """Search an index without causing conflicts, because the result only decides about a notice."""
    for fetch in transaction.indexes.complete(namespace, search):
        await (work.turn() if fetch is None else fetch())
    with transaction.looking():
        return await transaction.indexes.find(namespace, search)


async def contains(find: Find, index: Index, prefix: str, kinds: int) -> bool:
    """Return whether the field that follows ``prefix`` has a value of one of these kinds."""
    if kinds & NUMBER:
        found = await find(Search(index, ((prefix + index_terms.NUMBER, prefix + index_terms.NAN),), 1, "first"))
        if found is not None and found.keys:
            return True
    return bool(kinds & NUMERIC_STRING) and await _contains_numeric_string(find, index, prefix + index_terms.TEXT)


async def _contains_numeric_string(find: Find, index: Index, prefix: str) -> bool:
    start = " "
    for _ in range(_SEEKS_MAX):
        found = await find(Search(index, ((prefix + start, prefix + AFTER_DIGITS),), 1, "first"))
        if found is None or found.rest is None:
            return False
        string = found.rest[len(prefix) :].partition(END)[0].partition(PART)[0]
        if kind_of(string):
            return True
        start = _after(string)
    return False


def _after(string: str) -> str:
    """Return where to look next. After ``2026-01-31``, this skips everything that begins with ``2026-``."""
    for end in range(1, len(string) + 1):
        beginning = string[:end]
        if not (kind_of(beginning) or kind_of(beginning + "0")):
            return beginning + "\U0010ffff"
    return string + index_terms.UNTIL
