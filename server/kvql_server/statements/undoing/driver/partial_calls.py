"""Warn if an undo covers only some of the commits that one bulk call has made (see
``show_history.bulk_call_grouping``)."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterable
from contextlib import aclosing, closing
from typing import Final

from kvql.errors import DOUBT, Reason
from kvql.language.names import counted
from kvql.result import Notice
from kvql_server.model.commit_statement_format import call_of
from kvql_server.statements.show_history.bulk_call_grouping import commits_of
from kvql_server.statements.show_history.history_visibility import Sight
from kvql_server.statements.show_history.undone import Replay
from kvql_server.statements.undoing.driver import advice
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import Report
from kvql_server.statements.undoing.findings import Group

_CALLS_MAX: Final = 100
"""The number of calls that one hint names."""
_NEARBY: Final = 16


async def report_all(commits: Commits, report: Report, statements: Iterable[tuple[int, str]]) -> None:
    """Add the notice to the report. ``statements`` are those of all chosen commits, each with one revision."""
    revisions: dict[str, int] = {}
    starts = []
    for revision, lines in statements:
        if (call := call_of(lines)) is not None:
            call_id, since = call
            revisions.setdefault(call_id, revision)
            starts.append(since)
    if not revisions:
        return
    with closing(commits.transaction.newest()) as newest:
        sight = await Sight.read(newest, commits.call, commits.user)
        partial = await _with_remaining_commits(commits, sight, revisions.keys(), min(starts))
    if partial:
        report.add(Group.NOT_UNDONE, _notice(commits, sorted([revisions[call_id] for call_id in partial])))


async def _with_remaining_commits(commits: Commits, sight: Sight, call_ids: Collection[str], since: int) -> set[str]:
    """Return the calls that have a commit which is neither chosen nor already undone."""
    chosen = range(commits.before + 1, commits.last + 1) if commits.chosen is None else commits.chosen
    first = min(chosen)
    last = max(chosen)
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
                # ``earlier`` has already looked for undos from the first chosen commit on
                may_be_undone = commits.earlier.oldest > 0 or revision < first - 1
                if may_be_undone and revision <= replayed_after:
                    replay = await Replay.read(sight, after, commits.transaction.writes)
                    undone = (await replay.run()).commits
                    replayed_after = after
                if revision not in undone:
                    partial.add(call_id)
                if len(partial) == min(len(call_ids), _CALLS_MAX):
                    return partial
    return partial


def _notice(commits: Commits, revisions: list[int]) -> Notice:
    if len(revisions) == 1:
        message = f"the other commits of the bulk call that made revision {revisions[0]}"
    else:
        message = f"the other commits of {counted(len(revisions), 'bulk call')} that this undo covers only in part"
    condition = " OR ".join([f"same_call({revision})" for revision in revisions])
    command = commits.call.request.restore_revision
    counters = [(one.namespace, one.column) for one in command.counters]
    hint = f"RESTORE REVISION WHERE {condition}{advice.clauses(counters, command.on_conflict)}"
    return Notice(message, hint, DOUBT).about(reason=Reason.PARTIAL_CALL)
