"""Find the first step of an assignment under PostgreSQL's rules (see ``library.assigning``), also for literals."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime, timedelta
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, Final

from kvql.values import Json, Type
from kvql.values.sql_types import OF_STORED, SqlType, named
from kvql_server.catalog.records import Field
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import assigning, casts, types
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.postgres import conversions
from kvql_server.sql.expressions.postgres.conversions import JSONS, MOMENT, UNKNOWN, computed

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_SOURCES: Final = {float: Type.FLOAT, datetime: Type.TIMESTAMP, bytes: Type.BYTES, timedelta: Type.INTERVAL}
"""The constants that can need a step. A parameter of a narrower type, such as ``date``, is inside a cast."""


def for_field(builder: Builder, item: Item, field: Field) -> Item:
    """Add the step to an operand."""
    source, target = conversions.sql_of(item), named(field.type)
    if conversions.is_quoted(item):
        # a cast would cut a text that is too long, and only the column may read JSON
        is_left = (target.element or target).category == "S" or target.name in JSONS or target is UNKNOWN
        return item if is_left else conversions.cast(builder, item, target)
    if target.category == "S":
        return conversions.as_text(builder, item)
    if target.name not in JSONS:
        item = conversions.as_plain(builder, item)
    if source.category == "S" and target.category == "D":  # a query has made a literal a text
        now = builder.known(builder.constants.now)
        return computed(builder, partial(_with_words_read, target, builder.rules), UNKNOWN, item, now)
    adapt = assigning.adapter(source, field, builder.rules)
    return item if adapt is None else computed(builder, adapt, UNKNOWN, item)


@lru_cache(maxsize=4096)
def for_constants(kind: type, type_name: str, rules: Rules) -> Callable[[Any, int], Any] | None:
    """Return the step for constants of a Python type after VALUES, or None. They get no generated code, so that long
    lists stay fast. The step takes a constant and the time of the statement."""
    target = named(type_name)
    if kind is str:
        return partial(_with_words_read, target, rules) if target.category == "D" else None
    if kind is Json:
        return partial(_literal_text, rules) if target.category == "S" and not rules.dialect.has_editions else None
    if issubclass(kind, float) and rules.dialect.has_editions:
        return None  # a float from Python keeps all its digits, and its NaN means NULL
    stored = next((stored for base, stored in _SOURCES.items() if issubclass(kind, base)), None)
    if stored is None or not assigning.is_assignable(OF_STORED[stored], target):
        return None
    adapt = types.of(target, rules).adapter(types.of(OF_STORED[stored], rules))
    return None if adapt is None else lambda value, _now: adapt(value)


def converts_constants(type_name: str, rules: Rules) -> bool:
    """Return whether a constant of any type needs a step before a column of this type stores it."""
    return any(for_constants(kind, type_name, rules) for kind in (str, Json, *_SOURCES) if kind is not int)


def for_any_constant(type_name: str, rules: Rules, value: Any, now: int) -> Any:
    """Apply the step for the type of this constant."""
    kind: type = type(value)
    step = None if kind is int else for_constants(kind, type_name, rules)
    return value if step is None else step(value, now)


def _with_words_read(target: SqlType, rules: Rules, text: Any, now: int) -> Any:
    if type(text) is not str or not conversions.is_relative(text):
        return text
    return casts.between(MOMENT, target, rules)(conversions.relative(rules.zone, text, now))


def _literal_text(rules: Rules, value: Json, _now: int) -> str:
    return types.of(conversions.type_of_literal(value), rules).text(value)
