"""Syntax tree classes for statements that use files of the client (``docs/language.md`` §8)."""

from __future__ import annotations

from kvql.ast.administration import Option
from kvql.ast.expressions import Expression, Name, Operand
from kvql.ast.sql import OnConflict
from kvql.node import hidden, node
from kvql.span import Span


@node
class Let:
    name: Name
    value: Expression
    span: Span | None = hidden(default=None, kw_only=True)


@node
class SourceFile:
    """The statement ``SOURCE 'file'``, which executes the statements of a file."""

    path: Operand
    span: Span | None = hidden(default=None, kw_only=True)


@node
class Import:
    """The statement IMPORT. ``key`` is the column or the expression that gives each row its key."""

    path: Operand
    namespace: Name | None = None
    format: Name | None = None
    key: Expression | None = None
    ttl: Operand | None = None
    on_conflict: OnConflict | None = None
    comment: Operand | None = None
    options: tuple[Option, ...] = ()
    span: Span | None = hidden(default=None, kw_only=True)


@node
class Export:
    path: Operand
    namespace: Name | None = None
    where: Expression | None = None
    format: Name | None = None
    options: tuple[Option, ...] = ()
    span: Span | None = hidden(default=None, kw_only=True)
