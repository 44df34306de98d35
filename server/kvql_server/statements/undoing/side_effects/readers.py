"""Find the later commits that have read what a mistake had changed. An undo doesn't correct what they wrote.

The commits are visited in their order. Each commit of the mistake makes the paths that it changed *wrong*
(``taint_tracking``). A later commit is *affected* if it has read a wrong path, and its own changes are then wrong too.
It can have read a path in two ways: in a statement that writes, such as ``INSERT … SELECT``
(``sql.history.recorded_reads``), or by returning it to its client (``client_reads``). An undo reports these commits,
and ``affected_by()`` selects them.

Only tables that the user may read as a whole take part, as for the texts of SHOW HISTORY.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from itertools import groupby
from typing import Final, NamedTuple

from kvql import errors
from kvql.errors import Error, Reason
from kvql.language.full_names import is_temporary
from kvql.language.names import counted, listed
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog import column_history
from kvql_server.catalog.auth import Subject
from kvql_server.catalog.records import SET_DEFAULT, Namespace
from kvql_server.engines.base import SYSTEM_NAMESPACE, Summary, members_storage
from kvql_server.model import commit_statement_format
from kvql_server.model.write_metadata import Path
from kvql_server.request.context import Call
from kvql_server.sql.expressions.scope import COLUMNS
from kvql_server.sql.history import erased, recorded_reads, undo_records
from kvql_server.sql.history.recorded import statements_of, writes_to
from kvql_server.statements.undoing.catalog.catalogs import Definitions, Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import Report
from kvql_server.statements.undoing.findings import Group
from kvql_server.statements.undoing.side_effects.client_reads import ClientReads
from kvql_server.statements.undoing.side_effects.taint_tracking import WHOLE, Reading, Span, WrongValues, in_value
from kvql_server.statements.undoing.side_effects.unchecked import UncheckedCommits
from kvql_server.statements.undoing.values import cells
from kvql_server.transaction import Transaction

_NAMED_MAX: Final = 100
_TABLES_MAX: Final = 5
_COMMIT_BYTES: Final = 200
_RUN_MIN: Final = 10
"""So many successive revisions are written as a range."""
_TIME_SHARE: Final = 0.5
"""The share of a statement's remaining time that its report may use. The rest is for the commit."""
_LESS_CERTAIN: Final = "(less certain, because KVQL can't tell whether the values that were read were wrong)"
_Written = dict[WrongValues, Summary]


class Reader(NamedTuple):
    """A commit that has read a wrong value, with its part in each table that it has written."""

    revision: int
    reading: Reading
    written: _Written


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

    def may_be_wrong(self, read: recorded_reads.Read, author: str) -> bool:
        if (recorded_reads.DEFINITION,) in read.searched:
            return read.table in self._replaced
        # no rights are left of such a table, and others must not learn of it
        may_know = self._user.is_admin or author == self._user.name
        return may_know and bool(read.searched) and read.table not in self._lasting


async def report_all(commits: Commits, report: Report) -> None:
    """Report the readers of a whole undo. ``commits`` are those of any of its parts.

    The repair matters more than the report. If the search runs out of time, report what it has found so far.
    """
    work = commits.work
    search = _Search(commits)
    try:
        with work.time_share(_TIME_SHARE):
            await search.readers()
    except Error as e:
        if e.sqlstate != errors.CANCELLED:
            raise
        work.check()  # the statement itself may have been cancelled, or have timed out too
        report.notices.insert(0, _incomplete(search))
    report.add(Group.COMPUTED, *_of_readers(commits, search))
    report.unchecked = search.unchecked


def _incomplete(search: _Search) -> Notice:
    message = "the report is incomplete: there was no time to check whether the commits after revision"
    message += f" {search.checked_until} read a wrong value"
    statement = f"SHOW HISTORY WHERE affected_by({search.mistake[0]}, {search.mistake[-1]})"
    hint = f"to finish the check, increase the timeout and run {statement}"
    return Notice(message, hint, errors.DOUBT).about(reason=Reason.REPORT_INCOMPLETE)


def _of_readers(commits: Commits, search: _Search) -> list[Notice]:
    """Return the notices about the readers that aren't undone, the certain ones first."""
    readers = [one for one in search.found if one.revision not in search.undone]
    hint = _statement_for(commits, [one.revision for one in readers], is_complete=len(readers) == len(search.found))
    found = []
    for reading, deed in ((Reading.CERTAIN, "read"), (Reading.POSSIBLE, "possibly read")):
        if some := [one for one in readers if one.reading is reading]:
            deed += f" data changed by the undone commits, and made {_writes(some)}"
            if reading is Reading.POSSIBLE:
                deed += f" {_LESS_CERTAIN}"
            message = _described(commits, [one.revision for one in some], deed)
            found.append(Notice(message, hint, errors.DOUBT))
    return found


