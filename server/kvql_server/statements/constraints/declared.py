"""Check values against the fields that CREATE NAMESPACE declares. Every statement that writes a value uses this
module."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping, Sequence
from decimal import Decimal
from json.encoder import encode_basestring
from types import NoneType
from typing import Any

from msgspec.structs import replace

from kvql import errors
from kvql.errors import Error
from kvql.names import listed, nearest, short
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, type_of
from kvql_server.catalog.records import Field
from kvql_server.sql.expressions.fields import kvql
from kvql_server.sql.expressions.library.environment import OWN, Rules
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.expressions.library.storing import storer
from kvql_server.statements.constraints import defaults


def conform(
    fields: Sequence[Field],
    value: Any,
    now: int,
    *,
    is_stored: bool = False,
    takes_scalars: bool = False,
    nulls: Container[str] = (),
) -> Json:
    """Convert a value for a namespace with declared fields: to a JSON object with the fields in their declared order.
    Absent fields get their defaults, for which ``now`` is the time of the statement. With ``takes_scalars``, a field of
    type JSON keeps a number, or a text that does not begin like an object or an array.

    A stored row may lack the member for a NULL. ``nulls`` names the fields for which an absent member means this: they
    get no default, unless they are NOT NULL.

    Errors name the field: 42804 for a wrong type, 42703 for an unknown field, 23502 for a missing one, and any error of
    converting text to the type of the field."""
    if type(value) is not Json or not value.text.startswith("{"):
        what = "a JSON array" if type(value) is Json else type_of(value).name
        raise errors.error(
            errors.TYPE_MISMATCH,
            f"a value of this namespace must be a JSON object, not {what}",
            hint=f"its fields are {listed([f.name for f in fields])}",
            part=pb.PART_VALUE,
        )
    try:
        given = {name: kvql(piece) for name, piece in json_python(value).items()}
        # PostgreSQL's rules can store a number or a text as JSON, and such a row must survive a change or a copy
        if is_stored or takes_scalars:
            fields = [
                replace(one, type="any")
                if one.type in ("json", "jsonb")
                and one.name in given
                and (is_stored or not _spells_json(given[one.name]))
                else one
                for one in fields
            ]
        return build(fields, given, now, nulls=nulls)
    except Error as e:
        e.item, e.part = 0, pb.PART_VALUE
        raise


def _spells_json(value: Any) -> bool:
    return type(value) is str and value.lstrip().startswith(("{", "["))


def build(
    fields: Sequence[Field], given: Mapping[str, Any], now: int, rules: Rules = OWN, nulls: Container[str] = ()
) -> Json:
    """Build the JSON object to store from ``given``, which has a value for each field name. If a value is wrong, the
    error contains its position in ``given``, counted from 1."""
    names = [f.name for f in fields]
    for name in given:
        if name not in names:
            near = nearest(name, names)
            raise errors.error(
                errors.UNKNOWN_COLUMN,
                f"column {short(name)} does not exist",
                hint=f"did you mean {near}?" if near else f"the fields are {listed(names)}",
                part=pb.PART_VALUE,
            )
    out: dict[str, Any] = {}
    for field in fields:
        gets_default = (field.default or field.sequence) and field.name not in nulls
        if (field.name in given or field.not_null or gets_default) and not field.generated:
            try:
                value = given[field.name] if field.name in given else defaults.value_of(field, now, rules.zone)
                out[field.name] = assigned(field, value, rules)
            except Error as e:
                e.item = list(given).index(field.name) + 1 if field.name in given else 0
                e.part = pb.PART_VALUE
                raise
    return Json.dump(out)


def assigned(field: Field, value: Any, rules: Rules = OWN) -> Any:
    """Convert a value to JSON for a declared field. If the value is text and the field has another type, read the text
    as a value of that type. NaN is NULL, as in pandas, except under PostgreSQL's rules."""
    if value is None or (type(value) is float and value != value and rules.dialect.nan_is_null):
        if field.not_null:
            raise errors.error(errors.NOT_NULL, f"null value in column {field.name} violates not-null constraint")
        return None
    piece = storer(field.name, field.type, field.arguments, rules)(value)
    if piece is None and rules.dialect.has_json_scalars:
        hint = "store SQL's NULL instead; in SQLAlchemy, declare JSON(none_as_null=True)"
        raise errors.error(errors.NOT_SUPPORTED, f"column {field.name}: a lone JSON null cannot be stored", hint=hint)
    return piece


def build_all(
    fields: Sequence[Field], given: Mapping[str, Sequence[Any]], now: int, rules: Rules
) -> tuple[list[Json], dict[str, Any]]:
    """Do the same as ``build`` for many rows, which are given column by column. Also return the converted columns.
    Errors have no position."""
    pieces: dict[str, Any] = {}
    count, names, columns = len(next(iter(given.values()))), list[str](), list[Iterable[str]]()
    for field in fields:
        if field.generated or not (field.name in given or field.not_null or field.default):
            continue
        column = given.get(field.name) or [defaults.value_of(field, now, rules.zone) for _ in range(count)]
        if field.type in ("json", "jsonb") or not {NoneType, float}.isdisjoint(map(type, column)):
            column = [assigned(field, value, rules) for value in column]
        else:
            column = list(map(storer(field.name, field.type, field.arguments, rules), column))
        names.append(_text(field.name).replace("%", "%%") + ": %s")
        pieces[field.name], kinds = column, set(map(type, column))
        is_ascii = kinds == {str} and all(map(str.isascii, column))
        columns.append(column if kinds == {int} else map(encode_basestring if is_ascii else _text, column))
    return list(map(Json, map(f"{{{', '.join(names)}}}".__mod__, zip(*columns, strict=True)))), pieces


def _text(piece: Any) -> str:
    if piece is None:
        return "null"
    if type(piece) in (int, bool, Decimal) and "E" not in (text := str(piece)):
        return text.lower()
    return Json.dump([piece]).text[1:-1]
