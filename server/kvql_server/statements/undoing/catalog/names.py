"""Write the parts of a definition with the names of the target, so that those of different revisions can be compared.

A definition refers to columns, tables and sequences by name. If the target lacks one of them, the part gets a
placeholder instead, and reports what it lacks.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvql_server.catalog.records import CHECK, FORMULA, Constraint, Field, Index, formula_in
from kvql_server.sql.expressions import Scope
from kvql_server.statements.admin.tables import formulas
from kvql_server.statements.undoing.catalog.catalogs import Definitions, Id, Relation

_PLACEHOLDER: Final = "\t"
"""No real name contains a tab."""


class Names:
    """The names in the target. Columns are listed by their numbers, and sequences by their counters at any revision."""

    def __init__(self) -> None:
        self.relations: dict[Id, str] = {}
        self.columns: dict[Id, dict[int, str]] = {}
        self.sequences: dict[str, str] = {}
        self.sequence_ids: dict[str, str] = {}


class Lack(NamedTuple):
    """Something that the target lacks, with the identity and the name of the namespace or sequence that had it."""

    owner: Hashable
    namespace: str
    what: str


class Rule(NamedTuple):
    """A constraint, an index without its id, or both."""

    constraint: Constraint | None
    entries: Index | None


class Translation:
    """The columns and rules of one table at one revision, with the names of the target."""

    def __init__(self, names: Names, catalog: Definitions, table: Relation) -> None:
        self._names = names
        self._catalog = catalog
        self._table = table
        self.lacks: dict[str, Lack] = {}
        """The meaning of each placeholder."""
        record = table.record
        self._own = self._columns_of(table)
        self.fields = {field.number: self._field(field) for field in record.fields}
        self.rules: dict[str, Rule] = {}
        """The rules by their titles, such as ``index by_city``."""
        for one in record.constraints:
            index = None if one.kind == CHECK else self._index(record.index_of(one))
            self.rules[f"constraint {one.name}"] = Rule(self._constraint(one), index)
        for index in record.indexes:
            if not index.constraint:
                self.rules[f"index {index.name}"] = Rule(None, self._index(index))

    def _placeholder(self, lack: Lack, number: int = 0) -> str:
        name = f"{_PLACEHOLDER}{hash((lack.owner, number))}"
        self.lacks[name] = lack
        return name

    def _columns_of(self, table: Relation) -> dict[str, str]:
        """Return the new name of each column that gets one."""
        target = self._names.columns.get(table.id, {})
        return {
            field.name: target.get(field.number)
            or self._placeholder(Lack(table.id, table.name, f"column {field.name}"), field.number)
            for field in table.record.fields
            if target.get(field.number) != field.name
        }

    def _formula(self, formula: str) -> str:
        scope = Scope(self._table.name, self._table.record.fields)
        if not formula or not self._own or self._own.keys().isdisjoint(formulas.columns_in(formula, scope)):
            return formula
        return formulas.with_names(formula, scope, self._own)

    def _field(self, field: Field) -> Field:
        name = field.sequence
        if (sequence := self._catalog.sequences.get(name)) is not None:
            lack = Lack(self._names.sequence_ids[sequence.counter], name, f"sequence {name}")
            name = self._names.sequences.get(sequence.counter) or self._placeholder(lack)
        new_name = self._own.get(field.name, field.name)
        return replace(field, name=new_name, sequence=name, generated=self._formula(field.generated))

    def _index(self, index: Index) -> Index:
        paths = [
            (FORMULA, self._formula(path[1])) if formula_in(path) else _renamed(path[:1], self._own) + path[1:]
            for path in index.paths
        ]
        included = _renamed(index.included, self._own)
        return replace(index, id="", paths=tuple(paths), included=included, condition=self._formula(index.condition))

    def _constraint(self, constraint: Constraint) -> Constraint:
        new = replace(
            constraint, columns=_renamed(constraint.columns, self._own), check=self._formula(constraint.check)
        )
        if (parent := self._catalog.named.get(constraint.parent)) is None:
            return new
        name = self._names.relations.get(parent.id) or self._placeholder(Lack(parent.id, parent.name, parent.title))
        return replace(new, parent=name, parent_columns=_renamed(constraint.parent_columns, self._columns_of(parent)))

    def lack_of(self, part: Field | Rule) -> Lack | None:
        """Return something that a translated part needs, and that the target lacks."""
        if not self.lacks:
            return None
        names, texts = list[str](), list[str]()
        if isinstance(part, Field):
            names, texts = [part.sequence], [part.generated]
        elif (constraint := part.constraint) is not None:
            names = [*constraint.columns, constraint.parent, *constraint.parent_columns]
        elif (index := part.entries) is not None:
            names, texts = [path[0] for path in index.paths if path], [index.condition, *map(formula_in, index.paths)]
            names += index.included
        scope = Scope(self._table.name, tuple(self.fields.values()))
        names += [name for text in texts if text for name in formulas.columns_in(text, scope)]
        return next((self.lacks[name] for name in names if name in self.lacks), None)


def _renamed(columns: Sequence[str], new: dict[str, str]) -> tuple[str, ...]:
    return tuple([new.get(column, column) for column in columns])
