"""Find the bulk calls of which an undo covers only some commits (see ``show_history.bulk_call_grouping``)."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterable
from contextlib import aclosing, closing
from typing import Final

from kvql_server.model.commit_statement_format import call_of
from kvql_server.statements.show_history.bulk_call_grouping import commits_of
from kvql_server.statements.show_history.history_visibility import Sight
from kvql_server.statements.show_history.undone import Requests
from kvql_server.statements.undoing.driver.commits import Commits

_NEARBY: Final = 16


async def find(commits: Commits, statements: Iterable[tuple[int, str]]) -> list[int]:
    """Return a revision of each such call. ``statements`` are those of all chosen commits, each with one revision."""
    revisions: dict[str, int] = {}
    starts = []
    for revision, lines in statements:
        if (call := call_of(lines)) is not None:
            call_id, since = call
            revisions.setdefault(call_id, revision)
            starts.append(since)
    if not revisions:
        return []
    with closing(commits.transaction.newest()) as newest:
        sight = await Sight.read(newest, commits.call, commits.user)
        partial = await _with_remaining_commits(commits, sight, revisions.keys(), min(starts))
    return sorted([revisions[call_id] for call_id in partial])


async def _with_remaining_commits(commits: Commits, sight: Sight, call_ids: Collection[str], since: int) -> set[str]:
    """Return the calls that have a commit which is neither chosen nor already requested."""
    chosen = commits.selected
    first = commits.span[0]
    last = commits.span[-1]
    has_gaps = len(chosen) <= last - first
    partial: set[str] = set()
    undone: Collection[int] = ()
    replayed_after = sys.maxsize
    newest = sight.snapshot.revision
    ranges = [(since, last if has_gaps else first - 1), (last, newest)]
    if first == last:  # another commit of the call is nearly always close by, and finding it ends the search
        ranges[:0] = [(max(since, first - _NEARBY), first - 1), (last, min(newest, last + _NEARBY))]
    for after, until in ranges:
        async with aclosing(commits_of(sight, sight.tables, call_ids, after, until)) as others:
            async for revision, (call_id, _) in others:
                if revision in chosen or call_id in partial:
                    continue
                # the statement has already looked for undos from the first chosen commit on
                may_be_undone = bool(commits.requests.undos) or revision < first - 1
                if may_be_undone and revision <= replayed_after:
                    requests = Requests(sight.snapshot, commits.work)
                    await requests.read(sight.tables.keys(), (), after, open_lines=commits.open_lines)
                    undone = requests.standing.keys()
                    replayed_after = after
                if revision not in undone:
                    partial.add(call_id)
                if len(partial) == len(call_ids):
                    return partial
    return partial
