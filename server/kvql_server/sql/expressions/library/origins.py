"""Give the result of a function its origin and its type of SQL."""

from __future__ import annotations

from kvql.values import Type
from kvql.values.sql_types import SQL_TYPES
from kvql_server.sql.expressions.library.operand_types import OperandType, Origin, of_type, united

_ARRAY_FUNCTIONS = frozenset({
    "array_append", "array_cat", "array_prepend", "array_remove", "array_replace", "regexp_match", "regexp_matches",
    "regexp_split_to_array", "array_slice", "trim_array", "array_fill", "string_to_array",
})  # fmt: skip
_BY_NAME: dict[str, Origin] = {
    **dict.fromkeys(_ARRAY_FUNCTIONS, Origin.SQL_ARRAY),
    **dict.fromkeys(("#>", "json_extract_path", "jsonb_extract_path", "jsonb_path_query_first"), Origin.MEMBER),
    **dict.fromkeys(("to_json", "to_jsonb"), Origin.AS_JSON),
    **dict.fromkeys(("date", "to_date", "make_date"), Origin.DATE),
    "make_timestamp": Origin.LOCAL,
    "jsonb_path_query": Origin.JSON_ITEM,
}
_KEEPING = frozenset({"min", "max", "sum", "any_value", "mode", "bit_and", "bit_or", "bit_xor", "percentile_disc"})


def of_call(name: str, result: OperandType, arguments: list[OperandType]) -> OperandType:
    """Return the type of the result of a function or aggregate, with its origin."""
    if result.declared is not None:
        return result
    first = arguments[0].sql if arguments else None
    if name == "array_agg":
        return OperandType(result.stored, Origin.LISTED, first and first.sized(()).array)
    if name.startswith("percentile") and first and arguments[-1].stored == {Type.JSON}:
        is_float = name == "percentile_cont" and first.category == "N"
        return of_type((SQL_TYPES["float8"] if is_float else first.sized(())).array)
    if name in _BY_NAME:
        is_split = name.startswith(("regexp", "string"))
        return OperandType(result.stored, _BY_NAME[name], SQL_TYPES["_text"] if is_split else None)
    if name in ("json_agg", "json_object_agg"):
        return of_type(SQL_TYPES["json"])
    if name.startswith(("json", "#-")) and result.stored == {Type.JSON}:
        return result.with_origin(Origin.JSONB)
    if not arguments:
        return result
    if name in _KEEPING:
        is_same = first is not None and result.stored == arguments[0].stored and first.name != "varchar"
        return OperandType(result.stored, united(arguments[:1]).origin, first.sized(()) if first and is_same else None)
    if name == "avg" and arguments[0].is_days:
        return result.with_origin(Origin.MEAN_DAYS)
    if name == "timezone":
        return result if arguments[-1].origin is Origin.LOCAL else result.with_origin(Origin.LOCAL)
    if name in ("date_trunc", "date_bin") and any(one.origin is Origin.LOCAL for one in arguments):
        return result.with_origin(Origin.LOCAL)
    return result
