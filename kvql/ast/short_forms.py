"""Syntax tree classes for the short forms of statements, such as ``PUT apples 5`` (``docs/reference``)."""

from __future__ import annotations

from typing import TypeAlias

from kvql.ast.expressions import Expression, Name, Operand
from kvql.node import Node, node


@node
class Pair(Node):
    """A key and its value in a statement such as PUT.

    The value is a constant, a parameter, or an expression in parentheses.
    """

    key: Operand
    value: Expression


@node
class Put(Node):
    pairs: tuple[Pair, ...]
    ttl: Operand | None = None
    comment: Operand | None = None


@node
class Upsert(Node):
    pairs: tuple[Pair, ...]
    ttl: Operand | None = None
    comment: Operand | None = None


@node
class UpdateKey(Node):
    """The short statement ``UPDATE apples 5``, which changes the value of one key."""

    pair: Pair
    comment: Operand | None = None


@node
class Get(Node):
    keys: tuple[Operand, ...]


@node
class Has(Node):
    keys: tuple[Operand, ...]


@node
class DeleteKeys(Node):
    """The short statement ``DELETE apples, pears``, which removes pairs by their keys."""

    keys: tuple[Operand, ...]
    comment: Operand | None = None


@node
class RenameKey(Node):
    key: Operand
    new_key: Operand
    comment: Operand | None = None


@node
class Count(Node):
    namespace: Name | None = None
    pattern: Operand | None = None


@node
class ShowKeys(Node):
    namespace: Name | None = None
    pattern: Operand | None = None
    limit: Operand | None = None


@node
class ShowData(Node):
    namespace: Name | None = None
    pattern: Operand | None = None
    limit: Operand | None = None


@node
class ShowNamespaces(Node):
    pass


@node
class ShowTables(Node):
    pass


@node
class Use(Node):
    namespace: Name


@node
class Expire(Node):
    key: Operand
    ttl: Operand
    comment: Operand | None = None


@node
class Persist(Node):
    key: Operand
    comment: Operand | None = None


@node
class Push(Node):
    """The statement ``PUSH mail a, b``, which appends items to a list."""

    key: Operand
    values: tuple[Expression, ...]
    comment: Operand | None = None


@node
class Pop(Node):
    """The statement ``POP mail WAIT 5s``, which takes the first item of a list."""

    key: Operand
    wait: Operand | None = None
    comment: Operand | None = None


ShortQuery: TypeAlias = Get | Has | Count | ShowKeys | ShowData | ShowNamespaces | ShowTables
ShortWrite: TypeAlias = Put | Upsert | UpdateKey | DeleteKeys | RenameKey | Expire | Persist | Push | Pop
