"""Define the functions that return rows, such as ``unnest`` and ``generate_series``. They are sources in FROM."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import timedelta
from functools import partial
from itertools import islice
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.values import Json, Type
from kvql.values.json_text import is_object
from kvql.values.sql_types import named
from kvql_server.sql.expressions.library import arrays, operators, regexps, signatures
from kvql_server.sql.expressions.library.operand_types import FIELD_TYPE, OperandType, Origin, exactly, of_type
from kvql_server.sql.expressions.library.origins import of_call
from kvql_server.sql.expressions.library.readings import OF_FIELD
from kvql_server.sql.expressions.library.signatures import (
    ARRAY,
    BOOLEAN,
    DECIMAL,
    INTEGER,
    INTERVAL,
    JSON,
    TEXT,
    TIME,
    VALUE,
    Function,
    or_null,
)
from kvql_server.sql.expressions.library.texts import RESERVED


class RowFunction(NamedTuple):
    """A function that returns rows. ``least`` and ``most`` are the smallest and the largest number of arguments."""

    call: Callable[..., Iterable[Any] | None]
    """Returns the rows: values if there is one column, else tuples. There are no rows for NULL. It returns None if the
    argument is not the array or object that the function takes apart."""
    least: int
    most: int
    columns: tuple[str, ...]
    types: Callable[[Sequence[OperandType]], tuple[OperandType, ...]]
    """Returns the types of the columns for arguments of these types."""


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


def _of_json(call: Callable[[Any], Iterable[Any] | None], **columns: OperandType) -> RowFunction:
    types = tuple(columns.values())
    return RowFunction(lambda value: () if value is None else call(value), 1, 1, tuple(columns), lambda _: types)


# ── series and texts ──────────────────────────────────────────────────────────────────────────────────────────────

_TYPED: Final[dict[str, Function]] = {}
_define: Final = partial(signatures.define, into=_TYPED)


def _is_rising(step: Any) -> bool:
    if not step:
        raise errors.error(errors.INVALID, "step size cannot equal zero")
    return bool(step > (timedelta(0) if isinstance(step, timedelta) else 0))


@_define("generate_series", Type.INTEGER, INTEGER, INTEGER, INTEGER, optional=1)
def _integers(start: int, stop: int, step: int = 1) -> Iterable[int]:
    return range(start, stop + (1 if _is_rising(step) else -1), step)


@_define("generate_series", Type.TIMESTAMP, TIME, TIME, INTERVAL)
@_define("generate_series", Type.DECIMAL, DECIMAL, DECIMAL, DECIMAL, optional=1)
def series(at: Any, stop: Any, step: Any = 1, add: Callable[[Any, Any], Any] = operators.add) -> Iterator[Any]:
    is_rising = _is_rising(step)
    while at <= stop if is_rising else at >= stop:
        yield at
        try:
            at = add(at, step)
        except Error:  # the next value is out of range, and so beyond the end
            return


@_define("string_to_table", Type.TEXT, TEXT, or_null(TEXT), or_null(TEXT), optional=1)
def parts(text: str, separator: str | None, null: str | None = None) -> Iterable[str | None]:
    """Split a text, into characters if ``separator`` is NULL. Parts that equal ``null`` become NULL."""
    found = text if separator is None or not text else _between(text, separator) if separator else [text]
    return found if null is None else (None if part == null else part for part in found)


def _between(text: str, separator: str) -> Iterator[str]:
    start = 0
    while (end := text.find(separator, start)) >= 0:
        yield text[start:end]
        start = end + len(separator)
    yield text[start:]


@_define("regexp_matches", Type.JSON, TEXT, TEXT, TEXT, optional=1)
def _matches(text: str, pattern: str, flags: str = "") -> Iterable[Json]:
    found = regexps.matches(text.encode(), pattern, flags.replace("g", ""))
    return map(regexps.groups, islice(found, None if "g" in flags else 1))


_define("regexp_split_to_table", Type.TEXT, TEXT, TEXT, TEXT, optional=1)(regexps.split)


PATH: Final = (VALUE, TEXT, {**JSON, Type.TEXT: Json.parse}, BOOLEAN)
"""The parameters of the functions for JSON paths."""


def path_items(value: Any, path: str, variables: Json | None = None, is_silent: bool = False) -> list[Any] | None:
    from kvql_server.sql.expressions.library.jsonpath import found

    return found(value, path, variables, is_silent)


_define("jsonb_path_query", OF_FIELD, *PATH, optional=2)(
    lambda value, *rest: path_items(arrays.json_in(value) or value, *rest)
)


@_define("generate_subscripts", "int4", ARRAY, INTEGER, BOOLEAN, optional=1)
def _subscripts(array: Json, dimension: int, is_reversed: bool = False) -> Iterable[int]:
    size = signatures.FUNCTIONS["array_length"].call(array, dimension) or 0
    return range(size, 0, -1) if is_reversed else range(1, size + 1)


def _numbered(value: Any) -> Iterable[tuple[Any, int]] | None:
    items = arrays.items_of(value)
    return None if items is None else [(item, at) for at, item in enumerate(items, 1)]


def _options(value: Any) -> Iterable[tuple[str, ...]]:
    return [text.partition("=")[::2] for text in _item_texts(value) or () if text]


def _of_typed(function: Function) -> RowFunction:
    def call(*arguments: Any) -> Iterable[Any]:
        rows: Iterable[Any] | None = function.call(*arguments)
        return () if rows is None else rows

    assert function.most is not None
    return RowFunction(
        call,
        function.least,
        function.most,
        (function.name,),
        lambda given: (of_call(function.name, function.types(given), []),),
    )


ROW_FUNCTIONS: Final[dict[str, RowFunction]] = {
    "unnest": _of_json(arrays.items_of, unnest=FIELD_TYPE),
    "pg_partition_ancestors": _of_json(lambda table: (), relid=of_type(named("regclass"))),  # no table is a partition
    "pg_options_to_table": _of_json(_options, option_name=_TEXT, option_value=_TEXT),
    "pg_get_keywords": RowFunction(lambda: RESERVED.split("|"), 0, 0, ("word",), lambda _: (_TEXT,)),
    "_pg_expandarray": _of_json(_numbered, x=FIELD_TYPE, n=of_type(named("int4"))),
    **{
        f"{json}_{name}": function
        for json in ("json", "jsonb")
        for name, function in {
            "array_elements": _of_json(arrays.items_of, value=_JSON_ITEM),
            "array_elements_text": _of_json(_item_texts, value=_TEXT),
            "each": _of_json(_each, key=_TEXT, value=_JSON_ITEM),
            "each_text": _of_json(_each_text, key=_TEXT, value=_TEXT),
            "object_keys": _of_json(partial(_members, read=arrays.member_names), **{f"{json}_object_keys": _TEXT}),
        }.items()
    },
    **{name: _of_typed(function) for name, function in _TYPED.items()},
}
