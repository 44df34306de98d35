"""Build the error message for a statement that has a syntax error.

``lalr_parser`` only reports that a statement is wrong. This module therefore parses it again with ``trace``, which
records the tokens before the error and shows which ones the grammar would have accepted. ``hints`` recognises common
mistakes.
"""

from __future__ import annotations

import re
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.parser import hints
from kvql.parser.hints import Mistake
from kvql.parser.lalr_parser import Check
from kvql.parser.matching import known
from kvql.parser.open_quotes import runaway_quote
from kvql.parser.spelling import FinalProposal, Proposal
from kvql.parser.tables import END, ROWS, START_STATE, scans_words
from kvql.parser.trace import possible, trace
from kvql.span import Span
from kvql.support.redaction import mask


def explain(text: str, start: int, check: Check | None = None, postgres: bool = False) -> Error:
    """Return the error that describes the syntax error in the statement at position ``start`` of the text.

    ``check`` is called from time to time. It raises an error if the caller no longer wants the result.
    """
    traced = trace(text, start, check, postgres)
    if (opened := runaway_quote(text, traced)) is not None:
        return _unterminated(text, opened, opened + 1)
    seen = hints.misread(text, traced)
    at = seen.at
    if at >= len(text) or (text[at] == ";" and seen.term in (None, END)):
        mistake = Mistake(text, at, at, seen, possible(seen.stack), START_STATE + postgres)
        message = "syntax error at end of input" if at >= len(text) else 'syntax error at or near ";"'
        return _with_hint(errors.error(errors.SYNTAX, message, span=_end_span(text, at)), hints.at_end(mistake))
    unclosed = _unclosed(text, at)
    if unclosed is not None:
        return unclosed
    end = _word_end(text, at, wide=not scans_words(ROWS[seen.stack[-1]]))
    mistake = Mistake(text, at, end, seen, possible(seen.stack), START_STATE + postgres)
    refused = hints.refused_by_name(mistake)
    if postgres and mistake.word == "DATABASE" and len(seen.tokens) == 1:
        refused = (
            f"{mistake.first()} {mistake.word} is not supported",
            "a store is a single database; use CREATE SCHEMA",
        )
    elif postgres and mistake.first() in ("GRANT", "REVOKE"):
        refused = f"this form of {mistake.first()} is not supported", hints.near(mistake)
    span = Span(at, end)
    if refused is not None:
        return errors.error(errors.NOT_SUPPORTED, refused[0], hint=refused[1], span=span)
    # hide passwords in the message: the wrong word can be the password of CREATE USER, and messages are logged
    shown = mask(text[start : min(end, at + 41)])[at - start :] if at - start < _USER_CHARACTERS else text[at:end]
    shown = shown if end - at <= 40 else shown[:37] + "..."
    shown = "".join(c if c.isprintable() else f"\\u{ord(c):04x}" for c in shown)
    return _with_hint(errors.error(errors.SYNTAX, f'syntax error at or near "{shown}"', span=span), hints.near(mistake))


def _with_hint(error: Error, hint: str | None) -> Error:
    error.hint = hint and str(hint)
    if isinstance(hint, FinalProposal):
        error.about(has_final_hint=True)
    return error.about(suggestion=hint.statement) if isinstance(hint, Proposal) else error


def with_repair(error: Error, text: str, start: int, postgres: bool) -> Error:
    """Give an error such as that of ``SELECT a, FROM t`` the hint of a repair. It arose while the tree was built."""
    if error.facts.get("is_misread") and error.span is not None:
        seen = trace(text[: error.span.start], start, None, postgres)
        mistake = Mistake(text, error.span.start, error.span.end, seen, possible(seen.stack), START_STATE + postgres)
        _with_hint(error, hints.one_token(mistake) or error.hint)
    return error


_USER_CHARACTERS: Final = 1000
"""The maximum number of characters before the password in CREATE USER and ALTER USER.

If a syntax error comes later in the statement, its message needs no search for passwords.
"""


def _end_span(text: str, at: int) -> Span:
    """Return the position to mark if a statement ends too early: its ``;``, or the place after its last character."""
    if at < len(text):
        return Span(at, at + 1)
    last = len(text.rstrip())
    return Span(last, last + 1)


_WIDE: Final = re.compile(r"[^\s;,'\"()\[\]{}]+")
_TOKEN: Final = re.compile(
    r"""'[^']*(?:''[^']*)*'|"[^"]*"|[0-9][\w.]*|\.[0-9][\w.]*|\w+|[?:$@]\w*|::|&&|\|\||[-+*/%<>=!~^&|#\\`]|[\s\S]"""
)


def _word_end(text: str, at: int, *, wide: bool) -> int:
    """Return the end of the word at which the syntax error is, so that the message can quote and mark the whole word.

    If ``wide`` is set, the word is a key or value without quotes, and signs such as ``+`` belong to it.
    """
    if wide:
        m = _WIDE.match(text, at)
        if m is not None:
            return m.end()
    return known(_TOKEN.match(text, at)).end()


_OPENED: Final = re.compile(r"(?P<quote>[eExX]?')|(?P<name>\")|(?P<comment>/\*)")
_CLOSED: Final = re.compile(
    r"""[eE]'[^'\\]*+(?:(?:\\[\s\S]|'')[^'\\]*+|(?!))*+'|[xX]?'[^']*+'|"[^"\\]*+(?:\\[\s\S][^"\\]*+|(?!))*+"|"[^"]*+"|/\*[\s\S]*?\*/"""
)


def _unclosed(text: str, at: int) -> Error | None:
    """Return the error for a quote or comment that opens at position ``at`` and is never closed."""
    m = _OPENED.match(text, at)
    if m is None or _CLOSED.match(text, at):
        return None
    if m["comment"]:
        return errors.error(errors.SYNTAX, "unterminated /* comment", hint="close it with */", span=Span(at, at + 2))
    if m["name"] and text.count('"', at) > 1:
        return None
    return _unterminated(text, at, m.end())


def _unterminated(text: str, start: int, end: int) -> Error:
    """Return the error for the opening quote from ``start`` to ``end``, which may have a prefix such as ``e``."""
    if text[start] == '"':
        message, hint = "unterminated quoted identifier", 'the name that starts here has no closing "'
    else:
        message, hint = "unterminated quoted string", "the string that starts here has no closing quote"
    return errors.error(errors.SYNTAX, message, hint=hint, span=Span(start, end))
