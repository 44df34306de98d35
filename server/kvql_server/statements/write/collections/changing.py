"""Carry out UPDATE MEMBERS OF and DELETE FROM MEMBERS OF.

They have the plan, the SET and the RETURNING of any UPDATE or DELETE. Only the writes differ: these go through the
collections, which keep their heads right.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from itertools import groupby
from operator import itemgetter
from typing import Any, Final, TypeVar

from msgspec.structs import replace

from kvql import errors
from kvql.changes import of_table
from kvql.errors import Reason
from kvql.language.names import SCORE
from kvql.result import Result
from kvql.values import Json, quote, type_of
from kvql_server.collections import kinds
from kvql_server.collections.base import Collection
from kvql_server.collections.heads import LIST, NOUNS, SET, STREAM, ZSET
from kvql_server.collections.rows import MemberEntry, document_of, fields_of
from kvql_server.collections.sets import Set
from kvql_server.collections.sorted_sets import SortedSet
from kvql_server.engines.base import Page
from kvql_server.model import validation
from kvql_server.model.redis_texts import bytes_of, value_of
from kvql_server.model.write_metadata import Path
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions.fields import json_in
from kvql_server.sql.expressions.trees import Node
from kvql_server.sql.history.effects import Effects, Write
from kvql_server.sql.operators.batches import Batch
from kvql_server.statements.write.updates.assignments import Assignments
from kvql_server.statements.write.updates.update_delete import Change

T = TypeVar("T")
_MEMBER_BYTES: Final = 100
"""The estimated memory for a member in a Python set, without its bytes."""


def score_of(value: Any) -> float:
    if type(value) not in (int, float, Decimal):
        raise errors.error(errors.TYPE_MISMATCH, f"a score must be a number, not {type_of(value).name}")
    return float(value)


def string_of(value: Any, kind: str) -> bytes:
    """Return a value as a set or a hash stores it: as the string that Redis clients read."""
    if value is None:
        raise errors.error(
            errors.INVALID, f"a {NOUNS[kind]} cannot contain NULL", hint="to store NULL members, use a list"
        )
    if validation.is_head(value):
        raise validation.head_error()
    return bytes_of(value)


def no_score(key: str, kind: str) -> errors.Error:
    message = f"key {quote(key)} is a {NOUNS[kind]}, whose members have no score"
    return errors.error(errors.WRONG_OBJECT, message, hint="only sorted sets (key.type = 'ZSET') have scores")


def by_key(keys: Iterable[str], rows: Iterable[T]) -> Iterator[tuple[str, list[T]]]:
    """Yield the consecutive rows of each key."""
    for key, group in groupby(zip(keys, rows, strict=True), itemgetter(0)):
        yield key, [row for _, row in group]


class MemberChange(Change):
    """An UPDATE or DELETE of members."""

    async def write(self, given: Page | None = None) -> int:
        target = self.plan.target
        renamed = _Renamed()
        # an UPDATE can move a member ahead of the scan; a DELETE need not hold all values
        is_streamed = self.assignments is None and sql_context(self.call).written is None
        async for found in self.found() if is_streamed else self.found_first():
            if self.assignments is None:
                await self._delete(found)
                await self.applier.written(found[target.keys], found[target.entries], found)
                continue
            async for rows in self.assignments.projection.batches(found):
                news = await self._update(rows, self.assignments, renamed)
                returning = self.plan.returning
                states = (
                    {} if returning is None else {returning.new.keys: rows[target.keys], returning.new.entries: news}
                )
                await self.applier.written(rows[target.keys], rows[target.entries], rows.beside(states))
        for key, left in renamed.left_over():
            collection = await self._open(key)
            assert isinstance(collection, Set | SortedSet)
            await collection.remove(left)
        return self.applier.count

    def result(self) -> Result:
        result = self.applier.result()
        updated = 0 if self.assignments is None else result.row_count
        result.changes = of_table(self.namespace, 0, updated, result.row_count - updated, 0)
        return result

    async def _open(self, key: str) -> Collection:
        await self.call.work.turn()
        collection = await kinds.open_any(self.transaction, self.call, self.namespace, key, writes=True)
        if collection is None:
            raise _changed_twice(key)
        return collection

    async def _open_for(self, key: str, members: Sequence[MemberEntry]) -> Collection:
        collection = await self._open(key)
        if sql_context(self.call).written is not None and not await collection.has_places(
            [one.place for one in members]
        ):
            raise _changed_twice(key)
        return collection

    async def _delete(self, rows: Batch) -> None:
        target = self.plan.target
        for key, members in by_key(rows[target.keys], rows[target.entries]):
            collection = await self._open_for(key, members)
            await collection.remove_members([one.of(key) for one in members])

    async def _update(self, rows: Batch, assignments: Assignments, renamed: _Renamed) -> list[MemberEntry]:
        """Write the rows, and return their new states."""
        target = self.plan.target
        work = self.call.work
        news = []
        of_score = _facts_of_score(assignments)
        both = zip(rows[target.entries], rows[assignments.projection.added], strict=True)
        for key, changes in by_key(rows[target.keys], both):
            collection = await self._open_for(key, [old for old, _ in changes])
            for old, values in changes:
                await work.turn()
                new = self._assigned(assignments, key, old, values)
                facts = of_score if old.kind == ZSET else assignments.facts([values])[0]
                await _store(collection, old, new, facts)
                if old.kind in (SET, ZSET):
                    work.take(renamed.note(key, bytes_of(old.value), bytes_of(new.value)))
                news.append(new)
        return news

    def _assigned(self, assignments: Assignments, key: str, old: MemberEntry, values: Sequence[Any]) -> MemberEntry:
        """Return a member after SET, as a later query will show it."""
        columns = [one.column for one in assignments.targets]
        score = old.score
        if SCORE in columns:
            if old.kind != ZSET:
                raise no_score(key, old.kind)
            score = score_of(values[columns.index(SCORE)])
        sets_fields = "" in columns
        try:
            value, _ = assignments.apply(key, replace(old, value=json_in(old.value)) if sets_fields else old, values)
        except errors.Error as e:
            if e.reason == Reason.NOT_A_DOCUMENT:  # here, key.type is the type of the collection
                e.hint = "to update only the members that have a field f, add WHERE f IS NOT MISSING"
            raise
        _check_not_joined(old.value, value)
        if sets_fields and type(old.value) is str and type(value) is Json:
            value = value.text
        if old.kind == STREAM:
            value = document_of(fields_of(value))
        elif old.kind != LIST:
            value = value_of(string_of(value, old.kind))
        transaction = self.transaction
        return replace(
            old,
            value=value,
            member=value if old.kind in (SET, ZSET) else old.member,
            score=score,
            revision=0,
            version=old.version + 1,
            updated_at=transaction.snapshots.commit_time,
            updated_by=transaction.user,
            comment=transaction.writes.comment,
        )


def _check_not_joined(old: Any, new: Any) -> None:
    """Refuse the result of ``value || {"a": 1}`` for a text that contains JSON. Such a member looks like a document,
    but ``||`` joins it as a text, and no worker could read the job."""
    if type(old) is not str or type(new) is not str or old not in new:
        return
    added = new.replace(old, "", 1)
    if type(json_in(added)) is Json and type(json_in(old)) is Json and type(json_in(new)) is not Json:
        message = "the member is a string containing JSON, so || would concatenate the values instead of merging them"
        raise errors.error(errors.BAD_CAST, message, hint='to merge them, use (value::jsonb || {"a": 1})::text')


def _facts_of_score(assignments: Assignments) -> str:
    plan = assignments.plan
    if any(one.target.column != SCORE for one in plan.assignments):
        return ""  # it may write another member

    def locate(node: Node) -> Path | None:
        name = node.reference
        return () if name is not None and name.slot is plan.old.entries and name.found.column == SCORE else None

    return Effects([Write((), one.value, one.subqueries) for one in plan.assignments], locate).facts({}).text


async def _store(collection: Collection, old: MemberEntry, new: MemberEntry, facts: str) -> None:
    if isinstance(collection, SortedSet):
        await collection.add({bytes_of(new.value): score_of(new.score)}, facts)
    elif isinstance(collection, Set):
        await collection.add([bytes_of(new.value)])
    else:
        value = fields_of(new.value) if old.kind == STREAM else new.value
        await collection.change_member(old.of(collection.key), value, facts)


class _Renamed:
    """The members of sets that have got another value. The old ones go only at the end: in ``SET value = value + 1``,
    the old value of one member is the new value of another."""

    def __init__(self) -> None:
        self._old: dict[str, set[bytes]] = {}
        self._new: dict[str, set[bytes]] = {}

    def note(self, key: str, old: bytes, new: bytes) -> int:
        """Return the memory that this takes."""
        if old == new:
            return 0
        self._old.setdefault(key, set()).add(old)
        self._new.setdefault(key, set()).add(new)
        return 2 * _MEMBER_BYTES + len(old) + len(new)

    def left_over(self) -> Iterator[tuple[str, list[bytes]]]:
        for key, olds in self._old.items():
            yield key, list(olds - self._new[key])


def _changed_twice(key: str) -> errors.Error:
    message = f"a write in WITH has already removed members of key {quote(key)} that this statement changes"
    return errors.error(
        errors.MORE_THAN_ONE_ROW,
        message,
        hint="make sure that each member is changed by only one part of the statement",
    )
