"""Build and run the statements that give a table the parts of a ``Definition``.

``create`` comes before the rows. The functions that end in ``_steps`` return the statements for the parts that a table
still lacks, by the titles under which a caller reports their failures.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from kvql import ast, errors
from kvql.files import schemas
from kvql.files.definitions import comparison
from kvql.files.definitions.model import SEQUENCE, TABLE, Commented, Definition, next_value, sequence_in
from kvql.files.definitions.steps import Step
from kvql.files.host import Session
from kvql.language.dialects import KVQL, POSTGRES, Dialect
from kvql.language.full_names import schema_of
from kvql.language.generated_names import sequence_name
from kvql.language.names import VALUE
from kvql.node import changed

_ATTEMPTS: Final = 8
_Column = tuple[Dialect, ast.FieldDef]


def create(session: Session, wanted: Definition, options: tuple[ast.Option, ...], *, checks: bool) -> bool:
    """Create the namespace with its columns and sequences, and return False if it exists.

    With ``checks``, also add the constraints that every subset of the rows satisfies. A table needs several statements,
    so they run in one transaction: nobody sees half a table, and a failure leaves nothing behind.
    """
    if wanted.columns and session.transaction_state == "none" and session.foreign is None:
        return _atomically(session, lambda: _create(session, wanted, options, checks=checks))
    return _create(session, wanted, options, checks=checks)


def _atomically(session: Session, work: Callable[[], bool]) -> bool:
    attempts = 0
    while True:
        attempts += 1
        session.run(ast.Begin())
        try:
            outcome = work()
            session.run(ast.Commit())
        except errors.Error as e:
            if e.sqlstate not in (errors.CONFLICT, errors.DEADLOCK) or attempts == _ATTEMPTS:
                raise
        else:
            return outcome
        finally:
            if session.transaction_state != "none":
                with suppress(errors.Error):  # a lost connection has rolled back, too
                    session.run(ast.Rollback())


def _create(session: Session, wanted: Definition, options: tuple[ast.Option, ...], *, checks: bool) -> bool:
    owned = wanted.owned_sequences
    schemas.create(session, map(schema_of, [wanted.name, *wanted.sequences]), wanted.enums)
    for name, sequence in wanted.sequences.items():
        # a shared sequence that exists already stays as it is
        is_new = name not in owned and _create_sequence(session, name, sequence)
        if is_new and (text := wanted.comments.get(Commented(SEQUENCE, name))):
            session.run(ast.CommentOn(SEQUENCE, ast.Name(name), ast.Literal(text)))
    creation, *additions = _column_steps(wanted, options)
    if creation.run(session).notices:
        return False
    for step in additions:
        step.run(session)
    for name, column in owned.items():
        if not _is_automatic(wanted, name):
            _add_owned_sequence(session, wanted, name, column)
    kinds = ("PRIMARY KEY",) * wanted.description.keyed + ("CHECK", "UNIQUE") * checks
    for name, constraint in wanted.constraints.items():
        if constraint.node.kind in kinds and not constraint.node.not_valid:
            _constraint_step(wanted, name).run(session)
    return True


# ── columns ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def _column_steps(wanted: Definition, options: tuple[ast.Option, ...]) -> list[Step]:
    """Return CREATE TABLE, and an ALTER TABLE for each expression of another dialect. The columns keep their order."""
    table = ast.Name(wanted.name)
    columns = _bare_columns(wanted)
    # a formula can't be added to a column later, so it decides the dialect
    dialects = [own for own, one in columns if one.generated] or [own for own, one in columns if one.default]
    dialect = dialects[0] if dialects else KVQL
    count = next((at for at, (own, one) in enumerate(columns) if one.generated and own is not dialect), len(columns))
    firsts = {dialect.name_key(one.name.text): at for at, (_, one) in reversed(list(enumerate(columns)))}
    twins = set(range(len(columns))).difference(firsts.values())  # their names differ only in case from earlier ones
    count = min([count, *twins])
    first: list[ast.FieldDef] = []
    later: list[Step] = []
    for own, one in columns[:count]:
        first.append(one if own is dialect else changed(one, default=None))
        if own is not dialect and one.default:
            later.append(_alter(wanted, ast.Alteration("SET_DEFAULT", one.name, field=one), own))
    for at, (own, one) in enumerate(columns[count:], count):
        is_apart = at in twins and not own.prefers_exact_case and not one.generated
        added = changed(one, default=None) if is_apart else one
        later.append(_alter(wanted, ast.Alteration("ADD_COLUMN", field=added), POSTGRES if is_apart else own))
        if is_apart and one.default:
            later.append(_alter(wanted, ast.Alteration("SET_DEFAULT", one.name, field=one), own))
    is_table = bool(columns) or not (table.text.isascii() and table.text.isalnum())  # only a table has other names
    creation = ast.CreateNamespace(
        table, tuple(first), options, if_not_exists=True, table=is_table, unlogged=wanted.unlogged, tuning=wanted.tuning
    )
    return [Step(creation, dialect), *later]


def _bare_columns(wanted: Definition) -> list[_Column]:
    """Return the columns without the defaults and identities that ``_add_owned_sequence`` gives them."""
    later = {name for name in wanted.owned_sequences if not _is_automatic(wanted, name)}
    columns = []
    for name, (node, dialect, _) in wanted.columns.items():
        is_later = wanted.sequence_of(name) in later
        columns.append((dialect, changed(node, default=None, identity="") if is_later else node))
    return columns


def _alter(wanted: Definition, action: ast.Alteration, dialect: Dialect = KVQL) -> Step:
    return Step(ast.Alter("TABLE", ast.Name(wanted.name), (action,)), dialect)


# ── sequences ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def _is_identity(wanted: Definition, sequence: str) -> bool:
    column = wanted.owned_sequences[sequence]
    return bool(wanted.columns[column].node.identity) and wanted.sequence_of(column) == sequence


def _is_automatic(wanted: Definition, sequence: str) -> bool:
    """Return whether declaring an identity column is enough to create this sequence."""
    has_usual_name = sequence == sequence_name(wanted.name, wanted.owned_sequences[sequence])
    return _is_identity(wanted, sequence) and has_usual_name and sequence not in wanted.default_sequences


def _create_sequence(session: Session, name: str, options: ast.SequenceOptions | None) -> bool:
    """Create a sequence, and return False if its name is taken."""
    return not Step(ast.CreateSequence(ast.Name(name), options, if_not_exists=True)).run(session).notices


def _add_owned_sequence(session: Session, wanted: Definition, name: str, column: str) -> None:
    """Create a sequence for the new table. If its name is taken, choose another: never adopt an existing sequence."""
    is_identity = _is_identity(wanted, name)
    options = None if is_identity else changed(wanted.sequences[name], table=ast.Name(wanted.name))
    free = name
    taken = list(wanted.sequences)
    while not _create_sequence(session, free, options):
        free = sequence_name(wanted.name, column, taken)
        taken.append(free)
    if is_identity:  # an identity must create its own sequence, so the one above has only tested the name
        session.run(ast.Drop("SEQUENCE", (ast.Name(free),)))
        node = changed(wanted.columns[column].node, sequence=ast.SequenceOptions(name=ast.Name(free)))
        _alter(wanted, ast.Alteration("ADD_IDENTITY", node.name, field=node)).run(session)
    for node, _, _ in wanted.columns.values():
        if sequence_in(node.default) == name:
            node = changed(node, default=next_value(free))
            _alter(wanted, ast.Alteration("SET_DEFAULT", node.name, field=node)).run(session)


def counter_steps(wanted: Definition, found: Definition, *, is_new: bool) -> dict[str, Step]:
    """Return the statements that give a table's own sequences the options and next numbers of ``wanted``.

    If the table ``is_new``, its sequences become equal. Otherwise they keep the options that ``wanted`` doesn't set.
    """
    steps = {}
    for name, own in comparison.matching_sequences(wanted, found).items():
        if name not in wanted.owned_sequences or own not in found.owned_sequences:
            continue
        options = changed(wanted.sequences[name], column=None)
        present = changed(found.sequences[own], column=None)
        if not is_new:
            options = changed(options, type="")
            present = changed(present, type="")
        if options != present and (is_new or options != ast.SequenceOptions()):
            options = changed(_with_defaults(options) if is_new else options, restart=True)
            change = ast.Alteration("SET_SEQUENCE", sequence=options)
            steps[f"counter of {wanted.owned_sequences[name]}"] = Step(ast.Alter("SEQUENCE", ast.Name(own), (change,)))
    return steps


def _with_defaults(options: ast.SequenceOptions) -> ast.SequenceOptions:
    """Write out the limits and the start that CREATE SEQUENCE would choose. ALTER SEQUENCE would keep the old ones."""
    # Beside AS, NO MINVALUE and NO MAXVALUE could keep a limit of the type, so the first number is spelt out.
    if (options.increment or 1) > 0:
        start = 1 if options.minimum is None else options.minimum
        options = changed(options, minimum=start)
    else:
        start = -1 if options.maximum is None else options.maximum
        options = changed(options, maximum=start)
    made: ast.SequenceOptions = changed(
        options,
        no_minimum=options.minimum is None,
        no_maximum=options.maximum is None,
        start=start if options.start is None else options.start,
    )
    return made


# ── constraints, indexes and comments ─────────────────────────────────────────────────────────────────────────────────


def _constraint_step(wanted: Definition, name: str) -> Step:
    node, dialect, _ = wanted.constraints[name]
    return _alter(wanted, ast.Alteration("ADD_CONSTRAINT", constraints=(node,)), dialect)


def constraint_steps(wanted: Definition, found: Definition, *, foreign: bool) -> dict[str, Step]:
    """Return the statements for the foreign keys, or for the other constraints, that ``found`` lacks."""
    present = comparison.matching_constraints(wanted, found).keys() | found.constraints.keys()
    return {
        wanted.constraint_title(name): _constraint_step(wanted, name)
        for name, one in wanted.constraints.items()
        if (one.node.parent is not None) == foreign and name not in present
    }


def index_steps(wanted: Definition) -> dict[str, Step]:
    """Return the statement for each index, by the name of the index."""
    steps = {}
    for name, (node, dialect, _) in wanted.indexes.items():
        columns = tuple([_in_value(column, wanted) for column in node.columns])
        index = changed(node, namespace=ast.Name(wanted.name), name=ast.Name(name), columns=columns, concurrently=False)
        steps[name] = Step(index, dialect)
    return steps


def _in_value(column: ast.Expression, wanted: Definition) -> ast.Expression:
    """Return an indexed path so that its first part is not read as the name of the namespace."""
    if not isinstance(column, ast.Column) or len(column.parts) == 1 or column.parts[0] == VALUE:
        return column
    is_ambiguous = not wanted.columns or (column.parts[0] == wanted.name and not wanted.description.hides_pair)
    return ast.Column((VALUE, *column.parts)) if is_ambiguous else column


def comment_steps(wanted: Definition, found: Definition) -> dict[str, Step]:
    """Return the statements for the comments that the parts of ``found`` lack."""
    table = ast.Name(wanted.name)
    steps = {}
    for subject, own in comparison.matching_subjects(wanted, found).items():
        if own in found.comments or (own.kind == SEQUENCE and own.name not in found.owned_sequences):
            continue
        text = ast.Literal(wanted.comments[subject])
        if own.kind == TABLE:
            noun = TABLE if found.view is None else "MATERIALIZED " * found.view.node.materialized + "VIEW"
            comment = ast.CommentOn(noun, table, text)
        elif own.kind == SEQUENCE:
            comment = ast.CommentOn(SEQUENCE, ast.Name(own.name), text)
        else:
            comment = ast.CommentOn(own.kind, table, text, ast.Name(own.name))
        steps[str(subject)] = Step(comment)
    return steps


# ── views ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def view_step(wanted: Definition, *, replaces: bool) -> Step:
    """Return the CREATE for a view of either kind. A materialized one gets no data. Raise ValueError if it has none."""
    if wanted.view is None:
        raise ValueError(wanted.name)
    node, dialect, _ = wanted.view
    return Step(changed(node, name=ast.Name(wanted.name), or_replace=replaces, no_data=node.materialized), dialect)


def default_steps(wanted: Definition) -> dict[str, Step]:
    """Return the statements that give the columns of a view their defaults."""
    steps = {}
    for name, (node, dialect, _) in wanted.columns.items():
        if node.default is not None:
            action = ast.Alteration("SET_DEFAULT", node.name, field=node)
            steps[f"default of {name}"] = Step(ast.Alter("VIEW", ast.Name(wanted.name), (action,)), dialect)
    return steps
