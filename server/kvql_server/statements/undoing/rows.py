"""Undo the changes of the pairs of one namespace, page by page in the order of their keys."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import AsyncIterator, MutableMapping, Sequence
from operator import attrgetter, itemgetter
from typing import Any, Final, NamedTuple, TypeAlias

from kvql import errors
from kvql.errors import Error
from kvql.names import counted, listed
from kvql.result import Notice
from kvql_server.catalog import layouts
from kvql_server.engines.base import Change, Entry, Removed
from kvql_server.model import rules
from kvql_server.model.sameness import is_same_value
from kvql_server.statements.admin.tables.schema import Schema
from kvql_server.statements.key_rule import rule_of, words_only
from kvql_server.statements.undoing.catalogs import Relation, Sides, open_table
from kvql_server.statements.undoing.commits import Commits
from kvql_server.statements.undoing.links import Links, Written
from kvql_server.statements.undoing.report import Conflict, Report
from kvql_server.statements.undoing.values import Documents, Merged, Rows
from kvql_server.transaction import scratch
from kvql_server.transaction.spilled_reading import stored_entries
from kvql_server.transaction.statement_writes import INSERTED, UPDATED

States: TypeAlias = tuple[str, Entry | None, Entry | None, Entry | None]
"""A key, with its entries before the commits, after them, and now."""
_REUSED: Final = "its key is in use again"
_NEW_EXPIRY: Final = "its time to live was changed later"
_GONE: Final = object()
"""The value of a pair that is deleted."""
_KEY_BYTES: Final = 100
_GUARDED_KEYS: Final = 2_000
"""A larger undo guards the whole namespace, and reads its pairs by ranges."""
_key: Final = attrgetter("key")


class _Outcome(NamedTuple):
    value: Any
    expires_at: int | None = None
    conflict: str = ""
    replaces: bool = False


def is_of_data(error: Error) -> bool:
    """Return whether an error is caused by a value or a definition, rather than by rights, limits or the store."""
    return error.sqlstate[:2] in ("22", "23", "42", "0A") and error.sqlstate != "42501"


def is_successor(earlier: Entry, later: Entry) -> bool:
    """Return whether a pair was not deleted between two of its states."""
    if earlier.created_at != later.created_at:
        return False
    return later.version > earlier.version or later.revision == earlier.revision


class PairUndo:
    """Undoes the pairs of one namespace. Call ``open`` first. The user's rights must have been checked."""

    def __init__(self, schema: Schema, commits: Commits, report: Report, relation: Relation) -> None:
        name, target, _ = relation
        self._schema = schema
        self._transaction = schema.transaction
        self._commits = commits
        self._report = report
        self.id = relation.id
        self.name = name
        self.target = target
        self.values = Documents()
        self.written: MutableMapping[str, Written] = {}
        """The writes that may break a unique index or a foreign key."""
        self.skipped: set[str] = set()
        """The keys that DO NOTHING leaves to their present rows, for ``moves``."""
        self._key_rule = rule_of(schema.transaction, name, target)
        self._words_only = words_only(schema.call, target)
        self._is_verbatim = False
        self._revived: list[str] = []
        self._newcomers = 0
        """The number of rows that have no earlier values for the columns that come back."""
        self._recent: dict[str, Written] = {}
        """The writes of the current page."""
        self._links = Links(name, target)

    async def open(self) -> None:
        open_table(self._transaction, self.name, self.target)
        before, after, now = [catalog.stored(self.id) for catalog in self._commits.catalogs]
        assert now is not None
        records = Sides((before or after or now).record, (after or now).record, now.record)
        if self.target.fields:
            past = await layouts.of(self._transaction, now.record)
            self.values = Rows(self._schema, self._commits, self.name, records, self.target, past)
            await self.values.prepare()
            present = {field.number for field in now.record.fields}
            self._revived = [one.name for one in self.target.fields if one.number not in present and not one.generated]
        self._is_verbatim = self.values.is_verbatim and records.before.options == self.target.options

    async def run(self) -> None:
        if self.id not in self._commits.written and not self.values.changes_all:
            return
        async for page in self._all_rows() if self.values.changes_all else self._changed_rows():
            for key, before, after, now in self._write_plain(page):
                await self._schema.call.work.turn()
                await self._undo(key, before, after, now)
            self.written.update(self._links.affected(self._recent))
            self.written = scratch.lightened(self._transaction.writes, self.written)
            self._recent = {}
        if self._newcomers and self._revived:
            message = f"table {self.name}: {counted(self._newcomers, 'row')} got the default of {listed(self._revived)}"
            hint = "such a row is newer than the drop, or its primary key has changed since; AS OF reads the old rows"
            self._report.notices.append(Notice(message, hint))

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    async def _changed_rows(self) -> AsyncIterator[list[States]]:
        transaction, storage = self._transaction, self.id[0]
        is_unwritten = not transaction.writes.of(storage) and storage not in transaction.writes.cleared
        count = 0
        async for page in self._commits.changes(storage):
            keys = list(map(_key, page))
            count += len(keys)
            if count > _GUARDED_KEYS and is_unwritten:
                transaction.guard(self.name)
                present = await stored_entries(transaction.snapshot, storage, keys)
            else:
                present = await transaction.get_many(self.name, keys)
            yield [(one.key, one.previous, one.entry, now) for one, now in zip(page, present, strict=True)]

    async def _all_rows(self) -> AsyncIterator[list[States]]:
        """Yield the rows that exist now, and the others that the commits have changed."""
        storage, work = self.id[0], self._schema.call.work
        changes = _Changes(self._commits.changes(storage))
        with self._commits.snapshot(self._commits.before) as earlier:
            async for whole in self._transaction.scan(self.name):
                await work.turn()
                async for piece in work.pieces(list(whole)):
                    present = dict(piece)
                    states: list[States] = []
                    async for some in changes.until(piece[-1][0]):
                        if states:
                            yield states
                        states = [(one.key, one.previous, one.entry, present.pop(one.key, None)) for one in some]
                    unchanged = await stored_entries(earlier, storage, list(present)) if present else []
                    states += [(key, old, old, now) for (key, now), old in zip(present.items(), unchanged, strict=True)]
                    yield sorted(states, key=itemgetter(0))
        async for some in changes.until(None):
            yield [(one.key, one.previous, one.entry, None) for one in some]

    async def _later_states(self, key: str, revision: int) -> AsyncIterator[Any]:
        async for page in self._transaction.snapshot.history(self.id[0], key, key + "\0", after=revision):
            await self._schema.call.work.turn()
            for state in page.entries:
                if state.revision > revision:
                    yield state

    async def is_same_row(self, key: str, then: Entry, revision: int, now: Entry) -> bool:
        """Return whether a key still belongs to the row that had it at a revision. A deleted row is the same again if
        it came back as it was, as by an undo."""
        content = self.values.content
        if is_successor(then, now) or content(then, is_stored=True) == content(now, is_stored=False):
            return True
        last, own = then, then
        async for state in self._later_states(key, revision):
            if type(state) is Removed:
                continue
            if is_successor(last, state):
                own = state if own is last else own
            elif content(own, is_stored=True) == content(state, is_stored=True):
                own = state
            last = state
        return is_successor(own, now) or content(own, is_stored=True) == content(now, is_stored=False)

    async def _earlier(self, key: str) -> Entry | None:
        with self._commits.snapshot(self._commits.before) as earlier:
            return await earlier.get(self.id[0], key)

    async def is_as_before(self, key: str, entry: Entry, columns: Sequence[str]) -> bool:
        """Return whether the same row had its values in these unique columns before the commits."""
        commits, primary = self._commits, self.target.enforced_by_keys
        is_key = primary is not None and {*columns} == {*primary.columns}
        if 0 < entry.revision <= commits.before or (is_key and entry.created_at < commits.began_at):
            return True
        if key in self.written:
            old, _, replaces = self.written[key]
            if old is None or replaces:
                return True
        if self.id not in commits.catalogs.before.live:  # a later table has taken the place of the earlier one
            return True
        before = await self._earlier(key)
        if before is None or not self.values.agree(before, entry, columns):
            return False
        return await self.is_same_row(key, before, commits.before, entry)

    async def had(self, key: str, columns: Sequence[str]) -> bool:
        """Return whether a row had its values in these columns before the commits, too."""
        entry = await self._transaction.get(self.name, key)
        if entry is None or 0 < entry.revision <= self._commits.before:
            return True
        before = await self._earlier(key)
        return before is not None and self.values.agree(before, entry, columns)

    async def _has_expired(self, key: str, after: Entry) -> bool:
        """Return whether a pair has expired as the commits left it."""
        if not self._has_passed(after.expires_at):
            return False
        first = await anext(self._later_states(key, self._commits.last), None)
        return first is None or (type(first) is Removed and first.expired)

    # ── merging ───────────────────────────────────────────────────────────────────────────────────────────────

    async def _undo(self, key: str, before: Entry | None, after: Entry | None, now: Entry | None) -> None:
        outcome = None
        if (self.id, key) in self._report.withdrawn:
            self.skipped.add(key)
        elif before is not after:
            outcome = await self._resolved(key, before, after, now)
        if outcome is not None:
            self._write(key, now, outcome)
        elif now is not None and self.values.changes_all:
            await self._keep(key, before, now)

    async def _resolved(
        self, key: str, before: Entry | None, after: Entry | None, now: Entry | None
    ) -> _Outcome | None:
        """Return what becomes of a pair, or None if it stays. Report its conflict."""
        report = self._report
        current = None if now is None else now.value
        try:
            outcome = await self._outcome(key, before, after, now)
            if outcome is not None and outcome.value is not _GONE:
                self._admit(key, outcome.value, is_new=now is None)
                if outcome.expires_at is not None and self.target.children:
                    raise errors.error(
                        errors.NOT_SUPPORTED, "it cannot expire, because a foreign key references its table"
                    )
        except Error as e:
            if not is_of_data(e):
                raise
            report.skip(self._conflict(key, e.message, now, before or after), current)
        else:
            if outcome is None or not outcome.conflict:
                return outcome
            if report.overwrites(self._conflict(key, outcome.conflict, now, before or after), current):
                return outcome
        if report.skips and not (before and after and is_successor(before, after)):
            self._schema.call.work.take(_KEY_BYTES + len(key))
            self.skipped.add(key)
        return None

    async def _keep(self, key: str, before: Entry | None, now: Entry) -> None:
        """Give a row that is not undone the columns of the target."""
        is_old = before is not None and await self.is_same_row(key, before, self._commits.before, now)
        self._newcomers += not is_old
        try:
            value = (await self.values.kept(now, before if is_old else None)).value
            self._admit(key, value, is_new=False)
        except Error as e:
            if not is_of_data(e):
                raise
            self._report.withdraw(self.id, self._conflict(key, e.message, now, None))
        else:
            self._write(key, now, _Outcome(value, now.expires_at))

    def _conflict(self, key: str, reason: str, now: Entry | None, earlier: Entry | None) -> Conflict:
        return Conflict(self.name, reason, key, self.values.title(now, earlier))

    async def _outcome(self, key: str, before: Entry | None, after: Entry | None, now: Entry | None) -> _Outcome | None:
        """Return what becomes of a pair, or None if there is nothing to undo."""
        values = self.values
        if before is not None and after is not None:
            is_changed = before.expires_at != after.expires_at or values.differ(before, after)
            if now is not None and await self.is_same_row(key, after, self._commits.last, now):
                if is_successor(before, after) or not is_changed:
                    return _with_expiry(await values.merged(before, after, now), before, after, now)
            elif not is_changed:
                return None
        conflict = await self._later_change(key, after, now)
        if before is None:
            return _Outcome(_GONE, conflict=conflict)
        if after is None and now is not None and self._has_passed(before.expires_at):
            return None  # the key would be free by now anyway
        restored = await values.restored(before)
        is_back = now is not None and is_same_value(restored.value, now.value)
        if conflict and is_back:
            conflict = "it was restored later"
        return _Outcome(
            restored.value, before.expires_at, conflict or restored.conflict, now is not None and not is_back
        )

    async def _later_change(self, key: str, after: Entry | None, now: Entry | None) -> str:
        """Describe how the whole pair differs from what the commits left."""
        if after is None:
            return "" if now is None else _REUSED
        if now is None:
            return "" if await self._has_expired(key, after) else "it was deleted later"
        if not await self.is_same_row(key, after, self._commits.last, now):
            return _REUSED
        return self.values.later_change(after, now) or (_NEW_EXPIRY if after.expires_at != now.expires_at else "")

    def _has_passed(self, expires_at: int | None) -> bool:
        return expires_at is not None and expires_at <= self._transaction.time

    def _admit(self, key: str, value: Any, *, is_new: bool) -> None:
        """Apply today's rules for keys and values."""
        error = rules.value_error(value, self._words_only, 0)
        if is_new and not rules.keys_are_valid((key,), self._key_rule.text, False):
            error = rules.key_error(key, 0, self._key_rule._replace(new=False))
        if error is not None:
            raise error

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    def _write_plain(self, page: list[States]) -> list[States]:
        """Undo the pairs that need no merge, because nobody has written them since. Return the others."""
        report = self._report
        if not self._is_verbatim or report.withdrawn or report.lists:
            return page
        earlier = self.values.earlier
        inserts, updates, deletes = [dict[str, Written]() for _ in range(3)]
        others = []
        for states in page:
            key, before, after, now = states
            if (after and after.revision) != (now and now.revision):
                others.append(states)
            elif before is None:
                deletes[key] = now and now.value, None, False
            elif before.expires_at is not None:
                others.append(states)
            elif now is None:
                inserts[key] = None, earlier(before), False
            elif now.expires_at is not None or not is_successor(before, now):
                others.append(states)
            elif not is_same_value(value := earlier(before), now.value):
                updates[key] = now.value, value, False
        self._transaction.writing.delete_many(self.name, list(deletes), is_checked=True)
        for writes, effect in ((inserts, INSERTED), (updates, UPDATED)):
            values = [write[1] for write in writes.values()]
            self._transaction.writing.put_many(self.name, list(writes), values, [None] * len(values), True, effect)
        report.pairs += len(inserts) + len(updates) + len(deletes)
        self._recent = inserts | updates | deletes
        return others

    def _write(self, key: str, now: Entry | None, outcome: _Outcome) -> None:
        transaction, report = self._transaction, self._report
        value, expires_at, conflict, replaces = outcome
        old = None if now is None else now.value
        if value is not _GONE and self._has_passed(expires_at):
            report.expired += 1
            value = _GONE
        if value is _GONE:
            if now is None:
                return
            transaction.delete(self.name, key)
            change, value = "DELETE", None
        elif now is not None and expires_at == now.expires_at and is_same_value(value, old):
            return
        else:
            if replaces:  # so that the pair counts as a new one
                transaction.delete(self.name, key, effect=None)
            transaction.put(self.name, key, value, expires_at, True, INSERTED if now is None else UPDATED)
            change = "INSERT" if now is None else "UPDATE"
        report.pairs += 1
        report.show(change, self.name, key, old, value, conflict)
        self._recent[key] = old, value, replaces


