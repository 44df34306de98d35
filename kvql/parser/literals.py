"""Split a statement into its integer and string literals and the text around them, without parsing it.

Scripts, f-strings and many drivers put their values into the text. Texts with the same *shape* can share one prepared
statement, once the caller has checked that the statement with parameters compiles to the same request.
"""

from __future__ import annotations

import re
from typing import Any, Final

# nine digits always have the type integer; quoted names are skipped
_LITERAL: Final = re.compile(r"""("[^"]*"|'(?:[^']|'')*'|(?<![\w.)])-?[0-9]{1,9}(?![\w.]))""")
_UNUSUAL: Final = re.compile(r"[$?{]|--|/\*")
"""Outside quotes, these may change how the parser reads quotes and digits. A backslash may do so anywhere."""

Shape = tuple[Any, ...]
"""The text between the literals. In their place stands 1 or -1 for the sign of an integer, and 0 for a string."""


def split(text: str, length_max: int) -> tuple[Shape, list[Any]]:
    """Return the shape of a text and its literals. Both are empty for a long or unusual text."""
    if len(text) > length_max or "\\" in text:
        return (), []
    parts: list[Any] = _LITERAL.split(text)
    if _UNUSUAL.search(" ".join(parts[::2])):
        return (), []
    literals: list[Any] = []
    for at in range(1, len(parts), 2):
        token = parts[at]
        if token[0] == "'":
            literals.append(token[1:-1].replace("''", "'"))
            parts[at] = 0
        elif token[0] != '"':
            literals.append(int(token))
            parts[at] = -1 if token[0] == "-" else 1
    return tuple(parts), literals


def with_parameters(shape: Shape) -> str:
    """Return the text of a shape with ``$1``, ``$2`` and so on in place of its literals."""
    numbers = iter(range(1, len(shape)))
    return "".join([part if isinstance(part, str) else f" ${next(numbers)} " for part in shape])
