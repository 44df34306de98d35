"""Find and replace the copies of enums in the record of a table or view: in its columns, and in its casts."""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable
from typing import Any

from msgspec.structs import replace

from kvql import ast
from kvql.language.full_names import spelt
from kvql.node import replaced
from kvql.v1 import kvql_pb2 as pb
from kvql.values.enum_types import EnumType, enum_in
from kvql.values.sql_types import ENUM_KEY
from kvql_server.catalog.records import FORMULA, Index, Namespace, View, formula_in
from kvql_server.request.feature_detection import messages_in
from kvql_server.sql.expressions.decoding import nodes_with
from kvql_server.sql.expressions.trees import CASTS


def of_types(names: Iterable[str]) -> dict[int, EnumType]:
    """Return the enums among the names of types, by their OIDs."""
    found = [enum_in(name) for name in names if name.startswith(ENUM_KEY)]
    return {one.oid: one for one in found}


def of_formulas(formulas: Iterable[str], kind: Any = pb.Expression) -> dict[int, EnumType]:
    """Return the enums in stored expressions, or in stored messages of another ``kind``."""
    names = []
    for data in map(b64decode, filter(None, formulas)):
        for message in messages_in(kind.FromString(data)) if ENUM_KEY.encode() in data else ():
            if type(message) is pb.Expression:
                names += [cast.name for cast in nodes_with(message, CASTS)]
            elif type(message) is pb.FieldDefinition:
                names.append(message.type)
    return of_types(names)


def formulas_of(index: Index) -> list[str]:
    return [index.condition, *map(formula_in, index.paths)]


def of_record(record: Namespace) -> dict[int, EnumType]:
    formulas = [one.default or one.generated for one in record.fields]
    formulas += [one.check for one in record.constraints]
    formulas += [formula for one in record.indexes for formula in formulas_of(one)]
    in_view = of_formulas([record.query.query], pb.Request) if record.query else {}
    return in_view | of_formulas(formulas) | of_types([one.type for one in record.fields])


def with_formulas(record: Namespace, new: Callable[[str], str]) -> Namespace:
    """Return a record with other expressions in its generated columns, checks and indexes."""

    def index(one: Index) -> Index:
        paths = [(FORMULA, new(path[1])) if formula_in(path) else path for path in one.paths]
        return replace(one, paths=tuple(paths), condition=one.condition and new(one.condition))

    return replace(
        record,
        fields=tuple([replace(one, generated=one.generated and new(one.generated)) for one in record.fields]),
        constraints=tuple([replace(one, check=one.check and new(one.check)) for one in record.constraints]),
        indexes=tuple(map(index, record.indexes)),
    )


def with_enum(record: Namespace, old: EnumType, new: EnumType) -> Namespace:
    """Return a record in which each copy of an enum is replaced."""

    def type_name(name: str) -> str:
        return new.in_place_of(name) if old.oid in of_types([name]) else name

    def formula(stored: str, kind: Any = pb.Expression) -> str:
        root = kind.FromString(b64decode(stored))
        for message in messages_in(root):
            if type(message) is pb.Expression:
                for cast in nodes_with(message, CASTS):
                    message.names[cast.step.argument] = type_name(cast.name)
            elif type(message) is pb.FieldDefinition:
                message.type = type_name(message.type)
        return b64encode(root.SerializeToString(deterministic=True)).decode()

    fields = [replace(one, type=type_name(one.type), default=formula(one.default)) for one in record.fields]
    if (view := record.query) is not None:
        view = replace(view, query=formula(view.query, pb.Request), text=_with_name(view, old.name, new.name))
        record = record.with_query(view)
    return with_formulas(replace(record, fields=tuple(fields)), formula)


def _with_name(view: View, old: str, new: str) -> str:
    """Return the text of a view with another name for a type."""
    from kvql.parser import parse
    from kvql.printer import unparse

    if old == new:
        return view.text
    names = {spelt(old) + end: ast.TypeName(spelt(new) + end) for end in ("", "[]")}
    return unparse(replaced(parse(view.text)[0], ast.TypeName, lambda one: names.get(one.name, one)))
