"""Syntax tree classes for statements that use client-side files (``docs/reference``)."""

from __future__ import annotations

from kvql.ast.administration import Option
from kvql.ast.expressions import Expression, Name, Operand
from kvql.ast.sql import OnConflict, Select
from kvql.node import Node, node


@node
class Let(Node):
    """``LET name = value``. With ``is_default``, it is ``LET name DEFAULT value``, which keeps an earlier value."""

    name: Name
    value: Expression
    is_default: bool = False


@node
class SourceFile(Node):
    """The statement ``SOURCE 'file'``, which executes the statements of a file."""

    path: Operand


@node
class UseRules(Node):
    """``PRAGMA rules = name``: the rest of the script follows the rules of ``postgres``, ``sqlite`` or ``kvql``."""

    name: str


@node
class Skipped(Node):
    """A statement of a dump that is left out with a notice."""

    reason: str


@node
class Import(Node):
    """The statement IMPORT or COPY … FROM. ``key`` is the column or the expression that gives each row its key."""

    path: Operand
    namespace: Name | None = None
    format: Name | None = None
    key: Expression | None = None
    ttl: Operand | None = None
    on_conflict: OnConflict | None = None
    comment: Operand | None = None
    options: tuple[Option, ...] = ()
    is_copy: bool = False
    """Whether it is written ``COPY table FROM``. Values can then be assigned to ``columns`` by position."""
    columns: tuple[Name, ...] = ()


@node
class Export(Node):
    """The statement EXPORT or COPY … TO. It writes the pairs of a namespace, or the rows of ``query``."""

    path: Operand
    namespace: Name | None = None
    where: Expression | None = None
    format: Name | None = None
    options: tuple[Option, ...] = ()
    query: Select | None = None
    is_copy: bool = False
    """Whether it is written ``COPY … TO``, which doesn't escape formulas and can leave out the key."""
