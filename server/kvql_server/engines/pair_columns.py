"""Hold the values and metadata of many pairs as parallel lists, as ``write_columns`` does for writes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import compress, repeat
from typing import Any, Final, Self

from msgspec.structs import astuple

from kvql_server.engines.entries import ChangedEntry, Entry, Meta
from kvql_server.engines.write_columns import ABSENT, Columns, WriteColumns, stored_form

_NO_META: Final = Meta(0, "", "")


class PairColumns(Columns, gc=False):
    """The values and metadata of pairs. An absent pair has the revision 0, as a removed key has in a layer."""

    revisions: list[int]
    metas: list[Meta]
    versions: list[int]
    """0 stands for a plain ``Entry``: a pair that was written once, and doesn't expire."""
    created: list[int]
    ends: list[int | None]

    @classmethod
    def absent(cls, keys: list[str]) -> Self:
        zeros = [0] * len(keys)
        nothing = [None] * len(keys)
        return cls(keys, [ABSENT] * len(keys), nothing, zeros, [_NO_META] * len(keys), zeros, zeros, [*nothing])

    @classmethod
    def of(cls, keys: list[str], entries: Sequence[Entry | None]) -> Self:
        found = [entry or Entry(None, 0, _NO_META) for entry in entries]
        types, values = stored_form([entry.value for entry in found])
        return cls(
            keys,
            [ABSENT if entry is None else code for entry, code in zip(entries, types, strict=True)],
            values,
            [entry.revision for entry in found],
            [entry.meta for entry in found],
            [0 if type(entry) is Entry else entry.version for entry in found],
            [entry.created_at for entry in found],
            [entry.expires_at for entry in found],
        )

    @classmethod
    def of_committed(cls, keys: Sequence[str], entries: Sequence[Any]) -> Self | None:
        """Do the same as ``of`` for pairs that a transaction has read. Return None if one is its own write."""
        return cls.of(list(keys), entries) if set(map(type, entries)) <= {Entry, ChangedEntry} else None

    def entries(self) -> Iterator[Entry | None]:
        """Undo ``of``."""
        _, types, _, *metadata = astuple(self)
        for code, value, revision, meta, version, created, end in zip(
            types, self.typed_values(), *metadata, strict=True
        ):
            if code == ABSENT:
                yield None
            elif version:
                yield ChangedEntry(value, revision, meta, version, created, end, None)
            else:
                yield Entry(value, revision, meta)

    def spread(self, keys: list[str]) -> Self:
        """Return a row for each of these keys: the last one that has it, or an absent pair."""
        if self.keys == keys:
            return self
        places = dict(zip(self.keys, range(len(self)), strict=True))
        rows = list(map(places.get, keys, repeat(-1)))
        found = (self.joined([self, self.absent([""])]) if -1 in rows else self).take(rows)
        found.keys = keys
        return found

    def after(self, writes: WriteColumns, revision: int, meta: Meta) -> PairColumns:
        """Return what these pairs become in a commit. ``writes`` must have the same keys."""
        count = len(writes)
        if writes.count_absent() == count:
            return PairColumns.absent(writes.keys)
        revisions = [revision] * count
        metas = [meta] * count
        if self.count_absent() == count:
            restarted: Sequence[int] = range(count) if writes.ends.count(None) < count else ()
            versions = [0] * count
            created = [meta.time] * count
        else:
            restarted = [*self.absent_rows(), *compress(range(count), writes.are_new)]
            versions = [(version or 1) + 1 for version in self.versions]
            created = self.created.copy()
        for at in restarted:
            versions[at] = 0 if writes.ends[at] is None else 1
            created[at] = meta.time
        for at in writes.absent_rows():
            revisions[at] = versions[at] = 0
            metas[at] = _NO_META
        return PairColumns(writes.keys, writes.types, writes.values, revisions, metas, versions, created, writes.ends)

    def extras(self, start: int, end: int) -> list[tuple[int, int, int, int | None]]:
        """Return what a block with some of the rows stores for those that aren't plain entries."""
        versions = self.versions[start:end]
        if not any(versions):
            return []
        rows = zip(range(len(versions)), versions, self.created[start:end], self.ends[start:end], strict=True)
        return list(compress(rows, versions))
