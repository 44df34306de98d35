"""Carry out the statements that name their keys: GET, HAS, DELETE, RENAME KEY, EXPIRE and PERSIST. PUT, UPDATE and
UPSERT are in the module ``put_in_transaction``."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from functools import partial
from typing import Any, Final, TypeVar

from kvql import errors
from kvql.errors import Error, Reason
from kvql.result import Result, ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type, from_micros
from kvql_server.catalog.auth import WRITE
from kvql_server.catalog.records import Namespace
from kvql_server.engines.base import Entry
from kvql_server.model import validation
from kvql_server.model.permitted_key_ranges import denied
from kvql_server.model.validation import KeyRule
from kvql_server.request import expiry_column
from kvql_server.request.context import Call
from kvql_server.request.key_rule import check_keys, padded, rule_of
from kvql_server.statements.returned_pairs import ReturnedPairs
from kvql_server.transaction import Transaction
from kvql_server.transaction.key_pages import FEW_KEYS
from kvql_server.transaction.read_digest import EXISTENCE, VALUE, VALUE_AND_EXPIRY

T = TypeVar("T")

ERRORS_MAX: Final = 100
"""The maximum number of errors that the server returns for one message. Further errors are only counted."""
AT_ONCE_MAX: Final = 256
"""The number of keys that a statement processes before it lets other requests run. If each key is a commit of its own,
this takes about 1 ms."""
PUTS_AT_ONCE_MAX: Final = 2_048
"""The number of PUT statements that the server carries out before it lets other requests run. This takes about 2 ms."""
READ_HINT: Final = "use HAS to check whether a key exists, or SHOW KEYS to list all keys"
UPDATE_HINT: Final = "use PUT to insert a new pair, or UPSERT to insert or replace one"
DELETE_HINT: Final = "to ignore missing keys, use DELETE FROM … WHERE key IN (…)"
RESTORE_HINT: Final = "the key did not exist at that point either"
KEY_VALUE: Final = (ResultColumn("key", Type.TEXT), ResultColumn("value", None))
KEY_EXISTS: Final = (ResultColumn("key", Type.TEXT), ResultColumn("exists", Type.BOOLEAN))


async def many(call: Call, count: int, function: Callable[..., T], *arguments: Any) -> T:
    """Call a function that decodes or checks ``count`` keys, and return its result. If there are many, it runs in a
    thread, so that other requests can run meanwhile."""
    return await call.work.aside(function, *arguments) if count > PUTS_AT_ONCE_MAX else function(*arguments)


async def get(transaction: Transaction, call: Call) -> Result:
    """Carry out ``GET k, …``: return a row for each key, in the order of the keys. Raise 02000 if a key does not
    exist."""
    if call.request.get.each:
        return await _get_each(transaction, call, call.request.get.keys)
    namespace, _, keys = await _opened(transaction, call, call.request.get.keys)
    if transaction.names.secrets:
        transaction.names.note_secret_reads(namespace, keys)
    if transaction.digest is not None:
        transaction.digest.add_keys(transaction.storage(namespace), returned_fields(call), keys)
    marks = call.marks(transaction, namespace)
    if len(keys) == 1 and not call.request.tell_expiry:
        entry = await transaction.get(namespace, keys[0])
        if marks is not None:
            marks.note(keys[0], entry)
        if entry is None:
            raise missing(keys[0], 1)
        return Result(KEY_VALUE, [(keys[0], entry.value)], 1, revision=_shown(transaction, call, entry.revision))
    returned = ReturnedPairs(transaction, call, namespace)
    async for at, some, entries in _read(transaction, call, namespace, keys):
        if marks is not None:
            marks.note_all(some, entries)
        if None in entries:
            raise missing(some[entries.index(None)], at + entries.index(None) + 1)
        returned.extend(zip(some, entries, strict=True))
    return Result(columns_of(call), await returned.rows(partial(rows_of, call)), len(keys))


async def _opened(
    transaction: Transaction, call: Call, keys: Sequence[str], *, writes: bool = False
) -> tuple[str, Namespace, Sequence[str]]:
    """Check the user's rights and the keys. Return the namespace in use, its record, and the keys that are meant."""
    namespace = call.namespace()
    if writes:
        record = await call.access.existing(transaction, call.principal, namespace, WRITE)
    else:
        record = await call.access.with_pairs(transaction, call.principal, namespace)
    await many(call, len(keys), check_keys, transaction, namespace, record, keys := padded(record, keys))
    return namespace, record, keys


