"""Choose the commits of a range by the WHERE of SHOW HISTORY, and divide them into parts that one merge can undo.

One merge can pass over the rows of other commits, but not over their definitions. So each series of chosen commits
that changes definitions is a part of its own, and the commits between two such series are another.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from operator import attrgetter
from typing import Final, NamedTuple

from kvql.errors import Error, Reason
from kvql.language.names import counted, listed
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import quote
from kvql_server.catalog.auth import Subject
from kvql_server.engines.base import SYSTEM_NAMESPACE, Compacted, Summary
from kvql_server.engines.definitions import ERASED_KEY
from kvql_server.model import commit_statement_format
from kvql_server.request import time_slices
from kvql_server.request.context import Call
from kvql_server.request.origin import parts_of
from kvql_server.sql.context import sql_context
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions.execution import placed
from kvql_server.sql.history import retention
from kvql_server.statements.read.history_columns import ERASED, ORIGIN, TOTALS
from kvql_server.statements.show_history.commits import Commit, described, fullest
from kvql_server.statements.show_history.condition import EVER, Condition, inputs_of
from kvql_server.statements.show_history.history_visibility import Sight, Table
from kvql_server.statements.show_history.named_keys import NamedKeys
from kvql_server.statements.show_history.undone import Requests, is_undo
from kvql_server.transaction import Transaction

_WINDOW: Final = 16_384
"""The number of revisions whose summaries are in memory at a time."""
_REVISION_BYTES: Final = 120
_ORIGINS_NAMED: Final = 10
_UNDOS_NAMED: Final = 100
_OF_META: Final = frozenset({"user", "comment", *ORIGIN})
_OF_CONTENT: Final = frozenset({"changes", "statements", *TOTALS, ERASED.name})
"""Commits that agree in these columns and in those above give the same result, unless a condition has other inputs."""
_Parts = dict[str, Summary]


class Part(NamedTuple):
    """The chosen commits from ``first`` to ``last``. It ``is_mixed`` if others lie between them."""

    first: int
    last: int
    is_mixed: bool = False

    @property
    def title(self) -> str:
        return f"revision {self.last}" if self.first == self.last else f"revisions {self.first} to {self.last}"


class _Match(NamedTuple):
    """A commit that satisfies the condition."""

    user: str
    origin: str
    statements: str
    has_catalog: bool
    """Whether it has written the catalog at all."""
    defines: bool
    is_listed: bool
    ends_series: bool
    """Whether the next newer commit doesn't match."""


@dataclass(slots=True)
class _Series:
    """Chosen commits without any others between them."""

    first: int
    last: int
    has_only_rows: bool
    defines: bool = False


