"""Define the errors of transactions that cannot be committed. They contain only what the user may see."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvql import errors
from kvql.errors import Error
from kvql_server.engines.base import SYSTEM_NAMESPACE, Conflict, Duplicate, IndexUnchanged, NoDuplicates, RangeUnchanged
from kvql_server.model.permitted_key_ranges import Reach

if TYPE_CHECKING:
    from kvql_server.transaction import Transaction


def duplicate_error(duplicate: Duplicate, reach: Reach | None) -> Error:
    """Return the error 23505: a unique index forbids a write. ``reach`` says which keys the user may read; None means
    all keys. If the other pair with the same values is hidden from the user, the error does not contain the values."""
    index = duplicate.index
    hidden = reach is not None and reach.hides(duplicate.other)
    return errors.error(
        errors.KEY_EXISTS,
        f'duplicate key value violates unique constraint "{index.title}"',
        hint=None if hidden else f"a pair with {index.shown(duplicate.value)} already exists",
    ).about(constraint=index.title)


def conflict_error(conflict: Conflict, transaction: Transaction) -> Error:
    """Return the error 40001: another commit has changed what the transaction had read. The error names only what the
    user may see."""
    guard = conflict.guard
    namespace = transaction.name(guard.namespace)
    if guard.namespace == SYSTEM_NAMESPACE:
        what = "a namespace or a user changed"
    elif isinstance(guard, RangeUnchanged | IndexUnchanged | NoDuplicates):
        what = f"pairs in namespace {namespace} changed"
    else:
        what = f"key {guard.key!r} in namespace {namespace} changed"
    return changed_error(what, transaction)


def changed_error(what: str, transaction: Transaction) -> Error:
    hint = "nothing was applied; run the transaction again"
    if transaction.is_block and not transaction.reads_committed:
        hint += ", or choose READ COMMITTED (see --isolation, or isolation= in Python)"
    return errors.error(errors.CONFLICT, f"could not serialize access: {what} concurrently", hint=hint)
