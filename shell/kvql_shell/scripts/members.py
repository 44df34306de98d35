"""Show the members of a collection at the prompt."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from kvql import ast
from kvql.client import Client
from kvql.language.names import KEY, MEMBER, SCORE, VALUE

SHOWN: Final = 20
"""The number of members that GET shows at the prompt."""
_COLUMNS: Final = {
    "LIST": (VALUE,), "SET": (MEMBER,), "ZSET": (MEMBER, SCORE), "HASH": (MEMBER, VALUE), "STREAM": (MEMBER, VALUE),
}  # fmt: skip


def previews(client: Client, keys: Sequence[ast.Expression], parameters: Mapping[str, Any]) -> Iterator[ast.Select]:
    """Yield a query for the first members of each collection among some keys."""
    namespace = ast.Name(client.namespace)
    key_column = ast.Column((KEY,))
    items = ast.Item(key_column), ast.Item(ast.Column((KEY, "type")))
    types = ast.Select(items, source=ast.Source(namespace), where=ast.In(key_column, tuple(keys)))
    for key, kind in list(client.run(types, dict(parameters) or None).rows):
        if kind in _COLUMNS:
            yield ast.Select(
                tuple([ast.Item(ast.Column((name,))) for name in _COLUMNS[kind]]),
                source=ast.Source(namespace, members=True),
                where=ast.Compare("=", key_column, ast.Literal(key)),
                limit=ast.Literal(SHOWN),
            )
