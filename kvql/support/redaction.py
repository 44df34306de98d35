"""Remove passwords from text before it is stored or shown."""

from __future__ import annotations

import re
from typing import Final

_TEXT: Final = r"(?:[eE]?'(?:[^'\\]|''|\\.)*(?:'|$))"
_GAP: Final = r"(?:\s|--[^\n]*\n|/\*.*?\*/)*"
_NAME: Final = r'(?:"(?:[^"]|"")*"|[^\s"\';]+)'
_DOLLAR_QUOTED: Final = r"(?P<tag>\$\w*\$).*?(?:(?P=tag)|$)"
_AFTER_PASSWORD: Final = re.compile(
    rf"""(\bPASSWORD{_GAP})({_TEXT}|"[^"]*(?:"|$)|{_DOLLAR_QUOTED})""", re.IGNORECASE | re.DOTALL
)
_USER_STATEMENT: Final = re.compile(
    rf"(\b(?:CREATE|ALTER){_GAP}\b(?:USER|ROLE)(?>{_GAP}{_NAME}{_GAP}))(?!SET\b)((?:{_TEXT}|[^;'])*)",
    re.IGNORECASE | re.DOTALL,
)
"""Matches CREATE USER and ALTER USER, also with a syntax error, such as ``ALTER USER ann PASWORD 'secret'``.

It also matches ROLE, because a role can have a password in PostgreSQL."""
_SECRET: Final = re.compile(rf"(\bPASSWORD\s+(?=\w)|(?=[eE]?'))({_TEXT}|\w+)", re.IGNORECASE | re.DOTALL)
_URL: Final = re.compile(r"((?:kvql|rediss?)(?:\+unix)?://[^\s:/@]*:)[^\s@/]+(@)")


def redact(text: str) -> str:
    """Replace the passwords in a text by stars.

    They stand in CREATE USER and ALTER USER, after the keyword PASSWORD, and in URLs. This also works for statements
    that are not complete yet.
    """
    text = _USER_STATEMENT.sub(lambda found: found[1] + _SECRET.sub(r"\1'***'", found[2]), text)
    return _URL.sub(r"\1***\2", _AFTER_PASSWORD.sub(r"\1'***'", text))


def mask(text: str) -> str:
    """Replace each character of the passwords in a text by a star, so that all positions in the text stay the same."""
    if "user" not in text.lower() and "password" not in text.lower():
        return text  # a text without these words has no password; this check avoids a slow search in long scripts
    text = _USER_STATEMENT.sub(lambda found: found[1] + _SECRET.sub(_stars, found[2]), text)
    return _AFTER_PASSWORD.sub(_stars, text)


def _stars(found: re.Match[str]) -> str:
    return found[1] + re.sub(r"[^\n]", "*", found[2])
