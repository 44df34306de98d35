"""Choose the rules for one operator: PostgreSQL's for typed operands, and JSON's for the values of documents.

``days[1]`` is the first item of a declared array, but the second item of an array in a document. So the builder asks
this module for each operator. Where both sets of rules agree, as for ``id = 7``, it takes those for documents, which
are quicker to translate and have more helpful errors.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql.values.sql_types import SQL_TYPES, named
from kvql_server.sql.expressions.code_fragments import AS_WRITTEN, OF_ROW, OR_FIELD, Item
from kvql_server.sql.expressions.library.operand_types import of_type
from kvql_server.sql.expressions.library.spelt_values import spelt_number
from kvql_server.sql.expressions.weights import COMPARISONS

if TYPE_CHECKING:
    from kvql_server.catalog.records import Field
    from kvql_server.sql.expressions.library.environment import Rules

_TESTS: Final = COMPARISONS | {
    pb.OP_IN, pb.OP_BETWEEN, pb.OP_AND, pb.OP_OR, pb.OP_NOT, pb.OP_IS_NULL, pb.OP_LIKE, pb.OP_STARTS_WITH,
}  # fmt: skip
_PLAIN: Final = frozenset({"int2", "int4", "int8", "numeric", "text", "varchar", "bool"})
"""The types that both sets of rules compare and assign alike."""
_CHOICES: Final = frozenset({"coalesce", "ifnull", "greatest", "least"})
_TEMPLATES: Final = frozenset({"to_char", "to_number", "to_date"})
"""PostgreSQL's versions of these drop letters from a template such as ``'9 cm'``, and guess at incomplete input."""
_INT4: Final = of_type(SQL_TYPES["int4"])


def are_for_documents(step: pb.Step, name: str, operands: Sequence[Item]) -> bool:
    """Return whether an operator follows the rules for documents."""
    op = step.op
    if op == pb.OP_INDEX or name == "array_slice":
        return not operands or bool(step.flags & OR_FIELD) or not _has_sql_subscripts(operands[0])
    if op == pb.OP_FIELD:  # a dotted path, unless it reads the field of a record
        return operands[0].type.declared is None or operands[0].type.is_json
    if op in (pb.OP_JSON_OBJECT, pb.OP_JSON_ARRAY) and not step.flags & (AS_WRITTEN | OF_ROW):
        return True  # KVQL's own syntax for JSON
    values = [column for item in operands for column in item.rows or (item,)]
    if any(item.type.is_untyped or item.names_key for item in values):
        return True
    if name in _TEMPLATES or (op == pb.OP_ANY and _has_float_items(operands[-1])):
        return True
    if op in _TESTS:
        mixes_floats = len({item.type.only is Type.FLOAT for item in values}) > 1
        return all(map(_is_plain, values)) and not (mixes_floats or all(item.is_constant for item in values))
    if op == pb.OP_CASE or name in _CHOICES:
        return _mixes_constants(values)
    return False


def _has_sql_subscripts(base: Item) -> bool:
    return base.type.is_sql_array or base.subscripts is not None or not base.type.is_untyped


def _has_float_items(array: Item) -> bool:
    return array.type.element is not None and array.type.element.stored is Type.FLOAT


def _is_plain(item: Item) -> bool:
    sql = item.type.declared
    return sql is None or sql.name in _PLAIN


def _mixes_constants(operands: Sequence[Item]) -> bool:
    """Return whether alternatives such as ``THEN 1 ELSE 'none'`` mix a string with a number, and no declared type says
    which one is wanted. The values of a document can have both types."""
    if any(item.type.declared is not None and not item.is_constant for item in operands):
        return False
    has_number = any(item.type.only in (Type.INTEGER, Type.DECIMAL, Type.FLOAT) for item in operands)
    return has_number and any(item.type.only is Type.TEXT and not _spells_number(item) for item in operands)


def _spells_number(item: Item) -> bool:
    return item.is_given and item.known is not None and type(spelt_number(item.known.value)) is not str


def for_postgres(rules: Rules, operands: list[Item]) -> list[Item]:
    """Give small integer constants the type ``integer``, which they have in PostgreSQL."""
    if rules.dialect.for_documents is None:
        return operands
    return [replace(item, type=_INT4) if _is_small_integer(item) else item for item in operands]


def _is_small_integer(item: Item) -> bool:
    # Integers are always computed in 64 bits, so a prepared statement may go on with a larger parameter.
    return item.is_given and item.kind is int and item.known is not None and -(2**31) <= item.known.peek() < 2**31


def needs_assignment_cast(rules: Rules, item: Item, field: Field) -> bool:
    """Return whether the type of an expression matters when it is assigned to a column."""
    if rules.dialect.for_documents is None:
        return rules.dialect.casts_on_assignment
    if item.is_given and item.kind is str:
        return named(field.type).category == "D"  # it may be a word such as 'today'
    if item.is_given and item.kind is float and rules.dialect.has_editions and named(field.type).name == "numeric":
        return False  # a cast to ``numeric`` would round a parameter from Python to 15 digits
    sql = item.type.sql
    return not (item.type.is_untyped or sql is None or sql.name in _PLAIN)
