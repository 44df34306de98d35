"""Define the functions that return rows, such as ``unnest`` and ``generate_series``. They are sources in FROM."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import timedelta
from functools import partial
from itertools import islice
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.values import Json, Type, zones
from kvql.values.json_text import is_object
from kvql.values.sql_types import SQL_TYPES, VECTORS, named
from kvql_server.sql.expressions.library import arrays, casts, json_scalars, operand_types, operators, types
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.functions import Help, Rows, define_rows
from kvql_server.sql.expressions.library.operand_types import (
    FIELD_TYPE,
    MEMBER_TYPE,
    OperandType,
    Origin,
    exactly,
    of_type,
)
from kvql_server.sql.expressions.library.signatures import (
    ARRAY,
    BOOLEAN,
    DECIMAL,
    INTEGER,
    INTERVAL,
    PATTERN,
    TEXT,
    TIME,
    VALUE,
    Parameter,
    Signature,
    alike,
    or_null,
)
from kvql_server.sql.expressions.postgres.calls import marked_pattern
from kvql_server.sql.expressions.postgres.conversions import MOMENT, UNKNOWN
from kvql_server.sql.functions import regexps
from kvql_server.sql.functions.arrays import array_length, parts
from kvql_server.sql.functions.documents import PATH, PATH_NAMES, path_items
from kvql_server.sql.functions.texts import RESERVED

_help: Final = partial(Help, "rows")
_DOCUMENT: Final = VALUE._replace(sql="jsonb")
_TEXT: Final = exactly(Type.TEXT)
_JSON_ITEM: Final = FIELD_TYPE.with_origin(Origin.JSON_ITEM)

# ── arrays and objects ────────────────────────────────────────────────────────────────────────────────────────────


def _item_texts(value: Any) -> Iterable[str | None] | None:
    items = arrays.items_of(value)
    return None if items is None else map(arrays.text_of, items)


def _members(value: Any, read: Callable[[Json], Any] = arrays.member_pieces) -> Any:
    json = arrays.json_in(value)
    return read(json) if json is not None and is_object(json) else None


def _each(value: Any) -> Iterable[tuple[str, Any]] | None:
    members = _members(value)
    return None if members is None else zip(members, map(arrays.value_of, members.values()), strict=True)


def _each_text(value: Any) -> Iterable[tuple[str, str | None]] | None:
    members = _each(value)
    return None if members is None else ((name, arrays.text_of(member)) for name, member in members)


# ── series and texts ──────────────────────────────────────────────────────────────────────────────────────────────


def _is_rising(step: Any) -> bool:
    if not step:
        raise errors.error(errors.INVALID, "step size cannot equal zero")
    return bool(step > (timedelta(0) if isinstance(step, timedelta) else 0))


def _integers(start: int, stop: int, step: int = 1) -> Iterable[int]:
    return range(start, stop + (1 if _is_rising(step) else -1), step)


def series(at: Any, stop: Any, step: Any = 1, add: Callable[[Any, Any], Any] = operators.add) -> Iterator[Any]:
    is_rising = _is_rising(step)
    while at <= stop if is_rising else at >= stop:
        yield at
        try:
            at = add(at, step)
        except Error:  # the next value is out of range, and so beyond the end
            return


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


def _typed_series(rows: Rows, given: Sequence[OperandType], rules: Rules) -> Rows:
    sql = operand_types.common([one for one in given if not one.stored <= {Type.TEXT, Type.INTERVAL}])
    if sql is None:
        return rows
    sql = MOMENT if sql.name == "date" else sql.sized(())
    if sql.stored in rows.types[0].stored:
        rows = rows._replace(types=[of_type(sql)])
    return rows._replace(call=_series_in_zone(given, rules)) if rules.zone and sql is MOMENT else rows


define_rows(
    "generate_series",
    [
        Signature([alike(INTEGER), alike(INTEGER), alike(INTEGER)], Type.INTEGER, _integers, optional=1),
        Signature([alike(DECIMAL), alike(DECIMAL), alike(DECIMAL)], Type.DECIMAL, series, optional=1),
        Signature([alike(TIME), alike(TIME), INTERVAL], Type.TIMESTAMP, series),
    ],
    _help(
        "generate_series(start, stop [, step])",
        "Generates integers, decimals or timestamps from `start` through `stop`. A negative step counts down. For"
        " timestamps, the step must be an interval.",
        ["generate_series(1, 7, 3)", "generate_series(DATE '2026-01-01', '2026-02-01', '1 month')"],
    ),
    postgres=_typed_series,
)
define_rows(
    "string_to_table",
    [Signature([TEXT, or_null(TEXT), or_null(TEXT)], Type.TEXT, parts, optional=1)],
    _help(
        "string_to_table(text, separator [, null])",
        "Works like [`string_to_array`](#arrays), but returns a row for each part.",
        ["string_to_table('a,b', ',')"],
    ),
)


def _matches(text: str, pattern: str, flags: str = "") -> Iterable[Json]:
    found = regexps.matches(text.encode(), pattern, flags.replace("g", ""))
    return map(regexps.groups, islice(found, None if "g" in flags else 1))


def _with_marked_pattern(rows: Rows, given: Sequence[OperandType], rules: Rules) -> Rows:
    if given[1].stored != {Type.TEXT}:
        return rows
    return rows._replace(call=lambda text, pattern, *rest: rows.call(text, pattern and marked_pattern(pattern), *rest))


define_rows(
    "regexp_matches",
    [Signature([TEXT, PATTERN, TEXT], regexps.TEXTS_RESULT, _matches, optional=1)],
    _help(
        "regexp_matches(text, pattern [, flags])",
        "Returns the groups of the first match as an array. With the `g` flag, it returns a row for every match.",
        ["regexp_matches('a1b2', '(.)([0-9])', 'g')"],
    ),
    postgres=_with_marked_pattern,
)
define_rows(
    "regexp_split_to_table",
    [Signature([TEXT, PATTERN, TEXT], Type.TEXT, regexps.split, optional=1)],
    _help(
        "regexp_split_to_table(text, pattern [, flags])",
        "Splits the string at each match, and returns a row for each part.",
        ["regexp_split_to_table('a b  c', ' +')"],
    ),
    postgres=_with_marked_pattern,
)


def _taking_apart(name: str, call: Callable[..., Any], *, is_json: bool, keeps_null: bool) -> Callable[..., Any]:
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
        value = json_scalars.normal(value) if name.startswith("jsonb") else value
        found: Iterable[Any] | None = call(checked(value) if is_json else value, *rest)
        return map(with_null, found) if keeps_null and found is not None else found

    return rows


def _with_json_null(rows: Rows, given: Sequence[OperandType], rules: Rules) -> Rows:
    """Keep JSON's null in the last column, and refuse a scalar in place of an array or object."""
    *first, last = rows.types
    keeps_null = last.is_json
    if keeps_null:
        last = MEMBER_TYPE.with_sql(SQL_TYPES[rows.name.partition("_")[0]])
    call = _taking_apart(rows.name, rows.call, is_json=given[0].is_json, keeps_null=keeps_null)
    return Rows(rows.name, call, [*first, last])


