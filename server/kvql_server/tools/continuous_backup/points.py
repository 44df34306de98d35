"""Define, read and write the restore points of a backup and the file pieces that they refer to.

A piece has the number of the point for which it was sent. A point may name only pieces with its own number, and those
that the point directly before it names. So retention needs to read only the oldest point that stays.
"""

from __future__ import annotations

import re
import zlib
from array import array
from collections.abc import Callable, Iterable, Iterator, Sequence
from operator import attrgetter
from typing import Final, NamedTuple, TypeAlias, TypeVar

import msgspec

from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.system.backup_options import Options, S3Address
from kvql_server.tools.continuous_backup import far_end
from kvql_server.tools.continuous_backup.errors import Broken
from kvql_server.tools.continuous_backup.far_end import FarEnd, Manner, objects_at
from kvql_server.tools.continuous_backup.sealing import DIGEST_BYTES, Sealer
from kvql_server.tools.continuous_backup.storage_interface import PIECES, POINTS, Listed

T = TypeVar("T")

_S3_READERS: Final = 32
_POINT: Final = re.compile(rf"{POINTS}/([0-9]{{16}})")
_PIECE: Final = re.compile(rf"{PIECES}/([0-9]{{16}})-([0-9a-f]{{{2 * DIGEST_BYTES}}})")


class Piece(msgspec.Struct, array_like=True, frozen=True, gc=False):
    number: int
    digest: bytes
    size: int
    sealed_size: int = 0
    """The size of its object, or 0 in format 1."""

    @property
    def name(self) -> str:
        return f"{PIECES}/{self.number:016d}-{self.digest.hex()}"


Contents: TypeAlias = dict[str, tuple[Piece, ...]]
"""The pieces of some files, by their names. Those of a log segment begin after its header."""


class Listing(msgspec.Struct, frozen=True):
    """The part of a point that seldom changes, so that many points share it."""

    manifest: bytes
    files: Contents


class Replaced(msgspec.Struct, frozen=True):
    """A store that has lost the main line by its silence, with the figures of its last point there."""

    store: str
    number: int
    revision: int
    until: int
    closed_at: int = 0
    """The time of the ``--take-over`` that has ended its right to return, or 0."""


class Point(msgspec.Struct, frozen=True, kw_only=True):
    number: int
    backup: str
    """The random id that all points at a URL share."""
    store: str
    revision: int
    time: int
    """The point has all commits that were in the files at this time, in microseconds since 1970."""
    until: int
    """It has no commit after this time, which is a moment later."""
    previous_until: int
    """The point before this one was the state of the store until this time."""
    first: int
    """The number of the first point of this store."""
    restored_revision: int
    """The revision at which this store was restored, or 0."""
    keep_s: float
    run: str
    """The random id of the process that wrote the point."""
    lock: bytes
    lock_id: str
    """The path and the identity of the lock that this process held."""
    lacks: tuple[str, ...]
    listing: tuple[Piece, ...]
    appended: Contents
    """The pieces of the log that follow those in the listing."""
    replaced: tuple[Replaced, ...] = ()


class Whole(NamedTuple):
    """A point with its listing."""

    point: Point
    manifest: Manifest
    listed: Contents

    @property
    def files(self) -> Contents:
        return {name: pieces + self.point.appended.get(name, ()) for name, pieces in self.listed.items()}

    @property
    def pieces(self) -> set[Piece]:
        return {*self.point.listing, *(piece for pieces in self.files.values() for piece in pieces)}


def point_name(number: int) -> str:
    return f"{POINTS}/{number:016d}"


def encode_listing(found: Manifest, files: Contents) -> bytes:
    return zlib.compress(msgspec.msgpack.encode(Listing(manifest.encode(found), files)))


