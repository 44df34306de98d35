"""Find the commits that belong to one bulk call.

``Store.update``, ``executemany``, IMPORT and a statement with BATCHES can each make many commits, which users think of
as a single change. Each of these commits ends with a line that has the call's random ID
(``commit_statement_format.call_line``). The line also has the revision at which the call began, so a search for the
other commits doesn't have to read the whole history.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Collection, Iterable
from contextlib import suppress
from typing import Final

from kvql_server.engines.base import SYSTEM_NAMESPACE, Compacted, Summary
from kvql_server.model.commit_statement_format import call_of
from kvql_server.statements.show_history.commits import described
from kvql_server.statements.show_history.history_visibility import Sight

_RECONNECT_GAP: Final = 10_000
"""How many revisions before its start a call is searched for. After a reconnect, the server records a new start."""
_REVISION_BYTES: Final = 80


async def same_call(sight: Sight, revision: int) -> set[int]:
    """Return the commits that ``same_call(revision)`` selects."""
    newest = sight.snapshot.revision
    if not 0 < revision <= newest:
        return set()
    storages = [SYSTEM_NAMESPACE, *sight.tables]
    call = await _call_of_commit(sight, storages, revision)
    found = {revision}
    if call is None:
        return found
    call_id, since = call
    until = newest
    while (after := max(0, since - _RECONNECT_GAP)) < until:
        async for other, (_, start) in commits_of(sight, storages, {call_id}, after, until):
            sight.call.work.take(_REVISION_BYTES)
            found.add(other)
            since = min(since, start)
        until = after
    return found


async def _call_of_commit(sight: Sight, storages: Iterable[str], revision: int) -> tuple[str, int] | None:
    for storage in storages:
        async for page in sight.snapshot.commits(storage, revision - 1, revision):
            await sight.call.work.turn()
            if page and (call := call_of(page[0].meta.statements)):
                return call
    return None


async def commits_of(
    sight: Sight, storages: Iterable[str], call_ids: Collection[str], after: int, until: int
) -> AsyncGenerator[tuple[int, tuple[str, int]]]:
    """Yield the commits of these calls between two revisions, each with the result of ``call_of``.

    A commit is yielded once for each storage in which the user can see it.
    """

    def is_sought(lines: str) -> bool:
        call = call_of(lines)
        return call is not None and call[0] in call_ids

    for storage in storages:
        await sight.call.work.turn()
        start = max(after, sight.tables[storage].since) if storage in sight.tables else after
        end = until
        if until == sight.snapshot.revision:  # an old call may be followed by millions of other commits
            end = await sight.snapshot.statements_until(storage, start, is_sought)
        if start >= end:
            continue
        async for page in sight.snapshot.commits(storage, start, end):
            await sight.call.work.turn()
            for commit in page:
                call = call_of(commit.meta.statements)
                if call is not None and call[0] in call_ids and await _is_visible(sight, storage, commit):
                    yield commit.revision, call


async def _is_visible(sight: Sight, storage: str, commit: Summary) -> bool:
    if storage == SYSTEM_NAMESPACE or sight.tables[storage].reach is None:
        return True
    with suppress(Compacted):  # the commit has just left the history
        return await described(sight, {storage: commit}, "") is not None
    return False
