"""Record which versions of a key PURGE HISTORY has erased.

The history itself keeps no trace of an erased version, so the key would seem not to have existed at that time. The
system key ``erased_versions/STORAGE/KEY`` therefore lists the *gaps*: for each version, the revision that wrote it and
the one that replaced it. AS OF and undo consult the gaps, and fail if they need one of these versions.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import closing, suppress
from typing import Final, TypeAlias

from kvql import errors
from kvql.errors import Error
from kvql.language.names import KEY, short
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, quote
from kvql_server.catalog.records import ERASED_VERSIONS
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.request.context import Call
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.sql.expressions.decoding import alternatives, nodes_with
from kvql_server.transaction import Transaction

Gap: TypeAlias = tuple[int, int]
_CAUSE: Final = "erased by PURGE HISTORY"


def _prefix(storage: str) -> str:
    return f"{ERASED_VERSIONS}{storage}/"


def _gaps(entry: Entry | None) -> list[Gap]:
    if entry is None:
        return []
    assert isinstance(entry.value, Json)
    return [(written, replaced) for written, replaced in entry.value.load()]


def is_erased_at(entry: Entry, revision: int) -> bool:
    """Return whether the record of a key has a gap at a revision."""
    return any(written <= revision < replaced for written, replaced in _gaps(entry))


async def record(transaction: Transaction, storage: str, key: str, gaps: Iterable[Gap], oldest: int) -> None:
    """Add gaps to those of a key. Forget the ones that end before ``oldest``, the start of the history."""
    name = _prefix(storage) + key
    earlier = [gap for gap in _gaps(await transaction.get(SYSTEM_NAMESPACE, name)) if gap[1] > oldest]
    transaction.put(SYSTEM_NAMESPACE, name, Json.dump([list(gap) for gap in sorted({*earlier, *gaps})]), None)


async def forget(transaction: Transaction, storage: str, keys: set[str]) -> None:
    """Delete the gaps of keys that PURGE erases completely, because the records contain the keys."""
    for key in [key async for key, _ in _of_storage(transaction, storage) if key in keys]:
        transaction.delete(SYSTEM_NAMESPACE, _prefix(storage) + key)


async def _of_storage(transaction: Transaction, storage: str) -> AsyncIterator[tuple[str, Entry]]:
    prefix = _prefix(storage)
    async for page in transaction.look(SYSTEM_NAMESPACE, prefix, prefix_end(prefix)):
        for name, entry in page:
            yield name.removeprefix(prefix), entry


async def keys_at(call: Call, storage: str, revision: int) -> list[str]:
    """Return the keys whose version at a revision is erased."""
    if not call.engine.abilities.erases_rows:
        return []
    # An erasure also applies to the transactions that began before it.
    with closing(Transaction(call.engine, call.principal.name, tracked=False)) as newest:
        return [key async for key, entry in _of_storage(newest, storage) if is_erased_at(entry, revision)]


def not_excluded(call: Call, namespace: str, keys: list[str], condition: pb.Expression, now: int) -> list[str]:
    """Return the keys that a WHERE clause may choose, judging only by its conditions on the key."""
    for part in _conditions_on_key(condition):
        with suppress(Error):  # the statement itself reports a wrong condition
            builder = Builder(Scope(namespace), now, call.settings.expression_steps_max)
            holds = builder.compiled(builder.program(part, 0).code)
            keys = [key for key in keys if holds(key, None) is not False]
    return keys


def _conditions_on_key(condition: pb.Expression) -> Iterator[pb.Expression]:
    for part in alternatives(condition, pb.OP_AND) if count_steps(condition) else ():
        if all([name.lower() for name in node.parts] == [KEY] for node in nodes_with(part, (pb.OP_COLUMN,))):
            yield part


def missing_version(key: str, revision: int) -> Error:
    message = f"the value of key {quote(short(key))} at revision {revision} was {_CAUSE}"
    hint = f"choose a later revision, or leave the key out with WHERE key <> {quote(key)}"
    return errors.error(errors.COMPACTED, message, hint=hint)


async def check_undo(transaction: Transaction, call: Call, storage: str, revision: int) -> None:
    """Refuse to undo a commit that wrote or replaced an erased version, unless the statement skips conflicts."""
    command = call.request.restore_revision
    if not call.request.HasField("restore_revision") or command.on_conflict in (command.DO_NOTHING, command.KEEP_LATER):
        return
    async for _, entry in _of_storage(transaction, storage):
        if any(revision in gap for gap in _gaps(entry)):
            message = f"cannot undo revision {revision} because it needs a value that was {_CAUSE}"
            hint = "to undo only the other changes, add ON CONFLICT DO NOTHING"
            raise errors.error(errors.COMPACTED, message, hint=hint)
