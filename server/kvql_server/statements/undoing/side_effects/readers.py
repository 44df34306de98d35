"""Name the later commits that have read what the undone ones had changed. The undo does not correct what they wrote.

The commits are visited in their order. Each undone one makes the paths that it changed *wrong*. A commit whose recorded
reads (``sql.history.reads``) meet a wrong path is named, and its own changes are then wrong too. Values are compared
only when a commit has read their table, so work by key costs nothing here.

Only tables that the user may read as a whole take part, as for the texts of SHOW HISTORY.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection
from typing import Final, NamedTuple

from kvql import errors
from kvql.language.full_names import is_temporary
from kvql.language.names import counted
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog import layouts
from kvql_server.catalog.records import SET_DEFAULT, ColumnChange, Namespace
from kvql_server.engines.base import Change, Compacted, Summary
from kvql_server.model.facts import Path
from kvql_server.model.rules import is_head
from kvql_server.sql.expressions.scope import COLUMNS
from kvql_server.sql.history import reads, row_facts
from kvql_server.sql.history.recorded import writes_to
from kvql_server.statements.undoing.catalog.catalogs import Definitions, Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.values import cells
from kvql_server.statements.undoing.values.effects import differences

_NAMED_MAX: Final = 100
_KEYS_MAX: Final = 50_000
"""Beyond so many wrong pairs in a table, their paths count as wrong in all its pairs."""
_PATHS_MAX: Final = 1_000
"""Beyond so many wrong paths, all of a table counts as wrong."""
_COMMIT_BYTES: Final = 200
_WHOLE: Final[frozenset[Path]] = frozenset({()})


class _Span(NamedTuple):
    """Revisions whose changes are wrong."""

    after: int
    until: int
    assigned: frozenset[Path] = frozenset()
    """These count in each written pair, because a column that has kept its value might have got another one."""
    in_all: bool = False
    """Whether a wrong search has chosen the pairs, so that those which it has missed are wrong too."""


class _Table:
    """The wrong paths of one table, at the commit that is being visited."""

    def __init__(self, commits: Commits, relation: Relation, columns: list[ColumnChange]) -> None:
        self._commits = commits
        self._snapshot = commits.transaction.snapshot
        self._work = commits.call.work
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
        self._unread: list[_Span] = []
        self._by_key: dict[str, frozenset[Path]] = {}
        self._in_all: set[Path] = set()
        self._in_some: set[Path] = set()
        self._shared: dict[frozenset[Path], frozenset[Path]] = {}
        self._moved_until = 0

    def add(self, span: _Span) -> None:
        self._moved_until = self._moved_until or span.after
        is_chosen = self._commits.is_chosen
        if self._unread and self._unread[-1].until == span.after and is_chosen(span.after) and is_chosen(span.until):
            span = span._replace(after=self._unread.pop().after)  # one comparison serves a series of undone commits
        self._unread.append(span)

    def add_to_all(self, paths: Collection[Path]) -> None:
        self._in_all.update(paths)
        self._in_some.update(paths)

    async def is_wrong_in_some(self, paths: Collection[Path], revision: int) -> bool:
        """Return whether any pair had one of these paths wrong before a revision."""
        paths = self._with_earlier_names(paths)
        for change in self._columns:
            is_undone = change.step.revision < revision and self._commits.is_chosen(change.step.revision)
            if is_undone and change.after and change.is_retyped:
                self.add_to_all([(reads.VALUE, change.after.name)])
        while paths and self._unread and not reads.overlap(paths, self._in_some):
            await self._compare(self._unread.pop())
        return reads.overlap(paths, self._in_some)

    async def is_wrong_in_written(self, paths: Collection[Path], revision: int) -> bool:
        """Do the same for the pairs that this revision has written."""
        if not await self.is_wrong_in_some(paths, revision):
            return False
        while self._unread:
            await self._compare(self._unread.pop())
        paths = self._with_earlier_names(paths)
        if reads.overlap(paths, self._in_all):
            return True
        try:
            await self._follow_moves(revision)
            async for change in self._changes(revision - 1, revision):
                if reads.overlap(paths, self._by_key.get(change.key, ())):
                    return True
        except Compacted:
            return True
        return False

    def has_wrong_constraint(self, paths: Collection[Path]) -> bool:
        """Return whether a constraint of the undone commits may have read one of these paths."""
        constrained = [path for path in paths if path[:1] in ((), (reads.CONSTRAINED,))]
        return reads.overlap(self._with_earlier_names(constrained), self.misconstrained)

    def _with_earlier_names(self, paths: Collection[Path]) -> set[Path]:
        found = set(map(_in_value, paths))
        for change in reversed(self._columns):
            if change.before and change.after:
                renamed = [path for path in found if path[:2] == (reads.VALUE, change.after.name)]
                found.update([(reads.VALUE, change.before.name, *path[2:]) for path in renamed])
            elif change.after and change.step.number in self._generated:
                added = (reads.VALUE, change.after.name)
                if reads.overlap(found, [added]):
                    found.add((reads.VALUE,))  # it was filled from other columns when it was added
        return found

    async def _follow_moves(self, until: int) -> None:
        moves = row_facts.moves(self._snapshot, self.storage, self._moved_until, until, self._work)
        for _, old_key, new_key in sorted([move async for move in moves]):
            if old_key in self._by_key:
                self._by_key[new_key] = self._by_key[old_key].union(self._by_key.get(new_key, ()))
        self._moved_until = until

    async def _changes(self, after: int, until: int) -> AsyncIterator[Change]:
        async for page in self._snapshot.changes(self.storage, after, until):
            async for piece in self._work.pieces(page):
                for change in piece:
                    yield change

    async def _compare(self, span: _Span) -> None:
        try:
            async for change in self._changes(span.after, span.until):
                if () in self._in_all:
                    return
                paths = _changed_paths(change, self._snapshot.time).union(
                    span.assigned, self._by_key.get(change.key, ())
                )
                if len(self._in_some) + len(self._shared) + len(paths) > _PATHS_MAX:
                    self.add_to_all(_WHOLE)
                elif span.in_all or len(self._by_key) >= _KEYS_MAX:
                    self.add_to_all(paths)
                else:
                    self._by_key[change.key] = self._shared.setdefault(paths, paths)
                    self._in_some |= paths
        except Compacted:
            self.add_to_all(_WHOLE)


def _in_value(path: Path) -> Path:
    return (reads.VALUE, *path[1:]) if path[:1] == (reads.CONSTRAINED,) else path


def _changed_paths(change: Change, now: int) -> frozenset[Path]:
    old = change.previous
    new = change.entry
    if old is None or new is None:
        return _WHOLE
    changed = differences((reads.VALUE,), cells.as_part(old.value), cells.as_part(new.value))
    paths: set[Path] = {(reads.METADATA,), *[path for path, _, _ in changed]}
    if old.expires_at != new.expires_at:
        paths.add((reads.EXPIRY,))
        if any(end is not None and end <= now for end in (old.expires_at, new.expires_at)):
            paths.add((reads.EXISTENCE,))
    if is_head(old.value) or is_head(new.value):
        paths.add((reads.MEMBERS,))
    return frozenset(paths)


class _OtherSources:
    """Judges the sources whose changes no history shows: views, and tables that are temporary or purged."""

    def __init__(self, commits: Commits, earliest: Definitions) -> None:
        self._user = commits.user
        _, after, now = commits.catalogs
        relations = [one for one in (*now.live.values(), *now.dropped.values()) if not is_temporary(one.name)]
        self._lasting = {name for one in relations for name in (one.name, one.storage)}
        queries = {one.name: one.record.view for one in earliest.live.values() if one.record.view}
        views = [one for one in after.live.values() if one.name in queries and commits.may_read(one)]
        self._replaced = {one.name for one in views if one.record.view != queries[one.name]}

    def may_be_wrong(self, read: reads.Read, author: str) -> bool:
        if (reads.DEFINITION,) in read.searched:
            return read.table in self._replaced
        # no rights are left of such a table, and others must not learn of it
        may_know = self._user.is_admin or author == self._user.name
        return may_know and bool(read.searched) and read.table not in self._lasting


async def notices(commits: Commits) -> list[Notice]:
    """Return the notice for the whole statement. ``commits`` are those of any of its parts."""
    before = min(commits.chosen) - 1 if commits.chosen else commits.before
    earliest = await commits.catalog_at(before) if commits.has_other_parts else commits.earliest
    tables = await _tables(commits, before, earliest)
    others = _OtherSources(commits, earliest)
    named = []
    for revision, written in sorted((await _commits(commits, tables, before)).items()):
        await commits.call.work.turn()
        if commits.is_chosen(revision):
            for table in written:
                table.add(_Span(revision - 1, revision))
        elif await _spreads(tables, others, revision, written):
            named.append(revision)
        for table in written:
            table.add_to_all(table.misdefined.get(revision, ()))
    return [notice(commits, named, "read what the undone commits had changed")] if named else []


async def _tables(commits: Commits, before: int, earliest: Definitions) -> list[_Table]:
    now = commits.catalogs.now
    user = commits.user
    dropped = [one for one in now.dropped.values() if user.is_admin or user.owns(one.record)]
    found = []
    for one in (*now.live.values(), *dropped):
        await commits.call.work.turn()
        if one.record.view is None and not is_temporary(one.name) and commits.may_read(one):
            past = await layouts.of(commits.transaction, one.record)
            found.append(_Table(commits, one, past.since(before)))
            changed = commits.transaction.snapshot.changed(one.storage)
            if (changed is None or changed > before) and not await commits.is_kept(one):
                found[-1].add_to_all(_WHOLE)  # a commit that is no longer kept may have copied wrong values to it
            if (after := commits.catalogs.after.stored(one.id)) is None:
                continue
            if one.id in commits.catalogs.after.live and earliest.named.get(after.name, after).id != one.id:
                found[-1].add_to_all(_WHOLE)  # it has taken the place of another table
            if (first := earliest.stored(one.id)) is not None:
                found[-1].misdefined = await under_definition(commits, first, after, before)
                found[-1].misconstrained = _under_new_constraints(first.record, after.record)
    return found


def _under_new_constraints(old: Namespace, new: Namespace) -> set[Path]:
    """Return the paths of the unique indexes and foreign keys that are new, or may act in another way."""
    paths: set[Path] = set()
    for index in new.indexes:
        if index.unique and index not in old.indexes:
            paths.update(map(_in_value, reads.of_index(index, new.fields)))
    defaults = {field.number: field.default for field in old.fields}
    with_new_default = {field.name for field in new.fields if field.default != defaults.get(field.number)}
    for key in new.constraints:
        if key.parent and key not in old.constraints:
            paths.update([(reads.VALUE, column) for column in key.columns])
        elif SET_DEFAULT in (key.on_delete, key.on_update):
            paths.update([(reads.VALUE, column) for column in key.columns if column in with_new_default])
    return paths


async def under_definition(commits: Commits, old: Relation, new: Relation, since: int) -> dict[int, frozenset[Path]]:
    """Return the later revisions that may have used a changed default, type or time to live, each with those paths."""
    fields = {field.number: field for field in old.record.fields}
    columns = [(fields[field.number], field) for field in new.record.fields if field.number in fields]
    of_all: set[Path] = {(reads.VALUE, one.name) for first, one in columns if not cells.has_type_of(first, one)}
    if old.record.options.get("default_ttl") != new.record.options.get("default_ttl"):
        of_all.update([(reads.EXPIRY,), (reads.EXISTENCE,)])
    paths = frozenset(of_all.union([(reads.VALUE, one.name) for first, one in columns if first.default != one.default]))
    found: dict[int, frozenset[Path]] = {}
    if not paths:
        return found
    snapshot = commits.transaction.snapshot
    async for page in snapshot.commits(new.storage, since, snapshot.revision):
        await commits.call.work.turn()
        for one in page:
            has_used = one.inserted or (one.updated and (of_all or _takes_defaults(one.meta.statements, new)))
            if has_used and not commits.is_chosen(one.revision):
                found[one.revision] = paths
    return found


def _takes_defaults(lines: str, table: Relation) -> bool:
    """Return whether a commit may have given a default to a row that existed."""
    if any(one.table == table.storage and (reads.DEFINITION,) in one.own for one in reads.of_commit(lines) or ()):
        return True
    return any(write.inserts for write in writes_to(lines, [table.name]))


async def _commits(commits: Commits, tables: list[_Table], before: int) -> dict[int, dict[_Table, Summary]]:
    """Return the undone commits and those that have read anything, each with the tables that it has written."""
    snapshot = commits.transaction.snapshot
    found: dict[int, dict[_Table, Summary]] = {}
    last = max(commits.chosen) if commits.chosen else commits.last
    read_until = {table: await snapshot.statements_until(table.storage, before, _has_read) for table in tables}
    if all(revision <= before for revision in read_until.values()):
        return found  # without a reader, the undone commits need no visit either
    for table in tables:
        until = max(read_until[table], last, *table.misdefined)
        async for page in snapshot.commits(table.storage, max(before, table.since), until):
            await commits.call.work.turn()
            for commit in page:
                is_wrong = commits.is_chosen(commit.revision) or commit.revision in table.misdefined
                if not commit.expired and (is_wrong or _has_read(commit.meta.statements)):
                    commits.call.work.take(_COMMIT_BYTES)
                    found.setdefault(commit.revision, {})[table] = commit
    return found


def _has_read(lines: str) -> bool:
    return reads.of_commit(lines) != ()


async def _spreads(tables: list[_Table], others: _OtherSources, revision: int, written: dict[_Table, Summary]) -> bool:
    """Return whether a commit has read a wrong path. If so, count its changes as wrong."""
    meta = next(iter(written.values())).meta
    lines = meta.statements
    recorded = reads.of_commit(lines)
    read = [(table, one) for one in recorded or () for table in tables if one.table in table.names]
    has_searched = recorded is None or any(others.may_be_wrong(one, meta.user) for one in recorded)
    for table, one in read:
        has_searched = has_searched or table.has_wrong_constraint(one.searched)
        has_searched = has_searched or await table.is_wrong_in_some(one.searched, revision)
    has_read = has_searched
    for table, one in read:
        has_read = has_read or (table in written and await table.is_wrong_in_written(one.own, revision))
    for table in written if has_read else ():
        columns = [name for write in writes_to(lines, table.names) for name in write.assigned]
        assigned = [reads.path_of(name) if name in COLUMNS else (reads.VALUE, name) for name in columns]
        table.add(_Span(revision - 1, revision, frozenset(assigned), has_searched))
    return has_read


def notice(commits: Commits, revisions: list[int], deed: str) -> Notice:
    """Name later commits, with the statement that shows them."""
    is_dry = commits.call.request.mode == pb.MODE_DRY_RUN
    shown = revisions if is_dry else revisions[:_NAMED_MAX]
    numbers = ", ".join(map(str, shown))
    verb, noun = ("has", "revision") if len(revisions) == 1 else ("have", "revisions")
    message = f"{counted(len(revisions), 'later commit')} {verb} {deed}"
    rest = f" and {len(revisions) - len(shown):,} more" if len(shown) < len(revisions) else ""
    return Notice(f"{message}: {noun} {numbers}{rest}", f"SHOW HISTORY WHERE revision IN ({numbers})", errors.DOUBT)
