"""Prepare the operands of a comparison, so that each has the meaning that it has beside the others.

Every operator and function that compares calls ``meet``. The rules for single values are in
``library.operand_coercion``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.result import WarningNotice
from kvql.values import Json, Type
from kvql.values.json_text import JSON_NULL
from kvql_server.sql.expressions.code_fragments import Item, is_text_constant, types_of
from kvql_server.sql.expressions.constants import Known
from kvql_server.sql.expressions.fields import shown
from kvql_server.sql.expressions.library import arrays, casts, implicit, json_scalars, operand_coercion, operators
from kvql_server.sql.expressions.library.operand_coercion import NUMBERS, Quoted, Types
from kvql_server.sql.expressions.library.operand_types import (
    FIELD_TYPE,
    JSON_NULL_TYPE,
    MEMBER_TYPE,
    NULL_TYPE,
    OperandType,
    Origin,
    exactly,
    need_one_spelling,
    of_type,
    united,
)
from kvql_server.sql.expressions.library.spelt_values import spelt_number

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_JSON_OR_TEXT: Final[Types] = frozenset({Type.JSON, Type.TEXT})
_NOTES_MAX: Final = 20


def meet(builder: Builder, operands: Sequence[Item], *, is_ordered: bool = False) -> list[Item]:
    """Convert the constants of an operator that compares its first operand with each of the others. ``is_ordered`` is
    true for ``<``, ``>`` and BETWEEN."""
    if need_one_spelling([item.type for item in operands if item.known is None or item.type.times]):
        from kvql_server.sql.expressions.file_times import for_comparison

        operands = for_comparison(builder, operands)
    if any(item.type.times for item in operands) and any(item.type.only is Type.TIMESTAMP for item in operands):
        from kvql_server.sql.expressions.file_times import as_iso

        operands = [as_iso(builder, item) for item in operands]  # a month such as 2026-04 needs its day
    met = _converted_for(builder, _beside_floats(builder, operands), is_ordered=is_ordered)
    if builder.rules.dialect.reads_spelt_values:
        met = _with_spelt_numbers(builder, met)
    if builder.rules.dialect.has_json_scalars or not _asks_for_null(builder, met, is_ordered=is_ordered):
        return met
    builder.needs_rows = True
    return [with_json_null(builder, item) for item in met]


def _with_spelt_numbers(builder: Builder, operands: list[Item]) -> list[Item]:
    """Let ``price > 5`` find the string ``"9.99"``, and ``qty = '10'`` the number 10."""
    subject, *others = operands
    fields, constants = (others, [subject]) if subject.is_constant else ([subject], others)
    if not all(map(_is_written, constants)) or not any(map(_has_numbers_and_strings, fields)):
        return operands
    has_number = any(item.kind in operators.NUMBERS for item in constants)

    def meant(item: Item) -> Item:
        if item.kind is str:
            return converted(builder, item, operand_coercion.with_number)
        return _as_spelt_number(builder, item) if has_number and item.code and _has_numbers_and_strings(item) else item

    return [*map(meant, operands)]


def _is_written(item: Item) -> bool:
    """Return whether an operand is a constant whose type is open to conversion. A cast to text or JSON fixes it."""
    return item.is_constant and not item.type.is_json and (item.is_given or item.kind is not str)


def _has_numbers_and_strings(item: Item) -> bool:
    return not item.is_constant and Type.TEXT in item.types and Type.INTEGER in item.types


def _as_spelt_number(builder: Builder, item: Item) -> Item:
    code = f"{builder.bind(spelt_number)}({item.code})"
    return replace(item, code=code, depth=item.depth + 1, unconverted=item.code)


def _beside_floats(builder: Builder, operands: Sequence[Item]) -> Sequence[Item]:
    """Under KVQL's rules, cast the operands that need it beside others. Constants have their own rules."""
    floats = [item for item in operands if item.type.only is Type.FLOAT and not item.is_constant]
    if not floats or builder.rules.dialect.resolves_overloads:
        return operands

    def beside(item: Item) -> Item:
        sql = None if item.is_constant else implicit.to_compare(item.type, floats[0].type, builder.rules)
        if sql is None:
            return item
        builder.needs_rows = True
        return Item(f"{builder.bind(casts.caster(sql.key))}({item.code})", item.depth + 1, of_type(sql))

    return [*map(beside, operands)]


