"""Search for a pattern in many texts at once: those of a dictionary.

The texts are in UTF-8, with the byte FF before and after each one. This byte never occurs in UTF-8. Only patterns whose
pieces are plain text are translated, such as ``LIKE 'a%b'`` and ``~ '^a.*b'``. For each piece, numpy finds all places
in some thousand texts, and then the first one in each text that follows the piece before.
"""

from __future__ import annotations

import re
from collections.abc import Generator, Iterator, Sequence
from itertools import pairwise
from typing import Any, Final, NamedTuple, TypeAlias

import numpy as np

from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.column_cache.growing import Array
from kvql_server.sql.expressions.code_fragments import INSENSITIVE
from kvql_server.sql.expressions.library.like import ESCAPE, split
from kvql_server.sql.vectors.dictionary import STEP, Dictionary

Pattern: TypeAlias = list[bytes]
"""Pieces that must occur in this order, with any text between them. The byte FF ties a piece to the start or the end of
the text."""
_END: Final = b"\xff"
_NONE: Final = np.empty(0, np.int64)
_SPARSE: Final = 64
"""If a piece may begin at more than one of so many bytes, it is faster to compare all bytes than to pick these."""
_COPIED: Final = 2
"""If a piece must be in one of so many bytes of a page or fewer, it is faster to search a copy of these bytes."""
_PAGE_BYTES: Final = 524_288
"""The usual length of a page. Each step of a search in it takes up to a millisecond."""
_PAGE_TEXTS: Final = 16_384
"""The maximum number of texts in a page. Each page costs a search some forty calls of numpy."""
SEARCHES: Final = frozenset({pb.OP_LIKE, pb.OP_MATCH, pb.OP_STARTS_WITH})
_SPECIAL: Final = re.compile(r"[][\\(){}|?*+.^$]")
_LENGTH_MAX: Final = 500
"""The maximum length of a pattern. Shorter regular expressions never cause the error that a text is too long."""


def pattern_of(step: pb.Step, constants: Sequence[Any]) -> Pattern | None:
    """Return a pattern that finds the texts for which a search, such as LIKE, is TRUE; without its NOT. Return None if
    the search cannot be translated."""
    pattern = constants[0] if constants else None
    if type(pattern) is not str or len(pattern) > _LENGTH_MAX:
        return None
    if step.flags & INSENSITIVE:
        if step.op != pb.OP_LIKE or len(constants) > 1 or not pattern.isascii():
            return None
        pattern = pattern.lower()
    if step.op == pb.OP_STARTS_WITH:
        return _encoded([pattern, ""])
    if step.op == pb.OP_MATCH:
        return _encoded(_pieces(pattern))
    escape = constants[1] if len(constants) > 1 else ESCAPE
    pieces = split(pattern, escape) if type(escape) is str else []
    return None if any(None in piece for piece in pieces) else _encoded(["".join(map(str, piece)) for piece in pieces])


def _pieces(pattern: str) -> list[str]:
    """Split a regular expression as LIKE does at ``%``. Return an empty list if it is not that simple."""
    first = [] if pattern.startswith("^") else [""]
    last = [] if pattern.endswith("$") else [""]
    pieces = pattern.removeprefix("^").removesuffix("$").split(".*")
    return [] if any(map(_SPECIAL.search, pieces)) else [*first, *pieces, *last]


def _encoded(pieces: Sequence[str]) -> Pattern | None:
    """Translate the pieces of a pattern. The first one must begin the text, and the last one must end it."""
    if not any(pieces):
        return None
    encoded = [piece.encode() for piece in pieces]
    encoded[0] = _END + encoded[0]
    encoded[-1] += _END
    return [piece for piece in encoded if piece.strip(_END)]


class Page(NamedTuple):
    first: int
    """The code of the first text."""
    text: bytes
    """The texts, with the byte FF before and after each."""
    ends: Array
    """The places of these bytes."""


