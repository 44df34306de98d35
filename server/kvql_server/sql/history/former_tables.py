"""Find the table that had a name at the time of an AS OF clause, if that table has been dropped or renamed since.

Suppose that a test suite has dropped and recreated ``readings`` three times. The dropped tables can be restored for a
while, so their rows are still stored, and ``readings AS OF REVISION 5`` reads the one that had the name then, with the
columns that it had. Grants end with a DROP, so only its owner and administrators may read a former table. They could
restore it anyway. For everyone else, nothing shows that it exists.

A statement may use the present table and several former ones together, as in ``INSERT INTO t SELECT * FROM t AS OF …``.
The transaction therefore opens each former table under a private name, which no real table can have.

If the present table already existed under another name, AS OF reads the present table. HISTORY OF, views and
``RESTORE FROM … AS OF`` always use the present table, but SHOW DIFF FROM works like AS OF.
"""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from kvql import errors
from kvql.errors import Error
from kvql.language.full_names import is_temporary
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import NAMESPACE, Namespace, decode_entry
from kvql_server.engines.base import SYSTEM_NAMESPACE, Compacted
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.request.context import Call
from kvql_server.sql.context import sql_context
from kvql_server.sql.history import as_of
from kvql_server.transaction import Transaction


class FormerTable(NamedTuple):
    """A former table, with the private name under which the transaction has opened it."""

    private_name: str
    record: Namespace
    revision: int
    """A revision at which the table had its name."""


async def find(
    transaction: Transaction, call: Call, name: str, present: Namespace | None, clause: pb.AsOf, base: int
) -> FormerTable | None:
    """Open the former table that a name stood for, or return None if there is none that the user may restore.

    ``present`` is the table that has the name now, if the user may read it. ``base`` is as for ``as_of.as_of``.
    """
    if is_temporary(name) or not transaction.abilities.has_history:
        return None
    revision = await as_of.catalog_revision(transaction, call, clause, base)
    then = None if revision is None else await _record_at(call, name, revision)
    if revision is None or then is None or then.view is not None:
        return None
    identity = then.identity(name)
    if present is not None and present.identity(name) == identity:
        return None
    record = await _restorable(transaction, call, identity)
    if record is None:
        return None
    storage, since = identity
    private_name = f"{name} (created after revision {since})"
    record = replace(record, storage=storage)
    transaction.open(private_name, storage, None, record.conversion)
    if (constants := sql_context(call).constants) is not None:  # the table may be restored or purged at any time
        constants.is_reusable = False
    return FormerTable(private_name, record, revision)


async def read(
    transaction: Transaction, call: Call, name: str, table: FormerTable, clause: pb.AsOf, base: int
) -> as_of.AsOf:
    """Return a reader for a former table at the time of the clause. Close the reader after use."""
    try:
        if table.record.is_secret:
            transaction.names.secrets.setdefault(table.private_name, {})
        return await as_of.as_of(transaction, call, table.private_name, table.record, clause, base)
    except Error as e:
        if e.sqlstate == errors.COMPACTED:  # the usual hint would alter the present table
            e.hint = f"the {table.record.noun} that was named {name} at the time no longer has history for that point"
        raise


async def _record_at(call: Call, name: str, revision: int) -> Namespace | None:
    """Return the record that a name had at a revision, or None if it had none or that is no longer known."""
    oldest, _ = await call.engine.find_oldest(SYSTEM_NAMESPACE)
    if revision < oldest:
        return None
    snapshot = call.engine.snapshot(revision, pause=call.work.turn)
    try:
        entry = await snapshot.get(SYSTEM_NAMESPACE, NAMESPACE + name)
    except Compacted:
        return None
    finally:
        snapshot.close()
    return None if entry is None else decode_entry(entry, Namespace)


async def _restorable(transaction: Transaction, call: Call, identity: tuple[str, int]) -> Namespace | None:
    """Return the present record of a table, if the user owns it or is an administrator. A purged table has none."""
    async for _, dropped in call.access.dropped(transaction, call.principal):
        await call.work.turn()
        if (dropped.namespace.storage, dropped.namespace.since) == identity:
            return dropped.namespace
    # it may have been renamed, or restored under another name
    subject = await call.access.subject(transaction, call.principal)
    async for page in transaction.look(SYSTEM_NAMESPACE, NAMESPACE, prefix_end(NAMESPACE)):
        for key, entry in page:
            await call.work.turn()
            record = decode_entry(entry, Namespace)
            if record.identity(key.removeprefix(NAMESPACE)) == identity:
                return record if subject.is_admin or subject.owns(record) else None
    return None
