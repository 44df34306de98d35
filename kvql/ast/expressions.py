"""Syntax tree classes for expressions, constants, parameters and names (``docs/reference``)."""

from __future__ import annotations

from datetime import timedelta
from decimal import Decimal
from enum import Enum
from typing import TYPE_CHECKING, Final, TypeAlias

from kvql.node import Node, node
from kvql.values import Value

if TYPE_CHECKING:
    from kvql.ast.sql import Order, Select


@node
class Literal(Node):
    """A constant in a statement, such as ``5`` or ``'a'``. A duration such as ``60s`` is stored as a ``timedelta``."""

    value: Value | timedelta

    def __eq__(self, other: object) -> bool:
        # compare types and digits, too: 1, 1.0 and True are equal in Python, but different constants in KVQL
        if not isinstance(other, Literal):
            return NotImplemented
        mine, theirs = self.value, other.value
        return (
            type(mine) is type(theirs)
            and (mine == theirs or (mine != mine and theirs != theirs))
            and (type(mine) not in _BY_TEXT or str(mine) == str(theirs))
        )

    def __hash__(self) -> int:
        return hash((type(self.value), self.value))


_BY_TEXT: Final = frozenset({Decimal, float})


@node
class Param(Node):
    """A parameter of a statement. ``name`` is the text after ``:``, or for ``?`` and ``?2`` a number counted from 0."""

    name: str | int


@node
class Name(Node):
    """The name of a namespace, user, role, savepoint, setting or field, as the user wrote it. The server checks it."""

    text: str


@node
class Column(Node):
    """A name in an expression. It can be a column, an alias or a JSON field; the server finds out which one.

    ``parts`` are the names between the dots, such as ``address`` and ``city``. In RETURNING, the first part can be
    ``old`` or ``new``. A part can have double quotes: ``kvql.language.names.part`` says when.
    """

    parts: tuple[str, ...]


@node
class Star(Node):
    """The ``*`` in ``SELECT *`` or ``count(*)``. In ``orders.*``, ``qualifier`` is ``orders``. In
    ``orders.value.*``, ``path`` has the further names. ``excluded`` has the names after EXCLUDE.

    The parser also adds a star where the text implies one, as in ``FROM orders``. Its ``span`` then covers the whole
    query or table.
    """

    qualifier: str | None = None
    path: tuple[str, ...] = ()
    excluded: tuple[Name, ...] = ()


@node
class JsonObject(Node):
    """A JSON object with a parameter or an expression, such as ``{"a": ?, "b": (1 + x)}``. With constants only, it is a
    ``Literal``."""

    members: tuple[tuple[str, Expression], ...]


@node
class JsonArray(Node):
    """A JSON array with a parameter or an expression, such as ``[1, ?]``. With constants only, it is a ``Literal``."""

    items: tuple[Expression, ...]


@node
class Array(Node):
    """``ARRAY[a, b]``. ``word`` is the keyword as it is written, if it can also be a field: ``array[0]``."""

    items: tuple[Expression, ...]
    word: str = ""


@node
class Or(Node):
    terms: tuple[Expression, ...]


@node
class And(Node):
    terms: tuple[Expression, ...]


@node
class Not(Node):
    operand: Expression


class TestKind(Enum):
    """The words that can follow IS in a condition, as in ``a IS NULL`` and ``a IS MISSING``."""

    __test__ = False  # keep pytest from running this class as a test, because its name begins with "Test"

    NULL = "NULL"
    MISSING = "MISSING"
    TRUE = "TRUE"
    FALSE = "FALSE"
    UNKNOWN = "UNKNOWN"


@node
class IsTest(Node):
    """A test such as ``a IS NULL`` or ``a IS NOT MISSING``."""

    operand: Expression
    kind: TestKind
    negated: bool = False


@node
class Compare(Node):
    """A comparison. ``operator`` is one of ``= <> < <= > >= ~ ~* !~ !~* ^=`` and ``IS [NOT] DISTINCT FROM``."""

    operator: str
    left: Expression
    right: Expression


@node
class Like(Node):
    """A match of a string against a pattern: ``[NOT] LIKE`` or ``[NOT] ILIKE``, with or without ESCAPE."""

    operand: Expression
    pattern: Expression
    escape: Expression | None = None
    insensitive: bool = False
    negated: bool = False


@node
class Between(Node):
    operand: Expression
    low: Expression
    high: Expression
    negated: bool = False


@node
class In(Node):
    """``a IN (1, 2)``, or ``a IN (SELECT …)`` if ``select`` is set. Then ``items`` is empty."""

    operand: Expression
    items: tuple[Expression, ...]
    negated: bool = False
    select: Select | None = None


@node
class Quantified(Node):
    """A comparison with each item of an array, or with each row of a query: ``a = ANY (tags)``, ``a > ALL (SELECT …)``.

    ``operator`` is one of ``= <> < <= > >= ~ ~* !~ !~* ^=``, ``[NOT] LIKE`` and ``[NOT] ILIKE``. ``every`` is true for
    ALL, and false for ANY and SOME.

    ``a IN tags`` is ``a = ANY (tags)``, and ``a NOT IN tags`` is ``a <> ALL (tags)``.
    """

    operator: str
    left: Expression
    right: Expression | Select
    every: bool = False


@node
class Row(Node):
    """Two or more expressions in parentheses, which are compared with others: ``(a, b) > (1, 2)``."""

    items: tuple[Expression, ...]


