"""Check values against the fields that CREATE NAMESPACE declares. Every statement that writes a value uses this
module."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping, Sequence
from decimal import Decimal
from functools import lru_cache
from json.encoder import encode_basestring
from typing import Any

from kvql import errors
from kvql.errors import Error
from kvql.language.names import listed, nearest
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type, sql_types, type_of
from kvql.values.json_text import is_read_as_json
from kvql_server.catalog.records import Field
from kvql_server.model import common_errors
from kvql_server.sql.expressions.fields import kvql, plain
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.assigning import assigned, of_member
from kvql_server.sql.expressions.library.environment import OWN, Rules
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.statements.constraints import defaults


def conform(
    fields: Sequence[Field],
    value: Any,
    now: int,
    zone: str = "",
    *,
    takes_scalars: bool = False,
    kept: Container[str] = (),
) -> Json:
    """Convert a value for a namespace with declared fields: to a JSON object with the fields in their declared order.
    Absent fields get their defaults, for the time ``now`` in the ``zone`` of the session. With ``takes_scalars``, a
    field of type JSON keeps a number, or a text that does not begin like an object or an array.

    ``kept`` names the fields that come from a stored row. In them, JSON stays as it is, and an absent member is NULL.

    Errors name the field: 42804 for a wrong type, 42703 for an unknown field, 23502 for a missing one, and any error of
    converting text to the type of the field."""
    if type(value) is not Json or not value.text.startswith("{"):
        what = "a JSON array" if type(value) is Json else type_of(value).name
        raise errors.error(
            errors.TYPE_MISMATCH,
            f"a value in this namespace must be a JSON object, not {what}",
            hint=f"the declared fields are {listed([f.name for f in fields])}",
            part=pb.PART_VALUE,
        )
    try:
        members = json_python(value)
        given = {name: kvql(member) for name, member in members.items()}
        for field in fields if kept or takes_scalars else ():
            name = field.name
            if field.type not in ("json", "jsonb") or name not in given:
                continue
            if name in kept or (takes_scalars and not is_read_as_json(given[name])):
                given[name] = of_member(field, members[name])
        return build(fields, given, now, Rules(zone=zone), kept, keeps_spellings=True)
    except Error as e:
        e.item, e.part = 0, pb.PART_VALUE
        raise


def build(
    fields: Sequence[Field],
    given: Mapping[str, Any],
    now: int,
    rules: Rules = OWN,
    kept: Container[str] = (),
    *,
    keeps_spellings: bool = False,
) -> Json:
    """Build the JSON object to store from ``given``, which has a value for each field name. If a value is wrong, the
    error contains its position in ``given``, counted from 1.

    ``keeps_spellings`` is for whole values. They can come from an earlier release, and their key from its spelling."""
    check_names(fields, given)
    out: dict[str, Any] = {}
    for field in fields:
        name = field.name
        if field.generated:
            continue
        try:
            if name in given:
                out[name] = assigned(field, given[name], rules)
                if keeps_spellings and out[name] is not given[name]:
                    out[name] = _as_spelt(field, given[name], out[name])
            elif field.not_null or ((field.default or field.sequence) and name not in kept):
                out[name] = default_of(field, now, rules.zone)
        except Error as e:
            e.item = list(given).index(name) + 1 if name in given else 0
            e.part = pb.PART_VALUE
            raise
    return Json.dump(out)


def _as_spelt(field: Field, given: Any, member: Any) -> Any:
    """Return ``given`` as a member if it is another stored spelling of ``member``."""
    normal = types.of(sql_types.named(field.type)).normal
    return plain(given) if normal is not None and normal(plain(given)) == member else member


def conform_member(field: Field, member: Any, rules: Rules, *, takes_scalars: bool) -> Any:
    """Return what ``conform`` stores for one decoded member of a new row. Errors have no position."""
    given = kvql(member)
    if takes_scalars and field.type in ("json", "jsonb") and not is_read_as_json(given):
        given = of_member(field, member)
    stored = assigned(field, given, rules)
    return stored if stored is given else _as_spelt(field, given, stored)


def check_names(fields: Sequence[Field], given: Iterable[str]) -> None:
    """Raise 42703 for the first name that isn't declared."""
    names = [f.name for f in fields]
    for name in given:
        if name not in names:
            near = nearest(name, names)
            hint = f"did you mean {near}?" if near else f"the fields are {listed(names)}"
            raise common_errors.missing_column([name], hint, part=pb.PART_VALUE)


def unchanged(old: Any, new: Any) -> set[str]:
    """Return the fields that have the same member in two values of a pair."""
    if not all(type(value) is Json and value.text.startswith("{") for value in (old, new)):
        return set()
    before = json_python(old)
    return {name for name, member in json_python(new).items() if name in before and before[name] == member}


def dump_row(fields: Sequence[Field], row: Mapping[str, Any]) -> Json:
    """Encode a stored row that was decoded and changed. Its new members must be results of ``assigned``; the others are
    not converted again."""
    out: dict[str, Any] = {}
    for field in fields:
        if field.name in row:
            piece = row[field.name]
            # a FLOAT is decoded as a DECIMAL, which has another spelling
            is_float = type(piece) is Decimal and _is_float(field.type)
            out[field.name] = float(piece) if is_float else piece
    if len(out) < len(row):
        check_names(fields, row)
    return Json.dump(out)


@lru_cache(maxsize=128)
def _is_float(type_name: str) -> bool:
    return sql_types.named(type_name).stored is Type.FLOAT


def default_of(field: Field, now: int, zone: str) -> Any:
    """Return the member for a field that gets its default, at the time ``now`` in the ``zone`` of the session."""
    return assigned(field, defaults.value_of(field, now, zone), defaults.declared_rules(field, zone))


def member_text(piece: Any) -> str:
    """Return the JSON text for a result of ``assigned``."""
    if piece is None:
        return "null"
    if type(piece) is str and piece.isascii():
        return encode_basestring(piece)
    if type(piece) in (int, bool, Decimal) and "E" not in (text := str(piece)):
        return text.lower()
    return Json.dump([piece]).text[1:-1]
