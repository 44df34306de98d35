"""Give functions the arguments and result types that they have in PostgreSQL."""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import datetime
from decimal import Decimal
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from kvql import errors
from kvql.names import CLOCKS
from kvql.values import Json, Type, zones
from kvql.values.sql_types import OF_STORED, SQL_TYPES, VECTORS
from kvql_server.sql.expressions import values
from kvql_server.sql.expressions.items import Item
from kvql_server.sql.expressions.library import (
    arrays,
    casts,
    documents,
    interval_parts,
    operand_types,
    templates,
    times,
)
from kvql_server.sql.expressions.library.functions import FUNCTIONS
from kvql_server.sql.expressions.library.match import UNICODE
from kvql_server.sql.expressions.library.operand_types import of_type
from kvql_server.sql.expressions.library.signatures import Function
from kvql_server.sql.expressions.postgres import jsons
from kvql_server.sql.expressions.postgres.conversions import (
    DATE,
    FLOAT8,
    INT4,
    INTERVAL,
    JSONB,
    MOMENT,
    TEXT,
    TIMESTAMP,
    UNKNOWN,
    alike,
    as_plain,
    cast,
    common,
    computed,
    for_json,
    is_quoted,
    marked,
    placed,
    shown,
    sql_of,
)

if TYPE_CHECKING:
    from kvql_server.sql.expressions.builder import Builder

Plain: TypeAlias = Callable[[list[Item]], Item]
"""Translates an operator with these operands by KVQL's own rules."""