define_rows(
    "jsonb_path_query",
    [
        Signature(
            PATH, _JSON_ITEM, lambda value, *rest: path_items(arrays.json_in(value) or value, *rest) or (), optional=2
        )
    ],
    _help(
        "jsonb_path_query(json, path [, vars, silent])",
        "Returns a row for each value that a [JSON path](#json) matches.",
        ["jsonb_path_query([5, 6], '$[last]')"],
    ),
    named_parameters=PATH_NAMES,
    postgres=_with_json_null,
)


def _subscripts(array: Json, dimension: int, is_reversed: bool = False) -> Iterable[int]:
    size = array_length(array, dimension) or 0
    return range(size, 0, -1) if is_reversed else range(1, size + 1)


def _from_zero(rows: Rows, given: Sequence[OperandType], rules: Rules) -> Rows:
    sql = operand_types.common(given[:1]) or UNKNOWN
    if sql.element is not None and sql.element.stored is Type.JSON:  # an item that is an array is not a dimension
        return rows._replace(call=lambda *arguments: rows.call(*arguments) if arguments[1] == 1 else ())
    if sql.name not in VECTORS:
        return rows
    return rows._replace(call=lambda *arguments: [at - 1 for at in rows.call(*arguments) or ()])


define_rows(
    "generate_subscripts",
    [Signature([ARRAY, INTEGER, BOOLEAN], "int4", _subscripts, optional=1)],
    _help(
        "generate_subscripts(array, dimension)",
        "Generates the positions of the array's items, starting at 1. `dimension` is 1 for the outermost array.",
        ["generate_subscripts([5, 6], 1)"],
    ),
    postgres=_from_zero,
)


