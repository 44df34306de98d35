"""Keep the members of a collection consistent with its *head* (the pair under the collection's key) when a statement
writes that pair directly.

**The rule:** members go with a head that is deleted or replaced, and expire with it. Only this package changes the
value of a head.

In a namespace with collections, ``transaction.writing`` records every written key, and ``finish`` applies the rule at
the end of the statement. Batches of PUT and the fast path never call ``finish``, so they leave a statement that meets a
head to the general path.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice

from kvql_server.collections import layout
from kvql_server.collections.heads import NOUNS, Head, is_summary
from kvql_server.collections.member_pairs import PAGE, MemberPairs
from kvql_server.engines.base import Entry, Put
from kvql_server.model.validation import head_error, is_head
from kvql_server.request.running_request import Work
from kvql_server.transaction import Transaction
from kvql_server.transaction.collection_write_tracking import HeadWatch
from kvql_server.transaction.key_pages import FEW_KEYS


async def finish(transaction: Transaction, work: Work) -> None:
    """Apply the rule to the keys that were written since the last call."""
    for storage, watch in list(transaction.writing.head_watches.items()):
        if not watch.is_pending:
            continue
        found: list[tuple[str, Entry | None]] = []
        keys = _pending(transaction, storage, watch)
        while page := list(islice(keys, PAGE)):
            await work.turn()
            olds = await _committed_heads(transaction, storage, page)
            for key, old in zip(page, olds, strict=True):
                if key in watch.changed or old is not None:
                    found.append((key, old))
                elif isinstance(write := transaction.writes.write(storage, key), Put) and is_head(write.value):
                    raise head_error(transaction.name(storage))  # a statement has copied it without its members
        for key, old in found:  # only now, because a write may spill the keys that were being read
            await work.turn()
            await _follow(transaction, MemberPairs(transaction, work, storage, key), storage, old)
        watch.forget()


def _pending(transaction: Transaction, storage: str, watch: HeadWatch) -> Iterator[str]:
    if watch.touched is not None:
        return iter(watch.touched)
    return (write.key for write in transaction.writes.of(storage).values())


async def _committed_heads(transaction: Transaction, storage: str, keys: Sequence[str]) -> list[Entry | None]:
    """Return the heads that the writes replace; None for other pairs. The commit fails if one becomes a head."""
    if storage in transaction.writes.cleared:
        return [None] * len(keys)
    if len(keys) <= FEW_KEYS:
        return await _heads_of_page(transaction, storage, keys)
    pages = transaction.reading.key_pages(storage, keys, PAGE)
    return [head async for page in pages for head in await _heads_of_page(transaction, storage, page)]


async def _heads_of_page(transaction: Transaction, storage: str, keys: Sequence[str]) -> list[Entry | None]:
    olds = await transaction.reading.stored(storage, keys)
    if transaction.guards.is_tracked:
        for key, old in zip(keys, olds, strict=True):
            transaction.guards.reads.keys.setdefault((storage, key), 0 if old is None else old.revision)
        transaction.writing.widen_guards()
    return [old if old is not None and is_head(old.value) else None for old in olds]


async def _follow(transaction: Transaction, members: MemberPairs, storage: str, old: Entry | None) -> None:
    write = transaction.writes.write(storage, members.key)
    if write is None:  # it was taken back
        return
    if transaction.reading.lives(write):
        if is_head(write.value):
            await members.set_expiry(write.expires_at)
            return
        if await _writes_summary_back(write, members, old):
            raise head_error(transaction.name(storage))
    await members.delete_all()
    await members.set_expiry(None)


async def _writes_summary_back(write: Put, members: MemberPairs, old: Entry | None) -> bool:
    if not members.is_written:
        return old is not None and is_head(old.value) and is_summary(write.value, Head.of(old.value).kind)
    # The committed head may be outdated, and the write has replaced any newer one. Only the members show its kind.
    named = next((kind for kind in NOUNS if is_summary(write.value, kind)), None)
    if named is None:
        return False
    tag = layout.TAGS[named]
    return await anext(members.pages(tag, tag + layout.AFTER), None) is not None
