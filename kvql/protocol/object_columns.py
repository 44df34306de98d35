"""Hold many JSON objects that have the same members, column by column.

A column has the JSON text of one member in each row, in UTF-8 and with a line for each. For example, the objects
``{"id": 1, "note": "a"}`` and ``{"id": 2, "note": null}`` have the columns ``b'1\\n2\\n'`` and ``b'"a"\\nnull\\n'``.

IMPORT sends its rows in this form, and the server converts the rows of a bulk INSERT to it. A whole column can be
checked with one regular expression, and a layer can store it without parsing the rows again.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from itertools import chain, islice, repeat
from json.encoder import encode_basestring
from typing import Any, Final, TypeAlias

from kvql import errors
from kvql.support.patterns import lazy_pattern
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json

Piece: TypeAlias = Sequence[bytes]
"""The columns of some rows, usually a few thousand. Large batches are processed a piece at a time."""

ROWS_MIN = 16
"""Fewer objects aren't worth turning into columns."""
TEXT_BYTES_MAX: Final = 64 << 20
"""The maximum size of the objects in one message. Each repeats the names, so they can far exceed the message."""
_STORED_SCALARS: Final = lazy_pattern(
    r'(?:(?:"[^"\\\x00-\x1f]*+(?:\\["\\nrt][^"\\\x00-\x1f]*+|(?!))*+"'
    r"|-?[1-9][0-9]{0,40}+(?:\.[0-9]{1,40}+)?|0(?:\.0{1,6}+)?|-?0\.0{0,5}+[1-9][0-9]{0,40}+|true|false|null)\n|(?!))*+"
)
"""The alternatives that never match work around a bug in possessive repeats before Python 3.11.5."""


