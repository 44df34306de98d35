"""Convert between the two forms of a duration.

SQLAlchemy's ``Interval`` is stored as a timestamp, so seven days are 1970-01-08. Its parameters have that *stored* form
too. Arithmetic needs and returns real intervals, the *native* form, so the compiler converts where the two meet::

    at + :week           →  at + (? - TIMESTAMP '1970-01-01')
    until - at > :week   →  (TIMESTAMP '1970-01-01' + (until - at)) > ?

An expression that uses only one form is left alone, and so are its indexes. So is SQL that the program has
written by hand, such as ``literal_column()``, if its form is unknown.
"""

# mypy: allow-untyped-calls

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Any, Final

from sqlalchemy import types
from sqlalchemy.dialects import postgresql
from sqlalchemy.sql import compiler, elements, functions, operators, selectable

ARITHMETIC: Final = frozenset({operators.add, operators.sub, operators.mul, operators.truediv})
CHOOSING: Final = frozenset(
    {"coalesce", "nullif", "greatest", "least", "min", "max", "lag", "lead", "first_value", "last_value", "nth_value"}
)
"""The functions that return one of their arguments, and so keep its form."""
_NEEDING_INTERVALS: Final = frozenset(
    {"sum", "avg", "date_bin", "time_bucket", "generate_series", "justify_days", "justify_hours", "justify_interval"}
)
_EPOCH: Final = "TIMESTAMP '1970-01-01'"
_RETURNING_INTERVALS: Final = frozenset({"age", "make_interval", "justify_days", "justify_hours", "justify_interval"})
_COLUMN_NAME: Final = re.compile(r'[\w."]+')
_INTERVAL_TEXT: Final = re.compile(r"(?i)\s*(?:interval\s*'[^']*'(?:\s+\w+)?|'[^']*'\s*::\s*interval)\s*")


class Converted(elements.ColumnElement[Any]):
    """A duration in its other form. It exists only while a statement is being compiled."""

    __visit_name__ = "converted_interval"
    inherit_cache = False

    def __init__(self, element: Any, *, is_native: bool) -> None:
        self.element = element
        self.is_native = is_native
        self.type = postgresql.INTERVAL() if is_native else types.Interval()

    @property
    def _from_objects(self) -> Any:
        return self.element._from_objects


def has_stored_type(element: Any) -> bool:
    kind = getattr(element, "type", None)
    while isinstance(kind, types.TypeDecorator) and not isinstance(kind, types.Interval):
        kind = kind.impl_instance
    return isinstance(kind, types.Interval)


def is_native(element: Any) -> bool:
    """Return whether an expression is known to give a real interval."""
    if isinstance(getattr(element, "type", None), postgresql.INTERVAL):
        return True
    if (text := _raw_text(element)) is not None:
        return _INTERVAL_TEXT.fullmatch(text) is not None
    if _subtracts_unknown(element):
        return False
    match element:
        case elements.BinaryExpression() if element.operator in ARITHMETIC:
            return has_stored_type(element) or (isinstance(element.type, types.NullType) and _has_duration(element))
        case elements.ExpressionClauseList() if element.operator in ARITHMETIC:
            return has_stored_type(element)
        case elements.UnaryExpression() if element.operator is operators.neg:
            return is_duration(element.element)
        case functions.Function() if element.name.lower() in ("sum", "avg"):
            return any(map(is_duration, element.clauses))
        case functions.Function() if element.name.lower() in _RETURNING_INTERVALS:
            return True
    sources = _sources(element)
    return any(map(is_native, sources)) and not any(map(is_stored, sources))


def is_stored(element: Any) -> bool:
    """Return whether an expression is known to give a duration as a timestamp."""
    if _raw_text(element) is not None or _subtracts_unknown(element):
        return False
    if isinstance(element, functions.Function) and element.name.lower() not in CHOOSING:
        return has_stored_type(element) and not is_native(element) and any(map(is_stored, element.clauses))
    if isinstance(element, elements.Cast) or not (sources := _sources(element)):
        return has_stored_type(element) and not is_native(element)
    if any(map(is_stored, sources)):
        return True
    return has_stored_type(element) and not any(map(is_native, sources)) and not any(map(_is_opaque, sources))


def is_duration(element: Any) -> bool:
    return is_stored(element) or is_native(element)


def _raw_text(element: Any) -> str | None:
    """Return the SQL of ``text()`` or ``literal_column()``, unless it is only the name of a column."""
    if isinstance(element, elements.TextClause):
        return element.text
    if isinstance(element, elements.ColumnClause) and element.is_literal and not _COLUMN_NAME.fullmatch(element.name):
        return element.name
    return None


