"""Help the type checker with regular expressions that match every text.

For the type checker, a match can always be None. These functions say that it cannot, so callers need no check.

In all of KVQL, a group with a possessive quantifier ends with a branch that never matches: ``(?:ab?c|(?!))*+``. Without
it, Python 3.11.2, which Debian 12 has, keeps the part of the text that the last, failed repetition has read.
"""

from __future__ import annotations

import re
from typing import Protocol, cast


class Total(Protocol):
    """The type of a ``match`` method that never returns None, because its pattern also accepts the empty text."""

    def __call__(self, text: str, at: int = 0, /) -> re.Match[str]: ...


def total(pattern: str) -> Total:
    """Compile a regular expression that accepts every text, and return its ``match`` method.

    Raise ``ValueError`` if the expression does not accept the empty text.
    """
    match = re.compile(pattern).match
    if match("") is None:
        raise ValueError(f"the pattern must match the empty string: {pattern}")
    return cast(Total, match)


def known(match: re.Match[str] | None) -> re.Match[str]:
    """Tell the type checker that ``match`` is not None. The caller must know that the expression has matched."""
    assert match is not None
    return match