def rows_beside(builder: Builder, subquery: Item, values: Sequence[Item]) -> Item:
    """Return the rows of a subquery after IN, ANY or ALL as they are compared with a value for each column."""
    conversions: list[Callable[[Any], Any] | None] = []
    columns = []
    for column, value in zip(subquery.rows, values, strict=True):
        sql = implicit.to_compare(column.type, value.type, builder.rules)
        if value.is_constant and not builder.rules.for_operands((column.type,)).dialect.resolves_overloads:
            sql = None
        if not value.is_given and (read := implicit.item_form(column.type, value.type)):
            conversions.append(read)
            column = replace(column, type=OperandType(column.types | value.types))
        elif sql is None:
            conversions.append(implicit.equal_form(column.type, builder.rules))
        else:
            conversions.append(casts.between(column.type.sql, sql, builder.rules))
        columns.append(column if sql is None else replace(column, type=of_type(sql)))
    if not any(conversions):
        return subquery
    builder.needs_rows = True
    return replace(subquery, code=f"{subquery.code}.converted({builder.bind(tuple(conversions))})", rows=columns)


def _converted_for(builder: Builder, operands: Sequence[Item], *, is_ordered: bool) -> list[Item]:
    if any(item.type.is_as_json for item in operands):
        return [as_json(builder, item) for item in operands]
    subject, *others = _beside_times(builder, _beside_time_texts(builder, in_days(builder, operands)))
    key = subject if subject.names_key else others[0] if others else subject
    pad = builder.padded_keys.get(key.code) if builder.rules.dialect.reads_spelt_values else None
    as_key = partial(operand_coercion.as_key, is_ordered=is_ordered, pad=pad)
    if subject.names_key:
        return [subject, *[item if item.kind in (None, str) else converted(builder, item, as_key) for item in others]]
    if subject.kind not in (None, str) and all(item.names_key for item in others):
        return [converted(builder, subject, as_key), *others]
    wanted = wanted_by([subject])
    return [_read(builder, subject, wanted_by(others)), *[_read(builder, item, wanted) for item in others]]


def with_key_type(converted: Item, given: Item) -> Item:
    """Return the result of ``as_key``, which has strings in place of the numbers of its operand."""
    stored = given.types - NUMBERS | {Type.TEXT}
    return replace(converted, type=OperandType(stored), column=given.column, location=given.location)


def _asks_for_null(builder: Builder, operands: list[Item], *, is_ordered: bool) -> bool:
    """Return whether KVQL's rules make ``null`` a value in a comparison: beside this constant, or if the equality of an
    item with constants is tested."""

    def is_null(item: Item) -> bool:
        if item.kind is Quoted and item.known is not None and Type.JSON in item.types:
            return builder.constants.derive(operand_coercion.is_null, item.known).value
        return item.type.origin is Origin.JSON_NULL

    def is_json(item: Item) -> bool:
        return item.is_constant and (not item.is_given or item.kind is Quoted)

    is_item = not is_ordered and operands[0].type.origin is Origin.JSON_ITEM and all(map(is_json, operands[1:]))
    return any(map(is_null, operands)) or is_item


def with_json_null(builder: Builder, item: Item) -> Item:
    """Return an operand that gives JSON's null instead of NULL where a member or an item is ``null``."""
    if item.type.origin is Origin.JSON_NULL:
        return replace(builder.constant(JSON_NULL), type=MEMBER_TYPE)
    if item.is_constant or not (item.raw or item.type.origin is Origin.JSON_ITEM):
        return item
    code = f"{builder.bind(json_scalars.member)}({item.raw or item.code})"
    return replace(item, code=code, depth=item.depth + 1, raw="")


