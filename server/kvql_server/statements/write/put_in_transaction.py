"""Carry out PUT, UPDATE and UPSERT in a transaction. A message can have many of them, a *run* (ADR 3)."""

from __future__ import annotations

from typing import Any, Final

from kvql.errors import Error
from kvql.result import Notice, Result
from kvql_server.catalog.records import CHECK, NAMESPACE, Namespace, encode
from kvql_server.engines.base import NEW_KEY, SYSTEM_NAMESPACE
from kvql_server.model.validation import head_error, is_head
from kvql_server.request.context import Call
from kvql_server.request.key_rule import padded
from kvql_server.sql.history import statement_text
from kvql_server.statements.keys import AT_ONCE_MAX, UPDATE_HINT, exists, many, missing
from kvql_server.statements.write.put_decoding import (
    PUT,
    UPDATE,
    UPSERT,
    Run,
    access,
    check,
    compute,
    read,
    type_change_error,
)
from kvql_server.transaction import Transaction
from kvql_server.transaction.statement_writes import INSERTED, UPDATED, UPSERTED

_MANY: Final = 16
_PAGE: Final = 4096
_EFFECTS: Final[dict[int, int]] = {PUT: INSERTED, UPDATE: UPDATED, UPSERT: UPSERTED}


async def write(transaction: Transaction, call: Call) -> Result:
    """Carry out the PUT, UPDATE or UPSERT statements of a request inside BEGIN … COMMIT. Stop at the first error."""
    run = await read(call)
    if run.count > 1:  # statements with one pair and with several have different texts
        for pairs in dict.fromkeys(run.sizes or ()):
            transaction.writes.record(statement_text.recorded(call, pairs))
    return await carry_out(transaction, call, run)


async def carry_out(transaction: Transaction, call: Call, run: Run) -> Result:
    """Carry out PUT, UPDATE or UPSERT statements of a message as if the client had sent only these."""
    namespace = call.namespace()
    record, new = await access(transaction, call, run, namespace)
    if transaction.writes.is_load:
        from kvql_server.statements.write import import_bulk_commits

        import_bulk_commits.check(transaction, call, namespace, record)
    run.keys = padded(record, run.keys)
    if new:
        transaction.put(SYSTEM_NAMESPACE, NAMESPACE + namespace, encode(record), None)
    if not run.reads_old:
        await _write_all(transaction, call, run, namespace, record)
        return Result(row_count=len(run.keys), completed=run.count)
    notices: list[Notice] = []
    # each statement must see the new values that the statements before it have written
    for index, bounds in enumerate(run.bounds()):
        statement = run.only(*bounds)
        from kvql_server.statements.write import read_modify_write

        notices += await read_modify_write.fill_in(transaction, call, statement, namespace, record.fields)
        await _write_all(transaction, call, statement, namespace, record, index)
    return Result(row_count=len(run.keys), completed=run.count, notices=notices)


async def _write_all(
    transaction: Transaction, call: Call, run: Run, namespace: str, record: Namespace, first: int = 0
) -> None:
    """Write the pairs of several PUT, UPDATE or UPSERT statements. An error contains the index of its statement in the
    message; ``first`` is the index of the first of these statements."""
    await compute(call, run, transaction.time)
    olds: list[Any] = []
    if run.mode != PUT and record.constraints and any(one.kind == CHECK for one in record.constraints):
        async for keys in call.work.pieces(list(run.keys)):
            olds += [entry and entry.value for entry in await transaction.reading.look_up(namespace, keys)]
    failures = await many(call, len(run.keys), check, transaction, call, run, namespace, record, olds)
    if run.mode != UPSERT:
        await transaction.reading.expect(namespace, run.keys)
    for index, (start, end) in enumerate(run.bounds()):
        try:
            if index and not index % AT_ONCE_MAX:
                await call.work.turn()
                await transaction.writing.spill_ahead(AT_ONCE_MAX, call.work)
            if index in failures:
                raise failures[index]
            await _write_statement(transaction, call, run, namespace, start, end)
            if (
                transaction.has_checks and transaction.is_block and call.request.HasField("write")
            ):  # a Redis command may have more writes
                from kvql_server.statements import constraints

                await constraints.finish(transaction, call)
            await transaction.check_unique(call.work.turn)
        except Error as e:
            e.statement = first + index
            raise


async def _put_objects(transaction: Transaction, call: Call, run: Run, namespace: str, expires_at: int | None) -> bool:
    """Write a PUT whose values are columns. Return False, and write nothing, if a key exists."""
    from kvql_server.statements.write.inserts.bulk_encoder import are_new

    if len(run.keys) < _MANY or not await are_new(transaction, call, namespace, run.keys):
        return False
    ends = () if expires_at is None else [expires_at] * len(run.keys)
    objects = run.values
    await transaction.writing.put_rows(
        namespace, run.keys, objects.texts, call.work, members=objects.members, ends=ends, origin=NEW_KEY
    )
    return True


async def _write_statement(
    transaction: Transaction, call: Call, run: Run, namespace: str, start: int, end: int
) -> None:
    expires_at = call.expires_at(run.ttl_ms)
    if type(run.values) is not list and await _put_objects(transaction, call, run, namespace, expires_at):
        return
    first = start
    size = AT_ONCE_MAX if call.work.yields else _PAGE
    if transaction.writes.is_load and not call.work.yields:  # one sorted batch needs no merge at the commit
        size = end - start
    while run.mode != UPDATE and end - first >= _MANY and not run.kept_expiry:
        last = min(end, first + size)
        await transaction.writing.spill_ahead(last - first, call.work)
        keys = run.keys[first:last]
        values = run.values[first:last]
        if run.mode == UPSERT and len(set(keys)) == len(keys):
            ends = [expires_at] * len(keys)
            transaction.writing.put_many(namespace, keys, values, ends, effect=UPSERTED, facts=run.facts[first:last])
        elif not transaction.writing.put_new(namespace, keys, values, expires_at):
            break
        await call.work.turn()
        first = last
    for item, at in enumerate(range(first, end), 1 + first - start):
        if not item % AT_ONCE_MAX:
            await call.work.turn()
        key = run.keys[at]
        if run.mode == UPDATE:
            entry = await transaction.get(namespace, key)
            if entry is None:
                raise missing(key, item, UPDATE_HINT)
            if is_head(entry.value):
                raise head_error(namespace, item)
            expires_at = entry.expires_at
            if error := type_change_error(call, run, at, entry.value):
                raise error
        elif run.mode == PUT and await transaction.get(namespace, key) is not None:
            raise exists(key, item)
        facts = run.facts[at] if run.facts else ""
        ends_at = run.kept_expiry.get(at, expires_at) if run.kept_expiry else expires_at
        transaction.put(namespace, key, run.values[at], ends_at, effect=_EFFECTS[run.mode], facts=facts)