async def affected_by(
    transaction: Transaction, call: Call, user: Subject, first: int, last: int
) -> tuple[list[int], list[Notice]]:
    """Return the commits that an undo of these revisions reports, or has reported, and notices about them.

    Unlike the report, this includes commits that are already undone. It also has no deadline of its own: the result is
    complete, or the statement fails.
    """
    commits = Commits(transaction, call, pb.RestoreRevisionCommand(first=first, last=last), user)
    await commits.read_catalogs()
    search = _Search(commits)
    readers = await search.readers()
    if not await search.has_mistake():
        message = f"the history contains no changes for {commits.title}, so no commit is known to be affected"
        return [], [Notice(message)]
    doubtful = [one.revision for one in readers if one.reading is Reading.POSSIBLE]
    found = []
    if doubtful:
        message = _described(commits, doubtful, f"possibly been affected by {commits.title} {_LESS_CERTAIN}")
        doubt = Notice(message, f"SHOW HISTORY WHERE {_condition(doubtful)}", errors.DOUBT)
        # an undo of these commits may remove correct work, whereas a report only lists them
        found.append(doubt if call.request.HasField("restore_revision") else Notice(doubt.message, doubt.hint))
    return [one.revision for one in readers], found


class _Search:
    """One pass through the commits after a mistake."""

    def __init__(self, commits: Commits) -> None:
        self._commits = commits
        self.mistake = commits.span
        self._before = self.mistake[0] - 1
        self._last = self.mistake[-1]
        self._tables: list[WrongValues] = []
        self._client_reads: dict[str, ClientReads] = {}
        self._undos: list[int] = []
        """The commits that have undone the mistake."""
        self.undone = commits.requests.undone()
        self._last_purge = 0
        self.found: list[Reader] = []
        """The readers up to the revision ``checked_until``."""
        self.checked_until = self._before + 1
        self.unchecked: list[Notice] = []

    async def readers(self) -> list[Reader]:
        commits = self._commits
        earliest = await commits.catalog_at(self._before) if commits.has_other_parts else commits.earliest
        self._tables = await _tables(commits, self._before, earliest)
        self._client_reads = {one.storage: ClientReads(commits, one, self._before) for one in self._tables}
        self._last_purge = await erased.last(commits.transaction)
        others = _OtherSources(commits, earliest)
        for revision, written in sorted((await self._relevant_commits()).items()):
            await commits.work.turn()
            if commits.is_chosen(revision):
                self._add_mistake(revision, written)
            elif reading := await self._visit(others, revision, written):
                self.found.append(Reader(revision, reading, written))
            for table in written:
                table.add_to_all(table.misdefined.get(revision, ()))
            self.checked_until = revision
        return self.found

    async def has_mistake(self) -> bool:
        """Return whether the user's tables, or the definitions, have any commit of the mistake in their history."""
        for storage in (*[one.storage for one in self._tables], SYSTEM_NAMESPACE):
            if await anext(self._commits.summaries(storage, self._before, self._last), None) is not None:
                return True
        return False

    async def _relevant_commits(self) -> dict[int, _Written]:
        """Return the commits of the mistake, and those that read or restore, each with the tables that it wrote."""
        commits = self._commits
        snapshot = commits.transaction.snapshot
        found: dict[int, _Written] = {}
        unchecked = UncheckedCommits(commits, self.undone)
        before = self._before
        read_until = [await snapshot.statements_until(one.storage, before, _has_read) for one in self._tables]
        last_reader = max(read_until, default=before)
        for table in self._tables:
            # a write can correct a value for a client that reads it, and then writes to another table
            until = max(last_reader, self._last, *table.misdefined)
            await unchecked.add_after(table.relation, max(until, table.since))
            async for page in snapshot.commits(table.storage, max(before, table.since), until):
                await commits.work.turn()
                unchecked.add(table.relation.name, page)
                table.overwrites.commit_revisions += [commit.revision for commit in page]
                for commit in page:
                    is_wrong = commits.is_chosen(commit.revision) or commit.revision in table.misdefined
                    lines = commit.meta.statements
                    if not commit.expired and (is_wrong or _has_read(lines) or _restores(lines)):
                        commits.work.take(_COMMIT_BYTES)
                        found.setdefault(commit.revision, {})[table] = commit
                        table.history.expect(commit)
        self.unchecked = unchecked.notices()
        if last_reader <= before:
            return {}  # without a reader, the undone commits need no visit either
        for table in [one for one in self._tables if one.relation.record.has_collections]:
            async for commit in commits.summaries(members_storage(table.storage), before, last_reader):
                if commit.revision in found:
                    table.members.expect(commit)
        return found

    def _add_mistake(self, revision: int, written: _Written) -> None:
        self._add_wrong(Span(revision - 1, revision), written)
        storages = commit_statement_format.storages_in(next(iter(written.values())).meta.statements)
        for table in self._tables if storages else ():
            if table.has_gap and table not in written and table.storage in storages:
                table.add_to_all(WHOLE)  # its part of the commit is no longer kept

    def _add_wrong(self, span: Span, written: _Written) -> None:
        for table, summary in written.items():
            assigned = _assigned(summary.meta.statements, table) if span.reading else frozenset()
            table.add(span._replace(assigned=assigned))
            if summary.erased:
                table.erased_until = self._last_purge

    async def _visit(self, others: _OtherSources, revision: int, written: _Written) -> Reading:
        """Judge a commit that is no part of the mistake, and note what it has made wrong or right."""
        commit = next(iter(written.values()))
        restores = [one for one in statements_of(commit.meta.statements) if one.restores and not one.is_cut]
        whole = [one.undone for one in restores if one.undone is not None and one.is_whole]
        undoes_mistake = any(self._before + 1 in undone and self._last in undone for undone in whole)
        if not undoes_mistake and any(undo in undone for undone in whole for undo in self._undos):
            self._add_wrong(Span(revision - 1, revision), written)  # it has undone the undo
            return Reading.NO
        if undoes_mistake:
            self._undos.append(revision)
        reading = Reading.NO
        if not any(one.undone is not None and self._last in one.undone for one in restores):
            reading = await self._visit_reads(others, commit, written)
        for table in written if restores and not reading else ():
            await table.restore(revision, self._before, undoes_mistake=undoes_mistake)
        return reading

    def _statement_reads(self, commit: Summary) -> list[tuple[WrongValues, recorded_reads.Read]]:
        recorded = recorded_reads.of_commit(commit.meta.statements) or ()
        return [(table, one) for one in recorded for table in self._tables if one.table in table.names]

    async def _visit_reads(self, others: _OtherSources, commit: Summary, written: _Written) -> Reading:
        """Judge all reads of a commit, and count the changes that depend on a wrong value as wrong."""
        revision = commit.revision
        searched = await self._judge_searches(others, commit, written)
        found = searched
        if found is not Reading.CERTAIN:
            found = max(found, await self._judge_own(commit, written))
        if found is not Reading.CERTAIN:
            found = max(found, await self._judge_client(commit, written))
        cascade = Reading.NO
        may_have_missed = False
        children = {table: one.cascaded for table, one in self._statement_reads(commit) if one.cascaded}
        for table, paths in children.items():
            may_have_missed |= await table.may_have_missed(paths, revision)
            cascade = max(cascade, await table.judge_own(paths, revision))
        if may_have_missed:
            cascade = max(cascade, Reading.POSSIBLE)
        if found:
            self._add_wrong(Span(revision - 1, revision, found, in_all=bool(searched)), written)
        if cascade:  # the change of the parent doesn't depend on its children
            of_children = {table: part for table, part in written.items() if table in children}
            self._add_wrong(Span(revision - 1, revision, cascade, in_all=may_have_missed), of_children)
        return max(found, cascade)

    async def _judge_own(self, commit: Summary, written: _Written) -> Reading:
        """Judge what the statements of a commit have read in the pairs that it has written."""
        found = Reading.NO
        for table, one in self._statement_reads(commit):
            if table in written:
                found = max(found, await table.judge_own(one.own | one.filtered | one.matched, commit.revision))
        return found

    async def _judge_searches(self, others: _OtherSources, commit: Summary, written: _Written) -> Reading:
        recorded = recorded_reads.of_commit(commit.meta.statements)
        if recorded is None or any(others.may_be_wrong(one, commit.meta.user) for one in recorded):
            return Reading.CERTAIN
        found = Reading.NO
        for table, one in self._statement_reads(commit):
            if found is not Reading.CERTAIN:
                found = max(found, await self._judge_search(table, one, commit, written))
        return found

    async def _judge_search(
        self, table: WrongValues, read: recorded_reads.Read, commit: Summary, written: _Written
    ) -> Reading:
        """Judge what the statements of a commit have searched in one table, except for cascades."""
        revision = commit.revision
        if table.has_wrong_constraint(read.searched):
            return Reading.CERTAIN
        searched = read.consulted
        if await table.may_have_missed(read.filtered, revision):
            searched |= read.filtered
        found = await table.judge_search(searched & read.unbounded, revision)
        if found is not Reading.CERTAIN and await table.is_wrong_in_some(searched - read.unbounded, revision):
            # the history doesn't say which keys a condition allowed, except for those that the commit wrote
            own = await table.judge_own(searched, revision) if table in written else Reading.NO
            found = max(own, Reading.POSSIBLE)
        if await table.is_wrong_in_some(read.selected, revision):
            found = max(found, await self._judge_selected(table, commit, written))
            # a digest leaves out the pairs that the transaction has replaced, but a subquery sees their old values
            if not found and table in written and await table.judge_own(read.selected, revision):
                found = Reading.POSSIBLE
        if await table.is_wrong_in_some(read.matched, revision):
            found = max(found, Reading.POSSIBLE)
        for as_of, path in read.earlier:
            found = max(found, await table.judge_earlier(path, as_of, self._before, revision))
        return found

    async def _judge_selected(self, table: WrongValues, commit: Summary, written: _Written) -> Reading:
        """Judge a query that has used some rows of a table with wrong values. Only a transaction records which."""
        client_reads = self._client_reads[table.storage]
        for read in recorded_reads.of_client(commit.meta.statements):
            if read.storage == table.storage and not (table.has_gap or await client_reads.has_expired(commit)):
                return await client_reads.judge(read, commit, written.get(table))
        return Reading.POSSIBLE

    async def _judge_client(self, commit: Summary, written: _Written) -> Reading:
        parts = {table.storage: summary for table, summary in written.items()}
        found = Reading.NO
        for read in recorded_reads.of_client(commit.meta.statements):
            if found is not Reading.CERTAIN and (table := self._client_reads.get(read.storage)) is not None:
                found = max(found, await table.judge(read, commit, parts.get(read.storage)))
        return found


