"""Open the namespaces that a SELECT with JOIN reads. The module ``query.joins`` joins their pairs."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql_server.access.catalog import Namespace
from kvql_server.history import as_of
from kvql_server.query.joins import JOINS_MAX, Joined, finder
from kvql_server.request.context import Call
from kvql_server.statements.read.planner import bases
from kvql_server.transaction import Transaction


class Table(NamedTuple):
    """A namespace that a SELECT reads. ``reader`` reads its pairs: the current ones, or those of an earlier
    revision."""

    namespace: str
    record: Namespace
    reader: as_of.Reader


async def tables_of(
    transaction: Transaction, call: Call, namespace: str, record: Namespace, opened: ExitStack
) -> list[Table]:
    """Return the namespaces after FROM and JOIN. Raise 3F000 if one does not exist, or if the user may not read it. AS
    OF holds for all of them; ``opened`` closes what it reads."""
    command = call.request.select
    if command.history:
        raise errors.error(errors.NOT_SUPPORTED, "HISTORY OF cannot be joined")
    if len(command.joins) > JOINS_MAX:
        raise errors.error(errors.TOO_COMPLEX, f"a statement has at most {JOINS_MAX} JOIN clauses")
    found = [(namespace, record)]
    for item, join in enumerate(command.joins, 2):
        try:
            found.append((join.namespace, await call.access.existing(transaction, call.principal, join.namespace)))
        except Error as e:
            e.item = item
            raise
    if not command.HasField("as_of"):
        return [Table(name, one, transaction) for name, one in found]
    tables, base = [], bases(command)["as_of"]
    for name, one in found:
        reader = await as_of.as_of(transaction, call, name, one, command.as_of, base)
        opened.callback(reader.close)
        tables.append(Table(name, one, reader))
    return tables


def joined_of(tables: Sequence[Table], transaction: Transaction, call: Call) -> list[Joined]:
    """Return the namespaces after JOIN, with functions that look up their pairs."""
    return [
        Joined(
            name,
            join.alias or name,
            record.fields,
            finder(transaction, name) if reader is transaction else partial(reader.get_many, name),
        )
        for (name, record, reader), join in zip(tables[1:], call.request.select.joins, strict=True)
    ]
