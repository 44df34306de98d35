"""Read a history file (a *volume*). ``docs/internals/format/history.md`` describes every byte.

No file stays open between two reads, so an idle program holds no removed file.
"""

from __future__ import annotations

import errno
import os
import zlib
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from functools import partial
from itertools import accumulate
from operator import attrgetter
from typing import Any, Final, TypeAlias, TypeVar
from zlib import crc32

import msgspec

from kvql_server.engines import base
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.files import Reader
from kvql_server.engines.entries import Meta
from kvql_server.engines.hashtable.checkpoint_columns import UNREADABLE, decode_state, decode_states, numbers_of
from kvql_server.engines.hashtable.checkpoint_history import FactColumn, StateColumns
from kvql_server.engines.hashtable.history_archive import MAGIC
from kvql_server.engines.hashtable.lsm.file import Damaged, span
from kvql_server.engines.journal_records import DELETED, EXPIRED, INSERTED, LATER, NO_STATE, UPDATED, Erased, Step
from kvql_server.engines.threads import pace

T = TypeVar("T")

ERASED: Final = 5
"""The kind of an erased step, to which its ``rows`` are added. Only the pages have it."""
NO_BLOCK: Final = 0xFFFF
_FEW: Final = 4
_COMPRESSED: Final = b"\x78"
"""The first byte of a zlib stream. No MessagePack array begins with it."""

Read: TypeAlias = Callable[[int, int], bytes]
"""Takes an offset in a volume and a length, and returns these bytes."""


class GivenUp(Exception):
    """The file of a volume was emptied, because writes needed its space."""

    def __init__(self, listed: manifest.Volume) -> None:
        self.listed = listed


class Directory(msgspec.Struct, array_like=True, frozen=True):
    """The beginning of a volume. The pieces follow it: first the blocks, then the pages."""

    ends: bytes
    checksums: bytes
    firsts: list[str]
    """The first key of each block."""
    last: str
    oldest: bytes
    """For each block, the lowest revision of a state that its steps have replaced or removed."""
    pages: list[tuple[int, int]]
    """The revision and time of the first step of each page."""
    statements: list[str] | None = None
    """The different statements of its commits, without those of expiries. None if they are long, or not known."""


class Block(msgspec.Struct, array_like=True, frozen=True):
    """Steps in the order of their keys. ``states`` is decoded only if one of them is needed."""

    keys: list[str]
    kinds: bytes
    revisions: bytes
    states: msgspec.Raw


class States(msgspec.Struct, array_like=True, frozen=True):
    """The old states of the steps in a block that have one, the commits of the removals, and the facts."""

    previous: StateColumns
    metas: list[Meta]
    which: bytes
    facts: FactColumn | None = None


class Page(msgspec.Struct, array_like=True, frozen=True):
    """Steps in the order of their revisions, each with its commit and the number of its block."""

    revisions: bytes
    kinds: bytes
    blocks: bytes
    which: bytes
    metas: list[tuple[int, str, str, int]]
    statements: list[str]
    origins: list[str] = []
    origin_numbers: list[int] = []
    """For each item of ``metas``, the index of its origin. Both lists are empty if no commit has one."""


_decode_directory: Final = msgspec.msgpack.Decoder(Directory).decode
_decode_block: Final = msgspec.msgpack.Decoder(Block).decode
_decode_states: Final = msgspec.msgpack.Decoder(States).decode
_decode_page: Final = msgspec.msgpack.Decoder(Page).decode
_HAS_STATE: Final = bytes(kind != INSERTED for kind in range(256))
_IS_REMOVAL: Final = bytes(kind >= DELETED for kind in range(256))


def among(asked: list[str], keys: list[str]) -> list[int]:
    """Return the indexes of some keys among those of a block."""
    return [at for key in asked for at in range(bisect_left(keys, key), bisect_right(keys, key))]


def read_bytes(files: Reader, folder: str, listed: manifest.Volume, offset: int, length: int) -> bytes:
    """Read a part of a volume. Raises FileNotFoundError, :class:`GivenUp`, :class:`Damaged` or ``DiskFailed``."""
    path = os.path.join(folder, listed.file)
    try:
        with closing(files.open(path)) as file:
            data = file.read_at(length, listed.offset + offset)
            if len(data) == length:
                return data
            if file.size() == len(MAGIC):
                raise GivenUp(listed)
            raise Damaged(path, file.size(), "the file is truncated")
    except FileNotFoundError:
        raise
    except OSError as e:
        if e.errno in (errno.EMFILE, errno.ENFILE, errno.ENOMEM):  # the file is not the cause
            raise base.DiskFailed(f"cannot read {path}: {e.strerror}") from None
        raise Damaged(path, listed.offset + offset, f"the file cannot be read ({e.strerror})") from e


