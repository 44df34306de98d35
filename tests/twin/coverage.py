"""Record what a run has tried, and name the functions, operators, types and rules of the grammar that it has not."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from typing import Any, Final
from unittest import mock

import kvql
from kvql.parser import lalr_parser
from kvql.parser.tables import RULES, SYMBOLS
from tests.twin import tree
from tests.twin.vocabulary import GRAMMAR, Vocabulary

_ROOTS: Final = ("select", "insert", "update", "delete", "merge", "with_write", "truncate")


class _Recipes(list[Any]):
    """The parser's table of rules. It records which of them the parser uses."""

    def __init__(self) -> None:
        super().__init__(lalr_parser.postgres_recipes())
        self.used: set[int] = set()

    def __getitem__(self, rule: Any) -> Any:
        self.used.add(rule)
        return super().__getitem__(rule)


class Coverage:
    def __init__(self) -> None:
        self._labels: set[str] = set()
        self._types: set[str] = set()
        self._texts: list[str] = []

    def add(self, statement: tree.Sql, text: str) -> None:
        """Record a statement that both sides have answered."""
        for node in tree.walk(statement):
            self._labels.add(node.label)
            self._types.add(node.type)
        self._texts.append(text)

    def unused_names(self, vocabulary: Vocabulary) -> list[str]:
        """Return the functions and operators that were tried without success, or not at all."""
        used = {label.partition("(")[0] for label in self._labels}
        return sorted(vocabulary.overloads.keys() - used)

    def unused_types(self, vocabulary: Vocabulary) -> list[str]:
        types = [*vocabulary.types, *[f"{one}[]" for one in vocabulary.types], *vocabulary.rare_types]
        return [one for one in types if one not in self._types]

    def left_out(self, vocabulary: Vocabulary) -> dict[str, list[str]]:
        """Return, for each reason, the functions that are not in the vocabulary and occur in no other way."""
        called = {name for text in self._texts for name in re.findall(r"(\w+)\(", text)}
        found: dict[str, list[str]] = {}
        for name, reason in vocabulary.left_out.items():
            if name not in called:
                found.setdefault(reason, []).append(name)
        return found

    def unused_rules(self) -> list[str]:
        """Return the rules for queries and writes that no statement has, as ``symbol`` or ``symbol -> alias``."""
        recipes = _Recipes()
        with mock.patch.object(lalr_parser, "postgres_recipes", lambda: recipes):
            for text in self._texts:
                at = 0
                with contextlib.suppress(
                    kvql.Error, lalr_parser.Refused
                ):  # the server of another checkout can know more
                    while at < len(text):
                        at = lalr_parser.run(text, at, False, 0, postgres=True)[3]
        symbols = set(_reachable())
        # the parser skips rules that only pass a value on
        names = {
            number: SYMBOLS[symbol] if SYMBOLS[symbol] == what else f"{SYMBOLS[symbol]} -> {what}"
            for number, (symbol, _, what, _) in enumerate(RULES)
            if SYMBOLS[symbol] in symbols and not what.startswith("+")
        }
        return sorted(set(names.values()) - {names.get(number) for number in recipes.used})


def _reachable() -> Iterator[str]:
    text = re.sub(r"//.*|-> \w+|\w+=|\"[^\"\n]*\"", "", GRAMMAR.read_text(encoding="utf-8"))
    bodies = dict(re.findall(r"^\??([a-z_]+):(.*(?:\n\s+\|.*)*)", text, re.MULTILINE))
    waiting = [*_ROOTS]
    while waiting:
        symbol = waiting.pop()
        if symbol in bodies:
            yield symbol
            waiting += re.findall(r"\b[a-z_]+\b", bodies.pop(symbol))
