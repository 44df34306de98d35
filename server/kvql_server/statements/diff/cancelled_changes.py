"""Detect changes that cancel out, which a diff of several commits doesn't show.

If an account sets a price from 5 to 0 and then back to 5, the diff is empty, but an application may have used the 0 in
the meantime. To find such a *reversal*, the commits are replayed one at a time. A change reverses an earlier one if it
gives a pair, field, member or definition a value that it had before. "Absent" counts as a value.

The check stops after about 100,000 changes, and is skipped if the diff ends at its LIMIT.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Collection, Hashable, Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from kvql.errors import Reason
from kvql.result import Notice
from kvql.values import Json
from kvql.values.differences import ABSENT, differences
from kvql_server.collections.layout import SEPARATOR
from kvql_server.engines.base import SYSTEM_NAMESPACE, Change, Compacted, Summary, members_storage
from kvql_server.model.validation import is_head
from kvql_server.statements.diff.revisions import CatalogChanges
from kvql_server.statements.show_history.history_visibility import Sight, Table
from kvql_server.statements.show_history.named_keys import NamedKeys

STEPS_MAX = 100_000
"""Limits the time and memory of the search. A commit, a changed field and 1,000 bytes of a value are one step each."""
_STEP_BYTES: Final = 1_000
_TABLES_MAX: Final = 5
_EXPIRY: Final = "expiry"


class _Step(NamedTuple):
    """A change at one place. The values are hashes, so that the search needs little memory."""

    place: Hashable
    old: int
    new: int


class _Reversal(NamedTuple):
    name: str
    earlier: int
    later: int


class _TooLong(Exception):
    """The search has used up ``STEPS_MAX``."""


class _Replaced:
    """The values that the commits have replaced in one pair or definition."""

    def __init__(self) -> None:
        self._latest: dict[Hashable, int] = {}
        self._revisions: dict[Hashable, dict[int, int]] = {}
        """For each place, the commit that replaced each value."""

    def add(self, revision: int, steps: Sequence[_Step]) -> int:
        """Return the earlier commit that this one reverses, or 0. The first step is that of the whole value."""
        whole = steps[0]
        if self._latest.get(whole.place) != whole.old:
            # somebody else has written in between, and the diff shows the changes on both sides of theirs
            for place, old, _ in steps:
                if self._latest.get(place) != old:
                    self._revisions.pop(place, None)
        earlier = 0
        for place, old, new in steps:
            self._latest[place] = new
            if old != new:
                replaced = self._revisions.setdefault(place, {})
                if replaced.get(new, revision) != revision:  # one commit may move an item within an array
                    earlier = replaced[new]
                replaced[old] = revision
        return earlier


class ReversalSearch:
    """Searches the commits after ``before`` and up to ``last``, or only those among them that are ``chosen``."""

    def __init__(
        self,
        sight: Sight,
        before: int,
        last: int,
        chosen: Collection[int] | None = None,
        named_keys: NamedKeys | None = None,
    ) -> None:
        self._named_keys = named_keys
        self._sight = sight
        self._work = sight.call.work
        self._before = before
        self._last = last
        self._chosen = chosen
        self._steps = 0

    async def notices(self, differing: Counter[str]) -> list[Notice]:
        """Run the search. ``differing`` has the number of pairs that the diff has shown for each table."""
        if self._last - self._before < 2:
            return []
        self._steps = 0
        found: list[_Reversal] = []
        try:
            async for reversal in self._reversals(differing):
                found.append(reversal)
        except (_TooLong, Compacted):  # the rows of the diff are still right
            if not found:
                message = "these commits may contain changes that cancel out; there are too many changes to check"
                return [Notice(message, "compare fewer commits at a time").about(reason=Reason.CHANGES_CANCEL_OUT)]
        if not found:
            return []
        examples = [f"revision {one.later} reverses a change to {one.name} in revision {one.earlier}" for one in found]
        if len(examples) > _TABLES_MAX:
            examples[_TABLES_MAX:] = ["…"]
        message = f"some changes cancel out: {'; '.join(examples)}"
        hint = f"to see them, compare one commit at a time, as in SHOW DIFF VERBOSE REVISION {found[0].earlier}"
        return [Notice(message, hint).about(reason=Reason.CHANGES_CANCEL_OUT)]

    async def _reversals(self, differing: Counter[str]) -> AsyncIterator[_Reversal]:
        """Yield the first reversal in each table, and then the first one among the definitions."""
        definers = await self._commits(SYSTEM_NAMESPACE)
        for table in sorted(self._sight.tables.values(), key=lambda one: (one.name, one.since)):
            # ALTER and DROP make pairs differ without writing them
            shown = None if definers else differing[table.name]
            if table.record.view is None and (reversal := await self._in_table(table, shown)):
                yield reversal
        if reversal := await self._in_definitions(definers):
            yield reversal

    async def _commits(self, storage: str, since: int = 0) -> list[Summary]:
        """Return the selected commits that have changed a storage, oldest first."""
        await self._work.turn()
        oldest, _ = await self._sight.call.engine.find_oldest(storage)
        found: list[Summary] = []
        async for page in self._sight.snapshot.commits(storage, max(self._before, since, oldest), self._last):
            await self._work.turn()
            found += [one for one in page if self._chosen is None or one.revision in self._chosen]
            if len(found) > STEPS_MAX:
                raise _TooLong
        return found[::-1]

    def _spend(self, steps: int) -> None:
        self._steps += steps
        if self._steps > STEPS_MAX:
            raise _TooLong

    async def _in_table(self, table: Table, shown: int | None) -> _Reversal | None:
        commits = await self._commits(table.storage, table.since)
        inserts = sum([one.inserted for one in commits])
        changes = inserts + sum([one.updated + one.deleted for one in commits])
        if len(commits) < 2 or changes in (inserts, shown):  # no pair was written twice, as in a bulk load
            return None
        storages = [table.storage]
        if table.record.has_collections:
            storages.append(members_storage(table.storage))
        pairs = defaultdict[tuple[str, str], _Replaced](_Replaced)
        for commit in commits:
            revision = commit.revision
            self._spend(1)
            for storage in storages:
                async for page in self._sight.snapshot.changes(storage, revision - 1, revision):
                    for change in page:
                        key = change.key if storage == table.storage else change.key.partition(SEPARATOR)[0]
                        if table.reach is not None and table.reach.hides(key):
                            continue
                        if self._named_keys is not None and not self._named_keys.includes(table.name, key):
                            continue
                        if earlier := pairs[storage, change.key].add(revision, await self._steps_of(change)):
                            return _Reversal(table.name, earlier, revision)
        return None

    async def _steps_of(self, change: Change) -> list[_Step]:
        await self._work.turn()
        values = [entry.value for entry in (change.previous, change.entry) if entry is not None]
        extra = sum([len(value.text) for value in values if type(value) is Json]) // _STEP_BYTES
        self._spend(extra)
        steps = await self._work.aside(list, _steps_in(change)) if extra > 2 else list(_steps_in(change))
        self._spend(max(1, len(steps) - 2))
        return steps

    async def _in_definitions(self, commits: list[Summary]) -> _Reversal | None:
        objects = defaultdict[Hashable, _Replaced](_Replaced)
        for commit in commits if len(commits) > 1 else ():
            catalog = await CatalogChanges.read(self._sight, commit.revision - 1, commit.revision)
            for one in await catalog.redefinitions():
                steps = [_Step((), _hash_of_parts(one.old.values()), _hash_of_parts(one.new.values()))]
                steps += [_Step(key, hash(one.old.get(key)), hash(one.new.get(key))) for key in one.old | one.new]
                self._spend(len(steps))
                if earlier := objects[one.identity].add(commit.revision, steps):
                    return _Reversal(f"the definition of {one.name}", earlier, commit.revision)
        return None


def _steps_in(change: Change) -> Iterator[_Step]:
    """Yield the step of the whole value, and then those of its expiry time and its fields."""
    old = change.previous
    new = change.entry
    yield _Step((), _hash_of_entry(old), _hash_of_entry(new))
    if old is None or new is None:
        return
    yield _Step(_EXPIRY, _hash(old.expires_at), _hash(new.expires_at))
    if type(old.value) is not Json or type(new.value) is not Json or is_head(old.value) or is_head(new.value):
        return
    for path, before, after in differences(old.value, new.value):
        if path and isinstance(path[-1], int) and (before is ABSENT or after is ABSENT):
            # positions shift, so an inserted or removed item is identified by its value
            item = after if before is ABSENT else before
            yield _Step((path[:-1], _hash(item)), before is ABSENT, after is ABSENT)
        elif path:
            yield _Step(path, _hash(before), _hash(after))


def _hash_of_entry(entry: Any) -> int:
    if entry is None:
        return _hash(ABSENT)
    # equal heads can have different members
    return _hash((entry.revision, ABSENT) if is_head(entry.value) else entry.value)


def _hash(value: Any) -> int:
    if type(value) is Json:
        return hash((Json, value.text))
    return hash((type(value), value if isinstance(value, str | bytes) else repr(value)))


def _hash_of_parts(parts: Iterable[Hashable]) -> int:
    return hash(frozenset(parts))