# ── the parts of documents ────────────────────────────────────────────────────────────────────────────────────────


def _with_elements(rows: Rows, given: Sequence[OperandType], rules: Rules) -> Rows:
    """Give the first column the type of an array's items."""
    element = (operand_types.common(given) or UNKNOWN).element
    if element is None:
        return rows
    first = rows.types[0].with_origin(Origin.MEMBER) if element.stored is Type.JSON else of_type(element)
    return rows._replace(types=[first, *rows.types[1:]])


def _unnested(rows: Rows, given: Sequence[OperandType], rules: Rules) -> Rows:
    rows = _with_elements(rows, given, rules)
    element = (operand_types.common(given) or UNKNOWN).element
    if element is None:
        return rows
    if element.stored is Type.JSON:
        item = types.of(element, rules).from_item
        own = rows.types[0].with_sql(element) if of_type(element).is_json else rows.types[0]
        return rows._replace(call=lambda array: map(item, rows.call(array) or ()), types=[own])
    read = casts.reader(element.stored)
    return rows._replace(call=lambda array: map(read, arrays.leaves(array)))


def _of_document(
    take_apart: Callable[[Any], Iterable[Any] | None], parameter: Parameter = _DOCUMENT
) -> list[Signature]:
    return [Signature([parameter], "record", take_apart)]


_ANY_ARRAY: Final = VALUE._replace(sql="anyarray")
_member_names: Final = partial(_members, read=arrays.member_names)

define_rows(
    "unnest",
    [Signature([_ANY_ARRAY], FIELD_TYPE, arrays.items_of)],
    _help("unnest(array)", "Returns a row for each item.", ['unnest(["a", "b"])']),
    postgres=_unnested,
    kernel="items_of",
)
define_rows(
    "jsonb_array_elements",
    _of_document(arrays.items_of),
    _help(
        "jsonb_array_elements(array)",
        "Returns a row for each item, in the `value` column.",
        ['jsonb_array_elements([1, {"a": 2}])'],
    ),
    aliases=["json_array_elements"],
    named_parameters={"from_json": None},
    columns={"value": _JSON_ITEM},
    postgres=_with_json_null,
    kernel="items_of",
)
define_rows(
    "jsonb_array_elements_text",
    _of_document(_item_texts),
    _help(
        "jsonb_array_elements_text(array)",
        "Returns a row for each item, as a string in the `value` column.",
        ['jsonb_array_elements_text([1, "a"])'],
    ),
    aliases=["json_array_elements_text"],
    named_parameters={"from_json": None},
    columns={"value": _TEXT},
    postgres=_with_json_null,
)
define_rows(
    "jsonb_each",
    _of_document(_each),
    _help(
        "jsonb_each(object)",
        "Returns a row for each field, with the columns `key` and `value`.",
        ['jsonb_each({"a": 1, "b": [2]})'],
    ),
    aliases=["json_each"],
    named_parameters={"from_json": None},
    columns={"key": _TEXT, "value": _JSON_ITEM},
    postgres=_with_json_null,
)
define_rows(
    "jsonb_each_text",
    _of_document(_each_text),
    _help(
        "jsonb_each_text(object)",
        "Works like `jsonb_each`, but returns the values as strings.",
        ['jsonb_each_text({"a": 1, "b": [2]})'],
    ),
    aliases=["json_each_text"],
    named_parameters={"from_json": None},
    columns={"key": _TEXT, "value": _TEXT},
    postgres=_with_json_null,
)
define_rows(
    "jsonb_object_keys",
    [Signature([_DOCUMENT], Type.TEXT, _member_names)],
    _help("jsonb_object_keys(object)", "Returns a row for each field name.", ['jsonb_object_keys({"a": 1, "b": 2})']),
    aliases=["json_object_keys"],
    postgres=_with_json_null,
)

