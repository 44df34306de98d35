"""Read many pairs in a transaction whose writes have spilled, a page at a time."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from typing import Any, Final

from kvql_server.engines.base import Entry, Page, Snapshot
from kvql_server.transaction import spilled_batches

_DENSE: Final = 16
"""A scan reads so many pairs from the layers in the time of one look-up."""


async def stored_entries(snapshot: Snapshot, storage: str, keys: Sequence[str]) -> list[Entry | None]:
    """Do the same as ``get_many``. Scan while the keys are close together: this is faster, and fills no cache."""
    wanted = sorted(keys)
    found: dict[str, Entry | None] = {}
    async for page in snapshot.scan(storage, wanted[0], wanted[-1] + "\0"):
        found.update(iter(page))
        if len(page) and len(found) > _DENSE * (passed := bisect_left(wanted, page.keys[-1])):
            found.update(zip(wanted[passed:], await snapshot.get_many(storage, wanted[passed:]), strict=True))
            break
    return list(map(found.get, keys))


async def overlaid(
    stored: AsyncIterator[Page] | None,
    own: Iterator[spilled_batches.Page],
    over: Callable[[Any, Entry | None], Entry | None],
    reverse: bool,
) -> AsyncIterator[Page]:
    """Merge the sorted pages of a snapshot with those of the writes. ``over`` returns a pair after its write."""
    keys: Sequence[str] = ()
    entries: Sequence[Entry] = ()
    written, writes = next(own, ([], []))
    while stored is not None or keys or written:
        if stored is not None and not keys:
            if (page := await anext(stored, None)) is None:
                stored = None
            elif len(page):
                keys, entries = page.keys, page.entries
            else:
                yield page
            continue
        last = (max if reverse else min)([*keys[-1:], *written[-1:]])
        old = _count_until(keys, last, reverse)
        new = _count_until(written, last, reverse)
        pairs: dict[str, Entry | None] = dict(zip(keys[:old], entries[:old], strict=True))
        for key, write in zip(written[:new], writes[:new], strict=True):
            pairs[key] = over(write, pairs.get(key))
        live = [key for key in sorted(pairs, reverse=reverse) if pairs[key] is not None]
        yield Page(live, list(map(pairs.get, live)))
        keys, entries = keys[old:], entries[old:]
        written, writes = (written[new:], writes[new:]) if new < len(written) else next(own, ([], []))


def _count_until(keys: Sequence[str], last: str, reverse: bool) -> int:
    return bisect_left(keys, True, key=last.__gt__ if reverse else last.__lt__)
