"""Read what the commits in the history of a table have done to its rows (``model.write_metadata``).

A put without facts has set its whole value, unless a release before 0.6.0 has made it. So such a change is judged by
the statements of its commit (``recorded``) and by its values. If the statements disagree, a part counts as computed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Collection, Sequence
from typing import Any, Final, NamedTuple

from kvql.values import Json
from kvql_server.engines.base import Entry, RowFacts, Snapshot
from kvql_server.model import write_metadata
from kvql_server.model.write_metadata import Facts, Kind, Path
from kvql_server.request.running_request import Work
from kvql_server.sql.history.recorded import Recorded, unchecked_casts, writes_to

_LOOK_UPS_MAX: Final = 8
"""After so many single keys, a scan reads the following ones, because each look-up goes through all recent changes."""
_WINDOW: Final = 1024
"""The number of revisions whose statements are read together."""
_ITEM_BYTES: Final = 100
_SET: Final = write_metadata.parsed(write_metadata.SET)


class Move(NamedTuple):
    """A change of a row's key."""

    revision: int
    old_key: str
    new_key: str


async def moves(snapshot: Snapshot, storage: str, after: int, until: int, work: Work) -> AsyncIterator[Move]:
    """Yield the recorded changes of keys between two revisions, by the new key."""
    async for page in snapshot.facts(storage, after, until):
        await work.turn()
        for one in page:
            if old_key := write_metadata.earlier_key(one.text):
                yield Move(one.revision, old_key, one.key)


async def has_facts(snapshot: Snapshot, storage: str, revision: int, work: Work) -> bool:
    """Return whether a commit has recorded facts for any row of a table. It has then left none out."""
    async for page in snapshot.facts(storage, revision - 1, revision):
        await work.turn()
        if page:
            return True
    return False


