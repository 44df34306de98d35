"""Count entries of indexes that are on other machines, if a plan has had to choose between them.

Planning cannot wait for the store, so at first every search seems to find nothing. A statement with a choice is planned
a second time, with the counts. All others save these calls.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from kvql_server.engines.index_entries import Search, is_null
from kvql_server.sql.operators import tables
from kvql_server.sql.operators.base import Context
from kvql_server.sql.operators.sources import Scan
from kvql_server.sql.scans import index_choice
from kvql_server.sql.scans.index_choice import Lookup

_SEARCHES_MAX: Final = 16
_FEW_TERMS: Final = 32


async def fetch(context: Context) -> bool:
    """Fetch the counts on which a plan depends. Return whether there were any."""
    searches: dict[tuple[str, Search], None] = {}
    for scan in context.scans:
        lookups = _lookups(scan)
        has_choice = len(lookups) + scan.has_index_in_order > 1
        if has_choice:  # other constants may need the other index
            context.builder.constants.is_reusable = False
        if has_choice or len(context.scans) > 1:
            searches.update({(scan.table.namespace, one.search): None for one in lookups})
    await context.transaction.indexes.fetch_counts(islice(searches, _SEARCHES_MAX))
    return bool(searches)


def _lookups(scan: Scan) -> list[Lookup]:
    """Return the ways to find the pairs of a scan by its condition, unless it certainly reads few."""
    table = scan.table
    if table.size <= tables.ROWS_FEW or not table.is_current or scan.path.keys is not None:
        return []
    lookups = list(index_choice.candidates(table.record, scan.where))
    return [] if not lookups or _finds_few(lookups[0]) else lookups


def _finds_few(lookup: Lookup) -> bool:
    ranges = lookup.search.ranges
    is_unique = lookup.declared.unique and lookup.has_whole_terms
    return is_unique and len(ranges) <= _FEW_TERMS and not any(is_null(start) for start, _ in ranges)
