"""Find the paths that a bound plan reads in each of its tables (``sql.history.recorded_reads``)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, cast

from kvql.language.names import KEY, MEMBER, SCORE
from kvql.v1 import kvql_pb2 as pb
from kvql_server.model.read_digests import FIELD
from kvql_server.model.write_metadata import Path
from kvql_server.sql.expressions.trees import Node, walk
from kvql_server.sql.history import recorded_reads
from kvql_server.sql.planning.names import Pairs
from kvql_server.transaction.read_digest import Returned

if TYPE_CHECKING:
    from kvql_server.sql.operators.member_tables import MemberTable
    from kvql_server.sql.planning.queries import Planner
    from kvql_server.sql.planning.writes import BoundWrite


def storage_of(source: Pairs) -> str:
    return source.table.record.storage_of(source.table.namespace)


def existence_of(source: Pairs) -> Path:
    return (recorded_reads.MEMBERS,) if source.table.of_members else (recorded_reads.EXISTENCE,)


def names_in(trees: Iterable[Node]) -> list[Node]:
    return [node for node in walk(trees, bool) if node.reference is not None]


def key_columns(source: Pairs) -> set[Path]:
    record = source.table.record
    return {(name,) for name in record.primary_key.columns} if record.keyed and record.primary_key else set()


def paths_of(source: Pairs, names: Iterable[Node], *, of_any_state: bool = False) -> set[Path]:
    """Return the paths of the names that belong to a source. Leave out the key, which identifies the pair."""
    paths: set[Path] = set()
    key = key_columns(source)
    for reference in [node.reference for node in names]:
        if reference is None or not (
            reference.slot is source.entries or (of_any_state and reference.columns is not None)
        ):
            continue
        found = reference.found
        if found.column in (KEY, MEMBER) or found.path in key:
            continue
        if source.table.of_members:
            paths.add(
                (recorded_reads.MEMBERS, SCORE) if found.column == SCORE else (recorded_reads.MEMBERS, *found.path)
            )
        else:
            paths.add(recorded_reads.path_of(found.column, found.path))
    return paths


def selects_rows(planner: Planner, source: Pairs) -> bool:
    """Return whether a query uses only some rows of a current table: by a key, a condition, a join or a limit."""
    table = source.table
    if not table.is_current or table.lent is not None:
        return False
    if planner.context.call.request.update_rows.lease_ms:  # TAKE depends only on the jobs that it writes
        return False
    for scan in planner.context.scans:
        if scan.entries is source.entries and (scan.conditions or scan.may_stop or not scan.is_whole):
            return True
    # a join or a correlated subquery compares a column with one of another table
    compared = [*planner.binder.compared]
    for node in walk(planner.binder.roots, bool):
        compares_columns = node.op == pb.OP_EQ and all(child.slots for child in node.children)
        if compares_columns and any(slot not in source.slots for slot in node.slots):
            compared += node.children
    return any(name.reference and name.reference.slot in source.slots for name in names_in(compared))


def mark_returned(planner: Planner, *, is_write: bool) -> None:
    """Tell the tables of a plan which of their fields reach the client. They then report their reads to the digest.

    A write reports its target if it has RETURNING, and the tables of which it uses only some rows. Its statement
    lines describe all other reads (``planning.write_column_usage``).
    """
    write = planner.write
    names = names_in([*planner.binder.roots, *planner.binder.compared, *planner.passed_on])
    is_query = write is None and not is_write
    for source in planner.pairs:
        is_target = write is not None and source is write.target
        if is_query or (not is_target and selects_rows(planner, source)):
            _mark(planner, source, paths_of(source, names))
    if write is not None and write.command.returning and isinstance(write.target, Pairs):
        _mark(planner, write.target, _returned_by(planner, write, write.target))


def mark_audited(planner: Planner) -> None:
    """Tell the secret tables of a plan whether it reads their values. A write only does so with RETURNING."""
    write = planner.write
    names = names_in([*planner.binder.roots, *planner.binder.compared, *planner.passed_on])
    for source in planner.pairs:
        if not source.table.record.is_secret:
            continue
        # the type of a value doesn't reveal it
        revealing = [node for node in names if node.reference and node.reference.found.column != "key.type"]
        if write is not None and source is write.target:
            is_read = bool(write.command.returning)
        else:
            of_values = (recorded_reads.VALUE, recorded_reads.MEMBERS)
            is_read = source.table.of_members or any(
                not path or path[0] in of_values for path in paths_of(source, revealing)
            )
        table = cast("MemberTable", source.table).heads if source.table.of_members else source.table
        table.is_audited |= is_read


def _returned_by(planner: Planner, write: BoundWrite, target: Pairs) -> set[Path]:
    """Return the paths on which the result of RETURNING depends."""
    assigning = {node for one in write.assignments for node in one.nodes}
    names = names_in([root for root in planner.binder.roots if root not in assigning])
    constant = {
        (recorded_reads.VALUE, *one.target.path)
        for one in write.assignments
        if one.target.column in ("", "value") and one.value is not None and not (one.value.slots or one.subscripts)
    }
    # the new row doesn't show the old value of a field that gets a constant
    return paths_of(target, names) | (paths_of(target, names, of_any_state=True) - constant)


def _mark(planner: Planner, source: Pairs, paths: set[Path]) -> None:
    table = source.table
    if table.of_members:
        table = cast("MemberTable", table).heads  # only a MemberTable sets ``of_members``
        paths = {(recorded_reads.MEMBERS,)}
    if not table.is_current or table.lent is not None:
        return
    if table.returned is not None:  # several sources share the table
        paths = paths.union(recorded_reads.paths_in(table.returned.fields, FIELD))
    record = table.record
    of_indexes = [
        (recorded_reads.VALUE, *path[1:])
        for index in record.indexes
        for path in recorded_reads.of_index(index, record.fields)
    ]
    indexed = [path for path in paths if recorded_reads.overlap([path], of_indexes)]
    is_filtered = _is_filtered(planner, source)
    table.returned = Returned(storage_of(source), _fields(paths), _fields(indexed), is_filtered)


def _fields(paths: Iterable[Path]) -> str:
    return " ".join(recorded_reads.words(FIELD, list(paths)))


def _is_filtered(planner: Planner, source: Pairs) -> bool:
    """Return whether the query may drop rows that it has scanned, because of a condition, a join or a limit."""
    for scan in planner.context.scans:
        if scan.table is not source.table:
            continue
        if scan.may_stop or paths_of(source, names_in(scan.conditions)):
            return True
        if scan.is_whole and (scan.conditions or len(planner.pairs) > 1):
            return True
    return False
