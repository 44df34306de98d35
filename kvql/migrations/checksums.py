"""Recognise a script that was applied, also after ``kvql fmt`` has changed it.

A record has two hashes. The *checksum* is that of the text, and all releases compare it. The *fingerprint* leaves out
what ``kvql fmt`` changes. Stores contain both, so neither may change after a release.

A record of 0.4.0 or older has no fingerprint until the next ``migrate``, and its store may get the script only after it
was formatted. So ``kvql fmt -w`` notes the checksum that a script had, in a file beside it.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from kvql.parser.assist import words_of
from kvql.scripts.reading import Text

NOTES: Final = ".kvql-checksums"
_HEADING: Final = "# Written by kvql fmt, so that kvql migrate recognises formatted scripts. Keep it with them.\n"
_BETWEEN: Final = re.compile(r"(?P<comment>--[^\n]*|/\*.*?\*/)|[^\s;]+", re.DOTALL)


class Piece(NamedTuple):
    """A word, a sign or a comment, and its offset in the script."""

    text: str
    start: int
    is_comment: bool = False


def checksum(content: str) -> str:
    """Return the SHA-256 of a text. It ignores the kind of line ends, which Git may change."""
    return hashlib.sha256(_plain(content).encode()).hexdigest()


def fingerprint(content: str) -> str:
    """Return a SHA-256 that also ignores the white space between words, and the letter case of keywords."""
    found = list(pieces(_plain(content)))
    words = [one.text for one in found if not one.is_comment]
    comments = [one.text for one in found if one.is_comment]  # apart, because the format can move a comma past one
    return hashlib.sha256(json.dumps([words, comments]).encode()).hexdigest()


def _plain(content: str) -> str:
    return content.removeprefix("\ufeff").replace("\r\n", "\n")


def pieces(content: str) -> Iterator[Piece]:
    """Split a script, with its keywords in upper case. Text that the grammar does not accept stays in one piece."""
    script = Text(iter((content,)))
    at = 0
    for item in script.statements():
        start, end = item.span
        if start < at or not item.text or content[start:end] != item.text:  # the reader of a dump has made it
            continue
        yield from _between(content, at, start)
        is_plain = item.error is None and type(item.text) is str and script.reading.rules != "sqlite"
        tokens = words_of(item.text, postgres=script.reading.rules.startswith("postgres")) if is_plain else []
        for kind, first, last in tokens:
            word = item.text[first:last]
            if kind == "comment":
                yield Piece(word.rstrip(), start + first, is_comment=True)
            else:
                yield Piece(word.upper() if kind in ("keyword", "operator") else word, start + first)
        rest = start + (tokens[-1].end if tokens else 0)
        yield Piece(content[rest:end] + ";", rest)
        at = end
    yield from _between(content, at, len(content))


def _between(content: str, start: int, end: int) -> Iterator[Piece]:
    for found in _BETWEEN.finditer(content, start, end):
        yield Piece(found[0].rstrip(), found.start(), found["comment"] is not None)


def noted(folder: str) -> dict[str, str]:
    """Return the fingerprint for each checksum that a script of the folder had before it was formatted."""
    try:
        with open(os.path.join(folder, NOTES), encoding="utf-8", errors="replace") as file:
            lines = [line.split() for line in file if not line.startswith("#")]
    except OSError:
        return {}
    return {words[0]: words[1] for words in lines if len(words) == 2}


def note(folder: str, content: str) -> None:
    """Call this before a script of the folder is replaced by its standard format."""
    if checksum(content) in noted(folder):
        return
    with open(os.path.join(folder, NOTES), "a", encoding="utf-8") as file:
        heading = "" if file.tell() else _HEADING
        file.write(f"{heading}{checksum(content)} {fingerprint(content)}\n")
