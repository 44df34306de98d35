"""Define the functions that show the definition or the comment of an object, such as ``pg_get_viewdef``."""

from __future__ import annotations

import re
from collections.abc import Callable
from itertools import accumulate
from typing import Any, Final

from kvql import errors
from kvql.language.full_names import DATABASE
from kvql.values import Json
from kvql.values.texts import in_double_quotes
from kvql_server.request.context import Call
from kvql_server.sql.ddl_printing.name_qualification import QUALIFIED
from kvql_server.sql.expressions.library import arrays
from kvql_server.sql.expressions.library.signatures import ARRAY, BOOLEAN, INTEGER, TEXT, VALUE, Signature
from kvql_server.sql.system_catalog.built_in import signatures
from kvql_server.sql.system_catalog.functions.base import OBJECT, OID, catalog_help, define_reading, schema_of
from kvql_server.sql.system_catalog.functions.names import (
    class_name,
    format_type,
    procedure_name,
    relation_of,
    schema_names,
    type_name,
)
from kvql_server.sql.system_catalog.language import EXTENSION_NAMES
from kvql_server.sql.system_catalog.objects import (
    BUILT_IN,
    DATABASE_OID,
    INDEX,
    MATERIALIZED,
    SEQUENCE,
    TABLE,
    VIEW,
    Relation,
)


def expression(call: Call, text: str, table: int, pretty: bool = False) -> str:
    """Return an expression, which the catalog has as text where PostgreSQL has a syntax tree."""
    signs = re.sub("'[^']*'" + '|"[^"]*"', "x", text)[:-1]
    is_enclosed = signs and all(accumulate((sign == "(") - (sign == ")") for sign in signs))
    return text[1:-1] if pretty and is_enclosed else text


define_reading(
    "pg_get_expr",
    [Signature([TEXT, OID, BOOLEAN], "text", expression, optional=1)],
    catalog_help(
        "pg_get_expr(expression, table [, pretty])",
        "Returns a stored expression as a string. For example, `SELECT pg_get_expr(adbin, adrelid) FROM "
        "pg_attrdef` lists the column defaults.",
    ),
)


def index(call: Call, oid: int, column: int = 0, pretty: bool = False) -> str | None:
    if (one := schema_of(call).indexes.get(oid)) is None:
        return None
    if not column:
        return schema_of(call).index_definition(one, is_pretty=pretty)
    printer = schema_of(call).printer(one.table)
    texts = [*printer.index_columns(one.record), *map(printer.name, one.record.included)]
    return dict(enumerate(texts, 1)).get(column, "")


define_reading(
    "pg_get_indexdef",
    [Signature([OID, INTEGER, BOOLEAN], "text", index, optional=2)],
    catalog_help(
        "pg_get_indexdef(oid [, column, pretty])",
        "Returns the index's CREATE INDEX statement. If `column` is 1, the result is only the first indexed column.",
    ),
)


def constraint(call: Call, oid: int, pretty: bool = False) -> str | None:
    one = schema_of(call).constraints.get(oid)
    return None if one is None else schema_of(call).printer(one.table).constraint(one.record, is_enclosed=not pretty)


define_reading(
    "pg_get_constraintdef",
    [Signature([OID, BOOLEAN], "text", constraint, optional=1)],
    catalog_help(
        "pg_get_constraintdef(oid [, pretty])",
        "Returns the definition of a constraint. If `pretty` is TRUE, it has fewer parentheses.",
    ),
)


def view(call: Call, which: str | int, pretty: Any = False) -> str | None:
    return schema_of(call).view_definition(relation_of(call, which))


define_reading(
    "pg_get_viewdef",
    [Signature([OBJECT, VALUE], "text", view, optional=1)],
    catalog_help("pg_get_viewdef(view [, pretty])", "Returns the query of a view. `pretty` has no effect."),
)


def rule(call: Call, oid: int, pretty: bool = False) -> str | None:
    schema = schema_of(call)
    for one in schema.tables.values():
        if one.record.query is not None and schema.oid("rule", one.oid) == oid:
            name = (schema.spelling if pretty else QUALIFIED).name(one.full_name)
            return f'CREATE RULE "_RETURN" AS\n    ON SELECT TO {name} DO INSTEAD {schema.view_definition(one)}'
    return None


define_reading(
    "pg_get_ruledef",
    [Signature([OID, BOOLEAN], "text", rule, optional=1)],
    catalog_help(
        "pg_get_ruledef(oid [, pretty])",
        "Returns a view's definition as a CREATE RULE statement. You can find `oid` in `pg_rewrite`.",
    ),
)


def serial_sequence(call: Call, name: str, column: str) -> str | None:
    schema, table = schema_of(call), relation_of(call, name)
    if table is None or not table.position(column):
        message = f"column {in_double_quotes(column)} of relation {in_double_quotes(name)} does not exist"
        raise errors.error(errors.UNKNOWN_COLUMN, message)
    owned = [oid for oid, one in schema.sequences.items() if (one.table, one.column) == (table.full_name, column)]
    return QUALIFIED.name(schema.relations[owned[0]].full_name) if owned else None


define_reading(
    "pg_get_serial_sequence",
    [Signature([TEXT, TEXT], "text", serial_sequence)],
    catalog_help("pg_get_serial_sequence(table, column)", "Returns the name of the sequence that belongs to a column."),
)


def comment(call: Call, oid: int, catalog: str = "") -> str | None:
    schema = schema_of(call)
    one = schema.constraints[oid].record if oid in schema.constraints else schema.relation(oid)
    if one is not None:
        return one.comment or None
    comments = {enum.oid: enum.comment for enum in schema.enums.values()}
    comments |= {schema.homes[name]: home.comment for name, home in schema.schemas.items()}
    return comments.get(oid) or None


