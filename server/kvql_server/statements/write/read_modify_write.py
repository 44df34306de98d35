"""Compute new values from old ones, as in ``UPDATE visits (value + 1)``.

The transaction that writes the new value has also read the old one. If another session changes the pair in between, the
transaction fails with a conflict and is repeated. So no increment is lost.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from kvql.errors import Error
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Value
from kvql_server.catalog.records import Field
from kvql_server.model.validation import is_head
from kvql_server.request.context import Call
from kvql_server.request.memory import Unwritten
from kvql_server.request.time_slices import aside
from kvql_server.sql import expressions
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions import Scope
from kvql_server.sql.expressions.library.json_concatenation_guard import Glued, unglued
from kvql_server.statements.write.put_decoding import UPDATE, Run, keeps_expiry, names_columns
from kvql_server.statements.write.put_values import lines_of, value_of
from kvql_server.statements.write.wrong_names import check_pair
from kvql_server.transaction import Transaction


async def fill_in(
    transaction: Transaction, call: Call, statement: Run, namespace: str, fields: Sequence[Field]
) -> list[Notice]:
    """Compute the new values that depend on old ones, as in ``UPDATE visits (value + 1)``. Store them in ``statement``,
    in place of their expressions. Return their notices."""
    notices: list[Notice] = []
    steps = 0
    statement.facts = facts = [""] * len(statement.keys)
    statement.kept_expiry = kept_expiry = {}
    with Unwritten(call.lane.account) as unwritten:
        for at, (key, value) in enumerate(zip(statement.keys, statement.values, strict=True)):
            if type(value) is not pb.Expression:
                continue
            statement.values[at] = None
            entry = await transaction.get(namespace, key)
            if entry is not None and keeps_expiry(call, call.statement.write, value):
                kept_expiry[at] = entry.expires_at
            # an UPDATE of a missing key needs no new value: it fails later, with an error that names the key
            if entry is not None or statement.mode != UPDATE:
                scope = Scope(namespace, fields, nullable=entry is None)
                try:
                    new, facts[at], builder = await value_of(call, transaction.time, value, scope, key, entry)
                    if type(new) is Glued:
                        new = unglued(new, None if entry is None else entry.value, ())
                    old = None if entry is None else entry.value
                    check_pair(builder, value, key, old)
                    if names_columns(value) and _may_lose(old, new):
                        from kvql_server.statements.write.type_changes import check_computed

                        check_computed(call, "UPDATE" if statement.mode == UPDATE else "UPSERT", key, value, old, new)
                    statement.values[at] = unwritten.add(new)
                except Error as e:
                    statement.fail(0, e, at, steps)
                    break
                describe = partial(lines_of, builder, value, transaction.storage(namespace))
                transaction.writes.record(await aside(call.work, count_steps(value), describe))
                notices += expressions.notices(builder)
            steps += count_steps(value)
    return notices


def _may_lose(old: Value, new: Value) -> bool:
    """Return whether a new value needs the checks of ``type_changes``."""
    if is_head(old):  # collections have their own errors
        return False
    return (old is None and new is None) or (type(old) is Json) != (type(new) is Json)
