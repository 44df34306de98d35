"""Makes text safe to show on a terminal, and measures its width.

Other users may have written the keys and values. Control characters in them could move the cursor, and direction marks
could change the visible order of the text. Both are replaced by escapes.
"""

from __future__ import annotations

import os
from typing import Any, Final, TextIO

from kvql.support.visible import safe as safe
from kvql.values import display

DIM: Final = "\x1b[2m"
BOLD: Final = "\x1b[1m"
RED: Final = "\x1b[31m"
YELLOW: Final = "\x1b[33m"
RESET: Final = "\x1b[0m"
USUAL_SIZE: Final = os.terminal_size((80, 24))


def screen_size(out: TextIO) -> os.terminal_size | None:
    """Return the size of the terminal that ``out`` writes to, or None if it is not a terminal."""
    try:
        size = os.get_terminal_size(out.fileno())
    except (OSError, ValueError):  # ``out`` is a file, a pipe or a text in memory
        return None
    return size if size.columns and size.lines else USUAL_SIZE


def is_dumb() -> bool:
    """Return whether the terminal can neither move the cursor nor show colours."""
    return os.environ.get("TERM", "") in ("", "dumb")


def safe_lines(text: str) -> str:
    """Replace unsafe characters in a text of several lines, but keep its line feeds."""
    return "\n".join(map(safe, text.split("\n")))


def width(text: str) -> int:
    """Return how many characters wide ``text`` is on a terminal. ``text`` must be a result of the function ``safe``."""
    if text.isascii():
        return len(text)
    from wcwidth import wcswidth  # imported here, because importing ``wcwidth`` takes 15 ms

    columns = wcswidth(text)
    return columns if columns >= 0 else len(text)


def cell(value: Any) -> str:
    """Return a value of the database as one line of text that is safe to show on a terminal."""
    if type(value) is int:
        return str(value)
    return safe(value if type(value) is str else display(value))
