"""Read the pairs that an index finds, instead of the whole namespace."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Final

from kvql_server.engines.base import Order, Page
from kvql_server.engines.index_entries import AFTER_NULL, Search
from kvql_server.engines.indexes import BUILD_PAIRS
from kvql_server.sql.expressions.access_path import Path
from kvql_server.sql.reading import pairs
from kvql_server.sql.reading.index_choice import FOUND_MAX, Lookup, is_ordered
from kvql_server.transaction import Transaction

_PAGE: Final = 256
_SAMPLE: Final = 100


class Rows:
    """Counts the rows of a statement that satisfy its condition. Reading in the order of ORDER BY stops when there are
    enough."""

    __slots__ = ("count", "wanted")

    def __init__(self, wanted: int = 0) -> None:
        self.wanted = wanted
        self.count = 0


async def read(
    transaction: Transaction, namespace: str, path: Path, order: Order, lookup: Lookup, rows: Rows | None
) -> AsyncIterator[Page]:
    """Yield the pairs that a statement must read, in the order of their keys. If the index cannot find them, read all
    pairs whose keys are in ``path``. If the index is read in the order of ORDER BY, ``rows`` counts the results."""
    for number, fetch in enumerate(transaction.complete(namespace, lookup.search)):
        if fetch is not None:
            await fetch()
        elif not number % BUILD_PAIRS:
            yield Page((), ())  # other requests can run after each page
    if rows is not None and lookup.search.order != "all":
        async for page in _in_order(transaction, namespace, path, lookup, rows):
            yield page
        return
    keys = await _keys(transaction, namespace, lookup)
    if keys is None:
        async for page in pairs.read(transaction, namespace, path, order):
            yield page
        return
    keys.sort(reverse=order == "reverse")
    async for page in _pages(transaction, namespace, path, keys):
        yield page


async def _keys(transaction: Transaction, namespace: str, lookup: Lookup) -> list[str] | None:
    """Return the keys of all pairs that the statement must read, or None if the index cannot find them."""
    found = await transaction.find(namespace, lookup.search)
    if found is None:
        return None
    others = await _others(transaction, namespace, lookup)
    if others is None:
        return None
    keys = list(dict.fromkeys((*found.keys, *found.changed, *others)))
    return keys or await _without_field(transaction, namespace, lookup)


async def _without_field(transaction: Transaction, namespace: str, lookup: Lookup) -> list[str]:
    """Return the keys of some pairs if no pair has a value in the indexed field. Its name may be misspelt, and a notice
    then suggests a similar name of these pairs."""
    with transaction.looking():
        some = await transaction.find(namespace, Search(lookup.declared, ((AFTER_NULL, None),), 1, "first"))
        if some is None or some.keys or some.changed:
            return []
        found = await transaction.find(namespace, Search(lookup.declared, (("", None),), _SAMPLE, "first"))
    return [] if found is None else found.keys


async def _others(transaction: Transaction, namespace: str, lookup: Lookup) -> list[str] | None:
    """Return the keys of the pairs that only cause notices, or None if there are too many."""
    if lookup.others is None:
        return []
    with transaction.looking():  # if one of these pairs changes, the result of the statement stays the same
        found = await transaction.find(namespace, lookup.others)
    return None if found is None else [*found.keys, *found.changed]


async def _pages(transaction: Transaction, namespace: str, path: Path, keys: Sequence[str]) -> AsyncIterator[Page]:
    for at in range(0, len(keys), _PAGE):
        some = [key for key in keys[at : at + _PAGE] if path.holds(key)]
        entries = await transaction.look_up(namespace, some)
        yield Page.of((key, entry) for key, entry in zip(some, entries, strict=True) if entry is not None)


async def _in_order(
    transaction: Transaction, namespace: str, path: Path, lookup: Lookup, rows: Rows
) -> AsyncIterator[Page]:
    """Yield pairs in the order of an index until there are enough rows, and perhaps some others. If too many pairs do
    not satisfy the condition, read the whole namespace."""
    rows.count = changed = 0
    seen: dict[str, None] = {}
    search, others = (
        first_round(lookup, rows.wanted, transaction.is_block),
        await _others(transaction, namespace, lookup),
    )
    if others is not None:
        seen |= dict.fromkeys(others)
        async for page in _pages(transaction, namespace, path, list(seen)):
            yield page
    while others is not None and len(seen) <= FOUND_MAX:
        found = await transaction.find(namespace, search)
        if found is None:
            break
        earlier = [key for key in dict.fromkeys(found.changed) if key not in seen]
        seen |= dict.fromkeys(earlier)
        changed += len(earlier)
        new = [*earlier, *[key for key in found.keys if key not in seen]]
        seen |= dict.fromkeys(new)
        async for page in _pages(transaction, namespace, path, new):
            yield page
        # A pair that has changed since the snapshot may belong anywhere in the order, so do not count on it.
        if found.rest is None or (rows.count >= rows.wanted + changed and is_ordered(found.rest)):
            return
        search = next_round(search, found.rest)
    async for page in pairs.read(transaction, namespace, path, "any"):
        yield Page.of(pair for pair in page if pair[0] not in seen)


def first_round(lookup: Lookup, wanted: int, is_block: bool) -> Search:
    """Return the first search of an index that is read in order. An index cannot answer if more pairs have changed
    since the snapshot than the search asks for, so an open transaction asks for more."""
    name, ranges, _, order = lookup.search
    return Search(name, ranges, max(2 * wanted, 64) if is_block else wanted, order)


def next_round(search: Search, last: str) -> Search:
    """Return the search for the entries after ``last``."""
    [(start, end)] = search.ranges
    rest = (last + "\0", end) if search.order == "first" else (start, last)
    return search._replace(ranges=(rest,), limit=min(4 * search.limit, FOUND_MAX))