class Volume:
    """The directory of a volume. Any thread may use it. The steps that it returns lack their new states."""

    def __init__(self, listed: manifest.Volume, stamp: Meta | None, path: str, read: Read) -> None:
        """``stamp`` is the commit of all steps, if that was not known when the volume was written."""
        self.listed = listed
        self._stamp = stamp
        self._path = path
        self._read = read
        directory = self._decoded(0, listed.head, listed.checksum, _decode_directory)
        self.firsts = directory.firsts
        self.last = directory.last
        self.statements = directory.statements if stamp is None else [stamp.statements]
        self.oldest = numbers_of("q", directory.oldest)
        self._ends = numbers_of("q", bytes(8) + directory.ends)
        self._checksums = numbers_of("I", directory.checksums)
        self._pages = directory.pages if stamp is None else [(listed.last, stamp.time)] * len(directory.pages)

    @classmethod
    def open(cls, files: Reader, folder: str, history: manifest.History, listed: manifest.Volume) -> Volume:
        stamp = history.stamps.get(listed.last) if listed.is_stamped else None
        return cls(listed, stamp, os.path.join(folder, listed.file), partial(read_bytes, files, folder, listed))

    @classmethod
    def in_memory(cls, listed: manifest.Volume, path: str, content: bytes) -> Volume:
        """Open a volume in the content of its file. It has no stamp."""
        return cls(listed, None, path, lambda at, length: content[listed.offset + at : listed.offset + at + length])

    def check(self) -> None:
        """Raise :class:`Damaged` unless the checksums of all pieces match."""
        for piece in range(len(self._checksums)):
            self._piece(piece, len)

    def _decoded(self, offset: int, length: int, checksum: int, decode: Callable[[bytes], T]) -> T:
        pace()
        data = self._read(offset, length)
        if crc32(data) != checksum:
            raise Damaged(self._path, self.listed.offset + offset, "a checksum does not match")
        try:
            return decode(zlib.decompress(data) if data.startswith(_COMPRESSED) else data)
        except (*UNREADABLE, zlib.error) as e:
            raise Damaged(self._path, self.listed.offset + offset, f"a section cannot be decoded ({e})") from None

    def length_of(self, piece: int) -> int:
        return self._ends[piece + 1] - self._ends[piece]

    def _piece(self, piece: int, decode: Callable[[bytes], T]) -> T:
        return self._decoded(
            self.listed.head + self._ends[piece], self.length_of(piece), self._checksums[piece], decode
        )

    def _revisions(self, piece: Block | Page) -> Sequence[int]:
        return numbers_of("q", piece.revisions) if self._stamp is None else [self.listed.last] * len(piece.kinds)

    # ── by key ────────────────────────────────────────────────────────────────────────────────────────────────

    def blocks(self, start: str, end: str | None) -> range:
        """Return the numbers of the blocks that may have keys in [start, end)."""
        low, high = span(self.firsts, start, end)
        return range(max(0, low - 1), high if start <= self.last else 0)

    def spanned(self, keys: list[str]) -> list[str]:
        """Return those of some sorted keys that the blocks may have."""
        return keys[slice(*span(keys, self.firsts[0], self.last + "\0"))] if self.firsts else []

    def steps(
        self,
        number: int,
        choose: Callable[[list[str]], Iterable[int]],
        after: int,
        until: int,
        metas: Mapping[int, Meta] | None = None,
    ) -> list[Step]:
        """Return those steps of a block between two revisions whose indexes ``choose`` finds in its keys. Without
        ``metas``, which has the commit of each revision, only removals get a commit."""

        def decode(data: bytes) -> list[Step]:
            block = _decode_block(data)
            revisions = self._revisions(block)
            chosen = [at for at in choose(block.keys) if after < revisions[at] <= until]
            return self._steps(block, revisions, chosen, metas or {}) if chosen else []

        return self._piece(number, decode)

    def _steps(
        self, block: Block, revisions: Sequence[int], chosen: list[int], metas: Mapping[int, Meta]
    ) -> list[Step]:
        states = _decode_states(block.states)
        state_at: Callable[[int], Any] = partial(decode_state, states.previous)
        if len(chosen) > _FEW:
            state_at = decode_states(states.previous).__getitem__
        state_numbers = list(accumulate(block.kinds.translate(_HAS_STATE)))
        removal_numbers = list(accumulate(block.kinds.translate(_IS_REMOVAL)))
        which = numbers_of("H", states.which)
        steps = []
        for at in chosen:
            kind, revision = block.kinds[at], revisions[at]
            previous = None if kind == INSERTED else state_at(state_numbers[at] - 1)
            meta = metas.get(revision, self._stamp)
            if kind < DELETED:
                facts = "" if states.facts is None else states.facts.at(at)
                steps.append(Step(revision, meta, block.keys[at], LATER, previous, False, facts))
            else:
                meta = meta or states.metas[which[removal_numbers[at] - 1]]
                steps.append(Step(revision, meta, block.keys[at], None, previous, kind == EXPIRED))
        return steps

    # ── by revision ───────────────────────────────────────────────────────────────────────────────────────────

    def _page_numbers(self, after: int, until: int) -> range:
        firsts = [revision for revision, _ in self._pages]
        return range(max(0, bisect_right(firsts, after) - 1), bisect_right(firsts, until))

    def _pages_between(self, after: int, until: int, *, reverse: bool = False) -> Iterator[Page]:
        numbers = self._page_numbers(after, until)
        for number in reversed(numbers) if reverse else numbers:
            yield self._piece(len(self.firsts) + number, _decode_page)

    def blocks_between(self, after: int, until: int) -> Container[int]:
        """Return the numbers of the blocks that may have steps between two revisions."""
        if len(self._page_numbers(after, until)) > _FEW or after < self.listed.first <= self.listed.last <= until:
            return range(len(self.firsts))
        blocks: set[int] = set()
        for page in self._pages_between(after, until):
            revisions = self._revisions(page)
            blocks.update(numbers_of("H", page.blocks)[bisect_right(revisions, after) : bisect_right(revisions, until)])
        return blocks

    def _meta(self, page: Page, number: int) -> Meta:
        time, user, comment, statements = page.metas[number]
        origin = page.origins[page.origin_numbers[number]] if page.origins else ""
        return self._stamp or Meta(time, user, comment, page.statements[statements], origin)

    def commits(self, after: int, until: int, *, reverse: bool = False) -> Iterator[base.Summary]:
        """Yield the commits between two revisions. A commit may come in several parts."""
        for page in self._pages_between(after, until, reverse=reverse):
            revisions, which = self._revisions(page), numbers_of("H", page.which)
            low, high = bisect_right(revisions, after), bisect_right(revisions, until)
            while low < high:
                revision = revisions[high - 1 if reverse else low]
                start, end = bisect_left(revisions, revision), bisect_right(revisions, revision)
                kinds = page.kinds[start:end]
                inserted, updated = kinds.count(INSERTED), kinds.count(UPDATED)
                deleted = len(kinds) - inserted - updated
                commit = base.Summary(
                    revision, self._meta(page, which[start]), inserted, updated, deleted, EXPIRED in kinds
                )
                if kinds[-1] > EXPIRED:
                    rows = [kind - ERASED for kind in kinds if kind > EXPIRED]
                    commit.erased = len(rows)
                    commit.erased_rows = sum(rows)
                    commit.deleted -= len(rows)
                yield commit
                low, high = (low, start) if reverse else (end, high)

    def last_until(self, time: int) -> tuple[int, int]:
        """Return the revision and time of the last commit up to a time, which is not before the first commit."""
        if time >= self.listed.last_time:
            return self.listed.last, self.listed.last_time
        number = bisect_right([first for _, first in self._pages], time) - 1
        page = self._piece(len(self.firsts) + number, _decode_page)
        which = numbers_of("H", page.which)
        at = bisect_right(which, time, key=lambda meta: page.metas[meta][0]) - 1
        return self._revisions(page)[at], page.metas[which[at]][0]

    def between(self, after: int = 0, until: int = NO_STATE) -> list[Step]:
        """Return the steps between two revisions in the order of these, with their commits."""
        blocks: set[int] = set()
        metas: dict[int, Meta] = {}
        erased: list[Step] = []
        for page in self._pages_between(after, until):
            revisions = self._revisions(page)
            chosen = slice(bisect_right(revisions, after), bisect_right(revisions, until))
            blocks.update(numbers_of("H", page.blocks)[chosen])
            which = numbers_of("H", page.which)[chosen]
            distinct = {number: self._meta(page, number) for number in set(which)}
            commits: Iterable[tuple[int, Meta]] = zip(revisions[chosen], map(distinct.__getitem__, which), strict=True)
            if NO_BLOCK in blocks:
                blocks.remove(NO_BLOCK)
                rows = list(zip(commits, page.kinds[chosen], strict=True))
                erased += [Erased(*one, "", None, None, rows=kind - ERASED) for one, kind in rows if kind > EXPIRED]
                commits = [one for one, kind in rows if kind <= EXPIRED]
            metas.update(commits)
        steps: list[Step] = []
        for number in sorted(blocks):
            steps += self.steps(number, lambda keys: range(len(keys)), after, until, metas)
        return sorted(steps + erased, key=attrgetter("revision"))
