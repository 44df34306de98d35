"""Let statements that differ only in their values share a text, because only a repeated text is prepared.

SELECT * FROM t WHERE id = 7               SELECT * FROM t WHERE id = $1
SELECT * FROM t WHERE id IN (?, … 9 times)  SELECT * FROM t WHERE id IN (?, … 16 times), repeating the last value
"""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from typing import Any, Final, TypeVar

from kvql import ast
from kvql.compiler import compile_statement
from kvql.errors import Error
from kvql.parse_cache import Texts
from kvql.parser import literals
from kvql.support.recent import Recent
from kvql.support.records import NamedTuple

T = TypeVar("T")
_STATEMENTS: Final = (ast.Select, ast.Insert, ast.Update, ast.Delete)
_LENGTH_MAX: Final = 2000
_SHAPES_MAX: Final = 256
_SIGHTS: Final = 3
"""The number of texts of one shape that run as they are. Most shapes never come again."""
_LIST: Final = re.compile(r"\bIN\s*\((\?(?:::\w+)?)((?:,\s*\1){4,255})\)", re.IGNORECASE)
_LIST_SIZES: Final = (16, 64, 128, 256)
_PADDING_BYTES_MAX: Final = 256
"""A larger value isn't repeated, because its copies could take the request over the size limit."""


class SimilarTexts:
    """The shapes that one client has seen."""

    def __init__(self, texts: Texts) -> None:
        self._texts = texts
        self._shapes: Recent[literals.Shape, str | int | None] = Recent(_SHAPES_MAX)
        """For each shape: its text with parameters, the number of its sights, or None if it can't have such a text."""
        self._lists = ListLengths()

    def with_parameters(self, text: str) -> tuple[str, list[Any]] | None:
        """Return a text with parameters and their values, if together they compile to the same request as ``text``."""
        shape, values = literals.split(text, _LENGTH_MAX)
        if not values:
            return None
        known = self._shapes.get(shape, 0)
        if type(known) is int or (known and known not in self._texts.templates):
            is_rare = type(known) is int and known < _SIGHTS
            known = self._shapes[shape] = int(known) + 1 if is_rare else self._learn(text, shape, values)
        return (known, values) if type(known) is str else None

    def _learn(self, text: str, shape: literals.Shape, values: list[Any]) -> str | None:
        general = literals.with_parameters(shape)
        try:
            statement = self._texts.one(general)
            if not isinstance(statement, _STATEMENTS):
                return None
            wanted = compile_statement(self._texts.one(text), None)
            # the second call makes the template
            is_same = [self._texts.request(statement, values, general) for _ in range(2)] == [wanted, wanted]
        except Error:
            return None
        return general if is_same and general in self._texts.templates else None

    def with_padded_list(self, text: str, parameters: Sequence[Any]) -> tuple[str, Sequence[Any]]:
        """Fill up the list after IN in a query to one of a few lengths, once it has had several different ones."""
        found = InList.find(text, len(parameters))
        if found is None:
            return text, parameters
        if not self._lists.varies(found):
            if not self._names_column(text):
                self._lists.note(found)
            return text, parameters
        if not found.may_repeat_last(parameters):
            return text, parameters
        return found.padded_text, found.padded(parameters)

    def _names_column(self, text: str) -> bool:
        """Return True unless a text is a query that has no list in its result columns, which are named after it."""
        try:
            statement = self._texts.one(text)
        except Error:
            return True
        if not isinstance(statement, ast.Select):
            return True
        return any(
            isinstance(node, ast.In) for item in statement.walk() if type(item) is ast.Item for node in item.walk()
        )


class InList(NamedTuple):
    """A list of ``?`` parameters after IN. Each ``item`` may have the same cast, as in ``?::INTEGER``."""

    before: str
    item: str
    length: int
    after: str

    @classmethod
    def find(cls, text: str, parameters: int) -> InList | None:
        """Return the first list that is worth padding, in a text with this number of parameters."""
        found = _LIST.search(text)
        if found is None or text.count("?") != parameters:  # a ? may be an operator, or part of a string
            return None
        return cls(text[: found.start(1)], found[1], found[2].count("?") + 1, text[found.end(2) :])

    @property
    def end(self) -> int:
        """The number of parameters up to the end of the list."""
        return self.before.count("?") + self.length

    @property
    def padding(self) -> int:
        """The number of items that fill up the list."""
        return next(size for size in _LIST_SIZES if size >= self.length) - self.length

    @property
    def padded_text(self) -> str:
        return self.before + ", ".join([self.item] * (self.length + self.padding)) + self.after

    def padded(self, parameters: Sequence[T]) -> list[T]:
        """Return the parameters for ``padded_text``, by repeating the last one of the list."""
        end = self.end
        return [*parameters[:end], *[parameters[end - 1]] * self.padding, *parameters[end:]]

    def may_repeat_last(self, parameters: Sequence[Any]) -> bool:
        return sys.getsizeof(parameters[self.end - 1]) <= _PADDING_BYTES_MAX


class ListLengths:
    """Remembers the first few lengths that the list in each query has had."""

    def __init__(self) -> None:
        self._lengths: Recent[int, set[int]] = Recent(_SHAPES_MAX)

    def note(self, found: InList) -> None:
        """Count a list, once the caller has checked that its query may be padded."""
        self._lengths[_key(found)] = self._lengths.get(_key(found), set()) | {found.length}

    def varies(self, found: InList) -> bool:
        return len(self._lengths.get(_key(found), ())) >= _SIGHTS


def _key(found: InList) -> int:
    """Identify a query without keeping its text, which may be long."""
    return hash((found.before, found.item, found.after))
