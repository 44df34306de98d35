"""Give the functions that return rows the column types that they have in PostgreSQL."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any

from kvql.values import Json, Type, zones
from kvql.values.sql_types import SQL_TYPES, VECTORS
from kvql_server.sql.expressions.library import arrays, casts, documents, json_scalars, operators
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.operand_types import MEMBER_TYPE, OperandType, Origin, common, of_type
from kvql_server.sql.expressions.library.row_functions import ROW_FUNCTIONS, RowFunction, series
from kvql_server.sql.expressions.library.types import of as record_of
from kvql_server.sql.expressions.postgres.calls import for_all_scripts
from kvql_server.sql.expressions.postgres.conversions import MOMENT, UNKNOWN


def row_function(name: str, given: Sequence[OperandType], rules: Rules) -> RowFunction:
    """Return a function as it is for arguments of these types."""
    function, first = ROW_FUNCTIONS[name], common(given[:1]) or UNKNOWN
    types, call = function.types(given), function.call
    if name in ("unnest", "_pg_expandarray") and (element := first.element) is not None:
        is_json, read = element.stored is Type.JSON, casts.reader(element.stored)
        types = (types[0].with_origin(Origin.MEMBER) if is_json else of_type(element), *types[1:])
        if name == "unnest" and not is_json:
            function = function._replace(call=lambda array: map(read, documents.leaves(array)))
        elif name == "unnest":
            item = record_of(element, rules).from_item
            types = (types[0].with_sql(element) if of_type(element).is_json else types[0],)
            function = function._replace(call=lambda array: map(item, call(array) or ()))
    elif name.startswith("json"):
        sql = SQL_TYPES[name.partition("_")[0]]
        keeps_null = types[-1].is_json
        types = (*types[:-1], MEMBER_TYPE.with_sql(sql) if keeps_null else types[-1])
        function = function._replace(call=_of_json(name, call, is_json=given[0].is_json, keeps_null=keeps_null))
    elif name == "generate_subscripts" and first.name in VECTORS:
        function = function._replace(call=lambda *arguments: [at - 1 for at in call(*arguments) or ()])
    elif name.startswith("regexp_") and given[1].stored == {Type.TEXT}:
        function = function._replace(
            call=lambda text, pattern, *rest: call(text, pattern and for_all_scripts(pattern), *rest)
        )
    elif name == "generate_series" and (sql := common([one for one in given[:2] if one.stored != {Type.TEXT}])):
        sql = MOMENT if sql.name == "date" else sql.sized(())
        types = (of_type(sql),) if types[0].stored == {sql.stored} else types
        if rules.zone and sql is MOMENT:
            function = function._replace(call=_series_in_zone(given, rules))
    return function._replace(types=lambda _: types)


def _of_json(name: str, call: Callable[..., Any], *, is_json: bool, keeps_null: bool) -> Callable[..., Any]:
    """Return a function that takes JSON apart. Unless ``is_json``, its argument is a text or a field."""

    def checked(value: Any) -> Any:
        if "path" in name:
            return Json(arrays.piece_of(value)) if type(value) is str else value
        if "array" in name:
            return json_scalars.required("array", "extract elements from", value)
        return json_scalars.required("object", f"call {name} on", value)

    def with_null(row: Any) -> Any:
        return (row[0], json_scalars.member(row[1])) if type(row) is tuple else json_scalars.member(row)

    def rows(value: Any, *rest: Any) -> Iterable[Any] | None:
        found: Iterable[Any] | None = call(checked(value) if is_json else value, *rest)
        return map(with_null, found) if keeps_null and found is not None else found

    return rows


def _series_in_zone(given: Sequence[OperandType], rules: Rules) -> Callable[..., Iterable[Any]]:
    def moment(value: Any, own: OperandType) -> Any:
        is_local = (own.sql or UNKNOWN).name in ("date", "timestamp")
        return zones.moment_of(rules.zone, value) if is_local else casts.caster("timestamptz", (), rules)(value)

    def rows(start: Any, stop: Any, step: Any = None) -> Iterable[Any]:
        if None in (start, stop, step):
            return ()
        add = partial(zones.moved, rules.zone, operators.add)
        return series(moment(start, given[0]), moment(stop, given[1]), casts.caster("interval", (), rules)(step), add)

    return rows
