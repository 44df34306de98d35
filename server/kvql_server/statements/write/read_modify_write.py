"""Compute new values from old ones, as in ``UPDATE visits (value + 1)``.

The transaction that writes the new value has also read the old one. If another session changes the pair in between, the
transaction fails with a conflict and is repeated. So no increment is lost.
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from functools import partial
from typing import Final

from kvql.errors import Error
from kvql.language.names import sql_table
from kvql.result import Notice, WarningNotice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Value, literal, sum_in, type_of
from kvql_server.catalog.records import Field
from kvql_server.engines.base import Entry
from kvql_server.request.context import Call
from kvql_server.request.memory import Unwritten
from kvql_server.request.time_slices import aside
from kvql_server.sql import expressions
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions import Scope
from kvql_server.sql.expressions import text as sql
from kvql_server.sql.expressions.decoding import nodes_with
from kvql_server.sql.expressions.library.json_concatenation_guard import Glued, unglued
from kvql_server.statements.write.put_decoding import UPDATE, Run
from kvql_server.statements.write.put_values import lines_of, value_of
from kvql_server.statements.write.wrong_names import check_pair
from kvql_server.transaction import Transaction

_NUMBERS: Final = frozenset({int, float, Decimal})
_FROM_NOTHING: Final = "to start at 0, use coalesce(value, 0) instead of value"


async def fill_in(
    transaction: Transaction, call: Call, statement: Run, namespace: str, fields: Sequence[Field]
) -> list[Notice]:
    """Compute the new values that depend on old ones, as in ``UPDATE visits (value + 1)``. Store them in ``statement``,
    in place of their expressions. Return notices for likely mistakes."""
    notices: list[Notice] = []
    steps = 0
    statement.facts = facts = [""] * len(statement.keys)
    with Unwritten(call.lane.account) as unwritten:
        for at, (key, value) in enumerate(zip(statement.keys, statement.values, strict=True)):
            if type(value) is not pb.Expression:
                if len(statement.keys) == 1:
                    notices += _became_text(key, value, await transaction.get(namespace, key))
                continue
            statement.values[at] = None
            entry = await transaction.get(namespace, key)
            # an UPDATE of a missing key needs no new value: it fails later, with an error that names the key
            if entry is not None or statement.mode != UPDATE:
                scope = Scope(namespace, fields, nullable=entry is None)
                try:
                    new, facts[at], builder = await value_of(call, transaction.time, value, scope, key, entry)
                    if type(new) is Glued:
                        new = unglued(new, None if entry is None else entry.value, ())
                    check_pair(builder, value, key, None if entry is None else entry.value)
                    statement.values[at] = unwritten.add(new)
                except Error as e:
                    statement.fail(0, e, at, steps)
                    break
                describe = partial(lines_of, builder, value, transaction.storage(namespace))
                transaction.writes.record(await aside(call.work, count_steps(value), describe))
                notices += expressions.notices(builder)
                old = None if entry is None else entry.value
                if old is None and new is None:
                    notices.append(WarningNotice(f"key {key} had no value, so the result is NULL", _FROM_NOTHING))
                if builder.paths:
                    notices += _lost_fields(namespace, key, value, old, new)
            steps += count_steps(value)
    return notices


def _became_text(key: str, new: Value, entry: Entry | None) -> list[Notice]:
    """Return a notice if a number is replaced by a text that looks like a calculation, such as ``'value + 1'`` in
    quotes."""
    found = sum_in(new) if isinstance(new, str) else None
    if found is None or entry is None or type(entry.value) not in _NUMBERS:
        return []
    return [
        WarningNotice(
            f"the value of key {key} was {type_of(entry.value).name} and is now the string {literal(new)}",
            f"to evaluate an expression, put it in parentheses: (value {found[1]} {found[2]})",
        )
    ]


def _lost_fields(namespace: str, key: str, expression: pb.Expression, old: Value, new: Value) -> list[Notice]:
    """Return a notice if a JSON object is replaced by a value that was computed from one of its fields, so that the
    other fields are lost."""
    if type(old) is not Json or type(new) is Json:
        return []
    fields = [
        sql.text(node)
        for node in nodes_with(expression, (pb.OP_COLUMN,))
        if len(node.parts) > 1 or node.parts[0].lower() not in ("key", "value")
    ]
    change = f"SET {fields[0]} = {sql.text(expression)}" if fields else "SET field = …"
    return [
        WarningNotice(
            f"the value of key {key} was JSON and is now {type_of(new).name}",
            f"to change one field: UPDATE {sql_table(namespace)} {change} WHERE key = {literal(key)}",
        )
    ]
