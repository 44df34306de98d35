"""Find the commits that ``unreviewed()`` selects, and warn if the history has lost some of them.

Administrators see the ledger (``catalog.review_ledger``) of every user, and other users see only their own.
"""

from __future__ import annotations

from collections.abc import Collection

from kvql import errors
from kvql.errors import Reason
from kvql.language.names import counted
from kvql.result import Notice, WarningNotice
from kvql_server.catalog.review_ledger import Ledger, UnreviewedCommit, storage_hash
from kvql_server.engines.base import SYSTEM_NAMESPACE, members_storage
from kvql_server.statements.show_history.history_visibility import Sight
from kvql_server.system.user_limits import MAX_UNREVIEWED_ROWS
from kvql_server.transaction import Transaction


async def find(transaction: Transaction, sight: Sight, revisions: range) -> tuple[Collection[int], list[Notice]]:
    """Return the unreviewed commits in a range, with a notice if the caller sees no user who could have any."""
    ledgers = await _ledgers(transaction, sight)
    if not ledgers and sight.subject.is_admin:
        return (), [Notice(f"unreviewed() selects nothing, because no user has {MAX_UNREVIEWED_ROWS}")]
    if not ledgers:
        return (), [Notice("unreviewed() selects nothing, because only administrators can review other users")]
    found: list[int] = []
    for ledger in ledgers.values():
        found += [one.revision async for one in ledger.commits(sight.call.work.turn) if one.revision in revisions]
    return found, []


async def loss_warnings(
    transaction: Transaction, sight: Sight, users: Collection[str] | None, revisions: range, times: range
) -> list[Notice]:
    """Warn about unreviewed commits whose history is incomplete. If ``users`` is None, check every user."""
    ledgers = await _ledgers(transaction, sight)
    names = [name for name in ledgers if users is None or name in users]
    floors = await _floors(sight) if names else {}
    # an administrator sees every table that still has a history, so any other one has been erased
    unknown_floor = transaction.revision if sight.subject.is_admin else 0
    warnings = []
    for name in names:
        recorded = ledgers[name].commits(sight.call.work.turn)
        commits = [one async for one in recorded if one.revision in revisions and one.time in times]
        purged = await _purged_revisions(sight, commits)
        lost = []
        for commit in commits:
            await sight.call.work.turn()
            has_expired = any(commit.revision <= floors.get(one, unknown_floor) for one in commit.storages)
            if has_expired or commit.revision in purged:
                lost.append(commit.revision)
        if lost:
            warnings.append(_warning(name, lost))
    return warnings


async def _purged_revisions(sight: Sight, commits: list[UnreviewedCommit]) -> set[int]:
    """Return the revisions, among these commits or between them, from which PURGE FROM has erased a change."""
    written = {storage for commit in commits for storage in commit.storages}
    purged: set[int] = set()
    for storage, table in sight.tables.items():
        if table.reach is None and storage_hash(storage) in written:
            async for page in sight.snapshot.commits(storage, commits[0].revision - 1, commits[-1].revision):
                await sight.call.work.turn()
                purged.update(summary.revision for summary in page if summary.erased)
    return purged


def _warning(user: str, lost: list[int]) -> Notice:
    where = f"revision {lost[0]}" if len(lost) == 1 else f"revisions {lost[0]} to {lost[-1]}"
    return WarningNotice(
        f"the history no longer contains some changes from {counted(len(lost), 'unreviewed commit')} by "
        f"{user} ({where})",
        "these changes can't be shown or undone; compare the data with a backup before you accept them",
        sqlstate=errors.WARNING,
    ).about(reason=Reason.UNREVIEWED_HISTORY_LOST, subject=user)


async def _ledgers(transaction: Transaction, sight: Sight) -> dict[str, Ledger]:
    return {
        name: Ledger(transaction, name)
        for name, user in await sight.call.access.catalog.users(transaction)
        if MAX_UNREVIEWED_ROWS in user.limits and (sight.subject.is_admin or name == sight.subject.name)
    }


async def _floors(sight: Sight) -> dict[str, int]:
    """Return the last revision that has left the history of each visible storage, by its ``storage_hash``."""
    floors = {storage_hash(SYSTEM_NAMESPACE): (await sight.call.engine.find_oldest(SYSTEM_NAMESPACE))[0]}
    for storage, table in sight.tables.items():
        await sight.call.work.turn()
        for part in (storage, members_storage(storage)) if table.record.has_collections else (storage,):
            oldest, _ = await sight.call.engine.find_oldest(part)
            floors[storage_hash(part)] = max(oldest, table.since)  # a new table can reuse an erased one's storage
    return floors
