"""Describe how an undo changes the definition of a table or view."""

from __future__ import annotations

from kvql_server.catalog.records import Field, Namespace
from kvql_server.statements.undoing.catalog.catalogs import Relation
from kvql_server.statements.undoing.catalog.tables import PROPERTIES, property_of


def described(now: Relation, target: Relation, undone_rules: set[str]) -> list[str]:
    old, new = now.record, target.record
    parts = [f"it is called {target.name} again"] if now.name != target.name else []
    if old.view is None or new.view is None:
        fields = {field.number: field for field in old.fields}
        for field in new.fields:
            parts += _of_column(fields.pop(field.number, None), field)
        parts += [f"column {field.name} is dropped" for field in fields.values()]
    elif (old.view.query, old.tuning) != (new.view.query, new.tuning):
        parts.append("its query goes back")
    else:
        parts += [part for both in zip(old.fields, new.fields, strict=False) for part in _of_column(*both)]
    if old.refresh != new.refresh:
        parts.append("its earlier rows come back" if new.refresh else "it has no data again")
    before, after = _named_parts(old), _named_parts(new)
    for title in before | after:
        if title not in before or title not in after:
            parts.append(f"{title} {'comes back' if title in after else 'is dropped'}")
        elif title in undone_rules or before[title] != after[title]:
            parts.append(f"{title} goes back")
    return parts


def _of_column(now: Field | None, target: Field) -> list[str]:
    if now is None:
        return [f"column {target.name} comes back"]
    parts = [f"column {now.name} is called {target.name} again"] if now.name != target.name else []
    changed = [title for title in PROPERTIES if property_of(now, title) != property_of(target, title)]
    return parts + [f"{title} of column {target.name} goes back" for title in changed]


def _named_parts(record: Namespace) -> dict[str, object]:
    """Return the settings with their values, and the titles of the rules."""
    parts: dict[str, object] = {f"constraint {one.name}": None for one in record.constraints}
    parts |= {f"index {one.name}": None for one in record.indexes if not one.constraint}
    parts |= {f"option {name}": value for name, value in record.options.items()}
    if record.view is None and (record.unlogged or record.tuning):
        parts["the storage setting"] = record.unlogged, record.tuning
    return parts | ({"the comment": record.comment} if record.comment else {})
