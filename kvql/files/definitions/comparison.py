"""Compare two definitions of a table, part by part.

A difference is *serious* if the other table lacks a column, enum, constraint or index, or has it with another meaning.
Two parts mean the same if their translations to KVQL's rules are equal, whatever their names and dialects. Everything
else is *minor*: names, comments, the options of sequences, clauses that are only shown, and additional parts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final, NamedTuple, TypeVar

from kvql import ast
from kvql.files.definitions.model import CONSTRAINT, INDEX, SEQUENCE, Commented, Declared, Definition, sequence_in
from kvql.language.dialects import FROZEN, FROZEN_POSTGRES, KVQL, POSTGRES
from kvql.language.full_names import own_name
from kvql.language.names import KEY, VALUE, exact
from kvql.node import changed, replaced
from kvql.values import sql_types

N = TypeVar("N")
_NO_TABLE: Final = ast.Name("")
_COUNTED_TYPES: Final = ("int2", "int4", "int8")


class Differences(NamedTuple):
    """The titles of parts, such as ``index by_name``."""

    serious: list[str]
    minor: list[str]
    additional: list[str]
    """The parts that only the other table has."""


def compare(wanted: Definition, found: Definition) -> Differences:
    """Return the differences of ``found`` from ``wanted``, without the namespace options.

    Both must have the same name.
    """
    serious = _serious(wanted, found)
    minor = [title for title in _minor(wanted, found) if title not in serious]
    return Differences(serious, minor, [title for title in _additional(wanted, found) if title not in serious])


def other_options(wanted: Definition, found: Definition) -> list[str]:
    """Return the namespace options of ``wanted`` that ``found`` lacks, or has with another value."""
    return [f"option {name}" for name, option in wanted.options.items() if found.options.get(name) != option]


def has_same_query(wanted: Definition, found: Definition) -> bool:
    if wanted.view is None or found.view is None:
        return False
    is_same_kind = wanted.view.node.materialized == found.view.node.materialized
    return is_same_kind and _is_alike(wanted.view, found.view, lambda view: view.select)


def _serious(wanted: Definition, found: Definition) -> list[str]:
    if wanted.view is not None and not wanted.view.node.materialized:
        checks = {
            "columns": list(wanted.columns) == list(found.columns),
            "query": has_same_query(wanted, found),
            "options": found.view is not None and set(wanted.view.node.tuning) == set(found.view.node.tuning),
        }
        return [title for title, is_equal in checks.items() if not is_equal]
    titles = [f"field {name}" for name in wanted.columns if not _has_column(wanted, found, name)]
    titles += [f"type {name}" for name, labels in wanted.enums.items() if found.enums.get(name) != labels]
    for name in wanted.constraints:
        if not _has_equal(wanted.constraints[name], name, found.constraints, _without_name):
            titles.append(wanted.constraint_title(name))
    return titles + [f"index {name}" for name in wanted.indexes if not has_index(wanted, found, name)]


def _minor(wanted: Definition, found: Definition) -> Iterator[str]:
    common = [name for name in wanted.columns if name in found.columns]
    if common != [name for name in found.columns if name in wanted.columns]:
        yield "the order of the fields"
    for name in common:
        if _column_details(wanted.columns[name]) != _column_details(found.columns[name]):
            yield f"field {name}"
    if wanted.view is not None and found.view is not None and wanted.view.dialect is not found.view.dialect:
        yield "the SQL dialect of the query"
    if (wanted.unlogged, wanted.tuning) != (found.unlogged, found.tuning):
        yield "the storage parameters"
    yield from sequence_differences(wanted, found)
    for name, own in matching_constraints(wanted, found).items():
        if name != own:
            yield f"{wanted.constraint_title(name)} (called {own})"
        elif wanted.constraints[name][:2] != found.constraints[own][:2]:
            yield wanted.constraint_title(name)
    for name, own in _matching_indexes(wanted, found).items():
        if name != own:
            yield f"index {name} (called {own})"
        elif _index_details(wanted.indexes[name]) != _index_details(found.indexes[own]):
            yield f"index {name}"
    for subject, other in matching_subjects(wanted, found).items():
        if wanted.comments[subject] != found.comments.get(other):
            yield str(subject)


def _additional(wanted: Definition, found: Definition) -> list[str]:
    constraints = matching_constraints(wanted, found).values()
    indexes = _matching_indexes(wanted, found).values()
    sequences = matching_sequences(wanted, found).values()
    comments = matching_subjects(wanted, found).values()
    return [
        *[f"field {name}" for name in found.columns if name not in wanted.columns and wanted.columns],
        *[f"constraint {name}" for name in found.constraints if name not in constraints],
        *[f"index {name}" for name in found.indexes if name not in indexes],
        *[f"sequence {name}" for name in found.sequences if name not in sequences],
        *[str(subject) for subject in found.comments if subject not in comments],
    ]


def _is_alike(one: Declared[N], other: Declared[N], meaning: Callable[[N], object]) -> bool:
    """Return whether two parts have the same translation, or the same original: translations can vary by release."""
    if {one.dialect, other.dialect} in ({KVQL, FROZEN}, {POSTGRES, FROZEN_POSTGRES}):
        return False  # a part names today's rules only if the frozen ones would give it another meaning
    pairs = [(one.translation, other.translation)] + [(one.node, other.node)] * (one.dialect is other.dialect)
    return any(meaning(_respelled(left)) == meaning(_respelled(right)) for left, right in pairs)


def _respelled(part: Any) -> Any:
    """Give each type one name. Releases up to 0.7 copied ``n::int4`` as ``n::integer``."""
    return replaced(part, ast.TypeName, _usual_type)


def _has_equal(part: Declared[N], name: str, found: Mapping[str, Declared[N]], meaning: Callable[[N], object]) -> bool:
    likeliest_first = sorted(found, key=lambda other: other != name)
    return any(_is_alike(part, found[other], meaning) for other in likeliest_first)


def _matching(
    wanted: Mapping[str, Declared[N]], found: Mapping[str, Declared[N]], meaning: Callable[[N], object]
) -> dict[str, str]:
    """Pair the names of parts that mean the same. A part with the same name is preferred, and none is used twice."""
    pairs = {name: name for name, one in wanted.items() if name in found and _is_alike(one, found[name], meaning)}
    unused = [name for name in found if name not in pairs]
    for name in [name for name in wanted if name not in pairs]:
        other = next((other for other in unused if _is_alike(wanted[name], found[other], meaning)), None)
        if other is not None:
            unused.remove(other)
            pairs[name] = other
    return pairs


# ── columns and sequences ─────────────────────────────────────────────────────────────────────────────────────────────


def _has_column(wanted: Definition, found: Definition, name: str) -> bool:
    if name not in found.columns or not _is_alike(wanted.columns[name], found.columns[name], _column_meaning):
        return False
    sequence = sequence_in(wanted.columns[name].node.default)
    other = sequence_in(found.columns[name].node.default)
    if sequence is None or other is None:
        return sequence == other
    if _is_serial(wanted, name) or _is_serial(found, name):
        return _is_serial(wanted, name) and _is_serial(found, name)
    # a table's own sequence may have any name, but a shared one must be the same
    return sequence == other or sequence in wanted.owned_sequences or other in found.owned_sequences


def _is_serial(definition: Definition, name: str) -> bool:
    column = definition.columns[name].node
    is_own = definition.owned_sequences.get(definition.sequence_of(name) or "") == name
    return is_own and column.not_null and _usual_type(column.type).name in _COUNTED_TYPES


def _usual_type(written: ast.TypeName) -> ast.TypeName:
    known = sql_types.SQL_TYPES.get(sql_types.spelling(written.name))
    return ast.TypeName(known.name if known else written.name, written.arguments)


def _column_meaning(column: ast.FieldDef) -> object:
    default = None if sequence_in(column.default) else column.default
    return _usual_type(column.type), column.not_null, default, column.identity, column.generated


def _column_details(column: Declared[ast.FieldDef]) -> object:
    return _column_meaning(column.node), column.node.collation, column.dialect


def matching_sequences(wanted: Definition, found: Definition) -> dict[str, str]:
    """Pair the names of the sequences that number the same column, or that the same column owns."""
    pairs: dict[str, str] = {}
    for column in wanted.columns:
        name = wanted.sequence_of(column)
        other = found.sequence_of(column)
        if name in wanted.sequences and other in found.sequences:
            pairs.setdefault(str(name), str(other))
    for name, column in wanted.owned_sequences.items():
        unused = [one for one, owner in found.owned_sequences.items() if owner == column and one not in pairs.values()]
        if name not in pairs and unused:
            pairs[name] = name if name in unused else unused[0]
    return pairs


def sequence_differences(wanted: Definition, found: Definition) -> Iterator[str]:
    """Yield the titles of the sequences that are missing or different. Their next numbers don't count."""

    pairs = matching_sequences(wanted, found)
    for name, options in wanted.sequences.items():
        # a search path may have put the table and its sequences into a schema
        if name in pairs and own_name(pairs[name]) != own_name(name):
            yield f"sequence {name} (called {pairs[name]})"
        elif name not in pairs or not _has_same_options(options, found.sequences[pairs[name]]):
            yield f"sequence {name}"