class Selection:
    """The commits of a range that the user sees, and that satisfy the condition."""

    _sight: Sight

    def __init__(self, call: Call, first: int, last: int, user: Subject, *, has_range: bool = True) -> None:
        """Without ``has_range``, the user has not named the revisions, so the notices don't mention them."""
        self._has_range = has_range
        self._call = call
        self._user = user
        self._first = first
        self._last = last
        self._condition: Condition | None = None
        self._inputs: set[str] = set()
        self._matches: dict[int, _Match] = {}
        """The newest one comes first."""
        self._has_gap = False
        self._undone: Collection[int] = ()
        self._partly_undone: Collection[int] = ()
        self._doubts: list[Notice] = []
        self.chosen: set[int] = set()
        self.parts: list[Part] = []
        """The newest one comes first."""
        self._origins = Counter[tuple[str, str]]()
        self._shortened: list[Table] = []
        """The tables that have changes in the range which are no longer in their history."""
        self._written: set[str] = set()
        """The storages that the chosen commits have written, including those without history."""
        self._unlisted = 0
        """The number of chosen commits that SHOW HISTORY leaves out. The notices don't count them."""
        self._undos: list[int] = []
        """The chosen commits that are undos themselves."""
        self.named_keys: NamedKeys | None = None
        """None unless the condition names keys."""
        self.of_condition: list[Notice] = []
        """The notices about the condition itself."""

    async def read(self, transaction: Transaction, where: pb.Expression | None) -> None:
        """Choose all commits that match."""
        await self.find(transaction, where)
        await self.divide((), ())

    async def find(self, transaction: Transaction, where: pb.Expression | None, only: Collection[int] = ()) -> None:
        """Find the matching commits, if given ``only`` among these revisions. Call ``divide`` or ``leave_out`` next."""
        call = self._call
        with closing(transaction.newest()) as newest:
            self._sight = await Sight.read(newest, call, self._user)
            try:
                if where is not None:
                    make = partial(Condition, call, where, transaction.time)
                    self._condition = await time_slices.aside(call.work, count_steps(where), make)
                    await self._condition.find_commits(newest, self._sight)
                    self.of_condition = self._condition.notices
                    if self._condition.keys is not None:
                        self.named_keys = NamedKeys(self._condition)
                    make_inputs = partial(inputs_of, call, where, transaction.time)
                    self._inputs = await time_slices.aside(call.work, count_steps(where), make_inputs)
                await self._read_all(only)
            except Error as e:
                raise placed(e, sql_context(call).places) from None

    async def _read_all(self, only: Collection[int]) -> None:
        after = self._first - 1
        until = self._last
        if self._condition is not None:
            after = max(after, self._condition.revisions.start - 1)
            until = min(until, self._condition.revisions.stop - 1)
        start = after
        if not self._has_range:  # a store may have billions of revisions that have left the history
            after = max(after, await self._before_history())
        for end in range(until, after, -_WINDOW):
            commits = await self._listed(max(after, end - _WINDOW), end)
            wanted = {revision: parts for revision, parts in commits.items() if revision in only} if only else commits
            await self._add(commits, await self._matching(wanted))
        if not only:
            await self._check_horizon(start, until)
        for storage, table in self._sight.tables.items() if self._condition is not None else ():
            oldest, _ = await self._call.engine.find_oldest(storage)
            changed = self._sight.snapshot.changed(storage)
            if oldest > max(start, table.since) and (changed is None or changed > start):
                self._shortened.append(table)

    @property
    def matching(self) -> Collection[int]:
        return self._matches.keys()

    async def leave_out(self, requests: Requests) -> None:
        """Choose the matching commits that aren't undone yet. An undo among them is about to be withdrawn."""
        self._undone = requests.undone(self.matching)
        pending = (requests.left.keys() | requests.revived.keys()) & requests.standing.keys()
        self._partly_undone = pending - requests.untouched
        self._doubts = requests.doubts(self.matching)
        await self.divide(self._undone, pending & requests.with_undone_definitions(self.matching))

    async def _check_horizon(self, after: int, until: int) -> None:
        """Refuse a selection that reaches back before the user's access began. One without a start begins there."""
        times = EVER if self._condition is None else self._condition.times
        error = await self._sight.hidden_change(range(after + 1, until + 1), times)
        if error is None:
            return
        if self._has_range or after or times.start > EVER.start:
            raise error
        for revision in self._matches:  # a commit that the user sees in one table may be hidden in another
            if (partly := await self._sight.hidden_change(range(revision, revision + 1))) is not None:
                raise partly
        self.of_condition.append(Notice(f"older commits were not searched, because {error.message}", error.hint))

    def is_unrelated_cache(self, table: Table) -> bool:
        """Return whether a table keeps no history, and the chosen commits have only written other tables."""
        keeps_history = all(retention.of(table.record, self._call.engine.history_defaults))
        return bool(self._matches) and not keeps_history and table.storage not in self._written

    async def _before_history(self) -> int:
        """Return a revision that is older than every commit which is still in the history."""
        starts = [self._last]
        for storage in (SYSTEM_NAMESPACE, *self._sight.tables):
            await self._call.work.turn()
            oldest, _ = await self._call.engine.find_oldest(storage)
            changed = self._sight.snapshot.changed(storage)
            if changed is None or changed >= oldest:
                starts.append(oldest - 1)
        return min(starts)

    async def _listed(self, after: int, until: int) -> dict[int, _Parts]:
        """Return the commits between two revisions with their parts in each storage, the newest one first."""
        sight = self._sight
        found: dict[int, _Parts] = {}
        starts = {SYSTEM_NAMESPACE: after} | {storage: max(after, one.since) for storage, one in sight.tables.items()}
        for storage, start in starts.items():
            await self._call.work.turn()
            async for summary in self._call.work.each(sight.snapshot.commits(storage, start, until)):
                found.setdefault(summary.revision, {})[storage] = summary
        # the line that an erased table leaves in SHOW HISTORY has nothing to undo
        erasures = sight.snapshot.history(SYSTEM_NAMESPACE, ERASED_KEY, ERASED_KEY + "\0", after)
        async for _, entry in self._call.work.each(erasures):
            found.pop(entry.revision, None)
        return {revision: found[revision] for revision in sorted(found, reverse=True)}

    async def _matching(self, commits: dict[int, _Parts]) -> dict[int, Commit]:
        """Return the commits that satisfy the condition. Test only one of each group that it cannot tell apart."""
        condition = self._condition
        reads = self._inputs
        is_by_meta = reads - {"revision", "time", ""} <= _OF_META
        is_each_tested = not reads <= _OF_META | _OF_CONTENT
        restricted = [storage for storage, one in self._sight.tables.items() if one.reach or one.horizon]
        special = {SYSTEM_NAMESPACE, *restricted}
        groups: dict[Hashable, list[int]] = {}
        definitions = 0  # a change of the catalog can change the names that later commits show
        async for piece in self._call.work.pieces(list(commits.items())):
            for revision, parts in piece:
                summary = fullest(parts)
                meta = summary.meta
                if summary.expired or (condition is not None and meta.time not in condition.times):
                    continue
                kind: Hashable = meta.user, meta.origin, meta.comment if "comment" in reads else ""
                if is_each_tested or not special.isdisjoint(parts):
                    kind = revision
                    definitions += SYSTEM_NAMESPACE in parts
                elif not is_by_meta:
                    counts = [(name, one.inserted, one.updated, one.deleted, one.erased) for name, one in parts.items()]
                    kind = kind, definitions, meta.statements, *counts
                groups.setdefault(kind, []).append(revision)
        members = {revisions[0]: revisions for revisions in groups.values()}
        samples: list[Commit] = []
        for revision in members:
            await self._call.work.turn()
            parts = commits[revision]
            is_plain = is_by_meta and special.isdisjoint(parts)
            if not is_plain and (commit := await self._described(parts)) is not None:
                samples.append(commit)
            elif is_plain or (is_by_meta and self._is_unlisted(parts)):
                samples.append(Commit(revision, fullest(parts).meta, {}, "", self._sight, []))
        if condition is not None:
            samples = await condition.chosen(samples)
        return {revision: sample for sample in samples for revision in members[sample.revision]}

    def _is_unlisted(self, parts: _Parts) -> bool:
        """Return whether a commit that SHOW HISTORY leaves out has rewritten a definition without changing it.

        It must be chosen together with the other commits of its user. Otherwise it would count as somebody else's later
        change. Only for administrators is it certain that the commit isn't just hidden.
        """
        lines = fullest(parts).meta.statements
        if commit_statement_format.UNDO_RECORD in lines:  # the commit exists only to hold this request
            return self._user.is_admin or fullest(parts).meta.user == self._user.name
        is_of_catalog = parts.keys() == {SYSTEM_NAMESPACE}
        return self._user.is_admin and is_of_catalog and bool(commit_statement_format.parsed(lines))

    async def _described(self, parts: _Parts) -> Commit | None:
        with suppress(Compacted):  # the commit has just left the history
            return await described(self._sight, parts, "")
        return None

    async def _add(self, commits: dict[int, _Parts], matching: dict[int, Commit]) -> None:
        self._call.work.take(_REVISION_BYTES * len(matching))
        shared: dict[_Match, _Match] = {}  # the commits of a loop are all alike
        async for piece in self._call.work.pieces(list(commits)):
            for revision in piece:
                if (commit := matching.get(revision)) is not None:
                    has_catalog = SYSTEM_NAMESPACE in commits[revision]
                    is_listed = not has_catalog or bool(commit.changes)
                    meta = fullest(commits[revision]).meta
                    is_request = not is_listed and commit_statement_format.UNDO_RECORD in meta.statements
                    defines = has_catalog and not is_request and _defines(commit)
                    about = meta.user, meta.origin, meta.statements
                    match = _Match(*about, has_catalog, defines, is_listed, self._has_gap)
                    self._matches[revision] = shared.setdefault(match, match)
                    if self.named_keys is not None:
                        await self.named_keys.add(commit)
                self._has_gap = commit is None

    async def divide(self, left_out: Collection[int], only_rows: Collection[int]) -> None:
        """Divide the matching commits into parts. The definitions of those with ``only_rows`` stay as they are."""
        series: list[_Series] = []
        is_open = False
        async for piece in self._call.work.pieces(list(self._matches.items())):
            for revision, match in piece:
                if revision in left_out:
                    is_open = False
                    continue
                self._choose(revision, match)
                # such a commit must not join a series whose definitions go back
                has_only_rows = match.has_catalog and revision in only_rows
                if match.ends_series or has_only_rows or not is_open:
                    series.append(_Series(revision, revision, has_only_rows))
                series[-1].first = revision
                series[-1].defines |= match.defines and not has_only_rows
                is_open = not has_only_rows
        for defines, group in groupby(series, attrgetter("defines")):
            own = [Part(one.first, one.last, one.has_only_rows) for one in group]
            self.parts += own if defines or len(own) == 1 else [Part(own[-1].first, own[0].last, is_mixed=True)]

    def _choose(self, revision: int, match: _Match) -> None:
        self.chosen.add(revision)
        self._written.update(commit_statement_format.storages_in(match.statements))
        if not match.is_listed:
            self._unlisted += 1
            return
        if self._condition is not None and is_undo(match.statements):
            self._undos.append(revision)
        self._origins[match.user, parts_of(match.origin).application or ""] += 1

    @property
    def _count(self) -> int:
        return len(self.chosen) - self._unlisted

    def notices(self) -> list[Notice]:
        """Say whose commits these are, and where the condition could not look."""
        found = list(self.of_condition)
        if shortened := [one.name for one in self._shortened if self._has_range or not self.is_unrelated_cache(one)]:
            names = listed(sorted(shortened))
            message = (
                f"the history of {names} does not go back to revision {self._first}, so older changes are not undone"
            )
            if not self._has_range:
                message = f"the history of {names} has partly expired, so any older commits that match are not undone"
            found.append(Notice(message))
        if not any(notice.reason == Reason.UNRECORDED_UNDO for notice in found):
            found += self._doubts
        left_out = self._of_undone()
        found += left_out
        if left_out and not self._count:
            return found
        if self._condition is not None and not self._count:
            hint = "SHOW HISTORY VERBOSE"
            if self._has_range:
                hint += f" WHERE revision BETWEEN {self._first} AND {self._last}"
            found.append(Notice("no commit matches the condition, so nothing is undone", hint))
        elif self._condition is not None or self._count > 1:
            found.append(self._of_origins())
        if self._undos:
            found.append(self._of_undos())
        return found

    def _of_undone(self) -> list[Notice]:
        listed_commits = {revision for revision, match in self._matches.items() if match.is_listed}
        parts = []
        if whole := len(listed_commits.intersection(self._undone)):
            parts.append(f"{counted(whole, 'commit')} that {'is' if whole == 1 else 'are'} already undone")
        if partly := len(listed_commits.intersection(self._partly_undone)):
            parts.append(f"the parts of {counted(partly, 'commit')} that are already undone")
        if not parts:
            return []
        hint = "SHOW HISTORY WHERE undone()" if whole else None
        return [Notice(f"left out {', and '.join(parts)}", hint).about(reason=Reason.ALREADY_UNDONE)]

    def _of_undos(self) -> Notice:
        """Point out earlier undos, because a condition such as ``user = 'admin'`` easily matches them by accident."""
        numbers = ", ".join(map(str, sorted(self._undos)[-_UNDOS_NAMED:]))
        message = f"the condition matches {counted(len(self._undos), 'earlier undo')}"
        effect = "reverting an undo reapplies the original commits, unless they also match"
        return Notice(f"{message}; {effect}", f"to leave an undo in place, exclude it: revision NOT IN ({numbers})")

    def _of_origins(self) -> Notice:
        named = self._origins.most_common(_ORIGINS_NAMED)
        parts = [f"{count:,} {_by(user, application)}" for (user, application), count in named]
        if rest := self._count - sum([count for _, count in named]):
            parts.append(f"{rest:,} by others")
        hint = None
        if self._condition is None and len(self._origins) > 1:
            hint = "to undo only some of them, add WHERE user = '…' or WHERE application = '…'"
        return Notice(f"this undoes {counted(self._count, 'commit')}: {', '.join(parts)}", hint)


def _defines(commit: Commit) -> bool:
    """Return whether a commit that has written the catalog needs a part whose definitions go back."""
    if not commit.changes or any("definition" in one for one in commit.changes.values()):
        return True
    # a USING that keeps the type changes no definition, but goes back as if it did
    if any(change.revision == commit.revision for table in commit.tables for change in table.record.changes):
        return True
    # a REFRESH goes back as a whole, together with the record that identifies it
    return any(table.record.materialized for table in commit.tables)


def _by(user: str, application: str) -> str:
    return f"by {user or 'the store'}" + (f" with application {quote(application)}" if application else "")
