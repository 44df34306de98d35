"""Replace characters that would control a terminal, or hide text on it, by escapes."""

from __future__ import annotations

import re
from typing import Final

from kvql.support.patterns import lazy_pattern

UNSAFE: Final = lazy_pattern(
    "[\x00-\x1f\x7f-\x9f\xad\u061c\u180e\u200b\u200e\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb"
    "\ud800-\udfff\U000e0000-\U000e0fff]"
)
_NAMED: Final = {"\n": "\\n", "\r": "\\r", "\t": "\\t"}
_UNSEEN: Final = lazy_pattern("(?![\t\n]|\r\n)" + UNSAFE.pattern)


def safe_data(text: str) -> str:
    """Replace the same characters as ``safe``, but keep tabs and line ends."""
    return _UNSEEN.sub(_escape, text)


def safe(text: str) -> str:
    """Replace control, direction and invisible characters by escapes such as ``\\n``, ``\\x1b`` and ``\\u202e``."""
    if text.isprintable():
        return text
    return UNSAFE.sub(_escape, text)


def _escape(match: re.Match[str]) -> str:
    character = match[0]
    code = ord(character)
    if character in _NAMED:
        return _NAMED[character]
    return f"\\x{code:02x}" if code < 0x100 else f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"
