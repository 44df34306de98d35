"""Split many JSON documents into their parts at once.

A *piece* is the text of a JSON value, as a ``str``, ``bytes`` or a ``msgspec.Raw``. The pieces are joined first,
because msgspec and numpy then need one call for all of them.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import chain
from typing import Any, Final, cast

import msgspec
import numpy as np

from kvql_server.engines.column_cache.growing import Array
from kvql_server.engines.threads import pace

NO_PIECE: Final = msgspec.Raw(b"~")
"""Stands for a field that is absent."""
LIMIT: Final = 2**61
"""Machine integers are smaller than this without their sign, so that the sum of two cannot overflow."""
SCALE_MAX: Final = 60
_FLAT_LENGTH_MAX: Final = 200
_SAMPLE: Final = 16
_CACHED: Final = 256
_AT_ONCE: Final = 512
"""The number of pieces that msgspec decodes in one call. No other thread can run meanwhile."""
_ESCAPED: Final = re.compile(r'["\\\x00-\x1f]')
_LINE: Final = ord("\n")
TEXT, NUMBER, NULL, MISSING, OBJECT, ARRAY = range(6)
_CLASSES: Final = np.zeros(256, np.uint8)
"""The class of a piece by its first byte. BOOLEAN counts as a text."""
for _class, _firsts in enumerate((b"-0123456789", b"n", b"~", b"{", b"["), NUMBER):
    _CLASSES[list(_firsts)] = _class
_MIXER: Final = -0x61C8864680B583EB
_MASKS: Final = np.array([*[256**length - 1 for length in range(8)], -1], np.int64)
_array_lines: Final = msgspec.json.Decoder(list[msgspec.Raw]).decode_lines
_object_lines: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode_lines


def _decoded(decode: Callable[[Any], list[Any]], pieces: Sequence[Any], empty: str) -> list[Any]:
    """Decode objects or arrays. ``empty`` takes the place of all other values."""
    if len(pieces) > _AT_ONCE:
        return [
            one for at in range(0, len(pieces), _AT_ONCE) for one in _decoded(decode, pieces[at : at + _AT_ONCE], empty)
        ]
    pace()
    if pieces and type(pieces[0]) is str:
        try:
            return decode("\n".join(pieces))
        except msgspec.DecodeError:
            return decode("\n".join([piece if piece[0] == empty[0] else empty for piece in pieces]))
    try:
        return decode(b"\n".join(pieces))
    except msgspec.DecodeError:
        filler = empty.encode()
        return decode(b"\n".join([piece if piece[0] == filler[0] else filler for piece in map(bytes, pieces)]))


@lru_cache(maxsize=256)
def _reader(
    names: tuple[str, ...], has_all: bool = False
) -> tuple[Callable[[Any], list[Any]], Callable[[list[Any]], list[list[Any]]]]:
    """Return a function that decodes only these members of objects, and one that makes a list of each member. Python
    reads an attribute in half the time if its name is part of the code. With ``has_all``, an object with another
    member is an error."""
    fields = [(f"f{at}", msgspec.Raw, msgspec.field(default=NO_PIECE, name=name)) for at, name in enumerate(names)]
    lists = ", ".join([f"[o.f{at} for o in objects]" for at in range(len(names))])
    decoder = msgspec.json.Decoder(msgspec.defstruct("Members", fields, gc=False, forbid_unknown_fields=has_all))
    return decoder.decode_lines, eval(f"lambda objects: [{lists}]")  # noqa: S307 - no text of a client is in it


def items_in(pieces: Sequence[Any]) -> list[list[Any]]:
    """Return the items of each piece. Only arrays have any."""
    return _decoded(_array_lines, pieces, "[]")


def inside(pieces: Sequence[Any], paths: Sequence[tuple[str | int, ...]]) -> list[Sequence[Any]]:
    """Return for each path the pieces to which it leads. The texts are read once for all paths."""
    steps = list(dict.fromkeys([path[0] for path in paths if path]))
    names = tuple([step for step in steps if type(step) is str])
    found: dict[str | int, Sequence[Any]] = {}
    if any(map(_ESCAPED.search, names)):  # msgspec refuses such names for fields
        objects = _decoded(_object_lines, pieces, "{}")
        found |= {name: [one.get(name, NO_PIECE) for one in objects] for name in names}
    elif names:
        decode, lists = _reader(names)
        found |= zip(names, lists(_decoded(decode, pieces, "{}")), strict=True)
    items = items_in(pieces) if len(names) < len(steps) else []
    for at in [step for step in steps if type(step) is int]:
        found[at] = [one[at] if -len(one) <= at < len(one) else NO_PIECE for one in items]
    out = dict.fromkeys(paths, pieces)
    for step, more in found.items():
        own = [path for path in paths if path[:1] == (step,)]
        out |= zip(own, inside(more, [path[1:] for path in own]), strict=True)
    return [out[path] for path in paths]


def members(pieces: Sequence[Any], most: Callable[[float], int]) -> tuple[dict[str, Lines], bool]:
    """Return the pieces of the most frequent members of the objects, and whether they have no others. ``most`` returns
    the limit for their number, given the average number of members."""
    sample = _decoded(_object_lines, pieces[:: 1 + len(pieces) // _SAMPLE], "{}")
    names = tuple(dict.fromkeys(chain.from_iterable(sample)))
    if 0 < len(names) <= most(0) and not any(map(_ESCAPED.search, names)):
        decode, lists = _reader(names, True)
        with suppress(msgspec.ValidationError):
            texts = [  # join the pieces while they are in the CPU's cache
                list(map(b"\n".join, lists(_decoded(decode, pieces[at : at + _CACHED], "{}"))))
                for at in range(0, len(pieces), _CACHED)
            ]
            return {name: Lines(b"\n".join((*own, b""))) for name, *own in zip(names, *texts, strict=True)}, True
    objects = _decoded(_object_lines, pieces, "{}")
    counts = Counter(chain.from_iterable(objects))
    chosen = counts.most_common(most(counts.total() / len(pieces)))
    found = {name: Lines.of([one.get(name, NO_PIECE) for one in objects]) for name, _ in chosen}
    return found, len(chosen) == len(counts)


class Lines:
    """Pieces in one text, each in a line."""

    def __init__(self, text: bytes) -> None:
        self.text, self.letters = text, np.frombuffer(text, np.uint8)
        self.ends = np.flatnonzero(self.letters == _LINE)
        self.starts = np.concatenate(([0], self.ends[:-1] + 1))
        self.classes = _CLASSES.take(self.letters.take(self.starts))

    @classmethod
    def of(cls, pieces: Sequence[Any] | Lines) -> Lines:
        if isinstance(pieces, Lines):
            return pieces
        pace()
        lines = cls(b"\n".join(pieces) + b"\n")
        pace()
        if len(lines) == len(pieces):
            return lines
        return cls(b"\n".join([bytes(piece).replace(b"\n", b" ") for piece in pieces]) + b"\n")

    def __len__(self) -> int:
        return len(self.ends)

    def __getitem__(self, at: int) -> bytes:
        return self.text[self.starts.item(at) : self.ends.item(at)]

    def split(self) -> list[bytes]:
        return self.text[:-1].split(b"\n")

    def between(self, start: int, end: int) -> bytes:
        """Return some successive lines."""
        return self.text[self.starts.item(start) : self.ends.item(end - 1) + 1]

    def words(self, rows: Array, most: int) -> list[Array] | None:
        """Return some pieces as columns of 64-bit integers, or None if this needs more than ``most`` of them."""
        starts = self.starts.take(rows)
        lengths = self.ends.take(rows) - starts
        if (count := -(-int(lengths.max()) // 8)) > most:
            return None
        every = np.ndarray(len(self.text) + 8 * count - 7, "<i8", self.text + bytes(8 * count), strides=(1,))
        return [every[starts + 8 * at] & _MASKS.take(lengths - 8 * at, mode="clip") for at in range(count)]

    def have_distinct_prefixes(self, rows: Array) -> bool:
        """Return whether the first eight bytes of some pieces are enough to prove that no two of them are equal."""
        starts = self.starts.take(rows)
        if (self.ends.take(rows) - starts).min() < 8:
            return False
        prefixes = np.ndarray(len(self.text) - 7, "<i8", self.text, strides=(1,))[starts]
        prefixes.sort()
        return bool((prefixes[1:] != prefixes[:-1]).all())

    def nested(self, length_max: int) -> Array:
        """Return for each piece whether it is an object, or contains one, or is too long for a column."""
        lengths, classes = self.ends - self.starts, self.classes
        if classes.max() < OBJECT and lengths.max() <= length_max:
            return np.zeros(len(classes), np.bool_)
        is_long = lengths > np.where(classes == ARRAY, _FLAT_LENGTH_MAX, length_max)
        found: Array = (is_long | self.having(self.letters == ord("{")) & (classes >= OBJECT)) & (classes != NUMBER)
        return found

    def having(self, is_wanted: Array) -> Array:
        """Return for each line whether it has one of some letters."""
        out = np.zeros(len(self.ends), np.bool_)
        out[self.ends.searchsorted(np.flatnonzero(is_wanted))] = True
        return out

    def only(self, is_kept: Array) -> bytes:
        return self.text if is_kept.all() else self.letters[is_kept.repeat(self.ends + 1 - self.starts)].tobytes()


def picked(columns: Mapping[str, Lines], rows: Sequence[int]) -> dict[str, bytes]:
    """Return the lines that some columns have in these rows."""
    numbers = np.array(rows, np.intp)
    found = {}
    for name, lines in columns.items():
        starts = lines.starts.take(numbers)
        lengths = lines.ends.take(numbers) + 1 - starts
        ends = lengths.cumsum()
        places = (starts + lengths - ends).repeat(lengths) + np.arange(ends[-1])
        found[name] = lines.letters.take(places).tobytes()
    return found


def mixed(words: Sequence[Array]) -> Array:
    """Return a hash of each row of some columns of 64-bit integers. Its highest bits are the best."""
    out = words[0] * _MIXER
    for word in words[1:]:
        out = (out ^ out >> 29 ^ word) * _MIXER
    return cast("Array", (out ^ out >> 32) * _MIXER)


def numbers_in(lines: Lines, is_number: Array) -> tuple[Array, Array, Array]:
    """Return the digits and the marks of the numbers without an exponent that fit a machine integer, and their rows."""
    text, letters, ends = lines.text, lines.letters, lines.ends
    is_read = is_number & (ends - lines.starts < SCALE_MAX)
    if b"e" in text or b"E" in text:
        is_read &= ~lines.having(letters | 32 == ord("e"))
    digits, marks = np.zeros(len(ends), np.int64), np.zeros(len(ends), np.uint8)
    if is_read.any():  # too large numbers become the largest or the smallest integer
        digits[is_read] = np.fromstring(lines.only(is_read).replace(b".", b""), np.int64, sep="\n")
    if b"." in text:
        points = np.flatnonzero(letters == ord("."))
        rows = slice(None) if len(points) == len(ends) and is_number.all() else ends.searchsorted(points)
        marks[rows] = ends[rows] - points
    is_read &= (digits < LIMIT) & (digits > -LIMIT)
    if b"-0" in text:  # a negative zero is displayed with its sign
        is_read &= (digits != 0) | (letters.take(lines.starts) != ord("-"))
    if not is_read.all():
        digits[~is_read], marks[~is_read] = 0, marks[is_read.argmax()] if is_read.any() else 0
    return digits, marks, is_read
