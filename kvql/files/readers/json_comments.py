"""Remove what people put around JSON: comments as in JavaScript, and the fence of a Markdown code block."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import chain
from typing import Final

from kvql.files.pages import ROW_LENGTH_MAX
from kvql.files.text import last_line_end
from kvql.support.patterns import lazy_pattern

_START: Final = 1 << 14
"""A file that has no comment in so many characters is read as it is, which is faster."""
_STRING_OR_COMMENT: Final = lazy_pattern(
    r""""[^"\\\r\n]*(?:\\.[^"\\\r\n]*)*"?|(//[^\r\n]*|/\*[^*]*(?:\*(?!/)[^*]*)*(\*/)?|(?<![^\r\n])```\w*)"""
)


def without_comments(chunks: Iterator[str]) -> Iterator[str]:
    """Yield a text without its comments. Each line keeps its number."""
    first = next(chunks, "")
    texts = chain([first] if first else [], chunks)
    start = first[:_START]
    has_marks = "//" in start or "/*" in start or "```" in start
    if not has_marks or not any(found[1] for found in _STRING_OR_COMMENT.finditer(start)):
        yield from texts
        return
    rest = ""
    for chunk in texts:
        rest += chunk
        end = last_line_end(rest)
        if end and not any(map(_is_open, _STRING_OR_COMMENT.finditer(rest[:end]))):
            yield _STRING_OR_COMMENT.sub(_blanked, rest[:end])
            rest = rest[end:]
        elif len(rest) > ROW_LENGTH_MAX:  # a line of this length wasn't written by hand
            yield from chain([rest], texts)
            return
    if rest:
        yield _STRING_OR_COMMENT.sub(_blanked, rest)


def _is_open(found: re.Match[str]) -> bool:
    return found[0].startswith("/*") and not found[2]


def _blanked(found: re.Match[str]) -> str:
    """Keep a string, and a comment that is never closed, which the parser then reports."""
    return " " + re.sub("[^\r\n]+", "", found[0]) if found[1] and not _is_open(found) else found[0]
