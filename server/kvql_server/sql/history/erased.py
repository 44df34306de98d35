"""Help the statements that bring earlier states back to get along with PURGE FROM."""

from __future__ import annotations

from typing import Final

from kvql.language.names import counted
from kvql.result import Notice
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry, Removed
from kvql_server.request.running_request import Work
from kvql_server.transaction import Transaction

LAST_PURGE: Final = "purged"
"""The system key that each PURGE FROM writes. Only its revision counts."""


async def last(transaction: Transaction) -> int:
    """Return the revision of the last PURGE FROM, or 0. If another one comes before the commit, this fails: it might
    bring an erased row back."""
    entry = await transaction.get(SYSTEM_NAMESPACE, LAST_PURGE) if transaction.abilities.erases_rows else None
    return 0 if entry is None else entry.revision


async def note(transaction: Transaction) -> None:
    await last(transaction)
    transaction.put(SYSTEM_NAMESPACE, LAST_PURGE, None, None)


async def count(transaction: Transaction, storage: str, after: int, work: Work) -> int:
    """Return how many of the changes after a revision PURGE FROM has erased."""
    total = 0
    if await last(transaction) > after:
        async for page in transaction.snapshot.commits(storage, after, transaction.revision):
            await work.turn()
            total += sum([commit.erased for commit in page])
    return total


async def lacks_beginning(transaction: Transaction, storage: str, key: str, now: Entry, after: int) -> bool:
    """Return whether PURGE FROM has erased the first states of a row, so that it only seems newer than a revision."""
    if now.version == 1:
        return False
    async for page in transaction.snapshot.history(storage, key, key + "\0", after):
        for state in page.entries:
            if type(state) is not Removed:
                is_cut: bool = state.version > 1
                return is_cut
    return False


def skipped(changes: int) -> Notice:
    return Notice(f"skipped {counted(changes, 'change')} to rows that were erased by PURGE")