def _has_read(lines: str) -> bool:
    if undo_records.has_only_undos(lines):
        return False
    return recorded_reads.of_commit(lines) != () or bool(recorded_reads.of_client(lines))


def _restores(lines: str) -> bool:
    return commit_statement_format.UNDO_RECORD in lines or any(one.restores for one in statements_of(lines))


def _assigned(lines: str, table: WrongValues) -> frozenset[Path]:
    columns = [name for write in writes_to(lines, table.names) for name in write.assigned]
    return frozenset(
        [recorded_reads.path_of(name) if name in COLUMNS else (recorded_reads.VALUE, name) for name in columns]
    )


async def _tables(commits: Commits, before: int, earliest: Definitions) -> list[WrongValues]:
    now = commits.catalogs.now
    user = commits.user
    dropped = [one for one in now.dropped.values() if user.is_admin or user.owns(one.record)]
    found = []
    for one in (*now.live.values(), *dropped):
        await commits.work.turn()
        if one.record.view is None and not is_temporary(one.name) and commits.may_read(one):
            past = await column_history.of(commits.transaction, one.record)
            table = WrongValues(commits, one, past.since(before), before)
            found.append(table)
            changed = commits.transaction.snapshot.changed(one.storage)
            table.has_gap = (changed is None or changed > before) and not await commits.is_kept(one)
            if (after := commits.catalogs.after.stored(one.id)) is None:
                if one.name in earliest.named and one.name not in commits.catalogs.after.named:
                    table.add_to_all(WHOLE)  # it was created later, in place of a table that the mistake removed
                continue
            if one.id in commits.catalogs.after.live and earliest.named.get(after.name, after).id != one.id:
                table.add_to_all(WHOLE)  # it has taken the place of another table
            if (first := earliest.stored(one.id)) is not None:
                table.misdefined = await under_definition(commits, first, after, before)
                table.misconstrained = _under_new_constraints(first.record, after.record)
    return found


