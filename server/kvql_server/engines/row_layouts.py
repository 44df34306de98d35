"""Give the rows of a table the columns that it got after they were written.

The engine keeps a row as it was written. Its *layout*, the names and the order of its members, follows from its
revision. The revision 0 stands for a write of the running transaction, which always has the newest layout.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cached_property
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kvql.support.records import NamedTuple
from kvql.values import Json
from kvql_server.engines.entries import ChangedEntry, Meta

UNCOMMITTED: Final = 2**63 - 1
"""The revision of a step of the running transaction. All committed rows are older."""
_NULL: Final = msgspec.Raw(b"null")
_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class Step(NamedTuple):
    """A change of the column ``number``, for the rows before ``revision``. The name ``old`` is empty if the column was
    added, and ``new`` if it was dropped. ``fill`` is the JSON text that older rows have in an added column, or "" for
    NULL."""

    revision: int
    number: int
    old: str
    new: str
    fill: str = ""


class Scrub(NamedTuple):
    """Asks an engine to remove the values of dropped columns from its files, at the time ``due_us`` and not before.

    Only entries before ``revision`` have such members. ``strip`` takes the value and the revision of an entry, and
    returns the same object if there is nothing to remove. Any thread may call it."""

    revision: int
    due_us: int
    strip: Callable[[Any, int], Any]


class AlteredEntry(ChangedEntry, gc=False):
    """A row that the commit ``altered`` has changed without writing it, or the running transaction if that is 0. Its
    ``meta`` is that of this commit. Its ``revision`` stays the stored one, which guards and layouts need."""

    altered: int


def shown_revision(entry: Any) -> int:
    """Return the revision of the last change of a pair, as users see it. It is 0 until this is committed."""
    revision: int = entry.altered if type(entry) is AlteredEntry else entry.revision
    return revision


class _Labels(dict[str, bytes]):
    """Maps the stored name of a member to the text before its value, which is empty for a dropped member."""

    def __missing__(self, name: str) -> bytes:
        self[name] = _label(name).encode()
        return self[name]


def _label(name: str) -> str:
    return Json.dump([name]).text[1:-1] + ": " if name else ""


class Mapping:
    """Converts the rows of one layout. ``names`` has the new name of each member that changes, or "" if it is dropped.
    ``fills`` has the columns that these rows lack, as ``Step.fill``."""

    def __init__(self, names: dict[str, str], fills: dict[str, str]) -> None:
        self.names = names
        self.fills = fills
        self.changes_rows = bool(names) or any(fills.values())
        self._labels = _Labels({old: _label(new).encode() for old, new in names.items()})
        self._added = ", ".join([_label(name) + fill for name, fill in fills.items() if fill])

    @classmethod
    def of(cls, steps: Iterable[Step], *, revives: bool) -> Mapping:
        """Combine steps. With ``revives``, a dropped column that comes back has its old members again."""
        origins: dict[int, Step] = {}
        newest: dict[int, str] = {}
        names: dict[str, str] = {}
        for step in steps:
            origin = origins.setdefault(step.number, step)
            newest[step.number] = step.new
            if origin.old:
                names[origin.old] = step.new
            if not step.new and not revives:
                del origins[step.number]
        fills = {newest[number]: origin.fill for number, origin in origins.items() if newest[number] and not origin.old}
        return cls({old: new for old, new in names.items() if old != new}, fills)

    @cached_property
    def dropped(self) -> frozenset[str]:
        return frozenset([old for old, new in self.names.items() if not new])

    def stored_name(self, column: str) -> str:
        """Return the member that has the values of a column, or "" if these rows have none."""
        for old, new in self.names.items():
            if new == column:
                return old
        return "" if column in self.names or self.fills.get(column) else column

    def convert(self, row: Any) -> Json:
        if self.names:
            labels = self._labels
            pieces = [label + piece for name, piece in _members(row.text).items() if (label := labels[name])]
            inside = b", ".join(pieces).decode()
        else:
            inside = row.text[1:-1]
        comma = ", " if inside and self._added else ""
        return Json(f"{{{inside}{comma}{self._added}}}")


class Conversion:
    """Converts rows of any revision to the layout after some steps, which are in the order of their revisions.

    ``version_times`` has the revisions and times of the commits that changed rows without writing them. Each counts
    as a version of all rows that were created before it. The engine does not count these, not even in a later write.

    ``commits`` has each commit that changed columns without writing rows. A row shows the last one that changed it."""

    def __init__(
        self,
        steps: Sequence[Step],
        version_times: dict[int, int] | None = None,
        commits: dict[int, Meta] | None = None,
        *,
        revives: bool = False,
    ) -> None:
        self.changes = tuple(steps)
        self.revisions = [step.revision for step in steps]
        self._newest = max(self.revisions, default=0)
        self._version_times = {at: time for at, time in (version_times or {}).items() if at <= self._newest}
        self._times = list(self._version_times.values())
        self._commits = commits or {}
        self._revives = revives
        self._causes: dict[int, list[tuple[str, int]]] = {}
        self._stored_labels = _Labels()
        self._mappings: dict[int, Mapping] = {}
        self._earlier: dict[int, Conversion] = {}

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Conversion) and (self.changes, self._revives) == (other.changes, other._revives)

    def __hash__(self) -> int:
        return hash(self.changes[-1:])

    @property
    def is_committed(self) -> bool:
        return self._newest < UNCOMMITTED

    def committed(self, revision: int) -> Conversion:
        """Return the conversion after the running transaction has got its revision."""
        return Conversion([step._replace(revision=min(step.revision, revision)) for step in self.changes])

    def until(self, revision: int) -> Conversion | None:
        """Return the conversion to the layout of an earlier revision, or None if it has no steps."""
        count = bisect_right(self.revisions, revision)
        if count == len(self.changes):
            return self
        if count and count not in self._earlier:
            self._earlier[count] = Conversion(
                self.changes[:count], self._version_times, self._commits, revives=self._revives
            )
        return self._earlier.get(count)

    def mapping(self, revision: int) -> Mapping:
        """Return the mapping for rows that were written at a revision."""
        first = bisect_right(self.revisions, revision or UNCOMMITTED)
        if first not in self._mappings:
            self._mappings[first] = Mapping.of(self.changes[first:], revives=self._revives)
        return self._mappings[first]

    def affecting(self, columns: Collection[str]) -> list[Step]:
        """Return the steps because of which a row must be converted before one of these columns is read."""
        return [
            step for step in self.changes if step.old in columns or (step.new in columns and (step.old or step.fill))
        ]

    def stripped(self, value: Any, revision: int) -> Any:
        """Set the dropped members to null in a value that was written at a revision. Their names stay, because they
        show that the drop has changed this row."""
        if type(value) is not Json or not (dropped := self.mapping(revision).dropped):
            return value
        members = _members(value.text)
        if all(members.get(name, _NULL) == _NULL for name in dropped):
            return value
        labels = self._stored_labels
        pieces = [labels[name] + (_NULL if name in dropped else piece) for name, piece in members.items()]
        return Json(f"{{{b', '.join(pieces).decode()}}}")

    def value(self, value: Any, revision: int) -> Any:
        """Convert a value that was written at a revision. Return the same object if nothing changes."""
        if revision >= self._newest or type(value) is not Json:
            return value
        mapping = self.mapping(revision)
        return mapping.convert(value) if mapping.changes_rows else value

    def entry(self, entry: Any) -> Any:
        """Convert the value and the metadata of an entry. None and removals stay as they are."""
        if entry is None or (entry.revision >= self._newest and not self._times):
            return entry
        new = self._with(entry, self.value(entry.value, entry.revision))
        if not (altered := self._altered(entry)):
            return new
        meta, altered = (_meta_of(entry), 0) if altered == UNCOMMITTED else (self._commits[altered], altered)
        return AlteredEntry(new.value, new.revision, meta, new.version, new.created_at, new.expires_at, None, altered)

    def _altered(self, entry: Any) -> int:
        """Return the last of the ``commits`` that has changed a stored row, or 0."""
        if not self._commits or type(entry.value) is not Json:
            return 0
        first = bisect_right(self.revisions, entry.revision or UNCOMMITTED)
        if first not in self._causes:
            self._causes[first] = [one for one in _causes(self.changes[first:]) if one[1] in self._commits][::-1]
        causes = self._causes[first]
        members = _members(entry.value.text) if causes and causes[0][0] else ()
        for member, revision in causes:
            if not member or member in members:
                return revision
        return 0

    def state(self, entry: Any) -> Any:
        """Do the same for a state in the history, which keeps the version of its own time."""
        value = self.value(entry.value, entry.revision)
        return (self.until(entry.revision) or _NO_STEPS)._with(entry, value)

    def _with(self, entry: Any, value: Any) -> Any:
        times = self._times
        # in MongoDB, a new row has the time 0 until its group is committed
        if times and entry.revision and entry.version and 0 < (created_at := entry.created_at) < times[-1]:
            version = entry.version + len(times) - bisect_right(times, created_at)
            return ChangedEntry(value, entry.revision, _meta_of(entry), version, created_at, entry.expires_at, None)
        return entry if value is entry.value else replace(entry, value=value)


def _meta_of(entry: Any) -> Meta:
    """Return the commit of an entry. Only those of the hash tables have an object for it."""
    return getattr(entry, "meta", None) or Meta(entry.updated_at, entry.updated_by, entry.comment)


def _causes(steps: Iterable[Step]) -> Iterator[tuple[str, int]]:
    """For each step that can change an older row, yield the stored member that the row needs for this, and the
    revision. The member is "" if the step changes all rows."""
    origins: dict[int, Step] = {}
    for step in steps:
        origin = origins.setdefault(step.number, step)
        if origin.old or origin.fill:
            yield origin.old, step.revision
        if not step.new:
            del origins[step.number]


_NO_STEPS: Final = Conversion(())
