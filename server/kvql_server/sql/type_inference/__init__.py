"""Infer the PostgreSQL types of a statement's columns and parameters, without running it.

Start with ``statements.read.described``, which plans the statement for this purpose. Expressions already know their own
types. ``parameters`` infers the type of each parameter from where it is used, and ``document_field_types`` infers the
type of a document field from its stored values.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple
from zlib import crc32

from msgspec.structs import astuple

from kvql.result import Result
from kvql.values.sql_types import SQL_TYPES, SqlType
from kvql_server.sql.expressions.library.operand_coercion import OF_FIELD
from kvql_server.sql.expressions.library.operand_types import OperandType

if TYPE_CHECKING:
    from kvql import ast
    from kvql_server.sql.type_inference.document_field_types import Relied


def oid_of(name: str) -> int:
    """Return the OID of an object of the catalog, unless an older one has the same."""
    return 16_384 + crc32(name.encode()) % 2_000_000_000


class Column(NamedTuple):
    name: str
    type: SqlType
    is_known: bool = True
    """False if the values can have several types, so that ``type`` is only how they are sent."""
    table: int = 0
    """For a declared column as it is: the OID of its table. ``number`` is its position there, from 1."""
    number: int = 0

    @classmethod
    def of(cls, name: str, own: OperandType) -> Column:
        sql = own.sql
        is_mixed = bool(own.stored) and own.stored < OF_FIELD
        return cls(name, sql or SQL_TYPES["jsonb" if is_mixed else "text"], sql is not None)


class DescribedResult(Result):
    """The result of a query whose plan shows the PostgreSQL types of its columns. The PostgreSQL port then doesn't have
    to plan the query again to describe it."""

    described: tuple[Column, ...] = ()

    @classmethod
    def of(cls, result: Result, described: tuple[Column, ...]) -> DescribedResult:
        own = cls(*astuple(result))
        own.described = described
        return own


class Description(NamedTuple):
    parameters: tuple[SqlType, ...]
    columns: tuple[Column, ...] | None
    """None if the statement is no SELECT, INSERT, UPDATE, DELETE or MERGE."""
    statement: ast.Statement
    """The statement to execute. It casts the parameters whose values do not tell their types."""
    seen: tuple[Relied, ...] = ()
    """While all of these hold, only a change of the catalog can change the types."""