class Points:
    """The backup at one URL. Reading raises :class:`Broken` if an object is damaged or missing."""

    def __init__(self, far: FarEnd, key: bytes | None) -> None:
        self.far = far
        self.url = far.name
        self.sealer = Sealer(far.name, key)
        self._key = key

    @classmethod
    def at(cls, options: Options) -> Points:
        return cls(FarEnd(options.address.name, objects_at(options.address)), options.key)

    @classmethod
    def for_restore(cls, options: Options, warn: Callable[[str], None]) -> Points:
        address = options.address
        manner = Manner(_S3_READERS, far_end.PATIENCE_S, warn) if isinstance(address, S3Address) else None
        return cls(FarEnd(address.name, objects_at(address), manner), options.key)

    def side_line(self, entry: Replaced) -> Points:
        return Points(self.far.below(f"line-{entry.number}"), self._key)

    def likely_numbers(self, after: int = 0) -> array[int]:
        """Return the numbers of the points, without listing the hundreds of pages of a busy week.

        Retention leaves gaps only among the oldest points. So read the first page, and search for the last one.
        """
        first, has_more = self._page(after)
        numbers = array("q", first)
        if first and has_more:
            numbers.extend(range(first[-1] + 1, self._last_number(first[-1], len(first)) + 1))
        return numbers

    def _page(self, after: int) -> tuple[list[int], bool]:
        page, has_more = self.far.page(POINTS, point_name(after) if after > 0 else "")
        return [int(found[1]) for one in page if (found := _POINT.fullmatch(one.name))], has_more

    def _last_number(self, low: int, step: int) -> int:
        """Go on from the point ``low`` in growing steps until a page is empty, and then bisect."""
        high: int | None = None
        while high is None or low < high:
            after = low + step if high is None else (low + high) // 2
            numbers, has_more = self._page(after)
            if not numbers:
                high = after
            elif has_more:
                low = numbers[-1]
                step *= 8
            else:
                return numbers[-1]
        return low

    def numbers(self, after: int = 0) -> Iterator[tuple[int, Listed]]:
        """Yield the points from the oldest to the newest."""
        for one in self.far.listed(POINTS, point_name(after) if after > 0 else ""):
            if found := _POINT.fullmatch(one.name):
                yield int(found[1]), one

    def pieces(self, start: int = 0) -> Iterator[tuple[int, Listed]]:
        """Yield the pieces in the order of their numbers, from ``start`` on."""
        for one in self.far.listed(PIECES, f"{PIECES}/{start:016d}" if start else ""):
            if found := _PIECE.fullmatch(one.name):
                yield int(found[1]), one

    def lost(self, pieces: Iterable[Piece]) -> list[Piece]:
        """Return those of these pieces that are missing or truncated, in the order of their names.

        Each page of the listing starts at the next piece of interest, which skips most objects of older points.
        """
        lost = []
        sizes: dict[str, int] = {}
        listed_until = ""
        has_more = True
        for piece in sorted(pieces, key=attrgetter("name")):
            while has_more and listed_until < piece.name:
                page, has_more = self.far.page(PIECES, max(listed_until, piece.name[:-1]))
                if not page:
                    has_more = False
                    break
                sizes = {one.name: one.size for one in page}
                listed_until = page[-1].name
            if sizes.get(piece.name) != self.sealed_size(piece):
                lost.append(piece)
        return lost

    def sealed_size(self, piece: Piece) -> int:
        return piece.sealed_size or piece.size + self.sealer.extra_bytes

    def _opened(self, name: str, sealed: bytes | None) -> bytes:
        if sealed is None:
            raise Broken(f"{self.url}/{name} is missing")
        return self.sealer.open(name, sealed)

    def _decoded(self, name: str, content: bytes, kind: type[T]) -> T:
        try:
            return msgspec.msgpack.decode(content, type=kind)
        except msgspec.DecodeError:
            raise Broken(f"{self.url}/{name} is damaged") from None

    def read(self, name: str, kind: type[T]) -> T:
        return self._decoded(name, self._opened(name, self.far.get(name)), kind)

    def point(self, number: int) -> Point:
        return self.read(point_name(number), Point)

    def contents(self, pieces: Sequence[Piece]) -> Iterator[bytes]:
        found = self.far.get_all((piece.name, self.sealed_size(piece)) for piece in pieces)
        for piece, sealed in zip(pieces, found, strict=True):
            content = self._opened(piece.name, sealed)
            if self.sealer.digest(content) != piece.digest:
                raise Broken(f"{self.url}/{piece.name} is damaged")
            yield content

    def whole(self, point: Point) -> Whole:
        name = point_name(point.number)
        listing = self._decoded(name, zlib.decompress(b"".join(self.contents(point.listing))), Listing)
        found = manifest.decode(listing.manifest, f"{self.url}/{name}")
        if found.files != listing.files.keys():
            raise Broken(f"{self.url}/{name} is damaged")
        return Whole(point, found, listing.files)

    def create(self, point: Point) -> bool:
        """Write a point. Return False if another one has its number."""
        name = point_name(point.number)
        return self.far.create(name, self.sealer.seal(name, msgspec.msgpack.encode(point)))
