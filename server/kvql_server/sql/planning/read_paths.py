"""Find the paths that a bound plan reads in each of its tables (``sql.history.reads``)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from kvql.language.names import KEY, MEMBER, SCORE
from kvql_server.model.digests import FIELD
from kvql_server.model.facts import Path
from kvql_server.sql.expressions.trees import Node, walk
from kvql_server.sql.history import reads
from kvql_server.sql.planning.names import Pairs
from kvql_server.transaction.read_digest import Returned

if TYPE_CHECKING:
    from kvql_server.sql.planning.queries import Planner
    from kvql_server.sql.planning.writes import BoundWrite


def storage_of(source: Pairs) -> str:
    return source.table.record.storage_of(source.table.namespace)


def existence_of(source: Pairs) -> Path:
    return (reads.MEMBERS,) if source.table.of_members else (reads.EXISTENCE,)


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
            paths.add((reads.MEMBERS, SCORE) if found.column == SCORE else (reads.MEMBERS, *found.path))
        else:
            paths.add(reads.path_of(found.column, found.path))
    return paths


def mark_returned(planner: Planner, *, is_write: bool) -> None:
    """Tell the tables of a plan which of their fields reach the client. They then report their reads to the digest.

    Of a write, only the target with RETURNING counts. Its statement line has all other reads (``planning.facts``).
    """
    write = planner.write
    names = names_in([*planner.binder.roots, *planner.binder.compared, *planner.passed_on])
    if write is None and not is_write:
        for source in planner.pairs:
            _mark(planner, source, paths_of(source, names))
    elif write is not None and write.command.returning and isinstance(write.target, Pairs):
        _mark(planner, write.target, _returned_by(planner, write, write.target))


def _returned_by(planner: Planner, write: BoundWrite, target: Pairs) -> set[Path]:
    """Return the paths on which the result of RETURNING depends."""
    assigning = {node for one in write.assignments for node in one.nodes}
    names = names_in([root for root in planner.binder.roots if root not in assigning])
    constant = {
        (reads.VALUE, *one.target.path)
        for one in write.assignments
        if one.target.column in ("", "value") and one.value is not None and not (one.value.slots or one.subscripts)
    }
    # the new row doesn't show the old value of a field that gets a constant
    return paths_of(target, names) | (paths_of(target, names, of_any_state=True) - constant)


def _mark(planner: Planner, source: Pairs, paths: set[Path]) -> None:
    table = source.table
    if table.of_members:
        table = table.heads  # type: ignore[attr-defined]  # it is a MemberTable
        paths = {(reads.MEMBERS,)}
    if not table.is_current or table.lent is not None:
        return
    if table.returned is not None:  # several sources share the table
        paths = paths.union(reads.paths_in(table.returned.fields, FIELD))
    record = table.record
    of_indexes = [(reads.VALUE, *path[1:]) for index in record.indexes for path in reads.of_index(index, record.fields)]
    indexed = [path for path in paths if reads.overlap([path], of_indexes)]
    is_filtered = _is_filtered(planner, source)
    table.returned = Returned(storage_of(source), _fields(paths), _fields(indexed), is_filtered)


def _fields(paths: Iterable[Path]) -> str:
    return " ".join(reads.words(FIELD, list(paths)))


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