def translated(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    function = FUNCTIONS.get(name) if values.exists(name) else None
    if function is None and len(operands) == 1:
        if name in SQL_TYPES:
            return cast(builder, operands[0], SQL_TYPES[name])
        if name in CLOCKS and operands[0].kind is int and (sql := sql_of(now := builder.meaning(name))).category == "D":
            return cast(builder, now, sql.sized([operands[0].value]))
    if function is None or not any(
        one.taking(len(operands) + (name == "age" and len(operands) == 1)) is not None for one in function.definitions
    ):
        return plain(operands)
    operands = arguments(builder, function, operands)
    if not name.endswith("_array_length"):
        operands = [
            item if not item.type.is_json or _takes_scalars(function, len(operands), at) else as_plain(builder, item)
            for at, item in enumerate(operands)
        ]
    if name.startswith("regexp_") or (name == "substring" and len(operands) == 2):
        operands[1] = pattern(builder, operands[1])
    item = _RULES[name](builder, name, operands, plain) if name in _RULES else plain(operands)
    if item.type.declared is not None:
        return item
    if item.types == {Type.INTEGER} and name not in _RULES and not function.takes_call:
        return marked(item, INT4)
    if name.endswith("to_json") or (name.startswith("json_") and sql_of(item).name == "jsonb"):
        return marked(item, SQL_TYPES["json"])
    return marked(item, SQL_TYPES["uuid"]) if name in ("gen_random_uuid", "uuid_generate_v4") else item


def _takes_scalars(function: Function, count: int, at: int) -> bool:
    """Return whether an argument can be any JSON value."""
    each = [one.taking(count) for one in function.definitions]
    return any(taken and {Type.JSON, Type.BOOLEAN} <= taken[at].keys() for taken in each)


def arguments(builder: Builder, function: Function, operands: list[Item]) -> list[Item]:
    """Convert the quoted literals for the definition that fits the other arguments, and takes most texts."""
    quoted = [at for at, item in enumerate(operands) if is_quoted(item)]
    fitting = [
        taken
        for definition in (function.definitions if quoted else ())
        if (taken := definition.taking(len(operands)))
        and all(is_quoted(i) or not i.types or i.types & one.keys() for i, one in zip(operands, taken, strict=True))
    ]
    out = [*operands]
    if fitting:
        best = min(fitting, key=lambda taken: sum([Type.TEXT not in taken[at] for at in quoted]))
        for at in quoted:
            if Type.TEXT not in best[at]:
                sql = OF_STORED[next(iter(best[at]))]
                is_float = Type.FLOAT in best[at] and len(operands) == 1
                out[at] = cast(
                    builder,
                    out[at],
                    FLOAT8 if is_float else INT4 if sql.name == "int8" and len(out[at].value) < 10 else sql,
                )
    return out


def pattern(builder: Builder, item: Item) -> Item:
    """Return a regular expression whose classes have the letters of all scripts."""
    return computed(builder, for_all_scripts, TEXT, item) if item.types == {Type.TEXT} else item


def for_all_scripts(text: str) -> str:
    return UNICODE + text if ("\\" in text or "[:" in text) and not text.startswith(UNICODE) else text


def _alternatives(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    items, sql = alike(builder, operands, name.upper())
    if name == "nullif" and sql.stored is sql_of(items[0]).stored:
        sql = sql_of(items[0])
    return marked(plain(items), sql)


def _of_same_type(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    sql = common(operands)
    return marked(plain(operands), sql.sized(()) if sql.category == "N" else UNKNOWN)


def _shift(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    sql = sql_of(operands[0])
    if sql.name not in ("int2", "int4") or operands[1].types != {Type.INTEGER}:
        return plain(operands)
    half, shift = 1 << 8 * sql.size - 1, FUNCTIONS[name].call
    return computed(builder, lambda number, by: (shift(number, by % 32) + half) % (2 * half) - half, sql, *operands)


def _hex(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    is_small = sql_of(operands[0]) is INT4
    return computed(builder, lambda number: f"{number % 2**32:x}", TEXT, *operands) if is_small else plain(operands)


def _rounding(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    is_whole = len(operands) == 1 and sql_of(operands[0]).stored is Type.INTEGER
    return plain([cast(builder, operands[0], FLOAT8)] if is_whole else operands)


def _of_texts(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    return plain([shown(builder, item) for item in operands])


def _of_json(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    return plain([for_json(builder, item) for item in operands])


def _row(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    record = SQL_TYPES["record"]._replace(fields=tuple(map(sql_of, operands)))
    return marked(_of_json(builder, name, operands, plain), record)


def _changed_json(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """A new value that is NULL gives NULL."""
    new = operands[2]
    if new.is_constant and new.kind is not type(None):
        return plain(operands)
    return computed(builder, lambda result, _: result, JSONB, plain(operands), new)


def _of_same_json(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    return marked(plain(operands), SQL_TYPES["json"] if name.startswith("json_") else JSONB)


# ── arrays ────────────────────────────────────────────────────────────────────────────────────────────────────────

_ARRAY_PLACES: Final = {
    "@>": "AA", "<@": "AA", "&&": "AA", "array_cat": "AA", "array_append": "Ai", "array_prepend": "iA",
    "array_remove": "Ai", "array_replace": "Aii", "array_position": "Ai", "array_positions": "Ai", "array_slice": "A",
    "trim_array": "A", "array_fill": "i",
}  # fmt: skip
"""For functions of arrays, which of the first arguments are arrays, and which are items."""


def _of_arrays(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    places = [*zip(_ARRAY_PLACES[name], operands, strict=False)]
    found = [
        sql_of(item) if place == "A" else sql_of(item).array
        for place, item in sorted(places, key=lambda one: (one[1].is_given, one[0]))
    ]
    sql = next((one.sized(()) for one in found if one is not UNKNOWN), UNKNOWN)
    if sql.element is None:
        return plain(operands)
    wide = operand_types.common([of_type(one) for one in found if one is not UNKNOWN]) or sql
    sql = wide if casts.needs_zone(sql, wide, builder.rules) else sql
    items = [placed(builder, item, sql if place == "A" else sql.element) for place, item in places]
    items = [jsons.as_item(builder, item) for item in items]
    rest = operands[len(items) :]
    if sql.name in VECTORS and name == "array_slice":
        rest = [computed(builder, lambda at: at + 1, INT4, cast(builder, item, INT4)) for item in rest]
    result = plain([*items, *rest])
    if name == "array_position":
        return _position(builder, name, operands, lambda _: result)
    return (
        marked(result, (wide.element or wide).array.sized(()))
        if result.types == {Type.JSON} and name != "array_positions"
        else result
    )


def _position(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    item = marked(plain(operands), INT4)
    return computed(builder, lambda at: at - 1, INT4, item) if sql_of(operands[0]).name in VECTORS else item


def flat(array: Json) -> Json:
    """Return the items of all dimensions as one."""
    return arrays.array_of_values(documents.leaves(array)) if array.text.startswith("[[") else array


def _joined_items(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    array, *rest = operands
    element = sql_of(array).element
    if rest and element and element.stored not in (Type.TEXT, Type.INTEGER, Type.DECIMAL):
        array = computed(builder, arrays.texts_in, TEXT.array, shown(builder, array))
    if element and element.stored is not Type.JSON:
        array = computed(builder, flat, sql_of(array), array)
    return marked(plain([array, *rest]), TEXT if rest else INT4)


# ── times ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def _time(builder: Builder, item: Item) -> Item:
    """Return the argument of a function of times. A text or a date is a moment, and a time of day an interval."""
    sql = sql_of(item)
    if sql.name == "time":
        return cast(builder, item, INTERVAL)
    return cast(builder, item, MOMENT) if builder.rules.zone and (sql is DATE or Type.TEXT in item.types) else item


def _is_interval(item: Item) -> bool:
    return sql_of(item).category == "T"


def _is_zoned(builder: Builder, item: Item) -> bool:
    return bool(builder.rules.zone) and sql_of(item).name == "timestamptz"


def _truncated(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    unit, time, *rest = operands
    time = _time(builder, time)
    if name == "date_trunc" and not rest and _is_interval(time):
        return computed(builder, times.truncated_interval, INTERVAL, cast(builder, unit, TEXT), time)
    if name == "date_trunc" and not rest and _is_zoned(builder, time):
        rest = [builder.constant(builder.rules.zone)]
    elif name == "date_bin":
        rest = [placed(builder, rest[0], sql_of(time))]
    item = plain([unit, time, *rest])
    return (
        item if Type.INTERVAL in time.types else marked(item, TIMESTAMP if sql_of(time).name == "timestamp" else MOMENT)
    )


def _extracted(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    unit, time = operands
    time = time if sql_of(time) is DATE else _time(builder, time)
    if _is_interval(time):
        number, sql = (Decimal, SQL_TYPES["numeric"]) if name == "extract" else (float, FLOAT8)
        return computed(builder, partial(times.field_of, number), sql, cast(builder, unit, TEXT), time)
    if _is_zoned(builder, time):
        time = computed(builder, partial(zones.in_zone, builder.rules.zone), MOMENT, time)
    return plain([unit, time])


def _formatted(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    if sql_of(operands[0]).category == "N" or sql_of(operands[0]) is UNKNOWN:
        return plain(operands)
    time = _time(builder, operands[0])
    if _is_interval(time):
        fill = partial(templates.interval_text, counts_days=False)
        return computed(builder, fill, TEXT, time, cast(builder, operands[1], TEXT))
    if _is_zoned(builder, time):
        time = computed(builder, partial(zones.in_zone, builder.rules.zone), MOMENT, time)
    return plain([time, operands[1]])


def _at_zone(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    zone, time = operands
    if sql_of(time).name == "time":
        raise errors.error(errors.NOT_SUPPORTED, "time with time zone is not supported")
    if sql_of(time).name != "timestamp":
        if zone.types == {Type.TEXT}:
            return computed(builder, zones.on_clocks_of, TIMESTAMP, zone, cast(builder, time, MOMENT))
        return marked(plain([zone, _time(builder, time)]), TIMESTAMP)
    if sql_of(zone).name == "interval":
        return computed(builder, lambda offset, clock: times.at_offset(-offset, clock), MOMENT, zone, time)
    return computed(builder, zones.moment_of, MOMENT, cast(builder, zone, TEXT), time)


def _age(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    if not builder.rules.zone:
        return plain(operands)
    return plain([cast(builder, item, TIMESTAMP) for item in [builder.meaning("current_date"), *operands][-2:]])


def _new_moment(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    item, zone = plain(operands), builder.rules.zone
    if not zone or len(operands) not in (2, 6):
        return item

    def moment(clock: datetime, template: Any) -> datetime:
        return clock if re.search("TZH|OF", str(template).upper()) else zones.moment_of(zone, clock)

    return computed(builder, moment, MOMENT, item, builder.constant("") if len(operands) == 6 else operands[1])


def _date(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    return cast(builder, operands[0], DATE) if builder.rules.zone else marked(plain(operands), DATE)


_OF_PARTS: Final[dict[str, Callable[..., Any]]] = {
    "justify_days": interval_parts.justify_days,
    "make_interval": times.make_interval,
}


def _of_parts(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """Keep the days and the time of an interval apart. KVQL's function checks the arguments."""
    checked = plain(operands)
    if name == "justify_days" and not _is_interval(operands[0]):
        return checked
    return computed(builder, lambda _, *given: _OF_PARTS[name](*given), INTERVAL, checked, *operands)


def _overlaps(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    sql = common([item for item in operands if sql_of(item).category == "D"])
    items = [placed(builder, item, sql) for item in operands]
    on_a_day = partial(computed, builder, lambda clock: casts.caster("timestamp")(f"2000-01-01 {clock}"), TIMESTAMP)
    return plain([on_a_day(item) if sql_of(item).name == "time" else item for item in items])


_RULES: Final[dict[str, Callable[[Any, str, list[Item], Plain], Item]]] = {
    name: rule
    for names, rule in (
        ("coalesce greatest least nullif", _alternatives),
        ("abs mod gcd lcm & | # ~", _of_same_type),
        ("<< >>", _shift),
        ("to_hex", _hex),
        ("round floor ceil ceiling trunc sign", _rounding),
        ("concat concat_ws format quote_literal quote_nullable", _of_texts),
        ("to_json to_jsonb array_to_json", _of_json),
        ("row", _row),
        ("json_build_object jsonb_build_object json_build_array jsonb_build_array", _of_json),
        ("jsonb_set jsonb_insert", _changed_json),
        ("-> ->>", jsons.arrow),
        ("#> json_extract_path jsonb_extract_path", jsons.member),
        ("jsonb_path_query_first", jsons.first_of_path),
        ("json_array_length jsonb_array_length", jsons.array_length),
        ("json_strip_nulls jsonb_strip_nulls", _of_same_json),
        (" ".join(_ARRAY_PLACES), _of_arrays),
        ("array_lower array_upper", _position),
        ("array_to_string cardinality", _joined_items),
        ("date_trunc date_bin", _truncated),
        ("extract date_part", _extracted),
        ("to_char", _formatted),
        ("timezone", _at_zone),
        ("age", _age),
        ("to_timestamp make_timestamptz", _new_moment),
        ("date", _date),
        (" ".join(_OF_PARTS), _of_parts),
        ("overlaps", _overlaps),
    )
    for name in names.split()
}
