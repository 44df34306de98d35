"""Run the phases of PURGE FROM and PURGE HISTORY FROM, also for DRY RUN and EXPLAIN."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from kvql import ast, errors
from kvql.errors import Reason
from kvql.language.names import counted, listed, short, sql_table
from kvql.printer.words import members_of
from kvql.result import Notice, Result, WarningNotice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import quote
from kvql_server.catalog import column_history
from kvql_server.catalog.auth import ADMIN, of_view
from kvql_server.collections import orphaned_member_cleanup
from kvql_server.engines import admin_interface
from kvql_server.engines.base import SYSTEM_NAMESPACE, Page
from kvql_server.engines.erasures import Erasure
from kvql_server.engines.journal_records import LATER, Step
from kvql_server.request.context import Call
from kvql_server.sql import expressions
from kvql_server.sql.expressions.access_path import FULL, Path
from kvql_server.sql.expressions.batch_function_builder import absent
from kvql_server.sql.expressions.collection_misuse_notices import MET_SUMMARY
from kvql_server.sql.expressions.decoding import alternatives
from kvql_server.sql.history import erased, erased_versions, read_digest_recording, retention
from kvql_server.sql.scans import pairs
from kvql_server.sql.scans.explain import Stage, explained, with_totals
from kvql_server.statements import constraints
from kvql_server.statements.constraints.row_lookup import Table, table_of
from kvql_server.statements.purging import references, stored_results
from kvql_server.statements.purging.members import MemberErasure, has_members
from kvql_server.statements.purging.plan import Plan
from kvql_server.statements.purging.row_lifetimes import NOW, Life, Past
from kvql_server.statements.write.updates.update_delete import Change
from kvql_server.transaction import Transaction
from kvql_server.transaction.statement_writes import DELETED

_NAMED_MAX: Final = 5
_COMMITTING_MODES: Final = (pb.MODE_RUN, pb.MODE_EXPLAIN_ANALYZE)
_LOOK: Final = "inspect these rows with AS OF REVISION; to erase one, run PURGE with a condition on its values"


async def purge(transaction: Transaction, call: Call) -> Result:
    """Carry out ``PURGE FROM ns WHERE e`` up to its commit. For DRY RUN, the result has the rows that were deleted
    before; the caller adds those that the statement deletes."""
    request = call.request
    if not request.purge_rows.HasField("where"):
        raise errors.error(
            errors.INVALID, "PURGE requires a WHERE clause", hint="to erase all rows, run: DROP TABLE name PURGE"
        )
    if not transaction.is_block:
        # Just after a reboot or a pause, expired pairs are hidden but not in the history yet, so look at them too.
        # ``now()`` keeps its value.
        transaction.snapshots.use_store_time()
    name = call.namespace(request.purge_rows.namespace)
    record = await call.access.existing(transaction, call.principal, name, ADMIN)
    if record.view is not None:
        raise of_view(name)
    if record.materialized:  # its history has copies that no REFRESH erases
        call = call.part(call.request)
        call.principal = replace(call.principal, writes_into=name)
    if not call.engine.abilities.erases_rows:
        raise errors.error(errors.NOT_SUPPORTED, "this store's engine cannot erase rows", hint="use DELETE instead")
    if request.mode in _COMMITTING_MODES and transaction.is_block:
        hint = "PURGE cannot be rolled back; end the transaction first, or connect with autocommit"
        raise errors.error(errors.ACTIVE_TRANSACTION, "PURGE cannot run inside a transaction block", hint=hint)
    started = time.perf_counter()
    statement = _Purge(transaction, call, name, admin_interface.erasing(call.engine))
    if request.mode in _COMMITTING_MODES:
        # A bulk commit has no record in the log, where the marks must be. Spills stay off after the statement too,
        # because a server then adds another write, which stores the result.
        transaction.writes.new_file = None
    with ExitStack() as closing:
        stages = await statement.prepare(closing)
        if request.mode == pb.MODE_EXPLAIN:
            return explained(stages)
        result = await (statement.run_for_history() if request.purge_rows.history else statement.run())
    if request.mode == pb.MODE_EXPLAIN_ANALYZE:
        return with_totals(stages, result.row_count, started)
    return result


class _Purge:
    _present: Change
    _former: Change

    def __init__(self, transaction: Transaction, call: Call, name: str, engine: admin_interface.Erasing) -> None:
        self._transaction = transaction
        self._call = call
        self._name = name
        self._engine = engine
        self._plans: dict[str, Plan] = {}

    async def prepare(self, closing: ExitStack) -> list[Stage]:
        """Plan the search among the present rows, and that among the deleted ones."""
        transaction, call = self._transaction, self._call
        command = pb.DeleteRowsCommand(namespace=self._name, where=call.request.purge_rows.where)
        self._present = await Change.of(transaction, call, command, closing)
        self._former = await Change.of(transaction, call, command, closing, of_history=True)
        if call.request.purge_rows.history:
            return [*self._former.plan.last.stages(), Stage("purge", f"from the history of namespace {self._name}")]
        return [*self._present.plan.last.stages(), Stage("purge", f"from namespace {self._name}, and from its history")]

    async def run(self) -> Result:
        transaction, call = self._transaction, self._call
        plan = await self._plan(self._name)
        deleted = await self._deleted_rows(plan.past, self._former)
        # the deleted rows may have had the only fields with the names in the condition
        earlier = partial(self._states, plan.past) if deleted else None
        if deleted:
            await self._check_names(plan.past, deleted)
        await self._present.write_checked(earlier=earlier)
        if transaction.has_checks:
            await constraints.finish(transaction, call)
        await self._follow(deleted)
        plans = [one for one in self._plans.values() if one is plan or one]
        for one in plans:
            await self._check_right(one.past.name)
        result = Result(row_count=len(plan.rows), notices=await self._notices(plans))
        result.notices += await self._copies(plans)
        if not plan.rows:
            result.notices += await self._only_earlier_matches(plan.past)
        if plan.past.record.has_collections:
            result.notices += [one for one in await self._about_collections(plan) if one not in result.notices]
        if call.request.mode == pb.MODE_DRY_RUN:
            gone = sorted([life for life in plan.rows if life.end != NOW], key=lambda life: life.key)
            result.rows = [("ERASE", life.key, plan.past.value(life.last), None) for life in gone]
        else:
            await self._mark(plans)
        return result

    async def run_for_history(self) -> Result:
        """Erase the earlier values of the keys that match in any version."""
        transaction = self._transaction
        plan = await self._plan(self._name)
        past = plan.past
        keys = await self._matching_keys(self._versions(past, self._former.plan.scan.path))
        await self._former.check_names(len(keys), partial(self._versions, past))
        await past.load(keys)
        await plan.erase([life for key in keys for life in past.lives(key)])
        present = await plan.keep_present(transaction.time)
        states = sorted(plan.states(), key=lambda one: (one[0], one[1].end))
        gaps: dict[str, list[erased_versions.Gap]] = {}
        for key, state in states:
            gaps.setdefault(key, []).append((state.entry.revision, state.end))
        notices = [] if keys else self._about_condition(self._former)
        notices += [*_doubts(plan), *await self._remaining_copies([plan]), *await self._copies([plan])]
        if past.record.has_collections:
            notices += await self._about_collections(plan)
        result = Result(row_count=len(gaps), notices=notices)
        if self._call.request.mode == pb.MODE_DRY_RUN:
            result.rows = [("ERASE", key, past.value(state.entry), None) for key, state in states]
            return result
        expired = {life.key for life in plan.lives if life.end == NOW}
        for key in expired:
            transaction.delete(self._name, key)
            del gaps[key]  # nothing remains of the row
        await erased_versions.forget(transaction, past.storage, expired)
        await self._mark_states(plan, present)
        oldest, _ = await self._call.engine.find_oldest(past.storage)
        for key, of_key in gaps.items():
            await past.work.turn()
            await erased_versions.record(transaction, past.storage, key, of_key, oldest)
        await stored_results.erase(transaction, self._call, self._engine, [plan])
        await erased.note(transaction)
        return result

    async def _table(self, name: str) -> Table | None:
        return await table_of(self._transaction, name)

    async def _plan(self, name: str) -> Plan:
        if name not in self._plans:
            table = await self._table(name)
            record = self._present.record if name == self._name or table is None else table.record
            known = await column_history.of(self._transaction, record)
            self._plans[name] = Plan(Past(self._transaction, self._call, self._engine, name, record, known))
        return self._plans[name]

    async def _check_right(self, name: str) -> None:
        if await self._call.access.find(self._transaction, self._call.principal, name, ADMIN) is None:
            message = f"permission denied: another table references, or used to reference, rows in {self._name}"
            raise errors.error(
                errors.PERMISSION_DENIED,
                message,
                hint="PURGE requires the ADMIN privilege on every table that it affects",
            )

    # ── finding the rows ──────────────────────────────────────────────────────────────────────────────────────

    async def _check_names(self, past: Past, deleted: list[Life]) -> None:
        """Raise 42703 if one of these rows matches only a condition that depends on a field which no version has."""
        versions = partial(self._states, past, only_last=False)
        try:
            await self._former.check_names(len(deleted), versions)
        except errors.Error as e:
            if e.sqlstate != errors.UNKNOWN_COLUMN:
                raise
            # an earlier PURGE may have erased the last row with a field that only one side of an OR needs
            doubtful = set(deleted)
            for condition in alternatives(self._former.command.where):
                await past.work.turn()
                command = pb.DeleteRowsCommand(namespace=self._name, where=condition)
                with suppress(errors.Error), ExitStack() as closing:  # a side that fails excuses no row
                    search = await Change.of(self._transaction, self._call, command, closing, of_history=True)
                    found = await self._deleted_rows(past, search)
                    await search.check_names(len(found), versions)
                    doubtful.difference_update(found)
            if doubtful:
                raise

    async def _deleted_rows(self, past: Past, search: Change) -> list[Life]:
        """Return the lives that have ended, and whose last state matches."""
        plan = search.plan
        matches: set[tuple[str, int]] = set()
        async for page in self._states(past, plan.scan.path):
            async for found in search.found(page):
                matches.update([(key, entry.revision) for key, entry in found.rows(plan.target.slots)])
        keys = sorted({key for key, _ in matches})
        await past.load(keys)
        lives = [life for key in keys for life in past.lives(key)]
        return [life for life in lives if life.end != NOW and (life.key, life.last.revision) in matches]

    async def _matching_keys(self, pages: AsyncIterator[Page]) -> list[str]:
        keys: set[str] = set()
        async for page in pages:
            async for found in self._former.found(page):
                keys.update([key for key, _ in found.rows(self._former.plan.target.slots)])
        return sorted(keys)

    async def _versions(self, past: Past, path: Path = FULL) -> AsyncIterator[Page]:
        """Yield the earlier states, and then the present ones."""
        async for page in self._states(past, path, only_last=False):
            yield page
        async for page in pairs.read(self._transaction, self._name, path):
            await past.work.turn()
            yield page

    async def _states(self, past: Past, path: Path = FULL, *, only_last: bool = True) -> AsyncIterator[Page]:
        """Yield the states in which rows may have been deleted, or else all earlier states."""
        keep_us, _ = retention.of(past.record, self._call.engine.history_defaults)
        conversion = past.layouts.conversion_of_history(self._transaction.store_time - keep_us)
        async for page in past.former(path):
            steps = _maybe_last(list(page.entries)) if only_last else page.entries
            states = [(step.key, conversion.state(step.previous)) for step in steps]
            async for piece in past.work.pieces(states):
                yield Page.of(piece)

    async def _follow(self, deleted: list[Life]) -> None:
        """Erase these lives, the rows that the statement has deleted, and all references to them."""
        writes = self._transaction.statement_writes
        assert writes is not None
        waiting: list[tuple[Plan, list[Life]]] = []
        for name in dict.fromkeys([self._name, *writes.tables]):
            plan = await self._plan(name)
            keys = writes.keys(name, DELETED)
            await plan.past.load(keys)
            lives = [life for key in keys for life in plan.past.lives(key) if life.end == NOW]
            waiting.append((plan, await plan.erase(lives + deleted if name == self._name else lives)))
        while waiting:
            plan, lives = waiting.pop()
            if not lives or (parent := await self._table(plan.past.name)) is None:
                continue
            for child in filter(None, [await self._table(name) for name in parent.record.children]):
                for key in [key for key in child.foreign_keys if key.parent == parent.name]:
                    referenced = references.Referenced(key)
                    await referenced.add(plan.past, parent, lives)
                    own = await self._plan(child.name)
                    waiting.append((own, await references.follow(referenced, own, child, writes.keys(child.name))))

    # ── the result ────────────────────────────────────────────────────────────────────────────────────────────

    async def _mark(self, plans: list[Plan]) -> None:
        transaction = self._transaction
        for plan in plans:
            keys = await self._mark_states(plan)
            gone = {life.key for life in plan.lives}
            if plan.past.name == self._name:  # a transaction may have looked for a key that has no row
                named = self._present.plan.scan.path.keys or frozenset()
                keys.update(named)
                gone.update([key for key in named - gone if await transaction.get(self._name, key) is None])
            await erased_versions.forget(transaction, plan.past.storage, gone)
            await read_digest_recording.erase(transaction, plan.past.storage, keys)
        await stored_results.erase(transaction, self._call, self._engine, plans)
        await erased.note(transaction)

    async def _mark_states(self, plan: Plan, kept: Sequence[Life] = ()) -> set[str]:
        """Write the marks of one table, and return their keys. The lives in ``kept`` keep their present members."""
        erasures = plan.erasures() or [Erasure(plan.past.storage, "")]
        async for piece in self._call.work.pieces(erasures):
            # the commit fails if a row has changed or come back meanwhile
            await self._transaction.get_many(plan.past.name, [one.key for one in piece if one.key])
            for erasure in piece:
                self._transaction.delete(SYSTEM_NAMESPACE, erasure.mark)
        if plan.past.record.has_collections:
            await self._mark_members(plan, kept)
        return {one.key for one in erasures if one.key}

    async def _mark_members(self, plan: Plan, kept: Sequence[Life]) -> None:
        lives = [*plan.lives, *kept]
        members = MemberErasure(self._transaction, self._engine, plan.past, lives, keeps_present=bool(kept))
        erasures = await members.erasures()
        async for piece in self._call.work.pieces(erasures):
            for erasure in piece:
                self._transaction.delete(SYSTEM_NAMESPACE, erasure.mark)
        await orphaned_member_cleanup.finish(self._transaction, self._call.work)  # while the writes cannot spill

    async def _only_earlier_matches(self, past: Past) -> list[Notice]:
        """Offer PURGE HISTORY if the condition matches earlier versions, although it has chosen no row."""
        try:
            keys = await self._matching_keys(self._states(past, self._former.plan.scan.path, only_last=False))
        except errors.Error as e:
            if not e.sqlstate.startswith(("22", "42")):
                raise
            return []  # the condition may not fit an earlier value
        if not keys:
            return []
        # The hint names the keys, because the condition may quote a secret.
        hint = "to erase them and keep the current values, run the statement again as PURGE HISTORY FROM"
        if len(keys) <= _NAMED_MAX and not past.record.fields:
            statement = f"PURGE HISTORY FROM {sql_table(self._name)} WHERE key IN ({', '.join(map(quote, keys))})"
            hint = f"to erase them and keep the current values, run {statement}"
        return [Notice(f"only earlier values of {counted(len(keys), past.record.item_noun)} match", hint)]

    async def _copies(self, plans: list[Plan]) -> list[Notice]:
        """Warn of the materialized views that read the purged tables, also through other views."""
        transaction, call = self._transaction, self._call
        notices: list[Notice] = []
        waiting = list(dict.fromkeys([name for plan in plans if plan.rows for name in plan.past.record.readers]))
        for name in waiting:  # the list grows
            record = await call.access.catalog.namespace(transaction, name)
            waiting += [one for one in record.readers if one not in waiting] if record else []
            if record is None or record.materialized is None:
                continue
            if await call.access.find(transaction, call.principal, name) is None:
                message, hint = (
                    "another user's materialized view may still contain copies of these rows",
                    "ask an administrator to refresh the view and purge its history",
                )
            else:
                message = f"materialized view {name} may still contain copies of these rows"
                hint = f"refresh it, and erase its history with PURGE FROM {sql_table(name)} WHERE …"
            notices.append(WarningNotice(message, hint))
        return notices

    async def _about_collections(self, plan: Plan) -> list[Notice]:
        """Say that a condition on values has seen only the summaries of collections."""
        notices: list[Notice] = []
        if any(MET_SUMMARY in one.builder.skipped.doubts for one in (self._present, self._former)):
            notices.append(MET_SUMMARY)
        if keys := [short(life.key) for life in plan.grown if life not in plan.lives]:
            message = (
                "these large hashes are not purged, and may contain fields from the erased documents: "
                f"{listed(keys[:_NAMED_MAX])}"
            )
            notices.append(Notice(message, "purge these hashes by key", errors.DOUBT))
        reads_members = any(one.table.of_members for one in self._present.planner.pairs)
        if reads_members or "value" not in self._former.builder.columns:
            return notices
        if await has_members(self._engine, plan.past, self._former.plan.scan.path):
            message = f"PURGE did not search the members of collections in {self._name}"
            hint = (
                f"query {members_of(ast.Name(self._name))} with and without AS OF, "
                "then purge matching collections by key"
            )
            notices.append(Notice(message, hint, errors.DOUBT))
        return notices

    def _about_condition(self, search: Change) -> list[Notice]:
        """Return the notices that may explain why nothing matches. Most of them can quote a value."""
        notices = expressions.notices(search.builder)
        return [one for one in notices if one.reason == Reason.ABSENT_FIELD or not search.record.is_secret]

    def _absent_fields(self) -> list[Notice]:
        """Report the fields of the condition that neither a present nor a deleted row had."""
        scope = self._present.builder.scope
        paths = [*self._former.builder.paths.values(), *self._present.builder.paths.values()]
        known = {path.steps for path in paths if path.found}
        known.update((field.name,) for field in scope.fields)
        missing = {path.steps: path for path in paths if path.asked and path.steps not in known}
        return [absent(path, scope) for path in list(missing.values())[:_NAMED_MAX]]

    async def _notices(self, plans: list[Plan]) -> list[Notice]:
        call = self._call
        notices = self._absent_fields() if plans[0].rows else self._about_condition(self._present)
        is_dry = call.request.mode == pb.MODE_DRY_RUN
        for plan in plans:
            name = plan.past.name
            if count := sum(life.end != NOW for life in plan.rows):
                present = "is" if count == 1 else "are"
                verb = "would be" if is_dry else present
                notices.append(Notice(f"{counted(count, 'deleted row')} of {name} {verb} erased from the history"))
            if count := plan.changed_rows:
                verb = "would be" if is_dry else "are"
                notices.append(
                    Notice(
                        f"references to purged rows {verb} erased from the history of {counted(count, 'row')} of {name}"
                    )
                )
            notices += _doubts(plan)
        return notices + await self._remaining_copies(plans)

    async def _remaining_copies(self, plans: list[Plan]) -> list[Notice]:
        """Warn of the dropped tables and the files of repairs, which PURGE doesn't reach."""
        transaction, call = self._transaction, self._call
        notices: list[Notice] = []
        names = {plan.past.name for plan in plans}
        dropped = set()
        async for key, one in call.access.dropped(transaction, call.principal):
            name = key.split("/")[1]
            if name in names or any(reference.parent in names for reference in one.namespace.foreign_keys):
                dropped.add(name)
        for name in sorted(dropped):
            message = f"a dropped table named {name} may still contain these rows, or references to them"
            notices.append(
                WarningNotice(
                    message,
                    f"to purge that table too, first restore it: RESTORE NAMESPACE {sql_table(name)} AS another_name",
                )
            )
        if copies := self._engine.repair_copies():
            message = f"files left by an earlier repair may still contain these rows: {listed(copies)}"
            notices.append(WarningNotice(message, "delete these files from the store's folder"))
        return notices