async def _read(
    transaction: Transaction, call: Call, namespace: str, keys: Sequence[str]
) -> AsyncIterator[tuple[int, Sequence[str], list[Entry | None]]]:
    """Read the pairs of many keys in several parts, and let other requests run in between. Yield three things for each
    part: the index of its first key, its keys, and their entries in the store."""
    if len(keys) <= FEW_KEYS:
        yield 0, keys, await transaction.get_many(namespace, keys)
        return
    at = 0
    async for some in transaction.reading.key_pages(namespace, keys, AT_ONCE_MAX):
        if at:
            await call.work.turn()
        yield at, some, await transaction.get_many(namespace, some)
        at += len(some)


def columns_of(call: Call) -> tuple[ResultColumn, ...]:
    return (*KEY_VALUE, expiry_column.COLUMN) if call.request.tell_expiry else KEY_VALUE


def returned_fields(call: Call) -> str:
    """Return the fields that ``rows_of`` shows, for the read digest."""
    return VALUE_AND_EXPIRY if call.request.tell_expiry else VALUE


def rows_of(call: Call, pairs: Iterable[tuple[str, Any]]) -> list[tuple[Any, ...]]:
    """Return keys and their entries as rows, with the times of expiry if the client has asked for them."""
    if call.request.tell_expiry:
        return [(key, one.value, None if one.expires_at is None else from_micros(one.expires_at)) for key, one in pairs]
    return [(key, one.value) for key, one in pairs]


async def _get_each(transaction: Transaction, call: Call, keys: Sequence[str]) -> Result:
    """Carry out many GET statements that a client has sent in one message, each with one key. Return a row for each
    existing key and an error for each missing one."""
    namespace = call.namespace()
    record = await call.access.with_pairs(transaction, call.principal, namespace)
    keys = padded(record, keys)
    if not keys:
        check_keys(transaction, namespace, record, keys)
    if transaction.names.secrets:
        transaction.names.note_secret_reads(namespace, keys)
    if transaction.digest is not None:
        transaction.digest.add_keys(transaction.storage(namespace), VALUE, keys)
    rule: KeyRule | None = None
    returned = ReturnedPairs(transaction, call, namespace)
    failures: list[Error] = []
    denials = 0
    newest = 0
    marks = call.marks(transaction, namespace)
    async for at, some, entries in _read(transaction, call, namespace, keys):
        if marks is not None:
            marks.note_all(some, entries)
        found = []
        for index, (key, entry) in enumerate(zip(some, entries, strict=True), at):
            if entry is not None:
                found.append((key, entry))
                newest = max(newest, entry.revision)
            elif len(failures) < ERRORS_MAX:
                rule = rule or rule_of(transaction, namespace, record)._replace(new=False)
                is_hidden = transaction.names.hides(transaction.storage(namespace), key)
                error = validation.key_error(key, 1, rule) or (denied(namespace, key) if is_hidden else missing(key, 1))
                error.statement = index
                if call.lane.transaction is not None or call.request.on_error == pb.ON_ERROR_STOP:
                    raise error
                failures.append(error)
                denials += error.sqlstate == errors.PERMISSION_DENIED
            elif transaction.names.hides(transaction.storage(namespace), key):
                denials += 1
        returned.extend(found)
    count = len(returned.pairs)
    rows = await returned.rows(lambda pairs: [(key, one.value) for key, one in pairs])
    result = Result(KEY_VALUE, rows, count, completed=count, failed=len(keys) - count, errors=failures, denied=denials)
    if not failures:
        result.revision = _shown(transaction, call, newest)
    return result


def _shown(transaction: Transaction, call: Call, newest: int) -> int:
    """Return the newest revision that a result of GET shows: ``newest``, which is that of its pairs, or that of the
    user's rights. The server can send the result as soon as this revision is on the disk."""
    if call.principal.local:
        return transaction.revision
    return min(transaction.revision, max(newest, call.access.catalog.newest))


async def has(transaction: Transaction, call: Call) -> Result:
    """Carry out ``HAS k, …``: return for each key whether it exists."""
    namespace, _, keys = await _opened(transaction, call, call.request.has.keys)
    if transaction.digest is not None:
        transaction.digest.add_keys(transaction.storage(namespace), EXISTENCE, keys)
    transaction.will_read(())
    rows: list[tuple[str, bool]] = []
    async for _, some, entries in _read(transaction, call, namespace, keys):
        rows += [(key, entry is not None) for key, entry in zip(some, entries, strict=True)]
    return Result(KEY_EXISTS, rows, len(rows))


