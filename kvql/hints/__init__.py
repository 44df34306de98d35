"""Recognise a command that was meant for another database, and suggest the equivalent KVQL statement as a hint.

Start with ``translation``, which chooses a *translator* and checks its answer with the parser. Each translator knows
one language: ``redis``, ``mongosh``, ``etcdctl``, ``consul``, ``jq``, or ``sql`` for other SQL dialects.
``short_forms`` corrects wrong guesses at KVQL's own short forms. The translators share ``reading`` to parse their
input, and ``writing`` to quote their output.

A translator returns None for a text that isn't in its language. It raises ``Untranslatable`` if it doesn't understand
some part of the text, because leaving out an option or a condition could make a write affect more data. If no
translator has an answer, the parser's own hint stays (``kvql.parser.hints``).

Nothing here runs a statement. Only the interactive prompt does, and only for an exact translation that doesn't write.
This module just decides whether to load the translators, because some errors are frequent in correct programs.
"""

from __future__ import annotations

import sys
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.result import Notice

TEXT_MAX: Final = 1000
"""The length of the longest text that is translated."""
_OF_HABITS: Final = frozenset(
    {
        errors.SYNTAX,
        errors.UNKNOWN_FUNCTION,
        errors.UNKNOWN_COLUMN,
        errors.UNKNOWN_TABLE,
        errors.NO_SUCH_NAMESPACE,
        errors.INVALID,
        errors.BAD_CAST,
    }
)


def can_translate(text: str) -> bool:
    # while Python exits, ``re.sub`` fails to import its own module
    return len(text) <= TEXT_MAX and not sys.is_finalizing()


def improve(error: Error, text: str | None, namespace: str | None) -> Error:
    """Replace the hint of an error if its statement ``text`` can be translated. Return the error."""
    if not text or not can_translate(text) or error.facts.get("is_translated") or error.facts.get("has_final_hint"):
        return error
    if error.facts.get("is_secret"):  # a translation would repeat the values
        return error
    is_pattern = error.sqlstate == errors.NO_SUCH_KEY and ("*" in text or " -" in text)
    if is_pattern or error.sqlstate in _OF_HABITS:
        from kvql.hints.translation import hint_for

        if hint := hint_for(error, text, namespace or "main"):
            error.hint = str(hint)
            error.about(is_translated=True, suggestion=getattr(hint, "statement", None))
    return error


def notices_for(text: str, namespace: str, notices: list[Notice]) -> list[Notice]:
    """Return the notices of a statement that has run, with advice if it has a JSON path or RAW."""
    if not can_translate(text) or not notices:
        return notices
    from kvql.hints.translation import advised

    return advised(text, namespace, notices)
