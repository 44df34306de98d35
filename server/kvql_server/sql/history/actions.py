"""Find the facts of a statement that its request shows: what it can do to rows (``model.commit_statement_format``).

``planning.write_column_usage`` adds those that need the meaning of names. As for the text, the request is not checked
yet.
"""

from __future__ import annotations

from typing import Final

from kvql.errors import Error
from kvql.language.names import exact
from kvql.v1 import kvql_pb2 as pb
from kvql.values import NAMESPACE_LENGTH_MAX
from kvql_server.model import commit_statement_format
from kvql_server.request.context import SUBQUERIES_MAX
from kvql_server.sql.expressions.decoding import nodes_with

_BY_COMMAND: Final[dict[str | None, str]] = {
    **dict.fromkeys(("create_namespace", "create_view"), commit_statement_format.INSERTS),
    **dict.fromkeys(
        ("create_index", "comment_on", "create_sequence", "create_schema", "create_type"),
        commit_statement_format.NO_ROWS,
    ),
    **dict.fromkeys(
        ("restore", "restore_namespace"), commit_statement_format.ANY_WRITE + commit_statement_format.RESTORES
    ),
    "alter_namespace": commit_statement_format.MOVES,
    "truncate": commit_statement_format.DELETES,
}
_PLANNED: Final = ("insert", "update_rows", "delete_rows", "merge", "writing_select")


def lines_of(request: pb.Request, in_use: str, names: list[str], text: str) -> str:
    """Return the line with the text of a statement, and those for the tables that it writes."""
    if request.WhichOneof("command") not in _PLANNED:
        return commit_statement_format.line_of(names, text, _of_other(request))
    nested = [query.write for query in request.queries[:SUBQUERIES_MAX] if query.HasField("write")]
    writes = [write for one in (request, *nested) if (write := _of_rows(one, request, in_use))]
    if [table for table, _ in writes] == names and len(names) == 1:  # the usual case needs no second line
        return commit_statement_format.line_of(names, text, writes[0][1])
    further = [commit_statement_format.line_of([table], "", facts) for table, facts in writes]
    return "".join([commit_statement_format.line_of(names, text, commit_statement_format.NOTHING), *further])


def proposes_several(insert: pb.InsertCommand) -> bool:
    """Return whether an INSERT may write one row and skip another, so that it reads more pairs than it writes."""
    return insert.HasField("select") or (len(insert.values.types) > insert.width and not insert.separate_rows)


def _of_rows(write: pb.Request, whole: pb.Request, in_use: str) -> tuple[str, str] | None:
    """Return the table in which a write inserts or deletes, with these facts."""
    match write.WhichOneof("command"):
        case "insert":
            table = write.insert.namespace
            facts = (
                commit_statement_format.ANY_WRITE
                if write.insert.resolution == "REPLACE"
                else commit_statement_format.INSERTS
            )
        case "delete_rows":
            table = write.delete_rows.namespace
            facts = (
                commit_statement_format.DELETES + commit_statement_format.DRAINS
                if write.delete_rows.members
                else commit_statement_format.DELETES
            )
        case "merge":
            table = write.merge.namespace
            signs = {"INSERT": commit_statement_format.INSERTS, "DELETE": commit_statement_format.DELETES}
            facts = "".join(sorted({signs.get(clause.action, "") for clause in write.merge.clauses}))
        case _:
            return None
    table = table[: 2 * NAMESPACE_LENGTH_MAX + 1] or in_use
    if commit_statement_format.INSERTS in facts and table in _sources(write, whole, in_use):
        facts += commit_statement_format.COPIES
    return (table, facts) if facts else None


def _sources(write: pb.Request, whole: pb.Request, in_use: str) -> set[str]:
    """Return the tables from whose present, earlier or deleted rows a write may compute new ones."""
    found = {source.name for source in write.merge.sources}
    for query in (write.insert.select, *whole.queries[:SUBQUERIES_MAX]):
        found.add(in_use if query.from_session else query.namespace)
        found.add(query.write.delete_rows.namespace)
        found.update([source.name for source in query.sources], [join.namespace for join in query.joins])
        if any(source.HasField("show_diff") for source in query.sources):  # it can have the rows of any table
            found.add(write.insert.namespace or write.merge.namespace or in_use)
    return found


def _of_other(request: pb.Request) -> str:
    kind = request.WhichOneof("command")
    if kind == "restore_revision":
        undo = request.restore_revision
        if undo.whole_history:  # it adds an ``undo_line`` when it has found its commits
            return commit_statement_format.NOTHING
        return _of_undo(undo, undo.first, undo.last if undo.HasField("last") else undo.first)
    if kind == "alter":
        return (
            f"{commit_statement_format.MOVES} {commit_statement_format.READS_OWN}"
            if any(map(_mixes_columns, request.alter.actions))
            else commit_statement_format.MOVES
        )
    return _BY_COMMAND.get(kind, commit_statement_format.ANY_WRITE)


def undo_line(undo: pb.RestoreRevisionCommand, first: int, last: int) -> str:
    """Return the line with the facts of an undo that names no range, and whose oldest and newest commits are given."""
    return commit_statement_format.line_of((), "", _of_undo(undo, first, last))


def _of_undo(undo: pb.RestoreRevisionCommand, first: int, last: int) -> str:
    facts = commit_statement_format.ANY_WRITE + commit_statement_format.RESTORES
    if not undo.HasField("where"):
        facts += commit_statement_format.WHOLE
    if undo.on_conflict == undo.DO_UPDATE:
        facts += commit_statement_format.FORCES
    return f"{facts} {commit_statement_format.UNDOES}{first}.{last}"


def _mixes_columns(action: pb.Alteration) -> bool:
    """Return whether USING computes a column from another one."""
    try:
        names = [node.parts[0] for node in nodes_with(action.using, (pb.OP_COLUMN,))]
    except Error:  # the statement reports it
        return False
    return any(exact(name).lower() != action.name.lower() for name in names)
