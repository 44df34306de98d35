"""Compute the terms of indexes: texts that are equal if the indexed fields of two pairs are equal, and that are sorted
as the fields are.

Values compare as with ``=`` and in ORDER BY: 1, 1.0 and 1e0 have the same term, and TRUE has another. A term has one
part for each field. A part begins with a character for the type of the value. If the value is long, the part
contains only its first characters and a hash.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import datetime, timedelta
from decimal import Decimal
from functools import lru_cache, partial, reduce
from typing import Any, Final, TypeAlias

import msgspec

from kvql import __version__
from kvql.errors import Error
from kvql.language.dialects import evaluation_dialect
from kvql.language.names import VALUE, exact, short
from kvql.values import EPOCH, Json, Type, display, to_interval_micros
from kvql.values.sql_types import named
from kvql.values.texts import shorten
from kvql_server.catalog.index_forms import digest, form_of
from kvql_server.catalog.records import BY_MEMBERS, Field, Index, formula_in
from kvql_server.engines.index_entries import END, NULL, PART, Definition
from kvql_server.engines.row_layouts import Conversion, Step
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.sql.expressions import gin_index_keys
from kvql_server.sql.expressions import text as sql
from kvql_server.sql.expressions.decoding import decoded
from kvql_server.sql.expressions.fields import MISSING, kvql, reach, shown
from kvql_server.sql.expressions.library import casts, json_scalars, types
from kvql_server.sql.expressions.library.ordering import group_key, json_python, narrow_decoder
from kvql_server.sql.expressions.partial_indexes import computed, test

Paths: TypeAlias = tuple[tuple[str, ...], ...]
TermOf: TypeAlias = Callable[[str, Any], str | None]
RELEASE: Final = ".".join(__version__.split(".")[:3])
"""Any release can correct the meaning of an expression. So each builds the indexes with expressions again."""
BOOLEAN, NUMBER, NAN, TIMESTAMP, TEXT, BYTES, JSON = ("1", "2", "3", "5", "6", "7", "8")
"""The first character of a part, for each type of value. They are sorted as the types are in ORDER BY."""
LENGTH_MAX: Final = 200
"""The number of characters of a value that a term contains. If the value is longer, a hash follows."""
CUT: Final = "\2~"
"""The characters between the beginning of a long value and its hash."""
UNTIL: Final = "\2"
"""All terms that begin with a certain part are less than this part followed by this character."""
_ESCAPES: Final = {0: "\x020", 1: "\x021", 2: "\x022"}
"""Replaces the characters that have a meaning in terms. The order of texts stays the same."""
_EQUAL_NULL: Final = "/"
"""Stands for NULL under NULLS NOT DISTINCT, so that the engines compare it like a value. It is sorted before all."""
CONVERTED: Final = frozenset({Type.FLOAT, Type.TIMESTAMP, Type.BYTES, Type.INTERVAL})
"""The types of declared fields that JSON stores as another type. Times, for example, are stored as text."""

_EXPONENT_MIN, _EXPONENT_MAX = -30, 60
_ZERO: Final = 0x40
"""Exponents in this range are a single character of a term; this is the character for 0."""
_BEFORE_DIGITS: Final = [f"{NUMBER}1{chr(_ZERO + length - 1)}" for length in range(20)]
"""The beginning of the part for a positive integer, by the number of its digits."""
_NEGATED: Final = {code: 0x21 + 0x7E - code for code in range(0x21, 0x7F)}
"""Reverses the order of the characters in the terms of negative numbers."""


@lru_cache(maxsize=1024)
def definition(index: Index, fields: tuple[Field, ...], conversion: Conversion | None = None) -> Definition:
    """Return what the engine must know of an index. ``fields`` and ``conversion`` are those of the namespace."""
    dialect = evaluation_dialect(index)
    converted = {(field.name,): field.type for field in fields if named(field.type).stored in CONVERTED}
    sortable = {(field.name,): convert for field in fields if (convert := sortable_terms(field))}
    formulas = {at: formula for at, formula in enumerate(map(formula_in, index.paths)) if formula}
    functions = {at: computed(formula, fields, dialect) for at, formula in formulas.items()}
    conversions = [(at, _conversion(converted[path])) for at, path in enumerate(index.paths) if path in converted]
    normal = {(field.name,): convert for field in fields if (convert := types.of(named(field.type)).normal)}
    spellings = [(at, normal[path]) for at, path in enumerate(index.paths) if path in normal]
    conversions += spellings
    conversions += [(at, sortable[path]) for at, path in enumerate(index.paths) if path in sortable]
    jsons = {(field.name,) for field in fields if named(field.type).name in ("json", "jsonb")}
    conversions += [(at, json_scalars.from_item) for at, path in enumerate(index.paths) if path in jsons]
    equal = {(field.name,): convert for field in fields if (convert := _equal_arrays(field))}
    conversions += [(at, equal[path]) for at, path in enumerate(index.paths) if path in equal]
    # an expression is a conversion of the whole value
    paths = tuple([() if at in formulas else path for at, path in enumerate(index.paths)])
    term = _term_function(paths, [*conversions, *functions.items()])
    if index.nulls_equal:
        term = _with_equal_nulls(term)
    if index.condition:
        term = _partial(term, test(index.condition, fields, dialect))
    names = _names_in(index)
    used = [one for one in fields if one.name.casefold() in names or (one.name,) in index.paths]
    computes = index.condition or formulas or not equal.keys().isdisjoint(index.paths)
    steps = [] if conversion is None else _steps_for(index, fields, conversion)
    extras = ["one spelling", *steps] if spellings else steps
    form = form_of(index, used, RELEASE if computes else "", extras)
    show = partial(_shown, index.paths, functions)
    made = Definition(index, index.unique, term, index.name, show, index.id, form, conversion if steps else None)
    if not (index.condition or index.nulls_equal) and {*map(len, paths)} == {1}:
        members = tuple([path[0] for path in paths])
        made = made._replace(members=members, many_terms=partial(_many_terms, conversions))
    if not (positions := gin_index_keys.listed(index, fields)):
        return made
    term = _term_function(paths, [*spellings, *functions.items()], partial(gin_index_keys.term, part, positions))
    if gin_index_keys.is_sorted(index, fields):
        term = _with_members(made.term, term)
    elif index.condition:
        term = _partial(term, test(index.condition, fields, dialect))
    return made._replace(
        term=term,
        form=digest(f"{form} members {gin_index_keys.VERSION} {positions}"),
        many_terms=None,
        has_several=True,
        former=None if index.id.startswith(BY_MEMBERS) else made,
    )


def _many_terms(conversions: Sequence[tuple[int, Callable[[Any], Any]]], columns: list[list[Any]]) -> list[str]:
    columns = columns.copy()
    for at, convert in conversions:
        columns[at] = list(map(convert, columns[at]))
    parts = list(map(_parts, columns))
    return parts[0] if len(parts) == 1 else list(map(PART.join, zip(*parts, strict=True)))


def _parts(column: list[Any]) -> list[str]:
    kinds = set(map(type, column))
    if kinds == {str} and max(map(len, column)) <= LENGTH_MAX and "".join(column).isprintable():
        return [TEXT + text for text in column]
    if kinds == {int} and min(column) >= 0 and max(column) < 2**63:
        return [_BEFORE_DIGITS[len(text)] + text.rstrip("0") if text != "0" else part(0) for text in map(str, column)]
    return list(map(part, column))


def _names_in(index: Index) -> set[str]:
    return {
        name.casefold() for text in (index.condition, *map(formula_in, index.paths)) for name in decoded(text).names
    }


def reads_whole_row(index: Index, fields: tuple[Field, ...]) -> bool:
    """Return whether the terms of an index may depend on columns that it does not name."""
    return () in index.paths or VALUE in {*map(exact, _names_in(index))} - {field.name.casefold() for field in fields}


def _steps_for(index: Index, fields: tuple[Field, ...], conversion: Conversion) -> list[Step]:
    """Return the changes of columns on which the terms depend, in a form that their commit does not change."""
    names = {*map(exact, _names_in(index)), *[path[0].casefold() for path in index.paths if path]}
    columns = {field.name for field in fields if field.name.casefold() in names}
    steps = conversion.changes if reads_whole_row(index, fields) else conversion.affecting(columns)
    return [step._replace(revision=0) for step in steps]


def sortable_terms(field: Field) -> Callable[[Any], Any] | None:
    """Return the function that gives the values of a column the form that an index contains, if they need one."""
    record = types.of(named(field.type))
    return record.sortable if record.has_sortable_terms else None


def _equal_arrays(field: Field) -> Callable[[Any], Any] | None:
    """Return the function that gives equal arrays of intervals one form, if a column needs it."""
    sql = named(field.type)
    convert = types.of(sql).equal_item if sql.element else None
    if convert is None:
        return None

    def converted(member: Any) -> Any:
        try:
            return convert(kvql(member)) if type(member) is list else member
        except Error:  # as in ``_conversion``
            return member

    return converted


def _with_equal_nulls(term: TermOf) -> TermOf:
    def own(key: str, value: Any) -> str | None:
        found = term(key, value)
        return found and PART.join([_EQUAL_NULL if one == NULL else one for one in found.split(PART)])

    return own


def _with_members(ordinary: TermOf, of_members: TermOf) -> TermOf:
    def both(key: str, value: Any) -> str | None:
        own = ordinary(key, value)
        if own is None:  # the index is partial
            return None
        members = of_members(key, value)
        return own if members == NULL else f"{own}{END}{members}"

    return both


def _partial(term: TermOf, holds: Callable[[str, Any], bool]) -> TermOf:
    return lambda key, value: term(key, value) if holds(key, value) else None


def _shown(paths: Paths, functions: dict[int, Callable[[Any], Any]], value: Any) -> str:
    """Return the indexed fields of a value for an error message, such as ``email = 'ann@example.com'``."""
    found = [kvql(reduce(reach, path, json_python(value))) if path else value for path in paths]
    names = [shown(path) or "value" for path in paths]
    for at, function in functions.items():
        found[at], names[at] = function(value), sql.text(decoded(formula_in(paths[at])))
    found = [None if one is MISSING else one for one in found]
    texts = [shorten(one) if type(one) is str else short(display(one)) for one in found]
    return ", ".join([f"{name} = {text}" for name, text in zip(names, texts, strict=True)])


def _conversion(name: str) -> Callable[[Any], Any]:
    convert = casts.caster(name, ())

    def converted(value: Any) -> Any:
        # while a column gets another type, the new index also sees the old values, which can be arrays and objects
        if value is None or value is MISSING or isinstance(value, list | dict):
            return value
        try:
            return convert(value)
        except Error:
            return value

    return converted


def _term_function(
    paths: Paths,
    conversions: Sequence[tuple[int, Callable[[Any], Any]]],
    of_fields: Callable[[list[Any]], str] | None = None,
) -> TermOf:
    """Return the function that computes the term of a pair. ``conversions`` has the places of fields that have another
    type than the JSON that contains them, each with the function that converts the field. ``of_fields`` makes the
    term of the fields, unless it has a part for each."""
    names = {path[0] for path in paths if path}
    decode = narrow_decoder(names)
    members = [path[0] for path in paths] if {*map(len, paths)} == {1} and not (conversions or of_fields) else []

    def content(value: Any) -> Any:
        if type(value) is not Json or not names:
            return None
        try:
            return decode(value.text)
        except (msgspec.ValidationError, RecursionError):  # arrays, and integers with thousands of digits
            return json_python(value)

    def term(key: str, value: Any) -> str:
        inside = content(value)
        if members and type(inside) is dict:
            return PART.join([*map(part, map(inside.get, members))])
        found = [reduce(reach, path, inside) if path else value for path in paths]
        for at, convert in conversions:
            found[at] = convert(found[at])
        return PART.join(map(part, found)) if of_fields is None else of_fields(found)

    def single(key: str, value: Any) -> str:
        inside = content(value)
        return part(inside.get(name) if type(inside) is dict else None)

    if len(members) == 1:
        [name] = members
        return single  # the same as ``term``, but faster
    return term


def part(value: Any) -> str:
    """Return the part of a term for one value: a value of the query language, or decoded JSON."""
    kind = type(value)
    if kind is str:
        return TEXT + value if len(value) <= LENGTH_MAX and value.isprintable() else TEXT + _text(value)
    if kind is int:
        if 0 < value < 2**63:
            return _BEFORE_DIGITS[len(digits := str(value))] + digits.rstrip("0")
        return NUMBER + _number(value < 0, str(abs(value)), None)
    if value is None or value is MISSING:
        return NULL
    if kind is Decimal:
        return NUMBER + _decimal(value)
    if kind is bool:
        return BOOLEAN + "01"[value]
    if kind is float:
        return _float(value)
    if kind is datetime:
        micros = to_interval_micros(value - EPOCH)  # also for an infinity
        return TIMESTAMP + _number(micros < 0, str(abs(micros)), None)
    if isinstance(value, timedelta):
        return part(to_interval_micros(value))  # only a declared field has intervals, and it has nothing else
    if kind is bytes:
        return BYTES + _text(value.hex())
    content = value if kind is Json else Json.dump(value)
    return JSON + digest(repr(group_key(content)))


def around(one: str) -> tuple[str, str]:
    """Return a text that is not greater than a part, and one that is greater than all terms that begin with this part.
    If the part is cut, they include all parts with the same beginning."""
    beginning, cut, _ = one.partition(CUT)
    return (beginning, beginning + chr(ord(UNTIL) + 1)) if cut else (one, one + UNTIL)


def prefix_range(text: str) -> tuple[str, str]:
    """Return the range of the parts of all texts that begin with ``text``."""
    start = TEXT + text[:LENGTH_MAX].translate(_ESCAPES)
    return start, prefix_end(start) or BYTES


def _text(value: str) -> str:
    text = value[:LENGTH_MAX].translate(_ESCAPES)
    return text if len(value) <= LENGTH_MAX else text + CUT + digest(value)


def _decimal(value: Decimal) -> str:
    text = str(value)
    if "E" in text:
        sign, numerals, _ = value.as_tuple()
        return _number(bool(sign), "".join(map(str, numerals)), value.adjusted())
    negative = text[0] == "-"
    whole, _, fraction = text[negative:].partition(".")
    if whole != "0":
        return _number(negative, whole + fraction, len(whole) - 1)
    digits = fraction.lstrip("0")
    return _number(negative, digits, len(digits) - len(fraction) - 1)


def _float(value: float) -> str:
    if value != value:
        return NAN
    if value in (float("inf"), float("-inf")):
        return NUMBER + ("2" if value > 0 else ",")  # after and before all other numbers
    return part(Decimal(value))


def _number(negative: bool, digits: str, exponent: int | None) -> str:
    """Return a text for a number, so that the texts are sorted as the numbers. ``digits`` has no leading zeros, and
    ``exponent`` is that of the first digit. None means that the last digit has the exponent 0."""
    if exponent is None:
        exponent = len(digits) - 1
    digits = digits.rstrip("0")
    if not digits:
        return "0"
    if _EXPONENT_MIN <= exponent <= _EXPONENT_MAX:
        size = chr(_ZERO + exponent)
    else:
        size = f"}}{exponent:020d}" if exponent > 0 else f"!{10**20 + exponent:020d}"
    rest = CUT + digest(digits) if len(digits) > LENGTH_MAX else ""
    text = size + digits[:LENGTH_MAX]
    return f"-{text.translate(_NEGATED)}{rest or '~'}" if negative else f"1{text}{rest}"