OPERATORS: Final = frozenset(
    {"||", "->", "->>", "#>", "#>>", "#-", "@>", "<@", "?", "?|", "?&", "&&", "&", "|", "#", "<<", ">>", "@?", "@@"}
    | {"<%", "%>", "<<%", "%>>", "<->", "<<->", "<->>", "<<<->", "<->>>"}
)
"""The operators with the precedence of ``||``."""


@node
class Chain(Node):
    """A series of operators of equal precedence, such as ``a + b - c``. ``first`` is a; ``rest`` is (+, b) and (-, c).

    The operators of a series are of one of these groups: ``OPERATORS``, ``+ -``, ``* / %``, or ``^``.
    """

    first: Expression
    rest: tuple[tuple[str, Expression], ...]


@node
class Sign(Node):
    """The sign ``-`` or ``+`` before an expression, such as ``-price``. A negative number (``-5``) is a ``Literal``."""

    operator: str
    operand: Expression


@node
class TypeName(Node):
    """The name of a type in lower case, with its arguments, such as ``numeric`` with 10 and 2 in ``NUMERIC(10, 2)``."""

    name: str
    arguments: tuple[int, ...] = ()

    def begins_with_type(self) -> bool:
        """Return whether the name has a schema that is named like a built-in type."""
        if "." not in self.name:
            return False
        from kvql.values.sql_types import SQL_TYPES

        return self.name.partition(".")[0] in SQL_TYPES


@node
class Cast(Node):
    """A conversion into another type: ``CAST(price AS text)`` or ``price::text``."""

    operand: Expression
    type: TypeName


@node
class TryCast(Node):
    """A conversion that returns NULL if the value can't be converted: ``TRY_CAST(price AS numeric)``."""

    operand: Expression
    type: TypeName


@node
class Index(Node):
    """An access to a part of a JSON value: ``value['a']`` for a member, ``value[0]`` for an item of an array."""

    operand: Expression
    index: Expression


@node
class Field(Node):
    """A field of a JSON value that an expression computes, such as ``.b`` in ``value['a'].b``."""

    operand: Expression
    name: str


@node
class EachMember(Node):
    """The step ``.*`` in an ``Each``."""


@node
class Each(Node):
    """A path through all items of an array, such as ``items[*].qty``. ``steps`` are its parts after the first ``[*]``:
    a string for ``.name``, a ``Star`` for a further ``[*]``, an ``EachMember`` for ``.*``, and any other expression for
    ``[index]``. With ``of_object``, it begins with ``.*`` instead, as in ``packages.*.url``."""

    operand: Expression
    steps: tuple[str | EachMember | Expression, ...] = ()
    of_object: bool = False


@node
class FrameEnd(Node):
    """The start or the end of a window frame. ``kind`` is ``PRECEDING``, ``CURRENT ROW`` or ``FOLLOWING``. Before
    PRECEDING and FOLLOWING, an ``offset`` of None means UNBOUNDED."""

    kind: str
    offset: Expression | None = None


@node
class Frame(Node):
    """The rows that a window function reads for a row. ``unit`` is ``ROWS``, ``RANGE`` or ``GROUPS``."""

    unit: str
    start: FrameEnd
    end: FrameEnd
    exclude: str | None = None
    """``CURRENT ROW``, ``GROUP`` or ``TIES``."""


@node
class Window(Node):
    """The clause after OVER. ``name`` is that of a window of the WINDOW clause, to which the other fields add."""

    name: Name | None = None
    partition_by: tuple[Expression, ...] = ()
    order_by: tuple[Order, ...] = ()
    frame: Frame | None = None


@node
class Call(Node):
    """A call of a function, such as ``lower(key)`` or ``count(*)``. ``name`` is in lower case; ``*`` is a ``Star``.

    ``order_by`` appears in the parentheses, or after WITHIN GROUP if ``within_group`` is set. SQL's spellings with
    keywords are calls, too: ``extract(year FROM t)`` is ``extract('year', t)``.
    """

    name: str
    arguments: tuple[Expression, ...] = ()
    distinct: bool = False
    filter: Expression | None = None
    order_by: tuple[Order, ...] = ()
    within_group: bool = False
    over: Window | None = None


@node
class Case(Node):
    """The expression ``CASE [operand] WHEN a THEN b … [ELSE e] END``."""

    operand: Expression | None
    whens: tuple[tuple[Expression, Expression], ...]
    otherwise: Expression | None = None


@node
class Subquery(Node):
    """A query in parentheses that returns one value for an expression."""

    select: Select


@node
class Exists(Node):
    select: Select


@node
class ArraySubquery(Node):
    """``ARRAY(SELECT …)``: a JSON array of the values that a query returns."""

    select: Select


Expression: TypeAlias = (
    Literal
    | Param
    | Column
    | Star
    | JsonObject
    | JsonArray
    | Array
    | Or
    | And
    | Not
    | IsTest
    | Compare
    | Like
    | Between
    | In
    | Chain
    | Sign
    | Cast
    | TryCast
    | Index
    | Field
    | Each
    | Call
    | Case
    | Subquery
    | Exists
    | ArraySubquery
    | Quantified
    | Row
)
Operand: TypeAlias = Literal | Param
"""A constant or a parameter. Patterns, durations and the number after LIMIT cannot be other expressions."""