def in_days(builder: Builder, operands: Sequence[Item]) -> Sequence[Item]:
    """Return operands in which a difference of dates is a number of days, if the others are numbers."""
    if not any(item.type.is_days for item in operands):
        return operands
    others = [item for item in operands if not item.type.is_days and item.types]
    if not others or not all(_is_number(builder, item) for item in others):
        return operands
    return [as_days(builder, item) for item in operands]


def _is_number(builder: Builder, item: Item) -> bool:
    if item.is_given and item.known is not None and item.kind is str:
        return builder.constants.derive(_is_digits, item.known).value
    return bool(item.types & NUMBERS) and Type.INTERVAL not in item.types


def _is_digits(text: str) -> bool:
    return text.removeprefix("-").isdigit()


def as_days(builder: Builder, item: Item) -> Item:
    """Return a difference of dates as a number of days. Return other operands unchanged."""
    if not item.type.is_days:
        return item
    if item.parts:
        builder.settle(item)
    count, kind = (
        (operators.mean_days, Type.DECIMAL) if item.type.origin is Origin.MEAN_DAYS else (operators.days, Type.INTEGER)
    )
    if item.known is not None:
        return builder.known(builder.constants.derive(count, item.known), kind)
    return Item(
        f"{builder.bind(count)}({item.code})",
        item.depth + 1,
        OperandType(item.types | {kind}).computed_from([item.type]),
        column=item.column,
    )


def meet_all(builder: Builder, operands: Sequence[Item]) -> list[Item]:
    """Convert the constants of a function that compares all its arguments with each other."""
    wanted = wanted_by(operands)
    return [_read(builder, item, wanted) for item in _beside_times(builder, operands)]


def _beside_times(builder: Builder, operands: Sequence[Item]) -> Sequence[Item]:
    """If one operand is a time, convert all constant texts, whichever operand they are compared with."""
    if not any(item.type.only is Type.TIMESTAMP for item in operands):
        return operands
    as_time = partial(operand_coercion.read, beside=exactly(Type.TIMESTAMP))
    return [converted(builder, item, as_time) if item.kind is str else item for item in operands]


def _beside_time_texts(builder: Builder, operands: Sequence[Item]) -> Sequence[Item]:
    """If one operand is a file's column of dates or times, read the constant texts as such, provided that all are."""
    times = next((item.type.times for item in operands if item.type.times), None)
    if times is None:
        return operands
    from kvql.values import date_texts

    form = date_texts.TimeForm(*times)
    is_constant = partial(is_text_constant, time_kind=form.kind)
    texts = [item.known for item in operands if is_constant(item) and item.known is not None]
    if not texts or not builder.constants.derive(partial(date_texts.are_times, form=form), *texts).value:
        return operands
    meaning = partial(date_texts.meaning, form=form)
    return [converted(builder, item, meaning) if is_constant(item) else item for item in operands]


def wanted_by(operands: Sequence[Item]) -> OperandType:
    """Return the type to which these operands convert a constant. A plain number or BOOLEAN converts nothing."""
    typed = [item for item in operands if not item.is_given or item.type.only is Type.INTERVAL]
    if typed:
        return united([item.type for item in typed])
    return OperandType(_JSON_OR_TEXT) if any(item.type.only is Type.JSON for item in operands) else NULL_TYPE


def _read(builder: Builder, item: Item, beside: OperandType) -> Item:
    if not item.is_given or not operand_coercion.may_change(item.kind, beside):
        return item
    out = converted(builder, item, partial(operand_coercion.read, beside=beside))
    if beside.is_member and item.known is not None and item.kind is str:
        # a text in the quotes of JSON has no other meaning
        return replace(out, is_given=not builder.constants.derive(operand_coercion.has_quotes, item.known).value)
    return out


def quoted(builder: Builder, item: Item, beside: Item) -> Item:
    """Give a text constant in ``||`` its meaning as JSON, if the other operand can be JSON."""
    if item.is_given and item.kind is str and Type.JSON in beside.types:
        is_json = beside.type.is_member or beside.type.origin is Origin.JSONB
        return converted(builder, item, partial(_joined_constant, is_json=is_json))
    return item


