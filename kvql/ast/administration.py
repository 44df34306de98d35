"""Syntax tree classes for statements about namespaces, users, rights and sessions (``docs/language.md`` §7)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvql.ast.expressions import Column, Expression, Name, Operand, TypeName
from kvql.node import hidden, node
from kvql.span import Span

if TYPE_CHECKING:
    from kvql.ast import Data


@node
class Option:
    """A setting of a namespace, written ``name = value`` in the brackets after WITH or SET."""

    name: Name
    value: Expression
    span: Span | None = hidden(default=None, kw_only=True)


@node
class FieldDef:
    """A field of JSON values whose name and type are declared for a namespace."""

    name: Name
    type: TypeName
    not_null: bool = False
    default: Expression | None = None
    span: Span | None = hidden(default=None, kw_only=True)


@node
class CreateNamespace:
    namespace: Name
    fields: tuple[FieldDef, ...] = ()
    options: tuple[Option, ...] = ()
    if_not_exists: bool = False
    span: Span | None = hidden(default=None, kw_only=True)


@node
class AlterNamespace:
    """The statement ``ALTER NAMESPACE n``, with one of ``SET (…)``, ``OWNER TO u`` and ``ADD COLUMN …``."""

    namespace: Name
    options: tuple[Option, ...] = ()
    owner: Name | None = None
    added: tuple[FieldDef, ...] = ()
    if_not_exists: bool = False
    span: Span | None = hidden(default=None, kw_only=True)


@node
class DropNamespace:
    namespace: Name
    if_exists: bool = False
    purge: bool = False
    span: Span | None = hidden(default=None, kw_only=True)


@node
class RestoreNamespace:
    """The statement RESTORE NAMESPACE, which brings back a dropped namespace. ``name`` is its new name, or None."""

    namespace: Name
    name: Name | None = None
    span: Span | None = hidden(default=None, kw_only=True)


@node
class Describe:
    namespace: Name
    span: Span | None = hidden(default=None, kw_only=True)


@node
class CreateIndex:
    """The statement CREATE INDEX. ``columns`` are the indexed fields. ``name`` is None if the server chooses the
    name."""

    namespace: Name
    columns: tuple[Column, ...]
    name: Name | None = None
    unique: bool = False
    if_not_exists: bool = False
    where: Expression | None = None
    span: Span | None = hidden(default=None, kw_only=True)


@node
class DropIndex:
    name: Name
    namespace: Name
    if_exists: bool = False
    span: Span | None = hidden(default=None, kw_only=True)


@node
class CreateUser:
    user: Name
    password: Operand
    span: Span | None = hidden(default=None, kw_only=True)


@node
class AlterUser:
    """The statement ``ALTER USER u PASSWORD 'p'``, or ``ALTER USER u SET (…)`` if ``password`` is None."""

    user: Name
    password: Operand | None = None
    options: tuple[Option, ...] = ()
    span: Span | None = hidden(default=None, kw_only=True)


@node
class DropUser:
    user: Name
    span: Span | None = hidden(default=None, kw_only=True)


@node
class CreateRole:
    role: Name
    span: Span | None = hidden(default=None, kw_only=True)


@node
class DropRole:
    role: Name
    span: Span | None = hidden(default=None, kw_only=True)


@node
class Grant:
    """The statement GRANT, which gives rights on a namespace to a user. If ``revoke`` is set, it is REVOKE.

    ``namespace`` is None if the rights are for all namespaces (``*``).
    """

    privileges: tuple[str, ...]
    namespace: Name | None
    grantee: Name
    key_like: Operand | None = None
    revoke: bool = False
    span: Span | None = hidden(default=None, kw_only=True)


@node
class GrantRole:
    """The statement ``GRANT role TO user``. If ``revoke`` is set, it is ``REVOKE role FROM user``."""

    role: Name
    grantee: Name
    revoke: bool = False
    span: Span | None = hidden(default=None, kw_only=True)


@node
class ShowUsers:
    span: Span | None = hidden(default=None, kw_only=True)


@node
class ShowRoles:
    span: Span | None = hidden(default=None, kw_only=True)


@node
class ShowGrants:
    user: Name | None = None
    span: Span | None = hidden(default=None, kw_only=True)


@node
class ShowSessions:
    span: Span | None = hidden(default=None, kw_only=True)


@node
class ShowStatus:
    span: Span | None = hidden(default=None, kw_only=True)


@node
class CancelSession:
    """The statement CANCEL, which stops the running statements of a session."""

    session: Name
    span: Span | None = hidden(default=None, kw_only=True)


@node
class Vacuum:
    """The statement VACUUM, which rewrites the files of the store."""

    span: Span | None = hidden(default=None, kw_only=True)


@node
class RotateKey:
    """The statement ALTER SYSTEM ROTATE KEY, which replaces the key that signs access tokens."""

    span: Span | None = hidden(default=None, kw_only=True)


@node
class CheckAccess:
    statement: Data
    user: Name | None = None
    span: Span | None = hidden(default=None, kw_only=True)