def _has_same_options(one: ast.SequenceOptions, other: ast.SequenceOptions) -> bool:
    # an export of an older release doesn't have the type of a shared sequence
    if one.type and other.type and sql_types.named(one.type).name != sql_types.named(other.type).name:
        return False
    return bool(changed(one, type=other.type, restart=other.restart, restart_with=other.restart_with) == other)


# ── constraints, indexes and comments ─────────────────────────────────────────────────────────────────────────────────


def _without_name(constraint: ast.Constraint) -> object:
    return changed(constraint, name=None)


def matching_constraints(wanted: Definition, found: Definition) -> dict[str, str]:
    """Pair the names of constraints that mean the same."""
    return _matching(wanted.constraints, found.constraints, _without_name)


def _path(column: ast.Expression) -> object:
    """Return an indexed field in one form, whether or not it is written after ``value.``."""
    if not isinstance(column, ast.Column):
        return column
    parts = column.parts[1:] if column.parts[:2] == (KEY, VALUE) else column.parts
    return tuple(map(exact, parts[1:] if parts[0] == VALUE and parts[1:] else parts))


def _index_meaning(index: ast.CreateIndex) -> object:
    return tuple(map(_path, index.columns)), index.unique, index.where, index.descending, index.nulls_equal


def _index_details(index: Declared[ast.CreateIndex]) -> object:
    clauses = changed(index.node, namespace=_NO_TABLE, name=None, columns=())
    return _index_meaning(index.node), clauses, index.dialect


def has_index(wanted: Definition, found: Definition, name: str) -> bool:
    """Return whether ``found`` has an index that means the same as the index ``name`` of ``wanted``."""
    return _has_equal(wanted.indexes[name], name, found.indexes, _index_meaning)


def _matching_indexes(wanted: Definition, found: Definition) -> dict[str, str]:
    return _matching(wanted.indexes, found.indexes, _index_meaning)


def matching_subjects(wanted: Definition, found: Definition) -> dict[Commented, Commented]:
    """Pair the object of each comment in ``wanted`` with the same object in ``found``, if it has that object."""
    constraints = matching_constraints(wanted, found)
    names = {
        CONSTRAINT: constraints,
        INDEX: constraints | _matching_indexes(wanted, found),  # a key has an index with its name
        SEQUENCE: matching_sequences(wanted, found),
    }
    pairs = {}
    for subject in wanted.comments:
        if subject.kind not in names:
            if not subject.name or subject.name in found.columns:
                pairs[subject] = subject
        elif subject.name in names[subject.kind]:
            pairs[subject] = Commented(subject.kind, names[subject.kind][subject.name])
    return pairs