class ObjectColumns(Sequence[Json]):
    """A sequence of JSON objects that creates them only if it is indexed or iterated. It is never changed."""

    def __init__(self, names: Iterable[str], pieces: Iterable[Piece], *, is_stored: bool = False) -> None:
        self.names = tuple(names)
        self.pieces = list(pieces)
        self.is_stored = is_stored
        """Whether all members are known to be valid JSON, and spelt as KVQL stores it."""
        self._count = sum([piece[0].count(b"\n") for piece in self.pieces])

    @classmethod
    def of(cls, names: Sequence[str], columns: Piece, count: int, *, is_stored: bool = False) -> ObjectColumns | None:
        """Return the objects with these columns, or None if a member has a line break."""
        are_whole = all(column.count(b"\n") == count and column.endswith(b"\n") for column in columns)
        return cls(names, [columns], is_stored=is_stored) if are_whole else None

    @classmethod
    def joined(cls, some: Sequence[Sequence[Any]]) -> ObjectColumns | None:
        """Concatenate some sequences. Return None unless all are columns with the same names."""
        parts = [one for one in some if isinstance(one, cls)]
        if len(parts) < len(some) or len({one.names for one in parts}) != 1:
            return None
        pieces = [piece for one in parts for piece in one.pieces]
        made = cls(parts[0].names, pieces, is_stored=all(one.is_stored for one in parts))
        if all("texts" in vars(one) for one in parts):  # don't build them twice
            made.texts = list(chain.from_iterable([one.texts for one in parts]))
        return made

    def __len__(self) -> int:
        return self._count

    def __getitem__(self, at: Any) -> Any:
        return list(map(Json, self.texts[at])) if isinstance(at, slice) else Json(self.texts[at])

    def __iter__(self) -> Iterator[Json]:
        return map(Json, self.texts)

    @cached_property
    def texts(self) -> list[str]:
        """The JSON text of each object."""
        texts: list[str] = []
        for piece in self.pieces:
            parts: list[Iterable[str]] = []
            for label, column in zip(self._labels, piece, strict=True):
                parts += [repeat(label), column[:-1].decode().split("\n")]
            texts += map("".join, zip(*parts, repeat("}"), strict=False))
        return texts

    @cached_property
    def _labels(self) -> list[str]:
        return [f"{', ' if at else '{'}{encode_basestring(name)}: " for at, name in enumerate(self.names)]

    @property
    def members(self) -> dict[str, bytes]:
        """The column of each member, for all rows."""
        return dict(zip(self.names, map(b"".join, zip(*self.pieces, strict=True)), strict=True))

    @property
    def column_bytes(self) -> int:
        return sum(map(len, chain.from_iterable(self.pieces)))

    @property
    def text_bytes(self) -> int:
        """An upper bound for the total length of the ``texts``."""
        return self.column_bytes + self._count * sum(map(len, self._labels))

    def split(self) -> list[ObjectColumns]:
        """Return the objects of each piece."""
        return [ObjectColumns(self.names, [piece], is_stored=self.is_stored) for piece in self.pieces]

    def part(self, start: int, end: int) -> Sequence[Json]:
        if end - start < ROWS_MIN:
            return self[start:end]  # type: ignore[no-any-return]  # a slice gives a list
        columns = [b"\n".join(cells[start:end]) + b"\n" for cells in self._cells]
        return ObjectColumns(self.names, [columns], is_stored=self.is_stored)

    @cached_property
    def _cells(self) -> list[list[bytes]]:
        return [column[:-1].split(b"\n") for column in self.members.values()]

    def with_numbers(self, name: str, numbers: Iterable[int]) -> ObjectColumns:
        """Return the objects with a further member, which is an integer."""
        lines = map(b"%d\n".__mod__, numbers)
        pieces = [[*piece, b"".join(islice(lines, piece[0].count(b"\n")))] for piece in self.pieces]
        return ObjectColumns((*self.names, name), pieces, is_stored=self.is_stored)

    def normalized(self) -> ObjectColumns | None:
        """Return the objects in the stored form. Return None if a member isn't a valid JSON value; parsing the
        ``texts`` then gives the right error."""
        if self.is_stored:
            return self
        try:
            return ObjectColumns(self.names, [list(map(stored_column, piece)) for piece in self.pieces], is_stored=True)
        except errors.Error:
            return None

    def encode(self, into: pb.Values) -> None:
        """Add the objects as the payloads of the message's JSON values. The caller must add their types."""
        into.member_names.extend(self.names)
        into.member_columns.extend(chain.from_iterable(self.pieces))

    @classmethod
    def decode(cls, values: pb.Values, count: int, *, trusted: bool = False) -> ObjectColumns:
        """Return the ``count`` objects in a message, without looking at their members. Raise 22023 if the columns don't
        fit together. ``trusted`` means that KVQL has made the members, so that they need no check."""
        names = values.member_names[:]
        columns = values.member_columns[:]
        if len(set(names)) < len(names) or not columns or len(columns) % len(names):
            raise _malformed("each piece must have one column for each distinct name")
        pieces = [columns[at : at + len(names)] for at in range(0, len(columns), len(names))]
        for piece in () if trusted else pieces:
            if cls.of(names, piece, piece[0].count(b"\n")) is None or not all(map(_is_utf8, piece)):
                raise _malformed("the columns of a piece must have the same number of lines, in UTF-8")
        made = cls(names, pieces, is_stored=trusted)
        if len(made) != count:
            raise _malformed("the number of lines doesn't match the number of JSON values")
        if made.text_bytes > TEXT_BYTES_MAX:
            raise errors.error(errors.TOO_COMPLEX, f"objects are too large (the limit is {TEXT_BYTES_MAX:,} bytes)")
        return made


def _malformed(why: str) -> errors.Error:
    return errors.error(errors.INVALID, f"malformed member columns: {why}")


def _is_utf8(column: bytes) -> bool:
    try:
        return column.isascii() or bool(column.decode())
    except UnicodeDecodeError:
        return False


def has_stored_scalars(lines: str) -> bool:
    """Return whether each line is a string, number, boolean or null that KVQL certainly stores as it is spelt."""
    return _STORED_SCALARS.fullmatch(lines) is not None


def stored_column(column: bytes) -> bytes:
    """Return a column with its members as KVQL stores them. Raise an error if a line isn't one valid JSON value."""
    lines = column.decode()
    if has_stored_scalars(lines):
        return column
    import msgspec

    cells = lines[:-1].split("\n")
    try:
        list(map(msgspec.json.Decoder(msgspec.Raw).decode, cells))  # between brackets, "1, 2" would be valid, too
    except (msgspec.MsgspecError, RecursionError):
        raise errors.error(errors.BAD_CAST, "a member is not valid JSON") from None
    # The brackets make a scalar a document, and count as a level of nesting, as the braces of the row do.
    arrays = Json.parse_many([f"[{cell}]" for cell in cells])
    return "".join([array.text[1:-1] + "\n" for array in arrays]).encode()