class Undos:
    """Has one ``PairUndo`` for each namespace of the target that is used."""

    def __init__(self, schema: Schema, commits: Commits, report: Report) -> None:
        self._schema = schema
        self._commits = commits
        self._report = report
        self._opened: dict[str, PairUndo] = {}

    async def named(self, name: str) -> PairUndo | None:
        """Return None for a view, and for a name that does not exist."""
        if name not in self._opened:
            record = await self._schema.catalog.namespace(self._schema.transaction, name)
            if record is None or record.view is not None:
                return None
            self._opened[name] = PairUndo(self._schema, self._commits, self._report, Relation(name, record))
            await self._opened[name].open()
        return self._opened[name]


def _with_expiry(merged: Merged, before: Entry, after: Entry, now: Entry) -> _Outcome:
    """The time of expiry is merged like a cell."""
    if before.expires_at == after.expires_at:
        return _Outcome(merged.value, now.expires_at, merged.conflict)
    conflict = merged.conflict or (_NEW_EXPIRY if now.expires_at != after.expires_at else "")
    return _Outcome(merged.value, before.expires_at, conflict)


class _Changes:
    """Hands out sorted pages of changes up to a key."""

    def __init__(self, pages: AsyncIterator[list[Change]]) -> None:
        self._pages = pages
        self._rest: list[Change] = []

    async def until(self, last: str | None) -> AsyncIterator[list[Change]]:
        while page := self._rest or await anext(self._pages, []):
            end = len(page) if last is None else bisect_right(page, last, key=_key)
            self._rest = page[end:]
            yield page[:end]
            if self._rest:
                return
