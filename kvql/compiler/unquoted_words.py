"""Refuse unquoted words that look as if they contained a parameter, as in ``UPSERT user::id 5``.

Such a word is an ordinary string, because keys like ``std::vector`` are valid. But if the caller has passed a value for
``:id``, and the statement doesn't use it anywhere else, the user almost certainly expected it to be substituted.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterator
from typing import Final

from kvql import ast, errors
from kvql.language.names import short
from kvql.node import found
from kvql.values import quote

EMBEDDED_NAME: Final = re.compile(r":(?<![^\W_]:)([^\W\d]\w*)")
"""Matches ``:name``, unless it follows a letter or digit, as in the ordinary key ``user:id``."""
_WITH_WORDS: Final = ast.ShortQuery | ast.ShortWrite | ast.Restore | ast.ShowDiff


def suspects(statement: ast.Statement) -> Iterator[tuple[ast.Literal, set[str]]]:
    """Yield each unquoted word that contains names of parameters which the statement doesn't use, with these names."""
    while isinstance(statement, ast.Explain | ast.DryRun | ast.CheckAccess):
        statement = statement.statement
    if not isinstance(statement, _WITH_WORDS):
        return
    for literal in found(statement, ast.Literal):
        text = literal.value
        # quotes would make the literal longer than its value
        if type(text) is not str or literal.span is None or literal.span.end - literal.span.start != len(text):
            continue
        names = set(EMBEDDED_NAME.findall(text))
        if names and (unused := names.difference(one.name for one in found(statement, ast.Param))):
            yield literal, unused


def check(statement: ast.Statement, given: Container[str]) -> None:
    """Raise error 42601 if a word ignores one of the ``given`` parameters."""
    for literal, unused in suspects(statement):
        names = sorted(name for name in unused if name in given)
        if not names:
            continue
        word = str(literal.value)
        expression = _as_expression(word, given)
        remedy = f"write ({expression})"
        if any(getattr(node, "pattern", None) is literal for node in statement.walk()):
            remedy = f"compute {expression} with LET or in your program, and pass it as a parameter"
        raise errors.error(
            errors.SYNTAX,
            f"parameter :{names[0]} is not substituted inside the word {short(word)}",
            hint=f"to use the parameter, {remedy}; to keep the word as it is, write {quote(word)}",
            span=literal.span,
        ).about(has_final_hint=True)


def _as_expression(word: str, given: Container[str]) -> str:
    """Turn ``user::id`` into ``'user:' || :id``."""
    parts = []
    start = 0
    for match in EMBEDDED_NAME.finditer(word):
        if match[1] in given:
            parts += [quote(word[start : match.start()]), match[0]]
            start = match.end()
    if start < len(word):
        parts.append(quote(word[start:]))
    return " || ".join(parts)
