"""Apply the rules that depend on one row alone: generated columns and CHECK."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from threading import get_ident
from typing import Any, Final, NamedTuple

from kvql.dialects import Dialect, dialect_of
from kvql.values import Json
from kvql_server.catalog.records import CHECK, Constraint, Field, Namespace
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.expressions.partial import decoded
from kvql_server.statements.constraints import violations
from kvql_server.statements.constraints.declared import assigned

_STEPS_MAX: Final = 10_000


class _Row(NamedTuple):
    value: Json


@lru_cache(maxsize=1024)
def _compiled(
    table: str, expression: str, fields: tuple[Field, ...], dialect: Dialect, _thread: int
) -> Callable[..., Any]:
    """Each thread needs a function of its own, because this remembers the last row that it has decoded."""
    builder = Builder(Scope(table, fields), 0, _STEPS_MAX, rules=Rules(dialect))
    code = builder.program(decoded(expression), 0).code
    return builder.compiled(code)


def check(table: str, fields: tuple[Field, ...], constraint: Constraint, value: Json) -> None:
    """Raise 23514 if a CHECK is false for a row."""
    if _compiled(table, constraint.check, fields, dialect_of(constraint), get_ident())(None, _Row(value)) is False:
        raise violations.failed_check(table, constraint, list(map(json_python(value).get, constraint.columns)))


def completer(table: str, record: Namespace) -> Callable[[Json], Json] | None:
    """Return a function that adds the generated columns to a row and checks it; None if there is nothing to do."""
    fields, generated = record.fields, [field for field in record.fields if field.generated]
    checks = sorted([one for one in record.constraints if one.kind == CHECK], key=lambda one: one.name)

    def completed(value: Json) -> Json:
        if generated:
            row = json_python(value)
            for field in generated:
                compute = _compiled(table, field.generated, fields, dialect_of(field), get_ident())
                row[field.name] = assigned(field, compute(None, _Row(value)), Rules(dialect_of(field)))
            value = Json.dump({field.name: row[field.name] for field in fields if field.name in row})
        for constraint in checks:
            check(table, fields, constraint, value)
        return value

    return completed if generated or checks else None