def _joined_constant(text: str, *, is_json: bool) -> str:
    """Beside an operand that is JSON in PostgreSQL, any JSON is meant. Beside others, only texts in quotes, objects
    and arrays are."""
    both = operand_coercion.quoted(text, _JSON_OR_TEXT)
    if both is not text or not (is_json or operand_coercion.has_quotes(text)):
        return both
    is_plain = operand_coercion.as_member(text) is text
    return text if is_plain else Quoted.of(text, Json.parse(f"[{text}]"), is_loose=is_json)


def is_quoted_json(builder: Builder, item: Item, beside: Item) -> bool:
    """Return whether ``quoted`` finds JSON. The code is used again only for constants with the same answer."""
    known = quoted(builder, item, beside).known
    return item.is_given and known is not None and builder.constants.derive(type, known).value is Quoted


def as_json(builder: Builder, item: Item) -> Item:
    """Read a text constant as JSON of any kind, or as an array such as ``'{a,b}'``."""
    if not item.is_given or item.kind is not str:
        return item
    json = converted(builder, item, _json_constant)
    json = replace(json, is_given=json.kind is not str, type=JSON_NULL_TYPE if json.kind is type(None) else json.type)
    return with_json_null(builder, json) if builder.rules.dialect.has_json_scalars else json


def beside_array(builder: Builder, item: Item, other: Item) -> Item | None:
    """Return a ``Quoted`` constant such as ``'{1,2}'`` whose items are texts if ``other`` or its items are. Return
    None for all other operands. Its code reads ``other`` from the variable ``v``."""
    if not item.is_given or item.known is None or item.kind is not str or other.is_given:
        return None
    if not builder.constants.derive(_depends_on_array, item.known).value:
        return None
    builder.needs_rows = True
    both = builder.constants.derive(partial(operand_coercion.quoted, types=_JSON_OR_TEXT), item.known)
    return Item(f"{builder.bind(_fitted)}({builder.variable(both)}, v)", known=both)


def _fitted(constant: Quoted, other: Any) -> Any:
    array = arrays.listed(other)
    return constant.beside([array]) if arrays.is_array(array) else constant.other


def _depends_on_array(text: str) -> bool:
    both = operand_coercion.quoted(text, _JSON_OR_TEXT)
    return type(both) is Quoted and both.arrays is not None and both.arrays[0].text != both.arrays[1].text


def _json_constant(text: str) -> Any:
    try:
        return casts.json_value(text)
    except Error:
        # a colon shows that an object was meant
        if ":" in text or (array := arrays.array_in(text)) is None:
            raise
        return array


def item_of(builder: Builder, item: Item) -> Item:
    """Convert a constant that is searched among the items of a JSON array."""
    return _read(builder, item, FIELD_TYPE)


def converted(builder: Builder, item: Item, convert: Callable[[Any], Any]) -> Item:
    """Return a constant after ``convert``. If that fails and the builder is lenient, return it unchanged."""
    assert item.known is not None
    try:
        known = builder.constants.derive(convert, item.known)
    except Error:
        if not builder.is_lenient:
            raise
        builder.constants.is_reusable = False
        return item
    if known.is_fixed and known.peek() is item.known.peek():
        return item
    return given(builder, known, item.type.only) if item.is_given else builder.known(known, item.type.only)


def given(builder: Builder, known: Known[Any], kind: Type | None = None) -> Item:
    """Return the operand for a literal or parameter, which can have two meanings."""
    if known.kind is not Quoted:
        return replace(builder.known(known, kind), is_given=True)
    # the code is used again only if the next constant has a second meaning of the same type
    other = builder.constants.derive(operand_coercion.second_type, known).value
    return Item(builder.variable(known), known=known, type=OperandType(frozenset({Type.TEXT, other})), is_given=True)


def depends_on_row(operands: Sequence[Item]) -> bool:
    """Return whether the meaning of an operand depends on the types that the others have in a row."""
    if any(item.kind is Quoted for item in operands):
        return True
    times = [item for item in operands if Type.TIMESTAMP in item.types]
    return any(time is not text for text in filter(_is_stored_text, operands) for time in times[:2])


def _is_stored_text(item: Item) -> bool:
    return not item.is_given and Type.TEXT in item.types


