"""Build hints that remember which clauses they suggest.

The readers serve IMPORT, COPY, queries and uploads, so they don't know where a clause belongs. They write::

    "to begin there, " + add_option("skip", 2)

The result is a string, "to begin there, add WITH (skip = 2)", that also keeps its parts. ``source_hints`` uses them to
print the complete statement or source. Combine hints with ``+`` or ``join_hints``, because an f-string loses the parts.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Literal, NamedTuple, Self

from kvql.values import Json, quote


class Clause(NamedTuple):
    """A suggested clause. ``option`` is the name of the option after WITH, and a ``value`` of None is a placeholder."""

    keyword: Literal["WITH", "FORMAT", "KEY"]
    value: Any
    option: str = ""
    has_verb: bool = True
    also: tuple[Clause, ...] = ()
    """Further options that go into the same WITH clause."""

    @property
    def options(self) -> list[Clause]:
        """This option and the further ones. Those that set the same option for different columns are merged."""
        merged: dict[str, Clause] = {}
        for clause in (self, *self.also):
            first = merged.setdefault(clause.option, clause)
            if isinstance(first.value, dict) and isinstance(clause.value, dict):
                merged[clause.option] = first._replace(value=first.value | clause.value)
        return list(merged.values())

    @property
    def keeps_text(self) -> bool:
        """Whether this option makes a column plain text, which sorts alphabetically."""
        values = self.value.values() if isinstance(self.value, dict) else [self.value]
        return any((self.option, value) in (("types", "text"), ("date_format", "")) for value in values)

    @property
    def value_text(self) -> str:
        if self.keyword != "WITH":
            return str(self.value)
        if self.value is None:
            return "…"
        if isinstance(self.value, int):
            return str(self.value).lower()
        return quote(self.value) if isinstance(self.value, str) else Json.dump(self.value).text

    def __str__(self) -> str:
        verb = "add " if self.has_verb else ""
        settings = ", ".join([f"{one.option} = {one.value_text}" for one in self.options])
        operand = f"({settings})" if self.option else self.value_text
        return f"{verb}{self.keyword} {operand}"


class FileHint(str):
    """The text of a hint, together with the prose and the clauses that it consists of."""

    parts: tuple[str | Clause, ...]

    def __new__(cls, *parts: str | Clause) -> Self:
        hint = super().__new__(cls, "".join(map(str, parts)))
        hint.parts = tuple(inner for part in parts for inner in (part.parts if isinstance(part, FileHint) else [part]))
        return hint

    def __add__(self, other: str) -> str:
        return FileHint(self, other)

    def __radd__(self, other: str) -> str:
        return FileHint(other, self)


def with_option(name: str, value: Any, column: str | None = None, *, has_verb: bool = False) -> str:
    """Return "WITH (name = value)". With ``column``, the option applies only to that column."""
    return FileHint(Clause("WITH", value if column is None else {column: value}, name, has_verb))


def add_option(name: str, value: Any, column: str | None = None) -> str:
    return with_option(name, value, column, has_verb=True)


def add_format(name: str) -> str:
    return FileHint(Clause("FORMAT", name))


def add_key(column: str) -> str:
    """Return "add KEY column". The name must already be quoted if it needs to be."""
    return FileHint(Clause("KEY", column))


def join_hints(hints: Iterable[str | None], separator: str = "; ") -> str:
    """Join the hints that aren't empty, and keep their clauses."""
    joined = ""
    for hint in filter(None, hints):
        joined = joined + separator + hint if joined else hint
    return joined


def clauses_in(hint: str | None) -> list[Clause]:
    return [part for part in hint.parts if isinstance(part, Clause)] if isinstance(hint, FileHint) else []


def choices_in(hint: str) -> list[str]:
    """Split a hint at its semicolons, and keep its clauses."""
    choices: list[list[str | Clause]] = [[]]
    for part in FileHint(hint).parts:
        first, *others = part.split("; ") if isinstance(part, str) else [part]
        choices[-1].append(first)
        choices += [[other] for other in others]
    return [FileHint(*parts) for parts in choices]


def best_clauses(hint: str | None) -> list[Clause]:
    """Return the clauses that may be added to another hint. Plain text only qualifies as the first choice."""
    first, *others = choices_in(hint or "")
    return clauses_in(first) + [clause for other in others for clause in clauses_in(other) if not clause.keeps_text]


def also_with(hint: str, further: Iterable[Clause]) -> str:
    """Return a hint in which each suggested WITH clause also has the ``further`` options."""
    if not isinstance(hint, FileHint):
        return hint
    extra = tuple(further)
    parts = list(hint.parts)
    for at, part in enumerate(parts):
        if isinstance(part, Clause) and part.option not in ("skip", "header"):  # these change all the columns
            parts[at] = part._replace(also=(*part.also, *extra))
    return FileHint(*parts)