def _under_new_constraints(old: Namespace, new: Namespace) -> set[Path]:
    """Return the paths of the unique indexes and foreign keys that are new, or may act in another way."""
    paths: set[Path] = set()
    for index in new.indexes:
        if index.unique and index not in old.indexes:
            paths.update(map(in_value, recorded_reads.of_index(index, new.fields)))
    defaults = {field.number: field.default for field in old.fields}
    with_new_default = {field.name for field in new.fields if field.default != defaults.get(field.number)}
    for key in new.constraints:
        if key.parent and key not in old.constraints:
            paths.update([(recorded_reads.VALUE, column) for column in key.columns])
        elif SET_DEFAULT in (key.on_delete, key.on_update):
            paths.update([(recorded_reads.VALUE, column) for column in key.columns if column in with_new_default])
    return paths


async def under_definition(commits: Commits, old: Relation, new: Relation, since: int) -> dict[int, frozenset[Path]]:
    """Return the later revisions that may have used a changed default, type or time to live, each with those paths."""
    fields = {field.number: field for field in old.record.fields}
    columns = [(fields[field.number], field) for field in new.record.fields if field.number in fields]
    retyped = [one.name for first, one in columns if not cells.has_type_of(first, one)]
    of_all: set[Path] = {(recorded_reads.VALUE, name) for name in retyped}
    if old.record.options.get("default_ttl") != new.record.options.get("default_ttl"):
        of_all.update([(recorded_reads.EXPIRY,), (recorded_reads.EXISTENCE,)])
    with_new_default = [one.name for first, one in columns if first.default != one.default]
    paths = frozenset([*of_all, *[(recorded_reads.VALUE, name) for name in with_new_default]])
    found: dict[int, frozenset[Path]] = {}
    if not paths:
        return found
    async for one in commits.summaries(new.storage, since):
        has_used = one.inserted or (one.updated and (of_all or _takes_defaults(one.meta.statements, new)))
        if has_used and not commits.is_chosen(one.revision):
            found[one.revision] = paths
    return found


