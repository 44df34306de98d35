"""Remember the SQL statements that a user sends as text, so that a repeated one is neither parsed nor compiled again.

HTTP clients can't prepare statements, so the server does for them what KVQL's own client does for a program.
"""

from __future__ import annotations

from typing import Any

from kvql.errors import Error
from kvql.parse_cache import SQL_VERBS, Texts
from kvql.similar_texts import SimilarTexts
from kvql.v1 import kvql_pb2 as pb


class TextCache:
    """The statements of one user. Users don't share a cache, because its speed would reveal their statements."""

    def __init__(self) -> None:
        self._texts = Texts()
        self._similar = SimilarTexts(self._texts)

    def request(self, text: str, parameters: list[Any] | dict[str, Any]) -> pb.Request | None:
        """Compile a text that has one SELECT, INSERT, UPDATE or DELETE. Return None for any other text, and for one
        with a mistake, which the caller then finds."""
        if text.lstrip()[:6].upper() not in SQL_VERBS or ";" in text.rstrip("; \r\n"):
            return None
        if not parameters:
            text, parameters = self._similar.with_parameters(text) or (text, parameters)
        try:
            return self._texts.request(self._texts.one(text), parameters, text)
        except Error:
            return None
