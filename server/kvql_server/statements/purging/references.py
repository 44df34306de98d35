"""Find the earlier states that reference erased rows by a foreign key. They contain values of these rows.

A deleted row that referenced one to its end is erased, too, unless ON DELETE would have kept it. All other rows stay,
and only lose the reference in their history.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from kvql_server.catalog.records import CHECK, SET_DEFAULT, SET_NULL, Constraint, Namespace
from kvql_server.sql.expressions.access_path import FULL
from kvql_server.statements.constraints.row_lookup import Table, Values, values_of
from kvql_server.statements.purging.plan import Plan
from kvql_server.statements.purging.row_lifetimes import NOW, Life, Past, State


class Referenced:
    """The values that some erased lives have had in the columns of a foreign key. A later row may have them again."""

    def __init__(self, key: Constraint) -> None:
        self.key = key
        self._times: dict[Values, list[tuple[int, int]]] = {}

    async def add(self, past: Past, table: Table, lives: Iterable[Life]) -> None:
        for life in lives:
            await past.work.turn()
            found = _values(past, table, [state.entry for state in life.states], self.key.parent_columns)
            begun = life.created
            for at, (state, values) in enumerate(zip(life.states, found, strict=True), 1):
                if found[at : at + 1] != [values]:
                    if None not in values:
                        self._times.setdefault(values, []).append((begun, state.end))
                    begun = state.end

    def holds(self, values: Values, end: int) -> bool:
        """Return whether a state that had these values until the revision ``end`` has referenced one of the lives."""
        return any(first < end <= last for first, last in self._times.get(values, ()))


async def follow(referenced: Referenced, plan: Plan, table: Table, changed: Sequence[str]) -> list[Life]:
    """Add the references in one table to its plan, and return the lives that it newly erases. ``changed`` has the keys
    of the present rows that the statement has changed by ON DELETE."""
    past, key = plan.past, referenced.key
    keys = set(changed)
    present = set(changed)
    async for page in past.former(FULL):
        async for piece in past.work.pieces(list(page.entries)):
            found = _values(past, table, [step.previous for step in piece], key.columns)
            keys.update([one.key for one, row in zip(piece, found, strict=True) if referenced.holds(row, one.revision)])
    await past.load(keys)
    orphans = []
    for life in [life for name in sorted(keys) for life in past.lives(name) if life not in plan.lives]:
        await past.work.turn()
        states = [state for state in life.states if state.end != NOW or life.key in present]
        found = _values(past, table, [state.entry for state in states], key.columns)
        states = [state for state, values in zip(states, found, strict=True) if referenced.holds(values, state.end)]
        if states and states[-1].end == life.end != NOW and key.on_delete not in (SET_NULL, SET_DEFAULT):
            orphans.append(life)
        else:
            _take_out(plan, life, states, key)
    return await plan.erase(orphans)


def _take_out(plan: Plan, life: Life, states: list[State], key: Constraint) -> None:
    if states and not _may_be_null(plan.past.record, key.columns):
        plan.erase_until(life, states[-1])
        return
    for state in states:
        plan.blank(life, state, key.columns)


def _may_be_null(record: Namespace, columns: Sequence[str]) -> bool:
    """Return whether a row is certain to stay valid with NULL in these columns, because an undo may bring it back."""
    if any(field.generated or (field.not_null and field.name in columns) for field in record.fields):
        return False
    return not any(one.kind == CHECK and not set(columns).isdisjoint(one.columns) for one in record.constraints)


def _values(past: Past, table: Table, entries: Sequence[Any], columns: Sequence[str]) -> list[Values]:
    return values_of(table.rows([past.value(entry) for entry in entries]), columns)
