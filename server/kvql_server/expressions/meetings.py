"""Prepare the operands of a comparison, so that each has the meaning that it has beside the others.

Every operator and function that compares calls ``meet``. The rules for single values are in ``library.readings``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.result import Notice
from kvql.values import Type
from kvql_server.expressions.fields import shown
from kvql_server.expressions.items import Item, types_of
from kvql_server.expressions.library import arrays, casts, readings
from kvql_server.expressions.library.readings import NUMBERS, AsJson, Quoted, Types

if TYPE_CHECKING:
    from kvql_server.expressions.builder import Builder

_JSON_OR_TEXT: Final[Types] = frozenset({Type.JSON, Type.TEXT})
_NOTES_MAX: Final = 20


def meet(builder: Builder, operands: Sequence[Item], *, is_ordered: bool = False) -> list[Item]:
    """Convert the constants of an operator that compares its first operand with each of the others. ``is_ordered`` is
    true for ``<``, ``>`` and BETWEEN."""
    if any(type(item.may_be) is AsJson for item in operands):
        return [as_json(builder, item) for item in operands]
    subject, *others = _beside_times(builder, operands)
    as_key = partial(readings.as_key, is_ordered=is_ordered)
    if subject.names_key:
        return [subject, *[item if item.kind in (None, str) else converted(builder, item, as_key) for item in others]]
    if subject.kind not in (None, str) and all(item.names_key for item in others):
        return [converted(builder, subject, as_key), *others]
    wanted = _wanted([subject])
    return [_read(builder, subject, _wanted(others)), *[_read(builder, item, wanted) for item in others]]


def meet_all(builder: Builder, operands: Sequence[Item]) -> list[Item]:
    """Convert the constants of a function that compares all its arguments with each other."""
    wanted = _wanted(operands)
    return [_read(builder, item, wanted) for item in _beside_times(builder, operands)]


def _beside_times(builder: Builder, operands: Sequence[Item]) -> Sequence[Item]:
    """If one operand is a time, convert all constant texts, whichever operand they are compared with."""
    if not any(item.type is Type.TIMESTAMP for item in operands):
        return operands
    as_time = partial(readings.read, types=readings.TIME)
    return [converted(builder, item, as_time) if item.kind is str else item for item in operands]


def _wanted(operands: Sequence[Item]) -> Types:
    """Return the types to which these operands convert a constant. A plain number or BOOLEAN converts nothing."""
    typed = [item for item in operands if not item.is_given or item.type is Type.INTERVAL]
    if typed:
        return types_of(typed)
    return _JSON_OR_TEXT if any(item.type is Type.JSON for item in operands) else frozenset()


def _read(builder: Builder, item: Item, types: Types) -> Item:
    if not item.is_given or not readings.may_change(item.kind, types):
        return item
    return converted(builder, item, partial(readings.read, types=types))


def quoted(builder: Builder, item: Item, beside: Item) -> Item:
    """Give a text constant its meaning as JSON, if the other operand can be JSON."""
    if item.is_given and item.kind is str and Type.JSON in beside.types:
        return converted(builder, item, partial(readings.quoted, types=_JSON_OR_TEXT))
    return item


def is_quoted_json(builder: Builder, item: Item, beside: Item) -> bool:
    """Return whether ``quoted`` finds JSON. The code is used again only for constants with the same answer."""
    known = quoted(builder, item, beside).known
    return item.is_given and known is not None and builder.constants.derive(type, known).value is Quoted


def as_json(builder: Builder, item: Item) -> Item:
    """Read a text constant as JSON of any kind, or as an array such as ``'{a,b}'``."""
    return converted(builder, item, _json_constant) if item.is_given and item.kind is str else item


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
    return _read(builder, item, readings.OF_FIELD)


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
    if known.kind is Quoted:
        # the code is used again only if the next constant has a second meaning of the same type
        other = builder.constants.derive(readings.second_type, known).value
        return Item(builder.variable(known), known=known, may_be=frozenset({Type.TEXT, other}), is_given=True)
    out = builder.known(known, item.type)
    out.is_given = item.is_given
    return out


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


def name_of(operand: Item) -> str:
    """Return the name of a column or field, as notices show it. It is empty for all other operands."""
    steps = operand.location[1] if operand.location is not None else operand.declared or ()
    return shown(steps) if steps and all(isinstance(s, int) or s.isidentifier() for s in steps) else operand.column


def mismatch(builder: Builder, subject: Item, others: Sequence[Item]) -> Error | None:
    """Add a notice if the types of the operands show that a comparison is never TRUE. Return the same as an error,
    for statements in which a notice is not enough."""
    for other in others:
        if can_be_equal(subject, other):
            continue
        left, right = (other, subject) if subject.is_constant and not other.is_constant else (subject, other)
        name, kinds = name_of(left), _kinds(right)
        what = f"{name} cannot be {kinds}" if name else f"{_kinds(left)} cannot be compared with {kinds}"
        hint = "convert one side with a cast, such as ::text"
        if left.type is Type.TEXT and right.is_given and right.types <= NUMBERS:
            hint = "text needs single quotes"
        note(builder, f"a comparison never matches: {what}", hint)
        return errors.error(errors.UNKNOWN_FUNCTION, f"a comparison never matches: {what}", hint=hint)
    return None


def can_be_equal(a: Item, b: Item) -> bool:
    left, right = a.types, b.types
    if not left or not right or left & right or (left & NUMBERS and right & NUMBERS):
        return True
    return (Type.TIMESTAMP in left and Type.TEXT in right) or (Type.TIMESTAMP in right and Type.TEXT in left)


def _kinds(item: Item) -> str:
    return " or ".join([kind.name for kind in sorted(item.types)])


def note(builder: Builder, message: str, hint: str) -> None:
    """Add a notice that does not depend on the rows."""
    notice = Notice(message, hint)
    if len(builder.notes) < _NOTES_MAX and notice not in builder.notes:
        builder.notes.append(notice)
