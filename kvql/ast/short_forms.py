"""Syntax tree classes for the short forms of statements, such as ``PUT apples 5`` (``docs/reference``)."""

from __future__ import annotations

from typing import TypeAlias

from kvql.ast.expressions import Expression, Name, Operand
from kvql.node import Node, node


@node
class Pair(Node):
    """A key and its value in a statement such as PUT.

    Each of them is a constant, a parameter, or an expression in parentheses.
    """

    key: Expression
    value: Expression


@node
class Put(Node):
    pairs: tuple[Pair, ...]
    ttl: Operand | None = None
    comment: Operand | None = None
    on_conflict: str | None = None
    """NOTHING if existing keys are skipped."""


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
    keys: tuple[Expression, ...]


@node
class Has(Node):
    keys: tuple[Expression, ...]


@node
class DeleteKeys(Node):
    """The short statement ``DELETE apples, pears``, which removes pairs by their keys."""

    keys: tuple[Expression, ...]
    comment: Operand | None = None


@node
class RenameKey(Node):
    """The statement ``RENAME KEY a TO b INTO shop``. It needs ``new_key``, ``into`` or both.

    ``on_conflict`` is ``NOTHING``, ``UPDATE`` or None.
    """

    key: Expression
    new_key: Expression | None
    comment: Operand | None = None
    into: Name | None = None
    on_conflict: str | None = None


@node
class CopyKey(Node):
    """The statement ``COPY KEY a TO b INTO shop``. It has the same fields as ``RenameKey``."""

    key: Expression
    new_key: Expression | None
    comment: Operand | None = None
    into: Name | None = None
    on_conflict: str | None = None


@node
class RenamePrefix(Node):
    """The statement ``RENAME PREFIX 'a:' TO 'b:' INTO shop``. ``key`` and ``new_key`` are the two prefixes."""

    key: Expression
    new_key: Expression | None
    comment: Operand | None = None
    into: Name | None = None
    on_conflict: str | None = None


@node
class CopyPrefix(Node):
    """The statement ``COPY PREFIX 'a:' TO 'b:' INTO shop``. ``key`` and ``new_key`` are the two prefixes."""

    key: Expression
    new_key: Expression | None
    comment: Operand | None = None
    into: Name | None = None
    on_conflict: str | None = None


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
class ShowPrefixes(Node):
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
    key: Expression
    ttl: Operand
    comment: Operand | None = None


@node
class Persist(Node):
    key: Expression
    comment: Operand | None = None


@node
class Push(Node):
    """The statement ``PUSH mail a, b``, which appends items to a list."""

    key: Expression
    values: tuple[Expression, ...]
    comment: Operand | None = None


@node
class Pop(Node):
    """The statement ``POP mail WAIT 5s``, which takes the first item of a list."""

    key: Expression
    wait: Operand | None = None
    comment: Operand | None = None


ShortQuery: TypeAlias = Get | Has | Count | ShowKeys | ShowData | ShowPrefixes | ShowNamespaces | ShowTables
KeyTransfer: TypeAlias = RenameKey | CopyKey | RenamePrefix | CopyPrefix
ShortWrite: TypeAlias = Put | Upsert | UpdateKey | DeleteKeys | KeyTransfer | Expire | Persist | Push | Pop
