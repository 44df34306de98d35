"""Track which fields (*paths*) of one table hold wrong values, while ``readers`` visits the commits after a mistake in
order.

A path becomes wrong when the mistake changes it, or a commit that has read a wrong value. It becomes right again when
a RESTORE repairs it. A client's lookup also takes into account that another write may have replaced it
(``overwrites``). Values are compared only when a commit has read their table, so work by key costs nothing here.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable
from enum import IntEnum
from itertools import chain
from typing import Final, NamedTuple

from kvql_server.catalog.records import ColumnChange
from kvql_server.collections.heads import Head
from kvql_server.collections.layout import SEPARATOR
from kvql_server.engines.base import Change, Compacted, members_storage
from kvql_server.model import read_digests
from kvql_server.model.validation import is_head
from kvql_server.model.write_metadata import Path
from kvql_server.sql.history import recorded_reads
from kvql_server.statements.undoing.catalog.catalogs import Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.side_effects.overwrites import Overwrites
from kvql_server.statements.undoing.side_effects.table_history import TableHistory
from kvql_server.statements.undoing.values import cells
from kvql_server.statements.undoing.values.write_summaries import differences

KEYS_MAX = 50_000
"""Beyond so many wrong pairs in a table, their paths count as wrong in all its pairs."""
_PATHS_MAX: Final = 1_000
"""Beyond so many wrong paths, all of a table counts as wrong."""
_LOOK_UPS_MAX: Final = 16
"""For one range, only so many wrong pairs are checked for overwrites. The others count as still wrong."""
WHOLE: Final[frozenset[Path]] = frozenset({()})
_NONE: Final[frozenset[Path]] = frozenset()
_OF_POP: Final[frozenset[Path]] = frozenset({(recorded_reads.POPPED,), (recorded_reads.EXISTENCE,)})
_METADATA: Final[frozenset[Path]] = frozenset({(recorded_reads.METADATA,)})


class Reading(IntEnum):
    """How certain it is that a commit has read a wrong value."""

    NO = 0
    POSSIBLE = 1
    CERTAIN = 2


class Span(NamedTuple):
    """Revisions whose changes are wrong."""

    after: int
    until: int
    reading: Reading = Reading.NO
    """NO for the mistake itself."""
    assigned: frozenset[Path] = frozenset()
    """These count in each written pair, because a column that has kept its value might have got another one."""
    in_all: bool = False
    """Whether a wrong search has chosen the pairs, so that those which it has missed are wrong too."""


class WrongValues:
    """The wrong paths of one table, at the commit that is being visited."""

    def __init__(self, commits: Commits, relation: Relation, columns: list[ColumnChange], before: int) -> None:
        """``before`` is the last revision before the mistake."""
        self._commits = commits
        self._snapshot = commits.transaction.snapshot
        self._work = commits.work
        self.relation = relation
        self.storage = relation.storage
        self.since = relation.record.since
        earlier = [catalog.stored(relation.id) for catalog in commits.catalogs]
        self.names = {relation.storage, *[one.name for one in earlier if one is not None]}
        self._columns = columns
        """The changes of its columns since the first undone commit."""
        self._generated = {field.number for field in relation.record.fields if field.generated}
        self.misdefined: dict[int, frozenset[Path]] = {}
        """The result of ``under_definition``."""
        self.misconstrained: set[Path] = set()
        """The result of ``_under_new_constraints``."""
        self.has_gap = False
        """Whether commits are no longer kept that may have copied wrong values to the table."""
        self.erased_until = 0
        """If PURGE has erased a wrong pair: a revision before which a scan may still have met it."""
        self.history = TableHistory(commits, self.storage, before)
        self.members = TableHistory(commits, members_storage(self.storage), before)
        self.overwrites = Overwrites(self.history, self._work)
        self._unread = deque[Span]()
        self._mistaken: dict[str, frozenset[Path]] = {}
        """The paths that the mistake itself has changed."""
        self._computed: dict[str, frozenset[Path]] = {}
        """The paths that its readers have changed."""
        self._certain: set[str] = set()
        """The keys in ``_computed`` that a certain reader has written."""
        self._inserted: set[str] = set()
        """The keys that are wrong as a whole, because the mistake or one of its readers has inserted them."""
        self._in_existing: set[Path] = set()
        """The paths that are wrong in any other pair."""
        self._in_expected: set[Path] = set()
        """The paths that are wrong in the pairs that should exist: all but those that the mistake itself inserted."""
        self._only_pushed: dict[str, bool] = {}
        """For each collection that the mistake has changed, whether it has only made it longer."""
        self._since: dict[str, int] = {}
        """For each wrong pair, the revision at which it became wrong."""
        self._keys: list[str] = []
        """The keys of ``_since``, in the order in which they were added."""
        self._by_token: dict[int | None, tuple[int, dict[str, list[str]]]] = {}
        """For a length of prefixes, or None for whole keys: how many of ``_keys`` are indexed, and their index."""
        self._in_all: set[Path] = set()
        self._uncounted: set[Path] = set()
        """The paths that the mistake has changed in more pairs than can be listed. They count as wrong in all."""
        self._in_some: set[Path] = set()
        self._doubtful: set[Path] = set()
        """The paths in ``_in_some`` that only less certain readers have changed."""
        self._repaired: set[Path] = set()
        """The paths that were wrong before a RESTORE. A query with AS OF can still read them."""
        self._shared: dict[frozenset[Path], frozenset[Path]] = {}
        self._moved_until = 0

    # ── paths that become wrong, or right again ───────────────────────────────────────────────────────────────

    def add(self, span: Span) -> None:
        self._moved_until = self._moved_until or span.after
        self.overwrites.wrong_revisions.add(span.until)
        is_chosen = self._commits.is_chosen
        if self._unread and self._unread[-1].until == span.after and is_chosen(span.after) and is_chosen(span.until):
            span = span._replace(after=self._unread.pop().after)  # one comparison serves a series of undone commits
        self._unread.append(span)

    def add_to_all(self, paths: Collection[Path]) -> None:
        self._in_all.update(paths)
        self._doubtful.difference_update(paths)
        self._in_some.update(paths)

    async def restore(self, revision: int, before: int, *, undoes_mistake: bool) -> None:
        """Count the paths that a RESTORE has repaired as right. ``before`` is the last revision before the mistake.

        An undo of the whole mistake repairs each path that it changes. Any other RESTORE may as well bring a wrong
        value back, so it only repairs the paths that now have their value from before the mistake.
        """
        await self._compare_all()
        if undoes_mistake:
            self.erased_until = min(self.erased_until, revision)
        else:
            self.overwrites.wrong_revisions.add(revision)
        if not self._in_some:
            return
        try:
            await self._follow_moves(revision)
            with self._commits.snapshot(before) as earlier:
                async for change in self.history.changes(revision - 1, revision):
                    if change.key not in self._since:
                        continue
                    changed = self._changed_content(change)
                    repaired = changed
                    if not undoes_mistake and change.key in self._mistaken:
                        right = await earlier.get(self.storage, change.key)
                        differing = self._changed_content(Change(change.key, change.entry, right))
                        repaired = _without(self._mistaken[change.key] - _METADATA, differing)
                    self._restore_pair(change.key, changed, repaired)
        except Compacted:
            return
        if undoes_mistake:
            self._uncounted.clear()
        self._repaired |= self._in_some
        self._in_some = {*self._in_all, *self._uncounted}
        self._in_some.update(*set(chain(self._mistaken.values(), self._computed.values())))
        self._in_existing = {path for key in self._keys if key not in self._inserted for path in self._paths_of(key)}
        self._in_expected = {path for key in self._keys if not self._is_surplus(key) for path in self._paths_of(key)}

    def _changed_content(self, change: Change) -> frozenset[Path]:
        if change.entry is None and change.previous is None:
            return _NONE
        return changed_paths(change, self._snapshot.time) - _METADATA

    def _restore_pair(self, key: str, changed: frozenset[Path], repaired: frozenset[Path]) -> None:
        """Once the mistake's own changes are repaired, the whole pair counts as right. The undo has reported its other
        fields, and they would otherwise affect every later reader."""
        self._inserted.discard(key)
        mistaken = self._mistaken.pop(key, _NONE)
        computed = self._computed.pop(key, _NONE)
        if left := _without(mistaken, repaired):
            self._mistaken[key] = left
        is_repaired = bool(mistaken) and not left
        if not is_repaired and (left := _without(computed, changed)):
            self._computed[key] = left

    # ── what a statement has read ─────────────────────────────────────────────────────────────────────────────

    async def is_wrong_in_some(self, paths: Collection[Path], revision: int) -> bool:
        """Return whether any pair had one of these paths wrong before a revision."""
        return bool(paths) and (self.has_gap or await self._has_wrong(self._with_earlier_names(paths), revision))

    async def may_have_missed(self, paths: Collection[Path], revision: int) -> bool:
        """Return whether the WHERE of a write may have passed over a row that it would otherwise have changed.

        A wrongly inserted row doesn't count: it is already wrong as a whole, and skipping it affects no other row.
        """
        if not await self.is_wrong_in_some(paths, revision):
            return False
        await self._compare_all()
        paths = self._with_earlier_names(paths)
        return self.has_gap or self._is_wrong_in_all(paths) or recorded_reads.overlap(paths, self._in_existing)

    async def judge_search(self, paths: Collection[Path], revision: int) -> Reading:
        """Judge a statement that has read these paths in all pairs."""
        if not await self.is_wrong_in_some(paths, revision):
            return Reading.NO
        paths = self._with_earlier_names(paths)
        if not recorded_reads.overlap(paths, self._in_some - self._doubtful):
            await self._compare_all()
        is_certain = self.has_gap or recorded_reads.overlap(paths, self._in_some - self._doubtful)
        return Reading.CERTAIN if is_certain else Reading.POSSIBLE

    async def judge_earlier(self, path: Path, as_of: int, before: int, revision: int) -> Reading:
        """Judge a query that has read a path as of some revision. ``before`` is the last one before the mistake."""
        if as_of <= before and not any(change.is_retyped for change in self._columns):
            return Reading.NO
        was_wrong = recorded_reads.overlap(self._with_earlier_names([path]), self._repaired)
        return Reading.POSSIBLE if was_wrong or await self.is_wrong_in_some([path], revision) else Reading.NO

    async def judge_own(self, paths: Collection[Path], revision: int) -> Reading:
        """Judge a statement that has read these paths in the pairs that this revision has written."""
        most = await self.judge_search(paths, revision)
        if not most or self.has_gap:
            return most
        await self._compare_all()
        paths = self._with_earlier_names(paths)
        found = Reading.POSSIBLE if self._is_wrong_in_all(paths) else Reading.NO
        try:
            await self._follow_moves(revision)
            async for change in self.history.changes(revision - 1, revision):
                if not recorded_reads.overlap(paths, self._paths_of(change.key)):
                    continue
                if change.key in self._certain or recorded_reads.overlap(paths, self._mistaken.get(change.key, _NONE)):
                    return Reading.CERTAIN
                found = Reading.POSSIBLE
        except Compacted:
            return most
        return found

    def has_wrong_constraint(self, paths: Collection[Path]) -> bool:
        """Return whether a constraint of the undone commits may have read one of these paths."""
        constrained = [path for path in paths if path[:1] in ((), (recorded_reads.CONSTRAINED,))]
        return recorded_reads.overlap(self._with_earlier_names(constrained), self.misconstrained)

    # ── what a client has read ────────────────────────────────────────────────────────────────────────────────

    async def may_be_wrong(self, revision: int) -> bool:
        """Return whether anything in the table was wrong before a revision."""
        return revision < self.erased_until or await self._has_wrong(WHOLE, revision)

    async def judge_tokens(self, paths: Collection[Path], tokens: Iterable[str], revision: int) -> Reading:
        """Judge one part of the read digest of a commit."""
        tokens = list(tokens)
        paths = self._with_earlier_names([*paths, (recorded_reads.EXISTENCE,)])
        is_erased = revision < self.erased_until and read_digests.WHOLE_TABLE in tokens
        found = Reading.POSSIBLE if is_erased else Reading.NO
        if not await self._has_wrong(paths, revision):
            return found
        await self._compare_all()
        await self._follow_moves(revision - 1)
        if self._is_wrong_in_all(paths):
            found = Reading.POSSIBLE
        if (recorded_reads.OMITTED,) in paths and not recorded_reads.overlap(paths, self._in_expected):
            return found  # a query can't have missed a row that shouldn't exist
        for token in tokens:
            length = read_digests.prefix_length(token)
            if length is None:
                for key in await self._keys_with(token, None):
                    found = max(found, await self._judge_key(paths, key, revision))
            elif not found and await self._is_wrong_in_range(paths, await self._keys_with(token, length), revision):
                found = Reading.POSSIBLE
            if found is Reading.CERTAIN:
                break
        return found

    async def judge_written(self, paths: Collection[Path], revision: int) -> Reading:
        """Judge a commit whose client has read exactly the pairs that it then wrote."""
        paths = self._with_earlier_names(paths)
        if not await self._has_wrong(paths, revision):
            return Reading.NO
        await self._compare_all()
        await self._follow_moves(revision - 1)
        found = Reading.POSSIBLE if self._is_wrong_in_all(paths) else Reading.NO
        async for change in self.history.changes(revision - 1, revision):
            found = max(found, await self._judge_key(paths, change.key, revision))
            if found is Reading.CERTAIN:
                break
        return found

    async def _judge_key(self, paths: Collection[Path], key: str, revision: int) -> Reading:
        wrong = [path for path in self._paths_of(key) if recorded_reads.overlap(paths, [path])]
        if wrong and not self._columns:  # the states of a pair can't be compared across a change of columns
            wrong = await self.overwrites.still_wrong(key, wrong, self._since[key], revision)
        if not wrong or (set(paths) == _OF_POP and await self._popped_right_items(key, revision)):
            return Reading.NO
        if () in wrong and await self._has_right_fields(paths, key, revision):
            return Reading.POSSIBLE  # without the mistake, the row might not exist at all
        is_certain = key in self._certain or not self._mistaken.get(key, _NONE).isdisjoint(wrong)
        return Reading.CERTAIN if is_certain else Reading.POSSIBLE

    async def _has_right_fields(self, paths: Collection[Path], key: str, revision: int) -> bool:
        """Return whether a reader has inserted a row, and unaffected commits have since overwritten these paths."""
        fields = [path for path in paths if path != (recorded_reads.EXISTENCE,)]
        if not fields or self._columns or key in self._mistaken:
            return False
        return not await self.overwrites.still_wrong(key, fields, self._since[key], revision)

    async def _popped_right_items(self, key: str, revision: int) -> bool:
        """Return whether a commit has popped items of a list, and unaffected commits had pushed all of them.

        If the mistake has removed items, each later POP gets another item than it should have.
        """
        if key in self._mistaken and not self._only_pushed.get(key):
            return False
        has_popped = False
        async for change in self.members.changes(revision - 1, revision):
            item = change.previous
            if item is not None and change.key.startswith(key + SEPARATOR):
                # an item that was updated may have been computed from its wrong value
                if item.revision in self.overwrites.wrong_revisions or item.version > 1:
                    return False
                has_popped = True
        return has_popped

    async def _is_wrong_in_range(self, paths: Collection[Path], keys: list[str], revision: int) -> bool:
        look_ups = 0
        async for piece in self._work.pieces(keys):
            for key in piece:
                if not recorded_reads.overlap(paths, self._paths_of(key)):
                    continue
                look_ups += not self.overwrites.is_loaded(key)
                if look_ups > _LOOK_UPS_MAX or await self._judge_key(paths, key, revision):
                    return True
        return False

    async def _keys_with(self, token: str, length: int | None) -> list[str]:
        """Return the keys that have been wrong, and that match the token of a key or of a prefix with this length."""
        if length == 0:
            return self._keys
        count, index = self._by_token.get(length) or (0, {})
        async for piece in self._work.pieces(self._keys[count:]):
            for key in piece:
                own = read_digests.key_token(key) if length is None else read_digests.prefix_token(key[:length])
                index.setdefault(own, []).append(key)
        self._by_token[length] = len(self._keys), index
        return index.get(token, [])

    # ── finding the wrong paths ───────────────────────────────────────────────────────────────────────────────

    async def _has_wrong(self, paths: Collection[Path], revision: int) -> bool:
        for change in self._columns:
            is_undone = change.step.revision < revision and self._commits.is_chosen(change.step.revision)
            if is_undone and change.after and change.is_retyped:
                self.add_to_all([(recorded_reads.VALUE, change.after.name)])
        while self._unread and not recorded_reads.overlap(paths, self._in_some):
            await self._compare(self._unread.popleft())
        return recorded_reads.overlap(paths, self._in_some)

    def _is_wrong_in_all(self, paths: Collection[Path]) -> bool:
        return recorded_reads.overlap(paths, self._in_all) or recorded_reads.overlap(paths, self._uncounted)

    def _paths_of(self, key: str) -> frozenset[Path]:
        return self._mistaken.get(key, _NONE) | self._computed.get(key, _NONE)

    def _with_earlier_names(self, paths: Collection[Path]) -> set[Path]:
        found = set(map(in_value, paths))
        for change in reversed(self._columns):
            if change.before and change.after:
                renamed = [path for path in found if path[:2] == (recorded_reads.VALUE, change.after.name)]
                found.update([(recorded_reads.VALUE, change.before.name, *path[2:]) for path in renamed])
            elif change.after and change.step.number in self._generated:
                added = (recorded_reads.VALUE, change.after.name)
                if recorded_reads.overlap(found, [added]):
                    found.add((recorded_reads.VALUE,))  # it was filled from other columns when it was added
        return found

    async def _follow_moves(self, until: int) -> None:
        if until <= self._moved_until:
            return
        for revision, old_key, new_key in await self.history.moves(self._moved_until, until):
            for by_key in (self._mistaken, self._computed):
                if old_key in by_key:
                    self._add_pair(by_key, new_key, by_key[old_key], revision)
            if old_key in self._certain:
                self._certain.add(new_key)
        self._moved_until = until

    async def _compare_all(self) -> None:
        while self._unread:
            await self._compare(self._unread.popleft())

    async def _compare(self, span: Span) -> None:
        by_key = self._computed if span.reading else self._mistaken
        overflow = self._in_all if span.reading else self._uncounted
        try:
            async for change in self.history.changes(span.after, span.until):
                paths = changed_paths(change, self._snapshot.time) | span.assigned
                if len(self._in_some) + len(self._shared) + len(paths) > _PATHS_MAX:
                    paths = WHOLE
                if span.reading is Reading.POSSIBLE:
                    self._doubtful |= paths - self._in_some
                else:
                    self._doubtful -= paths
                self._in_some |= paths
                if span.in_all:
                    self._in_all |= paths | self._paths_of(change.key)
                if change.key in self._since or len(self._since) < KEYS_MAX:
                    self._classify(change, paths, span)
                    self._add_pair(by_key, change.key, paths, span.until)
                    if not self._is_surplus(change.key):
                        self._in_expected |= paths
                    if span.reading is Reading.CERTAIN:
                        self._certain.add(change.key)
                    continue
                overflow |= paths
                if () in overflow:
                    return
        except Compacted:
            self.add_to_all(WHOLE)

    def _classify(self, change: Change, paths: frozenset[Path], span: Span) -> None:
        """Note whether a wrong change has only added a row or items. Call this for the oldest changes first."""
        key = change.key
        if change.previous is None and key not in self._since:
            self._inserted.add(key)
        if key not in self._inserted:
            self._in_existing |= paths
        if not span.reading and (has_grown := _has_grown(change)) is not None:
            self._only_pushed[key] = has_grown and self._only_pushed.get(key, True)

    def _is_surplus(self, key: str) -> bool:
        """Return whether a pair exists only because of the mistake. A reader would have inserted its rows anyway."""
        return key in self._inserted and () in self._mistaken.get(key, _NONE)

    def _add_pair(self, by_key: dict[str, frozenset[Path]], key: str, paths: frozenset[Path], revision: int) -> None:
        paths |= by_key.get(key, _NONE)
        by_key[key] = self._shared.setdefault(paths, paths)
        if key not in self._since:
            self._keys.append(key)
        self._since[key] = min(revision, self._since.get(key, revision))


def _without(wrong: frozenset[Path], restored: Collection[Path]) -> frozenset[Path]:
    """Return the paths that stay wrong. The metadata of a pair can't be restored, so it doesn't count on its own."""
    left = frozenset([path for path in wrong if not recorded_reads.overlap([path], restored)])
    return _NONE if left <= _METADATA and left != wrong else left


def _has_grown(change: Change) -> bool | None:
    """Return whether a change has made a collection longer, or None if it concerns no collection."""
    old, new = [Head.of(one.value).size if one and is_head(one.value) else 0 for one in (change.previous, change.entry)]
    return new > old if old or new else None


def in_value(path: Path) -> Path:
    return (recorded_reads.VALUE, *path[1:]) if path[:1] == (recorded_reads.CONSTRAINED,) else path


def changed_paths(change: Change, now: int) -> frozenset[Path]:
    old = change.previous
    new = change.entry
    if old is None or new is None:
        return WHOLE
    changed = differences((recorded_reads.VALUE,), cells.as_part(old.value), cells.as_part(new.value))
    paths: set[Path] = {(recorded_reads.METADATA,), *[path for path, _, _ in changed]}
    if old.expires_at != new.expires_at:
        paths.add((recorded_reads.EXPIRY,))
        if any(end is not None and end <= now for end in (old.expires_at, new.expires_at)):
            paths.add((recorded_reads.EXISTENCE,))
    if is_head(old.value) or is_head(new.value):
        paths.update([(recorded_reads.MEMBERS,), (recorded_reads.POPPED,)])
    return frozenset(paths)
