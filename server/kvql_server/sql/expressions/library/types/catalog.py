"""Define the types that PostgreSQL has for its catalog, and its pseudo-types."""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Any

from kvql import errors
from kvql.values import Json, Type
from kvql.values.texts import decode_utf8
from kvql_server.sql.expressions.library.types.array_types import Array
from kvql_server.sql.expressions.library.types.base import DataType, define
from kvql_server.sql.expressions.library.types.numbers import Integer


class Unsigned(Integer):
    form = struct.Struct("!I")

    def pack_all(self, values: Sequence[int]) -> None:
        return None  # a value may be too large


@define("oid", oid=26, array_oid=1028, size=4)
class Oid(Unsigned):
    limits = range(2**32)
    width = 4


@define("xid", oid=28, array_oid=1011, size=4)
class TransactionId(Unsigned):
    category = "U"
    casts_parameters = True


@define("regproc", oid=24, array_oid=1008, size=4)
@define("regprocedure", oid=2202, array_oid=2207, size=4)
@define("regclass", oid=2205, array_oid=2210, size=4)
@define("regtype", oid=2206, array_oid=2211, size=4)
@define("regnamespace", oid=4089, array_oid=4090, size=4)
@define("regrole", oid=4096, array_oid=4097, size=4)
class Reference(Unsigned):
    """An OID that is written as the name of its object. Functions such as ``regclassin`` look the names up."""

    is_foreign = True
    names_objects = True
    casts_parameters = True

    def exact(self, value: Any) -> Any:
        return value if type(value) is str else super().exact(value)

    def send_text(self, value: Any) -> bytes:
        return DataType.send_text(self, value)

    def pack(self, value: Any) -> bytes:
        if type(value) is str:  # a query has replaced the OID with its name
            message = f"a column of type {self.sql.title} cannot be sent in binary format"
            raise errors.error(errors.NOT_SUPPORTED, message, hint="cast the column to oid or text")
        return super().pack(value)

    def parse_parameter(self, data: bytes) -> str:
        return decode_utf8(data)


@define("int2vector", oid=22, array_oid=1006, element_oid=21)
@define("oidvector", oid=30, array_oid=1013, element_oid=26)
class Vector(Array):
    """An array that is written with spaces between its items."""

    lower_bound = 0
    function_infix = ""

    def parse(self, text: str) -> Json:
        return super().parse(text if "{" in text else f"{{{','.join(text.split())}}}")

    def format(self, value: Any) -> str:
        return " ".join(map(str, self._items(value)))


@define("aclitem", oid=1033, array_oid=1034, size=12)
class Privileges(DataType):
    has_binary_form = False
    function_infix = ""


@define("pg_node_tree", oid=194)
class NodeTree(DataType):
    """An expression. KVQL has its text where PostgreSQL has a syntax tree."""

    category = "Z"


@define("void", oid=2278, size=4)
class Void(DataType):
    category = "P"


@define("any", oid=2276, size=4)
class Anything(DataType):
    """The type of a value whose type is unknown."""

    stored = Type.NULL
    category = "P"
    has_binary_form = False

    def convert(self, value: Any) -> Any:
        return value
