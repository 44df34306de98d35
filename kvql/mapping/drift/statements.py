"""Write the statement that applies the changes of a class to its stored documents.

    UPDATE "users" SET value."plan" = 'free' WHERE key.type = 'JSON' AND value ? 'name' AND NOT value ? 'plan'

A statement never overwrites a field that is already there, so it is safe to run twice. It only changes documents that
look like the class: a namespace can hold several classes, and a union can put several at the same path.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from kvql.language.names import in_quotes
from kvql.mapping.coding import Holder, Place
from kvql.mapping.drift.changes import Change, Fill
from kvql.mapping.drift.detection import Mismatch, Step
from kvql.mapping.layouts import Items, Leaf, Name, Record, Values, alternatives, leaf_kinds
from kvql.values import Json
from kvql.values.literals import literal
from kvql.values.texts import quote

_ITEM: Final = "item"
_COLUMN_TYPES: Final[dict[type, str]] = {
    bool: "boolean",
    int: "bigint",
    float: "double precision",
    Decimal: "numeric",
    str: "text",
    UUID: "uuid",
    date: "date",
    timedelta: "interval",
}


def changes_columns(change: Change, place: Place) -> bool:
    """Return whether a change needs ALTER TABLE rather than UPDATE."""
    return bool(place.columns) and not change.mismatch.path and change.new not in dict(place.columns)


def alter_table(changes: Iterable[Change], place: Place) -> str:
    actions = []
    for change in changes:
        old = in_quotes(str(change.old))
        new = in_quotes(str(change.new))
        if change.new is None:
            actions.append(f"DROP COLUMN {old}")
        elif change.old is not None:
            actions.append(f"RENAME COLUMN {old} TO {new}")
        elif change.fill is Fill.PER_OBJECT:  # the rows get their values when they are saved
            actions.append(f"ADD COLUMN {new} {_column_type(change)}")
        else:
            actions.append(f"ADD COLUMN {new} {_column_type(change)} DEFAULT {_default(change)}")
    return f"ALTER TABLE {in_quotes(place.name)} {', '.join(actions)}"


def _column_type(change: Change) -> str:
    value = change.default
    assert change.new is not None
    layout = change.mismatch.record.fields[change.new].layout
    if isinstance(value, datetime):
        if value.utcoffset() is not None:
            return "timestamptz"
        # a timestamp column would add UTC to this default, unless the field is declared as naive
        return "timestamp" if "naive" in leaf_kinds(layout) else "any"
    members = alternatives(layout)
    if not any(isinstance(one, Leaf) for one in members) and isinstance(members[0], Items | Values | Record):
        return "jsonb"
    # the default of a union, such as None, doesn't show what else the field can hold
    return _COLUMN_TYPES.get(type(value), "any") if len(members) == 1 else "any"


def is_for_one_object(changes: Iterable[Change]) -> bool:
    return any(change.fill is Fill.PER_OBJECT and change.old is None for change in changes)


def update(changes: Sequence[Change], place: Place, key: str) -> str:
    """Return an UPDATE for all documents, or only for ``key`` if Python computes a new field for each object."""
    is_single = is_for_one_object(changes)
    statement = _Update(place, is_single=is_single)
    distinct = {(statement.target(one.mismatch.path), one.mismatch.record, one.old, one.new): one for one in changes}
    is_alone = len(distinct) == 1
    for change in distinct.values():
        statement.add(change, is_alone=is_alone)
    return statement.text(key)


class _Update:
    def __init__(self, place: Place, *, is_single: bool) -> None:
        self._place = place
        self._is_single = is_single
        if place.holder is Holder.QUEUE:
            self._root = "job"
        else:
            self._root = "" if place.columns else "value"
        self._assignments: list[str] = []
        self._removals: list[str] = []
        self._guards: list[str] = []
        """The conditions that every updated document must meet."""
        self._needs: list[str] = []
        """For each change, the condition that a document still needs it."""

    def target(self, path: tuple[Step, ...]) -> tuple[str, str]:
        """Return an expression for the object at a path, and the FOR clause that it needs, if any."""
        expression = self._root
        loop = ""
        for step in path:
            if step.wildcard and not self._is_single:
                # a statement can have only one loop, so the outer lists become wildcards in its source
                loop = (expression.replace(_ITEM, loop, 1) if loop else expression) + step.wildcard
                expression = _ITEM
            else:
                expression = _field(expression, step.name)
        return expression, f" FOR {_ITEM} IN {loop}" if loop else ""

    def add(self, change: Change, *, is_alone: bool) -> None:
        path = change.mismatch.path
        owner, loop = self.target(path)
        guards = _recognition(owner, change.mismatch)
        needs = [] if change.old is None else [_has(owner, change.old)]
        needs += [] if change.new is None else [f"NOT {_has(owner, change.new)}"]
        clause = ""
        if loop:
            clause = f"{loop} WHEN {' AND '.join(dict.fromkeys([*guards, *needs]))} END"
            self._needs.append("")  # only the loop can tell
            if path[0].wildcard and self._root:
                self._guards.append(
                    f"jsonb_typeof({self._root}) = '{'array' if path[0].wildcard == '[*]' else 'object'}'"
                )
        else:
            self._guards += guards
            self._needs.append(" AND ".join(needs) if is_alone else needs[-1])
        if change.old is not None:
            self._removals.append(_field(owner, change.old) + clause)
        if change.new is None:
            return
        if loop or is_alone:
            value = _default(change) if change.old is None else _field(owner, change.old)
        else:
            value = self._if_missing(owner, change, change.new)
        self._assignments.append(f"{_field(owner, change.new)} = {value}{clause}")

    def _if_missing(self, owner: str, change: Change, new: Name) -> str:
        """Return the value for a field that may exist already, because the document needs another change."""
        sources = [new] if change.old is None else [new, change.old]
        cases = " ".join(f"WHEN {_has(owner, name)} THEN {_optional_field(owner, name)}" for name in sources)
        if change.old is None or change.fill in (Fill.CONSTANT, Fill.RANDOM_UUID):
            return f"CASE {cases} ELSE {_default(change)} END"
        self._guards.append(f"({' OR '.join(_has(owner, name) for name in sources)})")
        return f"CASE {cases} END"

    def text(self, key: str) -> str:
        place = self._place
        words = ["UPDATE", ("MEMBERS OF " if place.holder is Holder.LIST else "") + in_quotes(place.name)]
        if self._assignments:
            words += ["SET", ", ".join(self._assignments)]
        if self._removals:
            words += ["REMOVE", ", ".join(self._removals)]
        conditions = [*self._scope(key), *dict.fromkeys(self._guards)]
        if all(self._needs):
            conditions.append(self._needs[0] if len(self._needs) == 1 else f"({' OR '.join(self._needs)})")
        if conditions:
            words += ["WHERE", " AND ".join(conditions)]
        return " ".join(words)

    def _scope(self, key: str) -> list[str]:
        place = self._place
        if place.holder is Holder.QUEUE:
            return [f"id = {int(key)}"] if self._is_single else []
        if self._is_single:
            return [f"{'key.key' if place.columns else 'key'} = {quote(key)}"]
        # the summary of a collection looks like a document, but can't be written
        return ["key.type = 'JSON'"] if place.holder is not Holder.LIST and not place.columns else []


def _recognition(owner: str, mismatch: Mismatch) -> list[str]:
    """Return the conditions under which the value of the expression ``owner`` is an instance of the class."""
    if not owner:  # every row of a table is one
        return []
    record = mismatch.record
    tags = {name: tag for name, tag in record.tags.items() if name in mismatch.stored}
    if tags:
        return [f"{_field(owner, name)} = {literal(tag)}" for name, tag in tags.items()]
    required = [name for name, field in record.fields.items() if field.is_required and name in mismatch.stored]
    if required:
        return [_has(owner, name) for name in (required if mismatch.has_rivals else required[:1])]
    return [f"jsonb_typeof({owner}) = '{'array' if record.is_array else 'object'}'"]


def _field(owner: str, name: Name) -> str:
    if isinstance(name, int):
        return f"{owner}[{name}]"
    if not owner:
        return in_quotes(name)
    return f"{owner}.{in_quotes(name)}" if name and name.isprintable() else f"{owner}[{quote(name)}]"


def _has(owner: str, name: Name) -> str:
    """Test for a field without naming it as a path. KVQL would warn about a typo if no document has it yet."""
    return f"{owner} ? {quote(name)}" if owner and isinstance(name, str) else f"{_field(owner, name)} IS NOT MISSING"


def _optional_field(owner: str, name: Name) -> str:
    """Read a field without naming it as a path, for the same reason as ``_has``."""
    return f"jsonb_extract_path({owner}, {quote(name)})" if owner and isinstance(name, str) else _field(owner, name)


def _default(change: Change) -> str:
    if change.fill is Fill.RANDOM_UUID:
        return "gen_random_uuid()"
    value: Any = change.stored_default
    return Json.dump(value).text if type(value) in (dict, list) else literal(value)