def _is_opaque(element: Any) -> bool:
    """Return whether an expression may give either form of a duration, whatever type SQLAlchemy has for it."""
    if sources := _sources(element):
        return any(map(_is_opaque, sources))
    return _raw_text(element) is not None or _subtracts_unknown(element)


def _is_unknown(element: Any) -> bool:
    """Return whether nothing tells if an operand is a time or a duration."""
    return isinstance(element.type, types.NullType) and not is_duration(element)


def _subtracts_unknown(element: Any) -> bool:
    """Return whether an expression subtracts what may be the epoch from a stored duration, to convert it by hand."""
    is_difference = isinstance(element, elements.BinaryExpression) and element.operator is operators.sub
    return is_difference and _is_unknown(element.right) and is_stored(element.left)


def _adds_unknown(element: Any) -> bool:
    """Return whether an expression adds a real interval to what may be the epoch, to convert it by hand."""
    while isinstance(element, elements.Grouping | elements.Label):
        element = element.element
    if not isinstance(element, elements.BinaryExpression) or element.operator is not operators.add:
        return False
    operands = [element.left, element.right]
    return any(map(_is_unknown, operands)) and not any(map(is_stored, operands))


def _has_duration(binary: Any) -> bool:
    """Return whether untyped arithmetic scales a duration, or combines two."""
    durations = [is_duration(binary.left), is_duration(binary.right)]
    return all(durations) or (any(durations) and binary.operator in (operators.mul, operators.truediv))


def _sources(element: Any) -> Sequence[Any]:
    """Return the expressions whose values this one passes on."""
    match element:
        case elements.TypeCoerce():
            return [element.typed_expression]
        case selectable.ScalarSelect():
            return list(getattr(element.element, "selected_columns", ()))[:1]
        case elements.Label() | elements.Grouping() | elements.Over():
            return [element.element]
        case elements.UnaryExpression() if element.operator is operators.distinct_op:
            return [element.element]
        case elements.FunctionFilter():
            return [element.func]
        case elements.Case():
            return [*(result for _, result in element.whens), *([] if element.else_ is None else [element.else_])]
        case functions.Function() if element.name.lower() in CHOOSING:
            return list(element.clauses)
        case elements.ExpressionClauseList() if element.operator is operators.and_:  # the bounds of BETWEEN
            return element.clauses
        case elements.ColumnClause():  # a column of a subquery
            return [one for one in element.base_columns if one is not element and one._deannotate() is not element]
    return ()


def native(element: Any) -> Any:
    return Converted(element, is_native=True) if is_stored(element) else element


def stored(element: Any) -> Any:
    return Converted(element, is_native=False) if is_native(element) and not _adds_unknown(element) else element


def in_one_form(operands: Sequence[Any]) -> list[Any]:
    """Return operands that can be compared with each other. If any has the stored form, the others get it too."""
    return list(map(stored, operands) if any(map(is_stored, operands)) else operands)


def _copy(element: Any, /, **parts: Any) -> Any:
    """Return a shallow copy of a node with other parts. It keeps the parameters, by which a cached statement is run."""
    made = element._clone()
    vars(made).update(parts)
    return made


def _storing(query: Any, table: Any, names: Sequence[str]) -> Any:
    """Return the query of INSERT ... SELECT, with the stored form for each ``Interval`` column that it fills."""
    pairs = zip(names, query.selected_columns, strict=False)
    converts = [has_stored_type(table.c.get(name)) and is_native(value) for name, value in pairs]
    if not any(converts):
        return query
    columns = zip(converts, query.subquery().c, strict=False)
    return selectable.Select(*(stored(column) if convert else column for convert, column in columns))


