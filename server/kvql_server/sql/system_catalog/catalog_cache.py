"""Cache each user's view of the catalog until a definition or a privilege changes.

Statements never invalidate the cache explicitly. A cached ``Schema`` has a fingerprint of the records from which it was
read, so it also notices rollbacks, undo, and the commits of other servers and programs.
"""

from __future__ import annotations

from collections.abc import Hashable
from contextlib import closing
from hashlib import blake2b
from typing import Final
from weakref import WeakKeyDictionary

from kvql.support.recent import Recent
from kvql_server.catalog.records import NAMESPACE, ROLE, SCHEMA, SEQUENCES, TYPE, USER, Catalog
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.request.context import Call
from kvql_server.sql.session_settings import is_of_dump
from kvql_server.sql.system_catalog.objects import Schema
from kvql_server.transaction import Transaction

_KEPT_MAX: Final = 16


class _Kept:
    """The schemas of one store. ``newest`` is the fingerprint after the commit with the revision ``changed``."""

    def __init__(self) -> None:
        self.changed: int | None = None
        self.newest = b""
        self.schemas: Recent[Hashable, Schema] = Recent(_KEPT_MAX)

    async def fingerprints(self, transaction: Transaction, call: Call) -> tuple[bytes, bytes]:
        """Return those of the transaction's own catalog, and of the newest one, which decides about its rights."""
        with closing(transaction.newest()) as reader:
            changed = reader.changed(SYSTEM_NAMESPACE)
            is_known = changed is not None and changed == self.changed
            newest = self.newest if is_known else await _fingerprint(reader, call)
        if newest != self.newest:
            self.schemas.clear()
        self.changed = changed
        self.newest = newest
        if changed is None or changed > transaction.revision or transaction.writes.of(SYSTEM_NAMESPACE):
            return await _fingerprint(transaction, call), newest
        return newest, newest


_KEPT: Final[WeakKeyDictionary[Catalog, _Kept]] = WeakKeyDictionary()


async def _fingerprint(transaction: Transaction, call: Call) -> bytes:
    """Hash the definitions and rights, without the counters of sequences. An uncommitted record has no revision."""
    digest = blake2b()
    for prefix in (NAMESPACE, SEQUENCES, SCHEMA, TYPE, USER, ROLE):
        async for page in transaction.look(SYSTEM_NAMESPACE, prefix, prefix_end(prefix)):
            await call.work.turn()
            digest.update(repr([(key, entry.revision or str(entry.value)) for key, entry in page]).encode())
    return digest.digest()


async def schema_for(transaction: Transaction, call: Call) -> Schema:
    """Return the catalog as a statement sees it. The transaction can commit even if it changes meanwhile."""
    kept = _KEPT.get(call.access.catalog) or _KEPT.setdefault(call.access.catalog, _Kept())
    path = call.lane.path
    is_dump = is_of_dump(call)
    with transaction.looking():
        subject = await call.access.subject(transaction, call.principal)
        state = await kept.fingerprints(transaction, call)
        key = state, subject, call.principal.local, call.dialect, path.searched, path.schemas, is_dump
        schema = kept.schemas.get(key) or await Schema.read(transaction, call, subject, is_for_dump=is_dump)
    kept.schemas[key] = schema
    return schema.for_statement(call)