# ``planning.json_to_record`` computes these, because the statement defines their columns
_TO_RECORD: Final = [Signature([_DOCUMENT], "record")]
_POPULATE: Final = [Signature([or_null(VALUE), _DOCUMENT], "record")]
define_rows(
    "jsonb_to_record",
    _TO_RECORD,
    _help(
        "jsonb_to_record(object) AS t (column type, …)",
        "Converts an object to a row. Each column takes its value from the field with the same name.",
        ['jsonb_to_record({"a": 1}) AS t (a integer, b text)'],
    ),
    aliases=["json_to_record"],
    has_open_columns=True,
)
define_rows(
    "jsonb_to_recordset",
    _TO_RECORD,
    _help(
        "jsonb_to_recordset(array) AS t (column type, …)",
        "Converts an array of objects to rows, with one row for each object.",
        ['jsonb_to_recordset([{"a": 1}, {"a": 2}]) AS t (a integer)'],
    ),
    aliases=["json_to_recordset"],
    has_open_columns=True,
)
define_rows(
    "jsonb_populate_record",
    _POPULATE,
    _help(
        "jsonb_populate_record(NULL::table, object)",
        "Works like `jsonb_to_record`, but takes the list of columns from a table.",
    ),
    aliases=["json_populate_record"],
    has_open_columns=True,
)
define_rows(
    "jsonb_populate_recordset",
    _POPULATE,
    _help(
        "jsonb_populate_recordset(NULL::table, array)",
        "Works like `jsonb_to_recordset`, but takes the list of columns from a table.",
    ),
    aliases=["json_populate_recordset"],
    has_open_columns=True,
)

# ── for PostgreSQL's tools ────────────────────────────────────────────────────────────────────────────────────────


def _numbered(value: Any) -> Iterable[tuple[Any, int]] | None:
    items = arrays.items_of(value)
    return None if items is None else [(item, at) for at, item in enumerate(items, 1)]


def _options(value: Any) -> Iterable[tuple[str, str | None]]:
    array = arrays.array_in(value)
    options = [
        text.partition("=") for text in map(arrays.text_of, arrays.leaves(array) if array else ()) if text is not None
    ]
    return [(name, setting if sign else None) for name, sign, setting in options]


def _rejecting_null_options(rows: Rows, given: Sequence[OperandType], rules: Rules) -> Rows:
    """Raise PostgreSQL's error for a NULL item, which KVQL's own rules skip."""

    def options(value: Any) -> Iterable[Any] | None:
        array = arrays.array_in(value)
        if array and None in map(arrays.text_of, arrays.leaves(array)):
            raise errors.error("22004", "null array element not allowed in this context")
        return rows.call(value)

    return rows._replace(call=options)


define_rows(
    "_pg_expandarray",
    _of_document(_numbered, _ANY_ARRAY),
    _help(
        "_pg_expandarray(array)",
        "Returns the items in the `x` column, and their positions in the `n` column.",
        ["_pg_expandarray([5, 6])"],
    ),
    columns={"x": FIELD_TYPE, "n": of_type(named("int4"))},
    postgres=_with_elements,
)
define_rows(
    "pg_options_to_table",
    _of_document(_options, _ANY_ARRAY),
    _help(
        "pg_options_to_table(array)",
        "Splits each `name=value` string into two columns.",
        ["pg_options_to_table(ARRAY['a=1'])"],
    ),
    columns={"option_name": _TEXT, "option_value": _TEXT},
    postgres=_rejecting_null_options,
)
define_rows(
    "pg_partition_ancestors",
    _of_document(lambda table: (), VALUE),
    _help("pg_partition_ancestors(table)", "Always returns no rows, because KVQL has no partitioned tables."),
    columns={"relid": of_type(named("regclass"))},
)
define_rows(
    "pg_get_keywords",
    [Signature([], "record", lambda: RESERVED.split("|"))],
    _help("pg_get_keywords()", "Lists the SQL keywords, all of which `quote_ident` quotes."),
    columns={"word": _TEXT},
)
