"""Give a definition the name of its copy.

For a copy of ``orders`` that is called ``archive``::

    CONSTRAINT orders_pkey          →  CONSTRAINT archive_pkey
    REFERENCES orders               →  REFERENCES archive
    DEFAULT nextval('order_no')     →  DEFAULT nextval('archive_id_seq'), if the table owns that sequence

Indexes keep their names, which only have to be unique in their table. A sequence that the table doesn't own is shared.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from kvql import ast
from kvql.files.definitions.model import (
    CONSTRAINT,
    INDEX,
    SEQUENCE,
    Commented,
    Declared,
    Definition,
    in_frozen_rules,
    next_value,
    sequence_in,
)
from kvql.language.full_names import means, own_name
from kvql.language.generated_names import sequence_name
from kvql.language.names import NAME_LENGTH_MAX
from kvql.node import changed


def renamed(definition: Definition, table: str) -> Definition:
    """Return the definition for a copy that is called ``table``."""
    if table == definition.name:
        return definition
    constraints = {name: _constraint_name(definition, name, table) for name in definition.constraints}
    sequences: dict[str, str] = {}
    for name, column in definition.owned_sequences.items():
        shared = definition.sequences.keys() - definition.owned_sequences.keys()
        sequences[name] = sequence_name(table, column, [*sequences.values(), *shared])
    new_names = {
        CONSTRAINT: constraints,
        INDEX: {old: new for old, new in constraints.items() if old not in definition.indexes},
        SEQUENCE: sequences,
    }

    def constraint(node: ast.Constraint, name: str) -> ast.Constraint:
        is_to_itself = node.parent is not None and means(node.parent.text, definition.name)
        parent = ast.Name(table) if is_to_itself else node.parent
        made: ast.Constraint = changed(node, name=ast.Name(name), parent=parent)
        return made

    def subject(old: Commented) -> Commented:
        return Commented(old.kind, new_names.get(old.kind, {}).get(old.name, old.name))

    return replace(
        definition,
        name=table,
        sequences={sequences.get(name, name): one for name, one in definition.sequences.items()},
        columns={name: _column(one, sequences) for name, one in definition.columns.items()},
        constraints={
            new: Declared(constraint(one.node, new), one.dialect, constraint(one.translation, new))
            for new, one in zip(constraints.values(), definition.constraints.values(), strict=True)
        },
        source_names={new: old for old, new in constraints.items()},
        comments={subject(old): text for old, text in definition.comments.items()},
    )


def _constraint_name(definition: Definition, name: str, table: str) -> str:
    prefix = f"{own_name(definition.name)}_"
    new = f"{own_name(table)}_{name.removeprefix(prefix)}"
    is_free = new not in definition.constraints and new not in definition.indexes
    return new if name.startswith(prefix) and len(new) < NAME_LENGTH_MAX and is_free else name


def _column(column: Declared[ast.FieldDef], sequences: Mapping[str, str]) -> Declared[ast.FieldDef]:
    sequence = sequence_in(column.node.default)
    if sequence is None or sequence not in sequences:
        return column
    return in_frozen_rules(changed(column.node, default=next_value(sequences[sequence])))
