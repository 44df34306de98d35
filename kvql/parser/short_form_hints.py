"""Hints for syntax errors in short forms such as PUT, where almost any word is a valid key or value.

A general repair is dangerous there. A comma makes ``PUT 'quota:' || :id 5`` parse, but the statement then stores
``'||'``. So these rules recognise what was meant, and come before the general ones in ``hints``.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from kvql import ast
from kvql.errors import Error
from kvql.parser.scripts import extent, parse_one
from kvql.parser.spelling import FinalProposal, Proposal
from kvql.parser.tables import KEYWORDS
from kvql.parser.trace import trace
from kvql.span import Span
from kvql.support.redaction import mask
from kvql.values import quote

if TYPE_CHECKING:
    from kvql.parser.hints import Mistake

_VERBS: Final = frozenset({"PUT", "UPSERT", "UPDATE", "GET", "HAS", "DELETE", "EXPIRE", "PERSIST", "PUSH", "POP"})
_LENGTH_MAX: Final = 1000
_STRING: Final = r"'(?:[^']|'')*'"
_OPERAND: Final = rf"""{_STRING}|[^\s;,'"()\[\]{{}}|]+"""
_CONCATENATION: Final = re.compile(rf"(?P<chain>(?:{_OPERAND})(?:\s*\|\|\s*(?:{_OPERAND}))+)|{_OPERAND}")
_CONDITION: Final = re.compile(
    r"(?i)\s+(?:(?P<absent>IF\s+NOT\s+EXISTS|NX|ON\s+CONFLICT\s+DO\s+NOTHING)|IF\s+EXISTS)(?!\S)"
)


def hash_comment(m: Mistake) -> str | None:
    """Explain that ``#`` and ``//`` don't start a comment."""
    sign = re.match(r"#(?![>-])|//", m.text[m.start : m.start + 2])
    if sign is None or (m.seen.tokens and not (_is_short_form(m) and m.text[m.start - 1].isspace())):
        return None
    return f"a comment starts with --, not with {sign[0]}"


def concatenation(m: Mistake) -> str | None:
    """Suggest parentheses for a key or value that is joined with ``||``."""
    text = _statement_text(m)
    if "||" not in text or re.search(r"""(?i)["()\[\]{}=]|--|/\*|\bWHERE\b""", re.sub(_STRING, "", text)):
        return None
    meant = _CONCATENATION.sub(_in_parentheses, text)
    if meant == text or not trace(meant, 0).complete:
        return "an expression must be in parentheses, as in ('user:' || :id)"
    return FinalProposal.of(f"an expression must be in parentheses; write {meant}", meant)


def _in_parentheses(found: re.Match[str]) -> str:
    if found["chain"] is None:
        return found[0]
    operands = re.findall(_OPERAND, found["chain"])
    # in an expression, an unquoted word would be the name of a column
    written = [one if one[0] in "':?" or one.lower() in ("key", "value") else quote(one) for one in operands]
    return f"({' || '.join(written)})"


def existence_condition(m: Mistake) -> str | None:
    """Suggest the SQL statement for a short form with IF NOT EXISTS or IF EXISTS."""
    text = _statement_text(m)
    masked = re.sub(_STRING, lambda found: "'" * len(found[0]), text)
    if (condition := _CONDITION.search(masked)) is None:
        return None
    from kvql.printer import unparse

    rest = text[: condition.start()] + text[condition.end() :]
    meant = _conditional(parse_one(rest, Span(0, len(rest))).statement, if_absent=bool(condition["absent"]))
    if meant is None:
        return None
    try:
        statement = unparse(meant)
    except Error:
        return None
    # ``ns`` is the placeholder for the current namespace
    return Proposal.of(
        f"to skip a key that {'exists' if condition['absent'] else 'is missing'}, write {statement}", statement
    )


def _conditional(statement: ast.Statement | None, *, if_absent: bool) -> ast.Statement | None:
    key = ast.Column(("key",))
    value = ast.Column(("value",))
    namespace = ast.Name("ns")
    match statement:
        case ast.Put(pairs, ttl, comment) | ast.Upsert(pairs, ttl, comment) if if_absent:
            return ast.Put(pairs, ttl, comment, "NOTHING")
        case ast.UpdateKey(pair, comment) if not if_absent:
            change = ast.Assignment(value, pair.value)
            return ast.Update(namespace, (change,), ast.Compare("=", key, pair.key), comment=comment)
        case ast.DeleteKeys(keys, comment) if not if_absent:
            return ast.Delete(namespace, ast.In(key, keys), comment=comment)
    return None


def _is_short_form(m: Mistake) -> bool:
    keywords = {KEYWORDS.get(token.term) for token in m.seen.tokens}
    return m.first() in _VERBS and keywords.isdisjoint({"SET", "REMOVE", "FROM"})


def _statement_text(m: Mistake) -> str:
    """Return the text of a short form, or an empty string if it is another statement or unsuitable for a hint."""
    if not _is_short_form(m):
        return ""
    start = m.seen.tokens[0].start
    text = m.text[start : extent(m.text, start).end].rstrip()
    return text if len(text) <= _LENGTH_MAX and text.isprintable() and mask(text) == text else ""