define_reading(
    "obj_description",
    [Signature([OID, TEXT._replace(sql="name")], "text", comment, optional=1)],
    catalog_help(
        "obj_description(oid [, catalog])",
        "Returns the comment on an object, as in `obj_description('orders'::regclass, 'pg_class')`.",
    ),
    aliases=["shobj_description"],
)


def column_comment(call: Call, oid: int, at: int) -> str | None:
    one = relation_of(call, oid)
    return (one.fields[at - 1].comment or None) if one and 0 < at <= len(one.fields) else None


define_reading(
    "col_description",
    [Signature([OID, INTEGER], "text", column_comment)],
    catalog_help("col_description(oid, n)", "Returns the comment on column number n of the table `oid`."),
)


_NOUNS: Final = {TABLE: "table", VIEW: "view", MATERIALIZED: "materialized view", INDEX: "index", SEQUENCE: "sequence"}
_NAMED: Final[dict[str, tuple[str, Callable[[Call, int], str | None]]]] = {
    "pg_type": ("type", type_name),
    "pg_proc": ("function", procedure_name),
    "pg_namespace": ("schema", lambda call, oid: schema_names(call).get(oid)),
    "pg_authid": ("role", lambda call, oid: schema_of(call).role_names.get(oid)),
    "pg_database": ("database", lambda _, oid: DATABASE if oid == DATABASE_OID else None),
    "pg_extension": ("extension", lambda _, oid: EXTENSION_NAMES.get(oid)),
}


def _relation_title(call: Call, one: Relation, at: int = 0) -> str | None:
    title = f"{_NOUNS[one.kind]} {class_name(call, one.oid)}"
    if not at:
        return title
    return f"column {one.fields[at - 1].name} of {title}" if 0 < at <= len(one.fields) else None


def object_title(call: Call, catalog: int, oid: int, at: int) -> str | None:
    schema = schema_of(call)
    kind = BUILT_IN[catalog].name if catalog in BUILT_IN else ""
    if kind in _NAMED:
        noun, name_of = _NAMED[kind]
        return (name := name_of(call, oid)) and f"{noun} {name}"
    if kind == "pg_class" and (one := schema.relation(oid)):
        return _relation_title(call, one, at)
    if kind == "pg_constraint" and (found := schema.constraints.get(oid)):
        return f"constraint {found.record.name} on {_relation_title(call, found.table)}"
    for table in schema.tables.values():
        if kind == "pg_rewrite" and table.record.query and schema.oid("rule", table.oid) == oid:
            return f"rule _RETURN on {_relation_title(call, table)}"
        for column in range(1, len(table.fields) + 1) if kind == "pg_attrdef" else ():
            if schema.oid("default", table.oid, column) == oid:
                return f"default value for {_relation_title(call, table, column)}"
    return None


define_reading(
    "pg_describe_object",
    [Signature([OID, OID, INTEGER], "text", object_title)],
    catalog_help(
        "pg_describe_object(catalog, oid, column)",
        "Returns an object's kind and name. For example, `pg_describe_object('pg_class'::regclass, "
        "'orders'::regclass, 0)` is `table orders`. `column` is a column number, or 0 for the whole object.",
    ),
)


def function_arguments(call: Call, oid: int) -> str | None:
    return signatures()[oid].arguments() if oid in signatures() else None


def function_result(call: Call, oid: int) -> str | None:
    return signatures()[oid].result() if oid in signatures() else None


define_reading(
    "pg_get_function_arguments",
    [Signature([OID], "text", function_arguments)],
    catalog_help(
        "pg_get_function_arguments(oid)",
        "Returns the types of a function's parameters.",
        ["pg_get_function_arguments('chr'::regproc)"],
    ),
    aliases=["pg_get_function_identity_arguments"],
)
define_reading(
    "pg_get_function_result",
    [Signature([OID], "text", function_result)],
    catalog_help(
        "pg_get_function_result(oid)",
        "Returns the type of a function's result.",
        ["pg_get_function_result('chr'::regproc)"],
    ),
)


def type_names(call: Call, oids: Json) -> str:
    return ", ".join([format_type(call, oid, None) for oid in arrays.leaves(oids) if type(oid) is int])


define_reading(
    "oidvectortypes",
    [Signature([ARRAY._replace(sql="oidvector")], "text", type_names)],
    catalog_help("oidvectortypes(oids)", "Returns the type names for an array of OIDs, such as `pg_proc.proargtypes`."),
)


def _of_missing_object(call: Call, *arguments: Any) -> None:
    """Return NULL, as PostgreSQL does for an unknown OID. KVQL has no objects of these kinds."""


define_reading(
    "pg_tablespace_location",
    [Signature([OID], "text", _of_missing_object)],
    catalog_help("pg_tablespace_location(oid)", "Always returns NULL."),
)
define_reading(
    "pg_get_triggerdef",
    [Signature([VALUE], "text", _of_missing_object, repeats=True)],
    catalog_help("pg_get_triggerdef(oid, …)", "Always returns NULL."),
    aliases=[
        "pg_get_partkeydef",
        "pg_get_partition_constraintdef",
        "pg_get_statisticsobjdef_columns",
        "pg_get_statisticsobjdef",
        "pg_get_functiondef",
        "pg_get_function_sqlbody",
    ],
)


def _never(call: Call, which: str | int) -> bool:
    return False


define_reading(
    "pg_relation_is_publishable",
    [Signature([OBJECT], "boolean", _never)],
    catalog_help("pg_relation_is_publishable(object)", "Always returns FALSE."),
    aliases=["pg_is_other_temp_schema"],
)