def _doubts(plan: Plan) -> Iterator[Notice]:
    """Say where the history does not show which earlier versions belong to the erased rows."""
    name = plan.past.name
    if lives := plan.doubtful:
        places = listed([f"key {short(life.key)} before revision {life.end}" for life in lives[:_NAMED_MAX]])
        rows = counted(len(lives), "deleted row")
        message = (
            f"the history of {name} still contains {rows} that may be earlier versions of the purged data: {places}"
        )
        yield WarningNotice(message, _LOOK)
    if revisions := sorted(plan.unsure - {life.end for life in lives})[:_NAMED_MAX]:
        commits = listed([*map(str, revisions)])
        message = (
            f"the history of {name} still contains rows deleted in revision {commits}, "
            "which may be earlier versions of the purged data"
        )
        yield WarningNotice(message, _LOOK)
    if revisions := sorted(plan.matched_by_order)[:_NAMED_MAX]:
        message = f"several identical rows of {name} were given new keys in revision {listed([*map(str, revisions)])}"
        hint = "PURGE assumes that the rows stayed in the same order; check the old keys with HISTORY OF"
        yield WarningNotice(message, hint)


def _maybe_last(steps: list[Step]) -> Iterator[Step]:
    """Leave out the steps after which the same row is known to have gone on."""
    for step, following in zip(steps, [*steps[1:], None], strict=True):
        new = step.entry
        if new is LATER:
            new = following.previous if following is not None and following.key == step.key else None
        if new is None or new.version == 1:
            yield step
