"""Let queries whose lists after IN have different lengths share a few statements, as ``kvql.similar_texts`` does.

    … WHERE id IN ($1, … $9) AND n > $10        … WHERE id IN ($1, … $16) AND n > $17

Parse then keeps the padded query as the unnamed statement, and Bind repeats the list's last value. Whenever a client
could notice the difference, the dialogue goes back to the original text.
"""

from __future__ import annotations

import re
from itertools import count
from typing import Final

from kvql import ast
from kvql.errors import Error
from kvql.node import found
from kvql.similar_texts import InList
from kvql.span import Span
from kvql_server.frontends.postgres import wire
from kvql_server.frontends.postgres.prepared import REPEATED_MAX, Prepared

_PARAMETER: Final = re.compile(r"\$([0-9]+)")


class PaddedQuery:
    """The ``text`` and ``oids`` of a Parse message, which has a list in it."""

    def __init__(self, text: str, oids: tuple[int, ...], in_list: InList, parameters: int) -> None:
        self.text = text
        self.oids = oids
        self.list = in_list
        self._parameters = parameters
        self.padded_text = _numbered(in_list.padded_text)
        self.padded_oids = tuple(in_list.padded(oids)) if oids else ()

    @classmethod
    def of(cls, text: str, oids: tuple[int, ...]) -> PaddedQuery | None:
        """Return None unless the text has a list, and uses each parameter once and in order."""
        if "$5" not in text or len(text) > REPEATED_MAX:
            return None
        marked, parameters = _PARAMETER.subn("?", text)
        in_list = InList.find(marked, parameters)
        if in_list is None or len(oids) not in (0, parameters) or _numbered(marked) != text:
            return None
        return cls(text, oids, in_list, parameters)

    def suits(self, statement: Prepared) -> bool:
        """Return whether the original statement is a query, and has no ``$1`` in a string, a name or a comment."""
        return statement.is_query and len(found(statement.node, ast.Param)) == self._parameters

    def bind(self, given: wire.Bind) -> wire.Bind | None:
        """Return the message for the padded statement, or None if the original statement must get it."""
        if len(given.values) != self._parameters or len(given.formats) not in (0, 1, self._parameters):
            return None
        if given.portal or not self.list.may_repeat_last(given.values):
            return None
        formats = tuple(self.list.padded(given.formats)) if len(given.formats) > 1 else given.formats
        return given._replace(formats=formats, values=self.list.padded(given.values))

    def relocate(self, error: Error) -> None:
        """Move the position of an error from the padded text to the client's."""
        if error.span is None or error.source != self.padded_text:
            return
        start = error.span.start
        earlier = [one.end() for one in _PARAMETER.finditer(self.padded_text) if one.end() <= start]
        if earlier:
            # the texts agree after each parameter, except for the spaces inside the list
            number = min(len(earlier), max(self.list.end, len(earlier) - self.list.padding))
            start += list(_PARAMETER.finditer(self.text))[number - 1].end() - earlier[-1]
        error.span = Span(start, start)
        error.source = self.text


def _numbered(text: str) -> str:
    """Replace each ``?`` with ``$1``, ``$2`` and so on."""
    numbers = count(1)
    return re.sub(r"\?", lambda _: f"${next(numbers)}", text)
