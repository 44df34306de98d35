"""Find the namespaces and definitions that some commits have changed, and check that their history is complete."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Collection, Iterable
from contextlib import AbstractContextManager, closing
from operator import itemgetter
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.language.full_names import is_temporary
from kvql.language.names import counted, listed
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Subject, is_of_catalog, rights_on
from kvql_server.catalog.records import NAMESPACE, first_name
from kvql_server.engines.base import MEMBERS, SYSTEM_NAMESPACE, Change, Removed, Snapshot, Summary, members_storage
from kvql_server.engines.definitions import ERASED_KEY
from kvql_server.model import commit_statement_format
from kvql_server.request.context import Call
from kvql_server.request.running_request import PIECE_ROWS
from kvql_server.sql.history import erased, erased_versions, retention
from kvql_server.sql.history.undo_records import Choice
from kvql_server.statements.show_history.undone import Request, Requests
from kvql_server.statements.undoing.catalog import catalogs
from kvql_server.statements.undoing.catalog.catalogs import Definitions, Id, Relation, Sides
from kvql_server.statements.undoing.catalog.enum_labels import Renamings
from kvql_server.statements.undoing.driver import lost
from kvql_server.statements.undoing.driver.selection import Part
from kvql_server.transaction import Transaction

_LIST: Final = "SHOW HISTORY lists the commits that can be undone"
_SKIP: Final = "to undo the changes in the other tables, add ON CONFLICT DO NOTHING"
_KEY_BYTES: Final = 100


class Commits:
    """The commits that one merge undoes: those after the revision ``before``, up to ``last``. With a WHERE, these are
    only the ``chosen`` ones, and if it ``is_mixed``, others lie between them."""

    catalogs: Sides[Definitions]
    earliest: Definitions
    """The definitions at the revision ``before``, also for a mixed part."""

    def __init__(
        self,
        transaction: Transaction,
        call: Call,
        command: pb.RestoreRevisionCommand,
        user: Subject,
        part: Part | None = None,
        chosen: Collection[int] | None = None,
    ) -> None:
        self.transaction = transaction
        self.call = call
        self.work = call.work
        self.user = user
        if command.whole_history:
            whole = Part(1, transaction.revision)
        else:
            whole = Part(command.first, command.last if command.HasField("last") else command.first)
        first, self.last, self.is_mixed = part or whole
        self.before = first - 1
        self.chosen = chosen
        self.requests = Requests(transaction.snapshot, call.work)
        self.request = Request(self.requests.own, Choice(command.on_conflict))
        """The request of the statement itself."""
        self.revisited: Collection[int] = ()
        """The chosen commits whose requests the statement withdraws. Their rows are merged, but their changes stay."""
        self.held_back: Collection[int] = ()
        """The commits of earlier requests that are left, and that the statement can't retry."""
        self.skips = command.on_conflict in (command.DO_NOTHING, command.KEEP_LATER, command.MERGE)
        """Whether a conflict leaves a part as it is, rather than fail the statement."""
        self.sizes = defaultdict[str, dict[int, int]](dict)
        """For each table, the number of pairs that each commit has changed."""
        self.definers: dict[int, str] = {}
        """The statements of the commits that have changed definitions."""
        self.has_undo = False
        """Whether one of the commits is itself an undo with a record."""
        self.has_other_parts = False
        self.is_only_definer = False
        """Whether this part changes definitions, and all other parts change only rows."""
        self.follows_writes = bool(transaction.writes)
        """Whether the transaction has written before the statement."""
        self.open_lines = transaction.writes.statements if self.follows_writes else ""
        """The statements of these writes."""
        self.title = "the matching commits" if command.whole_history else whole.title
        self.written: list[Id] = []
        """The namespaces whose pairs the commits changed."""
        self.updated = Counter[str]()
        """For each storage, the number of pairs that the commits have replaced."""
        self.needed_names: set[str] = set()
        """The names of new namespaces that an older part needs, because it restores another one of that name."""
        self.renamed_before: Renamings = {}
        """The labels from before the commits that have other texts in the target."""
        self.renamed_after: Renamings = {}
        """The labels from after the commits that have other texts now."""
        self.began_at = transaction.snapshots.commit_time
        """The time of the first commit."""
        self.notices: list[Notice] = []
        """They describe changes that the history may lack, or that were purged."""
        self.lost_changes: list[Notice] = []
        """They describe the changes that stay, because a table's history no longer has them."""
        self.staying: dict[str, set[str]] = {}
        """For some storages, the keys of inserted rows that may have come out of a table without history. They may be
        the last copies, so they stay."""
        self.traces = lost.Traces()
        self._erased = 0
        self._found = bytearray()
        """For each of the revisions, whether the history of any namespace has it. An expiry has the value 2."""
        self._storages: set[str] = set()
        self._defined_from = 0
        """The oldest revision whose definitions are known."""
        self._has_lost_definitions = False
        """Whether a commit up to that revision has statements. Its release then kept a history of definitions."""

    @property
    def lacks_definitions(self) -> bool:
        """Whether the commits are older than the history of definitions, which stores before format 11 did not have."""
        return self._defined_from > self.before

    @property
    def changes_definitions(self) -> bool:
        return self.catalogs.before.live != self.catalogs.after.live

    async def read_catalogs(self) -> None:
        """Read the definitions before and after the commits. Raise 22023 for revisions that do not exist."""
        self.check_numbers()
        transaction = self.transaction
        self._defined_from, _ = await self.call.engine.find_oldest(SYSTEM_NAMESPACE)
        now = await catalogs.read(transaction.look, transaction.store_time, self.work)
        after = await self.catalog_at(self.last)
        changed = transaction.snapshot.changed(SYSTEM_NAMESPACE)
        is_unchanged = changed is not None and changed <= self.before
        self.earliest = after if is_unchanged else await self.catalog_at(self.before)
        # the chosen commits of a mixed part change no definitions
        self.catalogs = Sides(after if self.is_mixed else self.earliest, after, now)

    async def read(self) -> None:
        """Raise 22023 for revisions that do not exist, and 72000 if a part of their history is missing."""
        await self.read_catalogs()
        transaction = self.transaction
        now = self.catalogs.now
        self.work.take(self.last - self.before)
        self._found = bytearray(self.last - self.before)
        defines = await self._search(SYSTEM_NAMESPACE)
        relations = [*now.live.values(), *now.dropped.values()]
        existed = {one.storage: one for one in relations if one.record.view is None and one.record.since < self.last}
        self.written = [one.id for storage, one in existed.items() if await self._search(storage)]
        for storage in [storage for storage, one in existed.items() if one.record.has_collections and not self.chosen]:
            await self._note_expiries(members_storage(storage))
        if self.lacks_definitions:
            await self._check_same_definitions()
        if self._found.count(0) == len(self._found):
            raise await self._without_history(existed.values())
        await self._leave_out_lost(existed, defines=defines)
        await self._find_needed_names()
        await erased.last(transaction)
        if self._erased:
            self.notices.append(erased.skipped(self._erased))

    async def _find_needed_names(self) -> None:
        before, after, _ = self.catalogs
        if not (self.chosen and self.has_other_parts):
            return
        for name in after.named.keys() - before.named.keys():
            if after.named[name].record.fields:  # the undo drops a new table in any case
                continue
            key = NAMESPACE + name
            async for _, state in self.work.each(self.transaction.snapshot.history(SYSTEM_NAMESPACE, key, key + "\0")):
                if isinstance(state, Removed) and state.revision <= self.before and state.revision in self.chosen:
                    self.needed_names.add(name)

    async def _leave_out_lost(self, existed: dict[str, Relation], *, defines: bool) -> None:
        """Raise 72000 if the commits have written a table whose history lacks them, unless conflicts are skipped."""
        # a revision that no history has may be a login, or a write to such a table
        found = self._found if self.chosen is None else b""  # a WHERE chooses only commits that a history has
        gaps = {revision for revision, is_found in enumerate(found, self.before + 1) if not is_found}
        # with a WHERE, the deletion after a copy can be anywhere in the range, where it is not listed
        may_have_gaps = bool(gaps) or self.chosen is not None
        reasons = []
        movers: set[int] = set()
        for storage in sorted({one.removesuffix(MEMBERS) for one in self._storages} - {SYSTEM_NAMESPACE, *existed}):
            if not is_temporary(storage):
                reasons.append("a namespace was removed permanently")
                movers |= self._movers(storage, {first_name(storage)}, has_gaps=may_have_gaps)
        # the copy of a purged table's rows is its only trace if a commit of its own has deleted them
        sources = self.traces.sources(max(gaps, default=self.last + 1)) if may_have_gaps and not reasons else set()
        for name in sorted(sources):
            if not (self._is_known(name) or await self._was_view(name)):
                reasons.append("a namespace was removed permanently")
                movers |= self.traces.readers({name})
        doubtful = []
        for storage, relation in existed.items():
            if not (storage in self._storages or may_have_gaps) or await self.is_kept(relation):
                continue
            names = {one.name for catalog in self.catalogs if (one := catalog.stored(relation.id))}
            if storage in self._storages or await self._may_have_written(relation, names, gaps):
                reasons.append(await self._lack_of(relation))
                movers |= self._movers(storage, names, has_gaps=may_have_gaps)
                self.written = [id for id in self.written if id != relation.id]
            elif gaps:
                doubtful.append(self.title_of(relation))
        has_rest = defines or bool(self.written)
        if reasons and not (self.skips and has_rest):
            raise self.missing(reasons[0], _SKIP if has_rest else _LIST)
        self.lost_changes += [Notice(f"skipped the changes to one table: {reason}") for reason in reasons]
        if doubtful:
            message = (
                f"no history was found for {counted(len(gaps), 'revision')} in this range (some commits, "
                "such as logins, have no history)"
            )
            self.notices.append(
                Notice(message, f"any changes to {listed(sorted({*doubtful}))} in those revisions are not undone")
            )
        await self._keep_inserted(movers)

    def _is_known(self, name: str) -> bool:
        """Return whether a name in a statement of the commits is that of a table which was not purged."""
        relations = [one for catalog in self.catalogs for one in (*catalog.live.values(), *catalog.dropped.values())]
        is_table = not (is_temporary(name) or is_of_catalog(name) or name == commit_statement_format.UNNAMED)
        return not is_table or any(name in (one.name, first_name(one.storage)) for one in relations)

    async def _was_view(self, name: str) -> bool:
        """Return whether a name belonged to a view that existed only between the first commit and the last."""
        relation = (await self.catalog_at(min(self.traces.readers({name})))).named.get(name)
        return relation is not None and relation.record.view is not None

    async def _may_have_written(self, relation: Relation, names: set[str], gaps: set[int]) -> bool:
        """Return whether there is a sign that one of the ``gaps`` has written a table whose history lacks them."""
        engine = self.call.engine
        if self.chosen is not None:
            copies = self.traces.readers(names)
            changed = self.transaction.snapshot.changed(relation.storage)
            return bool(copies) and (changed is None or changed > min(copies))
        oldest, _ = await engine.find_oldest(relation.storage)
        if oldest in gaps and all(retention.of(relation.record, engine.history_defaults)):
            return True  # this is the last commit whose history has ended
        if min(self.traces.readers(names), default=self.last) < max(gaps):
            return True  # its rows were copied, and then perhaps deleted
        return await lost.has_written(self.transaction.snapshot, relation.storage, self.before, gaps, self.work.turn)

    def _movers(self, storage: str, names: set[str], *, has_gaps: bool) -> set[int]:
        """Return the commits that may have inserted rows which have left a lost table."""
        removers = self.traces.removers(storage, names)
        return removers | self.traces.readers(names) if removers or has_gaps else set()

    async def _keep_inserted(self, revisions: set[int]) -> None:
        for storage, _ in self.written:
            for revision in sorted(revisions):
                async for change in self.changes_between(storage, revision - 1, revision):
                    if change.entry is not None and change.entry.version == 1:
                        self.work.take(_KEY_BYTES + len(change.key))
                        self.staying.setdefault(storage, set()).add(change.key)
        if count := sum(map(len, self.staying.values())):
            message = f"kept {counted(count, 'inserted row')}, which may have been moved out of a skipped table"
            self.lost_changes.append(
                Notice(message, "if you have other copies of these rows, you can remove them with DELETE")
            )

    def check_numbers(self) -> None:
        newest = self.transaction.revision
        if self.before < 0:
            raise errors.error(errors.INVALID, "revision 0 is not a commit", hint=_LIST)
        if self.last <= self.before:
            hint = f"use RESTORE REVISION {self.last} TO {self.before + 1}"
            raise errors.error(errors.INVALID, "the older revision must come first", hint=hint)
        if self.last > newest:
            whose = "this transaction sees" if self.transaction.is_block else "the latest is"
            message = f"revision {self.last} is in the future"
            raise errors.error(errors.INVALID, message, hint=f"{whose} revision {newest}")

    async def catalog_at(self, revision: int) -> Definitions:
        with self.snapshot(max(revision, self._defined_from)) as snapshot:
            return await catalogs.read(snapshot.scan, 0, self.work)

    async def _check_same_definitions(self) -> None:
        """Raise 72000 unless the oldest known definitions can stand for those before the commits."""
        if self._has_lost_definitions or not self.written:
            raise self.missing("the history of the store does not go back that far")
        with self.snapshot(self._defined_from) as snapshot:
            if await catalogs.may_have_changed(snapshot.scan, self.before, self.last, self.work):
                reason = "an older KVQL release changed the schema at or after that point without recording the change"
                hint = f"for each table, run: RESTORE FROM name AS OF REVISION {self.before}"
                raise self.missing(reason, f"{hint}; this also undoes its later changes")

    async def _search(self, storage: str) -> bool:
        """Note the commits in the history of a storage. Return whether any of them is more than an expiry."""
        is_written = False
        await self.work.turn()
        async for commit in self.summaries(storage, self.before, self.last):
            if not self.visits(commit.revision):
                continue
            self._found[commit.revision - self.before - 1] = 2 if commit.expired else 1
            self.began_at = min(self.began_at, commit.meta.time)
            if commit.expired:
                continue
            is_written = True
            lines = commit.meta.statements
            self.updated[storage] += commit.updated
            self._erased += commit.erased
            if commit.erased:
                await erased_versions.check_undo(self.transaction, self.call, storage, commit.revision)
            if commit_statement_format.UNDO_RECORD in lines:
                self.has_undo |= storage != SYSTEM_NAMESPACE or self.user.is_admin or self.user.name == commit.meta.user
            if storage == SYSTEM_NAMESPACE:
                self.definers[commit.revision] = lines
            else:
                self.sizes[storage][commit.revision] = commit.inserted + commit.updated + commit.deleted
            self.traces.add(commit.revision, lines)
            self._has_lost_definitions |= bool(lines) and commit.revision <= self._defined_from
            self._storages.update([storage], commit_statement_format.storages_in(lines))
        return is_written

    async def _note_expiries(self, members: str) -> None:
        """Note the commits that have removed expired members. Only these write no head."""
        async for commit in self.summaries(members, self.before, self.last):
            at = commit.revision - self.before - 1
            self._found[at] = self._found[at] or 2

    def has_written(self, storage: str) -> bool:
        return storage in self._storages

    async def is_kept(self, relation: Relation) -> bool:
        oldest, _ = await self.call.engine.find_oldest(relation.storage)
        if self.has_written(members := members_storage(relation.storage)):
            oldest = max(oldest, (await self.call.engine.find_oldest(members))[0])
        return oldest <= max(self.before, relation.record.since)

    def missing(self, reason: str, hint: str = _LIST) -> Error:
        return errors.error(errors.COMPACTED, f"cannot undo {self.title}: {reason}", hint=hint)

    def denied(self, hint: str) -> Error:
        return errors.error(errors.PERMISSION_DENIED, f"permission denied to undo {self.title}", hint=hint)

    async def skip_erasure(self) -> None:
        """Handle commits with nothing to undo. Raise 72000 unless they are just the line of an erased table."""
        if self.user.is_admin and self.last == self.before + 1:
            async for change in self.changes_between(SYSTEM_NAMESPACE, self.before, self.last):
                if change.key == ERASED_KEY:
                    self.notices.append(Notice(f"skipped {self.title}: an erased table can't be restored"))
                    return
        raise self.unknown()

    async def _without_history(self, relations: Iterable[Relation]) -> Error:
        """Return the error for commits that no history has. Name the table whose history ends closest after them."""
        engine = self.call.engine
        ends = []
        for relation in relations:
            oldest, _ = await engine.find_oldest(relation.storage)
            keeps_history = all(retention.of(relation.record, engine.history_defaults))
            if keeps_history and self.may_read(relation) and oldest > max(self.before, relation.record.since):
                ends.append((oldest, relation))
        if not ends:
            return self.unknown()
        _, relation = min(ends, key=itemgetter(0))
        return self.missing(await self._lack_of(relation), f"you can restore older data from a backup; {_LIST}")

    async def _lack_of(self, relation: Relation) -> str:
        """Say that the history of a table ends after the commits, and why."""
        engine = self.call.engine
        lack = f"the history of {self.title_of(relation)} does not go back that far"
        _, ended_at = await engine.find_oldest(relation.storage)
        keep_us, bytes_max = retention.of(relation.record, engine.history_defaults)
        if ended_at is None or not (keep_us and bytes_max and self.may_read(relation)):
            return lack
        if ended_at <= self.transaction.time - keep_us:
            return f"{lack}, because its retention period has passed"
        return f"{lack}, because it was discarded early; this happens when the disk, max_bytes or history_bytes is full"

    def unknown(self) -> Error:
        hint = f"users, grants and purged data cannot be restored; {_LIST}"
        return self.missing("no matching data or schema change was found in the history", hint)

    def title_of(self, relation: Relation) -> str:
        """Name a namespace, unless the user may not know it."""
        current = self.catalogs.now.stored(relation.id) or relation
        return relation.title if rights_on(self.user, current.record).right else "another namespace"

    def may_read(self, relation: Relation) -> bool:
        """Return whether the user may read all keys of a namespace, with their history."""
        rights = rights_on(self.user, relation.record)
        is_late = rights.published or (rights.horizon is not None and rights.horizon.latest > self.before)
        return bool(rights.right) and not is_late and (rights.reach is None or rights.reach.reads is None)

    @property
    def revisions(self) -> list[int]:
        """The commits of this part that are in the history, apart from expiries. Call ``read`` first."""
        return [revision for revision, kind in enumerate(self._found, self.before + 1) if kind == 1]

    def is_chosen(self, revision: int) -> bool:
        """Return whether the statement undoes a commit, in this part or in another."""
        if self.chosen is None:
            return self.before < revision <= self.last
        return revision in self.chosen and revision not in self.revisited

    def visits(self, revision: int) -> bool:
        """Return whether this part merges the rows of a commit."""
        return self.before < revision <= self.last and (self.chosen is None or revision in self.chosen)

    def is_plain(self, revision: int) -> bool:
        """Return whether this part undoes a commit that no earlier undo has had to do with."""
        is_own = self.visits(revision) and self.requests.standing.get(revision, self.request) == self.request
        return is_own and not self.requests.undos

    def stays(self, revision: int) -> bool:
        """Return whether a commit is neither requested nor an undo that is merged again."""
        record = self.requests.undos.get(revision)
        return not (self.is_chosen(revision) or revision in self.requests.standing or (record and record.is_repeatable))

    def has_earlier_undos(self, storage: str) -> bool:
        """Return whether an undo that the statement doesn't simply revert may have had to do with a table."""
        standing = self.requests.standing
        if not self.is_mixed and any(revision in self.revisited for revision in self.sizes.get(storage, ())):
            return True  # the net changes of the range would include commits that stay
        return any(
            (storage in record.storages or not record.is_repeatable)
            and (standing.get(undo) != self.request or (self.revisited and record.reopened))
            for undo, record in self.requests.undos.items()
        )

    def dropped_by_undo(self, id: Id) -> bool:
        """Return whether an undo has dropped a table that only the commits of earlier requests have written."""
        standing = self.requests.standing
        is_own = any(standing.get(revision) == self.request for revision in self.sizes.get(id[0], ()))
        return not is_own and any(id[0] in record.dropped for record in self.requests.undos.values())

    @property
    def selected(self) -> Collection[int]:
        """The revisions of all parts of the statement."""
        return self.chosen or range(self.before + 1, self.last + 1)

    @property
    def span(self) -> range:
        """The revisions from the oldest commit of any part to the newest."""
        return range(min(self.chosen), max(self.chosen) + 1) if self.chosen else range(self.before + 1, self.last + 1)

    def snapshot(self, revision: int) -> AbstractContextManager[Snapshot]:
        return closing(self.call.engine.snapshot(revision, pause=self.work.turn))

    def summaries(self, storage: str, after: int, until: int | None = None) -> AsyncIterator[Summary]:
        """Yield the commits to a storage, the newest one first. By default, these are all that follow ``after``."""
        snapshot = self.transaction.snapshot
        return self.work.each(snapshot.commits(storage, after, snapshot.revision if until is None else until))

    def changes_between(self, storage: str, after: int, until: int) -> AsyncIterator[Change]:
        """Yield the net changes between any two revisions, in the order of their keys."""
        return self.work.each(self.transaction.snapshot.changes(storage, after, until))

    async def changes(self, storage: str) -> AsyncIterator[list[Change]]:
        """Yield the net changes of the commits in the order of their keys, and take a turn before each page.
        A mixed part has ``Trails.episodes`` instead."""
        async for page in self.transaction.snapshot.changes(storage, self.before, self.last):
            await self.work.turn()
            if storage in self.staying:
                page = [change for change in page if change.key not in self.staying[storage]]
            async for piece in self.work.pieces(page, PIECE_ROWS if self.work.yields else len(page) or 1):
                yield piece
