"""Hold what all functions that read the catalog need."""

from __future__ import annotations

from functools import partial
from typing import Final

from kvql import errors
from kvql.language.functions import Volatility
from kvql.values import Type
from kvql_server.request.context import Call
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions.library import casts
from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.signatures import Parameter
from kvql_server.sql.system_catalog.objects import Schema

catalog_help: Final = partial(Help, "catalog")
define_reading: Final = partial(define, takes_call=True, reads_catalog=True, volatility=Volatility.STABLE)
OID: Final = Parameter("oid", {Type.INTEGER: None, Type.TEXT: casts.caster("bigint", ())})
OBJECT: Final = Parameter("text", {Type.TEXT: None, Type.INTEGER: None})
"""The name of an object, or its OID."""
NAME_MAX: Final = 1024


def schema_of(call: Call) -> Schema:
    schema = sql_context(call).schema
    if not isinstance(schema, Schema):
        hint = "use a subquery; instead of PUT, use INSERT VALUES ('k', (SELECT …))"
        raise errors.error(errors.NOT_SUPPORTED, "only a query can read the catalog", hint=hint)
    return schema