def arguments(builder: Builder, operands: Sequence[Item], first: str = "") -> str:
    """Return the Python code of the arguments for a function that compares operands after ``meet``. ``first`` replaces
    the code of the first operand."""
    codes = builder.spread([first or operands[0].code, *[item.code for item in operands[1:]]])
    if not depends_on_row(operands):
        return codes.removesuffix(", ")
    texts = [item for item in operands if _is_stored_text(item)] or operands
    builder.reads_times = builder.reads_times or Type.TIMESTAMP in types_of(operands)
    return f"*aligned(skipped, {row_of(builder, texts[0])}, {codes})"


def row_of(builder: Builder, operand: Item) -> str:
    """Return the Python code that identifies the current row. With it, a row is counted as skipped only once, even if
    several comparisons skip it. Remember the name of the operand, because a notice about skipped rows names it."""
    builder.compared.add(name_of(operand) or "value")
    return "e" if builder.scope.namespace is not None else "None"


def path_to(operand: Item) -> tuple[str | int, ...]:
    """Return the path of a field, or the name of a column. It is empty for all other operands."""
    if operand.location is not None:
        return operand.location[1]
    return operand.declared or ((operand.column,) if operand.column else ())


def name_of(operand: Item) -> str:
    """Return the name of a column or field, as notices show it. It is empty for all other operands."""
    steps = operand.location[1] if operand.location is not None else operand.declared or ()
    return shown(steps) if steps else operand.column


def mismatch(builder: Builder, subject: Item, others: Sequence[Item]) -> Error | None:
    """Add a notice if the types of the operands show that a comparison is never TRUE. Return the same as an error,
    for statements in which a notice is not enough."""
    for other in others:
        if not can_be_equal(subject, other):
            error = never_equal(subject, other)
            note(builder, error.message, error.hint or "")
            return error
    return None


def never_equal(subject: Item, other: Item) -> Error:
    """Return the error for operands whose types can never match."""
    left, right = (other, subject) if subject.is_constant and not other.is_constant else (subject, other)
    name, kinds = name_of(left), _kinds(right)
    what = f"{name} cannot be {kinds}" if name else f"{_kinds(left)} cannot be compared with {kinds}"
    hint = unit_hint(left, right) or "convert one side with a cast"
    if {left.type.only, right.type.only} == {Type.BYTES, Type.TEXT}:
        hint = "write bytes as x'00ff', or convert a string with ::bytea"
    if left.type.only is Type.TEXT and right.is_given and right.types <= NUMBERS:
        hint = "strings must be in single quotes"
    if name == "ttl" and right.type.only is Type.INTERVAL:
        hint = "for the time until a pair expires, use key.ttl"
    return errors.error(errors.UNKNOWN_FUNCTION, f"this comparison can never match: {what}", hint=hint)


def unit_hint(subject: Item, other: Item) -> str | None:
    """Return the hint for a duration or a time that is compared with a plain number, or None for other operands."""
    if not other.is_constant or other.kind is not int:
        return None
    if subject.type.only is Type.TIMESTAMP:
        return f"for seconds since 1970, use to_timestamp({other.value})"
    if subject.type.only is not Type.INTERVAL:
        return None
    if other.value >= 0:
        return f"a duration needs a unit, as in {other.value}s"
    # Redis reports a TTL of -1 for such keys
    return "for keys that never expire, use key.ttl IS NULL" if subject.column == "key.ttl" else None


def can_be_equal(a: Item, b: Item) -> bool:
    left, right = a.types, b.types
    if not left or not right or left & right or (left & NUMBERS and right & NUMBERS):
        return True
    return (Type.TIMESTAMP in left and Type.TEXT in right) or (Type.TIMESTAMP in right and Type.TEXT in left)


def _kinds(item: Item) -> str:
    return " or ".join([kind.name for kind in sorted(item.types)])


def note(builder: Builder, message: str, hint: str) -> None:
    """Add a notice that does not depend on the rows."""
    notice = WarningNotice(message, hint)
    if len(builder.notes) < _NOTES_MAX and notice not in builder.notes:
        builder.notes.append(notice)