def _takes_defaults(lines: str, table: Relation) -> bool:
    """Return whether a commit may have given a default to a row that existed."""
    reads = recorded_reads.of_commit(lines) or ()
    if any(one.table == table.storage and (recorded_reads.DEFINITION,) in one.own for one in reads):
        return True
    return any(write.inserts for write in writes_to(lines, [table.name]))


# ── notices ───────────────────────────────────────────────────────────────────────────────────────────────────────


def notice(commits: Commits, revisions: list[int], deed: str) -> Notice:
    """Name later commits, with a statement that shows all of them."""
    return Notice(_described(commits, revisions, deed), f"SHOW HISTORY WHERE {_condition(revisions)}", errors.DOUBT)


def _described(commits: Commits, revisions: list[int], deed: str) -> str:
    is_dry = commits.call.request.mode == pb.MODE_DRY_RUN
    shown = revisions if is_dry else revisions[:_NAMED_MAX]
    numbers = ", ".join(map(str, shown))
    verb, noun = ("has", "revision") if len(revisions) == 1 else ("have", "revisions")
    message = f"{counted(len(revisions), 'later commit')} {verb} {deed}"
    rest = f" and {len(revisions) - len(shown):,} more" if len(shown) < len(revisions) else ""
    return f"{message}: {noun} {numbers}{rest}"


def _writes(readers: Iterable[Reader]) -> str:
    """Say how much the readers have written to each table, as in "139 changes to orders and 81 changes to stock"."""
    counts = Counter[WrongValues]()
    for reader in readers:
        for table, part in reader.written.items():
            counts[table] += part.inserted + part.updated + part.deleted + part.erased
    texts = []
    for table, count in counts.most_common(_TABLES_MAX):
        texts.append(f"{counted(count, 'change')} to {table.relation.name}")
    if len(counts) > _TABLES_MAX:
        texts.append("changes to other tables")
    return listed(texts)


def _statement_for(commits: Commits, revisions: list[int], *, is_complete: bool) -> str:
    """Return a statement that lists these readers of an undo. Unless the list ``is_complete``, it has had others."""
    span = commits.span
    if len(commits.selected) < len(span) or not is_complete:  # affected_by() would list more commits
        return f"SHOW HISTORY WHERE {_condition(revisions)}"
    arguments = f"{span[0]}" if len(span) == 1 else f"{span[0]}, {span[-1]}"
    return f"SHOW HISTORY WHERE affected_by({arguments})"


def _condition(revisions: list[int]) -> str:
    """Return a condition for some ascending revisions."""
    single = []
    terms = []
    for _, group in groupby(enumerate(revisions), lambda pair: pair[1] - pair[0]):
        run = [revision for _, revision in group]
        if len(run) < _RUN_MIN:
            single += run
        else:
            terms.append(f"revision BETWEEN {run[0]} AND {run[-1]}")
    if single:
        terms.insert(0, f"revision IN ({', '.join(map(str, single))})")
    return " OR ".join(terms)