async def delete(transaction: Transaction, call: Call) -> Result:
    """Carry out ``DELETE k, …``: delete the pairs and return them. Every key must exist when it is deleted, so it is an
    error to name a key twice. A secret namespace only returns the count, because nobody has asked for the values."""
    namespace, record, keys = await _opened(transaction, call, call.request.delete.keys, writes=True)
    if transaction.digest is not None:
        transaction.digest.add_keys(transaction.storage(namespace), returned_fields(call), keys)
    # an ordinary commit holds the old values anyway, and a block cannot renew a snapshot that a result reads
    may_drop = transaction.abilities.commits_bulk and not transaction.is_block
    returned = ReturnedPairs(transaction, call, namespace, may_drop=may_drop)
    size = reply_bytes = 0
    async for some in transaction.reading.key_pages(namespace, keys, AT_ONCE_MAX):
        if returned.pairs:
            await call.work.turn()
        pairs = []
        await transaction.reading.expect(namespace, some)
        for item, key in enumerate(some, len(returned.pairs) + 1):
            entry = await transaction.get(namespace, key)
            if entry is None:
                raise missing(key, item, DELETE_HINT)
            transaction.delete(namespace, key)
            pairs.append((key, entry))
            size += len(key) + (len(entry.value) if isinstance(entry.value, str | bytes) else 32)
        reply_bytes = call.work.check_reply(rows_of(call, pairs), reply_bytes)
        returned.extend(pairs)
    if size > call.settings.transaction_bytes_max:
        raise errors.error(
            errors.LIMIT, "the deleted pairs are too large to be returned", hint="delete fewer keys in one statement"
        )
    if returned.dropped_bytes:
        call.work.lengthen()
        transaction.writes.weigh_removed(transaction.storage(namespace), returned.dropped_bytes, by_scan=True)
        await transaction.writing.spill_ahead(0, call.work)
    if record.is_secret:
        return Result(row_count=len(keys))
    return Result(columns_of(call), await returned.rows(partial(rows_of, call), commits=True), len(keys))


async def rename(transaction: Transaction, call: Call) -> Result:
    """Carry out ``RENAME KEY a TO b``. In the history and for WATCH, this is a deletion and a new pair with the same
    revision."""
    namespace, record, [key] = await _opened(transaction, call, [call.request.rename.key], writes=True)
    [new_key] = padded(record, [call.request.rename.new_key])
    rule_of(transaction, namespace, record).admit((new_key,), 2)
    entry = await transaction.get(namespace, key)
    if entry is None:
        raise missing(key, 1)
    if await transaction.get(namespace, new_key) is not None:
        raise exists(new_key, 2)
    if validation.is_head(entry.value):
        await _rename_collection(transaction, call, namespace, key, new_key)
        return Result(row_count=1)
    facts = await transaction.writing.facts_of_move(namespace, key)
    effect = transaction.writing.move_from(namespace, key)
    transaction.writing.move_to(namespace, new_key, entry.value, entry.expires_at, effect, facts)
    return Result(row_count=1)


async def _rename_collection(transaction: Transaction, call: Call, namespace: str, key: str, new_key: str) -> None:
    from kvql_server.collections import kinds

    source = await kinds.open_any(transaction, call, namespace, key, writes=True)
    assert source is not None
    await kinds.rename(source, new_key)


async def expire(transaction: Transaction, call: Call) -> Result:
    """Carry out EXPIRE, which sets the time to live of a pair, or PERSIST, which removes it. Clients send PERSIST as an
    EXPIRE with the time 0."""
    from kvql_server.model.write_metadata import KEPT

    command = call.request.expire
    if command.ttl_ms:
        validation.check_ttl(command.ttl_ms)
    namespace, _, [key] = await _opened(transaction, call, [command.key], writes=True)
    entry = await transaction.get(namespace, key)
    if entry is None:
        raise missing(key, 1)
    transaction.put(namespace, key, entry.value, call.expires_at(command.ttl_ms), facts=KEPT)
    return Result(row_count=1)


def missing(key: str, item: int, hint: str = READ_HINT) -> Error:
    error = errors.error(errors.NO_SUCH_KEY, f"key does not exist: {key}", hint=hint, item=item, part=pb.PART_KEY)
    return error.about(reason=Reason.KEY_NOT_FOUND, subject=key)


def exists(
    key: str, item: int, hint: str = "use UPDATE to replace the value, or UPSERT to insert or replace it"
) -> Error:
    error = errors.error(errors.KEY_EXISTS, f"key already exists: {key}", hint=hint, item=item, part=pb.PART_KEY)
    return error.about(reason=Reason.KEY_EXISTS, subject=key)
