"""Apply the rules that depend on one row alone: generated columns and CHECK.

A namespace of documents can have CHECKs too. A missing field is NULL, which satisfies them, as it does in a table.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable
from functools import lru_cache
from threading import get_ident
from typing import Any, Final, NamedTuple, Protocol

from kvql.errors import Error
from kvql.language.dialects import evaluation_dialect
from kvql.language.names import short
from kvql.values import Json, display
from kvql_server.catalog.records import CHECK, Constraint, Field, Namespace
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.sql.expressions.decoding import decoded
from kvql_server.sql.expressions.library.assigning import assigned
from kvql_server.sql.expressions.library.environment import Rules, stored_rules
from kvql_server.sql.expressions.library.operators import Skipped
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.statements.constraints import violations
from kvql_server.statements.constraints.declared import dump_row

_STEPS_MAX: Final = 10_000


class _Row(NamedTuple):
    value: Json


@lru_cache(maxsize=1024)
def _compiled(
    table: str, expression: str, fields: tuple[Field, ...], rules: Rules, _thread: int
) -> tuple[Callable[..., Any], Skipped]:
    """Each thread needs a function of its own, because this remembers the last row that it has decoded."""
    scope, condition = Scope(table, fields), decoded(expression)
    if rules.zone:  # a stored literal without an offset means UTC
        from kvql_server.sql.expressions.postgres.stored_time_literals import pinned

        condition = pinned(Builder(scope, 0, _STEPS_MAX, rules=Rules(rules.dialect)), condition, None, has_zone=True)
    builder = Builder(scope, 0, _STEPS_MAX, rules=rules)
    code = builder.program(condition, 0).code
    return builder.compiled(code), builder.skipped


def check(table: str, fields: tuple[Field, ...], constraint: Constraint, value: Json, zone: str) -> None:
    """Raise 23514 if a CHECK is false for a row, in the zone of the session."""
    rules = stored_rules(evaluation_dialect(constraint), zone)
    condition, skipped = _compiled(table, constraint.check, fields, rules, get_ident())
    if fields:
        if condition(None, _Row(value)) is False:
            raise violations.failed_check(table, constraint, list(map(json_python(value).get, constraint.columns)))
        return
    skipped.clear()
    skipped.next_row()
    result = condition(None, _Row(value))
    # Comparing different types gives NULL, but `percent <= 100` must not accept "high".
    if result is False or (result is None and any(skipped.types.values())):
        raise _failed_by_document(table, constraint, value)


def _failed_by_document(name: str, constraint: Constraint, value: Any) -> Error:
    is_object = type(value) is Json and value.text.startswith("{")
    if is_object and constraint.columns:
        return violations.failed_check(name, constraint, list(map(json_python(value).get, constraint.columns)))
    error = violations.failed_check(name, constraint, None)
    error.hint = f"the failing value is {short(display(value))}"
    return error


def check_documents(name: str, constraints: Iterable[Constraint], values: Iterable[Any]) -> None:
    """Raise 23514 unless these values satisfy the constraints of a namespace without declared fields."""
    checks = sorted(constraints, key=lambda one: one.name)
    for value in values:
        for constraint in checks:
            check(name, (), constraint, value, "")


def is_broken(table: str, fields: tuple[Field, ...], constraint: Constraint, value: Json, zone: str) -> bool:
    """Return whether a CHECK is false for a row, or fails with an error."""
    try:
        check(table, fields, constraint, value, zone)
    except Error:
        return True
    return False


def _same_columns(constraint: Constraint, old: Json, new: Json) -> bool:
    before = json_python(old)
    after = json_python(new)
    return all(repr(before.get(name)) == repr(after.get(name)) for name in constraint.columns)  # TRUE equals 1


class Generator(NamedTuple):
    """Computes the member of a generated column from a row. ``reads`` are the columns that it needs."""

    compute: Callable[[Json], Any]
    reads: frozenset[str | int]


def generator(table: str, fields: tuple[Field, ...], field: Field, zone: str) -> Generator:
    """Return the generator of a column, for this thread. Only the assignment of its result depends on the ``zone``."""
    return _generator(table, fields, field, zone, get_ident())


@lru_cache(maxsize=1024)
def _generator(table: str, fields: tuple[Field, ...], field: Field, zone: str, _thread: int) -> Generator:
    builder = Builder(Scope(table, fields), 0, _STEPS_MAX, rules=Rules(evaluation_dialect(field)))
    item = builder.program(decoded(field.generated), 0)
    builder.rules = rules = stored_rules(evaluation_dialect(field), zone)
    function = builder.compiled(builder.for_field(item, field).code)
    reads = frozenset(path[0] for _, path in builder.paths if path)
    return Generator(lambda row: assigned(field, function(None, _Row(row)), rules), reads)


class Completer(Protocol):
    def __call__(self, value: Json, kept: Container[Any] = (), old: Json | None = None, /) -> Json:
        """Add the generated columns to a row, and check it. A generated column keeps its member if it reads only
        ``kept`` columns, which the statement has not assigned.

        ``old`` is the stored row that this one replaces. If it breaks a validated CHECK, whose meaning has then been
        corrected since, it may go on doing so with the same values."""


def completer(table: str, record: Namespace, zone: str) -> Completer | None:
    """Return the function that completes the rows of a table, or None if there is nothing to do."""
    fields, generated = record.fields, [field for field in record.fields if field.generated]
    checks = sorted([one for one in record.constraints if one.kind == CHECK], key=lambda one: one.name)

    def completed(value: Json, kept: Container[Any] = (), old: Json | None = None) -> Json:
        if generated:
            row = json_python(value)
            for field in generated:
                compute, reads = generator(table, fields, field, zone)
                if field.name not in row or not all(name in kept for name in (field.name, *reads)):
                    row[field.name] = compute(value)
            value = dump_row(fields, row)
        for constraint in checks:
            try:
                check(table, fields, constraint, value, zone)
            except Error:
                if old is None or constraint.not_valid or not _same_columns(constraint, old, value):
                    raise
                if not is_broken(table, fields, constraint, old, zone):
                    raise
        return value

    return completed if generated or checks else None