class Texts:
    """The texts of a dictionary, in pages."""

    def __init__(self) -> None:
        self.pages: list[Page] = []
        self.size = self.nbytes = 0

    def add(self, dictionary: Dictionary) -> None:
        """Add some of the next texts."""
        texts = dictionary.texts(self.size, self.size + max(1, min(STEP, _PAGE_BYTES // 4 // (1 + dictionary.average))))
        text = _END.join([*map(str.encode, texts), b""])
        ends = np.flatnonzero(np.frombuffer(text, np.uint8) == 0xFF).astype(np.uint32)
        last = self.pages[-1] if self.pages else None
        if last is None or len(last.text) + len(text) > _PAGE_BYTES or len(last.ends) + len(ends) > _PAGE_TEXTS:
            self.pages.append(last := Page(self.size, _END, np.zeros(1, np.uint32)))
        ends += np.uint32(len(last.text))
        self.pages[-1] = Page(last.first, last.text + text, np.concatenate((last.ends, ends)))
        self.size, self.nbytes = self.size + len(texts), self.nbytes + len(text) + ends.nbytes


def beyond_ascii(page: Page) -> Array:
    """Return the codes of the texts with characters whose lower case ``bytes.lower`` does not know."""
    letters = np.frombuffer(page.text, np.uint8)
    places = np.flatnonzero((letters >= 0xC0) & (letters < 0xFF)).astype(np.uint32)
    return page.ends.searchsorted(places) + (page.first - 1)


def search(pages: Sequence[Page], pattern: Pattern, *, in_lower_case: bool = False) -> Iterator[Array]:
    """Yield the codes of the texts that match, some at a time. Other requests may run at each ``yield``."""
    for page in pages:
        text = np.frombuffer(page.text.lower() if in_lower_case else page.text, np.uint8)
        places = yield from _places(text, page.ends, pattern[0])
        if not len(places):
            continue
        if len(places) > len(page.ends):  # keep only the first place after the start of each text
            places = places.take(places.searchsorted(page.ends.astype(np.int64)), mode="clip")
        rows = page.ends.searchsorted(places.astype(np.uint32), side="right")
        for before, piece in pairwise(pattern):
            # go on after the first place in each text, because it leaves the most room
            is_first = np.concatenate(([True], rows[1:] != rows[:-1]))
            starts, rows = places[is_first] + len(before), rows[is_first]
            ends = page.ends.take(rows)
            places = yield from _first_places(text, starts, ends, piece)
            inside = places + len(piece.rstrip(_END)) <= ends
            places, rows = places.compress(inside), rows.compress(inside)
            if not len(rows):
                break
        yield rows + (page.first - 1)


def _first_places(text: Array, starts: Array, ends: Array, piece: bytes) -> Generator[Array, None, Array]:
    """Return the first place of a piece after each start. If the piece is not between a start and its end, return a
    place from which it would reach beyond this end."""
    width = max(1, int((ends - starts).max()))
    moved: Array | int = 0
    if width * len(starts) * _COPIED <= len(text) and not piece.endswith(_END):
        # search a copy that has only ``width`` bytes from each start; ``moved`` is how far each part has moved
        copied = np.minimum(starts, len(text) - width)
        text = np.ndarray(len(text) - width + 1, f"V{width}", text, strides=(1,))[copied].view(np.uint8)
        moved = np.arange(0, len(text), width) - copied
    found = np.append((yield from _places(text, ends, piece)), len(text))
    return found.take(found.searchsorted(starts + moved)) - moved


def _places(text: Array, ends: Array, piece: bytes) -> Generator[Array, None, Array]:
    """Return the places at which a piece begins, in ascending order. Yield no rows after each step."""
    last, unchecked = len(piece) - 1, range(1, len(piece) - 1)
    if len(text) <= last:
        return _NONE
    if piece.startswith(_END):
        places = ends[: ends.searchsorted(np.uint32(len(text) - last))].astype(np.int64)
        unchecked = range(1, len(piece))
    elif piece.endswith(_END):
        places = ends[ends.searchsorted(np.uint32(last)) :].astype(np.int64) - last
        unchecked = range(last)
    else:
        size = len(text) - last
        found = (text[:size] == piece[0]) & (text[last:] == piece[-1])
        while unchecked and np.count_nonzero(found) * _SPARSE > size:
            found &= text[unchecked[0] :][:size] == piece[unchecked[0]]
            unchecked = unchecked[1:]
            yield _NONE
        places = np.flatnonzero(found)
    # begin with the bytes that are furthest from the start or the end of the text, where texts differ most
    for at in unchecked if piece.endswith(_END) else reversed(unchecked):
        yield _NONE
        if not len(places):
            break
        places = places.compress(text[at:].take(places) == piece[at])
    yield _NONE
    return places
