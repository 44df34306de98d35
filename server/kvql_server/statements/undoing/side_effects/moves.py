"""Keep a skip from losing data that the commits have moved, and from doubling a row whose key they have changed.

The history records a change of key. For any other move, it shows data that left one place and data that arrived at
another, and only their values connect the two. In doubt, the arrival stays: a row too many can be deleted, but a lost
one is not noticed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Collection, Hashable, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from kvql.values import Json, display
from kvql_server.catalog import column_history
from kvql_server.catalog.records import FOREIGN_KEY, PRIMARY_KEY
from kvql_server.collections import layout
from kvql_server.collections.heads import Head
from kvql_server.engines.base import Entry, members_storage
from kvql_server.model.validation import is_head
from kvql_server.sql.history.recorded import statements_of
from kvql_server.sql.history.row_facts import Move
from kvql_server.statements.undoing.catalog.catalogs import Id, Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import Conflict, Report
from kvql_server.statements.undoing.values import cells, lifelines
from kvql_server.statements.undoing.values.namespace_undo import PairUndo
from kvql_server.statements.undoing.values.trails import Episode, Trails

_ROW_BYTES: Final = 400
_VALUE_BYTES: Final = 200
_LOST_MAX: Final = 50_000
"""If more rows do not come back, their copies are not searched, and all arrivals stay."""
_COMMON: Final = 32
"""A value that more lost rows have does not help to find the copy of one."""
_COMPARED_MEMBERS_MAX: Final = 100
"""Larger collections are compared only by their type and size."""


async def skip_together(commits: Commits, report: Report, undo: PairUndo) -> None:
    """Skip both keys of a row that has moved within its table, if one of them is skipped."""
    if not undo.skipped or not undo.target.keyed:
        return
    work = commits.work
    sources: dict[Hashable, list[str]] = {}
    destinations: dict[Hashable, list[str]] = {}
    contents: dict[str, list[Hashable]] = {}
    titles: dict[str, str] = {}
    moves = await _changes_of_keys(commits, undo.id)
    # a key that a row had only in between links two others, but the user may have no right to see it
    moved = {key for move in moves for key in (move.old_key, move.new_key)}
    unchanged = set(moved)
    # the arrivals come first, because a large deletion has none
    for is_before, found in ((False, destinations), (True, sources)):
        async for key, episode in _episodes(commits, undo.id):
            unchanged.discard(key)
            entry = episode.before if is_before else episode.after
            if entry is not None and key in moved:
                titles[key] = undo.values.title(None, entry)
            if entry is None or episode.is_update:
                continue
            # among the commits of others, equal rows are linked only within one commit
            commit = episode.until if is_before else episode.since + 1
            content = undo.values.fingerprint(entry, is_before=is_before), commit if commits.is_mixed else 0
            if not is_before or content in destinations:
                work.take(_ROW_BYTES)
                found.setdefault(content, []).append(key)
                contents.setdefault(key, []).append(content)
                titles[key] = undo.values.title(None, entry)
    for move in moves:
        work.take(_ROW_BYTES)
        sources[move] = [move.old_key]
        destinations[move] = [move.new_key]
        contents.setdefault(move.old_key, []).append(move)
        contents.setdefault(move.new_key, []).append(move)
    waiting = list(undo.skipped)
    while waiting:
        await work.turn()
        for shared in contents.pop(waiting.pop(), ()):
            for key in sources.pop(shared) + destinations[shared] if shared in sources else ():
                if key in unchanged:
                    waiting.append(key)
                elif key not in undo.skipped:
                    undo.skipped.add(key)
                    waiting.append(key)
                    reason = "its row has moved to or from a skipped key"
                    report.withdraw((undo.id, key), Conflict(undo.name, reason, key, titles.get(key, "")))


async def _changes_of_keys(commits: Commits, id: Id) -> list[Move]:
    """Return the recorded moves of the commits. For an undo, these are the moves that it has taken back."""
    facts = Trails(commits, id[0]).facts
    found = [move for move in await facts.moves(commits.before, commits.last) if commits.is_chosen(move.revision)]
    for _, lines in commits.traces.statements():
        for undone in [one.undone for one in statements_of(lines) if one.undone and one.is_whole]:
            found += await facts.moves(undone.start - 1, undone.stop - 1)
    return found


async def _episodes(commits: Commits, id: Id) -> AsyncIterator[tuple[str, Episode]]:
    async for key, episodes in commits.work.each(Trails(commits, id[0]).episodes()):
        for episode in episodes:
            yield key, episode


class Item(NamedTuple):
    """Data of one row that the commits from ``since`` to ``until`` have removed or added, as hashes."""

    table: Id
    since: int
    until: int
    keys: frozenset[int]
    values: frozenset[int]
    """Those outside of primary and foreign keys."""
    cells: frozenset[int]
    """All values, each together with the name of its column."""
    names: frozenset[str]
    texts: frozenset[int]
    """Those of the ``values`` that are texts, which two rows rarely share by chance. For a lost row, only the ones that
    no other removed row had."""
    removed_at: int = 0
    """For data that a staying commit has removed, a revision that its copies are older than."""
    members: frozenset[int] = frozenset()
    """The members of a small collection. Its ``values`` are only its type and size."""


class _Table:
    """Turns the rows that a table had before or after the commits into items."""

    def __init__(self, commits: Commits, table: Relation, shape: cells.Shape | None) -> None:
        self._commits = commits
        self.relation = table
        self._shape = shape
        keys = [one for one in table.record.constraints if one.kind in (PRIMARY_KEY, FOREIGN_KEY)]
        self._keys = {name for one in keys for name in one.columns} if table.record.fields else {""}
        self._names = frozenset([field.name for field in table.record.fields])

    @classmethod
    async def of(cls, commits: Commits, id: Id, *, is_before: bool) -> _Table:
        before, after, now = [catalog.stored(id) for catalog in commits.catalogs]
        is_before = is_before and before is not None and not commits.is_mixed
        table = (before if is_before else after) or now
        assert table is not None
        if not table.record.fields:
            return cls(commits, table, None)
        past = await column_history.of(commits.transaction, (now or table).record)
        revision = commits.before if is_before else commits.last
        return cls(commits, table, cells.Shape(past, revision, table.record.fields, table.record.fields))

    def cells(self, key: str, entry: Entry) -> Mapping[str, Any]:
        if self._shape is not None:
            return self._shape.cells(entry)
        return {"": key} | (cells.of_document(entry.value) if cells.is_document(entry.value) else {" ": entry.value})

    def item(self, row: Mapping[str, Any], episode: Episode | None, columns: Collection[str] | None = None) -> Item:
        """Return the keys of a row, with its values in some ``columns`` or in all."""
        keys: set[str] = set()
        values: set[str] = set()
        named = set()
        for name, cell in row.items():
            if cell is None or not (name in self._keys or columns is None or name in columns):
                continue
            texts = _texts(cell)
            (keys if name in self._keys else values).update(texts)
            named.update([(name, text) for text in texts])
        commits = self._commits
        since, until = (commits.before, commits.last) if episode is None else (episode.since, episode.until)
        words = [text for text in values if not text.lstrip("-")[:1].isdigit() and text not in ("true", "false")]
        return Item(
            self.relation.id, since, until, _hashes(keys), _hashes(values), _hashes(named), self._names, _hashes(words)
        )

    async def with_members(self, item: Item, key: str, entry: Entry, revision: int) -> Item:
        """If an item stands for a small collection, add the members that it had at a revision."""
        if not is_head(entry.value) or Head.of(entry.value).size > _COMPARED_MEMBERS_MAX:
            return item
        with self._commits.snapshot(revision) as earlier:
            pairs = earlier.scan(members_storage(self.relation.storage), *layout.key_range(key))
            members = [layout.decode(place, pair.value) async for place, pair in self._commits.work.each(pairs)]
        found = [repr(member.value) for member in members if member is not None]
        self._commits.work.take(_VALUE_BYTES * len(found))
        return item._replace(members=_hashes(found))

    async def rows(self, revision: int) -> AsyncIterator[tuple[str, Mapping[str, Any]]]:
        with self._commits.snapshot(revision) as earlier:
            async for key, entry in self._commits.work.each(earlier.scan(self.relation.storage)):
                yield key, self.cells(key, entry)


def _texts(cell: Any) -> list[str]:
    """Spell a cell so that a cast to text keeps it. An object stands for its members, because it may hold a row."""
    if type(cell) is Json:
        return [cell.text]
    if not isinstance(cell, msgspec.Raw):
        return [cell if type(cell) is str else display(cell)]
    text = bytes(cell).decode()
    members = [text]
    if text.startswith("{"):
        members = [bytes(one).decode() for one in cells.of_row(Json(text)).values() if one is not None]
    return [one.strip('"') for one in members if one != "null"]


def _hashes(items: Iterable[Hashable]) -> frozenset[int]:
    return frozenset(map(hash, items))


def _likeness(lost: Item, arrival: Item) -> int:
    """Return how much two items share, or 0 if the arrival is not a copy of the lost one.

    If the same commits removed the original, more than half of its values are enough. Otherwise a copy must have all.
    """
    if 0 < lost.removed_at <= arrival.since:
        return 0
    found = arrival.keys | arrival.values
    values = lost.values or lost.keys
    shared = len(values & found)
    has_keys = bool(lost.keys) and lost.keys <= found
    is_identified = has_keys or not lost.texts.isdisjoint(found)
    if lost.since < arrival.until and arrival.since < lost.until and not lost.removed_at:
        is_same_shape = bool(lost.names) and lost.names <= arrival.names and lost.table != arrival.table
        is_copy = (
            2 * shared > len(values) or (2 * shared == len(values) and is_identified) or (has_keys and is_same_shape)
        )
    else:  # commits that others separate need more to be linked
        is_identified |= bool(lost.removed_at) and lost.table == arrival.table and lost.values == arrival.values
        is_copy = shared == len(values) and (shared > 1 or is_identified) and lost.members <= arrival.members
    return shared + len(lost.keys & found) + len(lost.cells & arrival.cells) if is_copy else 0


class _Arrival(NamedTuple):
    """``part`` must be withdrawn to keep the item. It is None if the item stays anyway."""

    item: Item
    part: Hashable
    name: str
    key: str
    table: _Table
    row: Mapping[str, Any]

    @property
    def title(self) -> str:
        return cells.row_title(self.table.relation.record, self.row)


class Copies:
    """Keeps the last copies of the data that an undo does not bring back, also in the older parts of a statement."""

    def __init__(self, commits: Commits, report: Report, undos: Sequence[PairUndo], target: Mapping[Id, Relation]):
        self._commits = commits
        self._report = report
        self._undos = {undo.id: undo for undo in undos}
        self._target = target
        self._work = commits.work
        self._counted: set[tuple[Id, str]] = set()

    async def lost(self) -> list[Item]:
        """Return the data that the commits have removed, and that does not come back."""
        return await self._listed(self._lost())

    async def removed_by_others(self) -> list[Item]:
        """Return the data that the commits may have copied, and that a staying commit has then removed."""
        return await self._listed(item async for item in self._removed_by_others() if item.values)

    async def _listed(self, items: AsyncIterator[Item]) -> list[Item]:
        found = []
        async for item in items:
            self._work.take(_ROW_BYTES + _VALUE_BYTES * len(item.cells))
            found.append(item)
            if len(found) > _LOST_MAX:
                break
        return found

    async def _lost(self) -> AsyncIterator[Item]:
        commits = self._commits
        for undo in [one for one in self._undos.values() if one.skipped]:
            async for item in self._lost_rows(undo):
                yield item
        before, after, _ = commits.catalogs
        for id, old in before.live.items():
            if id not in self._report.withdrawn or old.record.view is not None:
                continue
            columns = _missing_columns(old, after.live[id]) if id in after.live else None
            if columns is None or columns:
                table = await _Table.of(commits, id, is_before=True)
                async for _, row in table.rows(commits.before):
                    if (item := table.item(row, None, columns)).values or columns is None:
                        yield item

    async def _removed_by_others(self) -> AsyncIterator[Item]:
        """Search only the likely sources: the tables that a statement names beside another one, those whose columns a
        table with arrivals has too, those that were copied into themselves, and those that lose a column which the
        commits have added and filled."""
        commits = self._commits
        _, after, now = commits.catalogs
        named = commits.traces.sources(commits.last + 1)
        texts = [lines for _, lines in commits.traces.statements() if not lifelines.has_transfer(lines)]
        copied = {name for lines in texts for write in statements_of(lines) for name in write.names}
        writes = [write for _, lines in commits.traces.statements() for write in statements_of(lines)]
        self_copied = {name for write in writes for name in write.sources}
        receivers = {id: _column_names(now.live[id]) for id in self._with_removed_rows() if id in now.live}
        widened = self._with_removed_columns().keys() & commits.written
        for id, source in after.live.items():
            kept = now.stored(id)
            others = [names for other, names in receivers.items() if other != id]
            is_named = bool(others) and source.name in named and bool(source.record.fields or source.name in copied)
            is_alike = len(source.record.fields) > 1 and any(_column_names(source) <= names for names in others)
            is_copied = id in receivers and source.name in self_copied
            if not (is_named or is_alike or is_copied or id in widened) or kept is None:
                continue
            if source.record.view is not None or not (commits.may_read(kept) and await commits.is_kept(kept)):
                continue
            async for item in self._removed_from(source, has_copied_rows=is_named or is_alike):
                yield item
            if is_copied and not (is_named or is_alike):
                async for item in self._removed_originals(source):
                    yield item

    async def _removed_originals(self, source: Relation) -> AsyncIterator[Item]:
        """Yield the deleted rows that the commits may have copied within their table, as COPY KEY does."""
        commits = self._commits
        table = await _Table.of(commits, source.id, is_before=False)

        def is_original(entry: Entry) -> bool:
            return entry.revision <= commits.last and not commits.is_chosen(entry.revision)

        removed: dict[frozenset[int], Item] = {}
        async for entry, item in self._removals(table):
            if is_original(entry):
                self._work.take(_ROW_BYTES)
                removed[item.values] = item
        if not removed:
            return
        # the history doesn't say which of several equal rows was copied, and any of them keeps the data
        async for key, entry in self._work.each(commits.transaction.snapshot.scan(source.storage)):
            if is_original(entry):
                removed.pop(table.item(table.cells(key, entry), None).values, None)
        for item in removed.values():
            yield item

    async def _removed_from(self, source: Relation, *, has_copied_rows: bool) -> AsyncIterator[Item]:
        commits = self._commits
        table = await _Table.of(commits, source.id, is_before=False)
        target = self._target.get(source.id)
        columns = None if target is None else _missing_columns(source, target)
        present = commits.catalogs.now.live.get(source.id)
        if present is not None:  # the undo itself removes the table, or some of these columns
            columns = [name for name in columns or () if name in _missing_columns(source, present)]
        if columns is None or columns:
            async for _, row in table.rows(commits.last):
                yield table.item(row, None, columns)._replace(removed_at=commits.last + 1)
        if has_copied_rows:
            async for _, item in self._removals(table):
                yield item

    async def _removals(self, table: _Table) -> AsyncIterator[tuple[Entry, Item]]:
        """Yield the rows that staying commits have deleted. A renamed pair is not lost."""
        commits = self._commits
        storage = table.relation.storage
        others = {one.storage for one in commits.catalogs.now.live.values() if not one.record.fields}
        moves = await lifelines.read_moves(commits, storage, commits.before, others) if storage in others else {}
        async for key, step in Trails(commits, storage).removals():
            if step.before is not None and (step.revision, (storage, key)) not in moves:
                item = table.item(table.cells(key, step.before), None)._replace(removed_at=step.revision)
                yield step.before, await table.with_members(item, key, step.before, step.revision - 1)

    async def _lost_rows(self, undo: PairUndo) -> AsyncIterator[Item]:
        table = await _Table.of(self._commits, undo.id, is_before=True)
        items: list[Item] = []
        async for key, episode in _episodes(self._commits, undo.id):
            if key not in undo.skipped or episode.before is None or len(items) > _LOST_MAX:
                continue
            row = table.cells(key, episode.before)
            if not episode.is_update:
                items.append(await table.with_members(table.item(row, episode), key, episode.before, episode.since))
            elif episode.after is not None:
                cleared = cells.cleared(row, table.cells(key, episode.after))
                if (item := table.item(row, episode, cleared)).texts:
                    items.append(await table.with_members(item, key, episode.before, episode.since))
        wanted = {text for item in items for text in item.texts}
        counts = Counter[int]()
        if wanted:
            async for key, episode in _episodes(self._commits, undo.id):
                if episode.before is not None and not episode.is_update:
                    counts.update(table.item(table.cells(key, episode.before), episode).texts & wanted)
        for item in items:
            yield item._replace(texts=frozenset([text for text in item.texts if counts[text] <= 1]))

    @property
    def removes(self) -> bool:
        """Whether the undo removes any data that the commits have added."""
        return bool(self._with_removed_rows() or self._with_removed_columns())

    def _with_removed_rows(self) -> list[Id]:
        live = self._commits.catalogs.now.live
        dropped = [id for id in self._commits.written if id in live and id not in self._target]
        # the rows of a materialized view are computed, and would not outlast a REFRESH either
        tables = [id for id in dropped if not live[id].record.materialized]
        return tables + [id for id, undo in self._undos.items() if undo.removes]

    def _with_removed_columns(self) -> dict[Id, list[str]]:
        _, after, now = self._commits.catalogs
        found = {}
        for id, table in self._target.items():
            if table == now.live.get(id) or id not in after.live:
                continue
            # the undo doesn't remove a column that a later commit has already dropped
            dropped = _missing_columns(after.live[id], now.stored(id) or table)
            if added := [name for name in _missing_columns(after.live[id], table) if name not in dropped]:
                found[id] = added
        return found

    async def _arrivals(self) -> AsyncIterator[_Arrival]:
        commits = self._commits
        for id in self._with_removed_rows():
            table = await _Table.of(commits, id, is_before=False)
            undo = self._undos.get(id)
            name = table.relation.name if undo is None else undo.name
            async for key, episode in _episodes(commits, id):
                if episode.after is not None and not episode.is_update and not (undo and key in undo.moved):
                    part: Hashable = id
                    if undo is not None:
                        stays = key in undo.skipped or (key in undo.renamed and undo.is_kept(key))
                        part = None if stays else (id, key)
                    row = table.cells(key, episode.after)
                    item = await table.with_members(table.item(row, episode), key, episode.after, episode.until)
                    yield _Arrival(item, part, name, key, table, row)
        for id, columns in self._with_removed_columns().items():
            table = await _Table.of(commits, id, is_before=False)
            async for key, row in table.rows(commits.last):
                if (item := table.item(row, None, columns)).values and id not in self._report.withdrawn:
                    yield _Arrival(item, id, table.relation.name, key, table, row)

    async def keep(self, lost: Sequence[Item]) -> None:
        """Withdraw the parts that would remove a copy of these items. If the statement does not skip, count them."""
        if not lost:
            return
        if len(lost) > _LOST_MAX:
            async for arrival in self._arrivals():
                await self._keep(arrival)
        elif vague := await self._keep_best(lost, _COMMON):
            # only common values are left to find these by, so equal items are searched once
            alike = {(one.table, one.values): one._replace(keys=frozenset(), cells=frozenset()) for one in vague}
            await self._keep_best(list(alike.values()), len(alike))

    async def _keep_best(self, lost: Sequence[Item], common: int) -> list[Item]:
        """Keep the arrivals in each table that are most like a lost item. Return the items that may have a copy which
        was not found, because more than ``common`` items share their values."""
        holders: dict[int, list[int]] = {}
        for number, item in enumerate(lost):
            await self._work.turn()
            for value in item.keys | item.values:
                holders.setdefault(value, []).append(number)
        best: dict[tuple[int, Id], tuple[int, list[_Arrival]]] = {}
        async for arrival in self._arrivals():
            await self._work.turn()
            lists = [holders.get(value, ()) for value in arrival.item.keys | arrival.item.values]
            for number in {number for numbers in lists if len(numbers) <= common for number in numbers}:
                likeness = _likeness(lost[number], arrival.item)
                if not likeness or self._is_unrelated(lost[number], arrival.item):
                    continue
                most, arrivals = best.get((number, arrival.item.table), (0, []))
                if likeness > most:
                    best[number, arrival.item.table] = likeness, [arrival]
                elif likeness == most:
                    self._work.take(_ROW_BYTES)
                    arrivals.append(arrival)
        for (number, table), (_, arrivals) in best.items():
            # many rows of one table resemble each other, so only a single best one counts there
            for arrival in arrivals if table != lost[number].table or len(arrivals) == 1 else ():
                await self._keep(arrival)
        matched = {number for number, _ in best}
        rest = [item for number, item in enumerate(lost) if number not in matched and item.values]
        return [item for item in rest if all(len(holders[value]) > common for value in item.values)]

    def _is_unrelated(self, lost: Item, arrival: Item) -> bool:
        """Return whether an undo has restored the arrival, while the loss belongs to an earlier request."""
        requests = self._commits.requests
        return arrival.until in requests.undos and not self._report.is_own(requests.standing.get(lost.since + 1))

    async def _keep(self, arrival: _Arrival) -> None:
        await self._work.turn()
        report, id = self._report, arrival.item.table
        if arrival.part is None or (id, arrival.key) in self._counted:
            return
        if report.skips and arrival.part == id:
            report.withdraw(id, Conflict(arrival.name, "it has a copy of data that is not restored"))
            return
        reason = "it is a copy of data that is not restored"
        conflict = Conflict(arrival.name, reason, arrival.key, arrival.title)
        if report.skips:
            report.withdraw(arrival.part, conflict)
        else:
            self._work.take(_VALUE_BYTES)
            self._counted.add((id, arrival.key))
            report.last_copies.add(conflict)


def _column_names(table: Relation) -> set[str]:
    return {field.name for field in table.record.fields}


def _missing_columns(table: Relation, other: Relation) -> list[str]:
    """Return the stored columns of a table that another state of it lacks."""
    numbers = {field.number for field in other.record.fields}
    return [field.name for field in table.record.fields if field.number not in numbers and not field.generated]