class FactReader:
    """Reads the facts of one table after a revision. Ask for ascending keys where possible."""

    def __init__(self, snapshot: Snapshot, storage: str, since: int, work: Work, names: Collection[str]) -> None:
        """``names`` are those that the table has had. Check the user's rights before you show a key from the facts."""
        self._snapshot = snapshot
        self._storage = storage
        self._since = since
        self._work = work
        self._names = names
        self._key = ""
        self._texts: dict[int, str] = {}
        """The facts of that key, by revision."""
        self._charged = 0
        self._look_ups = 0
        self._scan: AsyncIterator[list[RowFacts]] | None = None
        self._scanned = deque[RowFacts]()
        self._scanned_to = ""
        self._windows: dict[int, dict[int, str]] = {}
        self._writes: dict[str, list[Recorded]] = {}
        self._casts: dict[str, list[tuple[Path, str]]] = {}
        self._is_recorded: dict[int, bool] = {}

    async def of(self, key: str, revision: int, before: Entry | None, after: Entry | None) -> Facts:
        """Return the facts of one change. Its entries are as the engine has them, or None."""
        if after is None:
            return _SET
        if key != self._key:
            await self._read(key)
        if text := self._texts.get(revision):
            found = write_metadata.parsed(text)
            return (
                self._with_casts(found, await self.statements(revision))
                if Kind.ADDED in found.parts.values()
                else found
            )
        writes = self._dependent_writes(await self.statements(revision))
        if not writes:
            return _SET
        if revision not in self._is_recorded:
            self._is_recorded[revision] = await has_facts(self._snapshot, self._storage, revision, self._work)
        return _SET if self._is_recorded[revision] else _judged(writes, before, after)

    async def recorded(self, key: str, after: int) -> list[tuple[int, Facts]]:
        """Return the later changes of a key that have facts, each with its revision. This reads no values."""
        if key != self._key:
            await self._read(key)
        return [(revision, write_metadata.parsed(text)) for revision, text in self._texts.items() if revision > after]

    async def moves(self, after: int, until: int) -> list[Move]:
        """Return the recorded changes of keys between two revisions, the oldest first."""
        found = []
        async for move in moves(self._snapshot, self._storage, after, until, self._work):
            self._work.take(_ITEM_BYTES + len(move.old_key) + len(move.new_key))
            found.append(move)
        return sorted(found)

    async def statements(self, revision: int) -> str:
        """Return the lines of a commit that has changed the table."""
        after = revision - 1 - (revision - 1) % _WINDOW
        if after not in self._windows:
            window: dict[int, str] = {}
            async for page in self._snapshot.commits(self._storage, max(after, self._since), after + _WINDOW):
                await self._work.turn()
                window |= {commit.revision: commit.meta.statements for commit in page}
            self._work.take(_ITEM_BYTES * len(window))
            self._windows[after] = window
        return self._windows[after].get(revision, "")

    def _with_casts(self, found: Facts, lines: str) -> Facts:
        """Add the casts through which the additions of an older release may have gone."""
        if lines not in self._casts:
            self._casts[lines] = unchecked_casts(lines, self._names)
        if not self._casts[lines]:
            return found
        added = [path for path, kind in found.parts.items() if kind is Kind.ADDED]
        casts = {(path, name) for place, name in self._casts[lines] for path in added if path[: len(place)] == place}
        return found._replace(casts=found.casts | casts)

    def _dependent_writes(self, lines: str) -> list[Recorded]:
        """Return the writes of a commit, or none if they all set whole values."""
        if lines not in self._writes:
            writes = writes_to(lines, self._names)
            self._writes[lines] = writes if any(one.on_old not in (None, _SET) for one in writes) else []
        return self._writes[lines]

    async def _read(self, key: str) -> None:
        snapshot = self._snapshot
        if self._scan is None or key <= self._scanned_to:
            self._look_ups += 1
            if self._look_ups > _LOOK_UPS_MAX:
                self._look_ups = 0
                self._scan = snapshot.facts(self._storage, self._since, snapshot.revision, key)
                self._scanned.clear()
                self._scanned_to = ""
        if self._scan is not None and key > self._scanned_to:
            self._scanned_to = key
            self._texts = await self._next(key, self._scan, self._scanned)
        else:
            pages = snapshot.facts(self._storage, self._since, snapshot.revision, key, key + "\0")
            self._texts = await self._next(key, pages, deque())
        self._key = key
        if len(self._texts) > self._charged:  # only one key is in memory at a time
            self._work.take(_ITEM_BYTES * (len(self._texts) - self._charged))
            self._charged = len(self._texts)

    async def _next(self, key: str, pages: AsyncIterator[list[RowFacts]], ahead: deque[RowFacts]) -> dict[int, str]:
        """Read a scan up to the end of a key. ``ahead`` has the rest of its last page."""
        texts = {}
        while not ahead or ahead[0].key <= key:
            if ahead:
                one = ahead.popleft()
                if one.key == key:
                    texts[one.revision] = one.text
            elif (page := await anext(pages, None)) is None:
                break
            else:
                await self._work.turn()
                ahead.extend(page)
        return texts


# ── commits of older releases ─────────────────────────────────────────────────────────────────────────────────────


def _judged(writes: Sequence[Recorded], before: Entry | None, after: Entry) -> Facts:
    """Return the facts on which all statements agree that may have made a change."""
    old = None if before is None or after.version == 1 else _loaded(before.value)
    new = _loaded(after.value)
    candidates = []
    for write in writes:
        own = write.on_new if after.version == 1 else write.on_old
        if own is not None and write.adds_to_field and type(new) is dict:
            own = Facts({(name,): Kind.ADDED for name in new})
        elif own is not None and own.parts.get(()) is Kind.ADDED and type(new) is dict:
            of_column = {path or ("value",): kind for path, kind in own.parts.items()}
            own = Facts(of_column, casts=frozenset([(path or ("value",), name) for path, name in own.casts]))
        if own is not None:
            candidates.append(own)
    parts = {}
    for path in {path for one in candidates for path in one.parts}:
        # a statement may have passed over this row, so only a changed part shows that it has written it
        if _part(old, path) != _part(new, path):
            kinds = {kind for one in candidates if (kind := one.named(path)) is not None}
            parts[path] = _agreed(kinds)
    casts = frozenset([cast for one in candidates for cast in one.casts])
    return Facts(parts, casts=casts) if candidates else _SET


def _agreed(kinds: set[Kind]) -> Kind:
    if len(kinds) == 1:
        return kinds.pop()
    return Kind.SET if kinds == {Kind.SET, Kind.SET_IF_CHANGED} else Kind.COMPUTED


def _loaded(value: Any) -> Any:
    return value.load() if type(value) is Json else value


def _part(value: Any, path: Path) -> Any:
    for name in path:
        value = value.get(name) if type(value) is dict else None
    return value
