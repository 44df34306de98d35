"""List the operators and casts in the catalog. As in PostgreSQL, the casts through a text form are left out."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations, product
from typing import Final

from kvql.language.full_names import PG_CATALOG
from kvql.values.sql_types import BY_OID, SQL_TYPES
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.library.types import class_of
from kvql_server.sql.system_catalog.objects import FIRST_USER, SCHEMAS, Rows, Schema, rows_of
from kvql_server.sql.system_catalog.procedures import Procedure

_FIRST_OPERATOR: Final = 9000
_FIRST_CAST: Final = 10_100
_IMPLICIT, _ASSIGNMENT, _EXPLICIT = "i", "a", "e"
_INTEGERS: Final = ("int2", "int4", "int8")
_FLOATS: Final = ("float4", "float8")
_NUMBERS: Final = (*_INTEGERS, "numeric", *_FLOATS)
_DATES: Final = ("date", "timestamp", "timestamptz")
_TEXTS: Final = ("bpchar", "varchar", "text")
_REFERENCES: Final = tuple([sql.name for sql in BY_OID.values() if class_of(sql).names_objects])
_WIDENING: Final = (_NUMBERS, _DATES, ("cidr", "inet"), ("time", "interval"))
"""In each family, a type is converted implicitly to the later ones, and by assignment to the earlier ones."""
_OTHER_CASTS: Final = (
    (_TEXTS, (*_TEXTS, "name"), _IMPLICIT),
    (("name", '"char"'), ("text",), _IMPLICIT),
    (("name", '"char"'), ("bpchar", "varchar"), _ASSIGNMENT),
    (_TEXTS, ('"char"',), _ASSIGNMENT),
    (("bool", "cidr", "inet"), _TEXTS, _ASSIGNMENT),
    (("bool", "int4"), ("bool", "int4"), _EXPLICIT),
    (("timestamp", "timestamptz"), ("time",), _ASSIGNMENT),
    (("json", "jsonb"), ("json", "jsonb"), _ASSIGNMENT),
    (("jsonb",), ("bool", *_NUMBERS), _EXPLICIT),
    ((*_INTEGERS, "oid"), ("oid", *_REFERENCES), _IMPLICIT),
    (_REFERENCES, ("oid",), _IMPLICIT),
    (("oid", *_REFERENCES), ("int4", "int8"), _ASSIGNMENT),
    (("text", "varchar"), ("regclass",), _IMPLICIT),
)
_OTHER_OPERATORS: Final = """
    date + int4 date, int4 + date date, date - int4 date, date - date int4, date + time timestamp,
    time + date timestamp, date + interval timestamp, interval + date timestamp, date - interval timestamp,
    interval * float8 interval, float8 * interval interval, interval / float8 interval, text || text text,
    bytea || bytea bytea, jsonb || jsonb jsonb, jsonb - text jsonb, jsonb - int4 jsonb, jsonb - _text jsonb,
    text ~ text bool, text ~* text bool, text !~ text bool, text !~* text bool, text ~~ text bool, text ~~* text bool,
    text !~~ text bool, text !~~* text bool
"""
_Operator = tuple[str, ...]
"""The left type, which is empty for a prefix; the sign; the right type; and the type of the result."""


def _comparisons() -> Iterator[_Operator]:
    ordered = [sql.key for sql in BY_OID.values() if sql.category in "BDINST"] + ["bytea", "uuid", "jsonb"]
    for family in (*[(one,) for one in ordered], _INTEGERS, _FLOATS, _DATES, ("name", "text")):
        yield from product(family, ("=", "<>", "<", "<=", ">", ">="), family, ("bool",))


def _arithmetic() -> Iterator[_Operator]:
    for family in (_INTEGERS, ("numeric",), _FLOATS):
        for left, sign, right in product(family, "+-*/", family):
            yield left, sign, right, max(left, right, key=family.index)
    yield from [(one, "%", one, one) for one in (*_INTEGERS, "numeric")]
    yield from [("", sign, one, one) for sign, one in (*product("+-", _NUMBERS), ("-", "interval"))]
    for one in ("time", "timestamp", "timestamptz", "interval"):
        yield one, "+", "interval", one
        yield "interval", "+", one, one
        yield one, "-", "interval", one
        yield one, "-", one, "interval"


def _others() -> Iterator[_Operator]:
    yield from [tuple(one.split()) for one in _OTHER_OPERATORS.split(",")]
    for function in functions.every():
        for signature in () if any(map(str.isalpha, function.name)) else function.signatures:
            one = Procedure(function, signature)
            if len(types := one.parameter_types) == 2:
                yield types[0].key, function.name, types[1].key, one.result_type.key


def _oid(name: str) -> int:
    return SQL_TYPES[name].oid if name else 0


@rows_of("pg_operator")
def _operators(_: Schema) -> Rows:
    listed = (*_comparisons(), *_arithmetic(), *_others())
    results = {(_oid(left), sign, _oid(right)): _oid(result) for left, sign, right, result in listed}
    for oid, ((left, sign, right), result) in enumerate(results.items(), _FIRST_OPERATOR):
        yield {
            "oid": oid, "oprname": sign, "oprnamespace": SCHEMAS[PG_CATALOG], "oprowner": FIRST_USER,
            "oprkind": "b" if left else "l", "oprleft": left, "oprright": right, "oprresult": result,
        }  # fmt: skip


def _conversions() -> Iterator[tuple[str, str, str]]:
    for family in _WIDENING:
        for narrow, wide in combinations(family, 2):
            yield narrow, wide, _IMPLICIT
            yield wide, narrow, _ASSIGNMENT
    for sources, targets, context in _OTHER_CASTS:
        yield from [(source, target, context) for source, target in product(sources, targets) if source != target]


@rows_of("pg_cast")
def _casts(_: Schema) -> Rows:
    for oid, (source, target, context) in enumerate(_conversions(), _FIRST_CAST):
        types = {"castsource": _oid(source), "casttarget": _oid(target)}
        yield {"oid": oid, "castmethod": "i", "castcontext": context, **types}
