"""Find a quote that the user has not closed.

The parser rarely notices the mistake where it is. The string runs on to the next quote, which may be many statements
later, and the syntax error comes after that::

    UPDATE orders SET status = 'late WHERE id = 1;
    SELECT * FROM orders WHERE status = 'open';      -- the parser refuses the word open
"""

from __future__ import annotations

import re
from typing import Final

from kvql.parser.trace import Trace

_QUOTED: Final = re.compile(r"""[eExX]?(?P<quoted>'[^']*+(?:''[^']*+|(?!))*+'|"[^"]*+")""")
"""Matches a string or a quoted name, also with a prefix, as in ``e'text'``."""
_OPEN_TO_END_OF_LINE: Final = re.compile(r"'[^'\n]*+\n")
_BEFORE_OPENING: Final = re.compile(r"""(?:[^\s'"][ \t]++|[(\[{=,<>|:.]|\W[eExX])\Z""")
_AFTER_CLOSING: Final = re.compile(r"[\s;,)\]}]|::|\|\||\Z")
_END_OF_STATEMENT: Final = re.compile(r";[ \t\r]*+(?:--[^\n]*+)?\n")


def runaway_quote(text: str, seen: Trace) -> int | None:
    """Return the position of a quote that was probably closed only by the opening quote of a later string."""
    spans = [(token.start, token.end) for token in seen.tokens]
    is_unpaired = {quote: text.count(quote, spans[0][0] if spans else seen.at) % 2 == 1 for quote in "'\""}
    for start, end in [*spans, (seen.at, len(text))]:
        match = _QUOTED.match(text, start, end)
        if match is None and start == seen.at and _OPEN_TO_END_OF_LINE.match(text, start):
            return start  # all later quotes come in pairs, which a string reads as its own text
        if match is None or (start != seen.at and match.end() != end):
            continue
        first, last = match.span("quoted")
        if _has_run_on(text, first, last, is_unpaired=is_unpaired[text[first]]):
            return first
    return None


def _has_run_on(text: str, start: int, end: int, *, is_unpaired: bool) -> bool:
    """Return whether the string from ``start`` to ``end`` ends at a quote that was meant to open another one."""
    closing = end - 1
    could_open = _BEFORE_OPENING.search(text, max(start + 1, closing - 20), closing) is not None
    could_close = _AFTER_CLOSING.match(text, end) is not None
    if text.find("\n", start, end) < 0:
        return is_unpaired and could_open and text[end : end + 1].isalnum()
    has_statements = _END_OF_STATEMENT.search(text, start, end) is not None
    if could_close:
        return is_unpaired and could_open and has_statements
    # in 'first line⏎it's fine', the quote inside the word is the mistake
    return has_statements or not text[closing - 1].isalpha() or could_open
