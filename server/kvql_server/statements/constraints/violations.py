"""Make the errors of broken constraints. ``values`` is None if the user may not read them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kvql import errors
from kvql.errors import Error
from kvql.language.full_names import own_name
from kvql.language.names import short
from kvql.values import display
from kvql_server.catalog.records import Constraint
from kvql_server.sql.expressions.fields import kvql

Values = Sequence[Any] | None


def _shown(columns: Sequence[str], values: Sequence[Any]) -> str:
    texts = ["null" if one is None else short(display(kvql(one))) for one in values]
    return f"({', '.join(columns)})=({', '.join(texts)})"


def _key(columns: Sequence[str], values: Values, rest: str) -> str | None:
    return None if values is None else f"key {_shown(columns, values)} {rest}"


def _broken(sqlstate: str, message: str, table: str, constraint: str, detail: str | None) -> Error:
    return errors.error(sqlstate, message, hint=detail).about(table=table, constraint=constraint, detail=detail or "")


def duplicate(table: str, name: str, columns: Sequence[str], values: Values) -> Error:
    message = f'duplicate key value violates unique constraint "{name}"'
    return _broken(errors.KEY_EXISTS, message, table, name, _key(columns, values, "already exists"))


def failed_check(table: str, check: Constraint, values: Values) -> Error:
    message = f'new row for relation "{own_name(table)}" violates check constraint "{check.name}"'
    hint = f"failing row contains {_shown(check.columns, values)}" if values else None
    return _broken(errors.CHECK_VIOLATION, message, table, check.name, hint)


def no_parent(table: str, key: Constraint, values: Values) -> Error:
    message = f'insert or update on table "{own_name(table)}" violates foreign key constraint "{key.name}"'
    is_mixed = values is not None and None in values
    rest = "is partly NULL, which MATCH FULL forbids" if is_mixed else f'is not present in table "{key.parent}"'
    return _broken(errors.FOREIGN_KEY_VIOLATION, message, table, key.name, _key(key.columns, values, rest))


def referenced(table: str, key: Constraint, values: Values) -> Error:
    message = (
        f'update or delete on table "{own_name(key.parent)}" violates foreign key constraint "{key.name}"'
        f' on table "{own_name(table)}"'
    )
    hint = _key(key.parent_columns, values, f'is still referenced from table "{table}"')
    return _broken(errors.FOREIGN_KEY_VIOLATION, message, table, key.name, hint)


def wrong_key(table: str, key: str, right: str) -> Error:
    message = f'key {short(key)} does not match the primary key of its row in table "{table}"'
    hint = f"use the key {right}, or write the row with INSERT or UPDATE … SET"
    return errors.error(errors.CHECK_VIOLATION, message, hint=hint).about(table=table)


def only_default(column: str, *, is_identity: bool, is_update: bool = False) -> Error:
    hint = "omit this generated column"
    if is_identity:
        hint += ", or use INSERT … OVERRIDING SYSTEM VALUE"
    if is_update:
        message = f'column "{column}" can only be updated to DEFAULT'
    else:
        message = f'cannot insert a non-DEFAULT value into column "{column}"'
    return errors.error(errors.GENERATED_ALWAYS, message, hint=hint)
