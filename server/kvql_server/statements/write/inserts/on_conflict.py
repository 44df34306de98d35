"""Apply ON CONFLICT: decide what an INSERT does with a row that already exists.

If DO UPDATE changes a row's primary key, a later row of the same statement can't take the old key (23505), although
PostgreSQL allows that.
"""

from __future__ import annotations

from typing import Any, Final

from kvql import errors
from kvql_server.catalog.records import Index, Namespace
from kvql_server.engines.base import Put
from kvql_server.request import lock_modes
from kvql_server.request.context import Call
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions.access_path import EMPTY
from kvql_server.sql.history import recorded_reads
from kvql_server.sql.history.actions import proposes_several
from kvql_server.sql.planning.write_column_usage import path_in
from kvql_server.sql.planning.write_plans import ConflictPlan
from kvql_server.statements.keys import exists
from kvql_server.statements.write.inserts.upsert_undo_metadata import UpsertFacts
from kvql_server.statements.write.pair_validation import Admission
from kvql_server.statements.write.updates.assignments import Assignments
from kvql_server.statements.write.wrong_names import WrongNames
from kvql_server.transaction import Transaction

_REPLACE: Final = "to replace the values of existing keys, add ON CONFLICT DO UPDATE SET value = EXCLUDED.value"


class Conflicts:
    """Handles rows of an INSERT whose key exists already, as the statement says: with an error, with ON CONFLICT DO
    NOTHING, or with ON CONFLICT DO UPDATE SET … WHERE."""

    def __init__(
        self,
        transaction: Transaction,
        call: Call,
        namespace: str,
        record: Namespace,
        now: int,
        plan: ConflictPlan | None = None,
    ) -> None:
        command = call.request.insert
        self.plan = plan
        self.seen: Any = {}
        """The keys of the rows that were written or skipped so far, in a dict for ``scratch.lightened``."""
        has_clause = command.HasField("on_conflict")
        if command.resolution not in ("", "IGNORE", "REPLACE") or (has_clause and command.resolution):
            raise errors.error(errors.NOT_SUPPORTED, "INSERT accepts only one of OR IGNORE, OR REPLACE and ON CONFLICT")
        self.ignores = (has_clause and not command.on_conflict.assignments) or command.resolution == "IGNORE"
        self.replaces = command.resolution == "REPLACE"
        self._table = namespace
        self.record = record
        self.updates: Assignments | None = None
        self.inserted: UpsertFacts | None = None
        """Describes the new rows, if the statement would have updated existing ones."""
        self.lock_mode = lock_modes.OUTCOME
        """The lock for an existing row that the statement leaves as it is. Only DO UPDATE keeps one."""
        self.by_key, self.indexes = False, list[Index]()
        """Whether the statement handles existing keys, and the unique indexes whose conflicts it handles."""
        self.depends_on_order = False
        """Whether DO UPDATE could treat several rows differently than one statement for each row would."""
        if has_clause or command.resolution:
            from kvql_server.statements.write.inserts import conflict_indexes

            self.by_key, self.indexes = conflict_indexes.of(call.request, namespace, record)
        if self.indexes and sql_context(call).records_reads:  # their values choose the row
            chosen_by = {path for index in self.indexes for path in recorded_reads.of_index(index, record.fields)}
            transaction.writes.record(recorded_reads.line_of(record.storage_of(namespace), (), chosen_by))
        if self.ignores and sql_context(call).records_reads and proposes_several(command):
            transaction.writes.record(
                recorded_reads.line_of(record.storage_of(namespace), (), [(recorded_reads.EXISTENCE,)])
            )
        if plan is None:
            return
        builder = plan.setting.feed.first.context.builder
        builder.proposed = f"{plan.excluded.entries.code}.value"
        self.updates = Assignments(plan.setting, Admission(transaction, call, namespace, record), now, "ON CONFLICT")
        self.inserted = UpsertFacts(self.updates.effects, lambda node, path: path_in(plan.excluded, node) == path)
        assigned = {target.path[:1] for target in self.updates.targets}
        sets_key = any(path in assigned for index in record.indexes if index.unique for path in index.paths)
        self.lock_mode = lock_modes.FOR_UPDATE if sets_key else lock_modes.FOR_NO_KEY_UPDATE
        # Unique indexes and the names of documents' fields are only checked after the last row, and a subquery doesn't
        # see the earlier rows. The effect of a function such as nextval would outlast the rollback before a retry.
        self.depends_on_order = (
            sets_key
            or _has_derived_keys(record)
            or not record.fields
            or bool(call.request.queries)
            or builder.has_volatile_call
        )
        may_add_fields = bool(self.updates.new_fields.missing)
        self._names = WrongNames(transaction, call, namespace, builder, may_add_fields=may_add_fields)

    def exists(self, key: str, value: Any, number: int) -> errors.Error:
        if not self.record.keyed or (primary := self.record.primary_key) is None:
            return exists(key, number, _REPLACE)
        from kvql_server.statements.constraints.violations import duplicate

        return duplicate(self._table, primary.name, primary.columns, list(map(value.load().get, primary.columns)))

    async def rivals(self, transaction: Transaction, call: Call, namespace: str, key: str, value: Any) -> list[str]:
        """Return the keys of the pairs that have the same values as a row in one of the ``indexes``."""
        from kvql_server.statements.constraints.row_lookup import table_of

        table = await table_of(transaction, namespace)
        assert table is not None
        return [k for one in self.indexes for k in await table.holders(transaction, one, key, value, call.work.turn)]

    async def update(self, key: str, entry: Any, proposed_key: str, proposed: Any) -> Put | None:
        """Return the write to a pair that existed before the INSERT. Return None if the WHERE
        clause of ON CONFLICT is not TRUE for it."""
        assert self.updates is not None and self.plan is not None
        old, excluded = self.plan.setting.old, self.plan.excluded
        values = await self.updates.projection.of_row(
            {old.keys: [key], old.entries: [entry], excluded.keys: [proposed_key], excluded.entries: [proposed]}
        )
        if values is None:
            return None
        value, expires_at = self.updates.apply(key, entry, values)
        return Put(self._table, key, value, expires_at, self.updates.facts([values])[0])

    async def check_names(self, updated: int) -> None:
        """Raise 42703 if DO UPDATE has changed pairs, and depends on an absent field or adds a misspelt one."""
        if self.updates is None or self.plan is None:
            return
        # An INSERT names its keys, so its expressions may use fields that no pair has yet. With ``EMPTY``, the check
        # for misspelt names allows such fields.
        await self._names.check(self.plan.programs, updated, EMPTY)
        await self._names.check_new_fields(self.updates.new_fields)


def _has_derived_keys(record: Namespace) -> bool:
    """Return whether a unique index can change although none of its own columns is assigned."""
    plain = {(field.name,) for field in record.fields if not field.generated}
    return any(index.condition or not plain.issuperset(index.paths) for index in record.indexes if index.unique)
