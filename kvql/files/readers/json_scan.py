"""Walk through a JSON text of any size, and return the text of single values.

The scanner of the module ``json`` finds the end of a value. Unlike a parser that reports events, it leaves each row its
own text and line, and all digits of its numbers.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.files.hints import with_option
from kvql.files.pages import ROW_LENGTH_MAX
from kvql.files.text import line_ends
from kvql.values import NESTING_MAX, quote

# numbers are not converted, because one of a million digits would take long
_DECODER: Final[Any] = json.JSONDecoder(parse_int=len, parse_float=len, parse_constant=len, strict=False)
_scan: Final = _DECODER.scan_once
_BLANK: Final[Any] = re.compile(r"[ \t\r\n]*").match
_COMMA_BEFORE_ROW: Final = re.compile(r"[ \t\r\n]*,[ \t\r\n]*(?=[{\[])").match
_MARGIN: Final = 16
"""A mistake this near to the end of the text that was read may only be a value that goes on."""


def is_whole(text: str) -> bool:
    """Return whether a text is exactly one JSON value."""
    try:
        return bool(_scan(text, 0)[1] == len(text))
    except (ValueError, StopIteration, RecursionError):
        return False


class Scanner:
    """A place in a JSON text that is read in chunks."""

    def __init__(self, chunks: Iterator[str], row_length_max: int = ROW_LENGTH_MAX) -> None:
        self._chunks = chunks
        self._row_length_max = row_length_max
        self._text = ""
        self._at = 0
        self._line, self._counted = 1, 0
        """A line, and the place in ``_text`` up to which line ends are counted."""
        self._indent = 0
        """The number of characters between the start of a line and the start of ``_text``."""

    @property
    def line(self) -> int:
        """The line of the next character."""
        self._line += line_ends(self._text[self._counted : self._at])
        self._counted = self._at
        return self._line

    @property
    def _column(self) -> int:
        """The number of characters before the next one on its line."""
        end = max(self._text.rfind("\n", 0, self._at), self._text.rfind("\r", 0, self._at))
        return self._indent + self._at if end < 0 else self._at - end - 1

    def _more(self) -> bool:
        """Read as much again as is left. Return false at the end of the file."""
        held = self._text[self._at - 1 : self._at] == "\r" and self._at > self._counted  # LF may follow
        self._at -= held
        self._indent = self._column
        self._line, parts = self.line, [self._text[self._at :]]
        size = 0
        while size <= len(parts[0]) and (chunk := next(self._chunks, None)):
            parts.append(chunk)
            size += len(chunk)
        self._text, self._at, self._counted = "".join(parts), int(held), 0
        return size > 0

    def peek(self) -> str:
        """Skip white space, and return the next character. At the end of the file, return an empty text."""
        while True:
            self._at = _BLANK(self._text, self._at).end()
            if self._at < len(self._text):
                return self._text[self._at]
            if not self._more():
                return ""

    def take(self, mark: str) -> None:
        if self.peek() != mark:
            raise self.mistake(f"expected {quote(mark)}")
        self._at += 1

    def mistake(self, why: str) -> Error:
        """Return an error about the next character. It doesn't quote the text, which may be a secret."""
        place = f"at column {self._column + 1}" if self._at < len(self._text) else "at the end of the file"
        return errors.error(errors.SYNTAX, f"invalid JSON on line {self.line}: {why} {place}")

    def value(self) -> str:
        """Return the text of the next value. Raise 54001 if it is too long for a row."""
        while True:
            self.peek()
            text, at = self._text, self._at
            try:
                end = _scan(text, at)[1]
            except RecursionError:
                message = f"JSON on line {self.line} is nested more than {NESTING_MAX} levels deep"
                raise errors.error(errors.TOO_COMPLEX, message) from None
            except (StopIteration, json.JSONDecodeError) as e:
                place, why = (e.value, "Expecting value") if isinstance(e, StopIteration) else (e.pos, e.msg)
                if place < len(text) - _MARGIN and "Unterminated" not in why:
                    self._at = place
                    raise self.mistake(why.lower().replace("expecting", "expected")) from None
                if not self._grow():
                    self._at = min(self._at + place - at, len(self._text))
                    why = why.lower().replace("expecting", "expected").removesuffix(" starting at")
                    raise self.mistake(why) from None
            else:
                # a number at the end of the chunk may have more digits
                if end < len(text) - _MARGIN or text[at] in '{["' or not self._grow():
                    self._at += end - at
                    return text[at:end]

    def _grow(self) -> bool:
        if len(self._text) - self._at > self._row_length_max:
            message = f"the row on line {self.line} is too long (the limit is {self._row_length_max:,} characters)"
            hint = "if the rows are nested inside this object, specify their path: " + with_option("path", "data")
            raise errors.error(errors.TOO_COMPLEX, message, hint=hint)
        return self._more()

    def items(self) -> Iterator[None]:
        """Go to each item of the array that comes next. The caller must read it."""
        self.take("[")
        while (mark := self.peek()) != "]":
            if not mark:
                raise self.mistake("expected ']'")
            yield
            if self.peek() != "]":
                self.take(",")
        self.take("]")

    def item_texts(self) -> Iterator[tuple[None, int, str]]:
        """Read the array that comes next. Yield ``(None, line, text)`` for each item, since items have no name."""
        for _ in self.items():
            yield None, self.line, self.value()
            # The objects and arrays that end within this chunk need none of the checks in ``value``.
            text = self._text
            while comma := _COMMA_BEFORE_ROW(text, self._at):
                start = comma.end()
                try:
                    end = _scan(text, start)[1]
                except (ValueError, StopIteration, RecursionError):
                    break
                self._line += line_ends(text[self._counted : start])
                self._counted = start
                self._at = end
                yield None, self._line, text[start:end]

    def members(self) -> Iterator[str]:
        """Go to the value of each member of the object that comes next, and yield its name. The caller must read it."""
        self.take("{")
        while (mark := self.peek()) != "}":
            if mark != '"':
                raise self.mistake("expected a name in double quotes")
            name = _DECODER.decode(self.value())
            self.take(":")
            self.peek()
            yield name
            if self.peek() != "}":
                self.take(",")
        self.take("}")

    def skip(self, levels: int = 2) -> None:
        """Go to the end of the next value. Its parts so many levels down must not be too long for a row."""
        mark = self.peek()
        if not levels or mark not in ("[", "{"):
            self.value()
            return
        for _ in self.items() if mark == "[" else self.members():
            self.skip(0 if mark == "[" else levels - 1)