class IntervalCompiler(compiler.SQLCompiler):
    """The part of the statement compiler that converts durations."""

    _assigned: frozenset[int] = frozenset()
    """The ids of the native values that an INSERT or UPDATE assigns to an ``Interval`` column."""

    def visit_converted_interval(self, converted: Converted, **kw: Any) -> str:
        text = converted.element._compiler_dispatch(self, **kw)
        return f"(({text}) - {_EPOCH})" if converted.is_native else f"({_EPOCH} + ({text}))"

    def visit_binary(self, binary: Any, *arguments: Any, **kw: Any) -> Any:
        left, right = binary.left, binary.right
        # A program that subtracts the epoch from a stored duration converts it by itself.
        subtracts_time = binary.operator is operators.sub and isinstance(right.type, types.DateTime)
        if binary.operator in ARITHMETIC and not subtracts_time and not _subtracts_unknown(binary):
            left, right = native(left), native(right)
        elif operators.is_comparison(binary.operator):
            left, right = in_one_form([left, right])
        if left is not binary.left or right is not binary.right:
            binary = _copy(binary, left=left, right=right)
        return super().visit_binary(binary, *arguments, **kw)

    def visit_expression_clauselist(self, clauselist: Any, **kw: Any) -> Any:
        """Compile a chain such as ``a + b + c``, or the bounds of BETWEEN."""
        if any(map(is_stored, clauselist.clauses)):
            convert = native if clauselist.operator in ARITHMETIC else stored
            clauselist = _copy(clauselist, clauses=tuple(map(convert, clauselist.clauses)))
        return super().visit_expression_clauselist(clauselist, **kw)

    def visit_neg_unary_operator(self, unary: Any, operator: Any, **kw: Any) -> Any:
        if is_stored(unary.element):
            unary = _copy(unary, element=native(unary.element))
        return self._generate_generic_unary_operator(unary, "-", **kw)

    def visit_extract(self, extract: Any, **kw: Any) -> Any:
        return super().visit_extract(_copy(extract, expr=native(extract.expr)), **kw)

    def visit_cast(self, cast: Any, **kw: Any) -> Any:
        if has_stored_type(cast):
            cast = _copy(cast, clause=stored(cast.clause))
        elif isinstance(cast.type, postgresql.INTERVAL):
            cast = _copy(cast, clause=native(cast.clause))
        return super().visit_cast(cast, **kw)

    def _add_to_result_map(self, keyname: str, name: str, objects: Any, type_: Any) -> None:
        # SQLAlchemy also gives the type Interval to an untyped timestamp plus a duration, such as date_trunc() + week.
        if type(type_) is types.Interval and any(map(is_native, objects)):
            type_ = types.NullType()
        elif isinstance(type_, types.NullType) and any(map(is_stored, objects)):  # such as greatest() of two columns
            type_ = types.Interval()
        super()._add_to_result_map(keyname, name, objects, type_)

    def visit_frame_clause(self, frameclause: Any, **kw: Any) -> Any:
        """Send the offsets of a window frame as real intervals. Only SQLAlchemy 2.1 accepts durations there."""
        offsets = {name: bind for name, bind in vars(frameclause).items() if has_stored_type(bind)}
        retyped = {name: elements.TypeCoerce(bind, postgresql.INTERVAL()) for name, bind in offsets.items()}
        return super().visit_frame_clause(_copy(frameclause, **retyped), **kw)

    def visit_case(self, clause: Any, **kw: Any) -> Any:
        if is_stored(clause):
            whens = [(condition, stored(result)) for condition, result in clause.whens]
            clause = _copy(clause, whens=whens, else_=stored(clause.else_))
        return super().visit_case(clause, **kw)

    def function_argspec(self, func: Any, **kw: Any) -> Any:
        name = func.name.lower()
        if name in _NEEDING_INTERVALS or name in CHOOSING:
            arguments = list(func.clauses)
            if any(map(is_stored, arguments)):
                converted = map(stored if name in CHOOSING else native, arguments)
                return f"({', '.join(self.process(one, **kw) for one in converted)})"
        return super().function_argspec(func, **kw)

    def visit_insert(self, insert_stmt: Any, *arguments: Any, **kw: Any) -> Any:
        table = insert_stmt.table
        self._note_assigned(table, insert_stmt._values or {})
        for row in chain.from_iterable(insert_stmt._multi_values):
            self._note_assigned(table, row if isinstance(row, Mapping) else dict(zip(table.c, row, strict=False)))
        self._note_assigned(table, dict(getattr(insert_stmt._post_values_clause, "update_values_to_set", ())))
        if insert_stmt.select is not None:
            insert_stmt = _copy(insert_stmt, select=_storing(insert_stmt.select, table, insert_stmt._select_names))
        return super().visit_insert(insert_stmt, *arguments, **kw)

    def visit_update(self, update_stmt: Any, *arguments: Any, **kw: Any) -> Any:
        ordered = dict(getattr(update_stmt, "_ordered_values", None) or ())
        self._note_assigned(update_stmt.table, update_stmt._values or ordered)
        return super().visit_update(update_stmt, *arguments, **kw)

    def _note_assigned(self, table: Any, values: Mapping[Any, Any]) -> None:
        for target, value in values.items():
            column = table.c.get(target) if isinstance(target, str) else target
            if has_stored_type(column) and is_native(value) and not _adds_unknown(value):
                self._assigned |= {id(value)}

    def process(self, obj: Any, **kw: Any) -> str:
        if self._assigned and id(obj.element if isinstance(obj, elements.Grouping) else obj) in self._assigned:
            obj = stored(obj)
        return super().process(obj, **kw)
