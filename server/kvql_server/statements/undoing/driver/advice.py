"""Write the error for the conflicts of an undo. Its hint is a statement that the user can run as it is."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from decimal import Decimal
from itertools import count
from typing import Final

from kvql import errors
from kvql.errors import Error, Reason
from kvql.language.full_names import own_name
from kvql.language.names import counted, sql_name, sql_table
from kvql.v1 import kvql_pb2 as pb
from kvql.values import NAMESPACE_LENGTH_MAX
from kvql.values.texts import shorten
from kvql_server.catalog.records import NAMESPACE, TYPE
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry
from kvql_server.model.write_metadata import Kind
from kvql_server.sql.expressions.text import text
from kvql_server.statements.undoing.catalog.catalogs import Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import NAMED_MAX, Conflict, Report, Tally
from kvql_server.statements.undoing.side_effects import together
from kvql_server.statements.undoing.values import cells, counters
from kvql_server.statements.undoing.values.trails import Trails
from kvql_server.statements.undoing.values.value_merge import CHANGED_LATER

FORCE: Final = " WITH (FORCE)"
_COMPARED_MAX: Final = 1_000
"""The number of rows and commits up to which a column is compared with the size of other tables."""
_EVIDENCE_MAX: Final = 3
"""The number of later commits that are examined for each column."""


async def refusal(commits: Commits, report: Report) -> Error:
    tally = report.skipped
    unexplained = [conflict for conflict in tally.first if not any(conflict.revisions)]
    revisions = tally.revisions | await _later_definitions(commits, unexplained)
    message = _message(commits.title, tally, revisions)
    remedy = None if report.is_stuck else beside(commits, report) or await _fitting(commits, report)
    error = errors.error(errors.NOT_READY, message, hint=remedy or "undo the later commits first")
    return error.about(reason=Reason.UNDO_CONFLICT, suggestion=remedy)


def _message(title: str, tally: Tally, revisions: set[int]) -> str:
    """Describe the conflicts. ``title`` names the commits to undo, and ``revisions`` are the later ones."""
    summary = f"cannot undo {title} because of {counted(tally.count, 'conflict')}"
    if not revisions:
        return f"{summary}{tally.by_column}: {tally}"
    named = ", ".join(map(str, sorted(revisions)[:NAMED_MAX]))
    rest = " and others" if len(revisions) > NAMED_MAX else ""
    later = f"{'revision' if len(revisions) == 1 else 'revisions'} {named}{rest}"
    first = tally.first[0]
    if tally.count == 1 and first.reason == CHANGED_LATER and first.key is not None and not first.row:
        pair = f"key {shorten(first.key)} in namespace {first.namespace}"
        return f"cannot undo {title}: {pair} was changed again in {later}"
    return f"{summary} with {later}{tally.by_column}: {tally}"


async def _later_definitions(commits: Commits, conflicts: Iterable[Conflict]) -> set[int]:
    """Return the later commits that have written the records of the conflicting objects, or of their tables."""
    found = set()
    for name in {conflict.namespace for conflict in conflicts}:
        for key in (NAMESPACE + name, TYPE + name):
            states = commits.transaction.snapshot.history(SYSTEM_NAMESPACE, key, key + "\0", commits.last)
            found |= {state.revision async for _, state in commits.work.each(states) if state.revision > commits.last}
    return found.difference(commits.chosen or ())


def beside(commits: Commits, report: Report) -> str:
    """Return the statements that restore displaced tables under other names or read them, or an empty text."""
    now = commits.catalogs.now
    statements = []
    for table in together.displaced(commits.catalogs, report):
        namesakes = [one for one in now.dropped.values() if one.name == table.name]
        if max(namesakes, key=lambda one: one.key).id != table.id:
            # RESTORE NAMESPACE would take a later table of this name
            statements.append(f"SELECT * FROM {sql_table(table.name)} AS OF REVISION {commits.before}")
            continue
        stem = table.name[: len(table.name) - len(own_name(table.name)) + NAMESPACE_LENGTH_MAX - 10]
        names = (f"{stem}_old{number if number > 1 else ''}" for number in count(1))
        free = next(name for name in names if name not in now.named and name not in now.sequences)
        statements.append(f"RESTORE NAMESPACE {sql_table(table.name)} AS {sql_table(free)}")
    return "; ".join(statements)


async def _fitting(commits: Commits, report: Report) -> str:
    """Return the statement again, with the clauses that lose no later change."""
    command = commits.call.request.restore_revision
    columns = [(one.namespace, one.column) for one in command.counters]
    for (table, column), conflict in report.skipped.samples.items():
        if (table, column) not in columns and await _is_counter(commits, column, conflict):
            columns.append((table, column))
    return selecting(command) + clauses(columns, command.MERGE) + (FORCE if command.force else "")


def selecting(command: pb.RestoreRevisionCommand) -> str:
    """Return the text of an undo up to the end of its WHERE clause."""
    statement = "RESTORE REVISION"
    if not command.whole_history:
        statement += f" {command.first}"
    if command.HasField("last"):
        statement += f" TO {command.last}"
    if command.HasField("where"):
        statement += f" WHERE {text(command.where, most=sys.maxsize)}"
    return statement


def clauses(
    counted_columns: Iterable[tuple[str, str]], on_conflict: pb.RestoreRevisionCommand.OnConflict.ValueType
) -> str:
    """Return the COUNTERS and ON CONFLICT clauses of an undo, each with a space before it."""
    named = ", ".join([f"{sql_table(table)}.{sql_name(column)}" for table, column in counted_columns])
    found = f" COUNTERS ({named})" if named else ""
    if on_conflict != pb.RestoreRevisionCommand.FAIL:
        found += f" ON CONFLICT {pb.RestoreRevisionCommand.OnConflict.Name(on_conflict).replace('_', ' ')}"
    return found


# ── recognizing counters ──────────────────────────────────────────────────────────────────────────────────────────


async def _is_counter(commits: Commits, column: str, conflict: Conflict) -> bool:
    """Return whether a column is set to follow the size of another table. MERGE would keep such a value."""
    table = commits.catalogs.now.named.get(conflict.namespace)
    if table is None or conflict.key is None or not conflict.revisions:
        return False
    if table.record.fields and not any(one.name == column and counters.is_number(one) for one in table.record.fields):
        return False
    later = [(revision - 1, revision) for revision in sorted(conflict.revisions)[:_EVIDENCE_MAX]]
    if not await _was_set(commits, table, column, conflict.key, later[0][1]):
        return False
    spans = [conflict.span, *later]
    amounts = [await _added(commits, table, column, span) for span in spans]
    for id in commits.written if all(amounts) else ():
        if id != table.id and [await _growth(commits, id[0], span) for span in spans] == amounts:
            return True
    return False


async def _was_set(commits: Commits, table: Relation, column: str, key: str, revision: int) -> bool:
    trails = Trails(commits, table.storage)
    for step in await trails.of(key):
        if step.revision == revision and step.after is not None:
            facts = await trails.facts.of(key, revision, step.before, step.after)
            return facts.kind_at((column,)) is not Kind.ADDED
    return False


async def _added(commits: Commits, table: Relation, column: str, span: tuple[int, int]) -> Decimal | None:
    """Return what some commits have added to a column in all updated rows."""

    def cell(entry: Entry) -> object:
        return cells.of_document(entry.value).get(column) if cells.is_document(entry.value) else entry.value

    amounts: list[Decimal | None] = []
    async for change in commits.changes_between(table.storage, *span):
        if change.previous and change.entry:
            amounts.append(counters.added(cell(change.previous), cell(change.entry)))
        if len(amounts) > _COMPARED_MAX:
            return None
    return sum([one for one in amounts if one and one.adjusted() < 20], Decimal(0))


async def _growth(commits: Commits, storage: str, span: tuple[int, int]) -> int:
    return sum([one.inserted - one.deleted async for one in commits.summaries(storage, *span)])
