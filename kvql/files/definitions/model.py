"""Hold the parts of a definition as syntax trees.

A ``Definition`` keeps only the parts, not the statements that declared them. ``creation`` builds new statements around
the parts, all about one table. That is why a file can't make IMPORT run a statement of its own.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final, Generic, NamedTuple, TypeVar

from kvql import ast
from kvql.files.description import Description
from kvql.language.dialects import FROZEN, Dialect
from kvql.language.full_names import spelt, written_name

TABLE: Final = "TABLE"
COLUMN: Final = "COLUMN"
CONSTRAINT: Final = "CONSTRAINT"
INDEX: Final = "INDEX"
SEQUENCE: Final = "SEQUENCE"
N = TypeVar("N")


class Declared(NamedTuple, Generic[N]):
    """A part whose meaning depends on the dialect in which it was declared."""

    node: N
    dialect: Dialect
    translation: N
    """The part under KVQL's rules. A translation isn't always exact, so it serves only to compare."""


def in_frozen_rules(node: N) -> Declared[N]:
    return Declared(node, FROZEN, node)


class Commented(NamedTuple):
    """The object of a comment. ``kind`` is one of the constants above. TABLE also stands for views, and has no name."""

    kind: str
    name: str = ""

    def __str__(self) -> str:
        noun = "field" if self.kind == COLUMN else self.kind.lower()
        return f"comment on {noun} {self.name}" if self.name else "comment"


@dataclass(slots=True)
class Definition:
    """The parts of a table, view or namespace, by their names and in the order of their declaration."""

    name: str = ""
    description: Description = field(default_factory=Description)
    view: Declared[ast.CreateView] | None = None
    unlogged: bool = False
    tuning: tuple[str, ...] = ()
    enums: dict[str, list[str]] = field(default_factory=dict)
    sequences: dict[str, ast.SequenceOptions] = field(default_factory=dict)
    """The options name a ``column`` if the table owns the sequence. Other sequences may be shared with other tables."""
    columns: dict[str, Declared[ast.FieldDef]] = field(default_factory=dict)
    constraints: dict[str, Declared[ast.Constraint]] = field(default_factory=dict)
    indexes: dict[str, Declared[ast.CreateIndex]] = field(default_factory=dict)
    options: dict[str, ast.Option] = field(default_factory=dict)
    comments: dict[Commented, str] = field(default_factory=dict)
    left_out: list[str] = field(default_factory=list)
    """The parts that the namespace has, and that are not carried, such as ``option public``."""
    source_names: dict[str, str] = field(default_factory=dict)
    """For a renamed definition, the name that each constraint has in the source."""

    def constraint_title(self, name: str) -> str:
        """Return a constraint as messages name it, which is by its name in the source."""
        return f"constraint {self.source_names.get(name, name)}"

    @property
    def parents(self) -> set[str]:
        """The tables that its foreign keys reference, which may include itself."""
        return {one.node.parent.text for one in self.constraints.values() if one.node.parent is not None}

    @property
    def owned_sequences(self) -> dict[str, str]:
        """The sequences that belong to the table, each with its column."""
        return {name: one.column.text for name, one in self.sequences.items() if one.column is not None}

    @property
    def default_sequences(self) -> set[str]:
        """The sequences that the defaults of its columns name."""
        return {name for one in self.columns.values() if (name := sequence_in(one.node.default))}

    def sequence_of(self, column: str) -> str | None:
        """Return the sequence that numbers a column, whether by its default or as an identity."""
        if column not in self.columns:
            return None
        node = self.columns[column].node
        if not node.identity:
            return sequence_in(node.default)
        others = self.default_sequences
        owned = [name for name, owner in self.owned_sequences.items() if owner == column and name not in others]
        return owned[0] if owned else None


def sequence_in(default: ast.Expression | None) -> str | None:
    """Return the sequence of a default such as ``nextval('ids')``. No other default can use one."""
    match default:
        case ast.Call(name="nextval", arguments=(ast.Literal(value=str(text)),)):
            return written_name(text, folds=False)
    return None


def next_value(sequence: str) -> ast.Call:
    """Return the default that takes its numbers from a sequence. It means the same in both dialects."""
    return ast.Call("nextval", (ast.Literal(spelt(sequence)),))
