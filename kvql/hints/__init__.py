"""Give a failed statement a hint that is a whole statement: the same request in KVQL.

A translator knows one habit, such as the commands of Redis. It returns None for a text that is not its own, and raises
``Untranslatable`` for a part that it does not know: to leave out an option or a condition could widen a write. Nothing
here runs a statement; only the interactive prompt does, and only for an exact translation that reads. The parser's own
hints (``kvql.parser.hints``) remain where no translator has an answer.

This module only decides whether to load the translators, because some errors are frequent in correct programs.
"""

from __future__ import annotations

import re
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


def improve(error: Error, source: str | None, namespace: str | None) -> Error:
    """Replace the hint of an error if its statement ``source`` can be translated. Return the error."""
    text = getattr(source, "with_options", source)
    if not text or not can_translate(text) or error.facts.get("is_translated"):
        return error
    is_pattern = error.sqlstate == errors.NO_SUCH_KEY and ("*" in text or " -" in text)
    if is_pattern or error.sqlstate in _OF_HABITS:
        from kvql.hints.translation import hint_for

        if hint := hint_for(error, text, namespace or "main"):
            error.hint = str(hint)
            error.about(is_translated=True, suggestion=getattr(hint, "statement", None))
    return error


def notices_for(text: str, namespace: str, notices: list[Notice]) -> list[Notice]:
    """Return the notices of a statement that has run, with advice if it has an option, a JSON path, RAW or VALUE."""
    if not can_translate(text) or not (notices or re.search(r" --[a-z]| VALUE [a-z]", text)):
        return notices
    from kvql.hints.translation import advised

    return advised(text, namespace, notices)
