"""Apply the namespace option ``keys``, which decides whether keys may contain dots and spaces.

Without this option, keys may not contain them. A new namespace copies the server's setting into its own option. So a
later change of the server's setting never makes an existing key invalid.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvql import errors
from kvql.language.names import sql_table
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type, quote
from kvql_server.catalog.records import Namespace
from kvql_server.model import validation
from kvql_server.model.validation import KeyRule
from kvql_server.request.context import Call
from kvql_server.transaction import Transaction

KEYS: Final = "keys"
WORD: Final = "word"
TEXT: Final = "text"
ANY: Final = "any"
"""The rule for pairs of a foreign store, whose keys exist already. No statement can set it."""


def allows_text(record: Namespace) -> bool:
    """Return whether the keys of a namespace may contain dots and inner spaces."""
    return record.options.get(KEYS) in (TEXT, ANY)


def padded(record: Namespace | None, keys: Sequence[str]) -> Sequence[str]:
    """Return the keys that a user means. In a table whose primary key is one integer, ``42`` is ``000000000042``."""
    if record is None or not record.keyed or padded_column(record) is None:
        return keys
    return [key.zfill(12) if key.isascii() and key.isdigit() else key for key in keys]


def padded_column(record: Namespace) -> str | None:
    """Return the name of a table's primary key if it is one integer, so that the keys are padded with zeros."""
    if not record.keyed or (primary := record.primary_key) is None:
        return None

    from kvql.values.sql_types import named  # a program without tables starts without it

    types = [named(field.type).stored for field in record.fields if field.name in primary.columns]
    return primary.columns[0] if types == [Type.INTEGER] else None


def rule_of(transaction: Transaction, namespace: str, record: Namespace) -> KeyRule:
    """Return the rule that the keys of a namespace must satisfy. The namespace may also be one that the running
    statement is about to create."""
    if allows_text(record):
        return KeyRule(text=True)
    # ``since`` is the revision before the namespace was created. So if it is the revision of this transaction, the
    # namespace does not exist yet, and this statement will create it.
    exists = record.since < transaction.revision
    change = (
        f"ALTER NAMESPACE {sql_table(namespace)} SET" if exists else f"CREATE NAMESPACE {sql_table(namespace)} WITH"
    )
    return KeyRule(False, f"{change} (keys = 'text')")


def check_keys(
    transaction: Transaction, namespace: str, record: Namespace, keys: Sequence[str], *, new: bool = False
) -> None:
    """Raise 22023 for the first key that the namespace does not allow, and 42501 for one that the user may not read.
    ``new`` is true if the statement creates the pairs."""
    if (new or record.options.get(KEYS) != ANY) and not validation.keys_are_valid(keys, allows_text(record), new):
        validation.check_keys(keys, rule_of(transaction, namespace, record)._replace(new=new))
    if transaction.names.reaches:
        transaction.names.check_lookup(namespace, keys)


async def change_rule(transaction: Transaction, call: Call, namespace: str, record: Namespace, *, text: bool) -> None:
    """Check that all existing keys are allowed by the new value of the option ``keys``. Raise 22023 for the first one
    that is not. If another session inserts a key meanwhile, the transaction fails with a conflict."""
    if text == allows_text(record):
        return
    async for page in transaction.scan(namespace, order="any"):
        await call.work.turn()
        if not page.keys or validation.keys_are_valid(page.keys, text):
            continue
        key = next(key for key in page.keys if not validation.keys_are_valid((key,), text))
        listing = f"SELECT key FROM {sql_table(namespace)} WHERE key LIKE '%.%' OR key LIKE '% %'"
        raise errors.error(
            errors.INVALID,
            f"cannot set keys = '{TEXT if text else WORD}', because existing key {quote(key)} would be invalid",
            hint=None if text else f"to list such keys: {listing}",
            part=pb.PART_OPTION_VALUE,
        )
