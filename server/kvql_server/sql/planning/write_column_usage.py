"""Find the metadata (*facts*) that only the bound plan of a write reveals: the paths that it reads, and the columns
that it updates.

A view or a quoted name makes no difference here, because each name already refers to the slot of a table.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from kvql.language.names import KEY, MEMBER, SCORE
from kvql.v1 import kvql_pb2 as pb
from kvql_server.model import commit_statement_format
from kvql_server.model.write_metadata import Path
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions.code_fragments import NEGATED
from kvql_server.sql.expressions.trees import VOLATILE, Node, terms_of, walk
from kvql_server.sql.history import as_of, recorded_reads
from kvql_server.sql.history.actions import proposes_several
from kvql_server.sql.history.effects import Write, inputs_of, needs_value
from kvql_server.sql.planning.names import Pairs
from kvql_server.sql.planning.read_paths import existence_of, key_columns, names_in, paths_of, selects_rows, storage_of
from kvql_server.sql.planning.table_opening import View

if TYPE_CHECKING:
    from kvql_server.sql.planning.queries import Planner
    from kvql_server.sql.planning.writes import Assignment, BoundWrite

_PRODUCTS: Final = (pb.OP_MULTIPLY, pb.OP_DIVIDE)


def lines_of(planner: Planner) -> str:
    """Return the lines that the commit keeps for a plan of one of its writes, or of a query inside that."""
    write = planner.write
    names = names_in([*planner.binder.roots, *planner.binder.compared, *planner.passed_on])
    searched: dict[tuple[str, str], set[Path]] = {}
    for source in planner.pairs:
        if source.table.lent is None and (write is None or source is not write.target):
            paths = searched.setdefault((storage_of(source), _kind_of_search(planner, source)), set())
            paths.update(paths_of(source, names), [existence_of(source)])
    for query in planner.queries.values():
        for at, other in query.others.items():
            if isinstance(other, View) and other.record.view is not None:  # a REFRESH also plans its query as one
                name = planner.context.call.namespace(query.sources[at].name)
                searched.setdefault((name, ""), set()).add((recorded_reads.DEFINITION,))
    if planner.context.call.request.update_rows.lease_ms:
        # TAKE accepts any job that is due, so its work doesn't depend on the jobs that it passes over
        found = "".join([recorded_reads.line_of(storage, paths) for (storage, _), paths in searched.items()])
    else:
        found = "".join(
            [recorded_reads.line_of(storage, (), paths, how=how) for (storage, how), paths in searched.items()]
        )
    if write is not None and isinstance(write.target, Pairs):
        found += _of_target(planner, write, write.target) + _of_assignments(write, write.target)
    return found


def _kind_of_search(planner: Planner, source: Pairs) -> str:
    """Return the word that says how a query reads a table, or "" if it uses all of its current rows."""
    if isinstance(source.table.reader, as_of.AsOf):
        return f"{commit_statement_format.AS_OF}{source.table.reader.revision}"
    return commit_statement_format.SELECTS if selects_rows(planner, source) else ""


def path_in(source: Pairs, node: Node) -> Path | None:
    """Return the path of a name, if it means the value of a source or a part of that."""
    reference = node.reference
    if reference is None or reference.slot is not source.entries or node.field is None:
        return None
    return reference.found.path


def write_of(assignment: Assignment) -> Write:
    target = assignment.target
    return Write([*target.path, *assignment.subscripts], assignment.value, assignment.subqueries, target.field)


def _of_target(planner: Planner, write: BoundWrite, target: Pairs) -> str:
    own = paths_of(target, [name for one in write.assignments for name in _inputs(one, target)])
    if any(one.value is None and not one.written.remove for one in write.assignments):
        own.add((recorded_reads.DEFINITION,))
    key = key_columns(target)
    written = sql_context(planner.context.call).written
    if written is not None and written.is_inside:  # the rest of the statement computes from RETURNING
        returned = names_in(write.results.difference(*[one.nodes for one in write.assignments]))
        own |= paths_of(target, returned, of_any_state=True)
    choosing = [root for root in planner.binder.roots if root not in write.results]
    if isinstance(write.command, pb.InsertCommand):
        tested = walk(choosing, lambda node: not _tests_type(node, target))
        if write.command.on_conflict.HasField("where") and proposes_several(write.command):
            return recorded_reads.line_of(storage_of(target), own, paths_of(target, tested) | {existence_of(target)})
        return recorded_reads.line_of(storage_of(target), own | paths_of(target, tested))
    choosing_names = names_in([*choosing, *planner.binder.compared, *planner.passed_on])
    chosen_by = paths_of(target, choosing_names)
    fixed = _fixed(write.conditions, target) if not isinstance(write.command, pb.MergeCommand) else set()
    if any(one.target.path in key for one in write.assignments):
        own.add(())  # the whole row goes to another key
    if KEY not in fixed and not (key and key <= fixed):
        filters = not (isinstance(write.command, pb.MergeCommand) or write.command.sources or target.table.of_members)
        how = commit_statement_format.FILTERS if filters else ""
        if any(_is_key(name, target) for name in choosing_names):
            how = f"{how} {commit_statement_format.BY_KEY}".lstrip()
        return recorded_reads.line_of(storage_of(target), own, chosen_by | {existence_of(target)}, how=how)
    # with one key, the statement has either written the pair that it has read, or nothing
    if target.table.of_members and MEMBER not in fixed:
        own.add((recorded_reads.MEMBERS,))
    return recorded_reads.line_of(storage_of(target), own | chosen_by)


def _is_key(name: Node, target: Pairs) -> bool:
    reference = name.reference
    if reference is None or reference.slot not in target.slots:
        return False
    return reference.found.column == KEY or reference.found.path in key_columns(target)


def _inputs(assignment: Assignment, target: Pairs) -> list[Node]:
    """Return the names from which a new value is computed. The facts of the row cover the use of its own old value."""
    column = assignment.target.column
    if column in ("", "value"):
        return inputs_of(write_of(assignment), partial(path_in, target), lambda node: node.value)
    names = names_in(assignment.nodes)
    return [one for one in names if not (one.reference and one.reference.found.column == column == SCORE)]


def _tests_type(node: Node, target: Pairs) -> bool:
    """Return whether a node only asks for the type of the whole value, as a counter does before it adds."""
    is_test = node.op == pb.OP_IS_NULL or (node.op == pb.OP_CALL and node.name == "typeof")
    return is_test and path_in(target, node.children[0]) == ()


def _fixed(conditions: Sequence[Node], target: Pairs) -> set[str | Path]:
    """Return the fields and other columns that the conditions compare with one value."""
    found: set[str | Path] = set()
    for term in [term for condition in conditions for term in terms_of(condition)]:
        if term.op not in (pb.OP_EQ, pb.OP_IN) or len(term.children) != 2 or term.step.flags & NEGATED:
            continue
        for name, other in (term.children, term.children[::-1]):
            is_constant = not other.slots and not other.contains & VOLATILE
            if is_constant and name.reference is not None and name.reference.slot in target.slots:
                found.add(name.reference.found.path or name.reference.found.column)
    return found


def _of_assignments(write: BoundWrite, target: Pairs) -> str:
    if not write.assignments:
        return ""
    command = write.command
    signs = (
        commit_statement_format.INSERTS + commit_statement_format.OVERWRITES
        if isinstance(command, pb.InsertCommand)
        else commit_statement_format.UPDATES
    )
    if isinstance(command, pb.UpdateRowsCommand) and not command.sources and all(map(_takes_all, write.conditions)):
        signs += commit_statement_format.WHOLE
    if any(one.value and needs_value(one.value, partial(path_in, target)) for one in write.assignments):
        signs += commit_statement_format.NEEDS_VALUE
    if any(node.is_cast for one in write.assignments for node in walk(one.nodes, bool)):
        signs += commit_statement_format.CHECKS_CASTS
    words = [signs]
    for one in write.assignments:
        words.append(
            recorded_reads.word(
                commit_statement_format.SCALES if _scales(one, target) else commit_statement_format.ASSIGNS,
                (one.target.root,),
            )
        )
    return commit_statement_format.line_of([target.table.namespace], "", " ".join(dict.fromkeys(words)))


def _takes_all(condition: Node) -> bool:
    """Return whether a condition at most tests that values exist."""
    return all(
        (term.op in (pb.OP_IS_NULL, pb.OP_IS_MISSING) and term.step.flags & NEGATED) or not term.slots
        for term in terms_of(condition)
    )


def _scales(assignment: Assignment, target: Pairs) -> bool:
    outer = walk(assignment.nodes, lambda node: node.op not in _PRODUCTS)
    products = [node for node in outer if node.op in _PRODUCTS]
    path = tuple([step for step in assignment.target.path if isinstance(step, str)])
    operands = [path_in(target, name) for name in names_in(products)]
    return recorded_reads.overlap([one for one in operands if one is not None], [path])
