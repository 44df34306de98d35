"""Read what several habits share: the words of a command line, JavaScript's literals, paths and durations."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from datetime import timedelta
from decimal import Decimal
from typing import Any, Final, NamedTuple, TypeVar

from kvql.hints.writing import Path, Untranslatable, json_text
from kvql.printer import words

_T = TypeVar("_T")
QUOTED: Final = r"""(?:"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.|'')*')"""
NAME: Final = r"[^\W\d]\w*"
_NUMBER: Final = r"-?(?:0|[1-9][0-9]{0,17})(?:\.[0-9]+)?"


class Regex(NamedTuple):
    pattern: str
    flags: str


class Scanner:
    """Reads a text from left to right, and skips white space."""

    def __init__(self, text: str) -> None:
        self.rest = text.strip()

    def take(self, pattern: str) -> str:
        """Consume and return the next piece if it matches. Otherwise return an empty text."""
        found = re.match(pattern, self.rest)
        if found is None:
            return ""
        self.rest = self.rest[found.end() :].lstrip()
        return found[0]

    def need(self, pattern: str) -> str:
        if piece := self.take(pattern):
            return piece
        raise Untranslatable

    def finish(self) -> None:
        if self.rest:
            raise Untranslatable

    def items(self, read: Callable[[], _T], closing: str) -> list[_T]:
        """Read a list with commas, and its closing bracket."""
        items = []
        while not self.take(re.escape(closing)):
            items.append(read())
            if not self.rest.startswith(closing):
                self.need(",")
        return items

    def name(self) -> str:
        return self.take(r"[\w$]+") or unquoted(self.need(QUOTED))

    def literal(self) -> Any:
        """Read JSON, in which names need no quotes and texts can have single ones."""
        if self.take(r"\{"):
            return dict(self.items(self._member, "}"))
        if self.take(r"\["):
            return self.items(self.literal, "]")
        if text := self.take(QUOTED):
            return unquoted(text)
        if regex := self.take(r"/(?:[^/\\]|\\.)+/[a-z]*"):
            pattern, _, flags = regex[1:].rpartition("/")
            return Regex(pattern, flags)
        if self.take(r"(?:new\s+)?(?:ObjectId|ISODate|Date)\((?=['\"])|Number(?:Int|Long)\((?=[-0-9])"):
            value = self.literal()
            self.need(r"\)")
            return value
        return json.loads(self.need(rf"(?i)(?:{_NUMBER}|true|false|null)\b").lower(), parse_float=Decimal)

    def _member(self) -> tuple[str, Any]:
        name = self.name()
        self.need(":")
        return name, self.literal()


def unquoted(text: str) -> str:
    """Return the content of a quoted text with JSON's escapes."""
    inner = text[1:-1]
    if text[0] == "'":
        spellings = {"''": "'", "\\'": "'", '"': '\\"'}
        inner = re.sub(r"""\\.|''|["]""", lambda found: spellings.get(found[0], found[0]), inner)
    try:
        return str(json.loads(f'"{inner}"', strict=False))
    except ValueError:
        raise Untranslatable from None


def literal(text: str) -> Any:
    scanner = Scanner(text)
    value = scanner.literal()
    scanner.finish()
    return value


class Binary(str):
    """A word whose escapes don't spell text. It holds the literal for its bytes, such as ``x'00ff'``."""


def _with_byte_escapes(word: str) -> str:
    """Return the content of a word in double quotes, in which redis-cli reads ``\\xff`` as one byte."""
    pieces = re.findall(r"\\x([0-9a-fA-F]{2})|(\\u[0-9a-fA-F]{4}|\\.|.)", word[1:-1], re.DOTALL)
    if not any(digits for digits, _ in pieces):
        return unquoted(word)
    data = b"".join([bytes.fromhex(digits) or unquoted(f'"{other}"').encode() for digits, other in pieces])
    try:
        if b"\0" not in data:
            return data.decode()
    except UnicodeDecodeError:
        pass
    return Binary(f"x'{data.hex()}'")


def command_words(text: str, *, allows_bytes: bool = False) -> list[str]:
    """Split one line as redis-cli does. JSON without quotes is one word.

    Refuse a second line, a comment, a parameter, a comma, a pipe and a redirection, so that none of them is taken for a
    key. With ``allows_bytes``, a word can be ``Binary``.
    """
    found = []
    rest = text.strip()
    while rest:
        if rest[0] in "{[":
            scanner = Scanner(rest)
            found.append(json_text(scanner.literal()))
            size = len(rest.removesuffix(scanner.rest).rstrip())
        else:
            word = Scanner(rest).need(rf"""{QUOTED}|(?![?:#(|]|\\\||[<>]+\s|--(?!\w)|/\*)[^\s,;'"]+""")
            size = len(word)
            if word[0] == "'":
                word = re.sub(r"\\'|''", "'", word[1:-1])
            elif word[0] == '"':
                word = _with_byte_escapes(word) if allows_bytes else unquoted(word)
            found.append(word)
        if rest[size : size + 1] not in ("", " ", "\t"):
            raise Untranslatable
        rest = rest[size:].lstrip(" \t")
    return found


def quote_root_pattern(text: str) -> str:
    """Quote a final word such as ``/*``, for a command that takes a pattern. It would otherwise begin a comment."""
    return re.sub(r"(?<= )/\*[\w:/*-]*$", r"'\g<0>'", text)


def typed(word: str) -> Any:
    """Return the number, object or array that a word spells exactly, or else the word."""
    if word != "-0" and (re.fullmatch(_NUMBER, word) or word.startswith(("{", "["))):
        try:
            return json.loads(word, parse_float=Decimal)
        except (ValueError, ArithmeticError):
            return word
    return word


def integer(word: str) -> int:
    if not re.fullmatch(r"-?[0-9]{1,18}", word):
        raise Untranslatable
    return int(word)


def json_path(text: str) -> Path:
    """Read a path such as ``$.a[0].b``, ``.a[*]`` or ``a.b``."""
    rest = text.removeprefix("$")
    if rest in ("", "."):
        return []
    scanner = Scanner(rest if rest[0] in ".[" else f".{rest}")
    path: list[Any] = []
    while scanner.rest:
        step = scanner.take(rf"\.(?:[\w-]+|{QUOTED})|\[(?:\*?|(?:#?-)?[0-9]+|last|{QUOTED})\]")
        if not step:
            raise Untranslatable(f"the path {text}", "use jsonb_path_query to read it, and FOR … WHEN to change items")
        inner = step[1:].removesuffix("]")
        if inner.startswith(("'", '"')):
            path.append(unquoted(inner))
        elif step[0] == ".":
            path.append(inner)
        elif inner in ("", "*"):
            path.append(...)
        else:
            path.append(-1 if inner == "last" else int(inner.lstrip("#")))
    return path


_UNITS: Final = {
    "milliseconds": "ms|milliseconds?",
    "seconds": "|s|secs?|seconds?",
    "minutes": "m|mins?|minutes?",
    "hours": "h|hrs?|hours?",
    "days": "d|days?",
    "weeks": "w|weeks?",
}


def duration(text: str) -> str:
    """Return KVQL's spelling of ``60``, ``1w``, ``1h30m`` or ``5 minutes``."""
    scanner = Scanner(text.lower())
    total = timedelta()
    while scanner.rest:
        number = float(scanner.need(r"[0-9]{1,10}(?:\.[0-9]+)?(?![0-9])"))
        word = scanner.take("[a-z]+")
        unit = next((name for name, spellings in _UNITS.items() if re.fullmatch(spellings, word)), None)
        if unit is None or (total and not word):
            raise Untranslatable
        try:
            total += timedelta(**{unit: number})
        except OverflowError:
            raise Untranslatable from None
    if not total:
        raise Untranslatable
    if re.fullmatch("[0-9]+(?:ms|[smhd])?", text):
        return f"{text}s" if text.isdigit() else text
    return words.duration(total)
