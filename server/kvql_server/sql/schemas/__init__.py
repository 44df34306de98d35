"""Show the catalog as the read-only namespaces of ``pg_catalog``, ``information_schema`` and ``sqlite_master``.

Their rows are computed for each statement, from the records that its user may read. The SQL engine does the rest.
To add a namespace, declare it in ``layouts``. It is empty unless a function with ``rows_of`` fills it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from kvql import errors
from kvql.values.texts import shorten
from kvql_server.catalog.records import Field
from kvql_server.request.context import Call
from kvql_server.sql.schemas import activity, built_in, functions, pg_catalog, standard, user_defined
from kvql_server.sql.schemas.layouts import LAYOUTS
from kvql_server.sql.schemas.objects import ROWS, Schema
from kvql_server.transaction import Transaction

_SUBJECTS: Final = (activity, built_in, functions, pg_catalog, standard, user_defined)
"""The modules that define rows and functions when they are imported."""
_OF_SEQUENCE: Final = (Field("last_value", "bigint"), Field("log_cnt", "bigint"), Field("is_called", "boolean"))
_WITH_COLUMNS: Final = ("pg_attribute", "information_schema.columns")


async def load(transaction: Transaction, call: Call) -> Schema:
    """Read the catalog for a statement, unless this is done. Its functions find it in ``call.schema``."""
    schema: Schema | None = call.schema
    if schema is None:
        schema = call.schema = await Schema.read(transaction, call)
    return schema


def _usual(name: str) -> str:
    return name.lower().removeprefix("pg_catalog.").replace("sqlite_schema", "sqlite_master")


def exists(name: str) -> bool:
    """Return whether the catalog has a namespace with this name."""
    return _usual(name) in LAYOUTS


async def opened(
    transaction: Transaction, call: Call, name: str
) -> tuple[Sequence[Field], Sequence[tuple[Any, ...]]] | None:
    """Return the columns and rows of a namespace of the catalog, or None if there is none with this name. The last
    column is not a part of ``*``."""
    name = _usual(name)
    layout = LAYOUTS.get(name)
    if layout is None and name.startswith(("information_schema.", "pg_stat_", "pg_statio_")):
        hint = "SELECT relname FROM pg_class lists the catalog; see also SHOW SESSIONS and SHOW STATUS"
        raise errors.error(errors.NOT_SUPPORTED, f"{shorten(name)} is not supported", hint=hint)
    if layout is None:
        return None
    schema = await load(transaction, call)
    if name in _WITH_COLUMNS and call.dialect.types_documents:
        await schema.add_members(transaction, call)
    if name == "pg_sequences":
        await schema.add_counters(transaction, schema.sequences)
    rows = []
    for values in ROWS[name](schema) if name in ROWS else ():
        await call.work.turn()
        rows.append(layout.row(values))
    return (*layout.fields, Field("tableoid", "oid")), [*rows, *built_in.rows(name)]


async def of_sequence(
    transaction: Transaction, call: Call, name: str
) -> tuple[Sequence[Field], Sequence[tuple[Any, ...]]] | None:
    """Return the state of a sequence as one row, or None if the user may not see it."""
    schema = await load(transaction, call)
    for oid, one in schema.sequences.items():
        if schema.relations[oid].full_name == name:
            await schema.add_counters(transaction, [oid])
            last = schema.counters.get(oid, one.start - one.increment)
            is_called = oid in schema.counters and one.minimum <= last <= one.maximum
            return _OF_SEQUENCE, [(last if is_called else last + one.increment, 0, is_called)]
    return None
