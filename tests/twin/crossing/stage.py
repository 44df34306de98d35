"""Set up a small table that one session declares and loads, and another one uses.

The two differ in their rules, their time zone, or both. A stage records its statements, so a finding is a short script.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from random import Random
from typing import Any, Final

from tests.twin import tree, values
from tests.twin.expressions import COMPARISONS, can_be_bare
from tests.twin.model import Column, Dice, Scope, Source
from tests.twin.queries import Queries
from tests.twin.schemas import Schema
from tests.twin.sides import Answer, Ports, Side
from tests.twin.vocabulary import Vocabulary, family, is_ordered

ROWS: Final = 8
_ROUNDS: Final = 2
_CANDIDATES: Final = 4


class Broken(Exception):
    """A law does not hold."""


class Refused(Exception):
    """KVQL has refused a statement that a law needs. This is loud, so it is only counted."""


def types_of(vocabulary: Vocabulary) -> list[str]:
    return [one for one in vocabulary.types if is_ordered(one) and one != "name"]


class Stage:
    """The table is ``t (id, n, a, b, c)``. The types take turns in ``a``; ``b`` has a related one, and ``c`` is an
    array. ``n`` is a small number for indexes and marks."""

    def __init__(self, ports: Ports, vocabulary: Vocabulary, seed: int, number: int, counts: Counter[str]) -> None:
        self.dice = Dice(Random(f"{seed} {number}"), vocabulary, special=0.4, wild=0.3, uncast=0.9)
        self.ports = ports
        self.script: list[str] = []
        self._counts = counts
        self._schema = Schema(Queries(self.dice))
        types = types_of(vocabulary)
        turn, place = divmod(number, len(types))
        pairs = ((ports.python, ports.port), (ports.port, ports.python), (ports.second, ports.port))
        self.owner, self.user = pairs[turn % len(pairs)]
        type = types[place]
        related = self.dice.pick([one for one in family(type) if one != type] or [type])
        self.columns = [Column("a", type), Column("b", related), Column("c", f"{type}[]")]
        self.declared = {one.name: self._schema.spelt(one.type) for one in self.columns}
        self.dice.types = [type, related]
        self.loaded: dict[str, list[str | None]] = {}
        """The texts that the owner has sent for each column."""

    def attempt(self, side: Side, text: str, *parameters: Any) -> Answer:
        answer = side.ask(text, [(one, "") for one in parameters] or None)
        self._counts["statements"] += 1
        name = self.ports._fields[self.ports.index(side)]
        note = f" with {parameters!r}" if parameters else ""
        self.script.append(f"/* {name} */ {text};  --{note} {answer}")
        if answer.error.startswith("XX"):
            raise Broken("an internal error")
        return answer

    def ask(self, side: Side, text: str, *parameters: Any) -> Answer:
        answer = self.attempt(side, text, *parameters)
        if answer.error:
            raise Refused(answer.error)
        return answer

    def ids(self, side: Side, text: str, *parameters: Any) -> list[int]:
        return [int(str(row[0])) for row in self.ask(side, text, *parameters).rows]

    @contextmanager
    def undone(self, side: Side) -> Iterator[None]:
        self.ask(side, "BEGIN")
        try:
            yield
        finally:
            self.ask(side, "ROLLBACK")

    @contextmanager
    def created(self, side: Side, kind: str, name: str, definition: str) -> Iterator[None]:
        self.ask(side, f"CREATE {kind} {name} {definition}")
        try:
            yield
        finally:
            side.ask(f"DROP {kind} {name}")

    def set_up(self) -> None:
        self.ports.port.clear()
        zones = self.dice.some(sorted(set(values.ZONES)), 2, 2)
        for side, zone in zip((self.ports.port, self.ports.second), zones, strict=True):
            self.ask(side, f"SET TimeZone = '{zone}'")
        self.ask(self.owner, f"CREATE TYPE {values.ENUM} AS ENUM {values.LABELS}")
        columns = ", ".join(f"{name} {type}" for name, type in self.declared.items())
        self.ask(self.owner, f"CREATE TABLE t (id int8 PRIMARY KEY, n int4, {columns})")
        self.loaded = {one.name: self._texts(one.type) for one in self.columns}
        for id, row in enumerate(zip(*self.loaded.values(), strict=True)):
            head = f"INSERT INTO t VALUES ({id}, {id % 2},"
            insert = [f"{head} {', '.join(map(tree.quoted, row))})"]
            if self.dice.chance(0.5):
                insert = [f"{head} $1, $2, $3)", *row]
            if self.attempt(self.owner, *insert).error:
                self.attempt(self.ports.second, *insert)  # only this port reads the text of a JSON scalar
        if len(self.ids(self.user, "SELECT id FROM t")) < ROWS / 2:
            raise Broken("most rows are refused")

    def _texts(self, type: str) -> list[str | None]:
        """Return NULL, the most treacherous values of a type, and random ones."""
        texts: list[str | None] = [None]
        if type in values.POOLS:
            texts += values.POOLS[type].special[:3]
        texts += [values.draw(self.dice.random, type, 0.3) for _ in range(ROWS - len(texts))]
        self.dice.random.shuffle(texts)
        return texts

    def condition(self) -> str:
        """Return any condition, or compare a column with its neighbour or with one of its values."""
        dice = self.dice
        if dice.chance(0.4):
            scope = Scope([Source("t", self.columns)], is_bare=True)
            return str(self._schema.expressions.condition(scope, dice.pick((0, 1))))
        if dice.chance(0.25):
            return f"(a {dice.pick(COMPARISONS)} b)"
        name = dice.pick("aaabc")
        text = dice.pick([one for one in self.loaded[name] if one is not None])
        is_bare = "int4" in family(self.columns[0].type) and can_be_bare("numeric", text)
        return f"({name} {dice.pick(COMPARISONS)} {text if is_bare else tree.quoted(text)})"

    def cast_condition(self) -> str:
        """Compare a column with one of its values, through a cast that rounds or truncates one side."""
        dice = self.dice
        type = self.columns[0].type
        lossy = ["char", "varchar(2)", "text"]
        if "int4" in family(type):
            lossy += ["int", "numeric(20, 1)", "real"]
        elif "date" in family(type):
            lossy = ["date", "timestamp(0)", "varchar(10)"]
        cast = dice.pick(lossy)
        value = f"{tree.quoted(dice.pick([one for one in self.loaded['a'] if one is not None]))}::{type}"
        sign = dice.pick(COMPARISONS)
        return dice.pick(
            (
                f"(a {sign} {value}::{cast})",
                f"(a {sign} {value}::{cast}::{type})",
                f"(a::{cast} {sign} {value}::{cast})",
                f"(a = ANY (ARRAY[{value}]::{cast}[]))",
            )
        )

    def disputed_condition(self) -> str:
        """Try some conditions, and prefer one for which the two sessions find different rows. Only such a condition
        shows whose rules a view or an index has."""
        best = "(n = 1)"
        for _ in range(_ROUNDS):
            conditions = [self.condition() for _ in range(_CANDIDATES)]
            items = ", ".join(f"CASE WHEN {one} THEN 1 ELSE 0 END" for one in conditions)
            owners = self.attempt(self.owner, f"SELECT {items} FROM t ORDER BY id")
            users = self.attempt(self.user, f"SELECT {items} FROM t ORDER BY id")
            del self.script[-2:]
            if owners.error or users.error:
                continue
            for place, condition in enumerate(conditions):
                truths = owners.column(place).rows
                if truths != users.column(place).rows:
                    self._counts["disputed conditions"] += 1
                    return condition
                if len(set(truths)) > 1:
                    best = condition
        return best
