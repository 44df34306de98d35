"""Compare texts with LIKE patterns, in a time that grows linearly with the length of the text.

A pattern is split at its ``%`` signs into pieces. The pieces are searched from left to right, each at its first
occurrence after the piece before it. This finds a match if there is one, because ``%`` matches any text between two
pieces. A piece without ``_`` is found with ``str.find``. A piece with ``_`` is found with the shift-and algorithm
(Baeza-Yates & Gonnet, 1992). The state of this algorithm is an integer with one bit for each character of the piece.
"""

from __future__ import annotations

from typing import Final, TypeAlias

from kvql import errors

STEPS_MAX: Final = 1 << 33
"""The limit for the work of one LIKE search: the length of the text, times the length of a piece of the pattern that
contains ``_``. Pieces are separated by ``%``. A search at this limit takes about one second."""
_Piece: TypeAlias = tuple[str | None, ...]
"""The characters of a piece of a LIKE pattern. Pieces are separated by ``%``. None stands for ``_``, which matches any
character."""

ESCAPE: Final = "\\"


def lower(text: str) -> str:
    """Convert a text to lower case, each character separately, so that its length never changes. Σ always becomes σ,
    and İ becomes i."""
    return text.lower() if text.isascii() else text.replace("Σ", "σ").replace("İ", "i").lower()


class Like:
    """A compiled LIKE pattern. Every matching text starts with ``prefix``. If the pattern matches only one text,
    ``exact`` is this text."""

    def __init__(self, pattern: str, escape: str = ESCAPE, *, insensitive: bool = False) -> None:
        if len(escape) > 1:
            error = errors.error(
                errors.INVALID, "invalid escape string", hint="the escape string must be empty or one character"
            )
            raise error.about(specific_sqlstate=errors.INVALID_ESCAPE)
        pieces = split(pattern, escape)
        if insensitive:
            pieces = [tuple([one and lower(one) for one in piece]) for piece in pieces]
        self._insensitive = insensitive
        self._first, self._last = pieces[0], pieces[-1]
        self._single = len(pieces) == 1
        self._middle = [_Finder(piece) for piece in pieces[1:-1] if piece]
        first = self._first
        plain = first.index(None) if None in first else len(first)
        self.prefix = "" if insensitive else "".join(c for c in first[:plain] if c is not None)
        self.exact = self.prefix if self._single and plain == len(first) and not insensitive else None
        self._part = None
        """If the pattern is ``%text%``: the text."""
        if len(pieces) == 3 and not (self._first or self._last):
            self._part = _text_of(pieces[1])
        self._start = _text_of(self._first)
        self._end = _text_of(self._last)
        self._length_min = sum(map(len, pieces))
        self._length_max = STEPS_MAX // max([len(piece) for piece in pieces[1:-1] if None in piece], default=1)

    def matches(self, text: str) -> bool:
        if self._insensitive:
            text = lower(text)
        if self._part is not None:
            return self._part in text
        if len(text) < self._length_min:
            return False
        if not (_at(self._first, text, 0) if self._start is None else text.startswith(self._start)):
            return False
        if self._single:
            return len(text) == len(self._first)
        if len(text) > self._length_max:
            raise errors.error(
                errors.LIMIT,
                f"the LIKE pattern is too long for a string of {len(text):,} characters",
                hint="use fewer _ wildcards, or break up the pattern with %",
            )
        end = len(text) - len(self._last)
        if not (_at(self._last, text, end) if self._end is None else text.endswith(self._end)):
            return False
        at = len(self._first)
        for finder in self._middle:
            at = finder.find_end(text, at, end)
            if at < 0:
                return False
        return True


def split(pattern: str, escape: str) -> list[_Piece]:
    """Split a LIKE pattern at its ``%`` signs."""
    pieces: list[_Piece] = []
    piece: list[str | None] = []
    characters = iter(pattern)
    for character in characters:
        if character == escape:
            escaped = next(characters, None)
            if escaped is None:
                error = errors.error(errors.INVALID, "LIKE pattern must not end with escape character")
                raise error.about(specific_sqlstate=errors.INVALID_ESCAPE)
            piece.append(escaped)
        elif character == "%":
            pieces.append(tuple(piece))
            piece = []
        else:
            piece.append(None if character == "_" else character)
    pieces.append(tuple(piece))
    return pieces


def _text_of(piece: _Piece) -> str | None:
    """Return the only text that a piece matches, or None if it has a ``_``."""
    return None if None in piece else "".join(piece)  # type: ignore[arg-type]  # the piece has no None


def _at(piece: _Piece, text: str, at: int) -> bool:
    return all(c is None or c == text[at + i] for i, c in enumerate(piece))


class _Finder:
    def __init__(self, piece: _Piece) -> None:
        self._length = len(piece)
        self._text = _text_of(piece)
        if self._text is None:
            any_character = sum(1 << i for i, c in enumerate(piece) if c is None)
            self._masks = {
                character: any_character | sum(1 << i for i, c in enumerate(piece) if c == character)
                for character in set(piece) - {None}
            }
            self._any = any_character
            self._found = 1 << (len(piece) - 1)

    def find_end(self, text: str, start: int, end: int) -> int:
        """Search ``text`` between the indexes ``start`` and ``end`` for this piece of a LIKE pattern. Return the index
        after its first occurrence, or -1 if it does not occur."""
        if self._text is not None:
            at = text.find(self._text, start, end)
            return -1 if at < 0 else at + self._length
        state = 0
        masks, other, found = self._masks, self._any, self._found
        for at in range(start, end):
            state = ((state << 1) | 1) & masks.get(text[at], other)
            if state & found:
                return at + 1
        return -1
