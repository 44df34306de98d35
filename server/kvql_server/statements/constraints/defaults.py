"""Check, store and compute the DEFAULT of a declared field.

The catalog contains a default as a serialized ``pb.Expression`` in Base64, as it does the condition of an index.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final

from kvql import errors
from kvql.language.dialects import dialect_of
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Field
from kvql_server.sql.costing import count_steps, uses
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.sql.expressions import text as sql
from kvql_server.sql.expressions.constants import Constants
from kvql_server.sql.expressions.decoding import decoded
from kvql_server.sql.expressions.library.environment import Rules, stored_rules

DEFAULT: Final = object()
"""Stands for the word DEFAULT among the values of INSERT and SET."""
_STEPS_MAX: Final = 100
_BYTES_MAX: Final = 10_000


def encoded(expression: pb.Expression, now: int, field: Field, zone: str, *, has_zone: bool) -> str:
    """Check a default that is declared at the time ``now`` in a ``zone``, and return it as the catalog stores it. For
    DEFAULT NULL, this is an empty text."""
    if count_steps(expression) <= _STEPS_MAX and expression.ByteSize() <= _BYTES_MAX:
        builder = _builder(now, field, zone)
        builder.program(expression)
        if builder.rules.dialect.infers_literal_types:
            from kvql_server.sql.expressions.postgres.stored_time_literals import pinned

            expression = pinned(builder, expression, field, has_zone=has_zone)
        text = sql.text(expression)
        if len(text) <= sql.TEXT_MAX:  # DESCRIBE and EXPORT need the whole text
            return "" if text == "NULL" else b64encode(expression.SerializeToString(deterministic=True)).decode()
    message = (
        f"default is too large (the limits are {_STEPS_MAX} operators and operands, and {sql.TEXT_MAX:,} characters)"
    )
    raise errors.error(errors.TOO_COMPLEX, message)


def declared_rules(field: Field, zone: str) -> Rules:
    return stored_rules(dialect_of(field), zone)


def value_of(field: Field, now: int, zone: str) -> Any:
    """Compute the default of a field for one pair, or None if it has no default. ``now`` is the time of the statement,
    in microseconds since 1970."""
    if field.sequence:
        hint = f"supply a value, or use INSERT to generate one from sequence {field.sequence}"
        raise errors.error(errors.NOT_NULL, f"column {field.name} requires a value", hint=hint).about(column=field.name)
    if not field.default:
        return None
    return _function(field, now if _may_read_time(field.default) else 0, zone)(None, None)


@lru_cache(maxsize=1024)
def _may_read_time(default: str) -> bool:
    return uses(decoded(default), (pb.OP_CALL, pb.OP_COLUMN))


@lru_cache(maxsize=1024)
def _function(field: Field, now: int, zone: str) -> Callable[..., Any]:
    builder, code = translated(decoded(field.default), now, field, zone)
    return builder.compiled(code)


def translated(
    expression: pb.Expression, now: int, field: Field, zone: str, constants: Constants | None = None
) -> tuple[Builder, str]:
    """Return the Python code of a default, and its builder."""
    builder = _builder(now, field, zone, constants)
    return builder, builder.for_field(builder.program(expression), field).code


def _builder(now: int, field: Field, zone: str, constants: Constants | None = None) -> Builder:
    scope = Scope(hint="a default cannot refer to columns; put strings in single quotes")
    builder = Builder(scope, now, _STEPS_MAX, shared=constants, rules=declared_rules(field, zone))
    builder.clause = "DEFAULT expressions"
    return builder
