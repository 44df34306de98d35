"""Count the rows that an undo leaves wrong without a conflict, because other commits have reshaped their table.

A merge compares the states of one row. It does not see that a migration has passed over a deleted row, or has carried a
wrong value to another place. The right result cannot be known then, so each such finding is only a notice.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Hashable, Mapping

from kvql.errors import DOUBT
from kvql.language.names import counted, listed, sql_table
from kvql.result import Notice
from kvql_server.catalog import column_history
from kvql_server.engines.base import Summary
from kvql_server.sql.history.recorded import statements_of
from kvql_server.statements.undoing.catalog.catalogs import Id, Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import Report
from kvql_server.statements.undoing.findings import Group
from kvql_server.statements.undoing.side_effects import readers
from kvql_server.statements.undoing.values import cells
from kvql_server.statements.undoing.values.namespace_undo import PairUndo
from kvql_server.statements.undoing.values.trails import Trails


async def report_all(
    commits: Commits, report: Report, undos: Mapping[Id, PairUndo], target: Mapping[Id, Relation]
) -> None:
    """Add the notices for one part to the report, after its last attempt."""

    def add(group: Group, notice: Notice | None) -> None:
        if notice is not None:
            report.add(group, notice._replace(sqlstate=DOUBT))

    for id, table in commits.catalogs.now.live.items():
        undo = undos.get(id)
        if commits.may_read(table):
            add(Group.COMPUTED, await _under_wrong_definition(commits, table))
        is_written = undo is not None and id in commits.written and not undo.is_held
        if not (is_written or id not in target) or table.record.query or not commits.may_read(table):
            continue
        if undo is None:
            add(Group.NOT_UNDONE, await _deleted_from_successor(commits, table, target))
            continue
        add(Group.COMPUTED, _replaced(commits, table, target))
        add(Group.NOT_UNDONE, await _missed_updates(commits, table, undo.returned))
        add(Group.COMPUTED, await _newer_than_scaling(commits, table))
        add(Group.NOT_UNDONE, await _dropped_columns(commits, report, table))


async def _staying(commits: Commits, table: Relation, after: int) -> AsyncIterator[Summary]:
    """Yield the commits of a table after a revision that are not undone, the newest one first."""
    async for commit in commits.summaries(table.storage, after):
        if commits.stays(commit.revision):
            yield commit


async def _under_wrong_definition(commits: Commits, table: Relation) -> Notice | None:
    """Name the commits whose rows may have got a wrong default or time to live, or were cast to a wrong type."""
    before, after, _ = [catalog.stored(table.id) for catalog in commits.catalogs]
    if before is None or after is None:
        return None
    revisions = sorted(await readers.under_definition(commits, before, after, commits.last))
    if not revisions:
        return None
    return readers.notice(commits, revisions, f"written to {table.title} while the undone schema change was in effect")


def outdated_views(commits: Commits, target: Mapping[Id, Relation]) -> dict[Hashable, Notice]:
    """Name the materialized views whose rows were computed from undone changes, also through other views."""
    named = {table.name: table for table in target.values()}
    waiting = [target[id].name for id in commits.written if id in target]
    found: dict[Hashable, Notice] = {}
    for name in waiting:  # the list grows
        table = named[name]
        waiting += [reader for reader in table.record.readers if reader in named and reader not in waiting]
        then = commits.earliest.stored(table.id)
        if not table.record.refresh or (then is not None and then.record.refresh == table.record.refresh):
            continue
        if commits.may_read(table):
            message = f"{table.title} may be out of date: it was last refreshed before this undo"
            found[table.id] = Notice(message, f"REFRESH MATERIALIZED VIEW {sql_table(name)}", DOUBT)
        else:
            found[None] = Notice(
                "another user's materialized view may be out of date", "ask an administrator to refresh it", DOUBT
            )
    return found


async def _deleted_from_successor(commits: Commits, table: Relation, target: Mapping[Id, Relation]) -> Notice | None:
    """Count the later deletions from a dropped table, if the table that it has replaced takes its name again."""
    if not any(other.name == table.name for other in target.values()):
        return None
    later = [one.deleted async for one in _staying(commits, table, commits.last) if not one.expired]
    if not (count := sum(later)):
        return None
    message = f"later commits deleted {counted(count, 'row')} from {table.title}, which this undo drops"
    return Notice(message, f"the restored {table.title} may still contain these rows; if so, delete them again")


def _replaced(commits: Commits, table: Relation, target: Mapping[Id, Relation]) -> Notice | None:
    """Report a table whose name has passed to another one, as after a rebuild."""
    then = commits.earliest.live.get(table.id)
    if then is None or then.name == target[table.id].name:
        return None
    if not any(other.name == then.name and commits.may_read(other) for other in target.values()):
        return None
    message = f"{then.title} has since been renamed to {target[table.id].name}, so the changes are undone there"
    return Notice(
        message, f"{then.name} is now a different table, and any rows that were copied to it are not restored"
    )


async def _missed_updates(commits: Commits, table: Relation, returned: Counter[int]) -> Notice | None:
    """Count the restored rows that were absent when a commit updated all rows, or may have filled an added column."""
    if not returned:
        return None
    oldest = min(returned)
    past = await column_history.of(commits.transaction, table.record)
    added = {one.step.number: one.step.revision for one in past.since(oldest) if one.before is None}
    columns = {one.name: added[one.number] for one in table.record.fields if one.number in added and not one.generated}
    size = commits.call.engine.size(table.storage)[0]
    async for commit in commits.summaries(table.storage, oldest):
        size -= commit.inserted - commit.deleted  # the size before this commit
        is_whole = commit.updated >= size
        if not commit.updated or not (is_whole or columns) or not commits.stays(commit.revision):
            continue
        # an ALTER and an undo can also count as updates of rows
        updates = [write for write in statements_of(commit.meta.statements) if write.updates]
        filled = [
            name
            for name, revision in columns.items()
            if revision <= commit.revision and any(name in write.assigned for write in updates)
        ]
        # in a table of one row, each update is one of all rows
        if filled or (is_whole and any(size > 1 or write.is_whole for write in updates)):
            count = sum([count for revision, count in returned.items() if revision < commit.revision])
            what = f"set the new column {listed(filled)}" if filled else "updated all rows"
            restored = counted(count, "restored row")
            message = f"{restored} did not receive the update in revision {commit.revision}, which {what}"
            return Notice(f"{table.title}: {message}", "run the later updates again on the restored rows")
    return None


async def _newer_than_scaling(commits: Commits, table: Relation) -> Notice | None:
    """Count the rows that were inserted after an undone commit had multiplied or divided a column of all rows."""
    then = commits.earliest.live.get(table.id) or table
    for revision, statements in commits.traces.statements():
        for write in statements_of(statements):
            if not (write.updates and write.is_whole and write.scaled and write.table == then.name):
                continue
            if count := sum([one.inserted async for one in _staying(commits, table, revision)]):
                message = (
                    f"later commits inserted {counted(count, 'row')} after revision {revision} rescaled "
                    f"{write.scaled[0]}"
                )
                return Notice(
                    f"{table.title}: {message}",
                    "the undo does not change these rows, so check that their values use the right unit",
                )
    return None


async def _dropped_columns(commits: Commits, report: Report, table: Relation) -> Notice | None:
    """Count the rows whose earlier values cannot come back, because their columns were dropped later."""
    past = await column_history.of(commits.transaction, table.record)
    present = {field.number for field in table.record.fields}
    shapes: dict[int, cells.Shape] = {}
    for change in past.since(commits.before):
        revision = change.step.revision
        if change.after is None and change.step.number not in present and not commits.is_chosen(revision):
            then = past.fields_at(revision - 1)
            gone = [field for field in then if field.number not in present]
            shapes[revision] = cells.Shape(past, revision - 1, then, gone)
    if not shapes:
        return None
    count = 0
    names: set[str] = set()
    async for key, episodes in commits.work.each(Trails(commits, table.storage).episodes(sorted(shapes))):
        changed = set()
        for episode in episodes:
            shape = next((one for revision, one in shapes.items() if revision > episode.until), None)
            if shape is not None and episode.before is not None:
                old = shape.cells(episode.before)
                new = {} if episode.after is None else shape.cells(episode.after)
                changed.update([name for name in shape.fields if old.get(name) != new.get(name)])
        if changed:  # an undo that brings the columns back must retry the row
            report.unreverted.add_row(table.storage, key, episodes, is_whole=False)
        count += bool(changed)
        names |= changed
    if not count:
        return None
    message = f"{counted(count, 'row')} had changes in columns that were dropped later: {listed(sorted(names))}"
    hint = f"check any values computed from these columns; to read the old data, use AS OF REVISION {commits.before}"
    return Notice(f"{table.title}: {message}", hint)
