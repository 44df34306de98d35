"""Describe what the generators share: tables, the names in scope, cases, and the source of random choices."""

from __future__ import annotations

import zlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from random import Random
from typing import Final, NamedTuple, TypeVar

from tests.twin import tree
from tests.twin.tree import Sql, Trait
from tests.twin.vocabulary import Overload, Vocabulary

T = TypeVar("T")
Named = TypeVar("Named", str, Overload)
SHARED_NAMES: Final = ("team", "player", "item", "a", "b", "t")
"""Names for tables, aliases and columns alike, so that they collide."""
COLUMN_NAMES: Final = (*SHARED_NAMES, "key", "value", "x", "y", "n", "name", "count", "version", '"madeAt"', "madeat")
ALIASES: Final = (*SHARED_NAMES, "key", "value", "x", "id", "p", "q", "r", "s", '"T"')


class Column(NamedTuple):
    name: str
    """The name as a statement spells it, with quotes if it needs them."""
    type: str
    is_required: bool = False
    is_computed: bool = False
    """Whether a write can only give it DEFAULT."""
    is_key: bool = False
    """Whether its values are small numbers, because it is unique or refers to another table."""
    refers: str = ""
    """The table whose ``id`` it refers to."""


@dataclass
class Table:
    name: str
    columns: list[Column]
    key: list[str] = field(default_factory=list)
    """The columns of the primary key."""
    unique: list[str] = field(default_factory=list)
    """The targets for ON CONFLICT, such as ``(a, b)``."""
    sequence: str = ""
    """The sequence that fills one of the columns."""
    parents: list[str] = field(default_factory=list)
    is_view: bool = False
    former_names: list[str] = field(default_factory=list)
    """The names of renamed and dropped columns."""


class Source(NamedTuple):
    """An item of FROM."""

    alias: str
    columns: Sequence[Column]
    key: Sequence[str] = ()
    former_names: Sequence[str] = ()
    merged: Sequence[Column] = ()
    """The columns that USING has merged with those of earlier sources."""


class Scope(NamedTuple):
    """The things that an expression can refer to."""

    sources: Sequence[Source] = ()
    outer: Scope | None = None
    terms: Sequence[Sql] | None = None
    """After GROUP BY, the keys and aggregates. They take the place of the columns."""
    tables: Sequence[Table] = ()
    """The tables, views and WITH queries for subqueries. Without any, there are no subqueries."""
    is_bare: bool = False
    """Whether columns must be named without their source, as in a CHECK."""


@dataclass(frozen=True)
class Case:
    """A statement, with all that is needed to run it and to see its effects."""

    sql: Sql
    kind: str
    """``setup``, or a key of ``scenes.FOCUSES``."""
    before: tuple[str, ...] = ()
    """Statements that put sequences and locks into a known state."""
    probes: tuple[str, ...] = ()
    """Queries that show the tables afterwards. The order of their rows does not matter."""
    effects: tuple[str, ...] = ()
    """Queries that show sequences and locks afterwards. They have no single right answer after an error."""
    executions: int = 1
    is_bound: bool = False
    """Whether the constants are sent as parameters."""
    changes: bool = False
    """Whether the statement can change rows, definitions or settings."""
    is_undone: bool = False
    """Whether it runs between BEGIN and ROLLBACK."""
    item: Sql | None = None
    """If the statement only selects an expression of constants: this expression. Several can be sent together."""

    @property
    def is_ordered(self) -> bool:
        return Trait.ORDERED in tree.traits(self.sql)

    @property
    def lasts(self) -> bool:
        """Whether later cases see its changes."""
        return self.changes and not self.is_undone

    def texts(self) -> list[str]:
        """Return the statement for each execution, with its constants in the text."""
        return [tree.render(self.sql, execution) for execution in range(self.executions)]


@dataclass
class Dice:
    """The random choices of one scene."""

    random: Random
    vocabulary: Vocabulary
    types: list[str] = field(default_factory=list)
    """The types that this scene prefers. There are few, so that columns can often be compared."""
    tables: list[Table] = field(default_factory=list)
    """The tables and views of the scene."""
    special: float = 0.1
    """The probability that a value is a special one."""
    wild: float = 0.1
    """The probability that an expression uses any function or cast, and not only those that cannot fail."""
    uncast: float = 0.7
    """The probability that a constant has no cast if it needs none."""

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def pick(self, items: Sequence[T]) -> T:
        return self.random.choice(items)

    def choose(self, items: Sequence[Named]) -> Named:
        """Pick from the vocabulary. A new function changes only the statements that choose it, so seeds stay useful."""
        salt = self.random.getrandbits(32)
        return max(items, key=lambda one: hash((salt, _number_of(one if isinstance(one, str) else one[:2]), salt)))

    def some(self, items: Sequence[T], least: int, most: int) -> list[T]:
        return self.random.sample(items, min(len(items), self.random.randint(least, most)))

    def times(self, least: int, most: int) -> range:
        return range(self.random.randint(least, most))

    def weighted(self, weights: Mapping[T, float]) -> T:
        return self.random.choices([*weights], [*weights.values()])[0]

    def maybe(self, probability: float, make: Callable[[], T]) -> T | None:
        return make() if self.chance(probability) else None

    def fresh(self, names: Sequence[str], taken: Sequence[str]) -> str:
        free = [name for name in names if name not in taken]
        return self.pick(free) if free else f"c{len(taken)}"

    def type(self) -> str:
        return self.pick(self.types) if self.types and self.chance(0.85) else self.any_type()

    def any_type(self) -> str:
        type = self.pick(self.vocabulary.types if self.chance(0.6) else ("int4", "text", "numeric", "jsonb", "float8"))
        if type in ("jsonpath", "name") or type not in self.vocabulary.types:
            return "text"
        return f"{type}[]" if self.chance(0.15) else type


@cache
def _number_of(name: object) -> int:
    """Return a hash that is the same in every process."""
    return zlib.crc32(repr(name).encode())
