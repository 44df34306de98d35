"""Plan ``jsonb_to_record`` and ``jsonb_to_recordset``, whose columns the statement defines after AS."""

from __future__ import annotations

import re
from collections.abc import Iterator
from copy import copy
from functools import partial
from typing import Any, Final

from kvql import errors
from kvql.language.full_names import written_name
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql.values.json_text import is_object
from kvql.values.sql_types import named
from kvql_server.request.context import Call
from kvql_server.sql.expressions import encoding
from kvql_server.sql.expressions.decoding import tree_of
from kvql_server.sql.expressions.library import arrays, casts, implicit, json_scalars
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.operand_types import AS_JSON_TYPE, of_type
from kvql_server.sql.expressions.library.types.base import Conversion
from kvql_server.sql.expressions.trees import Node, blamed
from kvql_server.sql.operators.joins import Producer
from kvql_server.sql.planning.plan_builder import Flow
from kvql_server.transaction import Transaction

_NAMES: Final = ("json_to_record", "jsonb_to_record", "json_to_recordset", "jsonb_to_recordset")
_BYTES_LITERAL: Final = re.compile(r"x'((?:[0-9a-f]{2})*)'")
_WITHOUT_LENGTH: Final = {"character": "bpchar", "character[]": "bpchar[]"}
"""In a statement, ``character`` has the length 1, but not in the definition of a view."""


async def with_definitions(transaction: Transaction, call: Call, source: pb.Source) -> pb.Source:
    """Turn ``jsonb_populate_record(NULL::t, x)`` into ``jsonb_to_record(x)`` with the columns of the table ``t``."""
    root = tree_of(source.expressions[0], 0)
    name = root.name
    if name.replace("populate", "to") not in _NAMES:
        return source
    if len(root.children) != 2 or not _is_null_of_table(root.children[0]) or source.columns:
        raise errors.error(
            errors.NOT_SUPPORTED,
            f"this form of {name} is not supported",
            hint=f"use {name}(NULL::table_name, …) AS item",
        )
    null, value = root.children
    record = await call.access.existing(transaction, call.principal, written_name(null.name))
    argument = encoding.part_of(source.expressions[0], value)
    made = copy(source)
    made.expressions[0].CopyFrom(encoding.applied(pb.OP_CALL, [argument], name.replace("populate", "to")))
    made.alias = made.alias or name
    for field in record.fields:
        made.columns.append(field.name)
        type_name = "jsonb" if field.type == "any" else _WITHOUT_LENGTH.get(field.type, field.type)
        made.definitions.add(type=type_name, type_arguments=field.arguments)
    return made


def _is_null_of_table(node: Node) -> bool:
    return node.is_cast and node.children[0].op == pb.OP_CONSTANT and node.children[0].value is None


def _caster(definition: pb.FieldDefinition, rules: Rules) -> Conversion | None:
    """Return the function that gives a member the type of its column, or None if it stays JSON."""
    sql = named(definition.type, definition.type_arguments)
    if sql.name in ("json", "jsonb"):
        return None
    if sql.stored is Type.BYTES and not rules.dialect.has_exact_types:
        return partial(_bytes_of, casts.caster(sql.key, (), rules))
    if "bpchar" in definition.type and implicit.carries_padding(sql.element or sql, rules):  # ``char`` has a length
        sql = named("text[]" if sql.element else "text")
    return casts.caster(sql.key, sql.arguments, rules)


def _bytes_of(cast: Conversion, text: str | None) -> Any:
    """Read bytes also as a literal, which is how KVQL's functions write them into JSON."""
    found = _BYTES_LITERAL.fullmatch(text or "")
    return bytes.fromhex(found[1]) if found else cast(text)


def records(flow: Flow, call: Node, source: pb.Source) -> Producer:
    context, name, columns = flow.context, call.name, list(source.columns)
    if name not in _NAMES:
        message = 'a column definition list is only allowed for functions returning "record"'
        raise blamed(errors.error(errors.SYNTAX, message, hint="remove the column types"), call)
    if not columns or len(source.definitions) != len(columns) or len(call.children) != 1:
        hint = f"use {name}(…) AS item (name text, n integer)"
        raise blamed(
            errors.error(errors.SYNTAX, f"{name} requires one argument and a column definition list", hint=hint), call
        )
    types = [named(one.type, one.type_arguments) for one in source.definitions]
    arguments = flow.slots(call.children)
    rules = context.rules_for(arguments)
    casters = [_caster(one, rules) for one in source.definitions]

    def row(item: Any) -> Any:
        if type(item) is not Json or not is_object(item):
            raise errors.error(
                errors.INVALID,
                f"argument of {name} must be {'an array of objects' if name.endswith('set') else 'an object'}",
            )
        is_jsonb = name.startswith("jsonb") and rules.dialect.has_json_scalars
        members, out = arrays.member_pieces(json_scalars.normal(item) if is_jsonb else item), []
        for column, sql, cast in zip(columns, types, casters, strict=True):
            value = arrays.value_of(members[column]) if column in members else None
            out.append(value if cast is None else cast(value if sql.stored is Type.JSON else arrays.text_of(value)))
        return tuple(out) if out[1:] else out[0]

    def rows(value: Any) -> Iterator[Any]:
        if value is None and not name.endswith("set") and rules.dialect.has_json_scalars:
            return iter([row(Json("{}"))])  # a function that returns one row gives a row of NULLs
        if is_json and type(value) is str:
            value = Json(arrays.piece_of(value))  # a JSON string is never read as JSON
        items = () if value is None else arrays.items_of(value) if name.endswith("set") else [arrays.json_in(value)]
        return map(row, [None] if items is None else items)

    is_json = rules.dialect.has_json_scalars and arguments[0].type.is_json
    slots = [
        context.slot(of_type(sql) if cast else AS_JSON_TYPE.with_sql(sql))
        for sql, cast in zip(types, casters, strict=True)
    ]
    for slot in slots:
        slot.is_from_documents = arguments[0].is_from_documents
    return Producer(rows, arguments, slots, call)
