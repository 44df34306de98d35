"""Copy or rename a single key, or all the keys with a prefix: COPY KEY, RENAME KEY, COPY PREFIX and RENAME PREFIX.

A *transfer* gives each pair a new key, a new namespace or both. The pair keeps its value, its expiry time and, if it is
a collection, its members. A plain ``RENAME KEY a TO b`` also works on tables, and is in ``statements.keys``.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Sequence
from itertools import compress
from typing import Final

from msgspec.structs import replace

from kvql import errors
from kvql.changes import of_table
from kvql.language.names import counted, sql_table
from kvql.language.namespace_options import SECRET
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import quote
from kvql_server.catalog.auth import WRITE
from kvql_server.catalog.records import NAMESPACE, Namespace, encode
from kvql_server.collections import kinds
from kvql_server.collections.base import Collection
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry, Page
from kvql_server.engines.sizes import entries_bytes
from kvql_server.model import write_metadata
from kvql_server.model.permitted_key_ranges import Range, prefix_end
from kvql_server.model.validation import is_head
from kvql_server.request.context import Call
from kvql_server.request.key_rule import KEYS, TEXT, check_keys, rule_of
from kvql_server.request.running_request import PIECE_ROWS
from kvql_server.request.value_rule import value_rule
from kvql_server.sql.scans.explain import Stage, explained, with_totals
from kvql_server.statements.keys import exists, missing
from kvql_server.statements.write.row_writer import make_room
from kvql_server.transaction import Transaction
from kvql_server.transaction.interfaces import Decided
from kvql_server.transaction.statement_writes import DELETED, INSERTED, UPDATED
from kvql_server.transaction.write_set import has_none

_CONFLICT_HINT: Final = "add ON CONFLICT DO NOTHING to skip existing keys, or ON CONFLICT DO UPDATE to replace them"


async def transfer(transaction: Transaction, call: Call) -> Result:
    """Execute the ``transfer`` command. The result counts the keys that were copied or renamed."""
    started = time.perf_counter()
    command = call.request.transfer
    if command.on_conflict not in pb.TransferCommand.OnConflict.values():
        raise errors.error(errors.INVALID, f"unknown ON CONFLICT action {command.on_conflict}")
    job = await _Transfer.open(transaction, call)
    if call.request.mode == pb.MODE_EXPLAIN:
        return explained(job.stages())
    async for page in job.source_pages():
        await job.write(page)
    if call.request.mode == pb.MODE_EXPLAIN_ANALYZE:
        return with_totals(job.stages(), job.count, started)
    return Result(row_count=job.count, notices=job.notices())


def _check_not_table(namespace: str, record: Namespace, command: pb.TransferCommand) -> None:
    if not (record.fields or record.query):
        return
    statement = f"{'RENAME' if command.is_rename else 'COPY'} {'PREFIX' if command.is_prefix else 'KEY'}"
    if command.is_rename and not command.is_prefix:
        statement += " with INTO or ON CONFLICT"
    raise errors.error(
        errors.WRONG_OBJECT,
        f"{namespace} is a table, and {statement} only works with namespaces of key-value pairs",
        hint="use INSERT … SELECT to copy rows, or UPDATE to change a primary key",
    )


class _Transfer:
    """One statement's source and target, and its progress."""

    def __init__(self, transaction: Transaction, call: Call, source: str, target: str, record: Namespace) -> None:
        self._transaction = transaction
        self._call = call
        self._command = command = call.request.transfer
        self._source = source
        self._target = target
        self._record = record
        """The catalog record of the target."""
        self._old = command.key
        self._new = command.new_key if command.HasField("new_key") else command.key
        self._new_item = 2 if command.HasField("new_key") else 1
        """The position of the operand that an error about a new key points to."""
        self._is_move = command.is_rename and source == target
        """Whether the history links each new key to the old one. It can only do so within a namespace."""
        self._creates_target = False
        self._skipped = 0
        self.count = 0

    @classmethod
    async def open(cls, transaction: Transaction, call: Call) -> _Transfer:
        """Check the user's privileges on both namespaces, and that neither of them is a table."""
        command = call.request.transfer
        source = call.namespace()
        target = call.namespace(command.namespace)
        record = await call.access.with_pairs(transaction, call.principal, source)
        _check_not_table(source, record, command)
        if command.is_rename:
            await call.access.existing(transaction, call.principal, source, WRITE)
        if not command.is_prefix:
            check_keys(transaction, source, record, [command.key])
        has_text_keys = record.options.get(KEYS) == TEXT
        is_secret = record.is_secret
        must_exist = call.request.needs_namespace
        record, is_new = await call.access.writable(transaction, call.principal, target, must_exist=must_exist)
        _check_not_table(target, record, command)
        if is_new and has_text_keys:  # otherwise the new namespace could reject the source's keys
            record = replace(record, options=record.options | {KEYS: TEXT})
        if is_new and is_secret:
            record = replace(record, options=record.options | {SECRET: True})
        if is_secret and not record.is_secret:
            message = f"cannot copy from secret namespace {source} into {target}, which is not secret"
            hint = f"make it secret first: ALTER NAMESPACE {sql_table(target)} SET (secret = TRUE)"
            raise errors.error(errors.NOT_READY, message, hint=hint)
        job = cls(transaction, call, source, target, record)
        job._creates_target = is_new
        return job

    def stages(self) -> list[Stage]:
        noun = "prefix" if self._command.is_prefix else "key"
        verb = "rename" if self._command.is_rename else "copy"
        return [
            Stage("read", f"{noun} {quote(self._old)} of namespace {self._source}"),
            Stage(verb, f"to {noun} {quote(self._new)} of namespace {self._target}", target=self._target),
        ]

    def notices(self) -> list[Notice]:
        if self._skipped and self._command.on_conflict == pb.TransferCommand.DO_NOTHING:
            return [Notice(f"{counted(self._skipped, 'key')} skipped, because the new key already exists")]
        if self._command.is_prefix and not (self.count or self._skipped) and self._old.endswith(("*", "%")):
            hint = f"a prefix has no wildcards, so use {quote(self._old.rstrip('*%'))}"
            if self._new != self._old and self._new.endswith(("*", "%")):
                hint += f" TO {quote(self._new.rstrip('*%'))}"
            return [Notice(f"no key starts with {quote(self._old)}", hint)]
        return []

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    async def source_pages(self) -> AsyncIterator[Page]:
        """Yield the pairs to transfer, as they were before the statement."""
        transaction = self._transaction
        if not self._command.is_prefix:
            self._check_new_keys([self._new])
            entry = await transaction.get(self._source, self._old)
            if entry is None:
                raise missing(self._old, 1)
            yield Page([self._old], [entry])
            return
        transaction.guard(self._source, self._old, prefix_end(self._old))
        before = transaction.reading.decided(self._source)
        size = PIECE_ROWS if self._call.work.yields else 4096
        for start, end in await self._ranges(before):
            async for page in transaction.look(self._source, start, end, decided=before):
                await self._call.work.turn()
                for at in range(0, len(page), size):
                    yield Page(page.keys[at : at + size], page.entries[at : at + size])

    async def _ranges(self, before: Decided) -> list[Range]:
        """Split the source keys into ranges, ordered so that each key is transferred before another takes its place.

        This matters if one prefix starts with the other. To rename ``a`` to ``ab``, the keys that start with ``abb``
        must go first, then the other keys with ``ab``, and then the rest. From ``ab`` to ``a``, the order is reversed.
        """
        shorter, longer = sorted((self._old, self._new), key=len)
        overlaps = self._source == self._target and shorter != longer and longer.startswith(shorter)
        prefix = self._old
        ranges: list[Range] = []
        while overlaps and await self._has_keys(inner := prefix + longer.removeprefix(shorter), before):
            ranges.append((prefix, inner))
            if (after := prefix_end(inner)) is not None and after != prefix_end(prefix):
                ranges.append((after, prefix_end(prefix)))
            prefix = inner
        ranges.append((prefix, prefix_end(prefix)))
        return ranges[::-1] if self._new == longer else ranges

    async def _has_keys(self, prefix: str, before: Decided) -> bool:
        async for page in self._transaction.look(self._source, prefix, prefix_end(prefix), decided=before):
            await self._call.work.turn()
            if page.keys:
                return True
        return False

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    async def write(self, page: Page) -> None:
        """Transfer some pairs. None of their new keys may be the old key of a pair that is still to come."""
        transaction = self._transaction
        cut = len(self._old)
        new_keys = [self._new + key[cut:] for key in page.keys]
        if self._creates_target:  # only now, so that a statement that finds no keys creates nothing
            await self._call.note_new_namespace(transaction, self._target)
            transaction.put(SYSTEM_NAMESPACE, NAMESPACE + self._target, encode(self._record), None)
            self._creates_target = False
        self._check_new_keys(new_keys)
        await make_room(transaction, self._call, len(page) * (2 if self._command.is_rename else 1))

        rivals: Sequence[Entry | None] = [None] * len(page)
        if not transaction.reading.lacks(self._target, new_keys):
            rivals = await transaction.get_many(self._target, new_keys)
        # collections and conflicts are handled one by one, and all other pairs together
        are_plain = [rival is None and not is_head(one.value) for one, rival in zip(page.entries, rivals, strict=True)]
        if not all(are_plain):
            for (key, entry), new_key, rival, is_plain in zip(page, new_keys, rivals, are_plain, strict=True):
                if not is_plain:
                    await self._call.work.turn()
                    await self._write_one(key, entry, new_key, rival)
            page = Page.of(compress(page, are_plain))
            new_keys = list(compress(new_keys, are_plain))
        if new_keys:
            await self._write_pairs(page, new_keys, INSERTED)

    def _check_new_keys(self, keys: Sequence[str]) -> None:
        rule_of(self._transaction, self._target, self._record).admit(keys, self._new_item)

    async def _write_one(self, key: str, entry: Entry, new_key: str, rival: Entry | None) -> None:
        """Transfer a collection, or a pair whose new key is already used by ``rival``."""
        transaction = self._transaction
        if rival is not None:
            if not self._may_replace(key, new_key):
                self._skipped += 1
                return
            if transaction.abilities.commits_bulk:
                transaction.writes.weigh_removed(transaction.storage(self._target), entries_bytes([rival]))
            if self._is_move:
                transaction.writing.count_unlisted(of_table(self._target, deleted=1))
        effect = INSERTED if rival is None else UPDATED
        if not is_head(entry.value):
            await self._write_pairs(Page([key], [entry]), [new_key], effect)
            return
        collection = await kinds.open_any(transaction, self._call, self._source, key, writes=self._command.is_rename)
        assert collection is not None
        await self._check_members(collection)
        row_facts = await transaction.writing.facts_of_move(self._source, key) if self._is_move else ""
        await kinds.copy(collection, self._target, new_key, row_facts)
        if transaction.statement_writes is not None:
            transaction.statement_writes.add(self._target, new_key, UPDATED if self._is_move else effect)
        self._finish(Page([key], [entry]))

    def _may_replace(self, key: str, new_key: str) -> bool:
        """Apply ON CONFLICT to a new key that exists. Raise 23505 if the statement has no such clause."""
        if self._command.on_conflict == pb.TransferCommand.FAIL:
            error = exists(new_key, self._new_item, _CONFLICT_HINT)
            if self._source != self._target:
                error.hint = f"the key is in namespace {self._target}; {error.hint}"
            raise error
        is_itself = (self._source, key) == (self._target, new_key)
        return self._command.on_conflict == pb.TransferCommand.DO_UPDATE and not is_itself

    async def _check_members(self, collection: Collection) -> None:
        rule = value_rule(self._record, self._call, of_members=True)
        if not self._is_move and collection.head.bytes > rule.limit.size:  # otherwise no member can be too large
            async for members in collection.pages():
                rule.check([value for _, value in members])

    async def _write_pairs(self, page: Page, new_keys: Sequence[str], effect: int) -> None:
        """Transfer pairs that aren't collections. ``effect`` is how they count in the target, unless they just move."""
        values = [entry.value for entry in page.entries]
        expiry_times = [entry.expires_at for entry in page.entries]
        row_facts: Sequence[str] = ()
        if self._is_move:
            row_facts = await self._facts_of_moves(page.keys)
            effect = UPDATED
        else:
            value_rule(self._record, self._call).check(values)
            if self._record.constraints:
                from kvql_server.statements.constraints.single_row_checks import check_documents

                check_documents(self._target, self._record.constraints, values)
        self._transaction.writing.put_many(self._target, new_keys, values, expiry_times, effect=effect, facts=row_facts)
        self._finish(page)

    async def _facts_of_moves(self, keys: Sequence[str]) -> list[str]:
        transaction = self._transaction
        if has_none(transaction.writes.of(transaction.storage(self._source)), keys):
            return [write_metadata.with_earlier_key(write_metadata.KEPT, key) for key in keys]
        return [await transaction.writing.facts_of_move(self._source, key) for key in keys]

    def _finish(self, page: Page) -> None:
        """Count pairs that now exist in the target, and delete the originals if the statement is a RENAME."""
        transaction = self._transaction
        self.count += len(page)
        if not self._command.is_rename:
            return
        if transaction.abilities.commits_bulk:
            storage = transaction.storage(self._source)
            transaction.writes.weigh_removed(storage, entries_bytes(page.entries), by_scan=self._command.is_prefix)
        transaction.writing.delete_many(self._source, page.keys, effect=None if self._is_move else DELETED)
