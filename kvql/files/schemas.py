"""Carry schemas and enums to a copy. Those that the target has already only get the labels that they lack."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from kvql import ast
from kvql.files.host import Session
from kvql.language.full_names import PUBLIC, TEMPORARY, full_name, schema_of

_SCHEMAS: Final = "SELECT nspname FROM pg_namespace WHERE oid >= 16384 AND NOT starts_with(nspname, 'pg_')"
_ENUMS: Final = """
SELECT nspname, typname, enumlabel FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace
LEFT JOIN pg_enum ON enumtypid = t.oid WHERE typtype = 'e' ORDER BY enumsortorder"""


def enums_of(session: Session) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for schema, name, label in session.run(_ENUMS).rows:
        found.setdefault(full_name(schema, name), []).extend([] if label is None else [label])
    return found


def of_store(session: Session) -> tuple[list[str], dict[str, list[str]]]:
    """Return the schemas and enums that the user may see. A foreign store, such as Redis, has none."""
    if session.foreign is not None:
        return [], {}
    return [name for (name,) in session.run(_SCHEMAS).rows], enums_of(session)


def create(session: Session, schemas: Iterable[str], enums: Mapping[str, Sequence[str]]) -> None:
    for schema in sorted({*schemas, *map(schema_of, enums)} - {PUBLIC, TEMPORARY}):
        session.run(ast.CreateSchema(ast.Name(schema), if_not_exists=True))
    existing = enums_of(session) if enums else {}
    for name, labels in enums.items():
        if name in existing:
            _add_labels(session, name, labels, existing[name])
        else:
            session.run(ast.CreateType(ast.Name(name), tuple(map(ast.Literal, labels))))


def _add_labels(session: Session, name: str, wanted: Sequence[str], present: Sequence[str]) -> None:
    for at, label in enumerate(wanted):
        if label not in present:
            action, neighbours = ("ADD_VALUE", wanted[at - 1 : at]) if at else ("ADD_VALUE_BEFORE", present[:1])
            change = ast.Alteration(action, labels=tuple(map(ast.Literal, [label, *neighbours])))
            session.run(ast.Alter("TYPE", ast.Name(name), (change,)))
